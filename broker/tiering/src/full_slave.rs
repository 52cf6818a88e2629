//! Lets a slave whose disk is full learn from the bucket that its log is uploaded.
//!
//! The master logs an upload after the backlog of an outage. A slave without room for that backlog would never reach the
//! record that lets it free its disk. Its catalog is then ahead of its log, like that of a new slave.

use crate::state::State;
use metadata::error::Error;
use objects::Priority;
use tiered::catalog::Head;
use tiered::manifests;

/// Call this before the low watermark is computed.
pub(crate) async fn advance_catalog(state: &State) -> Result<(), Error> {
    let engine = &state.shard.engine;
    if is_stuck(state)
        && let Err(error) = load(state).await
    {
        tracing::debug!(shard = state.shard.id.get(), %error, "failed to load the catalog; keeping the local log");
    }
    if let Some(manifest) = state.unsaved_manifest.get() {
        // After a restart, the log could not restore this catalog, and consumers would skip the deleted segments.
        let saved = engine.save_unlogged_metadata().await;
        saved.map_err(|error| Error::store("saving the catalog", &error))?;
        state
            .unsaved_manifest
            .update(|unsaved| unsaved.filter(|newer| *newer != manifest));
    }
    Ok(())
}

fn is_stuck(state: &State) -> bool {
    let shard = &state.shard;
    shard.context.is_slave() && state.shared.is_on() && shard.engine.is_disk_full()
}

fn logged(state: &State) -> Head {
    state.catalog.borrow().head().cloned().unwrap_or_default()
}

fn is_ahead(state: &State, head: &Head) -> bool {
    head.uploaded >= state.shard.engine.end_position()
}

async fn load(state: &State) -> Result<(), tiered::Error> {
    let prefix = state.shared.prefix(state.shard.id.get(), Priority::Low).await?;
    if is_ahead(state, &logged(state)) || manifests::newest(&prefix).await? <= logged(state).manifest {
        return Ok(());
    }
    let (mut catalog, _chain) = manifests::load(&prefix).await?;
    // The master confirms that this log is a part of its own.
    let end = state.shard.engine.committed_position();
    let is_confirmed = state.shard.slave_state.await_acknowledged(end).await;
    let own = logged(state);
    let continues = |head: &Head| {
        (head.store.id, head.restores) == (own.store.id, own.restores)
            && head.epoch >= state.shard.engine.epoch()
            && head.manifest > own.manifest
            && is_ahead(state, head)
    };
    if is_confirmed && is_stuck(state) && catalog.head().is_some_and(continues) {
        runtime::mark!("full slave loaded the catalog");
        catalog = state.catalog.replace(catalog);
        state.unsaved_manifest.set(Some(logged(state).manifest));
    }
    runtime::low_priority::run(move || drop(catalog)).await;
    Ok(())
}
