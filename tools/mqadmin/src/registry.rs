//! The registry of mqadmin commands: names, descriptions, arguments and implementations.
//!
//! Each command is an [`Entry`], listed in the file that implements it. The entries generate the command line in both
//! forms (Apache's `topicList` and RingMQ's `topic list`), the help, shell completion, man pages and the table in
//! docs/reference/mqadmin.md.

use super::context::Context;
use super::error::Error;
use clap::{ArgMatches, Args, Command};
use std::future::Future;
use std::io::Write;
use std::pin::Pin;

/// A command's arguments and implementation.
pub(super) trait Run: Args {
    /// Runs the command once; `--watch` calls it repeatedly.
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error>;
}

pub(super) type Running<'a> = Pin<Box<dyn Future<Output = Result<(), Error>> + 'a>>;

/// Parses a command's arguments and runs it.
pub(super) type RunCommand = for<'a> fn(&'a ArgMatches, &'a Context, &'a mut dyn Write) -> Running<'a>;

/// A command's implementation, if it has one.
#[derive(Clone, Copy)]
pub(super) enum Implementation {
    Run {
        arguments: fn(Command) -> Command,
        run: RunCommand,
    },
    /// An Apache command that RingMQ does not support, with the reason.
    Missing(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Entry {
    /// Apache's name; empty if Apache has no such command.
    pub(super) apache: &'static str,
    /// RingMQ's name: a noun and a verb, or one word. Empty for an unsupported command.
    pub(super) modern: &'static str,
    pub(super) about: &'static str,
    /// Example arguments.
    pub(super) examples: &'static [&'static str],
    pub(super) implementation: Implementation,
}

impl Entry {
    /// Creates the entry of a supported command.
    pub(super) const fn new<T: Run>(
        (apache, modern): (&'static str, &'static str),
        about: &'static str,
        examples: &'static [&'static str],
    ) -> Entry {
        Entry {
            apache,
            modern,
            about,
            examples,
            implementation: Implementation::Run {
                arguments: T::augment_args,
                run: run::<T>,
            },
        }
    }

    /// Creates the entry of an unsupported Apache command.
    pub(super) const fn missing(apache: &'static str, about: &'static str, feature: &'static str) -> Entry {
        Entry {
            apache,
            modern: "",
            about,
            examples: &[],
            implementation: Implementation::Missing(feature),
        }
    }

    /// Returns the examples as full command lines. The first uses the Apache command name, if there is one; the others
    /// use the RingMQ name.
    pub(super) fn command_lines(&self) -> impl Iterator<Item = String> {
        let (apache, modern) = (self.apache, self.modern);
        self.examples.iter().enumerate().map(move |(number, arguments)| {
            let name = if number == 0 && !apache.is_empty() {
                apache
            } else {
                modern
            };
            format!("mqadmin {name} {arguments}").trim_end().to_owned()
        })
    }
}

fn run<'a, T: Run>(matches: &'a ArgMatches, context: &'a Context, out: &'a mut dyn Write) -> Running<'a> {
    Box::pin(async move {
        let arguments = T::from_arg_matches(matches).map_err(|error| Error::Usage(Box::new(error)))?;
        arguments.run(context, out).await
    })
}

/// Returns all commands, grouped by family.
pub(super) fn entries() -> impl Iterator<Item = &'static Entry> {
    let families: [&'static [Entry]; _] = [
        super::cluster::COMMANDS,
        super::rates::COMMANDS,
        super::client_list::COMMANDS,
        super::replica_state::COMMANDS,
        super::probes::COMMANDS,
        super::topic::COMMANDS,
        super::topic_summary::COMMANDS,
        super::topic_settings::COMMANDS,
        super::purge::COMMANDS,
        super::settings::COMMANDS,
        super::static_topics::COMMANDS,
        super::broker::COMMANDS,
        super::drain::COMMANDS,
        super::copy_metadata::COMMANDS,
        super::cold_reads::COMMANDS,
        super::apache_engines::COMMANDS,
        super::name_server::COMMANDS,
        super::consumer::COMMANDS,
        super::group_summary::COMMANDS,
        super::group::COMMANDS,
        super::suspension::COMMANDS,
        super::lanes::COMMANDS,
        super::lite::COMMANDS,
        super::clients::COMMANDS,
        super::message::COMMANDS,
        super::message_query::COMMANDS,
        super::story::COMMANDS,
        super::message_read::COMMANDS,
        super::compaction_log::COMMANDS,
        super::trace::COMMANDS,
        super::offset::COMMANDS,
        super::dead_letters::COMMANDS,
        super::stats::COMMANDS,
        super::ha::COMMANDS,
        super::controller::COMMANDS,
        super::apply::COMMANDS,
        super::cluster_file::COMMANDS,
        super::export::COMMANDS,
        super::doctor::COMMANDS,
        super::top::COMMANDS,
        super::access::COMMANDS,
        super::quotas::COMMANDS,
        super::meta::COMMANDS,
        super::missing::COMMANDS,
    ];
    families.into_iter().flatten()
}

/// The nouns of the noun-verb form, with their descriptions.
pub(super) const NOUNS: [(&str, &str); 15] = [
    ("cluster", "Clusters: brokers and their load"),
    ("topic", "Topics: list, routes, offsets, settings"),
    ("group", "Consumer groups: lag, settings, offsets, clients"),
    ("lane", "Lanes: canary releases of consumers"),
    ("lite", "Lite topics: messages, subscribers, lag"),
    ("message", "Messages: send, find, read, trace"),
    ("broker", "Brokers: statistics, configuration, maintenance"),
    ("namesrv", "Name servers: configuration, KV config, write permission"),
    ("producers", "Producers: connected clients"),
    ("queue", "Consume queues: raw entries"),
    ("user", "Users: accounts and passwords"),
    ("acl", "ACL: user permissions"),
    ("quota", "Quotas: rate limits for users, topics and groups"),
    ("controller", "Controllers: leader, SyncStateSets, elections"),
    ("export", "Export metadata, configuration and metrics to files"),
];
