//! Keeps downloaded chunks in one file, which is overwritten in a circle.
//!
//! A chunk is written when it is downloaded for the second time. So a single consumer that reads a whole topic causes no writes,
//! which would compete with the syncs of producers. **No read waits for the cache or fails because of it**: a chunk that was
//! overwritten or damaged has another checksum, and is downloaded again.

use super::directory::read;
use bytes::Bytes;
use chronik_base::crc32c::crc32c;
use std::collections::VecDeque;
use std::collections::hash_map::{Entry, HashMap, RandomState};
use std::fs::File;
use std::hash::BuildHasher;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Downloads are remembered for this many times the size of the file. A chunk that returns later would be overwritten anyway.
const REMEMBERED_SIZES: u64 = 2;
/// A smaller chunk counts as this size, which bounds the memory for remembering.
const COUNTED_BYTES_MIN: u64 = 64 << 10;
/// Chunks that may wait for the disk. Further ones are not written.
const WRITES_MAX: usize = 4;
/// The file grows only while this fraction of its disk is free.
const FREE_FRACTION: u64 = 5;

#[derive(Default)]
struct State {
    /// Each remembered chunk. One that was written has its position among all written bytes, and its size.
    chunks: HashMap<u64, Option<(u64, usize)>>,
    order: VecDeque<(u64, u64)>,
    remembered_bytes: u64,
    position: u64,
    writes: usize,
    /// How often the file was removed.
    clearings: u64,
}

pub struct Cache {
    path: PathBuf,
    bytes: u64,
    hasher: RandomState,
    state: Mutex<State>,
}

impl Cache {
    /// Removes the file of the previous process. `None` for the size 0.
    pub fn new(path: PathBuf, bytes: u64) -> Option<Arc<Self>> {
        let _usually_missing = std::fs::remove_file(&path);
        (bytes > 0).then(|| Arc::new(Self { path, bytes, hasher: RandomState::new(), state: Mutex::default() }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Identifies the chunk at this position of an object.
    pub fn id(&self, key: &str, position: u64) -> u64 {
        self.hasher.hash_one((key, position))
    }

    /// The blocking job that reads a chunk, if the file should have it.
    pub fn reader(self: &Arc<Self>, id: u64, crc: u32) -> Option<impl FnOnce() -> Option<Bytes> + use<>> {
        let (state, cache) = (self.state(), self.clone());
        let (position, bytes) =
            state.chunks.get(&id)?.filter(|(position, _)| state.position.wrapping_sub(*position) <= self.bytes)?;
        Some(move || {
            let start = position % cache.bytes;
            read(&cache.path, start..start + bytes as u64).ok().filter(|content| crc32c(content) == crc)
        })
    }

    /// Records a download. Returns the blocking job that writes the chunk, if it is to be written.
    pub fn writer(self: &Arc<Self>, id: u64, content: Bytes) -> Option<impl FnOnce() + use<>> {
        let (mut state, cache, bytes) = (self.state(), self.clone(), content.len() as u64);
        if state.remember(id, bytes, self.bytes * REMEMBERED_SIZES) || state.writes == WRITES_MAX || bytes > self.bytes
        {
            return None;
        }
        let fits = state.position % self.bytes + bytes <= self.bytes;
        let position = if fits { state.position } else { state.position.next_multiple_of(self.bytes) };
        (state.position, state.writes) = (position + bytes, state.writes + 1);
        let clearings = state.clearings;
        Some(move || {
            let entry = cache.write(position % cache.bytes, &content).ok().map(|()| (position, content.len()));
            let mut state = cache.state();
            state.writes -= 1;
            state.chunks.entry(id).and_modify(|known| *known = entry);
            if state.clearings != clearings {
                drop(state);
                // The next clearing removes a file that stays now.
                let _ = cache.clear();
            }
        })
    }

    /// Removes all chunks, and the file. It blocks.
    pub fn clear(&self) -> io::Result<()> {
        let mut state = self.state();
        *state = State { writes: state.writes, clearings: state.clearings + 1, ..State::default() };
        drop(state);
        std::fs::remove_file(&self.path)
            .or_else(|why| if why.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(why) })
    }

    fn write(&self, position: u64, content: &[u8]) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        let disk = rustix::fs::fstatvfs(&file)?;
        if disk.f_bavail < disk.f_blocks / FREE_FRACTION {
            // The logs need the space.
            file.set_len(0)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all_at(content, position)
    }
}

impl State {
    /// Returns whether the chunk is new.
    fn remember(&mut self, id: u64, bytes: u64, bytes_max: u64) -> bool {
        let Entry::Vacant(entry) = self.chunks.entry(id) else { return false };
        entry.insert(None);
        self.order.push_back((id, bytes.max(COUNTED_BYTES_MIN)));
        self.remembered_bytes += bytes.max(COUNTED_BYTES_MIN);
        while let Some((oldest, bytes)) = self.order.pop_front_if(|_| self.remembered_bytes > bytes_max) {
            self.chunks.remove(&oldest);
            self.remembered_bytes -= bytes;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clearing_leaves_no_file_even_if_a_write_had_begun() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("cache");
        let cache = Cache::new(path.clone(), 1 << 20).expect("it has a size");
        let second_download = |id| {
            assert!(cache.writer(id, "chunk".into()).is_none());
            cache.writer(id, "chunk".into()).expect("it is written")
        };
        second_download(1)();
        let late = second_download(2);
        assert!(path.exists());
        cache.clear().expect("it is removed");
        assert!(!path.exists() && cache.reader(1, crc32c(b"chunk")).is_none());
        late();
        assert!(!path.exists());
    }
}
