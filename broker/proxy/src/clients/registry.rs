//! Registry of gRPC clients: their settings, subscriptions, telemetry streams and liveness.
//!
//! A client can be live without a stream or settings. Load balancers close streams, and some clients do not send their
//! settings again after a proxy restart. Every client whose messages are renewed has an entry, which expires when its
//! calls stop. Clients that [share an ID](crate::clients::links) share an entry.

use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::{Code, PubSub, Settings, TelemetryCommand};
use crate::clients::caller::Caller;
use crate::clients::links::{Links, Session, Stream};
use crate::clients::membership::Membership;
use crate::clients::pages::Pages;
use crate::cluster::scope::Scope;
use crate::work;
use bytes::Bytes;
use protocol::body::group::Connection;
use protocol::body::heartbeat::{ConsumeType, ConsumerData};
use protocol::body::proxied_clients::ProxiedClient;
use protocol::body::subscription::SubscriptionData;
use protocol::language::Language;
use runtime::Instant;
use runtime::memory::{Reservation, Share};
use runtime::sync::mpsc;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

/// How long a client may be inactive once its stream has closed. Clients reconnect or send a heartbeat within 10 s.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for a FIFO push consumer, whose listener may still be working. After a network break of 30 s, gRPC's backoff
/// can delay the next connection by another 20 s.
const FIFO_RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle timeout for a client without a telemetry stream, whose failure cannot be detected by the stream closing.
const STREAMLESS_IDLE_MAX: Duration = Duration::from_secs(45);
/// Limits on the number of tracked clients and the client ID length. Beyond either limit, only clients with a telemetry
/// stream are tracked.
const CLIENTS_MAX: usize = 100_000;
const ID_LENGTH_MAX: usize = 1024;
/// Maximum subscriptions recorded from one client's requests.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Maximum producers inspected to find one whose stream has room for a transaction check.
const CANDIDATES_MAX: usize = 16;

/// The memory of a client, of each topic that it uses, and of each of its lite topics.
const CLIENT_BYTES: usize = 1500;
const TOPIC_BYTES: usize = 330;
const LITE_TOPIC_BYTES: usize = 80;

pub(crate) struct Clients {
    by_id: BTreeMap<Arc<str>, Client>,
    /// By topic: the producers that declared the topic in their settings.
    producers: BTreeMap<String, Producers>,
    /// The earliest time at which each client can expire. Activity does not update it, so that calls stay cheap.
    expiries: BTreeSet<(Instant, Arc<str>)>,
    pages: Pages,
    /// `channelExpiredTimeout`.
    idle_max: Duration,
    /// The account of all clients. A client can have any number of IDs, so they are one holder.
    memory: Arc<Share>,
}

#[derive(Default)]
struct Producers {
    ids: BTreeSet<Arc<str>>,
    /// The recipient of the last transaction check.
    last: Arc<str>,
}

pub(crate) struct Client {
    /// The clusters that have authorized its settings or subscriptions.
    pub(crate) scope: Scope,
    /// The effective settings, as last sent to the client.
    settings: Option<Arc<Settings>>,
    /// The client has been told that its group is not FIFO.
    began_unordered: bool,
    /// Whether the proxy may be renewing messages of a FIFO group for it.
    holds_fifo: bool,
    /// The client description shown by admin tools.
    description: ProxiedClient,
    lite_topics: Option<LiteTopics>,
    pub(crate) membership: Option<Membership>,
    /// The stream of `settings`, while it is open.
    stream: Option<Stream>,
    links: Links,
    /// The caller of the latest settings or heartbeat. Transaction checks are authorized with its signature.
    caller: Caller,
    /// Whether the stream has closed and no call has arrived since.
    is_disconnected: bool,
    last_seen: Instant,
    /// The client's time in [`Clients::expiries`].
    expiry_check: Instant,
    page: usize,
    /// The memory of its links with the settings of other streams, of its settings and subscriptions, and of the rest.
    links_memory: Reservation,
    topics_memory: Reservation,
    memory: Reservation,
}

/// A client's lite topic subscriptions, which must be kept in sync with the brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LiteTopics {
    pub(crate) group: String,
    /// The parent topic.
    pub(crate) topic: String,
    pub(crate) names: BTreeSet<String>,
    pub(crate) scope: Scope,
    /// A broker may have lost the subscriptions, so they must be sent again.
    needs_resync: bool,
}

impl Clients {
    pub(crate) fn new(idle_max: Duration, memory: &Arc<Share>) -> Clients {
        Clients {
            by_id: BTreeMap::new(),
            producers: BTreeMap::new(),
            expiries: BTreeSet::new(),
            pages: Pages::default(),
            idle_max,
            memory: memory.account(usize::MAX),
        }
    }

    /// Checks that there is memory for a client's settings. Those that are no larger than its last ones always fit.
    pub(crate) fn check_memory(&self, id: &str, settings: &Settings) -> Outcome<()> {
        let known = self.by_id.get(id).map(|client| client.topics_memory.bytes());
        let added = known.map_or(CLIENT_BYTES + id.len(), |_known| 0)
            + settings_bytes(settings).saturating_sub(known.unwrap_or(0));
        if added == 0 || self.memory.try_reserve(added).is_some() {
            return Ok(());
        }
        let text =
            "this proxy has no memory for more clients or subscriptions; fix: add proxies, or give it more memory";
        Err(Refusal::new(Code::TooManyRequests, text))
    }

    /// Registers a client's settings and stream.
    pub(crate) fn set(
        &mut self,
        caller: &Caller,
        settings: Settings,
        mut consumer: Option<ConsumerData>,
        stream: &Stream,
    ) {
        let id = &caller.client_id;
        if !self.by_id.contains_key(id) {
            self.add(caller);
        }
        self.renew(caller);
        self.extend_scope(id, &caller.scope);
        let Some(client) = self.by_id.get_mut(id) else { return };
        let (before, had_stream) = (client.description.clone(), client.stream.is_some());
        if let Some(consumer) = &mut consumer {
            consumer
                .subscription_data_set
                .sort_by(|one, other| one.topic.cmp(&other.topic));
        }
        client.description.connection = connection_of(caller);
        client.description.consumer = consumer;
        if let Some(PubSub::Subscription(subscription)) = &settings.pub_sub {
            client.began_unordered |= subscription.fifo != Some(true);
        }
        client.topics_memory.set(settings_bytes(&settings));
        let (peer, stream, settings) = (caller.peer, stream.clone(), Arc::new(settings));
        let session = Session { peer, stream, settings };
        client.links.on_settings(caller, session.clone());
        client.adopt(session);
        let is_changed = !had_stream || before != client.description;
        self.on_sessions_changed(id, is_changed);
    }

    /// Gives an ID the transaction checks of all its open streams, and updates its description.
    fn on_sessions_changed(&mut self, id: &Arc<str>, is_changed: bool) {
        self.stop_checks(id);
        let Some(client) = self.by_id.get_mut(id) else { return };
        // Some producers continue without a stream, and stay listed.
        let before = client
            .stream
            .is_some()
            .then(|| std::mem::take(&mut client.description.producer_groups));
        for topic in client
            .links
            .sessions()
            .filter(|_session| before.is_some())
            .flat_map(Session::topics)
        {
            if self
                .producers
                .entry(topic.clone())
                .or_default()
                .ids
                .insert(Arc::clone(id))
            {
                client.description.producer_groups.push(topic.clone());
            }
        }
        let has_other_topics = before.is_some_and(|before| before != client.description.producer_groups);
        if client.describe_links() || has_other_topics || is_changed {
            self.pages.mark_changed(client.page);
        }
    }

    /// Records the connection of a known client's heartbeat or receive.
    fn note_link(&mut self, caller: &Caller) {
        let id = &caller.client_id;
        let Some(client) = self.by_id.get_mut(id) else { return };
        if !client.on_call(caller) {
            return;
        }
        // A stream that was taken for left over belongs to a client that has outlived another with its ID.
        let own = client.links.sessions().find(|session| session.peer == caller.peer);
        if let Some(own) = own.filter(|_own| client.stream.is_none()).cloned() {
            client.adopt(own);
            self.on_sessions_changed(id, true);
        } else if client.describe_links() {
            self.pages.mark_changed(client.page);
        }
    }

    /// Handles a termination. Returns true if the entry must stay, because another client with that ID may be running.
    pub(crate) fn on_termination(&mut self, caller: &Caller) -> bool {
        let id = &caller.client_id;
        let Some(client) = self.by_id.get_mut(id) else {
            return false;
        };
        if !client.links.on_termination(caller) {
            return false;
        }
        let other = client.links.sessions().next().cloned();
        client.stream = None;
        other.into_iter().for_each(|other| client.adopt(other));
        self.on_sessions_changed(id, true);
        self.schedule_expiry(id);
        true
    }

    /// The state of a known client's member, which replaces that of another group.
    pub(crate) fn membership(&mut self, id: &str, member: &str) -> Option<&mut Membership> {
        let client = self.by_id.get_mut(id)?;
        if client.membership.as_ref().is_none_or(|known| known.member != member) {
            client.membership = Some(Membership::new(member, &self.memory));
            client.description.member = Some(member.to_owned());
            self.pages.mark_changed(client.page);
        }
        client.membership.as_mut()
    }

    /// The topics to which a consumer is known to subscribe.
    pub(crate) fn topics_of(&self, id: &str) -> Vec<String> {
        let consumer = self
            .by_id
            .get(id)
            .and_then(|client| client.description.consumer.as_ref());
        let subscriptions = consumer.into_iter().flat_map(|data| &data.subscription_data_set);
        subscriptions.map(|data| data.topic.clone()).collect()
    }

    fn add(&mut self, caller: &Caller) {
        let id = &caller.client_id;
        let client = Client::new(caller, self.pages.add(id), &self.memory);
        self.by_id.insert(Arc::clone(id), client);
        self.schedule_expiry(id);
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Client> {
        self.by_id.get(id)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Records activity of a known client.
    pub(crate) fn touch(&mut self, id: &str) -> Option<&Client> {
        let client = self.by_id.get_mut(id)?;
        client.last_seen = Instant::now();
        if std::mem::take(&mut client.is_disconnected) {
            self.pages.mark_changed(client.page);
        }
        Some(client)
    }

    /// Like [`Clients::touch`], and keeps the caller's signature, which changes when its password is rotated.
    pub(crate) fn renew(&mut self, caller: &Caller) -> Option<&Client> {
        self.by_id.get_mut(&caller.client_id)?.caller = caller.clone();
        self.touch(&caller.client_id);
        self.note_link(caller);
        self.get(&caller.client_id)
    }

    /// Records a client's activity. Adds an unknown client if the limits allow it.
    fn touch_or_add(&mut self, caller: &Caller) -> Option<&mut Client> {
        let id = &caller.client_id;
        if self.touch(id).is_none() && self.by_id.len() < CLIENTS_MAX && id.len() <= ID_LENGTH_MAX {
            self.add(caller);
        }
        self.extend_scope(id, &caller.scope)
    }

    pub(crate) fn extend_scope(&mut self, id: &str, scope: &Scope) -> Option<&mut Client> {
        let client = self.by_id.get_mut(id)?;
        client.scope.extend(scope);
        Some(client)
    }

    /// Records a client's subscription to a topic, which may be missing from its settings.
    pub(crate) fn on_consume(
        &mut self,
        caller: &Caller,
        group: &str,
        consume_type: ConsumeType,
        subscription: &SubscriptionData,
    ) {
        let Some(mut client) = self.touch_or_add(caller) else {
            return;
        };
        if client.on_call(caller) {
            self.note_link(caller);
            client = self
                .by_id
                .get_mut(&caller.client_id)
                .expect("noting a link removes no client");
        }
        let (consumer, page) = (&mut client.description.consumer, client.page);
        if consumer.take_if(|consumer| consumer.group_name != group).is_some() {
            client
                .topics_memory
                .set(client.settings.as_deref().map_or(0, settings_bytes));
        }
        let consumer = consumer.get_or_insert_with(|| ConsumerData {
            group_name: group.to_owned(),
            consume_type,
            ..ConsumerData::default()
        });
        // The subscriptions are sorted by topic.
        let (all, memory) = (&mut consumer.subscription_data_set, &mut client.topics_memory);
        let place = all.partition_point(|known| known.topic < subscription.topic);
        let known = all.get(place).filter(|known| known.topic == subscription.topic);
        if known.map_or(all.len() >= SUBSCRIPTIONS_MAX, |known| known == subscription) {
            return;
        }
        // Only admin tools need this list.
        let bytes =
            (memory.bytes() + subscription_bytes(subscription)).saturating_sub(known.map_or(0, subscription_bytes));
        if !memory.try_grow_to(bytes) {
            return;
        }
        memory.shrink_to(bytes);
        all.splice(place..place + usize::from(known.is_some()), [subscription.clone()]);
        self.pages.mark_changed(page);
    }

    /// Gives a push consumer more time to reconnect, because a release of its messages would break their order.
    pub(crate) fn note_fifo(&mut self, id: &str) {
        if let Some(client) = self.by_id.get_mut(id) {
            client.holds_fifo = true;
        }
    }

    /// Applies `change` to a client's lite topic subscriptions. `of` is the group and the parent topic.
    pub(crate) fn change_lite_topics(
        &mut self,
        caller: &Caller,
        of: (&str, &str),
        change: impl FnOnce(&mut BTreeSet<String>),
    ) {
        let Some(client) = self.touch_or_add(caller) else {
            return;
        };
        let (group, topic) = of;
        let lite_topics = client.lite_topics.get_or_insert_with(|| LiteTopics {
            group: group.to_owned(),
            topic: topic.to_owned(),
            names: BTreeSet::new(),
            scope: caller.scope.clone(),
            needs_resync: false,
        });
        if (&*lite_topics.group, &*lite_topics.topic) == of {
            lite_topics.scope.clone_from(&caller.scope);
        }
        change(&mut lite_topics.names);
        // The brokers have admitted these.
        let names = lite_topics.names.len() * LITE_TOPIC_BYTES;
        client.memory.set(CLIENT_BYTES + caller.client_id.len() + names);
    }

    fn lite_topics(&mut self, id: &str) -> Option<&mut LiteTopics> {
        self.by_id.get_mut(id)?.lite_topics.as_mut()
    }

    /// Removes a lite topic that another client has taken over.
    pub(crate) fn lose_lite_topic(&mut self, id: &str, lite_topic: &str) {
        if let Some(lite_topics) = self.lite_topics(id) {
            lite_topics.names.remove(lite_topic);
        }
    }

    /// Marks the client's subscriptions for resync because a broker may have lost them, and returns them.
    pub(crate) fn mark_for_resync(&mut self, id: &str) -> Option<&LiteTopics> {
        let lite_topics = self.lite_topics(id)?;
        lite_topics.needs_resync = true;
        Some(lite_topics)
    }

    pub(crate) fn needs_resync(&self, id: &str) -> bool {
        let lite_topics = self.by_id.get(id).and_then(|client| client.lite_topics.as_ref());
        lite_topics.is_some_and(|lite_topics| lite_topics.needs_resync)
    }

    /// Returns the client's lite topics if they are marked for resync, and clears the mark.
    pub(crate) fn take_for_resync(&mut self, id: &str) -> Option<LiteTopics> {
        let lite_topics = self.lite_topics(id)?;
        std::mem::take(&mut lite_topics.needs_resync).then(|| lite_topics.clone())
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Client> {
        self.stop_checks(id);
        let (id, client) = self.by_id.remove_entry(id)?;
        self.pages.remove(client.page, &id);
        self.expiries.remove(&(client.expiry_check, id));
        Some(client)
    }

    /// Detaches a closed stream from its client. Returns false if the client is gone, or its ID has another stream in use.
    pub(crate) fn stream_ended(&mut self, id: &Arc<str>, stream: &Stream) -> bool {
        let Some(client) = self.by_id.get_mut(id) else {
            return false;
        };
        let Some(began) = client.links.on_stream_end(stream) else {
            return false;
        };
        let was_current = client.stream.take_if(|known| known.is(stream)).is_some();
        let other = client
            .links
            .active_after(began)
            .next()
            .filter(|_other| was_current)
            .cloned();
        let is_last = was_current && other.is_none();
        other.into_iter().for_each(|other| client.adopt(other));
        if is_last {
            (client.is_disconnected, client.last_seen) = (true, Instant::now());
            self.schedule_expiry(id);
        }
        self.on_sessions_changed(id, was_current);
        is_last
    }

    fn schedule_expiry(&mut self, id: &Arc<str>) {
        let Some(client) = self.by_id.get_mut(id) else { return };
        self.expiries.remove(&(client.expiry_check, Arc::clone(id)));
        client.expiry_check = client.expires_at(self.idle_max);
        self.expiries.insert((client.expiry_check, Arc::clone(id)));
    }

    /// Whether [`Clients::check_next_expiry`] has a client to check.
    pub(crate) fn has_due_expiry(&self, now: Instant) -> bool {
        self.expiries.first().is_some_and(|(check, _id)| *check < now)
    }

    /// Checks the client that can expire first, and removes and returns it if it has been inactive for too long. Its
    /// stream is closed, so that a client that was only paused sends its settings again.
    pub(crate) fn check_next_expiry(&mut self, now: Instant) -> Option<(Arc<str>, Client)> {
        let (_check, id) = self.expiries.pop_first()?;
        if self.by_id.get(&id)?.expires_at(self.idle_max) >= now {
            self.schedule_expiry(&id);
            return None;
        }
        let client = self.remove(&id)?;
        for session in client.links.sessions() {
            session.stream.close.notify_one();
        }
        Some((id, client))
    }

    fn stop_checks(&mut self, id: &str) {
        self.allow_checks(id, |_topic| Some(false));
    }

    /// Starts or stops a producer's transaction checks in each of its topics. `None` changes nothing.
    pub(crate) fn allow_checks(&mut self, id: &str, is_allowed: impl Fn(&str) -> Option<bool>) {
        let Some((id, client)) = self.by_id.get_key_value(id) else {
            return;
        };
        for topic in &client.description.producer_groups {
            let Some(is_allowed) = is_allowed(topic) else { continue };
            if is_allowed && client.stream.is_some() {
                self.producers
                    .entry(topic.clone())
                    .or_default()
                    .ids
                    .insert(Arc::clone(id));
                continue;
            }
            let Some(Producers { ids, .. }) = self.producers.get_mut(topic) else {
                continue;
            };
            ids.remove(id);
            if ids.is_empty() {
                self.producers.remove(topic);
            }
        }
    }

    /// Whether a client is available for the transaction checks of a topic.
    pub(crate) fn takes_checks(&self, id: &str, topic: &str) -> bool {
        self.producers
            .get(topic)
            .is_some_and(|producers| producers.ids.contains(id))
    }

    pub(crate) fn pages(&mut self) -> &mut Pages {
        &mut self.pages
    }

    /// Returns the descriptions of a page's live clients, for admin tools.
    pub(crate) fn descriptions(&self, page: usize) -> impl Iterator<Item = &ProxiedClient> {
        let clients = self.pages.ids(page).filter_map(|id| self.by_id.get(id));
        clients
            .filter(|client| !client.is_disconnected)
            .map(|client| &client.description)
    }

    /// Sends a command on each stream of a client ID.
    pub(crate) fn send_command(&self, id: &str, command: &TelemetryCommand) {
        for session in self
            .by_id
            .get(id)
            .into_iter()
            .flat_map(|client| client.links.sessions())
        {
            // A client that is not reading its stream finds out on its next call.
            let _dropped = session
                .stream
                .commands
                .try_send(crate::transport::grpc::framed(command));
        }
    }

    /// The stream of a topic's producer. Producers that share an ID can have different topics.
    fn commands_of(&self, id: &str, topic: &str) -> Option<&mpsc::Sender<Bytes>> {
        work::visit();
        let mut sessions = self.by_id.get(id)?.links.sessions();
        let is_only = sessions.clone().count() == 1;
        let session = sessions.find(|session| is_only || session.topics().any(|name| name == topic))?;
        Some(&session.stream.commands)
    }

    /// Returns the topic's next producer and its stream, preferring a stream whose buffer is not full.
    pub(crate) fn pick_producer(&mut self, topic: &str) -> Option<(Caller, mpsc::Sender<Bytes>)> {
        let Producers { ids, last } = self.producers.get(topic)?;
        let rotated = ids.range::<str, _>((Excluded(&**last), Unbounded)).chain(ids);
        let mut streams = rotated
            .take(CANDIDATES_MAX)
            .filter_map(|id| Some((id, self.commands_of(id, topic)?)));
        let with_room = streams.clone().find(|(_id, commands)| commands.capacity() > 0);
        let (id, commands) = with_room.or_else(|| streams.next())?;
        let (id, commands) = (Arc::clone(id), commands.clone());
        let caller = self.by_id.get(&id)?.caller.clone();
        self.producers.get_mut(topic)?.last = id;
        Some((caller, commands))
    }
}

impl Client {
    fn new(caller: &Caller, page: usize, account: &Arc<Share>) -> Client {
        let mut memory = account.reservation();
        memory.set(CLIENT_BYTES + caller.client_id.len());
        Client {
            scope: Scope::none(),
            settings: None,
            began_unordered: false,
            holds_fifo: false,
            description: ProxiedClient {
                connection: connection_of(caller),
                since_ms: runtime::wall_clock_ms(),
                ..ProxiedClient::default()
            },
            lite_topics: None,
            membership: None,
            stream: None,
            links: Links::default(),
            links_memory: account.reservation(),
            caller: caller.clone(),
            is_disconnected: false,
            last_seen: Instant::now(),
            expiry_check: Instant::now(),
            page,
            topics_memory: account.reservation(),
            memory,
        }
    }

    /// Makes this the stream and the settings that stand for the ID.
    fn adopt(&mut self, session: Session) {
        self.description.connection.client_addr = session.peer.to_string();
        (self.settings, self.stream) = (Some(session.settings), Some(session.stream));
    }

    /// Returns whether the ID has several links, or had them at its last description.
    fn on_call(&mut self, caller: &Caller) -> bool {
        self.links.on_call(caller, self.last_seen) || !self.description.other_addrs.is_empty()
    }

    /// Returns whether the description has changed.
    fn describe_links(&mut self) -> bool {
        let is_current = |session: &&Session| self.stream.as_ref().is_some_and(|own| own.is(&session.stream));
        let others = self.links.sessions().filter(|session| !is_current(session));
        let of_others: usize = others.map(|session| settings_bytes(&session.settings)).sum();
        self.links_memory.set(self.links.bytes() + of_others);
        // The C++ client opens a stream to each address of its endpoint.
        let only = self
            .stream
            .as_ref()
            .filter(|_stream| self.description.connection.language != Language::Cpp);
        let described = (
            only.is_some(),
            only.map_or_default(|own| self.links.addresses_beside(own)),
        );
        let description = &mut self.description;
        let is_changed = (description.has_stream, &description.other_addrs) != (described.0, &described.1);
        (description.has_stream, description.other_addrs) = described;
        is_changed
    }

    fn expires_at(&self, idle_max: Duration) -> Instant {
        work::visit();
        let limit = match self.stream {
            Some(_) => idle_max,
            None if self.holds_fifo => idle_max.min(FIFO_RECONNECT_TIMEOUT),
            None if self.is_disconnected => idle_max.min(RECONNECT_TIMEOUT),
            None => idle_max.min(STREAMLESS_IDLE_MAX),
        };
        self.last_seen + limit
    }

    pub(crate) fn settings(&self) -> Option<Arc<Settings>> {
        self.settings.clone()
    }

    /// Whether this proxy has only ever told the client that its group is FIFO. The client may still have started
    /// earlier, with another proxy.
    pub(crate) fn is_told_only_fifo(&self) -> bool {
        self.settings.is_some() && !self.began_unordered
    }

    pub(crate) fn into_lite_topics(self) -> Option<LiteTopics> {
        self.lite_topics
    }
}

/// The memory of the settings, and of the description that is derived from them.
fn settings_bytes(settings: &Settings) -> usize {
    let topics = match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => publishing.topics.len(),
        Some(PubSub::Subscription(subscription)) => subscription.subscriptions.len(),
        None => 0,
    };
    topics * TOPIC_BYTES + 3 * prost::Message::encoded_len(settings)
}

fn subscription_bytes(data: &SubscriptionData) -> usize {
    TOPIC_BYTES + data.topic.len() + 2 * data.sub_string.len() + data.tags_set.len() * LITE_TOPIC_BYTES
}

fn connection_of(caller: &Caller) -> Connection {
    Connection {
        client_addr: caller.peer.to_string(),
        client_id: caller.client_id.to_string(),
        language: caller.library.language,
        version: caller.library.version.0,
    }
}
