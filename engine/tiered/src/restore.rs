//! Creates a store from a bucket, without downloading the tiered messages.
//!
//! 1. The catalog and metadata of every shard are read ([`state`]). Nothing is written if that fails.
//! 2. A manifest in each shard makes the new store the owner, which fences any broker of the old one.
//! 3. The messages that only the local log had, such as timers, are imported ([`target`]).
//!
//! The new store has a new id, so no surviving replica is truncated for it. Its log and its queues continue far after the
//! recovery point, so the offsets and ids of lost messages are not reused.

mod state;
mod target;

use crate::catalog::{Catalog, Change, Head, Store};
use crate::manifests::{self, Chain};
use crate::prefix::Prefix;
use crate::tables::SecretKey;
use engine::{StoreIdentity, StoreOptions};
use protocol::message::delay_levels::DelayLevels;
use state::State;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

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

/// The result of a restore.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    pub store_id: u64,
    /// The heads before the restore, by shard.
    pub heads: Vec<Head>,
    /// The size of the objects that were downloaded, and of those that stay in the bucket.
    pub downloaded_bytes: u64,
    pub tiered_bytes: u64,
    /// Whether the old store had users that the new one lacks.
    pub lacks_users: bool,
    /// Topics that have messages, but were created after the recovery point of shard 0.
    pub undefined_topics: BTreeSet<Arc<str>>,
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
        let (catalog, chain) = manifests::load(&prefix).await?;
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
    /// Creates the store, which is durable when this returns. Brokers refuse it until then. `progress` receives the
    /// shards that are done and their total.
    ///
    /// # Errors
    /// [`Error`]. The restore can be repeated into an empty directory.
    pub async fn run(&self, progress: &mut dyn FnMut(u64, u64)) -> Result<Restored, Error> {
        let mut shards = load_all(&self.prefix).await?;
        let heads: Vec<Head> = shards.iter().map(|(head, ..)| head.clone()).collect();
        let settled_ms = heads.iter().map(|head| head.settled_ms).max().unwrap_or(0);
        let mut states = Vec::new();
        for (number, (_head, catalog, _chain)) in (0..).zip(&shards) {
            states.push(State::read(&self.prefix.of_shard(number), catalog, settled_ms, &self.users).await?);
        }
        let store = Store {
            id: runtime::rng::random_u64(),
            ..heads[0].store
        };
        let layout = engine::prepare_store(&self.options(store)).await?;
        for (number, (head, catalog, chain)) in (0..).zip(&mut shards) {
            *head = taken_over(head, store, settled_ms);
            let changes = if chain.needs_full() {
                catalog.entries().collect()
            } else {
                Vec::new()
            };
            chain.commit(&self.prefix.of_shard(number), head, changes, true).await?;
            catalog.apply(Change::Head(head.clone()));
        }
        let topics = states[0].topics();
        let mut restored = Restored {
            store_id: store.id,
            heads,
            ..Restored::default()
        };
        for ((id, (head, catalog, _chain)), mut state) in layout.shards().shards().zip(&shards).zip(states) {
            progress(id.get().into(), shards.len() as u64);
            state.add_queues(catalog, &topics, (id, layout.shards()));
            restored.lacks_users |= state.lacks_users;
            let names = catalog.queues().keys().map(|(topic, _queue_id)| topic);
            restored
                .undefined_topics
                .extend(names.filter(|topic| !topics.contains_key(&***topic)).cloned());
            let source = target::Source {
                prefix: self.prefix.of_shard(id.get()),
                head,
                catalog,
                state,
            };
            let downloaded = target::write(&layout, id, source, &self.delay_levels).await?;
            restored.downloaded_bytes += downloaded;
            restored.tiered_bytes += catalog
                .tiered_objects(&(0..u64::MAX))
                .iter()
                .map(|object| object.size)
                .sum::<u64>();
        }
        engine::finish_import(&layout).await?;
        Ok(restored)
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

fn taken_over(head: &Head, store: Store, settled_ms: i64) -> Head {
    let start = (head.uploaded + POSITION_GAP).next_multiple_of(store.segment_size.max(1));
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
