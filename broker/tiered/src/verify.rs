//! Checks a shard's prefix against its catalog. It only reads, so the broker may be running.

use crate::catalog::{Catalog, Class, Object, ObjectId};
use crate::prefix::Prefix;
use crate::{Error, manifests, messages, tables};
use runtime::sync::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

const OBJECTS_AT_ONCE: usize = 4;

/// The result for one shard.
#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// The objects that passed, with their size and their messages.
    pub objects: u64,
    pub bytes: u64,
    pub messages: u64,
    /// One error for each corrupt or missing object.
    pub damaged: Vec<Error>,
    /// The objects of those errors.
    pub(crate) damaged_objects: Vec<Arc<Object>>,
    /// Objects that no manifest lists: uploads in flight, or abandoned ones that the master will delete.
    pub unlisted: Vec<ObjectId>,
}

/// Verifies that every object exists with its size and, with `reads_all`, every byte. `progress` receives the bytes that
/// are done and their total.
///
/// # Errors
/// A request failed, or the catalog cannot be loaded.
pub async fn verify(prefix: &Prefix, reads_all: bool, progress: &mut dyn FnMut(u64, u64)) -> Result<Verified, Error> {
    let mut verified = verify_classes(prefix, |_class| true, reads_all, progress).await?;
    let (_catalog, chain) = manifests::load_or_recover(prefix).await?;
    if chain.is_broken() {
        let (name, number) = (prefix.url(""), chain.newest);
        // Without the newest manifest, the others still load.
        let error = manifests::load(prefix).await.err();
        verified
            .damaged
            .push(error.unwrap_or(Error::MissingManifest { name, number }));
    }
    Ok(verified)
}

/// Like [`verify`], for the objects of some classes.
pub(crate) async fn verify_classes(
    prefix: &Prefix,
    is_wanted: fn(Class) -> bool,
    reads_all: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Verified, Error> {
    let (catalog, _chain) = manifests::load_or_recover(prefix).await?;
    let mut sizes: BTreeMap<ObjectId, u64> = prefix.list_objects().await?.into_iter().collect();
    let (mut verified, mut damaged) = (Verified::default(), Vec::new());
    let objects: Vec<_> = catalog
        .objects()
        .values()
        .filter(|object| is_wanted(object.class))
        .collect();
    for objects in objects.chunks(OBJECTS_AT_ONCE) {
        let checks = objects
            .iter()
            .map(|object| check(prefix, object, sizes.get(&object.id).copied(), reads_all));
        for (object, outcome) in objects.iter().zip(join_all(checks).await) {
            match outcome {
                Ok(messages) => {
                    verified.objects += 1;
                    verified.bytes += object.size;
                    verified.messages += messages;
                }
                Err(error) if error.is_damage() => damaged.push((Arc::clone(object), error)),
                Err(error) => return Err(error),
            }
        }
        progress(verified.bytes, catalog.bytes());
    }
    // The master may have added and removed objects meanwhile.
    let (newer, _chain) = manifests::load_or_recover(prefix).await?;
    damaged.retain(|(object, _error)| newer.objects().contains_key(&object.key()));
    (verified.damaged_objects, verified.damaged) = damaged.into_iter().unzip();
    for object in [&catalog, &newer]
        .into_iter()
        .flat_map(|catalog: &Catalog| catalog.objects().values())
    {
        sizes.remove(&object.id);
    }
    verified.unlisted = sizes.into_keys().collect();
    Ok(verified)
}

/// `size` is from the bucket's listing.
pub(crate) fn check_size(prefix: &Prefix, object: &Object, size: Option<u64>) -> Result<(), Error> {
    let name = Prefix::object_name(object.id);
    match size {
        None => Err(Error::Request {
            action: "find",
            name: prefix.url(&name),
            cause: runtime::objects::Error::NotFound,
        }),
        Some(size) if size != object.size => {
            Err(prefix.corrupt(&name, format!("it has {size} bytes instead of {}", object.size)))
        }
        Some(_) => Ok(()),
    }
}

/// Returns the number of messages that were read.
async fn check(prefix: &Prefix, object: &Object, size: Option<u64>, reads_all: bool) -> Result<u64, Error> {
    check_size(prefix, object, size)?;
    match object.class {
        _ if !reads_all => Ok(0),
        Class::Snapshot | Class::Changes => tables::read_object(prefix, object).await.map(|_entries| 0),
        Class::Local | Class::Tiered(_) => {
            let runs = messages::read_object(prefix, object).await?;
            Ok(runs.iter().map(|run| run.messages.len() as u64).sum())
        }
    }
}
