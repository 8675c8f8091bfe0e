//! Budgets that bound the memory of requests and responses. While no request waits, they take no lock.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The unit of a budget, since a semaphore counts in 32 bits.
pub const BUDGET_UNIT_BYTES: usize = 1024;

/// A memory budget that all connections share, for requests or for responses.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    free: Arc<Free>,
    units: u32,
    /// Held by the only request that may exceed the budget.
    overdraft: Arc<Semaphore>,
}

/// The free units. Adding to a semaphore takes its lock, so released units move there only when they are needed.
#[derive(Debug)]
struct Free {
    released: AtomicUsize,
    semaphore: Semaphore,
    waiting: AtomicUsize,
}

impl Free {
    fn release(&self, units: usize) {
        self.released.fetch_add(units, SeqCst);
        if self.waiting.load(SeqCst) > 0 {
            self.move_to_semaphore();
        }
    }

    fn move_to_semaphore(&self) {
        self.semaphore.add_permits(self.released.swap(0, SeqCst));
    }

    fn try_take(&self, units: u32) -> bool {
        let from_semaphore = || self.semaphore.try_acquire_many(units).map(SemaphorePermit::forget).is_ok();
        if self.released.try_update(SeqCst, SeqCst, |free| free.checked_sub(units as usize)).is_ok() || from_semaphore()
        {
            return true;
        }
        self.move_to_semaphore();
        from_semaphore()
    }
}

/// Ends a wait, also if it is cancelled.
struct Waiting<'a>(&'a Free);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

/// Memory reserved from a [`MemoryBudget`]. Released when dropped.
#[derive(Debug)]
pub struct MemoryPermit {
    free: Arc<Free>,
    units: usize,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl MemoryPermit {
    /// Releases everything above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let excess = self.units.saturating_sub(bytes.div_ceil(BUDGET_UNIT_BYTES));
        self.units -= excess;
        self.free.release(excess);
    }

    /// Adds the memory of another permit of the same budget.
    pub fn merge(&mut self, mut other: MemoryPermit) {
        assert!(Arc::ptr_eq(&self.free, &other.free), "the permits belong to different budgets");
        self.units += std::mem::take(&mut other.units);
        self.overdraft = self.overdraft.take().or(other.overdraft.take());
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.free.release(self.units);
    }
}

impl MemoryBudget {
    pub fn new(bytes: usize) -> Self {
        let units = (bytes / BUDGET_UNIT_BYTES).clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        let free = Arc::new(Free { released: units.into(), semaphore: Semaphore::new(0), waiting: 0.into() });
        Self { free, units: units as u32, overdraft: Arc::new(Semaphore::new(1)) }
    }

    fn permit(&self, units: u32, overdraft: Option<OwnedSemaphorePermit>) -> MemoryPermit {
        MemoryPermit { free: self.free.clone(), units: units as usize, overdraft }
    }

    /// Waits until `bytes` are available. A request for more than the whole budget gets the whole budget.
    pub async fn take(&self, bytes: usize) -> Option<MemoryPermit> {
        let units = u32::try_from(bytes.div_ceil(BUDGET_UNIT_BYTES)).unwrap_or(u32::MAX).min(self.units);
        // A fetch of many cached partitions waits nowhere else, and must let other tasks run.
        tokio::task::coop::consume_budget().await;
        if !self.free.try_take(units) {
            self.free.waiting.fetch_add(1, SeqCst);
            let _waiting = Waiting(&self.free);
            // For units that were released before the count was raised.
            self.free.move_to_semaphore();
            // The semaphore is never closed. If it were, memory would only be unlimited.
            self.free.semaphore.acquire_many(units).await.ok()?.forget();
        }
        Some(self.permit(units, None))
    }

    /// Reserves `bytes` if they are available now. Near the end of the budget, another caller can make this fail, too.
    pub fn try_take(&self, bytes: usize) -> Option<MemoryPermit> {
        let units = u32::try_from(bytes.div_ceil(BUDGET_UNIT_BYTES)).ok()?;
        self.free.try_take(units).then(|| self.permit(units, None))
    }

    /// Waits for the right to exceed the budget, which one request at a time has.
    pub async fn overdraw(&self) -> Option<MemoryPermit> {
        Some(self.permit(0, Some(self.overdraft.clone().acquire_owned().await.ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    const KIB: usize = 1024;

    #[test]
    fn a_waiting_request_comes_first_and_a_cancelled_one_keeps_nothing() {
        let budget = MemoryBudget::new(10 * KIB);
        let mut held = budget.try_take(8 * KIB).expect("room");
        let [mut first, mut second] = [5, 5].map(|kib| Box::pin(budget.take(kib * KIB)));
        assert!(first.as_mut().now_or_never().is_none() && second.as_mut().now_or_never().is_none());
        held.shrink_to(3 * KIB);
        held.merge(first.now_or_never().flatten().expect("seven were free"));
        assert!(budget.try_take(KIB).is_none(), "the second request waits for the other two");
        drop((second, held));
        assert!(budget.try_take(10 * KIB).is_some() && budget.try_take(11 * KIB).is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 8)]
    async fn threads_neither_exceed_the_budget_nor_miss_a_release() {
        let (budget, used) = (MemoryBudget::new(10 * KIB), Arc::new(AtomicUsize::new(0)));
        let tasks = [1, 2, 3, 5, 8, 10].map(|kib| {
            let (budget, used) = (budget.clone(), used.clone());
            tokio::spawn(async move {
                for _ in 0..5_000 {
                    let _permit = budget.take(kib * KIB).await;
                    assert!(used.fetch_add(kib, SeqCst) + kib <= 10);
                    tokio::task::yield_now().await;
                    used.fetch_sub(kib, SeqCst);
                }
            })
        });
        for task in tasks {
            task.await.expect("within the budget");
        }
        assert!(budget.try_take(10 * KIB).is_some());
    }
}
