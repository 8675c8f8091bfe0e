//! Waits between turns until the previous turn's data is written back and deleted, so that it does not slow down the
//! next turn.

use super::{Window, number_after, read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// An idle machine always has some dirty pages.
const DIRTY_BYTES_MAX: u64 = 32 << 20;
/// Time limit. If it is exceeded, the disk is busy with something else, and the report says so.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Interval of the checks.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Tolerance for data that a broker writes itself. Topics whose deletion matters are larger.
const KEPT_BYTES_MAX: u64 = 16 << 20;
/// Time limit for the deletion of files. Brokers that keep deleted topics for minutes are not waited for.
const DELETED_WITHIN: Duration = Duration::from_secs(5);
/// A broker without work uses less than this part of a processor.
const IDLE_SHARE_MAX: f64 = 0.05;
/// Longer than the second after which the Kafka of `tests/bench/kafka` begins to delete files.
const IDLE_FOR: Duration = Duration::from_millis(1_500);
/// Time limit for brokers to become idle. If they stay busy, the report shows it as the time of other processes.
const IDLE_WITHIN: Duration = Duration::from_secs(60);

/// Waits until these processes use little processor time, up to the time limit. Deleting thousands of partitions takes long.
pub fn wait_until_idle(pids: &[u32]) {
    let began = Instant::now();
    while !pids.is_empty() && began.elapsed() < IDLE_WITHIN && !crate::runner::stop::is_asked() {
        let window = Window::open(pids);
        std::thread::sleep(IDLE_FOR);
        let used = window.close();
        if used.processes.iter().flatten().all(|spent| spent.cpu_seconds < IDLE_SHARE_MAX * used.seconds) {
            return;
        }
    }
}

/// Waits until little data remains to be written back. Returns false after the time limit.
pub fn wait_until_written_back() -> bool {
    // Without a sync the kernel would wait for up to half a minute, also before it reports deleted blocks to the
    // device. The call blocks until everything is written, so it has its own thread.
    let syncing = std::thread::spawn(rustix::fs::sync);
    let began = Instant::now();
    while dirty_bytes() > DIRTY_BYTES_MAX || !syncing.is_finished() {
        if began.elapsed() > WAIT_MAX {
            return false;
        }
        std::thread::sleep(LOOK_EVERY);
    }
    true
}

/// The free space on the disk of a broker's data at some time. Brokers delete the files of a topic after the response,
/// Apache Kafka after a second or more, and this keeps the disk busy.
pub struct FreeSpace {
    segment: PathBuf,
    free_bytes: u64,
}

impl FreeSpace {
    /// `None` if no process has an open segment.
    pub fn now(pids: &[u32]) -> Option<Self> {
        let segment = pids.iter().find_map(|pid| open_segment(*pid))?;
        Some(Self { free_bytes: free_bytes(&segment)?, segment })
    }

    pub fn is_below(&self, bytes: u64) -> bool {
        // Retention may have deleted the segment.
        self.segment.ancestors().find_map(free_bytes).is_some_and(|free| free < bytes)
    }

    /// Waits until there is as much free space again, up to the time limit.
    pub fn wait_until_back(&self) {
        let began = Instant::now();
        let is_back = || free_bytes(&self.segment).is_none_or(|free| free + KEPT_BYTES_MAX >= self.free_bytes);
        while !is_back() && began.elapsed() < DELETED_WITHIN {
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

/// A log segment that the process has open. All brokers name segments by their first offset.
pub fn open_segment(pid: u32) -> Option<PathBuf> {
    open_segments(pid).next()
}

pub(super) fn open_segments(pid: u32) -> impl Iterator<Item = PathBuf> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| std::fs::read_link(file.path()).ok()).filter(|path| is_segment(path))
}

pub(super) fn is_segment(path: &Path) -> bool {
    let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    path.extension().is_some_and(|kind| kind == "log") && stem.parse::<u64>().is_ok()
}

fn free_bytes(path: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(disk.f_bfree * disk.f_frsize)
}

fn dirty_bytes() -> u64 {
    dirty_in(&read("/proc/meminfo"))
}

fn dirty_in(info: &str) -> u64 {
    (number_after(info, "Dirty:") + number_after(info, "Writeback:")) * 1024
}

#[cfg(test)]
mod tests {
    use super::{FreeSpace, is_segment};
    use std::path::Path;

    #[test]
    fn a_brokers_disk_is_found_by_its_open_segments() {
        assert!(is_segment(Path::new("/data/orders-0/00000000000000000042.log")));
        assert!(
            !is_segment(Path::new("/data/server.log")) && !is_segment(Path::new("/data/00000000000000000042.index"))
        );
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let _segment = std::fs::File::create(directory.path().join("00000000000000000042.log")).expect("it is new");
        let free_space = FreeSpace::now(&[std::process::id()]).expect("one is open");
        assert!(free_space.free_bytes > 0);
    }

    #[test]
    fn dirty_and_writeback_pages_count() {
        let info = "MemTotal: 5 kB\nDirty:              12 kB\nWriteback:           3 kB\nWritebackTmp:        9 kB\n";
        assert_eq!(super::dirty_in(info), 15 * 1024);
    }
}
