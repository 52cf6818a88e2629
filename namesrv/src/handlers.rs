//! Request handlers, one module per family of requests.

pub(crate) mod admin;
pub(crate) mod broker;
pub(crate) mod kv;
pub(crate) mod members;
pub(crate) mod route;
pub(crate) mod topic_lists;
