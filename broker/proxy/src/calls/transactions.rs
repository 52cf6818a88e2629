//! Transactions: commit, rollback and transaction checks.
//!
//! Brokers send checks to a producer group, and the group of a gRPC producer is its topic. The proxy registers as a
//! member of that group and forwards each check to one of its clients. The response tells the broker whether a client
//! took the check, and so whether it counts. Apache's and older brokers send oneway checks, and count them all.

use crate::api::messages::{Delivery, of_record};
use crate::api::refusal::{Outcome, Refusal, ok};
use crate::api::wire::{
    Code, Command, EndTransactionRequest, EndTransactionResponse, RecoverOrphanedTransactionCommand,
    SOURCE_SERVER_CHECK, TelemetryCommand, TransactionResolution,
};
use crate::clients::caller::Caller;
use crate::cluster::brokers::{REQUEST_TIMEOUT, check_success, topic_of};
use crate::service::Proxy;
use crate::transport::grpc::framed;
use auth::Need;
use bytes::Bytes;
use protocol::access::Action;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::transaction::{CheckTransactionStateRequest, EndTransactionRequest as EndHeader, ONLY_TOPIC};
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::Connection;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// How long a transaction check waits for buffer space in a producer's stream. Shorter than the broker's timeout.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum transaction checks forwarded concurrently. The limit can only be reached with brokers that send checks as
/// oneway requests.
pub(crate) const CHECKS_MAX: usize = 4096;

/// A transaction ID. It contains everything that `END_TRANSACTION` needs, so any proxy can end the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionId {
    broker_name: String,
    queue_offset: i64,
    physical_offset: i64,
    unique_id: String,
}

impl TransactionId {
    /// Builds the ID of a half message. Returns `None` if `offset_id` is not a valid offset message ID.
    pub(crate) fn new(broker_name: &str, queue_offset: i64, offset_id: &str, unique_id: &str) -> Option<TransactionId> {
        let place = OffsetMessageId::decode(offset_id).ok()?;
        Some(TransactionId {
            broker_name: broker_name.to_owned(),
            queue_offset,
            physical_offset: place.physical_offset.to_wire(),
            unique_id: unique_id.to_owned(),
        })
    }

    pub(crate) fn parse(text: &str) -> Option<TransactionId> {
        let mut parts = text.splitn(4, ' ');
        let mut next = || parts.next().filter(|part| !part.is_empty());
        Some(TransactionId {
            broker_name: next()?.to_owned(),
            queue_offset: next()?.parse().ok()?,
            physical_offset: next()?.parse().ok()?,
            // The client chooses it, so it may contain spaces.
            unique_id: next()?.to_owned(),
        })
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, unique_id) = (&self.broker_name, &self.unique_id);
        write!(f, "{name} {} {} {unique_id}", self.queue_offset, self.physical_offset)
    }
}

/// Handles `EndTransaction`.
pub(crate) async fn end(
    proxy: &Rc<Proxy>,
    caller: &Caller,
    request: EndTransactionRequest,
) -> Outcome<EndTransactionResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let id = TransactionId::parse(&request.transaction_id)
        .ok_or_else(|| Refusal::new(Code::InvalidTransactionId, "the transaction id is invalid"))?;
    let address = proxy.brokers.master(&caller.scope, topic, &id.broker_name).await?;
    let commit_or_rollback = match request.resolution() {
        TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        TransactionResolution::Unspecified => sys_flag::TRANSACTION_NONE,
    };
    let header = EndHeader {
        topic: Some(topic.to_owned()),
        producer_group: topic.to_owned(),
        tran_state_table_offset: id.queue_offset,
        commit_log_offset: id.physical_offset,
        commit_or_rollback,
        from_transaction_check: request.source == SOURCE_SERVER_CHECK,
        msg_id: id.unique_id.clone(),
        transaction_id: Some(id.unique_id),
    };
    let fields = |out: &mut HeaderWriter<'_>| {
        header.encode(out);
        out.put(ONLY_TOPIC, topic);
    };
    let ended = proxy.brokers.invoke_with(
        &address,
        RequestCode::END_TRANSACTION,
        fields,
        Bytes::new(),
        REQUEST_TIMEOUT,
    );
    check_success(ended.await?)?;
    Ok(EndTransactionResponse { status: ok() })
}

/// Handles a transaction check from a broker.
pub(crate) fn on_check(proxy: &Rc<Proxy>, broker: &Rc<Connection>, request: Frame) {
    let (proxy, broker) = (Rc::clone(proxy), Rc::clone(broker));
    runtime::spawn(async move {
        let forwarded = match proxy.shared.check_slots.try_acquire() {
            Ok(_slot) => forward_check(&proxy, &broker, &request).await,
            Err(_full) => Err(Refusal::new(Code::TooManyRequests, "too many checks are waiting")),
        };
        if request.is_oneway() {
            if let Err(refusal) = forwarded {
                let (broker, cause) = (broker.peer(), refusal.text);
                tracing::warn!(%broker, cause, "failed to forward a transaction check; the broker will retry");
            }
            return;
        }
        let (code, remark) = match &forwarded {
            Ok(()) => (ResponseCode::SUCCESS, ""),
            Err(refusal) => (ResponseCode::SYSTEM_BUSY, refusal.text.as_str()),
        };
        broker.send(|out| {
            let header = HeaderWriter::response(out, request.serialize(), code, request.opaque());
            let _fits = header.remark(remark).finish(0);
        });
    });
}

/// Returns the name of the broker that sent a transaction check. Older brokers omit the name from the request. They are
/// identified by their connection, because the route may list them under a host name or a NAT address.
async fn broker_name_of(proxy: &Proxy, topic: &str, broker: &Connection, request: &Frame) -> Outcome<String> {
    if let Some(name) = request.ext().get("bname") {
        return Ok(name.into_cow().into_owned());
    }
    let cluster = proxy.brokers.cluster();
    let route = cluster.route(topic).await?;
    let sender = route.masters().find(|(_member, address)| {
        let connection = cluster.rpc.open_connection(address);
        connection.is_some_and(|connection| connection.id() == broker.id())
    });
    sender
        .map(|(member, _address)| member.name().to_owned())
        .ok_or_else(|| {
            let text = format!("broker {} is not a master of topic {topic}", broker.peer());
            Refusal::internal(text)
        })
}

async fn forward_check(proxy: &Rc<Proxy>, broker: &Connection, request: &Frame) -> Outcome<()> {
    let header = CheckTransactionStateRequest::decode(request.ext()).map_err(Refusal::internal)?;
    let record = RecordView::decode(request.body()).map_err(Refusal::internal)?;
    let topic = record.topic.to_owned();
    // gRPC clients are authorized by topic, and a remoting producer can name its group after any topic.
    if record.property(names::PGROUP).is_some_and(|group| group != topic) {
        return Err(Refusal::internal(format!(
            "the half message in {topic} is not from a gRPC producer"
        )));
    }
    let unique_id = record.property(names::UNIQ_KEY).unwrap_or_default();
    let id = TransactionId {
        broker_name: broker_name_of(proxy, &topic, broker, request).await?,
        queue_offset: header.tran_state_table_offset,
        physical_offset: header.commit_log_offset,
        unique_id: unique_id.to_owned(),
    };
    let producer = proxy.clients().pick_producer(&topic);
    let (caller, producer) = producer
        .ok_or_else(|| Refusal::internal(format!("no producer of topic {topic} is connected to this proxy")))?;
    // The check contains the message, and the stream may have outlived its user's permission.
    let scope = proxy
        .admit(&caller, &Need::Topic(Action::Pub, &topic))
        .await
        .inspect_err(|refusal| {
            if refusal.code == Code::Unauthorized {
                proxy
                    .clients()
                    .allow_checks(&caller.client_id, |own| (own == topic).then_some(false));
            }
        })?;
    proxy.brokers.check_scope(&scope, &topic, &id.broker_name).await?;
    let delivery = Delivery {
        receipt_handle: None,
        delivered_before: 0,
        digest_format: caller.digest_format,
    };
    let command = TelemetryCommand {
        status: ok(),
        command: Some(Command::RecoverOrphanedTransaction(RecoverOrphanedTransactionCommand {
            message: Some(of_record(&record, request.body(), &topic, delivery)),
            transaction_id: id.to_string(),
        })),
    };
    match runtime::timeout(STREAM_TIMEOUT, producer.send(framed(&command))).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(Refusal::internal(format!(
            "the producer of topic {topic} is not reading its stream"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_ids_round_trip() {
        let id = TransactionId {
            broker_name: "broker-a".to_owned(),
            queue_offset: 7,
            physical_offset: 4096,
            unique_id: "01 AB".to_owned(),
        };
        assert_eq!(TransactionId::parse(&id.to_string()), Some(id));
        for text in ["", "b", "b 1 2", "b x 2 u", " 1 2 u"] {
            assert_eq!(TransactionId::parse(text), None, "{text:?}");
        }
    }
}
