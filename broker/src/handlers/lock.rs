//! Queue locks of orderly consumers, on core 0.

use crate::core::Core;
use delivery::locks::queue_locks::records;
use metadata::error::Error;
use metadata::meta::Meta;
use protocol::body::group::{LockBatchRequestBody, LockBatchResponseBody};
use protocol::body::json::to_java_json;
use protocol::body::queue::WireQueue;
use protocol::model::{MessageQueue, ShardId};
use runtime::Instant;
use shard::answer::{Answer, Outcome};
use shard::control::Control;
use shard::requests::{Call, Json};
use std::rc::Rc;

/// Bytes of a name in a lock that goes into the log.
const NAME_MAX: usize = 512;

/// LOCK_BATCH_MQ: a consumer wants queues for itself; the answer says which it has.
pub(crate) async fn lock(core: Rc<Core>, control: Rc<Control>, call: Call<Json<LockBatchRequestBody>>) -> Outcome {
    let Json(body) = call.parameters;
    check_can_be_shared(&core, &body)?;
    let (group, client_id, queues) = (&body.consumer_group, &body.client_id, checked(body.mq_set)?);
    let granted = core
        .delivery
        .locks
        .table
        .borrow_mut()
        .lock(group, client_id, queues, Instant::now());
    share(
        &core,
        &control,
        records(group, client_id, &granted).map(Meta::QueuesLocked),
    )
    .await?;
    let lock_ok_mq_set = granted.iter().map(WireQueue::from).collect();
    Ok(Answer::body(to_java_json(&LockBatchResponseBody { lock_ok_mq_set })))
}

/// UNLOCK_BATCH_MQ: it gives queues back.
pub(crate) async fn unlock(core: Rc<Core>, control: Rc<Control>, call: Call<Json<LockBatchRequestBody>>) -> Outcome {
    let Json(body) = call.parameters;
    check_can_be_shared(&core, &body)?;
    let (group, client_id, queues) = (&body.consumer_group, &body.client_id, checked(body.mq_set)?);
    core.delivery.locks.table.borrow_mut().unlock(group, client_id, &queues);
    share(
        &core,
        &control,
        records(group, client_id, &queues).map(Meta::QueuesUnlocked),
    )
    .await?;
    Ok(Answer::done())
}

/// Where masters are elected, locks are the master's and go into its log.
fn check_can_be_shared(core: &Core, body: &LockBatchRequestBody) -> Result<(), Error> {
    if core.settings().enlisted.is_none() {
        return Ok(());
    }
    if core.is_slave() {
        return Err(Error::NotAvailable(
            "queues are locked at the master, and this broker knows none; ask again".to_owned(),
        ));
    }
    let broker_names = body.mq_set.iter().map(|queue| ("brokerName", &queue.broker_name));
    let mut names = broker_names.chain([("consumerGroup", &body.consumer_group), ("clientId", &body.client_id)]);
    match names.find(|(_field, name)| name.len() > NAME_MAX) {
        Some((field, name)) => Err(Error::InvalidParameter(format!(
            "the {field} of a lock has {} bytes; fix: use one of {NAME_MAX} at most",
            name.len()
        ))),
        None => Ok(()),
    }
}

/// Waits until all know of a change who may be elected. A master that is none any more waits in vain, and so grants nothing.
async fn share(core: &Core, control: &Control, mut changes: impl Iterator<Item = Meta>) -> Result<(), Error> {
    let Some(others) = core.in_sync() else {
        return Ok(());
    };
    let recorded = changes.try_for_each(|change| control.record(&change).map(drop));
    if others.is_empty() {
        // Nobody can take over, and consumers are to go on where the disk is full.
        return Ok(());
    }
    recorded?;
    let shard = core.shard(ShardId::ZERO).ok_or_else(Error::stopping)?;
    if shard.on_slaves(shard.engine.log_end().position).await {
        return Ok(());
    }
    Err(Error::NotAvailable(
        "the brokers in sync have not learned of these locks in time; ask again".to_owned(),
    ))
}

/// The queues of a request; those that cannot exist are left out, since nobody can hold them.
fn checked(queues: Vec<WireQueue>) -> Result<Vec<MessageQueue>, Error> {
    let mut checked = Vec::with_capacity(queues.len());
    for queue in queues {
        checked.extend(queue.check()?);
    }
    Ok(checked)
}
