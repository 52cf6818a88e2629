//! Finds tiered messages by key and by log position.

use crate::fetcher::Fetcher;
use bytes::Bytes;
use engine::Position;
use protocol::message::record::RecordView;
use runtime::sync::join_all;
use std::rc::Rc;
use std::sync::Arc;
use tiered::Error;
use tiered::catalog::{Object, hull};
use tiered::messages::{Lookup, Message};

/// The objects of a shard that one query by key inspects. Each takes a request.
const OBJECTS_MAX: usize = 1024;
const OBJECTS_AT_ONCE: usize = 32;

/// The result of a query by key.
#[derive(Debug, Default)]
pub struct Found {
    /// Newest first.
    pub records: Vec<Bytes>,
    /// The time range has too many objects, so only its two ends were searched.
    pub is_partial: bool,
}

pub(crate) async fn by_position(fetcher: &Rc<Fetcher>, position: Position) -> Result<Option<Bytes>, Error> {
    let objects = fetcher.state.catalog.borrow().tiered_objects(&(position..position + 1));
    let mut failure = None;
    for object in objects {
        let is_wanted = |message: &Message, _view: &RecordView<'_>| message.point.position == position;
        match matches_in(fetcher, &object, Lookup::position(position), (1, &is_wanted)).await {
            Ok(found) if found.is_empty() => {}
            Ok(mut found) => return Ok(found.pop().map(|message| message.record)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}

pub(crate) async fn by_key(
    fetcher: &Rc<Fetcher>,
    (topic, key): (&Arc<str>, &str),
    (begin_ms, end_ms): (i64, i64),
    max: usize,
) -> Result<Found, Error> {
    fetcher.state.check_catalog()?;
    let log_start = fetcher.state.log_start();
    let mut objects = {
        let catalog = fetcher.state.catalog.borrow();
        let positions = catalog
            .queues_of(topic)
            .fold(None, |all, (_name, queue)| hull(all, Some(queue.positions())));
        let positions = positions.map(|positions| positions.start..positions.end.min(log_start));
        positions
            .filter(|positions| !positions.is_empty())
            .map_or_else(Vec::new, |positions| catalog.tiered_objects(&positions))
    };
    objects.retain(|object| object.newest_ms >= begin_ms && object.oldest_ms <= end_ms);
    // A search by unique key begins at the time that the key contains, so the oldest objects matter too.
    let is_partial = objects.len() > OBJECTS_MAX;
    if is_partial {
        objects.drain(OBJECTS_MAX / 2..objects.len() - OBJECTS_MAX / 2);
    }
    let is_wanted = |message: &Message, view: &RecordView<'_>| {
        message.point.position < log_start
            && (begin_ms..=end_ms).contains(&view.store_timestamp)
            && view.topic == &**topic
            && engine::inspect::keys(view).any(|own| own == key)
    };
    let mut messages: Vec<Message> = Vec::new();
    for objects in objects.rchunks(OBJECTS_AT_ONCE) {
        let searches = objects
            .iter()
            .map(|object| matches_in(fetcher, object, Lookup::key(topic, key), (max, &is_wanted)));
        for found in join_all(searches).await {
            match found {
                Ok(found) => messages.extend(found),
                // It has been reported. A local query skips corrupt messages too.
                Err(Error::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if messages.len() >= max {
            break;
        }
    }
    keep_newest(&mut messages, max);
    let records = messages.into_iter().map(|message| message.record).collect();
    Ok(Found { records, is_partial })
}

/// The newest `max` messages of an object that match and have neither expired nor been deleted.
async fn matches_in(
    fetcher: &Rc<Fetcher>,
    object: &Arc<Object>,
    lookup: Lookup,
    (max, is_wanted): (usize, &impl Fn(&Message, &RecordView<'_>) -> bool),
) -> Result<Vec<Message>, Error> {
    let is_live = |message: &Message, view: &RecordView<'_>| {
        let queue = fetcher.state.live_queue(&(view.topic.into(), view.queue_id.get()));
        queue.is_some_and(|queue| queue.positions().contains(&message.point.position))
    };
    let mut found = Vec::new();
    for extent in fetcher.candidates(object, lookup).await? {
        let (block, _access) = fetcher.block(object, extent).await?;
        let matches = |message: &Message| {
            RecordView::decode(&message.record).is_ok_and(|view| is_wanted(message, &view) && is_live(message, &view))
        };
        let mut in_block: Vec<Message> = block.messages().filter(matches).collect();
        keep_newest(&mut in_block, max);
        // A slice would keep its whole block in memory.
        let copy = |message: Message| Message {
            record: Bytes::copy_from_slice(&message.record),
            ..message
        };
        found.extend(in_block.into_iter().map(copy));
        keep_newest(&mut found, max);
        runtime::yield_now().await;
    }
    Ok(found)
}

fn keep_newest(messages: &mut Vec<Message>, max: usize) {
    messages.sort_by_key(|message| std::cmp::Reverse(message.point.position));
    messages.truncate(max);
}
