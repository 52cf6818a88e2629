//! Retention: which segments are deleted, and when.

pub(crate) mod watermarks;
