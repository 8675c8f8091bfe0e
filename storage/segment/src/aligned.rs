//! Aligned memory for direct writes.
//!
//! A reused buffer is one huge page if the system has them. The device then gets a write as one piece of memory. Measured with
//! writes of 1 MB on a virtual disk: 640 MB/s, against 320 MB/s from pages of 4 KiB.

use crate::disk::{DIRECT_ALIGNMENT, prefer_huge_pages};
use std::ops::{Deref, DerefMut, Range};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The size of a huge page. Larger writes are made in parts.
const BUFFER_BYTES: usize = 2 << 20;

/// The reused buffers of all engines: 16 MiB. A further write at the same time allocates only what it needs. Its runs count as
/// unwritten bytes, which limits these allocations.
const BUFFERS_MAX: usize = 8;

/// The reused buffers of an engine. They are allocated at their first use.
pub struct AlignedBuffers(Mutex<Pool>);

struct Pool {
    free: Vec<Memory>,
    unallocated: usize,
}

#[derive(Default)]
struct Memory {
    bytes: Vec<u8>,
    /// The part of `bytes` that is used. The rest is never touched.
    aligned: Range<usize>,
}

impl Memory {
    fn new(length: usize, alignment: usize) -> Self {
        let bytes = vec![0; length + alignment];
        let start = bytes.as_ptr().addr().wrapping_neg() % alignment;
        Self { bytes, aligned: start..start + length }
    }
}

impl AlignedBuffers {
    pub fn new(engines: usize) -> Self {
        Self(Mutex::new(Pool { free: Vec::new(), unallocated: (BUFFERS_MAX / engines).max(1) }))
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        // Single pushes and pops leave the pool valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A buffer of whole blocks with arbitrary content. It may be shorter or longer than `wanted`, which is not zero.
    pub fn take(&self, wanted: usize) -> AlignedBuffer<'_> {
        let mut pool = self.pool();
        // The last one is the most likely to be in the processor's cache.
        if let Some(memory) = pool.free.pop() {
            return AlignedBuffer { memory, home: Some(self) };
        }
        let is_reused = pool.unallocated > 0;
        pool.unallocated -= usize::from(is_reused);
        drop(pool);
        if !is_reused {
            let length = wanted.min(BUFFER_BYTES).next_multiple_of(DIRECT_ALIGNMENT);
            return AlignedBuffer { memory: Memory::new(length, DIRECT_ALIGNMENT), home: None };
        }
        let mut buffer = AlignedBuffer { memory: Memory::new(BUFFER_BYTES, BUFFER_BYTES), home: Some(self) };
        prefer_huge_pages(&mut buffer);
        buffer
    }
}

/// Returns to its pool, if any, when it is dropped.
pub struct AlignedBuffer<'a> {
    memory: Memory,
    home: Option<&'a AlignedBuffers>,
}

impl Deref for AlignedBuffer<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory.bytes[self.memory.aligned.clone()]
    }
}

impl DerefMut for AlignedBuffer<'_> {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory.bytes[self.memory.aligned.clone()]
    }
}

impl Drop for AlignedBuffer<'_> {
    fn drop(&mut self) {
        if let Some(home) = self.home {
            home.pool().free.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engines_share_the_reused_buffers_and_further_ones_are_small() {
        let buffers = AlignedBuffers::new(4);
        let taken = [(); 3].map(|()| buffers.take(5000));
        assert_eq!(taken.each_ref().map(|buffer| buffer.len()), [BUFFER_BYTES, BUFFER_BYTES, 8192]);
        assert!(taken.iter().all(|buffer| buffer.as_ptr().addr().is_multiple_of(DIRECT_ALIGNMENT)));
        let address = taken[1].as_ptr();
        drop(taken);
        assert_eq!(buffers.pool().free.len(), 2);
        assert_eq!(buffers.take(1).as_ptr(), address);
    }
}
