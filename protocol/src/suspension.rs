//! What an operator has suspended of a group's consumption: all of it (a pause), or that of some clients (exclusions).
//!
//! Both are attributes of the group, so they are logged, replicated and copied with it.

use crate::attributes::{Attributes, CONSUME_EXCLUDED, CONSUME_PAUSED};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The IDs in [`CONSUME_EXCLUDED`] are separated by spaces, and commas separate the edits of attributes.
const ESCAPES: [(&str, &str); 3] = [("%", "%25"), (" ", "%20"), (",", "%2C")];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Suspension {
    pub is_paused: bool,
    /// Exact client IDs.
    pub excluded: BTreeSet<String>,
}

impl Suspension {
    #[must_use]
    pub fn of(attributes: &Attributes) -> Suspension {
        let words = attributes.get(CONSUME_EXCLUDED).map_or("", String::as_str).split(' ');
        let unescape = |word: &str| {
            let escapes = ESCAPES.iter().rev();
            escapes.fold(word.to_owned(), |text, (plain, escaped)| text.replace(escaped, plain))
        };
        Suspension {
            is_paused: attributes.get(CONSUME_PAUSED).is_some_and(|value| value == "true"),
            excluded: words.filter(|word| !word.is_empty()).map(unescape).collect(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.is_paused && self.excluded.is_empty()
    }

    /// The edits that store this in a group with the `current` attributes.
    #[must_use]
    pub fn edits(&self, current: &Attributes) -> Attributes {
        let escape = |id: &String| {
            let escapes = ESCAPES.iter();
            escapes.fold(id.clone(), |text, (plain, escaped)| text.replace(plain, escaped))
        };
        let ids = Vec::from_iter(self.excluded.iter().map(escape)).join(" ");
        let values = [
            (CONSUME_PAUSED, self.is_paused.then(|| "true".to_owned())),
            (CONSUME_EXCLUDED, (!ids.is_empty()).then_some(ids)),
        ];
        let edits = values.into_iter().filter_map(|(key, value)| match value {
            Some(value) => Some((format!("+{key}"), value)),
            None => current.contains_key(key).then(|| (format!("-{key}"), String::new())),
        });
        edits.collect()
    }

    /// Whether the exclusions apply, which they do only while one of the `members` can take over.
    #[must_use]
    pub fn has_substitute<'a>(&self, members: impl IntoIterator<Item = &'a str>) -> bool {
        members.into_iter().any(|member| !self.excluded.contains(member))
    }
}

/// The body of the response to a proxy's heartbeat, if exclusions apply to some of the clients that it lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExcludedClients {
    pub broker_name: String,
    pub client_ids: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_client_id_is_stored_exactly() {
        let suspension = Suspension {
            is_paused: true,
            excluded: ["10.0.0.1@7#1", "a b,c", "%20", "%252C", "é=+"]
                .map(str::to_owned)
                .into(),
        };
        let edits = suspension.edits(&Attributes::new());
        assert!(edits.values().all(|value| !value.contains(',')));
        let stored = edits.into_iter().map(|(edit, value)| (edit[1..].to_owned(), value));
        let stored: Attributes = stored.collect();
        assert_eq!(Suspension::of(&stored), suspension);
        let removals = Suspension::default().edits(&stored);
        assert_eq!(
            Vec::from_iter(removals.keys()),
            ["-consume.excluded", "-consume.paused"]
        );
    }
}
