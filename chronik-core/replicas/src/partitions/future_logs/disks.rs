//! The space that a future or shadow log needs, the rate of moves between disks, and moves from full disks.

use super::Wanted;
use super::copying::Stopped;
use super::task::{DELAY_MAX, Task};
use crate::engines::copies::Copies;
use crate::engines::disks::takeover::cannot_store_role;
use crate::engines::paired_log::{BetweenReplacements, NamedLog, PairedLog};
use crate::engines::pairing::Pairing;
use chronik_core::wal::WalError;
use std::sync::atomic::Ordering;

impl Task {
    pub(super) fn check_space(&self) -> Result<(), Stopped> {
        let engines = &self.all.engines;
        let min = self.all.free_bytes_min.load(Ordering::Relaxed);
        match self.target.as_ref().and_then(|target| engines.disks.is_nearly_full(target)) {
            Some(true) => Err(Stopped::Failed("the disk of the copy is nearly full: free up space".into())),
            Some(false) => Ok(()),
            None => match engines.registry.default_device() {
                Some((_, free)) if free < min => Err(Stopped::Failed(format!(
                    "the disk has {free} free bytes, and future and shadow logs leave {min} (16 times storage.segment.free_bytes_min): \
                     free up space"
                ))),
                _ => Ok(()),
            },
        }
    }

    /// Calls [`PairedLog::converge`]. Returns `false` if that cannot end, because the replica leaves a disk that has no
    /// space for the records that it has accepted.
    pub(super) async fn converge_unless_full(&self, log: &PairedLog) -> Result<bool, Stopped> {
        let mut converging = std::pin::pin!(log.converge());
        if !self.changes_disk {
            converging.await?;
            return Ok(true);
        }
        let serving = log.serving();
        loop {
            match self.all.runtime.timeout(DELAY_MAX, &mut converging).await {
                Ok(Ok(())) => return Ok(true),
                Ok(Err(WalError::Full)) => return Ok(false),
                Ok(Err(why)) => return Err(why.into()),
                Err(_) => {}
            }
            if self.all.engines.disks.is_nearly_full(&serving.location) == Some(true)
                || cannot_store_role(&*serving.log).await
            {
                return Ok(false);
            }
        }
    }

    /// Lets the copy serve, without a write to the disk of the serving log.
    pub(super) async fn take_over(
        &self,
        wanted: &Wanted,
        log: &PairedLog,
        second: &NamedLog,
        pairing: &Pairing,
        mut between: BetweenReplacements<'_>,
    ) -> Result<(), Stopped> {
        let limit = (&self.all.runtime, DELAY_MAX);
        let outcome = Copies::of(&self.all.engines, self.id).let_copy_take_over((log, second, pairing), limit).await;
        log.unpair();
        between.set_copy(None);
        outcome.map_err(Stopped::Failed)?;
        let partition = self.id.partition;
        tracing::info!(topic = wanted.topic, partition, "{} serves the log, which has left a full disk", second.engine);
        Ok(())
    }

    /// Waits until the rate of the moves between disks allows the bytes that were just copied.
    pub(super) async fn keep_to_rate(&self, wanted: &Wanted, log: &PairedLog, mut bytes: u64) -> Result<(), Stopped> {
        let runtime = &self.all.runtime;
        while self.changes_disk && bytes > 0 {
            let now = runtime.monotonic();
            let granted = self.all.engines.disks.state().map_or(Ok(bytes), |mut state| state.rate.ask(now, bytes));
            match granted {
                Ok(granted) => bytes -= granted,
                Err(retry_at) => runtime.sleep_until(retry_at).await,
            }
            self.check(wanted, log)?;
        }
        Ok(())
    }
}
