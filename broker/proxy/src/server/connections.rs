//! The proxy's ports: accepts connections, spreads those for gRPC over the threads, and drains them at shutdown.
//! The remoting port passes on the connections that turn out to be gRPC.
//!
//! A shutdown closes the ports and sends GOAWAY, so that clients make new calls elsewhere. Calls in flight finish.
//! Telemetry streams and long polls would outlast any grace period, so they end at once.

use crate::calls::dispatch::{Origin, dispatch};
use crate::remoting_port::{self, RemotingPort};
use crate::service::Proxy;
use crate::shutdown::Counter;
use crate::threads::Threads;
use crate::transport::http2::{Closing, Stream, serve_connection};
use crate::transport::long_polls::LongPolls;
use crate::transport::request_memory::Accounts;
use crate::transport::unread::Unread;
use remoting::{CloseReason, Connections, GrpcService, Limits, Opening, OtherProtocol};
use runtime::sync::{Either, join_all, race};
use runtime::{Detached, Instant, TcpListener, TcpStream};
use std::cell::{Cell, OnceCell};
use std::future::{Future, pending};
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

/// Serves both ports until `stopped` is ready, then drains their connections.
pub(crate) async fn serve(proxy: &Rc<Proxy>, stopped: impl Future<Output = ()>) {
    let monitor = runtime::spawn(Rc::clone(proxy.brokers.cluster()).monitor());
    let threads = &proxy.shared.threads;
    let grpc_connections = Rc::new(GrpcConnections::new(threads));
    let remoting_connections = Connections::new(Limits {
        balancers: proxy.options.balancers.clone(),
        memory: Arc::clone(&proxy.shared.memory.clients),
        ..Limits::default()
    });
    let remoting = proxy.main().ports.remoting.take().map(|listener| {
        let connections = Rc::clone(&grpc_connections);
        let grpc: Box<GrpcService> =
            Box::new(move |stream, opening| connections.add(stream, opening.client, Some(opening)));
        let clients = RemotingPort::new(proxy, proxy.options.grpc_on_remoting_port.then_some(grpc));
        runtime::spawn(remoting::serve(
            listener,
            remoting_connections.clone(),
            Rc::new(clients),
        ))
    });
    if let Some(listener) = proxy.main().ports.grpc.take() {
        race(stopped, accept(listener, &grpc_connections)).await;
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
            let _unresponsive = runtime::timeout(CLOSE_GRACE, grpc_connections.closed()).await;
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

/// The gRPC connections of both ports.
struct GrpcConnections {
    threads: Threads<Proxy>,
    by_thread: Vec<Counter>,
    next: Cell<usize>,
}

impl GrpcConnections {
    fn new(threads: &Threads<Proxy>) -> GrpcConnections {
        GrpcConnections {
            threads: threads.clone(),
            by_thread: (0..threads.count()).map(|_thread| Counter::default()).collect(),
            next: Cell::new(0),
        }
    }

    /// Passes a connection to the thread that has the fewest. Threads with equal numbers take turns. `opening` is
    /// `None` if nothing has been read yet.
    fn add(&self, stream: TcpStream, peer: SocketAddr, opening: Option<Opening>) {
        let in_turn = (self.next.get()..self.by_thread.len()).chain(0..self.next.get());
        let thread = in_turn
            .min_by_key(|thread| self.by_thread[*thread].count())
            .expect("a proxy has a thread");
        self.next.set(thread + 1);
        let (open, stream) = (self.by_thread[thread].add(), stream.detach());
        self.threads.run_on(thread, move |proxy| {
            let proxy = Rc::clone(proxy);
            runtime::spawn(async move {
                match stream.and_then(Detached::attach) {
                    Ok(stream) => serve_client(proxy, stream, peer, opening).await,
                    Err(error) => remoting::log_rejected(peer, &error),
                }
                drop(open);
            });
        });
    }

    async fn closed(&self) {
        join_all(self.by_thread.iter().map(Counter::idle)).await;
    }
}

async fn accept(listener: TcpListener, connections: &GrpcConnections) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => connections.add(stream, peer, None),
            Err(error) => {
                tracing::warn!(%error, "failed to accept a gRPC connection; will retry");
                runtime::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Serves a connection until it closes. Drops it if it stalls, or if no call arrives within [`FIRST_CALL_TIMEOUT`].
async fn serve_client(proxy: Rc<Proxy>, stream: TcpStream, peer: SocketAddr, opening: Option<Opening>) {
    let deadline = Instant::now() + FIRST_CALL_TIMEOUT;
    let opening = match opening {
        Some(opening) => opening,
        None => {
            let abandoned = race(runtime::sleep_until(deadline), proxy.shutdown.clone().begun());
            match race(open(&proxy, &stream, peer), abandoned).await {
                Either::First(Some(opening)) => opening,
                Either::First(None) | Either::Second(_) => return,
            }
        }
    };
    serve_calls(proxy, stream, opening, deadline).await;
}

/// Reads a connection to the gRPC port until it turns out to use HTTP/2. Otherwise logs the reason.
async fn open(proxy: &Proxy, stream: &TcpStream, peer: SocketAddr) -> Option<Opening> {
    let opened = proxy.options.balancers.open(stream, peer).await;
    let mut opening = opened.map_err(|reason| reason.log(peer, stream.local_port())).ok()?;
    let reason = match opening.await_protocol(stream).await.map(|()| opening.other_protocol()) {
        Ok(Some(OtherProtocol::Grpc)) => return Some(opening),
        Ok(Some(other @ (OtherProtocol::Tls | OtherProtocol::ProxyPreamble))) => CloseReason::OtherProtocol(other),
        Ok(_other) => {
            let cause = "the peer does not use HTTP/2, but this port serves gRPC: connect remoting clients to \
                         remotingListenPort, and health checks to the HTTP port";
            remoting::log_closed(opening.client, stream.local_port(), &cause);
            return None;
        }
        Err(reason) => reason,
    };
    reason.log(opening.client, stream.local_port());
    None
}

async fn serve_calls(proxy: Rc<Proxy>, stream: TcpStream, opening: Opening, first_call_deadline: Instant) {
    let peer = opening.client;
    let memory = &proxy.shared.memory;
    stream.limit_unsent(memory.clients.unsent_max());
    let origin = Rc::new(Origin {
        peer,
        accounts: Accounts::new(memory),
        unread: Unread::new(&memory.clients.responses),
        long_polls: LongPolls::new(&memory.receives, &proxy.options.limits, peer),
        last_download: Cell::default(),
        alive: Arc::default(),
    });
    let first_call = OnceCell::new();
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
    let calls_max = origin.long_polls.initial_streams();
    let served = pin!(serve_connection(
        stream,
        opening.received,
        calls_max,
        stopping,
        |headers, stream| {
            first_call.get_or_init(|| stream.clone());
            dispatch(&proxy, &origin, headers, stream);
        }
    ));
    let abandoned = pin!(async {
        let stalled = async {
            let progress = || first_call.get().map_or((0, false), Stream::connection_progress);
            origin.unread.stalled(progress).await;
            tracing::warn!(%peer, "closing a gRPC connection that does not read its responses");
        };
        let silent = async {
            runtime::sleep_until(first_call_deadline).await;
            if first_call.get().is_some() {
                pending::<()>().await;
            }
        };
        race(stalled, silent).await;
    });
    race(served, abandoned).await;
}
