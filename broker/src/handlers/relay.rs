//! Copies the fields of requests and responses that this broker passes between a client and another broker.

use crate::core::Core;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use shard::requests::{ReplyTo, Request};

/// Gives a client what another broker has answered.
pub(crate) fn answer_with(core: &Core, to: &ReplyTo, answer: &Frame) {
    let fill = |header: &mut HeaderWriter<'_>| {
        if let Some(remark) = answer.remark() {
            header.set_remark(&remark);
        }
        copy_fields(answer, header, &[]);
    };
    core.reply(to, answer.response_code(), fill, vec![answer.body().clone()]);
}

/// Copies the fields of a request that is passed on, and names its sender, whose permissions then apply at the other broker.
pub(crate) fn relay_fields(request: &Request, to: &mut HeaderWriter<'_>, left_out: &[&str]) {
    copy_fields(&request.frame, to, left_out);
    for (name, value) in request.principal.relay_fields() {
        to.put(name, &value);
    }
}

/// Copies the fields of a frame, except `left_out` and those that identify its sender.
pub(crate) fn copy_fields(from: &Frame, to: &mut HeaderWriter<'_>, left_out: &[&str]) {
    for (key, value) in from.ext().raw() {
        let key = key.text().into_cow();
        if !auth::IDENTITY_FIELDS.contains(&key.as_ref()) && !left_out.contains(&key.as_ref()) {
            to.put(&key, &value.text().into_cow());
        }
    }
}
