//! Where the queues of topics are, on other brokers too.

use client::Client;
use std::cell::RefCell;
use std::fmt;

/// What the name servers say of topics: a group's queues lie on all brokers.
#[derive(Default)]
pub struct Routes(RefCell<Option<(String, Client)>>);

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}

impl Routes {
    /// A client of these name servers, which keeps routes for a while.
    #[must_use]
    pub fn client(&self, name_servers: &str) -> Option<Client> {
        let mut known = self.0.borrow_mut();
        if known.as_ref().is_none_or(|(given, _)| given != name_servers) {
            *known = Some((name_servers.to_owned(), Client::new(name_servers).ok()?));
        }
        known.as_ref().map(|(_, client)| client.clone())
    }
}
