//! Buffers for reads. They are reused, because clearing new memory takes longer than reading cached data into it.
//!
//! - [`ReadBuffers`]: for data that the caller keeps. A buffer comes back when its last slice is dropped.
//! - [`with_scratch`]: for data that the caller only looks at or copies.

use crate::disk::{DiskFile, Wait, read_full};
use bytes::Bytes;
use std::cell::Cell;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum size of the free buffers of a pool: a few consumers that read at the same time find one each.
const FREE_BYTES_MAX: usize = 8 << 20;
/// Each pool has its own lock. Their number follows the threads for reads, up to 64 MiB of free buffers for the engine.
const THREADS_PER_POOL: usize = 4;
const POOLS_MAX: usize = 8;
/// Larger buffers are not kept. A fetch of one partition normally needs a little more than 1 MiB.
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// Size of a scratch buffer: a whole block of small frames. Each thread keeps one.
pub const SCRATCH_BYTES: usize = 32 << 10;

/// Free buffers. Their lengths are powers of two, and their contents are arbitrary.
pub struct ReadBuffers {
    free: Mutex<Vec<Vec<u8>>>,
    free_bytes_max: usize,
}

impl ReadBuffers {
    /// Several pools keep no more than the tail cache, whose default follows the container's memory. Both numbers are one
    /// engine's share. If that is less than one pool, the engines share the size of one.
    pub fn pools(read_threads: usize, tail_cache_bytes: u64, engines: usize) -> Box<[Arc<Self>]> {
        let count = (read_threads / THREADS_PER_POOL).min((tail_cache_bytes / FREE_BYTES_MAX as u64) as usize);
        let free_bytes_max = if count == 0 { (FREE_BYTES_MAX / engines).max(BUFFER_BYTES_MAX) } else { FREE_BYTES_MAX };
        (0..count.clamp(1, POOLS_MAX)).map(|_| Arc::new(Self { free: Mutex::default(), free_bytes_max })).collect()
    }

    /// Reads from the file, up to its end or, with [`Wait::No`], up to the end of the cached data.
    pub fn read(self: &Arc<Self>, file: &dyn DiskFile, bytes: usize, position: u64, wait: Wait) -> io::Result<Bytes> {
        let mut buffer = self.take(bytes);
        let read = read_full(file, &mut buffer.bytes[..bytes], position, wait)?;
        Ok(Bytes::from_owner(buffer).slice(..read))
    }

    fn take(self: &Arc<Self>, bytes: usize) -> ReusedBuffer {
        let length = bytes.next_power_of_two();
        let mut free = self.free();
        // The last one is the most likely to be in the processor's cache.
        let index = free.iter().rposition(|buffer| buffer.len() == length);
        let found = index.map(|index| free.remove(index));
        drop(free);
        ReusedBuffer { bytes: found.unwrap_or_else(|| vec![0; length]), home: self.clone() }
    }

    fn put_back(&self, buffer: Vec<u8>) {
        if buffer.len() > BUFFER_BYTES_MAX {
            return;
        }
        let mut free = self.free();
        free.push(buffer);
        // The oldest are dropped: the sizes that are needed now remain.
        let mut bytes: usize = free.iter().map(Vec::len).sum();
        let dropped = free.iter().take_while(|buffer| {
            let is_too_much = bytes > self.free_bytes_max;
            bytes -= buffer.len();
            is_too_much
        });
        let dropped = dropped.count();
        let dropped: Vec<_> = free.drain(..dropped).collect();
        drop(free);
        // Memory is released without the lock.
        drop(dropped);
    }

    fn free(&self) -> std::sync::MutexGuard<'_, Vec<Vec<u8>>> {
        // Single pushes and removals leave the list valid.
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A buffer that returns to its [`ReadBuffers`] when it is dropped.
struct ReusedBuffer {
    bytes: Vec<u8>,
    home: Arc<ReadBuffers>,
}

impl AsRef<[u8]> for ReusedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for ReusedBuffer {
    fn drop(&mut self) {
        self.home.put_back(std::mem::take(&mut self.bytes));
    }
}

/// Calls `work` with a buffer of [`SCRATCH_BYTES`] and arbitrary content, which the thread reuses.
pub fn with_scratch<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    thread_local! {
        static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    // A nested call finds none and allocates its own.
    let mut buffer = SCRATCH.take();
    buffer.resize(SCRATCH_BYTES, 0);
    let outcome = work(&mut buffer);
    SCRATCH.set(buffer);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_when_its_last_slice_is_dropped() {
        let buffers = &ReadBuffers::pools(1, 0, 1)[0];
        let first = Bytes::from_owner(buffers.take(100_000));
        let (address, slice) = (first.as_ptr(), first.slice(10..20));
        drop(first);
        assert_ne!(buffers.take(100_000).bytes.as_ptr(), address, "a slice still uses it");
        drop(slice);
        assert_eq!(buffers.take(90_000).bytes.as_ptr(), address);
    }

    #[test]
    fn a_small_tail_cache_limits_the_pools() {
        assert_eq!([2, 16, 128].map(|mib| ReadBuffers::pools(32, mib << 20, 1).len()), [1, 2, 8]);
    }

    #[test]
    fn free_buffers_are_bounded() {
        for engines in [1, 4] {
            let buffers = &ReadBuffers::pools(1, 0, engines)[0];
            let many: Vec<_> = (0..20).map(|_| buffers.take(1 << 20)).collect();
            drop(many);
            drop(buffers.take(BUFFER_BYTES_MAX + 1));
            assert_eq!(engines * buffers.free().iter().map(Vec::len).sum::<usize>(), FREE_BYTES_MAX);
        }
    }
}
