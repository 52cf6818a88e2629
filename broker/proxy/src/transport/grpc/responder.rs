//! Sends the response of a call: its headers, its messages, and the gRPC status in the trailers.

use super::GrpcError;
use crate::transport::http2::{Response, Stream, put_field};
use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use runtime::sync::{Either, mpsc, oneshot, race};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// `:status` 200, `content-type` and `grpc-accept-encoding`, encoded with HPACK.
const HEADERS: &[u8] = b"\x88\x0f\x10\x10application/grpc\x00\x14grpc-accept-encoding\x04gzip";
const OK_TRAILERS: &[u8] = b"\x00\x0bgrpc-status\x010";
/// A longer error text is truncated, so that the trailers stay below the 8 KiB that clients accept.
const TEXT_SIZE_MAX: usize = 2048;

pub(crate) struct Responder(pub(crate) Stream);

impl Responder {
    /// Waits for `work`. Returns `None` if the client cancels the call or disconnects first.
    pub(crate) async fn unless_cancelled<F: Future>(&self, mut work: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.0.poll_closed(cx).map(|_closed| None),
        })
        .await
    }

    /// Queues a complete response. The call counts toward its connection's limit until that is sent.
    pub(crate) fn send(&self, response: Result<Bytes, GrpcError>) {
        let (trailers, data) = (trailers(response.as_ref().err()), response.unwrap_or_default());
        self.0.send(Response {
            headers: HEADERS,
            data,
            trailers,
        });
    }

    /// Sends `messages` until their senders are dropped, and then the error from `failure`, if there is one. If
    /// `stopping` completes first, the status is `UNAVAILABLE`, which makes clients reconnect.
    pub(crate) async fn stream(
        self,
        mut messages: mpsc::Receiver<Bytes>,
        mut failure: oneshot::Receiver<GrpcError>,
        stopping: impl Future<Output = ()>,
    ) {
        self.0.send(Response {
            headers: HEADERS,
            ..Response::default()
        });
        let error = match race(self.forward(&mut messages), stopping).await {
            Either::First(()) => failure.try_recv().ok(),
            Either::Second(()) => Some(GrpcError::stopping()),
        };
        self.0.send(Response {
            trailers: trailers(error.as_ref()),
            ..Response::default()
        });
    }

    /// Forwards messages until they end or the client is gone. They stay in the channel while the client is not reading.
    async fn forward(&self, messages: &mut mpsc::Receiver<Bytes>) {
        while self.0.sent().await.is_ok()
            && let Either::Second(Some(data)) = race(poll_fn(|cx| self.0.poll_closed(cx)), messages.recv()).await
        {
            self.0.send(Response {
                data,
                ..Response::default()
            });
        }
    }
}

fn trailers(error: Option<&GrpcError>) -> Bytes {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    let Some(GrpcError { status, text }) = error else {
        return Bytes::from_static(OK_TRAILERS);
    };
    // HTTP/2 forbids spaces at the ends of a value.
    let (mut block, text) = (Vec::new(), text[..text.floor_char_boundary(TEXT_SIZE_MAX)].trim());
    put_field(&mut block, "grpc-status", &(*status as i32).to_string());
    put_field(
        &mut block,
        "grpc-message",
        &utf8_percent_encode(text, ESCAPED).to_string(),
    );
    block.into()
}
