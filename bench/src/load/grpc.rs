//! `--grpc`: load through a proxy, with the calls that RocketMQ's 5.x clients make.
//!
//! Only messages use gRPC. That protocol has no administration, so topics, groups and `--verify` still use remoting.

mod channel;
mod connection;
pub(crate) mod group;
pub(crate) mod receiving;
pub(crate) mod sending;
mod wire;
#[cfg(test)]
mod wire_tests;

pub(crate) use channel::Channel;
pub(crate) use connection::CallError;
