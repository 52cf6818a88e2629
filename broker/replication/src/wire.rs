//! The wire format of the HA protocol. Numbers are big-endian. Every message ends with a CRC-32 of the preceding bytes,
//! except for batches, which are protected by their seals.
//!
//! The layout structs define the headers. A data frame or a report is followed by its content; the content of a report
//! ends with its own CRC.
//!
//! If authentication is enabled, a challenge precedes the handshake response: a response with status 3 whose remark is
//! a nonce. The slave replies with a u16 length and a text: its access key, a space, and the result of
//! `auth::Credentials::proof` for the nonce.
//!
//! The remark of an accepted handshake is a [`Greeting`] in JSON.
//!
//! Apache's slaves start with an 8-byte offset, which never matches the magic.

use auth::Credentials;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::{LogPosition, LogSpan, Position, StoreIdentity};
use runtime::TcpStream;
use runtime::splice::Splice;
use serde::{Deserialize, Serialize};
use shard::slaves::Progress;
use std::io::{self, IoSlice};
use zerocopy::byteorder::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: u32 = u32::from_be_bytes(*b"RQha");
const VERSION: u8 = 3;
/// The size of the checksum that follows each fixed-size header.
const CRC_SIZE: usize = size_of::<u32>();
const HANDSHAKE_SIZE: usize = size_of::<HandshakeLayout>() + CRC_SIZE;
const RESPONSE_SIZE: usize = size_of::<ResponseLayout>() + CRC_SIZE;
const FRAME_HEADER_SIZE: usize = size_of::<FrameLayout>() + CRC_SIZE;
const REPORT_HEADER_SIZE: usize = size_of::<ReportLayout>() + CRC_SIZE;
const _: () = assert!(
    HANDSHAKE_SIZE == 40 && RESPONSE_SIZE == 44 && FRAME_HEADER_SIZE == 24 && REPORT_HEADER_SIZE == 28,
    "these sizes are fixed by the wire format"
);
/// The maximum size of a record of consumer offsets.
const OFFSETS_MAX: usize = 16 << 20;
/// The maximum size of a batch or a metadata record: twice the engine's largest record.
const CONTENT_MAX: usize = 128 << 20;
/// The maximum size of an access key with its proof, in bytes.
const PROOF_MAX: usize = 512;
/// The maximum size of a remark, in bytes.
const REMARK_MAX: usize = 4096;
/// The size of the read buffer for headers and small frames.
const READ_SIZE: usize = 64 << 10;
/// Handshake flag: the slave has asyncLearner set.
const LEARNER: u16 = 1;
/// Handshake flag: the slave accepts [`DataFrame::Unverified`].
const ACCEPTS_UNVERIFIED: u16 = 2;
/// Handshake flag: see [`Handshake::accepts_in_flight`].
const ACCEPTS_IN_FLIGHT: u16 = 4;

/// Wire layout of the handshake request, sent from slave to master.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct HandshakeLayout {
    magic: U32,
    version: u8,
    /// A [`Purpose`].
    purpose: u8,
    shard: u8,
    /// See [`format_byte`].
    store_format: u8,
    store_id: U64,
    position: U64,
    chain: U32,
    broker_id: U32,
    ha_port: U16,
    /// Handshake flags.
    flags: U16,
}

/// Wire layout of the handshake response, sent from master to slave. The remark follows it.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ResponseLayout {
    magic: U32,
    version: u8,
    /// 0: accepted; 1: rejected; 2: diverged; 3: authentication required.
    status: u8,
    shards: u8,
    /// See [`format_byte`].
    store_format: u8,
    store_id: U64,
    segment_size: U64,
    /// In a rejection, see [`HandshakeResponse::follows_loss`].
    position: U64,
    /// In a rejection, its cause: 1 if it is unspecific, 2 if the position has expired.
    chain: U32,
    remark_size: U32,
}

/// Wire layout of a data frame header, sent from master to slave. The content follows it.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct FrameLayout {
    /// 0: heartbeat; 1: batches; 2: metadata record (kind u16, payload); 3: acknowledgement of consumer offsets (report
    /// number u64); 4: gap (position u64 at which the log continues, seal u32); 5: position u64, unverified bytes.
    kind: u8,
    zero: [u8; 3],
    content_size: U32,
    confirm_offset: U64,
    /// The confirm offset minus the acknowledged position, in bytes, plus one. Zero means unknown.
    unacknowledged: U32,
}

/// Wire layout of a report header, sent from slave to master. The content follows it.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct ReportLayout {
    /// 0: progress; 1: consumer offsets that were committed at the slave while its master was unavailable.
    kind: u8,
    zero: [u8; 3],
    content_size: U32,
    /// The committed position, or the sequence number of the offset report.
    first: U64,
    /// The synced position, or zero.
    second: U64,
}

/// The purpose of a slave's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Purpose {
    /// Get the identity of the master's store.
    Describe = 0,
    /// Replicate the log.
    Replicate = 1,
    /// Replicate the log, after a snapshot of all metadata.
    ReplicateWithMetadata = 2,
    /// Check whether both logs are identical up to the given position.
    Compare = 3,
}

/// The handshake request of a slave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handshake {
    pub(crate) purpose: Purpose,
    pub(crate) shard: u8,
    /// 0 for [`Purpose::Describe`].
    pub(crate) store_id: u64,
    /// The end of the slave's log.
    pub(crate) end: LogPosition,
    pub(crate) broker_id: u32,
    /// The port on which the slave serves its own log; 0 if it does not.
    pub(crate) ha_port: u16,
    /// The latest store format that the slave supports.
    pub(crate) store_format: u32,
    /// The slave must stay out of the SyncStateSet.
    pub(crate) learner: bool,
    /// The slave accepts [`DataFrame::Unverified`].
    pub(crate) accepts_unverified: bool,
    /// The slave accepts batches that the master is still writing.
    pub(crate) accepts_in_flight: bool,
}

impl Handshake {
    /// The request of a broker that neither serves its own log nor has an optional capability.
    pub(crate) fn new(purpose: Purpose, shard: u8, store_id: u64, end: LogPosition, broker_id: u32) -> Handshake {
        Handshake {
            purpose,
            shard,
            store_id,
            end,
            broker_id,
            ha_port: 0,
            store_format: StoreIdentity::FORMAT,
            learner: false,
            accepts_unverified: false,
            accepts_in_flight: false,
        }
    }
}

/// What a broker reports about itself when it accepts a handshake.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Greeting {
    pub(crate) cluster_name: Option<String>,
    pub(crate) broker_name: Option<String>,
    /// The master may send batches that it is still writing, and reports each new acknowledged position at once. The
    /// slave must serve nothing beyond that position.
    pub(crate) sends_in_flight: bool,
}

/// The result of a [`Handshake`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandshakeStatus {
    /// The handshake was accepted. Batches follow if the purpose is replication.
    Accepted,
    /// The handshake was rejected. The remark contains the reason.
    Rejected,
    /// It was rejected because the master's retention has deleted the requested position.
    Expired,
    /// A release before 0.5.0 has rejected it.
    Unexplained,
    /// The logs differ before the requested position.
    Diverged,
    /// The slave must authenticate first. The remark is the challenge.
    AuthRequired,
}

/// The response to a [`Handshake`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HandshakeResponse {
    pub(crate) status: HandshakeStatus,
    pub(crate) store: StoreIdentity,
    /// The position of the first batch that follows.
    pub(crate) begin: LogPosition,
    pub(crate) remark: String,
}

impl HandshakeResponse {
    /// A response after which no batches follow.
    pub(crate) fn new(status: HandshakeStatus, store: StoreIdentity, remark: String) -> HandshakeResponse {
        HandshakeResponse {
            status,
            store,
            begin: LogPosition::default(),
            remark,
        }
    }

    /// Whether the requested position is gone, and an accepted loss may be the cause instead of retention. The response
    /// then has the start of the log as its position, and otherwise 0.
    pub(crate) fn follows_loss(&self) -> bool {
        self.status == HandshakeStatus::Expired && self.begin.position != Position::ZERO
    }

    /// Whether the sender runs a release before 0.5.0, which sends neither a greeting nor the cause of a rejection.
    pub(crate) fn is_from_old_release(&self) -> bool {
        self.status == HandshakeStatus::Unexplained
            || self.status == HandshakeStatus::Accepted && self.remark.is_empty()
    }

    /// Returns the greeting, or the reason why the handshake was not accepted.
    pub(crate) fn greeting(&self) -> io::Result<Greeting> {
        match self.status {
            HandshakeStatus::Accepted => serde_json::from_str(&self.remark).map_err(|_json| protocol_error("greeting")),
            _ => Err(io::Error::other(self.remark.clone())),
        }
    }
}

/// A message from the master to a slave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataFrame {
    Heartbeat,
    Batches(Bytes),
    Metadata {
        kind: u16,
        payload: Bytes,
    },
    /// The master has logged the consumer offsets of all reports up to this sequence number.
    OffsetsAck(u64),
    /// The log continues at this position; the range before it is corrupt at the master.
    Gap(LogPosition),
    /// Raw bytes of a segment file, which may start and end within a batch.
    Unverified {
        position: Position,
        bytes: Bytes,
    },
}

/// The master's positions, sent with every frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MasterPositions {
    /// The committed position of the master's log.
    pub(crate) committed: Position,
    /// The position below which the log is known to be acknowledged; 0 if unknown.
    pub(crate) acknowledged: Position,
}

/// A message from a slave to the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SlaveReport {
    Progress(Progress),
    /// A record of consumer offsets committed on the slave. Each report has the next sequence number.
    Offsets {
        number: u64,
        payload: Bytes,
    },
}

/// A connection and its read buffer.
#[derive(Debug)]
pub(crate) struct HaConnection {
    stream: TcpStream,
    buffer: BytesMut,
    /// The credentials with which this side authenticates.
    credentials: Option<Credentials>,
}

fn protocol_error(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the peer does not speak this version of the HA protocol: invalid {what}"),
    )
}

/// Encodes the store format for the handshake. Format 1 is sent as zero.
fn format_byte(format: u32) -> u8 {
    u8::try_from(format).ok().filter(|format| *format > 1).unwrap_or(0)
}

fn format_of(byte: u8) -> u32 {
    u32::from(byte.max(1))
}

/// Appends the CRC of the bytes written since `from`.
fn append_crc(out: &mut BytesMut, from: usize) {
    let crc = crc32fast::hash(out.get(from..).unwrap_or_default());
    out.put_u32(crc);
}

/// Appends a fixed-size header and its CRC.
fn put<L: IntoBytes + Immutable>(out: &mut BytesMut, layout: &L) {
    let from = out.len();
    out.put_slice(layout.as_bytes());
    append_crc(out, from);
}

/// Verifies a header's CRC and returns the parsed header.
fn read<'a, L: FromBytes + Immutable + KnownLayout + Unaligned>(bytes: &'a [u8], what: &str) -> io::Result<&'a L> {
    L::ref_from_bytes(verify_crc(bytes, what)?).map_err(|_wrong_size| protocol_error(what))
}

/// Verifies the trailing CRC and returns the bytes before it.
fn verify_crc<'a>(bytes: &'a [u8], what: &str) -> io::Result<&'a [u8]> {
    let (content, crc) = bytes.split_last_chunk::<4>().ok_or_else(|| protocol_error(what))?;
    if crc32fast::hash(content) == u32::from_be_bytes(*crc) {
        Ok(content)
    } else {
        Err(protocol_error(what))
    }
}

impl HaConnection {
    pub(crate) fn new(stream: TcpStream) -> HaConnection {
        HaConnection {
            stream,
            buffer: BytesMut::new(),
            credentials: None,
        }
    }

    /// Sets the credentials to use if the peer requires authentication.
    pub(crate) fn with_credentials(self, credentials: Option<&Credentials>) -> HaConnection {
        HaConnection {
            credentials: credentials.cloned(),
            ..self
        }
    }

    /// Detaches the connection for transfer to another core. The read buffer must be empty.
    pub(crate) fn detach(self) -> io::Result<runtime::Detached> {
        if self.buffer.is_empty() {
            self.stream.detach()
        } else {
            Err(protocol_error("data before the handshake response"))
        }
    }

    async fn read_exact(&mut self, size: usize) -> io::Result<BytesMut> {
        read_exact(&self.stream, &mut self.buffer, size).await
    }

    pub(crate) async fn send_handshake(&mut self, handshake: &Handshake) -> io::Result<HandshakeResponse> {
        let mut out = BytesMut::with_capacity(HANDSHAKE_SIZE);
        let layout = HandshakeLayout {
            magic: U32::new(MAGIC),
            version: VERSION,
            purpose: handshake.purpose as u8,
            shard: handshake.shard,
            store_format: format_byte(handshake.store_format),
            store_id: U64::new(handshake.store_id),
            position: U64::new(handshake.end.position.get()),
            chain: U32::new(handshake.end.chain),
            broker_id: U32::new(handshake.broker_id),
            ha_port: U16::new(handshake.ha_port),
            flags: U16::new(
                u16::from(handshake.learner) * LEARNER
                    + u16::from(handshake.accepts_unverified) * ACCEPTS_UNVERIFIED
                    + u16::from(handshake.accepts_in_flight) * ACCEPTS_IN_FLIGHT,
            ),
        };
        put(&mut out, &layout);
        write_all(&self.stream, &[&out]).await?;
        let response = self.read_response().await?;
        if response.status != HandshakeStatus::AuthRequired {
            return Ok(response);
        }
        let Some(own) = &self.credentials else {
            let text = "the other broker requires authentication and this one has no credentials; fix: set the same \
                        innerClientAuthenticationCredentials on both brokers";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        };
        let proof = format!("{} {}", own.access_key(), own.proof(response.remark.as_bytes()));
        let length = u16::try_from(proof.len()).map_err(|_too_long| protocol_error("access key of 64 KiB or more"))?;
        write_all(&self.stream, &[&length.to_be_bytes(), proof.as_bytes()]).await?;
        self.read_response().await
    }

    /// Sends a challenge, and returns the peer's access key and its proof.
    pub(crate) async fn challenge(&mut self, store: StoreIdentity, nonce: &str) -> io::Result<(String, String)> {
        let request = HandshakeResponse::new(HandshakeStatus::AuthRequired, store, nonce.to_owned());
        self.send_response(&request).await?;
        let length = self.read_exact(2).await?.get_u16();
        if usize::from(length) > PROOF_MAX {
            return Err(protocol_error("proof"));
        }
        let text = self.read_exact(usize::from(length)).await?;
        let text = String::from_utf8_lossy(&text);
        let (name, proof) = text.split_once(' ').ok_or_else(|| protocol_error("proof"))?;
        Ok((name.to_owned(), proof.to_owned()))
    }

    /// Waits for the first bytes of an accepted connection. Returns false if it ends without any.
    pub(crate) async fn await_input(&mut self) -> io::Result<bool> {
        self.buffer.reserve(READ_SIZE);
        match self.stream.read(&mut self.buffer).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(false),
            Ok(_count) if remoting::OtherProtocol::is_tls(&self.buffer) => {
                Err(io::Error::other(remoting::OtherProtocol::Tls.to_string()))
            }
            read => Ok(read? > 0),
        }
    }

    pub(crate) async fn read_handshake(&mut self) -> io::Result<Handshake> {
        let bytes = self.read_exact(HANDSHAKE_SIZE).await?;
        let handshake: &HandshakeLayout = read(&bytes, "handshake request")?;
        if handshake.magic.get() != MAGIC || handshake.version != VERSION {
            return Err(protocol_error("handshake request"));
        }
        let purpose = match handshake.purpose {
            0 => Purpose::Describe,
            1 => Purpose::Replicate,
            2 => Purpose::ReplicateWithMetadata,
            3 => Purpose::Compare,
            _ => return Err(protocol_error("handshake request")),
        };
        Ok(Handshake {
            purpose,
            shard: handshake.shard,
            store_id: handshake.store_id.get(),
            end: LogPosition {
                position: Position::new(handshake.position.get()),
                chain: handshake.chain.get(),
            },
            broker_id: handshake.broker_id.get(),
            ha_port: handshake.ha_port.get(),
            store_format: format_of(handshake.store_format),
            learner: handshake.flags.get() & LEARNER != 0,
            accepts_unverified: handshake.flags.get() & ACCEPTS_UNVERIFIED != 0,
            accepts_in_flight: handshake.flags.get() & ACCEPTS_IN_FLIGHT != 0,
        })
    }

    pub(crate) async fn send_response(&mut self, response: &HandshakeResponse) -> io::Result<()> {
        let remark = response.remark.as_bytes();
        let remark = remark.get(..REMARK_MAX).unwrap_or(remark);
        let mut out = BytesMut::with_capacity(RESPONSE_SIZE);
        let (status, chain) = match response.status {
            HandshakeStatus::Accepted => (0, response.begin.chain),
            HandshakeStatus::Unexplained => (1, 0),
            HandshakeStatus::Rejected => (1, 1),
            HandshakeStatus::Expired => (1, 2),
            HandshakeStatus::Diverged => (2, 0),
            HandshakeStatus::AuthRequired => (3, 0),
        };
        let layout = ResponseLayout {
            magic: U32::new(MAGIC),
            version: VERSION,
            status,
            shards: response.store.shards,
            store_format: format_byte(response.store.format),
            store_id: U64::new(response.store.store_id),
            segment_size: U64::new(response.store.segment_size),
            position: U64::new(response.begin.position.get()),
            chain: U32::new(chain),
            // At most REMARK_MAX.
            remark_size: U32::new(u32::try_from(remark.len()).unwrap_or(0)),
        };
        put(&mut out, &layout);
        write_all(&self.stream, &[&out, remark]).await
    }

    async fn read_response(&mut self) -> io::Result<HandshakeResponse> {
        let bytes = self.read_exact(RESPONSE_SIZE).await?;
        let response: &ResponseLayout = read(&bytes, "handshake response")?;
        if response.magic.get() != MAGIC || response.version != VERSION {
            return Err(protocol_error("handshake response"));
        }
        let status = match (response.status, response.chain.get()) {
            (0, _) => HandshakeStatus::Accepted,
            (1, 0) => HandshakeStatus::Unexplained,
            (1, 2) => HandshakeStatus::Expired,
            (1, _) => HandshakeStatus::Rejected,
            (2, _) => HandshakeStatus::Diverged,
            (3, _) => HandshakeStatus::AuthRequired,
            _ => return Err(protocol_error("handshake response")),
        };
        let length = usize::try_from(response.remark_size.get()).unwrap_or(usize::MAX);
        if length > REMARK_MAX {
            return Err(protocol_error("handshake response"));
        }
        let remark = self.read_exact(length).await?;
        Ok(HandshakeResponse {
            status,
            store: StoreIdentity {
                format: format_of(response.store_format),
                store_id: response.store_id.get(),
                shards: response.shards,
                segment_size: response.segment_size.get(),
            },
            begin: LogPosition {
                position: Position::new(response.position.get()),
                chain: response.chain.get(),
            },
            remark: String::from_utf8_lossy(&remark).into_owned(),
        })
    }

    /// Splits the connection, so that both directions can be used concurrently.
    pub(crate) fn split(&mut self) -> (Receiver<'_>, Sender<'_>) {
        let receiver = Receiver {
            stream: &self.stream,
            buffer: &mut self.buffer,
        };
        (receiver, Sender { stream: &self.stream })
    }
}

/// The read half of a connection.
pub(crate) struct Receiver<'a> {
    stream: &'a TcpStream,
    buffer: &'a mut BytesMut,
}

/// The write half of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    stream: &'a TcpStream,
}

impl Receiver<'_> {
    /// Reads the next data frame and the master's positions.
    pub(crate) async fn read_frame(&mut self) -> io::Result<(DataFrame, MasterPositions)> {
        let bytes = read_exact(self.stream, self.buffer, FRAME_HEADER_SIZE).await?;
        let head: &FrameLayout = read(&bytes, "frame header")?;
        let (kind, committed) = (head.kind, head.confirm_offset.get());
        let unacknowledged = head.unacknowledged.get().checked_sub(1);
        let acknowledged = unacknowledged.map_or(0, |bytes| committed.saturating_sub(bytes.into()));
        let length = usize::try_from(head.content_size.get()).unwrap_or(usize::MAX);
        if length > CONTENT_MAX {
            return Err(protocol_error("frame header"));
        }
        let mut body = read_owned(self.stream, self.buffer, length).await?;
        let frame = match kind {
            0 if length == 0 => DataFrame::Heartbeat,
            1 => DataFrame::Batches(body.freeze()),
            2 if length >= 2 => DataFrame::Metadata {
                kind: body.get_u16(),
                payload: body.freeze(),
            },
            3 if length == 8 => DataFrame::OffsetsAck(body.get_u64()),
            4 if length == 12 => DataFrame::Gap(LogPosition {
                position: Position::new(body.get_u64()),
                chain: body.get_u32(),
            }),
            5 if length >= 8 => DataFrame::Unverified {
                position: Position::new(body.get_u64()),
                bytes: body.freeze(),
            },
            _ => return Err(protocol_error("frame header")),
        };
        Ok((
            frame,
            MasterPositions {
                committed: Position::new(committed),
                acknowledged: Position::new(acknowledged),
            },
        ))
    }

    /// Reads the next report of a slave.
    pub(crate) async fn read_report(&mut self) -> io::Result<SlaveReport> {
        let bytes = read_exact(self.stream, self.buffer, REPORT_HEADER_SIZE).await?;
        let head: &ReportLayout = read(&bytes, "report header")?;
        let (kind, first, second) = (head.kind, head.first.get(), head.second.get());
        let length = usize::try_from(head.content_size.get()).unwrap_or(usize::MAX);
        match kind {
            0 if length == 0 => Ok(SlaveReport::Progress(Progress {
                committed: Position::new(first),
                synced: Position::new(second),
            })),
            1 if length <= OFFSETS_MAX => {
                let body = read_exact(self.stream, self.buffer, length).await?.freeze();
                let payload = verify_crc(&body, "consumer offsets")?.len();
                Ok(SlaveReport::Offsets {
                    number: first,
                    payload: body.slice(..payload),
                })
            }
            _ => Err(protocol_error("report header")),
        }
    }
}

impl Sender<'_> {
    pub(crate) async fn send_frame(&self, frame: &DataFrame, positions: MasterPositions) -> io::Result<()> {
        let number;
        let chain;
        let (kind, head, body): (u8, &[u8], &[u8]) = match frame {
            DataFrame::Heartbeat => (0, &[], &[]),
            DataFrame::Batches(batches) => return self.send_batches(std::slice::from_ref(batches), positions).await,
            DataFrame::Metadata { kind, payload } => (2, &kind.to_be_bytes(), payload),
            DataFrame::OffsetsAck(up_to) => {
                number = up_to.to_be_bytes();
                (3, &number, &[])
            }
            DataFrame::Gap(to) => {
                number = to.position.to_be_bytes();
                chain = to.chain.to_be_bytes();
                (4, &number, &chain)
            }
            DataFrame::Unverified { position, bytes } => {
                number = position.to_be_bytes();
                (5, &number, bytes)
            }
        };
        self.send_frame_start(kind, [head, body], 0, positions).await
    }

    /// Sends each part as a [`DataFrame::Batches`], with as few writes as possible.
    pub(crate) async fn send_batches(&self, parts: &[Bytes], positions: MasterPositions) -> io::Result<()> {
        let mut headers = BytesMut::with_capacity(parts.len() * FRAME_HEADER_SIZE);
        for part in parts {
            put_frame_header(&mut headers, 1, part.len(), positions)?;
        }
        let mut buffers = Vec::with_capacity(2 * parts.len());
        for (header, part) in headers.chunks(FRAME_HEADER_SIZE).zip(parts) {
            buffers.extend([header, part]);
        }
        write_all(self.stream, &buffers).await
    }

    /// Sends a span of the log as [`DataFrame::Unverified`], from the page cache to the socket.
    pub(crate) async fn send_span(
        &self,
        span: &LogSpan,
        mut position: Position,
        positions: impl Fn() -> MasterPositions,
    ) -> io::Result<()> {
        let mut splice = Splice::new(self.stream);
        let (base, end) = (span.base, span.end);
        while position < end {
            let size = usize::try_from(end - position).unwrap_or(usize::MAX);
            let count = match splice.load(&span.file, position - base, size).await? {
                0 if span.ends_segment => break,
                0 => return Err(io::Error::other(format!("{} ends early", span.file.path().display()))),
                count => count,
            };
            self.send_frame_start(5, [&position.to_be_bytes(), &[]], count, positions())
                .await?;
            splice.send().await?;
            position += count as u64;
        }
        Ok(())
    }

    /// Whether bytes can be sent without passing through user space.
    pub(crate) fn can_splice(&self) -> bool {
        !self.stream.is_encrypted()
    }

    /// Sends the start of a frame; the caller sends the `following` bytes.
    async fn send_frame_start(
        &self,
        kind: u8,
        [head, body]: [&[u8]; 2],
        following: usize,
        positions: MasterPositions,
    ) -> io::Result<()> {
        let mut out = BytesMut::with_capacity(FRAME_HEADER_SIZE);
        put_frame_header(&mut out, kind, head.len() + body.len() + following, positions)?;
        write_all(self.stream, &[&out, head, body]).await
    }

    pub(crate) async fn send_report(&self, report: &SlaveReport) -> io::Result<()> {
        let (kind, first, second, payload): (u8, u64, u64, &[u8]) = match report {
            SlaveReport::Progress(progress) => (0, progress.committed.get(), progress.synced.get(), &[]),
            SlaveReport::Offsets { number, payload } => (1, *number, 0, payload),
        };
        let mut content = BytesMut::new();
        if kind == 1 {
            content.put_slice(payload);
            append_crc(&mut content, 0);
        }
        let length = u32::try_from(content.len()).map_err(|_too_long| protocol_error("offsets of more than 4 GiB"))?;
        let mut out = BytesMut::with_capacity(REPORT_HEADER_SIZE);
        let layout = ReportLayout {
            kind,
            zero: [0; 3],
            content_size: U32::new(length),
            first: U64::new(first),
            second: U64::new(second),
        };
        put(&mut out, &layout);
        write_all(self.stream, &[&out, &content]).await
    }
}

fn put_frame_header(out: &mut BytesMut, kind: u8, content_size: usize, positions: MasterPositions) -> io::Result<()> {
    let length = u32::try_from(content_size).map_err(|_too_long| protocol_error("frame of more than 4 GiB"))?;
    let unacknowledged = positions
        .committed
        .bytes_after(positions.acknowledged)
        .saturating_add(1);
    let layout = FrameLayout {
        kind,
        zero: [0; 3],
        content_size: U32::new(length),
        confirm_offset: U64::new(positions.committed.get()),
        unacknowledged: U32::new(u32::try_from(unacknowledged).unwrap_or(0)),
    };
    put(out, &layout);
    Ok(())
}

/// Error: the peer broker closed the connection.
#[derive(Debug, thiserror::Error)]
#[error("the other broker closed the connection")]
pub(crate) struct Closed;

impl Closed {
    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Closed>())
    }
}

async fn read_exact(stream: &TcpStream, buffer: &mut BytesMut, size: usize) -> io::Result<BytesMut> {
    while buffer.len() < size {
        buffer.reserve((size - buffer.len()).max(READ_SIZE));
        if stream.read(buffer).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, Closed));
        }
    }
    Ok(buffer.split_to(size))
}

/// Like [`read_exact`], but reads into a new allocation of exactly `size` bytes. The tail cache retains batches and
/// accounts for them by length, so a slice of the read buffer would pin far more memory than is accounted for.
async fn read_owned(stream: &TcpStream, buffer: &mut BytesMut, size: usize) -> io::Result<BytesMut> {
    let mut content = BytesMut::with_capacity(size);
    content.extend_from_slice(&buffer.split_to(size.min(buffer.len())));
    while content.len() < size {
        if stream.read(&mut content).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, Closed));
        }
    }
    if content.len() > size {
        // A TLS session returns all bytes that it has decrypted, and grows the buffer to fit them.
        let (own, next) = content.split_at(size);
        buffer.extend_from_slice(next);
        return Ok(BytesMut::from(own));
    }
    Ok(content)
}

pub(crate) async fn write_all(stream: &TcpStream, buffers: &[&[u8]]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = buffers.iter().map(|buffer| IoSlice::new(buffer)).collect();
    let mut rest = &mut slices[..];
    // Skip leading empty slices, so that input without any bytes causes no write.
    IoSlice::advance_slices(&mut rest, 0);
    while !rest.is_empty() {
        match stream.try_write(rest) {
            Ok(written) => IoSlice::advance_slices(&mut rest, written),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::TcpListener;
    use runtime::probe::{IoPath, Refusal};

    const STORE: StoreIdentity = StoreIdentity {
        format: 2,
        store_id: 0x1234,
        shards: 3,
        segment_size: 1 << 30,
    };

    const POSITIONS: MasterPositions = MasterPositions {
        committed: Position::new(99),
        acknowledged: Position::new(40),
    };

    fn run<T>(test: impl Future<Output = T>) -> T {
        runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), test).unwrap()
    }

    async fn connection_pair() -> (HaConnection, HaConnection) {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let slave = TcpStream::connect(listener.local_address().unwrap()).await.unwrap();
        let (master, _peer) = listener.accept().await.unwrap();
        (HaConnection::new(slave), HaConnection::new(master))
    }

    fn handshake() -> Handshake {
        Handshake {
            purpose: Purpose::Replicate,
            shard: 2,
            store_id: STORE.store_id,
            end: LogPosition {
                position: Position::new(77),
                chain: 0xdead_beef,
            },
            broker_id: 1,
            ha_port: 10_912,
            store_format: 1,
            learner: true,
            accepts_unverified: true,
            accepts_in_flight: true,
        }
    }

    #[test]
    fn every_message_round_trips() {
        run(async {
            let (mut slave, mut master) = connection_pair().await;
            let response = HandshakeResponse {
                status: HandshakeStatus::Accepted,
                store: STORE,
                begin: handshake().end,
                remark: "{}".to_owned(),
            };
            let received = runtime::spawn({
                let response = response.clone();
                async move {
                    assert_eq!(master.read_handshake().await.unwrap(), handshake());
                    master.send_response(&response).await.unwrap();
                    master
                }
            });
            assert_eq!(slave.send_handshake(&handshake()).await.unwrap(), response);
            let mut master = received.await.unwrap();
            let (mut from_master, to_master) = slave.split();
            let (mut from_slave, to_slave) = master.split();
            let frames = [
                DataFrame::Heartbeat,
                DataFrame::Batches(Bytes::from(vec![7; 300_000])),
                DataFrame::Batches(Bytes::new()),
                DataFrame::Metadata {
                    kind: 0xfeff,
                    payload: Bytes::from_static(b"topic"),
                },
                DataFrame::Metadata {
                    kind: 1,
                    payload: Bytes::new(),
                },
                DataFrame::OffsetsAck(u64::MAX - 1),
                DataFrame::Gap(handshake().end),
            ];
            let send = async {
                for frame in &frames {
                    to_slave.send_frame(frame, POSITIONS).await.unwrap();
                }
                std::future::pending::<()>().await;
            };
            let receive = async {
                for frame in &frames {
                    assert_eq!(from_master.read_frame().await.unwrap(), (frame.clone(), POSITIONS));
                }
            };
            runtime::sync::race(send, receive).await;
            let reports = [
                SlaveReport::Progress(Progress {
                    committed: Position::MAX,
                    synced: Position::new(3),
                }),
                SlaveReport::Offsets {
                    number: 7,
                    payload: Bytes::from_static(b"offsets"),
                },
            ];
            for report in &reports {
                to_master.send_report(report).await.unwrap();
                assert_eq!(from_slave.read_report().await.unwrap(), *report);
            }
        });
    }

    #[test]
    fn a_response_without_a_greeting_or_a_cause_is_from_an_old_release() {
        run(async {
            // The status, the cause and the remark.
            for (sent, is_old) in [
                ((0, 0, ""), true),
                ((1, 0, "no"), true),
                ((0, 0, "{}"), false),
                ((1, 1, "no"), false),
                ((1, 2, "expired"), false),
            ] {
                let ((mut slave, master), (status, cause, remark)) = (connection_pair().await, sent);
                let mut out = BytesMut::from(&b"RQha\x03"[..]);
                out.put_u8(status);
                out.put_bytes(1, 26);
                out.put_u32(cause);
                out.put_u32(remark.len().try_into().unwrap());
                append_crc(&mut out, 0);
                write_all(&master.stream, &[&out, remark.as_bytes()]).await.unwrap();
                assert_eq!(
                    slave.read_response().await.unwrap().is_from_old_release(),
                    is_old,
                    "{sent:?}"
                );
            }
        });
    }

    #[test]
    fn a_small_batch_owns_an_allocation_of_its_own_size() {
        run(async {
            let (mut slave, mut master) = connection_pair().await;
            for _batch in 0..3 {
                let frame = DataFrame::Batches(Bytes::from(vec![7; 200]));
                master.split().1.send_frame(&frame, POSITIONS).await.unwrap();
            }
            for _batch in 0..3 {
                let (DataFrame::Batches(batches), _marks) = slave.split().0.read_frame().await.unwrap() else {
                    panic!("batches were sent");
                };
                assert_eq!(batches.try_into_mut().map(|owned| owned.capacity()), Ok(200));
            }
        });
    }

    #[test]
    fn a_corrupt_or_foreign_handshake_is_rejected() {
        run(async {
            let mut sent = BytesMut::new();
            let (mut slave, master) = connection_pair().await;
            let received = runtime::spawn(async move {
                let mut buffer = BytesMut::new();
                read_exact(&master.stream, &mut buffer, HANDSHAKE_SIZE).await.unwrap()
            });
            let _unanswered =
                runtime::timeout(std::time::Duration::from_millis(1), slave.send_handshake(&handshake())).await;
            sent.extend_from_slice(&received.await.unwrap());
            for bit in 0..HANDSHAKE_SIZE * 8 {
                let (slave, mut master) = connection_pair().await;
                let mut corrupt = sent.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                write_all(&slave.stream, &[&corrupt]).await.unwrap();
                assert!(master.read_handshake().await.is_err(), "bit {bit}");
            }
            // An Apache slave sends its offset, and then disconnects.
            let (slave, mut master) = connection_pair().await;
            write_all(&slave.stream, &[&0_u64.to_be_bytes()]).await.unwrap();
            drop(slave);
            assert!(master.read_handshake().await.is_err());
        });
    }

    #[test]
    fn an_oversized_frame_is_rejected_before_its_content_is_read() {
        run(async {
            let (mut slave, master) = connection_pair().await;
            let mut out = BytesMut::new();
            out.put_u32(1 << 24);
            out.put_u32(u32::MAX);
            out.put_u64(0);
            out.put_u32(0);
            append_crc(&mut out, 0);
            write_all(&master.stream, &[&out]).await.unwrap();
            let (mut receiver, _) = slave.split();
            assert!(receiver.read_frame().await.is_err());
        });
    }
}
