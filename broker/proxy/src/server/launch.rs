//! Starts a proxy on the threads of its plan.

use crate::config::error::Error;
use crate::config::options::Options;
use crate::config::plan::Plan;
use crate::service::Proxy;
use runtime::background::{BackgroundService, StartError};
use runtime::sync::race;
use std::convert::Infallible;
use std::rc::Rc;

/// The threads other than the main one. Dropping this stops them.
pub(crate) struct WorkerThreads(Vec<BackgroundService>);

impl Drop for WorkerThreads {
    fn drop(&mut self) {
        for thread in self.0.drain(..) {
            if !thread.stop() {
                tracing::warn!("a background service did not shut down cleanly");
            }
        }
    }
}

/// Runs the proxy on dedicated threads of the current process.
///
/// # Errors
/// A port is in use, no name server is configured, or a thread cannot be started.
pub fn start_in_background(options: Options, plan: Plan) -> Result<BackgroundService, StartError> {
    BackgroundService::start("proxy", move |life| async move {
        let (proxy, _workers) = start(options, plan)?;
        proxy.serve(life.started()).await;
        Ok::<(), Error>(())
    })
}

/// Creates a proxy whose main thread is the current one, and starts its other threads.
pub(crate) fn start(mut options: Options, plan: Plan) -> Result<(Rc<Proxy>, WorkerThreads), Error> {
    tracing::info!("{plan}");
    if let Some(warning) = plan.warning() {
        tracing::warn!("{warning}");
    }
    options.limits.memory = plan.memory;
    let (proxy, workers) = Proxy::start(options, plan.threads)?;
    proxy.shared.memory.publish();
    let mut started = WorkerThreads(Vec::new());
    for (number, worker) in (1..).zip(workers) {
        let thread = BackgroundService::start(&format!("proxy-{number}"), move |life| async move {
            race(worker.serve(), life.started()).await;
            Ok::<(), Infallible>(())
        });
        started.0.push(thread?);
    }
    runtime::descriptors::add_to_reserve(plan.reserved_descriptors());
    Ok((proxy, started))
}
