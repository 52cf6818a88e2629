//! The code paths that a run of many seeds must cover.

/// Coverage marks (`runtime::mark!`) that must be hit.
pub const MARKS: [&str; 18] = [
    "write waits: the disk is behind",
    "torn tail cut",
    "damage found in the log",
    "shard fenced",
    "append refused: no segment is ready",
    "append refused: disk full",
    "checkpoint taken",
    "snapshot slice read",
    "segment deleted",
    "read that waits for the disk",
    "group of consume queue runs read",
    "pull held",
    "consumer offsets saved",
    "loss point set",
    "stale position redirected",
    "stale commit ignored",
    "queue offsets skipped after a possible loss",
    "broker removed from the routes",
];
