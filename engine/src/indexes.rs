//! The indexes of a shard.

pub(crate) mod readable;
