//! Keeps the queues of a group without a master in the route of an ordered topic, in the form that each client reads.
//!
//! | Client | Form |
//! |---|---|
//! | Java and C++ | `orderTopicConf`. They then ignore write permissions, so it is present only while queues are missing |
//! | Go | Writable queues with a master's address. Release 2.1.2 does not decode `orderTopicConf` |
//! | RingMQ's proxy | The header `absentGroups`, because its layout also has the read-only groups |

use crate::kv_config::wiped_groups;
use crate::name_server::NameServer;
use crate::route_table::layouts::Site;
use crate::route_table::{MASTER_ID, is_in_zone};
use protocol::body::route::{AbsentGroup, BrokerData, QueueData, TopicRouteData};
use protocol::message::sys_flag::perm;
use protocol::queue_list::QueueList;
use runtime::Instant;
use std::collections::BTreeMap;

/// Go producers skip a group without a master's address. This one has no port, so their sends fail at once. The last
/// known address could belong to another broker by now, or block the client until a timeout.
const NO_ADDRESS: &str = "replica-group-has-no-master";

/// The groups of an ordered topic that producers would not find in its route.
pub(super) struct MissingQueues(Vec<Missing>);

struct Missing {
    group: AbsentGroup,
    was_writable: bool,
    /// Whether the route has the group, for example because a slave is registered.
    is_listed: bool,
}

impl MissingQueues {
    /// `route` must still have the groups of all zones.
    pub(super) fn of(server: &NameServer, topic: &str, route: &TopicRouteData, zone: Option<&str>) -> MissingQueues {
        let (routes, kv) = (server.routes.borrow(), server.kv.borrow());
        let is_near = |site: &Site| zone.is_none_or(|zone| is_in_zone(site.zone.as_deref(), zone));
        let missing = routes.layouts.of(topic).filter(|(name, layout, _queues)| {
            route.topic_queue_mapping_by_broker.is_none()
                && !listed(route, name).is_some_and(|queues| accepts_sends(route, queues))
                && is_near(&layout.site)
                && server.expected_brokers.expects(name)
        });
        let missing = missing.map(|(name, layout, queues)| Missing {
            group: AbsentGroup {
                broker_name: name.to_owned(),
                cluster: layout.site.cluster.clone(),
                write_queue_nums: queues.count,
                absent_seconds: layout.absence(Instant::now()).as_secs(),
            },
            was_writable: queues.writable && !wiped_groups::contains(&kv, name),
            is_listed: listed(route, name).is_some(),
        });
        MissingQueues(missing.collect())
    }

    fn writable(&self) -> impl Iterator<Item = &AbsentGroup> {
        self.0.iter().filter(|one| one.was_writable).map(|one| &one.group)
    }

    /// The queues that producers would have if no master were absent, in the order in which they sort them.
    pub(super) fn order_conf(&self, route: &TopicRouteData) -> Option<String> {
        self.writable().next()?;
        let present = route.queue_datas.iter().filter(|queues| accepts_sends(route, queues));
        let present = present.map(|queues| (queues.broker_name.as_str(), queues.write_queue_nums));
        let missing = self
            .writable()
            .map(|group| (group.broker_name.as_str(), group.write_queue_nums));
        let counts: BTreeMap<&str, i32> = present.chain(missing).collect();
        // Clients would fail to parse such a name, and could then send to no broker.
        if counts.keys().any(|name| name.contains([':', ';'])) {
            return None;
        }
        QueueList::from_iter(counts).text()
    }

    /// Presents the groups as writable. A slave takes the master's place, so that consumers still read from it.
    pub(super) fn show_as_writable(&self, route: &mut TopicRouteData) {
        for group in self.writable() {
            let name = &group.broker_name;
            let place = route.queue_datas.partition_point(|queues| queues.broker_name < *name);
            if listed(route, name).is_none() {
                let queues = QueueData {
                    broker_name: name.clone(),
                    ..QueueData::default()
                };
                route.queue_datas.insert(place, queues);
                route.broker_datas.push(BrokerData {
                    broker_name: name.clone(),
                    cluster: group.cluster.clone(),
                    ..BrokerData::default()
                });
            }
            route.queue_datas[place].perm |= perm::WRITE;
            route.queue_datas[place].write_queue_nums = group.write_queue_nums;
            for data in route.broker_datas.iter_mut().filter(|data| data.broker_name == *name) {
                let first = data.broker_addrs.values().next().map_or(NO_ADDRESS, String::as_str);
                data.broker_addrs.insert(MASTER_ID, first.to_owned());
            }
        }
    }

    pub(super) fn unlisted(&self) -> Vec<&AbsentGroup> {
        self.0
            .iter()
            .filter(|one| !one.is_listed)
            .map(|one| &one.group)
            .collect()
    }
}

fn listed<'r>(route: &'r TopicRouteData, broker_name: &str) -> Option<&'r QueueData> {
    route
        .queue_datas
        .iter()
        .find(|queues| queues.broker_name == broker_name)
}

/// The condition under which clients use the queues for sends.
fn accepts_sends(route: &TopicRouteData, queues: &QueueData) -> bool {
    let has_master =
        |data: &BrokerData| data.broker_name == queues.broker_name && data.broker_addrs.contains_key(&MASTER_ID);
    queues.perm & perm::WRITE != 0 && route.broker_datas.iter().any(has_master)
}
