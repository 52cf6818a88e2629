//! Maps the parts of a log in which readers need many small ranges, so that those cost no kernel request each.
//!
//! The log is tracked in *windows*, which are aligned to the start of their segment. A window is *dense* once it has
//! served so many ranges that a mapping would have been cheaper. Readers near a dense window map ahead of themselves.
//!
//! Windows are forgotten in the order of their first use, with their counts. Readers that need more windows than the
//! limit therefore make none dense, and do not map the same ones again and again.

use crate::position::Position;
use bytes::Bytes;
use runtime::{File, Instant, MappedWindow, machine};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::time::Duration;

const WINDOW_SIZE: u64 = 2 << 20;
/// A window is dense with one range per this many bytes, which is 409 ranges.
const DENSE_SPACING: u64 = 5 << 10;
/// A mapping saves little for ranges of this size. It extends this far into the next window, for its last range.
const RANGE_SIZE_MAX: u64 = 16 << 10;
/// The number of windows before a read in which a dense one counts.
const DENSE_REACH: u64 = 8;
/// The distance to map beyond the next read of the same length, so that the mapping is ready in time.
const AHEAD: u64 = 2 * WINDOW_SIZE;
/// The limit on the windows of a shard. Mapped pages count as resident, and are more work for the kernel to evict.
const BYTES_MAX: u64 = 256 << 20;
/// A window is forgotten after this time, and at most half as much again.
pub(crate) const LIFETIME: Duration = Duration::from_secs(2);

/// The recently read windows of one log. No borrow outlives a call.
#[derive(Debug)]
pub(crate) struct MappedWindows {
    /// By their first position.
    windows: RefCell<BTreeMap<Position, Window>>,
    /// The same windows with their expiry times, oldest first.
    order: RefCell<VecDeque<(Instant, Position)>>,
    /// The size of a whole window, which is less in a small segment.
    window_size: u64,
    windows_max: u64,
    has_expiry_task: Cell<bool>,
}

#[derive(Debug, Default)]
struct Window {
    /// The number of ranges that were read from it, in any way.
    ranges: u64,
    mapped: Option<MappedWindow>,
}

impl MappedWindows {
    /// All `shards` together map at most an eighth of the memory.
    pub(crate) fn new(segment_size: u64, shards: u8) -> Rc<MappedWindows> {
        let share = machine::memory().map_or(BYTES_MAX, |memory| memory / 8 / u64::from(shards));
        Rc::new(MappedWindows {
            windows: RefCell::default(),
            order: RefCell::default(),
            window_size: WINDOW_SIZE.min(segment_size),
            windows_max: share.min(BYTES_MAX) / WINDOW_SIZE,
            has_expiry_task: Cell::new(false),
        })
    }

    /// Copies ascending (offset, size) ranges of a segment's file into one buffer, or returns `None` if they must be
    /// read. `written` is the segment's committed part. The caller must verify the bytes.
    pub(crate) fn copy(
        self: &Rc<Self>,
        file: &File,
        written: Range<Position>,
        ranges: &[(u64, usize)],
    ) -> Option<Bytes> {
        let (first, last) = (ranges.first()?.0, ranges.last()?.0);
        let (count, size) = (ranges.len() as u64, ranges.iter().map(|range| range.1).sum::<usize>());
        let wanted =
            first / WINDOW_SIZE..=(last + (last - first) + AHEAD).min(written.end - written.start - 1) / WINDOW_SIZE;
        // Each window costs one kernel request, which checks its pages.
        let saves_requests = last - first < count * WINDOW_SIZE / 2 && size as u64 / count < RANGE_SIZE_MAX;
        if !saves_requests || wanted.end() - wanted.start() >= self.windows_max / 2 {
            return None;
        }
        let start_of = |offset: u64| written.start + offset / WINDOW_SIZE * WINDOW_SIZE;
        let by_window = || ranges.chunk_by(|one, next| one.0 / WINDOW_SIZE == next.0 / WINDOW_SIZE);
        let mut windows = self.windows.borrow_mut();
        for part in by_window() {
            self.track(&mut windows, start_of(part[0].0)).ranges += part.len() as u64;
        }
        let near = start_of(first).saturating_sub(DENSE_REACH * self.window_size)..=start_of(last);
        let is_dense = |(_start, window): (_, &Window)| window.ranges >= self.window_size / DENSE_SPACING;
        if !windows.range(near).any(is_dense) {
            return None;
        }
        for offset in wanted.map(|number| number * WINDOW_SIZE) {
            let end = (offset + WINDOW_SIZE + RANGE_SIZE_MAX).min(written.end - written.start);
            let window = self.track(&mut windows, start_of(offset));
            window
                .mapped
                .get_or_insert_with(|| MappedWindow::new(file, offset..end));
        }
        let mut buffer = Vec::with_capacity(size);
        for part in by_window() {
            let mapped = windows.get(&start_of(part[0].0))?.mapped.as_ref()?;
            mapped.copy(part, &mut buffer).then_some(())?;
        }
        runtime::mark!("log copied from a mapped window");
        Some(buffer.into())
    }

    /// Unmaps the windows that start in a range of the log, so that they keep no disk space.
    pub(crate) async fn release(&self, range: Range<Position>) {
        self.windows
            .borrow_mut()
            .retain(|start, _window| !range.contains(start));
        self.order
            .borrow_mut()
            .retain(|(_expiry, start)| !range.contains(start));
        runtime::mapped_window::unmapped().await;
    }

    /// Returns the window at `start`. A new one may displace the oldest.
    fn track<'a>(self: &Rc<Self>, windows: &'a mut BTreeMap<Position, Window>, start: Position) -> &'a mut Window {
        if !windows.contains_key(&start) {
            let mut order = self.order.borrow_mut();
            if let Some((_expiry, oldest)) = order.pop_front_if(|_| windows.len() as u64 >= self.windows_max) {
                windows.remove(&oldest);
            }
            order.push_back((Instant::now() + LIFETIME, start));
            if !self.has_expiry_task.replace(true) {
                runtime::spawn(expire(Rc::downgrade(self)));
            }
        }
        windows.entry(start).or_default()
    }

    /// The number of windows that are mapped, or being mapped.
    #[cfg(test)]
    pub(crate) fn mapped(&self) -> usize {
        let windows = self.windows.borrow();
        windows.values().filter(|window| window.mapped.is_some()).count()
    }
}

/// Forgets expired windows, and exits when none is left.
async fn expire(table: Weak<MappedWindows>) {
    loop {
        runtime::sleep(LIFETIME / 2).await;
        let Some(table) = table.upgrade() else { return };
        let (mut order, now) = (table.order.borrow_mut(), Instant::now());
        while let Some((_expiry, start)) = order.pop_front_if(|(expiry, _start)| *expiry <= now) {
            table.windows.borrow_mut().remove(&start);
        }
        if order.is_empty() {
            return table.has_expiry_task.set(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::OpenOptions;

    /// Runs `test` with a function that reads 32 ranges in a window, and returns the number of mapped windows.
    fn with_reads(test: impl FnOnce(&dyn Fn(u64) -> u64, u64)) {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        crate::tests::run(async {
            let file = File::open(&path, OpenOptions::existing()).await.unwrap();
            let windows = MappedWindows::new(1 << 30, 1);
            let read = |number: u64| {
                let ranges = Vec::from_iter((0..32).map(|index| (number * WINDOW_SIZE + index * 8192, 1000)));
                assert_eq!(
                    windows.copy(&file, Position::ZERO..Position::new(1 << 30), &ranges),
                    None
                );
                windows.mapped() as u64
            };
            test(&read, windows.windows_max);
        });
    }

    #[test]
    fn a_long_backlog_maps_no_more_than_the_limit() {
        with_reads(|read, limit| {
            let peak = (0..3 * limit * 16).map(|pull| read(pull / 16)).max();
            assert_eq!(peak, Some(limit));
        });
    }

    #[test]
    fn readers_that_need_more_windows_than_the_limit_map_none() {
        with_reads(|read, limit| assert!((0..100 * limit).all(|pull| read(pull % (limit + 1)) == 0)));
    }
}
