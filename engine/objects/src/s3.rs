//! An S3-compatible server as a bucket. It uses hyper and ring, which the programs already contain.

use crate::location::Server;
use http_body_util::BodyExt as _;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use runtime::objects::Error;
use runtime::resolver::Lookup;
use rustls::RootCertStore;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than Amazon S3's, so that a request does not race with the server's close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a request without a payload. It bounds each page of a listing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn open(server: &Server) -> Result<AmazonS3, Error> {
    let mut builder = match &server.keys {
        Some((access, secret)) => AmazonS3Builder::new()
            .with_access_key_id(access)
            .with_secret_access_key(secret),
        None => AmazonS3Builder::from_env(),
    };
    if !server.region.is_empty() {
        builder = builder.with_region(&server.region);
    }
    if let Some(endpoint) = &server.endpoint {
        let text = endpoint.as_str().trim_end_matches('/');
        builder = builder.with_endpoint(match server.is_virtual_hosted {
            true => text.replacen("://", &format!("://{}.", server.bucket), 1),
            false => text.to_owned(),
        });
    }
    // The caller retries, so that the simulator covers that too.
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    builder
        .with_bucket_name(&server.bucket)
        .with_virtual_hosted_style_request(server.is_virtual_hosted)
        // Alibaba's OSS lacks it.
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(Connections::new(trusted_roots(server)?)?)
        .build()
        .map_err(|error| Error::Refused(format!("{error}; fix: check the objectStore keys")))
}

/// The certificate authorities of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
fn trusted_roots(server: &Server) -> Result<RootCertStore, Error> {
    let (mut roots, loaded) = (RootCertStore::empty(), rustls_native_certs::load_native_certs());
    roots.add_parsable_certificates(loaded.certs);
    let uses_tls = server.endpoint.as_ref().is_none_or(|url| url.scheme() == "https");
    let cause = loaded
        .errors
        .first()
        .map_or_else(|| "it contains no certificate".to_owned(), ToString::to_string);
    match std::env::var_os("SSL_CERT_FILE") {
        Some(file) if uses_tls && (roots.is_empty() || std::fs::File::open(&file).is_err()) => {
            Err(Error::Refused(format!(
                "failed to load SSL_CERT_FILE {}: {cause}; fix: name a readable PEM file with the certificate authority",
                file.display()
            )))
        }
        _ => Ok(roots),
    }
}

fn certificate_refusal(error: &str) -> Option<Error> {
    let (_, cause) = error.rsplit_once("invalid peer certificate: ")?;
    let fix = if cause.contains("CaUsedAsEndEntity") {
        "sign the server's certificate with a separate certificate authority"
    } else if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
        "name its certificate authority in SSL_CERT_FILE, and restart"
    } else {
        "give the server a valid certificate for the host name in the URL"
    };
    Some(Error::Refused(format!(
        "the server's certificate is not trusted ({cause}); fix: {fix}"
    )))
}

/// Recognizes the responses that only an operator can resolve. The library reports some of them only as text.
pub(crate) fn refusal(error: &str) -> Option<Error> {
    certificate_refusal(error).or_else(|| response_refusal(error))
}

fn response_refusal(error: &str) -> Option<Error> {
    let code = error
        .split_once("<Code>")
        .and_then(|(_, rest)| rest.split_once("</Code>"));
    let code = code.map(|(code, _)| code).or_else(|| {
        let mut statuses = ["403 Forbidden", "401 Unauthorized"].into_iter();
        statuses.find(|status| error.contains(status))
    })?;
    let (problem, fix) = match code {
        "NoSuchBucket" => ("the bucket does not exist", "create it, or correct its name"),
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "401 Unauthorized" => (
            "the server rejected the credentials",
            "check objectStoreAccessKey and objectStoreSecretKey",
        ),
        "AccessDenied" | "403 Forbidden" => (
            "the server denied access",
            "check objectStoreAccessKey and objectStoreSecretKey, and allow that user to list, get, put and delete objects",
        ),
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => {
            ("the bucket is in another region", "set objectStoreRegion")
        }
        "RequestTimeTooSkewed" => ("the server's clock differs from this host's", "synchronize the clocks"),
        _ => return None,
    };
    Some(Error::Refused(format!("{problem} ({code}); fix: {fix}")))
}

/// Unlike hyper's resolver, this one uses the previous addresses while DNS is slow or unavailable.
#[derive(Clone, Debug)]
struct Resolver;

impl tower_service::Service<connect::dns::Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: connect::dns::Name) -> Self::Future {
        let lookup = Lookup::start(name.as_str());
        Box::pin(async { Ok(lookup?.current_or_previous(tokio::time::sleep).await?.into_iter()) })
    }
}

#[derive(Clone, Debug)]
struct Connections(Client<HttpsConnector<connect::HttpConnector<Resolver>>, HttpRequestBody>);

impl Connections {
    #[expect(deprecated, reason = "like the servers, it does without post-quantum algorithms")]
    fn new(roots: RootCertStore) -> Result<Connections, Error> {
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::Unavailable(format!("failed to set up TLS: {error}")))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = connect::HttpConnector::new_with_resolver(Resolver);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Ok(Connections(client.build(connector.enable_http1().wrap_connector(tcp))))
    }
}

impl HttpConnector for Connections {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connections {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = if request.body().is_empty() {
            RESPONSE_TIMEOUT
        } else {
            Duration::MAX
        };
        let response = tokio::time::timeout(limit, self.0.request(request)).await;
        let response = response.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
