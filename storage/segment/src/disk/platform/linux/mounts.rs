//! Determines whether a directory has its own file system, and of which type that is.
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

/// Whether `syncfs` is tested on this type of file system, with power cuts and refused writes. On these types, `fdatasync` of
/// any file flushes the device, and fails after a lost write of metadata. On FUSE, `syncfs` may do nothing at all.
pub fn is_tested_filesystem(directory: &Path) -> bool {
    let is_tested = || -> io::Result<bool> {
        let mountinfo = fs::read_to_string("/proc/self/mountinfo")?;
        match device_and_type(&mountinfo, &mount_of(directory)?) {
            Some((device, "ext4")) => ext4_has_journal(device),
            Some((_, "xfs")) => Ok(true),
            _ => Ok(false),
        }
    };
    is_tested().unwrap_or(false)
}

/// The device number of the file system. In `stat`, each subvolume of Btrfs has a number of its own.
pub fn filesystem_device(directory: &Path) -> Option<u64> {
    let mountinfo = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let (device, _) = device_and_type(&mountinfo, &mount_of(directory).ok()?)?;
    let (major, minor) = device.split_once(':')?;
    Some(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// The device number of a mount, and the type of its file system. The type follows a variable number of fields and a dash.
fn device_and_type<'a>(mountinfo: &'a str, mount: &str) -> Option<(&'a str, &'a str)> {
    let line = mountinfo.lines().rfind(|line| line.split(' ').next() == Some(mount))?;
    let (_, filesystem) = line.split_once(" - ")?;
    line.split(' ').nth(2).zip(filesystem.split(' ').next())
}

/// Without a journal, ext4 continues after a lost write of metadata.
fn ext4_has_journal(device: &str) -> io::Result<bool> {
    let device = fs::read_link(Path::new("/sys/dev/block").join(device))?;
    let properties = Path::new("/sys/fs/ext4").join(device.file_name().unwrap_or_default());
    Ok(fs::read_to_string(properties.join("journal_task"))?.trim() != "<none>")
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
    fn the_type_is_found_after_optional_fields() {
        assert_eq!(device_and_type(MOUNTS, "28"), Some(("254:0", "ext4")));
        assert_eq!(device_and_type(MOUNTS, "36"), Some(("254:16", "xfs")));
        assert_eq!(device_and_type(MOUNTS, "3"), None);
    }

    #[test]
    fn a_plain_directory_is_not_an_own_file_system() {
        let home = tempfile::tempdir().expect("a temporary directory can be created");
        let logs = home.path().join("data").join("logs");
        fs::create_dir_all(&logs).expect("the directory can be created");
        assert!(!is_own_filesystem(&logs));
    }
}
