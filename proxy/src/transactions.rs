//! Transactions: commit, rollback and transaction checks.
//!
//! Brokers send checks to a producer group, and the group of a gRPC producer is its topic. The proxy registers as a
//! member of that group and forwards each check to one of its clients.

use crate::brokers::topic_of;
use crate::brokers::{REQUEST_TIMEOUT, check_success};
use crate::messages::{Delivery, of_record};
use crate::refusal::{Outcome, Refusal, ok};
use crate::service::{Caller, Proxy};
use crate::wire::{
    Code, Command, EndTransactionRequest, EndTransactionResponse, RecoverOrphanedTransactionCommand,
    SOURCE_SERVER_CHECK, TelemetryCommand, TransactionResolution,
};
use bytes::Bytes;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::transaction::ONLY_TOPIC;
use protocol::header::transaction::{CheckTransactionStateRequest, EndTransactionRequest as EndHeader};
use protocol::header_writer::HeaderWriter;
use protocol::message::id::OffsetMessageId;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::message::sys_flag;
use protocol::request_code::RequestCode;
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const REGISTER_INTERVAL: Duration = Duration::from_secs(20);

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
        let mut parts = text.split(' ');
        let mut next = || parts.next().filter(|part| !part.is_empty());
        let id = TransactionId {
            broker_name: next()?.to_owned(),
            queue_offset: next()?.parse().ok()?,
            physical_offset: next()?.parse().ok()?,
            unique_id: next()?.to_owned(),
        };
        parts.next().is_none().then_some(id)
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
    proxy: Rc<Proxy>,
    _caller: Caller,
    request: EndTransactionRequest,
) -> Outcome<EndTransactionResponse> {
    let topic = topic_of(request.topic.as_ref())?;
    let id = TransactionId::parse(&request.transaction_id)
        .ok_or_else(|| Refusal::new(Code::InvalidTransactionId, "the transaction id is invalid"))?;
    let address = proxy.brokers.master(topic, &id.broker_name).await?;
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
pub(crate) fn on_check(proxy: &Rc<Proxy>, broker: SocketAddr, request: Frame) {
    if request.request_code() != RequestCode::CHECK_TRANSACTION_STATE {
        return;
    }
    let proxy = Rc::clone(proxy);
    runtime::spawn(async move {
        if let Err(refusal) = forward_check(&proxy, broker, &request).await {
            tracing::warn!(%broker, cause = refusal.text, "failed to forward a transaction check; the broker will retry");
        }
    });
}

async fn forward_check(proxy: &Rc<Proxy>, broker: SocketAddr, request: &Frame) -> Outcome<()> {
    let internal_error = |text: String| Refusal::new(Code::InternalServerError, text);
    let header =
        CheckTransactionStateRequest::decode(request.ext()).map_err(|error| internal_error(error.to_string()))?;
    let record = RecordView::decode(request.body()).map_err(|error| internal_error(error.to_string()))?;
    let topic = record.topic.to_owned();
    // gRPC clients are authorized by topic, and a remoting producer can name its group after any topic.
    if record.property(names::PGROUP).is_some_and(|group| group != topic) {
        return Err(internal_error(format!(
            "the half message in {topic} is not from a gRPC producer"
        )));
    }
    let unique_id = record.property(names::UNIQ_KEY).unwrap_or_default();
    let id = TransactionId {
        broker_name: proxy.brokers.name_of(&topic, &broker.to_string()).await?,
        queue_offset: header.tran_state_table_offset,
        physical_offset: header.commit_log_offset,
        unique_id: unique_id.to_owned(),
    };
    let delivery = Delivery {
        receipt_handle: None,
        delivered_before: 0,
    };
    let command = TelemetryCommand {
        status: ok(),
        command: Some(Command::RecoverOrphanedTransaction(RecoverOrphanedTransactionCommand {
            message: Some(of_record(&record, &topic, delivery)),
            transaction_id: id.to_string(),
        })),
    };
    if proxy.clients.borrow_mut().send_to_producer(&topic, &command) {
        return Ok(());
    }
    Err(internal_error(format!(
        "no producer of topic {topic} is connected to this proxy"
    )))
}

/// Keeps the proxy registered in its clients' producer groups on every master of their topics. Never returns.
pub(crate) async fn stay_registered(proxy: Rc<Proxy>) {
    loop {
        let topics = proxy.clients.borrow_mut().published_topics();
        let mut groups: std::collections::BTreeMap<String, Vec<String>> = std::collections::BTreeMap::new();
        for topic in topics {
            let Ok(route) = proxy.brokers.route(&topic).await else {
                continue;
            };
            for name in route.brokers.keys() {
                if let Some(address) = route.master(name) {
                    groups.entry(address.to_owned()).or_default().push(topic.clone());
                }
            }
        }
        for (address, groups) in groups {
            if let Err(error) = proxy.brokers.client().heartbeat(&address, &groups, &[]).await {
                tracing::warn!(address, %error, "failed to register the proxy's producer groups with a broker; will retry");
            }
        }
        let _changed = runtime::timeout(REGISTER_INTERVAL, proxy.producers_changed.notified()).await;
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
            unique_id: "01AB".to_owned(),
        };
        assert_eq!(TransactionId::parse(&id.to_string()), Some(id));
        for text in ["", "b", "b 1 2", "b x 2 u", "b 1 2 u more", " 1 2 u"] {
            assert_eq!(TransactionId::parse(text), None, "{text:?}");
        }
    }
}
