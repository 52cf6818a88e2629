//! Sends under quotas.

use crate::admin::create_topic;
use crate::quotas::{Client, ok, run, send_fields, set, usage};
use crate::world::World;
use bytes::{Bytes, BytesMut};
use protocol::frame::{FLAG_ONEWAY, Serialize};
use protocol::header_writer::HeaderWriter;
use protocol::message::batch::{BatchItem, put_item};
use protocol::request_code::RequestCode as Code;
use protocol::response_code::ResponseCode;
use runtime::sleep;
use runtime::sync::join_all;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);

fn world(cores: usize, unit: &str, limit: u64) -> World {
    let world = World::on_cores(cores, "", &[]);
    for topic in ["T", "Other"] {
        create_topic(&world, topic, 4, "");
    }
    set(&world, "topic T send", unit, limit);
    world
}

fn stored(world: &World) -> i64 {
    let end = |queue| world.request(Code::GET_MAX_OFFSET, &[("topic", "T"), ("queueId", queue)], b"");
    ["0", "1", "2", "3"]
        .map(|queue| end(queue).number("offset"))
        .iter()
        .sum()
}

#[test]
fn ten_times_the_quota_is_held_to_it_on_all_cores_and_rejected_sends_are_not_stored() {
    for (unit, limit) in [("messages", 10), ("bytes", 1000)] {
        let world = world(2, unit, limit);
        let responses = run(&world, async {
            let (clients, mut sends) = (join_all((0..5).map(|_client| Client::new())).await, Vec::new());
            for number in 0..300 {
                sends.push(clients[number % 5].send("T", &[("e", &(number % 4).to_string())]));
                sleep(10 * MS).await;
            }
            join_all(sends).await
        });
        assert!(responses.iter().all(|(_response, latency)| *latency < 1200 * MS));
        let count = |code| responses.iter().filter(|sent| sent.0.code() == code).count();
        let (accepted, refused) = (count(ResponseCode::SUCCESS), count(ResponseCode::SYSTEM_BUSY));
        // The last accepted send is stored 1 s after the load has ended.
        assert!(
            (39..=43).contains(&accepted) && accepted + refused == 300,
            "{accepted} {refused}"
        );
        assert_eq!(stored(&world), i64::try_from(accepted).unwrap());
        assert_eq!(usage(&world).refused, refused as u64);
    }
}

#[test]
fn waiting_sends_do_not_pause_their_connection() {
    let world = world(1, "messages", 5);
    run(&world, async {
        let client = Client::new().await;
        // More than the connection's in-flight limit.
        let sends: Vec<_> = (0..1100).map(|_send| client.send("T", &[])).collect();
        let (response, latency) = client.send("Other", &[]).await;
        assert!(latency < 400 * MS, "{latency:?}");
        ok(response);
        assert!(join_all(sends).await.iter().filter(|sent| sent.1 > 400 * MS).count() > 1024);
    });
}

#[test]
fn no_send_overtakes_when_quotas_differ_change_or_are_deleted() {
    let world = world(2, "", 0);
    set(&world, "user slow send", "messages", 5);
    run(&world, async {
        let client = Client::new().await;
        let mut sends: Vec<_> = (0..5).map(|_send| client.send("T", &[("quotaUser", "slow")])).collect();
        sends.push(client.send("T", &[]));
        for (unit, limit) in [("messages", 1000), ("", 0)] {
            ok(client.update("user slow send", unit, limit).await);
            sends.push(client.send("T", &[("quotaUser", "slow")]));
        }
        let offsets = join_all(sends)
            .await
            .into_iter()
            .map(|sent| ok(sent.0).number("queueOffset"));
        assert_eq!(offsets.collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5, 6, 7]);
        assert!(client.send("T", &[("quotaUser", "slow")]).await.1 < 100 * MS);
    });
}

#[test]
fn an_oversized_batch_gets_through_and_every_kind_of_send_pays_for_it_except_retries() {
    let world = world(1, "", 0);
    set(&world, "user u send", "messages", 2);
    run(&world, async {
        let (client, user, mut batch) = (Client::new().await, ("quotaUser", "u"), BytesMut::new());
        for _message in 0..40 {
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
        ok(client
            .start(Code::SEND_BATCH_MESSAGE, &send_fields("T", &[user]), batch.freeze())
            .await
            .0);
        let kinds = [
            (Code::SEND_MESSAGE_V2, "DELAY\u{1}1\u{2}"),
            (Code::SEND_MESSAGE_V2, "TIMER_DELAY_SEC\u{1}5\u{2}"),
            (Code::SEND_MESSAGE_V2, "TRAN_MSG\u{1}true\u{2}"),
            (Code::SEND_MESSAGE_V2, "INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}"),
            (Code::SEND_REPLY_MESSAGE_V2, ""),
        ];
        for (code, properties) in kinds {
            let fields = send_fields("T", &[user, ("i", properties)]);
            let (response, _latency) = client.start(code, &fields, Bytes::from_static(b"m")).await;
            assert!(response.remark().contains("send quota of user u"), "{properties}");
        }
        ok(client.send("%RETRY%g", &[user]).await.0);
    });
    assert_eq!((stored(&world), usage(&world).messages), (40, 40));
}

#[test]
fn excess_one_way_sends_are_dropped_and_counted() {
    let world = world(1, "messages", 10);
    run(&world, async {
        let client = Client::new().await;
        for opaque in 0..50 {
            client.connection.send(|out| {
                let mut header =
                    HeaderWriter::request(out, Serialize::Json, Code::SEND_MESSAGE_V2, opaque, FLAG_ONEWAY);
                send_fields("T", &[])
                    .iter()
                    .for_each(|(name, value)| header.put(name, value));
                header.finish(1).unwrap();
                out.extend_from_slice(b"m");
            });
        }
        sleep(2000 * MS).await;
    });
    let usage = usage(&world);
    assert_eq!((stored(&world), usage.dropped, usage.refused), (12, 38, 0));
}

#[test]
fn waiting_sends_are_rejected_when_their_topic_is_deleted_or_the_broker_stops() {
    for deletes in [true, false] {
        let world = world(2, "messages", 1);
        let (client, waiting) = run(&world, async {
            let client = Client::new().await;
            ok(client.send("T", &[]).await.0);
            let waiting = client.send("T", &[]);
            sleep(50 * MS).await;
            (client, waiting)
        });
        let expected = if deletes {
            ok(world.request(Code::DELETE_TOPIC_IN_BROKER, &[("topic", "T")], b""));
            ResponseCode::TOPIC_NOT_EXIST
        } else {
            world.stop();
            world.restart();
            ResponseCode::SERVICE_NOT_AVAILABLE
        };
        let code = run(&world, async move {
            let _client = client;
            waiting.await.0.code()
        });
        assert_eq!((code, stored(&world)), (expected, i64::from(!deletes)));
    }
}
