//! The broker's wall clock jumps forward and back by an hour (using libfaketime). No live segment may be deleted, no
//! client may expire, and held pulls must return on time.

use super::Plan;
use super::kill::assert_clean;
use client::{Admin, Client, Message, Producer, PullConsumer, PullOptions, RouteQueue};
use protocol::body::heartbeat::ConsumerData;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tests::fake_clock::FakeClock;
use tests::harness::{FlushMode, Separate, Setup, seed};
use tests::load::{Load, Options, check, read_back, run_on_loop};

const HOUR: i64 = 3600;
/// Successive offsets of the broker's clock from the test's clock, in seconds.
const JUMPS: [i64; 5] = [HOUR, 0, -HOUR, HOUR, -HOUR];
const GROUP: &str = "clock_group";
const HOLD: Duration = Duration::from_secs(2);
/// libfaketime reads its file once per second.
const NOTICE_LIMIT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(plan: &Plan) {
    let dir = tempfile::Builder::new().prefix("ringmq-clock-").tempdir().unwrap();
    let clock = FakeClock::new(dir.path());
    // Retention runs every second, at all hours. No message reaches the retention time of three hours on any clock.
    let hours: Vec<String> = (0..24).map(|hour| format!("{hour:02}")).collect();
    let setup = Setup::new(FlushMode::Sync)
        .line("mappedFileSizeCommitLog=8388608")
        .line("fileReservedTime=3")
        .line("cleanResourceInterval=1000")
        .line(&format!("deleteWhen={}", hours.join(";")));
    let mut servers = Separate::with(
        &clock
            .variables()
            .fold(setup, |setup, (name, value)| setup.variable(name, &value)),
    );
    let namesrv = servers.ports.namesrv_address();
    let broker = servers.ports.broker_address();
    let load = Load::start(&namesrv, &Options::new("clock"));
    load.await_more(1_000, RESPONSE_TIMEOUT);
    let jumps = plan.choose(4, 20);
    let late = run_on_loop(watch(&namesrv, &broker, &clock, jumps));
    load.await_more(1_000, RESPONSE_TIMEOUT);
    let history = load.stop();
    assert!(servers.broker().is_running(), "the broker exited");
    let received = read_back(&namesrv, &history.topic).unwrap_or_else(|problem| panic!("{problem}"));
    // On a clean exit, libfaketime removes its files in /dev/shm.
    assert!(servers.stop_broker(), "the broker exits cleanly");
    let verdict = check(&history, None, &received);
    println!(
        "  jumps={jumps} of up to two hours: {verdict}; held pulls late by at most {late:.0?}; clients saw: {}",
        history.reasons()
    );
    assert_clean(&verdict, seed());
    assert_eq!(history.failed(), 0, "sends failed: {}", history.reasons());
}

/// Steps the clock, and checks after each step that the consumer is still registered and that a held pull returns on
/// time. Returns the largest delay of a held pull.
async fn watch(namesrv: &str, broker: &str, clock: &FakeClock, jumps: usize) -> Duration {
    let client = Client::new(namesrv).unwrap();
    let (admin, producer) = (Admin::new(&client), Producer::new(&client, "clock_producer"));
    let consumer = PullConsumer::new(&client, GROUP);
    producer.send(&Message::new("clock_held", "first")).await.unwrap();
    let queue = producer.queues("clock_held").await.unwrap()[0].clone();
    let member = ConsumerData {
        group_name: GROUP.to_owned(),
        ..ConsumerData::default()
    };
    let alive = client.keep_alive("clock_held", Vec::new(), vec![member]);
    let mut latest = Duration::ZERO;
    for &ahead in JUMPS.iter().cycle().take(jumps) {
        let held = runtime::spawn(hold(consumer.clone(), queue.clone()));
        clock.set(ahead);
        let took = held.await.expect("the held pull completes");
        assert!(
            took >= HOLD - Duration::from_millis(100),
            "a held pull returned after {took:?}, not {HOLD:?}"
        );
        latest = latest.max(took.saturating_sub(HOLD));
        await_clock(&producer, &consumer, &queue, ahead).await;
        let members = admin.consumer_ids(broker, GROUP).await.unwrap();
        assert_eq!(members, [client.client_id()], "with the clock at {ahead:+} s");
    }
    alive.abort();
    latest
}

/// Pulls at the end of a queue and returns how long the broker held the request.
async fn hold(consumer: PullConsumer, queue: RouteQueue) -> Duration {
    let max = consumer.max_offset(&queue).await.unwrap();
    let begin = Instant::now();
    let options = PullOptions {
        hold: HOLD,
        ..PullOptions::default()
    };
    let pulled = consumer.pull(&queue, max, &options).await.unwrap();
    assert!(pulled.records.is_empty(), "nothing was sent meanwhile");
    begin.elapsed()
}

/// Sends until the store timestamps show the new clock offset, which proves that libfaketime is in effect.
async fn await_clock(producer: &Producer, consumer: &PullConsumer, queue: &RouteQueue, ahead: i64) {
    let end = Instant::now() + NOTICE_LIMIT;
    loop {
        let sent = producer
            .send_to(queue, &Message::new(&queue.topic, "tick"))
            .await
            .unwrap();
        let pulled = consumer
            .pull(queue, sent.queue_offset, &PullOptions::default())
            .await
            .unwrap();
        let stored_ms = pulled.messages().unwrap()[0].store_timestamp;
        let off_ms = stored_ms - wall_clock_ms() - ahead * 1_000;
        if off_ms.abs() < 60_000 {
            return;
        }
        assert!(
            Instant::now() < end,
            "the broker's clock is {off_ms} ms from the requested time: libfaketime has no effect"
        );
        runtime::sleep(Duration::from_millis(50)).await;
    }
}

fn wall_clock_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_millis()).unwrap()
}
