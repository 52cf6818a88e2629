//! The producers and consumers of a run, on its event loops.

pub mod channel;
pub mod compose;
pub mod consume;
pub mod filler;
pub(crate) mod grpc;
pub mod mix;
pub mod pace;
pub mod plan;
pub mod produce;
pub mod send_context;
mod start;
pub mod verify;
pub mod zipf;
