//! What a disk has written.
//!
//! The counter of a process (`write_bytes` in /proc) is of no use: it counts a whole folio of the page cache, which may have 1 MiB, each
//! time that a part of it changes.

use super::read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The unit of the kernel's counters, for every device.
const SECTOR_BYTES: u64 = 512;

/// The device of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Device(u64);

/// What all processes have written to a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Completed write requests. The kernel also counts a request to flush the device's cache as one.
    pub writes: u64,
    pub bytes: u64,
}

impl Device {
    pub fn of(file: &Path) -> Option<Self> {
        file.metadata().ok().map(|metadata| Self(metadata.dev()))
    }

    /// `None` if the file system has no single device.
    pub fn written(self) -> Option<Written> {
        written_in(&read(format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(self.0), rustix::fs::minor(self.0))))
    }

    /// Runs `work`, and returns what was written meanwhile if that is known.
    pub fn during<T>(device: Option<Self>, work: impl FnOnce() -> T) -> (T, Option<Written>) {
        let before = device.and_then(Self::written);
        let done = work();
        let written = before.zip(device.and_then(Self::written)).map(|(before, after)| Written {
            writes: after.writes.saturating_sub(before.writes),
            bytes: after.bytes.saturating_sub(before.bytes),
        });
        (done, written)
    }
}

/// The bytes that all processes have written to the device of a file. Zero if its file system has no single device.
pub fn written_bytes(file: &Path) -> u64 {
    Device::of(file).and_then(Device::written).map_or(0, |written| written.bytes)
}

fn written_in(stat: &str) -> Option<Written> {
    let field = |index: usize| stat.split_whitespace().nth(index)?.parse::<u64>().ok();
    Some(Written { writes: field(4)?, bytes: field(6)? * SECTOR_BYTES })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fifth_field_counts_writes_and_the_seventh_their_sectors() {
        assert_eq!(written_in("  10 11 12 13  14 15 16 17 0 18 19\n"), Some(Written { writes: 14, bytes: 16 * 512 }));
        assert_eq!(written_bytes(Path::new("/proc/self")), 0);
    }
}
