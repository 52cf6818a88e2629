//! The directories of one shard's segments, one per commitlog path, and the choice among them for a new segment.

use crate::commitlog_paths::emptiest;
use crate::error::Error;
use crate::log::spare_segments::SpareSegments;
use crate::options::Retention;
use crate::store::StoreLayout;
use protocol::model::ShardId;
use runtime::file::{self, DiskSpace};
use std::cell::Cell;
use std::io;
use std::path::PathBuf;

/// One directory of segments.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) read_only: bool,
    /// A file cannot be renamed to another disk, so each directory has its own.
    pub(crate) spares: SpareSegments,
}

impl Directory {
    pub(crate) async fn sync(&self) -> Result<(), Error> {
        let synced = file::sync_directory(&self.path).await;
        synced.map_err(Error::io("sync the directory", &self.path))
    }
}

/// All directories of a shard. At least one is writable.
#[derive(Debug)]
pub(crate) struct Directories {
    all: Vec<Directory>,
    /// Where the rotation begins. It differs between shards, so that they write to different disks.
    first: usize,
    /// The disk usage ratio from which a directory receives a segment only if no other has space.
    full_ratio: Cell<f64>,
}

impl Directories {
    pub(crate) fn of(layout: &StoreLayout, shard: ShardId) -> Directories {
        let all = layout.commitlog_paths().iter().map(|path| Directory {
            path: path.of_shard(&layout.options().root, shard),
            read_only: path.read_only,
            spares: SpareSegments::default(),
        });
        Directories {
            all: all.collect(),
            first: shard.index(),
            full_ratio: Cell::new(full_ratio(&layout.options().retention)),
        }
    }

    pub(crate) fn all(&self) -> &[Directory] {
        &self.all
    }

    pub(crate) fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    pub(crate) fn writable(&self) -> impl Iterator<Item = &Directory> {
        self.all.iter().filter(|directory| !directory.read_only)
    }

    pub(crate) fn follow(&self, rules: &Retention) {
        self.full_ratio.set(full_ratio(rules));
    }

    /// The space of the emptiest writable directory.
    pub(crate) async fn disk_space(&self) -> io::Result<DiskSpace> {
        let mut spaces = Vec::new();
        for directory in self.writable() {
            spaces.push(file::disk_space(&directory.path).await?);
        }
        Ok(emptiest(spaces).expect("a store has a writable path"))
    }

    /// The indexes of the directories to try for a new segment, best first. `previous` holds the preceding segment.
    pub(crate) async fn candidates(&self, previous: Option<usize>) -> Vec<usize> {
        if !self.are_several() {
            return vec![0];
        }
        let next = previous.map_or(self.first, |previous| previous + 1);
        let mut rotation = Vec::new();
        for index in (next..next + self.all.len()).map(|index| index % self.all.len()) {
            let directory = &self.all[index];
            if !directory.read_only {
                // A disk that cannot be inspected is tried last. Retention reports the error.
                let space = file::disk_space(&directory.path).await;
                rotation.push((index, space.map_or(f64::INFINITY, DiskSpace::used_ratio)));
            }
        }
        by_preference(rotation, self.full_ratio.get())
    }
}

/// The usage ratio at which the store deletes unexpired data or rejects appends.
pub(crate) fn full_ratio(rules: &Retention) -> f64 {
    rules
        .force_ratio
        .map_or(rules.stop_ratio, |force| force.min(rules.stop_ratio))
}

/// Keeps directories with space in the order of the rotation, and puts the others after them, emptiest first.
fn by_preference(mut rotation: Vec<(usize, f64)>, full_ratio: f64) -> Vec<usize> {
    let rank = |used: f64| if used < full_ratio { 0.0 } else { used };
    rotation.sort_by(|(_, one), (_, other)| rank(*one).total_cmp(&rank(*other)));
    rotation.into_iter().map(|(index, _)| index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disks_come_last_and_the_others_keep_their_turn() {
        let rotation = vec![(2, 0.95), (3, 0.8), (4, f64::INFINITY), (0, 0.1), (1, 0.85)];
        assert_eq!(by_preference(rotation, 0.85), [3, 0, 1, 2, 4]);
    }
}
