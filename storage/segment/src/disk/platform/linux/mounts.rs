//! Determines whether a directory has its own file system.
//!
//! A mount shows either a whole file system or, as a bind mount, one directory of a file system that others use too.
//! Containers get their volumes as bind mounts. Both have another device number than the parent directory, so the
//! device number is not sufficient. The field "root" in `/proc/self/mountinfo` is `/` if the mount shows the whole file
//! system.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

/// Whether a whole file system is mounted at the directory or at its parent, because a broker's data directory contains
/// the directories of its engines. Returns `false` if the kernel does not provide the information.
pub fn is_own_filesystem(directory: &Path) -> bool {
    let own = || -> io::Result<bool> {
        let directory = fs::canonicalize(directory)?;
        let Some(above) = directory.parent().and_then(Path::parent) else { return Ok(false) };
        let (mount, above) = (mount_of(&directory)?, mount_of(above)?);
        Ok(mount != above && shows_all(&fs::read_to_string("/proc/self/mountinfo")?, &mount))
    };
    own().unwrap_or(false)
}

/// Number of the mount that contains a directory.
fn mount_of(directory: &Path) -> io::Result<String> {
    let open = File::open(directory)?;
    let descriptor: RawFd = open.as_raw_fd();
    let known = fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}"))?;
    let number = known.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    number.map(|number| number.trim().to_owned()).ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// Whether the mount with this number shows its whole file system. A line begins with the number of the mount, the
/// number of its parent, the device number, and the directory of the file system that the mount shows.
fn shows_all(mountinfo: &str, mount: &str) -> bool {
    let mut roots = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        (fields.next() == Some(mount)).then(|| fields.nth(2)).flatten()
    });
    roots.next_back() == Some("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw
36 28 254:16 / /var/lib/chronik rw,relatime shared:7 - xfs /dev/vdb rw
41 28 254:0 /var/lib/docker/volumes/records/_data /records rw,relatime - ext4 /dev/vda rw
55 28 0:44 /@records /subvolume rw - btrfs /dev/vdc rw,subvol=/@records
";

    #[test]
    fn a_bind_mount_is_not_an_own_file_system() {
        assert!(shows_all(MOUNTS, "36"));
        assert!(!shows_all(MOUNTS, "41"), "a container volume is part of the host's file system");
        assert!(!shows_all(MOUNTS, "55"), "a sync includes other subvolumes");
        assert!(!shows_all(MOUNTS, "3"), "there is no mount with this number");
    }

    #[test]
    fn a_plain_directory_is_not_an_own_file_system() {
        let home = tempfile::tempdir().expect("a temporary directory can be created");
        let logs = home.path().join("data").join("logs");
        fs::create_dir_all(&logs).expect("the directory can be created");
        assert!(!is_own_filesystem(&logs));
    }
}
