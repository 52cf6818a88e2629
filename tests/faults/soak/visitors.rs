//! Clients that use a new ID for each visit and leave without a word. The brokers must expire the state that they leave.

use super::churn::{BROKER_NAME, CLUSTER_NAME, Cluster, LIMIT, PERMANENT, queue, send};
use bytes::Bytes;
use client::{Admin, Client, Message, Producer, PullConsumer};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::heartbeat::{ConsumerData, MessageModel};
use protocol::body::lite::{LiteSubscription, LiteSubscriptionCtlRequestBody};
use protocol::body::subscription::SubscriptionData;
use protocol::body::to_java_json;
use protocol::header_writer::HeaderWriter;
use protocol::message::properties::names;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use tests::grpc::Grpc;

/// The parent of the lite topics, and the group that reads them.
const CHATS: &str = "soak_chats";
const LITE_TOPICS: usize = 8;
/// Groups whose members change with every visit.
const WORKERS: &str = "soak_workers";
const LISTENERS: &str = "soak_listeners";
const RECEIVERS: &str = "soak_receivers";

pub(crate) struct Visitors<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) grpc_port: u16,
}

impl Visitors<'_> {
    pub(crate) async fn prepare(&self) {
        let client = self.cluster.client();
        let attributes = [("+message.type", "LITE"), ("+lite.topic.expiration", "1")];
        self.cluster.create_topic(&client, CHATS, &attributes).await;
        self.create_group(&client, CHATS, &[("+lite.bind.topic", CHATS)]).await;
        self.create_group(&client, RECEIVERS, &[]).await;
    }

    pub(crate) async fn visit(&self, number: u64) {
        let (client, own_group) = (self.cluster.client(), format!("visitor_{number}"));
        send(
            &Producer::new(&client, &own_group),
            queue(PERMANENT, 1),
            Message::new(PERMANENT, "news"),
        )
        .await;
        self.consume(&client, &own_group).await;
        self.chat(&client, number).await;
        self.use_grpc(&client, &format!("grpc_{number}")).await;
        // A group's configuration never expires.
        self.cluster.delete_group(&Admin::new(&client), &own_group).await;
    }

    /// Reads all queues as a member of three groups.
    async fn consume(&self, client: &Client, own_group: &str) {
        let members = [
            (WORKERS, MessageModel::Clustering),
            (LISTENERS, MessageModel::Broadcasting),
            (own_group, MessageModel::Broadcasting),
        ];
        let members = members.map(|(group, message_model)| ConsumerData {
            group_name: group.to_owned(),
            message_model,
            subscription_data_set: vec![SubscriptionData {
                topic: PERMANENT.to_owned(),
                sub_string: "*".to_owned(),
                ..SubscriptionData::default()
            }],
            ..ConsumerData::default()
        });
        let producers = [own_group.to_owned()];
        client
            .heartbeat(&self.cluster.master, &producers, &members)
            .await
            .unwrap();
        for queue_id in 0..4 {
            let end = PullConsumer::new(client, WORKERS)
                .max_offset(&queue(PERMANENT, queue_id))
                .await;
            let (queue_id, last) = (queue_id.to_string(), (end.unwrap() - 1).max(0).to_string());
            for group in [WORKERS, LISTENERS, own_group] {
                let fields = [
                    ("consumerGroup", group),
                    ("topic", PERMANENT),
                    ("queueId", &queue_id),
                    ("queueOffset", &last),
                    ("commitOffset", &last),
                    ("maxMsgNums", "1"),
                    ("sysFlag", if group == WORKERS { "1" } else { "0" }),
                    ("suspendTimeoutMillis", "0"),
                    ("subVersion", "0"),
                    // The broker keeps the position of each listener that a proxy serves.
                    ("requestSource", if group == LISTENERS { "1" } else { "0" }),
                    ("proxyFrowardClientId", client.client_id()),
                ];
                let code = self
                    .request(client, RequestCode::PULL_MESSAGE, &fields, Vec::new())
                    .await;
                // The last message may have expired.
                let empty = [ResponseCode::PULL_NOT_FOUND, ResponseCode::PULL_OFFSET_MOVED];
                assert!(
                    code == ResponseCode::SUCCESS || empty.contains(&code),
                    "{fields:?}: {code:?}"
                );
            }
        }
    }

    /// Creates lite topics, and leaves the messages of half of them in flight.
    async fn chat(&self, client: &Client, number: u64) {
        let lite_topics = (0..LITE_TOPICS).map(|chat| format!("chat-{number}-{chat}"));
        let subscription = LiteSubscription {
            client_id: client.client_id().to_owned(),
            group: CHATS.to_owned(),
            topic: CHATS.to_owned(),
            lite_topic_set: lite_topics.clone().step_by(2).collect(),
            ..LiteSubscription::default()
        };
        let body = to_java_json(&LiteSubscriptionCtlRequestBody {
            subscription_set: vec![subscription],
        });
        let code = self
            .request(client, RequestCode::LITE_SUBSCRIPTION_CTL, &[], body)
            .await;
        assert_eq!(code, ResponseCode::SUCCESS);
        let producer = Producer::new(client, CHATS);
        for lite_topic in lite_topics {
            let message = Message::new(CHATS, "hello").property(names::LITE_TOPIC, &lite_topic);
            send(&producer, queue(CHATS, 0), message).await;
        }
        let fields = [
            ("clientId", client.client_id()),
            ("consumerGroup", CHATS),
            ("topic", CHATS),
            ("maxMsgNum", "32"),
            ("invisibleTime", "60000"),
            ("pollTime", "1000"),
            ("bornTime", "0"),
        ];
        let code = self
            .request(client, RequestCode::POP_LITE_MESSAGE, &fields, Vec::new())
            .await;
        // The lite topics may have expired already.
        assert!(
            [ResponseCode::SUCCESS, ResponseCode::POLLING_TIMEOUT].contains(&code),
            "{code:?}"
        );
    }

    /// `name` is the client's ID and topic. The group stays, because a late heartbeat of the proxy would create it again.
    async fn use_grpc(&self, client: &Client, name: &str) {
        self.cluster.create_topic(client, name, &[]).await;
        for queue_id in 0..4 {
            // Without an offset, the group would start after the message.
            let consumer = PullConsumer::new(client, RECEIVERS);
            consumer.commit_offset(&queue(name, queue_id), 0).await.unwrap();
        }
        let (grpc, admin) = (Grpc::new(self.grpc_port), Admin::new(client));
        grpc.route(name, name).await;
        grpc.send(name, name).await;
        grpc.receive(name, RECEIVERS, name, BROKER_NAME).await;
        admin.delete_topic(CLUSTER_NAME, name).await.unwrap();
    }

    async fn create_group(&self, client: &Client, group: &str, attributes: &[(&str, &str)]) {
        let config = SubscriptionGroupConfig {
            group_name: group.to_owned(),
            attributes: attributes
                .iter()
                .map(|&(key, value)| (key.into(), value.into()))
                .collect(),
            ..SubscriptionGroupConfig::default()
        };
        Admin::new(client)
            .create_group(&self.cluster.master, &config)
            .await
            .unwrap();
    }

    async fn request(
        &self,
        client: &Client,
        code: RequestCode,
        fields: &[(&str, &str)],
        body: Vec<u8>,
    ) -> ResponseCode {
        let header = |writer: &mut HeaderWriter<'_>| fields.iter().for_each(|(name, value)| writer.put(name, value));
        let response = client
            .rpc()
            .invoke(&self.cluster.master, code, header, Bytes::from(body), LIMIT);
        response.await.unwrap().response_code()
    }
}
