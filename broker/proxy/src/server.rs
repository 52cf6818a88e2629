//! The proxy's ports: accepts connections, and drains them at shutdown.
//!
//! A shutdown closes the ports and sends GOAWAY, so that clients make new calls elsewhere. Calls in flight finish.
//! Telemetry streams and long polls would outlast any grace period, so they end at once.

use crate::error::Error;
use crate::grpc::{GrpcError, Reply, framed, serve_connection};
use crate::options::Options;
use crate::refusal::Refusal;
use crate::remoting_port::{self, RemotingPort};
use crate::request_limits::Budget;
use crate::service::{Origin, Proxy, dispatch};
use crate::shutdown::{Counted, Counter};
use crate::wire::{Code, ReceiveMessageResponse, Status};
use http::Request;
use hyper::body::Incoming;
use remoting::{Connections, Limits};
use runtime::sync::{Either, race};
use runtime::{TcpListener, TcpStream};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Maximum time from accepting a connection to its first call.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long a shutdown waits for idle clients to acknowledge GOAWAY.
const CLOSE_GRACE: Duration = Duration::from_secs(1);

/// The listening sockets, until [`serve`] takes them.
pub(crate) struct Ports {
    grpc: RefCell<Option<TcpListener>>,
    remoting: RefCell<Option<TcpListener>>,
}

impl Ports {
    pub(crate) fn bind(options: &Options) -> Result<Ports, Error> {
        let bind =
            |key, address| TcpListener::bind(address, false).map_err(|source| Error::Listen { key, address, source });
        let grpc = bind("grpcServerPort", options.listen)?.with_alpn("h2");
        let remoting = options.remoting.map(|address| bind("remotingListenPort", address));
        Ok(Ports {
            grpc: RefCell::new(Some(grpc)),
            remoting: RefCell::new(remoting.transpose()?),
        })
    }

    pub(crate) fn grpc_address(&self) -> io::Result<SocketAddr> {
        let listener = self.grpc.borrow();
        listener.as_ref().ok_or(io::ErrorKind::NotConnected)?.local_address()
    }
}

/// Serves both ports until `stopped` is ready, then drains their connections.
pub(crate) async fn serve(proxy: &Rc<Proxy>, stopped: impl Future<Output = ()>) {
    let monitor = runtime::spawn(Rc::clone(proxy.brokers.cluster()).monitor());
    let (grpc_connections, remoting_connections) = (Counter::default(), Connections::new(Limits::default()));
    let remoting = proxy.ports.remoting.take().map(|listener| {
        let clients = RemotingPort::new(proxy, proxy.options.remoting_name.clone());
        runtime::spawn(remoting::serve(
            listener,
            remoting_connections.clone(),
            Rc::new(clients),
        ))
    });
    if let Some(listener) = proxy.ports.grpc.take() {
        race(stopped, accept(proxy, listener, &grpc_connections)).await;
    }
    remoting.into_iter().for_each(|task| task.abort());
    proxy.shutdown.begin();
    let (work, limit) = (proxy.shutdown.work(), proxy.options.limits.shutdown_time);
    tracing::info!(calls = work.count(), "stopping the proxy");
    let drained = async {
        remoting_port::drain(&remoting_connections).await;
        loop {
            work.idle().await;
            // Until a client has acknowledged GOAWAY, it may start more calls.
            let _unresponsive = runtime::timeout(CLOSE_GRACE, grpc_connections.idle()).await;
            if work.count() == 0 {
                break;
            }
        }
    };
    if runtime::timeout(limit, drained).await.is_err() {
        tracing::warn!(
            calls = work.count(),
            "grpcShutdownTimeSeconds has passed; stopping with calls in flight"
        );
    }
    monitor.abort();
}

async fn accept(proxy: &Rc<Proxy>, listener: TcpListener, connections: &Counter) {
    let budget = Budget::default();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let origin = Origin {
                    peer,
                    budget: budget.for_connection(),
                };
                runtime::spawn(serve_client(Rc::clone(proxy), stream, origin, connections.add()));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a gRPC connection; will retry");
                runtime::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Serves a connection until it closes. Drops it if no call arrives within [`FIRST_CALL_TIMEOUT`].
async fn serve_client(proxy: Rc<Proxy>, stream: TcpStream, origin: Origin, _open: Counted) {
    let has_called = Cell::new(false);
    let (calls_max, stopping) = (
        proxy.options.limits.calls_per_connection_max,
        proxy.shutdown.clone().begun(),
    );
    let mut served = pin!(serve_connection(stream, calls_max, stopping, |request| {
        has_called.set(true);
        serve_call(Rc::clone(&proxy), origin.clone(), request)
    }));
    let ended = race(served.as_mut(), runtime::sleep(FIRST_CALL_TIMEOUT)).await;
    if matches!(ended, Either::Second(())) && has_called.get() {
        served.await;
    }
}

async fn serve_call(proxy: Rc<Proxy>, origin: Origin, request: Request<Incoming>) -> Reply {
    let shutdown = proxy.shutdown.clone();
    let _in_flight = shutdown.track();
    proxy.calls.set(proxy.calls.get() + 1);
    let interrupted: fn() -> Reply = match request.uri().path().rsplit('/').next() {
        Some("ReceiveMessage") => || {
            let status = Status::from(Refusal::new(Code::MessageNotFound, "no new message"));
            Reply::of([framed(&ReceiveMessageResponse::from(status))])
        },
        Some("PullMessage") => || Reply::failure(&GrpcError::stopping()),
        _ => return dispatch(proxy, origin, request).await.until(|| shutdown.begun()),
    };
    if shutdown.has_begun() {
        return interrupted();
    }
    match race(dispatch(proxy, origin, request), shutdown.begun()).await {
        Either::First(reply) => reply,
        Either::Second(()) => interrupted(),
    }
}
