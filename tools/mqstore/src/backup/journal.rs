//! Lists the chunks that a running backup has copied, so that the next run can keep them if this one is killed.
//!
//! It is one of the unused files in `data/`, and is deleted with them. A lost entry only means that its chunk is copied again.

use super::Error;
use super::manifest::Chunk;
use super::repository::Repository;
use crate::files::{StoreFiles, read_if_exists};
use serde::{Deserialize, Serialize};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

const NAME: &str = "journal";

#[derive(Serialize, Deserialize)]
struct Entry {
    /// The id and the format of the store.
    store: (u64, u32),
    shard: u8,
    chunk: Chunk,
}

fn identity(files: &StoreFiles) -> (u64, u32) {
    (files.description.store_id, files.description.format)
}

pub(super) fn append(repository: &Repository, files: &StoreFiles, shard: u8, chunk: Chunk) -> Result<(), Error> {
    let (store, path) = (identity(files), repository.data().join(NAME));
    let json = serde_json::to_string(&Entry { store, shard, chunk }).expect("an entry has only numbers and strings");
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path);
    // The line break comes first, because the previous entry may be torn.
    let written = file.and_then(|mut file| file.write_all(format!("\n{json}").as_bytes()));
    written.map_err(Error::io("write", &path))
}

/// Adds the chunks of interrupted runs to those of each shard. Returns whether there were any.
pub(super) fn replay(repository: &Repository, files: &StoreFiles, shards: &mut [Vec<Chunk>]) -> Result<bool, Error> {
    let (text, mut has_any) = (
        read_if_exists(&repository.data().join(NAME))?.unwrap_or_default(),
        false,
    );
    let entries = text
        .split(|&byte| byte == b'\n')
        .flat_map(serde_json::from_slice::<Entry>);
    for Entry { shard, chunk, .. } in entries.filter(|entry| entry.store == identity(files)) {
        if let Some(chunks) = shards.get_mut(usize::from(shard)) {
            chunks.truncate(chunks.partition_point(|earlier| earlier.to <= chunk.from));
            chunks.push(chunk);
            has_any = true;
        }
    }
    Ok(has_any)
}
