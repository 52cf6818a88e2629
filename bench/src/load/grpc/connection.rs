//! gRPC calls on one HTTP/2 connection: headers, message framing and statuses.
//!
//! It uses `h2` directly, because hyper's client adds channels and tasks to every call.

use super::wire::{self, Status, StatusResponse};
use bytes::{Buf as _, BufMut as _, Bytes};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use hyper_util::rt::TokioIo;
use prost::Message;
use remoting::HttpStream;
use runtime::TcpStream;
use runtime::rng::random_u64;
use runtime::tls::Outgoing;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// Each message follows a compression flag and its length.
const PREFIX_SIZE: usize = 5;
/// The deadline of a call. It is long, so that a stall appears as latency and not as errors.
const DEADLINE: &str = "60S";
const DEADLINE_HEADER: HeaderName = HeaderName::from_static("grpc-timeout");
const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-mq-request-id");
/// The flow control windows for responses, in bytes.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 5 << 20;
/// The concurrent calls until the server's settings arrive. HTTP/2 recommends that servers accept at least this many.
const INITIAL_STREAMS_MAX: usize = 100;

/// The reason why a call failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http2(#[from] h2::Error),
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
    sender: SendRequest<Bytes>,
    /// Set when the connection has ended, or accepts no more calls.
    is_closed: Rc<Cell<bool>>,
    /// The URI of a call, without the method's name.
    service: String,
    /// The URIs of the methods that were called so far.
    uris: RefCell<Vec<(&'static str, Uri)>>,
    headers: HeaderMap,
    /// Both directions of the open stream. After a GOAWAY, the socket closes only when they are dropped.
    stream: Option<(SendStream<Bytes>, RecvStream)>,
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
        let handshake = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_max_send_streams(INITIAL_STREAMS_MAX)
            .enable_push(false)
            .handshake(TokioIo::new(HttpStream::new(stream)));
        let (sender, driver) = handshake.await?;
        let is_closed = Rc::new(Cell::new(false));
        let has_ended = Rc::clone(&is_closed);
        runtime::spawn(async move {
            // The calls report a failure of the connection.
            let _failure = driver.await;
            has_ended.set(true);
        });
        Ok(Connection {
            sender,
            is_closed,
            uris: RefCell::default(),
            service: format!("{scheme}://{proxy}/apache.rocketmq.v2.MessagingService/"),
            headers: client_headers()?,
            stream: None,
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Makes a call, and returns all its responses for [`take_message`].
    pub(super) async fn call(&self, method: &'static str, request: &impl Message) -> Result<Bytes, CallError> {
        let (response, _requests) = self.start(method, request, true)?;
        let (head, mut body) = response.await.map_err(|error| self.classify(error))?.into_parts();
        let mut parts = Vec::new();
        while let Some(part) = read_part(&mut body).await? {
            parts.push(part);
        }
        // A response without a body has its status in the headers.
        check_grpc_status(&body.trailers().await?.unwrap_or(head.headers))?;
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ => parts.concat().into(),
        })
    }

    /// Opens a bidirectional stream and checks its first response. The stream is open until `self` is dropped.
    pub(super) async fn open_stream(&mut self, method: &'static str, request: &impl Message) -> Result<(), CallError> {
        let (response, requests) = self.start(method, request, false)?;
        let (head, mut body) = response.await.map_err(|error| self.classify(error))?.into_parts();
        let mut read = Vec::new();
        while let Some(part) = read_part(&mut body).await? {
            read.put(part);
            match take_message::<StatusResponse>(&mut Bytes::copy_from_slice(&read)) {
                Err(CallError::Incomplete) => {}
                response => {
                    self.stream = Some((requests, body));
                    return check_status(response?.status);
                }
            }
        }
        check_grpc_status(&body.trailers().await?.unwrap_or(head.headers)).and(Err(CallError::Incomplete))
    }

    /// Sends the first message of a call. Only a call that has no further messages gets a deadline.
    fn start(
        &self,
        method: &'static str,
        message: &impl Message,
        is_last: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), CallError> {
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, self.uri(method)?);
        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        // As with the official clients, this header is new in each call, so the server has to decompress it.
        let id = HeaderValue::try_from(format!("{:016x}{:016x}", random_u64(), random_u64()));
        headers.insert(REQUEST_ID_HEADER, id.expect("digits are valid in a header"));
        if is_last {
            headers.insert(DEADLINE_HEADER, HeaderValue::from_static(DEADLINE));
        }
        // A handle accepts only one call that waits for the server's limit on streams, so each call has its own.
        let started = self.sender.clone().send_request(request, false);
        let (response, mut requests) = started.map_err(|_closed| self.unprocessed())?;
        requests.send_data(framed(message), is_last)?;
        Ok((response, requests))
    }

    fn uri(&self, method: &'static str) -> Result<Uri, http::Error> {
        let mut uris = self.uris.borrow_mut();
        if let Some((_method, uri)) = uris.iter().find(|(known, _uri)| *known == method) {
            return Ok(uri.clone());
        }
        let uri = Uri::try_from([self.service.as_str(), method].concat())?;
        uris.push((method, uri.clone()));
        Ok(uri)
    }

    /// A call is unprocessed if it came after the last stream that the server's GOAWAY accepts.
    fn classify(&self, error: h2::Error) -> CallError {
        if error.is_go_away() && error.is_remote() {
            self.unprocessed()
        } else {
            error.into()
        }
    }

    fn unprocessed(&self) -> CallError {
        self.is_closed.set(true);
        CallError::Unprocessed
    }
}

/// Receives the next part of a response, and lets the server send as much again.
async fn read_part(body: &mut RecvStream) -> Result<Option<Bytes>, h2::Error> {
    let Some(part) = body.data().await.transpose()? else {
        return Ok(None);
    };
    body.flow_control().release_capacity(part.len())?;
    Ok(Some(part))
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

/// Encodes a message with its prefix.
fn framed(message: &impl Message) -> Bytes {
    let size = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_SIZE + size);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(size).expect("Options::check bounds bodies and properties"));
    message.encode(&mut bytes).expect("a vector grows as needed");
    bytes.into()
}
