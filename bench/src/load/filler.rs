//! Generates message bodies that differ from each other and have the requested compressibility.
//!
//! Each body is a slice of one shared pool, so nothing is copied. The offset changes with each message, so that
//! deduplication or compression across messages gains little.

use bytes::Bytes;

/// Extra pool size in addition to the largest body. Small enough to stay in the L2 cache.
const SPARE: usize = 64 * 1024;
/// Block size of the pool. Each block has a constant part and a random part, so that all slices compress equally well.
const RUN: usize = 64;
/// Alignment of the start of a body in the pool.
const STEP: usize = 64;
const SLOTS: usize = SPARE / STEP;

/// The pool of bytes from which bodies are sliced.
#[derive(Clone, Debug)]
pub struct Filler {
    pool: Bytes,
    next: usize,
    /// For each start slot, the size and checksum of the last body that started there.
    checksums: Vec<(usize, u32)>,
}

impl Filler {
    /// Creates a pool for bodies of up to `size_max` bytes. `compressible` is the fraction (0 to 1) of the size that
    /// compression saves.
    #[must_use]
    pub fn new(size_max: usize, compressible: f64, seed: u64) -> Filler {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "the result is between 0 and 64"
        )]
        let constant = (compressible.clamp(0.0, 1.0) * RUN as f64).round() as usize;
        let mut state = seed | 1;
        let bytes = (0..size_max + SPARE).map(|at| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let [random, ..] = state.to_le_bytes();
            if at % RUN < constant { b'.' } else { random }
        });
        Filler {
            pool: bytes.collect(),
            next: 0,
            checksums: vec![(0, 0); SLOTS],
        }
    }

    /// Returns the next body of `size` bytes.
    pub fn next_body(&mut self, size: usize) -> Bytes {
        let from = self.next * STEP;
        // 7 is coprime to the number of slots, so every slot is used and consecutive bodies overlap less.
        self.next = (self.next + 7) % SLOTS;
        self.pool.slice(from..from + size)
    }

    /// Like [`Filler::next_body`], but also returns the CRC32 of the body, skipping the first `without` bytes. The
    /// checksum is cached per slot while the size stays the same. `without` must be the same in every call.
    pub fn next_body_with_checksum(&mut self, size: usize, without: usize) -> (Bytes, u32) {
        let slot = self.next;
        let bytes = self.next_body(size);
        let known = &mut self.checksums[slot];
        if known.0 != size {
            *known = (size, crc32fast::hash(&bytes[without..]));
        }
        (bytes, known.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn deflated(bytes: &[u8]) -> f64 {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap().len() as f64 / bytes.len() as f64
    }

    #[test]
    fn compression_saves_the_requested_fraction() {
        for share in [0.0, 0.25, 0.5, 0.75, 0.9] {
            let body = Filler::new(16_384, share, 7).next_body(16_384);
            let left = deflated(&body);
            assert!(
                (left - (1.0 - share)).abs() < 0.08,
                "compressible {share}, compressed to {left}"
            );
        }
    }

    #[test]
    fn cached_checksums_stay_correct_when_sizes_change() {
        let mut filler = Filler::new(300, 0.0, 7);
        for number in 0..3 * SPARE / STEP {
            let (bytes, checksum) = filler.next_body_with_checksum(100 + number / 700 * 100 % 300, 8);
            assert_eq!(checksum, crc32fast::hash(&bytes[8..]), "body {number}");
        }
    }

    #[test]
    fn bodies_differ_and_have_their_size() {
        let mut filler = Filler::new(100, 0.0, 7);
        let (first, second) = (filler.next_body(100), filler.next_body(60));
        assert_eq!((first.len(), second.len()), (100, 60));
        assert_ne!(first.slice(..60), second);
    }
}
