//! Direct writes (`O_DIRECT|O_DSYNC`) on a simulated disk.
//!
//! While a write is in flight, only some of its sectors are visible, and a power cut keeps any subset. On success, all
//! its sectors are durable, together with earlier pending changes to them and the file length. Other bytes of the file
//! do not become durable. Direct reads bypass the page cache, so once a write has failed or its process has exited, no
//! sector of it becomes durable without being visible.

use super::{Disk, Pending, PendingKind, SECTOR, SECTOR_SIZE, disk_error};
use crate::sim::NodeId;
use crate::sim::fault::FaultKind;
use crate::sim::world::World;
use bytes::Bytes;
use std::io;

impl Disk {
    /// Begins a write of whole sectors. Pass the returned sequence number to [`Disk::direct_ends`].
    pub(crate) fn direct_begins(&mut self, world: &World, inode: u64, position: u64, bytes: &[u8]) -> io::Result<u64> {
        if self.room_for(inode, position, bytes.len())? < bytes.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // Like the kernel, first write back the cached contents of these sectors.
        self.write_back(inode, position, bytes.len(), self.changes)?;
        self.changes += 1;
        let change = self.changes;
        let file = self.inode(inode)?;
        file.unreserved_pages += file.new_pages(position, bytes.len()).count() as u64;
        let end = position + bytes.len() as u64;
        if end > file.cached.length {
            file.cached.length = end;
            file.pending.push(Pending {
                change,
                kind: PendingKind::Length(end),
            });
        }
        if bytes.len() as u64 > SECTOR {
            file.cached.write_torn(world, position, bytes);
        }
        file.pending.push(Pending {
            change,
            kind: PendingKind::Write(position, Bytes::copy_from_slice(bytes)),
        });
        file.unfinished.insert(change);
        Ok(change)
    }

    /// Completes a direct write, either successfully or with EIO after writing only some sectors.
    pub(crate) fn direct_ends(
        &mut self,
        world: &World,
        node: NodeId,
        (inode, change): (u64, u64),
        position: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        self.inode(inode)?.unfinished.remove(&change);
        if world.roll(node, FaultKind::WriteError) || world.roll(node, FaultKind::SyncError) {
            // Any subset of the sectors may have been written, and the rest never will be.
            let file = self.inode(inode)?;
            file.durable.write_torn(world, position, bytes);
            for (at, sector) in (position..).step_by(SECTOR_SIZE).zip(bytes.chunks(SECTOR_SIZE)) {
                let mut durable = [0; SECTOR_SIZE];
                file.durable.read(at, &mut durable);
                if durable == sector {
                    file.cached.write(at, sector);
                }
            }
            file.pending
                .retain(|pending| pending.change != change || matches!(pending.kind, PendingKind::Length(_)));
            return Err(disk_error());
        }
        self.inode(inode)?.cached.write(position, bytes);
        if world.allows(node, FaultKind::LyingSync) {
            world.count_fault(FaultKind::LyingSync);
            return Ok(());
        }
        self.write_back(inode, position, bytes.len(), change)
    }

    /// Reduces the unfinished writes to their visible sectors. The kernel ends a thread only after its system call, so
    /// the other sectors cannot arrive once the process has exited.
    pub(crate) fn abandon_direct_writes(&mut self) {
        for file in self.inodes.values_mut() {
            let unfinished = std::mem::take(&mut file.unfinished);
            for pending in &mut file.pending {
                if let PendingKind::Write(position, bytes) = &mut pending.kind
                    && unfinished.contains(&pending.change)
                {
                    let mut visible = vec![0; bytes.len()];
                    file.cached.read(*position, &mut visible);
                    *bytes = Bytes::from(visible);
                }
            }
        }
    }

    /// Persists the pending changes up to sequence number `up_to` that affect the given sectors or the file length.
    fn write_back(&mut self, inode: u64, position: u64, size: usize, up_to: u64) -> io::Result<()> {
        let end = position + size as u64;
        let file = self.inode(inode)?;
        let concerned = |pending: &Pending| {
            pending.change <= up_to
                && match &pending.kind {
                    PendingKind::Length(_) => true,
                    PendingKind::Write(first, bytes) => *first < end && first + bytes.len() as u64 > position,
                }
        };
        let (now, later) = std::mem::take(&mut file.pending).into_iter().partition(concerned);
        file.pending = later;
        for pending in now {
            file.apply(&pending.kind);
        }
        Ok(())
    }
}
