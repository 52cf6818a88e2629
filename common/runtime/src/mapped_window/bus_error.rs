//! Turns a `SIGBUS` during a copy from a mapping into a failed copy.
//!
//! The kernel sends that signal for a page that was truncated or cannot be read. The handler replaces the mapping with
//! zeros, so that the copy completes. Any other `SIGBUS` goes to the previous handler, which usually ends the process.
#![expect(unsafe_code, reason = "a signal handler has no safe interface")]

use memmap2::MmapRaw;
use std::io;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize, compiler_fence};
use std::sync::{Once, OnceLock};

static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The address and size of the mapping that this thread is reading. The handler resets the size to report a fault.
    /// Without lazy initialization and a destructor, a handler may access it.
    static READING: (AtomicUsize, AtomicUsize) = const { (AtomicUsize::new(0), AtomicUsize::new(0)) };
}

/// Installs the handler on the first call.
pub(super) fn install() -> io::Result<()> {
    static ONCE: Once = Once::new();
    // SAFETY: zeros are a valid `sigaction`, the pointers are valid or null, and the handler has the signature that
    // `SA_SIGINFO` requires.
    ONCE.call_once(|| unsafe {
        let (mut previous, mut own) = std::mem::zeroed::<(libc::sigaction, libc::sigaction)>();
        own.sa_sigaction = (on_signal as *const ()).addr();
        own.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESTART;
        let is_installed = libc::sigaction(libc::SIGBUS, std::ptr::null(), &raw mut previous) == 0
            && PREVIOUS.set(previous).is_ok()
            && libc::sigaction(libc::SIGBUS, &raw const own, std::ptr::null_mut()) == 0;
        IS_INSTALLED.store(is_installed, SeqCst);
    });
    let is_installed = IS_INSTALLED.load(SeqCst).then_some(());
    is_installed.ok_or_else(|| io::Error::other("SIGBUS is not handled"))
}

/// Runs `read`, which reads from `map`. Returns `None` if a page was lost; the mapping may then hold only zeros.
pub(super) fn guarded<T>(map: &MmapRaw, read: impl FnOnce() -> T) -> Option<T> {
    if !IS_INSTALLED.load(Relaxed) {
        return None;
    }
    READING.with(|(address, size)| {
        address.store(map.as_ptr().addr(), Relaxed);
        size.store(map.len(), Relaxed);
        compiler_fence(SeqCst);
        let output = read();
        compiler_fence(SeqCst);
        (size.swap(0, Relaxed) > 0).then_some(output)
    })
}

extern "C" fn on_signal(signal: libc::c_int, info: *mut libc::siginfo_t, _context: *mut libc::c_void) {
    // SAFETY: the kernel passes a valid `info`. Its address field is initialized, though only a fault gives it a meaning.
    let (is_fault, fault) = unsafe { ((*info).si_code > 0, (*info).si_addr().addr()) };
    let (address, size) = READING.with(|(address, size)| (address.load(Relaxed), size.load(Relaxed)));
    if is_fault && fault.wrapping_sub(address) < size {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
        // SAFETY: this replaces exactly the mapping that `guarded` borrows, to whose memory no reference exists. On
        // Linux, mmap(2) is a plain system call, which a handler may make.
        let zeros = unsafe {
            libc::mmap(
                std::ptr::without_provenance_mut(address),
                size,
                libc::PROT_READ,
                flags,
                -1,
                0,
            )
        };
        if zeros != libc::MAP_FAILED {
            return READING.with(|(_address, size)| size.store(0, Relaxed));
        }
    }
    // If the process survives, it makes no further copies.
    IS_INSTALLED.store(false, SeqCst);
    if let Some(previous) = PREVIOUS.get() {
        // SAFETY: both calls are allowed in a handler, and the kernel has returned `previous`.
        unsafe {
            libc::sigaction(signal, previous, std::ptr::null_mut());
            // A fault happens again when the handler returns.
            if !is_fault {
                libc::raise(signal);
            }
        }
    }
}
