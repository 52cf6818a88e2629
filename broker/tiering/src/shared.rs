//! What the shards of all cores share: the connections to the bucket, and the memory for uploads.

use crate::report::Requests;
use config::settings::Settings;
use config::{TieredLevel, plan};
use objects::{Location, Priority};
use runtime::objects::Bucket;
use runtime::sync::Semaphore;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tiered::prefix::Prefix;
use tiered::tables::SecretKey;

#[derive(Debug)]
pub struct Shared {
    location: Option<Location>,
    cluster_name: String,
    broker_name: String,
    pub(crate) level: TieredLevel,
    /// Opened at first use: one for reads, and one for uploads.
    buckets: Mutex<[Option<Bucket>; 2]>,
    pub(crate) key: Option<SecretKey>,
    /// A permit allows one range of the log, or one rewritten object, in memory.
    pub(crate) upload_slots: Arc<Semaphore>,
    /// The memory of the host, from which default sizes follow.
    pub(crate) memory: u64,
    /// Whether this broker has become the writer of shard 0.
    pub(crate) owns_shard_zero: AtomicBool,
    /// By shard: the bucket has everything that the shard stored before this time.
    uploaded_ms: Vec<AtomicI64>,
    requests: Arc<Mutex<Requests>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    #[must_use]
    pub fn new(settings: &Settings, shards: u8) -> Arc<Shared> {
        let config = &settings.config;
        let key = config.tiered_store_encryption_key.as_deref();
        Arc::new(Shared {
            location: settings.bucket.clone(),
            cluster_name: config.broker_cluster_name.clone(),
            broker_name: config.broker_name.clone(),
            level: config.tiered_storage_level,
            buckets: Mutex::default(),
            key: key.map(SecretKey::new),
            upload_slots: Arc::new(Semaphore::new(config.tiered_store_upload_concurrency)),
            memory: plan::memory(),
            owns_shard_zero: AtomicBool::new(false),
            uploaded_ms: (0..shards).map(|_shard| AtomicI64::new(0)).collect(),
            requests: Arc::default(),
        })
    }

    /// The bucket, or why this broker does not use one. It then treats its tiered messages as in an outage.
    pub(crate) fn location(&self) -> Result<&Location, crate::Error> {
        match &self.location {
            Some(_) if self.level == TieredLevel::Disable => Err(crate::Error::Paused),
            location => location.as_ref().ok_or(crate::Error::NotConfigured),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.location().is_ok()
    }

    /// Whether a bucket is configured, even if it is paused.
    pub(crate) fn has_bucket(&self) -> bool {
        self.location.is_some()
    }

    /// Whether the operator has given up the tiered messages. Only then may consumers skip them.
    pub(crate) fn is_given_up(&self) -> bool {
        self.location.is_none() && self.level == TieredLevel::Disable
    }

    pub(crate) fn shards(&self) -> usize {
        self.uploaded_ms.len()
    }

    pub(crate) async fn prefix(&self, shard: u8, priority: Priority) -> Result<Prefix, tiered::Error> {
        let index = usize::from(priority == Priority::Low);
        let open = lock(&self.buckets)[index].clone();
        let bucket = match open {
            Some(bucket) => bucket,
            None => {
                let bucket = self.open(priority).await?;
                lock(&self.buckets)[index].get_or_insert(bucket).clone()
            }
        };
        Ok(Prefix::new(bucket, &self.cluster_name, &self.broker_name).of_shard(shard))
    }

    async fn open(&self, priority: Priority) -> Result<Bucket, tiered::Error> {
        let opened = match self.location() {
            Ok(location) => objects::open(location, priority).await,
            Err(error) => Err(runtime::objects::Error::Refused(error.to_string())),
        };
        let requests = Arc::clone(&self.requests);
        let bucket = opened.map_err(|cause| tiered::Error::Request {
            action: "open",
            name: "the bucket".to_owned(),
            cause,
        })?;
        Ok(bucket.observed(move |completed| lock(&requests).record(completed)))
    }

    pub(crate) fn note_uploaded(&self, shard: u8, time_ms: i64) {
        self.uploaded_ms[usize::from(shard)].store(time_ms, Ordering::Release);
    }

    /// The time before which the bucket has everything of all shards, once `shard` has uploaded up to `time_ms`.
    pub(crate) fn settled_ms(&self, shard: u8, time_ms: i64) -> i64 {
        let others = (0..).zip(&self.uploaded_ms).filter(|(other, _)| *other != shard);
        others.fold(time_ms, |least, (_, other_ms)| {
            least.min(other_ms.load(Ordering::Acquire))
        })
    }

    /// The statistics of all requests to the bucket.
    #[must_use]
    pub fn requests(&self) -> Requests {
        lock(&self.requests).clone()
    }
}
