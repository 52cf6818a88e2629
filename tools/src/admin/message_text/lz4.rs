//! Decodes the LZ4 frame format. Its checksums are skipped, because the broker verifies every record that it serves.

use super::stream::{Output, Stop, frames, number, require, take};

const MAGIC: usize = 0x184D_2204;
/// The bit of a block's size that marks it as uncompressed.
const STORED: usize = 1 << 31;

pub(super) fn decode(input: &[u8], output: &mut Output) -> Result<(), Stop> {
    frames(input, MAGIC, |input| frame(input, output))
}

fn frame(input: &mut &[u8], output: &mut Output) -> Result<(), Stop> {
    let flags = number(input, 1)?;
    // Version 1, without a dictionary.
    require(flags & 0xC1 == 0x40)?;
    let size_if = |flag: usize, size: usize| if flags & flag == 0 { 0 } else { size };
    // The block size limit, the content size and the header checksum.
    take(input, 2 + size_if(0x08, 8))?;
    loop {
        let size = number(input, 4)?;
        if size == 0 {
            return take(input, size_if(0x04, 4)).map(drop);
        }
        let data = take(input, size & !STORED)?;
        if size & STORED == 0 {
            block(data, output)?;
        } else {
            output.push(data)?;
        }
        take(input, size_if(0x10, 4))?;
    }
}

fn block(mut input: &[u8], output: &mut Output) -> Result<(), Stop> {
    loop {
        let token = number(&mut input, 1)?;
        let literals = length(&mut input, token >> 4)?;
        output.push(take(&mut input, literals)?)?;
        if input.is_empty() {
            return Ok(());
        }
        let distance = number(&mut input, 2)?;
        output.repeat(distance, length(&mut input, token & 15)? + 4)?;
    }
}

/// A length of 15 continues in the following bytes, up to the first that is not 255.
fn length(input: &mut &[u8], mut length: usize) -> Result<usize, Stop> {
    let mut continues = length == 15;
    while continues {
        let more = number(input, 1)?;
        length += more;
        continues = more == 255;
    }
    Ok(length)
}
