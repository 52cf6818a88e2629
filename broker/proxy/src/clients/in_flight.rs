//! Tracks the in-flight messages of push consumers, so that the proxy can renew their invisible time.
//!
//! A broker redelivers a message when its invisible time expires. A push consumer cannot know how long its listener
//! will take, so the proxy extends the time while the client is alive, up to `renewMaxTimeMillis`. Each renewal
//! yields a new receipt handle; the table maps the handle that the client received to the latest one.
//!
//! Only messages whose response is known to have arrived are renewed. The others run out their invisible time, because
//! a listener may still have them. The same holds once the connection of a client that may share its ID has closed: the
//! calls that keep the ID alive may come from another process.

use crate::cluster::receipt::Source;
use crate::transport::http2::Arrival;
use crate::work;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::memory::{Reservation, Share, admits};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The memory of a tracked message.
const ENTRY_BYTES: usize = 512;
/// The table keeps room for this many, so that ordinary batches cause no allocations.
const KEPT_ENTRIES: usize = 256;

/// An in-flight message's owning client and the data needed to renew its invisible time.
#[derive(Clone, Debug)]
pub(crate) struct InFlightMessage {
    pub(crate) client_id: Arc<str>,
    pub(crate) source: Source,
    /// The latest receipt handle.
    pub(crate) handle: String,
    /// The number of earlier deliveries.
    pub(crate) retries: u32,
    /// If set, renewal ends with this connection.
    pub(crate) connection: Option<Weak<()>>,
}

/// The group, the topic, and the handle that the client received. Handles of different groups can be equal.
pub(crate) type Key = (Arc<str>, Arc<str>, String);

fn key(source: &Source, original: &str) -> Key {
    (
        Arc::clone(&source.group),
        Arc::clone(&source.topic),
        original.to_owned(),
    )
}

struct Entry {
    held: InFlightMessage,
    arrival: Arrival,
    /// Distinguishes the entry in the indexes.
    serial: u64,
    since: Instant,
    until: Instant,
}

pub(crate) struct InFlight {
    entries: HashMap<Arc<Key>, Entry>,
    by_expiry: BTreeMap<(Instant, u64), Arc<Key>>,
    by_client: BTreeMap<(Arc<str>, u64), Arc<Key>>,
    next_serial: u64,
    memory: Reservation,
}

impl InFlight {
    pub(crate) fn new(share: &Arc<Share>) -> InFlight {
        InFlight {
            entries: hash_map(),
            by_expiry: BTreeMap::new(),
            by_client: BTreeMap::new(),
            next_serial: 0,
            memory: share.reservation(),
        }
    }

    /// Whether a client may receive this many more messages.
    pub(crate) fn has_room(&self, client_id: &Arc<str>, messages: usize) -> bool {
        let held = |max: usize| {
            let theirs = self
                .by_client
                .range((Arc::clone(client_id), 0)..=(Arc::clone(client_id), u64::MAX));
            theirs.take(max / ENTRY_BYTES + 1).count() * ENTRY_BYTES
        };
        admits(
            self.memory.share().limit(),
            self.memory.bytes(),
            messages * ENTRY_BYTES,
            held,
        )
    }

    /// Starts tracking a message whose invisible time expires at `until`. Without memory for it, the message is not
    /// renewed.
    pub(crate) fn add(&mut self, held: InFlightMessage, arrival: Arrival, since: Instant, until: Instant) {
        let original = Arc::new(key(&held.source, &held.handle));
        self.remove(&original);
        if !self.memory.try_grow_to((self.entries.len() + 1) * ENTRY_BYTES) {
            return;
        }
        let serial = self.next_serial;
        self.next_serial += 1;
        self.by_expiry.insert((until, serial), Arc::clone(&original));
        self.by_client
            .insert((Arc::clone(&held.client_id), serial), Arc::clone(&original));
        self.entries.insert(
            original,
            Entry {
                held,
                arrival,
                serial,
                since,
                until,
            },
        );
    }

    pub(crate) fn get(&self, original: &Key) -> Option<&InFlightMessage> {
        self.entries.get(original).map(|entry| &entry.held)
    }

    /// The number of earlier deliveries of a message that is being renewed.
    pub(crate) fn retries(&self, source: &Source, original: &str) -> Option<u32> {
        if self.entries.is_empty() {
            return None;
        }
        self.get(&key(source, original)).map(|held| held.retries)
    }

    fn remove(&mut self, original: &Key) -> Option<Entry> {
        work::visit();
        let entry = self.entries.remove(original)?;
        if self.entries.len().max(KEPT_ENTRIES) < self.entries.capacity() / 8 {
            self.entries.shrink_to(self.entries.len().max(KEPT_ENTRIES) * 2);
        }
        self.memory.shrink_to(self.entries.len() * ENTRY_BYTES);
        self.by_expiry.remove(&(entry.until, entry.serial));
        self.by_client
            .remove(&(Arc::clone(&entry.held.client_id), entry.serial));
        Some(entry)
    }

    /// Stops renewing the message and returns its latest receipt handle.
    pub(crate) fn take(&mut self, source: &Source, original: &str) -> Option<String> {
        if self.entries.is_empty() {
            return None;
        }
        let entry = self.remove(&key(source, original))?;
        // The client knows a handle, so it has the whole response.
        entry.arrival.confirm();
        Some(entry.held.handle)
    }

    /// Returns the messages that become visible within `margin`, and drops those among them older than `age_max`.
    pub(crate) fn due_for_renewal(&mut self, now: Instant, margin: Duration, age_max: Duration) -> Vec<Arc<Key>> {
        let due = self.by_expiry.range(..=(now + margin, u64::MAX));
        let (mut renewed, mut ended) = (Vec::new(), Vec::new());
        for (_expiry, original) in due {
            work::visit();
            let entry = &self.entries[original];
            let is_connected = entry
                .held
                .connection
                .as_ref()
                .is_none_or(|open| open.strong_count() > 0);
            let has_receiver = entry.arrival.is_confirmed() && is_connected;
            if now - entry.since >= age_max || !has_receiver && entry.until <= now {
                ended.push(Arc::clone(original));
            } else if has_receiver {
                renewed.push(Arc::clone(original));
            }
        }
        for original in ended {
            self.remove(&original);
        }
        renewed
    }

    /// Records the handle from a renewal. `None` means that the broker rejected the old handle, which ends tracking.
    pub(crate) fn renewed(&mut self, original: &Key, handle: Option<String>, until: Instant) {
        let Some(handle) = handle else {
            self.remove(original);
            return;
        };
        if let Some(entry) = self.entries.get_mut(original) {
            let indexed = self.by_expiry.remove(&(entry.until, entry.serial));
            self.by_expiry
                .extend(indexed.map(|original| ((until, entry.serial), original)));
            (entry.held.handle, entry.until) = (handle, until);
        }
    }

    /// Removes and returns all messages of a disconnected client.
    pub(crate) fn release(&mut self, client_id: &str) -> Vec<InFlightMessage> {
        self.release_if(client_id, |_held| true)
    }

    /// Removes and returns the selected messages of a client.
    pub(crate) fn release_if(
        &mut self,
        client_id: &str,
        is_selected: impl Fn(&InFlightMessage) -> bool,
    ) -> Vec<InFlightMessage> {
        let client_id: Arc<str> = client_id.into();
        let theirs = self
            .by_client
            .range((Arc::clone(&client_id), 0)..=(client_id, u64::MAX));
        let theirs = theirs.filter(|(_client, original)| is_selected(&self.entries[*original].held));
        let theirs: Vec<Arc<Key>> = theirs.map(|(_client, original)| Arc::clone(original)).collect();
        theirs
            .iter()
            .filter_map(|original| Some(self.remove(original)?.held))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVISIBLE_TIME: Duration = Duration::from_secs(60);
    const MARGIN: Duration = Duration::from_secs(20);
    const AGE_MAX: Duration = Duration::from_secs(3600);

    fn source() -> Source {
        Source {
            group: "g".into(),
            topic: "t".into(),
            lite_topic: None,
        }
    }

    fn held(client_id: &str, handle: &str) -> InFlightMessage {
        InFlightMessage {
            client_id: client_id.into(),
            source: source(),
            handle: handle.to_owned(),
            retries: 0,
            connection: None,
        }
    }

    fn arrived() -> Arrival {
        let arrival = Arrival::default();
        arrival.confirm();
        arrival
    }

    #[test]
    fn an_acknowledgement_confirms_its_response_and_an_unconfirmed_one_runs_out() {
        let (mut in_flight, start) = (InFlight::new(&Share::new(1 << 30)), Instant::now());
        let (batch, end) = (Arrival::default(), start + INVISIBLE_TIME);
        for (handle, arrival) in [("1", batch.clone()), ("2", batch), ("lost", Arrival::default())] {
            in_flight.add(held("a", handle), arrival, start, end);
        }
        assert!(in_flight.due_for_renewal(start, INVISIBLE_TIME, AGE_MAX).is_empty());
        assert_eq!(in_flight.take(&source(), "1").as_deref(), Some("1"));
        assert_eq!(
            in_flight.due_for_renewal(end, MARGIN, AGE_MAX),
            [Arc::new(key(&source(), "2"))]
        );
        assert_eq!(in_flight.entries.len(), 1);
    }

    #[test]
    fn a_message_is_renewed_before_expiry_and_acknowledged_by_the_latest_handle() {
        let (mut in_flight, start) = (InFlight::new(&Share::new(1 << 30)), Instant::now());
        in_flight.add(held("a", "1"), arrived(), start, start + INVISIBLE_TIME);
        assert!(in_flight.due_for_renewal(start, MARGIN, AGE_MAX).is_empty());
        let late = start + (INVISIBLE_TIME - MARGIN);
        assert_eq!(
            in_flight.due_for_renewal(late, MARGIN, AGE_MAX),
            [Arc::new(key(&source(), "1"))]
        );
        in_flight.renewed(&key(&source(), "1"), Some("2".to_owned()), late + INVISIBLE_TIME);
        assert!(in_flight.due_for_renewal(late, MARGIN, AGE_MAX).is_empty());
        let other_group = Source {
            group: "other".into(),
            ..source()
        };
        assert_eq!(in_flight.take(&other_group, "1"), None);
        assert_eq!(in_flight.take(&source(), "1").as_deref(), Some("2"));
        assert_eq!(in_flight.take(&source(), "1"), None);
    }

    #[test]
    fn a_listener_that_never_ends_loses_its_message() {
        let (mut in_flight, start) = (InFlight::new(&Share::new(1 << 30)), Instant::now());
        in_flight.add(held("a", "1"), arrived(), start, start + INVISIBLE_TIME);
        assert!(in_flight.due_for_renewal(start + AGE_MAX, MARGIN, AGE_MAX).is_empty());
        assert_eq!(in_flight.take(&source(), "1"), None);
    }

    #[test]
    fn a_renewal_round_and_a_release_visit_only_their_own_messages() {
        let visited = |others: usize| {
            let (mut in_flight, now) = (InFlight::new(&Share::new(1 << 30)), Instant::now());
            for number in 0..others {
                in_flight.add(held("other", &number.to_string()), arrived(), now, now + INVISIBLE_TIME);
            }
            in_flight.add(held("a", "due"), arrived(), now, now + MARGIN);
            let visited = work::visited_by(|| {
                assert_eq!(in_flight.due_for_renewal(now, MARGIN, AGE_MAX).len(), 1);
                assert_eq!(in_flight.release("a").len(), 1);
            });
            assert_eq!((in_flight.by_expiry.len(), in_flight.by_client.len()), (others, others));
            visited
        };
        assert_eq!([100, 1000].map(visited), [2, 2]);
    }

    #[test]
    fn a_disconnected_clients_messages_are_released() {
        let (mut in_flight, now) = (InFlight::new(&Share::new(1 << 30)), Instant::now());
        in_flight.add(held("a", "1"), arrived(), now, now + INVISIBLE_TIME);
        in_flight.add(held("b", "2"), arrived(), now, now + INVISIBLE_TIME);
        let released = in_flight.release("a").into_iter().map(|held| held.handle);
        assert_eq!(Vec::from_iter(released), ["1"]);
        assert_eq!(in_flight.take(&source(), "2").as_deref(), Some("2"));
    }
}
