//! The HTTP client, which reports the progress of each transfer. It uses hyper and ring, which the programs already
//! contain.

use super::connector::Connector;
use super::proxy::ProxyConnector;
use crate::location::Server;
use crate::progress::Progress;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use runtime::objects::Error;
use runtime::user_file::{self, Limit};
use rustls::RootCertStore;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Shorter than Amazon S3's, so that a request does not race with the server's close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const FRAME_SIZE: usize = 16 << 10;

tokio::task_local! {
    /// The progress of the request that this task runs. The library has no way to pass it along.
    pub(crate) static PROGRESS: Progress;
}

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client<HttpsConnector<ProxyConnector>, Upload>,
    proxies: ProxyConnector,
}

impl Transport {
    pub(super) fn new(server: &Server) -> Result<Transport, Error> {
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::Unavailable(format!("failed to set up TLS: {error}")))?
            .with_root_certificates(trusted_roots(server)?)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let direct = Connector {
            fixed_ip: server.fixed_ip.map(Into::into),
        };
        let proxies = ProxyConnector::new(direct, uses_tls(server), server.variable)?;
        let client = client.build(connector.enable_http1().wrap_connector(proxies.clone()));
        Ok(Transport { client, proxies })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = PROGRESS.try_with(Progress::clone);
        let progress = progress.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        let (mut head, body) = request.into_parts();
        if let Some(authorization) = self.proxies.authorization(&head.uri) {
            head.headers.insert(http::header::PROXY_AUTHORIZATION, authorization);
        }
        let upload = Upload {
            // A body has one part, so this does not copy.
            rest: body.collect().await?.to_bytes(),
            progress: progress.clone(),
        };
        let response = self.client.request(http::Request::from_parts(head, upload)).await;
        let mut response = response.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        progress.restart();
        // The library reads only Amazon's header.
        for name in ["x-oss-version-id", "x-cos-version-id"] {
            if let Some(version) = response.headers_mut().remove(name) {
                response.headers_mut().insert("x-amz-version-id", version);
            }
        }
        let count = move |frame: Frame<Bytes>| {
            progress.advance(frame.data_ref().map_or(0, Bytes::len));
            frame
        };
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_frame(count).map_err(interrupted))))
    }
}

/// A body in small frames. hyper takes further frames only when the socket has accepted the earlier ones.
#[derive(Debug)]
struct Upload {
    rest: Bytes,
    progress: Progress,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let size = self.rest.len().min(FRAME_SIZE);
        self.progress.advance(size);
        Poll::Ready((size > 0).then(|| Ok(Frame::data(self.rest.split_to(size)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

fn uses_tls(server: &Server) -> bool {
    server.endpoint.as_ref().is_none_or(|url| url.scheme() == "https")
}

/// The certificate authorities of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
fn trusted_roots(server: &Server) -> Result<RootCertStore, Error> {
    // The library would read a file of any size.
    if let Some(file) = std::env::var_os("SSL_CERT_FILE")
        && let Err(error) = user_file::read_blocking(file.as_ref(), Limit::Configuration)
        && error.kind() == std::io::ErrorKind::FileTooLarge
    {
        return Err(unusable_roots(&file, &error.to_string()));
    }
    let (mut roots, loaded) = (RootCertStore::empty(), rustls_native_certs::load_native_certs());
    roots.add_parsable_certificates(loaded.certs);
    let cause = loaded
        .errors
        .first()
        .map_or_else(|| "it contains no certificate".to_owned(), ToString::to_string);
    match std::env::var_os("SSL_CERT_FILE") {
        Some(file) if uses_tls(server) && (roots.is_empty() || std::fs::File::open(&file).is_err()) => {
            Err(unusable_roots(&file, &cause))
        }
        _ => Ok(roots),
    }
}

fn unusable_roots(file: &std::ffi::OsStr, cause: &str) -> Error {
    Error::Refused(format!(
        "failed to load SSL_CERT_FILE {}: {cause}; fix: name a readable PEM file with the certificate authority",
        file.display()
    ))
}
