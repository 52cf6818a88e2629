//! Reports which name servers have this broker's routes, for readiness checks, metrics and doctor.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

/// The state of the registration with each name server. Empty on all cores but core 0.
#[derive(Debug, Default)]
pub struct RegistrationStatus {
    states: RefCell<BTreeMap<String, State>>,
    /// The broker is stopping, and must not appear in the routes again.
    pub(crate) unregistered: Cell<bool>,
    pub(crate) store: OnceCell<ServedStore>,
}

/// Lets name servers recognize a store that returns under another host name.
#[derive(Debug)]
pub(crate) struct ServedStore {
    /// Differs between a store and its copies, and between replicas.
    pub(crate) identity: String,
    /// The address for clients before this start. `None` for a copy, whose original may still be there.
    pub(crate) former_address: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The first registration has not finished.
    Starting,
    Registered,
    /// The connection has closed, which removes the routes.
    Disconnected,
    Failed(String),
}

impl RegistrationStatus {
    /// The number of name servers.
    #[must_use]
    pub fn name_servers(&self) -> usize {
        self.states.borrow().len()
    }

    /// One line for each name server that lacks the complete registration: its address and the reason.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        let describe = |(address, state): (&String, &State)| {
            let reason = match state {
                State::Registered => return None,
                State::Starting => "the first registration has not finished",
                State::Disconnected => "the connection was closed",
                State::Failed(error) => error,
            };
            Some(format!("{address}: {reason}"))
        };
        self.states.borrow().iter().filter_map(describe).collect()
    }

    /// The reason why clients cannot find this broker, if no name server has its complete registration.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        if self.unregistered.get() {
            return Some("this broker is stopping, and has left the routes".to_owned());
        }
        let errors = self.errors();
        (!errors.is_empty() && errors.len() == self.name_servers()).then(|| {
            format!(
                "this broker is not registered with any name server: {}",
                errors.join("; ")
            )
        })
    }

    pub(crate) fn get(&self, address: &str) -> Option<State> {
        self.states.borrow().get(address).cloned()
    }

    /// Returns the previous state.
    pub(crate) fn set(&self, address: &str, state: State) -> Option<State> {
        self.states.borrow_mut().insert(address.to_owned(), state)
    }

    pub(crate) fn remove(&self, address: &str) {
        self.states.borrow_mut().remove(address);
    }
}
