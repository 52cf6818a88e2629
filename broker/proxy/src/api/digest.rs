//! The digest of a delivered body, in the form that each client verifies.
//!
//! A client compares the digest as text with its own digest of the body, before it decompresses the body. It discards a
//! message that does not match. The clients agree on the text of an MD5, which RocketMQ's proxy sends, but not on that of
//! a CRC32. An MD5 costs more than the rest of a large delivery, so the releases whose text is known receive a CRC32.

use crate::api::client_version::Release;
use crate::api::wire::{Digest, DigestType};
use md5::{Digest as _, Md5};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DigestFormat {
    Md5,
    Crc32Hex,
    Crc32PaddedHex,
    Crc32Decimal,
}

impl DigestFormat {
    /// Raise the end of a range only after `tests/clients/grpc` has passed with the new release, or after reading its
    /// source. No client exercises its CRC32 code with RocketMQ's proxy, so a release can change it unnoticed.
    pub(crate) fn of(language: &str, release: Option<Release>) -> DigestFormat {
        let (format, releases) = match language {
            "JAVA" => (DigestFormat::Crc32Hex, [5, 0, 0]..=[5, 2, 2]),
            "RUST" => (DigestFormat::Crc32Hex, [5, 0, 0]..=[5, 0, 0]),
            "PYTHON" => (DigestFormat::Crc32PaddedHex, [5, 0, 1]..=[5, 1, 2]),
            // Most releases of the Node.js client report HTTP.
            "NODE_JS" | "HTTP" => (DigestFormat::Crc32Decimal, [1, 0, 0]..=[1, 1, 2]),
            _ => return DigestFormat::Md5,
        };
        let is_known = release.is_some_and(|release| releases.contains(&release));
        if is_known { format } else { DigestFormat::Md5 }
    }

    pub(crate) fn digest(self, body: &[u8]) -> Digest {
        // The CRC in the stored record lacks the highest bit, and no shortcut recovers that.
        let crc = || crc32fast::hash(body);
        let (kind, checksum) = match self {
            DigestFormat::Md5 => {
                let md5 = u128::from_be_bytes(Md5::digest(body).into());
                (DigestType::Md5, format!("{md5:032X}"))
            }
            DigestFormat::Crc32Hex => (DigestType::Crc32, format!("{:X}", crc())),
            DigestFormat::Crc32PaddedHex => (DigestType::Crc32, format!("{:08X}", crc())),
            DigestFormat::Crc32Decimal => (DigestType::Crc32, crc().to_string()),
        };
        let kind = kind as i32;
        Digest { kind, checksum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::client_version::release_of;

    fn digest(language: &str, version: &str, body: &str) -> (DigestType, String) {
        let digest = DigestFormat::of(language, release_of(version)).digest(body.as_bytes());
        (digest.kind(), digest.checksum)
    }

    #[test]
    fn a_crc32_has_the_text_that_its_client_computes() {
        for (language, version, texts) in [
            ("JAVA", "5.0.0", ["0", "ABC", "FEDCBA98"]),
            ("JAVA", "5.2.2", ["0", "ABC", "FEDCBA98"]),
            ("RUST", "5.0.0", ["0", "ABC", "FEDCBA98"]),
            ("PYTHON", "5.0.1.1", ["00000000", "00000ABC", "FEDCBA98"]),
            ("PYTHON", "5.1.2", ["00000000", "00000ABC", "FEDCBA98"]),
            ("NODE_JS", "1.0.0", ["0", "2748", "4275878552"]),
            ("HTTP", "1.0.8", ["0", "2748", "4275878552"]),
        ] {
            let digests = ["zero766lgAg", "small101uMJM", "high342PspE"].map(|body| digest(language, version, body));
            let expected = texts.map(|text| (DigestType::Crc32, text.to_owned()));
            assert_eq!(digests, expected, "{language} {version}");
        }
    }

    #[test]
    fn other_languages_and_releases_receive_an_md5() {
        for (language, version) in [
            ("JAVA", "5.2.3"),
            ("JAVA", ""),
            ("PYTHON", "5.2.0"),
            ("HTTP", "5.0.0"),
            ("RUST", "5.0.1"),
            ("GO", "5.1.4"),
            ("CPP", "5.1.1"),
            ("DOTNET", "5.2.1"),
            ("", "5.0.7"),
        ] {
            let expected = (DigestType::Md5, "0CC175B9C0F1B6A831C399E269772661".to_owned());
            assert_eq!(digest(language, version, "a"), expected, "{language} {version}");
        }
    }
}
