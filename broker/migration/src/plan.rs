//! The inventory of a source, and what a migration does with each kind of state in it. `mqstore plan` prints a plan,
//! and import, export and the live copy check it before they write.

use crate::{Loss, Refusal};
use serde::Serialize;
use std::collections::BTreeSet;

/// What a migration does with each kind of state in its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    items: Vec<Item>,
    /// Advice for the operator that concerns no single item.
    pub notes: Vec<String>,
}

/// One kind of state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    /// A stable name in the plural, such as `pending-timers`.
    pub kind: &'static str,
    /// `None` if it cannot be counted.
    pub count: Option<u64>,
    /// What the migration does with it.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// Details for the operator; may be empty.
    pub note: String,
}

/// What a migration does with a kind of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", content = "loss", rename_all = "camelCase")]
pub enum Outcome {
    /// The destination has it.
    Migrated,
    /// The destination does not have it, and no client can tell.
    Skipped,
    /// The migration is refused unless the operator accepts the loss.
    Lost(Loss),
}

impl Plan {
    /// Adds state that is carried over. A count of `None` means unknown.
    pub fn migrates(&mut self, kind: &'static str, count: Option<u64>, note: impl Into<String>) {
        self.add(kind, count, Outcome::Migrated, note.into());
    }

    /// Adds state that the destination does not need.
    pub fn skips(&mut self, kind: &'static str, count: Option<u64>, note: impl Into<String>) {
        self.add(kind, count, Outcome::Skipped, note.into());
    }

    /// Adds state that would be lost. `found` is a clause that describes it.
    pub fn loses(&mut self, loss: Loss, count: Option<u64>, found: impl Into<String>) {
        self.add(loss.name(), count, Outcome::Lost(loss), found.into());
    }

    fn add(&mut self, kind: &'static str, count: Option<u64>, outcome: Outcome, note: String) {
        self.items.push(Item {
            kind,
            count,
            outcome,
            note,
        });
    }

    /// The items, in the order in which they were added.
    #[must_use]
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    /// Returns each kind of loss in the plan once.
    #[must_use]
    pub fn losses(&self) -> BTreeSet<Loss> {
        self.lost().map(|(loss, _found)| loss).collect()
    }

    fn lost(&self) -> impl Iterator<Item = (Loss, String)> {
        self.items.iter().filter_map(|item| match item.outcome {
            Outcome::Lost(loss) => Some((loss, item.note.clone())),
            Outcome::Migrated | Outcome::Skipped => None,
        })
    }

    /// Checks that the operator has accepted every loss. `option` is the way to accept one, without its value.
    ///
    /// # Errors
    /// Returns the losses that were not accepted.
    pub fn check(&self, accepted: &[Loss], option: &'static str) -> Result<(), Refusal> {
        Refusal::check(self.lost().collect(), accepted, option)
    }
}
