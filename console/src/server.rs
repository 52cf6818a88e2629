//! Connections: who comes, how many at a time, and how long somebody may do nothing.

use crate::Source;
use crate::guard::Visitor;
use crate::sessions::Sessions;
use crate::site::Site;
use runtime::beside::Beside;
use runtime::sync::{Either, race};
use runtime::{TcpListener, TcpStream};
use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Connections at a time. Browsers take six each.
const CONNECTIONS_MAX: usize = 512;
/// Who neither asks nor takes an answer for so long is let go.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Bytes of a request before its body.
pub(crate) const HEADER_MAX: usize = 64 * 1024;
/// Pause after the system has given no connection, for want of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How often a port is tried again that somebody else has.
const PORT_RETRY: Duration = Duration::from_secs(5);

/// How the port is served.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where it listens; the first of them matters, the others are for convenience.
    pub listen: Vec<SocketAddr>,
    /// Goes on without a port that is taken, and takes it as soon as it is free.
    pub patient: bool,
}

/// Serves on a thread of its own, where `source` makes what is known of the broker.
///
/// # Errors
/// A port that is taken, unless the options are patient.
pub fn beside<S: Source + 'static>(
    options: Options,
    source: impl FnOnce() -> S + Send + 'static,
) -> Result<Beside, String> {
    Beside::start("http", move |life| async move {
        let port = options.listen.first().map_or(0, SocketAddr::port);
        let site = Rc::new(Site {
            source: Box::new(source()),
            sessions: Sessions::new(port),
        });
        let connections = Rc::new(Cell::new(0));
        for (number, address) in options.listen.iter().copied().enumerate() {
            let (site, connections) = (Rc::clone(&site), Rc::clone(&connections));
            match TcpListener::bind(address, false) {
                Ok(listener) => drop(runtime::spawn(accept(listener, site, connections))),
                // The loopback beside another address.
                Err(_taken) if number > 0 => tracing::info!(%address, "somebody else serves HTTP there"),
                Err(error) if options.patient => {
                    tracing::error!(%address, %error, "no metrics and no console until the port is free; fix: metricsPromExporterPort");
                    runtime::spawn(async move {
                        let listener = patiently(address).await;
                        tracing::info!(%address, "serves HTTP");
                        accept(listener, site, connections).await;
                    });
                }
                Err(error) => return Err(format!("cannot listen on {address}: {error}")),
            }
        }
        life.started().await;
        Ok(())
    })
}

async fn patiently(address: SocketAddr) -> TcpListener {
    loop {
        runtime::sleep(PORT_RETRY).await;
        if let Ok(listener) = TcpListener::bind(address, false) {
            return listener;
        }
    }
}

async fn accept(listener: TcpListener, site: Rc<Site>, connections: Rc<Cell<usize>>) {
    loop {
        match listener.accept().await {
            Ok(_one_too_many) if connections.get() >= CONNECTIONS_MAX => {}
            Ok((stream, _peer)) => {
                let (site, connections) = (Rc::clone(&site), Rc::clone(&connections));
                connections.set(connections.get() + 1);
                runtime::spawn(async move {
                    if let Err(error) = serve(stream, site).await {
                        tracing::debug!(%error, "an HTTP connection has broken");
                    }
                    connections.set(connections.get() - 1);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "no HTTP connection can be taken");
                runtime::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// What a connection does; the watch looks whether that changes.
#[derive(Debug, Default)]
struct Activity {
    /// Requests that are being answered.
    answering: Cell<u32>,
    /// Requests that came, and parts of answers that went.
    steps: Rc<Cell<u64>>,
}

async fn serve(stream: TcpStream, site: Rc<Site>) -> io::Result<()> {
    let visitor = Visitor {
        peer: stream.peer_address()?.ip(),
        here: stream.local_address()?.ip(),
    };
    let activity = Rc::new(Activity::default());
    let watch = watch(Rc::clone(&activity));
    let service = hyper::service::service_fn(move |request| {
        let (site, activity) = (Rc::clone(&site), Rc::clone(&activity));
        async move {
            activity.answering.set(activity.answering.get() + 1);
            let mut answer = site.answer(visitor, request).await;
            activity.answering.set(activity.answering.get() - 1);
            activity.steps.set(activity.steps.get().wrapping_add(1));
            answer.body_mut().taken = Rc::clone(&activity.steps);
            Ok::<_, Infallible>(answer)
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .max_buf_size(HEADER_MAX)
        .serve_connection(remoting::HttpStream::new(stream), service);
    match race(connection, watch).await {
        Either::First(served) => served.map_err(io::Error::other),
        Either::Second(()) => Ok(()),
    }
}

/// Ends when nothing has happened for a while.
async fn watch(activity: Rc<Activity>) {
    loop {
        let before = activity.steps.get();
        runtime::sleep(IDLE_MAX).await;
        if activity.answering.get() == 0 && activity.steps.get() == before {
            return;
        }
    }
}
