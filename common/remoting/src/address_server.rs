//! The client of an address server, which publishes the list of name servers over HTTP.
//!
//! RocketMQ falls back to a built-in host name. Here an address server exists only if the operator has named one.

use crate::HttpStream;
use crate::address::{resolve, split_addresses};
use crate::environment;
use bytes::Bytes;
use http::header::HOST;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http1;
use runtime::TcpStream;
use runtime::tls::Outgoing;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

/// Default interval between requests to the address server, as in RocketMQ.
const FETCH_INTERVAL: Duration = Duration::from_secs(120);
/// Maximum interval after a failed request.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
const DEFAULT_PORT: u16 = 8080;
/// Maximum size of the address server's response, in bytes.
const RESPONSE_MAX: usize = 64 << 10;

/// An HTTP server that lists the name servers.
#[derive(Clone, Debug)]
pub struct AddressServer {
    /// Host and port.
    address: String,
    path: String,
    interval: Duration,
    is_failing: Arc<AtomicBool>,
}

/// Why the address server provided no name servers.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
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
}

impl AddressServer {
    /// The server at `http://DOMAIN/rocketmq/SUBGROUP`. The domain may end with a path.
    #[must_use]
    pub fn new(domain: &str, subgroup: &str) -> AddressServer {
        let (domain, prefix) = domain.split_at(domain.find('/').unwrap_or(domain.len()));
        AddressServer {
            address: match domain.contains(':') {
                true => domain.to_owned(),
                false => format!("{domain}:{DEFAULT_PORT}"),
            },
            path: format!("{}/rocketmq/{subgroup}", prefix.trim_end_matches('/')),
            interval: FETCH_INTERVAL,
            is_failing: Arc::default(),
        }
    }

    /// `HOST:PORT`
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Like [`AddressServer::new`], but takes missing values from RocketMQ's JVM options. `None` without a domain.
    #[must_use]
    pub fn configured(domain: Option<String>, subgroup: Option<String>) -> Option<AddressServer> {
        let domain = domain.or_else(|| environment::property("rocketmq.namesrv.domain"))?;
        let subgroup = subgroup.or_else(|| environment::property("rocketmq.namesrv.domain.subgroup"));
        (!domain.is_empty()).then(|| AddressServer::new(&domain, subgroup.as_deref().unwrap_or("nsaddr")))
    }

    /// Sets the length of a [`AddressServer::pause`].
    #[must_use]
    pub fn with_interval(self, interval: Duration) -> AddressServer {
        AddressServer { interval, ..self }
    }

    /// Returns at least one name server, as a `;`-separated list.
    ///
    /// # Errors
    /// The server does not respond in time with such a list.
    #[runtime::boxed(?Send)]
    pub async fn fetch(&self) -> Result<String, FetchError> {
        let fetched = runtime::timeout(FETCH_TIMEOUT, self.request()).await;
        fetched.unwrap_or(Err(FetchError::Timeout))
    }

    /// Like [`AddressServer::fetch`], for a caller that retries. Logs the first failure of a series.
    pub async fn poll(&self) -> Option<String> {
        let fetched = self.fetch().await;
        if let (false, Err(error)) = (self.is_failing.swap(fetched.is_err(), Ordering::Relaxed), &fetched) {
            tracing::warn!(url = %self, %error, "failed to fetch the name servers from namesrvDomain; will retry");
        }
        fetched.ok()
    }

    /// Waits until the next [`AddressServer::poll`] is due.
    pub async fn pause(&self) {
        let is_failing = self.is_failing.load(Ordering::Relaxed);
        runtime::sleep(if is_failing {
            self.interval.min(RETRY_INTERVAL)
        } else {
            self.interval
        })
        .await;
    }

    async fn request(&self) -> Result<String, FetchError> {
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

impl fmt::Display for AddressServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}{}", self.address, self.path)
    }
}

/// Returns the first line of a response if it is an address list, so that an error page cannot replace a working list.
fn list_in(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?.trim_start_matches('\u{feff}');
    let is_host = |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]%".contains(c));
    let line = text.trim().lines().next()?;
    let is_address = |address: &String| {
        let parts = address.rsplit_once(':');
        parts.is_some_and(|(host, port)| !host.is_empty() && is_host(host) && port.parse::<u16>().is_ok())
    };
    let addresses = split_addresses(line);
    (!addresses.is_empty() && addresses.iter().all(is_address)).then(|| addresses.join(";"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_may_have_a_path() {
        for (domain, address, path) in [
            ("h", "h:8080", "/rocketmq/n"),
            ("h:80/a/b", "h:80", "/a/b/rocketmq/n"),
            ("h/a/", "h:8080", "/a/rocketmq/n"),
        ] {
            let server = AddressServer::new(domain, "n");
            assert_eq!((&*server.address, &*server.path), (address, path));
        }
    }

    #[test]
    fn only_an_address_list_is_accepted() {
        assert_eq!(list_in(b"\na:1;b:2\r\nmore").as_deref(), Some("a:1;b:2"));
        assert_eq!(
            list_in("\u{feff}a:1;[::1]:2".as_bytes()).as_deref(),
            Some("a:1;[::1]:2")
        );
        for body in ["", "\u{200b}a:1", "<p>a:1", "<html>", "error: 503", "a:1;b"] {
            assert_eq!(list_in(body.as_bytes()), None, "{body:?}");
        }
    }
}
