//! Runs the requests of one bucket on its own thread.

use crate::Priority;
use crate::directory::Directory;
use crate::location::{Location, Place};
use crate::names::parse;
use crate::progress::Progress;
use crate::s3::{PROGRESS, S3};
use bytes::Bytes;
use object_store::path::Path;
use runtime::objects::{Backend, Error, Listed, Response};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// Limits the threads that a stalled file system can hold.
const BLOCKING_THREADS_MAX: usize = 16;
/// The stall limits of a listing. A server's progress shows with each page, and a directory's only at the end.
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
const DIRECTORY_LIST_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Threaded {
    store: Store,
    event_loop: tokio::runtime::Handle,
    /// Dropping it ends the thread.
    _stop: oneshot::Sender<()>,
}

#[derive(Clone)]
enum Store {
    Directory(Arc<Directory>),
    S3(Arc<S3>),
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Threaded {
    pub(crate) fn start(location: &Location, priority: Priority) -> Result<Threaded, Error> {
        let store = match &location.0 {
            Place::Directory { path, creates } => Store::Directory(Arc::new(Directory::open(path, *creates)?)),
            Place::S3(server) => Store::S3(Arc::new(S3::open(server)?)),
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
            event_loop: handle,
            _stop: stop,
        })
    }

    pub(crate) fn write(&self, name: String, bytes: Bytes, progress: Progress) -> Response<()> {
        self.request(name, progress.clone(), async move |store, path| match store {
            Store::Directory(directory) => directory.create(&path, bytes, progress).await,
            Store::S3(server) => server.create(&path, bytes).await,
        })
    }

    fn request<T, F>(
        &self,
        name: String,
        progress: Progress,
        make: impl FnOnce(Store, Path) -> F + Send + 'static,
    ) -> Response<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let store = self.store.clone();
        let task = self.event_loop.spawn(PROGRESS.scope(progress.clone(), async move {
            if let Store::Directory(directory) = &store {
                Arc::clone(directory).check_mounted().await?;
            }
            make(store, parse(&name)?).await
        }));
        let abort = AbortOnDrop(task.abort_handle());
        Box::pin(async move {
            let _abort = abort;
            let joined = progress.watch(task).await?;
            joined.unwrap_or_else(|error| Err(Error::Unavailable(error.to_string())))
        })
    }
}

impl Backend for Threaded {
    fn create(&self, name: String, bytes: Bytes) -> Response<()> {
        let progress = Progress::of_write(bytes.len());
        self.write(name, bytes, progress)
    }

    fn get(&self, name: String, range: Range<u64>) -> Response<Bytes> {
        let progress = Progress::of_read(range.end.saturating_sub(range.start));
        self.request(name, progress.clone(), async move |store, path| match store {
            Store::Directory(directory) => directory.get(&path, range, progress).await,
            Store::S3(server) => server.get(&path, range).await,
        })
    }

    fn list(&self, name: String) -> Response<Vec<Listed>> {
        let progress = Progress::new(match self.store {
            Store::Directory(_) => DIRECTORY_LIST_TIMEOUT,
            Store::S3(_) => PAGE_TIMEOUT,
        });
        self.request(name, progress, async move |store, path| match store {
            Store::Directory(directory) => directory.list(&path).await,
            Store::S3(server) => server.list(&path).await,
        })
    }

    fn delete(&self, name: String) -> Response<()> {
        self.request(name, Progress::of_write(0), async move |store, path| {
            let deleted = match store {
                Store::Directory(directory) => directory.delete(&path).await,
                Store::S3(server) => server.delete(&path).await,
            };
            deleted.or_else(|error| if error == Error::NotFound { Ok(()) } else { Err(error) })
        })
    }

    fn detects_stalls(&self) -> bool {
        true
    }
}
