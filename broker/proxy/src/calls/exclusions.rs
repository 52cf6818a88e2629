//! Returns the messages of excluded clients to their broker, which also withholds their pops.
//!
//! Only a broker knows whether another client can take over. It names the excluded clients in its response to each
//! report, so a lost notification or a new proxy costs only one reporting interval.

use crate::calls::renewal::release_all;
use crate::clients::in_flight::InFlightMessage;
use crate::service::Proxy;
use protocol::frame::Frame;
use protocol::message::receipt::ReceiptHandle;
use protocol::suspension::ExcludedClients;
use std::rc::Rc;

/// Handles a broker's notice that the exclusions of a group have changed.
pub(crate) fn on_change(proxy: &Proxy) {
    let mut clients = proxy.clients();
    (0..clients.pages().count()).for_each(|page| clients.pages().mark_changed(page));
}

/// Handles the response to a report.
pub(super) fn on_response(proxy: &Rc<Proxy>, response: &Frame) {
    // The usual response has no body.
    let Ok(excluded) = protocol::body::from_slice::<ExcludedClients>(response.body()) else {
        return;
    };
    // A broker that lacks the exclusion would deliver its messages to the same client again.
    let is_from_broker = |held: &InFlightMessage| {
        let receipt = held.handle.parse::<ReceiptHandle>();
        receipt.is_ok_and(|receipt| receipt.broker_name == excluded.broker_name)
    };
    for client_id in &excluded.client_ids {
        let theirs = proxy.in_flight().release_if(client_id, is_from_broker);
        // Most of them have reached no listener, so they must not use up a delivery attempt.
        let handles = theirs.into_iter().map(|held| (held.source, held.handle));
        release_all(proxy, handles.collect(), true);
    }
}
