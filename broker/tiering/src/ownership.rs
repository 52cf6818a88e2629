//! Decides whether a master may write to its prefix.
//!
//! A copy of a store must not, because the original may still run. It needs an election, an operator's takeover, or an
//! empty prefix. Until then it only [reads](crate::read_only), as does a master whose log differs from the uploaded one.

use crate::error::Refusal;
use crate::lineage::Lineage;
use crate::provenance::Provenance;
use crate::state::State;
use crate::writer::{self, Writer};
use crate::{Error, read_only};
use engine::Position;
use objects::Priority;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tiered::catalog::{Class, Head};
use tiered::manifests::{self, Chain};
use tiered::prefix::Prefix;
use tiered::record::Record;

const POLL: Duration = Duration::from_millis(20);
/// How long the operator's command waits for a takeover.
const TAKEOVER_WAIT: Duration = Duration::from_secs(30);

/// Logs the [`Provenance`] of a new master.
pub(crate) async fn record_provenance(state: &State) {
    let (engine, origin) = (&state.shard.engine, &state.shard.slave_state);
    let is_new_copy = origin.is_unrecorded_copy.get() && !origin.caught_up.get();
    let mut provenance = state.provenance().unwrap_or_else(|| Provenance {
        manifest: state.catalog.borrow().head().map_or(0, |head| head.manifest),
        inherited_end: origin.inherited_end.get().max(state.log_start()),
        is_copy: false,
    });
    provenance.is_copy |= is_new_copy;
    writer::append_meta(state, provenance.to_meta()).await;
    state.provenance.set(Some(provenance));
    let end = engine.end_position();
    while is_new_copy && engine.synced_position() < end {
        runtime::sleep(POLL).await;
    }
    origin.is_unrecorded_copy.set(false);
}

/// Makes this master the writer of its prefix, if it may be.
pub(crate) async fn acquire(state: &Rc<State>) -> Result<Writer, Error> {
    let prefix = state.shared.prefix(state.shard.id.get(), Priority::Low).await?;
    let (is_granted, refused) = (state.status.borrow().is_granted, state.status.borrow().refused.clone());
    if let Some((manifest, refusal)) = refused.filter(|_| !is_granted)
        && manifests::newest(&prefix).await? == manifest
    {
        return Err(refusal.into());
    }
    if state.is_copy() && manifests::newest(&prefix).await? == 0 && prefix.list_objects().await?.is_empty() {
        begin_new_history(state, &prefix).await?;
    }
    let (mut loaded, mut chain) = writer::load(state, &prefix).await?;
    let lineage = Lineage::new(state, &prefix, &loaded);
    if let Some(cause) = lineage.obstacle().await? {
        read_only::follow(state, &lineage, &loaded).await;
        let changes = match lineage.takeover().await {
            Ok(changes) if is_granted => changes,
            Ok(_changes) => return Err(refuse(state, chain, needs_takeover(state, &prefix, cause))),
            Err(error) => return Err(refuse(state, chain, error)),
        };
        tracing::info!(
            shard = prefix.shard(),
            cause,
            "taking over tiered storage at an operator's request"
        );
        state.status.borrow_mut().left_behind_bytes = 0;
        changes.into_iter().for_each(|change| loaded.apply(change));
        // The first manifest must be a full one, to include these changes.
        chain = Chain::broken(chain.newest);
    }
    let writer = Writer::open(state, prefix, &loaded, chain).await?;
    state
        .shared
        .owns_shard_zero
        .fetch_or(state.shard.id.get() == 0, Ordering::AcqRel);
    let mut status = state.status.borrow_mut();
    (status.is_granted, status.refused) = (false, None);
    Ok(writer)
}

fn needs_takeover(state: &State, prefix: &Prefix, cause: &'static str) -> Error {
    Error::Refused(Refusal::NeedsTakeover {
        cause,
        name: prefix.url(""),
        address: state.shard.context.settings().broker_address.to_string(),
    })
}

/// Remembers a refusal, so that the catalog is loaded again only when it has changed.
fn refuse(state: &State, chain: Chain, error: Error) -> Error {
    let mut status = state.status.borrow_mut();
    status.refused = match &error {
        Error::Refused(Refusal::ReserveTime { .. }) => None,
        Error::Refused(refusal) => Some((chain.newest, refusal.clone())),
        _ => None,
    };
    error
}

/// Forgets the original's objects, and uploads the whole local log again.
async fn begin_new_history(state: &State, prefix: &Prefix) -> Result<(), Error> {
    // The original has the same store id, and may not have written to this shard yet.
    if prefix.shard() != 0 && !state.shared.owns_shard_zero.load(Ordering::Acquire) {
        return Err(Error::Waiting("the first manifest of shard 0"));
    }
    let (engine, logged) = (
        &state.shard.engine,
        state.catalog.borrow().head().cloned().unwrap_or_default(),
    );
    let head = Head {
        store: engine.store().into(),
        uploaded: state.log_start(),
        // With this count, the store needs a takeover if it is ever pointed at the original's prefix.
        restores: logged.restores + 1,
        retention: logged.retention,
        ..Head::default()
    };
    let bytes: u64 = {
        let catalog = state.catalog.borrow();
        let classes = catalog.classes().filter(|class| matches!(class, Class::Tiered(_)));
        let objects = classes.flat_map(|class| catalog.overlapping(class, Position::ZERO..head.uploaded));
        objects.map(|object| object.size).sum()
    };
    writer::append(state, Record::Reset(Some(head))).await;
    if bytes > 0 {
        state.status.borrow_mut().left_behind_bytes = bytes;
        tracing::error!(
            shard = prefix.shard(),
            prefix = prefix.url(""),
            bytes,
            "this store is a copy and its prefix is empty; consumers skip the history in the original's bucket"
        );
    }
    Ok(())
}

/// Returns whether the shard needs a takeover, or why it could not complete one.
pub(crate) async fn check_takeover(state: &State) -> Result<bool, Error> {
    state.shared.location()?;
    let prefix = state.shared.prefix(state.shard.id.get(), Priority::Low).await?;
    let logged = || state.catalog.borrow().head().map(|head| head.manifest);
    let before = logged();
    let check = async {
        let (loaded, _chain) = writer::load(state, &prefix).await?;
        let lineage = Lineage::new(state, &prefix, &loaded);
        match lineage.obstacle().await? {
            Some(_cause) => lineage.takeover().await.map(|_changes| true),
            None => Ok(false),
        }
    };
    match check.await {
        // This master has written a manifest meanwhile, or will after shard 0.
        _ if logged() != before => Ok(false),
        Err(Error::Waiting(_)) => Ok(false),
        outcome => outcome,
    }
}

/// Lets the master's task take the prefix over, and waits for it. The permission ends with this call.
pub(crate) async fn take_over(state: &State) -> Result<(), Error> {
    if !check_takeover(state).await? {
        return Ok(());
    }
    state.status.borrow_mut().is_granted = true;
    state.granted.notify_one();
    let began = runtime::Instant::now();
    while state.status.borrow().is_granted && began.elapsed() < TAKEOVER_WAIT {
        runtime::sleep(POLL).await;
    }
    if std::mem::take(&mut state.status.borrow_mut().is_granted) {
        return Err(Error::Waiting("the bucket or the slaves"));
    }
    match writer::await_safe(state, state.shard.engine.end_position()).await {
        true => Ok(()),
        false => Err(Error::Waiting("the slaves")),
    }
}
