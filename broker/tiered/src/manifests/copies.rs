//! A second copy of each committed manifest. Without it, one damaged manifest would make all objects unreachable once
//! the replicas are lost. Copies decide nothing about who may write.

use super::{Chain, Manifest, catalog_of, is_broken, list_in, load, name_in, read_in};
use crate::Error;
use crate::catalog::Catalog;
use crate::prefix::{MANIFEST_COPIES, MANIFESTS, Prefix};
use bytes::Bytes;
use runtime::sync::join_all;

/// Stores the copy of the chain's newest manifest. A full one replaces the earlier copies.
pub(super) async fn write(prefix: &Prefix, chain: Chain, bytes: &Bytes) -> Result<(), Error> {
    if chain.base == chain.newest {
        let listed = list_in(prefix, MANIFEST_COPIES).await?;
        let delete = async |(number, _size): (&u64, _)| prefix.delete(&name_in(MANIFEST_COPIES, *number)).await;
        // The next full manifest repeats a deletion that fails.
        join_all(listed.range(..chain.base).map(delete)).await;
    }
    prefix.put_new(&name_in(MANIFEST_COPIES, chain.newest), bytes).await
}

/// Like [`load`], but reads the copies of corrupt and missing manifests. The chain is then [`Chain::broken`].
///
/// # Errors
/// A request failed, or a manifest and its copy are both damaged.
pub async fn load_or_recover(prefix: &Prefix) -> Result<(Catalog, Chain), Error> {
    // A running master writes a copy after its manifest, so this listing must be the first.
    let copies = list_in(prefix, MANIFEST_COPIES).await?;
    match load(prefix).await {
        Ok((_catalog, chain)) if copies.keys().next_back() > Some(&chain.newest) => {}
        Err(error) if is_broken(&error) => {}
        loaded => return loaded,
    }
    let places = [
        (MANIFESTS, list_in(prefix, MANIFESTS).await?),
        (MANIFEST_COPIES, copies),
    ];
    let read = async |number: u64| {
        let name = prefix.url("");
        let mut damage = Error::MissingManifest { name, number };
        for (directory, sizes) in &places {
            let Some(&size) = sizes.get(&number) else { continue };
            match read_in(prefix, directory, number, size).await {
                Err(error) if error.is_damage() => damage = error,
                read => return read,
            }
        }
        Err(damage)
    };
    let numbers = places.iter().flat_map(|(_directory, sizes)| sizes.keys());
    let newest = numbers.copied().max().unwrap_or(1);
    let last = read(newest).await?;
    let mut manifests: Vec<Manifest> = Vec::new();
    for number in last.base..newest {
        manifests.push(read(number).await?);
    }
    manifests.push(last);
    Ok((catalog_of(manifests).await, Chain::broken(newest)))
}
