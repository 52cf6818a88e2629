//! Runs the simulator's producers and consumers on a separate host, and checks their history.

use checker::Class;
use client::Admin;
use protocol::body::topic::TopicStatsTable;
use simulation::producers::{QUEUES, TOPIC, new_client, send_to_every_queue, topic_config};
use simulation::recorder::{Recorder, Shared};
use simulation::{Options, Plan, consumers, producers};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tests::load::run_on_loop;
use tests::servers_on_hosts::Testbed;

/// The clients' host.
pub(crate) const CLIENTS: u8 = 4;
const MASTERS: [(&str, &str, &str); 2] = [
    ("broker-1", "10.0.0.2:10911", "10.0.0.3:10931"),
    ("broker-2", "10.0.0.3:10911", "10.0.0.2:10931"),
];
/// Every queue must accept messages within this time after the faults end. Clients cache routes for 30 s.
const SEND_LIMIT: Duration = Duration::from_secs(60);
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
const REPLICATION_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Traffic {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), String>>,
}

impl Traffic {
    /// Creates the topic and starts the clients. Returns after the first acknowledgement.
    ///
    /// # Errors
    /// If no message is acknowledged within a minute.
    pub(crate) fn start(servers: &Testbed) -> Result<Traffic, String> {
        let stop = Arc::new(AtomicBool::new(false));
        let (started, first) = channel();
        let stopped = Arc::clone(&stop);
        let prefix = servers.hosts.prefix(CLIENTS);
        let thread = std::thread::spawn(move || {
            tests::hosts::enter(&prefix);
            run_on_loop(async move {
                let recorder = Rc::<Recorder>::default();
                begin(&recorder).await?;
                while recorder.acknowledged.get() == 0 {
                    runtime::sleep(Duration::from_millis(10)).await;
                }
                started
                    .send(())
                    .map_err(|_gone| "the test stopped waiting for the traffic".to_owned())?;
                let longest = watch(&recorder, &stopped).await;
                end(&recorder, longest).await
            })
        });
        match first.recv_timeout(Duration::from_secs(60)) {
            Ok(()) => Ok(Traffic { stop, thread }),
            Err(_late) if thread.is_finished() => Err(format!("failed to start the traffic: {:?}", thread.join())),
            Err(_late) => Err("no message was acknowledged within a minute".to_owned()),
        }
    }

    /// Stops the traffic, reads all messages back and verifies them.
    ///
    /// # Errors
    /// Describes the violations.
    pub(crate) fn verify(self) -> Result<(), String> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_panic| "the traffic panicked".to_owned())?
    }
}

async fn begin(recorder: &Shared) -> Result<(), String> {
    let admin = Admin::new(&new_client());
    for (_name, master, _slave) in MASTERS {
        let made = admin.create_topic(master, &topic_config(TOPIC)).await;
        made.map_err(|error| format!("failed to create the topic: {error}"))?;
    }
    for (name, ..) in MASTERS {
        for queue_id in 0..QUEUES.unsigned_abs() {
            recorder.history.borrow_mut().queue(name, TOPIC, queue_id);
        }
    }
    let plan = Plan {
        pause_between_sends: Duration::from_millis(10),
        body_bytes_max: 1_000,
        ..Plan::new(0, &Options::default())
    };
    producers::start(recorder, &plan);
    consumers::start(recorder, &names());
    Ok(())
}

fn names() -> Vec<String> {
    MASTERS.iter().map(|(name, ..)| (*name).to_owned()).collect()
}

/// Runs until `stop` is set. Returns the longest period without any acknowledgement.
async fn watch(recorder: &Shared, stop: &AtomicBool) -> Duration {
    let (mut last, mut since, mut longest) = (0, Instant::now(), Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let count = recorder.acknowledged.get();
        if count != last {
            (last, since) = (count, Instant::now());
        }
        longest = longest.max(since.elapsed());
        runtime::sleep(Duration::from_millis(2)).await;
    }
    longest
}

async fn end(recorder: &Shared, longest: Duration) -> Result<(), String> {
    let repaired = Instant::now();
    let unwritable = send_to_every_queue(Rc::clone(recorder), names(), SEND_LIMIT).await;
    if !unwritable.is_empty() {
        return Err(format!(
            "these queues accept no messages {SEND_LIMIT:?} after all faults ended: {unwritable:?}"
        ));
    }
    let healed = repaired.elapsed();
    recorder.stopping.set(true);
    // Lets in-flight requests finish: the request timeout is 1.5 s, and somewhat more for a held pull.
    runtime::sleep(Duration::from_secs(3)).await;
    recorder.history.borrow_mut().drain_began();
    let brokers = names().into_iter().map(|name| (name, false)).collect();
    let unread = consumers::drain(Rc::clone(recorder), brokers, DRAIN_LIMIT, false).await;
    let replicated = await_replication().await;
    let violations = recorder.violations.take();
    let report = recorder.history.take().check();
    println!(
        "all queues accepted messages {healed:?} after the faults ended; longest time without an acknowledgement {longest:?}\n{report}"
    );
    // A lagging slave reports a lower end offset than its master, which is not a violation.
    let wrong: Vec<Class> = report
        .violations
        .keys()
        .copied()
        .filter(|class| *class != Class::StaleEnd)
        .collect();
    let mut failures = violations;
    failures.extend(unread);
    failures.extend(replicated.err());
    if !wrong.is_empty() {
        failures.push(format!("the checker found {wrong:?}"));
    }
    if report.acknowledged == 0 {
        failures.push("nothing was acknowledged".to_owned());
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n"))
    }
}

/// Waits until every slave has the same end offsets as its master.
async fn await_replication() -> Result<(), String> {
    let begin = Instant::now();
    for (name, master, slave) in MASTERS {
        let admin = Admin::new(&new_client());
        loop {
            let (of_master, of_slave) = (ends(&admin, master).await, ends(&admin, slave).await);
            match (&of_master, &of_slave) {
                (Ok(one), Ok(other)) if one == other => break,
                _ if begin.elapsed() > REPLICATION_LIMIT => {
                    return Err(format!(
                        "the slave of {name} has {of_slave:?}, its master {of_master:?}"
                    ));
                }
                _ => runtime::sleep(Duration::from_millis(50)).await,
            }
        }
    }
    println!("all slaves caught up {:?} after the read-back", begin.elapsed());
    Ok(())
}

async fn ends(admin: &Admin, broker: &str) -> Result<Vec<(i32, i64)>, client::Error> {
    let stats: TopicStatsTable = admin.topic_stats(broker, TOPIC).await?;
    let mut ends: Vec<(i32, i64)> = stats
        .offset_table
        .iter()
        .map(|(queue, offsets)| (queue.queue_id, offsets.max_offset))
        .collect();
    ends.sort_unstable();
    Ok(ends)
}
