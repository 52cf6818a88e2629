//! One client with its own topic and group, for one scenario.

use super::site::{Site, eventually};
use tests::harness::{Consumer, Driver, Library, Mode};

/// A client under test.
pub(super) struct Subject {
    pub(super) library: Library,
    pub(super) driver: Driver,
}

/// What all cells share.
pub(super) struct Stage {
    pub(super) site: Site,
    pub(super) behind_nat: Site,
    /// The clients of this run.
    pub(super) libraries: Vec<Library>,
}

impl Stage {
    pub(super) fn start(libraries: Vec<Library>) -> Stage {
        Stage {
            site: Site::start().with_proxy(),
            behind_nat: Site::behind_nat(),
            libraries,
        }
    }
}

#[derive(Clone)]
pub(super) struct Cell<'a> {
    /// The name of both the topic and the group.
    pub(super) name: String,
    pub(super) subject: &'a Subject,
    pub(super) site: &'a Site,
    pub(super) stage: &'a Stage,
}

impl<'a> Cell<'a> {
    pub(super) fn new(title: &str, subject: &'a Subject, stage: &'a Stage) -> Cell<'a> {
        Cell {
            name: title.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
            subject,
            site: &stage.site,
            stage,
        }
    }

    pub(super) fn is_remoting(&self) -> bool {
        self.subject.library.mode == Mode::RemotingPush
    }

    /// Creates the topic, and a group that starts at its first message. `options` are for `updateSubGroup`.
    pub(super) fn create(&self, options: &str) {
        let name = &self.name;
        self.site.create_topic(name);
        self.site
            .run(format!("updateSubGroup -c DefaultCluster -g {name} {options}").trim_end());
        if self.is_remoting() {
            // Otherwise the client finds this topic up to 30 s later, which would hide an early retry.
            self.site.create_topic(&format!("%RETRY%{name}"));
        }
        self.site.start_group_at_zero(name, name);
    }

    /// Sends a message whose tag is its body, and returns its ID.
    pub(super) fn send(&self, body: &str) -> String {
        let sent = self.try_send(body, body);
        sent.unwrap_or_else(|error| panic!("the send of `{body}` failed: {error}"))
    }

    pub(super) fn try_send(&self, tag: &str, body: &str) -> Result<String, String> {
        let server = self.site.server(self.subject.library.mode);
        self.subject.driver.send(server, &self.name, tag, body)
    }

    pub(super) fn consume(&self) -> Consumer<'a> {
        self.consume_as(&self.name, "CLUSTERING")
    }

    pub(super) fn consume_as(&self, group: &str, model: &str) -> Consumer<'a> {
        let server = self.site.server(self.subject.library.mode);
        self.subject.driver.consume(server, &self.name, group, model)
    }

    /// Starts a consumer, and waits until it has received a message.
    pub(super) fn running_consumer(&self) -> Consumer<'a> {
        let consumer = self.consume();
        self.send("first");
        consumer.expect("first").accept();
        consumer
    }

    /// Waits until the group has a dead letter, which must be the only one.
    pub(super) fn await_dead_letter(&self) {
        let topic = format!("%DLQ%{}", self.name);
        let offsets = eventually("a dead letter", || {
            self.site.offsets(&topic).filter(|(_min, max)| *max > 0)
        });
        assert_eq!(offsets, (0, 1), "the offsets of the dead letters");
    }
}
