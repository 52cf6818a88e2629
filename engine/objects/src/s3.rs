//! An S3-compatible server as a bucket.
//!
//! Instead of `If-None-Match`, Alibaba OSS has `x-oss-forbid-overwrite`, and Tencent COS `x-cos-forbid-overwrite`. Other
//! servers ignore these vendor headers, and so do both in a bucket with versioning. A write therefore relies on them
//! alone only after a test with a temporary object.

mod connector;
mod endpoint;
mod errors;
mod proxy;
#[cfg(test)]
mod tests;
mod transport;

pub(crate) use transport::PROGRESS;

use crate::location::Server;
use crate::names::{listed, parse};
use bytes::Bytes;
use errors::Failure;
use http::{HeaderMap, HeaderValue};
use object_store::aws::{AmazonS3, AmazonS3Builder, S3ConditionalPut};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig};
use runtime::objects::{Error, Listed};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use transport::Transport;

pub(crate) struct S3 {
    store: PrefixStore<AmazonS3>,
    /// The same bucket, with the vendor headers among the signed ones.
    writer: PrefixStore<AmazonS3>,
    has_vendor_host: bool,
    is_vendor_header_proven: AtomicBool,
}

impl S3 {
    pub(crate) fn open(server: &Server) -> Result<S3, Error> {
        let builder = match &server.keys {
            Some((access, secret)) => AmazonS3Builder::new()
                .with_access_key_id(access)
                .with_secret_access_key(secret),
            None => AmazonS3Builder::from_env(),
        };
        // The caller retries, so that the simulator covers that too.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let builder = endpoint::configure(builder, server)?
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            // Objects are deleted one at a time, which every server supports.
            .with_disable_bulk_delete(true)
            .with_retry(retry)
            .with_http_connector(Transport::new(server)?);
        let build = |builder: AmazonS3Builder| match builder.build() {
            Ok(store) => Ok(PrefixStore::new(store, parse(&server.prefix)?)),
            Err(error) => Err(Error::Refused(format!("{error}; fix: check the objectStore keys"))),
        };
        let mut headers = HeaderMap::new();
        for name in ["x-oss-forbid-overwrite", "x-cos-forbid-overwrite"] {
            headers.insert(name, HeaderValue::from_static("true"));
        }
        Ok(S3 {
            store: build(builder.clone())?,
            writer: build(builder.with_client_options(ClientOptions::new().with_default_headers(headers)))?,
            has_vendor_host: endpoint::is_oss_or_cos(server),
            is_vendor_header_proven: AtomicBool::new(false),
        })
    }

    pub(crate) async fn create(&self, path: &Path, bytes: Bytes) -> Result<(), Error> {
        if !self.is_vendor_header_proven.load(Ordering::Relaxed) {
            if !self.has_vendor_host {
                // Behind another host name, COS may ignore `If-None-Match` without an error.
                let written = self.writer.put_opts(path, bytes.clone().into(), PutMode::Create.into());
                match written.await.map_err(Failure::new) {
                    Err(failure) if failure.is_not_implemented() => {}
                    written => return written.map(drop).map_err(Failure::of_write),
                }
            }
            self.prove_vendor_header(path).await?;
        }
        match self.put_with_vendor_header(path, bytes).await? {
            // Versioning may have been turned on since the test.
            Some(_version) => self.prove_vendor_header(path).await,
            None => Ok(()),
        }
    }

    /// Returns the version that the server gave the object.
    async fn put_with_vendor_header(&self, path: &Path, bytes: Bytes) -> Result<Option<String>, Error> {
        let written = self.writer.put(path, bytes.into()).await;
        Ok(written.map_err(|error| Failure::new(error).of_write())?.version)
    }

    /// The temporary object is next to `path`, where the same permissions apply. Readers of a listing ignore its name.
    async fn prove_vendor_header(&self, path: &Path) -> Result<(), Error> {
        self.is_vendor_header_proven.store(false, Ordering::Relaxed);
        let path = parse(&format!("{path}.check-{:016x}", runtime::rng::random_u64()))?;
        self.put_with_vendor_header(&path, "first".into()).await?;
        let second = self.put_with_vendor_header(&path, "second".into()).await;
        let _uploads_do_not_need_it = self.delete(&path).await;
        match second {
            Err(Error::AlreadyExists) => {
                self.is_vendor_header_proven.store(true, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => Err(error),
            Ok(_version) => Err(Error::Refused(
                "the server lacks If-None-Match and ignores x-oss-forbid-overwrite and x-cos-forbid-overwrite, so it \
                 cannot fence a deposed master; fix: use a server that supports conditional writes; on Alibaba OSS or \
                 Tencent COS, use a bucket that has never had versioning"
                    .to_owned(),
            )),
        }
    }

    pub(crate) async fn get(&self, path: &Path, range: Range<u64>) -> Result<Bytes, Error> {
        let read = match self.store.get_range(path, range.clone()).await {
            // A truncated object is corrupt and not unavailable. S3 rejects a range that starts after its end, and OSS
            // ignores one that ends after it.
            Err(error @ object_store::Error::Generic { .. }) => match self.store.head(path).await {
                Ok(object) if object.size <= range.start => Ok(Bytes::new()),
                Ok(object) if object.size < range.end => self.store.get_range(path, range.start..object.size).await,
                _ => Err(error),
            },
            read => read,
        };
        read.map_err(|error| Failure::new(error).of_object())
    }

    pub(crate) async fn list(&self, path: &Path) -> Result<Vec<Listed>, Error> {
        let result = self.store.list_with_delimiter(Some(path)).await;
        result.map(listed).map_err(|error| Failure::new(error).of_bucket())
    }

    pub(crate) async fn delete(&self, path: &Path) -> Result<(), Error> {
        let deleted = self.store.delete(path).await;
        deleted.map_err(|error| Failure::new(error).of_object())
    }
}
