//! The entropy codes of Zstandard: FSE and Huffman (RFC 8878, section 4).

use super::stream::{Stop, number, require, take};

const HUFFMAN_BITS_MAX: usize = 11;

/// Returns up to 32 bits, starting at bit `at`. Bits after the end are zero.
fn bits_at(data: &[u8], at: usize, count: usize) -> usize {
    let bytes = data.iter().skip(at / 8).take(5).rev();
    (bytes.fold(0, |value, &byte| (value << 8) | usize::from(byte)) >> (at % 8)) & ((1 << count) - 1)
}

fn log2(value: usize) -> usize {
    value.ilog2() as usize
}

/// A bit stream that is read from its end.
pub(super) struct Bits<'a> {
    data: &'a [u8],
    left: usize,
    is_overrun: bool,
}

impl<'a> Bits<'a> {
    pub(super) fn new(data: &'a [u8]) -> Result<Bits<'a>, Stop> {
        // The highest set bit marks the end.
        let last = data.last().filter(|&&byte| byte != 0).ok_or(Stop::Invalid)?;
        let left = (data.len() - 1) * 8 + log2(usize::from(*last));
        Ok(Bits {
            data,
            left,
            is_overrun: false,
        })
    }

    fn peek(&self, count: usize) -> usize {
        let present = count.min(self.left);
        bits_at(self.data, self.left - present, present) << (count - present)
    }

    pub(super) fn read(&mut self, count: usize) -> usize {
        let value = self.peek(count);
        self.is_overrun |= count > self.left;
        self.left = self.left.saturating_sub(count);
        value
    }

    pub(super) fn finish(&self) -> Result<(), Stop> {
        require(self.left == 0 && !self.is_overrun)
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct State {
    pub(super) symbol: usize,
    bits: usize,
    base: usize,
}

/// An FSE decoding table.
pub(super) struct Fse(Vec<State>);

impl Fse {
    pub(super) fn constant(symbol: usize) -> Fse {
        Fse(vec![State {
            symbol,
            bits: 0,
            base: 0,
        }])
    }

    /// Each of `counts` is a symbol's probability plus 1, so 0 means "less than 1". They must fill the table exactly.
    pub(super) fn new(log: usize, counts: &[usize]) -> Fse {
        let size = 1 << log;
        let mut states = vec![State::default(); size];
        let mut end = size;
        for (symbol, _count) in counts.iter().enumerate().filter(|(_symbol, count)| **count == 0) {
            end -= 1;
            states[end].symbol = symbol;
        }
        let step = size / 2 + size / 8 + 3;
        let places = (0..size).map(|turn| turn * step % size).filter(|&place| place < end);
        let symbols = counts.iter().enumerate();
        let symbols = symbols.flat_map(|(symbol, count)| std::iter::repeat_n(symbol, count.saturating_sub(1)));
        for (place, symbol) in places.zip(symbols) {
            states[place].symbol = symbol;
        }
        let mut next: Vec<usize> = counts.iter().map(|count| count.saturating_sub(1).max(1)).collect();
        for state in &mut states {
            let rank = next[state.symbol];
            next[state.symbol] += 1;
            state.bits = log - log2(rank);
            state.base = (rank << state.bits) - size;
        }
        Fse(states)
    }

    /// Reads a table description.
    pub(super) fn read(input: &mut &[u8], log_max: usize) -> Result<Fse, Stop> {
        let log = bits_at(input, 0, 4) + 5;
        require(log <= log_max)?;
        let (mut at, mut remaining, mut counts) = (4_usize, 1_usize << log, Vec::new());
        while remaining > 0 {
            let width = log2(remaining + 1) + 1;
            let (value, half) = (bits_at(input, at, width), 1 << (width - 1));
            // This many small values are written with one bit less.
            let short = 2 * half - 2 - remaining;
            let is_short = value % half < short;
            let count = if is_short || value < half {
                value % half
            } else {
                value - short
            };
            at += width - usize::from(is_short);
            remaining -= count.abs_diff(1);
            counts.push(count);
            let mut has_more_zeros = count == 1;
            while has_more_zeros && counts.len() <= 256 {
                let zeros = bits_at(input, at, 2);
                at += 2;
                counts.resize(counts.len() + zeros, 1);
                has_more_zeros = zeros == 3;
            }
            require(counts.len() <= 256)?;
        }
        take(input, at.div_ceil(8))?;
        Ok(Fse::new(log, &counts))
    }

    pub(super) fn first(&self, bits: &mut Bits<'_>) -> State {
        self.0[bits.read(log2(self.0.len()))]
    }

    pub(super) fn after(&self, state: State, bits: &mut Bits<'_>) -> State {
        self.0[state.base + bits.read(state.bits)]
    }
}

/// A Huffman decoding table: the symbol and the code length for each prefix.
pub(super) struct Huffman(Vec<(u8, usize)>);

impl Huffman {
    pub(super) fn read(input: &mut &[u8]) -> Result<Huffman, Stop> {
        let mut weights = weights(input)?;
        require(weights.iter().all(|&weight| weight <= HUFFMAN_BITS_MAX))?;
        let sum: usize = weights.iter().map(|weight| (1_usize << weight) / 2).sum();
        require(sum > 0)?;
        let width = log2(sum) + 1;
        // The last weight is implied: it completes a power of two.
        let rest = (1_usize << width) - sum;
        require(width <= HUFFMAN_BITS_MAX && rest.is_power_of_two())?;
        weights.push(log2(rest) + 1);
        let mut table = Vec::new();
        for weight in 1..=width {
            for (symbol, _weight) in (0..=u8::MAX).zip(&weights).filter(|(_symbol, own)| **own == weight) {
                table.resize(table.len() + (1 << (weight - 1)), (symbol, width + 1 - weight));
            }
        }
        require(table.len() == 1 << width)?;
        Ok(Huffman(table))
    }

    pub(super) fn decode(&self, stream: &[u8], count: usize, literals: &mut Vec<u8>) -> Result<(), Stop> {
        let (mut bits, width) = (Bits::new(stream)?, log2(self.0.len()));
        for _ in 0..count {
            let (symbol, length) = self.0[bits.peek(width)];
            bits.read(length);
            literals.push(symbol);
        }
        bits.finish()
    }
}

fn weights(input: &mut &[u8]) -> Result<Vec<usize>, Stop> {
    let header = number(input, 1)?;
    if header > 127 {
        let count = header - 127;
        let halves = take(input, count.div_ceil(2))?
            .iter()
            .flat_map(|byte| [byte >> 4, byte & 15]);
        return Ok(halves.take(count).map(usize::from).collect());
    }
    let mut data = take(input, header)?;
    let table = Fse::read(&mut data, 6)?;
    let mut bits = Bits::new(data)?;
    // Two states take turns until the stream runs out.
    let (mut current, mut other) = (table.first(&mut bits), table.first(&mut bits));
    let mut weights = Vec::new();
    while !bits.is_overrun {
        require(weights.len() < 254)?;
        weights.push(current.symbol);
        (current, other) = (other, table.after(current, &mut bits));
    }
    weights.push(current.symbol);
    Ok(weights)
}
