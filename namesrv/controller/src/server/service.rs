//! Supervises a controller: after a disk failure its Raft instance stops for good, so the controller is restarted.

use crate::server::lifecycle::StartError;
use crate::server::metrics_snapshot::size_of_files;
use crate::state::controller::{Controller, Ended};
use crate::state::metrics::Metrics;
use crate::state::options::Options;
use runtime::JoinHandle;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Delay before each restart attempt.
const PAUSE: Duration = Duration::from_secs(1);
const DISK_USAGE_INTERVAL: Duration = Duration::from_secs(2);

/// A boxed future. An async function is compiled where it is awaited, so boxing compiles the Raft code once in this
/// crate instead of in each binary.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A controller that is restarted after failures.
pub struct Service {
    address: SocketAddr,
    current: Rc<RefCell<Option<Rc<Controller>>>>,
    watch: JoinHandle<()>,
    directory: PathBuf,
    disk_usage: Cell<Option<u64>>,
}

impl Service {
    /// Starts a controller on this core, and restarts it whenever it fails.
    ///
    /// # Errors
    /// The first start failed: see [`Controller::start`].
    pub fn start(options: Options) -> Boxed<'static, Result<Service, StartError>> {
        Box::pin(async {
            let controller = Controller::start(options.clone()).await?;
            let address = controller.address();
            let current = Rc::new(RefCell::new(Some(controller)));
            let directory = options.directory.clone();
            let watch = runtime::spawn(watch(Rc::clone(&current), options));
            Ok(Service {
                address,
                current,
                watch,
                directory,
                disk_usage: Cell::default(),
            })
        })
    }

    /// The controller's listen address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the controller is the leader or follows one.
    #[must_use]
    pub fn is_with_majority(&self) -> bool {
        self.current.borrow().as_ref().is_some_and(|controller| {
            let own = controller.options.peers.borrow().own_id();
            controller.leads() || controller.leader().is_some_and(|leader| leader != own)
        })
    }

    /// Keeps the disk usage in [`Service::metrics`] current.
    pub fn measure_disk_usage(&self) -> Boxed<'_, Infallible> {
        Box::pin(async {
            loop {
                self.disk_usage.set(size_of_files(&self.directory).await.ok());
                runtime::sleep(DISK_USAGE_INTERVAL).await;
            }
        })
    }

    /// The controller's metrics, or `None` while it restarts. The health checks wait for them, so they use no disk.
    pub fn metrics(&self) -> Boxed<'_, Option<Metrics>> {
        let controller = self.current.borrow().clone();
        Box::pin(async { Some(controller?.metrics(self.disk_usage.get()).await) })
    }

    /// Stops the controller and its supervision.
    pub fn stop(&self) -> Boxed<'_, ()> {
        self.watch.abort();
        let controller = self.current.take();
        Box::pin(async {
            if let Some(controller) = controller {
                controller.stop().await;
            }
        })
    }
}

async fn watch(current: Rc<RefCell<Option<Rc<Controller>>>>, options: Options) {
    loop {
        let controller = current.borrow().clone();
        if let Some(controller) = controller {
            match controller.ended().await {
                Ended::Failed(failure) => tracing::error!(failure, "the controller has failed and will restart"),
                Ended::Renumbered => {
                    tracing::info!("the controller restarts with the Raft id that the cluster assigned")
                }
            }
            current.take();
            controller.stop().await;
        }
        runtime::sleep(PAUSE).await;
        match Controller::start(options.clone()).await {
            Ok(controller) => *current.borrow_mut() = Some(controller),
            Err(error) => tracing::error!(%error, "failed to restart the controller; will retry"),
        }
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
