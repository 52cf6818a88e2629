//! Reads the files of a backup and verifies them.

use super::cursor::{Chain, READ_SIZE};
use super::manifest::{Chunk, DataFile, Manifest};
use super::repository::Repository;
use super::{Error, Progress};
use crate::files::read_if_exists;
use engine::inspect::Seal;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader};

/// The problem of each data file that was verified, by name. Backups share files, which are read only once.
pub(super) type Verified = BTreeMap<String, Option<String>>;

/// Returns the problems of a backup, each of which names its file.
pub(super) fn problems(
    repository: &Repository,
    id: u64,
    verified: &mut Verified,
    progress: Progress<'_>,
) -> Vec<String> {
    let manifest = match repository.manifest(id) {
        Ok(manifest) => manifest,
        Err(error) => return vec![error.to_string()],
    };
    let (mut problems, mut done, total) = (Vec::new(), 0, manifest.bytes());
    let mut check = |file: &DataFile, read: &dyn Fn() -> Result<(), Error>| {
        let problem = verified.entry(file.name.clone());
        let problem = problem.or_insert_with(|| read().err().map(|error| error.to_string()));
        problems.extend(problem.clone());
        done += file.bytes;
        progress(done, total);
    };
    for (shard, copy) in (0..=u8::MAX).zip(&manifest.shards) {
        for file in copy.small_files() {
            check(file, &|| read_file(repository, file).map(drop));
        }
        for chunk in &copy.chunks {
            let read = || read_chunk(repository, &manifest, shard, chunk, |_, _| Ok(()));
            check(&chunk.file, &read);
        }
    }
    problems
}

pub(super) fn read_file(repository: &Repository, file: &DataFile) -> Result<Vec<u8>, Error> {
    let path = repository.path_of(file);
    match read_if_exists(&path)? {
        None => Err(Error::Missing(path)),
        Some(bytes) if crc32fast::hash(&bytes) == file.crc32 => Ok(bytes),
        Some(_) => Err(Error::corrupt(&path, "checksum mismatch")),
    }
}

/// Passes each batch of a chunk to `visit`, and verifies the batches and the file.
pub(super) fn read_chunk(
    repository: &Repository,
    manifest: &Manifest,
    shard: u8,
    chunk: &Chunk,
    mut visit: impl FnMut(&Seal, &mut [u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let path = repository.path_of(&chunk.file);
    let mut file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::Missing(path)),
        opened => BufReader::with_capacity(READ_SIZE, opened.map_err(Error::io("open", &path))?),
    };
    let mut chain = Chain {
        store_id: manifest.store_id,
        shard,
        segment_size: manifest.segment_size,
        position: chunk.from,
        previous: None,
    };
    let (mut batch, mut crc) = (Vec::new(), crc32fast::Hasher::new());
    while chain.position < chunk.to {
        let Some(seal) = chain.read(&mut file, &mut batch).map_err(Error::io("read", &path))? else {
            let reason = format!("the batch at position {} of shard {shard} is invalid", chain.position);
            return Err(Error::Corrupt { path, reason });
        };
        crc.update(&batch);
        visit(&seal, &mut batch)?;
    }
    if crc.finalize() != chunk.file.crc32 || !repository.has(&chunk.file)? {
        return Err(Error::corrupt(&path, "checksum or size mismatch"));
    }
    Ok(())
}
