//! The log records that keep a copy of the catalog on every replica.
//!
//! With the copy, a broker knows the bounds of its queues and what it may delete, even while the bucket is unreachable.
//! A payload is [`FORMAT`] followed by a [`Record`].

use crate::FORMAT;
use crate::catalog::{Catalog, Change, Head};
use metadata::meta::Meta;
use serde::{Deserialize, Serialize};

/// The size at which a record ends. It must fit into the smallest segment.
const RECORD_SIZE: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// A master has turned tiered storage on, and has not reached the bucket yet.
    Begun(Head),
    /// Some of the changes of this manifest. The last of them sets the head.
    Committed(u64, Vec<Change>),
    /// Empties the catalog. With a head, this begins a snapshot.
    Reset(Option<Head>),
    /// Entries of a snapshot.
    Entries(Vec<Change>),
}

/// A record that this version cannot decode.
#[derive(Debug, thiserror::Error)]
#[error("a record of tiered storage is malformed, or a newer version wrote it")]
pub struct InvalidRecord;

impl Record {
    #[must_use]
    pub fn to_meta(&self) -> Meta {
        Meta::Tiered(encode(self, vec![FORMAT]))
    }

    /// # Errors
    /// [`InvalidRecord`]
    pub fn decode(payload: &[u8]) -> Result<Record, InvalidRecord> {
        let encoded = payload.strip_prefix(&[FORMAT]).ok_or(InvalidRecord)?;
        postcard::from_bytes(encoded).map_err(|_error| InvalidRecord)
    }

    /// A new slave receives a snapshot and then older records. They are ignored, because a catalog that went back would
    /// lack messages that the local log lacks too.
    pub fn apply_to(self, catalog: &mut Catalog) {
        let applied = catalog.head().map(|head| head.manifest);
        match self {
            Record::Begun(head) if applied.is_none() => catalog.apply(Change::Head(head)),
            Record::Committed(manifest, _) if applied >= Some(manifest) => {}
            Record::Begun(_) => {}
            Record::Reset(head) => {
                *catalog = Catalog::default();
                head.into_iter().for_each(|head| catalog.apply(Change::Head(head)));
            }
            Record::Committed(_, changes) | Record::Entries(changes) => {
                changes.into_iter().for_each(|change| catalog.apply(change));
            }
        }
    }
}

/// Whether the metadata of a checkpoint shows that the shard uses tiered storage.
#[must_use]
pub fn has_catalog(records: &[engine::MetaRecord]) -> bool {
    records
        .iter()
        .any(|record| matches!(Meta::decode_known(record), Ok(Some(Meta::Tiered(_)))))
}

/// Takes the changes for one record; `None` at the end.
pub fn next_chunk(changes: &mut impl Iterator<Item = Change>) -> Option<Vec<Change>> {
    let (mut chunk, mut size) = (Vec::new(), 0);
    while size < RECORD_SIZE
        && let Some(change) = changes.next()
    {
        size += encode(&change, Vec::new()).len();
        chunk.push(change);
    }
    (!chunk.is_empty()).then_some(chunk)
}

/// Appends the encoding of `value` to `out`.
pub(crate) fn encode(value: &impl Serialize, out: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, out).expect("postcard encodes every type of this crate")
}
