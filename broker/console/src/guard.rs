//! Access control for the console, by source address, `Host` header and request origin.
//!
//! A page on another site can make a browser send requests here. It cannot read the responses unless its own host name
//! resolves to this machine (DNS rebinding), which the `Host` header reveals. Mutating requests must be JSON and carry
//! a matching `Origin`, which a cross-site page cannot forge.

use crate::{Access, Rules};
use http::header::{CONTENT_TYPE, FORWARDED, HOST, ORIGIN, VIA};
use http::{HeaderMap, HeaderName, StatusCode};
use std::net::IpAddr;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The remote and local addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoints {
    pub(crate) peer: IpAddr,
    pub(crate) local: IpAddr,
}

impl Endpoints {
    fn is_local(&self) -> bool {
        let peer = self.peer.to_canonical();
        peer.is_loopback() || peer == self.local.to_canonical()
    }
}

/// The reason for denying access, with a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    pub(crate) cause: String,
    pub(crate) fix: &'static str,
}

fn refuse(cause: impl Into<String>, fix: &'static str) -> Result<(), Refusal> {
    Err(Refusal {
        status: StatusCode::FORBIDDEN,
        cause: cause.into(),
        fix,
    })
}

/// Checks whether a request may access the console at all.
pub(crate) fn admit(rules: &Rules, endpoints: Endpoints, headers: &HeaderMap) -> Result<(), Refusal> {
    if rules.access == Access::Off {
        return refuse("the console is disabled", "set consoleAccess=local or all");
    }
    if headers
        .get(FETCH_SITE)
        .is_some_and(|site| site == "cross-site" || site == "same-site")
    {
        let fix = "open the console directly: type its address, or use a bookmark";
        // Allow links from other sites, but not requests from their scripts.
        let follows_link = headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate");
        if !follows_link {
            return refuse("cross-site requests are not allowed", fix);
        }
    }
    if rules.requires_sign_in {
        return Ok(());
    }
    let is_forwarded = [FORWARDED, FORWARDED_FOR, VIA]
        .iter()
        .any(|name| headers.contains_key(name));
    if rules.access == Access::Local && (is_forwarded || !endpoints.is_local()) {
        return refuse(
            format!(
                "authentication is disabled, so the console accepts only local connections, not one from {}",
                endpoints.peer
            ),
            "ssh -L 5557:127.0.0.1:5557 to this machine and open http://127.0.0.1:5557; or set authenticationEnabled=true; or set consoleAccess=all",
        );
    }
    let host = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default();
    let name = name_of(host);
    if name.parse::<IpAddr>().is_ok() || is_own_name(rules, name) {
        return Ok(());
    }
    refuse(
        format!("the host name {name:?} is not allowed for the console"),
        "use an IP address or localhost, or add the name to consoleNames",
    )
}

/// Checks that a mutating request comes from the console's own pages or from a client that is not a browser.
pub(crate) fn admit_change(headers: &HeaderMap) -> Result<(), Refusal> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let kind = text(CONTENT_TYPE)
        .and_then(|kind| kind.split(';').next())
        .unwrap_or_default();
    if !kind.trim().eq_ignore_ascii_case("application/json") {
        return refuse(
            "a request that makes changes must be JSON",
            "send it with content-type: application/json",
        );
    }
    let Some(origin) = headers.get(ORIGIN) else {
        return Ok(());
    };
    let origin = origin
        .to_str()
        .ok()
        .and_then(|origin| Some(origin.split_once("://")?.1));
    if origin.is_some() && origin == text(HOST) {
        return Ok(());
    }
    refuse("cross-site changes are not allowed", "open the console directly")
}

/// Returns the name or address in a `Host` header, without the port and brackets.
fn name_of(host: &str) -> &str {
    if let Some(rest) = host.strip_prefix('[') {
        return rest.split(']').next().unwrap_or_default();
    }
    host.split(':').next().unwrap_or_default()
}

fn is_own_name(rules: &Rules, name: &str) -> bool {
    let name = name.trim_end_matches('.');
    let mut own = rules.names.iter().map(String::as_str).chain(["localhost"]);
    !name.is_empty() && own.any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn rules(access: Access, requires_sign_in: bool) -> Rules {
        Rules {
            access,
            requires_sign_in,
            metrics_require_auth: false,
            names: vec!["mq1.example.com".to_owned()],
        }
    }

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        pairs.collect()
    }

    fn from(peer: &str) -> Endpoints {
        Endpoints {
            peer: peer.parse().unwrap(),
            local: "10.0.0.1".parse().unwrap(),
        }
    }

    #[test]
    fn without_authentication_access_is_local_unless_configured() {
        let host = headers(&[("host", "10.0.0.1:5557")]);
        let may = |access, peer| admit(&rules(access, false), from(peer), &host).is_ok();
        for (peer, is_local) in [
            ("127.0.0.1", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("10.0.0.1", true),
            ("10.0.0.2", false),
        ] {
            assert_eq!(may(Access::Local, peer), is_local, "{peer}");
            assert!(may(Access::All, peer) && !may(Access::Off, peer));
        }
        assert!(admit(&rules(Access::Local, true), from("10.0.0.2"), &host).is_ok());
        assert!(admit(&rules(Access::Off, true), from("10.0.0.2"), &host).is_err());
    }

    #[test]
    fn a_forwarded_request_is_not_local() {
        let forwarded = headers(&[("host", "127.0.0.1:5557"), ("x-forwarded-for", "203.0.113.9")]);
        assert!(admit(&rules(Access::Local, false), from("127.0.0.1"), &forwarded).is_err());
    }

    #[test]
    fn dns_rebinding_is_rejected() {
        let rules = rules(Access::Local, false);
        for (host, is_known) in [
            ("127.0.0.1:5557", true),
            ("[::1]:5557", true),
            ("LocalHost:5557", true),
            ("mq1.example.com", true),
            ("evil.example.com:5557", false),
            ("localhost.evil.example.com", false),
            ("", false),
        ] {
            let mut map = HeaderMap::new();
            map.insert(HOST, HeaderValue::from_str(host).unwrap());
            assert_eq!(admit(&rules, from("127.0.0.1"), &map).is_ok(), is_known, "{host}");
        }
    }

    #[test]
    fn a_script_of_another_site_is_refused_and_a_link_followed() {
        let is_allowed = |mode| {
            let map = headers(&[
                ("host", "localhost"),
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-mode", mode),
            ]);
            admit(&rules(Access::Local, false), from("127.0.0.1"), &map).is_ok()
        };
        assert!(is_allowed("navigate") && !is_allowed("no-cors") && !is_allowed("cors"));
    }

    #[test]
    fn changes_must_be_same_origin_json() {
        let json = ("content-type", "application/json; charset=utf-8");
        let host = ("host", "localhost:5557");
        let may = |pairs: &[(&'static str, &'static str)]| admit_change(&headers(pairs)).is_ok();
        assert!(may(&[json, host]) && may(&[json, host, ("origin", "http://localhost:5557")]));
        for origin in ["http://localhost:5558", "http://evil.example.com", "null"] {
            assert!(!may(&[json, host, ("origin", origin)]), "{origin}");
        }
        assert!(!may(&[host]) && !may(&[host, ("content-type", "text/plain")]));
    }
}
