//! Writes responses to the connection of their request, which may belong to another core.

use crate::context::{Context, CoreMessage, PerCore};
use crate::requests::{Origin, ReplyTo, can_pass};
use bytes::{Bytes, BytesMut};
use metadata::error::Error;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::memory::Reservation;
use std::cell::Cell;

/// Enough bytes for the header of a usual send or pull response.
pub(crate) const HEADER_SIZE: usize = 384;

impl Context {
    /// Sends a response. `fill` writes the header fields, and `body` follows the header.
    pub fn reply(&self, to: &ReplyTo, code: ResponseCode, fill: impl FnOnce(&mut HeaderWriter<'_>), body: Vec<Bytes>) {
        self.reply_reserved(to, code, fill, body, None);
    }

    /// Like [`Context::reply`]. The connection keeps `memory` until it has written the response.
    pub fn reply_reserved(
        &self,
        to: &ReplyTo,
        code: ResponseCode,
        fill: impl FnOnce(&mut HeaderWriter<'_>),
        mut body: Vec<Bytes>,
        memory: Option<Reservation>,
    ) {
        if to.origin.listener_port.is_some() {
            self.advertise_in(to, code, &mut body);
        }
        let body_size = body.iter().map(Bytes::len).sum();
        if memory.is_none() && !self.memory.connections.admits_unreserved(body_size) {
            let remark = "[OVERLOAD]system busy: unread responses use all buffers; fix: retry later";
            return self.refuse_with(to, ResponseCode::SYSTEM_BUSY, remark);
        }
        self.stats.record_response(to.kind(code), to.arrived.elapsed());
        if to.oneway || to.omits_errors && can_pass(code) {
            return self.finish(&to.origin);
        }
        if to.origin.core == self.index {
            let fits = Cell::new(true);
            let write = |out: &mut BytesMut| fits.set(write_reply(to, code, fill, body_size, out));
            // The filter is evaluated after `write`.
            return self.write_response(&to.origin, write, body.into_iter().filter(|_part| fits.get()), memory);
        }
        let (origin, mut header) = (to.origin, BytesMut::with_capacity(HEADER_SIZE));
        let fits = write_reply(to, code, fill, body_size, &mut header);
        let body = if fits { body } else { Vec::new() };
        self.mailbox.send(
            origin.core,
            CoreMessage::Reply {
                origin,
                header,
                body,
                memory,
            },
        );
    }

    /// Replaces a body of records with a copy that has the address of the request's listener.
    #[inline(never)]
    fn advertise_in(&self, to: &ReplyTo, code: ResponseCode, body: &mut Vec<Bytes>) {
        let has_records = matches!(
            to.code,
            RequestCode::PULL_MESSAGE
                | RequestCode::LITE_PULL_MESSAGE
                | RequestCode::POP_MESSAGE
                | RequestCode::POP_LITE_MESSAGE
                | RequestCode::PEEK_MESSAGE
                | RequestCode::QUERY_MESSAGE
                | RequestCode::VIEW_MESSAGE_BY_ID
        );
        if has_records
            && code == ResponseCode::SUCCESS
            && let Some(advertised) = self.advertised_to(&to.origin)
        {
            *body = vec![advertised.records(body)];
        }
    }

    /// Responds with an error.
    pub fn refuse(&self, to: &ReplyTo, error: &Error) {
        let code = match error {
            // Its usual code does not show that a repetition would fail too.
            Error::Header(_) if to.omits_errors => ResponseCode::INVALID_PARAMETER,
            _ => error.response_code(),
        };
        self.refuse_with(to, code, &error.to_string());
    }

    /// Responds with an explicit error code and remark.
    pub fn refuse_with(&self, to: &ReplyTo, code: ResponseCode, remark: &str) {
        self.reply(to, code, |header| header.set_remark(remark), Vec::new());
    }

    /// Passes the responses of one group commit to the core that owns their connections.
    pub(crate) fn send_replies(&self, core: usize, frames: Bytes, lengths: Vec<(Origin, usize)>) {
        self.mailbox.send(core, CoreMessage::SendReplies { frames, lengths });
    }

    /// Writes a response to a connection of this core. Does nothing if the connection is closed.
    pub(crate) fn write_response(
        &self,
        origin: &Origin,
        write: impl FnOnce(&mut BytesMut),
        parts: impl IntoIterator<Item = Bytes>,
        memory: Option<Reservation>,
    ) {
        let Some(connection) = self.connections.get(origin.connection) else {
            return;
        };
        if let Some(memory) = memory {
            connection.keep_until_written(memory);
        }
        match (origin.counted, origin.is_gathered) {
            (true, true) => connection.reply_gathered(write, parts),
            (true, false) => connection.reply_parts(write, parts),
            (false, _) => connection.send_parts(write, parts),
        }
    }

    pub(super) fn write_send_responses(&self, frames: &Bytes, lengths: &[(Origin, usize)]) {
        let mut rest = &frames[..];
        for (origin, length) in lengths {
            let Some((frame, after)) = rest.split_at_checked(*length) else {
                return;
            };
            rest = after;
            self.write_response(origin, |out| out.extend_from_slice(frame), [], None);
        }
    }

    /// Completes a oneway request.
    pub(crate) fn finish_oneway(&self, to: &ReplyTo) {
        self.stats
            .record_response(to.kind(ResponseCode::SUCCESS), to.arrived.elapsed());
        self.finish(&to.origin);
    }

    /// Releases a request's in-flight slot on its connection without sending a response.
    pub fn finish(&self, origin: &Origin) {
        if !origin.counted {
            return;
        }
        let (connection, core, is_gathered) = (origin.connection, origin.core, origin.is_gathered);
        let finish = move |context: &Context| match context.connections.get(connection) {
            Some(connection) if is_gathered => connection.reply_gathered(|_out| {}, []),
            Some(connection) => connection.finish_request(),
            None => {}
        };
        if core == self.index {
            finish(self);
        } else {
            self.run_on(core, move |context| finish(context));
        }
    }
}

/// Appends the header of a response, and returns whether the body may follow. If the response exceeds the frame limit, appends an
/// error response instead.
fn write_reply(
    to: &ReplyTo,
    code: ResponseCode,
    fill: impl FnOnce(&mut HeaderWriter<'_>),
    body_size: usize,
    out: &mut BytesMut,
) -> bool {
    let mut header = HeaderWriter::response(out, to.serialize, code, to.opaque);
    fill(&mut header);
    let Err(error) = header.finish(body_size) else {
        return true;
    };
    tracing::error!(%error, peer = %to.origin.peer, request = %to.code, "failed to encode a response; responding with an error instead");
    let mut header = HeaderWriter::response(out, to.serialize, ResponseCode::SYSTEM_ERROR, to.opaque);
    header.set_remark(&format!("failed to encode the response: {error}"));
    header.finish(0).expect("a short remark fits into a frame");
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::frame::{FRAME_LENGTH_MAX, Serialize, split_frame};

    #[test]
    fn a_response_over_the_frame_limit_becomes_an_error() {
        let to = ReplyTo {
            origin: Origin {
                core: 0,
                connection: remoting::ConnectionId::default(),
                peer: "127.0.0.1:1".parse().unwrap(),
                counted: true,
                is_gathered: false,
                is_vip: false,
                listener_port: None,
            },
            opaque: 7,
            serialize: Serialize::Binary,
            oneway: false,
            omits_errors: false,
            code: RequestCode::GET_ALL_TOPIC_CONFIG,
            arrived: runtime::Instant::now(),
            was_held: false,
        };
        let mut out = BytesMut::new();
        assert!(!write_reply(
            &to,
            ResponseCode::SUCCESS,
            |_| {},
            FRAME_LENGTH_MAX as usize,
            &mut out
        ));
        let frame = split_frame(&mut out).unwrap().unwrap();
        assert_eq!(
            (frame.response_code(), frame.opaque(), out.len()),
            (ResponseCode::SYSTEM_ERROR, 7, 0)
        );
    }
}
