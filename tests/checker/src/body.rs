//! The body of a checked message, which identifies the message and carries a checksum.
//!
//! The layout is big-endian: a header of [`HEADER_BYTES`] bytes, then filler up to the requested size.
//!
//! | byte | content |
//! |---|---|
//! | 0 | magic `RMQCHECK` |
//! | 8 | size of the whole body, u32 |
//! | 12 | CRC32 of the whole body with this field set to zero, u32 |
//! | 16 | producer, u32 |
//! | 20 | sharding key, u32; `u32::MAX`: none |
//! | 24 | the producer's sequence number, u64 |
//! | 32 | CRC32 of the topic's name, u32 |
//! | 36 | CRC32 of the properties that the producer set, u32; 0: not recorded |
//! | 40 | filler: pseudorandom bytes seeded by producer and sequence, so that all bodies differ |

use crate::history::MessageId;

/// Size of the header, which is also the minimum body size.
pub const HEADER_BYTES: usize = 40;

const MAGIC: u64 = u64::from_be_bytes(*b"RMQCHECK");
const CHECKSUM: std::ops::Range<usize> = 12..16;
const NO_KEY: u32 = u32::MAX;

/// The fields of a body's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub id: MessageId,
    /// The key by which the producer chose the queue.
    pub sharding_key: Option<u32>,
    /// [`name_checksum`] of the destination topic.
    pub topic: u32,
    /// [`name_checksum`] of the properties at send time; 0 if the producer did not record them.
    pub properties: u32,
}

/// The reason that a body failed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the body has {size} bytes, fewer than the {HEADER_BYTES} bytes of the header")]
    Short { size: usize },
    #[error("wrong magic number in the body: expected {MAGIC:#018x}, found {found:#018x}")]
    Magic { found: u64 },
    /// The body was truncated or extended.
    #[error("body size mismatch: expected {expected} bytes, found {found}")]
    Size { expected: u32, found: usize },
    #[error("body checksum mismatch: expected {expected:#010x}, found {found:#010x}")]
    Checksum { expected: u32, found: u32 },
    /// The body is intact, but the properties differ from those that were sent.
    #[error("properties checksum mismatch: expected {expected:#010x}, found {found:#010x}")]
    Properties { expected: u32, found: u32 },
}

/// Returns the checksum that identifies a topic or a set of properties in a body.
#[must_use]
pub fn name_checksum(text: &[u8]) -> u32 {
    crc32fast::hash(text)
}

/// Encodes a body of `size` bytes, but of at least [`HEADER_BYTES`].
///
/// # Panics
/// When `size` does not fit in a `u32`.
#[must_use]
pub fn encode(identity: &Identity, size: usize) -> Vec<u8> {
    let mut filler = Vec::with_capacity(size.saturating_sub(HEADER_BYTES));
    fill(&mut filler, identity.id, size.saturating_sub(HEADER_BYTES));
    let mut body = header(identity, &[&filler]).to_vec();
    body.extend_from_slice(&filler);
    body
}

/// Encodes the header for a body whose filler is the concatenation of `filler`. Load generators use this to avoid
/// generating bytes for each message.
///
/// # Panics
/// When the body size does not fit in a `u32`.
#[must_use]
pub fn header(identity: &Identity, filler: &[&[u8]]) -> [u8; HEADER_BYTES] {
    let size = HEADER_BYTES + filler.iter().map(|part| part.len()).sum::<usize>();
    let mut header = without_checksum(identity, size);
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header);
    filler.iter().for_each(|part| hasher.update(part));
    header[CHECKSUM].copy_from_slice(&hasher.finalize().to_be_bytes());
    header
}

/// The number of bytes that [`header_with_suffix`] hashes, including the header. CRC32 is slow on inputs shorter than a
/// full block.
const BLOCK: usize = 64;
/// Bytes of filler that [`header_with_suffix`] hashes.
pub const PREFIX_BYTES: usize = BLOCK - HEADER_BYTES;

/// Like [`header`], but the filler is `prefix` followed by a suffix with the precomputed checksum `suffix`. `combiner`
/// must match the suffix size. Load generators use this to avoid rehashing a suffix that many bodies share.
///
/// # Panics
/// When the body size does not fit in a `u32`.
#[must_use]
pub fn header_with_suffix(
    identity: &Identity,
    prefix: &[u8; PREFIX_BYTES],
    combiner: &CrcCombiner,
    suffix: u32,
) -> [u8; HEADER_BYTES] {
    let mut header = without_checksum(identity, BLOCK + combiner.size);
    let mut block = [0; BLOCK];
    let (header_part, prefix_part) = block.split_at_mut(HEADER_BYTES);
    header_part.copy_from_slice(&header);
    prefix_part.copy_from_slice(prefix);
    let all = combiner.join(crc32fast::hash(&block), suffix);
    header[CHECKSUM].copy_from_slice(&all.to_be_bytes());
    header
}

/// Encodes the header with a zero checksum.
fn without_checksum(identity: &Identity, size: usize) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC.to_be_bytes());
    header[8..12].copy_from_slice(&u32::try_from(size).expect("a body is below 4 GiB").to_be_bytes());
    header[16..20].copy_from_slice(&identity.id.producer.to_be_bytes());
    header[20..24].copy_from_slice(&identity.sharding_key.unwrap_or(NO_KEY).to_be_bytes());
    header[24..32].copy_from_slice(&identity.id.sequence.to_be_bytes());
    header[32..36].copy_from_slice(&identity.topic.to_be_bytes());
    header[36..40].copy_from_slice(&identity.properties.to_be_bytes());
    header
}

/// Computes the CRC32 of two concatenated byte strings from their CRC32s, for a fixed size of the second string.
///
/// Appending bytes transforms a CRC linearly, so the effect is precomputed in one table per byte of the CRC.
#[derive(Clone, Debug)]
pub struct CrcCombiner {
    size: usize,
    tables: Box<[[u32; 256]; 4]>,
}

impl CrcCombiner {
    /// Creates a combiner for suffixes of `size` bytes.
    #[must_use]
    pub fn new(size: usize) -> CrcCombiner {
        let shifted = |crc: u32| {
            let mut hasher = crc32fast::Hasher::new_with_initial_len(crc, 0);
            hasher.combine(&crc32fast::Hasher::new_with_initial_len(0, size as u64));
            hasher.finalize()
        };
        let mut tables = Box::new([[0; 256]; 4]);
        for (table, byte) in tables.iter_mut().zip(0..) {
            let bits: [u32; 8] = std::array::from_fn(|bit| shifted(1 << (byte * 8 + bit)));
            for (entry, value) in table.iter_mut().zip(0_u32..) {
                let set = bits.iter().zip(0..).filter(|(_bit, index)| value >> index & 1 == 1);
                *entry = set.fold(0, |all, (bit, _place)| all ^ bit);
            }
        }
        CrcCombiner { size, tables }
    }

    /// Returns the suffix size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    fn join(&self, first: u32, second: u32) -> u32 {
        let bytes = self.tables.iter().zip(first.to_le_bytes());
        bytes.fold(second, |all, (table, byte)| all ^ table[usize::from(byte)])
    }
}

/// Verifies a body and decodes its header.
///
/// # Errors
/// When the body is corrupt or is not in the checker's format.
pub fn decode(body: &[u8]) -> Result<Identity, BodyError> {
    if body.len() < HEADER_BYTES {
        return Err(BodyError::Short { size: body.len() });
    }
    let found = u64::from_be_bytes(field(body, 0));
    if found != MAGIC {
        return Err(BodyError::Magic { found });
    }
    let expected = u32::from_be_bytes(field(body, 8));
    if usize::try_from(expected) != Ok(body.len()) {
        return Err(BodyError::Size {
            expected,
            found: body.len(),
        });
    }
    let expected = u32::from_be_bytes(field(body, CHECKSUM.start));
    let found = checksum(body);
    if expected != found {
        return Err(BodyError::Checksum { expected, found });
    }
    let sharding_key = u32::from_be_bytes(field(body, 20));
    Ok(Identity {
        id: MessageId {
            producer: u32::from_be_bytes(field(body, 16)),
            sequence: u64::from_be_bytes(field(body, 24)),
        },
        sharding_key: (sharding_key != NO_KEY).then_some(sharding_key),
        topic: u32::from_be_bytes(field(body, 32)),
        properties: u32::from_be_bytes(field(body, 36)),
    })
}

/// Like [`decode`], but also verifies `properties`, which must have the same encoding that the producer hashed.
///
/// # Errors
/// The errors of [`decode`], and [`BodyError::Properties`] when the properties checksum differs.
pub fn decode_with(body: &[u8], properties: &[u8]) -> Result<Identity, BodyError> {
    let identity = decode(body)?;
    let (expected, found) = (identity.properties, name_checksum(properties));
    if expected != 0 && expected != found {
        return Err(BodyError::Properties { expected, found });
    }
    Ok(identity)
}

fn field<const N: usize>(body: &[u8], at: usize) -> [u8; N] {
    body[at..at + N].try_into().expect("the slice has N bytes")
}

fn checksum(body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&body[..CHECKSUM.start]);
    hasher.update(&[0; CHECKSUM.end - CHECKSUM.start]);
    hasher.update(&body[CHECKSUM.end..]);
    hasher.finalize()
}

/// Appends filler up to `size` bytes, from a xorshift generator seeded with the message ID.
fn fill(body: &mut Vec<u8>, id: MessageId, size: usize) {
    let mut state = (u64::from(id.producer) << 32 ^ id.sequence).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    while body.len() < size {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let bytes = state.to_be_bytes();
        body.extend_from_slice(&bytes[..bytes.len().min(size - body.len())]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: Identity = Identity {
        id: MessageId {
            producer: 7,
            sequence: 1 << 40,
        },
        sharding_key: Some(3),
        topic: 0x1234_5678,
        properties: 9,
    };

    #[test]
    fn a_body_of_any_size_round_trips() {
        for size in [0, HEADER_BYTES, 41, 47, 48, 1_000, 70_001] {
            let body = encode(&IDENTITY, size);
            assert_eq!(body.len(), size.max(HEADER_BYTES));
            assert_eq!(decode(&body), Ok(IDENTITY));
        }
        let keyless = Identity {
            sharding_key: None,
            ..IDENTITY
        };
        assert_eq!(decode(&encode(&keyless, 100)), Ok(keyless));
    }

    #[test]
    fn a_header_for_a_multipart_filler_is_valid() {
        let mut body = header(&IDENTITY, &[b"abc", b"", b"defgh"]).to_vec();
        body.extend_from_slice(b"abcdefgh");
        assert_eq!(decode(&body), Ok(IDENTITY));
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let body = encode(&IDENTITY, 90);
        for bit in 0..body.len() * 8 {
            let mut wrong = body.clone();
            wrong[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&wrong).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_combined_checksum_equals_the_direct_one() {
        for size in [0, 1, 7, 1000, 70_000] {
            let suffix: Vec<u8> = (0..size).map(|at| u8::try_from(at * 31 % 251).unwrap()).collect();
            let joined = header_with_suffix(
                &IDENTITY,
                &[7; PREFIX_BYTES],
                &CrcCombiner::new(size),
                crc32fast::hash(&suffix),
            );
            assert_eq!(joined, header(&IDENTITY, &[&[7; PREFIX_BYTES], &suffix]), "{size}");
        }
    }

    #[test]
    fn truncated_and_foreign_bodies_are_rejected() {
        let body = encode(&IDENTITY, 90);
        assert_eq!(
            decode(&body[..89]),
            Err(BodyError::Size {
                expected: 90,
                found: 89
            })
        );
        assert_eq!(decode(&body[..39]), Err(BodyError::Short { size: 39 }));
        assert!(matches!(decode(&[b'x'; 60]), Err(BodyError::Magic { .. })));
    }

    #[test]
    fn modified_properties_are_detected() {
        let identity = Identity {
            properties: name_checksum(b"TAGS=a"),
            ..IDENTITY
        };
        let (body, unrecorded) = (
            encode(&identity, 90),
            encode(
                &Identity {
                    properties: 0,
                    ..identity
                },
                90,
            ),
        );
        assert_eq!(decode_with(&body, b"TAGS=a"), Ok(identity));
        assert!(matches!(
            decode_with(&body, b"TAGS=b"),
            Err(BodyError::Properties { .. })
        ));
        assert!(decode_with(&unrecorded, b"TAGS=b").is_ok());
    }

    #[test]
    fn the_layout_is_the_documented_one() {
        let body = encode(&IDENTITY, 40);
        assert_eq!(&body[..12], b"RMQCHECK\0\0\0\x28");
        assert_eq!(body[16..20], 7_u32.to_be_bytes());
        assert_eq!(body[20..24], 3_u32.to_be_bytes());
        assert_eq!(body[24..32], (1_u64 << 40).to_be_bytes());
        assert_eq!(body[32..36], 0x1234_5678_u32.to_be_bytes());
    }
}
