//! Mount points for the disks of a node. A disk is an ext4 file system in a file, which a test can pull out, copy, put
//! elsewhere, fill, and stop from answering.

use crate::disk::{SHUT_DOWN, run};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::{NamedTempFile, TempDir};

/// The file is sparse.
const DISK_BYTES: u64 = 512 << 20;
/// What [`MountPoint::fill`] leaves for writes of single blocks.
const LAST_BYTES: u64 = 1 << 20;

/// A disk that is not mounted.
pub struct Medium(NamedTempFile);

impl Medium {
    /// An empty file system. It has the directory `lost+found`.
    pub fn blank() -> Self {
        Self::formatted().expect("a disk was formatted before")
    }

    fn formatted() -> Result<Self, String> {
        let medium = Self::empty_file();
        medium.0.as_file().set_len(DISK_BYTES).expect("the file grows");
        run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-m", "0", "-E", "nodiscard"], &[medium.0.path()])?;
        Ok(medium)
    }

    fn empty_file() -> Self {
        Self(NamedTempFile::with_prefix("chronik-medium-").expect("a temporary file"))
    }

    pub fn copy(&self) -> Self {
        let copy = Self::empty_file();
        run("cp", &["--sparse=always"], &[self.0.path(), copy.0.path()]).expect("there is room for a copy");
        copy
    }
}

/// A directory with or without a disk. Dropping it unmounts the disk.
pub struct MountPoint {
    path: PathBuf,
    medium: Option<Medium>,
    home: TempDir,
}

/// All writes to a disk wait until this is dropped, or until the test's process has ended.
pub struct Hang(Child);

impl Drop for Hang {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}

impl MountPoint {
    /// With a blank disk. Prints the reason and returns `None` if this machine or this user cannot mount one.
    pub fn with_blank_disk() -> Option<Self> {
        let home = TempDir::with_prefix("chronik-mount-").expect("a temporary directory");
        let mut point = Self { path: home.path().join("disk"), medium: None, home };
        fs::create_dir(&point.path).expect("a new directory");
        if let Err(why) = Medium::formatted().and_then(|medium| point.try_mount(medium)) {
            assert!(std::env::var_os("CI").is_none(), "separate disks cannot be mounted here: {why}");
            eprintln!("NOT RUN: this test needs python3, mkfs.ext4 and permission to mount: {why}");
            return None;
        }
        Some(point)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path, as a configuration names it.
    pub fn name(&self) -> String {
        self.path.display().to_string()
    }

    /// The path for calls that concern a whole file system. Without a disk, they would reach that of the machine.
    fn mounted_path(&self) -> &Path {
        let device = |path: &Path| fs::metadata(path).expect("the directory exists").dev();
        assert_ne!(device(&self.path), device(self.home.path()), "no disk is mounted at {}", self.name());
        &self.path
    }

    pub fn mount(&mut self, medium: Medium) {
        self.try_mount(medium).expect("the disk can be mounted");
    }

    fn try_mount(&mut self, medium: Medium) -> Result<(), String> {
        assert!(self.medium.is_none(), "{} has a disk", self.name());
        run("mount", &["-t", "ext4", "-o", "loop,noinit_itable"], &[medium.0.path(), &self.path])?;
        self.medium = Some(medium);
        Ok(())
    }

    /// No process may use the disk.
    pub fn unmount(&mut self) -> Medium {
        self.try_unmount().expect("no process has open files there")
    }

    /// Fails while a process has open files there.
    pub fn try_unmount(&mut self) -> Result<Medium, String> {
        run("umount", &[], &[self.mounted_path()])?;
        Ok(self.medium.take().expect("it was mounted"))
    }

    /// The disk loses what was not synced, and all calls for it fail until it is mounted again.
    pub fn shut_down(&self) {
        run("python3", &["-c", SHUT_DOWN], &[self.mounted_path()]).expect("the file system shuts down");
    }

    /// Removes a disk that is in use. It is [shut down](Self::shut_down), and the directory is empty.
    pub fn pull(&mut self) -> Medium {
        self.shut_down();
        run("umount", &["--lazy"], &[self.mounted_path()]).expect("it is mounted");
        // While files are open, a mount of the same file would find the file system that was shut down.
        self.medium.take().expect("it was mounted").copy()
    }

    /// A copy of a disk that is in use. Writes wait meanwhile.
    pub fn snapshot(&self) -> Medium {
        let _consistent = self.hang();
        self.medium.as_ref().expect("it is mounted").copy()
    }

    pub fn hang(&self) -> Hang {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"fsfreeze --freeze "$0" || exit; trap '' PIPE; echo; cat; fsfreeze --unfreeze "$0""#]);
        // In a group of its own, it outlives a test that is killed. A process that waits for the disk cannot be killed.
        shell.arg(self.mounted_path()).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut hang = Hang(shell.spawn().expect("the shell starts"));
        hang.0.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("the file system is frozen");
        hang
    }

    pub fn free_bytes(&self) -> u64 {
        let stat = statvfs(self.mounted_path()).expect("a file system");
        stat.f_bavail * stat.f_frsize
    }

    /// Takes all free space, until the returned file is dropped.
    pub fn fill(&self) -> NamedTempFile {
        let mut filler = NamedTempFile::with_prefix_in("filler-", self.mounted_path()).expect("a file");
        let most = self.free_bytes().saturating_sub(LAST_BYTES);
        // A broker may take some of the space meanwhile.
        let _may_be_full = fallocate(filler.as_file(), FallocateFlags::empty(), 0, most);
        filler.seek(SeekFrom::End(0)).expect("a regular file");
        while filler.write_all(&[1; 4096]).is_ok() {}
        filler
    }

    /// The paths and sizes of all files below the directory.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let mut files = Vec::new();
        let mut directories = vec![self.path.clone()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(known) if known.is_dir() => directories.push(entry.path()),
                    Ok(known) => files.push((entry.path(), known.len())),
                    // A broker has deleted it.
                    Err(_) => {}
                }
            }
        }
        files.sort();
        files
    }

    /// Whether the directory has neither files nor directories.
    pub fn is_empty(&self) -> bool {
        fs::read_dir(&self.path).expect("the directory exists").next().is_none()
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        if self.medium.is_some() {
            let _ = Command::new("umount").args(["--lazy", "--quiet"]).arg(&self.path).status();
        }
    }
}
