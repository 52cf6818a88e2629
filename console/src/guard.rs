//! Who may use the console: by where a request comes from, by the name that its browser knows this machine by, and by the page that sent it.
//!
//! A page of another site can have a browser send requests here. It cannot read the answers, unless its own name has come to stand for this
//! machine (DNS rebinding): the name in `Host` tells. Requests that change something are JSON and say where they come from, which no foreign
//! page can forge.

use crate::{Access, Rules};
use http::header::{CONTENT_TYPE, FORWARDED, HOST, ORIGIN, VIA};
use http::{HeaderMap, HeaderName, StatusCode};
use std::net::IpAddr;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Both ends of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visitor {
    pub(crate) peer: IpAddr,
    pub(crate) here: IpAddr,
}

impl Visitor {
    fn is_local(&self) -> bool {
        let peer = self.peer.to_canonical();
        peer.is_loopback() || peer == self.here.to_canonical()
    }
}

/// Why somebody may not, with what helps.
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

/// Whether a request to the console is answered at all.
pub(crate) fn admit(rules: &Rules, visitor: Visitor, headers: &HeaderMap) -> Result<(), Refusal> {
    if rules.access == Access::Off {
        return refuse("the console is switched off", "set consoleAccess=local or all");
    }
    if headers
        .get(FETCH_SITE)
        .is_some_and(|site| site == "cross-site" || site == "same-site")
    {
        let fix = "open the console itself: type its address, or use a bookmark";
        // A link from elsewhere may lead here; a script from elsewhere may not ask.
        let follows_link = headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate");
        if !follows_link {
            return refuse("a page of another site asks", fix);
        }
    }
    if rules.signs_in {
        return Ok(());
    }
    let is_forwarded = [FORWARDED, FORWARDED_FOR, VIA]
        .iter()
        .any(|name| headers.contains_key(name));
    if rules.access == Access::Local && (is_forwarded || !visitor.is_local()) {
        return refuse(
            format!(
                "nobody has to sign in here, so the console is for people at this machine, not for {}",
                visitor.peer
            ),
            "ssh -L 5557:127.0.0.1:5557 to this machine and open http://127.0.0.1:5557; or let people sign in (authenticationEnabled), or set consoleAccess=all",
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
        format!("the console is not known by the name {name:?}"),
        "open it by an address or localhost, or add the name to consoleNames",
    )
}

/// Whether a request that changes something comes from the console's own pages, or from no browser.
pub(crate) fn admit_change(headers: &HeaderMap) -> Result<(), Refusal> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let kind = text(CONTENT_TYPE)
        .and_then(|kind| kind.split(';').next())
        .unwrap_or_default();
    if !kind.trim().eq_ignore_ascii_case("application/json") {
        return refuse(
            "a change is asked for by JSON alone",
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
    refuse("a page of another site asks for a change", "open the console itself")
}

/// The name or address in `Host`, without port and brackets.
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

    fn rules(access: Access, signs_in: bool) -> Rules {
        Rules {
            access,
            signs_in,
            guards_metrics: false,
            names: vec!["mq1.example.com".to_owned()],
        }
    }

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        pairs.collect()
    }

    fn from(peer: &str) -> Visitor {
        Visitor {
            peer: peer.parse().unwrap(),
            here: "10.0.0.1".parse().unwrap(),
        }
    }

    #[test]
    fn without_users_it_is_for_this_machine_unless_the_operator_says_otherwise() {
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
    fn what_a_proxy_forwards_is_not_from_this_machine() {
        let forwarded = headers(&[("host", "127.0.0.1:5557"), ("x-forwarded-for", "203.0.113.9")]);
        assert!(admit(&rules(Access::Local, false), from("127.0.0.1"), &forwarded).is_err());
    }

    #[test]
    fn a_foreign_name_that_has_come_to_stand_for_this_machine_is_refused() {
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
        let ask = |mode| {
            let map = headers(&[
                ("host", "localhost"),
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-mode", mode),
            ]);
            admit(&rules(Access::Local, false), from("127.0.0.1"), &map).is_ok()
        };
        assert!(ask("navigate") && !ask("no-cors") && !ask("cors"));
    }

    #[test]
    fn changes_come_as_json_from_pages_of_this_very_address() {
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
