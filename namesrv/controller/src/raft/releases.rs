//! Recognizes controllers that are too old to be peers.
//!
//! Releases before 0.3.0 lack [`FIELD`], and would derive another state from the same log. Later ones speak the
//! protocol of 0.5.0.

use protocol::frame::Frame;
use protocol::response_code::ResponseCode;
use remoting::TooOld;

/// A header field of all Raft requests and responses, except for status requests. Without it, the elections of 0.5.0
/// shrink the SyncStateSet.
pub(crate) const FIELD: &str = "keepsSyncStateSets";

pub(crate) fn check_response(address: &str, response: &Frame) -> Result<(), TooOld> {
    let is_supported = match response.response_code() {
        ResponseCode::SUCCESS => response.ext().get(FIELD).is_some(),
        // These are the responses to an unknown request.
        ResponseCode::REQUEST_CODE_NOT_SUPPORTED | ResponseCode::CONTROLLER_NOT_LEADER => false,
        _ => true,
    };
    is_supported.ok_or_else(|| TooOld::controller(address))
}
