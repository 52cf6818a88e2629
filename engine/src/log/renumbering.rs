//! Converts batches for a store of another format.
//!
//! Formats differ only in how a record encodes its physical offset, so that field and the batch CRC are rewritten. The
//! seal's own CRC is preserved. Both logs therefore have the same chain of seals and can be compared, and converting a
//! batch back restores the original.

use crate::log::batch_scan::records_in;
use crate::log::control_record::{RecordKind, Seal, kind_and_size, own_offset, set_batch_crc, set_own_offset};
use crate::options::StoreIdentity;
use bytes::{Bytes, BytesMut};
use protocol::model::OffsetForm;

/// Converts physical offsets from one store's format to another's.
#[derive(Clone, Copy, Debug)]
pub struct Renumbering {
    from: OffsetForm,
    to: OffsetForm,
}

impl Renumbering {
    /// The conversion from a store to its replica; `None` if both use the same physical offsets.
    #[must_use]
    pub fn between(store: StoreIdentity, format_of_copy: u32) -> Option<Renumbering> {
        let copy = StoreIdentity {
            format: format_of_copy,
            ..store
        };
        let (from, to) = (store.offset_form(), copy.offset_form());
        (from != to && store.shards > 1).then_some(Renumbering { from, to })
    }

    /// Converts batches. Data from the first corrupt batch on is left unchanged, so that the receiver detects the
    /// corruption.
    #[must_use]
    pub fn apply(&self, batches: &Bytes) -> Bytes {
        let mut out = BytesMut::from(&batches[..]);
        let mut rest = &mut out[..];
        while let Some((seal, length)) = verified_batch(rest) {
            let Some((batch, after)) = rest.split_at_mut_checked(length + seal.trailer_size()) else {
                break;
            };
            let (records, seal) = batch.split_at_mut(length);
            self.renumber(records);
            set_batch_crc(seal, crc32fast::hash(records));
            rest = after;
        }
        out.freeze()
    }

    fn renumber(&self, mut records: &mut [u8]) {
        while let Some((kind, size)) = kind_and_size(records) {
            let Some((record, after)) = records.split_at_mut_checked(size) else {
                return;
            };
            if let Some(old) = own_offset(kind, record) {
                set_own_offset(
                    kind,
                    record,
                    self.to.offset(self.from.shard(old), self.from.position(old)),
                );
            }
            records = after;
        }
    }
}

/// The seal of the first batch in `bytes` and the batch's size without the seal; `None` if it fails verification.
fn verified_batch(bytes: &[u8]) -> Option<(Seal, usize)> {
    let (_, length, seal) = records_in(bytes).find(|(kind, ..)| *kind == RecordKind::Seal)?;
    let seal = Seal::decode(seal)?;
    (crc32fast::hash(bytes.get(..length)?) == seal.batch_crc).then_some((seal, length))
}
