//! Decoding and encoding of user-edited text files, in whichever encoding the editor used.
//!
//! A byte order mark determines the encoding; Notepad's "Unicode" is UTF-16. Without a mark, the file is UTF-8, or
//! UTF-16 if every other byte is zero. Anything else is an unknown code page. Each byte is then read as one character,
//! as Java reads properties files, so nothing is guessed and every byte is written back unchanged.

use std::io;

/// The character encoding of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, including ASCII.
    Utf8 {
        /// Whether it begins with a byte order mark.
        marked: bool,
    },
    Utf16 {
        /// Whether the high byte comes first.
        big_endian: bool,
        /// Whether it begins with a byte order mark.
        marked: bool,
    },
    /// An unknown code page, read byte by byte as ISO 8859-1.
    Unnamed,
}

const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text of a file without its byte order mark, and its encoding.
///
/// # Errors
/// The file is invalid UTF-16 or contains NUL characters.
pub fn decode(bytes: &[u8]) -> io::Result<(String, Encoding)> {
    let (text, encoding) = if let Some(rest) = bytes.strip_prefix(UTF_8_MARK) {
        match std::str::from_utf8(rest) {
            Ok(text) => (text.to_owned(), Encoding::Utf8 { marked: true }),
            Err(_other) => (single_bytes(bytes), Encoding::Unnamed),
        }
    } else if let Some((encoding, rest)) = utf_16(bytes) {
        (utf_16_text(rest, encoding)?, encoding)
    } else {
        match std::str::from_utf8(bytes) {
            Ok(text) => (text.to_owned(), Encoding::Utf8 { marked: false }),
            Err(_other) => (single_bytes(bytes), Encoding::Unnamed),
        }
    };
    if text.contains('\0') {
        return Err(invalid_text("contains NUL characters, so it is not a text file"));
    }
    Ok((text, encoding))
}

/// Encodes text for writing to a file.
///
/// # Errors
/// The encoding cannot represent a character.
pub fn encode(text: &str, encoding: Encoding) -> io::Result<Vec<u8>> {
    match encoding {
        Encoding::Utf8 { marked } => {
            let mark = if marked { UTF_8_MARK } else { &[] };
            Ok([mark, text.as_bytes()].concat())
        }
        Encoding::Utf16 { big_endian, marked } => {
            let units = marked.then_some(0xfeff).into_iter().chain(text.encode_utf16());
            Ok(units
                .flat_map(|unit| {
                    if big_endian {
                        unit.to_be_bytes()
                    } else {
                        unit.to_le_bytes()
                    }
                })
                .collect())
        }
        Encoding::Unnamed => text
            .chars()
            .map(|c| {
                u8::try_from(c).map_err(|_wide| invalid_text("has a character that its code page cannot represent"))
            })
            .collect(),
    }
}

/// Detects UTF-16. Returns the encoding and the bytes after the byte order mark.
fn utf_16(bytes: &[u8]) -> Option<(Encoding, &[u8])> {
    let found = |big_endian, marked| Encoding::Utf16 { big_endian, marked };
    match bytes {
        [0xff, 0xfe, rest @ ..] => Some((found(false, true), rest)),
        [0xfe, 0xff, rest @ ..] => Some((found(true, true), rest)),
        // In no other encoding is one of the first two bytes zero.
        [first, 0, ..] if *first != 0 => Some((found(false, false), bytes)),
        [0, second, ..] if *second != 0 => Some((found(true, false), bytes)),
        _ => None,
    }
}

fn utf_16_text(bytes: &[u8], encoding: Encoding) -> io::Result<String> {
    let big_endian = matches!(encoding, Encoding::Utf16 { big_endian: true, .. });
    let (pairs, []) = bytes.as_chunks::<2>() else {
        return Err(invalid_text("is UTF-16 and ends within a character"));
    };
    let units = pairs.iter().map(|pair| {
        if big_endian {
            u16::from_be_bytes(*pair)
        } else {
            u16::from_le_bytes(*pair)
        }
    });
    char::decode_utf16(units)
        .collect::<Result<String, _>>()
        .map_err(|_half| invalid_text("is UTF-16 with an unpaired surrogate"))
}

fn single_bytes(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn invalid_text(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what}; fix: save it as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_is_read_and_written_back_to_the_byte() {
        let utf_16 = |text: &str, mark: &[u8], big_endian: bool| {
            let units = text.encode_utf16().flat_map(|unit| {
                if big_endian {
                    unit.to_be_bytes()
                } else {
                    unit.to_le_bytes()
                }
            });
            mark.iter().copied().chain(units).collect::<Vec<u8>>()
        };
        let text = "# 数据 é 😀\r\na=1\r\n";
        for (bytes, expected) in [
            (text.as_bytes().to_vec(), text),
            ([UTF_8_MARK, text.as_bytes()].concat(), text),
            (utf_16(text, b"\xff\xfe", false), text),
            (utf_16(text, b"\xfe\xff", true), text),
            (utf_16("a=é", b"", false), "a=é"),
            (utf_16("a=é", b"", true), "a=é"),
            (b"# caf\xe9\na=1".to_vec(), "# café\na=1"),
            (b"# \xca\xfd\xbe\xdd\\\na=1".to_vec(), "# Êý¾Ý\\\na=1"),
            (Vec::new(), ""),
        ] {
            let (read, encoding) = decode(&bytes).unwrap();
            assert_eq!(read, expected, "{encoding:?}");
            assert_eq!(encode(&read, encoding).unwrap(), bytes, "{encoding:?}");
        }
    }

    #[test]
    fn binary_data_is_rejected_with_a_fix() {
        for bytes in [
            &b"\xff\xfea"[..],
            b"\xff\xfe\x00\xd8a\0",
            b"\xff\xfe\0\0a\0\0\0",
            b"a=1\0",
            b"\0\0\0",
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.ends_with("fix: save it as UTF-8"), "{error}");
        }
        assert!(encode("数", Encoding::Unnamed).is_err());
    }
}
