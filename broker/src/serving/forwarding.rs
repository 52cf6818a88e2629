//! What clients ask of a master that is none any more: a slave of an elected group hands it to the master that there is.
//!
//! Clients look for new routes every 30 s unless they are told otherwise. Until then they go where their master was, and a broker that was
//! restarted, or was not heard for a moment, is back there as a slave long before.

use crate::core::Core;
use crate::handlers::relay::{answer_with, relay_fields};
use crate::serving::request_table::Row;
use metadata::error::Error;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode as Code;
use remoting::{NoRequests, RpcClient};
use shard::requests::Request;
use std::rc::Rc;
use std::time::Duration;

/// How long the master may take: as long as a producer waits.
const LIMIT: Duration = Duration::from_secs(3);
/// The same for what it may hold.
const HELD_LIMIT: Duration = Duration::from_secs(60);
/// A field that says that it was handed over once: no request goes in circles while roles change.
const HANDED_OVER: &str = "handedOver";

/// Where a request belongs that came to this broker, if that is another one.
pub(crate) fn master_for(core: &Core, row: &Row, request: &Request) -> Option<String> {
    if !core.is_slave() || core.settings().enlisted.is_none() {
        return None;
    }
    let is_masters = row.masters_only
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
    let is_new = request.frame.ext().get(HANDED_OVER).is_none();
    core.replica
        .master_broker_address()
        .filter(|_address| is_masters && is_new)
}

/// The master to which a slave forwards a request that changes the control tables, with or without controllers. Admin tools send
/// those to every broker of a cluster. For core 0, which alone is sure to know the address.
pub(crate) fn master_of_tables(core: &Core, request: &Request) -> Option<String> {
    let is_new = request.frame.ext().get(HANDED_OVER).is_none();
    core.replica.master_broker_address().filter(|_address| is_new)
}

/// Has the master at that address answer.
pub(crate) fn forward(core: &Rc<Core>, row: &Row, request: Request, master: String) {
    // A master of an older release takes the request for this broker's own.
    if let Err(error) = (row.check)(core, &request) {
        return core.refuse(&request.reply_to(), &error);
    }
    let limit = if row.held { HELD_LIMIT } else { LIMIT };
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let to = request.reply_to();
        let (code, frame) = (request.code(), &request.frame);
        let ask = |header: &mut HeaderWriter<'_>| {
            relay_fields(&request, header, &[]);
            header.put_bool(HANDED_OVER, true);
        };
        let way = core.master_client.get_or_init(|| {
            // Connections of this core, as those of its clients are.
            RpcClient::new(core.connections.clone(), Rc::new(NoRequests))
        });
        let answer = way.invoke(&master, code, ask, frame.body().clone(), limit).await;
        match answer {
            Ok(answer) => answer_with(&core, &to, &answer),
            Err(error) => {
                let why = format!("this broker is a slave now, and its master at {master} did not answer: {error}");
                core.refuse(&to, &Error::NotAvailable(why));
            }
        }
    });
}
