//! Acknowledgement of several popped messages with a result for each, which code 200151 lacks: code 19480.
//!
//! The request body has one line per message: its lite topic, if any, a tab, and its receipt handle. The response body is
//! a JSON array of [`FailedAck`]. All other messages are acknowledged.

use crate::message::receipt::{BadReceiptHandle, ReceiptHandle};
use serde::{Deserialize, Serialize};

/// Maximum lines in a request.
pub const RECEIPTS_MAX: usize = 1024;

/// A message that was not acknowledged, with the response that a single acknowledgement would have had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAck {
    /// The line of the request, counted from 0.
    pub line: usize,
    pub code: i32,
    pub remark: String,
}

/// Appends a line to a request body. The lite topic and the handle must be valid.
pub fn push_line(body: &mut String, lite_topic: Option<&str>, handle: &str) {
    body.extend([lite_topic.unwrap_or_default(), "\t", handle, "\n"]);
}

/// Returns the lite topic and the receipt handle of a line.
///
/// # Errors
/// The handle is malformed.
pub fn read_line(line: &str) -> Result<(Option<&str>, ReceiptHandle), BadReceiptHandle> {
    let (lite_topic, handle) = line.split_once('\t').unwrap_or(("", line));
    Ok(((!lite_topic.is_empty()).then_some(lite_topic), handle.parse()?))
}
