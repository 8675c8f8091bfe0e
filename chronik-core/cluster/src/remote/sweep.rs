//! Deletes the objects of a partition that its manifest does not name ([`chronik_core::remote::garbage`]).
//!
//! A sweep goes by the manifest of `remote.delete_delay_ms` ago, so that readers and other nodes have seen a newer one. It
//! finds the objects by listing them. So nothing has to be recorded for a crash or for the next leader.

use super::RemoteError;
use super::health::Activity;
use super::leader::Leading;
use chronik_core::metadata::remote::Head;
use chronik_core::remote::garbage::Sweep;
use chronik_core::remote::keys::Kind;
use chronik_core::remote::owner::may_delete;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// One of this many sweeps lists all objects, for writes that arrived late: once a day by default.
const FULL_EVERY: u64 = 144;
/// Sweeps of all partitions at the same time. They leave most permits for listings to those of the claims, which
/// uploads wait for.
pub(super) const SWEEPS_MAX: usize = 8;

impl Leading {
    pub(super) async fn run_sweeps(&self) {
        if self.remote.metadata.image().ownership().is_read_only {
            return;
        }
        let (runtime, delay) = (&self.remote.runtime, self.remote.config.delete_delay_ms.duration());
        // All partitions begin together after a start or a change of leader. Each starts at a random time in the
        // interval.
        runtime.sleep(Duration::from_millis(runtime.seed() % (delay.as_millis() as u64).max(1))).await;
        let mut swept: Option<Head> = None;
        for round in 0..u64::MAX {
            let head = self.remote.metadata.image().pointer(self.log).unwrap_or_default().head;
            // The objects of a failed upload are garbage once their version is committed.
            let has_orphans = swept != Some(head) && self.may_have_orphans.swap(false, Ordering::Relaxed);
            let is_cleared = swept.is_none_or(|swept| swept.generation != head.generation);
            let is_full = has_orphans || is_cleared || round % FULL_EVERY == 0;
            runtime.sleep(delay).await;
            if is_full || swept != Some(head) {
                let _permit = self.remote.sweeps.acquire().await;
                let outcome = Box::pin(self.sweep(head, is_full)).await;
                self.has_met_loss.fetch_or(outcome.as_ref().is_err_and(RemoteError::is_loss), Ordering::Relaxed);
                self.record(Activity::Delete, &outcome);
                swept = outcome.ok().map(|()| head);
            }
        }
    }

    async fn sweep(&self, head: Head, is_full: bool) -> Result<(), RemoteError> {
        let (objects, log) = (&self.remote.objects, self.log);
        let mut sweep = Sweep { epoch: self.epoch, head, named: None };
        if is_full {
            let manifest = self.remote.index.committed_manifest(log, &head).await?;
            let records = objects.entries(log, &manifest).await?.into_iter().map(|entry| entry.name(Kind::Records));
            sweep.named = Some(records.chain(manifest.pages.iter().map(|page| page.name(Kind::Page))).collect());
        }
        for kind in Kind::ALL {
            let mut garbage = objects.names(log, kind, |name| sweep.ends_at(name)).await?;
            garbage.retain(|name| sweep.is_garbage(name));
            if garbage.is_empty() {
                continue;
            }
            self.remote.check_owns().await?;
            let generation = self.remote.metadata.image().ownership().generation();
            garbage.retain(|name| may_delete(name, &head, generation));
            objects.delete(&garbage.iter().map(|name| name.key(log)).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}
