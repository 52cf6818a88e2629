//! A bounded cache of cluster metadata that outlives its source.
//!
//! An old entry is fetched again by one task, however many callers need it. If that lookup fails or is slow, callers
//! get the last known value. Only a response that the object does not exist removes an entry, and a name that was never
//! fetched yields an error, never a default. [`Cache::get_current`] is for callers that must not use an old value.

use crate::refusal::{Outcome, Refusal};
use crate::wire::Code;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

/// The default bound of a cache. It exceeds the topics that a broker supports plus one retry topic per group.
pub(crate) const ENTRIES_MAX: usize = 250_000;
/// Maximum time that callers wait for a refresh when a stale value is available.
const STALE_WAIT: Duration = Duration::from_millis(500);
/// Pause after a failed lookup.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Cache<T> {
    entries: Rc<RefCell<HashMap<String, Rc<Entry<T>>>>>,
    entries_max: usize,
    /// Entries from earlier generations are treated as stale.
    generation: Cell<u64>,
}

struct Entry<T> {
    value: RefCell<Option<Rc<T>>>,
    /// The completion time of the last lookup, and the cache generation at its start.
    checked: Cell<(Instant, u64)>,
    /// Why the last lookup failed.
    failure: RefCell<Option<Refusal>>,
    fetching_since: Cell<Option<Instant>>,
    fetched: Notify,
}

impl<T: 'static> Cache<T> {
    pub(crate) fn new(entries_max: usize) -> Cache<T> {
        Cache {
            entries: Rc::new(RefCell::new(hash_map())),
            entries_max,
            generation: Cell::new(0),
        }
    }

    /// Marks all entries as stale, so that each is refreshed on its next use. The stale values are kept as a fallback.
    pub(crate) fn expire_all(&self) {
        self.generation.set(self.generation.get() + 1);
    }

    /// Returns the cached value for `name`. If it is older than `age_max`, refreshes it by calling `fetch` with the
    /// previous value.
    pub(crate) async fn get<F>(
        &self,
        name: &str,
        age_max: impl FnOnce(&T) -> Duration,
        fetch: impl FnOnce(Option<Rc<T>>) -> F,
    ) -> Outcome<Rc<T>>
    where
        F: Future<Output = Outcome<T>> + 'static,
    {
        let entry = self.entry(name);
        let known = entry.value.borrow().clone();
        let is_failing = entry.failure.borrow().is_some();
        if let Some(known) = &known {
            let (checked, generation) = entry.checked.get();
            let is_current = match is_failing {
                true => checked.elapsed() < RETRY_PAUSE,
                false => generation == self.generation.get() && checked.elapsed() < age_max(known),
            };
            if is_current {
                return Ok(Rc::clone(known));
            }
        }
        let fetched = entry.fetched.notified();
        let since = match entry.fetching_since.get() {
            Some(since) => since,
            None => self.start(name, &entry, fetch(known.clone())),
        };
        match known {
            None => fetched.await,
            Some(known) if is_failing => return Ok(known),
            Some(_known) => drop(runtime::timeout(STALE_WAIT.saturating_sub(since.elapsed()), fetched).await),
        }
        let value = entry.value.borrow().clone();
        value.ok_or_else(|| {
            let failure = entry.failure.borrow().clone();
            failure.expect("a lookup that leaves no value records its failure")
        })
    }

    /// Like [`Cache::get`], but waits for a refresh to finish, and fails if the refresh fails.
    pub(crate) async fn get_current<F>(
        &self,
        name: &str,
        age_max: Duration,
        fetch: impl FnOnce() -> F,
    ) -> Outcome<Rc<T>>
    where
        F: Future<Output = Outcome<T>> + 'static,
    {
        let entry = self.entry(name);
        let (checked, generation) = entry.checked.get();
        let is_recent = generation == self.generation.get() && checked.elapsed() < age_max;
        if !is_recent || entry.value.borrow().is_none() || entry.failure.borrow().is_some() {
            let fetched = entry.fetched.notified();
            if entry.fetching_since.get().is_none() {
                self.start(name, &entry, fetch());
            }
            fetched.await;
        }
        let (failure, value) = (entry.failure.borrow().clone(), entry.value.borrow().clone());
        failure.map_or_else(|| Ok(value.expect("a lookup that did not fail leaves its value")), Err)
    }

    /// Spawns a lookup as a separate task, so that it continues if its callers time out or are cancelled.
    fn start(&self, name: &str, entry: &Rc<Entry<T>>, lookup: impl Future<Output = Outcome<T>> + 'static) -> Instant {
        let (now, generation) = (Instant::now(), self.generation.get());
        entry.fetching_since.set(Some(now));
        let (name, entry, entries) = (name.to_owned(), Rc::clone(entry), Rc::clone(&self.entries));
        runtime::spawn(async move {
            let outcome = lookup.await;
            entry.failure.replace(outcome.as_ref().err().cloned());
            match outcome {
                Ok(value) => drop(entry.value.replace(Some(Rc::new(value)))),
                Err(refusal) if is_absence(&refusal) => drop(entry.value.take()),
                Err(refusal) => tracing::debug!(name, cause = refusal.text, "lookup failed; keeping any cached value"),
            }
            if entry.value.borrow().is_none() {
                entries.borrow_mut().remove(&name);
            }
            entry.checked.set((Instant::now(), generation));
            entry.fetching_since.set(None);
            entry.fetched.notify_waiters();
        });
        now
    }

    fn entry(&self, name: &str) -> Rc<Entry<T>> {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get(name) {
            return Rc::clone(entry);
        }
        if entries.len() >= self.entries_max {
            // Entries in use are refreshed regularly, so those checked longest ago are the idle ones.
            let newest_evicted = eviction_threshold(entries.values().map(|entry| entry.checked.get().0).collect());
            entries
                .retain(|_name, entry| entry.checked.get().0 > newest_evicted || entry.fetching_since.get().is_some());
        }
        let entry = Rc::new(Entry {
            value: RefCell::new(None),
            checked: Cell::new((Instant::now(), 0)),
            failure: RefCell::new(None),
            fetching_since: Cell::new(None),
            fetched: Notify::new(),
        });
        entries.insert(name.to_owned(), Rc::clone(&entry));
        entry
    }
}

/// Returns the newest of the oldest eighth of `times`, which must not be empty. Evicting that many entries at once
/// keeps the average cost of an insertion constant.
fn eviction_threshold<T: Copy + Ord>(mut times: Vec<T>) -> T {
    let index = times.len() / 8;
    *times.select_nth_unstable(index).1
}

/// A bounded cache of values that the proxy observes in passing and cannot fetch. It evicts like [`Cache`].
#[derive(Clone, Debug)]
pub(crate) struct Observed<T, const MAX: usize = ENTRIES_MAX> {
    /// Each value with the number of the insertion that stored it.
    entries: BTreeMap<String, (u64, T)>,
    insertions: u64,
}

impl<T, const MAX: usize> Default for Observed<T, MAX> {
    fn default() -> Self {
        Observed {
            entries: BTreeMap::new(),
            insertions: 0,
        }
    }
}

impl<T, const MAX: usize> Observed<T, MAX> {
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.entries.get(name).map(|(_number, value)| value)
    }

    pub(crate) fn insert(&mut self, name: String, value: T) {
        self.insertions += 1;
        self.entries.insert(name, (self.insertions, value));
        if self.entries.len() > MAX {
            let newest_evicted = eviction_threshold(self.entries.values().map(|(number, _value)| *number).collect());
            self.entries.retain(|_name, (number, _value)| *number > newest_evicted);
        }
    }
}

/// Whether the source responded that the object does not exist.
pub(crate) fn is_absence(refusal: &Refusal) -> bool {
    matches!(refusal.code, Code::TopicNotFound | Code::ConsumerGroupNotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_evicts_only_its_oldest_observations() {
        let mut cache = Observed::<usize, 16>::default();
        for number in 0..100 {
            cache.insert(number.to_string(), number);
            assert!(number == 0 || cache.get("active") == Some(&(number - 1)));
            cache.insert("active".to_owned(), number);
            assert!((14.min(number)..=16).contains(&cache.entries.len()));
        }
        assert_eq!((cache.get("0"), cache.get("99")), (None, Some(&99)));
    }
}
