//! What Linux reports in `/proc` and `/sys`.
//!
//! The kernel kills a process whose control group exceeds its limit. Control groups are nested, and the lowest limit of
//! a group and all its ancestors applies. Both versions of control groups are supported. Processor limits need no code
//! here, since `available_parallelism` of the standard library respects them.

use crate::ByteSize;
use crate::memory_limit::Memory;
use std::path::{Path, PathBuf};

/// The mount points of all file systems.
pub fn mounts() -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(unescape).collect()
}

/// Whether a socket on `[::]` can be opened, and also accepts IPv4. Without IPv6, the file is missing.
pub fn has_dual_stack() -> bool {
    std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|only| only.trim() == "0")
}

/// The limit of the control group, or the memory of the machine.
pub fn memory() -> Option<Memory> {
    under(Path::new("/"))
}

/// Like [`memory`], with `root` as the root directory.
fn under(root: &Path) -> Option<Memory> {
    let read = |name: &str| std::fs::read_to_string(root.join(name)).unwrap_or_default();
    let machine = read("proc/meminfo").lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?.trim();
        kib.parse::<i64>().ok()?.checked_mul(ByteSize::KIB)
    });
    let groups = read("proc/self/cgroup");
    let mounts = read("proc/self/mountinfo");
    let limits = mounts.lines().filter_map(Mount::parse).filter_map(|mount| mount.limit(root, &groups));
    let limit = limits.min();
    match (machine, limit) {
        (Some(machine), Some(limit)) if limit >= machine => Some(Memory { bytes: ByteSize(machine), is_limit: false }),
        (_, Some(limit)) => Some(Memory { bytes: ByteSize(limit), is_limit: true }),
        (machine, None) => machine.map(|machine| Memory { bytes: ByteSize(machine), is_limit: false }),
    }
}

/// A mount of the control groups that limit memory.
struct Mount {
    is_v2: bool,
    /// The control group at the root of the mount. In a container it is often the group of the container.
    group: PathBuf,
    at: PathBuf,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`:
    /// `36 32 0:33 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3).map(unescape);
        let (group, at) = (mount.next()?, mount.next()?);
        let mut system = system.split(' ');
        let is_v2 = match system.next()? {
            "cgroup2" => true,
            "cgroup" if system.nth(1)?.split(',').any(|option| option == "memory") => false,
            _ => return None,
        };
        Some(Self { is_v2, group, at })
    }

    /// The lowest limit of this process's group and its visible ancestors.
    fn limit(&self, root: &Path, groups: &str) -> Option<i64> {
        // `4:memory:/docker/1f0e` in version 1, `0::/docker/1f0e` in version 2.
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_match =
                if self.is_v2 { controllers.is_empty() } else { controllers.split(',').any(|one| one == "memory") };
            is_match.then(|| Path::new(path))
        })?;
        let top = root.join(self.at.strip_prefix("/").unwrap_or(&self.at));
        // A group outside the mount is not visible. Use the mounted group instead, which is its nearest visible one.
        let relative = own.strip_prefix(&self.group).ok().filter(|relative| !relative.starts_with(".."));
        let lowest = top.join(relative.unwrap_or(Path::new("")));
        let visible = lowest.ancestors().take_while(|group| group.starts_with(&top));
        let read = |group: &Path, name: &str| std::fs::read_to_string(group.join(name)).unwrap_or_default();
        // Above `memory.high`, the kernel throttles the process.
        let names: &[&str] = if self.is_v2 { &["memory.max", "memory.high"] } else { &["memory.limit_in_bytes"] };
        // Version 2 has the value `max` if there is no limit.
        let number = |(group, name)| read(group, name).trim().parse::<i64>().ok();
        let limits = visible.flat_map(|group| names.iter().map(move |name| (group, *name))).filter_map(number);
        // In version 1, this value includes the limits of ancestors that are not visible.
        let statistics = if self.is_v2 { String::new() } else { read(&lowest, "memory.stat") };
        let of_all =
            statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.trim().parse().ok());
        limits.chain(of_all).min()
    }
}

/// `mountinfo` escapes spaces as `\040`.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = ByteSize::MIB;
    const V1: &str = "33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      36 32 0:33 GROUP /sys/fs/cgroup/memory rw,relatime shared:9 - cgroup cgroup rw,memory\n";
    const V2: &str = "42 32 0:39 GROUP /sys/fs/cgroup rw,relatime - cgroup2 cgroup2 rw,nsdelegate\n";

    /// The result for a root directory with these files. The machine has 1 GiB.
    fn system(files: &[(&str, &str)]) -> Option<Memory> {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in [("proc/meminfo", "MemFree: 5 kB\nMemTotal:        1048576 kB\n")].iter().chain(files) {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().expect("it has one")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        under(root.path())
    }

    fn limit(mib: i64) -> Option<Memory> {
        Some(Memory { bytes: ByteSize::mib(mib), is_limit: true })
    }

    #[test]
    fn the_lowest_limit_of_nested_groups_applies() {
        let text = |mib: i64| (mib * MIB).to_string();
        let found = system(&[
            ("proc/self/cgroup", "0::/system.slice/chronik.service/inner\n"),
            ("proc/self/mountinfo", &V2.replace("GROUP", "/")),
            ("sys/fs/cgroup/system.slice/memory.max", &text(192)),
            ("sys/fs/cgroup/system.slice/chronik.service/memory.max", &text(512)),
            ("sys/fs/cgroup/system.slice/chronik.service/inner/memory.max", "max\n"),
            ("sys/fs/cgroup/other/memory.max", &text(1)),
        ]);
        assert_eq!(found, limit(192));
        let found = system(&[
            ("proc/self/cgroup", "5:cpu:/\n4:memory:/outer/inner\n"),
            ("proc/self/mountinfo", &V1.replace("GROUP", "/")),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("sys/fs/cgroup/memory/outer/memory.limit_in_bytes", &text(300)),
            ("sys/fs/cgroup/memory/outer/inner/memory.limit_in_bytes", &text(400)),
        ]);
        assert_eq!(found, limit(300));
    }

    #[test]
    fn the_limit_of_a_container_is_found_in_its_own_mount() {
        // Version 1 shows the path of the group on the host, but mounts only this group.
        let found = system(&[
            ("proc/self/cgroup", "4:cpuset,memory:/docker/1f0e\n"),
            ("proc/self/mountinfo", &V1.replace("GROUP", "/docker/1f0e")),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", &(256 * MIB).to_string()),
            ("sys/fs/cgroup/memory/memory.stat", &format!("cache 1\nhierarchical_memory_limit {}\n", 128 * MIB)),
        ]);
        assert_eq!(found, limit(128));
        for own in ["0::/\n", "0::/../../elsewhere\n"] {
            let found = system(&[
                ("proc/self/cgroup", own),
                ("proc/self/mountinfo", &V2.replace("GROUP", "/")),
                ("sys/fs/cgroup/memory.max", &(64 * MIB).to_string()),
                ("sys/fs/cgroup/memory.high", "max"),
            ]);
            assert_eq!(found, limit(64), "{own}");
        }
    }

    #[test]
    fn without_a_limit_the_memory_of_the_machine_applies() {
        let machine = Some(Memory { bytes: ByteSize::gib(1), is_limit: false });
        assert_eq!(system(&[]), machine);
        let found = system(&[
            ("proc/self/cgroup", "4:memory:/\n0::/\n"),
            ("proc/self/mountinfo", &(V1.replace("GROUP", "/") + V2)),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ]);
        assert_eq!(found, machine);
    }
}
