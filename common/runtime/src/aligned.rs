//! Memory for direct I/O, which must begin and end at block boundaries.

use crate::direct_file::BLOCK_SIZE;
use bytes::Bytes;

/// Minimum size of an aligned range that is written without copying. For smaller ranges, pinning the pages for direct
/// I/O costs as much as a copy.
const LENT_SIZE_MIN: usize = 16 * BLOCK_SIZE;

/// A block-aligned buffer. The vector never grows, so it is never reallocated.
#[derive(Debug)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
}

impl AlignedBuffer {
    /// An empty buffer with capacity for `size` bytes.
    fn with_capacity(size: usize) -> AlignedBuffer {
        let mut memory: Vec<u8> = Vec::with_capacity(size + BLOCK_SIZE);
        let start = memory.as_ptr().align_offset(BLOCK_SIZE);
        assert!(start < BLOCK_SIZE, "a byte pointer can always be aligned");
        memory.resize(start, 0);
        AlignedBuffer { memory, start }
    }

    pub(crate) fn zeroed(size: usize) -> AlignedBuffer {
        let mut buffer = AlignedBuffer::with_capacity(size);
        buffer.memory.resize(buffer.start + size, 0);
        buffer
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }

    /// Converts the first `count` bytes into shared, immutable bytes.
    pub(crate) fn freeze(self, count: usize) -> Bytes {
        let end = self.memory.len().min(self.start + count);
        Bytes::from(self.memory).slice(self.start..end)
    }
}

/// Repacks the bytes into block-aligned parts. Large ranges that are already aligned are not copied.
pub(crate) fn in_whole_blocks(parts: Vec<Bytes>) -> Vec<Bytes> {
    let (mut aligned, mut to_copy, mut size) = (Vec::new(), Vec::new(), 0_usize);
    for mut part in parts {
        let head = size.next_multiple_of(BLOCK_SIZE) - size;
        let whole = part.len().saturating_sub(head) / BLOCK_SIZE * BLOCK_SIZE;
        size += part.len();
        if whole >= LENT_SIZE_MIN && (part.as_ptr().addr() + head).is_multiple_of(BLOCK_SIZE) {
            to_copy.push(part.split_to(head));
            aligned.extend(copy(&std::mem::take(&mut to_copy)));
            aligned.push(part.split_to(whole));
        }
        to_copy.push(part);
    }
    aligned.extend(copy(&to_copy));
    aligned
}

fn copy(parts: &[Bytes]) -> Option<Bytes> {
    let size: usize = parts.iter().map(Bytes::len).sum();
    let mut buffer = (size > 0).then(|| AlignedBuffer::with_capacity(size))?;
    parts.iter().for_each(|part| buffer.memory.extend_from_slice(part));
    Some(buffer.freeze(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(size: usize) -> Bytes {
        let mut memory = AlignedBuffer::zeroed(size);
        for (byte, number) in memory.bytes_mut().iter_mut().zip(0_u32..) {
            *byte = (number % 251) as u8;
        }
        memory.freeze(size)
    }

    fn cut(memory: &Bytes, places: &[usize]) -> Vec<Bytes> {
        let ends = places.iter().copied().chain([memory.len()]);
        let starts = [0].into_iter().chain(places.iter().copied());
        starts.zip(ends).map(|(start, end)| memory.slice(start..end)).collect()
    }

    #[test]
    fn parts_become_aligned_and_keep_their_bytes_wherever_they_lie_in_memory() {
        let memory = numbered(3 << 20);
        for places in [
            &[][..],
            &[1, 4096, 4097, 9000],
            &[4095, 1_048_575, 1_053_576, 1_053_576],
        ] {
            let as_on_disk = cut(&memory, places);
            let elsewhere: Vec<Bytes> = as_on_disk.iter().map(|part| Bytes::from(part.to_vec())).collect();
            let shifted = [
                &[Bytes::from_static(&[7; 512])],
                &as_on_disk[..],
                &[vec![0; 3584].into()],
            ]
            .concat();
            for parts in [as_on_disk, elsewhere, shifted] {
                let aligned = in_whole_blocks(parts.clone());
                assert!(aligned.concat() == parts.concat(), "cut at {places:?}");
                assert!(
                    aligned
                        .iter()
                        .all(|part| (part.as_ptr().addr() | part.len()) % BLOCK_SIZE == 0)
                );
            }
        }
    }

    #[test]
    fn only_blocks_that_two_parts_share_and_short_parts_are_copied() {
        let memory = numbered(100 * BLOCK_SIZE);
        let places = [
            30 * BLOCK_SIZE + 100,
            30 * BLOCK_SIZE + 200,
            80 * BLOCK_SIZE,
            84 * BLOCK_SIZE - 1,
        ];
        let runs: Vec<(bool, usize)> = in_whole_blocks(cut(&memory, &places))
            .iter()
            .map(|part| (memory.as_ptr_range().contains(&part.as_ptr()), part.len() / BLOCK_SIZE))
            .collect();
        assert_eq!(runs, [(true, 30), (false, 1), (true, 49), (false, 4), (true, 16)]);
    }
}
