//! Requests to an object store. The crate `objects` has the real back ends, and the simulator has its own.
//!
//! A request is made once. A write that fails with [`Error::Unavailable`] may still take effect, even much later.

use crate::clock::Instant;
use bytes::Bytes;
use std::fmt;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request, in addition to the time for its payload.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A transfer that is slower than this times out, unless its back end detects stalls.
const BYTES_PER_SECOND_MIN: u64 = 512 << 10;
/// A listing takes one request per thousand objects.
const LIST_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it does not exist")]
    NotFound,
    #[error("it already exists")]
    AlreadyExists,
    /// The configuration is wrong, for example the credentials or the bucket. The text includes the fix.
    #[error("{0}")]
    Refused(String),
    /// A quota is exceeded, or the server has no space. Deletions still work.
    #[error("the bucket is full: {0}; fix: enlarge it, or shorten the retention")]
    Full(String),
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The last part of the object's name.
    pub name: String,
    pub size: u64,
}

/// A request in flight. Dropping it abandons the request.
pub type Response<T> = Pin<Box<dyn Future<Output = Result<T, Error>>>>;

/// An object store in which a successful write is atomic, durable, and visible to every later request.
pub trait Backend: Send + Sync {
    /// Fails if the object exists.
    fn create(&self, name: String, bytes: Bytes) -> Response<()>;
    /// Returns fewer bytes if the object ends within the range.
    fn get(&self, name: String, range: Range<u64>) -> Response<Bytes>;
    /// Lists the objects directly under `directory`, in any order.
    fn list(&self, directory: String) -> Response<Vec<Listed>>;
    /// Succeeds also if the object does not exist.
    fn delete(&self, name: String) -> Response<()>;
    /// Whether it fails a request that makes no progress. Otherwise, [`Bucket`] limits the duration of each request.
    fn detects_stalls(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Put,
    Get,
    List,
    Delete,
}

/// A completed request, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Completed {
    pub operation: Operation,
    pub is_success: bool,
    pub duration: Duration,
    pub bytes: u64,
}

/// A back end with timeouts. Clones share its connections.
#[derive(Clone)]
pub struct Bucket {
    backend: Arc<dyn Backend>,
    url: Arc<str>,
    observer: Option<Arc<dyn Fn(Completed) + Send + Sync>>,
}

impl Bucket {
    /// `url` names the bucket in errors, so it must contain no secret.
    #[must_use]
    pub fn new(backend: Arc<dyn Backend>, url: &str) -> Bucket {
        Bucket {
            backend,
            url: url.into(),
            observer: None,
        }
    }

    /// The simulation's object store, if this thread runs a simulated node.
    #[must_use]
    #[cfg_attr(
        not(feature = "sim"),
        expect(unused_variables, reason = "only a simulation has a use for it")
    )]
    pub fn simulated(url: &str) -> Option<Bucket> {
        #[cfg(feature = "sim")]
        if crate::world::is_simulated() {
            return Some(Bucket::new(
                Arc::new(crate::sim::objects::Simulated(url.to_owned())),
                url,
            ));
        }
        None
    }

    /// Reports every completed request to `observer`.
    #[must_use]
    pub fn observed(self, observer: impl Fn(Completed) + Send + Sync + 'static) -> Bucket {
        Bucket {
            observer: Some(Arc::new(observer)),
            ..self
        }
    }

    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Writes an object. It never overwrites, so a write that arrives late cannot replace a verified one.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn create(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let size = bytes.len() as u64;
        let response = self.backend.create(name.to_owned(), bytes);
        self.complete(Operation::Put, size, response).await
    }

    /// Returns fewer bytes if the object ends within the range.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let size = range.end.saturating_sub(range.start);
        let response = self.backend.get(name.to_owned(), range);
        self.complete(Operation::Get, size, response).await
    }

    /// The objects directly under `directory`, sorted by name.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn list(&self, directory: &str) -> Result<Vec<Listed>, Error> {
        let response = self.backend.list(directory.to_owned());
        let mut listed = self.complete(Operation::List, 0, response).await?;
        listed.sort_unstable();
        Ok(listed)
    }

    /// # Errors
    /// [`Error`]. A missing object is not an error.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let response = self.backend.delete(name.to_owned());
        self.complete(Operation::Delete, 0, response).await
    }

    async fn complete<T>(&self, operation: Operation, bytes: u64, response: Response<T>) -> Result<T, Error> {
        let limit = match operation {
            Operation::List => LIST_TIMEOUT,
            _ => TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN),
        };
        let began = Instant::now();
        let result = match self.backend.detects_stalls() {
            true => Ok(response.await),
            false => crate::timeout(limit, response).await,
        };
        let result = result
            .unwrap_or_else(|_elapsed| Err(Error::Unavailable(format!("no response within {} s", limit.as_secs()))));
        if let Some(observer) = &self.observer {
            observer(Completed {
                operation,
                is_success: !matches!(result, Err(Error::Refused(_) | Error::Unavailable(_))),
                duration: began.elapsed(),
                bytes: if result.is_ok() { bytes } else { 0 },
            });
        }
        result
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}
