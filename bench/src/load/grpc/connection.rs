//! gRPC calls on one HTTP/2 connection: headers, message framing and statuses.

use super::wire::{self, Status, StatusResponse};
use bytes::{Buf as _, BufMut as _, Bytes};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper::http::{self, HeaderMap, HeaderValue, Request, Response};
use prost::Message;
use remoting::{HttpStream, HttpTasks};
use runtime::TcpStream;
use runtime::rng::random_u64;
use runtime::sync::oneshot;
use runtime::tls::Outgoing;
use std::convert::Infallible;
use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Each message follows a compression flag and its length.
const PREFIX_SIZE: usize = 5;
/// The deadline of a call. It is long, so that a stall appears as latency and not as errors.
const DEADLINE: &str = "60S";

/// The reason why a call failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http2(#[from] hyper::Error),
    /// The proxy has not processed the call, so a retry cannot duplicate it.
    #[error("the proxy closed the connection before it accepted the call")]
    Unprocessed,
    #[error("failed to build the request: {0}")]
    InvalidRequest(#[from] http::Error),
    #[error("gRPC status {status} {message}")]
    GrpcStatus { status: String, message: String },
    #[error("failed to decode the response: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("the response is incomplete")]
    Incomplete,
    #[error("{code} {message}")]
    Refused { code: i32, message: String },
}

/// A connection to a proxy, with its own client ID.
#[derive(Debug)]
pub(super) struct Connection {
    sender: SendRequest<RequestBody>,
    /// The URI of a call, without the method's name.
    service: String,
    headers: HeaderMap,
    /// Both directions of the open stream. After a GOAWAY, the socket closes only when they are dropped.
    stream: Option<(oneshot::Sender<()>, Incoming)>,
}

impl Connection {
    pub(super) async fn open(proxy: &str) -> Result<Connection, CallError> {
        let address = remoting::address::resolve(proxy).await?;
        let (mut outgoing, mut scheme) = (Outgoing::for_cluster(address.ip()), "http");
        if let Outgoing::Secure(config, _name) = &mut outgoing {
            Arc::make_mut(config).alpn_protocols = vec![b"h2".to_vec()];
            scheme = "https";
        }
        let stream = TcpStream::connect_with(address, outgoing).await?;
        let (sender, driver) = http2::handshake(HttpTasks, HttpStream::new(stream)).await?;
        // The calls report a failure of the connection.
        drop(runtime::spawn(driver));
        Ok(Connection {
            sender,
            service: format!("{scheme}://{proxy}/apache.rocketmq.v2.MessagingService/"),
            headers: client_headers()?,
            stream: None,
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Makes a call, and returns all its responses for [`take_message`].
    pub(super) async fn call(&self, method: &str, request: &impl Message) -> Result<Bytes, CallError> {
        let (head, body) = self.start(method, RequestBody::of(request)).await?.into_parts();
        let body = body.collect().await?;
        // A response without a body has its status in the headers.
        check_grpc_status(body.trailers().unwrap_or(&head.headers))?;
        Ok(body.to_bytes())
    }

    /// Opens a bidirectional stream and checks its first response. The stream is open until `self` is dropped.
    pub(super) async fn open_stream(&mut self, method: &str, request: &impl Message) -> Result<(), CallError> {
        let (open, dropped) = oneshot::channel();
        let request = RequestBody {
            open_until: Some(dropped),
            ..RequestBody::of(request)
        };
        let (head, mut body) = self.start(method, request).await?.into_parts();
        let (mut read, mut trailers) = (Vec::new(), head.headers);
        while let Some(frame) = body.frame().await {
            match frame?.into_data() {
                Ok(data) => read.put(data),
                Err(frame) => trailers = frame.into_trailers().unwrap_or(trailers),
            }
            match take_message::<StatusResponse>(&mut Bytes::copy_from_slice(&read)) {
                Err(CallError::Incomplete) => {}
                response => {
                    self.stream = Some((open, body));
                    return check_status(response?.status);
                }
            }
        }
        check_grpc_status(&trailers).and(Err(CallError::Incomplete))
    }

    async fn start(&self, method: &str, body: RequestBody) -> Result<Response<Incoming>, CallError> {
        let mut headers = self.headers.clone();
        // As with the official clients, this header is new in each call, so the server has to decompress it.
        let id = HeaderValue::try_from(format!("{:016x}{:016x}", random_u64(), random_u64()));
        headers.insert("x-mq-request-id", id.expect("digits are valid in a header"));
        if body.open_until.is_none() {
            headers.insert("grpc-timeout", HeaderValue::from_static(DEADLINE));
        }
        let mut request = Request::post([self.service.as_str(), method].concat()).body(body)?;
        *request.headers_mut() = headers;
        match self.sender.clone().send_request(request).await {
            Err(error) if is_unprocessed(&error) => Err(CallError::Unprocessed),
            response => Ok(response?),
        }
    }
}

/// Whether a request was never sent, or came after the last stream that the server's GOAWAY accepts.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    error.is_canceled() || cause.is_some_and(|cause| cause.is_go_away() && cause.is_remote())
}

/// Returns the headers of a new client, signed if the environment has credentials.
fn client_headers() -> Result<HeaderMap, http::Error> {
    let date_time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let mut request = Request::builder()
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("x-mq-client-id", format!("mqbench@{:016x}", random_u64()))
        .header("x-mq-language", "RUST")
        .header("x-mq-protocol", "v2")
        .header("x-mq-client-version", env!("CARGO_PKG_VERSION"))
        .header("x-mq-date-time", &date_time);
    if let Some(credentials) = client::environment::credentials() {
        request = request.header("authorization", credentials.call_authorization(&date_time));
    }
    Ok(request.body(())?.into_parts().0.headers)
}

/// Removes and decodes the first message. It is not compressed, because the request offers no compression.
pub(super) fn take_message<R: Message + Default>(bytes: &mut Bytes) -> Result<R, CallError> {
    let (&[_flag, size @ ..], rest) = bytes.split_first_chunk::<PREFIX_SIZE>().ok_or(CallError::Incomplete)?;
    let size = u32::from_be_bytes(size) as usize;
    if rest.len() < size {
        return Err(CallError::Incomplete);
    }
    bytes.advance(PREFIX_SIZE);
    Ok(R::decode(bytes.split_to(size))?)
}

/// Checks the status in a response message.
pub(super) fn check_status(status: Option<Status>) -> Result<(), CallError> {
    match status.ok_or(CallError::Incomplete)? {
        Status { code: wire::OK, .. } => Ok(()),
        Status { code, message } => Err(CallError::Refused { code, message }),
    }
}

fn check_grpc_status(trailers: &HeaderMap) -> Result<(), CallError> {
    let text = |name: &str| trailers.get(name)?.to_str().ok();
    match text("grpc-status").ok_or(CallError::Incomplete)? {
        "0" => Ok(()),
        status => Err(CallError::GrpcStatus {
            status: status.to_owned(),
            message: text("grpc-message").unwrap_or_default().to_owned(),
        }),
    }
}

/// A request body with one message.
#[derive(Debug)]
struct RequestBody {
    message: Option<Bytes>,
    open_until: Option<oneshot::Receiver<()>>,
}

impl RequestBody {
    fn of(message: &impl Message) -> RequestBody {
        let size = message.encoded_len();
        let mut bytes = Vec::with_capacity(PREFIX_SIZE + size);
        bytes.put_u8(0);
        bytes.put_u32(u32::try_from(size).expect("Options::check bounds bodies and properties"));
        message.encode(&mut bytes).expect("a vector grows as needed");
        RequestBody {
            message: Some(bytes.into()),
            open_until: None,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match (self.message.take(), &mut self.open_until) {
            (None, Some(dropped)) => Pin::new(dropped).poll(cx).map(|_dropped| None),
            (message, _) => Poll::Ready(message.map(|message| Ok(Frame::data(message)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && self.open_until.is_none()
    }
}
