//! Pulls and pops under quotas.

use crate::admin::{create_group, create_topic};
use crate::quotas::{Client, fields, ok, run, send_fields, set};
use crate::world::World;
use bytes::{Bytes, BytesMut};
use protocol::message::batch::{BatchItem, put_item};
use protocol::message::record::Records;
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use runtime::Instant;
use runtime::sync::join_all;
use std::time::Duration;

const QUEUES: [&str; 4] = ["0", "1", "2", "3"];

/// Consumes from one queue for 10 s. Returns the number and the size of the messages.
async fn consume(client: &Client, code: Code, queue: &str) -> (usize, usize) {
    let base = [
        ("consumerGroup", "g"),
        ("topic", "T"),
        ("quotaUser", "u"),
        ("queueId", queue),
        ("maxMsgNums", "32"),
        ("commitOffset", "0"),
        ("subVersion", "0"),
        ("sysFlag", "6"),
        ("subscription", "*"),
        ("suspendTimeoutMillis", "15000"),
        ("invisibleTime", "60000"),
        ("pollTime", "15000"),
        ("bornTime", "1"),
        ("initMode", "0"),
    ];
    let (end, mut count, mut size) = (Instant::now() + Duration::from_secs(10), 0, 0);
    loop {
        let fields = fields(&base, &[("queueOffset", &count.to_string())]);
        let (response, _latency) = client.start(code, &fields, Bytes::new()).await;
        if Instant::now() > end {
            return (count, size);
        }
        if code == Code::POP_MESSAGE && count > 0 {
            let withheld_ms = runtime::wall_clock_ms() - response.number("popTime");
            assert!(withheld_ms < 100, "{withheld_ms}");
        }
        let body = ok(response).0.into_body();
        for record in Records::new(&body) {
            assert_eq!(record.unwrap().queue_offset.0, i64::try_from(count).unwrap());
            count += 1;
        }
        size += body.len();
    }
}

async fn fill(client: &Client) {
    let mut batch = BytesMut::new();
    for _message in 0..100 {
        put_item(
            &mut batch,
            &BatchItem {
                flag: 0,
                body: b"m",
                properties: "".into(),
            },
        )
        .unwrap();
    }
    for queue in QUEUES {
        let fields = send_fields("T", &[("e", queue)]);
        ok(client
            .start(Code::SEND_BATCH_MESSAGE, &fields, batch.clone().freeze())
            .await
            .0);
    }
}

#[test]
fn held_pulls_and_pops_share_a_quota_fairly_and_get_no_errors() {
    let cases = [
        (Code::PULL_MESSAGE, "group g consume", "messages", 10),
        (Code::LITE_PULL_MESSAGE, "user u consume", "bytes", 2000),
        (Code::POP_MESSAGE, "topic T consume", "messages", 10),
    ];
    for (code, subject, unit, limit) in cases {
        let world = World::on_cores(2, "", &[]);
        create_topic(&world, "T", 4, "");
        create_group(&world, "g");
        set(&world, subject, unit, limit);
        let queues = run(&world, async move {
            let client = Client::new().await;
            let filling = runtime::spawn(async {
                runtime::sleep(Duration::from_millis(200)).await;
                fill(&Client::new().await).await;
            });
            let queues = join_all(QUEUES.map(|queue| consume(&client, code, queue))).await;
            filling.await.unwrap();
            queues
        });
        let amounts = queues
            .iter()
            .map(|queue| if unit == "bytes" { queue.1 } else { queue.0 } as u64);
        let total: u64 = amounts.clone().sum();
        assert!((9 * limit..=11 * limit).contains(&total), "{code}: {queues:?}");
        assert!(amounts.min().unwrap() > total / 8, "{code}: {queues:?}");
    }
}

#[test]
fn a_consumer_in_debt_gets_empty_responses_until_the_quota_is_deleted() {
    let world = World::new("", &[]);
    (0..2).for_each(|_send| drop(ok(world.send("T", 0, &[b'x'; 1000]))));
    set(&world, "group g consume", "bytes", 10);
    assert_eq!(ok(world.pull("g", "T", 0, 0)).number("nextBeginOffset"), 1);
    let empty = world.pull("g", "T", 0, 1);
    assert_eq!(
        (empty.code(), empty.number("nextBeginOffset")),
        (ResponseCode::PULL_RETRY_IMMEDIATELY, 1)
    );
    assert_eq!(
        crate::pop::pop(&world, &[("pollTime", "500")]).0.code(),
        ResponseCode::POLLING_TIMEOUT
    );
    set(&world, "group g consume", "", 0);
    let popped = crate::pop::pop(&world, &[]).1;
    assert_eq!(
        popped.iter().map(|message| message.reconsume_times).collect::<Vec<_>>(),
        [0, 0]
    );
}
