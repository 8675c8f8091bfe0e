//! What a disk has written.
//!
//! The counter of a process (`write_bytes` in /proc) is of no use: it counts a whole folio of the page cache, which may have 1 MiB, each
//! time that a part of it changes.

use super::read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The unit of the kernel's counters, for every device.
const SECTOR_BYTES: u64 = 512;

/// The bytes that all processes have written to the device of a file. Zero if its file system has no single device.
pub fn written_bytes(file: &Path) -> u64 {
    let Ok(device) = file.metadata().map(|metadata| metadata.dev()) else { return 0 };
    written_in(&read(format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device))))
}

fn written_in(stat: &str) -> u64 {
    stat.split_whitespace().nth(6).and_then(|sectors| sectors.parse::<u64>().ok()).unwrap_or(0) * SECTOR_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seventh_field_counts_written_sectors() {
        assert_eq!(written_in("  10 11 12 13  14 15 16 17 0 18 19\n"), 16 * 512);
        assert_eq!(written_bytes(Path::new("/proc/self")), 0);
    }
}
