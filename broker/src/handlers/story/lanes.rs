//! Decides whether a message belongs to a lane or to its base, and corrects the standings of both.

use super::Group;
use super::lookup::{self, Origin};
use super::verdict::Standing;
use crate::core::Core;
use metadata::lanes::{Lane, State};
use metadata::story::{Note, Verdict};
use protocol::message::record::RecordView;
use std::sync::Arc;

/// The lanes that may have received a message. A closed one remembers only its latest opening.
pub(super) fn of_message(core: &Core, record: &RecordView<'_>, topic: &str) -> Vec<Arc<Lane>> {
    let tables = core.tables.borrow();
    let may_own = |lane: &&Arc<Lane>| {
        lane.topics.contains(topic)
            && lane
                .closed_ms
                .is_none_or(|closed_ms| record.store_timestamp < closed_ms)
            && lane.rule.wants(record)
    };
    tables.lanes().filter(may_own).cloned().collect()
}

/// A message from before the opening went to the lane only if the base had not consumed it by then.
pub(super) async fn correct(
    core: &Core,
    lanes: &[Arc<Lane>],
    (origin, store_ms): (&Origin, i64),
    groups: &mut [Group],
) {
    for lane in lanes {
        let is_awaited = |group: &Group| *lane.name == group.name && !group.original.is_passed;
        let is_certain = lane.opened_ms.is_some_and(|opened_ms| opened_ms <= store_ms) || groups.iter().any(is_awaited);
        let copies = lookup::copies(core, origin, &[&lane.base]).await;
        let has_returned = copies.iter().any(|copies| !copies.stored.is_empty());
        for group in groups.iter_mut().filter(|group| group.is_wanted != Some(false)) {
            let (is_lane, standing) = (*lane.name == group.name, &mut group.original);
            if !is_lane && *lane.base != group.name {
                continue;
            }
            let has_passed = standing.is_passed && !standing.is_popped;
            let is_skipped = lane.state == State::Open && standing.verdict == Verdict::Waiting;
            match (is_lane, has_passed) {
                (_, true) if !is_certain => *standing = Standing::of(Verdict::Consumed, Some(Note::LaneOrBase)),
                (true, true) if has_returned => *standing = Standing::of(Verdict::Returned, None),
                (false, _) if has_passed || is_skipped => *standing = Standing::of(Verdict::InLane, None),
                _ => {}
            }
        }
    }
}
