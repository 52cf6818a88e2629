//! The part of a bucket that belongs to one shard, and the requests to it.
//!
//! ```text
//! CLUSTER/BROKER/shard-NN/manifests/NUMBER
//! CLUSTER/BROKER/shard-NN/manifest-copies/NUMBER
//! CLUSTER/BROKER/shard-NN/objects/STORE-EPOCH-TERM-NUMBER
//! CLUSTER/BROKER/shard-00/checks/RANDOM
//! ```
//!
//! A request that can still succeed is repeated ([`patience`]). So is a read that fails verification, because the bytes
//! may have been corrupted in transit.

mod patience;

use crate::Error;
use crate::catalog::ObjectId;
use bytes::Bytes;
use patience::{Patience, brief_pause};
use runtime::objects::{self, Bucket, Listed};
use runtime::sync::join_all;
use runtime::{Instant, file};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// An upload is read back in parts of this size, several at a time.
const PART_SIZE: usize = 8 << 20;
const PARTS_AT_ONCE: usize = 2;

pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const MANIFEST_COPIES: &str = "manifest-copies";
const OBJECTS: &str = "objects";
const CHECKS: &str = "checks";

#[derive(Clone, Debug)]
pub struct Prefix {
    bucket: Bucket,
    group: Arc<str>,
    shard: u8,
    patience: Option<Arc<Patience>>,
    downloads: Option<Arc<Path>>,
}

impl Prefix {
    /// The prefix of shard 0 of a replica group.
    #[must_use]
    pub fn new(bucket: Bucket, cluster_name: &str, broker_name: &str) -> Prefix {
        Prefix {
            bucket,
            group: format!("{cluster_name}/{broker_name}").into(),
            shard: 0,
            patience: None,
            downloads: None,
        }
    }

    /// For a command: its requests outlast throttling and outages. `report` gets the error and the longest wait.
    #[must_use]
    pub fn patient(self, report: fn(&Error, Duration)) -> Prefix {
        let patience = Some(Arc::new(Patience::new(report)));
        Prefix { patience, ..self }
    }

    /// Keeps verified objects in a directory, and reads them from there. Objects never change, so they stay valid.
    #[must_use]
    pub fn keeping_downloads_in(self, directory: &Path) -> Prefix {
        let downloads = Some(directory.into());
        Prefix { downloads, ..self }
    }

    fn download_path(&self, name: &str, range: &Range<u64>) -> Option<PathBuf> {
        let (directory, id) = self
            .downloads
            .as_ref()
            .zip(name.strip_prefix(OBJECTS)?.strip_prefix('/'))?;
        (range.start == 0).then(|| directory.join(format!("{:02}-{id}-{}", self.shard, range.end)))
    }

    /// The prefix of another shard of the same group.
    #[must_use]
    pub fn of_shard(&self, shard: u8) -> Prefix {
        Prefix { shard, ..self.clone() }
    }

    #[must_use]
    pub fn shard(&self) -> u8 {
        self.shard
    }

    fn path(&self, name: &str) -> String {
        format!("{}/shard-{:02}/{name}", self.group, self.shard)
    }

    /// The URL of a name within this prefix.
    #[must_use]
    pub fn url(&self, name: &str) -> String {
        format!("{}/{}", self.bucket.url(), self.path(name))
    }

    #[must_use]
    pub fn object_name(id: ObjectId) -> String {
        format!("{OBJECTS}/{id}")
    }

    /// Uploads an object, and returns once it has been read back and compared.
    ///
    /// It never overwrites, because an attempt that has timed out may still arrive after the comparison. After an error,
    /// the caller must therefore use another id.
    ///
    /// # Errors
    /// A request failed, or the bucket returns other bytes.
    pub async fn upload(&self, id: ObjectId, bytes: Bytes) -> Result<(), Error> {
        let name = Prefix::object_name(id);
        match self.create(&name, &bytes).await? {
            true => Ok(()),
            false => Err(self.corrupt(&name, "it differs from the uploaded bytes".to_owned())),
        }
    }

    async fn compare(&self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        let starts: Vec<usize> = (0..bytes.len()).step_by(PART_SIZE).collect();
        for starts in starts.chunks(PARTS_AT_ONCE) {
            let parts = starts.iter().map(async |&start| {
                let written = bytes.slice(start..bytes.len().min(start + PART_SIZE));
                let read = self.get(name, start as u64..(start + written.len()) as u64).await?;
                match runtime::low_priority::run(move || read == written).await {
                    true => Ok(()),
                    false => Err(self.corrupt(name, "it differs from the uploaded bytes".to_owned())),
                }
            });
            join_all(parts).await.into_iter().collect::<Result<(), Error>>()?;
        }
        Ok(())
    }

    /// Writes an object that must not exist, and reads it back. Returns false if another writer has created it.
    pub(crate) async fn create(&self, name: &str, bytes: &Bytes) -> Result<bool, Error> {
        match self.put_new(name, bytes).await {
            // An earlier attempt may have created it.
            Ok(())
            | Err(Error::Request {
                cause: objects::Error::AlreadyExists,
                ..
            }) => {}
            Err(error) => return Err(error),
        }
        match self.compare(name, bytes).await {
            Err(Error::Corrupt { .. }) => Ok(false),
            compared => compared.map(|()| true),
        }
    }

    /// Tries every request that a master needs on a temporary object. Nothing else uses its directory, so the prefix may
    /// be in use.
    ///
    /// # Errors
    /// A request failed, or did not have its effect.
    pub async fn check_requests(&self) -> Result<(), Error> {
        let name = format!("{CHECKS}/{:016x}", runtime::rng::random_u64());
        let written = self.check_write(&name).await;
        // A write that has failed may still have created the object.
        written.and(self.delete(&name).await)?;
        if self.lists_check(&name).await? {
            // A late attempt of the write has this effect too, so it is no proof of a wrong configuration.
            return Err(Error::Request {
                action: "delete",
                name: self.url(&name),
                cause: objects::Error::Unavailable("it is still listed".to_owned()),
            });
        }
        Ok(())
    }

    async fn check_write(&self, name: &str) -> Result<(), Error> {
        let bytes = Bytes::from_static(b"RingMQ has checked this bucket. You can delete this object.\n");
        let is_stored = match self.create(name, &bytes).await {
            Err(error) if error.is_missing() => false,
            created => created? && self.lists_check(name).await?,
        };
        if !is_stored {
            return Err(Error::Inconsistent { name: self.url(name) });
        }
        self.check_conditional_writes(name, &bytes).await
    }

    async fn lists_check(&self, name: &str) -> Result<bool, Error> {
        let mut listed = self.list(CHECKS).await?.into_iter();
        Ok(listed.any(|object| format!("{CHECKS}/{}", object.name) == name))
    }

    /// Checks that the bucket refuses to create an object that exists with these bytes.
    pub(crate) async fn check_conditional_writes(&self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        match self.put_new(name, bytes).await {
            Err(Error::Request {
                cause: objects::Error::AlreadyExists,
                ..
            }) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(Error::NoConditionalWrites {
                name: self.bucket.url().to_owned(),
            }),
        }
    }

    pub(crate) async fn put_new(&self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        let request = async || self.bucket.create(&self.path(name), bytes.clone()).await;
        self.retry("write", name, request).await
    }

    /// Reads a range of an object, and verifies it with `decode`, which returns the reason why it is corrupt.
    pub(crate) async fn read<T>(
        &self,
        name: &str,
        range: Range<u64>,
        decode: impl AsyncFn(Bytes) -> Result<T, String>,
    ) -> Result<T, Error> {
        let path = self.download_path(name, &range);
        if let Some(path) = &path
            && let Ok(bytes) = file::read(path).await
            && let Ok(decoded) = decode(bytes.into()).await
        {
            return Ok(decoded);
        }
        let mut attempts = 0..1;
        loop {
            let bytes = self.get(name, range.clone()).await?;
            let decoded = match bytes.len() as u64 == range.end - range.start {
                true => decode(bytes.clone()).await,
                false => Err(format!("it ends before byte {}", range.end)),
            };
            if let Some(path) = path.as_ref().filter(|_path| decoded.is_ok()) {
                let _downloaded_again = file::replace_private(path, bytes.into()).await;
            }
            if decoded.is_ok() || attempts.next().is_none() {
                return decoded.map_err(|reason| self.corrupt(name, reason));
            }
        }
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.retry("read", name, async || {
            self.bucket.get(&self.path(name), range.clone()).await
        })
        .await
    }

    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<Listed>, Error> {
        self.retry("list", directory, async || {
            self.bucket.list(&self.path(directory)).await
        })
        .await
    }

    /// The objects that exist, with their sizes. Files with other names are ignored.
    ///
    /// # Errors
    /// The request failed.
    pub async fn list_objects(&self) -> Result<Vec<(ObjectId, u64)>, Error> {
        let listed = self.list(OBJECTS).await?.into_iter();
        let parse = move || {
            listed
                .filter_map(|object| Some((ObjectId::parse(&object.name)?, object.size)))
                .collect()
        };
        Ok(runtime::low_priority::run(parse).await)
    }

    /// # Errors
    /// The request failed.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.retry("delete", name, async || self.bucket.delete(&self.path(name)).await)
            .await
    }

    pub(crate) fn corrupt(&self, name: &str, reason: String) -> Error {
        let name = self.url(name);
        Error::Corrupt { name, reason }
    }

    async fn retry<T>(
        &self,
        action: &'static str,
        name: &str,
        request: impl AsyncFn() -> Result<T, objects::Error>,
    ) -> Result<T, Error> {
        let (began, mut attempt) = (Instant::now(), 1);
        loop {
            let cause = match request().await {
                Ok(response) => {
                    self.patience.iter().for_each(|patience| patience.note_response());
                    return Ok(response);
                }
                Err(cause) => cause,
            };
            let error = Error::Request {
                action,
                name: self.url(name),
                cause,
            };
            let pause = match &self.patience {
                _ if !error.is_transient() => None,
                Some(patience) => patience.pause(&error, attempt, began.elapsed()),
                None => brief_pause(attempt, began.elapsed()),
            };
            runtime::sleep(pause.ok_or(error)?).await;
            attempt += 1;
        }
    }
}
