//! The oldest supported kernel, and reporting of fallbacks for calls that a kernel, sandbox or file system lacks.
//!
//! | interface | since Linux | without it |
//! |---|---|---|
//! | io_uring read, writev and fsync, with `IORING_FEAT_NODROP` and `IORING_FEAT_EXT_ARG` | 5.11 | blocking threads, per core |
//! | `IORING_SETUP_COOP_TASKRUN` | 5.19 | a ring with default flags |
//! | `preadv2` with `RWF_NOWAIT` | 4.14; may return 0 early on 5.9 and 5.10 | an ordinary read off the core |
//! | `MADV_POPULATE_READ` | 5.14 | cached records are read, not copied from a mapping |
//! | `statx` with `STATX_DIOALIGN` | 6.1 | `O_DIRECT` in 4 KiB blocks if the open succeeds, except on tmpfs |
//! | `fallocate` | depends on the file system | the file is filled with zeros |
//! | `sync_file_range` | 2.6.17; missing in some sandboxes | `fdatasync` |
//! | `splice`, `F_SETPIPE_SZ` | 2.6.35; depends on the file system | the log is read and sent |
//! | `SEEK_DATA`, `SEEK_HOLE` | 3.1; depends on the file system | the whole range is read |
//! | IPv6 sockets | can be disabled | IPv4 only |
//! | `PR_SET_THP_DISABLE` | 3.15 | a warning |
//! | `getrandom`, `SO_REUSEPORT`, `TCP_USER_TIMEOUT`, epoll, eventfd, `flock` | 3.17 or earlier | required |

use rustix::io::Errno;
use std::fmt::Display;
use std::io;
use std::sync::Once;

/// Major and minor version of the oldest supported Linux kernel.
pub const OLDEST_SUPPORTED: (u32, u32) = (4, 18);

/// The running kernel's release, as `uname -r` prints it.
#[must_use]
pub fn release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Whether `release` names a kernel older than [`OLDEST_SUPPORTED`].
#[must_use]
pub fn is_too_old(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(major)), Some(Ok(minor))) if (major, minor) < OLDEST_SUPPORTED)
}

/// Whether `error` means that the system call is unavailable, as opposed to an ordinary failure. Seccomp profiles
/// return EPERM for blocked calls.
pub(crate) fn is_unavailable(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM | Errno::INVAL)
    )
}

/// A fallback code path that is logged on first use.
pub(crate) struct Fallback {
    message: &'static str,
    logged: Once,
}

impl Fallback {
    pub(crate) const fn new(message: &'static str) -> Fallback {
        Fallback {
            message,
            logged: Once::new(),
        }
    }

    pub(crate) fn taken(&self, cause: impl Display) {
        self.logged.call_once(|| tracing::info!(%cause, "{}", self.message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_number() {
        assert!(is_too_old("3.10.0-1160.el7.x86_64") && is_too_old("4.9.0-19-amd64"));
        assert!(!is_too_old("4.18.0-553.el8_10.x86_64") && !is_too_old("6.1.0") && !is_too_old("unknown"));
    }
}
