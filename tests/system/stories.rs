//! Published consumers start late, change their tags, fail and are reset, and a master fails over. The stories of 1,000
//! messages must agree with what their listeners have recorded. The test prints the share of each verdict.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tests::harness::{Client, Pairs, Recorder, Sender, await_that};

/// Allows for a route refresh, a heartbeat and a rebalance, on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);
const SAMPLES: u64 = 1000;
/// The messages of a lot share a key, by which one command finds their stories. A prime size puts failed
/// messages into the sample.
const LOT: u64 = 23;
const PHASE: usize = 500;

fn tag_of(key: u64) -> &'static str {
    ["A", "B", "C"][usize::try_from(key % 3).unwrap()]
}

/// The consumers that one group has had. The last one runs.
struct Application {
    program: (&'static str, Client),
    runs: Vec<Recorder>,
}

impl Application {
    fn start(&mut self, pairs: &Pairs, tags: &str) {
        let (name, program) = &self.program;
        let program = (*name, program.clone().variable("RINGMQ_TAGS", tags));
        self.runs.push(pairs.record(&program, "orders", name));
    }

    fn running(&mut self) -> &mut Recorder {
        self.runs.last_mut().expect("it has started")
    }

    /// Whether a verdict is true of the message with a key.
    fn agrees(&self, key: u64, verdict: &str, note: Option<&str>) -> bool {
        let began = self.runs.iter().any(|run| run.began.contains(&key));
        let consumed = self.runs.iter().any(|run| run.consumed.contains(&key));
        // The verdict on a failed message can be that on its retry.
        let is_unseen = !began || note == Some("UNCOMMITTED") || key % 10 == 7 && !consumed;
        match verdict {
            "CONSUMED" => consumed,
            "DEAD_LETTER" => began && !consumed,
            "FILTERED_OUT" => is_unseen && tag_of(key) != "A",
            "SKIPPED" | "EXPIRED" => is_unseen,
            _ => verdict == "UNKNOWN",
        }
    }
}

/// Waits until the sender has sent a further phase, and each application has consumed one of its last messages.
fn await_phase(sender: &Sender, applications: &mut [Application]) {
    let end = sender.acknowledged().len() + PHASE;
    await_that("the sends", LIMIT, || sender.acknowledged().len() >= end);
    let last = sender.acknowledged()[end - 1];
    for application in applications {
        await_that("consumption", LIMIT, || {
            application.running().read();
            application.running().consumed.iter().any(|&key| key >= last)
        });
    }
}

/// The key of a message, a group, its verdict and the note.
type Told = (u64, String, String, Option<String>);

/// The verdicts on the messages of a lot. `None` while a group is not done with one.
fn final_verdicts(pairs: &Pairs, lot: u64) -> Option<Vec<Told>> {
    let output = pairs.admin(&format!("message story -t orders -k lot{lot} --scan 0 -o json"));
    let stories: Vec<Value> = serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"));
    let mut verdicts = Vec::new();
    // A send that was repeated after the failover is consumed as either of its copies.
    for story in stories.iter().filter(|story| story["duplicates"][0].is_null()) {
        let key = story["message"]["messageId"].as_str().unwrap()["KEY".len()..]
            .parse()
            .unwrap();
        for group in story["groups"].as_array().unwrap() {
            let text = |field: &str| group[field].as_str().map(str::to_owned);
            let verdict =
                text("verdict").filter(|verdict| !["WAITING", "IN_FLIGHT", "RETRYING"].contains(&&**verdict))?;
            verdicts.push((key, text("consumerGroup").unwrap(), verdict, text("note")));
        }
    }
    Some(verdicts)
}

#[test]
#[ignore = "long: three clients with restarts, resets and a failover"]
fn the_stories_agree_with_the_records_of_the_applications() {
    let programs = Client::recorders()
        .into_iter()
        .filter(|(name, _program)| *name != "java4");
    let mut all = Vec::from_iter(programs.map(|program| Application {
        program,
        runs: Vec::new(),
    }));
    let mut pairs = Pairs::start("");
    pairs.admin("updateTopic -t orders -r 2 -w 2 -c DefaultCluster");
    for Application { program: (name, _), .. } in &all {
        pairs.admin(&format!(
            "updateSubGroup -g {name} -c DefaultCluster -r 1 --attributes +retry.enforce=true"
        ));
    }
    let sender = Sender::start(&pairs.namesrv(), "orders", 50, |key, message| {
        let message = message.property("UNIQ_KEY", &format!("KEY{key}"));
        message
            .property("TAGS", tag_of(key))
            .property("KEYS", &format!("lot{}", key / LOT))
    });
    await_phase(&sender, &mut []);
    // A new group starts at the newest message only if the queue has lost its first one.
    pairs.admin("topic purge -t orders");
    await_phase(&sender, &mut []);
    let purged_below = sender.acknowledged().into_iter().max().unwrap();
    for tags in ["A", "A || B"] {
        all.iter_mut().for_each(|application| application.start(&pairs, tags));
        await_phase(&sender, &mut all);
        await_phase(&sender, &mut all);
        all.iter_mut().for_each(|application| application.running().kill());
    }
    await_phase(&sender, &mut []);
    for application in &mut all {
        pairs.admin(&format!(
            "skipAccumulatedMessage -g {} -t orders",
            application.program.0
        ));
        application.start(&pairs, "A || B");
    }
    await_phase(&sender, &mut all);
    let rewound_ms = runtime::wall_clock_ms() - 3000;
    for Application { program: (name, _), .. } in &all {
        pairs.admin(&format!("resetOffsetByTime -g {name} -t orders -s {rewound_ms}"));
    }
    await_phase(&sender, &mut all);
    pairs.fail_over();
    await_phase(&sender, &mut all);
    let lots = sender.stop().into_iter().max().unwrap() / LOT;

    // The lots are spread evenly, and some lack messages that were not stored during the failover.
    let (mut verdicts, mut keys) = (Vec::new(), BTreeSet::new());
    let stride = lots * LOT / SAMPLES;
    for lot in (0..stride).flat_map(|first| (first..lots).step_by(usize::try_from(stride).unwrap())) {
        if keys.len() as u64 >= SAMPLES && lot < stride {
            break;
        }
        await_that(&format!("the end of lot {lot}"), LIMIT, || {
            let found = final_verdicts(&pairs, lot);
            keys.extend(found.iter().flatten().map(|verdict| verdict.0));
            found.map(|found| verdicts.extend(found)).is_some()
        });
    }
    all.iter_mut().for_each(|application| application.running().read());
    let (mut counts, mut wrong) = (BTreeMap::<_, usize>::new(), Vec::new());
    for told @ (key, group, verdict, note) in &verdicts {
        let application = all.iter().find(|application| application.program.0 == group).unwrap();
        wrong.extend((!application.agrees(*key, verdict, note.as_deref())).then_some(told));
        *counts.entry((&**group, &**verdict, note.as_deref())).or_default() += 1;
    }
    let unknown = verdicts.iter().filter(|told| told.2 == "UNKNOWN").count();
    counts.iter().for_each(|(kind, count)| println!("{kind:?}: {count}"));
    println!(
        "{} messages, {} verdicts, {unknown} unknown",
        keys.len(),
        verdicts.len()
    );
    wrong.extend(
        verdicts
            .iter()
            .filter(|told| told.2 == "EXPIRED" && told.0 >= purged_below),
    );
    assert!(wrong.is_empty(), "{wrong:?}");
    assert!(keys.len() as u64 >= SAMPLES && verdicts.len() == keys.len() * all.len());
    assert!(unknown * 10 < verdicts.len());
    for Application { program: (name, _), .. } in &all {
        for kind in [
            ("CONSUMED", None),
            ("FILTERED_OUT", None),
            ("SKIPPED", Some("STARTED_LATER")),
            ("SKIPPED", Some("RESET")),
        ] {
            assert!(counts.contains_key(&(*name, kind.0, kind.1)), "{name} has no {kind:?}");
        }
    }
}
