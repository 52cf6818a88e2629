//! What master and slave tell each other. Numbers are big-endian; every message but a batch itself ends with the CRC-32 of what is
//! before it, since a batch has its seal.
//!
//! The layouts below say what lies where; a part is followed by its content, as a word is, whose content ends with a CRC of its own.
//!
//! Where the cluster is closed a question comes before the answer to the hello: an answer of verdict 3 whose remark is new each time. The slave
//! sends its proof: the size of a text as u16, and the text, its name and what `auth::Credentials::proof` makes of the question, separated by a blank.
//!
//! Apache's slaves begin with an offset of 8 bytes, which no magic is.

use auth::Credentials;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use engine::{LogPosition, LogSpan, StoreIdentity};
use runtime::TcpStream;
use runtime::splice::Splice;
use shard::followers::Progress;
use std::io::{self, IoSlice};
use zerocopy::byteorder::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: u32 = u32::from_be_bytes(*b"RQha");
const VERSION: u8 = 3;
/// Of the checksum behind each layout.
const CRC_SIZE: usize = size_of::<u32>();
const HELLO_SIZE: usize = size_of::<HelloLayout>() + CRC_SIZE;
const ANSWER_SIZE: usize = size_of::<AnswerLayout>() + CRC_SIZE;
const PART_SIZE: usize = size_of::<PartLayout>() + CRC_SIZE;
const WORD_SIZE: usize = size_of::<WordLayout>() + CRC_SIZE;
const _: () = assert!(
    HELLO_SIZE == 40 && ANSWER_SIZE == 44 && PART_SIZE == 24 && WORD_SIZE == 28,
    "masters and slaves of every version know these sizes"
);
/// No record of consumer offsets is larger.
const OFFSETS_MAX: usize = 16 << 20;
/// No batch and no metadata record is larger: the engine's largest record, and as much again.
const CONTENT_MAX: usize = 128 << 20;
/// Longest name and proof in bytes.
const PROOF_MAX: usize = 512;
/// Longest remark in bytes.
const REMARK_MAX: usize = 4096;
/// Size of the buffer into which heads and small parts are read.
const READ_SIZE: usize = 64 << 10;
/// In the flags of a hello: the slave has asyncLearner set.
const LEARNER: u16 = 1;
/// In the flags of a hello: the slave accepts [`Part::Unverified`].
const TAKES_UNVERIFIED: u16 = 2;

/// Slave to master.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct HelloLayout {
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
    /// Earlier releases send zero and ignore it.
    flags: U16,
}

/// Master to slave, before the remark.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct AnswerLayout {
    magic: U32,
    version: u8,
    /// 0: welcome; 1: refused; 2: the logs differ.
    verdict: u8,
    shards: u8,
    /// See [`format_byte`].
    store_format: u8,
    store_id: U64,
    segment_size: U64,
    position: U64,
    chain: U32,
    remark_size: U32,
}

/// Master to slave, before the content.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct PartLayout {
    /// 0: nothing, the line is alive; 1: batches; 2: a metadata record: kind u16, payload; 3: consumer offsets were taken over, up to those of
    /// this number u64; 4: the log goes on at position u64 after seal u32, what is before is lost; 5: position u64, unverified bytes.
    kind: u8,
    zero: [u8; 3],
    content_size: U32,
    confirm_offset: U64,
    /// One more than the bytes by which the acknowledged position trails the confirm offset. Zero if unknown, which earlier
    /// releases always send.
    unacknowledged: U32,
}

/// Slave to master, before the content.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct WordLayout {
    /// 0: how far it is; 1: consumer offsets that it was told while its master was away.
    kind: u8,
    zero: [u8; 3],
    content_size: U32,
    /// What is committed, or the number of the offsets.
    first: U64,
    /// What is synced, or zero.
    second: U64,
}

/// What a slave wants of the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Purpose {
    /// To know which store it would copy.
    Describe = 0,
    /// To copy.
    Copy = 1,
    /// To copy, and all metadata first.
    CopyWithMetadata = 2,
    /// To know whether the log is the same before its position.
    Compare = 3,
}

/// What a slave asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) purpose: Purpose,
    pub(crate) shard: u8,
    /// 0 for one that describes.
    pub(crate) store_id: u64,
    /// Where its log ends.
    pub(crate) end: LogPosition,
    pub(crate) broker_id: u32,
    /// Where it serves its own log; 0 if it does not.
    pub(crate) ha_port: u16,
    /// The latest format of stores that it can have.
    pub(crate) store_format: u32,
    /// It must stay out of the SyncStateSet.
    pub(crate) learner: bool,
    /// It accepts [`Part::Unverified`].
    pub(crate) takes_unverified: bool,
}

/// What the master makes of a [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is described, or batches follow.
    Welcome,
    /// It cannot be had, and the remark says why.
    Refused,
    /// The logs differ before that place.
    Diverged,
    /// Nothing yet: who asks is to prove who it is.
    Prove,
}

/// The answer to a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) verdict: Verdict,
    pub(crate) store: StoreIdentity,
    /// From where batches follow.
    pub(crate) begin: LogPosition,
    pub(crate) remark: String,
}

/// What a master sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Alive,
    Batches(Bytes),
    Metadata {
        kind: u16,
        payload: Bytes,
    },
    /// Consumer offsets are in the master's log, up to those of this number.
    OffsetsTaken(u64),
    /// The log goes on there: the master has lost what is before.
    Hole(LogPosition),
    /// Bytes of a segment file as they are, which may begin and end within a batch.
    Unverified {
        position: u64,
        bytes: Bytes,
    },
}

/// The master's positions, sent with every part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// Its log is committed up to here.
    pub(crate) committed: u64,
    /// Everything below is known to be acknowledged; 0 if nothing is known.
    pub(crate) acknowledged: u64,
}

/// What a slave sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    Progress(Progress),
    /// Where consumers are that came here, as a record of the slave's own; the number grows by one each.
    Offsets {
        number: u64,
        payload: Bytes,
    },
}

/// A connection, with what has arrived and was not taken yet.
#[derive(Debug)]
pub(crate) struct Line {
    stream: TcpStream,
    arrived: BytesMut,
    /// Who this side is to the other.
    credentials: Option<Credentials>,
}

fn broken(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the other side is no master or slave of this version: {what}"),
    )
}

/// Release 6702b96 had a zero here, and stores of format 1.
fn format_byte(format: u32) -> u8 {
    u8::try_from(format).ok().filter(|format| *format > 1).unwrap_or(0)
}

fn format_of(byte: u8) -> u32 {
    u32::from(byte.max(1))
}

/// Puts the CRC of what was written since `from` behind it.
fn seal(out: &mut BytesMut, from: usize) {
    let crc = crc32fast::hash(out.get(from..).unwrap_or_default());
    out.put_u32(crc);
}

/// Puts a layout, and its CRC behind it.
fn put<L: IntoBytes + Immutable>(out: &mut BytesMut, layout: &L) {
    let from = out.len();
    out.put_slice(layout.as_bytes());
    seal(out, from);
}

/// The layout that a message of its size holds.
fn read<'a, L: FromBytes + Immutable + KnownLayout + Unaligned>(bytes: &'a [u8], what: &str) -> io::Result<&'a L> {
    L::ref_from_bytes(unseal(bytes, what)?).map_err(|_wrong_size| broken(what))
}

/// What is before the CRC of a message of fixed size, if the CRC is right.
fn unseal<'a>(bytes: &'a [u8], what: &str) -> io::Result<&'a [u8]> {
    let (content, crc) = bytes.split_last_chunk::<4>().ok_or_else(|| broken(what))?;
    if crc32fast::hash(content) == u32::from_be_bytes(*crc) {
        Ok(content)
    } else {
        Err(broken(what))
    }
}

impl Line {
    pub(crate) fn new(stream: TcpStream) -> Line {
        Line {
            stream,
            arrived: BytesMut::new(),
            credentials: None,
        }
    }

    /// The same, with a name to give when the other side asks for one.
    pub(crate) fn of(self, credentials: Option<&Credentials>) -> Line {
        Line {
            credentials: credentials.cloned(),
            ..self
        }
    }

    /// Gives the connection to another core. Nothing may have arrived that was not taken.
    pub(crate) fn detach(self) -> io::Result<runtime::Detached> {
        if self.arrived.is_empty() {
            self.stream.detach()
        } else {
            Err(broken("it sends before it is answered"))
        }
    }

    async fn take(&mut self, size: usize) -> io::Result<BytesMut> {
        take(&self.stream, &mut self.arrived, size).await
    }

    pub(crate) async fn say_hello(&mut self, hello: &Hello) -> io::Result<Answer> {
        let mut out = BytesMut::with_capacity(HELLO_SIZE);
        let layout = HelloLayout {
            magic: U32::new(MAGIC),
            version: VERSION,
            purpose: hello.purpose as u8,
            shard: hello.shard,
            store_format: format_byte(hello.store_format),
            store_id: U64::new(hello.store_id),
            position: U64::new(hello.end.position),
            chain: U32::new(hello.end.chain),
            broker_id: U32::new(hello.broker_id),
            ha_port: U16::new(hello.ha_port),
            flags: U16::new(u16::from(hello.learner) * LEARNER + u16::from(hello.takes_unverified) * TAKES_UNVERIFIED),
        };
        put(&mut out, &layout);
        write_all(&self.stream, &[&out]).await?;
        let answer = self.hear_answer().await?;
        if answer.verdict != Verdict::Prove {
            return Ok(answer);
        }
        let Some(own) = &self.credentials else {
            let text = "the other broker is closed and this one has no name; fix: set innerClientAuthenticationCredentials as there";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        };
        let proof = format!("{} {}", own.access_key(), own.proof(answer.remark.as_bytes()));
        let length = u16::try_from(proof.len()).map_err(|_too_long| broken("a name of 64 KiB"))?;
        write_all(&self.stream, &[&length.to_be_bytes(), proof.as_bytes()]).await?;
        self.hear_answer().await
    }

    /// Asks who the other side is: its name, and the proof for `question`.
    pub(crate) async fn ask_who(&mut self, store: StoreIdentity, question: &str) -> io::Result<(String, String)> {
        let ask = Answer {
            verdict: Verdict::Prove,
            store,
            begin: LogPosition::default(),
            remark: question.to_owned(),
        };
        self.answer(&ask).await?;
        let length = self.take(2).await?.get_u16();
        if usize::from(length) > PROOF_MAX {
            return Err(broken("its proof"));
        }
        let text = self.take(usize::from(length)).await?;
        let text = String::from_utf8_lossy(&text);
        let (name, proof) = text.split_once(' ').ok_or_else(|| broken("its proof"))?;
        Ok((name.to_owned(), proof.to_owned()))
    }

    pub(crate) async fn hear_hello(&mut self) -> io::Result<Hello> {
        let bytes = self.take(HELLO_SIZE).await?;
        let hello: &HelloLayout = read(&bytes, "its hello")?;
        if hello.magic.get() != MAGIC || hello.version != VERSION {
            return Err(broken("its hello"));
        }
        let purpose = match hello.purpose {
            0 => Purpose::Describe,
            1 => Purpose::Copy,
            2 => Purpose::CopyWithMetadata,
            3 => Purpose::Compare,
            _ => return Err(broken("its hello")),
        };
        Ok(Hello {
            purpose,
            shard: hello.shard,
            store_id: hello.store_id.get(),
            end: LogPosition {
                position: hello.position.get(),
                chain: hello.chain.get(),
            },
            broker_id: hello.broker_id.get(),
            ha_port: hello.ha_port.get(),
            store_format: format_of(hello.store_format),
            learner: hello.flags.get() & LEARNER != 0,
            takes_unverified: hello.flags.get() & TAKES_UNVERIFIED != 0,
        })
    }

    pub(crate) async fn answer(&mut self, answer: &Answer) -> io::Result<()> {
        let remark = answer.remark.as_bytes();
        let remark = remark.get(..REMARK_MAX).unwrap_or(remark);
        let mut out = BytesMut::with_capacity(ANSWER_SIZE);
        let layout = AnswerLayout {
            magic: U32::new(MAGIC),
            version: VERSION,
            verdict: match answer.verdict {
                Verdict::Welcome => 0,
                Verdict::Refused => 1,
                Verdict::Diverged => 2,
                Verdict::Prove => 3,
            },
            shards: answer.store.shards,
            store_format: format_byte(answer.store.format),
            store_id: U64::new(answer.store.store_id),
            segment_size: U64::new(answer.store.segment_size),
            position: U64::new(answer.begin.position),
            chain: U32::new(answer.begin.chain),
            // At most REMARK_MAX.
            remark_size: U32::new(u32::try_from(remark.len()).unwrap_or(0)),
        };
        put(&mut out, &layout);
        write_all(&self.stream, &[&out, remark]).await
    }

    async fn hear_answer(&mut self) -> io::Result<Answer> {
        let bytes = self.take(ANSWER_SIZE).await?;
        let answer: &AnswerLayout = read(&bytes, "its answer")?;
        if answer.magic.get() != MAGIC || answer.version != VERSION {
            return Err(broken("its answer"));
        }
        let verdict = match answer.verdict {
            0 => Verdict::Welcome,
            1 => Verdict::Refused,
            2 => Verdict::Diverged,
            3 => Verdict::Prove,
            _ => return Err(broken("its answer")),
        };
        let length = usize::try_from(answer.remark_size.get()).unwrap_or(usize::MAX);
        if length > REMARK_MAX {
            return Err(broken("its answer"));
        }
        let remark = self.take(length).await?;
        Ok(Answer {
            verdict,
            store: StoreIdentity {
                format: format_of(answer.store_format),
                store_id: answer.store_id.get(),
                shards: answer.shards,
                segment_size: answer.segment_size.get(),
            },
            begin: LogPosition {
                position: answer.position.get(),
                chain: answer.chain.get(),
            },
            remark: String::from_utf8_lossy(&remark).into_owned(),
        })
    }

    /// Both directions, to be used at the same time.
    pub(crate) fn split(&mut self) -> (Receiver<'_>, Sender<'_>) {
        let receiver = Receiver {
            stream: &self.stream,
            arrived: &mut self.arrived,
        };
        (receiver, Sender { stream: &self.stream })
    }
}

/// The direction towards us.
pub(crate) struct Receiver<'a> {
    stream: &'a TcpStream,
    arrived: &'a mut BytesMut,
}

/// The direction away from us.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    stream: &'a TcpStream,
}

impl Receiver<'_> {
    /// The next part of the log, and the master's positions.
    pub(crate) async fn part(&mut self) -> io::Result<(Part, Marks)> {
        let bytes = take(self.stream, self.arrived, PART_SIZE).await?;
        let head: &PartLayout = read(&bytes, "the head of a part")?;
        let (kind, committed) = (head.kind, head.confirm_offset.get());
        let unacknowledged = head.unacknowledged.get().checked_sub(1);
        let acknowledged = unacknowledged.map_or(0, |bytes| committed.saturating_sub(bytes.into()));
        let length = usize::try_from(head.content_size.get()).unwrap_or(usize::MAX);
        if length > CONTENT_MAX {
            return Err(broken("the head of a part"));
        }
        let mut body = take_owned(self.stream, self.arrived, length).await?;
        let part = match kind {
            0 if length == 0 => Part::Alive,
            1 => Part::Batches(body.freeze()),
            2 if length >= 2 => Part::Metadata {
                kind: body.get_u16(),
                payload: body.freeze(),
            },
            3 if length == 8 => Part::OffsetsTaken(body.get_u64()),
            4 if length == 12 => Part::Hole(LogPosition {
                position: body.get_u64(),
                chain: body.get_u32(),
            }),
            5 if length >= 8 => Part::Unverified {
                position: body.get_u64(),
                bytes: body.freeze(),
            },
            _ => return Err(broken("the head of a part")),
        };
        Ok((
            part,
            Marks {
                committed,
                acknowledged,
            },
        ))
    }

    /// The next word of a slave.
    pub(crate) async fn word(&mut self) -> io::Result<Word> {
        let bytes = take(self.stream, self.arrived, WORD_SIZE).await?;
        let head: &WordLayout = read(&bytes, "the head of a word")?;
        let (kind, first, second) = (head.kind, head.first.get(), head.second.get());
        let length = usize::try_from(head.content_size.get()).unwrap_or(usize::MAX);
        match kind {
            0 if length == 0 => Ok(Word::Progress(Progress {
                committed: first,
                synced: second,
            })),
            1 if length <= OFFSETS_MAX => {
                let body = take(self.stream, self.arrived, length).await?.freeze();
                let payload = unseal(&body, "its consumer offsets")?.len();
                Ok(Word::Offsets {
                    number: first,
                    payload: body.slice(..payload),
                })
            }
            _ => Err(broken("the head of a word")),
        }
    }
}

impl Sender<'_> {
    pub(crate) async fn part(&self, part: &Part, marks: Marks) -> io::Result<()> {
        let number;
        let chain;
        let (kind, head, body): (u8, &[u8], &[u8]) = match part {
            Part::Alive => (0, &[], &[]),
            Part::Batches(batches) => (1, &[], batches),
            Part::Metadata { kind, payload } => (2, &kind.to_be_bytes(), payload),
            Part::OffsetsTaken(up_to) => {
                number = up_to.to_be_bytes();
                (3, &number, &[])
            }
            Part::Hole(to) => {
                number = to.position.to_be_bytes();
                chain = to.chain.to_be_bytes();
                (4, &number, &chain)
            }
            Part::Unverified { position, bytes } => {
                number = position.to_be_bytes();
                (5, &number, bytes)
            }
        };
        self.part_with(kind, [head, body], 0, marks).await
    }

    /// Sends a span of the log as [`Part::Unverified`], from the page cache to the socket.
    pub(crate) async fn span(&self, span: &LogSpan, mut position: u64, marks: impl Fn() -> Marks) -> io::Result<()> {
        let mut splice = Splice::new(self.stream);
        while position < span.end {
            let size = usize::try_from(span.end - position).unwrap_or(usize::MAX);
            let count = match splice.load(&span.file, position - span.base, size).await? {
                0 if span.ends_segment => break,
                0 => return Err(io::Error::other(format!("{} ends early", span.file.path().display()))),
                count => count,
            };
            self.part_with(5, [&position.to_be_bytes(), &[]], count, marks())
                .await?;
            splice.send().await?;
            position += count as u64;
        }
        Ok(())
    }

    /// Whether bytes can go to the socket without passing through memory.
    pub(crate) fn can_splice(&self) -> bool {
        !self.stream.is_encrypted()
    }

    /// Sends the start of a part; the caller sends the `following` bytes.
    async fn part_with(&self, kind: u8, [head, body]: [&[u8]; 2], following: usize, marks: Marks) -> io::Result<()> {
        let length = u32::try_from(head.len() + body.len() + following)
            .map_err(|_too_long| broken("a part of more than 4 GiB"))?;
        let unacknowledged = marks.committed.saturating_sub(marks.acknowledged).saturating_add(1);
        let mut out = BytesMut::with_capacity(PART_SIZE);
        let layout = PartLayout {
            kind,
            zero: [0; 3],
            content_size: U32::new(length),
            confirm_offset: U64::new(marks.committed),
            unacknowledged: U32::new(u32::try_from(unacknowledged).unwrap_or(0)),
        };
        put(&mut out, &layout);
        write_all(self.stream, &[&out, head, body]).await
    }

    pub(crate) async fn word(&self, word: &Word) -> io::Result<()> {
        let (kind, first, second, payload): (u8, u64, u64, &[u8]) = match word {
            Word::Progress(progress) => (0, progress.committed, progress.synced, &[]),
            Word::Offsets { number, payload } => (1, *number, 0, payload),
        };
        let mut content = BytesMut::new();
        if kind == 1 {
            content.put_slice(payload);
            seal(&mut content, 0);
        }
        let length = u32::try_from(content.len()).map_err(|_too_long| broken("offsets of more than 4 GiB"))?;
        let mut out = BytesMut::with_capacity(WORD_SIZE);
        let layout = WordLayout {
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

async fn take(stream: &TcpStream, arrived: &mut BytesMut, size: usize) -> io::Result<BytesMut> {
    while arrived.len() < size {
        arrived.reserve((size - arrived.len()).max(READ_SIZE));
        if stream.read(arrived).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(arrived.split_to(size))
}

/// As [`take`], into an allocation of exactly `size` bytes. The tail cache keeps batches and counts their length, so a slice
/// of the read buffer would pin far more than is counted.
async fn take_owned(stream: &TcpStream, arrived: &mut BytesMut, size: usize) -> io::Result<BytesMut> {
    let mut content = BytesMut::with_capacity(size);
    content.extend_from_slice(&arrived.split_to(size.min(arrived.len())));
    while content.len() < size {
        if stream.read(&mut content).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    if content.len() > size {
        // A TLS session hands over all that it has decrypted, and grows the buffer for it.
        let (own, next) = content.split_at(size);
        arrived.extend_from_slice(next);
        return Ok(BytesMut::from(own));
    }
    Ok(content)
}

pub(crate) async fn write_all(stream: &TcpStream, parts: &[&[u8]]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let mut rest = &mut slices[..];
    // Empty ones at the front are not taken away by an advance of 0 bytes alone.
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

    const MARKS: Marks = Marks {
        committed: 99,
        acknowledged: 40,
    };

    fn run<T>(test: impl Future<Output = T>) -> T {
        runtime::core::run_here(&IoPath::Blocking(Refusal::Configured), test).unwrap()
    }

    async fn lines() -> (Line, Line) {
        let listener = TcpListener::bind("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let slave = TcpStream::connect(listener.local_address().unwrap()).await.unwrap();
        let (master, _peer) = listener.accept().await.unwrap();
        (Line::new(slave), Line::new(master))
    }

    fn hello() -> Hello {
        Hello {
            purpose: Purpose::Copy,
            shard: 2,
            store_id: STORE.store_id,
            end: LogPosition {
                position: 77,
                chain: 0xdead_beef,
            },
            broker_id: 1,
            ha_port: 10_912,
            store_format: 1,
            learner: true,
            takes_unverified: true,
        }
    }

    #[test]
    fn what_one_side_says_the_other_hears() {
        run(async {
            let (mut slave, mut master) = lines().await;
            let answer = Answer {
                verdict: Verdict::Refused,
                store: STORE,
                begin: hello().end,
                remark: "not so".to_owned(),
            };
            let heard = runtime::spawn({
                let answer = answer.clone();
                async move {
                    assert_eq!(master.hear_hello().await.unwrap(), hello());
                    master.answer(&answer).await.unwrap();
                    master
                }
            });
            assert_eq!(slave.say_hello(&hello()).await.unwrap(), answer);
            let mut master = heard.await.unwrap();
            let (mut from_master, to_master) = slave.split();
            let (mut from_slave, to_slave) = master.split();
            let parts = [
                Part::Alive,
                Part::Batches(Bytes::from(vec![7; 300_000])),
                Part::Batches(Bytes::new()),
                Part::Metadata {
                    kind: 0xfeff,
                    payload: Bytes::from_static(b"topic"),
                },
                Part::Metadata {
                    kind: 1,
                    payload: Bytes::new(),
                },
                Part::OffsetsTaken(u64::MAX - 1),
                Part::Hole(hello().end),
            ];
            let send = async {
                for part in &parts {
                    to_slave.part(part, MARKS).await.unwrap();
                }
                std::future::pending::<()>().await;
            };
            let hear = async {
                for part in &parts {
                    assert_eq!(from_master.part().await.unwrap(), (part.clone(), MARKS));
                }
            };
            runtime::sync::race(send, hear).await;
            let words = [
                Word::Progress(Progress {
                    committed: u64::MAX,
                    synced: 3,
                }),
                Word::Offsets {
                    number: 7,
                    payload: Bytes::from_static(b"where they are"),
                },
            ];
            for word in &words {
                to_master.word(word).await.unwrap();
                assert_eq!(from_slave.word().await.unwrap(), *word);
            }
        });
    }

    #[test]
    fn a_small_batch_owns_an_allocation_of_its_own_size() {
        run(async {
            let (mut slave, mut master) = lines().await;
            for _batch in 0..3 {
                let part = Part::Batches(Bytes::from(vec![7; 200]));
                master.split().1.part(&part, MARKS).await.unwrap();
            }
            for _batch in 0..3 {
                let (Part::Batches(batches), _marks) = slave.split().0.part().await.unwrap() else {
                    panic!("batches were sent");
                };
                assert_eq!(batches.try_into_mut().map(|owned| owned.capacity()), Ok(200));
            }
        });
    }

    #[test]
    fn a_flipped_bit_anywhere_in_a_hello_and_any_rubbish_are_refused() {
        run(async {
            let mut sent = BytesMut::new();
            let (mut slave, master) = lines().await;
            let heard = runtime::spawn(async move {
                let mut arrived = BytesMut::new();
                take(&master.stream, &mut arrived, HELLO_SIZE).await.unwrap()
            });
            let _unanswered = runtime::timeout(std::time::Duration::from_millis(1), slave.say_hello(&hello())).await;
            sent.extend_from_slice(&heard.await.unwrap());
            for bit in 0..HELLO_SIZE * 8 {
                let (slave, mut master) = lines().await;
                let mut damaged = sent.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                write_all(&slave.stream, &[&damaged]).await.unwrap();
                assert!(master.hear_hello().await.is_err(), "bit {bit}");
            }
            // What a slave of Apache's begins with, and then leaves.
            let (slave, mut master) = lines().await;
            write_all(&slave.stream, &[&0_u64.to_be_bytes()]).await.unwrap();
            drop(slave);
            assert!(master.hear_hello().await.is_err());
        });
    }

    #[test]
    fn a_part_that_claims_to_be_huge_is_refused_before_it_is_waited_for() {
        run(async {
            let (mut slave, master) = lines().await;
            let mut out = BytesMut::new();
            out.put_u32(1 << 24);
            out.put_u32(u32::MAX);
            out.put_u64(0);
            out.put_u32(0);
            seal(&mut out, 0);
            write_all(&master.stream, &[&out]).await.unwrap();
            let (mut receiver, _) = slave.split();
            assert!(receiver.part().await.is_err());
        });
    }
}
