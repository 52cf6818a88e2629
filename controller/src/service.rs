//! A controller that goes on: one whose disk has failed once agrees to nothing any more, and is started again.

use crate::server::{Controller, Ended, Options, StartError};
use runtime::JoinHandle;
use std::cell::RefCell;
use std::fmt;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Pause before the next try.
const PAUSE: Duration = Duration::from_secs(1);

/// An async function's code is compiled where it is awaited. Boxed, that of Raft is compiled here, and not again in each program.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A controller, whichever is the present one.
pub struct Service {
    address: SocketAddr,
    current: Rc<RefCell<Option<Rc<Controller>>>>,
    watch: JoinHandle<()>,
}

impl Service {
    /// Starts a controller on this core, and again as often as it fails.
    ///
    /// # Errors
    /// Those of the first start: [`Controller::start`].
    pub fn start(options: Options) -> Boxed<'static, Result<Service, StartError>> {
        Box::pin(async {
            let controller = Controller::start(options.clone()).await?;
            let address = controller.address();
            let current = Rc::new(RefCell::new(Some(controller)));
            let watch = runtime::spawn(watch(Rc::clone(&current), options));
            Ok(Service {
                address,
                current,
                watch,
            })
        })
    }

    /// The address it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether it leads, or follows one that does.
    #[must_use]
    pub fn is_with_majority(&self) -> bool {
        self.current.borrow().as_ref().is_some_and(|controller| {
            let own = controller.options.peers.borrow().own_id();
            controller.leads() || controller.leader().is_some_and(|leader| leader != own)
        })
    }

    /// Stops it.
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
            Err(error) => tracing::error!(%error, "the controller does not start again yet"),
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
