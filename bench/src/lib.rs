//! Load generator with one event loop per core, each with its own connections and histograms.
//!
//! A [`scenario`] consists of one or more runs, and [`report`] formats their results. A [`run`] starts the producers and
//! consumers in [`load`], as its [`options`] specify, and they record their results in [`measure`]. Each of these layers
//! uses only those named after it.

pub mod error;
pub mod load;
pub mod measure;
pub mod monitor;
pub mod options;
pub mod program;
pub mod report;
pub mod run;
pub mod scenario;
pub mod self_test;

pub use error::Error;
