//! Accepts the calls of one HTTP/2 connection.

use super::Responder;
use super::transport::Transport;
use h2::RecvStream;
use http::Request;
use remoting::HttpStream;
use runtime::sync::{Either, race};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Poll, ready};

const HEADERS_MAX: u32 = 16 << 10;
/// HTTP/2 flow control windows in bytes, per call and per connection.
const WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Serves a connection until it closes, passing each call to `on_call`. Sends GOAWAY once `stopping` is ready.
pub(crate) async fn serve_connection(
    stream: runtime::TcpStream,
    calls_max: u32,
    stopping: impl Future<Output = ()>,
    on_call: impl Fn(Request<RecvStream>, Responder),
) {
    let peer = stream.peer_address();
    let mut stopping = pin!(stopping);
    let transport = match race(HttpStream::begin(stream), stopping.as_mut()).await {
        Either::First(Ok(stream)) => Transport::new(stream),
        Either::First(Err(error)) => {
            return tracing::debug!(?peer, %error, "gRPC connection closed before its first call");
        }
        Either::Second(()) => return,
    };
    let accepting = pin!(accept_calls(transport.clone(), calls_max, stopping, on_call));
    match race(accepting, transport.keep_writing()).await {
        Either::First(Ok(())) => {}
        Either::First(Err(error)) => tracing::debug!(?peer, %error, "gRPC connection failed"),
        Either::Second(error) => tracing::debug!(?peer, %error, "gRPC connection failed"),
    }
}

async fn accept_calls(
    transport: Transport,
    calls_max: u32,
    stopping: Pin<&mut impl Future<Output = ()>>,
    on_call: impl Fn(Request<RecvStream>, Responder),
) -> Result<(), h2::Error> {
    let mut connection = h2::server::Builder::new()
        .max_header_list_size(HEADERS_MAX)
        .max_concurrent_streams(calls_max)
        .initial_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(transport)
        .await?;
    let mut stopping = Some(stopping);
    poll_fn(|cx| {
        if stopping
            .take_if(|stopping| stopping.as_mut().poll(cx).is_ready())
            .is_some()
        {
            connection.graceful_shutdown();
        }
        loop {
            match ready!(connection.poll_accept(cx)) {
                Some(Ok((request, response))) => on_call(request, Responder(response)),
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => return Poll::Ready(Ok(())),
            }
        }
    })
    .await
}
