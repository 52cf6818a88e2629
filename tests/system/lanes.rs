//! A lane is opened and closed ten times under load, with published consumers, authentication and two pairs. Its canary
//! is healthy, hangs or is killed, and a master fails over. Each test prints the duplicates.

use std::collections::BTreeSet;
use std::time::Duration;
use tests::harness::{Client, Pairs, Recorder, Sender, await_that};

/// Allows for a route refresh, a heartbeat and a rebalance, on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);
const MESSAGES_PER_SECOND: u64 = 2000;
/// The lane stays open, and then closed, for at least this many messages.
const MESSAGES_PER_PHASE: usize = 4000;
const OPEN: &str = "lane open -g shop --lane shop_gray -t orders --where env='gray'";
const CLOSE: &str = "lane close --lane shop_gray";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Round {
    Healthy,
    Hung,
    Killed,
    /// The canary is healthy, and a master fails while the lane is open.
    Failover,
}

const ROUNDS: [Round; 10] = {
    use Round::{Failover, Healthy, Hung, Killed};
    [
        Healthy, Hung, Killed, Healthy, Hung, Killed, Failover, Hung, Healthy, Killed,
    ]
};

fn matches(key: u64) -> bool {
    key.is_multiple_of(10)
}

/// Both commands may be repeated, and must be until the base has registered with a new master.
fn repeat(pairs: &Pairs, command: &str) {
    await_that(command, LIMIT, || {
        let (is_done, output) = pairs.try_admin(&Vec::from_iter(command.split(' ')));
        if !is_done {
            println!("repeating: {}", output.trim());
            std::thread::sleep(Duration::from_secs(2));
        }
        is_done
    });
}

struct Consumers {
    stable: Recorder,
    canary: Option<Recorder>,
    killed: Vec<Recorder>,
}

impl Consumers {
    fn await_that(&mut self, what: &str, holds: impl Fn(&Consumers) -> bool) {
        await_that(what, LIMIT, || {
            std::thread::sleep(Duration::from_millis(200));
            self.canary
                .iter_mut()
                .chain([&mut self.stable])
                .for_each(Recorder::read);
            holds(self)
        });
    }

    fn canaries(&self) -> impl Iterator<Item = &Recorder> {
        self.killed.iter().chain(&self.canary)
    }

    fn consumed(&self) -> impl Iterator<Item = u64> {
        self.canaries()
            .chain([&self.stable])
            .flat_map(|one| one.consumed.iter().copied())
    }

    fn await_consumed(&mut self, keys: &[u64]) {
        self.await_that("every message", |all| {
            let consumed = BTreeSet::from_iter(all.consumed());
            keys.iter().all(|key| consumed.contains(key))
        });
    }

    /// The repeated listener calls for matching messages, and for the others.
    fn duplicates(&self) -> [usize; 2] {
        [true, false].map(|side| {
            let keys = || self.consumed().filter(|&key| matches(key) == side);
            keys().count() - BTreeSet::from_iter(keys()).len()
        })
    }
}

fn open_and_close_ten_times(name: &str) {
    let program = Client::recorders().into_iter().find(|(own, _program)| *own == name);
    let (program, mut pairs) = (program.expect("the client exists"), Pairs::start(""));
    pairs.admin("updateTopic -t orders -r 4 -w 4 -c DefaultCluster");
    let mut all = Consumers {
        stable: pairs.record(&program, "orders", "shop"),
        canary: None,
        killed: Vec::new(),
    };
    all.stable.read();
    let began = std::time::Instant::now();
    let sender = Sender::start(&pairs.namesrv(), "orders", MESSAGES_PER_SECOND, |key, message| {
        match key % 10 {
            0 => message.property("env", "gray"),
            1 => message.property("env", "blue"),
            _ => message,
        }
    });
    let await_sends = |all: &mut Consumers| {
        let count = sender.acknowledged().len() + MESSAGES_PER_PHASE;
        all.await_that("further sends", |_all| sender.acknowledged().len() >= count);
    };
    await_sends(&mut all);
    all.await_consumed(&sender.acknowledged());
    for round in ROUNDS {
        let (before, last) = (all.duplicates(), sender.acknowledged().into_iter().max());
        repeat(&pairs, OPEN);
        all.canary
            .get_or_insert_with(|| pairs.record(&program, "orders", "shop_gray"));
        all.await_that("the canary consumes", |all| {
            all.canary.iter().flat_map(|one| one.consumed.iter().copied()).max() > last
        });
        match round {
            Round::Healthy => {}
            Round::Hung => all.canary.iter_mut().for_each(Recorder::hang),
            Round::Killed => {
                all.canary.iter_mut().for_each(Recorder::kill);
                all.killed.extend(all.canary.take());
            }
            Round::Failover => pairs.fail_over(),
        }
        await_sends(&mut all);
        repeat(&pairs, CLOSE);
        // The base alone must finish what a hung canary holds.
        all.await_consumed(&sender.acknowledged());
        if round == Round::Hung {
            all.canary.iter_mut().for_each(Recorder::resume);
        }
        await_sends(&mut all);
        all.await_consumed(&sender.acknowledged());
        let after = all.duplicates();
        let [matching, other] = [0, 1].map(|side| after[side] - before[side]);
        println!("{name}, {round:?}: {matching} duplicates of matching messages, {other} of others");
    }
    let (sent, seconds) = (sender.stop(), began.elapsed().as_secs());
    all.await_consumed(&sent);
    let of_canaries = Vec::from_iter(all.canaries().flat_map(|one| one.began.iter().copied()));
    let unmatched = Vec::from_iter(of_canaries.iter().filter(|&&key| !matches(key)));
    assert!(unmatched.is_empty(), "the canary received {unmatched:?}");
    let of_base = BTreeSet::from_iter(&all.stable.began);
    let only_of_canaries = of_canaries.iter().filter(|key| !of_base.contains(key)).count();
    assert!(only_of_canaries > 0, "the base skipped nothing");
    println!(
        "{name}: none of {} missed in {seconds} s, {only_of_canaries} only in the lane; duplicates (matching, other): {:?}",
        sent.len(),
        all.duplicates()
    );
}

#[test]
#[ignore = "long: ten rounds under load, with rebalances and a failover"]
fn java_4_9() {
    open_and_close_ten_times("java4");
}

#[test]
#[ignore = "long: ten rounds under load, with rebalances and a failover"]
fn java_5_5() {
    open_and_close_ten_times("java5");
}

#[test]
#[ignore = "long: ten rounds under load, with rebalances and a failover"]
fn go() {
    open_and_close_ten_times("go");
}

#[test]
#[ignore = "long: ten rounds under load, with rebalances and a failover"]
fn grpc() {
    open_and_close_ten_times("grpc");
}
