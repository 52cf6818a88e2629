//! Copies the fields of requests and responses that this broker passes between a client and another broker.

use crate::core::Core;
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use shard::requests::{ReplyTo, Request};

/// Relays another broker's response to a client.
pub(crate) fn relay_response(core: &Core, to: &ReplyTo, response: &Frame) {
    let fill = |header: &mut HeaderWriter<'_>| {
        if let Some(remark) = response.remark() {
            header.set_remark(&remark);
        }
        let advertised = core
            .advertised_to(&to.origin)
            .filter(|_advertised| to.code.kind().is_send());
        match advertised.zip(response.ext().get("msgId")) {
            Some((advertised, ids)) => {
                header.put("msgId", &advertised.ids(&ids.to_cow()));
                copy_fields(response, header, &["msgId"]);
            }
            None => copy_fields(response, header, &[]),
        }
    };
    core.reply(to, response.response_code(), fill, vec![response.body().clone()]);
}

/// Copies a request's header fields for forwarding and adds the sender's identity, so that the target broker applies
/// the sender's permissions.
pub(crate) fn relay_fields(request: &Request, to: &mut HeaderWriter<'_>, excluded: &[&str]) {
    copy_fields(&request.frame, to, excluded);
    for (name, value) in request.principal.relay_fields() {
        to.put(name, &value);
    }
}

/// Copies the fields of a frame, except `excluded` and those that identify its sender.
pub(crate) fn copy_fields(from: &Frame, to: &mut HeaderWriter<'_>, excluded: &[&str]) {
    for (key, value) in from.ext().raw() {
        let key = key.text().into_cow();
        if !auth::IDENTITY_FIELDS.contains(&key.as_ref()) && !excluded.contains(&key.as_ref()) {
            to.put(&key, &value.text().into_cow());
        }
    }
}
