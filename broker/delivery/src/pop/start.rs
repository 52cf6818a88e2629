//! Where a pop group starts in a queue in which it has no offset: the fields `initMode` and `initTime`.

use metadata::error::Error;
use shard::requests::Request;

#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    Oldest,
    Newest,
    /// The first message that was stored at this time or later, in milliseconds since 1970.
    Time(i64),
    /// The mode of a newer client. It is an error only if the group needs a first offset.
    Unknown(i32),
}

impl Start {
    pub(super) fn of(request: &Request, init_mode: i32) -> Result<Start, Error> {
        match init_mode {
            0 => Ok(Start::Oldest),
            1 => Ok(Start::Newest),
            2 => time_of(request).map(Start::Time),
            unknown => Ok(Start::Unknown(unknown)),
        }
    }
}

#[cold]
fn time_of(request: &Request) -> Result<i64, Error> {
    let time = request.frame.ext().get("initTime");
    time.and_then(|time| time.into_cow().parse().ok()).ok_or_else(|| {
        Error::InvalidParameter(
            "initTime is required when initMode is TIMESTAMP (2); fix: send it in milliseconds since 1970".to_owned(),
        )
    })
}

pub(super) fn unknown_mode(init_mode: i32, group: &str, topic: &str) -> Error {
    Error::InvalidParameter(format!(
        "group {group} has no offset in topic {topic}, and initMode {init_mode} is unknown; fix: use 0 (oldest), \
         1 (newest) or 2 (initTime), or reset the group's offsets"
    ))
}
