//! Reads the messages on a simulated disk without the broker's recovery, which is under test.

use crate::operator::ledger::{Id, MARKER, parse_header};
use runtime::sim::DiskImage;
use std::collections::BTreeSet;

/// The messages in the complete batches of all commitlogs, synced or not.
pub(super) fn messages(disk: &DiskImage) -> BTreeSet<Id> {
    surviving_messages(disk, disk)
}

/// The messages that can be recovered after a power cut. A log ends with the batch before its first lost byte.
pub(super) fn surviving_messages(before: &DiskImage, after: &DiskImage) -> BTreeSet<Id> {
    let (mut messages, mut ended_logs) = (BTreeSet::new(), BTreeSet::new());
    for (path, _length) in before.files() {
        let is_open_log = |log: &&std::path::Path| log.ends_with("commitlog") && !ended_logs.contains(*log);
        let Some(log) = path.parent().filter(is_open_log) else {
            continue;
        };
        let [written, kept] = [before, after].map(|disk| disk.file(&path).unwrap_or_default());
        let written = &written[..engine::complete_batches(&written).0];
        let equal = written.iter().zip(&kept).take_while(|(old, new)| old == new).count();
        if equal < written.len() {
            ended_logs.insert(log.to_owned());
        }
        let intact = &written[..engine::complete_batches(&written[..equal]).0];
        let starts = (0..intact.len()).filter(|start| intact[*start] == MARKER.as_bytes()[0]);
        messages.extend(starts.filter_map(|start| Some(parse_header(&intact[start..])?.0)));
    }
    messages
}
