//! Topic lists: all topics (206), those of a cluster (224) and unit topics (311 to 313).
//!
//! A list is collected in time slices and encoded on the blocking pool, so it does not delay route lookups.

use crate::dispatch::Response;
use crate::error::Refusal;
use crate::name_server::NameServer;
use crate::route_table::{TopicFilter, UnitFlags};
use protocol::body::to_java_json;
use protocol::body::topic::TopicList;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::name_server::{GetTopicsByClusterRequest, ListTopicsRequest, ListTopicsResponse};
use protocol::response_code::ResponseCode;
use runtime::TimeSlice;

/// The size at which a list is rejected: the frame limit of 16 MiB, less some room for the header.
const LIST_BYTES_MAX: usize = (16 << 20) - 1024;
/// The quotes and the comma around a name.
const NAME_OVERHEAD_BYTES: usize = 3;

pub(crate) async fn all(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    list(server, request, "enableAllTopicList", TopicFilter::All).await
}

pub(crate) async fn of_cluster(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    let header = GetTopicsByClusterRequest::decode(request.ext())?;
    list(server, request, "enableTopicList", TopicFilter::Cluster(header.cluster)).await
}

pub(crate) async fn unit(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    with_flags(server, request, UnitFlags::UNIT, UnitFlags::NONE).await
}

pub(crate) async fn unit_sub(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    with_flags(server, request, UnitFlags::UNIT_SUB, UnitFlags::NONE).await
}

pub(crate) async fn unit_sub_ununit(server: &NameServer, request: &Frame) -> Result<Response, Refusal> {
    with_flags(server, request, UnitFlags::UNIT_SUB, UnitFlags::UNIT).await
}

async fn with_flags(
    server: &NameServer,
    request: &Frame,
    set: UnitFlags,
    unset: UnitFlags,
) -> Result<Response, Refusal> {
    list(server, request, "enableTopicList", TopicFilter::Flags { set, unset }).await
}

/// Returns one page of a list, or all of it. `key` is the setting that enables the request.
async fn list(server: &NameServer, request: &Frame, key: &str, filter: TopicFilter) -> Result<Response, Refusal> {
    if !server.settings().bool(key) {
        return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, "disable"));
    }
    let header = ListTopicsRequest::decode(request.ext())?;
    let page_size = header.max_topic_num.and_then(|size| usize::try_from(size).ok());
    let mut page = Page {
        size: page_size.filter(|size| *size > 0).unwrap_or(usize::MAX),
        after: header.topics_after.unwrap_or_default(),
        ..Page::default()
    };
    // The semaphore is never closed, so acquiring it cannot fail.
    let _permit = server.listing.acquire().await;
    let mut slice = TimeSlice::start();
    while !page.fill(server, &filter, &mut slice)? {
        slice.next().await;
    }
    let encode = move || {
        to_java_json(&TopicList {
            topic_list: page.topics.into_iter().collect(),
            broker_addr: None,
        })
    };
    let has_more = page.has_more.then_some(true);
    Ok(Response::header(ListTopicsResponse { has_more }).with_body(runtime::task::blocking(encode).await))
}

#[derive(Default)]
struct Page {
    size: usize,
    /// The name after which the scan continues.
    after: String,
    topics: Vec<String>,
    bytes: usize,
    has_more: bool,
}

impl Page {
    /// Adds topics for one time slice. Returns whether the page is finished.
    fn fill(&mut self, server: &NameServer, filter: &TopicFilter, slice: &mut TimeSlice) -> Result<bool, Refusal> {
        let routes = server.routes.borrow();
        for (topic, is_selected) in routes.scan_topics(filter, &self.after) {
            if is_selected {
                if self.topics.len() == self.size {
                    self.has_more = true;
                    return Ok(true);
                }
                self.bytes += topic.len() + NAME_OVERHEAD_BYTES;
                if self.bytes > LIST_BYTES_MAX {
                    let remark = format!(
                        "the list of more than {} topics exceeds the maximum frame size of 16 MiB; fix: use RingMQ's \
                         mqadmin, or request pages with maxTopicNum and topicsAfter",
                        self.topics.len()
                    );
                    return Err(Refusal::rule(ResponseCode::SYSTEM_ERROR, remark));
                }
                self.topics.push(topic.to_owned());
            }
            if slice.is_over() {
                topic.clone_into(&mut self.after);
                return Ok(false);
            }
        }
        Ok(true)
    }
}
