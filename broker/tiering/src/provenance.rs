//! What a master records about its log before it contacts the bucket.
//!
//! It is in the log, so it survives restarts and reaches slaves and backups. It ends with the next manifest that the log
//! records. The payload is an empty [`Record::Entries`] followed by the fields, which 0.2.0 ignores.

use bytes::{Buf as _, BufMut as _};
use engine::Position;
use metadata::meta::Meta;
use tiered::record::Record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Provenance {
    /// The last manifest in the log.
    pub(crate) manifest: u64,
    /// After this position, the log was written by masters that have never uploaded it.
    pub(crate) inherited_end: Position,
    /// One of them ran on a copy of a store's files.
    pub(crate) is_copy: bool,
}

impl Provenance {
    pub(crate) fn to_meta(self) -> Meta {
        let mut payload = empty_record();
        payload.put_u64(self.manifest);
        payload.put_u64(self.inherited_end.get());
        payload.put_u8(self.is_copy.into());
        Meta::Tiered(payload)
    }

    /// `None` for any other record of tiered storage.
    pub(crate) fn decode(payload: &[u8]) -> Option<Provenance> {
        let mut fields = payload.strip_prefix(&empty_record()[..])?;
        Some(Provenance {
            manifest: fields.try_get_u64().ok()?,
            inherited_end: Position::new(fields.try_get_u64().ok()?),
            is_copy: fields.try_get_u8().ok()? != 0,
        })
    }
}

fn empty_record() -> Vec<u8> {
    let Meta::Tiered(payload) = Record::Entries(Vec::new()).to_meta() else {
        unreachable!("tiered storage has one kind of record");
    };
    payload
}
