//! What each path answers.

use crate::guard::{Refusal, Visitor, admit, admit_change};
use crate::page::{JSON, Page, TEXT, file, respond};
use crate::sessions::Sessions;
use crate::{Health, Source, Trouble, commands, query};
use auth::Credentials;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use http::header::{AUTHORIZATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

/// Bytes that a request may have behind its header.
const BODY_MAX: usize = 2 << 20;
const SIGN_IN_MAX: usize = 16 << 10;
/// Who needs longer to send them is not waited for.
const BODY_PATIENCE: Duration = Duration::from_secs(10);
/// What a wrong password costs whoever tries many.
const WRONG_PASSWORD: Duration = Duration::from_millis(500);
/// As Prometheus' text format is known.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// All that can be asked for at one port.
pub(crate) struct Site {
    pub(crate) source: Box<dyn Source>,
    pub(crate) sessions: Sessions,
}

type Answer = Response<Page>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SignIn {
    access_key: String,
    secret_key: String,
}

impl Site {
    pub(crate) async fn answer(&self, visitor: Visitor, request: Request<Incoming>) -> Answer {
        let (head, body) = request.into_parts();
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let is_look = head.method == Method::GET || head.method == Method::HEAD;
        match (is_look, path) {
            (true, "/metrics") => return self.metrics(query, visitor, &head.headers).await,
            (true, "/healthz") => return self.healthz().await,
            (true, "/readyz") => return self.readyz().await,
            _ => {}
        }
        if let Err(refusal) = admit(&self.source.rules(), visitor, &head.headers) {
            return refused(&refusal);
        }
        if is_look {
            if let Some(name) = path.strip_prefix("/api/ask/") {
                return match commands::of_look(name, query) {
                    Ok(arguments) => self.ask(arguments, visitor, &head.headers).await,
                    Err(problem) => bad(&problem),
                };
            }
            return match path {
                "/api/session" => self.session(&head.headers),
                path => file(path).unwrap_or_else(|| missing(path)),
            };
        }
        if head.method != Method::POST {
            let text = "GET looks, POST changes; there is nothing else\n";
            return respond(StatusCode::METHOD_NOT_ALLOWED, TEXT, text);
        }
        if let Err(refusal) = admit_change(&head.headers) {
            return refused(&refusal);
        }
        // Only a signed-in user may send more than a name and a password.
        let is_anonymous = self.source.rules().signs_in && self.sessions.whose(&head.headers).is_none();
        let body = match read(body, if is_anonymous { SIGN_IN_MAX } else { BODY_MAX }).await {
            Ok(body) => body,
            Err(problem) => return bad(&problem),
        };
        match path {
            "/api/sign-in" => self.sign_in(visitor, &body).await,
            "/api/sign-out" => with_cookie(respond(StatusCode::OK, JSON, "{}"), &self.sessions.end(&head.headers)),
            path => match path.strip_prefix("/api/do/") {
                Some(name) => match commands::of_change(name, &body) {
                    Ok(arguments) => self.ask(arguments, visitor, &head.headers).await,
                    Err(problem) => bad(&problem),
                },
                None => missing(path),
            },
        }
    }

    async fn metrics(&self, query: &str, visitor: Visitor, headers: &HeaderMap) -> Answer {
        if self.source.rules().guards_metrics {
            let Some(credentials) = basic_credentials(headers) else {
                return unauthorized("metricsAuthenticationEnabled=true needs a user and password (HTTP Basic)");
            };
            let user = credentials.access_key().to_owned();
            if let Err(cause) = self.source.may_read_metrics(credentials, visitor.peer).await {
                tracing::warn!(target: "audit", user = %user.escape_debug(), peer = %visitor.peer, request = "/metrics", "refused");
                runtime::sleep(WRONG_PASSWORD).await;
                return unauthorized(&cause);
            }
        }
        let names = query::pairs(query).into_iter().filter(|(name, _)| name == "name[]");
        match self.source.metrics(names.map(|(_, value)| value).collect()).await {
            Ok(text) => respond(StatusCode::OK, PROMETHEUS, text),
            Err(problem) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, problem + "\n"),
        }
    }

    /// Whether the process does its work; another start would help it if not.
    async fn healthz(&self) -> Answer {
        match self.source.health().await {
            Health::Starting => respond(StatusCode::OK, TEXT, "starting\n"),
            Health::Serves(_) => respond(StatusCode::OK, TEXT, "ok\n"),
            Health::StandsStill(problem) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, problem + "\n"),
        }
    }

    /// Whether it takes and gives messages.
    async fn readyz(&self) -> Answer {
        let text = match self.source.health().await {
            Health::Serves(troubles) if troubles.is_empty() => return respond(StatusCode::OK, TEXT, "ok\n"),
            Health::Serves(troubles) => troubles.join("\n"),
            Health::Starting => "starting".to_owned(),
            Health::StandsStill(problem) => problem,
        };
        respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, text + "\n")
    }

    /// Who looks at the page.
    fn session(&self, headers: &HeaderMap) -> Answer {
        let user = self.sessions.whose(headers);
        let name = user.as_ref().map(Credentials::access_key);
        let document =
            json!({"signsIn": self.source.rules().signs_in, "user": name, "version": env!("CARGO_PKG_VERSION")});
        respond(StatusCode::OK, JSON, document.to_string())
    }

    async fn sign_in(&self, visitor: Visitor, body: &[u8]) -> Answer {
        // What is wrong with it is not repeated: there is a password in it.
        let Ok(SignIn { access_key, secret_key }) = serde_json::from_slice(body) else {
            return bad("the request is no object with accessKey and secretKey");
        };
        let credentials = Credentials::new(&access_key, &secret_key);
        if let Err(cause) = self.source.sign_in(credentials.clone(), visitor.peer).await {
            tracing::warn!(target: "audit", user = %access_key.escape_debug(), peer = %visitor.peer, "the console has refused to sign somebody in");
            runtime::sleep(WRONG_PASSWORD).await;
            return troubled(StatusCode::FORBIDDEN, &cause, "");
        }
        match self.sessions.begin(credentials) {
            Ok(cookie) => with_cookie(respond(StatusCode::OK, JSON, "{}"), &cookie),
            Err(error) => troubled(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string(), ""),
        }
    }

    async fn ask(&self, arguments: Vec<String>, visitor: Visitor, headers: &HeaderMap) -> Answer {
        let credentials = self.sessions.whose(headers);
        if self.source.rules().signs_in && credentials.is_none() {
            return troubled(StatusCode::UNAUTHORIZED, "nobody has signed in", "sign in");
        }
        match self.source.ask(arguments, credentials, visitor.peer).await {
            Ok(document) => respond(StatusCode::OK, JSON, document),
            Err(Trouble { cause, fix }) => troubled(StatusCode::BAD_GATEWAY, &cause, &fix),
        }
    }
}

async fn read(mut body: Incoming, max: usize) -> Result<BytesMut, String> {
    let reading = async {
        let mut read = BytesMut::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let frame = frame.map_err(|error| format!("the request has broken off: {error}"))?;
            if let Ok(data) = frame.into_data() {
                if read.len() + data.len() > max {
                    return Err(format!("the request is too long; {max} bytes are the most"));
                }
                read.extend_from_slice(&data);
            }
        }
        Ok(read)
    };
    let read = runtime::timeout(BODY_PATIENCE, reading).await;
    read.map_err(|_late| format!("the request has not come within {} s", BODY_PATIENCE.as_secs()))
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

fn unauthorized(cause: &str) -> Answer {
    let mut answer = respond(StatusCode::UNAUTHORIZED, TEXT, format!("{cause}\n"));
    let challenge = HeaderValue::from_static("Basic realm=\"RingMQ\"");
    answer.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    answer
}

fn with_cookie(mut answer: Answer, cookie: &str) -> Answer {
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        answer.headers_mut().insert(SET_COOKIE, cookie);
    }
    answer
}

fn troubled(status: StatusCode, cause: &str, fix: &str) -> Answer {
    respond(status, JSON, json!({"error": cause, "fix": fix}).to_string())
}

fn bad(problem: &str) -> Answer {
    troubled(StatusCode::BAD_REQUEST, problem, "")
}

/// For people, who see this in place of the page.
fn refused(refusal: &Refusal) -> Answer {
    respond(
        refusal.status,
        TEXT,
        format!("{}\nfix: {}\n", refusal.cause, refusal.fix),
    )
}

fn missing(path: &str) -> Answer {
    let shown: String = path.chars().take(100).collect();
    let text = format!("there is no {shown}; there are /, /metrics, /healthz and /readyz\n");
    respond(StatusCode::NOT_FOUND, TEXT, text)
}
