//! The state of a delayed or half message whose queue has no copy of it.

use super::lookup::has_key_index;
use crate::core::Core;
use auth::Permit;
use bytes::Bytes;
use metadata::error::Error;
use metadata::story::State;
use protocol::message::properties::names;
use protocol::message::record::RecordView;
use protocol::model::names as topics;
use shard::checked_engine::WAITING_TOPICS;
use shard::context::PerCore;
use shard::core_shard::CoreShard;
use shard::message::{decode, recall};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const ANY_TIME: (i64, i64) = (0, i64::MAX);
/// How long a request waits for the commit of a copy that may just have been appended.
const COMMIT_WAIT: Duration = Duration::from_millis(500);
const COMMIT_POLL: Duration = Duration::from_millis(2);

/// The newest records with a key that wait for the permit's topic or have waited for it, at most `max` per shard and kind.
pub(super) async fn records(
    core: &Core,
    permit: &Permit<Arc<str>>,
    key: &str,
    max: usize,
) -> Result<Vec<Bytes>, Error> {
    let (permit, key) = (permit.clone(), Arc::<str>::from(key));
    let of_cores = core.call_all(move |core: Rc<Core>| {
        let (permit, key, mut records) = (permit.clone(), Arc::clone(&key), Vec::new());
        async move {
            for shard in core.own_shards().filter(|_shard| has_key_index(&core)) {
                for waiting in WAITING_TOPICS {
                    let mut select =
                        |view: &RecordView<'_>| ControlFlow::Continue(!shard.engine.is_hidden(view.physical_offset));
                    let found = shard
                        .engine
                        .query_waiting((&permit, waiting), &key, ANY_TIME, max, &mut select);
                    records.extend(found.await?.0);
                }
            }
            Ok::<_, Error>(records)
        }
    });
    Ok(of_cores.await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

pub(super) async fn state(
    core: &Core,
    permit: &Permit<Arc<str>>,
    record: &RecordView<'_>,
    is_pending: bool,
) -> Result<State, Error> {
    let id = record.property(names::UNIQ_KEY).unwrap_or_default();
    Ok(match record.topic {
        // Only a master knows which transactions have ended.
        topics::TRANS_HALF_TOPIC if core.is_slave() => State::Unknown,
        topics::TRANS_HALF_TOPIC if is_pending => State::Uncommitted,
        topics::TRANS_HALF_TOPIC if was_never_committed(core, permit, record, id).await => State::RolledBack,
        topics::TIMER_TOPIC if is_recalled(core, permit, record, id).await? => State::Recalled,
        _ if is_pending => State::Delayed,
        _ => State::Withdrawn,
    })
}

async fn is_recalled(core: &Core, permit: &Permit<Arc<str>>, timer: &RecordView<'_>, id: &str) -> Result<bool, Error> {
    let recalls = records(core, permit, &recall::key_of(id), 8).await?;
    Ok(recalls.iter().filter_map(|record| decode(record).ok()).any(|recall| {
        recall.property(names::TIMER_DEL_UNIQKEY) == Some(id)
            && recall.property(names::TIMER_OUT_MS) == timer.property(names::TIMER_OUT_MS)
    }))
}

/// The log has the same record for a commit and a rollback, so this proves that no shard has the committed copy.
async fn was_never_committed(core: &Core, permit: &Permit<Arc<str>>, half: &RecordView<'_>, id: &str) -> bool {
    // The copy for a moved queue is on another broker.
    if core.tables.borrow().static_topic(permit.topic()).is_some() {
        return false;
    }
    let (permit, id, born_ms) = (permit.clone(), Arc::<str>::from(id), half.born_timestamp);
    let of_cores = core.call_all(move |core: Rc<Core>| {
        let (permit, id) = (permit.clone(), Arc::clone(&id));
        async move {
            for shard in core.own_shards() {
                if lacks_copy(shard, &permit, &id, born_ms).await != Some(true) {
                    return false;
                }
            }
            true
        }
    });
    of_cores.await.into_iter().all(|lacks_copy| lacks_copy)
}

/// Unlike a search, this also finds a copy that consumers cannot see yet. `None` if it cannot tell.
async fn lacks_copy(shard: &CoreShard, permit: &Permit<Arc<str>>, id: &str, born_ms: i64) -> Option<bool> {
    let (engine, end) = (&shard.engine, shard.engine.end_position());
    let committed = async {
        while engine.committed_position() < end {
            runtime::sleep(COMMIT_POLL).await;
        }
    };
    runtime::timeout(COMMIT_WAIT, committed).await.ok()?;
    let mut is_copy = |view: &RecordView<'_>| ControlFlow::Continue(view.born_timestamp == born_ms);
    let queued = engine.query_where(permit, id, ANY_TIME, 1, &mut is_copy).await.ok()?;
    let timers = engine.query_waiting((permit, topics::TIMER_TOPIC), id, ANY_TIME, 1, &mut is_copy);
    let (timers, is_complete) = timers.await.ok()?;
    (is_complete && engine.damage().is_empty()).then_some(queued.records.is_empty() && timers.is_empty())
}
