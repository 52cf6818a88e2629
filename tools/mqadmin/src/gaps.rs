//! The parts that are missing from a command's result. The command's runner reports them, so no command can omit them.

use super::error::{Cause, Error};
use serde::Serialize;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};
use std::rc::Rc;

/// A command that makes requests for each topic can have a different failure for each.
const WARNINGS_PER_GROUP_MAX: usize = 4;
const ABSENT: &str = "a server is not registered, so the result may be incomplete; `mqadmin cluster health` names it";

/// A reason why a result may be incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Warning {
    pub(crate) broker_name: String,
    pub(crate) kind: Gap,
    pub(crate) detail: String,
    /// The text for [`hides_absent_brokers`], if the warning is about one.
    #[serde(skip)]
    unnamed: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Gap {
    /// A replica group, or one of its brokers, returned no result.
    Failed,
    /// The master responded, and only the part of another broker of its group is missing.
    Replica,
    /// A slave was read, which may lack the newest data.
    Slave,
    /// The broker did not search all pending messages.
    Pending,
    /// More messages have the key in one millisecond than the broker returns.
    Crowded,
    /// Something that probably has no part in the result could not be checked.
    Unchecked,
    /// Another limit of the result, which only its detail explains.
    Notice,
}

impl Warning {
    /// The broker name and the kind, as in JSON output. The kind of a notice is followed by a colon and its detail.
    #[must_use]
    pub fn label(&self) -> (String, String) {
        let kind = match self.kind {
            Gap::Notice => format!("notice:{}", self.detail),
            kind => json!(kind).as_str().unwrap_or_default().to_owned(),
        };
        (self.broker_name.clone(), kind)
    }

    pub(crate) fn cause(&self) -> Cause {
        Cause {
            server: Some(self.broker_name.clone()),
            text: self.detail.clone(),
        }
    }

    pub(crate) fn new(broker_name: &str, kind: Gap, detail: impl Into<String>) -> Warning {
        Warning {
            broker_name: broker_name.to_owned(),
            kind,
            detail: detail.into(),
            unnamed: None,
        }
    }

    /// A warning about a broker that is not registered.
    pub(crate) fn of_absent(broker_name: &str, kind: Gap, detail: impl Into<String>) -> Warning {
        Warning {
            unnamed: Some(ABSENT.to_owned()),
            ..Warning::new(broker_name, kind, detail)
        }
    }

    /// A warning about a failed request. Like Apache's mqadmin, its cause always has the address.
    pub(crate) fn of_failure(broker_name: &str, error: &Error) -> Warning {
        let is_unanswered = matches!(error, Error::Client(client::Error::NoAnswer { .. }));
        Warning {
            unnamed: is_unanswered.then(|| format!("a server is missing from the result: {}", error.summary())),
            ..Warning::new(broker_name, Gap::Failed, error.summary())
        }
    }
}

/// Whether standard error must not name absent brokers, because this process was started with an Apache command name.
/// Health checks that were written for Apache's mqadmin search all its output for a broker's name or address.
pub(crate) fn hides_absent_brokers() -> bool {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    crate::registry::entries().any(|entry| !entry.apache.is_empty() && command.eq_ignore_ascii_case(entry.apache))
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.kind {
            Gap::Failed => " is missing from the result",
            Gap::Replica => " has a replica that is missing from the result",
            _ => "",
        };
        write!(f, "{}{effect}: {}", self.broker_name, self.detail)
    }
}

/// The warnings of one run of a command. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    warnings: Rc<RefCell<Vec<Warning>>>,
    has_failed: Rc<Cell<bool>>,
}

impl Gaps {
    pub(crate) fn warn(&self, warning: Warning) {
        let mut all = self.warnings.borrow_mut();
        let is_similar = |known: &&Warning| known.broker_name == warning.broker_name && known.kind == warning.kind;
        if !all.contains(&warning) && all.iter().filter(is_similar).count() < WARNINGS_PER_GROUP_MAX {
            all.push(warning);
        }
    }

    /// Like [`Gaps::warn`], and makes the command exit with 1 after it has printed the rest.
    pub(crate) fn fail(&self, warning: Warning) {
        self.has_failed.set(true);
        self.warn(warning);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    pub(crate) fn take(&self) -> Vec<Warning> {
        self.has_failed.set(false);
        self.warnings.take()
    }

    /// Adds the warnings to the field `warnings` of an object, or of each object in an array.
    pub(crate) fn annotate(&self, document: &mut Value) {
        let warnings = self.warnings.borrow();
        match document {
            _ if warnings.is_empty() => {}
            Value::Array(rows) => rows.iter_mut().for_each(|row| self.annotate(row)),
            Value::Object(fields) => {
                if let Value::Array(listed) = fields.entry("warnings").or_insert_with(|| json!([])) {
                    let mut added: Vec<Value> = warnings.iter().map(|warning| json!(warning)).collect();
                    added.retain(|warning| !listed.contains(warning));
                    listed.extend(added);
                }
            }
            _ => {}
        }
    }

    /// Prints the warnings to standard error, and clears them.
    pub(crate) fn print(&self) -> io::Result<()> {
        let mut out = crate::terminal::guarded(io::stderr().lock());
        let (hides, mut printed) = (hides_absent_brokers(), BTreeSet::new());
        for warning in self.take() {
            let unnamed = warning.unnamed.clone().filter(|_text| hides);
            let text = unnamed.unwrap_or_else(|| warning.to_string());
            if printed.insert(text.clone()) {
                writeln!(out, "warning: {text}")?;
            }
        }
        Ok(())
    }

    /// Like [`Gaps::print`], but keeps the verdict, which a closed standard error must not change either.
    pub(crate) fn print_so_far(&self) {
        let has_failed = self.has_failed.get();
        let _closed = self.print();
        self.has_failed.set(has_failed);
    }

    /// Prints the warnings after a run, and returns its verdict.
    pub(crate) fn conclude(&self, done: Result<(), Error>) -> Result<(), Error> {
        self.print_so_far();
        if self.has_failed.take() && done.is_ok() {
            let fix = "correct the causes above and repeat the command; `mqadmin cluster health` checks the servers";
            return Err(Error::other("the result is incomplete", fix));
        }
        done
    }
}
