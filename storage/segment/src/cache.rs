//! Memory limit for all tails of an engine. Runs that were written first are evicted first.

use crate::log::SegmentLog;
use chronik_base::ids::Offset;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, PoisonError, Weak};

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

pub struct TailCache {
    budget_bytes: u64,
    /// Signed, because a log may evict a run before its writer has counted it.
    cached_bytes: AtomicI64,
    tickets: Mutex<VecDeque<Ticket>>,
}

impl TailCache {
    pub fn new(budget_bytes: u64) -> Self {
        Self { budget_bytes, cached_bytes: AtomicI64::new(0), tickets: Mutex::default() }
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
        let ticket_bytes = TICKET_BYTES_MAX.min(self.budget_bytes / TICKETS_IN_BUDGET);
        let mut has_too_many = self.tickets_with(|tickets| {
            match tickets.back_mut() {
                Some(last) if last.bytes < ticket_bytes && last.era == era && last.log.ptr_eq(log) => {
                    last.upto = last.upto.max(upto);
                    last.bytes += bytes;
                }
                _ => tickets.push_back(Ticket { log: log.clone(), upto, era, bytes }),
            }
            tickets.len() as u64 > self.budget_bytes / BYTES_PER_TICKET_MIN
        });
        while std::mem::take(&mut has_too_many) || self.bytes() > self.budget_bytes {
            let Some(ticket) = self.tickets_with(VecDeque::pop_front) else { break };
            if let Some(log) = ticket.log.upgrade() {
                log.evict_tail(ticket.upto, ticket.era);
            }
        }
    }

    pub fn give_back(&self, bytes: u64) {
        self.cached_bytes.fetch_sub(bytes.cast_signed(), Ordering::Relaxed);
    }

    fn tickets_with<R>(&self, act: impl FnOnce(&mut VecDeque<Ticket>) -> R) -> R {
        // Single pushes and pops leave the queue valid.
        act(&mut self.tickets.lock().unwrap_or_else(PoisonError::into_inner))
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
        assert_eq!(cache.tickets_with(|tickets| tickets.len()), 100);
    }
}
