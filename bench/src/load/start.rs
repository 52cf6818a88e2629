//! Keeps a reader from returning to the messages that its queue had before the run.

use client::{PullResult, PullStatus};

/// The offset for the next pull of a reader that began at `start`. After a possible loss, a broker redirects a new
/// connection to older messages, unless it repeats its offset.
pub(crate) fn next_offset(result: &PullResult, start: i64) -> i64 {
    match result.status {
        PullStatus::OffsetIllegal if start <= result.max_offset => result.next_begin_offset.max(start),
        _ => result.next_begin_offset,
    }
}
