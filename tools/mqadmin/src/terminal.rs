//! Prevents control sequences in user data, such as message bodies and client IDs, from affecting the operator's
//! terminal.

use std::io::{self, BufWriter, IsTerminal, Write};

/// A writer that escapes control characters other than line feed and tab, for example as `\u{1b}`.
#[derive(Debug)]
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_active = |c: char| c.is_control() && c != '\n' && c != '\t';
        let text = String::from_utf8_lossy(bytes);
        for piece in text.split_inclusive(is_active) {
            let plain = piece.trim_end_matches(is_active);
            self.0.write_all(plain.as_bytes())?;
            write!(self.0, "{}", piece[plain.len()..].escape_unicode())?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Wraps a standard stream in a buffer, and escapes control characters if it is a terminal. Output to files and pipes
/// is unchanged.
pub fn guarded(stream: impl Write + IsTerminal + 'static) -> Box<dyn Write> {
    if stream.is_terminal() {
        Box::new(Escaping(BufWriter::new(stream)))
    } else {
        Box::new(BufWriter::new(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let mut out = Escaping(Vec::new());
        write!(out, "订单\t\x1b]0;title\x07\r\u{9b}2J\n").unwrap();
        assert_eq!(
            String::from_utf8(out.0).unwrap(),
            "订单\t\\u{1b}]0;title\\u{7}\\u{d}\\u{9b}2J\n"
        );
    }
}
