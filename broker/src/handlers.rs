//! Request handlers, one module per family of requests.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod assignment;
pub(crate) mod clients;
pub(crate) mod cold_reads;
pub(crate) mod connections;
pub(crate) mod epochs;
pub(crate) mod group;
pub(crate) mod ha;
pub(crate) mod lite_info;
pub(crate) mod lock;
pub(crate) mod offset;
pub(crate) mod progress;
pub(crate) mod pull;
pub(crate) mod query;
pub(crate) mod relay;
pub(crate) mod reply;
pub(crate) mod reset;
pub(crate) mod send;
pub(crate) mod send_back;
pub(crate) mod static_topics;
pub(crate) mod timer;
pub(crate) mod topic;
pub(crate) mod transaction;

use crate::core::Core;
use metadata::error::Error;
use shard::control::Control;
use std::rc::Rc;

/// Returns the control tables. Fails on any core other than core 0.
fn control_of(core: &Core) -> Result<Rc<Control>, Error> {
    core.control()
        .cloned()
        .ok_or_else(|| Error::System("the control tables are only available on core 0".to_owned()))
}

/// The requested page of a table, as start index and entry count.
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
