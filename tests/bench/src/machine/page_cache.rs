//! Makes brokers read their segments from the disk.

use super::number_after;
use super::quiet::{is_segment, open_segments};
use rustix::fs::{Advice, fadvise};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// Drops the written-back pages of all logs of these brokers. Returns `false` if no segment was found, or none may be opened.
pub fn drop_segments(pids: &[u32]) -> bool {
    // Each log has a directory. A broker may have closed all files of some logs.
    let segments = pids.iter().flat_map(|pid| open_segments(*pid));
    let homes: BTreeSet<PathBuf> = segments.filter_map(|path| Some(path.parent()?.parent()?.to_owned())).collect();
    let mut has_dropped = false;
    for path in homes.iter().flat_map(|home| entries(home)).flat_map(|log| entries(&log)) {
        if is_segment(&path)
            && let Ok(file) = File::open(&path)
        {
            has_dropped |= fadvise(&file, 0, None, Advice::DontNeed).is_ok();
        }
    }
    has_dropped
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// The bytes that these processes have read from devices since their start.
pub fn missed_bytes(pids: &[u32]) -> Option<u64> {
    let of = |pid| Some(number_after(&fs::read_to_string(format!("/proc/{pid}/io")).ok()?, "read_bytes:"));
    pids.iter().map(of).sum()
}
