//! Responses whose size grows with a table. They are gathered in slices, encoded off the serving core, and must fit
//! into one frame.
//!
//! RocketMQ pages by index, and restarts when the table changes. RingMQ also pages by name, which never restarts: the
//! request field [`AFTER_NAME`] is empty for the first page, and otherwise the previous response's [`LAST_NAME`].

use metadata::error::Error;
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::json::to_java_json;
use protocol::body::topic::TopicConfig;
use protocol::frame::FRAME_LENGTH_MAX;
use runtime::TimeSlice;
use serde::Serialize;
use shard::control::Control;
use shard::requests::Request;
use std::sync::Arc;

pub(super) const AFTER_NAME: &str = "afterName";
/// The last name in a page. Absent from the last page.
pub(super) const LAST_NAME: &str = "lastName";
/// The number of entries copied from a table at once.
const CHUNK: usize = 64;
/// Room for the header of the response.
const HEADER_SIZE_MAX: usize = 1024;

/// The name after which the requested page starts, if the request pages by name.
pub(super) fn after_name(request: &Request) -> Option<String> {
    request
        .frame
        .ext()
        .get(AFTER_NAME)
        .map(|name| name.into_cow().into_owned())
}

/// One page of a table that is visited in order.
pub(super) struct Page<T> {
    pub(super) entries: Vec<Arc<T>>,
    size: usize,
    has_more: bool,
}

impl<T> Page<T> {
    pub(super) fn new(size: usize) -> Page<T> {
        Page {
            entries: Vec::new(),
            size,
            has_more: false,
        }
    }

    /// Adds the next entry. Returns false if it belongs to the next page.
    pub(super) fn add(&mut self, entry: &Arc<T>) -> bool {
        self.has_more = self.entries.len() == self.size;
        if !self.has_more {
            self.entries.push(Arc::clone(entry));
        }
        !self.has_more
    }

    /// The entry after which the next page starts, unless this is the last page.
    pub(super) fn continues_after(&self) -> Option<&T> {
        self.entries.last().filter(|_last| self.has_more).map(Arc::as_ref)
    }
}

/// Visits the topics after a name, in order, until `visit` returns false.
pub(crate) async fn each_topic(control: &Control, after: &str, mut visit: impl FnMut(&Arc<TopicConfig>) -> bool) {
    let mut last = Arc::new(TopicConfig {
        topic_name: after.to_owned(),
        ..TopicConfig::default()
    });
    let mut slice = TimeSlice::start();
    loop {
        let mut chunk = control.topics.borrow().page_after(Some(&last), CHUNK);
        match chunk.iter().all(&mut visit).then(|| chunk.pop()).flatten() {
            Some(topic) => last = topic,
            None => return,
        }
        slice.step().await;
    }
}

/// Visits the subscription groups after a name, in order, until `visit` returns false.
pub(super) async fn each_group(
    control: &Control,
    after: &str,
    mut visit: impl FnMut(&Arc<SubscriptionGroupConfig>) -> bool,
) {
    let (mut last, mut slice) = (after.to_owned(), TimeSlice::start());
    loop {
        let chunk = control.subscription_groups.borrow().page_after(Some(&last), CHUNK);
        match chunk.last().filter(|_last| chunk.iter().all(&mut visit)) {
            Some(group) => last.clone_from(&group.group_name),
            None => return,
        }
        slice.step().await;
    }
}

/// Builds and encodes a response body on the blocking pool. `what` names the listed objects, and `fix` describes how
/// to request fewer.
///
/// # Errors
/// The body does not fit into a frame.
pub(super) async fn encode<T: Serialize>(
    what: &str,
    fix: &str,
    build: impl FnOnce() -> T + Send + 'static,
) -> Result<Vec<u8>, Error> {
    let body = runtime::task::blocking(move || to_java_json(&build())).await;
    if body.len() + HEADER_SIZE_MAX > FRAME_LENGTH_MAX as usize {
        return Err(too_large(what, fix));
    }
    Ok(body)
}

pub(super) fn too_large(what: &str, fix: &str) -> Error {
    Error::System(format!(
        "the list of {what} exceeds the maximum response size of {FRAME_LENGTH_MAX} bytes; fix: {fix}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::sim::{Options, Simulation};
    use std::time::Duration;

    #[test]
    fn a_list_that_exceeds_a_frame_gets_an_error_with_the_fix() {
        let world = Simulation::new(1, Options::default());
        let node = world.node("broker", "10.0.0.1".parse().unwrap());
        world.start(node, std::future::pending::<()>);
        let encoded = |len: usize| {
            let body = encode("topics", "request pages", move || "x".repeat(len));
            world.block_on(node, body, Duration::from_secs(60)).unwrap()
        };
        assert_eq!(encoded(1).unwrap(), b"\"x\"");
        // With its quotation marks, the body is one byte too long.
        let Err(Error::System(text)) = encoded(FRAME_LENGTH_MAX as usize - HEADER_SIZE_MAX - 1) else {
            panic!("the list was not rejected");
        };
        assert!(
            text.starts_with("the list of topics exceeds") && text.ends_with("fix: request pages"),
            "{text}"
        );
    }
}
