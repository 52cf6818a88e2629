//! In-memory sessions of signed-in users: an unguessable cookie maps to a user name and password.

use auth::{Credentials, PasswordWatch};
use http::HeaderMap;
use http::header::{COOKIE, ORIGIN};
use runtime::Instant;
use runtime::collections::{HashMap, hash_map};
use std::cell::RefCell;
use std::time::Duration;

/// A session expires after being idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(8 * 3_600);
/// Maximum sessions. Beyond this, the least recently used one is evicted.
const SESSIONS_MAX: usize = 1_000;
/// The cookie of an HTTPS page has its own name, because a plain page of the same host could not replace it.
const SECURE_PREFIX: &str = "__Secure-";

#[derive(Debug)]
pub(crate) struct Sessions {
    /// The cookie name. It includes the port, because browsers send a host's cookies to all its ports.
    cookie: String,
    by_token: RefCell<HashMap<String, Session>>,
}

#[derive(Debug)]
struct Session {
    credentials: Credentials,
    watch: PasswordWatch,
    used: Instant,
}

impl Sessions {
    pub(crate) fn new(port: u16) -> Sessions {
        Sessions {
            cookie: format!("ringmq-{port}"),
            by_token: RefCell::new(hash_map()),
        }
    }

    /// Creates a session and returns the `Set-Cookie` value.
    pub(crate) fn begin(
        &self,
        credentials: Credentials,
        watch: PasswordWatch,
        headers: &HeaderMap,
    ) -> std::io::Result<String> {
        let token = runtime::rng::secure_token()?;
        let mut by_token = self.by_token.borrow_mut();
        by_token.retain(|_token, session| session.used.elapsed() < IDLE_MAX);
        if by_token.len() >= SESSIONS_MAX {
            let idlest = by_token.iter().min_by_key(|(_token, session)| session.used);
            if let Some(token) = idlest.map(|(token, _session)| token.clone()) {
                by_token.remove(&token);
            }
        }
        let used = Instant::now();
        by_token.insert(
            token.clone(),
            Session {
                credentials,
                watch,
                used,
            },
        );
        // The origin also shows the scheme behind a proxy that ends TLS.
        let origin = headers.get(ORIGIN);
        let is_https = origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let (prefix, flag) = if is_https {
            (SECURE_PREFIX, "; Secure")
        } else {
            ("", "")
        };
        let name = &self.cookie;
        Ok(format!(
            "{prefix}{name}={token}; Path=/; HttpOnly; SameSite=Strict{flag}"
        ))
    }

    /// Returns the credentials of the request's session, and resets its idle time.
    pub(crate) fn credentials_of(&self, headers: &HeaderMap) -> Option<Credentials> {
        let token = self.token(headers)?;
        let mut by_token = self.by_token.borrow_mut();
        let session = by_token.get_mut(token)?;
        session.used = Instant::now();
        Some(session.credentials.clone())
    }

    /// Ends the request's session if its password has been invalid since the sign-in. Returns the `Set-Cookie` value in
    /// that case.
    pub(crate) fn end_if_revoked(&self, headers: &HeaderMap) -> Option<String> {
        let token = self.token(headers)?;
        let is_revoked = self.by_token.borrow().get(token)?.watch.is_revoked();
        is_revoked.then(|| self.end(headers))
    }

    /// Deletes the request's sessions and returns the `Set-Cookie` value that clears the cookie.
    pub(crate) fn end(&self, headers: &HeaderMap) -> String {
        for token in self.tokens(headers) {
            self.by_token.borrow_mut().remove(token);
        }
        format!("{}=; Path=/; Max-Age=0; HttpOnly; SameSite=Strict", self.cookie)
    }

    /// The request's first token that has not expired.
    fn token<'h>(&self, headers: &'h HeaderMap) -> Option<&'h str> {
        let by_token = self.by_token.borrow();
        let is_valid = |session: &Session| session.used.elapsed() < IDLE_MAX;
        self.tokens(headers)
            .find(|token| by_token.get(*token).is_some_and(is_valid))
    }

    fn tokens<'h>(&self, headers: &'h HeaderMap) -> impl Iterator<Item = &'h str> {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = cookies
            .flat_map(|cookies| cookies.split(';'))
            .filter_map(|pair| pair.trim().split_once('='));
        pairs
            .filter(|(name, _token)| name.strip_prefix(SECURE_PREFIX).unwrap_or(name) == self.cookie)
            .map(|(_name, token)| token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn with_cookie(text: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, HeaderValue::from_str(text).unwrap());
        headers
    }

    fn sign_in(sessions: &Sessions, users: &mut auth::AclTable) -> String {
        let ann = Credentials::new("ann", "secret");
        users.set(&ann.operator()).unwrap();
        let principal = auth::Guard::default().sign_in(users, &ann, [127, 0, 0, 1].into());
        sessions
            .begin(ann, users.watch(&principal.unwrap()), &HeaderMap::new())
            .unwrap()
    }

    #[test]
    fn an_idle_session_stays_ended_when_its_password_returns() {
        let (sessions, mut users) = (Sessions::new(1), auth::AclTable::default());
        let old = with_cookie(&sign_in(&sessions, &mut users));
        users.set(&Credentials::new("ann", "other").operator()).unwrap();
        let new = with_cookie(&sign_in(&sessions, &mut users));
        assert!(sessions.end_if_revoked(&old).is_some() && sessions.credentials_of(&old).is_none());
        assert!(sessions.end_if_revoked(&new).is_none());
    }

    #[test]
    fn a_cookie_identifies_its_user_until_sign_out() {
        let sessions = Sessions::new(5557);
        let set = sign_in(&sessions, &mut auth::AclTable::default());
        assert!(set.contains("HttpOnly") && set.contains("SameSite=Strict") && !set.contains("secret"));
        let headers = with_cookie(&format!("other=1; {}", set.split(';').next().unwrap()));
        let name = || {
            sessions
                .credentials_of(&headers)
                .map(|credentials| credentials.access_key().to_owned())
        };
        assert_eq!(name().as_deref(), Some("ann"));
        assert!(sessions.credentials_of(&with_cookie("ringmq-5557=x")).is_none());
        assert!(Sessions::new(5558).credentials_of(&headers).is_none());
        sessions.end(&headers);
        assert_eq!(name(), None);
    }

    #[test]
    fn a_session_expires_after_eight_idle_hours() {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let use_and_wait = async {
            let sessions = Sessions::new(1);
            let headers = with_cookie(&sign_in(&sessions, &mut auth::AclTable::default()));
            let mut are_valid = Vec::new();
            for hours in [7, 7, 8, 0] {
                runtime::sleep(Duration::from_hours(hours)).await;
                are_valid.push(sessions.credentials_of(&headers).is_some());
            }
            are_valid
        };
        let node = simulation.node("broker", [10, 0, 0, 1].into());
        simulation.start(node, std::future::pending::<()>);
        let are_valid = simulation.block_on(node, use_and_wait, Duration::from_hours(24));
        assert_eq!(are_valid.unwrap(), [true, true, false, false]);
    }

    #[test]
    fn the_number_of_sessions_is_bounded() {
        let sessions = Sessions::new(1);
        for _one_too_many in 0..=SESSIONS_MAX {
            sign_in(&sessions, &mut auth::AclTable::default());
        }
        assert_eq!(sessions.by_token.borrow().len(), SESSIONS_MAX);
    }
}
