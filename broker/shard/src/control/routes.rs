//! Topic routes, which include the queues on other brokers.

use client::Client;
use std::cell::RefCell;
use std::fmt;

/// The name server client for route lookups.
#[derive(Default)]
pub struct Routes(RefCell<Option<(String, Client)>>);

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}

impl Routes {
    /// A client for these name servers. It caches routes.
    #[must_use]
    pub fn client(&self, name_servers: &str) -> Option<Client> {
        let mut known = self.0.borrow_mut();
        if known.as_ref().is_none_or(|(given, _)| given != name_servers) {
            *known = Some((name_servers.to_owned(), Client::new(name_servers).ok()?));
        }
        known.as_ref().map(|(_, client)| client.clone())
    }
}
