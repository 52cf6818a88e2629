//! The HTTP listener: accepts connections, limits their number and closes idle ones.

use crate::Source;
use crate::guard::Endpoints;
use crate::sessions::Sessions;
use crate::site::Site;
use runtime::background::{BackgroundService, StartError};
use runtime::sync::{Either, race};
use runtime::{TcpListener, TcpStream};
use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Maximum concurrent connections. Each browser opens up to six.
const CONNECTIONS_MAX: usize = 512;
/// A connection that neither sends a request nor reads a response for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Maximum size of the request line and headers, in bytes.
pub(crate) const HEADER_MAX: usize = 64 * 1024;
/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Interval between attempts to bind a port that is in use.
const PORT_RETRY: Duration = Duration::from_secs(5);

/// Listener configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// Listen addresses. Only a failure to bind the first one is an error.
    pub listen: Vec<SocketAddr>,
    /// If the port is in use, start anyway and bind it as soon as it is free.
    pub retry_bind: bool,
}

/// The first listen address cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
struct ListenError {
    address: SocketAddr,
    source: io::Error,
}

/// Runs the HTTP server on a dedicated thread. `source` is called on that thread.
///
/// # Errors
/// The port is in use and `retry_bind` is not set.
pub fn start_in_background<S: Source + 'static>(
    options: Options,
    source: impl FnOnce() -> S + Send + 'static,
) -> Result<BackgroundService, StartError> {
    BackgroundService::start("http", move |life| async move {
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
                // An optional extra address, such as loopback.
                Err(_taken) if number > 0 => {
                    tracing::info!(%address, "failed to bind an additional HTTP address; skipping it")
                }
                Err(error) if options.retry_bind => {
                    tracing::error!(%address, %error, "failed to bind the HTTP port; will retry, with no metrics or console until then; fix: free the port or change metricsPromExporterPort");
                    runtime::spawn(async move {
                        let listener = bind_with_retry(address).await;
                        tracing::info!(%address, "HTTP server started");
                        accept(listener, site, connections).await;
                    });
                }
                Err(source) => return Err(ListenError { address, source }),
            }
        }
        life.started().await;
        Ok(())
    })
}

async fn bind_with_retry(address: SocketAddr) -> TcpListener {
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
            Ok((_one_too_many, peer)) if connections.get() >= CONNECTIONS_MAX => {
                let error = format_args!("the HTTP port has reached its limit of {CONNECTIONS_MAX} connections");
                remoting::log_rejected(peer, &error);
            }
            Ok((stream, peer)) => {
                let (site, connections) = (Rc::clone(&site), Rc::clone(&connections));
                connections.set(connections.get() + 1);
                runtime::spawn(async move {
                    if let Err(error) = serve(stream, peer, site).await {
                        tracing::debug!(%error, "HTTP connection failed");
                    }
                    connections.set(connections.get() - 1);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept an HTTP connection; will retry");
                runtime::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// A connection's activity, used to detect that it is idle.
#[derive(Debug, Default)]
struct Activity {
    /// Number of requests being handled.
    in_flight: Cell<u32>,
    /// Counts handled requests and sent response chunks.
    steps: Rc<Cell<u64>>,
}

async fn serve(stream: TcpStream, peer: SocketAddr, site: Rc<Site>) -> io::Result<()> {
    let local = stream.local_address()?;
    let endpoints = Endpoints {
        peer: peer.ip(),
        local: local.ip(),
    };
    let activity = Rc::new(Activity::default());
    let idle = wait_until_idle(Rc::clone(&activity));
    let service = hyper::service::service_fn(move |request| {
        let (site, activity) = (Rc::clone(&site), Rc::clone(&activity));
        async move {
            activity.in_flight.set(activity.in_flight.get() + 1);
            let mut response = site.handle(endpoints, request).await;
            activity.in_flight.set(activity.in_flight.get() - 1);
            activity.steps.set(activity.steps.get().wrapping_add(1));
            response.body_mut().chunks_sent = Rc::clone(&activity.steps);
            Ok::<_, Infallible>(response)
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .max_buf_size(HEADER_MAX)
        .serve_connection(remoting::HttpStream::new(stream), service);
    match race(connection, idle).await {
        Either::First(Err(error)) if error.is_parse() => {
            let cause = format_args!(
                "{error}: this port serves HTTP/1 without PROXY headers; with tls.server.mode=disabled, use http://"
            );
            remoting::log_closed(peer, local.port(), &cause);
            Ok(())
        }
        Either::First(served) => served.map_err(io::Error::other),
        Either::Second(()) => Ok(()),
    }
}

/// Returns once the connection has been idle for [`IDLE_MAX`].
async fn wait_until_idle(activity: Rc<Activity>) {
    loop {
        let before = activity.steps.get();
        runtime::sleep(IDLE_MAX).await;
        if activity.in_flight.get() == 0 && activity.steps.get() == before {
            return;
        }
    }
}
