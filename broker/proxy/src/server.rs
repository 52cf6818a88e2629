//! The proxy's ports: accepts connections, spreads those for gRPC over the threads, and drains them at shutdown.
//!
//! A shutdown closes the ports and sends GOAWAY, so that clients make new calls elsewhere. Calls in flight finish.
//! Telemetry streams and long polls would outlast any grace period, so they end at once.

use crate::calls::{Origin, dispatch};
use crate::error::Error;
use crate::http2::{Closing, serve_connection};
use crate::options::Options;
use crate::remoting_port::{self, RemotingPort};
use crate::service::Proxy;
use crate::shutdown::{Counted, Counter};
use crate::unread::Unread;
use remoting::{Connections, Limits};
use runtime::sync::{join_all, race};
use runtime::{Detached, TcpListener};
use std::cell::{Cell, RefCell};
use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum time from accepting a connection to its first call.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long a shutdown waits for idle clients to acknowledge GOAWAY.
const CLOSE_GRACE: Duration = Duration::from_secs(1);
/// A shutdown abandons the held pops only after none has returned a message for this long.
const POPS_QUIET: Duration = Duration::from_millis(200);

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
    let threads = &proxy.shared.threads;
    let grpc_connections: Vec<Counter> = (0..threads.count()).map(|_thread| Counter::default()).collect();
    let remoting_connections = Connections::new(Limits::default());
    let remoting = proxy.main().ports.remoting.take().map(|listener| {
        let clients = RemotingPort::new(proxy, proxy.options.remoting_name.clone());
        runtime::spawn(remoting::serve(
            listener,
            remoting_connections.clone(),
            Rc::new(clients),
        ))
    });
    if let Some(listener) = proxy.main().ports.grpc.take() {
        race(stopped, accept(proxy, listener, &grpc_connections)).await;
    }
    remoting.into_iter().for_each(|task| task.abort());
    proxy.shutdown.begin();
    threads.run_on_all(|proxy| proxy.shutdown.begin());
    let (work, limit) = (proxy.shutdown.work(), proxy.options.limits.shutdown_time);
    tracing::info!(calls = work.count(), "stopping the proxy");
    let drained = async {
        remoting_port::drain(&remoting_connections).await;
        loop {
            work.idle().await;
            // Until a client has acknowledged GOAWAY, it may start more calls.
            let _unresponsive =
                runtime::timeout(CLOSE_GRACE, join_all(grpc_connections.iter().map(Counter::idle))).await;
            if are_pops_settled(proxy).await && work.count() == 0 {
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

/// Whether the held pops have ended or stay quiet. They cannot be cancelled, and each released message wakes the next.
async fn are_pops_settled(proxy: &Proxy) -> bool {
    let undelivered = || proxy.shared.undelivered.load(Ordering::Acquire);
    let (before, is_releasing) = (undelivered(), proxy.shutdown.work().count() > 0);
    let have_ended = runtime::timeout(POPS_QUIET, proxy.shared.pops.idle()).await.is_ok();
    have_ended || (!is_releasing && undelivered() == before)
}

/// Passes each connection to the thread that has the fewest. Threads with equal numbers take turns.
async fn accept(proxy: &Proxy, listener: TcpListener, by_thread: &[Counter]) {
    let mut next = 0;
    loop {
        match listener
            .accept()
            .await
            .and_then(|(stream, peer)| Ok((stream.detach()?, peer)))
        {
            Ok((stream, peer)) => {
                let in_turn = (next..by_thread.len()).chain(0..next);
                let thread = in_turn
                    .min_by_key(|thread| by_thread[*thread].count())
                    .expect("a proxy has a thread");
                let open = by_thread[thread].add();
                next = thread + 1;
                proxy.shared.threads.run_on(thread, move |proxy| {
                    runtime::spawn(serve_client(Rc::clone(proxy), stream, peer, open));
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a gRPC connection; will retry");
                runtime::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Serves a connection until it closes. Drops it if it stalls, or if no call arrives within [`FIRST_CALL_TIMEOUT`].
async fn serve_client(proxy: Rc<Proxy>, stream: Detached, peer: SocketAddr, _open: Counted) {
    let stream = match stream.attach() {
        Ok(stream) => stream,
        Err(error) => return tracing::warn!(%peer, %error, "rejected an incoming connection"),
    };
    let budget = proxy.shared.request_memory.for_connection();
    let origin = Rc::new(Origin {
        peer,
        budget,
        unread: Unread::new(Arc::clone(&proxy.shared.unread_bytes), proxy.options.limits.buffers_max),
        pops: Counter::default(),
        last_download: Cell::default(),
    });
    let has_called = Cell::new(false);
    let (limits, downloading) = (&proxy.options.limits, Cell::new(None));
    let stopping = async {
        proxy.shutdown.clone().begun().await;
        // A large response may still be in a buffer.
        let may_download = origin
            .last_download
            .get()
            .is_some_and(|began| began.elapsed() < limits.shutdown_time);
        downloading.set(may_download.then(|| proxy.shutdown.track()));
        if may_download {
            Closing::AfterReceipt
        } else {
            Closing::AfterWriting
        }
    };
    let calls_max = limits.calls_per_connection_max;
    let served = pin!(serve_connection(stream, calls_max, stopping, |headers, stream| {
        has_called.set(true);
        dispatch(&proxy, &origin, headers, stream);
    }));
    let abandoned = pin!(async {
        let stalled = async {
            origin.unread.stalled().await;
            tracing::warn!(%peer, "closing a gRPC connection that does not read its responses");
        };
        let silent = async {
            runtime::sleep(FIRST_CALL_TIMEOUT).await;
            if has_called.get() {
                pending::<()>().await;
            }
        };
        race(stalled, silent).await;
    });
    race(served, abandoned).await;
}
