//! Request handlers, one module per family of requests.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod assignment;
pub(crate) mod backlog;
pub(crate) mod bucket_takeover;
pub(crate) mod clients;
pub(crate) mod cold_reads;
pub(crate) mod connections;
pub(crate) mod counterpart;
pub(crate) mod delete_lists;
pub(crate) mod drain;
pub(crate) mod epochs;
pub(crate) mod expiry;
pub(crate) mod group;
pub(crate) mod ha;
pub(crate) mod handover;
pub(crate) mod lag_scope;
pub(crate) mod lane;
pub(crate) mod limits;
mod listeners;
pub(crate) mod listing;
pub(crate) mod lite_info;
pub(crate) mod lock;
mod members;
pub(crate) mod memory;
pub(crate) mod new_groups;
pub(crate) mod offset;
pub(crate) mod permitted;
pub(crate) mod progress;
pub(crate) mod pull;
pub(crate) mod query;
mod queue_stats;
pub(crate) mod quotas;
pub(crate) mod rate_history;
pub(crate) mod redelivery;
pub(crate) mod relay;
pub(crate) mod reply;
pub(crate) mod requesters;
pub(crate) mod reset;
pub(crate) mod send;
pub(crate) mod send_back;
pub(crate) mod static_topics;
pub(crate) mod story;
pub(crate) mod suspension;
pub(crate) mod tiered;
pub(crate) mod timer;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod unblock;

use crate::core::Core;
use metadata::clients::{Channel, Client};
use metadata::error::Error;
use protocol::body::heartbeat::MessageModel;
use protocol::body::topic::TopicConfig;
use protocol::model::names;
use shard::control::Control;
use shard::requests::Request;
use std::rc::Rc;
use std::sync::Arc;

/// Describes the sender of a request for a table of clients.
fn client_of(request: &Request, client_id: Arc<str>) -> Client<Channel> {
    Client {
        channel: Channel {
            core: request.origin.core,
            connection: request.origin.connection,
        },
        client_id,
        principal: request.principal.without_waiver(),
        address: request.origin.peer,
        language: request.frame.language(),
        version: request.frame.version(),
    }
}

/// Returns the control tables. Fails on any core other than core 0.
fn control_of(core: &Core) -> Result<Rc<Control>, Error> {
    core.control()
        .cloned()
        .ok_or_else(|| Error::System("the control tables are only available on core 0".to_owned()))
}

/// The configuration of a topic. An LMQ has none stored, and gets that of a topic with one queue.
fn topic_or_lmq(core: &Core, control: &Control, topic: &str) -> Result<Arc<TopicConfig>, Error> {
    let stored = control.topics.borrow().get(topic).cloned();
    let is_lmq = || topic.starts_with(names::LMQ_PREFIX) && core.tables.borrow().topic(topic).is_some();
    let of_lmq = || TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: 1,
        write_queue_nums: 1,
        ..TopicConfig::default()
    };
    let config = stored.or_else(|| is_lmq().then(|| Arc::new(of_lmq())));
    config.ok_or_else(|| Error::TopicNotExist(topic.to_owned()))
}

/// The requested page of a table, as start index and entry count. `None` if the request does not page by index.
fn page(core: &Core, from: Option<i32>, count: Option<i32>) -> Option<(usize, usize)> {
    let from = usize::try_from(from?).ok()?;
    core.settings()
        .config
        .enable_split_metadata
        .then(|| (from, page_size(core, count)))
}

/// The number of entries in a page: as requested, but at most `splitMetadataSize`.
fn page_size(core: &Core, count: Option<i32>) -> usize {
    let max = usize::try_from(core.settings().config.split_metadata_size).unwrap_or(usize::MAX);
    let count = count
        .and_then(|count| usize::try_from(count).ok())
        .filter(|&count| count > 0);
    count.unwrap_or(max).min(max)
}

/// Whether a group broadcasts to gRPC clients, which then have offsets of their own.
fn has_members(core: &Core, group: &str) -> bool {
    core.tables.borrow().group(group).is_some_and(|group| group.has_members)
}

/// Whether a group's own offsets say nothing about the progress of its clients.
fn is_broadcasting(core: &Core, control: &Control, group: &str) -> bool {
    has_members(core, group)
        || control.consumer_groups.borrow().message_model(group) == Some(MessageModel::Broadcasting)
}
