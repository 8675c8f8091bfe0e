//! The calls of Linux.

use chronik_config::Config;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;

/// The directory with an entry for each descriptor of this process.
pub const OPEN_FILES: &str = "/proc/self/fd";

/// What to do if a congestion control of TCP is refused.
pub const CONGESTION_ADVICE: &str =
    "load its module and add it to net.ipv4.tcp_allowed_congestion_control, or remove the key";

/// Names the settings that this build cannot apply. It can apply all.
pub fn note(_config: &Config) -> Option<String> {
    None
}

/// This stays the running release when a package replaces the file.
pub fn own_program() -> Option<PathBuf> {
    Some("/proc/self/exe".into())
}

pub fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.trim().strip_suffix("kB")?.trim();
    kib.parse::<u64>().ok().map(|kib| kib * 1024)
}

/// The highest soft limit of descriptors. `None` means no limit.
pub fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit
}

/// The usual limit of 1,024 descriptors is enough for the brokers of a test program.
pub fn prepare_test_process() {}

pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Gives up the rights of root, for this thread and those that it starts.
pub fn become_user(user: u32, group: u32, groups: &[u32]) -> io::Result<()> {
    set_thread_groups(&groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
    set_thread_gid(Gid::from_raw(group))?;
    set_thread_uid(Uid::from_raw(user))?;
    // The kernel has closed /proc/self to this process, which needs it to load plug-ins.
    Ok(set_dumpable_behavior(DumpableBehavior::Dumpable)?)
}
