//! A minimal gRPC server over HTTP/2, with unary and streaming calls.
//!
//! Each connection belongs to one core and its handlers are not `Send`, which tonic requires. This module therefore
//! frames messages itself, on top of `http2`.

mod responder;

pub(crate) use responder::Responder;

use crate::transport::grpc_error::{GrpcError, GrpcStatus};
use crate::transport::http2::{FIRST_WINDOW, Stream};
use crate::transport::request_limits;
use crate::transport::request_memory::{EXPRESS_STALL, RequestMemory};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use runtime::sync::{Either, Notify, race};
use std::future::pending;
use std::io::Read as _;
use std::time::Duration;

/// Maximum size of a request, excluding message bodies.
pub(crate) const OVERHEAD_MAX: usize = 1 << 20;
/// Size of the prefix of each message: a compression flag and the length.
pub const PREFIX: usize = 5;
const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];
/// Number of bytes to decompress between limit checks.
const INFLATE_STEP: u64 = 64 << 10;
/// Number of bytes that count as progress of an upload.
const UPLOAD_STEP: usize = 64 << 10;
/// Shorter than the clients' default deadline.
const SKIP_TIME: Duration = Duration::from_secs(2);

/// Reads the messages of a request body in order.
pub(crate) struct Messages {
    body: Stream,
    read: BytesMut,
    /// The largest size of `read` since it was empty. Its remaining bytes keep that much memory allocated.
    read_peak: usize,
    size_max: usize,
    /// The known size of a message that was rejected for exceeding `size_max`. The full size may be larger.
    oversized: Option<usize>,
    /// Memory reservation for the message currently being read or most recently returned.
    memory: RequestMemory,
}

impl Messages {
    /// A message larger than `size_max` is rejected before it is read.
    pub(crate) fn new(body: Stream, size_max: usize, memory: RequestMemory) -> Messages {
        Messages {
            body,
            read: BytesMut::new(),
            read_peak: 0,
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
        self.memory.resize(self.read_peak)?;
        let mut is_admitted = false;
        let message = loop {
            if let Some(message) = self.take()? {
                break message;
            }
            if !is_admitted && let Some(size) = self.announced_size() {
                let bytes = request_limits::usual_memory(size).max(self.read_peak);
                if !self.memory.try_resize(bytes)? {
                    Box::pin(self.wait_for_memory(bytes)).await?;
                }
                self.read.reserve((PREFIX + size).saturating_sub(self.read.len()));
                is_admitted = true;
                continue;
            }
            if self.memory.is_large() && Box::pin(self.read_step()).await? {
                continue;
            }
            match self.body.read().await.transpose() {
                Some(Ok(mut data)) if self.read.is_empty() && is_one_plain_message(&data) => {
                    data.advance(PREFIX);
                    self.check_size(data.len())?;
                    break data;
                }
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(error)) => return Err(GrpcError::new(GrpcStatus::Internal, error.to_string())),
                None if self.read.is_empty() => return Ok(None),
                None => return Err(GrpcError::new(GrpcStatus::Internal, "the request is truncated")),
            }
        };
        let (decoded, memory) = request_limits::decode(message)?;
        if self.read.is_empty() {
            (self.read, self.read_peak) = (BytesMut::new(), 0);
        }
        self.memory.resize(memory + self.read_peak)?;
        Ok(Some(decoded))
    }

    /// Reads the stream's first window while it waits, because unread data would block the connection's other streams.
    async fn wait_for_memory(&mut self, bytes: usize) -> Result<(), GrpcError> {
        let (began, is_fast) = (runtime::Instant::now(), Notify::new());
        let reading = async {
            while self.read.len() < FIRST_WINDOW as usize - 1
                && let Ok(Some(data)) = self.body.read_first().await
            {
                self.read.extend_from_slice(&data);
            }
            if began.elapsed() < EXPRESS_STALL {
                is_fast.notify_one();
            }
            pending().await
        };
        let (Either::First(result) | Either::Second(result)) =
            race(self.memory.wait_for(bytes, is_fast.notified()), reading).await;
        result
    }

    /// Reads another [`UPLOAD_STEP`] of a large message, or its rest. Returns false if the body ends first.
    async fn read_step(&mut self) -> Result<bool, GrpcError> {
        let size = self.announced_size().unwrap_or(0);
        let wanted = (PREFIX + size).min(self.read.len() + UPLOAD_STEP);
        let reading = async {
            while self.read.len() < wanted
                && let Ok(Some(data)) = self.body.read().await
            {
                self.read.extend_from_slice(&data);
            }
            self.read.len() >= wanted
        };
        match race(reading, self.memory.evicted()).await {
            Either::First(has_arrived) => Ok(has_arrived),
            Either::Second(error) => Err(error),
        }
    }

    fn announced_size(&self) -> Option<usize> {
        let [_compressed, size @ ..] = *self.read.first_chunk::<PREFIX>()?;
        Some(usize::try_from(u32::from_be_bytes(size)).unwrap_or(usize::MAX))
    }

    /// Call after [`Messages::next`] fails. Returns true if the message was rejected as too large but does not exceed
    /// the given `size_max`. In that case, drains the rest of the request, because some clients report a broken stream
    /// if the response interrupts their upload.
    pub(crate) async fn skip_oversized(&mut self, size_max: usize) -> bool {
        if self.oversized.is_none_or(|size| size > size_max) {
            return false;
        }
        // The client may stall before the end.
        self.read = BytesMut::new();
        let _shrinking_succeeds = self.memory.resize(0);
        self.skip(size_max).await;
        true
    }

    /// Discards a refused request, if it arrives soon. An earlier response must reset the stream, and HAProxy then
    /// passes on only the reset.
    pub(crate) async fn skip_briefly(&self) {
        let _slow_client = runtime::timeout(SKIP_TIME, self.skip(self.size_max)).await;
    }

    async fn skip(&self, size_max: usize) {
        let mut skipped = 0;
        while skipped <= size_max
            && let Some(Ok(data)) = self.body.read().await.transpose()
        {
            skipped += data.len();
        }
    }

    fn take(&mut self) -> Result<Option<Bytes>, GrpcError> {
        let Some(size) = self.announced_size() else {
            return Ok(None);
        };
        let (compressed, available) = (self.read[0], self.read.len() - PREFIX);
        self.read_peak = self.read_peak.max(self.read.len());
        self.check_size(size)?;
        if available < size {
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

/// Whether `data` is exactly one uncompressed message, which can be decoded without a copy.
fn is_one_plain_message(data: &[u8]) -> bool {
    matches!(data.split_first_chunk::<PREFIX>(), Some(([0, size @ ..], rest))
        if usize::try_from(u32::from_be_bytes(*size)) == Ok(rest.len()))
}

/// Encodes a message with its gRPC prefix.
#[must_use]
pub fn framed(message: &impl prost::Message) -> Bytes {
    framed_all(std::slice::from_ref(message))
}

/// Encodes messages with their prefixes into one buffer.
pub(crate) fn framed_all(messages: &[impl prost::Message]) -> Bytes {
    let mut out = Vec::with_capacity(messages.iter().map(|message| PREFIX + message.encoded_len()).sum());
    for message in messages {
        out.put_slice(&[0; PREFIX]);
        let start = out.len();
        // `encode` would compute the length again.
        message.encode_raw(&mut out);
        let size = u32::try_from(out.len() - start).unwrap_or(u32::MAX).to_be_bytes();
        out[start - size.len()..start].copy_from_slice(&size);
    }
    out.into()
}
