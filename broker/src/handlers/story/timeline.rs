//! Scans the log of a message's shard, from the message on, for the pops and offset commits that concern it.
//!
//! A group's timeline ends when it first passes the message. The scan never changes a verdict. It counts as a cold read
//! of `TOOLS_CONSUMER`.

use super::Group;
use super::lookup::Stored;
use crate::core::Core;
use engine::Position;
use metadata::error::Error;
use metadata::meta::pop::PopEvent;
use metadata::meta::{Meta, OffsetState, Restorability};
use metadata::story::{Event, EventKind, Story, Verdict};
use protocol::model::names::TOOLS_GROUP;
use runtime::{Instant, TimeSlice};
use serde::{Deserialize, Serialize};
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const CHUNK_SIZE: u64 = 256 << 10;
/// A request ends its scan after this time, because tools time out after 3 s.
const TIME_MAX: Duration = Duration::from_secs(1);
/// It also ends after the chunk that reaches this number of events.
const EVENTS_MAX: usize = 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Cursor {
    position: Position,
    /// The groups whose timelines have not ended, with the delivery count and the deadline of their latest pop.
    open: BTreeMap<String, Option<(u32, i64)>>,
}

#[derive(Debug)]
struct Scan {
    stored: Stored,
    cursor: Cursor,
    /// The group of each event, and whether the message's invisible time had ended.
    events: Vec<(String, Event, bool)>,
    bytes: u64,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Result<Cursor, Error> {
        let invalid = format!("invalid cursor {text:.64}; fix: pass the cursor of the previous response");
        serde_json::from_str(text).map_err(|_cause| Error::InvalidParameter(invalid))
    }
}

/// Adds the events in up to `bytes_max` bytes of the log to the groups, and the state of the scan to the story.
pub(super) async fn scan(
    core: &Core,
    stored: &Stored,
    cursor: Option<Cursor>,
    (bytes_max, began): (Option<u64>, Instant),
    groups: &mut [Group],
    story: &mut Story,
) -> Result<(), Error> {
    let has_events = |group: &&Group| group.original.is_passed || group.original.is_popped;
    let open = groups.iter().filter(has_events).filter_map(|group| {
        let state = cursor
            .as_ref()
            .map_or(Some(&None), |cursor| cursor.open.get(&group.name));
        Some((group.name.clone(), *state?))
    });
    let mut scan = Scan {
        stored: stored.clone(),
        cursor: Cursor {
            position: cursor.as_ref().map_or(Position::ZERO, |cursor| cursor.position),
            open: open.collect(),
        },
        events: Vec::new(),
        bytes: 0,
    };
    let home = core.map.home(&stored.topic, stored.queue_id);
    let scanned = core.call(core.map.core_of(home), move |core: Rc<Core>| async move {
        let outcome = scan
            .run(&core, core.shard(home)?, bytes_max.unwrap_or(0), began + TIME_MAX)
            .await;
        Some((scan, outcome))
    });
    let (scan, outcome) = scanned.await.flatten().ok_or_else(Error::stopping)?;
    story.scanned_bytes = scan.bytes;
    match outcome {
        Ok(is_complete) => story.cursor = serde_json::to_string(&scan.cursor).ok().filter(|_cursor| !is_complete),
        Err(error) => story.scan_error = Some(error.to_string()),
    }
    for (name, event, is_late) in scan.events {
        if let Some(group) = groups.iter_mut().find(|group| group.name == name) {
            add(group, event, is_late);
        }
    }
    Ok(())
}

/// The log has the same record for an acknowledgement and for the broker's removal of a message.
fn add(group: &mut Group, mut event: Event, is_late: bool) {
    event.kind = match (event.kind, group.original.verdict) {
        (EventKind::Acknowledged, Verdict::Expired | Verdict::Lost | Verdict::Skipped) => EventKind::Removed,
        (EventKind::Acknowledged, Verdict::Unknown) if is_late => EventKind::AcknowledgedOrExpired,
        (kind, _verdict) => kind,
    };
    group.scanned.push(event);
}

impl Scan {
    /// Returns whether all events were found.
    async fn run(&mut self, core: &Core, shard: &CoreShard, bytes_max: u64, deadline: Instant) -> Result<bool, Error> {
        let (engine, cold_reads, reader) = (&shard.engine, &core.delivery.cold_reads, Arc::from(TOOLS_GROUP));
        let (end, mut slice) = (engine.committed_position(), TimeSlice::start());
        self.cursor.position = self
            .cursor
            .position
            .max(engine.position(self.stored.id.physical_offset));
        while self.cursor.position < end && !self.cursor.open.is_empty() {
            let from = self.cursor.position;
            if from < engine.log_start() {
                return Err(Error::NotFound(
                    "retention has deleted this part of the local log".to_owned(),
                ));
            }
            let is_cold = from < engine.cached_from();
            let time_left = deadline - Instant::now();
            if self.bytes >= bytes_max
                || self.events.len() >= EVENTS_MAX
                || self.bytes > 0 && time_left.is_zero()
                || is_cold
                    && runtime::timeout(time_left.max(TIME_MAX / 4), cold_reads.throttle(TOOLS_GROUP))
                        .await
                        .is_err()
            {
                return Ok(false);
            }
            shard.read_throttle.wait(engine.end_position()).await;
            let scanned = engine
                .scan_metadata(from..from + CHUNK_SIZE.min(bytes_max - self.bytes))
                .await;
            let (records, next) = scanned.map_err(|error| Error::store("scanning the log", &error))?;
            if is_cold {
                cold_reads.note_cold_read(&reader, usize::try_from(next - from).unwrap_or(usize::MAX));
            }
            for (time_ms, record) in records {
                if Restorability::of(record.kind) == Restorability::Progress {
                    let record = Meta::decode(record.kind, &record.payload);
                    self.inspect(time_ms, record.map_err(|error| Error::System(error.to_string()))?);
                }
                slice.step().await;
            }
            (self.cursor.position, self.bytes) = (next, self.bytes + (next - from));
        }
        Ok(true)
    }

    fn inspect(&mut self, time_ms: i64, record: Meta) {
        let (queue_id, queue_offset) = (self.stored.queue_id, self.stored.queue_offset);
        match record {
            Meta::Pop(change) if change.topic == self.stored.topic && change.queue_id == queue_id => {
                for event in &change.events {
                    self.inspect_pop(time_ms, &change.consumer_group, event);
                }
            }
            Meta::ConsumerOffsets(changes) => {
                for group in changes.groups {
                    let mut offsets = group.offsets.iter().filter(|_change| group.topic == self.stored.topic);
                    let passed =
                        offsets.find(|change| change.queue_id == queue_id && change.queue_offset > queue_offset);
                    match passed.map(|change| change.state) {
                        Some(OffsetState::Committed) => {
                            self.end(time_ms, &group.consumer_group, EventKind::OffsetPassed)
                        }
                        Some(OffsetState::ResetPending) => {
                            self.end(time_ms, &group.consumer_group, EventKind::ResetPast)
                        }
                        None => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn inspect_pop(&mut self, time_ms: i64, group: &str, event: &PopEvent) {
        let Some(latest) = self.cursor.open.get_mut(group) else {
            return;
        };
        let own = self.stored.queue_offset;
        match event {
            PopEvent::Begin { queue_offset, .. } if *queue_offset > own => {
                self.end(time_ms, group, EventKind::ResetPast)
            }
            PopEvent::Begin { .. } => *latest = None,
            PopEvent::Acked { queue_offsets } if queue_offsets.contains(&own) => {
                self.end(time_ms, group, EventKind::Acknowledged);
            }
            PopEvent::Popped(popped) => match popped.messages.iter().find(|message| message.0 == own) {
                // A delivery that was restored after a crash has no time.
                Some(_restored) if popped.popped_at_ms == 0 => *latest = Some((0, 0)),
                Some(&(_offset, deliveries)) => {
                    let visible_ms = popped.popped_at_ms.saturating_add(popped.invisible_ms.into());
                    let kind = match latest.replace((deliveries, visible_ms)) {
                        Some((before, _visible_ms)) if deliveries <= before => EventKind::InvisibleTimeChanged,
                        _ => EventKind::Delivered,
                    };
                    let event = Event {
                        visible_timestamp: Some(visible_ms),
                        ..Event::new(time_ms, kind)
                    };
                    self.events.push((group.to_owned(), event, false));
                }
                None if latest.is_none() && popped.next > own => self.end(time_ms, group, EventKind::Skipped),
                None => {}
            },
            PopEvent::Acked { .. } | PopEvent::Relocated { .. } => {}
        }
    }

    fn end(&mut self, time_ms: i64, group: &str, kind: EventKind) {
        if let Some((group, latest)) = self.cursor.open.remove_entry(group) {
            let is_late = latest.is_some_and(|(_deliveries, visible_ms)| time_ms >= visible_ms);
            self.events.push((group, Event::new(time_ms, kind), is_late));
        }
    }
}
