//! The events of a workload, and the data that must or may survive a crash at any point of it.

use crate::messages::Message;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
pub(crate) enum Event {
    Sent(Message),
    Acknowledged(u32),
    MetadataSent(u32),
    MetadataAcknowledged(u32),
    /// The shard reported its log as durable up to this position.
    Durable(u64),
    /// A topic's deletion was submitted after the messages up to this number.
    DeletionSent(usize, u32),
    DeletionAcknowledged(usize),
    /// Old segments are being deleted.
    CleanBegins,
    /// Retention finished, and the log now starts at this position.
    CleanEnds(u64),
    /// A process opened the store. The data that it found is permanent, and the rest must never reappear.
    Opened(Opened),
}

/// The contents that a workload found when it opened the store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Opened {
    pub(crate) messages: BTreeSet<u32>,
    pub(crate) metadata: BTreeSet<u32>,
    pub(crate) min: u64,
    pub(crate) end: u64,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// kill -9: the page cache survives.
    Killed,
    /// Only durable data is guaranteed to survive.
    PowerCut,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Status {
    acknowledged: bool,
    durable: bool,
}

/// The status of all messages and metadata sent so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expectation {
    pub(crate) messages: BTreeMap<u32, (Message, Status)>,
    pub(crate) metadata: BTreeMap<u32, Status>,
    /// By topic: deleted after this message number, and whether that was acknowledged.
    deletions: BTreeMap<usize, Vec<(u32, bool)>>,
    /// Retention may have deleted the log up to this position.
    pub(crate) trimmed_to: u64,
    durable_to: u64,
}

/// The initial expectation and the events of one incarnation.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) baseline: Expectation,
    pub(crate) events: Vec<Event>,
    /// Whether an acknowledgement implies that the message is durable.
    pub(crate) sync_flush: bool,
}

impl History {
    /// The expectation for a crash after the first `length` events.
    pub(crate) fn expectation(&self, length: usize) -> Expectation {
        let mut expectation = self.baseline.clone();
        for event in self.events.iter().take(length) {
            expectation.apply(event, self.sync_flush);
        }
        let begun = self.events.iter().take(length);
        let cleaning = begun.rev().find_map(|event| match event {
            Event::CleanBegins => Some(true),
            Event::CleanEnds(_) => Some(false),
            _ => None,
        });
        if cleaning == Some(true) {
            // The extent of a running retention pass is known only from its end event.
            let ends = self.events.iter().skip(length).find_map(|event| match event {
                Event::CleanEnds(min) => Some(*min),
                _ => None,
            });
            expectation.trimmed_to = ends.unwrap_or(u64::MAX);
        }
        expectation
    }
}

impl Expectation {
    fn apply(&mut self, event: &Event, sync_flush: bool) {
        match event {
            Event::Sent(message) => {
                self.messages.insert(message.number, (*message, Status::default()));
            }
            Event::Acknowledged(number) => {
                if let Some((message, status)) = self.messages.get_mut(number) {
                    let below = message.position + u64::from(message.size) <= self.durable_to;
                    *status = Status {
                        acknowledged: true,
                        durable: sync_flush || below,
                    };
                }
            }
            Event::MetadataSent(number) => {
                self.metadata.insert(*number, Status::default());
            }
            Event::MetadataAcknowledged(number) => {
                let status = Status {
                    acknowledged: true,
                    durable: sync_flush,
                };
                self.metadata.insert(*number, status);
            }
            Event::Durable(to) => {
                self.durable_to = self.durable_to.max(*to);
                for (message, status) in self.messages.values_mut() {
                    status.durable |=
                        status.acknowledged && message.position + u64::from(message.size) <= self.durable_to;
                }
            }
            Event::DeletionSent(topic, after) => {
                self.deletions.entry(*topic).or_default().push((*after, false));
            }
            Event::DeletionAcknowledged(topic) => {
                for (_, acknowledged) in self.deletions.entry(*topic).or_default() {
                    *acknowledged = true;
                }
            }
            Event::CleanBegins => {}
            Event::CleanEnds(min) => self.trimmed_to = self.trimmed_to.max(*min),
            Event::Opened(found) => self.open(found),
        }
    }

    fn open(&mut self, found: &Opened) {
        let required = Status {
            acknowledged: true,
            durable: true,
        };
        self.messages.retain(|number, _| found.messages.contains(number));
        for (_, status) in self.messages.values_mut() {
            *status = required;
        }
        self.metadata = found.metadata.iter().map(|number| (*number, required)).collect();
        // Earlier deletions are settled: they cannot affect the messages that were found.
        self.deletions.clear();
        self.trimmed_to = found.min;
        self.durable_to = found.end;
    }

    /// The initial expectation of the next incarnation after this kind of crash.
    pub(crate) fn after(mut self, end: End) -> Expectation {
        let statuses = self.messages.values_mut().map(|(_, status)| status);
        for status in statuses.chain(self.metadata.values_mut()) {
            status.acknowledged = status.must_survive(end);
        }
        self
    }

    /// Whether a message may have been deleted with its topic, and whether it must have been.
    fn deleted(&self, message: &Message) -> (bool, bool) {
        let deletions = self.deletions.get(&message.queue.0).into_iter().flatten();
        let of_it: Vec<bool> = deletions
            .filter(|(after, _)| *after >= message.number)
            .map(|(_, acknowledged)| *acknowledged)
            .collect();
        (!of_it.is_empty(), of_it.contains(&true))
    }

    /// Checks that `found`, from a log that starts at `min`, is a valid result of this kind of crash. Returns the
    /// number of messages that had to survive.
    pub(crate) fn check(
        &self,
        end: End,
        min: u64,
        found: &BTreeMap<u32, Message>,
        metadata: &BTreeSet<u32>,
    ) -> Result<u64, String> {
        let mut required = 0;
        if min > self.trimmed_to {
            return Err(format!(
                "the log begins at {min}, segments were deleted only up to {}",
                self.trimmed_to
            ));
        }
        for message in found.values() {
            match self.messages.get(&message.number) {
                None => return Err(format!("message {} was never sent, or was lost before", message.number)),
                Some((sent, _)) if sent != message => return Err(format!("{sent:?} is {message:?} now")),
                Some(_) if self.deleted(message).1 => {
                    return Err(format!("message {} belongs to a deleted topic", message.number));
                }
                Some(_) => {}
            }
        }
        for (message, status) in self.messages.values() {
            let may_be_gone = message.position < min || self.deleted(message).0 || !status.must_survive(end);
            required += u64::from(!may_be_gone);
            if !may_be_gone && !found.contains_key(&message.number) {
                return Err(format!("{message:?} was acknowledged ({status:?}) and is lost"));
            }
        }
        for (number, status) in &self.metadata {
            if status.must_survive(end) && !metadata.contains(number) {
                return Err(format!("metadata {number} was acknowledged ({status:?}) and is lost"));
            }
        }
        match metadata.iter().find(|number| !self.metadata.contains_key(number)) {
            Some(number) => Err(format!("metadata {number} was never written, or was lost before")),
            None => Ok(required),
        }
    }
}

impl Status {
    fn must_survive(self, end: End) -> bool {
        self.durable || (self.acknowledged && end == End::Killed)
    }
}
