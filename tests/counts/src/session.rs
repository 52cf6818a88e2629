//! One client of a broker, with its own topic and consumer group, and the requests that it sends.

use crate::client::{Client, Request, Response, length};
use serde_json::json;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The number of queues of the topic of [`Session::open`]. Requests rotate over them.
pub const QUEUES: usize = 8;
/// The size of each shard's tail cache, in bytes. It is small, so that a backlog is quick to write.
pub(crate) const TAIL_CACHE_SIZE: usize = 4 << 20;
pub(crate) const BODY_SIZE: usize = 1024;
/// The `brokerName` of the broker to count.
pub const BROKER: &str = "broker-a";
const ADMIN: &str = "admin";
const PASSWORD: &str = "counted-password";
/// The born time of all messages, and the version of the subscription.
const TIMESTAMP: &str = "1790000000000";
const PRODUCER_GROUP: &str = "order-service";
/// Longer than the sends of one step take under Valgrind.
const TIMER_DELAY: Duration = Duration::from_millis(200);

/// The properties file of the broker to count.
#[must_use]
pub fn broker_config(address: SocketAddr, store: &Path, cores: usize, signed: bool) -> String {
    format!(
        "{}shards={cores}\ntailCacheBytes={TAIL_CACHE_SIZE}\nmappedFileSizeCommitLog=134217728\n\
         authenticationEnabled={signed}\nauthorizationEnabled={signed}\n\
         initAuthenticationUser={{\"username\":\"{ADMIN}\",\"password\":\"{PASSWORD}\"}}\n",
        default_broker_config(address, store, cores)
    )
}

/// The properties file of a broker that has default settings, except for its cores.
#[must_use]
pub fn default_broker_config(address: SocketAddr, store: &Path, cores: usize) -> String {
    let (ip, port, store) = (address.ip(), address.port(), store.display());
    format!(
        "brokerName={BROKER}\nbrokerIP1={ip}\nbindAddress={ip}\nlistenPort={port}\nstorePathRootDir={store}\n\
         cores={cores}\n"
    )
}

/// A connection, and the offsets of the queues of its topic.
#[derive(Debug)]
pub struct Session {
    pub(crate) client: Client,
    topic: String,
    group: String,
    messages: u64,
    /// The next offset to pull from each queue.
    pulled: Vec<usize>,
    /// The acknowledgements of the messages that were popped.
    pub(crate) receipts: Vec<Request>,
}

impl Session {
    /// Creates the topic `name` and its consumer group. With `signed`, the session belongs to a normal user who has an
    /// ACL.
    ///
    /// # Errors
    /// The broker is unreachable, or rejects a request.
    pub fn open(address: SocketAddr, name: &str, signed: bool) -> io::Result<Session> {
        Session::with_queues(address, name, signed, QUEUES)
    }

    pub(crate) fn with_queues(address: SocketAddr, name: &str, signed: bool, queues: usize) -> io::Result<Session> {
        let (topic, group) = (format!("orders-{name}"), format!("billing-{name}"));
        let mut admin = Client::connect(address, signed.then(|| (ADMIN.to_owned(), PASSWORD)))?;
        admin.call([create_topic(&topic, queues, "")])?;
        let user = (format!("application-{name}"), PASSWORD);
        if signed {
            create_user(
                &mut admin,
                &user.0,
                [format!("Topic:{topic}"), format!("Group:{group}")],
            )?;
        }
        let mut client = Client::connect(address, signed.then_some(user))?;
        client.call([heartbeat(&topic, &group)])?;
        Ok(Session {
            client,
            topic,
            group,
            messages: 0,
            pulled: vec![0; queues],
            receipts: Vec::new(),
        })
    }

    fn queue_id(&self, queue: usize) -> usize {
        queue % self.pulled.len()
    }

    pub(crate) fn send(&mut self, queue: usize) -> Request {
        self.send_with(queue, "")
    }

    fn send_with(&mut self, queue: usize, more_properties: &str) -> Request {
        let properties = self.next_properties() + more_properties;
        self.send_request(310, queue, &properties, vec![b'x'; BODY_SIZE])
    }

    /// Sends timers to one queue, and pulls until all are delivered.
    pub(crate) fn deliver_timers(&mut self, queue: usize, count: usize) -> io::Result<()> {
        let due = SystemTime::now().duration_since(UNIX_EPOCH).map_err(io::Error::other)? + TIMER_DELAY;
        let timer = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", due.as_millis());
        let sends: Vec<Request> = (0..count).map(|_timer| self.send_with(queue, &timer)).collect();
        self.client.call(sends)?;
        let queue = self.queue_id(queue);
        let end = self.pulled[queue] + count;
        while self.pulled[queue] < end {
            let pull = self.pull(queue, count);
            for response in self.client.call([pull])? {
                self.pulled[queue] = response.field("nextBeginOffset")?.parse().map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    /// Sends half messages, and returns the requests that commit them.
    pub(crate) fn begin_transactions(&mut self, count: usize) -> io::Result<Vec<Request>> {
        let half = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{PRODUCER_GROUP}\u{2}");
        let sends: Vec<Request> = (0..count).map(|queue| self.send_with(queue, &half)).collect();
        let responses = self.client.call(sends)?;
        responses.iter().map(|sent| commit_request(&self.topic, sent)).collect()
    }

    pub(crate) fn send_batch(&mut self, queue: usize, messages: usize) -> Request {
        let mut body = Vec::new();
        for _message in 0..messages {
            let properties = self.next_properties();
            body.extend(length(22 + BODY_SIZE + properties.len()));
            // The magic, the checksum and the flag.
            body.extend([0; 12]);
            body.extend(length(BODY_SIZE));
            body.extend([b'x'; BODY_SIZE]);
            body.extend(&length(properties.len())[2..]);
            body.extend(properties.as_bytes());
        }
        self.send_request(320, queue, "WAIT\u{1}true\u{2}", body)
    }

    fn next_properties(&mut self) -> String {
        self.messages += 1;
        let number = self.messages;
        format!(
            "KEYS\u{1}order-{number:08}\u{2}UNIQ_KEY\u{1}0A00000130395E9F23B4{number:012X}\u{2}WAIT\u{1}true\u{2}TAGS\u{1}created\u{2}"
        )
    }

    fn send_request(&self, code: i32, queue: usize, properties: &str, body: Vec<u8>) -> Request {
        let fields = [
            ("a", PRODUCER_GROUP),
            ("b", &self.topic),
            ("c", "TBW102"),
            ("d", "4"),
            ("e", &self.queue_id(queue).to_string()),
            ("f", if properties.contains("TRAN_MSG") { "4" } else { "0" }),
            ("g", TIMESTAMP),
            ("h", "0"),
            ("i", properties),
            ("j", "0"),
            ("k", "false"),
            ("m", if code == 320 { "true" } else { "false" }),
            ("n", BROKER),
        ];
        Request::new(code, &fields, body)
    }

    /// The pull of a push consumer: it commits the earlier messages, and may be held.
    pub(crate) fn pull(&mut self, queue: usize, messages: usize) -> Request {
        let queue = self.queue_id(queue);
        let pulled = &mut self.pulled[queue];
        let offset = std::mem::replace(pulled, *pulled + messages).to_string();
        let fields = [
            ("bname", BROKER),
            ("commitOffset", &offset),
            ("consumerGroup", &self.group),
            ("expressionType", "TAG"),
            ("maxMsgBytes", "262144"),
            ("maxMsgNums", &messages.to_string()),
            ("queueId", &queue.to_string()),
            ("queueOffset", &offset),
            ("subVersion", TIMESTAMP),
            ("suspendTimeoutMillis", "15000"),
            ("sysFlag", "3"),
            ("topic", &self.topic),
        ];
        Request::new(11, &fields, Vec::new())
    }

    /// Pops one message, and keeps its receipt.
    pub(crate) fn pop(&mut self, queue: usize, is_orderly: bool) -> io::Result<()> {
        let request = self.pop_request(&self.queue_id(queue).to_string(), 1, is_orderly);
        for response in self.client.call([request])? {
            self.receipts.push(self.acknowledgement(&response)?);
        }
        Ok(())
    }

    pub(crate) fn pop_request(&self, queue_id: &str, messages: usize, is_orderly: bool) -> Request {
        let fields = [
            ("bname", BROKER),
            ("bornTime", "9000000000000"),
            ("consumerGroup", &self.group),
            ("exp", "*"),
            ("expType", "TAG"),
            ("initMode", "0"),
            ("invisibleTime", "600000"),
            ("maxMsgNums", &messages.to_string()),
            ("order", &is_orderly.to_string()),
            ("pollTime", "15000"),
            ("queueId", queue_id),
            ("topic", &self.topic),
        ];
        Request::new(200_050, &fields, Vec::new())
    }

    fn acknowledgement(&self, popped: &Response) -> io::Result<Request> {
        let start = popped.field("startOffsetInfo")?;
        let [flag, queue, offset] = start.split(' ').collect::<Vec<_>>()[..] else {
            return Err(io::Error::other(format!("a pop of one message returned {start:?}")));
        };
        let (time, revive_queue) = (popped.field("popTime")?, popped.field("reviveQid")?);
        let handle = format!("{offset} {time} 600000 {revive_queue} {flag} {BROKER} {queue} {offset}");
        let fields = [
            ("bname", BROKER),
            ("consumerGroup", &self.group),
            ("extraInfo", &handle),
            ("offset", offset),
            ("queueId", queue),
            ("topic", &self.topic),
        ];
        Ok(Request::new(200_051, &fields, Vec::new()))
    }
}

/// The request that commits the half message of this response.
pub fn commit_request(topic: &str, sent: &Response) -> io::Result<Request> {
    // The ID has the broker's address, and then the physical offset.
    let physical_offset = sent.field("msgId")?.get(16..).unwrap_or_default();
    let physical_offset = u64::from_str_radix(physical_offset, 16).map_err(io::Error::other)?;
    let fields = [
        ("bname", BROKER),
        ("commitLogOffset", &physical_offset.to_string()),
        ("commitOrRollback", "8"),
        ("fromTransactionCheck", "false"),
        ("msgId", sent.field("transactionId")?),
        ("producerGroup", PRODUCER_GROUP),
        ("topic", topic),
        ("tranStateTableOffset", sent.field("queueOffset")?),
        ("transactionId", sent.field("transactionId")?),
    ];
    Ok(Request::new(37, &fields, Vec::new()))
}

/// The request that creates a topic. `attributes` has the form `+NAME=VALUE,...`.
#[must_use]
pub fn create_topic(topic: &str, queues: usize, attributes: &str) -> Request {
    let queues = queues.to_string();
    let fields = [
        ("attributes", attributes),
        ("defaultTopic", "TBW102"),
        ("order", "false"),
        ("perm", "6"),
        ("readQueueNums", &queues),
        ("topic", topic),
        ("topicFilterType", "SINGLE_TAG"),
        ("writeQueueNums", &queues),
    ];
    Request::new(17, &fields, Vec::new())
}

fn create_user(admin: &mut Client, name: &str, resources: [String; 2]) -> io::Result<()> {
    let user = json!({"username": name, "password": PASSWORD, "userType": "Normal"});
    admin.call([Request::new(3001, &[("username", name)], user.to_string().into())])?;
    let subject = format!("User:{name}");
    let entries =
        resources.map(|resource| json!({"resource": resource, "actions": ["Pub", "Sub"], "decision": "Allow"}));
    let acl = json!({"subject": subject, "policies": [{"entries": entries}]});
    admin.call([Request::new(3006, &[("subject", &subject)], acl.to_string().into())])?;
    Ok(())
}

fn heartbeat(topic: &str, group: &str) -> Request {
    let version: i64 = TIMESTAMP.parse().expect("it is a number");
    let subscription = json!({"topic": topic, "subString": "*", "expressionType": "TAG", "subVersion": version});
    let consumer = json!({"groupName": group, "subscriptionDataSet": [subscription]});
    let body = json!({"clientID": format!("10.0.0.1@{group}"), "consumerDataSet": [consumer]});
    Request::new(34, &[], body.to_string().into())
}
