//! Sends acknowledgements to the brokers.
//!
//! Those that one iteration of the event loop starts for the same broker, topic and group share one `ACK_RECEIPTS`
//! request, whether they come from one call or many. There is no timer. Apache's and older brokers lack that request,
//! and receive concurrent single acknowledgements.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::cluster::brokers::Brokers;
use crate::cluster::cache::Observed;
use crate::cluster::receipt::{Source, check_receipt_response, parsed, receipt_refusal};
use crate::cluster::scope::Scope;
use bytes::Bytes;
use protocol::body::ack_receipts::{FailedAck, RECEIPTS_MAX, push_line};
use protocol::header::pop::{AckMessageRequest, AckReceiptsRequest};
use protocol::message::receipt::ReceiptHandle;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::ConnectionId;
use runtime::sync::{join_all, oneshot};
use std::cell::RefCell;
use std::rc::Rc;

/// Maximum concurrent single acknowledgements of one batch.
const SINGLES_AT_ONCE: usize = 128;
/// A longer handle, which only padding can produce, is rejected. It could make the request of other clients too large.
const HANDLE_SIZE_MAX: usize = 1024;

/// The acknowledgements of one thread.
pub(crate) struct Acks {
    brokers: Rc<Brokers>,
    unsent: RefCell<Vec<Ack>>,
    /// By broker address: the connection on which the broker rejected `ACK_RECEIPTS`. An upgrade closes it.
    singles_only: RefCell<Observed<ConnectionId>>,
}

impl Acks {
    pub(crate) fn new(brokers: &Rc<Brokers>) -> Rc<Acks> {
        Rc::new(Acks {
            brokers: Rc::clone(brokers),
            unsent: RefCell::default(),
            singles_only: RefCell::default(),
        })
    }
}

struct Ack {
    source: Source,
    handle: String,
    receipt: ReceiptHandle,
    outcome: oneshot::Sender<Outcome<()>>,
}

impl Ack {
    fn destination(&self) -> (&str, &str, &str) {
        (&self.receipt.broker_name, &self.source.topic, &self.source.group)
    }
}

/// An acknowledgement in flight.
pub(crate) struct PendingAck(oneshot::Receiver<Outcome<()>>);

impl PendingAck {
    pub(crate) async fn outcome(self) -> Outcome<()> {
        self.0.await.map_err(|_ended| Refusal::stopping())?
    }
}

/// Starts to acknowledge a message. The caller has checked the scope of a handle from a client.
pub(crate) fn start(sender: &Rc<Acks>, source: Source, handle: String) -> Outcome<PendingAck> {
    let receipt = parsed(&handle)?;
    if handle.len() > HANDLE_SIZE_MAX {
        let text = format!("the receipt handle is longer than {HANDLE_SIZE_MAX} bytes");
        return Err(Refusal::new(Code::InvalidReceiptHandle, text));
    }
    let mut unsent = sender.unsent.borrow_mut();
    if unsent.is_empty() {
        // The task runs after the calls that are ready now.
        runtime::spawn(send_unsent(Rc::clone(sender)));
    }
    let (outcome, pending) = oneshot::channel();
    unsent.push(Ack {
        source,
        handle,
        receipt,
        outcome,
    });
    Ok(PendingAck(pending))
}

async fn send_unsent(sender: Rc<Acks>) {
    let mut unsent = sender.unsent.take();
    unsent.sort_by(|one, other| one.destination().cmp(&other.destination()));
    while let Some(last) = unsent.last()
        && let start @ 1.. = unsent.partition_point(|ack| ack.destination() < last.destination())
    {
        runtime::spawn(send_batch(Rc::clone(&sender), unsent.split_off(start)));
    }
    send_batch(sender, unsent).await;
}

/// Sends acknowledgements with the same destination, and reports their outcomes.
async fn send_batch(sender: Rc<Acks>, mut acks: Vec<Ack>) {
    while !acks.is_empty() {
        let outcomes = send_first(&sender, &acks)
            .await
            .unwrap_or_else(|refusal| vec![Err(refusal); acks.len()]);
        for (ack, outcome) in acks.drain(..outcomes.len()).zip(outcomes) {
            let _cancelled = ack.outcome.send(outcome);
        }
        // The memory of a cancelled call no longer counts toward any limit.
        acks.retain(|ack| !ack.outcome.is_closed());
    }
}

/// Sends as many of `acks` as the broker should receive at once, and returns their outcomes.
async fn send_first(sender: &Acks, acks: &[Ack]) -> Outcome<Vec<Outcome<()>>> {
    let (broker_name, topic, group) = acks[0].destination();
    let address = sender.brokers.master(&Scope::All, topic, broker_name).await?;
    if let [ack] = acks {
        return Ok(vec![send_single(sender, &address, ack).await]);
    }
    let connection = || {
        sender
            .brokers
            .cluster()
            .rpc
            .open_connection(&address)
            .map(|open| open.id())
    };
    let rejected_on = sender.singles_only.borrow().get(&address).copied();
    if rejected_on.is_none_or(|rejected_on| connection() != Some(rejected_on)) {
        let acks = &acks[..acks.len().min(RECEIPTS_MAX)];
        let header = AckReceiptsRequest {
            consumer_group: group.to_owned(),
            topic: topic.to_owned(),
        };
        let pending = sender
            .brokers
            .invoke(&address, RequestCode::ACK_RECEIPTS, &header, body_of(acks));
        let response = pending.await?;
        match (response.response_code(), connection()) {
            (ResponseCode::SUCCESS, _) => {
                let invalid = || Refusal::internal(format!("invalid acknowledgement response from broker {address}"));
                return outcomes_in(response.body(), acks.len()).ok_or_else(invalid);
            }
            (ResponseCode::REQUEST_CODE_NOT_SUPPORTED, Some(connection)) => {
                sender.singles_only.borrow_mut().insert(address.clone(), connection);
            }
            // Access control may reject an unknown request with another code. Repeating an acknowledgement is harmless.
            _ => {}
        }
    }
    Ok(join_all(
        acks.iter()
            .take(SINGLES_AT_ONCE)
            .map(|ack| send_single(sender, &address, ack)),
    )
    .await)
}

fn body_of(acks: &[Ack]) -> Bytes {
    let mut body = String::new();
    for ack in acks {
        push_line(&mut body, ack.source.lite_topic.as_deref(), &ack.handle);
    }
    body.into()
}

fn outcomes_in(body: &[u8], count: usize) -> Option<Vec<Outcome<()>>> {
    let mut outcomes = vec![Ok(()); count];
    for failed in serde_json::from_slice::<Vec<FailedAck>>(body).ok()? {
        *outcomes.get_mut(failed.line)? = Err(receipt_refusal(ResponseCode(failed.code), &failed.remark));
    }
    Some(outcomes)
}

async fn send_single(sender: &Acks, address: &str, ack: &Ack) -> Outcome<()> {
    let Ack { source, receipt, .. } = ack;
    let header = AckMessageRequest {
        consumer_group: source.group.to_string(),
        topic: receipt.topic.name(&source.topic, &source.group),
        queue_id: receipt.queue_id,
        extra_info: ack.handle.clone(),
        offset: receipt.queue_offset,
        lite_topic: source.lite_topic(),
    };
    let pending = sender
        .brokers
        .invoke(address, RequestCode::ACK_MESSAGE, &header, Bytes::new());
    check_receipt_response(pending.await?).map(drop)
}
