//! A static topic whose logical queues move between the physical queues of the broker, and so between its shards.

use super::link::Link;
use super::machines::BROKER_NAME;
use super::site::{Site, Stop};
use super::topics::{QUEUES_MAX, STATIC};
use protocol::body::route::{LogicQueueItem, QueueMapping};
use protocol::body::topic::TopicConfig;
use protocol::static_topic::UNDECIDED;

/// Creates the topic, unless it exists.
pub(super) async fn create(link: &Link, master: &str) -> Result<(), client::Error> {
    if read(link, master).await?.is_some() {
        return Ok(());
    }
    // The ids differ, so that a request which is not translated reaches the wrong queue.
    let first_part = |queue| LogicQueueItem::new(0, BROKER_NAME, (queue + 1) % QUEUES_MAX, 0);
    let mapping = QueueMapping {
        bname: BROKER_NAME.to_owned(),
        hosted_queues: Some((0..QUEUES_MAX).map(|queue| (queue, vec![first_part(queue)])).collect()),
        topic: STATIC.name.to_owned(),
        total_queues: QUEUES_MAX,
        ..QueueMapping::default()
    };
    write(link, master, mapping).await
}

async fn read(link: &Link, master: &str) -> Result<Option<QueueMapping>, client::Error> {
    let topic = link.admin().static_topic(master, STATIC.name).await?;
    Ok(topic.and_then(|topic| topic.mapping_detail))
}

async fn write(link: &Link, master: &str, mut mapping: QueueMapping) -> Result<(), client::Error> {
    let config = TopicConfig {
        topic_name: STATIC.name.to_owned(),
        read_queue_nums: physical_queues(&mapping),
        write_queue_nums: physical_queues(&mapping),
        ..TopicConfig::default()
    };
    mapping.epoch += 1;
    link.admin().set_static_topic(master, &config, &mapping, false).await
}

fn physical_queues(mapping: &QueueMapping) -> i32 {
    let parts = mapping.queues().flat_map(|(_queue, parts)| parts);
    parts.map(|part| part.queue_id + 1).max().unwrap_or(0)
}

impl Site {
    /// Moves a queue in the two steps of `mqadmin remappingStaticTopic`, while clients use it.
    pub(super) fn move_queue(&mut self) -> Result<(), Stop> {
        if self.ledger.borrow().stream_of(STATIC).is_none() {
            return Ok(());
        }
        let queue = self.pick(&[0, 1, 2]).unwrap_or(0);
        self.note(queue.to_string());
        self.settle()?;
        self.change_parts(queue, |parts, unused| {
            if let Some(last) = parts.last().filter(|last| last.is_decided()) {
                parts.push(LogicQueueItem::new(last.generation + 1, BROKER_NAME, unused, UNDECIDED));
            }
        })?;
        self.wait(self.draw_ms(400));
        self.change_parts(queue, |parts, _unused| {
            if let [.., old, new] = &mut parts[..] {
                new.logic_offset = old.logic_offset + old.end_offset + 1;
            }
        })?;
        self.mark("static queue moved");
        Ok(())
    }

    /// `change` receives the parts of a logical queue, and the id of an unused physical queue. It may be repeated.
    fn change_parts(&mut self, queue: i32, change: fn(&mut Vec<LogicQueueItem>, i32)) -> Result<(), Stop> {
        let has_mapping = self.insist("move a queue", async move |link, master| {
            let Some(mut mapping) = read(&link, &master).await? else {
                return Ok(false);
            };
            let unused = physical_queues(&mapping);
            change(
                mapping.hosted_queues.get_or_insert_default().entry(queue).or_default(),
                unused,
            );
            write(&link, &master, mapping).await.map(|()| true)
        })?;
        has_mapping
            .then_some(())
            .ok_or_else(|| Stop::Failed("the static topic has lost its mapping".to_owned()))
    }
}
