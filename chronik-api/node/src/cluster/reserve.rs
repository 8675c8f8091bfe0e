//! Disk space that is reserved for the metadata log.
//!
//! Freeing space on a full disk needs a metadata change, for example to delete a topic or shorten its retention. So a
//! preallocated file reserves space, and is deleted when the log needs it. It is created again when the device has free
//! space.

use chronik_cluster::quorum::disk::Reserve;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Two segments of the log: enough for a snapshot and thousands of changes.
const BYTES: u64 = 16 << 20;
/// Free space at which the file is created again: the minimum that records leave free, and twice the reserve.
const FREE_BYTES_MIN: u64 = 4 * BYTES;
/// Next to the log's directory, since that directory belongs to the storage engine.
const FILE: &str = "metadata.reserve";
/// How often the broker tries to create the file again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

enum State {
    Held,
    /// The file does not exist. The time of the last attempt to create it.
    Gone(Option<Instant>),
}

impl State {
    fn is_due(&self) -> bool {
        match self {
            State::Held => false,
            State::Gone(tried) => tried.is_none_or(|tried| tried.elapsed() >= RETRY_INTERVAL),
        }
    }
}

/// A preallocated file that is deleted when the metadata log lacks disk space.
pub struct ReservedFile {
    directory: PathBuf,
    state: Mutex<State>,
}

impl ReservedFile {
    /// Creates the reserve in the node's data directory, which must exist.
    pub fn new(directory: &Path) -> Self {
        let reserve = Self { directory: directory.to_owned(), state: Mutex::new(State::Gone(None)) };
        reserve.restore();
        reserve
    }

    fn make(&self) -> io::Result<bool> {
        let path = self.directory.join(FILE);
        if fs::metadata(&path).is_ok_and(|known| known.len() == BYTES) {
            return Ok(true);
        }
        let device = statvfs(&self.directory)?;
        let has_size = device.f_blocks > 0;
        if has_size && device.f_bavail.saturating_mul(device.f_frsize) < FREE_BYTES_MIN {
            return Ok(false);
        }
        fallocate(File::create(path)?, FallocateFlags::empty(), 0, BYTES)?;
        Ok(true)
    }
}

impl Reserve for ReservedFile {
    /// Whether the file is missing and should be created now.
    fn is_due(&self) -> bool {
        self.state.lock().is_ok_and(|state| state.is_due())
    }

    /// Deletes the file, so that the log can use its space. Returns `false` if there is no file.
    fn release(&self) -> bool {
        let Ok(mut state) = self.state.lock() else { return false };
        if !matches!(*state, State::Held) {
            return false;
        }
        *state = State::Gone(Some(Instant::now()));
        fs::remove_file(self.directory.join(FILE)).is_ok()
    }

    /// Creates the file if it is missing and [`RETRY_INTERVAL`] has passed. May block on the device.
    fn restore(&self) {
        let Ok(mut state) = self.state.lock() else { return };
        if !state.is_due() {
            return;
        }
        *state = match self.make() {
            Ok(true) => State::Held,
            Ok(false) => State::Gone(Some(Instant::now())),
            Err(why) => {
                tracing::debug!(%why, "no space can be reserved for the metadata log");
                let _ = fs::remove_file(self.directory.join(FILE));
                State::Gone(Some(Instant::now()))
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_released_once_and_not_recreated_immediately() {
        let home = tempfile::tempdir().expect("a directory");
        let file = home.path().join(FILE);
        let reserve = ReservedFile::new(home.path());
        assert_eq!(fs::metadata(&file).expect("the file exists").len(), BYTES);
        assert!(reserve.release() && !file.exists());
        reserve.restore();
        assert!(!file.exists() && !reserve.release(), "the writer that fills the disk would use it up");
        assert!(ReservedFile::new(home.path()).release(), "the next process creates it");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_file_system_without_a_size_gets_a_reserve() {
        use std::process::Command;

        let home = tempfile::tempdir().expect("a directory");
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=0", "chronik-unlimited"]).arg(home.path()).output();
        if !mount.is_ok_and(|mount| mount.status.success()) {
            return eprintln!("NOT RUN: this test needs permission to mount file systems");
        }
        let was_reserved = ReservedFile::new(home.path()).release();
        Command::new("umount").arg("--lazy").arg(home.path()).status().expect("it runs");
        assert!(was_reserved);
    }
}
