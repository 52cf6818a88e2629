//! Derives the CRC-32 of a record from that of its body, and the CRC-32 of a batch from those of its records, so that
//! each appended byte is read once instead of three times.
//!
//! A CRC is a polynomial over GF(2), with the coefficient of x^0 in its highest bit. Appending n bytes multiplies it by
//! x^(8n) and adds their own CRC. `crc32fast` can combine CRCs too, but takes longer for that than for reading 1 KiB.

use protocol::message::record::Encoded;

const POLYNOMIAL: u32 = 0xedb8_8320;
const ONE: u32 = 1 << 31;
/// The factor for one byte, x^8.
const BYTE: u32 = ONE >> 8;
const SHORT_BITS: u32 = 11;

/// The factor for each length below 2^[`SHORT_BITS`].
static SHORT_FACTORS: [u32; 1 << SHORT_BITS] = {
    let (mut factors, mut length) = ([ONE; 1 << SHORT_BITS], 1);
    while length < factors.len() {
        factors[length] = multiply_bitwise(factors[length - 1], BYTE);
        length += 1;
    }
    factors
};

/// The factor for each power of two.
static POWER_FACTORS: [u32; usize::BITS as usize] = {
    let (mut factors, mut bit) = ([BYTE; usize::BITS as usize], 1);
    while bit < factors.len() {
        factors[bit] = multiply_bitwise(factors[bit - 1], factors[bit - 1]);
        bit += 1;
    }
    factors
};

/// The product of x^32 and each value of each byte of a polynomial.
static REMAINDERS: [[u32; 256]; 4] = {
    let (mut remainders, mut entry) = ([[0; 256]; 4], 0_u32);
    while entry < 4 * 256 {
        let (byte, value) = (entry / 256, entry % 256);
        remainders[byte as usize][value as usize] = multiply_bitwise(value << (8 * byte), POLYNOMIAL);
        entry += 1;
    }
    remainders
};

/// The CRC of `record`, which has just been encoded from a body of `body_size` bytes.
pub(crate) fn of_record(record: &[u8], encoded: Encoded, body_size: usize) -> u32 {
    let (head, rest) = record.split_at(encoded.body_at);
    let crc = extend(
        combine(crc32fast::hash(head), encoded.body_crc, body_size),
        &rest[body_size..],
    );
    debug_assert_eq!(crc, crc32fast::hash(record));
    crc
}

/// The CRC of some bytes with the CRC `crc`, followed by `bytes`.
pub(crate) fn extend(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.is_empty() {
        return crc;
    }
    let mut hasher = crc32fast::Hasher::new_with_initial(crc);
    hasher.update(bytes);
    hasher.finalize()
}

/// The CRC of two consecutive parts.
pub(crate) fn combine(first: u32, second: u32, second_size: usize) -> u32 {
    let mut shifted = multiply(first, SHORT_FACTORS[second_size % SHORT_FACTORS.len()]);
    let mut rest = second_size >> SHORT_BITS << SHORT_BITS;
    while rest != 0 {
        shifted = multiply(shifted, POWER_FACTORS[rest.trailing_zeros() as usize]);
        rest &= rest - 1;
    }
    shifted ^ second
}

/// Uses integer multiplications of every fourth bit. At most eight bits add up, so no carry reaches the next such bit.
#[inline(never)]
fn multiply(one: u32, other: u32) -> u32 {
    const FOURTHS: u64 = 0x1111_1111_1111_1111;
    let split = |value: u32| [0, 1, 2, 3].map(|shift| u64::from(value) & FOURTHS << shift);
    let (one, other) = (split(one), split(other));
    let mut product = 0;
    for shift in 0..4 {
        let sum = (0..4).fold(0, |sum, part| {
            sum ^ one[part].wrapping_mul(other[(4 + shift - part) % 4])
        });
        product |= sum & FOURTHS << shift;
    }
    // The product has 63 bits. Its low half holds the coefficients from x^32 on.
    let [a, b, c, d, high @ ..] = (product << 1).to_le_bytes();
    let remainders = REMAINDERS.iter().zip([a, b, c, d]);
    remainders.fold(u32::from_le_bytes(high), |sum, (table, byte)| {
        sum ^ table[usize::from(byte)]
    })
}

const fn multiply_bitwise(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while other != 0 {
        if other & ONE != 0 {
            product ^= one;
        }
        one = (one >> 1) ^ ((one & 1) * POLYNOMIAL);
        other <<= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extended_crc_equals_that_of_the_whole_at_every_size_and_alignment() {
        let mut bytes = vec![0; 1 << 18];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        for size in (0..4200).chain([65_535, 65_536, 200_001]) {
            for start in 0..64 {
                let part = &bytes[start..start + size];
                let (head, rest) = part.split_at(start.min(size));
                assert_eq!(
                    extend(crc32fast::hash(head), rest),
                    crc32fast::hash(part),
                    "{size} bytes at {start}"
                );
            }
        }
    }

    #[test]
    fn combining_equals_the_librarys_for_all_short_and_some_long_sizes() {
        let long = (SHORT_BITS..40).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (3 << bit) + 77]);
        for size in (1..4200_usize).chain(long) {
            let random = crc32fast::hash(&size.to_le_bytes());
            for (first, second) in [(0, 0), (u32::MAX, 1), (random, !random)] {
                let mut expected = crc32fast::Hasher::new_with_initial(first);
                expected.combine(&crc32fast::Hasher::new_with_initial_len(second, size as u64));
                assert_eq!(combine(first, second, size), expected.finalize(), "{size} bytes");
            }
        }
        assert_eq!(combine(7, crc32fast::hash(b""), 0), 7);
    }
}
