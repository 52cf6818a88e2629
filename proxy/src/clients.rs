//! Registry of connected gRPC clients: their settings and their telemetry streams.

use crate::wire::{PubSub, Settings, TelemetryCommand};
use bytes::Bytes;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::sync::mpsc;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// A client that is inactive for this long is removed.
const INACTIVITY_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Client {
    pub(crate) settings: Settings,
    lite_topics: Option<LiteTopics>,
    stream: mpsc::Sender<Bytes>,
    last_seen: Instant,
}

/// A client's lite topic subscriptions, which the brokers must also have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LiteTopics {
    pub(crate) group: String,
    /// The parent topic.
    pub(crate) topic: String,
    pub(crate) names: BTreeSet<String>,
    /// A broker may have lost the subscriptions, so they must be sent again.
    needs_resync: bool,
}

#[derive(Default)]
pub(crate) struct Clients(Option<HashMap<Rc<str>, Client>>);

impl Clients {
    fn table(&mut self) -> &mut HashMap<Rc<str>, Client> {
        self.0.get_or_insert_with(hash_map)
    }

    /// Registers a client's settings and stream. Returns its previous settings.
    pub(crate) fn set(&mut self, id: &Rc<str>, settings: Settings, stream: &mpsc::Sender<Bytes>) -> Option<Settings> {
        let (stream, last_seen) = (stream.clone(), Instant::now());
        let lite_topics = self.table().get_mut(id).and_then(|before| before.lite_topics.take());
        let client = Client {
            settings,
            lite_topics,
            stream,
            last_seen,
        };
        let before = self.table().insert(Rc::clone(id), client);
        before.map(|before| before.settings)
    }

    /// Records activity of a client and returns its settings.
    pub(crate) fn touch(&mut self, id: &str) -> Option<Settings> {
        let client = self.table().get_mut(id)?;
        client.last_seen = Instant::now();
        Some(client.settings.clone())
    }

    /// Applies `change` to a client's lite topic subscriptions. `of` is the group and the parent topic.
    pub(crate) fn change_lite_topics(
        &mut self,
        id: &str,
        of: (&str, &str),
        change: impl FnOnce(&mut BTreeSet<String>),
    ) {
        let Some(client) = self.table().get_mut(id) else { return };
        let (group, topic) = of;
        let lite_topics = client.lite_topics.get_or_insert_with(|| LiteTopics {
            group: group.to_owned(),
            topic: topic.to_owned(),
            names: BTreeSet::new(),
            needs_resync: false,
        });
        change(&mut lite_topics.names);
    }

    /// Removes a lite topic that another client has taken over.
    pub(crate) fn lose_lite_topic(&mut self, id: &str, lite_topic: &str) {
        let client = self.table().get_mut(id);
        if let Some(lite_topics) = client.and_then(|client| client.lite_topics.as_mut()) {
            lite_topics.names.remove(lite_topic);
        }
    }

    /// Notes that a broker may have lost the client's subscriptions.
    pub(crate) fn mark_for_resync(&mut self, id: &str) {
        let client = self.table().get_mut(id);
        if let Some(lite_topics) = client.and_then(|client| client.lite_topics.as_mut()) {
            lite_topics.needs_resync = true;
        }
    }

    /// Returns the client's lite topics if they must be sent to the brokers again, and clears that flag.
    pub(crate) fn take_for_resync(&mut self, id: &str) -> Option<LiteTopics> {
        let lite_topics = self.table().get_mut(id)?.lite_topics.as_mut()?;
        std::mem::take(&mut lite_topics.needs_resync).then(|| lite_topics.clone())
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Client> {
        self.table().remove(id)
    }

    /// Removes a client whose stream has closed, unless it has opened a newer stream.
    pub(crate) fn stream_ended(&mut self, id: &str, stream: &mpsc::Sender<Bytes>) -> Option<Client> {
        let client = self.table().get(id)?;
        client.stream.same_channel(stream).then(|| self.table().remove(id))?
    }

    /// Removes and returns the clients that have been inactive for too long.
    pub(crate) fn remove_inactive(&mut self) -> Vec<(Rc<str>, Client)> {
        let is_inactive = |client: &Client| client.last_seen.elapsed() > INACTIVITY_MAX;
        let table = self.table();
        let gone: Vec<Rc<str>> = table
            .iter()
            .filter(|(_id, client)| is_inactive(client))
            .map(|(id, _client)| Rc::clone(id))
            .collect();
        gone.into_iter()
            .filter_map(|id| table.remove(&id).map(|client| (id, client)))
            .collect()
    }

    /// Stops sending transaction checks to a client until it sends its settings again.
    pub(crate) fn forget_published_topics(&mut self, id: &str) {
        let client = self.table().get_mut(id);
        if let Some(PubSub::Publishing(publishing)) = client.and_then(|client| client.settings.pub_sub.as_mut()) {
            publishing.topics.clear();
        }
    }

    /// Returns the topics that the connected producers send to.
    pub(crate) fn published_topics(&mut self) -> BTreeSet<String> {
        let settings = self.table().values().map(|client| &client.settings);
        settings.flat_map(topics_of).map(str::to_owned).collect()
    }

    /// Sends a command to a client, if it is connected.
    pub(crate) fn send_command(&mut self, id: &str, command: &TelemetryCommand) {
        if let Some(client) = self.table().get(id) {
            // A client that is not reading its stream finds out on its next call.
            let _dropped = client.stream.try_send(crate::grpc::framed(command));
        }
    }

    /// Sends a command to one producer of the topic. Returns false if no producer could take it.
    pub(crate) fn send_to_producer(&mut self, topic: &str, command: &TelemetryCommand) -> bool {
        let command = crate::grpc::framed(command);
        self.table()
            .values()
            .filter(|client| topics_of(&client.settings).any(|published| published == topic))
            .any(|client| client.stream.try_send(command.clone()).is_ok())
    }
}

impl Client {
    pub(crate) fn into_lite_topics(self) -> Option<LiteTopics> {
        self.lite_topics
    }
}

fn topics_of(settings: &Settings) -> impl Iterator<Item = &str> {
    let publishing = match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => Some(publishing),
        _ => None,
    };
    publishing
        .into_iter()
        .flat_map(|publishing| publishing.topics.iter().map(|topic| topic.name.as_str()))
}
