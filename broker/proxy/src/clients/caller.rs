//! The identity and deadline of a call, from its HTTP headers.

use crate::api::backoff::BackoffFormat;
use crate::api::client_version::{ClientVersion, Library, release_of};
use crate::api::compression::Decoders;
use crate::api::digest::DigestFormat;
use crate::api::refusal::{Outcome, Refusal};
use crate::api::wire::Code;
use crate::cluster::scope::Scope;
use protocol::language::Language;
use runtime::Instant;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Deadline of a call that has no `grpc-timeout` header.
const DEADLINE: Duration = Duration::from_secs(60);

/// The identity and deadline of a call.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The client's own ID, prefixed with its user name so that no user can impersonate another user's client.
    pub(crate) client_id: Arc<str>,
    pub(crate) peer: SocketAddr,
    /// Lives as long as the connection. Set only for a telemetry stream, or if the caller [may share its ID](Caller::may_share_id).
    pub(crate) connection: Weak<()>,
    pub(crate) deadline: Instant,
    pub(crate) version: ClientVersion,
    pub(crate) library: Library,
    pub(crate) digest_format: DigestFormat,
    pub(crate) backoff_format: BackoffFormat,
    pub(crate) decoders: Decoders,
    /// Empty until the call is authorized.
    pub(crate) scope: Scope,
    /// The headers `authorization` and `x-mq-date-time`, one per line. Each call moves this struct, so it stays small.
    signature: Option<Arc<str>>,
}

impl Caller {
    pub(crate) fn of<'h>(headers: impl IntoIterator<Item = (&'h [u8], &'h [u8])>, peer: SocketAddr) -> Outcome<Caller> {
        let [
            mut client_id,
            mut timeout,
            mut language,
            mut version,
            mut authorization,
            mut date_time,
        ] = [None::<&[u8]>; 6];
        for (name, value) in headers {
            let field = match name {
                b"x-mq-client-id" => &mut client_id,
                b"grpc-timeout" => &mut timeout,
                b"x-mq-language" => &mut language,
                b"x-mq-client-version" => &mut version,
                b"authorization" => &mut authorization,
                b"x-mq-date-time" => &mut date_time,
                _ => continue,
            };
            field.get_or_insert(value);
        }
        let (language, release) = (
            printable(language).unwrap_or_default(),
            printable(version).and_then(release_of),
        );
        let client_id = printable(client_id).filter(|id| !id.trim().is_empty());
        let client_id =
            client_id.ok_or_else(|| Refusal::new(Code::ClientIdRequired, "the header x-mq-client-id is missing"))?;
        let mut caller = Caller {
            client_id: client_id.into(),
            peer,
            connection: Weak::new(),
            deadline: Instant::now() + printable(timeout).and_then(timeout_of).unwrap_or(DEADLINE),
            version: ClientVersion::of(language, release),
            library: Library::of(language, release),
            digest_format: DigestFormat::of(language, release),
            backoff_format: BackoffFormat::of(language, release),
            decoders: Decoders::of(language, release),
            scope: Scope::none(),
            signature: printable(authorization).map(|authorization| match printable(date_time) {
                Some(date_time) => [authorization, date_time].join("\n").into(),
                None => authorization.into(),
            }),
        };
        if let Some(username) = caller.signed().username() {
            caller.client_id = format!("{username}/{client_id}").into();
        }
        Ok(caller)
    }

    /// The official Rust client's ID is `HOST@PID#COUNTER`, which other containers and the next process can have too. The
    /// other clients add their start time.
    pub(crate) fn may_share_id(&self) -> bool {
        self.library.language == Language::Rust
    }

    pub(crate) fn signed(&self) -> auth::Caller<'_> {
        let mut lines = self.signature.iter().flat_map(|signature| signature.split('\n'));
        auth::Caller {
            authorization: lines.next(),
            date_time: lines.next(),
            peer: self.peer.ip(),
        }
    }

    /// Returns the time until the deadline, or zero after it.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline - Instant::now()
    }
}

fn printable(value: Option<&[u8]>) -> Option<&str> {
    let value = value?;
    let is_printable = value.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    str::from_utf8(value).ok().filter(|_text| is_printable)
}

/// Parses a `grpc-timeout` value: up to eight digits and a unit.
pub(crate) fn timeout_of(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok().filter(|_number| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits_read_as_grpc_writes_them() {
        for (text, limit) in [("20S", 20_000), ("100m", 100), ("3M", 180_000), ("1H", 3_600_000)] {
            assert_eq!(timeout_of(text), Some(Duration::from_millis(limit)), "{text}");
        }
        for text in ["", "S", "20", "20s", "-1S", "123456789S", "é"] {
            assert_eq!(timeout_of(text), None, "{text:?}");
        }
    }
}
