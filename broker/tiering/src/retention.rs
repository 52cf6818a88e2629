//! Keeps the group's [`Retention`] up to date on a master.
//!
//! A change is logged first, so that it reaches the slaves during an outage of the bucket. The next manifest repeats it.

use crate::state::State;
use crate::writer;
use engine::Position;
use engine::clock_gaps::TOLERANCE_MS;
use engine::store_files::STORE_JSON;
use metadata::error::Error;
use runtime::TimeSlice;
use std::rc::Rc;
use std::time::Duration;
use tiered::catalog::{Change, Class, Head};
use tiered::record::Record;
use tiered::retention::{Clock, Master, Retention, UNLIMITED_HOURS};

const POLL: Duration = Duration::from_secs(1);
/// The clock's reading is logged this often, so that the next master can tell a failover from a jump of the clock.
const READING_INTERVAL_MS: i64 = TOLERANCE_MS / 4;

/// Follows the master's configuration and clock, independently of requests to the bucket.
pub(crate) async fn run(state: Rc<State>) {
    loop {
        let _uploads_report_it = update(&state, |_retention| {}).await;
        runtime::sleep(POLL).await;
    }
}

/// Applies this master's configuration and clock and then `change`, and logs the result. Returns `None` if nothing is
/// recorded yet.
pub(crate) async fn update(state: &State, change: impl FnOnce(&mut Retention)) -> Result<Option<Retention>, Error> {
    let master = master(state).await?;
    let Some(recorded) = state.recorded_retention() else {
        return Ok(None);
    };
    let (engine, settings, mut next) = (&state.shard.engine, state.shard.context.settings(), recorded.clone());
    let (now_ms, gaps) = engine.retention_clock();
    next.continue_as(&master, (now_ms, &gaps), engine.end_position());
    change(&mut next);
    // A value that no operator has changed can only lengthen the retention. A failover to a replica with a shorter or
    // default value would otherwise delete the group's history.
    next.lengthen(
        settings.config.tiered_store_file_reserved_time_hours,
        settings.config.tiered_store_delete_file_enable,
    );
    next.shortened_below.retain(|_hours, end| *end > state.log_start());
    next.freed
        .retain(|key| state.catalog.borrow().objects().contains_key(key));
    if next.differs_from(&recorded) || now_ms.abs_diff(recorded.clock.read_ms) >= READING_INTERVAL_MS.unsigned_abs() {
        log(state, next.clone())?;
    }
    if (next.hours, next.deletes) != (recorded.hours, recorded.deletes) {
        tracing::info!(
            shard = state.shard.id.get(),
            hours = next.hours,
            deletes = next.deletes,
            "changed the retention of tiered storage"
        );
    }
    Ok(Some(next))
}

/// Records the retention of a log that knows of no upload, so that a slave inherits it from the first message on.
pub(crate) async fn begin_history(state: &State) {
    let head = state.catalog.borrow().head().cloned();
    let is_new = |head: &Head| head.manifest == 0 && head.retention.is_none() && !state.shard.engine.lacks_metadata();
    if let Some(head) = head.filter(is_new) {
        writer::append(state, Record::of_retention(first(state, &head))).await;
    }
}

/// Prepares a master that has loaded the manifests. Only then is it known whether 0.2.0 wrote the last one.
pub(crate) async fn begin(state: &State, head: &Head) -> Result<(), Error> {
    if head.retention.is_none() {
        log(state, first(state, head))?;
    }
    update(state, |_retention| {}).await?;
    find_undeclared_topics(state).await;
    Ok(())
}

/// The retention of a new prefix, or of one that 0.2.0 has written.
fn first(state: &State, head: &Head) -> Retention {
    let (settings, (now_ms, gaps)) = (state.shard.context.settings(), state.shard.engine.retention_clock());
    let config = &settings.config;
    let clock = Clock {
        read_ms: if head.uploaded_ms > 0 { head.uploaded_ms } else { now_ms },
        gaps,
        ..Clock::default()
    };
    let catalog = state.catalog.borrow();
    let oldest = catalog.of_class(Class::Tiered(0)).next();
    let kept = oldest.and_then(|object| clock.age_of(object.newest_ms));
    // The previous master has kept an object through cleanups at which this one would have deleted it.
    let cleanups = Duration::from_millis(config.tiered_store_delete_file_interval_ms.saturating_mul(2));
    let hours = config.tiered_store_file_reserved_time_hours;
    let was_longer = kept > Some(Duration::from_secs(3600 * (hours + 1)) + cleanups);
    Retention {
        // The previous value is unknown, so everything stays until an operator sets one.
        hours: if was_longer { UNLIMITED_HOURS } else { hours },
        deletes: config.tiered_store_delete_file_enable,
        clock,
        ..Retention::default()
    }
}

/// A topic can lose its `reserve.time` with a restore or with lost checkpoints, and a send then creates it without one.
/// A removal of the attribute therefore applies only if this master has seen the topic with it.
pub(crate) async fn find_undeclared_topics(state: &State) {
    let mut slice = TimeSlice::start();
    for entry in state.entries() {
        if let Change::Queue(name, queue) = entry
            && queue.reserve_hours > 0
            && matches!(state.class_of(&name.0), None | Some(Class::Tiered(0)))
            && !state.is_deleted(&name, &queue, Position::MAX)
            && state.undeclared.borrow_mut().insert(name.0.clone())
        {
            tracing::warn!(
                topic = &*name.0,
                hours = queue.reserve_hours,
                "a topic lacks the reserve.time of its tiered messages; keeping the longer retention"
            );
        }
        slice.step().await;
    }
}

fn log(state: &State, retention: Retention) -> Result<(), Error> {
    let record = Record::of_retention(retention);
    state.shard.append_relocated(&[], &[record.to_meta()])?;
    state.apply(record);
    Ok(())
}

async fn master(state: &State) -> Result<Master, Error> {
    let config = &state.started_with.config;
    Ok(Master {
        identity: identity(state).await?.clone(),
        was_slave: state.was_slave.get(),
        hours: config
            .is_set("tieredStoreFileReservedTime")
            .then_some(config.tiered_store_file_reserved_time_hours),
        deletes: config
            .is_set("tieredStoreDeleteFileEnable")
            .then_some(config.tiered_store_delete_file_enable),
    })
}

async fn identity(state: &State) -> Result<&String, Error> {
    if let Some(identity) = state.identity.get() {
        return Ok(identity);
    }
    let settings = &state.started_with;
    let file = runtime::file_identity::of(&settings.config.store_path_root_dir.join(STORE_JSON)).await;
    let file = file.map_err(|error| Error::store("identifying the store", &error))?;
    let store_id = state.shard.engine.store().store_id;
    // Replicas share the store id, and a snapshot of a volume keeps the file's identity.
    let identity = format!("{store_id:x}/{file}/{}", settings.store_host);
    Ok(state.identity.get_or_init(|| identity))
}
