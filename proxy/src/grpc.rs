//! gRPC over HTTP/2, as much of it as one service needs: calls with one message each way, and answers of several messages.
//!
//! The connections belong to one core and their handlers need not be `Send`, which tonic asks for; so the messages are framed here, on
//! hyper's HTTP/2.

use crate::request_limits::{self, Reservation};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use runtime::sync::mpsc;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};

/// Bytes before each message: a flag for compression, and the length.
const PREFIX: usize = 5;

/// gRPC's own statuses: what goes wrong with a call as such. What a call comes to is in its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrpcStatus {
    Ok = 0,
    InvalidArgument = 3,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
}

/// Why a call cannot be served at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    pub(crate) status: GrpcStatus,
    pub(crate) text: String,
}

impl Broken {
    pub(crate) fn new(status: GrpcStatus, text: impl Into<String>) -> Broken {
        let text = text.into();
        Broken { status, text }
    }
}

/// The messages of a request, one after the other.
#[derive(Debug)]
pub(crate) struct Messages {
    body: Incoming,
    read: BytesMut,
    size_max: usize,
    /// Covers the message that is being read or was returned last.
    memory: Reservation,
}

impl Messages {
    /// Those of a body. A message larger than `size_max` is refused before it is read.
    pub(crate) fn new(body: Incoming, size_max: usize, memory: Reservation) -> Messages {
        Messages {
            body,
            read: BytesMut::new(),
            size_max,
            memory,
        }
    }

    /// The next one; `None` when the client has sent all.
    ///
    /// # Errors
    /// A message that is too large, compressed or broken, or a connection that has ended.
    pub(crate) async fn next<M: prost::Message + Default>(&mut self) -> Result<Option<M>, Broken> {
        loop {
            if let Some(message) = self.take()? {
                let (decoded, memory) = request_limits::decode(message)?;
                self.memory.resize(memory)?;
                return Ok(Some(decoded));
            }
            let frame = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await;
            match frame {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.read.extend_from_slice(&data);
                    }
                }
                Some(Err(error)) => return Err(Broken::new(GrpcStatus::Internal, error.to_string())),
                None if self.read.is_empty() => return Ok(None),
                None => return Err(Broken::new(GrpcStatus::Internal, "the request ends within a message")),
            }
        }
    }

    fn take(&mut self) -> Result<Option<Bytes>, Broken> {
        let Some((&[compressed, a, b, c, d], rest)) = self.read.split_first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        if compressed != 0 {
            let text = "compressed requests are not served; fix: send with grpc-encoding identity";
            return Err(Broken::new(GrpcStatus::Unimplemented, text));
        }
        let size = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
        if size > self.size_max {
            let text = format!("a request of {size} bytes; {} are the most", self.size_max);
            return Err(Broken::new(GrpcStatus::ResourceExhausted, text));
        }
        if rest.len() < size {
            self.memory.resize(size)?;
            self.read.reserve(PREFIX + size - self.read.len());
            return Ok(None);
        }
        self.read.advance(PREFIX);
        Ok(Some(self.read.split_to(size).freeze()))
    }
}

/// A message as it goes over the wire.
pub(crate) fn framed(message: &impl prost::Message) -> Bytes {
    let size = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX + size);
    out.put_u8(0);
    out.put_u32(u32::try_from(size).unwrap_or(u32::MAX));
    // The buffer grows, so there is room for all of it.
    let _written = message.encode(&mut out);
    out.freeze()
}

/// The messages of an answer, then gRPC's status.
#[derive(Debug)]
pub(crate) struct Reply {
    ready: VecDeque<Bytes>,
    /// Messages that come later.
    later: Option<mpsc::Receiver<Bytes>>,
    trailers: Option<HeaderMap>,
}

impl Reply {
    /// An answer that is there.
    pub(crate) fn of(messages: impl IntoIterator<Item = Bytes>) -> Reply {
        Reply {
            ready: messages.into_iter().collect(),
            later: None,
            trailers: Some(trailers(GrpcStatus::Ok, "")),
        }
    }

    /// An answer whose messages come by and by, until the sender is dropped.
    pub(crate) fn later(messages: mpsc::Receiver<Bytes>) -> Reply {
        Reply {
            later: Some(messages),
            ..Reply::of([])
        }
    }

    /// No answer.
    pub(crate) fn broken(broken: &Broken) -> Reply {
        Reply {
            trailers: Some(trailers(broken.status, &broken.text)),
            ..Reply::of([])
        }
    }

    /// With the headers of a gRPC answer.
    pub(crate) fn into_response(self) -> Response<Reply> {
        let mut response = Response::new(self);
        let grpc = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
        response
    }
}

fn trailers(status: GrpcStatus, text: &str) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(status as i32));
    if !text.is_empty() {
        trailers.insert("grpc-message", percent_encoded(text));
    }
    trailers
}

/// gRPC's form of a text in a header.
fn percent_encoded(text: &str) -> HeaderValue {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    HeaderValue::from_str(&out).unwrap_or_else(|_| HeaderValue::from_static("unreadable"))
}

impl Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(message) = self.ready.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if let Some(later) = &mut self.later {
            match later.poll_recv(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Poll::Ready(None) => self.later = None,
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.ready.is_empty() && self.later.is_none() && self.trailers.is_none()
    }
}

/// hyper's tasks are tasks of this core.
#[derive(Clone, Copy, Debug)]
struct Tasks;

impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future + 'static,
    F::Output: 'static,
{
    fn execute(&self, task: F) {
        let _runs_on = runtime::spawn(task);
    }
}

/// Serves the calls of a connection until it ends. `answer` is given each request.
pub(crate) async fn serve_connection<A, F>(stream: runtime::TcpStream, answer: A)
where
    A: Fn(Request<Incoming>) -> F,
    F: Future<Output = Reply> + 'static,
{
    let peer = stream.peer_address();
    let stream = match remoting::HttpStream::begin(stream).await {
        Ok(stream) => stream,
        Err(error) => return tracing::debug!(?peer, %error, "a gRPC connection has ended before its first call"),
    };
    let service = hyper::service::service_fn(|request| {
        let answered = answer(request);
        async move { Ok::<_, Infallible>(answered.await.into_response()) }
    });
    let served = hyper::server::conn::http2::Builder::new(Tasks)
        .max_header_list_size(HEADERS_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(stream, service)
        .await;
    if let Err(error) = served {
        tracing::debug!(?peer, %error, "a gRPC connection has broken");
    }
}

const HEADERS_MAX: u32 = 16 << 10;
/// Calls that one connection may have under way.
const STREAMS_MAX: u32 = 1024;
/// Bytes that a client may send before they are read: for one call, and for all of a connection.
const WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Largest request beside the bodies of its messages.
pub(crate) const OVERHEAD_MAX: usize = 1 << 20;
