//! HTTP routing and request handlers.

use crate::guard::{Endpoints, Refusal, admit, admit_change};
use crate::page::{JSON, Page, TEXT, file, respond};
use crate::sessions::Sessions;
use crate::{CommandError, CommandOutput, Health, Source, commands};
use auth::Credentials;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use http::header::{AUTHORIZATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

/// Maximum size of a request body, in bytes.
const BODY_MAX: usize = 2 << 20;
const SIGN_IN_MAX: usize = 16 << 10;
/// Timeout for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a wrong password, to slow down brute-force attempts.
const WRONG_PASSWORD_DELAY: Duration = Duration::from_millis(500);
/// Content type of the Prometheus text format.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The state shared by all requests to the port.
pub(crate) struct Site {
    pub(crate) source: Box<dyn Source>,
    pub(crate) sessions: Sessions,
}

type HttpResponse = Response<Page>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SignIn {
    access_key: String,
    secret_key: String,
}

impl Site {
    pub(crate) async fn handle(&self, endpoints: Endpoints, request: Request<Incoming>) -> HttpResponse {
        let (head, body) = request.into_parts();
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let is_read_only = head.method == Method::GET || head.method == Method::HEAD;
        match (is_read_only, path) {
            (true, "/metrics") => return self.metrics(query, endpoints, &head.headers).await,
            (true, "/healthz") => return self.healthz().await,
            (true, "/readyz") => return self.readyz().await,
            _ => {}
        }
        if let Err(refusal) = admit(&self.source.rules(), endpoints, &head.headers) {
            return refused(&refusal);
        }
        if is_read_only {
            if let Some(name) = path.strip_prefix("/api/ask/") {
                return match commands::read_only_arguments(name, query) {
                    Ok(arguments) => {
                        self.run_command(arguments, query_response, endpoints, &head.headers)
                            .await
                    }
                    Err(error) => bad_request(&error.to_string()),
                };
            }
            return match path {
                "/api/session" => self.session(endpoints, &head.headers).await,
                path => file(path).unwrap_or_else(|| not_found(path)),
            };
        }
        if head.method != Method::POST {
            let text = "method not allowed; use GET to query and POST to make changes\n";
            return respond(StatusCode::METHOD_NOT_ALLOWED, TEXT, text);
        }
        if let Err(refusal) = admit_change(&head.headers) {
            return refused(&refusal);
        }
        // Only a signed-in user may send more than a name and a password.
        let is_anonymous =
            self.source.rules().requires_sign_in && self.sessions.credentials_of(&head.headers).is_none();
        let body = match read(body, if is_anonymous { SIGN_IN_MAX } else { BODY_MAX }).await {
            Ok(body) => body,
            Err(error) => return bad_request(&error.to_string()),
        };
        match path {
            "/api/sign-in" => self.sign_in(endpoints, &head.headers, &body).await,
            "/api/sign-out" => with_cookie(respond(StatusCode::OK, JSON, "{}"), &self.sessions.end(&head.headers)),
            path => match path.strip_prefix("/api/do/") {
                Some(name) => match commands::mutating_arguments(name, &body) {
                    Ok(arguments) => {
                        self.run_command(arguments, change_response, endpoints, &head.headers)
                            .await
                    }
                    Err(error) => bad_request(&error.to_string()),
                },
                None => not_found(path),
            },
        }
    }

    async fn metrics(&self, query: &str, endpoints: Endpoints, headers: &HeaderMap) -> HttpResponse {
        if self.source.rules().metrics_require_auth {
            let Some(credentials) = basic_credentials(headers) else {
                return unauthorized("/metrics needs a user and password (HTTP Basic)");
            };
            let user = credentials.access_key().to_owned();
            if let Err(cause) = self.source.may_read_metrics(credentials, endpoints.peer).await {
                tracing::warn!(target: "audit", user = %user.escape_debug(), peer = %endpoints.peer, request = "/metrics", "request denied");
                runtime::sleep(WRONG_PASSWORD_DELAY).await;
                return unauthorized(&cause.to_string());
            }
        }
        let names = form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .filter(|(name, _)| name == "name[]");
        match self.source.metrics(names.map(|(_, value)| value).collect()).await {
            Ok(text) => respond(StatusCode::OK, PROMETHEUS, text),
            Err(error) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{error}\n")),
        }
    }

    /// Liveness check: fails if restarting the process would help.
    async fn healthz(&self) -> HttpResponse {
        match self.source.health().await {
            Health::Starting => respond(StatusCode::OK, TEXT, "starting\n"),
            Health::Serving(_) => respond(StatusCode::OK, TEXT, "ok\n"),
            Health::Stalled(problem) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, problem + "\n"),
        }
    }

    /// Readiness check: succeeds if the broker accepts and delivers messages.
    async fn readyz(&self) -> HttpResponse {
        let text = match self.source.health().await {
            Health::Serving(problems) if problems.is_empty() => return respond(StatusCode::OK, TEXT, "ok\n"),
            Health::Serving(problems) => problems.join("\n"),
            Health::Starting => "starting".to_owned(),
            Health::Stalled(problem) => problem,
        };
        respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, text + "\n")
    }

    /// Returns the signed-in user, whether sign-in is required, the version and the broker's time.
    async fn session(&self, endpoints: Endpoints, headers: &HeaderMap) -> HttpResponse {
        self.sessions.end_if_revoked(headers);
        let user = self.sessions.credentials_of(headers);
        let name = user.as_ref().map(Credentials::access_key);
        let is_restricted = match &user {
            Some(user) => self.source.is_restricted(user.clone(), endpoints.peer).await,
            None => false,
        };
        let document = json!({
            "signsIn": self.source.rules().requires_sign_in,
            "user": name,
            "restricted": is_restricted,
            "version": env!("CARGO_PKG_VERSION"),
            "now": runtime::wall_clock_ms(),
        });
        respond(StatusCode::OK, JSON, document.to_string())
    }

    async fn sign_in(&self, endpoints: Endpoints, headers: &HeaderMap, body: &[u8]) -> HttpResponse {
        // Do not echo the parse error, which could contain the password.
        let Ok(SignIn { access_key, secret_key }) = serde_json::from_slice(body) else {
            return bad_request("the request must be a JSON object with accessKey and secretKey");
        };
        let credentials = Credentials::new(&access_key, &secret_key);
        let watch = match self.source.sign_in(credentials.clone(), endpoints.peer).await {
            Ok(watch) => watch,
            Err(cause) => {
                tracing::warn!(target: "audit", user = %access_key.escape_debug(), peer = %endpoints.peer, "console sign-in rejected");
                runtime::sleep(WRONG_PASSWORD_DELAY).await;
                return error_response(StatusCode::FORBIDDEN, &cause.to_string(), "");
            }
        };
        match self.sessions.begin(credentials, watch, headers) {
            Ok(cookie) => with_cookie(respond(StatusCode::OK, JSON, "{}"), &cookie),
            Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string(), ""),
        }
    }

    async fn run_command(
        &self,
        arguments: Vec<String>,
        response_of: fn(CommandOutput) -> HttpResponse,
        endpoints: Endpoints,
        headers: &HeaderMap,
    ) -> HttpResponse {
        if let Some(cookie) = self.sessions.end_if_revoked(headers) {
            let cause =
                "signed out: the user was disabled or deleted, its password has changed, or the broker has restarted";
            return with_cookie(
                error_response(StatusCode::UNAUTHORIZED, cause, "sign in again"),
                &cookie,
            );
        }
        let credentials = self.sessions.credentials_of(headers);
        if self.source.rules().requires_sign_in && credentials.is_none() {
            return error_response(StatusCode::UNAUTHORIZED, "not signed in", "sign in");
        }
        match self.source.run_command(arguments, credentials, endpoints.peer).await {
            Ok(output) => response_of(output),
            Err(error) => failure_response(error),
        }
    }
}

fn failure_response(error: CommandError) -> HttpResponse {
    let causes = error.causes.into_iter();
    let causes = Vec::from_iter(causes.map(|(server, text)| json!({"server": server, "text": text})));
    let document = json!({"error": error.cause, "fix": error.fix, "causes": causes, "done": error.done});
    respond(StatusCode::BAD_GATEWAY, JSON, document.to_string())
}

/// The problems that a query finds are its result.
fn query_response(output: CommandOutput) -> HttpResponse {
    output_response(StatusCode::OK, output)
}

/// A partial change is an error, whose body also has the fields that report what was done.
fn change_response(mut output: CommandOutput) -> HttpResponse {
    if output.is_success {
        return output_response(StatusCode::OK, output);
    }
    let mut fields: Map<String, Value> = serde_json::from_slice(&output.document).unwrap_or_default();
    fields.insert("error".to_owned(), "the command did only part of its work".into());
    let fix = "see the other fields and the ringmq-warnings header for what is left";
    fields.insert("fix".to_owned(), fix.into());
    output.document = Value::Object(fields).to_string().into_bytes();
    output_response(StatusCode::BAD_GATEWAY, output)
}

/// Lists the warnings in a header too, because a list of names or an empty list has no place for them.
fn output_response(status: StatusCode, output: CommandOutput) -> HttpResponse {
    let mut response = respond(status, JSON, output.document);
    if !output.warnings.is_empty() {
        let text = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&output.warnings)
            .finish();
        let value = text.parse().expect("URL-encoded text is a valid header value");
        response.headers_mut().insert("ringmq-warnings", value);
    }
    response
}

/// Why a request body was not received.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("failed to read the request body: {0}")]
    Read(#[source] hyper::Error),
    #[error("the request is too long; the limit is {max} bytes")]
    TooLong { max: usize },
    #[error("the request body was not received within {} s", limit.as_secs())]
    TimedOut { limit: Duration },
}

async fn read(mut body: Incoming, max: usize) -> Result<BytesMut, BodyError> {
    let reading = async {
        let mut read = BytesMut::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let frame = frame.map_err(BodyError::Read)?;
            if let Ok(data) = frame.into_data() {
                if read.len() + data.len() > max {
                    return Err(BodyError::TooLong { max });
                }
                read.extend_from_slice(&data);
            }
        }
        Ok(read)
    };
    let read = runtime::timeout(BODY_TIMEOUT, reading).await;
    read.map_err(|_late| BodyError::TimedOut { limit: BODY_TIMEOUT })
        .flatten()
}

pub(crate) fn basic_credentials(headers: &HeaderMap) -> Option<Credentials> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = decoded
        .split_once(':')
        .filter(|_pair| scheme.eq_ignore_ascii_case("basic"))?;
    Some(Credentials::new(name, password))
}

fn unauthorized(cause: &str) -> HttpResponse {
    let mut response = respond(StatusCode::UNAUTHORIZED, TEXT, format!("{cause}\n"));
    let challenge = HeaderValue::from_static("Basic realm=\"RingMQ\"");
    response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    response
}

fn with_cookie(mut response: HttpResponse, cookie: &str) -> HttpResponse {
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
    response
}

fn error_response(status: StatusCode, cause: &str, fix: &str) -> HttpResponse {
    respond(status, JSON, json!({"error": cause, "fix": fix}).to_string())
}

fn bad_request(problem: &str) -> HttpResponse {
    error_response(StatusCode::BAD_REQUEST, problem, "")
}

/// Builds the access-denied response. It is plain text, because the browser displays it instead of the page.
fn refused(refusal: &Refusal) -> HttpResponse {
    respond(
        refusal.status,
        TEXT,
        format!("{}\nfix: {}\n", refusal.cause, refusal.fix),
    )
}

fn not_found(path: &str) -> HttpResponse {
    let shown: String = path.chars().take(100).collect();
    let text = format!("{shown} was not found; the available paths are /, /metrics, /healthz and /readyz\n");
    respond(StatusCode::NOT_FOUND, TEXT, text)
}
