//! Truncates a recovered log, as a slave does after it has diverged from its master.
//!
//! A crash seldom leaves an index that reaches beyond the log, but this truncation removes durable and indexed records,
//! so the next recovery must truncate the indexes too.

use crate::crash_states::interrupt_recovery;
use crate::examine::{Examined, examine, machine};
use crate::{scan, store};
use engine::inspect::{SEAL_SIZE, Seal};
use engine::{LogPosition, Position, StoreOptions, cut_log, prepare_store};
use protocol::model::ShardId;
use runtime::sim::DiskImage;
use std::time::Duration;

/// Truncates the log at a random batch and checks the store, also after a power cut during its recovery. Returns false
/// if the log is empty.
pub(crate) fn check(found: &Examined, options: &StoreOptions, random: &mut fastrand::Rng) -> Result<bool, String> {
    let disk = found.left.killed();
    let Some(batch) = random.choice(scan::batches(&disk, found.contents.min, found.contents.end)) else {
        return Ok(false);
    };
    let at = LogPosition {
        position: Position::new(batch.start),
        chain: seal_at(&disk, batch.seal).ok_or("a batch has no seal")?.previous,
    };
    // Closing the store writes all entries to its indexes.
    let disk = if random.bool() {
        store::close(disk, options)?
    } else {
        disk
    };
    let first = examine(truncate(disk, options, at)?, options, true, true)?;
    let kept = found
        .contents
        .messages
        .values()
        .filter(|message| message.position < at.position.get());
    let mut lost = kept.filter(|message| first.contents.messages.get(&message.number) != Some(message));
    if let Some(message) = lost.next() {
        return Err(format!("{message:?} is missing after a truncation at {}", at.position));
    }
    if first.contents.end != at.position.get() {
        return Err(format!(
            "the log ends at {}, not at {}",
            first.contents.end, at.position
        ));
    }
    if let Some((disk, how)) = interrupt_recovery(&first.moments, random) {
        let again = examine(disk, options, false, false).map_err(|error| format!("after {how}: {error}"))?;
        if again.contents != first.contents {
            return Err(format!("after {how}: {}", first.contents.difference(&again.contents)));
        }
    }
    Ok(true)
}

fn seal_at(disk: &DiskImage, position: u64) -> Option<Seal> {
    let (base, path) = scan::segments(disk).into_iter().rfind(|(base, _)| *base <= position)?;
    let at = usize::try_from(position - base).ok()?;
    Seal::decode(disk.file(&path)?.get(at..at + SEAL_SIZE)?)
}

fn truncate(disk: DiskImage, options: &StoreOptions, at: LogPosition) -> Result<DiskImage, String> {
    let (simulation, node) = machine(disk, 1);
    simulation.start(node, std::future::pending::<()>);
    let options = options.clone();
    let work = async move { cut_log(&prepare_store(&options).await?, ShardId::ZERO, at).await };
    let cut = simulation.block_on(node, work, Duration::from_secs(600));
    let cut = cut.map_err(|error| error.to_string())?;
    cut.map_err(|error| error.to_string())?;
    Ok(simulation.crash_point(node).cut(&[]))
}
