//! The duties of a leader for the remote tier of its partition: the repair of its log, retention, and uploads.
//!
//! Each step starts from the applied metadata and ends with a commit. So the task may be aborted at any time, and the next
//! leader needs nothing from it. [`chronik_replicas::partitions::maintenance`] trims the local log.

use super::health::Activity;
use super::{PAUSE, Remote, RemoteError};
use bytes::Bytes;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::remote::{Commit, Head, Pointer, Stamp};
use chronik_core::partition::retention::Retention;
use chronik_core::remote::manifest::{Manifest, from_offset};
use chronik_core::remote::owner::NotOwner;
use chronik_core::remote::plan;
use chronik_core::remote::replace::Search;
use chronik_core::time::{Backoff, Monotonic, Timestamp};
use chronik_core::wal::SegmentInfo;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::maintenance::{self, FIRST_RETENTION_WITHIN, Rules};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The pause after a failure doubles up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// One leader epoch of a partition.
pub(super) struct Leading {
    pub remote: Arc<Remote>,
    pub log: LogId,
    pub epoch: LeaderEpoch,
    /// There may be objects that no manifest names, and that are not below its start.
    pub may_have_orphans: AtomicBool,
    /// A trim, a sweep or an upload has met a missing or damaged object.
    pub has_met_loss: AtomicBool,
}

/// When retention runs next.
struct Expiry {
    at: Monotonic,
    /// Other rules make it run at once.
    rules: Option<Rules>,
}

impl Leading {
    pub fn new(remote: Arc<Remote>, log: LogId, epoch: LeaderEpoch) -> Self {
        Self { remote, log, epoch, may_have_orphans: AtomicBool::new(true), has_met_loss: AtomicBool::new(false) }
    }

    pub async fn run(self) {
        // Each has its own loop, so that retention frees the disk while uploads hang.
        futures_util::future::join4(
            self.run_uploads(),
            self.run_retention(),
            self.run_sweeps(),
            self.run_redundancy_checks(),
        )
        .await;
    }

    pub fn record<T>(&self, activity: Activity, outcome: &Result<T, RemoteError>) {
        if let Some(topic) = self.remote.metadata.image().topic_by_id(self.log.topic) {
            self.remote.health.record(activity, Some((self.log, &topic.name)), outcome);
        }
    }

    pub fn replica(&self) -> Result<Arc<Partition>, RemoteError> {
        self.remote.partitions.get(self.log.topic, self.log.partition).ok_or(RemoteError::Outdated)
    }

    /// Fails unless the replica still leads. Then nothing was truncated from its log in this epoch.
    pub(crate) fn check_leads(&self, partition: &Partition) -> Result<(), RemoteError> {
        let leads = partition.with_leader(|leader| leader.epoch() == self.epoch && !leader.has_failed());
        if leads == Some(true) { Ok(()) } else { Err(RemoteError::Outdated) }
    }

    pub fn rules(&self) -> Result<Rules, RemoteError> {
        Rules::of(&self.remote.metadata.image(), self.log).ok_or(RemoteError::Outdated)
    }

    pub async fn commit(&self, start: Offset, head: Option<Head>) -> Result<(), RemoteError> {
        self.remote.commit(Commit { log: self.log, epoch: self.epoch, start, head }).await
    }

    async fn run_uploads(&self) {
        let (mut backoff, mut inherited) = (Backoff::new(PAUSE, RETRY_PAUSE_MAX), None);
        let mut search = Search::default();
        loop {
            // Most partitions have nothing to upload most of the time, and need not hold the memory of a step.
            let outcome = Box::pin(self.step(&mut inherited, &mut search)).await;
            self.has_met_loss.fetch_or(outcome.as_ref().is_err_and(RemoteError::is_loss), Ordering::Relaxed);
            self.record(Activity::Upload, &outcome);
            if outcome != Ok(true) {
                self.remote.runtime.sleep(if outcome.is_ok() { PAUSE } else { backoff.pause() }).await;
            }
            if matches!(outcome, Ok(_) | Err(RemoteError::Outdated)) {
                backoff.reset();
            }
        }
    }

    /// Returns whether it has changed the pointer. `inherited` is the version for which nothing is left to inherit.
    async fn step(&self, inherited: &mut Option<i64>, search: &mut Search) -> Result<bool, RemoteError> {
        let partition = self.replica()?;
        if partition.awaits_repair() == Some(self.epoch) {
            return self.repair(&partition).await.map(|()| false);
        }
        self.check_leads(&partition)?;
        // Read before the pointer, which allows each trim of the log.
        let local_start = partition.log_state().start;
        let Rules { tier: Some(pointer), tiering, .. } = self.rules()? else { return Ok(false) };
        let image = self.remote.metadata.image();
        let (version, may_lack_versions) = (image.next_version(&pointer.head), image.may_lack_versions(&pointer.head));
        let is_read_only = image.ownership().is_read_only;
        drop(image);
        let stamp = || Stamp { epoch: self.epoch, version, nonce: self.remote.runtime.seed() };
        let mut inheritance = Ok(());
        if tiering.is_some() && may_lack_versions && *inherited != Some(version) {
            match self.inherit(&partition, &pointer, stamp()).await {
                Ok(true) => return Ok(true),
                Ok(false) => *inherited = Some(version),
                // The damaged manifest may be replaced.
                Err(why) if why.is_loss() => inheritance = Err(why),
                Err(why) => return Err(why),
            }
        }
        let uploads = !is_read_only && tiering.is_some_and(|tiering| tiering.uploads);
        let mut searched = Ok(false);
        if uploads {
            searched = self.replace_lost(&partition, &pointer, version, search).await;
        }
        if matches!(searched, Ok(true) | Err(RemoteError::Outdated | RemoteError::NotOwner(_))) {
            return searched;
        }
        // Any other failure of the search is reported when nothing is due: new records need their uploads, too.
        inheritance?;
        let start = pointer.start.max(local_start);
        let begins_again = pointer.head.stamp.version == 0 || !pointer.has_records() && start > pointer.head.start;
        let Some(tiering) = tiering.filter(|_| !begins_again) else {
            // This needs no store, so it also ends the use of objects that are lost.
            return self.commit(start, Some(Manifest::empty(stamp(), start).head())).await.map(|()| true);
        };
        if is_read_only {
            return Ok(false);
        }
        let (local, stable) = (only_local(&partition, &pointer).await, partition.stored_status().last_stable_offset);
        let due =
            if tiering.uploads { plan::due(&local, stable, &tiering.lag, self.remote.runtime.wall()) } else { &[] };
        self.remote.health.record_due(self.log, pointer.floor(), due.last().map(|last| last.end));
        if due.is_empty() && pointer.start == pointer.head.start {
            return searched;
        }
        self.remote.check_owns().await?;
        let uploaded = self.upload(&partition, &pointer, stamp(), due).await;
        self.may_have_orphans.fetch_or(uploaded.is_err(), Ordering::Relaxed);
        uploaded.map(|()| true)
    }

    async fn repair(&self, partition: &Arc<Partition>) -> Result<(), RemoteError> {
        let pointer = self.remote.metadata.image().pointer(self.log).unwrap_or_default();
        let producers = match self.producers(&pointer).await {
            Err(why) if why.is_loss() => match self.remote.check_owns().await {
                // The right store has the object.
                Err(RemoteError::NotOwner(NotOwner::OtherStore | NotOwner::OlderCopy) | RemoteError::Store { .. }) => {
                    return Err(why);
                }
                // Waiting would not help. Reads of these records report the loss.
                _ => Bytes::new(),
            },
            outcome => outcome?,
        };
        tracing::warn!(
            topic = partition.topic(),
            partition = partition.index(),
            log_end = partition.log_state().end.0,
            remote_end = pointer.floor().0,
            "the new leader lacks uploaded records: its log begins again after them. Records that were not uploaded are lost"
        );
        partition.repair(self.epoch, producers);
        Ok(())
    }

    async fn producers(&self, pointer: &Pointer) -> Result<Bytes, RemoteError> {
        match self.manifest(pointer).await?.objects.last() {
            Some(last) => Ok(self.remote.objects.footer(self.log, last).await?.producers),
            None => Ok(Bytes::new()),
        }
    }

    /// The manifest without the objects below the log start.
    async fn manifest(&self, pointer: &Pointer) -> Result<Manifest, RemoteError> {
        if !pointer.has_records() {
            return Ok(Manifest::empty(pointer.head.stamp, pointer.start));
        }
        self.without_expired(&*self.remote.index.manifest(self.log, &pointer.head).await?, pointer).await
    }

    /// Like [`Leading::manifest`], as the basis of the next one.
    pub(crate) async fn committed_manifest(&self, pointer: &Pointer) -> Result<Manifest, RemoteError> {
        if !pointer.has_records() {
            return self.manifest(pointer).await;
        }
        self.without_expired(&*self.remote.index.committed_manifest(self.log, &pointer.head).await?, pointer).await
    }

    async fn without_expired(&self, manifest: &Manifest, pointer: &Pointer) -> Result<Manifest, RemoteError> {
        let mut manifest = manifest.clone();
        if pointer.start > manifest.start {
            let page = match from_offset(&manifest.pages, pointer.start).first() {
                Some(page) => self.remote.index.page(self.log, page).await?,
                None => Arc::default(),
            };
            manifest.trim(pointer.start, &page);
        }
        Ok(manifest)
    }

    async fn run_retention(&self) {
        let Remote { runtime, retention_every, .. } = &*self.remote;
        let mut expiry = Expiry { at: runtime.monotonic() + FIRST_RETENTION_WITHIN.min(*retention_every), rules: None };
        loop {
            runtime.sleep(PAUSE.min(*retention_every)).await;
            let Ok(rules @ Rules { tier: Some(pointer), .. }) = self.rules() else { continue };
            let limits = Rules { tier: None, ..rules };
            // A former leader may not have finished an undo.
            let has_undo = rules.lowered.is_some() || rules.hidden.is_some();
            let is_due = || has_undo || self.replica().is_ok_and(|replica| rules.have_changed_for(&replica));
            if expiry.rules.replace(limits).map_or_else(is_due, |before| before != limits) {
                expiry.at = runtime.monotonic();
            }
            if expiry.at <= runtime.monotonic() {
                let outcome = Box::pin(self.retain(&rules, &pointer)).await;
                self.record(Activity::Retention, &outcome);
                let pause = if outcome.is_ok() { *retention_every } else { RETRY_PAUSE_MAX.min(*retention_every) };
                expiry.at = runtime.monotonic() + pause;
            }
        }
    }

    /// Raises the log start by the limits of the whole partition.
    async fn retain(&self, rules: &Rules, pointer: &Pointer) -> Result<(), RemoteError> {
        let partition = self.replica()?;
        self.check_leads(&partition)?;
        let (status, local) = (partition.whole_status(), only_local(&partition, pointer).await);
        let mut expired = [Offset::ZERO; 2];
        for (below, limits) in expired.iter_mut().zip(rules.limits()) {
            if limits != Retention::default() {
                *below = self.expired_below(pointer, &local, status.high_watermark, &limits).await?;
            }
        }
        let start = rules.hide_or_delete((&partition, &self.remote.partitions.soft_deleted), &status, expired);
        if start > status.log_start {
            self.commit(start, None).await?;
            maintenance::log_removal(&partition, start);
        }
        Ok(())
    }

    async fn expired_below(
        &self,
        pointer: &Pointer,
        local: &[SegmentInfo],
        high_watermark: Offset,
        limits: &Retention,
    ) -> Result<Offset, RemoteError> {
        let (Manifest { pages, objects, .. }, now) = (self.manifest(pointer).await?, self.remote.runtime.expiry_time());
        let start = plan::expired_below(pages.iter().chain(&objects), local, high_watermark, limits, now);
        // Whole pages have expired up to there. A part of the next one may have, too.
        let [next, later @ ..] = from_offset(&pages, start) else { return Ok(start) };
        let page = self.remote.index.page(self.log, next).await?;
        let rest = from_offset(&page, pointer.start).iter().chain(later).chain(&objects);
        Ok(start.max(plan::expired_below(rest, local, high_watermark, limits, now)))
    }
}

/// The segments that are not uploaded. Those without timestamps are as old as their last append.
async fn only_local(partition: &Partition, pointer: &Pointer) -> Vec<SegmentInfo> {
    let mut segments = partition.log().segmented().map(|log| log.segments()).unwrap_or_default();
    for segment in &mut segments {
        if segment.max_timestamp == Timestamp::NONE && segment.end > pointer.floor().max(segment.base) {
            let written = maintenance::times(partition, segment.base).await.last_append;
            segment.max_timestamp = written.unwrap_or(Timestamp::NONE);
        }
    }
    plan::only_local(segments, pointer.floor())
}
