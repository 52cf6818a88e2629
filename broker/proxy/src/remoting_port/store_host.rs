//! Names the proxy as the store host for the clients that send a failed message back to that address. They may not
//! reach the broker.
//!
//! Such a client names no broker in its requests, so its send-back goes to the only broker, as its pull did.

use super::destination::BROKER_NAME;
use bytes::{Bytes, BytesMut};
use protocol::frame::Frame;
use protocol::message::record::replace_store_hosts;
use protocol::request_code::RequestCode;
use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::rc::Rc;

/// The proxy's address for one client.
#[derive(Default)]
pub(super) struct StoreHost(OnceCell<Rc<Cell<Option<SocketAddr>>>>);

pub(super) fn is_needed_by(request: &Frame) -> bool {
    request.language().uses_store_host()
        && request.request_code() == RequestCode::PULL_MESSAGE
        && request.ext().get(BROKER_NAME).is_none()
}

impl StoreHost {
    /// Resolves the address in the client's routes at its first request, which precedes its pulls.
    pub(super) fn prepare(&self, request: &Frame, address: &str) {
        if !request.language().uses_store_host() {
            return;
        }
        self.0.get_or_init(|| {
            let resolved = Rc::new(Cell::new(address.parse().ok()));
            let (result, address) = (Rc::clone(&resolved), address.to_owned());
            runtime::spawn(async move {
                let found = remoting::address::resolve_all(&address).await;
                result.set(found.ok().and_then(|all| all.first().copied()));
            });
            resolved
        });
    }

    /// The records keep their host if the address is unknown or has another IP version.
    pub(super) fn put_into(&self, records: &Bytes) -> Bytes {
        let Some(host) = self.0.get().and_then(|resolved| resolved.get()) else {
            return records.clone();
        };
        let mut copy = BytesMut::from(&records[..]);
        replace_store_hosts(&mut copy, |_stored| host);
        copy.freeze()
    }
}
