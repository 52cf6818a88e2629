//! The checked input and the bounded output of a decompressor.

/// Why decompression ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The output reached its limit.
    Limit,
    /// The input is corrupt, or needs a dictionary.
    Invalid,
}

pub(super) fn require(condition: bool) -> Result<(), Stop> {
    condition.then_some(()).ok_or(Stop::Invalid)
}

/// Removes `count` bytes from the front of the input.
pub(super) fn take<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8], Stop> {
    let (taken, rest) = input.split_at_checked(count).ok_or(Stop::Invalid)?;
    *input = rest;
    Ok(taken)
}

/// Removes a little-endian number of `count` bytes from the front of the input.
pub(super) fn number(input: &mut &[u8], count: usize) -> Result<usize, Stop> {
    Ok(take(input, count)?
        .iter()
        .rev()
        .fold(0, |value, &byte| (value << 8) | usize::from(byte)))
}

/// Decodes each frame that begins with `magic`. LZ4 and Zstandard share the format of skippable frames.
pub(super) fn frames(
    mut input: &[u8],
    magic: usize,
    mut frame: impl FnMut(&mut &[u8]) -> Result<(), Stop>,
) -> Result<(), Stop> {
    while !input.is_empty() {
        let found = number(&mut input, 4)?;
        if found == magic {
            frame(&mut input)?;
        } else {
            require(found >> 4 == 0x184_D2A5)?;
            let size = number(&mut input, 4)?;
            take(&mut input, size)?;
        }
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct Output {
    bytes: Vec<u8>,
    max: usize,
}

impl Output {
    pub(super) fn new(max: usize) -> Output {
        Output { bytes: Vec::new(), max }
    }

    pub(super) fn room(&self) -> usize {
        self.max - self.bytes.len()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        let fitting = bytes.len().min(self.room());
        self.bytes.extend_from_slice(&bytes[..fitting]);
        (fitting == bytes.len()).then_some(()).ok_or(Stop::Limit)
    }

    /// Appends `count` bytes that begin `distance` bytes before the end. The ranges may overlap.
    pub(super) fn repeat(&mut self, distance: usize, mut count: usize) -> Result<(), Stop> {
        require((1..=self.bytes.len()).contains(&distance))?;
        let from = self.bytes.len() - distance;
        while count > 0 {
            let step = count.min(self.bytes.len() - from).min(self.room());
            if step == 0 {
                return Err(Stop::Limit);
            }
            self.bytes.extend_from_within(from..from + step);
            count -= step;
        }
        Ok(())
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
