//! A slave checks once that it can reach its master's bucket. It makes no other request until a consumer reads history
//! from it, so a wrong URL or key would otherwise first show after a failover.

use crate::state::State;
use objects::Priority;
use std::rc::Rc;
use std::time::Duration;
use tiered::manifests;

const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Starts the check, unless it has been started or the master has not written to the bucket yet.
pub(crate) fn start(state: &Rc<State>) {
    let manifest = state.catalog.borrow().head().map_or(0, |head| head.manifest);
    // All shards share the location and the credentials.
    let is_wanted = state.shard.id.get() == 0 && state.shared.is_on() && state.shard.context.is_slave();
    if is_wanted && manifest > 0 && !state.is_check_started.replace(true) {
        runtime::spawn(run(Rc::clone(state), manifest));
    }
}

async fn run(state: Rc<State>, manifest: u64) {
    // A master reports the same problems when it uploads.
    while state.shard.context.is_slave() && !state.shard.engine.is_stopping() {
        let Err(error) = check(&state, manifest).await else {
            state.status.borrow_mut().check_error = None;
            return;
        };
        if state
            .status
            .borrow_mut()
            .check_error
            .replace(error.to_string())
            .is_none()
        {
            tracing::warn!(%error, "this slave failed to reach its master's tiered storage; will retry");
        }
        runtime::sleep(RETRY_PAUSE).await;
    }
    state.status.borrow_mut().check_error = None;
    state.is_check_started.set(false);
}

async fn check(state: &State, manifest: u64) -> Result<(), tiered::Error> {
    let prefix = state.shared.prefix(0, Priority::Normal).await?;
    // Until a restored backup has taken over, the prefix belongs to the original store.
    let owner = state.catalog.borrow().head().map(|head| head.store.id);
    if manifests::check_owner(&prefix, owner.unwrap_or(state.shard.engine.store().store_id)).await? {
        return Ok(());
    }
    Err(tiered::Error::MissingManifest {
        name: prefix.url(""),
        number: manifest,
    })
}
