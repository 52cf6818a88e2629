//! Makes the name servers' list of a topic with `order=true` follow an edit of that topic.

use crate::context::Context;
use crate::error::Error;
use crate::name_server::put_kv;
use crate::state::{Edit, Object, Plan};
use protocol::queue_list::QueueList;
use std::collections::BTreeMap;

/// The KV config namespace that stores each ordered topic's per-broker queue counts.
pub(crate) const ORDER_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// Stores the queue counts of the plan's one topic, and returns the entries of the plan's masters.
///
/// What the edit names decides, not what has changed, so that a repeat completes an interrupted command. With
/// `is_whole`, the plan has every master of the cluster, and `order=true` replaces the list, as in Apache's command.
pub(crate) async fn publish(
    context: &Context,
    plan: &Plan,
    edit: &Edit,
    is_whole: bool,
) -> Result<Option<String>, Error> {
    let sets_order = edit.names("order");
    let ordered = plan.steps().filter_map(|(master, step)| {
        let Some(Object::Topic(topic)) = &step.after else {
            return None;
        };
        let joins = sets_order || !matches!(&step.before, Some(Object::Topic(old)) if old.order);
        (topic.order && (joins || edit.names("writeQueueNums"))).then_some((&master.address, topic, joins))
    });
    let ordered: Vec<_> = ordered.collect();
    let Some(topic_name) = ordered.first().map(|(_address, topic, _joins)| &topic.topic_name) else {
        return Ok(None);
    };
    let before = match sets_order && is_whole {
        true => None,
        false => context.admin.kv(ORDER_NAMESPACE, topic_name).await?,
    };
    let mut list = QueueList::parse(before.as_deref().unwrap_or_default());
    let (info, mut counts) = (context.admin.cluster_info().await?, BTreeMap::new());
    for (address, topic, joins) in &ordered {
        let mut brokers = info.broker_addr_table.values();
        let broker = brokers.find(|data| data.broker_addrs.values().any(|found| found == *address));
        let name = broker.map(|data| data.broker_name.as_str()).ok_or_else(|| {
            Error::other(
                format!("failed to set orderConf: no broker is registered at {address}"),
                "use the address shown by `mqadmin clusterList`",
            )
        })?;
        // An operator removes a replica group from the list before draining it.
        if *joins || before.is_none() || list.count_of(name).is_some() {
            counts.insert(name, topic.write_queue_nums);
        }
    }
    counts.iter().for_each(|(name, count)| list.set(name, *count));
    put_kv(context, ORDER_NAMESPACE, topic_name, &list.to_string()).await?;
    Ok(QueueList::from_iter(counts).text())
}
