//! Host information for startup checks: name, addresses, ports, memory and directories.
//!
//! The functions inspect the real host and return immediately, except the one that waits for a port. A simulated node
//! has no preflight checks: it queries only memory, and gets the same results on every host.

use crate::world::is_simulated;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The host's name.
#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The source address of the default route, or else the first address of the host that other hosts may reach.
#[must_use]
pub fn default_address() -> Option<IpAddr> {
    if is_simulated() {
        return None;
    }
    // These targets are reserved for documentation.
    source_towards([192, 0, 2, 1].into())
        .or_else(|| source_towards([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into()))
        .filter(|address| !address.is_loopback() && !address.is_unspecified())
        .or_else(|| {
            let all = if_addrs::get_if_addrs().ok()?.into_iter();
            let reachable = all.filter(|own| !(own.is_loopback() || own.is_link_local()));
            reachable
                .min_by_key(|own| {
                    (
                        is_container_bridge(&own.name),
                        own.name == "lo",
                        !own.is_oper_up(),
                        own.ip().is_ipv6(),
                    )
                })
                .map(|own| own.ip())
        })
}

/// The source address of the route to `target`, if there is a route.
#[must_use]
pub fn source_towards(target: IpAddr) -> Option<IpAddr> {
    // Connecting a datagram socket picks a route and sends nothing.
    let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect((target, 9)).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// Whether a network interface connects only to the containers or virtual machines of this host.
#[must_use]
pub fn is_container_bridge(interface: &str) -> bool {
    let kinds = ["docker", "br-", "cni", "podman", "virbr", "lxcbr", "lxdbr", "flannel"];
    kinds.iter().any(|kind| interface.starts_with(kind))
}

/// Whether an IP address belongs to this machine.
#[must_use]
pub fn is_own_address(address: IpAddr) -> bool {
    UdpSocket::bind(SocketAddr::new(address, 0)).is_ok()
}

/// Checks that a port is available for listening.
///
/// # Errors
/// Any error from bind(2): `AddrInUse` if the port has a listener, `PermissionDenied` if it is privileged.
pub fn check_port(address: SocketAddr) -> io::Result<()> {
    // Without SO_REUSEPORT, so that another listener of the same user is found too.
    crate::dual_stack::bind(address, false)?.listen(1)
}

/// How long startup waits for a port in use. The kernel can take a few hundred milliseconds to clean up a killed
/// process, and an immediate restart must not report a port conflict.
pub const PORT_WAIT: Duration = Duration::from_secs(2);

/// Retries `bind` while the port is in use, for up to `limit`. Any other result is returned immediately.
///
/// # Errors
/// The error of `bind`.
pub async fn bind_with_retry<T>(limit: Duration, bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    const PAUSE: Duration = Duration::from_millis(20);
    let deadline = crate::Instant::now() + limit;
    loop {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && crate::Instant::now() < deadline => {
                crate::sleep(PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

/// The addresses of a host.
///
/// # Errors
/// The name cannot be resolved.
pub fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    (host, port).to_socket_addrs().map(Iterator::collect)
}

/// Returns the network interface, such as `eth0` or `docker0`, that has an address.
#[must_use]
pub fn interface_of(address: IpAddr) -> Option<String> {
    let mut all = if_addrs::get_if_addrs().ok()?.into_iter();
    all.find(|own| own.ip() == address).map(|own| own.name)
}

/// Whether a path is a readable directory without entries, as an unused mount point is.
#[must_use]
pub fn is_empty_directory(path: &Path) -> bool {
    path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

/// Whether the marker file of a Docker or Podman container exists.
#[must_use]
pub fn in_container() -> bool {
    Path::new("/.dockerenv").exists() || Path::new("/run/.containerenv").exists()
}

/// The number of usable CPUs: the affinity mask, capped by any cgroup quota (Kubernetes limits, `docker --cpus`,
/// `CPUQuota=`).
#[must_use]
pub fn cpus() -> usize {
    let allowed = crate::core::allowed_cpus().len();
    if is_simulated() {
        return allowed;
    }
    std::thread::available_parallelism().map_or(allowed, |quota| allowed.min(quota.get()))
}

/// Usable memory in bytes: the host's total, capped by any cgroup limit. `None` if neither is known.
#[must_use]
pub fn memory() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    let machine = std::fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| memory_in(&text, "MemTotal:"));
    crate::control_groups::memory_limit().into_iter().chain(machine).min()
}

/// Available memory in bytes, counting page cache as free. Uses the lower of the host and cgroup values; `None` if
/// neither is known.
#[must_use]
pub fn free_memory() -> Option<u64> {
    if is_simulated() {
        return None;
    }
    let machine = std::fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| memory_in(&text, "MemAvailable:"));
    crate::control_groups::free_memory().into_iter().chain(machine).min()
}

fn memory_in(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim()
        .strip_suffix("kB")?
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_mul(1024)
}

/// The hard limit on open files and sockets, which applies after [`raise_open_files`].
#[must_use]
pub fn open_files_max() -> u64 {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.maximum.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard limit. Shells and service managers keep the soft limit low for
/// programs that use select(2).
///
/// # Errors
/// Any error from setrlimit(2).
pub fn raise_open_files() -> io::Result<()> {
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    Ok(rustix::process::setrlimit(rustix::process::Resource::Nofile, limit)?)
}

/// The latest modification time in a directory and its immediate subdirectories, in milliseconds since the Unix epoch.
/// `None` if it is missing or empty.
#[must_use]
pub fn newest_change_ms(directory: &Path) -> Option<i64> {
    let changed = |path: &Path| {
        let modified = std::fs::metadata(path).ok()?.modified().ok()?;
        let since = modified.duration_since(std::time::UNIX_EPOCH).ok()?;
        i64::try_from(since.as_millis()).ok()
    };
    let inside = |path: &Path| {
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let outer = inside(directory);
    let inner = outer.iter().flat_map(|path| inside(path));
    outer
        .iter()
        .cloned()
        .chain(inner)
        .filter_map(|path| changed(&path))
        .max()
}

/// Whether files can be created in a directory.
#[derive(Debug)]
pub enum DirectoryState {
    /// The directory exists and is writable.
    Usable,
    /// The directory is missing but can be created. Holds its nearest existing ancestor.
    Missing(PathBuf),
    /// This component of the path is not a directory.
    NotADirectory(PathBuf),
    /// The directory, or its nearest existing ancestor, is not writable.
    Refused(PathBuf, io::Error),
}

/// The device and inode of a path, after following links.
fn inode(path: &Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Whether both paths are known to lead to one file or directory.
#[must_use]
pub fn is_same_file(first: &Path, second: &Path) -> bool {
    inode(first).is_some_and(|first| Some(first) == inode(second))
}

/// Whether a path is a link, or the mount point of another file system.
#[must_use]
pub fn is_link_or_mount(path: &Path) -> bool {
    let both = inode(path).zip(path.parent().and_then(inode));
    path.is_symlink() || both.is_some_and(|((device, _), (parent_device, _))| device != parent_device)
}

/// Inspects a directory that may not exist.
#[must_use]
pub fn directory_state(path: &Path) -> DirectoryState {
    let absolute = std::path::absolute(path).unwrap_or_else(|_no_working_directory| path.to_owned());
    for (above, place) in absolute.ancestors().enumerate() {
        use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
        let metadata = match std::fs::metadata(place) {
            Ok(metadata) => metadata,
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => continue,
            Err(error) => return DirectoryState::Refused(place.to_owned(), error),
        };
        if !metadata.is_dir() {
            return DirectoryState::NotADirectory(place.to_owned());
        }
        let access = rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
        return match rustix::fs::access(place, access) {
            Err(error) => DirectoryState::Refused(place.to_owned(), error.into()),
            Ok(()) if above == 0 => DirectoryState::Usable,
            Ok(()) => DirectoryState::Missing(place.to_owned()),
        };
    }
    DirectoryState::Missing(PathBuf::from("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn only_an_own_address_has_an_interface() {
        assert_eq!(interface_of([127, 0, 0, 1].into()).as_deref(), Some("lo"));
        assert_eq!(interface_of([192, 0, 2, 77].into()), None);
    }

    #[test]
    fn a_port_with_a_listener_is_found_in_use() {
        let address = loopback::private_address();
        let listener = std::net::TcpListener::bind(address).unwrap();
        assert_eq!(check_port(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(listener);
        check_port(address).unwrap();
    }

    #[test]
    fn a_port_that_becomes_free_is_waited_for_and_nothing_else() {
        let limit = Duration::from_secs(30);
        let outcomes = std::cell::RefCell::new(vec![io::ErrorKind::PermissionDenied, io::ErrorKind::AddrInUse]);
        let bind = || outcomes.borrow_mut().pop().map_or(Ok(()), |kind| Err(kind.into()));
        let wait = |limit| {
            let io = crate::probe::IoPath::Blocking(crate::probe::Refusal::Configured);
            crate::core::run_here(&io, bind_with_retry(limit, bind)).unwrap()
        };
        assert_eq!(wait(limit).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        outcomes.borrow_mut().extend([io::ErrorKind::AddrInUse; 3]);
        wait(limit).unwrap();
        outcomes.borrow_mut().push(io::ErrorKind::AddrInUse);
        assert_eq!(wait(Duration::ZERO).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn loopback_is_own_and_a_documentation_address_is_not() {
        assert!(is_own_address("127.0.0.1".parse().unwrap()));
        assert!(!is_own_address("192.0.2.77".parse().unwrap()));
    }

    #[test]
    fn the_newest_change_is_found_one_folder_down() {
        let folder = std::env::temp_dir().join(format!("machine-newest-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("inner")).unwrap();
        assert!(newest_change_ms(&folder.join("nothing")).is_none());
        let file = std::fs::File::create(folder.join("inner/file")).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(5_000_000_000))
            .unwrap();
        assert_eq!(newest_change_ms(&folder), Some(5_000_000_000_000));
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn memory_is_read_in_bytes() {
        assert_eq!(
            memory_in("MemFree: 1 kB\nMemTotal:       24000 kB\n", "MemTotal:"),
            Some(24_576_000)
        );
        assert_eq!(memory_in("MemTotal: many kB\n", "MemTotal:"), None);
        assert!(memory().is_some_and(|bytes| bytes > 1 << 24));
    }

    #[test]
    fn directory_states_are_distinguished() {
        let folder = std::env::temp_dir().join(format!("machine-test-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("file"), "").unwrap();
        assert_matches!(directory_state(&folder), DirectoryState::Usable);
        assert_matches!(directory_state(&folder.join("a/b")), DirectoryState::Missing(at) if at == folder);
        let file = folder.join("file");
        assert_matches!(directory_state(&file.join("x")), DirectoryState::NotADirectory(at) if at == file);
        assert_matches!(
            directory_state(Path::new("/proc/nothing")),
            DirectoryState::Refused(..) | DirectoryState::Missing(_)
        );
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
