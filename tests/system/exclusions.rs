//! One of three published consumers hangs and is excluded, in a cluster with authentication and two pairs. Its messages
//! must reach the others, also after a failover and a pause. Each test prints the times and the duplicates.

use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tests::harness::{Client, Pairs, Recorder, Secured, Sender, await_that};

/// Allows for a lock or an invisible time (60 s), a route refresh, a heartbeat and a rebalance, on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);
const MESSAGES_PER_SECOND: u64 = 50;

/// The first consumer is the one that hangs.
struct Consumers([Recorder; 3]);

impl Consumers {
    fn await_that(&mut self, what: &str, holds: impl Fn(&[Recorder; 3]) -> bool) {
        await_that(what, LIMIT, || {
            std::thread::sleep(Duration::from_millis(100));
            self.0.iter_mut().for_each(Recorder::read);
            holds(&self.0)
        });
    }

    fn await_consumed(&mut self, what: &str, keys: &[u64]) {
        self.await_that(what, |all| {
            let consumed: BTreeSet<&u64> = all.iter().flat_map(|one| &one.consumed).collect();
            keys.iter().all(|key| consumed.contains(key))
        });
    }

    /// Waits until each has consumed one of the messages that follow.
    fn await_all_busy(&mut self, sender: &Sender) {
        let last = sender.acknowledged().into_iter().max();
        self.await_that("all three consume", |all| {
            all.iter().all(|one| one.consumed.iter().copied().max() > last)
        });
    }

    /// The number of listener calls that have returned for a key that another call had finished.
    fn duplicates(&self) -> usize {
        let all = || self.0.iter().flat_map(|one| &one.consumed);
        all().count() - BTreeSet::from_iter(all()).len()
    }
}

fn findings(pairs: &Pairs) -> Vec<Value> {
    let (_, text) = pairs.try_admin(&["group", "diagnose", "-g", "shop", "-o", "json"]);
    let mut documents = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    let document = documents.next().and_then(Result::ok).unwrap_or_default();
    document["causes"].as_array().cloned().unwrap_or_default()
}

/// Waits until the diagnosis names the hung client, and returns the arguments of the command that it advises.
fn advice(pairs: &Pairs, hung: &Recorder) -> String {
    let mut command = None;
    await_that("the diagnosis names the client", LIMIT, || {
        std::thread::sleep(Duration::from_secs(1));
        let found = findings(pairs);
        let commands = found.iter().filter_map(|finding| finding["fields"]["exclude"].as_str());
        // The IDs have no character that needs more than quotes.
        command = commands
            .map(|text| text.replace('\'', ""))
            .find(|text| hung.has_id(text));
        command.is_some()
    });
    command.expect("the wait has found it").replace("mqadmin ", "")
}

/// `prepare` has further commands. `server` selects the address to which the clients connect.
fn exclude_one_of_three(title: &str, program: Client, prepare: &[&str], server: fn(&Pairs) -> String) {
    let mut pairs = Pairs::start("");
    for command in ["updateTopic -t orders -r 6 -w 6", "updateSubGroup -g shop"]
        .iter()
        .chain(prepare)
    {
        pairs.admin(&format!("{command} -c DefaultCluster"));
    }
    let program = Secured::sign(program);
    let mut consumers = Consumers([(); 3].map(|()| Recorder::start(&program, &server(&pairs), "orders", "shop")));
    consumers.0.iter_mut().for_each(Recorder::read);
    let sender = Sender::start(&pairs.namesrv(), "orders", MESSAGES_PER_SECOND, |_key, message| message);
    await_that("the first sends", LIMIT, || sender.acknowledged().len() > 100);
    consumers.await_all_busy(&sender);
    consumers.await_consumed("the first messages", &sender.acknowledged());

    consumers.0[0].hang();
    consumers.await_that("a listener blocks", |[hung, ..]| hung.began.len() > hung.consumed.len());
    let exclude = match prepare.iter().any(|command| command.contains("POP")) {
        // The others receive its messages after each invisible time, so its queues are not stuck.
        true => {
            let clients = pairs.admin("consumerConnection -g shop");
            let id = clients.split_whitespace().find(|word| consumers.0[0].has_id(word));
            format!("group exclude -g shop --client {}", id.expect("the client is listed"))
        }
        false => advice(&pairs, &consumers.0[0]),
    };
    let (waiting, at_start, began) = (sender.acknowledged(), consumers.duplicates(), Instant::now());
    pairs.admin(&exclude);
    consumers.await_consumed("the hung client's messages", &waiting);
    let (moved, of_exclusion) = (began.elapsed(), consumers.duplicates() - at_start);

    pairs.fail_over();
    let sent = sender.acknowledged().len();
    await_that("further sends", LIMIT, || sender.acknowledged().len() > sent + 500);
    consumers.await_consumed("the messages after the failover", &sender.acknowledged());
    let of_failover = consumers.duplicates() - of_exclusion - at_start;

    pairs.admin("group pause -g shop");
    let before: BTreeSet<u64> = sender.acknowledged().into_iter().collect();
    await_that("sends in the pause", LIMIT, || {
        sender.acknowledged().len() > before.len() + 2000
    });
    // Some sends were in flight at the command.
    let first_withheld = before.last().expect("messages were sent") + MESSAGES_PER_SECOND;
    consumers.await_that("a report", |_all| true);
    let received = consumers.0.iter().flat_map(|one| &one.began).max();
    assert!(
        received < Some(&first_withheld),
        "{received:?} was delivered in the pause"
    );
    let codes = Vec::from_iter(findings(&pairs).iter().map(|finding| finding["code"].clone()));
    assert_eq!(codes, ["consumer_group_paused"]);
    let (waiting, began) = (sender.acknowledged(), Instant::now());
    pairs.admin("group resume -g shop");
    consumers.await_consumed("the messages of the pause", &waiting);
    let resumed = began.elapsed();

    consumers.0[0].resume();
    pairs.admin("group include -g shop --all");
    consumers.await_all_busy(&sender);
    let all = sender.stop();
    consumers.await_consumed("every message", &all);
    println!(
        "{title}: the backlog had moved after {moved:.1?}, with {of_exclusion} duplicates; {of_failover} in the failover; \
         caught up {resumed:.1?} after a pause; none of {} missed, {} duplicates in all",
        all.len(),
        consumers.duplicates()
    );
}

fn program(name: &str) -> Client {
    let found = Client::recorders().into_iter().find(|(own, _program)| *own == name);
    found.expect("the client exists").1
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn java_4_9() {
    exclude_one_of_three("Java 4.9", program("java4"), &[], Pairs::namesrv);
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn java_4_9_in_order() {
    let program = program("java4").property("ringmq.orderly", "true");
    exclude_one_of_three("Java 4.9, orderly", program, &[], Pairs::namesrv);
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn java_5_5() {
    exclude_one_of_three("Java 5.5", program("java5"), &[], Pairs::namesrv);
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn java_5_5_with_assigned_queues_through_the_remoting_proxy() {
    let program = program("java5").property("ringmq.assigned", "true");
    exclude_one_of_three("Java 5.5, assigned, proxy", program, &[], |pairs| {
        pairs.proxy.remoting.clone()
    });
}

#[test]
#[ignore = "long: waits for an invisible time, and for a failover"]
fn java_5_5_in_pop_mode() {
    let program = program("java5").property("ringmq.assigned", "true");
    let mode = "setConsumeMode -t orders -g shop -m POP";
    exclude_one_of_three("Java 5.5, pop", program, &[mode], Pairs::namesrv);
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn go() {
    exclude_one_of_three("Go", program("go"), &[], Pairs::namesrv);
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn grpc_through_a_standalone_proxy() {
    exclude_one_of_three("gRPC", program("grpc"), &[], |pairs| pairs.proxy.endpoints.clone());
}

#[test]
#[ignore = "long: waits for a client to count as stuck, and for a failover"]
fn grpc_through_an_embedded_proxy() {
    exclude_one_of_three("gRPC, embedded", program("grpc"), &[], |pairs| pairs.embedded_proxy(2));
}
