//! Plans the lists of queues that the name servers keep for ordered topics.
//!
//! The files decide the list of a topic with `order: true`. An operator's list for another topic only loses the queues
//! that no longer exist.

use super::UNCHANGED;
use crate::context::Context;
use crate::error::Error;
use crate::outcomes::Outcomes;
use crate::permitted::unless_denied;
use crate::queue_lists::ORDER_NAMESPACE;
use crate::state::{Cluster, Goal, Goals, Key, Kind, Object, Plan, Step, hosts};
use crate::targets::Broker;
use protocol::body::stats::KvTable;
use protocol::body::topic::TopicConfig;
use protocol::header::name_server::GetKvListByNamespaceRequest;
use protocol::queue_list::QueueList;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use std::collections::BTreeSet;

fn has_order(object: &Object) -> bool {
    matches!(object, Object::Topic(topic) if topic.order)
}

fn needs_list(goal: &Goal) -> bool {
    matches!(goal, Goal::Listed { object, .. } if has_order(object))
}

/// Whether a step of a name server adds no queue to its list.
pub(super) fn only_removes(step: &Step, goals: &Goals) -> bool {
    !goals.get(&Kind::Topic.key(&step.key.name)).is_some_and(needs_list)
}

/// Returns the judged steps of the name servers, and those that have responded. `plan` has the steps of the brokers.
pub(super) async fn plan(
    context: &Context,
    goals: &Goals,
    cluster: &Cluster,
    plan: &Plan,
    absent: &[&str],
) -> Result<(Plan, Outcomes<()>), Error> {
    let may_have_list = |object: &Object| matches!(object, Object::Topic(topic) if topic.is_ordered());
    let topics = goals
        .iter()
        .filter(|(key, goal)| needs_list(goal) || hosts(cluster, key).any(|(_host, old)| may_have_list(old)));
    let topics: Vec<_> = topics.collect();
    if topics.is_empty() {
        return Ok((Plan::default(), Outcomes::new(Vec::new())));
    }
    let changes_order = plan
        .steps()
        .any(|(_broker, step)| step.before.iter().chain(&step.after).any(has_order));
    // Most FIFO topics have no list, so a name server that is down fails only a run that changes one.
    let needs_all = topics.iter().any(|(_key, goal)| needs_list(goal))
        || plan
            .steps()
            .any(|(_broker, step)| step.before.iter().any(may_have_list));
    let read = async |server: &Broker| match unless_denied(read(context, server).await) {
        Err(_unavailable) if !needs_all => Ok(Some(KvTable::default())),
        table => table,
    };
    let (tables, servers) = context.name_servers().on_masters(read).await.split();
    let joining = plan
        .steps()
        .filter(|(_broker, step)| step.after.iter().any(has_order) && !step.before.iter().any(has_order));
    let joining: BTreeSet<_> = joining.map(|(broker, step)| (&step.key, &broker.name)).collect();
    let mut lists = Plan::default();
    for (server, table) in tables {
        let Some(KvTable { table }) = table else {
            if changes_order {
                let cause = format!(
                    "{UNCHANGED}: a topic with order: true changes, and {} denies access to its queue list",
                    server.name
                );
                return Err(Error::other(cause, "sign as a user with Get and Update on the cluster"));
            }
            continue;
        };
        let mut steps = Vec::new();
        for &(key, goal) in &topics {
            let before = table.get(&key.name);
            let after = match goal {
                Goal::Listed {
                    object: Object::Topic(topic),
                    ..
                } if topic.order => {
                    if before.is_none() && absent.iter().any(|name| goal.applies_to(name)) {
                        continue;
                    }
                    updated(before, members(cluster, (key, goal), &joining), topic)
                }
                Goal::Listed {
                    object: Object::Topic(topic),
                    ..
                } if !hosts(cluster, key).any(|(_host, old)| has_order(old)) => {
                    before.map(|list| shrunk(list, goal, topic))
                }
                // The topic is deleted, or loses `order`. Another cluster may have one of the same name.
                _ => before.and_then(|list| without(list, cluster)),
            };
            if after.as_ref() != before {
                let [before, after] = [before.cloned(), after].map(|value| {
                    let topic = key.name.clone();
                    value.map(|value| Object::OrderConf { topic, value })
                });
                steps.push(Step::new(Kind::OrderConf.key(&key.name), before, after));
            }
        }
        lists.0.push((server, steps));
    }
    lists.judge(context).await;
    Ok((lists, servers))
}

/// Each replica group that will have the topic, and whether it gets `order` now.
fn members<'a>(
    cluster: &'a Cluster,
    (key, goal): (&Key, &Goal),
    joining: &BTreeSet<(&Key, &String)>,
) -> Vec<(&'a str, bool)> {
    let masters = cluster
        .iter()
        .filter(|(broker, _state)| broker.id == 0 && goal.applies_to(&broker.name));
    let members = masters.filter_map(|(broker, state)| {
        let joins = joining.contains(&(key, &broker.name));
        (joins || state.objects.contains_key(key)).then_some((broker.name.as_str(), joins))
    });
    members.collect()
}

fn without(list: &str, cluster: &Cluster) -> Option<String> {
    let mut list = QueueList::parse(list);
    cluster.iter().for_each(|(broker, _state)| list.remove(&broker.name));
    list.text()
}

fn shrunk(text: &str, goal: &Goal, topic: &TopicConfig) -> String {
    let (before, mut after) = (QueueList::parse(text), QueueList::parse(text));
    for (name, count) in before.entries().flatten() {
        if goal.applies_to(name) && count > topic.write_queue_nums {
            after.set(name, topic.write_queue_nums);
        }
    }
    if after == before {
        text.to_owned()
    } else {
        after.to_string()
    }
}

async fn read(context: &Context, server: &Broker) -> Result<KvTable, client::Error> {
    let (request, namespace) = (RequestCode::GET_KVLIST_BY_NAMESPACE, ORDER_NAMESPACE.to_owned());
    let header = GetKvListByNamespaceRequest { namespace };
    match context.client.invoke_for_body(&server.address, request, &header).await {
        Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Ok(KvTable::default()),
        table => table,
    }
}

/// Keeps the order of an existing list, and its omissions: an operator removes a replica group before draining it.
fn updated(list: Option<&String>, members: Vec<(&str, bool)>, topic: &TopicConfig) -> Option<String> {
    let mut entries = QueueList::parse(list.map_or("", String::as_str));
    for (name, joins) in members {
        if joins || list.is_none() || entries.count_of(name).is_some() {
            entries.set(name, topic.write_queue_nums);
        }
    }
    entries.text()
}
