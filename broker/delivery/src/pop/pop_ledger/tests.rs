//! The ledger against a model that keeps for each message what has become of it, over any run of pops, acknowledgements, changes of
//! time, moves, restarts and lost ends of the log.

use super::*;
use metadata::meta::Meta;
use proptest::prelude::*;

const TOPIC: &str = "T";
const GROUP: &str = "g";
const QUEUE: QueueId = QueueId::ZERO;
const INVISIBLE_MS: u32 = 1000;

/// What the model knows of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Message {
    /// With its receipt, its end and how often.
    Out(i64, i64, u32),
    Done,
}

#[derive(Clone, Debug)]
enum Step {
    /// So many, at most.
    Pop(usize),
    /// With one of the receipts that were given, old ones too.
    Acknowledge(prop::sample::Index),
    ChangeTime(prop::sample::Index, u32),
    Wait(i64),
    /// A pull consumer or an operator sets the consumer offset.
    Move(i64),
    /// From a snapshot, or from the log alone.
    Restart(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..9_usize).prop_map(Step::Pop),
        6 => any::<prop::sample::Index>().prop_map(Step::Acknowledge),
        2 => (any::<prop::sample::Index>(), 0..3000_u32).prop_map(|(which, time)| Step::ChangeTime(which, time)),
        3 => (1..900_i64).prop_map(Step::Wait),
        1 => (0..60_i64).prop_map(Step::Move),
        1 => any::<bool>().prop_map(Step::Restart),
    ]
}

#[derive(Default)]
struct World {
    ledger: PopLedger,
    log: Vec<PopChange>,
    /// As the table of consumer offsets has it.
    consumer_offset: i64,
    now_ms: i64,
    model: BTreeMap<i64, Message>,
    /// Receipts given, oldest first.
    receipts: Vec<(i64, i64)>,
}

impl World {
    fn here(&self) -> QueueLedger {
        let known = self.ledger.queue(TOPIC, GROUP, QUEUE).cloned();
        known.unwrap_or_else(|| QueueLedger::at(self.consumer_offset))
    }

    fn happens(&mut self, event: PopEvent) {
        let change = PopChange {
            topic: TOPIC.to_owned(),
            consumer_group: GROUP.to_owned(),
            queue_id: QUEUE,
            events: vec![event],
        };
        if let Some(first) = self.ledger.apply(&change) {
            self.consumer_offset = first;
        }
        self.log.push(change);
    }

    fn pop(&mut self, max: usize) {
        self.now_ms += 1;
        let here = self.here();
        let mut messages = here.due(self.now_ms, max);
        let new = i64::try_from(max - messages.len()).unwrap();
        let next = here.next() + new;
        messages.extend(here.next()..next);
        for &message in &messages {
            let times = match self.model.get(&message) {
                None => 1,
                Some(&Message::Out(_, end_ms, times)) if end_ms <= self.now_ms => times + 1,
                other => panic!("{message} was handed out while it was {other:?}"),
            };
            let end_ms = self.now_ms + i64::from(INVISIBLE_MS);
            self.model.insert(message, Message::Out(self.now_ms, end_ms, times));
            self.receipts.push((message, self.now_ms));
        }
        self.happens(here.hand_out(&messages, next, (self.now_ms, INVISIBLE_MS), ""));
        for message in messages {
            let Some(&Message::Out(_, _, times)) = self.model.get(&message) else {
                unreachable!("it was put there just before")
            };
            assert_eq!(self.here().times(message), times, "of {message}");
        }
    }

    fn acknowledge(&mut self, (message, popped_at_ms): (i64, i64)) {
        match self.here().claim(message, popped_at_ms, self.ledger.known_since_ms()) {
            Claim::InHand | Claim::HandedOutAgain => {
                self.happens(PopEvent::Done {
                    queue_offsets: vec![message],
                });
                self.model.insert(message, Message::Done);
            }
            Claim::Done => assert!(!matches!(self.model.get(&message), Some(Message::Out(..)))),
            Claim::BeforeReset => {}
            claim @ (Claim::Forgotten | Claim::Unknown) => panic!("{claim:?}: nothing was lost here"),
        }
    }

    fn change_time(&mut self, (message, popped_at_ms): (i64, i64), time: u32) {
        self.now_ms += 1;
        let here = self.here();
        if here.claim(message, popped_at_ms, self.ledger.known_since_ms()) == Claim::InHand {
            self.happens(here.change_time(message, (self.now_ms, time), false));
            let Some(&Message::Out(_, _, times)) = self.model.get(&message) else {
                panic!("{message} is in hand of the ledger alone")
            };
            let end_ms = self.now_ms + i64::from(time);
            self.model.insert(message, Message::Out(self.now_ms, end_ms, times));
            self.receipts.push((message, self.now_ms));
        }
    }

    fn sent_to(&mut self, queue_offset: i64) {
        self.now_ms += 1;
        let here = self.here();
        let Some(event) = here.moved(queue_offset, self.now_ms) else {
            return;
        };
        if matches!(event, PopEvent::Begin { .. }) {
            self.model.retain(|&message, _| message < queue_offset);
            // Receipts of before say nothing any more; those of messages that are done by that, neither.
            self.receipts.clear();
        }
        for state in self.model.range_mut(..queue_offset) {
            *state.1 = Message::Done;
        }
        self.consumer_offset = queue_offset;
        self.happens(event);
    }

    fn restart(&mut self, from_snapshot: bool) {
        let changes = if from_snapshot {
            self.ledger.snapshot()
        } else {
            self.log.clone()
        };
        let mut again = PopLedger::default();
        for change in changes {
            let record = Meta::Pop(change).to_record();
            let Ok(Meta::Pop(change)) = Meta::decode(record.kind, &record.payload) else {
                panic!("a record does not read back")
            };
            again.apply(&change);
        }
        assert_eq!(again.topics, self.ledger.topics);
        assert_eq!(again.in_hand(), self.ledger.in_hand());
        self.ledger = again;
    }

    fn check(&self) {
        let here = self.here();
        let first = here.first_not_done();
        assert_eq!(self.consumer_offset, first);
        let out: Vec<i64> = self
            .model
            .iter()
            .filter(|(_, state)| **state != Message::Done)
            .map(|(&message, _)| message)
            .collect();
        assert_eq!(here.all_out(usize::MAX), out);
        assert_eq!(first, out.first().copied().unwrap_or(here.next()));
        assert_eq!(self.ledger.in_hand(), out.len());
    }
}

proptest! {
    #[test]
    fn nothing_is_lost_and_nothing_done_is_given_again(steps in proptest::collection::vec(step(), 1..80)) {
        let mut world = World::default();
        for step in steps {
            let receipt = |which: prop::sample::Index, world: &World| {
                (!world.receipts.is_empty()).then(|| world.receipts[which.index(world.receipts.len())])
            };
            match step {
                Step::Pop(max) => world.pop(max),
                Step::Acknowledge(which) => {
                    if let Some(receipt) = receipt(which, &world) {
                        world.acknowledge(receipt);
                    }
                }
                Step::ChangeTime(which, time) => {
                    if let Some(receipt) = receipt(which, &world) {
                        world.change_time(receipt, time);
                    }
                }
                Step::Wait(time_ms) => world.now_ms += time_ms,
                Step::Move(queue_offset) => world.sent_to(queue_offset),
                Step::Restart(from_snapshot) => world.restart(from_snapshot),
            }
            world.check();
        }
        // All that is not done comes again when its time is over.
        world.now_ms += 10_000;
        let here = world.here();
        prop_assert_eq!(here.due(world.now_ms, usize::MAX), here.all_out(usize::MAX));
    }
}

#[test]
fn an_acknowledgement_counts_though_a_crash_has_made_forget_the_pop() {
    let mut world = World::default();
    world.ledger.know_since(100);
    let here = world.here();
    assert_eq!(here.claim(3, 50, 100), Claim::Forgotten);
    assert_eq!(here.claim(3, 100, 100), Claim::Unknown, "it would be known");
    assert_eq!(
        here.claim(1_000_000, 50, 100),
        Claim::Unknown,
        "so much is not forgotten"
    );
    world.happens(here.remember(3));
    world.happens(PopEvent::Done { queue_offsets: vec![3] });
    let here = world.here();
    assert_eq!((here.first_not_done(), here.next()), (0, 4));
    assert_eq!(here.due(101, 9), [0, 1, 2], "they come at once");
    assert_eq!(here.claim(1, 50, 100), Claim::InHand, "their receipts are good too");
}

#[test]
fn a_receipt_from_before_a_reset_counts_no_more() {
    let mut world = World::default();
    world.happens(PopEvent::Begin {
        queue_offset: 2,
        since_ms: 100,
    });
    assert_eq!(world.here().claim(5, 99, 1000), Claim::BeforeReset);
    let event = world.here().hand_out(&[2, 3], 4, (100, 10), "");
    world.happens(event);
    assert_eq!(world.here().claim(3, 99, 1000), Claim::BeforeReset);
    assert_eq!(world.here().claim(3, 100, 1000), Claim::InHand);
}

#[test]
fn a_queue_in_order_gives_nothing_while_something_is_out_but_the_same_again_to_the_same_request() {
    let mut world = World::default();
    let event = world.here().hand_out(&[0, 1], 2, (10, 100), "a");
    world.happens(event);
    let here = world.here();
    assert_eq!(here.blocked_until_ms("b", 50), Some(110));
    assert_eq!(here.blocked_until_ms("", 50), Some(110));
    assert_eq!(here.blocked_until_ms("a", 50), None);
    let again = here.hand_out(&here.all_out(9), 2, (20, 100), "a");
    world.happens(again);
    assert_eq!(world.here().times(0), 1, "a request that is repeated is no new try");
    assert_eq!(world.here().blocked_until_ms("b", 121), None, "the time is over");
    let event = world.here().hand_out(&[0, 1], 2, (130, 100), "b");
    world.happens(event);
    assert_eq!(world.here().times(0), 2);
}

#[test]
fn what_belongs_to_a_topic_or_group_that_is_gone_is_forgotten() {
    let mut ledger = PopLedger::default();
    for (topic, consumer_group) in [("T", "g"), ("T", "h"), ("U", "g")] {
        ledger.apply(&PopChange {
            topic: topic.to_owned(),
            consumer_group: consumer_group.to_owned(),
            queue_id: QUEUE,
            events: vec![QueueLedger::at(5).hand_out(&[5, 6], 7, (1, 1), "")],
        });
    }
    assert_eq!(ledger.in_hand(), 6);
    ledger.remove(None, Some("h"));
    assert_eq!(ledger.in_hand(), 4);
    ledger.remove(Some("T"), None);
    assert_eq!(ledger.in_hand(), 2);
    assert!(ledger.queue("U", "g", QUEUE).is_some());
    ledger.remove(Some("U"), Some("g"));
    assert!(ledger.topics.is_empty());
}
