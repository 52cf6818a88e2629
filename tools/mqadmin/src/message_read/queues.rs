//! Selects the queues that a command reads. Each is read on its own broker, so a logical queue of a static topic is read
//! as its parts, oldest first.

use super::replicas::{self, Gap, Replica, Warning, no_such_queue};
use crate::context::Context;
use crate::error::Error;
use crate::static_topics::keep_newest;
use protocol::body::route::LogicQueueItem;
use protocol::response_code::ResponseCode;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The start of the broker name by which Java clients and Apache's mqadmin address logical queues.
const LOGICAL_PREFIX: &str = "__syslo__";

/// A queue of one broker.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) replica: Rc<Replica>,
    pub(crate) id: i32,
    /// Set if the user has named a logical queue, of which this is a part.
    part: Option<LogicQueueItem>,
}

impl Queue {
    /// Converts an offset from the user to one of this queue. It is negative if it precedes this part.
    pub(crate) fn own_offset(&self, offset: i64) -> i64 {
        match &self.part {
            Some(part) if part.is_decided() => part.to_physical(offset),
            Some(_moving) => -1,
            None => offset,
        }
    }

    /// The retained offsets, as the user numbers them. `None` for a part that has no logical offsets yet.
    pub(crate) fn user_offsets(&self) -> Option<Range<i64>> {
        let own = self.replica.queues.get(&self.id)?.clone();
        match &self.part {
            Some(part) => part
                .is_decided()
                .then(|| part.to_logical(own.start)..part.to_logical(own.end)),
            None => Some(own),
        }
    }
}

/// The queues of a topic, or those of one broker name. `routed` is the topic whose route locates them.
pub(super) async fn all(
    context: &Context,
    (topic, routed): (&str, &str),
    broker_name: Option<&str>,
) -> Result<Vec<Queue>, Error> {
    let targets = context.targets_of_topic(routed).await?;
    let targets = targets.named(broker_name.filter(|name| !is_logical(name)))?;
    let replicas = replicas::of_targets(context, &targets, topic).await?;
    let mut places = BTreeMap::new();
    if topic == routed {
        let logical = logical_queues(context, topic, &replicas).await?;
        let parts = logical.into_values().flatten();
        places.extend(parts.map(|part| (part.bname, part.queue_id)).zip(0_usize..));
    }
    let mut queues = Vec::new();
    for replica in &replicas {
        queues.extend(replica.queues.keys().map(|&id| Queue {
            replica: Rc::clone(replica),
            id,
            part: None,
        }));
    }
    queues.sort_by_cached_key(|queue| places.get(&(queue.replica.broker_name.clone(), queue.id)).copied());
    Ok(queues)
}

/// One queue of a broker, or the parts of one logical queue.
pub(crate) async fn named(context: &Context, topic: &str, broker_name: &str, id: i32) -> Result<Vec<Queue>, Error> {
    if !is_logical(broker_name) {
        let replica = replicas::named(context, topic, broker_name, id).await?;
        let part = None;
        return Ok(vec![Queue { replica, id, part }]);
    }
    let replicas = replicas::of_targets(context, &context.targets_of_topic(topic).await?, topic).await?;
    let parts = logical_queues(context, topic, &replicas).await?.remove(&id);
    let mut queues = Vec::new();
    for part in parts.ok_or_else(|| no_such_queue(topic))? {
        match replicas.iter().find(|replica| replica.broker_name == part.bname) {
            Some(replica) => queues.push(Queue {
                replica: Rc::clone(replica),
                id: part.queue_id,
                part: Some(part),
            }),
            None => {
                let detail = format!("it has part {} of logical queue {id}", part.generation);
                context.gaps.fail(Warning::of_absent(&part.bname, Gap::Failed, detail));
            }
        }
    }
    Ok(queues)
}

fn is_logical(broker_name: &str) -> bool {
    broker_name.trim().starts_with(LOGICAL_PREFIX)
}

/// The parts of each logical queue. Empty unless the topic is static.
async fn logical_queues(
    context: &Context,
    topic: &str,
    replicas: &[Rc<Replica>],
) -> Result<BTreeMap<i32, Vec<LogicQueueItem>>, Error> {
    let mut queues = BTreeMap::new();
    let mappings = match context.admin.topic_route(topic).await {
        // Only slaves have the topic.
        Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => None,
        route => route?.topic_queue_mapping_by_broker,
    };
    if mappings.is_some_and(|mappings| !mappings.is_empty()) {
        for replica in replicas {
            let found = context.admin.static_topic(&replica.address, topic).await?;
            if let Some(mapping) = found.and_then(|found| found.mapping_detail) {
                keep_newest(&mut queues, &mapping);
            }
        }
    }
    Ok(queues)
}
