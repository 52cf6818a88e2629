//! Routes connections through the HTTP proxy that `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` choose.
//!
//! TLS passes through a CONNECT tunnel. A plain request goes to the proxy with its whole URL, because most proxies allow
//! tunnels only to port 443.

use super::connector::Connector;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use runtime::objects::Error;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tower_service::Service;

#[derive(Clone, Debug)]
pub(super) struct ProxyConnector {
    direct: Connector,
    matcher: Arc<Matcher>,
}

impl ProxyConnector {
    /// `variable` returns a variable of the environment. Only a bucket without TLS needs a valid `HTTP_PROXY`.
    pub(super) fn new(
        direct: Connector,
        uses_tls: bool,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        let value = |name: &str| {
            let mut values = [name.to_lowercase(), name.to_owned()]
                .into_iter()
                .filter_map(|name| variable(&name));
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        let needed = if uses_tls { "HTTPS_PROXY" } else { "HTTP_PROXY" };
        if Matcher::builder().all(value(needed)).build_strict().is_err() {
            // The value can contain a password.
            return Err(Error::Refused(format!(
                "{needed} is no valid URL; fix: set it to http://HOST:PORT"
            )));
        }
        let matcher = Matcher::builder().http(value("HTTP_PROXY")).https(value("HTTPS_PROXY"));
        let matcher = Arc::new(matcher.no(value("NO_PROXY")).build_lossy());
        Ok(ProxyConnector { direct, matcher })
    }

    fn proxy_of(&self, uri: &Uri) -> Option<Intercept> {
        // A cloud serves the credentials of a role at these addresses. A proxy would see them, or return its own.
        let is_local = match uri.host()?.trim_matches(['[', ']']).parse() {
            Ok(IpAddr::V4(ip)) => ip.is_link_local(),
            Ok(IpAddr::V6(ip)) => ip.segments()[..2] == [0xfd00, 0x0ec2],
            Err(_host_name) => false,
        };
        self.matcher.intercept(uri).filter(|_proxy| !is_local)
    }

    /// The `Proxy-Authorization` of a request that no tunnel carries.
    pub(super) fn authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        let proxy = self.proxy_of(uri).filter(|_proxy| uri.scheme_str() == Some("http"))?;
        proxy.basic_auth().cloned()
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (mut direct, proxy) = (self.direct.clone(), self.proxy_of(&uri));
        Box::pin(async move {
            let is_forwarded = proxy.is_some() && uri.scheme_str() == Some("http");
            let socket = match proxy {
                None => direct.call(uri).await?,
                Some(proxy) => through(direct, &proxy, uri).await.map_err(|error| {
                    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
                    let root = causes.last().map(ToString::to_string).unwrap_or_default();
                    io::Error::other(format!("failed to use the proxy {}: {root}", proxy.uri()))
                })?,
            };
            let socket = socket.into_inner();
            Ok(TokioIo::new(Stream { socket, is_forwarded }))
        })
    }
}

/// Why a proxy cannot work until an operator acts.
pub(super) const UNSUPPORTED: &str = "its URL does not begin with http://";

async fn through(mut direct: Connector, proxy: &Intercept, uri: Uri) -> io::Result<TokioIo<TcpStream>> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err(io::Error::other(UNSUPPORTED));
    }
    if uri.scheme_str() == Some("http") {
        return direct.call(proxy.uri().clone()).await;
    }
    let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
    if let Some(authorization) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(authorization.clone());
    }
    tunnel.call(uri).await.map_err(io::Error::other)
}

/// A connection that tells hyper whether its requests need whole URLs.
#[derive(Debug)]
pub(super) struct Stream {
    socket: TcpStream,
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// These tests only choose routes, and open no connection.
#[cfg(test)]
mod tests {
    use super::*;

    fn connector(variables: &[(&str, &str)]) -> Result<ProxyConnector, Error> {
        let variable = |name: &str| variables.iter().find(|one| one.0 == name).map(|one| one.1.to_owned());
        ProxyConnector::new(Connector { fixed_ip: None }, true, variable)
    }

    #[test]
    fn the_scheme_and_the_exceptions_choose_the_proxy() {
        let variables = [
            ("HTTPS_PROXY", "http://127.0.0.1:1"),
            ("http_proxy", "127.0.0.1:2"),
            ("NO_PROXY", "inner.example, 10.0.0.0/8"),
        ];
        let connector = connector(&variables).unwrap();
        for (url, port) in [
            ("https://s3.example/b", Some(1)),
            ("http://s3.example/b", Some(2)),
            ("https://b.inner.example/", None),
            ("http://10.1.2.3:9000/b", None),
            ("http://169.254.0.1/", None),
        ] {
            let proxy = connector.proxy_of(&url.parse().unwrap());
            assert_eq!(proxy.and_then(|proxy| proxy.uri().port_u16()), port, "{url}");
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_its_password() {
        let refusal = connector(&[("HTTPS_PROXY", "ftp://me:hunter2@127.0.0.1:1")])
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("HTTPS_PROXY") && !refusal.contains("hunter2"),
            "{refusal}"
        );
    }
}
