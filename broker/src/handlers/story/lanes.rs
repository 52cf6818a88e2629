//! Adds what the read histories of a lane and its base cannot show: the rule of an open lane, and returned messages.

use super::Group;
use super::lookup::{self, Found, Origin};
use super::verdict;
use crate::core::Core;
use metadata::error::Error;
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

/// `owners` are the lanes [`of_message`].
pub(super) async fn correct(
    core: &Core,
    owners: &[Arc<Lane>],
    (origin, found): (&Origin, &Found),
    groups: &mut [Group],
) -> Result<(), Error> {
    for Group { name, original, .. } in groups {
        let is_waiting = original.verdict == Verdict::Waiting && original.note != Some(Note::Rewound);
        if is_waiting
            && owners
                .iter()
                .any(|lane| *lane.base == **name && lane.state == State::Open)
        {
            (original.verdict, original.note) = (Verdict::InLane, None);
        }
        let Some(lane) = core.tables.borrow().lane(name) else {
            continue;
        };
        if is_waiting && !owners.contains(&lane) {
            (original.verdict, original.note) = (Verdict::FilteredOut, None);
        }
        if !original.is_passed || original.note == Some(Note::StartedLater) {
            continue;
        }
        // The base retries what its lane fails, and those copies look like its own.
        let copies = lookup::copies(core, origin, &[&lane.base]).await.remove(0);
        let of_base = vec![(lane.base.to_string(), found.stored.clone())];
        let base = verdict::of_all(core, of_base, Some(&found.record)).await?.remove(0);
        let is_lanes =
            base.verdict != Verdict::Consumed && (owners.contains(&lane) || original.verdict == Verdict::Consumed);
        if is_lanes && !copies.stored.is_empty() {
            (original.verdict, original.note) = (Verdict::Returned, None);
        } else if original.verdict == Verdict::Consumed && (copies.is_partial || !copies.stored.is_empty()) {
            (original.verdict, original.note) = (Verdict::Unknown, Some(Note::RetriesUnchecked));
        }
    }
    Ok(())
}
