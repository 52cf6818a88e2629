//! A bounded set of open files, so that the size of a store does not depend on the descriptor limit.
//!
//! A file with unsynced writes is pinned: closing it could lose the report of a failed writeback, and reopening it
//! could fail.

use runtime::Instant;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A file that has not been used for this long is closed.
const IDLE: Duration = Duration::from_secs(60);

/// Open files by key. A file that is evicted stays open until its last user drops it. No borrow outlives a call.
#[derive(Debug)]
pub(crate) struct OpenFiles<F> {
    /// Least recently used first.
    files: RefCell<VecDeque<OpenFile<F>>>,
    /// The maximum number of open files, excluding pinned files.
    limit: Cell<usize>,
}

#[derive(Debug)]
struct OpenFile<F> {
    key: u64,
    file: Rc<F>,
    pinned: bool,
    used: Instant,
}

impl<F> OpenFiles<F> {
    pub(crate) fn new(limit: usize) -> OpenFiles<F> {
        OpenFiles {
            files: RefCell::default(),
            limit: Cell::new(limit),
        }
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.set(limit);
        self.evict();
    }

    /// Returns the file for `key`, opening it with `open` if necessary. If `pin` is set, the file stays open until
    /// [`OpenFiles::unpin_below`].
    pub(crate) async fn get<E>(
        &self,
        key: u64,
        pin: bool,
        open: impl AsyncFnOnce() -> Result<F, E>,
    ) -> Result<Rc<F>, E> {
        if let Some(file) = self.touch(key, pin) {
            return Ok(file);
        }
        let file = Rc::new(open().await?);
        // Another task may have opened it in the meantime.
        if let Some(file) = self.touch(key, pin) {
            return Ok(file);
        }
        self.files.borrow_mut().push_back(OpenFile {
            key,
            file: Rc::clone(&file),
            pinned: pin,
            used: Instant::now(),
        });
        self.evict();
        Ok(file)
    }

    fn touch(&self, key: u64, pin: bool) -> Option<Rc<F>> {
        let mut files = self.files.borrow_mut();
        let at = files.iter().rposition(|open| open.key == key)?;
        if at + 1 < files.len() {
            let open = files.remove(at)?;
            files.push_back(open);
        }
        let open = files.back_mut()?;
        if !open.pinned {
            open.pinned = pin;
            open.used = Instant::now();
        }
        Some(Rc::clone(&open.file))
    }

    /// Allows files with keys below `key` to be closed.
    pub(crate) fn unpin_below(&self, key: u64) {
        for open in self.files.borrow_mut().iter_mut().filter(|open| open.key < key) {
            open.pinned = false;
        }
        self.evict();
    }

    pub(crate) fn close(&self, key: u64) {
        self.files.borrow_mut().retain(|open| open.key != key);
    }

    pub(crate) fn close_idle(&self) {
        let mut files = self.files.borrow_mut();
        files.retain(|open| open.pinned || open.used.elapsed() < IDLE);
    }

    fn evict(&self) {
        let mut files = self.files.borrow_mut();
        let unpinned = files.iter().filter(|open| !open.pinned).count();
        let mut excess = unpinned.saturating_sub(self.limit.get());
        files.retain(|open| {
            let evicted = excess > 0 && !open.pinned;
            excess -= usize::from(evicted);
            !evicted
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_file_is_closed_unless_it_is_pinned() {
        crate::tests::run(async {
            let files = OpenFiles::new(2);
            for (key, pin) in [(0, true), (1, false), (2, false), (1, false), (3, false)] {
                files.get(key, pin, async || Ok::<_, ()>(())).await.unwrap();
            }
            let open = || files.files.borrow().iter().map(|open| open.key).collect::<Vec<_>>();
            assert_eq!(open(), [0, 1, 3]);
            files.unpin_below(1);
            assert_eq!(open(), [1, 3]);
        });
    }
}
