//! `mqstore extract`: copies selected records to a file, consecutively and byte for byte, as in a pull response. It
//! also saves the readable messages of a corrupt store, or of one that has lost a commitlog disk.

use super::filter::Filter;
use super::open::Store;
use super::scan::{Item, LogScan};
use super::stats::{Progress, Share};
use super::verify::RunError;
use super::walk::CorruptRange;
use protocol::message::record::RecordView;
use protocol::model::ShardId;
use std::io::Write;
use std::path::PathBuf;

/// The messages that an extraction selects from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Region {
    /// Those that the broker's next start keeps.
    Log,
    /// Those that it truncates. An Apache log has no readable record after its end.
    TornTail,
}

/// The result of an extraction.
#[derive(Debug, Default)]
pub struct Extracted {
    pub written: Share,
    /// The commitlog directories that are missing.
    pub lost_paths: Vec<PathBuf>,
    /// The parts of the logs that are corrupt or missing.
    pub skipped: Vec<(ShardId, CorruptRange)>,
}

/// Writes the messages that match `filter` to `out`.
///
/// # Errors
/// [`RunError`]
pub fn extract(
    mut store: Store,
    shards: &[ShardId],
    region: Region,
    filter: &Filter,
    out: &mut dyn Write,
    progress: Progress<'_>,
) -> Result<Extracted, RunError> {
    let (mut written, mut skipped) = (Share::default(), Vec::new());
    let lost_paths = match &mut store {
        Store::RingMq(files) => files.skip_lost_paths()?,
        Store::Apache(_) => Vec::new(),
    };
    let mut write = |position, record: &RecordView<'_>| -> Result<(), RunError> {
        if filter.wants(record, position) {
            out.write_all(record.bytes)?;
            written.records += 1;
            written.bytes += record.bytes.len() as u64;
        }
        Ok(())
    };
    for &shard in shards {
        let mut scan = store.scan(shard)?;
        if region == Region::TornTail {
            if let LogScan::RingMq(walk) = &mut scan {
                walk.torn_messages(&mut write)?;
            }
            continue;
        }
        if !lost_paths.is_empty() && scan.position() > 0 {
            let reason = "these segments have expired or were on a missing path".to_owned();
            let (from, to) = (0, scan.position());
            skipped.push((shard, CorruptRange { from, to, reason }));
        }
        if let Some(positions) = &filter.positions {
            scan.skip_to_segment_of(positions.start);
        }
        let estimated_end = scan.estimated_end();
        let end = filter.positions.as_ref().map_or(u64::MAX, |positions| positions.end);
        while scan.position() < end {
            let ended = scan.next(&mut |position, item| {
                match item {
                    Item::Message(bytes) => {
                        if let Ok(record) = RecordView::decode(bytes) {
                            write(position, &record)?;
                        }
                    }
                    Item::Corrupt(range) => skipped.push((shard, range.clone())),
                    Item::Metadata(_) | Item::Seal(_) => {}
                }
                Ok(())
            })?;
            progress(shard, scan.position(), estimated_end);
            if let Some(end) = ended {
                end.note_skipped(shard);
                break;
            }
        }
    }
    Ok(Extracted {
        written,
        lost_paths,
        skipped,
    })
}
