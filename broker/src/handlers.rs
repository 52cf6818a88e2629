//! What the broker does for each request, one file a family.

pub mod access;
pub mod admin;
pub mod assignment;
pub mod clients;
pub mod cold_reads;
pub mod connections;
pub mod epochs;
pub mod group;
pub mod ha;
pub mod lite_info;
pub mod lock;
pub mod offset;
pub mod progress;
pub mod pull;
pub mod query;
pub mod relay;
pub mod reply;
pub mod reset;
pub mod send;
pub mod send_back;
pub mod static_topics;
pub mod timer;
pub mod topic;
pub mod transaction;

use crate::core::Core;
use metadata::error::Error;
use shard::control::Control;
use std::rc::Rc;

/// The control tables; an error on any core but 0.
fn control_of(core: &Core) -> Result<Rc<Control>, Error> {
    core.control()
        .cloned()
        .ok_or_else(|| Error::System("the control tables are on core 0".to_owned()))
}

/// Which part of a table is asked for: from where, and how many.
fn page(core: &Core, from: Option<i32>, count: Option<i32>) -> (usize, usize) {
    let config = &core.settings().config;
    let Some(from) = from
        .and_then(|from| usize::try_from(from).ok())
        .filter(|_from| config.enable_split_metadata)
    else {
        return (0, usize::MAX);
    };
    let page_size = usize::try_from(config.split_metadata_size).unwrap_or(usize::MAX);
    let count = count
        .and_then(|count| usize::try_from(count).ok())
        .filter(|&count| count > 0);
    (from, count.unwrap_or(page_size).min(page_size))
}
