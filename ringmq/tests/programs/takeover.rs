//! Repeatedly kills the master under load, and checks that the other broker takes over without losing messages.

use crate::{Down, path, run, status, text};
use client::{Admin, Client, Message, Producer, PullConsumer, PullOptions, SendStatus};
use protocol::body::controller::ReplicasInfo;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::message::id::OffsetMessageId;
use runtime::probe::{IoPath, Refusal};
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const NAME_SERVERS: &str = "127.0.0.1:25876;127.0.0.1:25877;127.0.0.1:25878";
const CONTROLLER: &str = "127.0.0.1:25897";
const GROUP: &str = "broker-a";
const TOPIC: &str = "goes-on";
const KILLS: usize = 3;
const LIMIT: Duration = Duration::from_secs(40);

fn up(data: &str) {
    let output = run(&[
        "up",
        "1m1s",
        "--name-servers",
        "3",
        "--detach",
        "--data",
        data,
        "--namesrv-port",
        "25876",
        "--port",
        "25851",
        "--http-port",
        "25881",
        "--grpc-port",
        "25888",
    ]);
    let output_text = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{}{}", output_text.0, output_text.1);
}

fn run_here<T>(work: impl Future<Output = T>) -> T {
    runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), work).unwrap()
}

/// Waits until both brokers are in the SyncStateSet, and returns the group's state.
fn in_sync() -> ReplicasInfo {
    let end = Instant::now() + LIMIT;
    loop {
        let result = run_here(async {
            let admin = Admin::new(&Client::new(NAME_SERVERS).unwrap());
            admin.replicas(CONTROLLER, &[GROUP.to_owned()]).await
        });
        if let Ok(info) = &result
            && let Some(group) = info.replicas_info_table.get(GROUP)
            && group.in_sync_replicas.len() == 2
        {
            return group.clone();
        }
        assert!(Instant::now() < end, "the brokers did not get in sync: {result:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn kill(data: &str, address: &str) {
    let services = status(data).1;
    let services = services["services"].as_array().unwrap();
    let master = services.iter().find(|service| service["address"] == address).unwrap();
    let killed = Command::new("kill").args(["-9", &master["pid"].to_string()]).status();
    assert!(killed.unwrap().success());
}

/// The numbers acknowledged with SEND_OK, and the address of the broker that stored the last one.
type Sent = Arc<Mutex<(Vec<u64>, String)>>;

/// Sends consecutive numbers, one at a time, until `stop` is set.
fn send(sent: &Sent, stop: &AtomicBool) {
    run_here(async {
        let client = Client::new(NAME_SERVERS).unwrap();
        let producer = Producer::new(&client, "p");
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            match producer.send(&Message::new(TOPIC, number.to_string())).await {
                Ok(response) if response.status == SendStatus::Ok => {
                    let id = OffsetMessageId::decode(&response.offset_message_id).unwrap();
                    let mut sent = sent.lock().unwrap();
                    sent.0.push(number);
                    sent.1 = id.store_host.to_string();
                }
                Ok(_unsure) => {}
                Err(_refused) => {
                    client.forget_route(TOPIC);
                    runtime::sleep(Duration::from_millis(20)).await;
                }
            }
        }
    });
}

/// Returns all stored numbers, and the sum of the consumer group's committed offsets.
async fn read_all() -> (BTreeSet<u64>, i64) {
    let client = Client::new(NAME_SERVERS).unwrap();
    let consumer = PullConsumer::new(&client, "readers");
    let (mut numbers, mut committed) = (BTreeSet::new(), 0);
    for queue in consumer.queues(TOPIC).await.unwrap() {
        let max = consumer.max_offset(&queue).await.unwrap();
        committed += consumer.committed_offset(&queue).await.unwrap().unwrap_or(0);
        let mut offset = 0;
        while offset < max {
            let pulled = consumer.pull(&queue, offset, &PullOptions::default()).await.unwrap();
            for message in pulled.messages().unwrap() {
                assert_eq!(message.queue_offset, offset, "a gap in queue {}", queue.queue_id);
                numbers.insert(std::str::from_utf8(&message.body).unwrap().parse().unwrap());
                offset += 1;
            }
        }
    }
    (numbers, committed)
}

#[test]
fn a_master_is_killed_under_load_and_nothing_is_lost_that_was_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let data = path(&folder, "data");
    let _down = Down(data.clone());
    up(&data);
    let master = in_sync().master_address.unwrap();
    run_here(async {
        let client = Client::new(NAME_SERVERS).unwrap();
        let group = SubscriptionGroupConfig {
            group_name: "readers".to_owned(),
            ..SubscriptionGroupConfig::default()
        };
        Admin::new(&client).create_group(&master, &group).await.unwrap();
        // Commit a consumer offset before the first kill.
        let producer = Producer::new(&client, "p");
        producer.send(&Message::new(TOPIC, "1000000000")).await.unwrap();
        let consumer = PullConsumer::new(&client, "readers");
        for queue in consumer.queues(TOPIC).await.unwrap() {
            let max = consumer.max_offset(&queue).await.unwrap();
            consumer.commit_offset(&queue, max).await.unwrap();
        }
    });
    let sent: Sent = Arc::new(Mutex::new((Vec::new(), master)));
    let stop = Arc::new(AtomicBool::new(false));
    let sender = std::thread::spawn({
        let (sent, stop) = (Arc::clone(&sent), Arc::clone(&stop));
        move || send(&sent, &stop)
    });
    let mut takeovers = Vec::new();
    for _kill in 0..KILLS {
        let group = in_sync();
        let begun = Instant::now();
        let killed = group.master_address.as_deref().unwrap();
        kill(&data, killed);
        // Compare addresses, not times: the killed broker's last response may be recorded at any moment.
        while sent.lock().unwrap().1 == killed {
            assert!(begun.elapsed() < LIMIT, "no slave took over; before: {takeovers:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
        takeovers.push(begun.elapsed());
        // The killed broker restarts as a slave.
        up(&data);
        let now = in_sync();
        assert_ne!(now.master_address, group.master_address);
        assert!(now.master_epoch > group.master_epoch);
    }
    stop.store(true, Ordering::Relaxed);
    sender.join().unwrap();
    let (found, committed) = run_here(read_all());
    let sent = sent.lock().unwrap();
    let lost: Vec<&u64> = sent.0.iter().filter(|number| !found.contains(*number)).collect();
    assert!(lost.is_empty(), "{} of {} are lost: {lost:?}", lost.len(), sent.0.len());
    assert!(sent.0.len() > 100, "the sender must make progress: {}", sent.0.len());
    assert_eq!(committed, 1, "consumer offsets must survive failover");
    println!("from kill -9 to the next SEND_OK: {takeovers:?}; {} sent", sent.0.len());
    drop(sent);
    assert!(run(&["down", "--data", &data]).status.success());
}
