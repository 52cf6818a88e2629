//! Converts the records of an Apache commitlog to the records that the new store holds.

use super::{Error, view_of};
use bytes::Bytes;
use protocol::message::commitlog::without_property_crc;
use protocol::message::record::RecordError;
use protocol::model::{QueueId, home_shard};

/// Converts a source record into the records to append: the record itself, or the messages of an inner batch, and one
/// copy per LMQ. Each is paired with its home shard.
pub(super) fn supported(position: u64, record: Bytes, shards: usize) -> Result<Vec<(usize, Bytes)>, Error> {
    let view = view_of(position, &record)?;
    let unfit = |error: RecordError| Error::Record {
        position,
        cause: error.to_string(),
    };
    let mut records = Vec::with_capacity(1);
    let home = home_index(view.topic, view.queue_id, shards);
    let copies = migration::lmq_copies(&view).map_err(unfit)?;
    if let Some(messages) = migration::inner_messages(&view) {
        records.extend(messages.into_iter().map(|message| (home, message)));
    } else {
        let stripped = without_property_crc(&view).map_err(unfit)?;
        records.push((home, stripped.unwrap_or(record)));
    }
    for copy in copies {
        let home = home_index(view_of(position, &copy)?.topic, QueueId::ZERO, shards);
        records.push((home, copy));
    }
    Ok(records)
}

pub(super) fn home_index(topic: &str, queue_id: QueueId, shards: usize) -> usize {
    let count = u8::try_from(shards).ok().and_then(protocol::model::ShardCount::new);
    count.map_or(0, |count| home_shard(topic, queue_id, count).index())
}
