//! The disk of a simulated node: the state that processes see, the state that survives a power cut, and the changes
//! between them.
//!
//! A file has *cached* bytes, which reads and writes operate on, *durable* bytes, and *pending* changes, which a sync
//! makes durable. Directory entries have the same three parts, and become durable when their directory is synced.
//!
//! Effects of a power cut, each only if its fault kind is enabled:
//! - pending writes are kept or dropped in any order, and kept ones may be torn at 512-byte sectors;
//! - a prefix of a file's pending length changes is kept. A write after a lost truncation is also lost;
//! - a prefix of a directory's pending entry changes is kept. A rename within the directory is atomic.
//!
//! Sectors are written whole: a kept partial write includes the cached contents of the rest of the sector. A failed
//! sync leaves the pages clean (fsyncgate): some bytes are durable, the others are visible only until the cache evicts
//! them, and the next sync succeeds.

mod direct;
pub(crate) mod image;
pub(crate) mod states;

use crate::file::DiskSpace;
use crate::sim::NodeId;
use crate::sim::fault::FaultKind;
use crate::sim::heap::Owner;
use crate::sim::world::World;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The unit that a device writes atomically, in bytes.
pub(crate) const SECTOR: u64 = 512;
const SECTOR_SIZE: usize = 512;
pub(crate) const PAGE: u64 = 4096;
const PAGE_SIZE: usize = 4096;
/// Per-file limit on pending changes. At this limit, the oldest changes are written back without a sync.
const PENDING_MAX: usize = 8192;

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    capacity: u64,
    /// Disk space used by other programs' files, in bytes.
    foreign: u64,
    inodes: BTreeMap<u64, Inode>,
    names: BTreeMap<PathBuf, Entry>,
    durable_names: BTreeMap<PathBuf, Entry>,
    /// Pending directory changes, each with its sequence number.
    pending_names: Vec<(u64, NameChange)>,
    locks: BTreeSet<PathBuf>,
    /// The sequence number of the latest change, across all files.
    changes: u64,
    next_inode: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Directory,
    File(u64),
}

#[derive(Clone, Debug)]
enum NameChange {
    Add(PathBuf, u64),
    Rename(PathBuf, PathBuf, u64),
    /// Two names, each with its new inode.
    Exchange([(PathBuf, u64); 2]),
    Remove(PathBuf),
}

#[derive(Clone, Debug, Default)]
struct Inode {
    cached: Content,
    durable: Content,
    pending: Vec<Pending>,
    /// Sectors that a failed sync did not write to disk, but that the page cache treats as clean.
    lost: BTreeSet<u64>,
    /// The sequence numbers of the direct writes that have begun and not completed.
    unfinished: BTreeSet<u64>,
    /// Length of the preallocated prefix, in bytes.
    reserved: u64,
    /// Number of cached pages after the preallocated prefix. Maintained incrementally, because recounting on every
    /// append would be linear in the file size.
    unreserved_pages: u64,
    handles: u32,
}

#[derive(Clone, Debug)]
struct Pending {
    change: u64,
    kind: PendingKind,
}

#[derive(Clone, Debug)]
enum PendingKind {
    Length(u64),
    /// A write of whole sectors.
    Write(u64, Bytes),
}

/// The bytes of a file. Missing pages are zeros. Clones share pages copy-on-write.
#[derive(Clone, Debug, Default)]
struct Content {
    length: u64,
    pages: BTreeMap<u64, Rc<[u8; PAGE_SIZE]>>,
}

impl Content {
    fn read(&self, position: u64, into: &mut [u8]) {
        let mut done = 0;
        while done < into.len() {
            let at = position + done as u64;
            let (page, within) = (at / PAGE, to_usize(at % PAGE));
            let count = (PAGE_SIZE - within).min(into.len() - done);
            match self.pages.get(&page) {
                Some(bytes) => into[done..done + count].copy_from_slice(&bytes[within..within + count]),
                None => into[done..done + count].fill(0),
            }
            done += count;
        }
    }

    fn write(&mut self, position: u64, bytes: &[u8]) {
        let _owner = Owner::nobody();
        let mut done = 0;
        while done < bytes.len() {
            let at = position + done as u64;
            let (page, within) = (at / PAGE, to_usize(at % PAGE));
            let count = (PAGE_SIZE - within).min(bytes.len() - done);
            let into = self.pages.entry(page).or_insert_with(|| Rc::new([0; PAGE_SIZE]));
            Rc::make_mut(into)[within..within + count].copy_from_slice(&bytes[done..done + count]);
            done += count;
        }
    }

    /// Sets the file length. Truncated bytes read as zeros if the file grows again.
    fn set_length(&mut self, length: u64) {
        if length < self.length {
            self.truncate(length);
        }
        self.length = length;
    }

    fn truncate(&mut self, length: u64) {
        let first_whole = length.div_ceil(PAGE);
        self.pages.split_off(&first_whole);
        if let Some(bytes) = self.pages.get_mut(&(length / PAGE)) {
            Rc::make_mut(bytes)[to_usize(length % PAGE)..].fill(0);
        }
    }
}

impl Inode {
    fn used(&self) -> u64 {
        (self.reserved.div_ceil(PAGE) + self.unreserved_pages) * PAGE
    }

    fn count_pages(&mut self) {
        let reserved = self.reserved.div_ceil(PAGE);
        self.unreserved_pages = self.cached.pages.range(reserved..).count() as u64;
    }

    fn new_pages(&self, position: u64, size: usize) -> impl Iterator<Item = u64> {
        let reserved = self.reserved.div_ceil(PAGE);
        (position / PAGE..(position + size as u64).div_ceil(PAGE))
            .filter(move |page| *page >= reserved && !self.cached.pages.contains_key(page))
    }

    fn apply(&mut self, kind: &PendingKind) {
        match kind {
            PendingKind::Length(length) => self.durable.set_length(*length),
            PendingKind::Write(position, bytes) => {
                self.durable.write(*position, bytes);
                for sector in position / SECTOR..position / SECTOR + bytes.len() as u64 / SECTOR {
                    self.lost.remove(&sector);
                }
            }
        }
    }

    /// Simulates background writeback of the oldest changes.
    fn write_back_old(&mut self) {
        if self.pending.len() >= PENDING_MAX {
            let newer = self.pending.split_off(PENDING_MAX / 2);
            for pending in std::mem::replace(&mut self.pending, newer) {
                self.apply(&pending.kind);
            }
        }
    }
}

/// Determines which unsynced changes of a file survive a power cut.
#[derive(Clone, Copy, Debug)]
struct PowerCutEffects {
    drops: bool,
    reorders: bool,
    tears: bool,
    lengths: bool,
    /// Probability that a write is kept, in parts per million.
    kept: u32,
    /// If writes are not reordered, changes up to this sequence number survive.
    last_kept: u64,
}

impl Disk {
    pub(crate) fn new(capacity: u64) -> Disk {
        Disk {
            capacity,
            foreign: 0,
            inodes: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            locks: BTreeSet::new(),
            changes: 0,
            next_inode: 0,
        }
    }

    pub(crate) fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    pub(crate) fn fill(&mut self, available: u64) {
        self.foreign = 0;
        self.foreign = self.available().saturating_sub(available);
    }

    pub(crate) fn space(&self) -> DiskSpace {
        DiskSpace {
            total: self.capacity,
            available: self.available(),
        }
    }

    fn available(&self) -> u64 {
        // A deleted file frees its space immediately, even if the deletion is not durable.
        let named = inodes_of(&self.names);
        let used: u64 = self
            .inodes
            .iter()
            .filter(|(inode, file)| file.handles > 0 || named.contains(inode))
            .map(|(_inode, file)| file.used())
            .sum();
        self.capacity.saturating_sub(used + self.foreign)
    }

    // Directory operations.

    pub(crate) fn open(&mut self, path: &Path, create: bool, create_new: bool) -> io::Result<u64> {
        let path = plain(path);
        let inode = match self.entry(&path) {
            Some(Entry::Directory) => return Err(io::ErrorKind::IsADirectory.into()),
            Some(Entry::File(_)) if create_new => return Err(io::ErrorKind::AlreadyExists.into()),
            Some(Entry::File(inode)) => inode,
            None if create || create_new => {
                self.check_parent(&path)?;
                self.next_inode += 1;
                let inode = self.next_inode;
                self.inodes.insert(inode, Inode::default());
                self.names.insert(path.clone(), Entry::File(inode));
                self.rename_later(NameChange::Add(path, inode));
                inode
            }
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        self.inode(inode)?.handles += 1;
        Ok(inode)
    }

    pub(crate) fn close(&mut self, inode: u64) {
        let Some(file) = self.inodes.get_mut(&inode) else {
            return;
        };
        file.handles = file.handles.saturating_sub(1);
        // Most files are still linked when they are closed.
        let last = file.handles == 0;
        if last && !self.names.values().any(|entry| *entry == Entry::File(inode)) {
            self.forget_unnamed();
        }
    }

    /// Adds a handle to an open file.
    pub(crate) fn duplicate(&mut self, inode: u64) {
        if let Some(file) = self.inodes.get_mut(&inode) {
            file.handles += 1;
        }
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (plain(from), plain(to));
        self.check_parent(&to)?;
        let Some(Entry::File(inode)) = self.entry(&from) else {
            return Err(match self.entry(&from) {
                None => io::ErrorKind::NotFound.into(),
                // Renaming directories is not modelled. Reject it, so that no caller starts to rely on it.
                Some(_) => io::ErrorKind::Unsupported.into(),
            });
        };
        if self.entry(&to) == Some(Entry::Directory) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        self.names.remove(&from);
        self.names.insert(to.clone(), Entry::File(inode));
        self.rename_later(NameChange::Rename(from, to, inode));
        self.forget_unnamed();
        Ok(())
    }

    /// Atomically exchanges the names of two files.
    pub(crate) fn exchange(&mut self, one: &Path, other: &Path) -> io::Result<()> {
        let (one, other) = (plain(one), plain(other));
        let (Some(Entry::File(first)), Some(Entry::File(second))) = (self.entry(&one), self.entry(&other)) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let change = NameChange::Exchange([(one, second), (other, first)]);
        change.apply(&mut self.names);
        self.rename_later(change);
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let path = plain(path);
        match self.entry(&path) {
            None => return Err(io::ErrorKind::NotFound.into()),
            Some(Entry::Directory) => return Err(io::ErrorKind::IsADirectory.into()),
            Some(Entry::File(_)) => {}
        }
        self.names.remove(&path);
        self.rename_later(NameChange::Remove(path));
        self.forget_unnamed();
        Ok(())
    }

    /// Creates a directory. It is durable immediately, because [`crate::file::create_directory`] syncs the parent
    /// directory.
    pub(crate) fn create_directory(&mut self, path: &Path) -> io::Result<()> {
        let path = plain(path);
        let mut above: Vec<PathBuf> = path.ancestors().map(Path::to_owned).collect();
        above.reverse();
        for directory in above {
            match self.entry(&directory) {
                Some(Entry::Directory) => {}
                Some(Entry::File(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
                None => {
                    self.names.insert(directory.clone(), Entry::Directory);
                    self.durable_names.insert(directory, Entry::Directory);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let directory = plain(directory);
        match self.entry(&directory) {
            None => Err(io::ErrorKind::NotFound.into()),
            Some(Entry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            Some(Entry::Directory) => Ok(self
                .names
                .keys()
                .filter(|path| path.parent() == Some(&directory))
                .cloned()
                .collect()),
        }
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        self.entry(&plain(path)).is_some()
    }

    pub(crate) fn sync_directory(&mut self, directory: &Path) -> io::Result<()> {
        let directory = plain(directory);
        match self.entry(&directory) {
            None => return Err(io::ErrorKind::NotFound.into()),
            Some(Entry::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
            Some(Entry::Directory) => {}
        }
        let (now, later) = std::mem::take(&mut self.pending_names)
            .into_iter()
            .partition(|(_, change)| change.touches(&directory));
        self.pending_names = later;
        for (_, change) in now {
            change.apply(&mut self.durable_names);
        }
        self.forget_unnamed();
        Ok(())
    }

    pub(crate) fn lock(&mut self, path: &Path) -> io::Result<()> {
        let path = plain(path);
        if self.locks.contains(&path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let inode = self.open(&path, true, false)?;
        self.close(inode);
        self.locks.insert(path);
        Ok(())
    }

    pub(crate) fn unlock(&mut self, path: &Path) {
        self.locks.remove(&plain(path));
    }

    fn rename_later(&mut self, change: NameChange) {
        self.changes += 1;
        self.pending_names.push((self.changes, change));
    }

    fn entry(&self, path: &Path) -> Option<Entry> {
        if path.as_os_str().is_empty() || path == Path::new("/") {
            return Some(Entry::Directory);
        }
        self.names.get(path).copied()
    }

    fn check_parent(&self, path: &Path) -> io::Result<()> {
        match path.parent().and_then(|parent| self.entry(parent)) {
            Some(Entry::Directory) => Ok(()),
            Some(Entry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Frees inodes that have no open handle and no directory entry, including entries that a power cut could restore.
    fn forget_unnamed(&mut self) {
        let mut named = inodes_of(&self.names);
        named.extend(inodes_of(&self.durable_names));
        for (_, change) in &self.pending_names {
            match change {
                NameChange::Add(_, inode) | NameChange::Rename(_, _, inode) => named.extend([inode]),
                NameChange::Exchange([(_, one), (_, other)]) => named.extend([one, other]),
                NameChange::Remove(_) => {}
            }
        }
        self.inodes
            .retain(|inode, file| file.handles > 0 || named.contains(inode));
    }

    // File contents.

    fn inode(&mut self, inode: u64) -> io::Result<&mut Inode> {
        self.inodes
            .get_mut(&inode)
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the file belongs to a process that has exited"))
    }

    pub(crate) fn len(&mut self, inode: u64) -> io::Result<u64> {
        Ok(self.inode(inode)?.cached.length)
    }

    pub(crate) fn data_ranges(&mut self, inode: u64, within: &Range<u64>) -> io::Result<Vec<Range<u64>>> {
        let content = &self.inode(inode)?.cached;
        let end = within.end.min(content.length);
        let mut ranges: Vec<Range<u64>> = Vec::new();
        // As in lseek(2), there is no data after the end of the file.
        if within.start >= end {
            return Ok(ranges);
        }
        for (page, _) in content.pages.range(within.start / PAGE..end.div_ceil(PAGE)) {
            let data = (page * PAGE).max(within.start)..((page + 1) * PAGE).min(end);
            match ranges.last_mut() {
                Some(last) if last.end == data.start => last.end = data.end,
                _ => ranges.push(data),
            }
        }
        Ok(ranges)
    }

    pub(crate) fn read(
        &mut self,
        world: &World,
        node: NodeId,
        inode: u64,
        position: u64,
        size: usize,
    ) -> io::Result<Bytes> {
        let file = self.inode(inode)?;
        let size = size.min(to_usize(file.cached.length.saturating_sub(position)));
        if size == 0 {
            return Ok(Bytes::new());
        }
        if world.roll(node, FaultKind::ReadError) {
            return Err(disk_error());
        }
        let sectors = position / SECTOR..(position + size as u64).div_ceil(SECTOR);
        file.evict_lost(world, sectors);
        if world.allows(node, FaultKind::BitRot) {
            let corrupt_at = position + world.below(size as u64);
            if file.corrupt_bit(corrupt_at, world.below(8)) {
                world.count_fault(FaultKind::BitRot);
            }
        }
        let mut bytes = vec![0; size];
        file.cached.read(position, &mut bytes);
        Ok(Bytes::from(bytes))
    }

    /// Writes into the cache. If the disk fills up, writes as much as fits.
    pub(crate) fn write(&mut self, inode: u64, position: u64, bytes: &[u8]) -> io::Result<()> {
        let room = self.room_for(inode, position, bytes.len())?;
        self.changes += 1;
        let change = self.changes;
        let fits = &bytes[..room];
        let file = self.inode(inode)?;
        if !fits.is_empty() {
            let end = position + fits.len() as u64;
            if end > file.cached.length {
                file.cached.length = end;
                file.pending.push(Pending {
                    change,
                    kind: PendingKind::Length(end),
                });
            }
            file.unreserved_pages += file.new_pages(position, fits.len()).count() as u64;
            file.cached.write(position, fits);
            let first = position / SECTOR * SECTOR;
            let mut whole = vec![0; to_usize(end.next_multiple_of(SECTOR) - first)];
            file.cached.read(first, &mut whole);
            for sector in first / SECTOR..end.div_ceil(SECTOR) {
                file.lost.remove(&sector);
            }
            file.pending.push(Pending {
                change,
                kind: PendingKind::Write(first, Bytes::from(whole)),
            });
            file.write_back_old();
        }
        if room < bytes.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Returns how many of the `size` bytes fit on the disk.
    fn room_for(&mut self, inode: u64, position: u64, size: usize) -> io::Result<usize> {
        let new: Vec<u64> = self.inode(inode)?.new_pages(position, size).collect();
        if new.is_empty() {
            return Ok(size);
        }
        let first_without = new.get(to_usize(self.available() / PAGE));
        Ok(first_without.map_or(size, |page| to_usize((page * PAGE).saturating_sub(position)).min(size)))
    }

    /// Returns the sequence number of the last change covered by a sync that starts now.
    pub(crate) fn sync_begins(&self) -> u64 {
        self.changes
    }

    pub(crate) fn sync_ends(&mut self, world: &World, node: NodeId, inode: u64, up_to: u64) -> io::Result<()> {
        let file = self.inode(inode)?;
        if world.allows(node, FaultKind::LyingSync) {
            if !file.pending.is_empty() {
                world.count_fault(FaultKind::LyingSync);
            }
            return Ok(());
        }
        let failed = world.roll(node, FaultKind::SyncError);
        let (now, later) = std::mem::take(&mut file.pending)
            .into_iter()
            .partition(|pending| pending.change <= up_to);
        file.pending = later;
        for pending in now {
            match &pending.kind {
                PendingKind::Write(position, bytes) if failed && world.below(2) == 0 => {
                    let sectors = position / SECTOR..position / SECTOR + bytes.len() as u64 / SECTOR;
                    file.lost.extend(sectors);
                }
                PendingKind::Write(position, bytes) if world.allows(node, FaultKind::MisdirectedWrite) => {
                    world.count_fault(FaultKind::MisdirectedWrite);
                    let sectors = file.durable.length.div_ceil(SECTOR).max(1);
                    let instead = world.below(sectors) * SECTOR;
                    let (stray, rest) = bytes.split_at(SECTOR_SIZE.min(bytes.len()));
                    file.durable.write(instead, stray);
                    file.durable.write(position + SECTOR, rest);
                }
                kind => file.apply(kind),
            }
        }
        if failed { Err(disk_error()) } else { Ok(()) }
    }

    pub(crate) fn allocate(&mut self, inode: u64, size: u64) -> io::Result<()> {
        let available = self.available();
        self.changes += 1;
        let change = self.changes;
        let file = self.inode(inode)?;
        let before = file.used();
        let reserved = file.reserved;
        file.reserved = reserved.max(size);
        file.count_pages();
        if file.used() - before > available {
            file.reserved = reserved;
            file.count_pages();
            return Err(io::ErrorKind::StorageFull.into());
        }
        if size > file.cached.length {
            file.cached.set_length(size);
            file.pending.push(Pending {
                change,
                kind: PendingKind::Length(size),
            });
        }
        Ok(())
    }

    pub(crate) fn set_len(&mut self, inode: u64, size: u64) -> io::Result<()> {
        self.changes += 1;
        let change = self.changes;
        let file = self.inode(inode)?;
        file.reserved = file.reserved.min(size);
        file.cached.set_length(size);
        file.count_pages();
        file.lost.split_off(&size.div_ceil(SECTOR));
        file.pending.push(Pending {
            change,
            kind: PendingKind::Length(size),
        });
        Ok(())
    }

    // Faults.

    /// Releases the handles and locks of a process that has exited.
    pub(crate) fn process_ended(&mut self) {
        self.locks.clear();
        for file in self.inodes.values_mut() {
            file.handles = 0;
        }
        self.forget_unnamed();
    }

    /// Applies a power cut, leaving only the state that the machine finds after a reboot.
    pub(crate) fn power_cut(&mut self, world: &World, node: NodeId) {
        self.cut_names(world, node);
        let oldest = self
            .inodes
            .values()
            .filter_map(|file| file.pending.first())
            .map(|pending| pending.change)
            .min();
        let span = oldest.map_or(0, |oldest| self.changes + 1 - oldest);
        let cut = PowerCutEffects {
            drops: world.allows(node, FaultKind::DroppedWrite),
            reorders: world.allows(node, FaultKind::ReorderedWrite),
            tears: world.allows(node, FaultKind::TornWrite),
            lengths: world.allows(node, FaultKind::LostLength),
            kept: [0, 100_000, 500_000, 900_000, 1_000_000][world.below_usize(5)],
            last_kept: oldest.unwrap_or(0) + world.below(span + 1),
        };
        for file in self.inodes.values_mut() {
            file.power_cut(world, cut);
        }
        self.names.clone_from(&self.durable_names);
        self.forget_unnamed();
    }

    fn cut_names(&mut self, world: &World, node: NodeId) {
        let loses = world.allows(node, FaultKind::LostName);
        let mut lost_in: BTreeSet<PathBuf> = BTreeSet::new();
        for (_, change) in std::mem::take(&mut self.pending_names) {
            let directories = change.directories();
            let lost =
                directories.iter().any(|directory| lost_in.contains(*directory)) || (loses && world.below(3) == 0);
            if lost {
                world.count_fault(FaultKind::LostName);
                lost_in.extend(directories.into_iter().map(Path::to_owned));
            } else {
                change.apply(&mut self.durable_names);
            }
        }
    }

    /// Flips a bit of a file, on the disk and in the cache.
    pub(crate) fn flip_bit(&mut self, path: &Path, position: u64, bit: u64) -> io::Result<()> {
        let Some(Entry::File(inode)) = self.entry(&plain(path)) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let file = self.inode(inode)?;
        if position >= file.cached.length {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        for content in [&mut file.cached, &mut file.durable] {
            content.flip(position, bit);
        }
        Ok(())
    }

    /// The bytes of a file as a process would read them, without faults.
    pub(crate) fn peek(&self, path: &Path) -> Option<Vec<u8>> {
        let Some(Entry::File(inode)) = self.entry(&plain(path)) else {
            return None;
        };
        let file = self.inodes.get(&inode)?;
        let mut bytes = vec![0; to_usize(file.cached.length)];
        file.cached.read(0, &mut bytes);
        Some(bytes)
    }
}

impl Content {
    fn flip(&mut self, position: u64, bit: u64) {
        let mut byte = [0];
        self.read(position, &mut byte);
        byte[0] ^= 1 << (bit % 8);
        self.write(position, &byte);
    }
}

impl Inode {
    /// Randomly evicts cached sectors that are marked clean but never reached the disk.
    fn evict_lost(&mut self, world: &World, sectors: std::ops::Range<u64>) {
        let candidates: Vec<u64> = self.lost.range(sectors).copied().collect();
        for sector in candidates {
            if world.below(4) == 0 {
                self.lost.remove(&sector);
                let mut bytes = [0; SECTOR_SIZE];
                self.durable.read(sector * SECTOR, &mut bytes);
                self.cached.write(sector * SECTOR, &bytes);
            }
        }
    }

    /// Flips a bit on disk and in the cache, unless the cache has newer data for that sector. Returns whether the bit
    /// was flipped.
    fn corrupt_bit(&mut self, position: u64, bit: u64) -> bool {
        let sector = position / SECTOR * SECTOR;
        let newer = self.pending.iter().any(|pending| match &pending.kind {
            PendingKind::Write(first, bytes) => (*first..first + bytes.len() as u64).contains(&sector),
            PendingKind::Length(_) => false,
        });
        if newer || self.lost.contains(&(position / SECTOR)) {
            return false;
        }
        self.durable.flip(position, bit);
        self.cached.flip(position, bit);
        true
    }

    fn power_cut(&mut self, world: &World, cut: PowerCutEffects) {
        let mut lost_length = false;
        let mut lost_shrink = false;
        let mut lost_write = false;
        let mut length = self.durable.length;
        for pending in std::mem::take(&mut self.pending) {
            let beyond = cut.drops && !cut.reorders && pending.change > cut.last_kept;
            match &pending.kind {
                PendingKind::Length(to) => {
                    lost_length |= cut.lengths && (beyond || world.below(4) == 0);
                    if lost_length {
                        world.count_fault(FaultKind::LostLength);
                        lost_shrink |= *to < length;
                    } else {
                        self.durable.set_length(*to);
                    }
                    length = *to;
                }
                PendingKind::Write(position, bytes) => {
                    let dropped = lost_shrink || beyond || (cut.drops && cut.reorders && !world.chance(cut.kept));
                    if dropped {
                        world.count_fault(FaultKind::DroppedWrite);
                        lost_write = true;
                        continue;
                    }
                    if lost_write {
                        world.count_fault(FaultKind::ReorderedWrite);
                    }
                    let last = cut.drops && !cut.reorders && pending.change == cut.last_kept;
                    if cut.tears && (last || world.below(4) == 0) && bytes.len() > SECTOR_SIZE {
                        world.count_fault(FaultKind::TornWrite);
                        self.durable.write_torn(world, *position, bytes);
                        lost_write = true;
                    } else {
                        self.durable.write(*position, bytes);
                    }
                }
            }
        }
        self.forget_cache();
    }

    /// Simulates a reboot: resets the cache to the durable contents.
    fn forget_cache(&mut self) {
        // Bytes written past a lost length change must not reappear when the file grows again.
        let length = self.durable.length;
        self.durable.truncate(length);
        self.cached = self.durable.clone();
        self.lost.clear();
        self.unfinished.clear();
        self.reserved = self.reserved.min(length);
        self.count_pages();
    }
}

impl Content {
    /// Writes a prefix, a suffix or any subset of the sectors, never all of them.
    fn write_torn(&mut self, world: &World, position: u64, bytes: &[u8]) {
        let sectors = bytes.len() / SECTOR_SIZE;
        let kept = world.below_usize(sectors);
        let way = world.below(3);
        let spared = world.below_usize(sectors);
        for (sector, chunk) in bytes.chunks(SECTOR_SIZE).enumerate() {
            let keep = match way {
                0 => sector < kept,
                1 => sector >= sectors - kept,
                _ => sector != spared && world.below(2) == 0,
            };
            if keep {
                self.write(position + (sector * SECTOR_SIZE) as u64, chunk);
            }
        }
    }
}

impl NameChange {
    fn directories(&self) -> Vec<&Path> {
        let parent = |path| Path::parent(path).unwrap_or(Path::new(""));
        match self {
            NameChange::Add(path, _) | NameChange::Remove(path) => vec![parent(path)],
            NameChange::Rename(from, to, _) | NameChange::Exchange([(from, _), (to, _)]) => {
                vec![parent(from), parent(to)]
            }
        }
    }

    fn is_removal_of(&self, name: &Path) -> bool {
        matches!(self, NameChange::Remove(path) if path == name)
    }

    fn touches(&self, directory: &Path) -> bool {
        self.directories().contains(&directory)
    }

    fn apply(&self, names: &mut BTreeMap<PathBuf, Entry>) {
        match self {
            NameChange::Add(path, inode) => {
                names.insert(path.clone(), Entry::File(*inode));
            }
            NameChange::Rename(from, to, inode) => {
                names.remove(from);
                names.insert(to.clone(), Entry::File(*inode));
            }
            NameChange::Exchange(pair) => names.extend(pair.clone().map(|(path, inode)| (path, Entry::File(inode)))),
            NameChange::Remove(path) => {
                names.remove(path);
            }
        }
    }
}

fn inodes_of(names: &BTreeMap<PathBuf, Entry>) -> BTreeSet<u64> {
    names
        .values()
        .filter_map(|entry| match entry {
            Entry::File(inode) => Some(*inode),
            Entry::Directory => None,
        })
        .collect()
}

/// Removes `.` and repeated slashes, so that each file has one path.
fn plain(path: &Path) -> PathBuf {
    path.components()
        .filter(|part| !matches!(part, std::path::Component::CurDir))
        .collect()
}

/// EIO, as a failing device returns it.
pub(crate) fn disk_error() -> io::Error {
    io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error())
}

fn to_usize(value: u64) -> usize {
    usize::try_from(value).expect("a simulation runs on a 64-bit machine")
}
