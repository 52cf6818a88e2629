//! The sends of a load and their outcomes.

use super::Options;
use super::check::nanos;
use std::time::Instant;

/// The outcome of one send: a response or a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Response {
    pub began: Instant,
    pub at: Instant,
    pub sender: u32,
    pub number: u32,
    /// The queue offset after SEND_OK, or else an index into the failure reasons.
    pub(super) outcome: Result<u64, u16>,
}

impl Response {
    pub fn is_ok(&self) -> bool {
        self.outcome.is_ok()
    }
}

/// All outcomes of a load, in order of arrival.
#[derive(Clone, Debug)]
pub struct History {
    pub topic: String,
    /// Body size in bytes.
    pub size: usize,
    queues: u32,
    started: Instant,
    /// By sender: the number and start time of the message in flight.
    waiting: Vec<Option<(u32, Instant)>>,
    responses: Vec<Response>,
    reasons: Vec<(String, u64)>,
    failed: u64,
}

impl History {
    pub(super) fn new(options: &Options) -> History {
        History {
            topic: options.topic.clone(),
            size: options.size,
            queues: options.queues,
            started: Instant::now(),
            waiting: vec![None; options.senders as usize],
            responses: Vec::new(),
            reasons: Vec::new(),
            failed: 0,
        }
    }

    pub(super) fn sent(&mut self, sender: u32, number: u32) {
        self.waiting[sender as usize] = Some((number, Instant::now()));
    }

    pub(super) fn completed(&mut self, sender: u32, number: u32, response: Result<u64, String>) {
        let at = Instant::now();
        let began = self.waiting[sender as usize]
            .take()
            .map_or(at, |(_number, since)| since);
        self.note((began, at), sender, number, response);
    }

    /// Records a send with its start and end times.
    pub(super) fn note(&mut self, times: (Instant, Instant), sender: u32, number: u32, response: Result<u64, String>) {
        let outcome = response.map_err(|why| self.count(why));
        self.responses.push(Response {
            began: times.0,
            at: times.1,
            sender,
            number,
            outcome,
        });
    }

    fn count(&mut self, why: String) -> u16 {
        self.failed += 1;
        let known = self.reasons.iter().position(|(text, _)| *text == why);
        let at = known.unwrap_or_else(|| {
            self.reasons.push((why, 0));
            self.reasons.len() - 1
        });
        self.reasons[at].1 += 1;
        u16::try_from(at).expect("the number of failure kinds fits in u16")
    }

    pub(super) fn queues(&self) -> u32 {
        self.queues
    }

    pub(super) fn queue_of(&self, sender: u32) -> u32 {
        sender % self.queues
    }

    /// Nanoseconds since the history began, starting at 1.
    pub(super) fn tick(&self, at: Instant) -> u64 {
        nanos(at.saturating_duration_since(self.started)) + 1
    }

    /// The sends in flight: sender, number and start time.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = (u32, u32, Instant)> {
        let waiting = (0..).zip(&self.waiting);
        waiting.filter_map(|(sender, waits)| waits.map(|(number, since)| (sender, number, since)))
    }

    pub fn responses(&self) -> &[Response] {
        &self.responses
    }

    pub fn failed(&self) -> u64 {
        self.failed
    }

    /// The acknowledgements before `until`, or all of them if it is `None`.
    pub fn acknowledged(&self, until: Option<Instant>) -> impl Iterator<Item = &Response> {
        let responses = self.responses.iter().filter(|response| response.is_ok());
        responses.filter(move |response| until.is_none_or(|until| response.at < until))
    }

    pub fn acknowledged_since(&self, from: Instant) -> u64 {
        self.responses.iter().filter(|a| a.is_ok() && a.at >= from).count() as u64
    }

    pub fn failed_since(&self, from: Instant) -> u64 {
        self.responses.iter().filter(|a| !a.is_ok() && a.at >= from).count() as u64
    }

    pub fn first_failure_since(&self, from: Instant) -> Option<Instant> {
        let failure = self.responses.iter().find(|a| !a.is_ok() && a.at >= from);
        failure.map(|response| response.at)
    }

    /// The last acknowledgement.
    pub fn last_ok(&self) -> Option<Instant> {
        self.responses.iter().rev().find(|a| a.is_ok()).map(|a| a.at)
    }

    /// Counts acknowledgements on queues that had an earlier failed send, considering only outcomes since `from`.
    pub fn acknowledged_after_a_failure(&self, from: Instant) -> u64 {
        let mut failed = vec![false; self.queues as usize];
        let mut count = 0;
        for response in self.responses.iter().filter(|response| response.at >= from) {
            let queue = &mut failed[self.queue_of(response.sender) as usize];
            match response.is_ok() {
                false => *queue = true,
                true if *queue => count += 1,
                true => {}
            }
        }
        count
    }

    /// Whether a send has failed on every queue since `from`.
    pub fn every_queue_failed_since(&self, from: Instant) -> bool {
        let failures = || {
            self.responses
                .iter()
                .filter(|response| response.at >= from && !response.is_ok())
        };
        (0..self.queues).all(|queue| failures().any(|response| self.queue_of(response.sender) == queue))
    }

    /// How often each failure was seen, the most frequent first.
    pub fn reasons(&self) -> String {
        let mut by_count: Vec<_> = self.reasons.iter().collect();
        by_count.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let words: Vec<String> = by_count.iter().map(|(why, count)| format!("{count} x {why}")).collect();
        if words.is_empty() {
            "no failure".to_owned()
        } else {
            words.join("; ")
        }
    }
}
