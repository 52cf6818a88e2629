//! Static topics on this broker: which logical queues it has parts of, and the rules by which an operator changes that.
//!
//! The rules are those of RocketMQ's `TopicQueueMappingManager`, so that its tools can move queues here. Other than there, a part that was
//! moved away gets its end: what is stored behind that goes on to the queue's new broker ([`delivery::moved_queues`]).

use protocol::body::route::{LogicQueueItem, QueueMapping};
use protocol::static_topic::check_parts;
use std::collections::BTreeMap;

/// A static topic as requests need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticTopic {
    /// The queues that this broker has parts of.
    pub mapping: QueueMapping,
    /// This broker's own queues.
    own: BTreeMap<u32, OwnQueue>,
}

/// A queue of this broker that is a part of a logical one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnQueue {
    /// The logical queue.
    pub logical_queue: i32,
    /// The logical queue's messages come here.
    pub leads: bool,
    /// Where it ends, once it has been moved: nobody reads what lies behind.
    pub end: Option<i64>,
}

impl From<&QueueMapping> for StaticTopic {
    fn from(mapping: &QueueMapping) -> StaticTopic {
        let mut own = BTreeMap::new();
        for (logical_queue, parts) in mapping.queues() {
            for (place, part) in parts
                .iter()
                .enumerate()
                .filter(|(_place, part)| part.bname == mapping.bname)
            {
                let queue = OwnQueue {
                    logical_queue,
                    leads: place + 1 == parts.len(),
                    end: Some(part.end_offset).filter(|&end| end >= 0),
                };
                own.extend(u32::try_from(part.queue_id).ok().map(|queue_id| (queue_id, queue)));
            }
        }
        StaticTopic {
            mapping: mapping.clone(),
            own,
        }
    }
}

impl StaticTopic {
    /// What a queue of this broker is a part of.
    #[must_use]
    pub fn own(&self, queue_id: u32) -> Option<OwnQueue> {
        self.own.get(&queue_id).copied()
    }

    /// Every queue of this broker that is a part of a logical one.
    pub fn own_queues(&self) -> impl Iterator<Item = (u32, OwnQueue)> {
        self.own.iter().map(|(&queue_id, &queue)| (queue_id, queue))
    }
}

/// What counts when an operator sends a new mapping for a topic that has one, perhaps.
///
/// # Errors
/// What is wrong with it, for people: it is of another broker, older than what is here, or gives other places to messages that are stored.
pub fn merged(
    broker_name: &str,
    before: Option<&QueueMapping>,
    new: QueueMapping,
    force: bool,
) -> Result<QueueMapping, String> {
    if new.bname != broker_name {
        return Err(format!(
            "the mapping is that of broker {:?}, and this is {broker_name}",
            new.bname
        ));
    }
    for (queue, parts) in new.queues() {
        check_parts(parts).map_err(|problem| format!("queue {queue}: {problem}"))?;
    }
    let Some(before) = before else { return Ok(new) };
    if !force && new.epoch < before.epoch {
        return Err(format!(
            "the mapping has epoch {}, and the one that is here is newer: {}",
            new.epoch, before.epoch
        ));
    }
    if !force && new.scope() != before.scope() {
        return Err(format!("the scope is {}, and was {}", new.scope(), before.scope()));
    }
    let mut merged = new;
    let hosted = merged.hosted_queues.get_or_insert_default();
    for (queue, old) in before.queues() {
        match hosted.get_mut(&queue) {
            Some(new) => merge_parts(old, new, force).map_err(|problem| format!("queue {queue}: {problem}"))?,
            None if !force && merged.epoch == before.epoch => {
                return Err(format!("queue {queue} is missing, and the epoch is the same"));
            }
            None => drop(hosted.insert(queue, old.to_vec())),
        }
    }
    Ok(merged)
}

/// What has been decided of a part stays so.
fn merge_parts(old: &[LogicQueueItem], new: &mut [LogicQueueItem], force: bool) -> Result<(), String> {
    for part in new {
        let Some(was) = old.iter().find(|was| was.generation == part.generation) else {
            continue;
        };
        let same = was.bname == part.bname
            && was.queue_id == part.queue_id
            && was.start_offset == part.start_offset
            && (!was.is_decided() || was.logic_offset == part.logic_offset);
        if !same && !force {
            return Err(format!(
                "part {} is queue {} of {} from {} on, and cannot become queue {} of {} from {} on",
                part.generation,
                was.queue_id,
                was.bname,
                was.logic_offset,
                part.queue_id,
                part.bname,
                part.logic_offset
            ));
        }
        if same && part.end_offset < 0 {
            part.end_offset = was.end_offset;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::static_topic::UNDECIDED;

    fn mapping(epoch: i64, parts: &[(i32, &str, i32, i64)]) -> QueueMapping {
        let parts = parts
            .iter()
            .map(|&(generation, broker, queue_id, offset)| LogicQueueItem::new(generation, broker, queue_id, offset));
        QueueMapping {
            bname: "a".to_owned(),
            epoch,
            hosted_queues: Some([(0, parts.collect())].into()),
            topic: "T".to_owned(),
            total_queues: 1,
            ..QueueMapping::default()
        }
    }

    #[test]
    fn a_queue_that_was_moved_away_no_longer_leads() {
        let topic = StaticTopic::from(&mapping(1, &[(0, "a", 5, 0), (1, "b", 0, UNDECIDED)]));
        let own = topic.own(5).expect("it is a part of queue 0");
        assert_eq!((own.logical_queue, own.leads, own.end), (0, false, None));
        assert_eq!(topic.own(0), None, "that is b's");
    }

    #[test]
    fn stored_messages_keep_their_places() {
        let before = mapping(5, &[(0, "a", 5, 0)]);
        let merge = |new, force| merged("a", Some(&before), new, force);
        let moved = mapping(6, &[(0, "a", 5, 0), (1, "b", 0, UNDECIDED)]);
        assert_eq!(merge(moved.clone(), false), Ok(moved));
        for (wrong, says) in [
            (mapping(4, &[(0, "a", 5, 0)]), "newer: 5"),
            (mapping(6, &[(0, "a", 6, 0)]), "cannot become queue 6"),
            (mapping(6, &[(0, "a", 5, 10)]), "from 10 on"),
            (mapping(6, &[]), "no parts"),
        ] {
            let problem = merge(wrong, false).unwrap_err();
            assert!(problem.contains(says), "{problem}");
        }
        assert!(merged("b", None, mapping(1, &[(0, "a", 5, 0)]), true).is_err());
        assert!(merge(mapping(4, &[(0, "a", 6, 0)]), true).is_ok(), "by force");
    }

    #[test]
    fn the_end_of_a_part_is_not_forgotten() {
        let mut before = mapping(6, &[(0, "a", 5, 0), (1, "b", 0, 101)]);
        before.hosted_queues.as_mut().unwrap().get_mut(&0).unwrap()[0].end_offset = 100;
        let after = merged(
            "a",
            Some(&before),
            mapping(6, &[(0, "a", 5, 0), (1, "b", 0, 101)]),
            false,
        );
        assert_eq!(after, Ok(before));
    }
}
