//! Runs one share partition in one leader epoch.
//!
//! Requests change its records under a lock. Its task stores the changes at the share coordinator, one write at a time. The
//! acknowledgements that arrive during a write share the next one.
//!
//! **Resting.** The times of waits are not stored. So an unused share partition that knows of waits stays loaded. Otherwise
//! workers that run only briefly would begin each wait again, and never get the record. An operator may set or delete the stored
//! state meanwhile, so it is compared before the next delivery. One with unwritten dead letters rests, too, and continues to write
//! them.

use super::{dead_letters, states};
use crate::own_requests::OwnRequests;
use chronik_core::ids::LeaderEpoch;
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::offset_reset::OffsetReset;
use chronik_core::share::coordinator::ShareKey;
use chronik_core::share::partition::{Cause, Counts, Delivered, Limits, RECORD_BYTES, SharePartition};
use chronik_core::share::state::{Delivery, NOT_STARTED, ShareState};
use chronik_core::share::waits::Waiting;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::watch::Watchers;
use chronik_runtime::lock;
use chronik_runtime::metrics::ShareSample;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The pause after a failed attempt to load. Clients fetch again after the same time.
const LOAD_PAUSE: Duration = Duration::from_millis(500);
/// A share partition without fetches is unloaded after this time, also if its group has sessions for other partitions.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A rest ends this long after the last fetch, if all waits are over. It is the default retention of records.
const REST_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A missing state is reported if fetches continue for this time. A worker that has just left may still fetch once.
const MISSING_REPORTED_AFTER: Duration = Duration::from_secs(2);

/// Limits the records in the windows of all share partitions.
pub(super) struct Budget {
    records: AtomicI64,
    records_max: i64,
}

impl Budget {
    pub fn new(memory_bytes: usize) -> Self {
        Self { records: AtomicI64::new(0), records_max: i64::try_from(memory_bytes / RECORD_BYTES).unwrap_or(i64::MAX) }
    }
}

/// A share partition that this broker leads.
pub struct Led {
    pub key: ShareKey,
    pub replica: Arc<Partition>,
    pub epoch: LeaderEpoch,
    /// The bytes for each offset in the last read; 0 before the first. Only users of this crate read it.
    pub record_bytes: AtomicUsize,
    /// Whether a read has found batches that compaction has changed.
    pub(super) is_compacted: AtomicBool,
    state: Mutex<State>,
    /// Must be woken whenever records may have become available.
    pub(super) watchers: Watchers,
    /// Wakes the task, and its part that writes dead letters.
    changed: Notify,
    failed: Notify,
    budget: Arc<Budget>,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Default)]
struct State {
    /// `None` until it is loaded, and after its end.
    records: Option<SharePartition>,
    /// The epoch of the stored state from which they were loaded.
    state_epoch: i32,
    /// Since when the coordinator answers that it has no state.
    missing_since: Option<Monotonic>,
    /// The version that the coordinator has.
    stored: u64,
    /// The last write has failed. No records are delivered, since their acknowledgements would fail, too.
    is_failing: bool,
    /// Since when it rests without a comparison with the stored state. No records are delivered.
    rests_since: Option<Monotonic>,
    /// The acknowledgements that wait for a version, in order.
    waiting: VecDeque<(u64, oneshot::Sender<ErrorCode>)>,
    last_fetch: Monotonic,
    /// When the task wakes up at the latest.
    timer: Option<Monotonic>,
    /// Its part of the budget.
    window: i64,
}

impl State {
    fn delivers(&self) -> bool {
        !self.is_failing && self.rests_since.is_none()
    }

    fn has_letters(&self) -> bool {
        self.records.as_ref().is_some_and(|it| it.dead_letters().next().is_some())
    }

    fn is_stored(&self) -> bool {
        self.records.as_ref().is_none_or(|it| it.version() <= self.stored)
    }

    fn answer(&mut self, upto: u64, code: ErrorCode) {
        while let Some((_, sender)) = self.waiting.pop_front_if(|(version, _)| *version <= upto) {
            // The client may have disconnected.
            let _ = sender.send(code);
        }
    }
}

impl Led {
    pub(super) fn new(
        key: ShareKey,
        replica: Arc<Partition>,
        epoch: LeaderEpoch,
        budget: Arc<Budget>,
        counts: Arc<Mutex<Counts>>,
    ) -> Self {
        let state = Mutex::new(State { last_fetch: replica.runtime().monotonic(), ..State::default() });
        let (record_bytes, is_compacted) = (AtomicUsize::new(0), AtomicBool::new(false));
        let (watchers, changed, failed) = (Watchers::default(), Notify::new(), Notify::new());
        Self { key, replica, epoch, record_bytes, is_compacted, state, watchers, changed, failed, budget, counts }
    }

    /// Changes the records, if they are loaded.
    pub fn change<R>(&self, change: impl FnOnce(&mut SharePartition) -> R) -> Option<R> {
        self.change_in(&mut lock(&self.state), change)
    }

    fn change_in<R>(&self, state: &mut State, change: impl FnOnce(&mut SharePartition) -> R) -> Option<R> {
        let records = state.records.as_mut()?;
        let before = (records.version(), records.wake_at());
        let result = change(records);
        let (counts, is_changed) = (records.take_counts(), (records.version(), records.wake_at()) != before);
        let expires_earlier = counts.delivered > 0 && records.deadline() < state.timer;
        let window = records.weight();
        self.budget.records.fetch_add(window - std::mem::replace(&mut state.window, window), Ordering::Relaxed);
        self.count(counts);
        if is_changed {
            self.watchers.wake();
        }
        if is_changed || expires_earlier {
            self.wake_task();
        }
        Some(result)
    }

    pub(super) fn count(&self, counts: Counts) {
        if counts != Counts::default() {
            lock(&self.counts).add(counts);
        }
    }

    /// Like [`Led::change`]. If that succeeds, the receiver gets the result of the write that includes it.
    pub(crate) fn change_durably<E>(
        &self,
        change: impl FnOnce(&mut SharePartition) -> Result<(), E>,
    ) -> Option<Result<oneshot::Receiver<ErrorCode>, E>> {
        let mut state = lock(&self.state);
        let changed = self.change_in(&mut state, |records| change(records).map(|()| records.version()))?;
        Some(changed.map(|version| {
            let (sender, receiver) = oneshot::channel();
            state.waiting.push_back((version, sender));
            let stored = state.stored;
            state.answer(stored, ErrorCode::NONE);
            receiver
        }))
    }

    /// Like [`Led::change`], for a fetch that `wake` wakes at the next change. The second argument of `plan` tells whether the
    /// window may grow. `None` while no records may be delivered.
    pub fn plan<R>(
        &self,
        now: Monotonic,
        wake: &Arc<Notify>,
        plan: impl FnOnce(&mut SharePartition, bool) -> Option<R>,
    ) -> Option<R> {
        self.watchers.wake_on_change(wake);
        self.plan_watched(now, plan)
    }

    /// Like [`Led::plan`], for a fetch that has registered with the watchers.
    pub(super) fn plan_watched<R>(
        &self,
        now: Monotonic,
        plan: impl FnOnce(&mut SharePartition, bool) -> Option<R>,
    ) -> Option<R> {
        let mut state = lock(&self.state);
        state.last_fetch = now;
        if state.rests_since.is_some() {
            self.wake_task();
        }
        let has_budget = self.budget.records.load(Ordering::Relaxed) < self.budget.records_max;
        let planned =
            if state.delivers() { self.change_in(&mut state, |it| plan(it, has_budget)).flatten() } else { None };
        if !has_budget {
            tracing::warn!(
                "share groups get no new records: their locks have reached groups.share.memory_bytes; raise it"
            );
        }
        planned
    }

    /// The first offset that a fetch could acquire now, and the version of the records. Changes nothing.
    pub fn next_offset(&self, readable_end: i64, limits: &Limits) -> Option<(i64, u64)> {
        let state = lock(&self.state);
        let records = state.records.as_ref().filter(|_| state.delivers())?;
        Some((records.next(readable_end, 1, limits)?.1.start, records.version()))
    }

    pub(super) fn wake_task(&self) {
        self.changed.notify_one();
    }

    /// Waits for records that must be written to the dead-letter topic.
    pub(super) async fn dead_letters(&self) -> Vec<(Delivered, Option<Cause>)> {
        loop {
            let failed: Vec<_> = lock(&self.state).records.iter().flat_map(SharePartition::failures).collect();
            if !failed.is_empty() {
                return failed;
            }
            self.failed.notified().await;
        }
    }

    /// Drops the records, and fails the acknowledgements that wait.
    pub(super) fn end(&self, code: ErrorCode) {
        let mut state = lock(&self.state);
        state.records = None;
        self.budget.records.fetch_sub(std::mem::take(&mut state.window), Ordering::Relaxed);
        state.answer(u64::MAX, code);
        self.watchers.wake();
    }

    /// `None` if no record waits.
    pub(super) fn waiting(&self, image: &Image) -> Option<Waiting> {
        let waits = lock(&self.state).records.as_ref()?.wake_at().is_some();
        if !waits || !self.leads() {
            return None;
        }
        let config = image.share_group_config(&self.key.group);
        let end = self.replica.status().readable_end(config.read_committed);
        lock(&self.state).records.as_ref()?.waiting(end.0, self.replica.runtime().now(), &config.limits)
    }

    /// The state epoch, if records or letters wait.
    pub(super) fn epoch_of_waits(&self) -> Option<i32> {
        let state = lock(&self.state);
        (state.records.as_ref()?.wake_at().is_some() || state.has_letters()).then_some(state.state_epoch)
    }

    /// The number of failed records that wait for their letters.
    pub(super) fn unwritten_letters(&self) -> u64 {
        let count = |it: Delivered| it.offsets.end.abs_diff(it.offsets.start);
        let records = lock(&self.state).records.iter().flat_map(SharePartition::dead_letters).map(count).sum();
        if records > 0 && self.leads() { records } else { 0 }
    }

    pub(super) fn lacks_state(&self) -> bool {
        let state = lock(&self.state);
        state.missing_since.is_some_and(|since| since + MISSING_REPORTED_AFTER <= state.last_fetch)
    }

    pub(super) fn add_to(&self, sample: &mut ShareSample, image: &Image) {
        sample.waiting.include(self.waiting(image).unwrap_or_default());
        let state = lock(&self.state);
        let Some(records) = &state.records else { return };
        sample.acquired += records.acquired();
        for batch in records.state().batches {
            let count = (batch.last - batch.first + 1).unsigned_abs();
            match batch.state {
                Delivery::Available => *sample.failing.entry(batch.deliveries).or_default() += count,
                Delivery::Archiving => sample.archiving += count,
                Delivery::Acknowledged | Delivery::Archived => {}
            }
        }
    }

    /// The task of this share partition.
    pub(super) async fn run(self: Arc<Self>, own: OwnRequests) {
        let task = own.broker.runtime.tasks().named("share partition").on(self.replica.topic(), self.replica.index());
        if let Err(panicked) = task.attempt(self.serve(&own)).await {
            // The first fetch after the pause loads the stored state.
            self.end(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            panicked.wait().await;
        }
        own.broker.coordinators.shares.unload_if(&self, |_| true);
    }

    async fn serve(&self, own: &OwnRequests) {
        if let Some(state_epoch) = self.load(own).await {
            tokio::select! {
                biased;
                () = self.store(own, state_epoch) => {}
                never = dead_letters::run(self, own) => match never {},
            }
        }
    }

    pub(super) fn leads(&self) -> bool {
        let status = self.replica.status();
        status.leads && status.epoch == self.epoch && !self.replica.is_closed()
    }

    /// Unloads it if it has nothing to do and no fetch is expected, or lets it rest.
    fn unload_if_unused(&self, own: &OwnRequests) -> bool {
        own.broker.coordinators.shares.unload_if(self, |has_sessions| {
            let (mut state, now) = (lock(&self.state), own.broker.runtime.monotonic());
            let is_expected = has_sessions && now < state.last_fetch + IDLE_MAX;
            if is_expected || !state.is_stored() || state.records.as_ref().and_then(SharePartition::deadline).is_some()
            {
                return false;
            }
            let is_recent = now < state.last_fetch + REST_MAX;
            let rests = state.has_letters()
                || state.records.as_ref().is_some_and(|it| it.wake_at().is_some() || is_recent && it.knows_waits());
            if rests {
                state.rests_since.get_or_insert(now);
            }
            !rests
        })
    }

    /// Compares a resting share partition with the stored state, after a fetch or after [`IDLE_MAX`]. Returns false if it must be
    /// unloaded.
    async fn is_current(&self, own: &OwnRequests, state_epoch: i32) -> bool {
        let is_due = {
            let state = lock(&self.state);
            state
                .rests_since
                .is_some_and(|at| state.last_fetch >= at || own.broker.runtime.monotonic() >= at + IDLE_MAX)
        };
        if !is_due {
            return true;
        }
        let (stored_epoch, stored) = match states::read(own, &self.key, self.epoch).await {
            Ok(read) => read,
            // Without workers, nothing would load it again to write the letters.
            Err(code) => {
                let state = lock(&self.state);
                return states::is_temporary(code) && (state.has_letters() || !state.is_stored());
            }
        };
        // A group that was deleted and created again can have the same epoch, but has no batches.
        let outline = |it: &ShareState| (it.start, it.batches.is_empty());
        let mut state = lock(&self.state);
        if !state.is_stored() {
            // Letters were written during the rest. The write of this change is refused if the state was replaced.
            return true;
        }
        let is_same = stored_epoch == state_epoch
            && state.records.as_ref().is_some_and(|it| outline(&it.state()) == outline(&stored));
        if is_same {
            state.rests_since = None;
            self.watchers.wake();
        }
        is_same
    }

    fn limits(&self, own: &OwnRequests) -> Limits {
        own.broker.metadata.image().share_group_config(&self.key.group).limits
    }

    /// Reads the state, and retries while that is useful. Returns the state epoch.
    async fn load(&self, own: &OwnRequests) -> Option<i32> {
        while self.leads() && !self.unload_if_unused(own) {
            match self.try_load(own).await {
                Ok((state_epoch, stored)) => {
                    let mut state = lock(&self.state);
                    state.state_epoch = state_epoch;
                    state.missing_since = None;
                    state.records =
                        Some(SharePartition::load(&stored, own.broker.runtime.monotonic(), self.limits(own).waits));
                    self.watchers.wake();
                    return Some(state_epoch);
                }
                Err(ErrorCode::INVALID_REQUEST) => {
                    lock(&self.state).missing_since.get_or_insert(own.broker.runtime.monotonic());
                    tracing::warn!(
                        group = self.key.group,
                        topic = self.replica.topic(),
                        partition = self.replica.index(),
                        "a client fetches a share partition that has no state; if the group is subscribed to the topic, stop \
                         its members and run `chronik group reset-offsets`"
                    );
                }
                Err(code) => self.warn(code, "a share partition cannot be loaded now"),
            }
            own.broker.runtime.sleep(LOAD_PAUSE).await;
        }
        None
    }

    async fn try_load(&self, own: &OwnRequests) -> Result<(i32, ShareState), ErrorCode> {
        let (state_epoch, mut state) = states::read(own, &self.key, self.epoch).await?;
        if state.start == NOT_STARTED {
            state = ShareState::starting_at(self.first_offset(own).await?);
            // Stored before any delivery. Otherwise another leader could choose a later offset.
            states::write(own, &self.key, self.epoch, state_epoch, &state).await?;
        }
        Ok((state_epoch, state))
    }

    /// Applies `share.auto.offset.reset`.
    async fn first_offset(&self, own: &OwnRequests) -> Result<i64, ErrorCode> {
        if own.broker.metadata.image().may_have_lost_shares(own.broker.runtime.wall()) {
            return Ok(self.replica.status().log_start.0);
        }
        let config = own.broker.metadata.image().share_group_config(&self.key.group);
        let offset = async |time| {
            let mut found = states::list_offsets(own, &[self.key.log], time, config.read_committed).await;
            found.remove(&self.key.log).unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT))
        };
        // Asked first, so that a record that arrives during the search is not skipped.
        let latest = offset(states::LATEST).await?;
        Ok(match config.offset_reset {
            OffsetReset::Earliest => self.replica.status().log_start.0,
            OffsetReset::Latest => latest,
            OffsetReset::ByDuration(ms) => {
                let found = offset(own.broker.runtime.wall().0.saturating_sub(ms).max(0)).await?;
                if found < 0 { latest } else { found }
            }
        })
    }

    /// Stores changes and ends locks and waits, until the share partition is to be unloaded.
    async fn store(&self, own: &OwnRequests, state_epoch: i32) {
        let runtime = &own.broker.runtime;
        while self.leads() {
            let now = runtime.monotonic();
            let (unstored, timer) = {
                let mut state = lock(&self.state);
                if state.records.as_ref().and_then(SharePartition::deadline).is_some_and(|at| at <= now) {
                    let limits = self.limits(own);
                    self.change_in(&mut state, |records| records.expire(now, &limits));
                }
                if state.records.as_ref().and_then(SharePartition::wake_at).is_some_and(|at| at <= now) {
                    let waits = self.limits(own).waits;
                    self.change_in(&mut state, |records| records.advance(now, waits));
                }
                let Some(records) = &state.records else { return };
                let unstored = (records.version() > state.stored).then(|| (records.version(), records.state()));
                let timer = records.deadline().unwrap_or(now + IDLE_MAX);
                let timer = records.wake_at().map_or(timer, |at| at.min(timer));
                state.timer = Some(timer);
                (unstored, timer)
            };
            let Some((version, unstored)) = unstored else {
                if self.unload_if_unused(own) {
                    return;
                }
                // The loop checks the time.
                let _ = runtime.timeout_at(timer, self.changed.notified()).await;
                if !self.is_current(own, state_epoch).await {
                    return;
                }
                continue;
            };
            let written = states::write(own, &self.key, self.epoch, state_epoch, &unstored).await;
            let mut state = lock(&self.state);
            match written {
                Ok(()) => {
                    state.stored = version;
                    state.answer(version, ErrorCode::NONE);
                    if !state.delivers() {
                        (state.is_failing, state.rests_since) = (false, None);
                        self.watchers.wake();
                    }
                    self.failed.notify_one();
                }
                Err(code) if states::is_temporary(code) => {
                    state.is_failing = true;
                    state.answer(u64::MAX, ErrorCode::COORDINATOR_NOT_AVAILABLE);
                    self.warn(code, "acknowledgements cannot be stored: no records are delivered until they are");
                }
                // Another leader has read the state, or an operator has set or deleted it. The next fetch loads it again.
                Err(_) => return,
            }
        }
    }

    fn warn(&self, code: ErrorCode, what: &str) {
        let (group, topic, partition) = (&self.key.group, self.replica.topic(), self.replica.index());
        tracing::warn!(group, topic, partition, %code, "{what}; check the leaders and replicas of __share_group_state");
    }
}
