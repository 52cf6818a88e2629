//! Real mappings whose pages vanish.

use super::*;
use crate::{MappedWindow, OpenOptions};
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

const SIZE: usize = 1 << 20;

fn contents() -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(1);
    (0..SIZE).map(|_| random.u8(..)).collect()
}

fn cached_file() -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&contents()).unwrap();
    file.as_file().sync_all().unwrap();
    rustix::fs::fcntl_setfl(&file, OFlags::NOATIME).unwrap();
    file
}

fn map(file: &File) -> Pages {
    match Pages::map(file, 0..SIZE as u64) {
        Ok(pages) => pages,
        Err(error) if crate::kernel::is_unavailable(&error) => skip::because(&format!("no mapped windows: {error}")),
        Err(error) => panic!("{error}"),
    }
}

fn evict(file: &File) {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
}

#[test]
fn a_page_that_is_truncated_after_the_check_fails_the_copy() {
    let file = cached_file();
    let (pages, other) = (map(file.as_file()), map(file.as_file()));
    let ranges = [(10, 100), (SIZE as u64 / 2, 100), (SIZE as u64 - 100, 100)];
    assert_eq!(pages.copy_cached(&ranges, &mut Vec::new()), Ok(()));
    file.as_file().set_len(1000).unwrap();
    assert_eq!(other.copy(&ranges, &mut Vec::new()), Err(Miss::LostPage));
    let mut kept = Vec::new();
    assert_eq!(pages.copy_cached(&ranges, &mut kept), Err(Miss::LostPage));
    kept.clear();
    assert_eq!(other.copy(&ranges[..1], &mut kept), Ok(()));
    assert_eq!(kept, contents()[10..110]);
    assert_eq!(other.copy_cached(&ranges, &mut kept), Err(Miss::LostPage), "again");
}

/// A core would wait for the disk if either of these loaded a page.
#[test]
fn an_evicted_page_is_neither_copied_nor_mapped() {
    let file = cached_file();
    let pages = map(file.as_file());
    // SAFETY: no reference to the mapping exists. The kernel's reclaim also unmaps a page before it evicts it.
    unsafe { pages.map.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) }.unwrap();
    evict(file.as_file());
    if cached_end(&pages.map, 0..SIZE).unwrap() > 0 {
        skip::because("the temporary directory's file system does not evict pages");
    }
    assert_eq!(
        pages.copy(&[(0, 100), (9000, 100)], &mut Vec::new()),
        Err(Miss::LostPage)
    );
    assert_eq!(map(file.as_file()).populated, 0);
    assert_eq!(cached_end(&pages.map, 0..SIZE).unwrap(), 0);
}

#[test]
fn a_window_ends_with_its_file_and_does_not_outlive_its_drop() {
    let file = cached_file();
    drop(map(file.as_file()));
    let name = file.path().file_name().unwrap().to_str().unwrap();
    let is_mapped = || std::fs::read_to_string("/proc/self/maps").unwrap().contains(name);
    let work = async {
        let opened = crate::File::open(file.path(), OpenOptions::existing()).await.unwrap();
        let (start, end) = (SIZE as u64 / 2, SIZE as u64);
        let window = MappedWindow::new(&opened, start..2 * end);
        crate::mapped_window::unmapped().await;
        assert!(is_mapped());
        let mut copied = vec![7];
        for outside in [(start - 1, 2), (end - 1, 2), (u64::MAX, 2), (start, usize::MAX)] {
            assert!(!window.copy(&[(start, 1), outside, (end - 1, 1)], &mut copied));
        }
        assert!(window.copy(&[(start, 5000), (end - 3, 3)], &mut copied));
        let all = contents();
        assert_eq!(copied, [&[7], &all[SIZE / 2..][..5000], &all[SIZE - 3..]].concat());

        file.as_file().set_len(end - (128 << 10)).unwrap();
        assert!(!window.copy(&[(start, 1), (end - 1, 1)], &mut copied));
        assert!(
            !window.copy(&[(start, 1)], &mut copied),
            "the mapping may hold zeros now"
        );
        drop(window);
        crate::mapped_window::unmapped().await;
        assert!(!is_mapped());
    };
    crate::core::run_here(&crate::probe::probe(), work).unwrap();
}

/// Runs itself in a child process for each cause.
#[test]
fn another_bus_error_still_ends_the_process() {
    const CAUSE: &str = "RINGMQ_TEST_BUS_ERROR";
    let Ok(cause) = std::env::var(CAUSE) else {
        drop(map(cached_file().as_file()));
        for cause in ["fault", "fault during a copy", "signal"] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.arg("another_bus_error_still_ends_the_process").env(CAUSE, cause);
            let status = child.output().unwrap().status;
            assert_eq!(status.signal(), Some(libc::SIGBUS), "{cause}: {status}");
        }
        return;
    };
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable).unwrap();
    if cause == "signal" {
        // SAFETY: the default action is valid. The handler of the standard library would swallow the signal.
        unsafe { libc::signal(libc::SIGBUS, libc::SIG_DFL) };
    }
    let file = cached_file().into_file();
    let (own, other) = (map(&file), map(&file));
    file.set_len(0).unwrap();
    // SAFETY: the address is mapped, and the fault is intended.
    let fault = || unsafe { other.map.as_ptr().read_volatile() };
    match &*cause {
        "fault" => assert_eq!(fault(), 0),
        // SAFETY: the call takes no pointers.
        "signal" => assert_eq!(unsafe { libc::raise(libc::SIGBUS) }, 0),
        _ => assert_eq!(bus_error::guarded(&own.map, fault), None),
    }
}
