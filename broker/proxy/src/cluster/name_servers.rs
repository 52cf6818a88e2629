//! The proxy's name servers: a fixed list, or one that an address server (`namesrvDomain`) publishes over HTTP.

use auth::Credentials;
use client::Client;
use remoting::address_server::AddressServer;
use std::cell::RefCell;

/// The current name servers.
pub(crate) struct NameServers {
    /// `None` until the address server has responded, if no list is configured.
    client: RefCell<Option<Client>>,
    credentials: Option<Credentials>,
    address_server: Option<AddressServer>,
}

impl NameServers {
    /// With an address server, `addresses` may be empty, and is used only until that server responds.
    pub(crate) fn new(
        addresses: &str,
        address_server: Option<AddressServer>,
        credentials: Option<Credentials>,
    ) -> Result<NameServers, client::Error> {
        let name_servers = NameServers {
            client: RefCell::default(),
            credentials,
            address_server,
        };
        if !addresses.is_empty() || name_servers.address_server.is_none() {
            name_servers.set(addresses)?;
        }
        Ok(name_servers)
    }

    /// Returns a client of the current name servers.
    pub(crate) fn client(&self) -> Result<Client, client::Error> {
        self.client.borrow().clone().ok_or(client::Error::NoNameServer)
    }

    fn set(&self, addresses: &str) -> Result<(), client::Error> {
        if self.client().is_ok_and(|old| old.name_servers().join(";") == addresses) {
            return Ok(());
        }
        let client = Client::new(addresses)?;
        if let Some(credentials) = &self.credentials {
            client.sign_as(credentials.clone());
        }
        // Requests in flight finish on the old client, whose connections close when they become idle.
        self.client.replace(Some(client));
        tracing::info!(addresses, "using these name servers");
        Ok(())
    }

    /// Fetches the list from the address server, if there is one. A failure leaves the current list in use.
    pub(crate) async fn refresh(&self) {
        if let Some(server) = &self.address_server
            && let Some(addresses) = server.poll().await
        {
            self.set(&addresses).expect("a fetched list is not empty");
        }
    }

    /// Periodically repeats [`NameServers::refresh`]. Returns only if there is no address server.
    pub(crate) async fn keep_current(&self) {
        while let Some(server) = &self.address_server {
            server.pause().await;
            self.refresh().await;
        }
    }
}
