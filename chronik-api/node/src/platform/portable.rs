//! Other systems.

use chronik_config::{Config, SyncFilesystem};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;

/// The directory with an entry for each descriptor of this process.
pub const OPEN_FILES: &str = "/dev/fd";

/// What to do if a congestion control of TCP is refused.
pub const CONGESTION_ADVICE: &str = "remove the key";

/// Names the settings that this build cannot apply.
pub fn note(config: &Config) -> Option<String> {
    let segment = &config.storage.segment;
    let lacks_offload = cfg!(not(target_os = "linux")) && !config.cluster.voters.0.is_empty();
    let settings = [
        ("storage.segment.send_from_files", segment.send_from_files),
        ("storage.segment.direct_from_bytes", segment.direct_from_bytes.as_u64() > 0),
        ("storage.segment.sync_filesystem", segment.sync_filesystem != SyncFilesystem::Never),
        ("raft.quic.segmentation_offload", lacks_offload && config.raft.quic.segmentation_offload),
        ("replication.quic.segmentation_offload", lacks_offload && config.replication.quic.segmentation_offload),
    ];
    let keys: Vec<_> = settings.into_iter().filter_map(|(key, is_on)| is_on.then_some(key)).collect();
    (!keys.is_empty())
        .then(|| format!("these settings have an effect only in the build for Linux: {}", keys.join(", ")))
}

pub fn own_program() -> Option<PathBuf> {
    std::env::current_exe().ok()
}

#[cfg(target_os = "macos")]
pub fn resident_bytes() -> Option<u64> {
    let mut task = std::mem::MaybeUninit::<libc::proc_taskinfo>::zeroed();
    let bytes = size_of_val(&task) as libc::c_int;
    // SAFETY: the call writes at most `bytes` bytes. The structure has only numbers, so all its values are valid.
    unsafe {
        let written = libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKINFO, 0, task.as_mut_ptr().cast(), bytes);
        (written == bytes).then_some(task.assume_init().pti_resident_size)
    }
}

/// POSIX has no call for it.
#[cfg(not(target_os = "macos"))]
pub fn resident_bytes() -> Option<u64> {
    None
}

/// The highest soft limit of descriptors. macOS usually reports no hard limit, but its kernel has one.
#[cfg(target_os = "macos")]
pub fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    let (name, mut limit, mut bytes) = (c"kern.maxfilesperproc".as_ptr(), 0u32, size_of::<u32>());
    // SAFETY: the name ends with a zero, and the call writes at most `bytes` bytes to `limit`.
    let status = unsafe { libc::sysctlbyname(name, (&raw mut limit).cast(), &raw mut bytes, std::ptr::null_mut(), 0) };
    hard_limit.into_iter().chain((status == 0).then_some(limit.into())).min()
}

/// The highest soft limit of descriptors. `None` means no limit.
#[cfg(not(target_os = "macos"))]
pub fn open_files_max(hard_limit: Option<u64>) -> Option<u64> {
    hard_limit
}

/// Raises a low limit of descriptors. That of macOS is 256, which the brokers and clients of parallel tests exceed.
pub fn prepare_test_process() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_some_and(|current| current < 1_024) {
        let _may_be_refused = setrlimit(Resource::Nofile, Rlimit { current: open_files_max(maximum), maximum });
    }
}

pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only the build for Linux supports names that begin with @"))
}

/// Gives up the rights of root, for the whole process.
pub fn become_user(user: u32, group: u32, groups: &[u32]) -> io::Result<()> {
    // SAFETY: `setgroups` reads at most as many ids as the slice has. The other calls take only numbers.
    let is_done = unsafe {
        libc::setgroups(groups.len() as _, groups.as_ptr()) == 0 && libc::setgid(group) == 0 && libc::setuid(user) == 0
    };
    if is_done { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_without_an_effect_are_named() {
        let mut config = Config::default();
        config.storage.segment.send_from_files = false;
        assert!(note(&config).is_some_and(|note| note.ends_with("Linux: storage.segment.sync_filesystem")));
        config.storage.segment.sync_filesystem = SyncFilesystem::Never;
        assert_eq!(note(&config), None);
    }
}
