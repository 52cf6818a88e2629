//! The protocol values that each release of the gRPC clients can decode.
//!
//! The Java and Rust clients fail on an enum value that is newer than they are, and hide the actual result. The proxy
//! therefore leaves out such message types, and replaces such status codes with their general form.

use crate::api::refusal::Refusal;
use crate::api::wire::{Code, MessageType};
use protocol::language::Language;
use protocol::version::Version;

pub(crate) type Release = [u16; 3];

/// The client library and version that made a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClientVersion {
    Java(Release),
    /// The Rust client 5.0.0.
    FirstRust,
    /// A client that keeps unknown enum values as numbers.
    Tolerant,
    #[default]
    Unknown,
}

impl ClientVersion {
    pub(crate) fn of(language: &str, release: Option<Release>) -> ClientVersion {
        match (language, release) {
            ("JAVA", Some(release)) => ClientVersion::Java(release),
            ("RUST", Some([5, 0, 0])) => ClientVersion::FirstRust,
            // The Go client reports GO, although the protocol's name is GOLANG. The Node.js client reports HTTP.
            ("PYTHON" | "GO" | "GOLANG" | "CPP" | "NODE_JS" | "HTTP", _) => ClientVersion::Tolerant,
            _ => ClientVersion::Unknown,
        }
    }

    /// Whether the client can decode this message type in a route response. Returns `None` if unknown.
    pub(crate) fn decodes(self, kind: MessageType) -> Option<bool> {
        let since = match kind {
            MessageType::Lite => [5, 1, 0],
            MessageType::Priority => [5, 2, 0],
            _ => return Some(true),
        };
        match self {
            ClientVersion::Java(release) => Some(release >= since),
            ClientVersion::FirstRust | ClientVersion::Tolerant => Some(true),
            ClientVersion::Unknown => None,
        }
    }

    /// Replaces a status code that the client cannot decode with one that it can. The error message still states the
    /// cause.
    pub(crate) fn decodable(self, refusal: Refusal) -> Refusal {
        let release = match self {
            ClientVersion::Java(release) => release,
            // It has the codes of this Java release.
            ClientVersion::FirstRust => [5, 0, 4],
            ClientVersion::Tolerant | ClientVersion::Unknown => return refusal,
        };
        let (since, general) = match refusal.code {
            Code::IllegalPollingTime => ([5, 0, 4], Code::BadRequest),
            Code::IllegalOffset => ([5, 0, 7], Code::BadRequest),
            Code::OffsetNotFound => ([5, 0, 7], Code::NotFound),
            Code::MessageBodyEmpty => ([5, 0, 8], Code::BadRequest),
            Code::IllegalLiteTopic => ([5, 1, 0], Code::BadRequest),
            Code::LiteTopicQuotaExceeded | Code::LiteSubscriptionQuotaExceeded => ([5, 1, 0], Code::TooManyRequests),
            _ => return refusal,
        };
        let code = if release >= since { refusal.code } else { general };
        Refusal { code, ..refusal }
    }
}

/// Parses a version such as `5.0.7` or `5.2.0-SNAPSHOT`.
pub(crate) fn release_of(text: &str) -> Option<Release> {
    let mut numbers = text.split(['.', '-']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

/// A client's language and version, in the format that admin tools use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Library {
    pub(crate) language: Language,
    pub(crate) version: Version,
}

impl Library {
    pub(crate) fn of(language: &str, release: Option<Release>) -> Library {
        let language = match language {
            "GOLANG" => Language::Go,
            name => Language::from_name(name),
        };
        // Each release has two ordinals. One that has no ordinal is listed with the proxy's version.
        let ordinal = match release {
            Some([5, minor @ 0..10, patch @ 0..10]) => Some(i32::from(2 * (10 * minor + patch))),
            _ => None,
        };
        let version = ordinal.map_or(Version::CURRENT, |ordinal| Version(Version::V5_0_0.0 + ordinal));
        Library { language, version }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(language: &str, version: &str) -> ClientVersion {
        ClientVersion::of(language, release_of(version))
    }

    #[test]
    fn the_go_client_decodes_every_message_type() {
        assert_eq!(client("GO", "5.1.4").decodes(MessageType::Priority), Some(true));
    }

    #[test]
    fn a_code_is_replaced_only_for_releases_that_lack_it() {
        let code = |client: ClientVersion| client.decodable(Refusal::new(Code::MessageBodyEmpty, "empty")).code;
        assert_eq!(code(client("JAVA", "5.0.7")), Code::BadRequest);
        assert_eq!(code(client("RUST", "5.0.0")), Code::BadRequest);
        for (language, version) in [
            ("JAVA", "5.0.8-SNAPSHOT"),
            ("JAVA", "5.10.0"),
            ("PYTHON", "5.0.1"),
            ("", ""),
        ] {
            assert_eq!(
                code(client(language, version)),
                Code::MessageBodyEmpty,
                "{language} {version}"
            );
        }
    }
}
