//! Writes tables of keys as Markdown, for `--config-reference`.

use super::{CRITICAL_WORDS, ConfigTable, Key, Kind, Status};
use std::fmt::Write as _;

/// A reference page in progress.
#[derive(Debug)]
pub struct Page {
    pub text: String,
    /// Describes the default of a key if it depends on the host or on another key.
    pub computed_default: fn(&str) -> Option<&'static str>,
}

impl Page {
    /// Adds a heading and a row for each key, unless there is none.
    pub fn table<'a>(&mut self, heading: &str, keys: impl IntoIterator<Item = &'a Key>) {
        let mut head = format!("\n{heading}\n\n| Key | Values | Default | Description |\n|---|---|---|---|\n");
        for key in keys {
            let default = match ((self.computed_default)(key.name), key.default) {
                (Some(computed), "" | "0") => computed.to_owned(),
                (None, "") => "not set".to_owned(),
                (_, default) => format!("`{default}`"),
            };
            let star = if key.updatable { " \\*" } else { "" };
            let has_fallback = matches!(
                key.kind,
                Kind::Bool | Kind::Int { .. } | Kind::Float { .. } | Kind::Choice(_)
            );
            let dagger = if has_fallback && key.is_strict() { " †" } else { "" };
            let [kind, text] = [&key.kind.to_string(), description(key).trim()].map(|cell| cell.replace('|', "\\|"));
            self.text += &std::mem::take(&mut head);
            // Writing to a string cannot fail.
            let _written = writeln!(
                self.text,
                "| `{}`{star} | {kind}{dagger} | {default} | {text} |",
                key.name
            );
        }
    }

    /// Adds a heading and the keys, grouped by their description, unless there is none.
    pub fn list<'a>(&mut self, heading: &str, keys: impl IntoIterator<Item = &'a Key>) {
        let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
        for key in keys {
            let shown = match key.default {
                "" => format!("`{}`", key.name),
                default => format!("`{}={default}`", key.name),
            };
            match groups.iter_mut().find(|(known, _keys)| *known == description(key)) {
                Some((_text, members)) => members.push(shown),
                None => groups.push((description(key), vec![shown])),
            }
        }
        let mut head = format!("\n{heading}\n");
        for (text, members) in groups {
            let _written = write!(
                self.text,
                "{}\n- {text}\n  {}\n",
                std::mem::take(&mut head),
                members.join(", ")
            );
        }
    }
}

fn description(key: &Key) -> &'static str {
    match key.status {
        Status::Used => key.help,
        Status::Accepted(text) | Status::Overruled(text) | Status::RefusedUnlessDefault(text) => text,
    }
}

impl ConfigTable {
    /// The reference page of a name server or controller.
    #[must_use]
    pub fn reference(&self) -> String {
        let text = format!(
            "# Configuration keys of {}\n\n\
             A file has lines of the form `key=value`. [Invalid values](broker-config.md#invalid-values) are treated as by \
             the broker; a dagger (†) marks the strict keys.\nAn unknown key prevents startup if it \
             misspells a key with another value, or contains one of these words: {}.\nOther unknown keys get a warning. \
             An asterisk marks keys that can be changed at run time.\n",
            self.program,
            CRITICAL_WORDS.join(", ")
        );
        let mut page = Page {
            text,
            computed_default: |_key| None,
        };
        let with = |status: fn(&Status) -> bool| self.keys.iter().filter(move |key| status(&key.status));
        for title in ["General", "Security", "Controller", "Metrics"] {
            let keys = with(|status| matches!(status, Status::Used)).filter(|key| purpose(key) == title);
            page.table(&format!("## {title}"), keys);
        }
        page.table(
            "## Keys that accept only their default",
            with(|status| matches!(status, Status::RefusedUnlessDefault(_))),
        );
        page.list(
            "## Keys without effect",
            with(|status| matches!(status, Status::Accepted(_) | Status::Overruled(_))),
        );
        for obsolete in self.obsolete {
            let _written = write!(
                page.text,
                "\nNo version reads `{}`: {}.\n",
                obsolete.name, obsolete.advice
            );
        }
        page.text
    }
}

fn purpose(key: &Key) -> &'static str {
    let has = |words: &[&str]| words.iter().any(|word| key.name.to_lowercase().contains(word));
    match () {
        () if has(&["metric"]) => "Metrics",
        () if has(&["auth", "tls", "trusted", "blacklist"]) => "Security",
        () if has(&["controller", "jraft"]) => "Controller",
        () => "General",
    }
}
