//! A disk on which a power failure can be simulated: data that was not synced is lost.
//!
//! The disk is an ext4 file system in an image file, mounted through a loop device in a private mount namespace. Synced
//! data is in the image file; data that was only written is in the kernel's page cache. A copy of the image file, taken
//! while no process writes to the disk, is therefore the state after a power failure, including the journal. It is
//! mounted in place of the original.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Size of the sparse image file, enough for an engine's initial files.
const DISK_BYTES: u64 = 256 << 20;
/// Interval at which ext4 commits its journal without a sync, in seconds. It is longer than any rule runs, otherwise
/// data that was never synced would survive most power failures.
const COMMIT_EVERY_S: u64 = 300;

/// A mounted disk. The mount ends with this process.
pub(crate) struct Device {
    scratch: TempDir,
    cuts: u32,
}

fn run(program: &str, arguments: &[&str], paths: &[&Path]) -> io::Result<()> {
    let output = Command::new(program).args(arguments).args(paths).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

impl Device {
    /// Creates and mounts an empty disk, if this process may do so.
    pub fn mounted() -> io::Result<Self> {
        let device = Self { scratch: tempfile::tempdir()?, cuts: 0 };
        fs::create_dir(device.at())?;
        File::create(device.image())?.set_len(DISK_BYTES)?;
        // Initialises everything now, so that the kernel writes nothing in the background.
        let options = ["-q", "-F", "-m", "0", "-J", "size=8", "-E", "nodiscard,lazy_itable_init=1"];
        run("mkfs.ext4", &options, &[&device.image()])?;
        device.mount()?;
        Ok(device)
    }

    /// The directory for the engine's files.
    pub fn at(&self) -> PathBuf {
        self.scratch.path().join("device")
    }

    fn image(&self) -> PathBuf {
        self.scratch.path().join(format!("image-{}", self.cuts))
    }

    fn mount(&self) -> io::Result<()> {
        let options = format!("loop,noinit_itable,commit={COMMIT_EVERY_S}");
        run("mount", &["-t", "ext4", "-o", &options], &[&self.image(), &self.at()])
    }

    /// Simulates a power failure and a restart. No file may be open on the disk.
    pub fn cut_power(&mut self) -> io::Result<()> {
        let before = self.image();
        self.cuts += 1;
        run("cp", &["--sparse=always"], &[&before, &self.image()])?;
        // This writes cached data, but to the old image, which is discarded.
        run("umount", &[], &[&self.at()])?;
        fs::remove_file(before)?;
        self.mount()
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let _it_goes_with_the_process = run("umount", &["--lazy", "--quiet"], &[&self.at()]);
    }
}
