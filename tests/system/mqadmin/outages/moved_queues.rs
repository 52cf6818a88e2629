//! Commands read each message of a static topic once, after its queue has moved away and back.

use super::{Servers, block_on};
use client::{Client, Decision, Message, Producer, PullConsumer, PullOptions, RouteQueue};
use serde_json::Value;

const LOGICAL: &str = "__syslo__global__";
/// The parts of the logical queue, and its messages. Its offsets skip one at each move.
const PARTS: [(&str, i32); 3] = [("broker-b", 0), ("broker-a", 0), ("broker-b", 1)];
const ALL: &str = "m0 m1 m2 m3 m4 m5 m6";

fn queue(part: usize) -> RouteQueue {
    RouteQueue {
        topic: "moved".into(),
        broker_name: PARTS[part].0.into(),
        queue_id: PARTS[part].1,
    }
}

fn bodies(output: &str) -> Vec<&str> {
    let texts = output.split(r#""body":""#).skip(1);
    texts.filter_map(|text| text.split('"').next()).collect()
}

impl Servers {
    fn client(&self) -> Client {
        Client::new(&self.first.ports.namesrv_address()).expect("a valid address")
    }

    fn send_to_part(&self, part: usize, messages: &[Message]) {
        let (name, id) = PARTS[part];
        self.until("topicRoute -t moved", |route| {
            let route: Value = serde_json::from_str(route).expect("a route is JSON");
            route["topicQueueMappingByBroker"][name]["currIdMap"]["0"] == id
        });
        block_on(async {
            let producer = Producer::new(&self.client(), "shop");
            for message in messages {
                producer
                    .send_to(&queue(part), message)
                    .await
                    .expect("the send succeeds");
            }
        });
    }

    /// Returns the cursor of a tail that began before the first message.
    fn move_away_and_back(&self) -> String {
        let message = |number: u8| Message::new("moved", format!("m{number}")).tag("tag");
        self.must("updateStaticTopic -t moved -qn 1 -b broker-b");
        self.send_to_part(0, &[]);
        let tail: Value = serde_json::from_str(&self.must("message tail -t moved")).expect("a poll is JSON");
        self.send_to_part(0, &[message(0), message(1)]);
        self.must("remappingStaticTopic -t moved -b broker-a");
        self.send_to_part(1, &[message(2), message(3)]);
        let producer = || Producer::new(&self.client(), "shop");
        let half = block_on(async {
            let producer = producer();
            let sent = producer.send_to(&queue(1), &producer.half(message(6))).await;
            sent.expect("the send succeeds")
        });
        self.must("remappingStaticTopic -t moved -b broker-b");
        self.send_to_part(2, &[message(4), message(5)]);
        // The old broker stores this message after the end of its part, and forwards it.
        block_on(async { producer().end_transaction(&half, Decision::Commit).await }).expect("the commit succeeds");
        self.until(
            &format!("queryCq -t moved -q 1 -i 2 -b {}", self.second[1].1),
            |entries| entries.contains("physicOffset"),
        );
        tail["cursor"].as_str().expect("a poll has a cursor").to_owned()
    }

    #[track_caller]
    fn reads(&self, line: &str, expected: &str) {
        assert_eq!(bodies(&self.must(line)).join(" "), expected, "{line}");
    }
}

#[test]
fn every_command_reads_each_message_of_a_moved_queue_once() {
    let servers = Servers::start();
    let cursor = servers.move_away_and_back();
    let newest_first = "m6 m5 m4 m3 m2 m1 m0";
    servers.reads("message export -t moved", newest_first);
    servers.reads("message search -t moved", newest_first);
    servers.reads("printMsg -t moved", ALL);
    servers.reads("printMsg -t moved --newest 4", "m3 m4 m5 m6");
    servers.reads("consumeMessage -t moved -c 3", "m0 m1 m2");
    servers.reads(&format!("message tail -t moved --cursor {cursor}"), ALL);
    let page = servers.http("GET /api/ask/message-search?topic=moved", "");
    assert_eq!(bodies(&page.output).join(" "), newest_first);
    let status: Value = serde_json::from_str(&servers.must("topicStatus -t moved")).unwrap();
    let counts = status["queues"].as_array().unwrap().iter();
    assert_eq!(Vec::from_iter(counts.map(|queue| &queue["messageCount"])), [2, 2, 3]);
    servers.must("resetOffsetByTime -g audit -t moved -s 0");
    let progress = servers.must("consumerProgress -g audit -t moved");
    assert!(progress.contains(r#""diffTotal":7"#), "{progress}");

    // A broker's name selects its own queue and offsets.
    servers.reads("printMsgByQueue -t moved -a broker-a -i 0 -p true -d true", "m2 m3");
    servers.reads("consumeMessage -t moved -b broker-b -i 1 -o 1", "m5 m6");
    let line = "queryMsgByOffset -t moved -b broker-a -i 0 -o 0";
    servers.reads(line, "m2");
    let stored = &serde_json::from_str::<Value>(&servers.must(line)).unwrap()["storeTimestamp"];
    servers.reads(&format!("printMsg -t moved -b {stored}"), "m2 m3 m4 m5 m6");
    servers.reads(&format!("message export -t moved -e {stored}"), "m1 m0");
    let pulled = block_on(async {
        let consumer = PullConsumer::new(&servers.client(), "billing");
        consumer.pull(&queue(1), 0, &PullOptions::default()).await.unwrap()
    });
    assert_eq!(pulled.messages().unwrap()[0].body, "m2");

    servers.reads(
        &format!("printMsgByQueue -t moved -a {LOGICAL} -i 0 -p true -d true"),
        ALL,
    );
    servers.reads(
        &format!("consumeMessage -t moved -b {LOGICAL} -i 0 -o 4"),
        "m3 m4 m5 m6",
    );
    let at = |offset: u8| format!("queryMsgByOffset -t moved -b {LOGICAL} -i 0 -o {offset}");
    for (offset, body) in [(1, "m1"), (3, "m2"), (8, "m6")] {
        servers.reads(&at(offset), body);
    }
    let gap = servers.mqadmin(&at(2));
    assert!(
        !gap.is_ok && gap.notes.contains("0 to 1 and 3 to 4 and 6 to 8"),
        "{gap:?}"
    );
}
