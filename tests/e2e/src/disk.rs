//! A disk for a node with its own file system, on which a power cut can be simulated: everything that was not synced is
//! lost.
//!
//! The disk is an ext4 file system in a file, mounted through a loop device. Synced data is in the file. Data that was
//! only written is in the kernel's memory, and the kernel may already have written some of it to the file.
//! `EXT4_IOC_SHUTDOWN` without a flush, which tests of file systems use to simulate a power cut, stops all writing to
//! the file at one moment. Unmounting discards what is in memory. After the next mount the file system has the same
//! content as after a real power cut, including its journal.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

/// A sparse file. Much larger than the data that any test writes.
const DISK_BYTES: u64 = 8 << 30;
/// Interval in which ext4 commits its journal without a sync. It is longer than the time between two power cuts,
/// because a commit makes unsynced data durable.
const COMMIT_EVERY_S: u64 = 300;
/// A file that was last modified this long ago has no unsynced data: the kernel writes its data back within half a
/// minute.
const SETTLED_AFTER: Duration = Duration::from_secs(COMMIT_EVERY_S + 60);
/// Shuts down the file systems whose mount points are its arguments: `EXT4_IOC_SHUTDOWN` with
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
pub(crate) const SHUT_DOWN: &str = "import fcntl, os, struct, sys
opened = [os.open(path, os.O_RDONLY) for path in sys.argv[1:]]
for one in opened:
    fcntl.ioctl(one, 0x8004587D, struct.pack('I', 2))
";

/// A mounted disk. Dropping it unmounts it.
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
}

/// The content of all files that may have unsynced data.
pub struct UnsyncedData(BTreeMap<PathBuf, Vec<u8>>);

pub(crate) fn run(program: &str, arguments: &[&str], paths: &[&Path]) -> Result<(), String> {
    let outcome = Command::new(program).args(arguments).args(paths).output();
    let Output { status, stderr, .. } = outcome.map_err(|why| format!("{program}: {why}"))?;
    if status.success() { Ok(()) } else { Err(format!("{program}: {}", String::from_utf8_lossy(&stderr).trim())) }
}

impl Disk {
    /// Creates and mounts an empty disk. The error names what this machine or this user lacks.
    pub fn mounted(image: PathBuf, at: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&at).expect("the mount point");
        File::create(&image).and_then(|file| file.set_len(DISK_BYTES)).expect("the disk's file");
        // `mkfs` initialises everything at once: initialisation in the background would write at unpredictable times.
        let options = ["-q", "-F", "-m", "0", "-J", "size=16", "-E", "nodiscard,lazy_itable_init=1"];
        run("mkfs.ext4", &options, &[&image])?;
        let disk = Self { image, at };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> Result<(), String> {
        let options = format!("loop,noinit_itable,commit={COMMIT_EVERY_S}");
        run("mount", &["-t", "ext4", "-o", &options], &[&self.image, &self.at])
    }

    /// Reads all files that may have unsynced data. No process may write to the disk any more.
    pub fn unsynced_data(&self) -> UnsyncedData {
        let mut unsynced_data = BTreeMap::new();
        let mut directories = vec![self.at.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).expect("a directory").flatten() {
                let known = entry.metadata().expect("what it is");
                let age = SystemTime::now().duration_since(known.modified().expect("its age")).unwrap_or_default();
                if known.is_dir() {
                    directories.push(entry.path());
                } else if age < SETTLED_AFTER {
                    unsynced_data.insert(entry.path(), fs::read(entry.path()).expect("its bytes"));
                }
            }
        }
        UnsyncedData(unsynced_data)
    }

    /// Cuts the power of all these disks at the same moment.
    pub fn cut_power(disks: &[Disk]) {
        let mounts: Vec<&Path> = disks.iter().map(|disk| &*disk.at).collect();
        run("python3", &["-c", SHUT_DOWN], &mounts).expect("the file systems shut down");
        for disk in disks {
            run("umount", &[], &[&disk.at]).expect("no process has open files there");
        }
    }

    /// Mounts the disk again after a power cut. Returns the number of bytes in `unsynced_data` that are lost. Zeros are not
    /// counted, because files are preallocated with zeros.
    pub fn remount(&self, unsynced_data: &UnsyncedData) -> u64 {
        self.mount().expect("a file system that can be mounted again");
        let lost = |(path, before): (&PathBuf, &Vec<u8>)| {
            let now = fs::read(path).unwrap_or_default();
            before.iter().enumerate().filter(|(at, byte)| **byte != 0 && now.get(*at) != Some(byte)).count()
        };
        unsynced_data.0.iter().map(lost).sum::<usize>() as u64
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", "--quiet"]).arg(&self.at).status();
    }
}
