//! Forwards requests from a slave to the current master, for clients that still contact a former master.
//!
//! By default, clients refresh their routes every 30 s and use the old master's address until then. A master that was
//! restarted or briefly unreachable is back at that address as a slave much sooner.

use crate::core::Core;
use crate::handlers::relay::{relay_fields, relay_response};
use crate::serving::request_table::Row;
use crate::serving::send_quotas;
use metadata::error::Error;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode as Code;
use remoting::{NoRequests, RpcClient};
use shard::requests::Request;
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a forwarded request. It equals a producer's default send timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a forwarded long-polling request.
const HELD_TIMEOUT: Duration = Duration::from_secs(60);
/// The header field that marks a forwarded request, to prevent loops while roles change.
const FORWARDED: &str = "handedOver";

/// The master's address, if this broker is a slave in controller mode and must forward the request.
pub(crate) fn master_for(core: &Core, row: &Row, request: &Request) -> Option<String> {
    if !core.is_slave() || core.settings().assigned_identity.is_none() {
        return None;
    }
    let needs_master = row.masters_only
        || matches!(
            row.code,
            Code::SEND_MESSAGE
                | Code::SEND_MESSAGE_V2
                | Code::SEND_BATCH_MESSAGE
                | Code::CONSUMER_SEND_MSG_BACK
                | Code::END_TRANSACTION
                | Code::LOCK_BATCH_MQ
                | Code::UNLOCK_BATCH_MQ
        );
    let is_new = request.frame.ext().get(FORWARDED).is_none();
    core.replica
        .master_broker_address()
        .filter(|_address| needs_master && is_new)
}

/// Returns the master address to which a slave forwards control table changes, whether or not controller mode is
/// enabled. Admin tools send such requests to every broker in a cluster. Call this on core 0, the only core guaranteed
/// to know the address.
pub(crate) fn master_of_tables(core: &Core, request: &Request) -> Option<String> {
    let is_new = request.frame.ext().get(FORWARDED).is_none();
    core.replica.master_broker_address().filter(|_address| is_new)
}

/// Forwards a request to `master` and relays the response.
pub(crate) fn forward(core: &Rc<Core>, row: &Row, mut request: Request, master: String) {
    // Authorize here: a master of an older release would apply this broker's own permissions.
    if let Err(error) = (row.check)(core, &request) {
        return core.refuse(&request.reply_to(), &error);
    }
    let limit = if row.held { HELD_TIMEOUT } else { TIMEOUT };
    let room = send_quotas::uncount_forwarded(core, &mut request);
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let _room = room;
        let to = request.reply_to();
        let (code, frame) = (request.code(), &request.frame);
        let fill = |header: &mut HeaderWriter<'_>| {
            relay_fields(&request, header, &[]);
            header.put_bool(FORWARDED, true);
        };
        let client = core.master_client.get_or_init(|| {
            // Use this core's connection set, which also holds its client connections.
            RpcClient::new(core.connections.clone(), Rc::new(NoRequests))
        });
        let response = client.invoke(&master, code, fill, frame.body().clone(), limit).await;
        match response {
            Ok(response) => relay_response(&core, &to, &response),
            Err(error) => {
                let remark = format!("this broker is a slave now, and its master at {master} did not respond: {error}");
                core.refuse(&to, &Error::NotAvailable(remark));
            }
        }
    });
}
