//! The final check that everything acknowledged is delivered.

use super::consumers::Consumer;
use super::faults::CLOCK_OFFSET_MAX;
use super::ledger::{Id, Kind, Sent};
use super::producers::{TIMER_MAX, probe, send};
use super::site::{HOUR, Site, Stop};
use super::topics::{BULK, GROUPS, Group, Traffic};
use protocol::model::names::TRANS_CHECK_MAX_TIME_TOPIC;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a healthy cluster may take to deliver due messages. Brokers read the wall clock at least every 10 s.
const DELIVERY_LIMIT: Duration = Duration::from_secs(30);
/// Longer delays are not waited for; they pass by skipping time.
const SHORT: Duration = Duration::from_secs(3);

/// Which messages must have been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// In-flight messages, even those of queues that a smaller topic no longer has.
    InFlight,
    /// Everything that is due.
    Due,
    /// Everything, after the longest delay has passed.
    All,
}

impl Site {
    pub(super) fn verify_delivery(&mut self) -> Result<(), Stop> {
        self.note("| verify");
        self.link.shared.stopping.set(true);
        self.link.shared.deciding.set(true);
        for index in 0..self.machines.len() {
            self.set_clock(index, 0);
        }
        self.settle()?;

        self.await_deliveries(Phase::InFlight)?;
        self.send_to_every_queue()?;
        self.await_deliveries(Phase::Due)?;
        if self.first_owed(Phase::All).is_some() {
            self.verify_replicas_agree()?;
            // Otherwise everything could expire meanwhile, which would excuse any loss.
            self.set_retention(100_000);
            self.ledger.borrow_mut().retention.ended = Some(self.now() + Duration::from_secs(1));
            self.settle()?;
            self.skip_time(TIMER_MAX + 2 * CLOCK_OFFSET_MAX + HOUR);
            self.settle()?;
            self.await_deliveries(Phase::All)?;
        }
        self.verify_order()?;
        self.verify_compacted_values()
    }

    /// Sends a probe; if it is acknowledged, it must be on as many disks as `minInSyncReplicas` demands.
    pub(super) fn verify_copies(&self) -> Result<(), Stop> {
        if self.plan.copies < 2 {
            return Ok(());
        }
        let link = self.link.clone();
        let Some(result) = self.call(async move { probe(&link, &link.master().await?, 0).await }) else {
            return Ok(());
        };
        let ledger = self.ledger.borrow();
        let bulk = &ledger.streams[ledger.stream_of(BULK).expect("the probe was sent to it")];
        let id = bulk.places[&(0, result.queue_offset)];
        let copies = self
            .members()
            .into_iter()
            .filter(|index| self.stored_messages(*index).contains(&id))
            .count();
        if copies < self.plan.copies {
            return Err(Stop::Failed(format!(
                "too few copies: message {id} was acknowledged with {copies}"
            )));
        }
        Ok(())
    }

    pub(super) fn retention_may_have_run(&self) -> bool {
        let ledger = self.ledger.borrow();
        ledger.retention.may_remove(self.began, self.now())
            || ledger.streams.iter().any(|stream| stream.hiding.is_used())
    }

    /// Records the min offsets of each replica in the ledger, because each replica runs retention independently.
    pub(super) fn note_queue_starts(&self) {
        if !self.retention_may_have_run() {
            return;
        }
        for index in self.members().into_iter().filter(|index| self.is_ready(*index)) {
            let (link, address) = (self.link.clone(), self.machines[index].address.clone());
            let note_start = self.start_recorder(index);
            self.call(async move {
                let end = link.admin().end_of_queue(&address, TRANS_CHECK_MAX_TIME_TOPIC, 0).await;
                let given_up = link
                    .ledger
                    .borrow()
                    .given_up
                    .max(link.accept(&address, end).unwrap_or(0));
                link.ledger.borrow_mut().given_up = given_up;
                let streams = link.ledger.borrow().live_streams();
                for stream in streams {
                    let topic = link.ledger.borrow().streams[stream].topic;
                    for queue in 0..topic.queues_max() {
                        let min_offset = link.min_offset(&address, topic.name, queue).await?;
                        note_start(&mut link.ledger.borrow_mut(), &address, stream, (queue, min_offset));
                    }
                }
                Some(())
            });
        }
    }

    /// Restores all queues of every topic and sends one message to each, which must continue at the queue's old end.
    fn send_to_every_queue(&mut self) -> Result<(), Stop> {
        for &group in self.plan.groups {
            self.create_group(group)?;
        }
        let streams = self.ledger.borrow().live_streams();
        for stream in streams {
            let topic = self.ledger.borrow().streams[stream].topic;
            self.restore_queues(stream)?;
            let kind = match topic.traffic {
                Traffic::Bulk | Traffic::Retries => continue,
                Traffic::Plain => Kind::Plain,
                Traffic::Keyed => Kind::Keyed(u64::MAX),
                Traffic::Levels => Kind::Level(Duration::from_secs(1)),
                Traffic::Timers => Kind::Timer(Duration::from_millis(100)),
                Traffic::Transactions => Kind::Transaction {
                    commits: true,
                    undecided: false,
                },
            };
            for queue in 0..topic.queues_max() {
                let sent = self.eventually(DELIVERY_LIMIT, |site| {
                    let link = site.link.clone();
                    let sent =
                        site.call(async move { send(&link, &link.master().await?, (stream, queue), kind, 0).await });
                    sent.ok_or_else(|| format!("no sends: {} queue {queue} acknowledges nothing", topic.name))
                });
                sent.map_err(Stop::Failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn await_deliveries(&mut self, phase: Phase) -> Result<(), Stop> {
        let delivered = self.eventually(DELIVERY_LIMIT, |site| {
            for group in GROUPS {
                if site.owed_to(group, phase).is_some() {
                    let link = site.link.clone();
                    site.call(async move { Consumer::new(&link, group).drain().await });
                }
            }
            if site.first_owed(phase).is_some() {
                site.note_queue_starts();
            }
            site.first_owed(phase).map_or(Ok(()), Err)
        });
        delivered.map_err(Stop::Failed)
    }

    fn first_owed(&self, phase: Phase) -> Option<String> {
        GROUPS.into_iter().find_map(|group| self.owed_to(group, phase))
    }

    /// Describes the messages that a group has yet to receive in this phase.
    fn owed_to(&self, group: Group, phase: Phase) -> Option<String> {
        let (ledger, now) = (self.ledger.borrow(), self.now());
        // Deadlines of timers, pops and transaction checks are wall-clock times, and may lie a day ahead after a clock
        // step.
        let steady_clock = ledger.retention.clock_error.is_zero();
        let pops = !matches!(group, Group::Pull | Group::Audit);
        let is_due = |sent: &Sent| match sent.kind {
            // Retention turns a pending message of a delay level into a timer.
            Kind::Level(delay) | Kind::Retry(delay) => {
                delay <= SHORT && (steady_clock || !ledger.retention.may_remove(sent.began, now))
            }
            Kind::Timer(delay) => steady_clock && delay <= SHORT,
            Kind::Transaction { .. } => steady_clock,
            Kind::Plain | Kind::Keyed(_) => true,
        };
        ledger.live_streams().into_iter().find_map(|index| {
            let stream = &ledger.streams[index];
            let in_flight = |id: Id| ledger.is_in_flight(stream, &stream.subscriptions[&group], id, now);
            let mut owed = ledger.owed(index, group, now);
            owed.retain(|id| match phase {
                Phase::InFlight => steady_clock && in_flight(*id),
                Phase::Due => (steady_clock || !pops) && is_due(&stream.messages[id]),
                Phase::All => true,
            });
            let id = *owed.first()?;
            let places: Vec<_> = stream.places.iter().filter(|(_place, there)| **there == id).map(|(place, _id)| place).collect();
            let (sent, state) = (&stream.messages[&id], if in_flight(id) { "in flight" } else { "unconsumed" });
            Some(format!(
                "not delivered ({phase:?}): {} lacks {} of {}; first message {id}, {state}, at {places:?}, queue start {}, {sent:?}",
                group.name(), owed.len(), stream.topic.name, stream.start(sent.queue),
            ))
        })
    }

    fn verify_order(&self) -> Result<(), Stop> {
        let ledger = self.ledger.borrow();
        let streams = ledger.streams.iter().enumerate();
        for (index, stream) in streams.filter(|(_index, stream)| stream.topic.traffic == Traffic::Plain) {
            for group in [Group::Fifo, Group::Lite, Group::Pull] {
                if let Some((first, second)) = ledger.reordered(index, group, self.now()) {
                    let (group, topic) = (group.name(), stream.topic.name);
                    return Err(Stop::Failed(format!(
                        "out of order: {group} consumed message {second} of {topic} before {first}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// A new reader of a compacted topic must end up with the newest value of every key.
    fn verify_compacted_values(&mut self) -> Result<(), Stop> {
        let streams = self.ledger.borrow().live_streams();
        for stream in streams {
            let expected = self.ledger.borrow().streams[stream].newest_values();
            if expected.is_empty() {
                continue;
            }
            let verified = self.eventually(SHORT, |site| {
                let messages = site
                    .read_stream(site.master, stream)
                    .ok_or("failed to read the compacted topic")?;
                let ledger = site.ledger.borrow();
                let mut newest = BTreeMap::new();
                for ((queue, _offset), id) in messages {
                    if let Some(Sent {
                        kind: Kind::Keyed(key), ..
                    }) = ledger.streams[stream].messages.get(&id)
                    {
                        newest.insert((queue, *key), id);
                    }
                }
                match expected
                    .iter()
                    .find(|(key, ids)| newest.get(*key).is_none_or(|id| !ids.contains(id)))
                {
                    Some((key, ids)) => Err(format!(
                        "compacted value lost: key {key:?} is {:?}, not one of {ids:?}",
                        newest.get(key)
                    )),
                    None => Ok(()),
                }
            });
            verified.map_err(Stop::Failed)?;
        }
        Ok(())
    }
}
