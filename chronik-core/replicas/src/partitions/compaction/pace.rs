//! Delays compactions: to keep their rate, and while replicas on this broker catch up.

use crate::partitions::PartitionTable;
use chronik_core::compaction::plan::Patience;
use chronik_core::time::Monotonic;
use chronik_runtime::Runtime;
use std::time::Duration;

/// The interval between checks for replicas that catch up. A check looks at all partitions.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The pace of all compactions of this broker.
pub struct Pace<'a> {
    table: &'a PartitionTable,
    /// Bytes per second, read and written; `None`: no limit. May change.
    rate: &'a (dyn Fn() -> Option<u64> + Sync),
    /// Whether a log is over its limits. It does not wait, and neither does the compaction before it.
    is_any_overdue: &'a (dyn Fn() -> bool + Sync),
    /// When the next bytes may be processed.
    next: Monotonic,
    checked: Monotonic,
    patience: Patience,
    /// The present compaction does not wait for replicas.
    is_urgent: bool,
}

impl<'a> Pace<'a> {
    pub fn new(
        table: &'a PartitionTable,
        rate: &'a (dyn Fn() -> Option<u64> + Sync),
        is_any_overdue: &'a (dyn Fn() -> bool + Sync),
        patience: Duration,
    ) -> Self {
        let now = table.runtime().monotonic();
        let patience = Patience::new(patience);
        Self { table, rate, is_any_overdue, next: now, checked: now, patience, is_urgent: false }
    }

    fn runtime(&self) -> &Runtime {
        self.table.runtime()
    }

    /// Whether compactions that are not urgent are delayed now, because replicas catch up.
    pub fn is_delayed(&mut self) -> bool {
        self.checked = self.runtime().monotonic();
        self.patience.delays(self.table.is_catching_up(), self.checked)
    }

    /// The next compaction begins.
    pub fn begin(&mut self, is_urgent: bool) {
        self.is_urgent = is_urgent;
    }

    /// Called after this many bytes were read or written.
    pub async fn wait(&mut self, bytes: usize) {
        let now = self.runtime().monotonic();
        if let Some(rate) = (self.rate)() {
            let takes = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            self.next = self.next.max(now) + takes;
            self.runtime().sleep_until(self.next).await;
        }
        if now.0.saturating_sub(self.checked.0) < CHECK_EVERY {
            return;
        }
        while self.is_delayed() && !self.is_urgent && !(self.is_any_overdue)() {
            self.runtime().sleep(CHECK_EVERY).await;
        }
    }
}
