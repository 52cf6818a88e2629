//! Who has subscribed to which lite topics, and where messages may wait for them.
//!
//! The clients of a parent topic are known on one core, the home core of its first queue. Whoever looks for messages there is a taker: a
//! client, or all clients of a group together that gets every lite topic. A taker has a list of light queues to look into, so that a pop
//! costs what there is to get, however many lite topics its client has.

use crate::pop::held_pops::Wanted;
use runtime::Instant;
use runtime::collections::{HashMap, HashSet, hash_map, hash_set};
use shard::requests::Origin;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A client, by its parent topic and its id.
pub type ClientKey = (Arc<str>, Arc<str>);

/// A client that has subscribed.
#[derive(Debug)]
pub struct Client {
    /// For whom it looks for messages.
    pub taker: Wanted,
    /// The light queues of its lite topics.
    pub light_queues: BTreeSet<Arc<str>>,
    /// How it can be told something.
    pub origin: Origin,
    /// When it last asked for messages, and when it last got one, milliseconds since 1970.
    pub asked_ms: Option<i64>,
    /// See above.
    pub got_ms: Option<i64>,
    heard: Instant,
    attempt: Attempt,
}

/// The last request of a client, should it be repeated.
#[derive(Debug, Default)]
struct Attempt {
    id: String,
    /// Where its messages came from.
    light_queues: Vec<Arc<str>>,
}

/// Light queues that a taker is to look into.
#[derive(Debug)]
struct Ready {
    now: VecDeque<Arc<str>>,
    /// The same, to have each once.
    listed: HashSet<Arc<str>>,
    /// Those of which somebody has messages in hand, by the end of their time.
    later: BTreeSet<(Instant, Arc<str>)>,
}

impl Default for Ready {
    fn default() -> Self {
        Ready {
            now: VecDeque::new(),
            listed: hash_set(),
            later: BTreeSet::new(),
        }
    }
}

impl Ready {
    fn add(&mut self, light_queue: &Arc<str>) {
        if self.listed.insert(Arc::clone(light_queue)) {
            self.now.push_back(Arc::clone(light_queue));
        }
    }

    fn remove(&mut self, light_queue: &str) {
        if self.listed.remove(light_queue) {
            self.now.retain(|one| **one != *light_queue);
        }
        self.later.retain(|(_end, one)| **one != *light_queue);
    }
}

/// The subscriptions to lite topics whose parents are at home on one core.
#[derive(Debug)]
pub struct LiteTopics {
    clients: HashMap<ClientKey, Client>,
    ready: HashMap<Wanted, Ready>,
    /// By light queue.
    takers: HashMap<Arc<str>, Vec<Wanted>>,
}

impl Default for LiteTopics {
    fn default() -> Self {
        LiteTopics {
            clients: hash_map(),
            ready: hash_map(),
            takers: hash_map(),
        }
    }
}

impl LiteTopics {
    /// A client says that it is there. True if it or its group is new here.
    pub fn greet(&mut self, key: &ClientKey, taker: &Wanted, origin: Origin, now: Instant) -> bool {
        let known = self.clients.get(key).is_some_and(|client| client.taker == *taker);
        if !known {
            // It may have changed its group.
            self.remove_client(key);
        }
        let client = self.clients.entry(key.clone()).or_insert_with(|| Client {
            taker: taker.clone(),
            light_queues: BTreeSet::new(),
            origin,
            asked_ms: None,
            got_ms: None,
            heard: now,
            attempt: Attempt::default(),
        });
        (client.origin, client.heard) = (origin, now);
        let is_new = !self.ready.contains_key(taker);
        self.ready.entry(taker.clone()).or_default();
        is_new
    }

    /// A client.
    #[must_use]
    pub fn client(&self, key: &ClientKey) -> Option<&Client> {
        self.clients.get(key)
    }

    /// All clients, by parent and id.
    pub fn clients(&self) -> impl Iterator<Item = (&ClientKey, &Client)> {
        self.clients.iter()
    }

    /// Lite topics of all clients of a parent together.
    #[must_use]
    pub fn count_of(&self, parent: &str) -> usize {
        let clients = self.clients.iter().filter(|((known, _id), _client)| **known == *parent);
        clients.map(|(_key, client)| client.light_queues.len()).sum()
    }

    /// Who looks into a light queue.
    #[must_use]
    pub fn takers_of(&self, light_queue: &str) -> &[Wanted] {
        self.takers.get(light_queue).map_or(&[], Vec::as_slice)
    }

    /// A client subscribes to a lite topic. False if it had it.
    pub fn add(&mut self, key: &ClientKey, light_queue: &Arc<str>) -> bool {
        let Some(client) = self.clients.get_mut(key) else {
            return false;
        };
        if !client.light_queues.insert(Arc::clone(light_queue)) {
            return false;
        }
        let taker = client.taker.clone();
        self.offer(&taker, light_queue);
        true
    }

    /// A taker is to look into a light queue, now and whenever something comes.
    pub fn offer(&mut self, taker: &Wanted, light_queue: &Arc<str>) {
        let takers = self.takers.entry(Arc::clone(light_queue)).or_default();
        if !takers.contains(taker) {
            takers.push(taker.clone());
        }
        self.ready.entry(taker.clone()).or_default().add(light_queue);
    }

    /// A client has unsubscribed from a lite topic. False if it did not have it.
    pub fn remove(&mut self, key: &ClientKey, light_queue: &str) -> bool {
        let Some(client) = self.clients.get_mut(key) else {
            return false;
        };
        if !client.light_queues.remove(light_queue) {
            return false;
        }
        let taker = client.taker.clone();
        self.take_back(&taker, light_queue);
        true
    }

    fn take_back(&mut self, taker: &Wanted, light_queue: &str) {
        if let Some(takers) = self.takers.get_mut(light_queue) {
            takers.retain(|one| one != taker);
            if takers.is_empty() {
                self.takers.remove(light_queue);
            }
        }
        if let Some(ready) = self.ready.get_mut(taker) {
            ready.remove(light_queue);
        }
    }

    /// A client has left. Gives what it had, and the group that had it.
    pub fn remove_client(&mut self, key: &ClientKey) -> Option<Client> {
        let client = self.clients.remove(key)?;
        let has_others = || self.clients.values().any(|other| other.taker == client.taker);
        if client.taker.lite_client.as_deref() != Some("") || !has_others() {
            let offered: Vec<Arc<str>> = if client.taker.lite_client.as_deref() == Some("") {
                let all = self.takers.iter().filter(|(_, takers)| takers.contains(&client.taker));
                all.map(|(light_queue, _takers)| Arc::clone(light_queue)).collect()
            } else {
                client.light_queues.iter().cloned().collect()
            };
            for light_queue in offered {
                self.take_back(&client.taker, &light_queue);
            }
            self.ready.remove(&client.taker);
        }
        Some(client)
    }

    /// Removes the clients of a deleted parent or group.
    pub fn remove_clients(&mut self, is_deleted: impl Fn(&Wanted) -> bool) {
        self.clients.retain(|_key, client| !is_deleted(&client.taker));
        self.ready.retain(|taker, _ready| !is_deleted(taker));
        self.takers.retain(|_light_queue, takers| {
            takers.retain(|taker| !is_deleted(taker));
            !takers.is_empty()
        });
    }

    /// Clients that have said nothing for so long.
    #[must_use]
    pub fn silent(&self, limit: Duration) -> Vec<ClientKey> {
        let silent = self.clients.iter().filter(|(_, client)| client.heard.elapsed() > limit);
        silent.map(|(key, _client)| key.clone()).collect()
    }

    /// Another client of the group that has a lite topic.
    #[must_use]
    pub fn rival(&self, key: &ClientKey, consumer_group: &str, light_queue: &str) -> Option<ClientKey> {
        let takers = self.takers_of(light_queue).iter();
        let mut others = takers.filter(|taker| *taker.consumer_group == *consumer_group);
        others.find_map(|taker| {
            let other = (Arc::clone(&key.0), taker.lite_client.clone()?);
            (other != *key && self.clients.contains_key(&other)).then_some(other)
        })
    }

    /// Somebody of a group is to look into a light queue again. Gives the group's takers of it.
    pub fn arrived(&mut self, light_queue: &Arc<str>, consumer_group: &str) -> Vec<Wanted> {
        let takers = self.takers_of(light_queue).iter();
        let theirs = takers.filter(|taker| *taker.consumer_group == *consumer_group);
        let theirs: Vec<Wanted> = theirs.cloned().collect();
        for taker in &theirs {
            self.ready.entry(taker.clone()).or_default().add(light_queue);
        }
        theirs
    }

    /// A lite topic has got its first message, perhaps after it was deleted: whoever had subscribed to it is to look, and groups that get all of
    /// the parent's have it from now on. Gives them.
    pub fn born(&mut self, parent: &str, light_queue: &Arc<str>) -> Vec<Wanted> {
        let gets_all = |taker: &&Wanted| *taker.topic == *parent && taker.lite_client.as_deref() == Some("");
        let mut takers: Vec<Wanted> = self.ready.keys().filter(gets_all).cloned().collect();
        let known = self.takers_of(light_queue).iter().filter(|taker| !gets_all(taker));
        takers.extend(known.cloned());
        for taker in &takers {
            self.offer(taker, light_queue);
        }
        takers
    }

    /// Clients of a group, or one of them, are to look into all light queues that they have. Gives who looks for them.
    pub fn look_again(&mut self, parent: &str, consumer_group: &str, client_id: Option<&str>) -> HashSet<Wanted> {
        let is_meant = |taker: &Wanted| {
            let id = taker.lite_client.as_deref();
            let is_client = client_id.is_none_or(|wanted| id == Some(wanted) || id == Some(""));
            *taker.topic == *parent && *taker.consumer_group == *consumer_group && is_client
        };
        let mut meant = hash_set();
        for (light_queue, takers) in &self.takers {
            for taker in takers.iter().filter(|taker| is_meant(taker)) {
                self.ready.entry(taker.clone()).or_default().add(light_queue);
                meant.insert(taker.clone());
            }
        }
        meant
    }

    /// A client asks for messages. One that repeats its request is to get the same.
    pub fn asks(&mut self, key: &ClientKey, attempt: &str, now_ms: i64) {
        let Some(client) = self.clients.get_mut(key) else {
            return;
        };
        client.asked_ms = Some(now_ms);
        if !attempt.is_empty() && client.attempt.id == attempt {
            let ready = self.ready.entry(client.taker.clone()).or_default();
            for light_queue in &client.attempt.light_queues {
                ready.remove(light_queue);
                ready.listed.insert(Arc::clone(light_queue));
                ready.now.push_front(Arc::clone(light_queue));
            }
        } else {
            client.attempt = Attempt {
                id: attempt.to_owned(),
                light_queues: Vec::new(),
            };
        }
    }

    /// A client is given messages of a light queue.
    pub fn gives(&mut self, key: &ClientKey, light_queue: &Arc<str>, now_ms: i64) {
        if let Some(client) = self.clients.get_mut(key) {
            client.got_ms = Some(now_ms);
            let from = &mut client.attempt.light_queues;
            if !from.contains(light_queue) {
                from.push(Arc::clone(light_queue));
            }
        }
    }

    /// Takes out the light queue that a taker is to look into next.
    pub fn next(&mut self, taker: &Wanted, now: Instant) -> Option<Arc<str>> {
        let ready = self.ready.get_mut(taker)?;
        while ready.later.first().is_some_and(|&(end, _)| end <= now)
            && let Some((_end, light_queue)) = ready.later.pop_first()
        {
            ready.add(&light_queue);
        }
        let next = ready.now.pop_front()?;
        ready.listed.remove(&next);
        Some(next)
    }

    /// Whether there is one.
    #[must_use]
    pub fn has_next(&self, taker: &Wanted) -> bool {
        self.ready.get(taker).is_some_and(|ready| !ready.now.is_empty())
    }

    /// A taker is to look into a light queue when the time of a message there is over.
    pub fn look_later(&mut self, taker: &Wanted, light_queue: Arc<str>, end: Instant) {
        if let Some(ready) = self.ready.get_mut(taker) {
            ready.later.insert((end, light_queue));
        }
    }

    /// When that is, for the first of them.
    #[must_use]
    pub fn first_end(&self, taker: &Wanted) -> Option<Instant> {
        self.ready.get(taker)?.later.first().map(|&(end, _)| end)
    }
}
