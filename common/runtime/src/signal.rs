//! Signals of a server: SIGTERM and SIGINT stop it, SIGHUP is ignored.
//!
//! The handlers belong to a thread of their own, so they work in every phase, and also in process 1 of a container,
//! which receives only signals that it handles. If a task is waiting in [`terminated`], that task shuts the server
//! down. Otherwise the server is still starting and the process exits at once, which is safe because stores tolerate a
//! crash at any point.

use crate::sync::Notify;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::signal::unix::{SignalKind, signal};

struct State {
    installed: bool,
    /// Tasks waiting in [`terminated`].
    waiters: usize,
    /// The first stop signal.
    received: Option<&'static str>,
}

static STATE: Mutex<State> = Mutex::new(State {
    installed: false,
    waiters: 0,
    received: None,
});
static RECEIVED: Notify = Notify::const_new();

fn state() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs the signal handlers. A server calls this before any operation that may block. Later calls do nothing.
///
/// # Errors
/// When the handlers or their thread cannot be created.
pub fn install() -> io::Result<()> {
    let mut state = state();
    if state.installed {
        return Ok(());
    }
    let (report, outcome) = std::sync::mpsc::channel();
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let installed = || drop(report.send(Ok(())));
        let event_loop = tokio::runtime::Builder::new_current_thread().enable_io().build();
        let ended = event_loop.and_then(|event_loop| event_loop.block_on(handle_signals(installed)));
        drop(report.send(ended));
    })?;
    outcome.recv().map_err(io::Error::other)??;
    state.installed = true;
    Ok(())
}

async fn handle_signals(installed: impl FnOnce()) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    installed();
    loop {
        tokio::select! {
            _ = terminate.recv() => stop("SIGTERM"),
            _ = interrupt.recv() => stop("SIGINT"),
            _ = hangup.recv() => tracing::info!("ignoring SIGHUP"),
        }
    }
}

fn stop(signal: &'static str) {
    let mut state = state();
    if state.received.is_some() {
        // A repeated signal must not interrupt the final checkpoint.
        return;
    }
    state.received = Some(signal);
    if state.waiters == 0 {
        tracing::info!(signal, "received a stop signal during startup; exiting");
        std::process::exit(0);
    }
    RECEIVED.notify_waiters();
}

/// Whether a stop signal has been received.
#[must_use]
pub fn stop_requested() -> bool {
    !crate::world::is_simulated() && state().received.is_some()
}

/// Waits for SIGTERM or SIGINT and returns the signal name. Once this future has been polled, the caller is responsible
/// for exiting the process.
///
/// # Errors
/// When the handlers cannot be installed.
pub async fn terminated() -> io::Result<&'static str> {
    #[cfg(feature = "sim")]
    if crate::world::is_simulated() {
        crate::sim::task::terminated().await;
        return Ok("SIGTERM");
    }
    let _waiter = Waiter::register();
    install()?;
    loop {
        let notified = RECEIVED.notified();
        let received = state().received;
        match received {
            Some(signal) => return Ok(signal),
            None => notified.await,
        }
    }
}

struct Waiter;

impl Waiter {
    fn register() -> Waiter {
        state().waiters += 1;
        Waiter
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        state().waiters -= 1;
    }
}
