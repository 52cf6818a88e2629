//! Leaves one record for each offset of an LMQ.
//!
//! A message that came from Apache lists its LMQ offsets in `INNER_MULTI_QUEUE_OFFSET`, and each LMQ also has its own
//! copy. Apache's broker would index both. It detects a repeated offset only above 0, so it would serve the first
//! message twice and skip the second. The list is also stale if an LMQ was deleted or renumbered since.

use bytes::BytesMut;
use protocol::message::properties::{self, names};
use protocol::message::record::{RecordError, RecordView};

/// Returns the record without its LMQ offsets; `None` if it has none.
pub(crate) fn detached(record: &RecordView<'_>) -> Result<Option<BytesMut>, RecordError> {
    if record.property(names::INNER_MULTI_QUEUE_OFFSET).is_none() {
        return Ok(None);
    }
    let text = properties::without(&record.properties_text(), &[names::INNER_MULTI_QUEUE_OFFSET]);
    let mut detached = BytesMut::new();
    record.fields(&text).encode(&mut detached)?;
    Ok(Some(detached))
}
