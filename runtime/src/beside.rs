//! A background service with its own thread and event loop.

use crate::probe::{IoPath, Refusal};
use crate::sync::Notify;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

/// A handle to a background service. Dropping the handle leaves the service running.
#[derive(Debug)]
pub struct BackgroundService {
    stop: Arc<Notify>,
    thread: JoinHandle<()>,
}

/// Lets a service report readiness and wait for the stop request.
pub struct ServiceControl {
    stop: Arc<Notify>,
    started: mpsc::Sender<Result<(), String>>,
}

impl ServiceControl {
    /// Reports that the service is ready, then waits until it is told to stop.
    pub async fn started(&self) {
        // The receiver may have been dropped.
        let _sent = self.started.send(Ok(()));
        self.stop.notified().await;
    }
}

impl fmt::Debug for ServiceControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServiceControl")
    }
}

impl BackgroundService {
    /// Starts a service and waits until it is ready. `work` must call [`ServiceControl::started`], and finish when that
    /// returns.
    ///
    /// # Errors
    /// The service fails to start.
    pub fn start<F>(
        name: &str,
        work: impl FnOnce(ServiceControl) -> F + Send + 'static,
    ) -> Result<BackgroundService, String>
    where
        F: Future<Output = Result<(), String>>,
    {
        let stop = Arc::new(Notify::new());
        let (started, outcome) = mpsc::channel();
        let control = ServiceControl {
            stop: Arc::clone(&stop),
            started: started.clone(),
        };
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                let blocking = IoPath::Blocking(Refusal::Configured);
                let ended = crate::core::run_here(&blocking, async move { work(control).await });
                let ended = ended.map_err(|error| format!("failed to create an event loop: {error}"));
                if let Err(problem) = ended.flatten() {
                    let _sent = started.send(Err(problem));
                }
            })
            .map_err(|error| format!("failed to start a thread: {error}"))?;
        match outcome.recv() {
            Ok(Ok(())) => Ok(BackgroundService { stop, thread }),
            Ok(Err(problem)) => Err(problem),
            Err(_ended) => Err(format!("{name} exited during startup")),
        }
    }

    /// Stops the service and joins its thread. Returns false if the thread panicked.
    #[must_use]
    pub fn stop(self) -> bool {
        self.stop.notify_one();
        self.thread.join().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn a_service_serves_until_it_is_stopped() {
        let ended = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ended);
        let service = BackgroundService::start("test", |control| async move {
            control.started().await;
            end.store(true, Ordering::SeqCst);
            Ok(())
        });
        let service = service.unwrap();
        assert!(!ended.load(Ordering::SeqCst));
        assert!(service.stop() && ended.load(Ordering::SeqCst));
    }

    #[test]
    fn a_startup_error_is_returned() {
        let refused = BackgroundService::start("test", |_control| async { Err("no port".to_owned()) });
        assert_eq!(refused.map(drop), Err("no port".to_owned()));
    }
}
