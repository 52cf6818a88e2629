//! The consumer group of a run.
//!
//! A receive starts at the group's offsets, and an acknowledgement advances them. A run would therefore take messages
//! from an application's group even without a reset, so it accepts only groups that are named as the generator's.

use crate::error::Error;
use crate::load::plan::ReadFrom;
use client::{Admin, ResetTarget, RouteQueue};
use std::collections::BTreeSet;

const PREFIX: &str = "mqbench-";

pub(crate) fn check_name(group: &str) -> Result<(), Error> {
    if group.starts_with(PREFIX) {
        return Ok(());
    }
    Err(Error::Arguments(format!(
        "--grpc would reset the offsets of group {group} and consume its messages; use a --group that starts with {PREFIX}"
    )))
}

pub(super) async fn reset_offsets(
    admin: &Admin,
    group: &str,
    queues: &[(RouteQueue, String)],
    from: ReadFrom,
) -> Result<(), Error> {
    let topics: BTreeSet<_> = queues.iter().map(|(queue, master)| (&queue.topic, master)).collect();
    for (topic, master) in topics {
        let target = match from {
            ReadFrom::End => ResetTarget::End,
            ReadFrom::Begin | ReadFrom::Backlog => ResetTarget::Time(0),
        };
        admin.reset_offset(master, group, topic, target).await?;
    }
    Ok(())
}
