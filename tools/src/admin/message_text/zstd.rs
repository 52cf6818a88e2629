//! Decodes Zstandard frames without a dictionary (RFC 8878). Their checksums are skipped, because the broker verifies
//! every record that it serves.

use super::entropy::{Bits, Fse, Huffman};
use super::stream::{Output, Stop, frames, number, require, take};

const MAGIC: usize = 0xFD2F_B528;
const BLOCK_MAX: usize = 128 << 10;

/// For literal lengths, offsets and match lengths: the largest accuracy, the predefined accuracy, and the predefined
/// probabilities plus 1.
#[rustfmt::skip]
const TABLES: [(usize, usize, &[usize]); 3] = [
    (9, 6, &[5, 4, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 3, 2, 2, 2, 2, 2,
        0, 0, 0, 0]),
    (8, 5, &[2, 2, 2, 2, 2, 2, 3, 3, 3, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 0, 0, 0, 0, 0]),
    (9, 6, &[2, 5, 4, 3, 3, 3, 3, 3, 3, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2,
        2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 0, 0, 0, 0, 0, 0, 0]),
];
/// The number of codes that are lengths themselves, and the extra bits of each further code.
type Lengths = (usize, &'static [usize]);
const LITERAL_LENGTHS: Lengths = (16, &[1, 1, 1, 1, 2, 2, 3, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]);
const MATCH_LENGTHS: Lengths = (
    32,
    &[1, 1, 1, 1, 2, 2, 3, 3, 4, 4, 5, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16],
);

pub(super) fn decode(input: &[u8], output: &mut Output) -> Result<(), Stop> {
    // A block costs time even if it has no output, so the limit also bounds the number of blocks.
    let mut blocks_left = 64 + output.room() / 256;
    frames(input, MAGIC, |input| frame(input, output, &mut blocks_left))
}

fn frame(input: &mut &[u8], output: &mut Output, blocks_left: &mut usize) -> Result<(), Stop> {
    let flags = number(input, 1)?;
    let single_segment = (flags >> 5) & 1;
    // The window size and the content size are not needed, because all output stays in memory.
    take(input, 1 - single_segment)?;
    require(number(input, [0, 1, 2, 4][flags & 3])? == 0)?;
    take(input, [single_segment, 2, 4, 8][flags >> 6])?;
    let mut history = History {
        huffman: None,
        tables: [None, None, None],
        distances: [1, 4, 8],
    };
    loop {
        *blocks_left = blocks_left.checked_sub(1).ok_or(Stop::Limit)?;
        let header = number(input, 3)?;
        let size = header >> 3;
        require(size <= BLOCK_MAX)?;
        match (header >> 1) & 3 {
            0 => output.push(take(input, size)?)?,
            1 => output.push(&take(input, 1)?.repeat(size))?,
            2 => history.block(take(input, size)?, output)?,
            _ => return Err(Stop::Invalid),
        }
        if header & 1 == 1 {
            let checksum_size = flags & 4;
            return take(input, checksum_size).map(drop);
        }
    }
}

/// The state that a block inherits from earlier blocks.
struct History {
    huffman: Option<Huffman>,
    tables: [Option<Fse>; 3],
    distances: [usize; 3],
}

impl History {
    fn block(&mut self, mut input: &[u8], output: &mut Output) -> Result<(), Stop> {
        let literals = self.literals(&mut input)?;
        let mut literals = literals.as_slice();
        let count = match number(&mut input, 1)? {
            0 => return output.push(literals),
            count @ 1..128 => count,
            255 => number(&mut input, 2)? + 0x7F00,
            high => ((high - 128) << 8) + number(&mut input, 1)?,
        };
        self.read_tables(&mut input)?;
        let [Some(literal_table), Some(offset_table), Some(match_table)] = &self.tables else {
            return Err(Stop::Invalid);
        };
        let bits = &mut Bits::new(input)?;
        let (mut literal, mut offset, mut matched) = (
            literal_table.first(bits),
            offset_table.first(bits),
            match_table.first(bits),
        );
        for left in (0..count).rev() {
            require(offset.symbol < 32)?;
            let value = (1 << offset.symbol) + bits.read(offset.symbol);
            let match_length = length(MATCH_LENGTHS, matched.symbol, bits)? + 3;
            let literal_length = length(LITERAL_LENGTHS, literal.symbol, bits)?;
            output.push(take(&mut literals, literal_length)?)?;
            output.repeat(distance(&mut self.distances, value, literal_length), match_length)?;
            if left > 0 {
                literal = literal_table.after(literal, bits);
                matched = match_table.after(matched, bits);
                offset = offset_table.after(offset, bits);
            }
        }
        bits.finish()?;
        output.push(literals)
    }

    fn read_tables(&mut self, input: &mut &[u8]) -> Result<(), Stop> {
        let modes = number(input, 1)?;
        for ((table, (log_max, log, counts)), shift) in self.tables.iter_mut().zip(TABLES).zip([6, 4, 2]) {
            match (modes >> shift) & 3_usize {
                0 => *table = Some(Fse::new(log, counts)),
                1 => *table = Some(Fse::constant(number(input, 1)?)),
                2 => *table = Some(Fse::read(input, log_max)?),
                _repeated => {}
            }
        }
        Ok(())
    }

    fn literals(&mut self, input: &mut &[u8]) -> Result<Vec<u8>, Stop> {
        let first = usize::from(*input.first().ok_or(Stop::Invalid)?);
        let (kind, format) = (first & 3, (first >> 2) & 3);
        if kind < 2 {
            let (header_size, shift): (usize, usize) = [(1, 3), (2, 4), (1, 3), (3, 4)][format];
            let count = number(input, header_size)? >> shift;
            require(count <= BLOCK_MAX)?;
            return Ok(if kind == 0 {
                take(input, count)?.to_vec()
            } else {
                take(input, 1)?.repeat(count)
            });
        }
        let (header_size, width): (usize, usize) = [(3, 10), (3, 10), (4, 14), (5, 18)][format];
        let sizes = number(input, header_size)? >> 4;
        let (count, mut data) = (sizes & ((1 << width) - 1), take(input, sizes >> width)?);
        require(count <= BLOCK_MAX)?;
        if kind == 2 {
            self.huffman = Some(Huffman::read(&mut data)?);
        }
        let huffman = self.huffman.as_ref().ok_or(Stop::Invalid)?;
        let mut literals = Vec::with_capacity(count);
        if format > 0 {
            for size in [number(&mut data, 2)?, number(&mut data, 2)?, number(&mut data, 2)?] {
                huffman.decode(take(&mut data, size)?, count.div_ceil(4), &mut literals)?;
            }
        }
        let rest = count.checked_sub(literals.len()).ok_or(Stop::Invalid)?;
        huffman.decode(data, rest, &mut literals)?;
        Ok(literals)
    }
}

fn length((direct, widths): Lengths, code: usize, bits: &mut Bits<'_>) -> Result<usize, Stop> {
    let Some(index) = code.checked_sub(direct) else {
        return Ok(code);
    };
    let width = *widths.get(index).ok_or(Stop::Invalid)?;
    let before: usize = widths[..index].iter().map(|width| 1_usize << width).sum();
    Ok(direct + before + bits.read(width))
}

/// Resolves an offset value. The values 1 to 3 refer to recent distances.
fn distance(recent: &mut [usize; 3], value: usize, literal_length: usize) -> usize {
    let index = value - usize::from(literal_length > 0);
    let distance = match index {
        _ if value > 3 => value - 3,
        3 => recent[0] - 1,
        _ => recent[index],
    };
    recent[..=index.min(2)].rotate_right(1);
    recent[0] = distance;
    distance
}
