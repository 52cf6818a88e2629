//! Pops from a lite topic, with the requests of a proxy.

use super::Consumer;
use crate::operator::machines::BROKER_NAME;
use crate::operator::topics::{LITE_NAME, LITE_PARENT};
use bytes::Bytes;
use client::{NoFields, ReceivedMessage, ResetTarget};
use protocol::header::Header;
use protocol::header::lite::{PopLiteMessageRequest, PopLiteMessageResponse};
use protocol::message::properties::names;
use protocol::message::receipt::{PopTopic, ReceiptHandle};
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::rng::{random_below, random_u64};

const CLIENT_ID: &str = "lite-client";

impl Consumer {
    /// Returns the messages with their places in the lite topic, not in its parent.
    pub(super) async fn pop_lite_request(
        &self,
        master: &str,
        stream: usize,
    ) -> Option<Vec<(ReceivedMessage, ReceiptHandle)>> {
        self.subscribe(master).await?;
        // A group without an offset would start at the end. A commit would not help, because a former master keeps it.
        if self.committed_offset(master, stream, 0).await? == 0 {
            let (admin, lmq) = (self.link.admin(), self.topic(stream)?);
            let reset = admin
                .reset_offset(master, self.group.name(), lmq, ResetTarget::Time(0))
                .await;
            self.link.accept(master, reset)?;
        }
        let header = PopLiteMessageRequest {
            client_id: CLIENT_ID.to_owned(),
            consumer_group: self.group.name().to_owned(),
            topic: self.topic(stream).map(|_lmq| LITE_PARENT.to_owned())?,
            max_msg_num: if self.draining { 32 } else { 2 << random_below(4) },
            invisible_time: 500 << random_below(3),
            poll_time: 0,
            born_time: runtime::wall_clock_ms(),
            attempt_id: Some(random_u64().to_string()),
        };
        let code = RequestCode::POP_LITE_MESSAGE;
        let response = match self.link.client.invoke(master, code, &header, Bytes::new()).await {
            Err(error) if error.code() == Some(ResponseCode::POLLING_TIMEOUT) => return Some(Vec::new()),
            response => self.link.accept(master, response)?,
        };
        let (fields, body) = (
            PopLiteMessageResponse::decode(response.ext()).ok()?,
            response.into_body(),
        );
        let popped = Records::new(&body).map(|record| {
            let record = record.ok()?;
            let queue_offset = record.property(names::INNER_MULTI_QUEUE_OFFSET)?.parse().ok()?;
            let receipt = ReceiptHandle {
                start_offset: 0,
                pop_time: fields.pop_time,
                invisible_time: fields.invisible_time,
                revive_queue_id: fields.revive_queue_id,
                topic: PopTopic::Normal,
                broker_name: BROKER_NAME.to_owned(),
                queue_id: 0,
                queue_offset,
                physical_offset: None,
            };
            runtime::mark::hit("lite topic popped");
            Some((
                ReceivedMessage {
                    queue_id: 0,
                    queue_offset,
                    ..ReceivedMessage::new(&record, &body)
                },
                receipt,
            ))
        });
        popped.collect()
    }

    /// Subscriptions are not stored, and the master may have changed since the last pop.
    async fn subscribe(&self, master: &str) -> Option<()> {
        let group = self.group.name();
        let body = format!(
            r#"{{"subscriptionSet":[{{"action":"PARTIAL_ADD","clientId":"{CLIENT_ID}","group":"{group}",
                "liteTopicSet":["{LITE_NAME}"],"topic":"{LITE_PARENT}","version":0}}]}}"#
        );
        let code = RequestCode::LITE_SUBSCRIPTION_CTL;
        let response = self.link.client.invoke(master, code, &NoFields, body.into()).await;
        self.link.accept(master, response).map(drop)
    }
}
