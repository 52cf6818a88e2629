//! The clients of this proxy: what each has said of itself, and the stream by which it can be told things.

use crate::wire::{PubSub, Settings, TelemetryCommand};
use bytes::Bytes;
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use runtime::sync::mpsc;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// A client that has been silent for so long is forgotten.
const SILENCE_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Client {
    pub(crate) settings: Settings,
    lite_topics: Option<LiteTopics>,
    stream: mpsc::Sender<Bytes>,
    heard: Instant,
}

/// The lite topics of a client, as brokers must know them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LiteTopics {
    pub(crate) group: String,
    /// Their parent.
    pub(crate) topic: String,
    pub(crate) names: BTreeSet<String>,
    /// A broker may have forgotten them.
    doubtful: bool,
}

#[derive(Default)]
pub(crate) struct Clients(Option<HashMap<Rc<str>, Client>>);

impl Clients {
    fn table(&mut self) -> &mut HashMap<Rc<str>, Client> {
        self.0.get_or_insert_with(hash_map)
    }

    /// A client has told its settings, by this stream. Gives those from before.
    pub(crate) fn set(&mut self, id: &Rc<str>, settings: Settings, stream: &mpsc::Sender<Bytes>) -> Option<Settings> {
        let (stream, heard) = (stream.clone(), Instant::now());
        let lite_topics = self.table().get_mut(id).and_then(|before| before.lite_topics.take());
        let client = Client {
            settings,
            lite_topics,
            stream,
            heard,
        };
        let before = self.table().insert(Rc::clone(id), client);
        before.map(|before| before.settings)
    }

    /// A client lives. Gives its settings.
    pub(crate) fn heard(&mut self, id: &str) -> Option<Settings> {
        let client = self.table().get_mut(id)?;
        client.heard = Instant::now();
        Some(client.settings.clone())
    }

    /// A client has subscribed to lite topics, or from some: `change` is given those that it had.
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
            doubtful: false,
        });
        change(&mut lite_topics.names);
    }

    /// A client has lost a lite topic to another one.
    pub(crate) fn lose_lite_topic(&mut self, id: &str, lite_topic: &str) {
        let client = self.table().get_mut(id);
        if let Some(lite_topics) = client.and_then(|client| client.lite_topics.as_mut()) {
            lite_topics.names.remove(lite_topic);
        }
    }

    /// A broker may have forgotten what a client has subscribed to.
    pub(crate) fn doubt_lite_topics(&mut self, id: &str) {
        let client = self.table().get_mut(id);
        if let Some(lite_topics) = client.and_then(|client| client.lite_topics.as_mut()) {
            lite_topics.doubtful = true;
        }
    }

    /// The lite topics of a client, if a broker may have forgotten them; once.
    pub(crate) fn take_doubtful(&mut self, id: &str) -> Option<LiteTopics> {
        let lite_topics = self.table().get_mut(id)?.lite_topics.as_mut()?;
        std::mem::take(&mut lite_topics.doubtful).then(|| lite_topics.clone())
    }

    /// A client has left.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Client> {
        self.table().remove(id)
    }

    /// The stream of a client has ended. One that has a newer stream stays.
    pub(crate) fn stream_ended(&mut self, id: &str, stream: &mpsc::Sender<Bytes>) -> Option<Client> {
        let client = self.table().get(id)?;
        client.stream.same_channel(stream).then(|| self.table().remove(id))?
    }

    /// Forgets those that have been silent for too long, and names them.
    pub(crate) fn forget_silent(&mut self) -> Vec<(Rc<str>, Client)> {
        let silent = |client: &Client| client.heard.elapsed() > SILENCE_MAX;
        let table = self.table();
        let gone: Vec<Rc<str>> = table
            .iter()
            .filter(|(_id, client)| silent(client))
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

    /// Topics that producers here send to.
    pub(crate) fn published_topics(&mut self) -> BTreeSet<String> {
        let settings = self.table().values().map(|client| &client.settings);
        settings.flat_map(topics_of).map(str::to_owned).collect()
    }

    /// Tells a client something, if it is here.
    pub(crate) fn tell(&mut self, id: &str, command: &TelemetryCommand) {
        if let Some(client) = self.table().get(id) {
            // One that does not read notices at its next call.
            let _unheard = client.stream.try_send(crate::grpc::framed(command));
        }
    }

    /// Tells one producer of a topic something. Whether there was one.
    pub(crate) fn tell_a_producer(&mut self, topic: &str, command: &TelemetryCommand) -> bool {
        let command = crate::grpc::framed(command);
        self.table()
            .values()
            .filter(|client| topics_of(&client.settings).any(|published| published == topic))
            .any(|client| client.stream.try_send(command.clone()).is_ok())
    }
}

impl Client {
    /// The lite topics that it had.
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
