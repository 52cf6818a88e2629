//! The features, and the scenario that verifies each with any client.
//!
//! To show that a message is not delivered, most scenarios wait for a later one. They assert only lower bounds on
//! times, which a busy machine cannot break.

use super::cell::{Cell, Stage, Subject};
use super::site::{Site, eventually};
use super::table::label;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tests::harness::{Consumer, Library, Mode};

/// The default policy and the clients' defaults have other delays.
const LIST: &str = r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[3000,8000]}}"#;
const EXPONENTIAL: &str =
    r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":4000,"multiplier":2,"max":60000}}"#;
const ENFORCE: &str = "--attributes +retry.enforce=true";
/// Has one large body from each client.
const LARGE: &str = "large";
/// Longer than the clients' long polls.
const PAUSE: Duration = Duration::from_secs(35);

pub(super) struct Feature {
    pub(super) name: &'static str,
    pub(super) page: &'static str,
    pub(super) claim: &'static str,
    pub(super) scenario: fn(&Cell<'_>),
    /// The clients to which the feature does not apply, and why.
    exception: Option<(&'static [Mode], &'static str)>,
}

impl Feature {
    const fn new(name: &'static str, page: &'static str, scenario: fn(&Cell<'_>), claim: &'static str) -> Feature {
        Feature {
            name,
            page,
            claim,
            scenario,
            exception: None,
        }
    }

    const fn except(mut self, modes: &'static [Mode], reason: &'static str) -> Feature {
        self.exception = Some((modes, reason));
        self
    }

    pub(super) fn exception(&self, library: &Library) -> Option<&'static str> {
        let (modes, reason) = self.exception?;
        modes.contains(&library.mode).then_some(reason)
    }
}

pub(super) static FEATURES: [Feature; 14] = [
    Feature::new(
        "Story",
        "../features/message-story.md",
        story,
        "The ID that the producer returns finds the message. It is waiting, in flight, and then consumed or a dead letter",
    ),
    Feature::new(
        "Expiry",
        "../features/expiry.md#expiry",
        expiry,
        "The consumer continues after an expired backlog. A message that expires in its listener and fails is not redelivered",
    ),
    Feature::new("Purge", "../features/expiry.md#purge", purge, "The same, with a purge"),
    Feature::new(
        "Broadcasting",
        "../features/broadcasting.md",
        broadcasting,
        "Two consumers each receive every message. gRPC consumers do so from their start",
    ),
    Feature::new(
        "Retry limit",
        "../features/retries.md",
        retry_limit,
        "With `retry.enforce`, a message has the group's number of retries, and then becomes one dead letter",
    ),
    Feature::new(
        "Retry delays",
        "../features/retries.md",
        retry_delays,
        "With `retry.enforce`, no retry is earlier than a list of delays or an exponential policy allows",
    )
    .except(
        &[Mode::GrpcSimple],
        "The client has only a simple consumer, which chooses its own invisible time.",
    ),
    Feature::new(
        "Redelivery",
        "../features/retries.md#redelivery",
        redelivery,
        "`mqadmin redeliver` returns a dead letter to the running consumer",
    ),
    Feature::new(
        "External listener",
        "../operating/external-access.md",
        external_listener,
        "A client that cannot reach the broker's internal address sends and consumes, and its failed message returns",
    )
    .except(
        &[Mode::GrpcPush, Mode::GrpcSimple],
        "gRPC clients connect only to a proxy, and need no listener.",
    ),
    Feature::new(
        "Offsets after a loss",
        "../concepts/durability.md#consumers-after-a-loss",
        offsets_after_a_loss,
        "After a restore, the running consumer receives the new messages at the offsets that it had already read",
    ),
    Feature::new(
        "Quotas",
        "../operating/quotas.md",
        quotas,
        "A group receives all messages at its rate. The producer reports a rejected send, and works again without the quota",
    ),
    Feature::new(
        "Compressed bodies",
        "#compressed-bodies",
        compressed_bodies,
        "The consumer receives a body of 16 KiB from each client in the table, whether that compresses it or not",
    ),
    Feature::new(
        "Pause",
        "../operating/consumer-incidents.md#pause",
        pause,
        "A paused group receives nothing for longer than a long poll, and continues when it is resumed",
    ),
    Feature::new(
        "Exclusion",
        "../operating/consumer-incidents.md#exclusion",
        exclusion,
        "The message of a hung consumer moves to another one when it is excluded, and so do all later messages",
    ),
    Feature::new(
        "Lanes",
        "../features/lanes.md",
        lanes,
        "The canary receives only the matching messages. The base receives the others, those that the canary fails, and those that it holds when the lane closes",
    ),
];

fn story(cell: &Cell<'_>) {
    cell.create(&format!("-r 0 {ENFORCE}"));
    let standing = |id: &str| {
        let story = cell
            .site
            .run(&format!("message story -t {} -i {id} -o json", cell.name));
        serde_json::from_str::<Value>(&story).expect("the story is JSON")["groups"][0].take()
    };
    let await_verdict = |id: &str, wanted: &str| {
        eventually(&format!("the verdict {wanted}"), || {
            (standing(id)["verdict"] == wanted).then_some(())
        });
    };
    let mut first = Some(cell.send("good"));
    await_verdict(first.as_ref().unwrap(), "WAITING");
    let consumer = cell.consume();
    // A rebalance gives a Java subscription a new version. If the JVM is sending another heartbeat at that moment, it
    // announces the version 30 s later, and the broker cannot judge the deliveries in between.
    let (good, delivery) = eventually("a delivery with a confirmed filter", || {
        let good = first.take().unwrap_or_else(|| cell.send("good"));
        let delivery = consumer.expect("good");
        if standing(&good)["note"] == "FILTERS_DIFFERED" {
            println!("{}: the filter is not confirmed yet", cell.name);
            delivery.accept();
            return None;
        }
        Some((good, delivery))
    });
    await_verdict(&good, "IN_FLIGHT");
    delivery.accept();
    await_verdict(&good, "CONSUMED");
    let bad = cell.send("bad");
    consumer.expect("bad").fail();
    await_verdict(&bad, "DEAD_LETTER");
}

fn expiry(cell: &Cell<'_>) {
    let edit = format!("topic edit -c DefaultCluster --name {} --attributes=", cell.name);
    hidden_messages(cell, || {
        cell.site.run(&format!("{edit}+message.ttl=1"));
        eventually("the messages expire", || {
            cell.site.offsets(&cell.name).filter(|(min, max)| min == max)
        });
        cell.site.run(&format!("{edit}-message.ttl"));
    });
}

fn purge(cell: &Cell<'_>) {
    hidden_messages(cell, || drop(cell.site.run(&format!("topic purge -t {}", cell.name))));
}

/// `hide` hides the topic's stored messages.
fn hidden_messages(cell: &Cell<'_>, hide: impl Fn()) {
    cell.create("");
    cell.send("unread");
    hide();
    cell.send("held");
    let consumer = cell.consume();
    let held = consumer.expect("held");
    hide();
    held.fail();
    cell.send("new");
    consumer.expect("new").fail();
    consumer.expect("new").fail();
    consumer.expect("new").accept();
}

fn broadcasting(cell: &Cell<'_>) {
    let name = &cell.name;
    cell.site.create_topic(name);
    cell.site.run(&format!(
        "updateSubGroup -c DefaultCluster -g {name} -d true --attributes +consume.model=BROADCASTING"
    ));
    let consumers = [(); 2].map(|()| cell.consume_as(name, "BROADCASTING"));
    // A remoting client chooses its first offset at some time after its start.
    for consumer in consumers.iter().filter(|_consumer| cell.is_remoting()) {
        let probe = eventually("a consumer receives a probe", || {
            cell.send("probe");
            consumer.poll(Duration::from_secs(2))
        });
        probe.accept();
    }
    let bodies = numbered("all", 3);
    bodies.iter().for_each(|body| drop(cell.send(body)));
    for consumer in &consumers {
        accept_all(consumer, &bodies, |other| other == "probe");
    }
}

fn retry_limit(cell: &Cell<'_>) {
    cell.create(&format!("-r 2 {ENFORCE}"));
    let consumer = cell.consume();
    cell.send("bad");
    (0..3).for_each(|_attempt| consumer.expect("bad").fail());
    cell.await_dead_letter();
    cell.send("next");
    consumer.expect("next").accept();
}

fn retry_delays(cell: &Cell<'_>) {
    std::thread::scope(|scope| {
        scope.spawn(|| retries_wait(cell, "list", LIST, [3, 8, 8]));
        retries_wait(cell, "exponential", EXPONENTIAL, [4, 8, 16]);
    });
}

fn retries_wait(cell: &Cell<'_>, kind: &str, policy: &str, seconds: [u64; 3]) {
    let name = format!("{}_{kind}", cell.name);
    let cell = Cell::new(&name, cell.subject, cell.stage);
    cell.create(&format!("-p {policy} {ENFORCE}"));
    let consumer = cell.consume();
    cell.send("bad");
    let mut delivery = consumer.expect("bad");
    for delay in seconds.map(Duration::from_secs) {
        let failed = Instant::now();
        delivery.fail();
        delivery = consumer.expect("bad");
        let waited = failed.elapsed();
        assert!(waited >= delay, "{name}: a retry took {waited:?} instead of {delay:?}");
    }
    delivery.accept();
}

fn redelivery(cell: &Cell<'_>) {
    cell.create(&format!("-r 0 {ENFORCE}"));
    let consumer = cell.consume();
    cell.send("bad");
    consumer.expect("bad").fail();
    cell.await_dead_letter();
    cell.site.run(&format!("redeliver -g {} --all", cell.name));
    consumer.expect("bad").accept();
}

fn external_listener(cell: &Cell<'_>) {
    let cell = Cell {
        site: &cell.stage.behind_nat,
        ..cell.clone()
    };
    // A client that repeats the message by itself produces no dead letter.
    cell.create(&format!("-r 1 {ENFORCE}"));
    let consumer = cell.consume();
    cell.send("bad");
    (0..2).for_each(|_attempt| consumer.expect("bad").fail());
    cell.await_dead_letter();
}

fn offsets_after_a_loss(cell: &Cell<'_>) {
    let mut site = Site::start();
    if !cell.is_remoting() {
        site = site.with_proxy();
    }
    let own = Cell {
        site: &site,
        ..cell.clone()
    };
    own.create("");
    let consumer = own.consume();
    own.send("kept");
    consumer.expect("kept").accept();
    let snapshot = site.snapshot();
    for body in numbered("lost", 2) {
        own.send(&body);
        consumer.expect(&body).accept();
    }
    // The queue grows past the consumer's position before the consumer returns.
    let new = numbered("new", 4);
    site.restore(snapshot, |hidden| {
        for body in &new {
            hidden.run(&format!("sendMessage -t {} -p {body}", cell.name));
        }
    });
    accept_all(&consumer, &new, |other| other == "kept" || new.contains(other));
}

fn quotas(cell: &Cell<'_>) {
    let name = &cell.name;
    cell.create("");
    let consumer = cell.running_consumer();
    cell.site
        .run(&format!("quota update -c DefaultCluster -g {name} --messages 1"));
    let (bodies, began) = (numbered("slow", 8), Instant::now());
    bodies.iter().for_each(|body| drop(cell.send(body)));
    accept_all(&consumer, &bodies, |_other| false);
    let took = began.elapsed();
    assert!(took >= Duration::from_secs(6), "8 messages took {took:?}");

    cell.site
        .run(&format!("quota update -c DefaultCluster -t {name} --bytes 1"));
    // The first send may use the quota of the following minutes.
    if cell.try_send("ahead", "ahead").is_ok() {
        consumer.expect("ahead").accept();
    }
    let rejected = cell.try_send("rejected", "rejected");
    assert!(rejected.is_err(), "a send beyond the quota returned {rejected:?}");
    cell.site.run(&format!("quota delete -c DefaultCluster -t {name}"));
    cell.send("free");
    consumer.expect("free").accept();
}

/// Remoting producers compress a body of 4 KiB or more.
fn large_body(sender: &Library) -> String {
    format!("{:_<32}", label(sender).replace(' ', "_")).repeat(512)
}

/// Each client does this before the first cell runs.
pub(super) fn send_large_body(stage: &Stage, subject: &Subject) {
    let cell = Cell::new(LARGE, subject, stage);
    cell.site.create_topic(LARGE);
    let sent = cell.try_send(LARGE, &large_body(&subject.library));
    sent.unwrap_or_else(|error| panic!("the send of {} failed: {error}", label(&subject.library)));
}

fn compressed_bodies(cell: &Cell<'_>) {
    let group = &cell.name;
    cell.site.run(&format!("updateSubGroup -c DefaultCluster -g {group}"));
    cell.site.start_group_at_zero(group, LARGE);
    let consumer = Cell::new(LARGE, cell.subject, cell.stage).consume_as(group, "CLUSTERING");
    let bodies = cell.stage.libraries.iter().map(large_body).collect();
    accept_all(&consumer, &bodies, |_other| false);
}

fn pause(cell: &Cell<'_>) {
    cell.create("");
    let consumer = cell.running_consumer();
    cell.site
        .run(&format!("group pause -c DefaultCluster -g {}", cell.name));
    cell.send("waiting");
    assert!(consumer.poll(PAUSE).is_none(), "a paused group received a message");
    cell.site
        .run(&format!("group resume -c DefaultCluster -g {}", cell.name));
    consumer.expect("waiting").accept();
}

fn exclusion(cell: &Cell<'_>) {
    let name = &cell.name;
    let await_clients = |count: usize| {
        eventually("the broker lists the clients", || {
            let listed = cell
                .site
                .request(async |admin, broker| admin.consumer_connection(broker, name).await);
            let ids = Vec::from_iter(listed.ok()?.connection_set.into_iter().map(|client| client.client_id));
            (ids.len() == count).then_some(ids)
        })
    };
    cell.create("");
    let hung = cell.consume();
    cell.send("stuck");
    let stuck = hung.expect("stuck");
    let id = await_clients(1).remove(0);
    // The only queue stays with the first remoting client.
    let healthy = cell.consume();
    await_clients(2);
    cell.site
        .run(&format!("group exclude -c DefaultCluster -g {name} --client {id}"));
    healthy.expect("stuck").accept();
    stuck.accept();
    for body in numbered("later", 4) {
        cell.send(&body);
        healthy.expect(&body).accept();
    }
    // A remoting client can read on until its next rebalance, which causes only duplicates.
    let is_excluded = cell.is_remoting() || hung.poll(Duration::ZERO).is_none();
    assert!(is_excluded, "the excluded client received a message");
}

fn lanes(cell: &Cell<'_>) {
    let (name, lane) = (&cell.name, format!("{}_gray", cell.name));
    cell.create("");
    let base = cell.running_consumer();
    // A proxy reports a client in the background, possibly after its first delivery.
    eventually("the base's subscription", || {
        cell.site.subscriptions(name).filter(|topics| topics.contains(name))
    });
    let open = format!("lane open -c DefaultCluster -g {name} --lane {lane} -t {name} --where");
    let words = open.split(' ').chain(["TAGS IN ('gray', 'failed', 'held')"]);
    cell.site.mqadmin(&Vec::from_iter(words));
    let canary = cell.consume_as(&lane, "CLUSTERING");
    cell.send("gray");
    canary.expect("gray").accept();
    cell.send("plain");
    base.expect("plain").accept();
    cell.send("failed");
    canary.expect("failed").fail();
    base.expect("failed").accept();
    cell.send("held");
    let _held = canary.expect("held");
    cell.site.run(&format!("lane close -c DefaultCluster --lane {lane}"));
    // Matching messages that the canary has not committed yet are repeated.
    let is_repeated = |other: &str| ["gray", "failed"].contains(&other);
    accept_all(&base, &BTreeSet::from(["held".to_owned()]), is_repeated);
    let sent = cell.try_send("gray", "closed");
    sent.expect("the send succeeds");
    accept_all(&base, &BTreeSet::from(["closed".to_owned()]), is_repeated);
}

fn numbered(prefix: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// Accepts each of these bodies, in any order. Any other delivery, also a duplicate, must be `is_allowed`.
fn accept_all(consumer: &Consumer<'_>, bodies: &BTreeSet<String>, is_allowed: impl Fn(&str) -> bool) {
    let mut missing = bodies.clone();
    while !missing.is_empty() {
        let delivery = consumer.receive(&format!("delivery of {:.40}", missing.first().expect("one is missing")));
        let body = &delivery.body;
        assert!(missing.remove(body) || is_allowed(body), "`{body:.40}` was delivered");
        delivery.accept();
    }
}
