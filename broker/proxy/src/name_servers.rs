//! The proxy's name servers: a fixed list, or one that an address server (`namesrvDomain`) publishes over HTTP.

use auth::Credentials;
use bytes::Bytes;
use client::Client;
use http::header::HOST;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use remoting::HttpStream;
use remoting::address::{resolve, split_addresses};
use runtime::TcpStream;
use runtime::tls::Outgoing;
use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

/// Interval between requests to the address server, as in RocketMQ.
const FETCH_INTERVAL: Duration = Duration::from_secs(120);
/// Interval after a failed request.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_PORT: u16 = 8080;
/// Maximum size of the address server's response, in bytes.
const RESPONSE_MAX: usize = 64 << 10;

/// An HTTP server that lists the name servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressServer {
    /// Host and port.
    address: String,
    path: String,
}

/// Why the address server provided no name servers.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Connect(#[from] io::Error),
    #[error("namesrvDomain and namesrvDomainSubgroup do not form a valid URL: {0}")]
    InvalidUrl(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("no response within {FETCH_TIMEOUT:?}")]
    Timeout,
    #[error("the response has HTTP status {0}")]
    Status(StatusCode),
    #[error("failed to read the response: {0}")]
    ReadResponse(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the first line of the response is not a list of host:port addresses")]
    InvalidList,
    #[error(transparent)]
    Client(#[from] client::Error),
}

impl AddressServer {
    pub(crate) fn new(domain: &str, subgroup: &str) -> AddressServer {
        AddressServer {
            address: match domain.contains(':') {
                true => domain.to_owned(),
                false => format!("{domain}:{DEFAULT_PORT}"),
            },
            path: format!("/rocketmq/{subgroup}"),
        }
    }

    async fn fetch(&self) -> Result<String, FetchError> {
        let request = Request::get(&self.path).header(HOST, &self.address);
        let request = request.body(Empty::<Bytes>::new())?;
        let stream = TcpStream::connect_with(resolve(&self.address).await?, Outgoing::Plain).await?;
        let (mut sender, connection) = http1::handshake(HttpStream::new(stream)).await?;
        // The task ends when the sender and the response have been dropped.
        drop(runtime::spawn(connection));
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        let body = Limited::new(response.into_body(), RESPONSE_MAX).collect().await;
        list_in(&body.map_err(FetchError::ReadResponse)?.to_bytes()).ok_or(FetchError::InvalidList)
    }
}

/// Returns the first line of a response if it is an address list, so that an error page cannot replace a working list.
fn list_in(body: &[u8]) -> Option<String> {
    let line = std::str::from_utf8(body).ok()?.trim().lines().next()?;
    let is_address = |address: &String| {
        let parts = address.rsplit_once(':');
        parts.is_some_and(|(host, port)| !host.is_empty() && !host.contains(' ') && port.parse::<u16>().is_ok())
    };
    let addresses = split_addresses(line);
    (!addresses.is_empty() && addresses.iter().all(is_address)).then(|| addresses.join(";"))
}

/// The current name servers.
pub(crate) struct NameServers {
    /// `None` until the address server has responded, if no list is configured.
    client: RefCell<Option<Client>>,
    credentials: Option<Credentials>,
    address_server: Option<AddressServer>,
    is_fetch_failing: Cell<bool>,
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
            is_fetch_failing: Cell::new(false),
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
        let Some(server) = &self.address_server else { return };
        let fetched = runtime::timeout(FETCH_TIMEOUT, server.fetch()).await;
        let result = fetched.unwrap_or(Err(FetchError::Timeout));
        let result = result.and_then(|addresses| Ok(self.set(&addresses)?));
        if let (false, Err(error)) = (self.is_fetch_failing.replace(result.is_err()), result) {
            let url = format!("http://{}{}", server.address, server.path);
            tracing::warn!(url, %error, "failed to fetch the name servers from namesrvDomain; will retry");
        }
    }

    /// Periodically repeats [`NameServers::refresh`]. Returns only if there is no address server.
    pub(crate) async fn keep_current(&self) {
        while self.address_server.is_some() {
            let is_failing = self.is_fetch_failing.get();
            runtime::sleep(if is_failing { RETRY_INTERVAL } else { FETCH_INTERVAL }).await;
            self.refresh().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_list_is_accepted() {
        assert_eq!(list_in(b"\na:1;b:2\r\nmore").as_deref(), Some("a:1;b:2"));
        for body in ["", "<html>", "error: 503", "a:1;b"] {
            assert_eq!(list_in(body.as_bytes()), None, "{body:?}");
        }
    }
}
