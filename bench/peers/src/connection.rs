//! A TCP connection to a broker on loopback, with reusable buffers. It works in blocking and in non-blocking mode.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// A broker that sends nothing for this long has failed.
pub(crate) const RESPONSE_LIMIT: Duration = Duration::from_secs(60);
pub(crate) const READ_BYTES: usize = 128 << 10;
const LENGTH_BYTES: usize = 4;
const FRAME_MAX_BYTES: usize = 128 << 20;

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    /// Random, so that it differs from the connections of earlier runs too.
    pub(crate) name: [u8; 16],
    /// Requests that [`Connection::flush`] sends.
    pub(crate) output: Vec<u8>,
    written: usize,
    /// `input[taken..received]` has not been parsed yet.
    input: Vec<u8>,
    taken: usize,
    received: usize,
}

impl Connection {
    pub(crate) fn open(port: u16) -> io::Result<Connection> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .map_err(|error| io::Error::other(format!("cannot connect to port {port}: {error}")))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_LIMIT))?;
        Ok(Connection {
            stream,
            name: hexadecimal(fastrand::u64(..)),
            output: Vec::new(),
            written: 0,
            input: Vec::new(),
            taken: 0,
            received: 0,
        })
    }

    /// Writes the output, or in non-blocking mode as much of it as the socket accepts.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while self.written < self.output.len() {
            match self.stream.write(&self.output[self.written..]) {
                Ok(bytes) => self.written += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        // Moving the rest after every partial write would copy a large batch many times.
        if self.written >= self.output.len() / 2 {
            self.output.drain(..std::mem::take(&mut self.written));
        }
        Ok(())
    }

    /// Reads once, and returns the number of bytes. It is 0 if the read would block.
    pub(crate) fn receive(&mut self, max_bytes: usize) -> io::Result<usize> {
        if self.taken > 0 {
            self.input.copy_within(self.taken..self.received, 0);
            self.received -= std::mem::take(&mut self.taken);
        }
        let end = self.received + max_bytes;
        self.input.resize(end.max(self.input.len()), 0);
        match self.stream.read(&mut self.input[self.received..end]) {
            Ok(0) => Err(io::Error::other("the broker closed the connection")),
            Ok(bytes) => {
                self.received += bytes;
                Ok(bytes)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// In blocking mode, sends the output and waits for more input.
    pub(crate) fn exchange(&mut self, max_bytes: usize) -> io::Result<()> {
        self.flush()?;
        match self.receive(max_bytes)? {
            0 => Err(timed_out()),
            _ => Ok(()),
        }
    }

    pub(crate) fn unparsed(&self) -> &[u8] {
        &self.input[self.taken..self.received]
    }

    /// Removes bytes from the start of [`Connection::unparsed`].
    pub(crate) fn take(&mut self, bytes: usize) -> &[u8] {
        assert!(bytes <= self.unparsed().len());
        self.taken += bytes;
        &self.input[self.taken - bytes..self.taken]
    }

    /// Returns the content of the next frame, if it has arrived. RocketMQ and Kafka both start a frame with its length.
    pub(crate) fn take_frame(&mut self) -> io::Result<Option<&[u8]>> {
        let length = self.frame_length()?;
        Ok((length <= self.unparsed().len()).then(|| &self.take(length)[LENGTH_BYTES..]))
    }

    /// In blocking mode, sends the output and waits for the next frame.
    pub(crate) fn await_frame(&mut self) -> io::Result<&[u8]> {
        loop {
            let length = self.frame_length()?;
            match length.saturating_sub(self.unparsed().len()) {
                0 => return Ok(&self.take(length)[LENGTH_BYTES..]),
                // Of the next frame, only the length is read. Anything more would have to be moved later.
                missing => self.exchange(missing + LENGTH_BYTES)?,
            }
        }
    }

    /// Includes the length field. While that is incomplete, the frame counts as empty.
    fn frame_length(&self) -> io::Result<usize> {
        let field = self.unparsed().first_chunk().copied().map_or(0, u32::from_be_bytes);
        match usize::try_from(field) {
            Ok(length) if length <= FRAME_MAX_BYTES => Ok(LENGTH_BYTES + length),
            _ => Err(io::Error::other(format!(
                "the broker announced a frame of {field} bytes; check the protocol and --port"
            ))),
        }
    }
}

pub(crate) fn timed_out() -> io::Error {
    io::Error::other(format!("the broker sent nothing for {RESPONSE_LIMIT:?}"))
}

pub(crate) fn hexadecimal(number: u64) -> [u8; 16] {
    let bytes = number.to_be_bytes();
    std::array::from_fn(|digit| {
        let shift = if digit % 2 == 0 { 4 } else { 0 };
        b"0123456789ABCDEF"[usize::from((bytes[digit / 2] >> shift) & 15)]
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::net::TcpListener;

    /// A connection, and the broker's end of it.
    pub(crate) fn pair() -> (Connection, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let connection = Connection::open(listener.local_addr().unwrap().port()).unwrap();
        (connection, listener.accept().unwrap().0)
    }

    #[test]
    fn a_frame_is_returned_only_when_it_is_complete() {
        let (mut connection, mut broker) = pair();
        broker.write_all(b"\0\0\0\x02ab\0\0\0\x01c").unwrap();
        for _byte in 0..6 {
            assert_eq!(connection.take_frame().unwrap(), None);
            connection.exchange(1).unwrap();
        }
        assert_eq!(connection.take_frame().unwrap().unwrap(), b"ab");
        assert_eq!(connection.await_frame().unwrap(), b"c");
    }

    #[test]
    fn the_greeting_of_another_protocol_is_an_error() {
        let (mut connection, mut broker) = pair();
        broker.write_all(b"INFO {}\r\n").unwrap();
        let error = connection.await_frame().unwrap_err();
        assert!(error.to_string().contains("check the protocol"), "{error}");
    }
}
