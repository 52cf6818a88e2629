//! Sends the response of a call: its headers, its messages, and the gRPC status in the trailers.

use super::GrpcError;
use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use runtime::sync::{Either, mpsc, oneshot, race};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

pub(crate) struct Responder(pub(super) SendResponse<Bytes>);

impl Responder {
    /// Waits for `work`. Returns `None` if the client cancels the call or disconnects first.
    pub(crate) async fn unless_cancelled<F: Future>(&mut self, mut work: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.0.poll_reset(cx).map(|_reason| None),
        })
        .await
    }

    /// Queues a complete response. The call counts toward its connection's limit until that is written.
    pub(crate) fn send(&mut self, response: Result<Bytes, GrpcError>) {
        let _client_gone = self.begin().and_then(|mut stream| match response {
            Ok(messages) => {
                stream.send_data(messages, false)?;
                stream.send_trailers(trailers(None))
            }
            Err(error) => stream.send_trailers(trailers(Some(error))),
        });
    }

    /// Sends `messages` until their senders are dropped, and then the error from `failure`, if there is one. If
    /// `stopping` completes first, the status is `UNAVAILABLE`, which makes clients reconnect.
    pub(crate) async fn stream(
        mut self,
        mut messages: mpsc::Receiver<Bytes>,
        mut failure: oneshot::Receiver<GrpcError>,
        stopping: impl Future<Output = ()>,
    ) {
        let Ok(mut stream) = self.begin() else { return };
        let error = match race(forward(&mut messages, &mut stream), stopping).await {
            Either::First(_ended) => failure.try_recv().ok(),
            Either::Second(()) => Some(GrpcError::stopping()),
        };
        let _client_gone = stream.send_trailers(trailers(error));
    }

    fn begin(&mut self) -> Result<SendStream<Bytes>, h2::Error> {
        let mut response = Response::new(());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
        headers.insert(
            const { HeaderName::from_static("grpc-accept-encoding") },
            const { HeaderValue::from_static("gzip") },
        );
        self.0.send_response(response, false)
    }
}

/// Forwards messages until they end or the client is gone. They stay in the channel while the client is not reading.
async fn forward(messages: &mut mpsc::Receiver<Bytes>, stream: &mut SendStream<Bytes>) -> Option<()> {
    while let Either::Second(Some(message)) = race(poll_fn(|cx| stream.poll_reset(cx)), messages.recv()).await {
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|cx| stream.poll_capacity(cx)).await?.ok()?;
        }
        stream.send_data(message, false).ok()?;
    }
    Some(())
}

fn trailers(error: Option<GrpcError>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    let status = match &error {
        None => const { HeaderValue::from_static("0") },
        Some(error) => HeaderValue::from(error.status as i32),
    };
    trailers.insert(const { HeaderName::from_static("grpc-status") }, status);
    if let Some(error) = error {
        trailers.insert("grpc-message", percent_encoded(&error.text));
    }
    trailers
}

/// Percent-encodes text for the `grpc-message` trailer.
fn percent_encoded(text: &str) -> HeaderValue {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    HeaderValue::try_from(utf8_percent_encode(text, ESCAPED).to_string()).expect("the encoded text is printable ASCII")
}
