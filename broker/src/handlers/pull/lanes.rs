//! Pulls of a lane or of its base, during which the lane was opened or closed.

use crate::core::Core;
use crate::handlers::pull::Accepted;
use engine::{ReadResult, ReadStatus};
use filter::Filter;

/// Makes the client pull again from the same offset, unless the rule of the read still applies.
#[inline(never)]
pub(super) fn discard_if_switched(core: &Core, accepted: &Accepted, result: &mut ReadResult) {
    let filter = accepted.read.filter.as_deref();
    let skips_for_lane = matches!(
        filter,
        Some(Filter::Divided {
            keeps_matching: false,
            ..
        })
    );
    let has_scanned = result.next > accepted.read.from && result.status != ReadStatus::OffsetTooSmall;
    if has_scanned && (delivery::lanes::has_switched(core, &accepted.group) || skips_for_lane && core.is_slave()) {
        runtime::mark!("lane switched during a pull");
        (result.status, result.next) = (ReadStatus::NoMatchedMessage, accepted.read.from);
        (result.records, result.count, result.size) = (Vec::new(), 0, 0);
    }
}
