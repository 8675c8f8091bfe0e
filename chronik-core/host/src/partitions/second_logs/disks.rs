//! The room that a second log needs, and the rate of moves between disks.

use super::Wanted;
use super::copying::Stopped;
use super::task::Task;
use crate::engines::paired_log::PairedLog;
use std::sync::atomic::Ordering;

impl Task {
    pub(super) fn check_room(&self) -> Result<(), Stopped> {
        let engines = &self.all.engines;
        let min = self.all.free_bytes_min.load(Ordering::Relaxed);
        match self.target.as_ref().and_then(|target| engines.is_nearly_full(target)) {
            Some(true) => Err(Stopped::Failed("the disk of the copy is nearly full: make room".into())),
            Some(false) => Ok(()),
            None => match engines.default_device() {
                Some((_, free)) if free < min => Err(Stopped::Failed(format!(
                    "the disk has {free} free bytes, and second logs leave {min} (16 times storage.segment.free_bytes_min): \
                     make room"
                ))),
                _ => Ok(()),
            },
        }
    }

    /// Waits until the rate of the moves between disks allows the bytes that were just copied.
    pub(super) async fn keep_to_rate(&self, wanted: &Wanted, log: &PairedLog, mut bytes: u64) -> Result<(), Stopped> {
        let runtime = &self.all.runtime;
        while self.changes_disk && bytes > 0 {
            let now = runtime.monotonic();
            let granted = self.all.engines.disk_state().map_or(Ok(bytes), |mut state| state.rate.ask(now, bytes));
            match granted {
                Ok(granted) => bytes -= granted,
                Err(retry_at) => runtime.sleep_until(retry_at).await,
            }
            self.check(wanted, log)?;
        }
        Ok(())
    }
}
