//! The least that a program must do to make an append durable in the file of its log: one write and one sync.
//!
//! There are no headers, checksums, indexes or queues. An engine is faster only if its appends share syncs.

use super::logs::{ON_DISK_BYTES_MAX, random_bytes};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Of the position, the length and the address of a direct write.
const ALIGNMENT: usize = 4 << 10;
/// The size of all files that are overwritten. They are written once before the measurement.
const OVERWRITTEN_BYTES: u64 = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Floor {
    /// The files grow, through the page cache.
    Buffered,
    /// Direct writes replace existing blocks, so nothing is copied or allocated.
    Direct,
}

pub struct Files {
    floor: Floor,
    /// With the number of appends so far.
    files: Vec<(File, AtomicU64)>,
    /// After so many batches, a file is written from its beginning again.
    file_batches: u64,
    /// It has an aligned batch.
    memory: bytes::Bytes,
    batch_bytes: usize,
}

impl Files {
    pub fn create(floor: Floor, directory: &Path, count: usize, bytes: usize) -> io::Result<Self> {
        let is_direct = floor == Floor::Direct;
        let batch_bytes = if is_direct { bytes.next_multiple_of(ALIGNMENT) } else { bytes };
        let total_bytes = if is_direct { OVERWRITTEN_BYTES } else { ON_DISK_BYTES_MAX };
        let file_batches = total_bytes.div_ceil((count * batch_bytes) as u64);
        let mut own = Self { floor, files: Vec::new(), file_batches, memory: random_bytes(), batch_bytes };
        let flags = if is_direct { rustix::fs::OFlags::DIRECT.bits().cast_signed() } else { 0 };
        crate::machine::process::allow_all_open_files();
        fs::create_dir_all(directory)?;
        for number in 0..count {
            let file = File::options()
                .write(true)
                .create_new(true)
                .custom_flags(flags)
                .open(directory.join(number.to_string()))?;
            if is_direct {
                own.fill(&file)?;
            }
            file.sync_all()?;
            own.files.push((file, AtomicU64::new(0)));
        }
        File::open(directory)?.sync_all()?;
        Ok(own)
    }

    /// Random bytes with an aligned address and length.
    fn aligned(&self) -> &[u8] {
        let start = self.memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        &self.memory[start..][..self.memory.len() - ALIGNMENT]
    }

    fn fill(&self, file: &File) -> io::Result<()> {
        let piece = self.aligned();
        let length = self.file_batches as usize * self.batch_bytes;
        for position in (0..length).step_by(piece.len()) {
            file.write_all_at(&piece[..piece.len().min(length - position)], position as u64)?;
        }
        Ok(())
    }

    /// Writes a batch to the file `turn` modulo their number, and syncs it.
    pub fn append(&self, turn: usize) -> io::Result<()> {
        let (file, appends) = &self.files[turn % self.files.len()];
        let index = appends.fetch_add(1, Ordering::Relaxed) % self.file_batches;
        if index == 0 && self.floor == Floor::Buffered {
            file.set_len(0)?;
        }
        file.write_all_at(&self.aligned()[..self.batch_bytes], index * self.batch_bytes as u64)?;
        file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_grow_in_turn_and_are_emptied_at_their_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut files = Files::create(Floor::Buffered, directory.path(), 2, 200).expect("they are new");
        files.file_batches = 3;
        (0..7).try_for_each(|turn| files.append(turn)).expect("there is room");
        let length = |name| fs::metadata(directory.path().join(name)).expect("it exists").len();
        assert_eq!(["0", "1"].map(length), [200, 600]);
    }
}
