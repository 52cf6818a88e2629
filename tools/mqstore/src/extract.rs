//! `mqstore extract`: copies selected records to a file, consecutively and byte for byte, as in a pull response. It
//! also saves the readable messages of a corrupt store.

use super::filter::Filter;
use super::open::Store;
use super::scan::Item;
use super::stats::{Progress, Share};
use super::verify::RunError;
use protocol::message::record::RecordView;
use protocol::model::ShardId;
use std::io::Write;

/// Writes the messages that match `filter` to `out`. Returns their count and size, and whether no corruption was found.
///
/// # Errors
/// [`RunError`]
pub fn extract(
    store: &Store,
    shards: &[ShardId],
    filter: &Filter,
    out: &mut dyn Write,
    progress: Progress<'_>,
) -> Result<(Share, bool), RunError> {
    let (mut written, mut intact) = (Share::default(), true);
    for &shard in shards {
        let mut scan = store.scan(shard)?;
        if let Some(positions) = &filter.positions {
            scan.skip_to_segment_of(positions.start);
        }
        let estimated_end = scan.estimated_end();
        let end = filter.positions.as_ref().map_or(u64::MAX, |positions| positions.end);
        while scan.position() < end {
            let ended = scan.next(&mut |position, item| {
                match item {
                    Item::Message(bytes) => {
                        let record = RecordView::decode(bytes);
                        if record.is_ok_and(|record| filter.wants(&record, position)) {
                            out.write_all(bytes)?;
                            written.records += 1;
                            written.bytes += bytes.len() as u64;
                        }
                    }
                    Item::Corrupt(_) => intact = false,
                    Item::Metadata(_) | Item::Seal(_) => {}
                }
                Ok(())
            })?;
            progress(shard, scan.position(), estimated_end);
            if ended.is_some() {
                break;
            }
        }
    }
    Ok((written, intact))
}
