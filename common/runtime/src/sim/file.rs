//! Implements [`crate::file`] on a simulated disk, with latencies and injected errors.

use crate::file::{DiskSpace, OpenOptions};
use crate::mapped_window::Miss;
use crate::sim::disk::states::Moment;
use crate::sim::disk::{Disk, PAGE, disk_error};
use crate::sim::fault::FaultKind;
use crate::sim::heap::Owner;
use crate::sim::time::Sleep;
use crate::sim::transient::Operation;
use crate::sim::world::Trace;
use crate::sim::{CoreId, NodeContext, Transient};
use crate::world::simulated;
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct SimFile {
    place: CoreId,
    inode: u64,
    write: bool,
}

impl SimFile {
    pub(crate) async fn open(path: &Path, options: OpenOptions) -> io::Result<SimFile> {
        take_time(Cost::Metadata).await;
        let here = expect_here();
        let creates = (options.create || options.create_new) && !with_disk(&here, |disk| Ok(disk.exists(path)))?;
        here.attempt(if creates { Operation::Create } else { Operation::Open })?;
        let inode = change(&here, |disk| disk.open(path, options.create, options.create_new))?;
        here.world.trace(Trace::DiskName, inode, 0);
        Ok(SimFile {
            place: here.place,
            inode,
            write: options.write,
        })
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        with_disk(&attempt(Operation::Read)?, |disk| disk.len(self.inode))
    }

    pub(crate) fn data_ranges(&self, within: Range<u64>) -> io::Result<Vec<Range<u64>>> {
        with_disk(&attempt(Operation::Read)?, |disk| disk.data_ranges(self.inode, &within))
    }

    pub(crate) async fn read_at(&self, position: u64, size: usize) -> io::Result<Bytes> {
        // Most reads find their pages in the cache.
        if expect_here().world.below(4) == 0 {
            take_time(Cost::Data).await;
        }
        let here = expect_here();
        if size < 2 || !here.world.injects(here.place.node, Transient::ShortRead) {
            return self.read_now(position, size);
        }
        let short = 1 + here.world.below_usize(size - 1);
        drop(here);
        let first = self.read_now(position, short)?;
        if first.len() < short {
            return Ok(first);
        }
        take_time(Cost::Data).await;
        let rest = self.read_now(position + short as u64, size - short)?;
        Ok([first, rest].concat().into())
    }

    fn read_now(&self, position: u64, size: usize) -> io::Result<Bytes> {
        let here = attempt(Operation::Read)?;
        here.world
            .trace(Trace::DiskRead, self.inode, position ^ ((size as u64) << 48));
        with_disk(&here, |disk| {
            disk.read(&here.world, here.place.node, self.inode, position, size)
        })
    }

    pub(crate) async fn write_at(&self, position: u64, parts: &[Bytes]) -> io::Result<()> {
        if !self.write {
            return Err(io::Error::from_raw_os_error(rustix::io::Errno::BADF.raw_os_error()));
        }
        let bytes = parts.concat();
        // The kernel may wait for a free page at any page boundary, and a crash can happen there.
        let pages = (position + bytes.len() as u64) / PAGE - position / PAGE;
        let first = if pages > 0 && expect_here().world.below(8) == 0 {
            let edge = (position / PAGE + 1 + expect_here().world.below(pages)) * PAGE;
            let first = usize::try_from(edge - position).map_or(0, |first| first.min(bytes.len()));
            self.write_now(position, &bytes[..first])?;
            take_time(Cost::Data).await;
            first
        } else {
            0
        };
        self.write_now(position + first as u64, &bytes[first..])
    }

    /// Simulates a write on a background thread, which often adds a queueing delay.
    pub(crate) async fn write_off_core(&self, position: u64, parts: &[Bytes]) -> io::Result<()> {
        if expect_here().world.below(2) == 0 {
            take_time(Cost::Metadata).await;
        }
        self.write_at(position, parts).await
    }

    fn write_now(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let here = expect_here();
        here.world
            .trace(Trace::DiskWrite, self.inode, position ^ ((bytes.len() as u64) << 48));
        let some = |share: usize| &bytes[..here.world.below_usize(share)];
        if let Err(error) = here.attempt(Operation::Write) {
            with_disk(&here, |disk| disk.write(self.inode, position, some(bytes.len())))?;
            return Err(error);
        }
        if here.world.roll(here.place.node, FaultKind::WriteError) {
            with_disk(&here, |disk| disk.write(self.inode, position, some(bytes.len())))?;
            return Err(disk_error());
        }
        if here.world.roll(here.place.node, FaultKind::DiskFull) {
            with_disk(&here, |disk| disk.write(self.inode, position, some(bytes.len())))?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        change(&here, |disk| disk.write(self.inode, position, bytes))
    }

    /// A direct write: partly visible while in flight, and fully durable on completion.
    pub(crate) async fn write_direct(&self, position: u64, parts: &[Bytes]) -> io::Result<()> {
        let bytes = parts.concat();
        let here = attempt(Operation::Write)?;
        let size = bytes.len() as u64;
        here.world.trace(Trace::DiskWrite, self.inode, position ^ (size << 48));
        let node = here.place.node;
        let full = here.world.roll(node, FaultKind::DiskFull);
        let begun = change(&here, |disk| {
            disk.direct_begins(&here.world, self.inode, position, &bytes)
        })?;
        drop(here);
        take_time(Cost::Sync).await;
        let here = expect_here();
        here.world.trace(Trace::DiskSync, self.inode, begun);
        if full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        here.world.disk_moment(node, Moment::Syncing);
        with_disk(&here, |disk| {
            disk.direct_ends(&here.world, node, (self.inode, begun), position, &bytes)
        })
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        let here = expect_here();
        let up_to = with_disk(&here, |disk| Ok(disk.sync_begins()))?;
        drop(here);
        take_time(Cost::Sync).await;
        let here = expect_here();
        here.world.trace(Trace::DiskSync, self.inode, up_to);
        here.world.disk_moment(here.place.node, Moment::Syncing);
        with_disk(&here, |disk| {
            disk.sync_ends(&here.world, here.place.node, self.inode, up_to)
        })
    }

    pub(crate) async fn allocate(&self, size: u64) -> io::Result<()> {
        take_time(Cost::Metadata).await;
        let here = attempt(Operation::Write)?;
        here.world.trace(Trace::DiskWrite, self.inode, size);
        if here.world.roll(here.place.node, FaultKind::DiskFull) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        change(&here, |disk| disk.allocate(self.inode, size))
    }

    pub(crate) async fn set_len(&self, size: u64) -> io::Result<()> {
        take_time(Cost::Metadata).await;
        let here = attempt(Operation::Write)?;
        here.world.trace(Trace::DiskWrite, self.inode, size);
        change(&here, |disk| disk.set_len(self.inode, size))
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Some(here) = simulated()
            && here.world.is_alive(self.place)
        {
            here.world.disks.borrow_mut()[self.place.node.0].close(self.inode);
        }
    }
}

/// Implements [`crate::MappedWindow`]. It keeps its file open, and loses a page to every fault that affects a read.
#[derive(Debug)]
pub(crate) struct SimWindow {
    file: SimFile,
    part: Range<u64>,
    /// `None` if the mapping has failed.
    mapped_at: Option<u64>,
}

impl SimWindow {
    pub(crate) fn new(file: &SimFile, part: Range<u64>) -> SimWindow {
        expect_here().world.disks.borrow_mut()[file.place.node.0].duplicate(file.inode);
        SimWindow {
            file: SimFile { ..*file },
            part,
            mapped_at: attempt(Operation::Read).ok().map(|_here| time_of(Cost::Metadata)),
        }
    }

    pub(crate) fn copy(&self, ranges: &[(u64, usize)], into: &mut Vec<u8>) -> Result<(), Miss> {
        let here = expect_here();
        let is_inside = |&(position, size): &_| self.part.start <= position && position + size as u64 <= self.part.end;
        if self.mapped_at.is_none_or(|time| here.world.now() < time) || !ranges.iter().all(is_inside) {
            return Err(Miss::NotMapped);
        }
        let is_evicted = here.world.injects(here.place.node, Transient::ShortRead);
        for &(position, size) in ranges {
            match self.file.read_now(position, size) {
                Ok(bytes) if bytes.len() == size && !is_evicted => into.extend_from_slice(&bytes),
                _ => {
                    here.world.count_mark("mapped page lost");
                    return Err(Miss::LostPage);
                }
            }
        }
        Ok(())
    }
}

/// A simulated file lock, held until it is dropped or the process exits.
#[derive(Debug)]
pub(crate) struct SimLock {
    place: CoreId,
    path: PathBuf,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        if let Some(here) = simulated()
            && here.world.is_alive(self.place)
        {
            here.world.disks.borrow_mut()[self.place.node.0].unlock(&self.path);
        }
    }
}

pub(crate) async fn lock(path: &Path) -> io::Result<SimLock> {
    let here = attempt(Operation::Open)?;
    with_disk(&here, |disk| disk.lock(path))?;
    Ok(SimLock {
        place: here.place,
        path: path.to_owned(),
    })
}

pub(crate) async fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = SimFile::open(path, OpenOptions::read_only()).await?;
    let size = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    Ok(file.read_at(0, size).await?.to_vec())
}

pub(crate) async fn replace(path: &Path, contents: Vec<u8>) -> io::Result<()> {
    let temporary = crate::file::temporary_name(path);
    write_synced(&temporary, contents.into()).await?;
    rename(&temporary, path).await?;
    sync_directory(crate::file::parent(path)).await
}

pub(crate) async fn rotate(path: &Path, previous: &Path, contents: Bytes) -> io::Result<()> {
    let temporary = crate::file::temporary_name(path);
    let remove_temporary = || drop(change(&expect_here(), |disk| disk.remove(&temporary)));
    // A leftover is not overwritten, because a power cut may give it the name `path` again.
    remove_temporary();
    let rotated = async {
        write_synced(&temporary, contents).await?;
        match change(&attempt(Operation::Write)?, |disk| disk.exchange(&temporary, path)) {
            Ok(()) => rename(&temporary, previous).await?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => rename(&temporary, path).await?,
            Err(error) => return Err(error),
        }
        sync_directory(crate::file::parent(path)).await
    };
    rotated.await.inspect_err(|_error| remove_temporary())
}

async fn write_synced(path: &Path, contents: Bytes) -> io::Result<()> {
    let file = SimFile::open(path, OpenOptions::read_write()).await?;
    file.set_len(0).await?;
    file.write_at(0, &[contents]).await?;
    file.sync_data().await
}

pub(crate) async fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    take_time(Cost::Metadata).await;
    with_disk(&attempt(Operation::Open)?, |disk| disk.list(directory))
}

pub(crate) async fn create_directory(path: &Path) -> io::Result<()> {
    take_time(Cost::Metadata).await;
    let here = expect_here();
    if !with_disk(&here, |disk| Ok(disk.exists(path)))? {
        here.attempt(Operation::Create)?;
    }
    with_disk(&here, |disk| disk.create_directory(path))
}

pub(crate) async fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let here = attempt(Operation::Write)?;
    here.world.trace(Trace::DiskName, 0, 1);
    change(&here, |disk| disk.rename(from, to))
}

pub(crate) async fn remove(path: &Path) -> io::Result<()> {
    take_time(Cost::Metadata).await;
    let here = attempt(Operation::Remove)?;
    here.world.trace(Trace::DiskName, 0, 2);
    change(&here, |disk| disk.remove(path))
}

pub(crate) async fn exists(path: &Path) -> io::Result<bool> {
    with_disk(&attempt(Operation::Read)?, |disk| Ok(disk.exists(path)))
}

pub(crate) async fn sync_directory(directory: &Path) -> io::Result<()> {
    take_time(Cost::Sync).await;
    let here = expect_here();
    here.world.trace(Trace::DiskName, 0, 3);
    // The directory is opened first, and that can fail before anything was synced.
    here.attempt(Operation::Open)?;
    if here.world.roll(here.place.node, FaultKind::SyncError) {
        return Err(disk_error());
    }
    here.world.disk_moment(here.place.node, Moment::Syncing);
    with_disk(&here, |disk| disk.sync_directory(directory))
}

pub(crate) async fn disk_space() -> io::Result<DiskSpace> {
    with_disk(&attempt(Operation::Read)?, |disk| Ok(disk.space()))
}

/// The latency class of an operation.
#[derive(Clone, Copy, Debug)]
enum Cost {
    Metadata,
    Data,
    Sync,
}

async fn take_time(cost: Cost) {
    Sleep::until(time_of(cost)).await;
}

fn time_of(cost: Cost) -> u64 {
    let here = expect_here();
    let world = &here.world;
    let (least, most) = match cost {
        Cost::Metadata => (Duration::from_micros(10), Duration::from_micros(200)),
        Cost::Data => (Duration::from_micros(50), Duration::from_micros(500)),
        Cost::Sync => (Duration::from_micros(70), Duration::from_millis(2)),
    };
    let mut time = world.between(least, most);
    if world.roll(here.place.node, FaultKind::DiskStall) {
        time += world.between(Duration::from_secs(1), Duration::from_secs(30));
    }
    world.now().saturating_add(time)
}

fn with_disk<T>(here: &NodeContext, work: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
    here.check_alive()?;
    work(&mut here.world.disks.borrow_mut()[here.place.node.0])
}

/// Runs an operation that may change the disk, then notifies the disk observer.
fn change<T>(here: &NodeContext, work: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
    let _owner = Owner::nobody();
    let done = with_disk(here, work);
    here.world.disk_moment(here.place.node, Moment::Changed);
    done
}

/// Returns the current node's context, or an error if one is injected for this operation.
fn attempt(operation: Operation) -> io::Result<NodeContext> {
    let here = expect_here();
    here.attempt(operation)?;
    Ok(here)
}

fn expect_here() -> NodeContext {
    simulated().expect("a simulated file is used by its own simulation")
}
