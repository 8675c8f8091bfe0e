//! Memory limit for all tails of an engine. Runs that were written first are evicted first.

use crate::log::SegmentLog;
use chronik_base::ids::Offset;
use crossbeam_queue::SegQueue;
use std::sync::Weak;
use std::sync::atomic::{AtomicI64, Ordering};

/// Maximum number of bytes of one log that are evicted together. Each eviction takes locks and runs code that is not in
/// the processor's cache. This is seven buffers of 64 KiB, as many of one size as glibc's allocator accepts back into
/// its fast cache. Plug-ins use this allocator.
const TICKET_BYTES_MAX: u64 = 448 << 10;
/// An eviction also takes at most one in this many bytes of the budget, so that the cached bytes stay close to it.
const TICKETS_IN_BUDGET: u64 = 16;
/// There is at most one ticket for this many bytes of the budget, which is less than any run takes. Tickets outlive deleted runs,
/// so they would accumulate while the budget is not reached.
const BYTES_PER_TICKET_MIN: u64 = 128;

/// Permission to evict the runs of a log up to an offset, if they were ordered in `era` or earlier. After a truncation
/// or reset, the same offsets belong to other runs, which were written more recently.
struct Ticket {
    log: Weak<SegmentLog>,
    upto: Offset,
    era: u64,
    bytes: u64,
}

impl Ticket {
    fn evict(self) {
        if let Some(log) = self.log.upgrade() {
            log.evict_tail(self.upto, self.era);
        }
    }
}

pub struct TailCache {
    budget_bytes: u64,
    /// Signed, because a log may evict a run before its writer has counted it.
    cached_bytes: AtomicI64,
    tickets: SegQueue<Ticket>,
}

impl TailCache {
    pub fn new(budget_bytes: u64) -> Self {
        Self { budget_bytes, cached_bytes: AtomicI64::new(0), tickets: SegQueue::new() }
    }

    pub fn bytes(&self) -> u64 {
        self.cached_bytes.load(Ordering::Relaxed).max(0).cast_unsigned()
    }

    /// Counts bytes that a log has written and keeps in memory. This must happen before the write is reported, so that
    /// the reported memory use is not too low.
    pub fn count(&self, bytes: u64) {
        self.cached_bytes.fetch_add(bytes.cast_signed(), Ordering::Relaxed);
    }

    /// Evicts runs until the budget is met. Takes the locks of logs, so the caller must hold none.
    pub fn make_room(&self, log: &Weak<SegmentLog>, upto: Offset, era: u64, bytes: u64) {
        if bytes == 0 {
            return;
        }
        self.tickets.push(Ticket { log: log.clone(), upto, era, bytes });
        if self.tickets.len() as u64 > self.budget_bytes / BYTES_PER_TICKET_MIN {
            self.tickets.pop().into_iter().for_each(Ticket::evict);
        }
        let ticket_bytes = TICKET_BYTES_MAX.min(self.budget_bytes / TICKETS_IN_BUDGET);
        while self.bytes() > self.budget_bytes {
            let Some(mut oldest) = self.tickets.pop() else { break };
            while oldest.bytes < ticket_bytes
                && let Some(next) = self.tickets.pop()
            {
                if next.era != oldest.era || !next.log.ptr_eq(&oldest.log) {
                    // A ticket cannot be put back.
                    std::mem::replace(&mut oldest, next).evict();
                    break;
                }
                (oldest.upto, oldest.bytes) = (oldest.upto.max(next.upto), oldest.bytes + next.bytes);
            }
            oldest.evict();
        }
    }

    pub fn give_back(&self, bytes: u64) {
        self.cached_bytes.fetch_sub(bytes.cast_signed(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tickets_of_deleted_runs_do_not_accumulate() {
        let cache = TailCache::new(12_800);
        for era in 0..1_000 {
            cache.count(500);
            cache.make_room(&Weak::new(), Offset(1), era, 500);
            cache.give_back(500);
        }
        assert_eq!(cache.tickets.len(), 100);
    }
}
