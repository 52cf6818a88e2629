//! A bounded cache of cluster metadata that outlives its source. All threads share it.
//!
//! An old entry is fetched again by one task, however many callers need it. If that lookup fails or is slow, callers
//! get the last known value. Only a response that the object does not exist removes an entry, and a name that was never
//! fetched yields an error, never a default. [`Cache::get_current`] is for callers that must not use an old value.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::config::limits::ENTRIES_MAX;
use parking_lot::RwLock;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::memory::{Reservation, Share};
use runtime::sync::Notify;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum time that callers wait for a refresh when a stale value is available.
const STALE_WAIT: Duration = Duration::from_millis(500);
/// The memory of the cached configuration of a topic or group.
pub(crate) const CONFIG_BYTES: usize = 600;
/// The memory of a running lookup, with its task and its requests.
const LOOKUP_BYTES: usize = 6 << 10;
/// Pause after a failed lookup.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Cache<T>(Arc<RwLock<Table<T>>>);

struct Table<T> {
    entries: HashMap<String, Entry<T>>,
    entries_max: usize,
    /// The account of all entries, and the memory of one with a value.
    memory: Arc<Share>,
    bytes_of: fn(&T) -> usize,
    memory_min: usize,
    /// Entries from earlier generations are treated as stale.
    generation: u64,
}

struct Entry<T> {
    value: Option<Arc<T>>,
    /// The completion time of the last lookup.
    checked: Instant,
    /// The cache generation at the start of the last lookup.
    generation: u64,
    /// Whether the last lookup failed.
    is_failing: bool,
    running: Option<Arc<Lookup<T>>>,
    memory: Reservation,
}

struct Lookup<T> {
    since: Instant,
    outcome: OnceLock<Outcome<Arc<T>>>,
    finished: Notify,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub(crate) fn new(entries_max: usize, memory: &Arc<Share>, bytes_of: fn(&T) -> usize) -> Cache<T> {
        Cache(Arc::new(RwLock::new(Table {
            entries: hash_map(),
            entries_max,
            memory: memory.account(usize::MAX),
            bytes_of,
            memory_min: memory.size() / 16,
            generation: 0,
        })))
    }

    /// Marks all entries as stale, so that each is refreshed on its next use. The stale values are kept as a fallback.
    pub(crate) fn expire_all(&self) {
        self.0.write().generation += 1;
    }

    /// Returns the cached value for `name`. If it is older than `age_max`, refreshes it by calling `fetch` with the
    /// previous value.
    pub(crate) async fn get<F>(
        &self,
        name: &str,
        age_max: impl FnOnce(&T) -> Duration,
        fetch: impl FnOnce(Option<Arc<T>>) -> F,
    ) -> Outcome<Arc<T>>
    where
        F: Future<Output = Outcome<T>> + 'static,
    {
        if let Some(value) = self.recent(name, age_max, RETRY_PAUSE) {
            return Ok(value);
        }
        let (lookup, known, is_failing) = self.refresh(name, fetch);
        match known {
            Some(known) if is_failing => Ok(known),
            // Waiting is rare, and its state would enlarge the future of every call.
            known => Box::pin(lookup.outcome_or(known)).await,
        }
    }

    /// Like [`Cache::get`], but waits for a refresh to finish, and fails if the refresh fails.
    pub(crate) async fn get_current<F>(
        &self,
        name: &str,
        age_max: Duration,
        fetch: impl FnOnce() -> F,
    ) -> Outcome<Arc<T>>
    where
        F: Future<Output = Outcome<T>> + 'static,
    {
        match self.recent(name, |_value| age_max, Duration::ZERO) {
            Some(value) => Ok(value),
            None => self.refresh(name, |_previous| fetch()).0.outcome().await,
        }
    }

    /// Returns a value that needs no lookup yet. After a failed lookup, that holds for `retry_pause`.
    fn recent(&self, name: &str, age_max: impl FnOnce(&T) -> Duration, retry_pause: Duration) -> Option<Arc<T>> {
        let table = self.0.read();
        let entry = table.entries.get(name)?;
        let (value, age) = (entry.value.as_ref()?, entry.checked.elapsed());
        let is_recent = match entry.is_failing {
            true => age < retry_pause,
            false => entry.generation == table.generation && age < age_max(value),
        };
        is_recent.then(|| Arc::clone(value))
    }

    /// Starts a lookup unless one is running. Also returns the last known value, and whether the last lookup failed.
    fn refresh<F>(&self, name: &str, fetch: impl FnOnce(Option<Arc<T>>) -> F) -> (Arc<Lookup<T>>, Option<Arc<T>>, bool)
    where
        F: Future<Output = Outcome<T>> + 'static,
    {
        let mut table = self.0.write();
        let (generation, entry) = (table.generation, table.entry(name));
        let lookup = entry.running.get_or_insert_with(|| {
            entry.memory.set(entry.memory.bytes() + LOOKUP_BYTES);
            let (table, name, fetched) = (Arc::clone(&self.0), name.to_owned(), fetch(entry.value.clone()));
            // A separate task continues if its callers time out or are cancelled.
            runtime::spawn(async move {
                let outcome = fetched.await.map(Arc::new);
                table.write().finish(&name, generation, outcome);
            });
            Arc::new(Lookup {
                since: Instant::now(),
                outcome: OnceLock::new(),
                finished: Notify::new(),
            })
        });
        (Arc::clone(lookup), entry.value.clone(), entry.is_failing)
    }
}

impl<T> Table<T> {
    fn entry(&mut self, name: &str) -> &mut Entry<T> {
        let entries = &mut self.entries;
        // A small cache keeps its entries, whatever else fills the share.
        let lacks_memory = || self.memory.used() > self.memory_min && !self.memory.has_headroom();
        if !entries.contains_key(name) && (entries.len() >= self.entries_max || lacks_memory()) {
            // Entries in use are refreshed regularly, so those checked longest ago are the idle ones.
            let newest_evicted = eviction_threshold(entries.values().map(|entry| entry.checked).collect());
            entries.retain(|_name, entry| entry.checked > newest_evicted || entry.running.is_some());
        }
        entries.entry(name.to_owned()).or_insert_with(|| Entry {
            value: None,
            checked: Instant::now(),
            generation: 0,
            is_failing: false,
            running: None,
            memory: self.memory.reservation(),
        })
    }

    fn finish(&mut self, name: &str, generation: u64, outcome: Outcome<Arc<T>>) {
        let entry = self.entries.get_mut(name).expect("an entry is kept during its lookup");
        (entry.checked, entry.generation, entry.is_failing) = (Instant::now(), generation, outcome.is_err());
        match &outcome {
            Ok(value) => entry.value = Some(Arc::clone(value)),
            Err(refusal) if is_absence(refusal) => entry.value = None,
            Err(refusal) => tracing::debug!(name, cause = refusal.text, "lookup failed; keeping any cached value"),
        }
        entry.memory.set(entry.value.as_deref().map_or(0, self.bytes_of));
        if let Some(lookup) = entry.running.take() {
            lookup.outcome.get_or_init(|| outcome);
            lookup.finished.notify_waiters();
        }
        if entry.value.is_none() {
            self.entries.remove(name);
        }
    }
}

impl<T> Lookup<T> {
    async fn outcome(&self) -> Outcome<Arc<T>> {
        loop {
            // Another thread can finish the lookup at any time, so the wait must begin before the check.
            let finished = self.finished.notified();
            match self.outcome.get() {
                Some(outcome) => return outcome.clone(),
                None => finished.await,
            }
        }
    }

    /// Like [`Lookup::outcome`], but returns the `known` value if the lookup fails or is slow.
    async fn outcome_or(&self, known: Option<Arc<T>>) -> Outcome<Arc<T>> {
        let Some(known) = known else {
            return self.outcome().await;
        };
        match runtime::timeout(STALE_WAIT.saturating_sub(self.since.elapsed()), self.outcome()).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(refusal)) if is_absence(&refusal) => Err(refusal),
            _ => Ok(known),
        }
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

    /// Removes the entries whose names start with `prefix`, and returns them with the rest of their names.
    pub(crate) fn take_with_prefix(&mut self, prefix: &str) -> Vec<(String, T)> {
        let names = prefix.to_owned()..format!("{prefix}{}", char::MAX);
        let taken = self.entries.extract_if(names, |_name, _entry| true);
        taken
            .map(|(mut name, (_number, value))| (name.split_off(prefix.len()), value))
            .collect()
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
