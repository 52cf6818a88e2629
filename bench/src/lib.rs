//! Load generator with one event loop per core, each with its own connections and histograms.
//!
//! A [`run`] executes [`produce`] and [`consume`] on the same event loops. [`pace`] schedules the sends, and
//! [`measure`] records the results. A [`scenario`] consists of one or more runs, and [`report`] formats their results.

pub mod account;
pub mod apache;
pub mod channel;
pub mod compose;
pub mod consume;
pub mod error;
pub mod filler;
mod grpc;
pub mod lag;
pub mod machine;
pub mod measure;
pub mod mix;
pub mod monitor;
pub mod options;
pub mod pace;
pub mod plan;
pub mod produce;
pub mod program;
pub mod report;
pub mod run;
pub mod scenario;
pub mod self_test;
pub mod send_context;
pub mod sizes;
pub mod slo;
pub mod verdict;
pub mod verify;
pub mod zipf;

pub use error::Error;
