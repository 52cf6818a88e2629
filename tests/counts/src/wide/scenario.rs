//! The rows of the wide table: who sends which messages, and who must receive them.

use counts::QUEUES;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

pub(super) const TOPIC: &str = "orders";
/// The usual number of filtering groups, members, lite clients and LMQs, and of each client's lite topics.
const SEVERAL: usize = 10;
/// The most messages in a batch, a pull or a pop, and the sends in flight.
pub(super) const WINDOW: usize = 32;
/// Longer than the sends of one run take, so that no delivery counts as a send.
const TIMER_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interface {
    Remoting,
    /// The remoting port of the proxy.
    Proxy,
    Grpc,
}

impl Interface {
    pub(super) const ALL: [Interface; 3] = [Interface::Remoting, Interface::Proxy, Interface::Grpc];
}

#[derive(Debug)]
pub(super) struct Shape {
    pub(super) name: &'static str,
    pub(super) body_bytes: usize,
    /// The factor for groups, members and lite clients.
    pub(super) groups: usize,
    /// The factor for queues, LMQs and lite topics.
    queues: usize,
}

const fn shape(name: &'static str, body_bytes: usize, groups: usize, queues: usize) -> Shape {
    Shape {
        name,
        body_bytes,
        groups,
        queues,
    }
}

/// The first shape of each size has the usual groups and queues.
pub(super) static SHAPES: [Shape; 4] = [
    shape("small", 200, 1, 1),
    shape("large", 64 << 10, 1, 1),
    shape("groups", 200, 10, 1),
    shape("queues", 200, 1, 10),
];

/// What a producer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Batch,
    Fifo,
    DelayLevel,
    Timer,
    Transaction,
    Priority,
    Compacted,
    /// Each message goes to this number of LMQs.
    Lmq(usize),
    Lite,
}

/// How a consumer receives. All except `Pull` acknowledge each message separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    Pull,
    Pop,
    /// Pops of one message.
    SinglePop,
    /// A gRPC push consumer, whose messages the proxy renews.
    Push,
    /// Waits for a notification, and then pops.
    Notification,
    /// A member of a broadcasting group.
    Member,
}

/// With a filter, each subscriber selects its own tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Filter {
    None,
    Tag,
    Sql,
}

#[derive(Debug)]
pub(super) struct Feature {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) reader: Reader,
    pub(super) filter: Filter,
}

const fn feature(name: &'static str, kind: Kind, reader: Reader, filter: Filter) -> Feature {
    Feature {
        name,
        kind,
        reader,
        filter,
    }
}

/// The first is the reference of the others.
pub(super) static FEATURES: [Feature; 25] = [
    feature("plain", Kind::Plain, Reader::Pop, Filter::None),
    feature("batch", Kind::Batch, Reader::Pop, Filter::None),
    feature("pull", Kind::Plain, Reader::Pull, Filter::None),
    feature("pull-tag", Kind::Plain, Reader::Pull, Filter::Tag),
    feature("pull-sql", Kind::Plain, Reader::Pull, Filter::Sql),
    feature("pop-single", Kind::Plain, Reader::SinglePop, Filter::None),
    feature("pop-tag", Kind::Plain, Reader::Pop, Filter::Tag),
    feature("pop-sql", Kind::Plain, Reader::Pop, Filter::Sql),
    feature("push", Kind::Plain, Reader::Push, Filter::None),
    feature("notification", Kind::Plain, Reader::Notification, Filter::None),
    feature("notification-tag", Kind::Plain, Reader::Notification, Filter::Tag),
    feature("fifo", Kind::Fifo, Reader::Pop, Filter::None),
    feature("fifo-push", Kind::Fifo, Reader::Push, Filter::None),
    feature("fifo-tag", Kind::Fifo, Reader::Pop, Filter::Tag),
    feature("delay", Kind::DelayLevel, Reader::Pop, Filter::None),
    feature("timer", Kind::Timer, Reader::Pop, Filter::None),
    feature("transaction", Kind::Transaction, Reader::Pop, Filter::None),
    feature("priority", Kind::Priority, Reader::Pop, Filter::None),
    feature("priority-tag", Kind::Priority, Reader::Pop, Filter::Tag),
    feature("compacted", Kind::Compacted, Reader::Pull, Filter::None),
    feature("lmq-1", Kind::Lmq(1), Reader::Pull, Filter::None),
    feature("lmq-10", Kind::Lmq(10), Reader::Pull, Filter::None),
    feature("lite", Kind::Lite, Reader::Pop, Filter::None),
    feature("broadcast", Kind::Plain, Reader::Member, Filter::None),
    feature("broadcast-tag", Kind::Plain, Reader::Member, Filter::Tag),
];

impl Feature {
    pub(super) fn applies_to(&self, interface: Interface) -> bool {
        match (self.kind, self.reader) {
            (_, Reader::Push | Reader::Member) => interface == Interface::Grpc,
            (Kind::Lmq(_), _) | (_, Reader::Notification) => interface != Interface::Grpc,
            (Kind::Lite, _) => interface != Interface::Proxy,
            // Each run waits for the shortest level, 1 s, and the proxy would only relay it like a timer.
            (Kind::DelayLevel, _) => interface == Interface::Remoting,
            _ => true,
        }
    }
}

/// One row. A *subscriber* is a group, a member, a lite client or the reader of an LMQ. It has one request in flight,
/// or one for each queue if it pulls from a topic; these are its *slots*.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) name: String,
    pub(super) interface: Interface,
    pub(super) feature: &'static Feature,
    pub(super) shape: &'static Shape,
    pub(super) queues: usize,
    pub(super) subscribers: usize,
    /// The number of subscribers that receive each message.
    pub(super) fanout: usize,
    pub(super) slots_per_subscriber: usize,
}

impl Scenario {
    pub(super) fn new(interface: Interface, feature: &'static Feature, shape: &'static Shape) -> Scenario {
        let (several, queues) = (SEVERAL * shape.groups, QUEUES * shape.queues);
        let (subscribers, fanout) = match (feature.kind, feature.reader, feature.filter) {
            (Kind::Lmq(copies), ..) => (several * shape.queues, copies),
            (Kind::Lite, ..) | (_, _, Filter::Tag | Filter::Sql) => (several, 1),
            (_, Reader::Member, _) => (several, several),
            _ => (shape.groups, shape.groups),
        };
        let pulls_from_topic = feature.reader == Reader::Pull && !matches!(feature.kind, Kind::Lmq(_));
        Scenario {
            name: format!("{interface:?}/{}/{}", feature.name, shape.name).to_lowercase(),
            interface,
            feature,
            shape,
            queues,
            subscribers,
            fanout,
            slots_per_subscriber: if pulls_from_topic { queues } else { 1 },
        }
    }

    pub(super) fn slots(&self) -> Range<usize> {
        0..self.subscribers * self.slots_per_subscriber
    }

    /// Returns the subscriber and the queue of a slot.
    pub(super) fn place_of(&self, slot: usize) -> (usize, usize) {
        (slot / self.slots_per_subscriber, slot % self.slots_per_subscriber)
    }

    pub(super) fn subscribers_of(&self, message: usize) -> impl Iterator<Item = usize> {
        (0..self.fanout).map(move |copy| (message * self.fanout + copy) % self.subscribers)
    }

    /// Ten tags and eight queues have a common factor, so a plain rotation would keep each tag out of half the queues.
    pub(super) fn queue_of(&self, message: usize) -> usize {
        let shift = if self.feature.filter == Filter::None {
            0
        } else {
            message / self.subscribers
        };
        (message + shift) % self.queues
    }

    pub(super) fn tag_of(&self, message: usize) -> String {
        format!("tag{}", message % self.subscribers)
    }

    pub(super) fn lite_topic_of(&self, message: usize) -> String {
        format!("room-{}", message % (self.subscribers * SEVERAL * self.shape.queues))
    }

    pub(super) fn lite_topics(&self, subscriber: usize) -> impl Iterator<Item = String> {
        (0..SEVERAL * self.shape.queues).map(move |turn| self.lite_topic_of(turn * self.subscribers + subscriber))
    }

    pub(super) fn group_of(&self, subscriber: usize) -> String {
        let is_shared = self.feature.reader == Reader::Member || self.feature.kind == Kind::Lite;
        format!("billing-{}", if is_shared { 0 } else { subscriber })
    }

    pub(super) fn expression_of(&self, subscriber: usize) -> String {
        match self.feature.filter {
            Filter::None => "*".to_owned(),
            Filter::Tag => self.tag_of(subscriber),
            Filter::Sql => format!("TAGS = '{}'", self.tag_of(subscriber)),
        }
    }

    pub(super) fn receive_max(&self) -> usize {
        if self.feature.reader == Reader::SinglePop {
            1
        } else {
            WINDOW
        }
    }

    /// The body starts with the number of the message.
    pub(super) fn body_of(&self, message: usize) -> Vec<u8> {
        let mut body = format!("{message:010}").into_bytes();
        body.resize(self.shape.body_bytes, b'x');
        body
    }

    /// Returns the number of a message, unless its body was changed.
    pub(super) fn number_in(&self, body: &[u8]) -> Option<usize> {
        let message = str::from_utf8(body.get(..10)?).ok()?.parse().ok()?;
        (body == self.body_of(message)).then_some(message)
    }
}

pub(super) fn message_id(message: usize) -> String {
    format!("0A00000130395E9F23B4{message:012X}")
}

pub(super) fn key_of(message: usize) -> String {
    format!("order-{message:08}")
}

pub(super) fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The delivery time of a timer message that is sent now.
pub(super) fn due_time() -> Duration {
    unix_time() + TIMER_DELAY
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(name: &str, shape: &'static Shape) -> Scenario {
        let feature = FEATURES.iter().find(|feature| feature.name == name).unwrap();
        Scenario::new(Interface::Remoting, feature, shape)
    }

    #[test]
    fn a_changed_or_truncated_body_has_no_number() {
        let scenario = scenario("plain", &SHAPES[0]);
        let mut body = scenario.body_of(4711);
        assert_eq!(scenario.number_in(&body), Some(4711));
        assert_eq!(scenario.number_in(&body[..199]), None);
        body[100] ^= 1;
        assert_eq!(scenario.number_in(&body), None);
    }

    #[test]
    fn each_tag_reaches_every_queue() {
        for shape in &SHAPES {
            let scenario = scenario("pop-tag", shape);
            let messages = (0..scenario.queues).map(|turn| turn * scenario.subscribers);
            let queues: std::collections::HashSet<usize> = messages.map(|message| scenario.queue_of(message)).collect();
            assert_eq!(queues.len(), scenario.queues, "{}", scenario.name);
        }
    }
}
