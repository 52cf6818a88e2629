//! The entry point for the fuzz target: what the HTTP port does with a browser's bytes, once hyper has split them.

use crate::guard::{self, Visitor};
use crate::sessions::Sessions;
use crate::{Access, Rules, commands, site};
use http::header::{AUTHORIZATION, COOKIE, HOST, ORIGIN};
use http::{HeaderMap, HeaderValue};

/// Reads the bytes as a query, a body, and each header that is parsed. Returns the arguments of the commands that they make.
#[must_use]
pub fn request(bytes: &[u8]) -> Vec<Vec<String>> {
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        let headers = HeaderMap::from_iter([AUTHORIZATION, COOKIE, HOST, ORIGIN].map(|name| (name, value.clone())));
        let rules = Rules {
            access: Access::All,
            signs_in: false,
            guards_metrics: true,
            names: Vec::new(),
        };
        let here = [127, 0, 0, 1].into();
        let _decisions = (
            guard::admit(&rules, Visitor { peer: here, here }, &headers),
            guard::admit_change(&headers),
            site::basic_credentials(&headers),
            Sessions::new(1).whose(&headers),
        );
    }
    // hyper limits the request line.
    let query = String::from_utf8_lossy(bytes.get(..crate::server::HEADER_MAX).unwrap_or(bytes));
    let parsed = [
        commands::of_look("printMsg", &query),
        commands::of_change("sendMessage", bytes),
    ];
    parsed.into_iter().flatten().collect()
}
