//! Creates a store from a bucket, without downloading the tiered messages.
//!
//! 1. Everything that the store needs is read and verified ([`Plan`]). A rehearsal ends here.
//! 2. The store is written, with the messages that only the local log had, such as timers ([`target`]).
//! 3. A manifest in each shard makes the new store the owner, which fences any broker of the old one. This is the only
//!    change to the bucket.
//!
//! The new store has a new id, so no surviving replica is truncated for it. Its log and its queues continue far after the
//! recovery point, so the offsets and ids of lost messages are not reused.

mod plan;
mod report;
mod state;
mod target;
mod topics;

pub use plan::Plan;
pub use report::{Damage, Expiry, Loss, Restored};

use crate::catalog::{Catalog, Head, Store};
use crate::manifests::{self, Chain};
use crate::prefix::Prefix;
use crate::tables::SecretKey;
use engine::{StoreIdentity, StoreOptions};
use plan::ShardPlan;
use protocol::message::delay_levels::DelayLevels;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The bytes that a restored log skips.
const POSITION_GAP: u64 = 256 << 30;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Bucket(#[from] crate::Error),
    #[error(transparent)]
    Store(#[from] engine::Error),
    #[error("{0} has no recovery point; fix: check tieredStoreUrl, brokerClusterName and brokerName")]
    NoRecoveryPoint(String),
    #[error(
        "{0} has another number of shards than shard 0; fix: check that only one replica group used this brokerName"
    )]
    OtherShape(String),
    #[error(
        "the users in the bucket are encrypted, and tieredStoreEncryptionKey is missing or differs; fix: set the key that the \
         broker used, or pass --without-users"
    )]
    WrongKey,
    #[error(
        "objects that a restore needs are corrupt or missing, and nothing was changed; fix: put them back, or restore the \
         rest with --accept-loss={}",
        Vec::from_iter(.0.iter().map(|loss| loss.name())).join(",")
    )]
    Damaged(BTreeSet<Loss>),
    #[error("a master keeps replacing the objects of {0} while they are read; fix: run the command again")]
    Unsteady(String),
    #[error(
        "a broker has written to {0} during the restore, and the bucket was not taken over; fix: stop all brokers of the \
         group, and run the command again"
    )]
    StillWritten(String),
    #[error(
        "the takeover stopped after {done} of {shards} shards, and may have included the next; run the command again \
         after resolving this: {cause}"
    )]
    Takeover {
        done: usize,
        shards: usize,
        cause: crate::Error,
    },
    #[error("the bucket was taken over, but the store is unfinished; run the command again after resolving this: {0}")]
    Unfinished(engine::Error),
    #[error("the new store rejected the records of shard {}: {}", .0.shard, .0.cause)]
    Rejected(#[from] engine::WriteRejected),
}

/// What to do with the users and ACLs in the bucket.
#[derive(Debug)]
pub enum Users {
    /// Restore them. It is an error if there are encrypted ones and this key is missing or wrong.
    Restore(Option<SecretKey>),
    Skip,
}

/// The parameters of a restore.
#[derive(Debug)]
pub struct Restore {
    /// Any shard's prefix.
    pub prefix: Prefix,
    /// The store directory, which must be empty.
    pub to: PathBuf,
    pub commitlog: Option<PathBuf>,
    pub users: Users,
    pub delay_levels: DelayLevels,
}

/// Reads the catalogs of all shards.
///
/// # Errors
/// A shard has no manifest, or one cannot be read.
pub async fn load_all(prefix: &Prefix) -> Result<Vec<(Head, Catalog, Chain)>, Error> {
    let mut shards: Vec<(Head, Catalog, Chain)> = Vec::new();
    for number in 0..u8::MAX {
        let count = shards.first().map(|(head, ..)| head.store.shards);
        if count.is_some_and(|count| number >= count) {
            break;
        }
        let prefix = prefix.of_shard(number);
        let (catalog, chain) = manifests::load_or_recover(&prefix).await?;
        let head = catalog
            .head()
            .cloned()
            .ok_or_else(|| Error::NoRecoveryPoint(prefix.url("")))?;
        if count.is_some_and(|count| count != head.store.shards) {
            return Err(Error::OtherShape(prefix.url("")));
        }
        shards.push((head, catalog, chain));
    }
    Ok(shards)
}

impl Restore {
    /// Reads a [`Plan`], and applies it without accepting any loss.
    ///
    /// # Errors
    /// Same as [`Restore::apply`].
    pub async fn run(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<Restored, Error> {
        let plan = Plan::read(&self.prefix, &self.users, Expiry::SHORTEST).await?;
        self.apply(plan, &[], progress).await
    }

    /// Creates the store, which is durable when this returns. Brokers refuse it until then. `progress` receives the
    /// shards that are done and their total.
    ///
    /// # Errors
    /// [`Error`]. The bucket is unchanged, except after [`Error::Takeover`] and [`Error::Unfinished`]. The restore can
    /// always be repeated into an empty directory.
    #[runtime::boxed(?Send)]
    pub async fn apply(
        &self,
        plan: Plan,
        accepted: &[Loss],
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Restored, Error> {
        plan.check_losses(accepted)?;
        let Plan {
            mut shards,
            report,
            topics,
        } = plan;
        let store = Store {
            id: report.store_id,
            ..report.heads[0].store
        };
        let layout = engine::prepare_store(&self.options(store)).await?;
        for (id, shard) in layout.shards().shards().zip(&mut shards) {
            progress(id.get().into(), store.shards.into());
            shard.head = taken_over(&shard.head, store, report.settled_ms());
            shard.state.add_queues(&shard.catalog, &topics, (id, layout.shards()));
            target::write(&layout, id, shard, &self.delay_levels).await?;
        }
        take_over(&mut shards).await?;
        engine::finish_restore(&layout).await.map_err(Error::Unfinished)?;
        Ok(report)
    }

    fn options(&self, store: Store) -> StoreOptions {
        StoreOptions {
            commitlog_dir: self.commitlog.clone(),
            segment_size: store.segment_size,
            copy_of: Some(StoreIdentity {
                format: store.format,
                store_id: store.id,
                shards: store.shards,
                segment_size: store.segment_size,
            }),
            ..StoreOptions::for_import(&self.to, store.shards)
        }
    }
}

async fn take_over(plans: &mut [ShardPlan]) -> Result<(), Error> {
    // Otherwise a running broker would lose only its idle shards.
    for shard in &*plans {
        if manifests::newest(&shard.prefix).await? > shard.chain.newest {
            return Err(Error::StillWritten(shard.prefix.url("")));
        }
    }
    let shards = plans.len();
    for (done, shard) in plans.iter_mut().enumerate() {
        let changes = if shard.chain.needs_full() {
            shard.catalog.entries().collect()
        } else {
            Vec::new()
        };
        let committed = shard.chain.commit(&shard.prefix, &shard.head, changes, true).await;
        committed.map_err(|cause| Error::Takeover { done, shards, cause })?;
    }
    Ok(())
}

fn taken_over(head: &Head, store: Store, settled_ms: i64) -> Head {
    let start = (head.uploaded + POSITION_GAP).align_up(store.segment_size.max(1));
    Head {
        manifest: head.manifest + 1,
        store,
        epoch: 0,
        uploaded: start,
        chain: None,
        settled_ms,
        complete_from: start,
        restores: head.restores + 1,
        ..head.clone()
    }
}
