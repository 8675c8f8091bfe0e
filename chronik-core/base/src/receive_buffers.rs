//! Buffers for large requests and for large frames of other nodes.
//!
//! The allocator returns large blocks to the system, and each page of a new block then costs a page fault. So a buffer comes back
//! to its [`Pool`] when its last slice is dropped. The pool affects only addresses: a buffer is empty when it is taken.
//!
//! A pool keeps nothing until its owner calls [`Pool::review`]. The owner repeats that call, which frees the buffers that no reader
//! has needed since the last one.

use bytes::{BufMut, Bytes};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The allocator itself reuses smaller blocks well.
const BUFFER_BYTES_MIN: usize = 64 << 10;
/// Larger requests are rare, and one of them would displace many other buffers.
const BUFFER_BYTES_MAX: usize = 8 << 20;
/// The limit for all free buffers. It also limits the search for one: to 512 buffers.
const FREE_BYTES_MAX: usize = 32 << 20;
/// The number of sizes between two powers of two. A buffer is at most an eighth larger than requested.
const SIZES_PER_DOUBLING: usize = 8;

/// The pool of all connections and lanes of this process.
pub static POOL: Pool = Pool::new();

/// Free buffers. Any thread may drop the last slice of a buffer, so they are behind a lock.
pub struct Pool(Mutex<Free>);

struct Free {
    /// The newest is last.
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
    bytes_max: usize,
    /// The number of buffers at the front that were already free at the last review.
    unneeded: usize,
}

impl Free {
    fn remove(&mut self, index: usize) -> Option<Vec<u8>> {
        let buffer = self.buffers.remove(index)?;
        self.bytes -= buffer.capacity();
        self.unneeded -= usize::from(index < self.unneeded);
        Some(buffer)
    }

    /// Removes the oldest buffers until the rest is within the limit. The caller frees them without the lock.
    fn remove_excess(&mut self) -> Vec<Vec<u8>> {
        let mut removed = Vec::new();
        while self.bytes > self.bytes_max {
            removed.extend(self.remove(0));
        }
        removed
    }
}

impl Pool {
    const fn new() -> Self {
        Self(Mutex::new(Free { buffers: VecDeque::new(), bytes: 0, bytes_max: 0, unneeded: 0 }))
    }

    /// An empty buffer without memory.
    pub fn buffer(&'static self) -> Buffer {
        Buffer { bytes: Vec::new(), pool: self }
    }

    /// Frees the buffers that were free ever since the last call, and sets the limit for free buffers.
    pub fn review(&self, free_bytes_max: usize) {
        let mut free = self.free();
        free.bytes_max = free_bytes_max.min(FREE_BYTES_MAX);
        let mut removed = free.remove_excess();
        while free.unneeded > 0 {
            removed.extend(free.remove(0));
        }
        free.unneeded = free.buffers.len();
        drop(free);
        drop(removed);
    }

    fn take(&self, bytes: usize) -> Vec<u8> {
        if !is_pooled(bytes) {
            return Vec::with_capacity(bytes);
        }
        let capacity = bytes.next_multiple_of((1 << bytes.ilog2()) / SIZES_PER_DOUBLING);
        let mut free = self.free();
        // The newest is the most likely to be in the processor's cache.
        let index = free.buffers.iter().rposition(|buffer| buffer.capacity() == capacity);
        let found = index.and_then(|index| free.remove(index));
        drop(free);
        found.unwrap_or_else(|| Vec::with_capacity(capacity))
    }

    fn put_back(&self, mut buffer: Vec<u8>) {
        if !is_pooled(buffer.capacity()) {
            return;
        }
        buffer.clear();
        let mut free = self.free();
        if buffer.capacity() > free.bytes_max {
            return;
        }
        free.bytes += buffer.capacity();
        free.buffers.push_back(buffer);
        let removed = free.remove_excess();
        drop(free);
        drop(removed);
    }

    fn free(&self) -> MutexGuard<'_, Free> {
        // Nothing panics while the lock is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_pooled(bytes: usize) -> bool {
    (BUFFER_BYTES_MIN..=BUFFER_BYTES_MAX).contains(&bytes)
}

/// A buffer that is being filled. Its memory returns to its pool when it is dropped.
pub struct Buffer {
    bytes: Vec<u8>,
    pool: &'static Pool,
}

impl Buffer {
    /// The number of bytes that were written.
    pub fn filled(&self) -> usize {
        self.bytes.len()
    }

    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Reserves capacity for this number of bytes in all. **Copies** the content if that needs another buffer.
    pub fn grow_to(&mut self, capacity: usize) {
        if self.capacity() < capacity {
            let mut grown = self.pool.take(capacity);
            grown.extend_from_slice(&self.bytes);
            self.pool.put_back(std::mem::replace(&mut self.bytes, grown));
        }
    }

    /// The unused capacity for further bytes, up to this number in all.
    pub fn room_up_to(&mut self, bytes: usize) -> impl BufMut + '_ {
        let room = bytes.min(self.capacity()).saturating_sub(self.filled());
        (&mut self.bytes).limit(room)
    }

    /// Appends a **copy** of `bytes`.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.grow_to(self.filled() + bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    pub fn freeze(mut self) -> Bytes {
        if is_pooled(self.capacity()) { Bytes::from_owner(self) } else { std::mem::take(&mut self.bytes).into() }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.pool.put_back(std::mem::take(&mut self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn buffer_of(pool: &'static Pool, capacity: usize) -> Buffer {
        let mut buffer = pool.buffer();
        buffer.grow_to(capacity);
        buffer
    }

    #[test]
    fn a_buffer_is_reused_after_its_last_slice_and_is_empty_then() {
        static POOL: Pool = Pool::new();
        POOL.review(usize::MAX);
        let mut buffer = buffer_of(&POOL, 1_000_000);
        buffer.extend(b"records");
        let whole = buffer.freeze();
        let address = whole.as_ptr();
        let slice = whole.slice(1..);
        drop(whole);
        assert_eq!((POOL.free().bytes, &slice[..]), (0, &b"ecords"[..]));
        drop(slice);
        assert_eq!(POOL.free().bytes, MIB);
        let again = buffer_of(&POOL, 1_010_000);
        assert_eq!((again.bytes.as_ptr(), again.filled(), POOL.free().bytes), (address, 0, 0));
    }

    #[test]
    fn a_buffer_keeps_its_content_when_it_grows_and_wastes_at_most_an_eighth() {
        static POOL: Pool = Pool::new();
        POOL.review(usize::MAX);
        let mut buffer = POOL.buffer();
        buffer.extend(b"abc");
        for capacity in [100, BUFFER_BYTES_MIN, BUFFER_BYTES_MIN + 1, 700_000, BUFFER_BYTES_MAX + 1] {
            buffer.grow_to(capacity);
            assert!((capacity..=capacity + capacity / 8).contains(&buffer.capacity()), "{capacity}");
            assert_eq!(buffer.room_up_to(capacity).remaining_mut(), capacity - 3);
            assert_eq!(buffer.as_ref(), b"abc");
        }
        drop(buffer);
        assert_eq!(POOL.free().buffers.len(), 3, "the smallest and the largest are not kept");
    }

    #[test]
    fn free_buffers_have_a_total() {
        static POOL: Pool = Pool::new();
        drop(buffer_of(&POOL, MIB));
        assert_eq!(POOL.free().bytes, 0, "the pool has no owner that frees buffers");
        for (limit, kept) in [(usize::MAX, FREE_BYTES_MAX), (3 * MIB, 3 * MIB)] {
            POOL.review(limit);
            drop(Vec::from_iter((0..40).map(|_| buffer_of(&POOL, MIB))));
            assert_eq!(POOL.free().bytes, kept);
        }
    }

    #[test]
    fn a_review_frees_the_buffers_that_were_not_needed_since_the_last_one() {
        static POOL: Pool = Pool::new();
        POOL.review(usize::MAX);
        drop([MIB, MIB, MIB, 2 * MIB].map(|bytes| buffer_of(&POOL, bytes)));
        POOL.review(usize::MAX);
        assert_eq!(POOL.free().bytes, 5 * MIB);
        for _ in 0..3 {
            drop(buffer_of(&POOL, MIB));
        }
        POOL.review(usize::MAX);
        assert_eq!(POOL.free().bytes, MIB);
        POOL.review(usize::MAX);
        assert_eq!(POOL.free().bytes, 0);
    }
}
