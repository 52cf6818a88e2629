//! Kills and power cuts while a master and its slave write each batch at the same time. Consumers read from both
//! brokers, and every message that they have seen must keep its offset.

use super::cluster::{CLIENTS, Cluster, MASTERS, SERVERS, SLAVES, Service, WATCHED, partner, watched_address};
use super::drill::{Drill, SOME};
use client::{Client, PullConsumer, PullOptions, RouteQueue};
use runtime::sync::join_all;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;
use tests::disks::Requirement;
use tests::harness::{Programs, setting};
use tests::hosts;
use tests::load::run_on_loop;
use tests::servers_on_hosts::name_servers;

pub(super) const KEYS: &str = "flushDiskType=SYNC_FLUSH\n";
const QUEUES: i32 = 8;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The physical offset and the store time of the message at each queue ID and queue offset.
type Seen = BTreeMap<(i32, i64), (i64, i64)>;

#[test]
#[ignore = "long: the simulator covers kills and power cuts with consumers at the slaves"]
fn no_consumer_of_a_slave_sees_a_message_that_a_kill_or_power_cut_removes() {
    let mut drill = super::drill(Programs::Current, &[Requirement::LoopExt4], |cluster| {
        cluster.broker_keys = KEYS;
        cluster.add_disks();
    });
    let rounds = setting("RINGMQ_TEST_KILLS", 5).div_ceil(5);
    let (running, stopped) = channel::<()>();
    let clients = drill.cluster.servers.hosts.prefix(CLIENTS);
    let seen = std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            hosts::enter(&clients);
            run_on_loop(watch([MASTERS[0].host(), SLAVES[0].host()], Some(stopped)))
        });
        // A panic drops it too, which stops the consumers.
        let running = running;
        (0..rounds).for_each(|_round| fail_brokers(&mut drill));
        drop(running);
        watching.join().expect("the consumers see one message at each offset")
    });
    let master = drill.cluster.await_in_sync().0;
    let read_back = || {
        hosts::enter(&clients);
        run_on_loop(watch([master], None))
    };
    let mut stored = Seen::new();
    drill
        .quick
        .pause_during(|| stored = std::thread::scope(|scope| scope.spawn(read_back).join().unwrap()));
    assert!(seen.len() as u64 >= SOME);
    for (place, message) in &seen {
        assert_eq!(
            stored.get(place),
            Some(message),
            "a consumer saw a message at {place:?}"
        );
    }
    println!(
        "{} kills and {rounds} power cuts; consumers saw {} messages",
        5 * rounds,
        seen.len()
    );
    drill.verify();
}

/// Five kills and one power cut, each under load.
fn fail_brokers(drill: &mut Drill) {
    for kills_master in [true, false, true, true, false] {
        let master = await_load(drill);
        let host = if kills_master { master } else { partner(master) };
        drill.cluster.kill(Service::Broker(WATCHED, host));
        drill.quick.await_more(SOME);
        drill.cluster.start();
    }
    // The master loses power first and returns first, so the slave may have a batch that the next master lacks.
    let master = await_load(drill);
    cut_power(&mut drill.cluster, [master, partner(master)]);
    drill.cluster.start_one(Service::Broker(WATCHED, master));
    drill.quick.await_more(SOME);
    drill.cluster.start();
    drill.cluster.await_in_sync();
    let slave = drill.cluster.process(Service::Broker(WATCHED, partner(master)));
    println!(
        "the slave truncated its log: {}",
        slave.last_lines(usize::MAX).contains("truncated the log where")
    );
}

/// Returns the master's host.
fn await_load(drill: &mut Drill) -> u8 {
    let (master, _epoch) = drill.cluster.await_in_sync();
    drill.quick.await_more(SOME);
    master
}

fn cut_power(cluster: &mut Cluster, [first, second]: [u8; 2]) {
    cluster.disk(first).pull_the_plug();
    // It must not be elected before it loses power too.
    cluster.process(Service::Broker(WATCHED, second)).pause();
    cluster.disk(second).pull_the_plug();
    for host in [second, first] {
        cluster.kill(Service::Broker(WATCHED, host));
        cluster.disk(host).unmount();
        cluster.disk(host).mount_again();
    }
}

/// Reads every queue from each of these brokers until `stopped` is closed, or else up to the queue's end.
async fn watch<const N: usize>(hosts: [u8; N], stopped: Option<Receiver<()>>) -> Seen {
    let client = Client::new(&name_servers(&SERVERS)).expect("the name server addresses are valid");
    let (consumer, seen) = (PullConsumer::new(&client, "watchers"), RefCell::new(Seen::new()));
    let options = PullOptions {
        hold: Duration::from_millis(if stopped.is_some() { 500 } else { 0 }),
        ..PullOptions::default()
    };
    let read = async |(host, queue_id): (u8, i32)| {
        let queue = RouteQueue {
            topic: "it_quick".into(),
            broker_name: WATCHED.into(),
            queue_id,
        };
        let (address, mut offset) = (watched_address(host), 0);
        while stopped
            .as_ref()
            .is_none_or(|stopped| stopped.try_recv() == Err(TryRecvError::Empty))
        {
            let pull = async {
                let connection = client.rpc().connection(&address).await.ok()?;
                let response = consumer.start_pull(&connection, &queue, offset, &options);
                PullConsumer::result(&address, response.ok()?.await.ok()?).ok()
            };
            let result = pull.await;
            let messages = result.map(|result| result.messages().expect("the records are valid"));
            match messages.filter(|messages| !messages.is_empty()) {
                None if stopped.is_none() => return,
                None => runtime::sleep(RETRY_DELAY).await,
                Some(messages) => {
                    for message in messages {
                        let (place, found) = (
                            (queue_id, message.queue_offset),
                            (message.physical_offset, message.store_timestamp),
                        );
                        assert_eq!(
                            *seen.borrow_mut().entry(place).or_insert(found),
                            found,
                            "{address} at {place:?}"
                        );
                        offset = message.queue_offset + 1;
                    }
                }
            }
        }
    };
    let readers = hosts
        .into_iter()
        .flat_map(|host| (0..QUEUES).map(move |queue_id| (host, queue_id)));
    join_all(readers.map(read)).await;
    seen.take()
}
