//! Writes the batches of several requests that arrived together with one call.
//!
//! Producers have several requests in flight, and much of the cost of a small write does not depend on its size. So during the
//! poll of a connection, writes may wait until the poll ends. They never wait for further requests to arrive.

use super::Partition;
use std::cell::RefCell;
use std::sync::Arc;

/// From this size on, a larger write saves no time.
const BYTES_MAX: usize = 128 << 10;
/// Maximum number of partitions that wait. Each new one is compared with all others.
const PARTITIONS_MAX: usize = 16;

thread_local! {
    /// `None` outside of [`during`].
    static WAITING: RefCell<Option<Waiting>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Waiting {
    partitions: Vec<Arc<Partition>>,
    bytes: usize,
}

/// Runs `poll`, and then the writes that it has left with [`write_soon`].
pub fn during<R>(poll: impl FnOnce() -> R) -> R {
    /// Also writes after a panic.
    struct End;

    impl Drop for End {
        fn drop(&mut self) {
            WAITING.take().into_iter().flat_map(|waiting| waiting.partitions).for_each(|partition| partition.write());
        }
    }

    WAITING.set(Some(Waiting::default()));
    let _end = End;
    poll()
}

/// Calls [`Partition::write`] for an append of so many bytes: now, or at the end of [`during`].
pub fn write_soon(partition: Arc<Partition>, bytes: usize) {
    if !WAITING.with_borrow_mut(|waiting| waiting.as_mut().is_some_and(|waiting| waiting.add(&partition, bytes))) {
        partition.write();
    }
}

impl Waiting {
    /// Returns whether the write may wait.
    fn add(&mut self, partition: &Arc<Partition>, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes >= BYTES_MAX {
            self.bytes = 0;
            return false;
        }
        if self.partitions.iter().any(|known| Arc::ptr_eq(known, partition)) {
            return true;
        }
        let has_room = self.partitions.len() < PARTITIONS_MAX;
        self.partitions.extend(has_room.then(|| partition.clone()));
        has_room
    }
}
