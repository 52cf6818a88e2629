//! JSON bodies of requests and responses, in standard JSON and in Java's dialect.
//!
//! Java sorts fields by name and omits nulls. It also writes unquoted numbers and objects as map keys, which is not
//! valid JSON. [`json`] writes that dialect and [`lenient`] reads it. Brokers do not decode bodies that they only
//! relay, such as a client's running info or a message to consume directly.

pub mod access;
pub mod ack_receipts;
pub mod assignment;
pub mod controller;
pub mod group;
pub mod ha;
pub mod heartbeat;
pub mod json;
pub mod lenient;
pub mod lite;
pub mod members;
pub mod offset;
pub mod pop;
pub mod properties_text;
pub mod proxied_clients;
pub mod queue;
pub mod register;
pub mod route;
pub mod running_info;
pub mod stats;
pub mod subscription;
pub mod topic;

pub use json::{to_java_json, to_standard_json};
pub use lenient::{BodyError, from_slice};
