//! A broker that was the slave of an Apache master becomes a master: a start with brokerRole=ASYNC_MASTER on its store.
//!
//! Messages came as they were stored, topics once a second. A topic that was made in the Apache master's last second has messages here and no
//! entry in the table, so nobody could read them: it is made again, with the queues that are there.

use crate::apache::{is_marked, losses};
use crate::replica::Replica;
use metadata::error::Error;
use metadata::meta::Meta;
use metadata::topics::{GroupTopic, Needed};
use runtime::file;
use shard::context::PerCore;
use shard::control::Control;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// Makes the store a master's own, if it was made from an Apache master's log until now. On core 0, before anybody is served; cut short, it
/// is done again by the next start.
///
/// # Errors
/// State of the Apache master would be lost, or the log or the file system has failed.
pub async fn take_over(replica: &Rc<Replica>, control: &Control) -> Result<(), String> {
    let root = replica.settings().config.store_path_root_dir.clone();
    let failed = |error: std::io::Error| format!("{}: {error}", root.display());
    if !is_marked(&root).await.map_err(failed)? {
        return Ok(());
    }
    losses::check_takeover(replica).await?;
    tracing::info!("this broker takes over from the Apache master that it was a slave of");
    make_unknown_topics(replica, control)
        .await
        .map_err(|error| error.to_string())?;
    unmark(&root).await.map_err(failed)
}

async fn unmark(root: &Path) -> std::io::Result<()> {
    file::remove(&root.join(super::COPIES_APACHE)).await?;
    file::sync_directory(root).await
}

async fn make_unknown_topics(replica: &Rc<Replica>, control: &Control) -> Result<(), Error> {
    let now_ms = runtime::wall_clock_ms();
    for (topic, queues) in topics_with_queues(replica).await {
        let made = control
            .topics
            .borrow_mut()
            .for_group(GroupTopic::new(&topic, queues), now_ms)?;
        if let Needed::Made(change) = made {
            tracing::warn!(
                topic,
                queues,
                "has messages, and the Apache master ended before it could be asked of it; made with the queues that are here"
            );
            control.record_and_wait(&Meta::Topic(change)).await?;
        }
    }
    Ok(())
}

/// Every topic that has queues, with one more than the highest of their numbers.
async fn topics_with_queues(replica: &Replica) -> BTreeMap<String, u32> {
    let of_cores = replica.call_all(|replica| async move {
        let mut found = Vec::new();
        for shard in replica.own_shards() {
            shard
                .engine
                .for_each_queue(|_slot, topic, queue_id, _bounds| found.push((topic.to_owned(), queue_id + 1)));
        }
        found
    });
    let mut topics = BTreeMap::<String, u32>::new();
    for (topic, queues) in of_cores.await.into_iter().flatten() {
        let most = topics.entry(topic).or_default();
        *most = (*most).max(queues);
    }
    topics
}
