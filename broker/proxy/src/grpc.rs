//! A minimal gRPC server over HTTP/2, with unary and streaming calls.
//!
//! Each connection belongs to one core and its handlers are not `Send`, which tonic requires. This module therefore
//! frames messages itself, on top of hyper's HTTP/2.

use crate::request_limits::{self, Reservation};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body, Frame};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use runtime::sync::{Either, mpsc, oneshot, race};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io::Read as _;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

/// Size of the prefix of each message: a compression flag and the length.
pub const PREFIX: usize = 5;
const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];
/// Number of bytes to decompress between limit checks.
const INFLATE_STEP: u64 = 64 << 10;

/// Transport-level gRPC status. The application-level result is in the response message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrpcStatus {
    Ok = 0,
    InvalidArgument = 3,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
}

/// A transport-level failure of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrpcError {
    pub(crate) status: GrpcStatus,
    pub(crate) text: String,
}

impl GrpcError {
    pub(crate) fn new(status: GrpcStatus, text: impl Into<String>) -> GrpcError {
        let text = text.into();
        GrpcError { status, text }
    }

    pub(crate) fn stopping() -> GrpcError {
        GrpcError::new(GrpcStatus::Unavailable, "the proxy is stopping")
    }
}

/// Reads the messages of a request body in order.
#[derive(Debug)]
pub(crate) struct Messages {
    body: Incoming,
    read: BytesMut,
    size_max: usize,
    /// The known size of a message that was rejected for exceeding `size_max`. The full size may be larger.
    oversized: Option<usize>,
    /// Memory reservation for the message currently being read or most recently returned.
    memory: Reservation,
}

impl Messages {
    /// A message larger than `size_max` is rejected before it is read.
    pub(crate) fn new(body: Incoming, size_max: usize, memory: Reservation) -> Messages {
        Messages {
            body,
            read: BytesMut::new(),
            size_max,
            oversized: None,
            memory,
        }
    }

    /// Returns the next message, or `None` at the end of the stream.
    ///
    /// # Errors
    /// The message is too large or malformed, or the connection failed.
    pub(crate) async fn next<M: prost::Message + Default>(&mut self) -> Result<Option<M>, GrpcError> {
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
                Some(Err(error)) => return Err(GrpcError::new(GrpcStatus::Internal, error.to_string())),
                None if self.read.is_empty() => return Ok(None),
                None => return Err(GrpcError::new(GrpcStatus::Internal, "the request is truncated")),
            }
        }
    }

    /// Call after [`Messages::next`] fails. Returns true if the message was rejected as too large but does not exceed
    /// the given `size_max`. In that case, drains the rest of the request, because some clients report a broken stream
    /// if the response interrupts their upload.
    pub(crate) async fn skip_oversized(&mut self, size_max: usize) -> bool {
        if self.oversized.is_none_or(|size| size > size_max) {
            return false;
        }
        let mut skipped = 0;
        while skipped <= size_max
            && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await
        {
            skipped += frame.data_ref().map_or(0, Bytes::len);
        }
        true
    }

    fn take(&mut self) -> Result<Option<Bytes>, GrpcError> {
        let Some((&[compressed, a, b, c, d], rest)) = self.read.split_first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let (size, available) = (
            usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX),
            rest.len(),
        );
        self.check_size(size)?;
        if available < size {
            self.memory.resize(size)?;
            self.read.reserve(PREFIX + size - self.read.len());
            return Ok(None);
        }
        self.read.advance(PREFIX);
        let message = self.read.split_to(size).freeze();
        if compressed == 0 {
            Ok(Some(message))
        } else {
            self.inflate(&message).map(Some)
        }
    }

    fn check_size(&mut self, size: usize) -> Result<(), GrpcError> {
        if size <= self.size_max {
            return Ok(());
        }
        self.oversized = Some(size);
        let text = format!(
            "the request size of {size} bytes exceeds the limit of {}",
            self.size_max
        );
        Err(GrpcError::new(GrpcStatus::ResourceExhausted, text))
    }

    /// Decompresses a message under the same limits as an uncompressed one.
    fn inflate(&mut self, compressed: &[u8]) -> Result<Bytes, GrpcError> {
        if !compressed.starts_with(&GZIP_MAGIC) {
            let text = "the compression of the request is not supported; fix: send with grpc-encoding gzip or identity";
            return Err(GrpcError::new(GrpcStatus::Unimplemented, text));
        }
        let (mut decoder, mut message) = (MultiGzDecoder::new(compressed), Vec::new());
        loop {
            let read = decoder.by_ref().take(INFLATE_STEP).read_to_end(&mut message);
            let invalid = |error| {
                GrpcError::new(
                    GrpcStatus::Internal,
                    format!("the gzip data of the request is invalid: {error}"),
                )
            };
            if read.map_err(invalid)? == 0 {
                return Ok(message.into());
            }
            self.check_size(message.len())?;
            self.memory.resize(compressed.len() + message.len())?;
        }
    }
}

/// Encodes a message with its gRPC prefix.
#[must_use]
pub fn framed(message: &impl prost::Message) -> Bytes {
    let size = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX + size);
    out.put_u8(0);
    out.put_u32(u32::try_from(size).unwrap_or(u32::MAX));
    // The buffer grows as needed, so encoding cannot fail.
    let _written = message.encode(&mut out);
    out.freeze()
}

/// A response body: the messages, followed by the gRPC status in the trailers.
pub(crate) struct Reply {
    ready: VecDeque<Bytes>,
    /// Receives the remaining messages of a streaming response.
    streaming: Option<mpsc::Receiver<Bytes>>,
    /// Receives the error if a streaming response ends abnormally.
    failure: Option<oneshot::Receiver<GrpcError>>,
    /// Ends a streaming response when the proxy stops.
    stopping: Option<Pin<Box<dyn Future<Output = ()>>>>,
    trailers: Option<HeaderMap>,
}

impl Reply {
    /// Creates a complete response.
    pub(crate) fn of(messages: impl IntoIterator<Item = Bytes>) -> Reply {
        Reply {
            ready: messages.into_iter().collect(),
            streaming: None,
            failure: None,
            stopping: None,
            trailers: Some(trailers(GrpcStatus::Ok, "")),
        }
    }

    /// Creates a streaming response, which ends when the sender is dropped.
    pub(crate) fn streaming(messages: mpsc::Receiver<Bytes>) -> Reply {
        Reply {
            streaming: Some(messages),
            ..Reply::of([])
        }
    }

    /// Ends a streaming response with the error status from `failure`, if one has been sent by the time the stream
    /// ends.
    pub(crate) fn or_failure(self, failure: oneshot::Receiver<GrpcError>) -> Reply {
        Reply {
            failure: Some(failure),
            ..self
        }
    }

    /// Ends a streaming response with `UNAVAILABLE` once `stopping` completes. That status makes clients reconnect.
    pub(crate) fn until<F: Future<Output = ()> + 'static>(mut self, stopping: impl FnOnce() -> F) -> Reply {
        if self.streaming.is_some() {
            self.stopping = Some(Box::pin(stopping()));
        }
        self
    }

    /// Creates a response with an error status and no message.
    pub(crate) fn failure(failure: &GrpcError) -> Reply {
        Reply {
            trailers: Some(trailers(failure.status, &failure.text)),
            ..Reply::of([])
        }
    }

    /// Adds the gRPC response headers.
    pub(crate) fn into_response(self) -> Response<Reply> {
        let mut response = Response::new(self);
        let grpc = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
        let encodings = HeaderValue::from_static("gzip");
        response.headers_mut().insert("grpc-accept-encoding", encodings);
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

/// Percent-encodes text for the `grpc-message` trailer.
fn percent_encoded(text: &str) -> HeaderValue {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    HeaderValue::try_from(utf8_percent_encode(text, ESCAPED).to_string()).expect("the encoded text is printable ASCII")
}

impl Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(message) = self.ready.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if let Some(streaming) = &mut self.streaming {
            let failure = match streaming.poll_recv(cx) {
                Poll::Ready(Some(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Poll::Ready(None) => self.failure.take().and_then(|mut failure| failure.try_recv().ok()),
                Poll::Pending => match self.stopping.as_mut().map(|stopping| stopping.as_mut().poll(cx)) {
                    Some(Poll::Ready(())) => Some(GrpcError::stopping()),
                    _ => return Poll::Pending,
                },
            };
            self.streaming = None;
            if let Some(failure) = failure {
                self.trailers = Some(trailers(failure.status, &failure.text));
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.ready.is_empty() && self.streaming.is_none() && self.trailers.is_none()
    }
}

/// Serves a connection until it closes, passing each request to `handler`. Sends GOAWAY once `stopping` is ready.
pub(crate) async fn serve_connection<A, F>(
    stream: runtime::TcpStream,
    calls_max: u32,
    stopping: impl Future<Output = ()>,
    handler: A,
) where
    A: Fn(Request<Incoming>) -> F,
    F: Future<Output = Reply> + 'static,
{
    let peer = stream.peer_address();
    let mut stopping = pin!(stopping);
    let stream = match race(remoting::HttpStream::begin(stream), stopping.as_mut()).await {
        Either::First(Ok(stream)) => stream,
        Either::First(Err(error)) => {
            return tracing::debug!(?peer, %error, "gRPC connection closed before its first call");
        }
        Either::Second(()) => return,
    };
    let service = hyper::service::service_fn(|request| {
        let pending = handler(request);
        async move { Ok::<_, Infallible>(pending.await.into_response()) }
    });
    let connection = hyper::server::conn::http2::Builder::new(remoting::HttpTasks)
        .max_header_list_size(HEADERS_MAX)
        .max_concurrent_streams(calls_max)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(stream, service);
    let mut connection = pin!(connection);
    let served = match race(stopping, connection.as_mut()).await {
        Either::First(()) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
        Either::Second(served) => served,
    };
    if let Err(error) = served {
        tracing::debug!(?peer, %error, "gRPC connection failed");
    }
}

const HEADERS_MAX: u32 = 16 << 10;
/// HTTP/2 flow control windows in bytes, per call and per connection.
const WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Maximum size of a request, excluding message bodies.
pub(crate) const OVERHEAD_MAX: usize = 1 << 20;
