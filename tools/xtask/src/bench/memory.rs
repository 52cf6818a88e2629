//! Gives every measurement memory that is equally fast to use.
//!
//! A virtual machine may return its free pages to its host after some seconds. Their next use then costs a fault on the
//! host, so a broker that fills the page cache would have one of two speeds, depending on the preceding load.

/// Writes to this much new memory, and frees it. The kernel hands out recently freed pages first.
pub(super) fn touch(mib: u32) {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = bytes_to_touch(&info, mib);
    drop(std::hint::black_box(vec![1_u8; bytes]));
}

/// More than the free memory would evict the page cache.
fn bytes_to_touch(meminfo: &str, mib: u32) -> usize {
    let free = meminfo.lines().find_map(|line| line.strip_prefix("MemFree:"));
    let free_kib = free.and_then(|value| value.trim().trim_end_matches(" kB").parse::<usize>().ok());
    (free_kib.unwrap_or(0) / 2).min((mib as usize) << 10) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_half_of_the_free_memory_is_touched() {
        let meminfo = "MemTotal:       65536 kB\nMemFree:         8192 kB\n";
        assert_eq!([1, 100].map(|mib| bytes_to_touch(meminfo, mib)), [1 << 20, 4 << 20]);
        assert_eq!(bytes_to_touch("", 100), 0);
    }
}
