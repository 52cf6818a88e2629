//! Passes a load's sends and the messages read back to the checker.

use super::{History, Pull};
use checker::{Cause, MessageId, Outcome, QueueIndex, Report, Target};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The check covers a single broker.
const BROKER: &str = "broker";

/// Checks the messages read back. With `until`, only messages acknowledged before that time are required.
pub fn check(history: &History, until: Option<Instant>, read: &[Pull]) -> Report {
    verify(history, until, None, read)
}

/// Like [`check`], after a final power cut that may lose the newest messages of each queue: those acknowledged within
/// `window` before the cut.
pub fn check_after_power_cut(history: &History, window: Duration, read: &[Pull]) -> Report {
    verify(history, None, Some(window), read)
}

fn verify(history: &History, until: Option<Instant>, window: Option<Duration>, read: &[Pull]) -> Report {
    let mut ledger = checker::History::new();
    let numbers = 0..history.queues();
    let queues: Vec<QueueIndex> = numbers
        .map(|number| ledger.queue(BROKER, &history.topic, number))
        .collect();
    record_sends(&mut ledger, history, &queues, until);
    if let (Some(window), Some(last)) = (window, history.last_ok()) {
        // The cut is placed just after the last acknowledgement, so that this message may be lost too.
        ledger.power_cut(BROKER, history.tick(last) + 1, nanos(window));
    }
    record_reads(&mut ledger, history, &queues, read);
    ledger.check()
}

fn record_sends(ledger: &mut checker::History, history: &History, queues: &[QueueIndex], until: Option<Instant>) {
    let queue_of = |sender| queues[history.queue_of(sender) as usize];
    let id = |sender, number: u32| MessageId {
        producer: sender,
        sequence: u64::from(number),
    };
    for response in history.responses() {
        let queue = queue_of(response.sender);
        let id = id(response.sender, response.number);
        ledger.send_began(id, history.tick(response.began), Target::Queue(queue), None);
        let outcome = match response.outcome {
            Ok(queue_offset) if until.is_none_or(|until| response.at < until) => {
                Outcome::Acknowledged { queue, queue_offset }
            }
            _ => Outcome::Unknown,
        };
        ledger.send_ended(id, history.tick(response.at), outcome);
    }
    for (sender, number, began) in history.in_flight() {
        let queue = queue_of(sender);
        ledger.send_began(id(sender, number), history.tick(began), Target::Queue(queue), None);
    }
}

fn record_reads(ledger: &mut checker::History, history: &History, queues: &[QueueIndex], read: &[Pull]) {
    ledger.drain_began();
    let reader = ledger.reader("fault_reader", true);
    let mut ends = BTreeMap::new();
    for pull in read {
        let queue = ledger.queue(BROKER, &history.topic, pull.queue_id);
        if !ends.contains_key(&queue) {
            ledger.positioned(reader, queue, pull.from, Cause::Start);
        }
        let messages = pull.messages.iter().cloned();
        ledger.polled(reader, queue, &pull.poll(|at| history.tick(at)), messages);
        ends.insert(queue, pull.next);
    }
    // A queue without any pull also counts as drained, so its acknowledged messages are reported as lost.
    for queue in queues {
        ledger.drained(*queue, ends.get(queue).copied().unwrap_or(0));
    }
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod unit {
    use super::*;
    use crate::load::{Options, body};
    use checker::{Class, body::decode};

    const SIZE: usize = 100;

    /// One sender, five messages: 0, 1, 2 and 4 acknowledged, 3 not.
    fn history() -> History {
        let mut history = History::new(&Options {
            senders: 1,
            queues: 1,
            ..Options::new("T")
        });
        for (number, queue_offset) in [Some(0), Some(1), Some(2), None, Some(3)].into_iter().enumerate() {
            let number = u32::try_from(number).expect("few messages");
            history.sent(0, number);
            history.completed(0, number, queue_offset.ok_or_else(|| "late".to_owned()));
        }
        history
    }

    /// A single pull that returns the messages with these numbers, starting at offset 0.
    fn read(numbers: &[u32]) -> Vec<Pull> {
        let now = Instant::now();
        let bodies = numbers.iter().map(|&number| decode(&body("T", 0, number, SIZE)));
        let end = numbers.len() as u64;
        vec![Pull {
            queue_id: 0,
            began: now,
            ended: now,
            from: 0,
            next: end,
            queue_begin: 0,
            queue_end: end,
            messages: (0..).zip(bodies).collect(),
        }]
    }

    fn report(numbers: &[u32]) -> Report {
        check(&history(), None, &read(numbers))
    }

    #[test]
    fn unacknowledged_messages_are_optional() {
        let without = report(&[0, 1, 2, 4]);
        assert!(without.is_ok(), "{without}");
        assert_eq!((without.acknowledged, without.unknown), (4, 1));
        let with = report(&[0, 1, 2, 4, 3]);
        assert!(with.is_ok(), "{with}");
    }

    #[test]
    fn lost_misplaced_phantom_and_corrupt_messages_are_flagged() {
        assert_eq!(report(&[0, 1, 2]).count(Class::Lost), 1);
        assert_eq!(report(&[]).count(Class::Lost), 4);
        assert_eq!(check(&history(), None, &[]).count(Class::Lost), 4);
        assert_eq!(report(&[0, 1, 2, 4, 2]).count(Class::InconsistentOffset), 1);
        assert_eq!(report(&[0, 1, 2, 4, 9]).count(Class::Phantom), 1);
        let mut damaged = read(&[0, 1, 2, 4]);
        damaged[0].messages[1].1 = decode(b"x");
        assert_eq!(check(&history(), None, &damaged).count(Class::CorruptBody), 1);
    }

    #[test]
    fn a_power_cut_may_lose_the_newest_messages_within_its_window() {
        let history = history();
        let cut = check_after_power_cut(&history, Duration::from_secs(3600), &read(&[0, 1]));
        assert!(cut.is_ok(), "{cut}");
        assert_eq!(cut.lost_to_power_cut, 2);
        assert!(cut.power_cut_loss_window > 0 && cut.power_cut_loss_window < 3_600_000_000_000);
        let cut = check_after_power_cut(&history, Duration::ZERO, &read(&[0, 1]));
        assert!(cut.count(Class::Lost) >= 1, "{cut}");
    }

    #[test]
    fn only_acknowledgements_before_the_cutoff_count() {
        let history = history();
        let until = history.responses()[2].at;
        let before = history.acknowledged(Some(until)).count() as u64;
        let report = check(&history, Some(until), &read(&[0]));
        assert_eq!(
            (report.acknowledged, report.count(Class::Lost)),
            (before, before.saturating_sub(1))
        );
    }
}
