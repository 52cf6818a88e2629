//! Compares the survey of the new store with that of the source.

use super::placement::home_of;
use super::queues::{Queue, Queues};
use super::survey::Survey;
use engine::MetaRecord;

/// Checks that the new store has exactly the kept queues of the source, the rebuilt queues and the given metadata, and
/// that the same numbers of timers and transactions are pending in both.
///
/// # Errors
/// Describes the first difference.
pub(super) fn compare(
    source: &Survey,
    rebuilt: &Queues,
    metadata: &[Vec<MetaRecord>],
    new: &Survey,
) -> Result<(), String> {
    let mut queues = 0;
    for (topic, queue_id, wanted) in source.kept_queues().chain(rebuilt.iter()) {
        let home = new.shard(home_of(topic, queue_id, new.shard_count()));
        let found = home.queues.get(topic, queue_id).copied().unwrap_or_default();
        let wanted = wanted.of_copy();
        if found != wanted {
            return Err(format!(
                "queue {queue_id} of topic {topic} has {found}, instead of {wanted}"
            ));
        }
        queues += u64::from(wanted != Queue::default());
    }
    let all = new.shards().flat_map(|shard| shard.queues.iter());
    let found_queues = all.filter(|(.., queue)| **queue != Queue::default()).count() as u64;
    let outside = |survey: &Survey| survey.shards().map(|shard| shard.outside_of_queues).sum::<u64>();
    let (wanted, found) = (source.summary(), new.summary());
    let counts = [
        ("queues", found_queues, queues),
        ("records outside of queues", outside(new), outside(source)),
        ("pending timers", found.timers, wanted.timers),
        ("open transactions", found.transactions, wanted.transactions),
        ("corrupt ranges", found.corrupt_ranges, 0),
        ("records outside their home shard", found.misplaced, 0),
    ];
    if let Some((what, found, wanted)) = counts.into_iter().find(|(_, found, wanted)| found != wanted) {
        return Err(format!("it has {found} {what}, instead of {wanted}"));
    }
    for ((id, shard), wanted) in new.shard_count().shards().zip(new.shards()).zip(metadata) {
        let found = shard.checkpoint.metadata.iter();
        if !found.filter(|record| engine::is_brokers_kind(record.kind)).eq(wanted) {
            return Err(format!("the checkpoint of shard {id} has other metadata"));
        }
    }
    Ok(())
}
