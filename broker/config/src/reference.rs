//! The reference of all keys as Markdown: `mqbroker --config-reference`, docs/reference/broker-config.md.

use crate::{add_on_keys, broker_keys, dead_keys, network_keys, store_keys, used_keys};
use remoting::config_table::{Key, Status};
use std::fmt::Write as _;

const HEAD: &str = "\
# Configuration of the broker

`mqbroker -c FILE` reads a properties file with RocketMQ's keys. A value comes from the command line (`-n`), else the file,
else the environment (`NAMESRV_ADDR`), else the default. Blanks around a value are dropped; of a key that comes twice the last
one holds. `${NAME}` in a value stands for another key of the file or an environment variable, `~` for the home directory. `mqbroker -c FILE --check` says what is wrong with a file and with the machine, and starts nothing; `-p` prints
every key with the value that holds, `-m` the important ones.

A key that is not listed here stops the start, and so does a value that is not of its key's kind: both are named with file,
line and the nearest known key. A key that changes nothing is accepted with a line that says what holds instead, so a file
written for RocketMQ loads. A key that would promise what is not built yet is accepted at its default only.

Memory is bounded. The broker logs its resource plan at start, and `--check` prints it; [Sizing](../operating/sizing.md) explains the limits.
When a shard's write buffers are full, sends get SYSTEM_BUSY with the name of the exhausted buffer. The broker stops reading from a client that has
1024 requests in flight or 8 MiB of unread responses. It closes a connection that reads nothing for two minutes, and one that holds buffer space for an
incomplete request above 64 KiB for ten seconds while others wait for it. A core holds at most 65,536 pulls. Tables grow with topics, queues and groups.

This page is made by `mqbroker --config-reference`.
";

/// The page.
#[must_use]
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    page.push_str("\n## Keys that do something\n\nA star marks what `mqadmin updateBrokerConfig` may change while the broker runs.\n");
    table(&mut page, "What it does", used_keys::USED);
    page.push_str("\n## Keys that must keep their default\n\nAny other value stops the start.\n");
    for keys in [
        broker_keys::REFUSED,
        store_keys::REFUSED,
        network_keys::REFUSED,
        dead_keys::REFUSED,
    ] {
        table(&mut page, "Why", keys);
    }
    page.push_str("\n## Keys that change nothing\n\nTheir values are checked, and shown by `-p`.\n");
    for (title, keys) in [
        ("Broker", broker_keys::ACCEPTED),
        ("Store", store_keys::ACCEPTED),
        ("Network", network_keys::ACCEPTED),
        ("Access control", network_keys::AUTH_ACCEPTED),
        ("Parts that can be added to RocketMQ", add_on_keys::ACCEPTED),
        ("Old versions and old tutorials", dead_keys::DEAD),
    ] {
        // Writing to a string cannot fail.
        let _written = write!(page, "\n### {title}\n");
        grouped(&mut page, keys);
    }
    page
}

fn table(page: &mut String, heading: &str, keys: &[Key]) {
    let _written = write!(page, "\n| Key | Values | Default | {heading} |\n|---|---|---|---|\n");
    for key in keys {
        let star = if key.updatable { " \\*" } else { "" };
        let text = match key.status {
            Status::Used => key.help,
            Status::Accepted(text) | Status::RefusedUnlessDefault(text) => text,
        };
        let _written = writeln!(
            page,
            "| `{}`{star} | {} | {} | {} |",
            key.name,
            cell(&key.kind.to_string()),
            default_text(key),
            cell(text.trim())
        );
    }
}

/// Keys that have the same line stand together.
fn grouped(page: &mut String, keys: &[Key]) {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for key in keys {
        let (Status::Accepted(text) | Status::RefusedUnlessDefault(text)) = key.status else {
            continue;
        };
        let shown = match key.default {
            "" => format!("`{}`", key.name),
            default => format!("`{}={default}`", key.name),
        };
        match groups.iter_mut().find(|(known, _keys)| *known == text) {
            Some((_text, members)) => members.push(shown),
            None => groups.push((text, vec![shown])),
        }
    }
    for (text, members) in groups {
        let _written = write!(page, "\n- {text}\n  {}\n", members.join(", "));
    }
}

/// What a default is when the table leaves it to the machine or to another key.
fn default_text(key: &Key) -> String {
    let computed = match key.name {
        "brokerName" => "the host's name",
        "brokerIP1" => "the address of the default route",
        "brokerIP2" => "brokerIP1",
        "haListenPort" => "listenPort + 1",
        "storePathRootDir" => "`~/store`",
        "storePathCommitLog" => "in storePathRootDir",
        "brokerConfigPath" => "the file of `-c`",
        _ if key.default.is_empty() => "not set",
        _ => return format!("`{}`", key.default),
    };
    debug_assert!(matches!(key.default, "" | "0"), "{} has a default of its own", key.name);
    computed.to_owned()
}

/// A bar would end the cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
