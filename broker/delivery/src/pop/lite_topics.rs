//! Lite topic subscriptions, and the LMQs that may have messages for each subscriber.
//!
//! The clients of a parent topic are tracked on the home core of its first queue. A subscriber is either one client, or
//! all clients of a wildcard group, which receives every lite topic. Each subscriber has a list of ready LMQs, so the
//! cost of a pop depends on the available messages and not on the number of subscriptions.

#[cfg(test)]
use crate::pop::counted_map::SplitMap;
use crate::pop::held_pops::PopKey;
use metadata::name_index::NameIndex;
#[cfg(not(test))]
use metadata::split_map::SplitMap;
use metadata::table_memory::bytes;
use runtime::Instant;
use runtime::collections::HashMap;
use runtime::memory::Reservation;
use shard::requests::Origin;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The parent topic and the client ID.
pub type ClientKey = (Arc<str>, Arc<str>);

/// Lite topic subscriptions for the parent topics that have this core as their home core.
#[derive(Debug, Default)]
pub struct LiteTopics {
    clients: SplitMap<ClientKey, Client>,
    by_last_seen: BTreeSet<(Instant, ClientKey)>,
    /// Every subscriber that has a client.
    states: SplitMap<PopKey, Subscriber>,
    by_parent: NameIndex<PopKey>,
    by_group: NameIndex<PopKey>,
    /// The subscribers of wildcard groups, by parent topic.
    wildcards: NameIndex<PopKey>,
    /// The subscribers of each LMQ.
    subscribers: SplitMap<Arc<str>, Vec<PopKey>>,
    /// The number of subscriptions of each parent topic that has any.
    counts: HashMap<Arc<str>, usize>,
    memory: Option<Reservation>,
}

/// The memory of a client.
pub(crate) fn client_bytes(key: &ClientKey) -> usize {
    bytes::LITE.0 + key.1.len()
}

/// The memory for which a subscriber polls an LMQ.
pub(crate) fn subscription_bytes(lmq: &str) -> usize {
    bytes::LITE.1 + lmq.len()
}

impl LiteTopics {
    pub(crate) fn new(memory: Reservation) -> LiteTopics {
        LiteTopics {
            memory: Some(memory),
            ..LiteTopics::default()
        }
    }

    /// The memory of the table.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.memory.as_ref().map_or(0, Reservation::bytes)
    }

    fn count(&mut self, added: usize, removed: usize) {
        if let Some(memory) = &mut self.memory {
            memory.set(memory.bytes() + added - removed);
        }
    }

    /// Registers a client or renews its registration. Returns true if its subscriber is new.
    pub(crate) fn register_client(
        &mut self,
        key: &ClientKey,
        subscriber: &PopKey,
        origin: Origin,
        now: Instant,
    ) -> bool {
        if let Some(client) = self
            .clients
            .get_mut(key)
            .filter(|client| client.subscriber == *subscriber)
        {
            self.by_last_seen.remove(&(client.last_seen, key.clone()));
            self.by_last_seen.insert((now, key.clone()));
            (client.origin, client.last_seen) = (origin, now);
            return false;
        }
        // The client may have changed its group.
        self.remove_client(key);
        let client = Client {
            subscriber: subscriber.clone(),
            lmqs: BTreeSet::new(),
            claimed: BTreeSet::new(),
            origin,
            last_request_ms: None,
            last_delivery_ms: None,
            last_seen: now,
            attempt: Attempt::default(),
        };
        self.clients.insert(key.clone(), client);
        self.count(client_bytes(key), 0);
        self.by_last_seen.insert((now, key.clone()));
        let state = self
            .states
            .get_or_insert_with(subscriber, || (subscriber.clone(), Subscriber::default()));
        let client_ids = &mut state.client_ids;
        client_ids.insert(Arc::clone(&key.1));
        let is_new = client_ids.len() == 1;
        if is_new {
            self.by_parent.add(&subscriber.topic, subscriber.clone());
            self.by_group.add(&subscriber.consumer_group, subscriber.clone());
            if is_wildcard(subscriber) {
                self.wildcards.add(&subscriber.topic, subscriber.clone());
            }
        }
        is_new
    }

    #[must_use]
    pub fn client(&self, key: &ClientKey) -> Option<&Client> {
        self.clients.get(key)
    }

    /// The numbers of clients and of their subscriptions.
    #[must_use]
    pub fn totals(&self) -> (usize, usize) {
        (self.clients.len(), self.counts.values().sum())
    }

    /// The total number of subscriptions across all clients of a parent topic.
    #[must_use]
    pub(crate) fn count_of(&self, parent: &str) -> usize {
        self.counts.get(parent).copied().unwrap_or(0)
    }

    /// The highest [`LiteTopics::count_of`] of any parent topic.
    #[must_use]
    pub(crate) fn highest_count(&self) -> usize {
        self.counts.values().copied().max().unwrap_or(0)
    }

    fn reduce_count(&mut self, parent: &str, removed: usize) {
        match self.counts.get_mut(parent) {
            Some(count) if *count > removed => *count -= removed,
            _ => drop(self.counts.remove(parent)),
        }
    }

    #[must_use]
    pub fn subscribers_of(&self, lmq: &str) -> &[PopKey] {
        self.subscribers.get(lmq).map_or(&[], Vec::as_slice)
    }

    /// Subscribes a client to a lite topic. Returns false if the client is unknown or already subscribed.
    pub(crate) fn add(&mut self, key: &ClientKey, lmq: &Arc<str>) -> bool {
        let Some(client) = self.clients.get_mut(key) else {
            return false;
        };
        if !client.lmqs.insert(Arc::clone(lmq)) {
            return false;
        }
        let subscriber = client.subscriber.clone();
        *self.counts.entry(Arc::clone(&key.0)).or_default() += 1;
        self.watch(&subscriber, lmq);
        true
    }

    /// Makes a subscriber poll an LMQ, now and whenever a message arrives.
    pub(crate) fn watch(&mut self, subscriber: &PopKey, lmq: &Arc<str>) {
        let Some(state) = self.states.get_mut(subscriber) else {
            return;
        };
        state.ready.push_back(lmq);
        if state.watched.insert(Arc::clone(lmq)) {
            self.count(subscription_bytes(lmq), 0);
            let subscribers = self
                .subscribers
                .get_or_insert_with(lmq, || (Arc::clone(lmq), Vec::with_capacity(1)));
            subscribers.push(subscriber.clone());
        }
    }

    /// Unsubscribes a client from a lite topic. Returns false if it was not subscribed.
    pub(crate) fn remove(&mut self, key: &ClientKey, lmq: &str) -> bool {
        let Some(client) = self.clients.get_mut(key) else {
            return false;
        };
        if !client.lmqs.remove(lmq) {
            return false;
        }
        client.claimed.remove(lmq);
        let subscriber = client.subscriber.clone();
        self.reduce_count(&key.0, 1);
        if let Some(state) = self.states.get_mut(&subscriber) {
            state.watched.remove(lmq);
            state.ready.remove(lmq);
        }
        self.remove_from_lmq(&subscriber, lmq);
        true
    }

    fn remove_from_lmq(&mut self, subscriber: &PopKey, lmq: &str) {
        if let Some(subscribers) = self.subscribers.get_mut(lmq) {
            let removed = subscribers.extract_if(.., |one| one == subscriber).count();
            if subscribers.is_empty() {
                self.subscribers.remove(lmq);
            }
            self.count(0, removed * subscription_bytes(lmq));
        }
    }

    /// Removes a client, and returns it with its subscriptions.
    pub(crate) fn remove_client(&mut self, key: &ClientKey) -> Option<Client> {
        let client = self.clients.remove(key)?;
        self.count(0, client_bytes(key));
        self.by_last_seen.remove(&(client.last_seen, key.clone()));
        self.reduce_count(&key.0, client.lmqs.len());
        let subscriber = &client.subscriber;
        let state = self
            .states
            .get_mut(subscriber)
            .expect("the subscriber of a client has a state");
        state.client_ids.remove(&key.1);
        if state.client_ids.is_empty() {
            for lmq in std::mem::take(&mut state.watched) {
                self.remove_from_lmq(subscriber, &lmq);
            }
            self.states.remove(subscriber);
            self.by_parent.remove(&subscriber.topic, subscriber.clone());
            self.by_group.remove(&subscriber.consumer_group, subscriber.clone());
            self.wildcards.remove(&subscriber.topic, subscriber.clone());
        }
        Some(client)
    }

    /// Removes the clients of a deleted parent topic.
    pub(crate) fn remove_parent(&mut self, parent: &str) {
        self.by_parent
            .take(parent)
            .for_each(|subscriber| self.remove_clients_of(&subscriber));
    }

    /// Removes the clients of a deleted group.
    pub(crate) fn remove_group(&mut self, group: &str) {
        self.by_group
            .take(group)
            .for_each(|subscriber| self.remove_clients_of(&subscriber));
    }

    fn remove_clients_of(&mut self, subscriber: &PopKey) {
        let client_ids = self.states.get(subscriber).map(|state| state.client_ids.clone());
        for client_id in client_ids.unwrap_or_default() {
            self.remove_client(&(Arc::clone(&subscriber.topic), client_id));
        }
    }

    /// Removes one client that has not renewed its registration within `limit`. Returns false if there is none.
    pub(crate) fn remove_inactive(&mut self, limit: Duration) -> bool {
        let oldest = self
            .by_last_seen
            .first()
            .filter(|(last_seen, _key)| last_seen.elapsed() > limit);
        let key = oldest.map(|(_last_seen, key)| key.clone());
        key.is_some_and(|key| self.remove_client(&key).is_some())
    }

    /// The other clients of the group that subscribe to the LMQ.
    #[must_use]
    pub(crate) fn other_owners(&self, key: &ClientKey, consumer_group: &str, lmq: &str) -> Vec<ClientKey> {
        let subscribers = self.subscribers_of(lmq).iter();
        let of_group = subscribers.filter(|subscriber| *subscriber.consumer_group == *consumer_group);
        let keys = of_group.filter_map(|subscriber| Some((Arc::clone(&key.0), subscriber.lite_client.clone()?)));
        keys.filter(|other| other != key && self.client(other).is_some())
            .collect()
    }

    /// Records that a subscribed client is the latest subscriber of an LMQ in its exclusive group.
    pub(crate) fn claim(&mut self, key: &ClientKey, lmq: &Arc<str>) {
        if let Some(client) = self.clients.get_mut(key).filter(|client| client.lmqs.contains(lmq)) {
            client.claimed.insert(Arc::clone(lmq));
        }
    }

    #[must_use]
    pub(crate) fn has_claimed(&self, key: &ClientKey, lmq: &str) -> bool {
        self.client(key).is_some_and(|client| client.claimed.contains(lmq))
    }

    /// Marks an LMQ as ready for its subscribers in a group, and returns them.
    pub(crate) fn mark_ready(&mut self, lmq: &Arc<str>, consumer_group: &str) -> Vec<PopKey> {
        let subscribers = self.subscribers_of(lmq).iter();
        let theirs = subscribers.filter(|subscriber| *subscriber.consumer_group == *consumer_group);
        let theirs: Vec<PopKey> = theirs.cloned().collect();
        for subscriber in &theirs {
            self.watch(subscriber, lmq);
        }
        theirs
    }

    /// Handles the first message of a new or recreated lite topic. Adds the parent's wildcard groups as subscribers,
    /// marks the LMQ as ready for all subscribers, and returns them.
    pub(crate) fn on_first_message(&mut self, parent: &str, lmq: &Arc<str>) -> Vec<PopKey> {
        let mut subscribers: Vec<PopKey> = self.wildcards.get(parent).cloned().collect();
        let known = self
            .subscribers_of(lmq)
            .iter()
            .filter(|subscriber| !is_wildcard(subscriber));
        subscribers.extend(known.cloned());
        for subscriber in &subscribers {
            self.watch(subscriber, lmq);
        }
        subscribers
    }

    /// Makes the wildcard groups forget a lite topic that no longer exists. Its next first message adds them again.
    pub(crate) fn on_released(&mut self, lmq: &str) {
        let wildcards = self
            .subscribers_of(lmq)
            .iter()
            .filter(|subscriber| is_wildcard(subscriber));
        for subscriber in wildcards.cloned().collect::<Vec<_>>() {
            if let Some(state) = self.states.get_mut(&subscriber) {
                state.watched.remove(lmq);
                state.ready.remove(lmq);
            }
            self.remove_from_lmq(&subscriber, lmq);
        }
    }

    /// Marks all LMQs of a group's clients, or of one client, as ready. Returns the affected subscribers.
    pub(crate) fn mark_all_ready(
        &mut self,
        parent: &str,
        consumer_group: &str,
        client_id: Option<&str>,
    ) -> Vec<PopKey> {
        let is_selected = |subscriber: &&PopKey| {
            let is_client = client_id.is_none() || subscriber.lite_client.as_deref() == client_id;
            *subscriber.topic == *parent && (is_client || is_wildcard(subscriber))
        };
        let selected: Vec<PopKey> = self.by_group.get(consumer_group).filter(is_selected).cloned().collect();
        for subscriber in &selected {
            if let Some(state) = self.states.get_mut(subscriber) {
                state.watched.iter().for_each(|lmq| state.ready.push_back(lmq));
            }
        }
        selected
    }

    /// Records a pop request. If it is a retry, moves the LMQs read by the original request to the front, so that the
    /// retry receives the same messages.
    pub(crate) fn on_request(&mut self, key: &ClientKey, attempt: &str, now_ms: i64) {
        let Some(client) = self.clients.get_mut(key) else {
            return;
        };
        client.last_request_ms = Some(now_ms);
        if !attempt.is_empty() && client.attempt.id == attempt {
            if let Some(state) = self.states.get_mut(&client.subscriber) {
                client.attempt.lmqs.iter().for_each(|lmq| state.ready.push_front(lmq));
            }
        } else {
            client.attempt = Attempt {
                id: attempt.to_owned(),
                lmqs: Vec::new(),
            };
        }
    }

    /// Records that a client received messages from an LMQ.
    pub(crate) fn on_delivery(&mut self, key: &ClientKey, lmq: &Arc<str>, now_ms: i64) {
        if let Some(client) = self.clients.get_mut(key) {
            client.last_delivery_ms = Some(now_ms);
            let from = &mut client.attempt.lmqs;
            if !from.contains(lmq) {
                from.push(Arc::clone(lmq));
            }
        }
    }

    /// Removes and returns a subscriber's next ready LMQ.
    pub(crate) fn next(&mut self, subscriber: &PopKey, now: Instant) -> Option<Arc<str>> {
        let Subscriber { watched, ready, .. } = self.states.get_mut(subscriber)?;
        // A pop that was in flight or is retried can mark an LMQ as ready after its subscription has ended.
        std::iter::from_fn(|| ready.pop_front(now)).find(|lmq| watched.contains(lmq))
    }

    /// A subscriber's ready LMQs.
    pub(crate) fn ready_of(&self, subscriber: &PopKey) -> Vec<Arc<str>> {
        let states = self.states.get(subscriber).into_iter();
        let ready = states.flat_map(|state| state.ready.now.values().filter(|lmq| state.watched.contains(*lmq)));
        ready.cloned().collect()
    }

    /// Whether a subscriber has a ready LMQ.
    #[must_use]
    pub(crate) fn has_next(&self, subscriber: &PopKey) -> bool {
        self.states
            .get(subscriber)
            .is_some_and(|state| !state.ready.now.is_empty())
    }

    /// Marks an LMQ as ready at `end`, when the invisible time of one of its messages expires.
    pub(crate) fn defer(&mut self, subscriber: &PopKey, lmq: Arc<str>, end: Instant) {
        if let Some(state) = self.states.get_mut(subscriber) {
            state.ready.defer(lmq, end);
        }
    }

    /// The earliest time at which a deferred LMQ becomes ready.
    #[must_use]
    pub(crate) fn first_deadline(&self, subscriber: &PopKey) -> Option<Instant> {
        self.states.get(subscriber)?.ready.later.first().map(|&(end, _)| end)
    }
}

fn is_wildcard(subscriber: &PopKey) -> bool {
    subscriber.lite_client.as_deref() == Some("")
}

/// A client that has subscribed.
#[derive(Debug)]
pub struct Client {
    /// The subscriber on whose behalf the client pops.
    pub subscriber: PopKey,
    /// The LMQs of its lite topics.
    pub lmqs: BTreeSet<Arc<str>>,
    /// Those that it subscribed to individually in an exclusive group, and has not lost since.
    claimed: BTreeSet<Arc<str>>,
    /// The connection for notifications.
    pub origin: Origin,
    /// The time of its last pop request, in milliseconds since 1970.
    pub last_request_ms: Option<i64>,
    /// When it last received a message, in milliseconds since 1970.
    pub last_delivery_ms: Option<i64>,
    last_seen: Instant,
    attempt: Attempt,
}

/// A client's last request, kept in case the client retries it.
#[derive(Debug, Default)]
struct Attempt {
    id: String,
    /// The LMQs from which it received messages.
    lmqs: Vec<Arc<str>>,
}

#[derive(Debug, Default)]
struct Subscriber {
    /// One client, or all clients of a wildcard group.
    client_ids: BTreeSet<Arc<str>>,
    /// The LMQs whose messages it receives.
    watched: BTreeSet<Arc<str>>,
    ready: Ready,
}

/// A subscriber's ready LMQs, which it must poll.
#[derive(Debug, Default)]
struct Ready {
    /// The LMQs to poll, by rank. The lowest rank is next.
    now: BTreeMap<i64, Arc<str>>,
    ranks: BTreeMap<Arc<str>, i64>,
    /// LMQs with in-flight messages, ordered by the earliest expiry of an invisible time. The poll at that time defers
    /// the LMQ again if later ones remain.
    later: BTreeSet<(Instant, Arc<str>)>,
    deadlines: BTreeMap<Arc<str>, Instant>,
}

impl Ready {
    fn push_back(&mut self, lmq: &Arc<str>) {
        if !self.ranks.contains_key(lmq) {
            self.insert(lmq, self.now.last_key_value().map_or(0, |(last, _lmq)| last + 1));
        }
    }

    fn push_front(&mut self, lmq: &Arc<str>) {
        self.remove(lmq);
        self.insert(lmq, self.now.first_key_value().map_or(0, |(first, _lmq)| first - 1));
    }

    fn insert(&mut self, lmq: &Arc<str>, rank: i64) {
        self.ranks.insert(Arc::clone(lmq), rank);
        self.now.insert(rank, Arc::clone(lmq));
    }

    fn pop_front(&mut self, now: Instant) -> Option<Arc<str>> {
        while self.later.first().is_some_and(|&(end, _)| end <= now)
            && let Some((_end, lmq)) = self.later.pop_first()
        {
            self.deadlines.remove(&lmq);
            self.push_back(&lmq);
        }
        let (_rank, next) = self.now.pop_first()?;
        self.ranks.remove(&next);
        Some(next)
    }

    fn defer(&mut self, lmq: Arc<str>, end: Instant) {
        if self.deadlines.get(&lmq).is_some_and(|&known| known <= end) {
            return;
        }
        if let Some(later) = self.deadlines.insert(Arc::clone(&lmq), end) {
            self.later.remove(&(later, Arc::clone(&lmq)));
        }
        self.later.insert((end, lmq));
    }

    fn remove(&mut self, lmq: &str) {
        if let Some(rank) = self.ranks.remove(lmq) {
            self.now.remove(&rank);
        }
        if let Some((lmq, end)) = self.deadlines.remove_entry(lmq) {
            self.later.remove(&(end, lmq));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pop::counted_map::visits;

    #[test]
    fn ready_lmqs_keep_their_order_and_have_one_deadline_each() {
        let (now, mut ready) = (Instant::now(), Ready::default());
        let [a, b, c, d] = ["a", "b", "c", "d"].map(Arc::<str>::from);
        for lmq in [&a, &b, &a, &c] {
            ready.push_back(lmq);
        }
        ready.push_front(&c);
        for seconds in (1..100).rev().chain(1..100) {
            ready.defer(Arc::clone(&d), now + Duration::from_secs(seconds));
            ready.defer(Arc::clone(&b), now + Duration::from_secs(seconds));
        }
        assert_eq!(ready.later.len(), 2);
        ready.remove(&b);
        assert!(std::iter::from_fn(|| ready.pop_front(now)).eq([c, a]));
        assert!(std::iter::from_fn(|| ready.pop_front(now + Duration::from_secs(1))).eq([d]));
        assert!(ready.ranks.is_empty() && ready.deadlines.is_empty());
    }

    #[test]
    fn a_subscription_message_or_deletion_visits_no_unrelated_clients() {
        let origin = Origin {
            core: 0,
            connection: Default::default(),
            peer: "127.0.0.1:4000".parse().unwrap(),
            counted: false,
            is_gathered: false,
            is_vip: false,
            listener_port: None,
        };
        let subscribe = |topics: &mut LiteTopics, parent: &str, name: &str| {
            let (key, lmq): (ClientKey, Arc<str>) = ((parent.into(), name.into()), name.into());
            let subscriber = PopKey {
                topic: parent.into(),
                consumer_group: name.into(),
                queue_id: -1,
                is_notification: false,
                lite_client: Some(name.into()),
            };
            topics.register_client(&key, &subscriber, origin, Instant::now());
            assert!(topics.add(&key, &lmq));
            (key, lmq)
        };
        let [few, many] = [100, 1_000].map(|count| {
            let mut topics = LiteTopics::default();
            for number in 0..count {
                subscribe(&mut topics, "P", &format!("other{number}"));
            }
            let visited = visits(|| {
                let (key, lmq) = subscribe(&mut topics, "P", "a");
                assert_eq!(topics.on_first_message("P", &lmq).len(), 1);
                assert_eq!(topics.mark_all_ready("P", "a", None).len(), 1);
                assert!(topics.other_owners(&key, "a", &lmq).is_empty());
                assert!(topics.remove(&key, &lmq));
                topics.remove_group("a");
                subscribe(&mut topics, "Q", "b");
                topics.remove_parent("Q");
            });
            assert_eq!(topics.totals(), (count, count));
            visited
        });
        assert_eq!(few, many);
    }
}
