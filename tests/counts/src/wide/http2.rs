//! gRPC calls on one blocking HTTP/2 connection, with the headers of the Java client.
//!
//! It decodes no response headers. A failed call has no response message, or one with an error status.

use counts::length;
use std::collections::{HashMap, VecDeque};
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// In `SETTINGS` and `PING`, this flag is `ACK`.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const MAX_CONCURRENT_STREAMS: u8 = 3;
const INITIAL_WINDOW_SIZE: u8 = 4;
const DEFAULT_WINDOW: usize = 65_535;
const RECEIVE_WINDOW: usize = 1 << 30;
const FRAME_BYTES: usize = 16 << 10;
/// The first call adds these to the server's HPACK table, and later calls name them by their index.
const INDEXED_HEADERS: [(&str, &str); 11] = [
    (":method", "POST"),
    (":scheme", "http"),
    (":authority", "proxy"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
    ("user-agent", "grpc-java-netty/1.50.0"),
    ("x-mq-language", "JAVA"),
    ("x-mq-protocol", "v2"),
    ("x-mq-client-version", "5.2.0"),
    ("x-mq-date-time", "20260101T000000Z"),
    ("grpc-timeout", "30000000u"),
];
const PSEUDO_HEADERS: usize = 3;
const STATIC_TABLE_ENTRIES: u8 = 61;

/// A call that has not been written completely.
struct Unwritten {
    stream: usize,
    /// Empty once they are written.
    headers: Vec<u8>,
    body: Vec<u8>,
    written: usize,
    /// The sum of the stream's window updates.
    credit: usize,
}

/// Each call has a value of type `C`, which is returned with its response.
pub(super) struct Http2<C> {
    stream: BufReader<TcpStream>,
    output: Vec<u8>,
    unwritten: VecDeque<Unwritten>,
    calls: HashMap<usize, (C, Vec<u8>)>,
    next_stream: usize,
    streams_max: usize,
    stream_window: usize,
    connection_window: usize,
    /// The bytes received since the last window update.
    received: usize,
}

impl<C> Http2<C> {
    pub(super) fn connect(address: SocketAddr) -> io::Result<Http2<C>> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let setting = [&[0, INITIAL_WINDOW_SIZE][..], &length(RECEIVE_WINDOW)].concat();
        push_frame(&mut output, SETTINGS, 0, 0, &setting);
        push_frame(&mut output, WINDOW_UPDATE, 0, 0, &length(RECEIVE_WINDOW));
        Ok(Http2 {
            stream: BufReader::with_capacity(64 << 10, stream),
            output,
            unwritten: VecDeque::new(),
            calls: HashMap::new(),
            next_stream: 1,
            // Until the server's settings arrive.
            streams_max: 1,
            stream_window: DEFAULT_WINDOW,
            connection_window: DEFAULT_WINDOW,
            received: 0,
        })
    }

    pub(super) fn start(&mut self, call: C, method: &str, client_id: &str, request: &[u8]) {
        let (stream, mut headers) = (self.next_stream, Vec::new());
        self.next_stream += 2;
        let newest_first = (STATIC_TABLE_ENTRIES + 1..)
            .take(INDEXED_HEADERS.len())
            .collect::<Vec<_>>();
        for (place, ((name, value), index)) in INDEXED_HEADERS.iter().zip(newest_first.iter().rev()).enumerate() {
            if place == PSEUDO_HEADERS {
                push_header(
                    &mut headers,
                    0,
                    ":path",
                    &format!("/apache.rocketmq.v2.MessagingService/{method}"),
                );
            }
            match stream {
                1 => push_header(&mut headers, 0x40, name, value),
                _ => headers.push(0x80 | index),
            }
        }
        push_header(&mut headers, 0, "x-mq-client-id", client_id);
        push_header(&mut headers, 0, "x-mq-request-id", &format!("{stream:036}"));
        self.calls.insert(stream, (call, Vec::new()));
        let body = [&[0][..], &length(request.len()), request].concat();
        self.unwritten.push_back(Unwritten {
            stream,
            headers,
            body,
            written: 0,
            credit: 0,
        });
    }

    /// Returns the next call that has ended, with its response messages and their prefixes.
    pub(super) fn next_response(&mut self) -> io::Result<(C, Vec<u8>)> {
        loop {
            if self.stream.buffer().is_empty() {
                self.write()?;
            }
            let mut head = [0; 9];
            self.stream.read_exact(&mut head)?;
            let (kind, flags, stream) = (head[3], head[4], number(&head[5..]));
            let mut payload = vec![0; number(&head[..3])];
            self.stream.read_exact(&mut payload)?;
            match kind {
                DATA => {
                    self.received += payload.len();
                    self.calls
                        .entry(stream)
                        .and_modify(|(_call, response)| response.extend(payload));
                }
                HEADERS if flags & END_STREAM != 0 => {
                    let ended = self.calls.remove(&stream);
                    return ended.ok_or_else(|| io::Error::other(format!("stream {stream} has no call")));
                }
                SETTINGS if flags == 0 => self.apply_settings(&payload),
                PING if flags == 0 => push_frame(&mut self.output, PING, END_STREAM, 0, &payload),
                WINDOW_UPDATE if stream == 0 => self.connection_window += number(&payload),
                WINDOW_UPDATE => {
                    if let Some(call) = self.unwritten.front_mut().filter(|call| call.stream == stream) {
                        call.credit += number(&payload);
                    }
                }
                RST_STREAM | GOAWAY => {
                    let problem = format!("the proxy ended stream {stream} with {}", payload.escape_ascii());
                    return Err(io::Error::other(problem));
                }
                _ => {}
            }
        }
    }

    fn apply_settings(&mut self, payload: &[u8]) {
        for setting in payload.as_chunks::<6>().0 {
            match setting {
                [0, MAX_CONCURRENT_STREAMS, value @ ..] => self.streams_max = number(value),
                [0, INITIAL_WINDOW_SIZE, value @ ..] => self.stream_window = number(value),
                _ => {}
            }
        }
        push_frame(&mut self.output, SETTINGS, END_STREAM, 0, &[]);
    }

    /// Writes the calls in their order, as far as the server's limits allow.
    fn write(&mut self) -> io::Result<()> {
        if self.received > RECEIVE_WINDOW / 2 {
            push_frame(
                &mut self.output,
                WINDOW_UPDATE,
                0,
                0,
                &length(std::mem::take(&mut self.received)),
            );
        }
        loop {
            let open_streams = self.calls.len().saturating_sub(self.unwritten.len());
            let Some(call) = self.unwritten.front_mut() else { break };
            if !call.headers.is_empty() {
                if open_streams >= self.streams_max {
                    break;
                }
                push_frame(
                    &mut self.output,
                    HEADERS,
                    END_HEADERS,
                    call.stream,
                    &std::mem::take(&mut call.headers),
                );
            }
            let window = (self.stream_window + call.credit).saturating_sub(call.written);
            let rest = &call.body[call.written..];
            let bytes = rest.len().min(FRAME_BYTES).min(window).min(self.connection_window);
            if bytes == 0 {
                break;
            }
            let is_last = bytes == rest.len();
            push_frame(&mut self.output, DATA, is_last.into(), call.stream, &rest[..bytes]);
            call.written += bytes;
            self.connection_window -= bytes;
            if is_last {
                self.unwritten.pop_front();
            }
        }
        self.stream.get_mut().write_all(&self.output)?;
        self.output.clear();
        Ok(())
    }
}

fn push_frame(output: &mut Vec<u8>, kind: u8, flags: u8, stream: usize, payload: &[u8]) {
    output.extend(&length(payload.len())[1..]);
    output.extend([kind, flags]);
    output.extend(length(stream));
    output.extend(payload);
}

/// Adds an HPACK literal. Each text must have less than 127 bytes.
fn push_header(output: &mut Vec<u8>, representation: u8, name: &str, value: &str) {
    output.push(representation);
    for text in [name, value] {
        output.push(length(text.len())[3]);
        output.extend(text.as_bytes());
    }
}

/// Reads a big-endian number.
pub(super) fn number(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, &byte| number << 8 | usize::from(byte))
}
