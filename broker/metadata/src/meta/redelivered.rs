//! The encoding of [`Redelivered`].

use super::codec::{MetaError, Reader, Writer};
use crate::redelivery::{Claim, Redelivered};

impl Redelivered {
    pub(super) fn write(&self, writer: &mut Writer<'_>) {
        writer.text(&self.topic);
        writer.i32(self.queue_id.to_wire());
        writer.i64(self.sequence);
        writer.i64(self.last_stored_ms);
        writer.count(self.offsets.range_count());
        for range in self.offsets.ranges() {
            writer.i64(range.start);
            writer.i64(range.end);
        }
        writer.count(self.claims.len());
        for claim in &self.claims {
            writer.i64(claim.queue_offset);
            writer.i64(claim.since_ms);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Redelivered, MetaError> {
        let mut record = Redelivered::new(&reader.text("topic")?, reader.queue_id()?);
        record.sequence = reader.i64("sequence")?;
        record.last_stored_ms = reader.i64("time")?;
        for _range in 0..reader.count("ranges", 16)? {
            record.offsets.add(reader.i64("start")?, reader.i64("end")?);
        }
        for _claim in 0..reader.count("claims", 16)? {
            record.claims.push(Claim {
                queue_offset: reader.i64("queue offset")?,
                since_ms: reader.i64("time")?,
            });
        }
        Ok(record)
    }
}
