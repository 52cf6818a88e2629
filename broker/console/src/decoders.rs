//! Entry point for the fuzz target: the parsing that the HTTP port applies to a request after hyper has decoded it.

use crate::guard::{self, Endpoints};
use crate::sessions::Sessions;
use crate::{Access, Rules, commands, site};
use http::header::{AUTHORIZATION, COOKIE, HOST, ORIGIN};
use http::{HeaderMap, HeaderValue};

/// Parses the bytes as a query string, as a body and as each inspected header. Returns the resulting mqadmin arguments.
#[must_use]
pub fn request(bytes: &[u8]) -> Vec<Vec<String>> {
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        let headers = HeaderMap::from_iter([AUTHORIZATION, COOKIE, HOST, ORIGIN].map(|name| (name, value.clone())));
        let rules = Rules {
            access: Access::All,
            requires_sign_in: false,
            metrics_require_auth: true,
            names: Vec::new(),
        };
        let local = [127, 0, 0, 1].into();
        let _decisions = (
            guard::admit(&rules, Endpoints { peer: local, local }, &headers),
            guard::admit_change(&headers),
            site::basic_credentials(&headers),
            Sessions::new(1).credentials_of(&headers),
        );
    }
    // hyper limits the request line.
    let query = String::from_utf8_lossy(bytes.get(..crate::server::HEADER_MAX).unwrap_or(bytes));
    let parsed = [
        commands::read_only_arguments("printMsg", &query),
        commands::mutating_arguments("sendMessage", bytes),
    ];
    parsed.into_iter().flatten().collect()
}
