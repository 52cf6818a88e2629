//! Requests between a new and a former master, while their clients are split between them.
//!
//! A client learns of a new master at its next route refresh, and registers there with the heartbeat after that. Until
//! then, each of the two brokers knows only some of the clients.

use crate::core::Core;
use crate::handlers::relay::copy_fields;
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use remoting::RequestError;
use replication::master_lookup::MasterClient;
use shard::requests::Request;
use std::rc::Rc;
use std::time::Duration;

/// The header field of a request that its receiver must not pass on. It grants no permission.
const LOCAL_ONLY: &str = "localOnly";
/// Leaves a client enough of its 3 s to try another broker.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn is_local_only(request: &Request) -> bool {
    request.frame.ext().get(LOCAL_ONLY).is_some()
}

/// Whether this broker replaced another master so recently that heartbeats of its clients may be outstanding.
pub(super) fn awaits_heartbeats(core: &Core) -> bool {
    let elected_at = core.replica.elected_at.get();
    elected_at.is_some_and(|time| time.elapsed() < core.settings().client_expiry)
        && core.replica.master_client().is_some()
}

/// The broker that can help with a request. With controllers, this is the master of a slave, or the predecessor of a
/// new master.
pub(super) fn find(core: &Core, request: &Request) -> Option<Rc<MasterClient>> {
    let exists = core.settings().assigned_identity.is_some() && (core.is_slave() || awaits_heartbeats(core));
    if !exists || is_local_only(request) {
        return None;
    }
    core.replica.master_client()
}

/// Repeats an authorized request at the counterpart. Returns `None` if there is none, or it does not respond.
pub(super) async fn repeat(core: &Core, request: &Request) -> Option<Frame> {
    let fill = |out: &mut HeaderWriter<'_>| copy_fields(&request.frame, out, &[]);
    invoke(core, request, request.code(), fill, request.frame.body().clone()).await
}

/// Like [`repeat`], but sends another request with the permissions of the same sender.
pub(super) async fn invoke(
    core: &Core,
    cause: &Request,
    code: RequestCode,
    fields: impl FnOnce(&mut HeaderWriter<'_>),
    body: Bytes,
) -> Option<Frame> {
    let client = find(core, cause)?;
    let address = client.address.as_str();
    let fill = |out: &mut HeaderWriter<'_>| {
        fields(out);
        out.put_bool(LOCAL_ONLY, true);
        for (name, value) in cause.principal.relay_fields() {
            out.put(name, &value);
        }
    };
    let response = client.counterpart.invoke(code, fill, body, TIMEOUT).await;
    let log = |error: &RequestError| tracing::debug!(address, %code, %error, "another replica did not respond; continuing without it");
    response.inspect_err(log).ok()
}
