//! Encoding and decoding of RocketMQ's wire and record formats. Uses no I/O, clock or threads, and never panics on a
//! peer's input.
//!
//! A connection's bytes decode to a [`frame::Frame`]. Its ext fields decode to a type in [`header`], and its body to a
//! type in [`body`] or a sequence of records ([`message::record`]). [`header_writer::HeaderWriter`] encodes frames.
#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod access;
pub mod attributes;
pub mod body;
pub mod broadcast_member;
pub(crate) mod codes;
pub mod ext;
pub mod frame;
pub mod header;
mod header_binary;
mod header_json;
pub mod header_writer;
pub mod language;
pub mod lite_topic;
pub mod message;
pub mod model;
pub mod queue_list;
pub mod quota;
pub mod request_code;
pub mod response_code;
mod search;
pub mod static_topic;
pub mod suspension;
pub mod user_text;
pub mod version;
