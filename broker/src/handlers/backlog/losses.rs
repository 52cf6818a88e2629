//! Gathers from all cores the messages that groups lost unread.

use crate::core::Core;
use metadata::backlog::Loss;
use protocol::lite_topic;
use runtime::TimeSlice;
use shard::context::PerCore;
use shard::core_shard::unread_losses::reported;
use stats::shared_name;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// The losses of a closed lane stay, because its base did not get those messages either.
fn is_reported(shard: &shard::core_shard::CoreShard, topic: &str, group: &str) -> bool {
    !shard.is_deleted_group(topic, group) || shard.context.tables.borrow().lane(group).is_some()
}

/// The losses of all groups, by group and topic.
pub(crate) async fn all(core: &Rc<Core>) -> BTreeMap<(String, String), Loss> {
    let of_cores = core.call_all(|core| async move {
        let (mut sums, mut slice) = (BTreeMap::new(), TimeSlice::start());
        for shard in core.own_shards() {
            for record in shard.loss_records() {
                if let Some(loss) = reported(record.loss)
                    && is_reported(shard, &record.topic, &record.consumer_group)
                {
                    let group = shared_name(&record.consumer_group).to_owned();
                    sums.entry((group, reported_name(&record.topic)))
                        .or_insert(Loss::NONE)
                        .merge(loss);
                }
                slice.step().await;
            }
        }
        sums
    });
    sum(of_cores.await.into_iter().flatten())
}

/// The losses of one group, by topic.
pub(super) async fn of_group(core: &Rc<Core>, group: Arc<str>) -> BTreeMap<String, Loss> {
    let of_cores = core.call_all(move |core| {
        let of_shards = core.own_shards().flat_map(|shard| {
            let losses = shard.unread_losses.borrow();
            sum(losses
                .of_group(&group)
                .filter(|(topic, _loss)| is_reported(shard, topic, &group))
                .map(|(topic, loss)| (reported_name(topic), loss)))
        });
        std::future::ready(sum(of_shards))
    });
    sum(of_cores.await.into_iter().flatten())
}

/// There can be millions of LMQs, so they are summed by their parent topic.
fn reported_name(topic: &str) -> String {
    lite_topic::of_light_queue(topic)
        .map_or(shared_name(topic), |(parent, _name)| parent)
        .to_owned()
}

fn sum<K: Ord>(losses: impl Iterator<Item = (K, Loss)>) -> BTreeMap<K, Loss> {
    let mut sums = BTreeMap::new();
    for (key, loss) in losses {
        sums.entry(key).or_insert(Loss::NONE).merge(loss);
    }
    sums
}
