//! The CRC-32 that ends every block, page, metadata object and manifest.
//!
//! It also covers the object's name and the position within it, so intact bytes in the wrong place fail verification.

pub(crate) const SIZE: usize = 4;

pub(crate) fn of(name: &str, at: usize, content: &[u8]) -> [u8; SIZE] {
    let mut crc = crc32fast::Hasher::new();
    crc.update(name.as_bytes());
    crc.update(&(at as u64).to_be_bytes());
    crc.update(content);
    crc.finalize().to_be_bytes()
}

/// Appends the checksum of `object[from..]`.
pub(crate) fn append(name: &str, object: &mut Vec<u8>, from: usize) {
    let crc = of(name, from, &object[from..]);
    object.extend(crc);
}

/// Verifies bytes that were read at position `at`, and returns them without the checksum.
pub(crate) fn strip<'a>(name: &str, at: usize, bytes: &'a [u8]) -> Result<&'a [u8], String> {
    match bytes.split_last_chunk() {
        Some((content, crc)) if *crc == of(name, at, content) => Ok(content),
        _ => Err(format!("the {} bytes at {at} do not match their checksum", bytes.len())),
    }
}
