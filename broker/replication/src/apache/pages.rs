//! Reads an Apache master's topics or subscription groups page by page, because a whole table may exceed the frame
//! limit. A master before 5.3.4, or with enableSplitMetadata=false, returns the whole table as the first page.
//!
//! Pages are addressed by index, and the master returns the first page instead if the table's version has changed.
//! Starting over might never finish on a busy master, so the reader only steps back by the number of changes. It
//! therefore returns every entry that existed throughout, and some entries twice.

use crate::apache::{Error, request};
use crate::master_lookup::Peer;
use protocol::body::group::SubscriptionGroupWrapper;
use protocol::body::topic::{DataVersion, TopicConfigAndMappingSerializeWrapper};
use protocol::body::{lenient, to_java_json};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Apache's default splitMetadataSize.
const PAGE_SIZE: i64 = 2_000;
/// An index after the end of any table, which the master can still add [`PAGE_SIZE`] to.
const AFTER_THE_END: i64 = 1 << 30;

/// The versions of a table and of its queue mappings.
pub(super) type Versions = [DataVersion; 2];

/// The body of a page.
pub(super) trait Table: Serialize + DeserializeOwned + Send + 'static {
    const CODE: RequestCode;
    /// The names of the header fields for the first index, the page size and the size of the table.
    const FIELDS: [&'static str; 3];

    fn versions(&self) -> Versions;

    fn entries(&self) -> usize;

    /// Moves up to `count` entries to a table of their own. Returns `None` if this one is empty.
    fn split_off(&mut self, count: usize) -> Option<Self>;
}

/// The state of one pass over a table.
#[derive(Debug)]
pub(super) struct Pages<'a> {
    master: &'a Peer,
    /// The index of the next page, or `None` after the last one.
    next: Option<i64>,
    latest: Option<Versions>,
    /// The versions at the start of the pass.
    pub(super) versions: Option<Versions>,
}

impl<'a> Pages<'a> {
    /// Starts a pass. It returns no page if the table still has the versions `known`.
    pub(super) fn new(master: &'a Peer, known: Option<Versions>) -> Pages<'a> {
        Pages {
            master,
            next: Some(if known.is_some() { AFTER_THE_END } else { 0 }),
            latest: known,
            versions: known,
        }
    }

    pub(super) async fn next<T: Table>(&mut self) -> Result<Option<T>, Error> {
        while let Some(index) = self.next {
            let (page, total) = self.fetch::<T>(index).await?;
            let versions = page.versions();
            let previous = self.latest.replace(versions);
            if index == AFTER_THE_END && previous == Some(versions) {
                // Freeing a whole table takes too long for a core.
                runtime::task::blocking(move || drop(page)).await;
                break;
            }
            let entries = i64::try_from(page.entries()).unwrap_or(AFTER_THE_END);
            let changed_from = previous.filter(|previous| index > 0 && previous[0] != versions[0]);
            let next = match changed_from {
                // This is the first page, or an empty one if only the mappings have changed.
                _ if index == AFTER_THE_END => entries,
                None => index + entries,
                Some([previous, _mappings]) => {
                    let changes = versions[0].counter.saturating_sub(previous.counter);
                    let rewound = if changes > 0 { index - changes } else { 0 };
                    rewound.min(total - 1).max(entries)
                }
            };
            if index == 0 || index == AFTER_THE_END {
                self.versions = Some(versions);
            }
            self.next = (next < total && (entries > 0 || index == AFTER_THE_END)).then_some(next);
            if entries > 0 {
                return Ok(Some(page));
            }
        }
        self.next = None;
        Ok(None)
    }

    /// Returns a page and the size of the table, which is 0 if the master does not report it.
    async fn fetch<T: Table>(&self, index: i64) -> Result<(T, i64), Error> {
        let [index_field, size_field, total_field] = T::FIELDS;
        let fill = |out: &mut HeaderWriter<'_>| {
            out.put_i64(index_field, index);
            out.put_i64(size_field, PAGE_SIZE);
            if let Some([version, _mappings]) = &self.latest {
                out.put("dataVersion", &String::from_utf8_lossy(&to_java_json(version)));
            }
        };
        let response = request(self.master, T::CODE, fill).await?;
        let total = response
            .ext()
            .get(total_field)
            .and_then(|total| total.to_cow().parse().ok());
        let page = runtime::task::blocking(move || lenient::from_slice(response.body())).await;
        let page = page.map_err(|source| Error::InvalidBody {
            master: self.master.address.clone(),
            code: T::CODE,
            source,
        })?;
        Ok((page, total.unwrap_or(0).clamp(0, AFTER_THE_END)))
    }
}

impl Table for TopicConfigAndMappingSerializeWrapper {
    const CODE: RequestCode = RequestCode::GET_ALL_TOPIC_CONFIG;
    const FIELDS: [&'static str; 3] = ["topicSeq", "maxTopicNum", "totalTopicNum"];

    fn versions(&self) -> Versions {
        [self.data_version, self.mapping_data_version]
    }

    fn entries(&self) -> usize {
        self.topic_config_table.len()
    }

    fn split_off(&mut self, count: usize) -> Option<Self> {
        let mut part = Self {
            data_version: self.data_version,
            ..Self::default()
        };
        for (name, config) in std::iter::from_fn(|| self.topic_config_table.pop_first()).take(count) {
            part.topic_queue_mapping_info_map
                .extend(self.topic_queue_mapping_info_map.remove_entry(&name));
            part.topic_queue_mapping_detail_map
                .extend(self.topic_queue_mapping_detail_map.remove_entry(&name));
            part.topic_config_table.insert(name, config);
        }
        (part.entries() > 0).then_some(part)
    }
}

impl Table for SubscriptionGroupWrapper {
    const CODE: RequestCode = RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
    const FIELDS: [&'static str; 3] = ["groupSeq", "maxGroupNum", "totalGroupNum"];

    fn versions(&self) -> Versions {
        [self.data_version, DataVersion::default()]
    }

    fn entries(&self) -> usize {
        self.subscription_group_table.len()
    }

    fn split_off(&mut self, count: usize) -> Option<Self> {
        let groups = std::iter::from_fn(|| self.subscription_group_table.pop_first());
        let forbidden = std::iter::from_fn(|| self.forbidden_table.pop_first());
        let part = Self {
            data_version: self.data_version,
            subscription_group_table: groups.take(count).collect(),
            forbidden_table: forbidden.take(count).collect(),
        };
        (part.entries() > 0 || !part.forbidden_table.is_empty()).then_some(part)
    }
}
