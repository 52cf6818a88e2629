//! Runs the requests of one bucket on its own thread.

use crate::directory::Directory;
use crate::location::{Location, Place};
use crate::{Priority, s3};
use bytes::Bytes;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use runtime::objects::{Backend, Error, Listed, Response};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// Limits the threads that a stalled file system can hold.
const BLOCKING_THREADS_MAX: usize = 16;

pub(crate) struct Threaded {
    store: Arc<dyn ObjectStore>,
    directory: Option<Arc<Directory>>,
    event_loop: tokio::runtime::Handle,
    /// Dropping it ends the thread.
    _stop: oneshot::Sender<()>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Threaded {
    pub(crate) fn start(location: &Location, priority: Priority) -> Result<Threaded, Error> {
        let (store, directory): (Arc<dyn ObjectStore>, _) = match &location.0 {
            Place::Directory { path, creates } => {
                let (directory, store) = Directory::open(path, *creates)?;
                (Arc::new(store), Some(Arc::new(directory)))
            }
            Place::S3(server) => (
                Arc::new(PrefixStore::new(s3::open(server)?, parse(&server.prefix)?)),
                None,
            ),
        };
        let failed = |error| Error::Unavailable(format!("failed to start a thread: {error}"));
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let event_loop = builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).build();
        let event_loop = event_loop.map_err(failed)?;
        let (handle, (stop, stopped)) = (event_loop.handle().clone(), oneshot::channel());
        let thread = std::thread::Builder::new().name("objects".to_owned()).spawn(move || {
            match priority {
                Priority::Normal => runtime::low_priority::unpin_this_thread(),
                Priority::Low => runtime::low_priority::lower_this_thread(),
            }
            let _dropped = event_loop.block_on(stopped);
            event_loop.shutdown_background();
        });
        thread.map_err(failed)?;
        Ok(Threaded {
            store,
            directory,
            event_loop: handle,
            _stop: stop,
        })
    }

    fn request<T, F>(
        &self,
        name: String,
        make: impl FnOnce(Arc<dyn ObjectStore>, Path) -> F + Send + 'static,
    ) -> Response<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send,
    {
        let (store, directory) = (Arc::clone(&self.store), self.directory.clone());
        let task = self.event_loop.spawn(async move {
            if let Some(directory) = directory {
                directory.check_mounted().await?;
            }
            make(store, parse(&name)?).await.map_err(classify)
        });
        let abort = AbortOnDrop(task.abort_handle());
        Box::pin(async move {
            let _abort = abort;
            task.await
                .unwrap_or_else(|error| Err(Error::Unavailable(error.to_string())))
        })
    }
}

impl Backend for Threaded {
    fn create(&self, name: String, bytes: Bytes) -> Response<()> {
        let directory = self.directory.clone();
        self.request(name, async move |store, path| {
            if let Some(directory) = directory {
                let failed = |error: std::io::Error| object_store::Error::Generic {
                    store: "directory",
                    source: error.into(),
                };
                directory.create_parents(&path).await.map_err(failed)?;
            }
            store
                .put_opts(&path, bytes.into(), PutMode::Create.into())
                .await
                .map(drop)
        })
    }

    fn get(&self, name: String, range: Range<u64>) -> Response<Bytes> {
        self.request(name, async move |store, path| {
            match store.get_range(&path, range.clone()).await {
                // A range after the end is an error like any other, but a truncated object is corrupt and not unavailable.
                Err(object_store::Error::Generic { .. }) if ends_before(&*store, &path, range.start).await => {
                    Ok(Bytes::new())
                }
                read => read,
            }
        })
    }

    fn list(&self, name: String) -> Response<Vec<Listed>> {
        let directory = self.directory.clone();
        self.request(name, async move |store, path| {
            if let Some(directory) = directory {
                directory.remove_abandoned(&path).await;
            }
            let objects = store.list_with_delimiter(Some(&path)).await?.objects.into_iter();
            let listed = objects.map(|object| Listed {
                name: object.location.filename().unwrap_or_default().to_owned(),
                size: object.size,
            });
            Ok(listed.collect())
        })
    }

    fn delete(&self, name: String) -> Response<()> {
        let response = self.request(name, async move |store, path| store.delete(&path).await);
        Box::pin(async move {
            response
                .await
                .or_else(|error| if error == Error::NotFound { Ok(()) } else { Err(error) })
        })
    }
}

async fn ends_before(store: &dyn ObjectStore, path: &Path, position: u64) -> bool {
    store.head(path).await.is_ok_and(|object| object.size <= position)
}

fn parse(name: &str) -> Result<Path, Error> {
    Path::parse(name)
        .map_err(|error| Error::Refused(format!("{error}; fix: use another brokerClusterName or brokerName")))
}

fn classify(error: object_store::Error) -> Error {
    let text = describe(&error);
    if let Some(refusal) = s3::refusal(&text) {
        return refusal;
    }
    match error {
        object_store::Error::NotFound { .. } => Error::NotFound,
        object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. } => Error::AlreadyExists,
        _ => Error::Unavailable(text),
    }
}

/// The error on one line, with its root cause, which the library's text omits.
fn describe(error: &object_store::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let (text, root) = (
        error.to_string(),
        causes.last().map(ToString::to_string).unwrap_or_default(),
    );
    let text = if text.contains(&root) {
        text
    } else {
        format!("{text}: {root}")
    };
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
