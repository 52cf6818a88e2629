//! Memory limits of this process's cgroups, v1 and v2. Containers, Kubernetes and systemd (`MemoryMax=`) set their
//! limits there, and any ancestor cgroup may set a lower one.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// The directories of a cgroup and of its ancestors.
type Hierarchy = Vec<PathBuf>;

/// Files that hold a limit in bytes, in v2 and v1. Above `memory.high`, a cgroup is throttled until its usage drops.
const MEMORY_LIMITS: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The entry of v1's `memory.stat` with the lowest limit of all ancestors, including those that a container cannot see.
const INHERITED_LIMIT: &str = "hierarchical_memory_limit";

/// Files that hold the usage in bytes, in v2 and v1.
const MEMORY_USED: [&str; 2] = ["memory.current", "memory.usage_in_bytes"];

/// The lowest memory limit among this process's cgroups, in bytes; `None` without a limit.
pub(crate) fn memory_limit() -> Option<u64> {
    least(&own_hierarchies()?, read)
}

/// The smallest headroom among this process's cgroups, in bytes. Page cache counts as free.
pub(crate) fn free_memory() -> Option<u64> {
    least_free(&own_hierarchies()?, read)
}

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The directories of this process's cgroups. They are resolved again only if the process has moved, because the limit
/// is read every second, and a host can have thousands of mounts.
fn own_hierarchies() -> Option<Arc<[Hierarchy]>> {
    static KNOWN: Mutex<Option<(String, Arc<[Hierarchy]>)>> = Mutex::new(None);
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if known.as_ref().is_none_or(|(before, _found)| *before != groups) {
        let found = hierarchies(&groups, &read(Path::new("/proc/self/mountinfo"))?);
        *known = Some((groups, found));
    }
    known.as_ref().map(|(_groups, found)| Arc::clone(found))
}

fn least(all: &[Hierarchy], read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = all.iter().flatten().filter_map(|directory| limit(directory, &read));
    // The statistics of a high cgroup take long to read, and the process's own has the lowest value.
    let own = all.iter().filter_map(|directories| directories.first());
    let inherited = own.filter_map(|directory| stat_value(&read(&directory.join("memory.stat"))?, INHERITED_LIMIT));
    limits.chain(inherited).min()
}

fn least_free(all: &[Hierarchy], read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let free = |directory: &PathBuf| {
        let limit = limit(directory, &read)?;
        let used = MEMORY_USED.iter().find_map(|file| read(&directory.join(file)))?;
        let stat = read(&directory.join("memory.stat")).unwrap_or_default();
        let limit = limit.min(stat_value(&stat, INHERITED_LIMIT).unwrap_or(limit));
        // In v1, the totals that include child cgroups have a `total_` prefix.
        let cached = |name| stat_value(&stat, name);
        let cached = cached("total_inactive_file")
            .or_else(|| cached("inactive_file"))
            .unwrap_or(0)
            + cached("total_active_file")
                .or_else(|| cached("active_file"))
                .unwrap_or(0);
        let used = used.trim().parse::<u64>().ok()?.saturating_sub(cached);
        Some(limit.saturating_sub(used))
    };
    all.iter().flatten().filter_map(free).min()
}

fn stat_value(stat: &str, name: &str) -> Option<u64> {
    let value = stat
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.trim().parse().ok()
}

fn hierarchies(groups: &str, mounts: &str) -> Arc<[Hierarchy]> {
    groups.lines().filter_map(|line| directories(line, mounts)).collect()
}

fn limit(directory: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = MEMORY_LIMITS.iter().filter_map(|file| read(&directory.join(file)));
    // Without a limit, v2 reports "max" and v1 a huge number.
    limits.filter_map(|text| text.trim().parse::<u64>().ok()).min()
}

/// `group` is a line of /proc/self/cgroup, `number:controllers:path`. In v2 the controller list is empty.
fn directories(group: &str, mounts: &str) -> Option<Hierarchy> {
    let (controllers, path) = group.split_once(':')?.1.split_once(':')?;
    let is_v2 = controllers.is_empty();
    if !is_v2 && !controllers.split(',').any(|controller| controller == "memory") {
        return None;
    }
    mounts.lines().find_map(|mount| {
        let (place, kind) = mount.split_once(" - ")?;
        let mut place = place.split(' ').skip(3);
        let (root, point) = (place.next()?, place.next()?);
        let mut kind = kind.split(' ');
        let is_it = match kind.next()? {
            "cgroup2" => is_v2,
            "cgroup" => !is_v2 && kind.nth(1)?.split(',').any(|option| option == "memory"),
            _ => false,
        };
        if !is_it {
            return None;
        }
        // In a container, the mount may be rooted at the container's own cgroup.
        let below = Path::new(path).strip_prefix(root).unwrap_or(Path::new(""));
        let whole = Path::new(point).join(below);
        let inside = whole.ancestors().take_while(|directory| directory.starts_with(point));
        Some(inside.map(Path::to_owned).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "31 23 0:27 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        least(&hierarchies(groups, mounts), |path| {
            let found = files.iter().find(|(name, _text)| Path::new(name) == path);
            found.map(|(_name, text)| (*text).to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_of_a_unit_and_its_parent_slices_applies() {
        let groups = "0::/system.slice/mqbroker.service\n";
        let own = "/sys/fs/cgroup/system.slice/mqbroker.service/memory.max";
        let above = "/sys/fs/cgroup/system.slice/memory.max";
        assert_eq!(
            limit(groups, V2, &[(own, "1073741824\n"), (above, "max\n")]),
            Some(1 << 30)
        );
        assert_eq!(
            limit(groups, V2, &[(own, "1073741824\n"), (above, "536870912\n")]),
            Some(1 << 29)
        );
        assert_eq!(limit(groups, V2, &[(own, "max\n")]), None);
    }

    #[test]
    fn page_cache_counts_as_free() {
        let files = [
            ("/sys/fs/cgroup/a/memory.max", "1000\n"),
            ("/sys/fs/cgroup/a/memory.current", "900\n"),
            (
                "/sys/fs/cgroup/a/memory.stat",
                "anon 300\ninactive_file 500\nactive_file 100\n",
            ),
        ];
        let free = |files: &[(&str, &str)]| {
            least_free(&hierarchies("0::/a\n", V2), |path| {
                let found = files.iter().find(|(name, _text)| Path::new(name) == path);
                found.map(|(_name, text)| (*text).to_owned())
            })
        };
        assert_eq!(free(&files), Some(700));
        assert_eq!(free(&files[1..]), None, "without a limit");
    }

    #[test]
    fn a_container_sees_its_own_group_at_the_mount() {
        let file = "/sys/fs/cgroup/memory.max";
        assert_eq!(limit("0::/\n", V2, &[(file, "2147483648")]), Some(1 << 31));
        // v1 without a cgroup namespace: the path is the host's, and the mount is rooted at the cgroup.
        let mounts = "40 30 0:35 /docker/4f /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                      41 30 0:36 /docker/4f /sys/fs/cgroup/memory ro,relatime master:16 - cgroup cgroup rw,memory\n";
        let groups = "5:memory:/docker/4f\n4:cpu,cpuacct:/docker/4f\n";
        let file = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit(groups, mounts, &[(file, "536870912")]), Some(1 << 29));
        let hidden_parent = [
            (file, "9223372036854771712"),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "rss 5\nhierarchical_memory_limit 268435456\n",
            ),
        ];
        assert_eq!(limit(groups, mounts, &hidden_parent), Some(1 << 28));
    }
}
