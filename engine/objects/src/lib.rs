//! The buckets of tiered storage: an S3-compatible server or a directory, through the `object_store` crate.
//!
//! Each open bucket has its own thread, so that TLS and file I/O never run on a core.

mod backend;
mod directory;
mod location;
mod names;
mod progress;
mod s3;

pub use location::{APACHE_PLUGIN, InvalidKey, Location};

use runtime::objects::{Bucket, Error};
use std::sync::Arc;

/// The CPU priority of a bucket's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// For requests that a client waits for.
    Normal,
    Low,
}

/// Opens a bucket without making a request. In a simulation, returns the simulated one.
///
/// # Errors
/// The directory does not exist, the settings are invalid, or no thread can be started.
pub async fn open(location: &Location, priority: Priority) -> Result<Bucket, Error> {
    let url = location.to_string();
    if let Some(bucket) = Bucket::simulated(&url) {
        return Ok(bucket);
    }
    let location = location.clone();
    let backend = runtime::task::blocking(move || backend::Threaded::start(&location, priority));
    Ok(Bucket::new(Arc::new(backend.await?), &url))
}
