//! Finds bytes in short texts, 16 at a time. Header fields and properties are so short that a call of `memchr` costs
//! several times as much as the search, so these functions are inlined.

use wide::u8x16;

const LANE: usize = 16;

/// The position of the first `byte` at or after `from`.
#[inline(always)]
pub(crate) fn byte(bytes: &[u8], from: usize, byte: u8) -> Option<usize> {
    find(bytes, from, |lane| lane.simd_eq(u8x16::splat(byte)))
}

/// The position of the first of either byte at or after `from`.
#[inline(always)]
pub(crate) fn either(bytes: &[u8], from: usize, [one, other]: [u8; 2]) -> Option<usize> {
    find(bytes, from, |lane| {
        lane.simd_eq(u8x16::splat(one)) | lane.simd_eq(u8x16::splat(other))
    })
}

/// The position of the first quote or backslash at or after `from`.
#[inline(always)]
pub(crate) fn quote_or_backslash(bytes: &[u8], from: usize) -> Option<usize> {
    either(bytes, from, *b"\"\\")
}

/// The position of the first byte at or after `from` that a JSON string must escape.
#[inline(always)]
pub(crate) fn needing_escape(bytes: &[u8], from: usize) -> Option<usize> {
    let controls = |lane: u8x16| lane.min(u8x16::splat(0x1f)).simd_eq(lane);
    find(bytes, from, |lane| quotes_and_backslashes(lane) | controls(lane))
}

/// The last position of `first` that has `second` at `distance` after it.
#[inline(always)]
pub(crate) fn last_pair(bytes: &[u8], [first, second]: [u8; 2], distance: usize) -> Option<usize> {
    let seconds = bytes.get(distance..)?;
    let firsts = bytes.get(..seconds.len())?;
    let Some(first_lanes) = firsts.first_chunk().zip(seconds.first_chunk()) else {
        return firsts.iter().zip(seconds).rposition(|pair| pair == (&first, &second));
    };
    let last_in = |(one, other): (&[u8; LANE], &[u8; LANE])| {
        let both = u8x16::from_array(*one).simd_eq(u8x16::splat(first))
            & u8x16::from_array(*other).simd_eq(u8x16::splat(second));
        both.to_bitmask().checked_ilog2().map(|highest| highest as usize)
    };
    let mut start = firsts.len();
    for lanes in firsts.as_rchunks().1.iter().zip(seconds.as_rchunks().1).rev() {
        start = start.wrapping_sub(LANE);
        if let Some(found) = last_in(lanes) {
            return Some(start.wrapping_add(found));
        }
    }
    last_in(first_lanes)
}

/// A bit for each quote and backslash, from the lowest bit on.
#[inline(always)]
pub(crate) fn all_quotes_and_backslashes(bytes: &[u8; 64]) -> u64 {
    let masks = bytes
        .as_chunks()
        .0
        .iter()
        .map(|lane| quotes_and_backslashes(u8x16::from_array(*lane)).to_bitmask());
    masks.rfold(0, |all, mask| all << LANE | u64::from(mask))
}

#[inline(always)]
fn quotes_and_backslashes(lane: u8x16) -> u8x16 {
    lane.simd_eq(u8x16::splat(b'"')) | lane.simd_eq(u8x16::splat(b'\\'))
}

/// Positions lie within a slice, so they cannot overflow. Wrapping operations save the checks.
#[inline(always)]
fn find(bytes: &[u8], mut from: usize, matches: impl Fn(u8x16) -> u8x16) -> Option<usize> {
    while let Some(lane) = bytes.get(from..)?.first_chunk() {
        let mask = matches(u8x16::from_array(*lane)).to_bitmask();
        if mask != 0 {
            return Some(from.wrapping_add(mask.trailing_zeros() as usize));
        }
        from = from.wrapping_add(LANE);
    }
    find_near_end(bytes, from, matches)
}

/// Searches the last 16 bytes, and ignores those before `from`.
#[inline(always)]
fn find_near_end(bytes: &[u8], from: usize, matches: impl Fn(u8x16) -> u8x16) -> Option<usize> {
    let lane = u8x16::from_array(
        bytes
            .last_chunk()
            .map_or_else(|| padded(bytes).to_le_bytes(), |lane| *lane),
    );
    let mask = matches(lane).to_bitmask() << bytes.len().wrapping_sub(from) >> LANE;
    (mask != 0).then(|| from.wrapping_add(mask.trailing_zeros() as usize))
}

/// A lane that ends with `bytes`, in little-endian order. It is built in registers from both ends, because a wide load
/// after a short copy stalls the processor.
#[inline(never)]
fn padded(bytes: &[u8]) -> u128 {
    let unused_bits = 8 * (LANE - bytes.len());
    if let Some((first, last)) = bytes.first_chunk().zip(bytes.last_chunk()) {
        u128::from(u64::from_le_bytes(*first)) << unused_bits | u128::from(u64::from_le_bytes(*last)) << 64
    } else if let Some((first, last)) = bytes.first_chunk().zip(bytes.last_chunk()) {
        u128::from(u32::from_le_bytes(*first)) << unused_bits | u128::from(u32::from_le_bytes(*last)) << 96
    } else {
        bytes.iter().fold(0, |lane, byte| lane >> 8 | u128::from(*byte) << 120)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_search_agrees_with_a_loop_for_each_length_start_and_position() {
        for length in 0..50 {
            for (at, value) in (0..length).flat_map(|at| [0, 0x1f, b' ', b'"', b'\\', 0x80].map(|value| (at, value))) {
                let mut bytes = vec![b'x'; length];
                bytes[at] = value;
                for from in [0, at, at + 1, length, length + 1, length + 100, usize::MAX] {
                    let expected = |is_match: bool| (is_match && from <= at).then_some(at);
                    let is_mark = value == b'"' || value == b'\\';
                    assert_eq!(byte(&bytes, from, 0), expected(value == 0));
                    assert_eq!(quote_or_backslash(&bytes, from), expected(is_mark));
                    assert_eq!(needing_escape(&bytes, from), expected(is_mark || value < 0x20));
                }
            }
        }
    }
}
