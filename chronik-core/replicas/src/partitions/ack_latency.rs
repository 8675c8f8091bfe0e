//! Measures how long the stages of acknowledged produce requests take. One batch of a partition at a time is measured,
//! from the first byte of its request to the last byte of its response. Followers measure from the arrival of a frame
//! to its sync. The results are in [`chronik_runtime::metrics::stages`].
//!
//! **Sampled**, so that it can always be enabled: a node measures at most one batch in [`SAMPLE_EVERY`], the next one
//! of any partition that has no measurement in progress. Other batches cost a few atomic loads and a comparison. A
//! measured batch costs two microseconds (see `examples/ack_latency.rs`), and a little more with followers. This is
//! less than a quarter of a percent of one processor at any load.
//!
//! **Only acknowledged batches count**, and all their stages are added together when the response has been sent.
//! Batches that are refused, time out, or whose client disconnects are not counted. Duplicate batches, batches that the
//! broker recompresses, requests with acks=0, and the broker's own batches are not measured.
//!
//! **Only this node's clock is used.** A leader cannot separate its followers' writes from the network, so followers
//! measure them, for frames that they sample on their own.

use chronik_core::batch::Batch;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::{Acks, Durability, Leader};
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use chronik_runtime::metrics::stages::{AckStages, Awaited, EngineStages, Stage};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Minimum interval between two measured batches, separately for led and sampled partitions. 500 samples a second give
/// a stable median within a second and a stable 99th percentile within ten. They cost a quarter of a percent of a
/// processor even at five microseconds each.
const SAMPLE_EVERY: Duration = Duration::from_millis(2);

/// A follower stops measuring a frame after this time: its log was truncated, or the replica became the leader. A sync
/// of a working disk is faster.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// When the bytes of a request arrived.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    pub first_byte: Instant,
    pub last_byte: Instant,
}

impl Arrival {
    pub fn now() -> Self {
        let now = Instant::now();
        Self { first_byte: now, last_byte: now }
    }
}

/// The sampling state that all partitions of a node share.
#[derive(Debug, Default)]
pub struct Sampling {
    stages: Arc<AckStages>,
    /// When the next batch may be measured, in microseconds of the broker's monotonic clock.
    next_leader_us: AtomicU64,
    next_follower_us: AtomicU64,
}

impl Sampling {
    pub fn new(stages: Arc<AckStages>) -> Self {
        Self { stages, ..Self::default() }
    }
}

fn us(at: Monotonic) -> u64 {
    u64::try_from(at.0.as_micros()).unwrap_or(u64::MAX)
}

fn is_due(next_us: &AtomicU64, now: Monotonic) -> bool {
    us(now) >= next_us.load(Ordering::Relaxed)
}

/// Returns `true` for exactly one of several concurrent callers.
fn claim(next_us: &AtomicU64, now: Monotonic) -> bool {
    let (now, next) = (us(now), next_us.load(Ordering::Relaxed));
    let then = now.saturating_add(SAMPLE_EVERY.as_micros() as u64);
    now >= next && next_us.compare_exchange(next, then, Ordering::Relaxed, Ordering::Relaxed).is_ok()
}

/// A point in time, in nanoseconds after the request's first byte. The first caller sets it.
#[derive(Debug, Default)]
struct Moment(AtomicU64);

impl Moment {
    fn record(&self, since: Instant, at: Instant) {
        let ns = at.saturating_duration_since(since).as_nanos();
        let ns = u64::try_from(ns).unwrap_or(u64::MAX).max(1);
        // Later callers have observed the same event later.
        let _ = self.0.compare_exchange(0, ns, Ordering::Release, Ordering::Relaxed);
    }

    fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|ns| *ns > 0)
    }
}

/// A batch that is measured.
#[derive(Debug)]
struct SampledBatch {
    base: Offset,
    next_offset: Offset,
    awaited: Awaited,
    durability: Durability,
    /// The response waits for the sync of the leader's log.
    awaits_sync: bool,
    /// There are other in-sync replicas.
    is_replicated: bool,
    arrival: Arrival,
    checked: Instant,
    appended: Instant,
    write_started: Moment,
    written: Moment,
    durable: Moment,
    /// When the batch was last sent to a follower, until all followers have it.
    sent_ns: AtomicU64,
    replicated: Moment,
    committed: Moment,
}

/// The position and times of a batch that has just been appended.
pub struct AppendedBatch {
    pub arrival: Arrival,
    pub checked: Instant,
    pub base: Offset,
    pub next_offset: Offset,
    pub acks: Acks,
}

impl SampledBatch {
    fn record(&self, moment: &Moment, at: Instant) {
        moment.record(self.arrival.first_byte, at);
    }

    /// Adds the durations of all stages, if the batch was acknowledged as requested.
    fn count(&self, stages: &EngineStages, replied: Instant) {
        let since = |at: Instant| {
            u64::try_from(at.saturating_duration_since(self.arrival.first_byte).as_nanos()).unwrap_or(u64::MAX)
        };
        let Some(written) = self.written.get() else { return };
        // Threads record times in a different order than they read the clock. Each stage ends where the next one
        // begins, so that no time is counted twice or lost.
        let last_byte = since(self.arrival.last_byte);
        let checked = since(self.checked).max(last_byte);
        let written = written.max(checked);
        let write_started = self.write_started.get().unwrap_or(checked).clamp(checked, written);
        let observe = |stage: Stage, ns: u64| stages.of(self.awaited, stage).observe(Duration::from_nanos(ns));
        let durable = self.durable.get().filter(|_| self.awaits_sync);
        let mut answerable = durable.unwrap_or(written).max(written);
        if self.awaited == Awaited::All {
            let Some(committed) = self.committed.get() else { return };
            let committed = committed.max(written);
            let local = match self.awaits_sync {
                true => durable.unwrap_or(committed).clamp(written, committed),
                false => written,
            };
            let mut all = local;
            if self.is_replicated {
                let appended = since(self.appended);
                let replicated = self.replicated.get().unwrap_or(committed).clamp(appended, committed.max(appended));
                let sent = self.sent_ns.load(Ordering::Acquire).clamp(appended, replicated);
                observe(Stage::Send, sent - appended);
                observe(Stage::RoundTrip, replicated - sent);
                all = replicated.clamp(local, committed);
                observe(Stage::Followers, all - local);
            }
            if self.awaits_sync {
                observe(Stage::LocalSync, local - written);
            }
            observe(Stage::Watermark, committed - all);
            answerable = committed;
        } else if self.awaits_sync {
            observe(Stage::LocalSync, answerable - written);
        }
        observe(Stage::Read, last_byte);
        observe(Stage::Decode, checked - last_byte);
        observe(Stage::Queue, write_started - checked);
        observe(Stage::Append, written - write_started);
        observe(Stage::Reply, since(replied).saturating_sub(answerable));
    }
}

/// A measured frame from the leader.
#[derive(Clone, Copy, Debug)]
struct SampledFrame {
    end: Offset,
    at: Instant,
    written: Option<Instant>,
}

/// The measurements of one partition: at most one batch that it leads, and one frame that it has received.
#[derive(Debug)]
pub struct AckSampler {
    sampling: Arc<Sampling>,
    stages: Arc<EngineStages>,
    /// A batch is being measured, and some of its times are missing.
    is_open: AtomicBool,
    current: Mutex<Option<Arc<SampledBatch>>>,
    /// The response has not been sent yet, and the client is connected.
    is_awaited: AtomicBool,
    awaits_frame: AtomicBool,
    frame: Mutex<Option<SampledFrame>>,
    /// The leader waits for the follower's sync.
    syncs: AtomicBool,
}

impl AckSampler {
    pub fn new(sampling: Arc<Sampling>, engine: &str) -> Arc<Self> {
        let stages = sampling.stages.engine(engine);
        Arc::new(Self {
            sampling,
            stages,
            is_open: AtomicBool::new(false),
            current: Mutex::new(None),
            is_awaited: AtomicBool::new(false),
            awaits_frame: AtomicBool::new(false),
            frame: Mutex::new(None),
            syncs: AtomicBool::new(true),
        })
    }

    pub fn set_durability(&self, durability: Durability, flush: Flush) {
        self.syncs.store(durability == Durability::Fsync || flush.messages == 1, Ordering::Relaxed);
    }

    /// Whether the next batch should be measured.
    pub fn is_due(&self, now: Monotonic) -> bool {
        is_due(&self.sampling.next_leader_us, now) && !self.is_awaited.load(Ordering::Acquire)
    }

    /// Starts to measure a batch that has just been appended. Called under the partition's lock.
    pub fn begin<K>(
        self: &Arc<Self>,
        now: Monotonic,
        appended: AppendedBatch,
        leader: &Leader<K>,
        me: NodeId,
    ) -> Option<AckSample> {
        let AppendedBatch { arrival, checked, base, next_offset, acks } = appended;
        let awaited = match acks {
            Acks::None => return None,
            Acks::Leader => Awaited::Leader,
            Acks::All => Awaited::All,
        };
        if !claim(&self.sampling.next_leader_us, now) || self.is_awaited.swap(true, Ordering::AcqRel) {
            return None;
        }
        let at = Instant::now();
        let sampled = Arc::new(SampledBatch {
            base,
            next_offset,
            awaited,
            durability: leader.durability(),
            awaits_sync: leader.durability() == Durability::Fsync && acks == Acks::All
                || leader.syncs_first(next_offset),
            is_replicated: leader.replicas().in_sync().iter().any(|node| *node != me),
            arrival,
            checked,
            appended: at,
            write_started: Moment::default(),
            written: Moment::default(),
            durable: Moment::default(),
            sent_ns: AtomicU64::new(0),
            replicated: Moment::default(),
            committed: Moment::default(),
        });
        *lock(&self.current) = Some(sampled.clone());
        self.is_open.store(true, Ordering::Release);
        // The engine may have written or synced the batch already.
        self.update(leader, me, at);
        Some(AckSample { sampler: self.clone(), sampled })
    }

    fn open(&self) -> Option<Arc<SampledBatch>> {
        if !self.is_open.load(Ordering::Acquire) {
            return None;
        }
        lock(&self.current).clone()
    }

    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// The queued batches are about to be written.
    pub(crate) fn write_started(&self) {
        if let Some(sampled) = self.open() {
            sampled.record(&sampled.write_started, Instant::now());
        }
    }

    /// The log has written up to `end`.
    pub fn written(&self, end: Offset) {
        if let Some(sampled) = self.open().filter(|sampled| end >= sampled.next_offset) {
            sampled.record(&sampled.written, Instant::now());
        }
        self.frame_written(end);
    }

    /// The log has synced up to `end`.
    pub fn durable(&self, end: Offset) {
        if let Some(sampled) = self.open().filter(|sampled| end >= sampled.next_offset) {
            sampled.record(&sampled.durable, Instant::now());
        }
        self.frame_durable(end);
    }

    /// Records are sent to a follower.
    pub fn sent(&self, batches: &[Batch]) {
        let Some(sampled) = self.open() else { return };
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        if first.header.base_offset <= sampled.base
            && sampled.base < last.header.next_offset()
            && sampled.replicated.get().is_none()
        {
            let ns = Instant::now().saturating_duration_since(sampled.arrival.first_byte).as_nanos();
            sampled.sent_ns.fetch_max(u64::try_from(ns).unwrap_or(u64::MAX), Ordering::Release);
        }
    }

    /// Records what the leader knows after an event that began at `since`. Called under the partition's lock.
    pub fn update<K>(&self, leader: &Leader<K>, me: NodeId, since: Instant) {
        let Some(sampled) = self.open() else { return };
        let next = sampled.next_offset;
        let (written, durable) = leader.own_ends();
        if written >= next {
            sampled.record(&sampled.written, since);
        }
        if durable >= next {
            sampled.record(&sampled.durable, since);
        }
        if sampled.awaited != Awaited::All {
            if leader.accepted_end() >= next {
                self.is_open.store(false, Ordering::Release);
            }
            return;
        }
        let is_committed = leader.high_watermark() >= next;
        if sampled.is_replicated && (is_committed || all_have(leader, me, sampled.durability, next)) {
            sampled.record(&sampled.replicated, since);
        }
        if is_committed {
            sampled.record(&sampled.committed, Instant::now());
            self.is_open.store(false, Ordering::Release);
        }
    }

    /// Records of the leader have arrived.
    pub fn received(&self, now: Monotonic, batches: &[Batch]) {
        if !is_due(&self.sampling.next_follower_us, now) {
            return;
        }
        let Some(last) = batches.last() else { return };
        let at = Instant::now();
        if self.awaits_frame.load(Ordering::Acquire)
            && lock(&self.frame).is_some_and(|frame| at.saturating_duration_since(frame.at) < FRAME_TIMEOUT)
        {
            return;
        }
        if claim(&self.sampling.next_follower_us, now) {
            *lock(&self.frame) = Some(SampledFrame { end: last.header.next_offset(), at, written: None });
            self.awaits_frame.store(true, Ordering::Release);
        }
    }

    pub(crate) fn awaits_frame(&self) -> bool {
        self.awaits_frame.load(Ordering::Acquire)
    }

    fn frame_written(&self, end: Offset) {
        if !self.awaits_frame() {
            return;
        }
        let mut frame = lock(&self.frame);
        if let Some(arrived) = frame.as_mut().filter(|arrived| end >= arrived.end && arrived.written.is_none()) {
            let at = Instant::now();
            let took = at.saturating_duration_since(arrived.at);
            self.stages.of(Awaited::Unknown, Stage::FollowerAppend).observe(took);
            arrived.written = Some(at);
            if !self.syncs.load(Ordering::Relaxed) {
                *frame = None;
                self.awaits_frame.store(false, Ordering::Release);
            }
        }
    }

    fn frame_durable(&self, end: Offset) {
        // Synced records are also written, even if the log has not reported that.
        self.frame_written(end);
        if !self.awaits_frame() {
            return;
        }
        let mut frame = lock(&self.frame);
        if let Some(written) = frame.filter(|arrived| end >= arrived.end).and_then(|arrived| arrived.written) {
            let took = Instant::now().saturating_duration_since(written);
            self.stages.of(Awaited::Unknown, Stage::FollowerSync).observe(took);
            *frame = None;
            self.awaits_frame.store(false, Ordering::Release);
        }
    }
}

fn all_have<K>(leader: &Leader<K>, me: NodeId, durability: Durability, next: Offset) -> bool {
    let replicas = leader.replicas();
    replicas.in_sync().iter().filter(|node| **node != me).all(|node| {
        replicas.followers().any(|(follower, written, durable, _)| {
            let end = if durability == Durability::Fsync { durable } else { written };
            follower == *node && end >= next
        })
    })
}

/// Held by a measured request until its response has been sent. If it is dropped earlier, nothing is counted.
#[derive(Debug)]
pub struct AckSample {
    sampler: Arc<AckSampler>,
    sampled: Arc<SampledBatch>,
}

impl AckSample {
    /// The response has been passed to the operating system.
    pub fn replied(self) {
        self.sampled.count(&self.sampler.stages, Instant::now());
    }
}

impl Drop for AckSample {
    fn drop(&mut self) {
        self.sampler.is_open.store(false, Ordering::Release);
        self.sampler.is_awaited.store(false, Ordering::Release);
    }
}

/// The measurement of the request that a connection dispatches: the connection sets when it arrived, a partition may
/// begin a measurement, and the connection completes it.
#[derive(Debug, Default)]
pub struct AckSampleSlot {
    arrival: Mutex<Option<Arrival>>,
    is_taken: AtomicBool,
    ack_sample: Mutex<Option<AckSample>>,
}

impl AckSampleSlot {
    /// Set before a request is dispatched. Without it, the request is not measured.
    pub fn arrived(&self, arrival: Arrival) {
        *lock(&self.arrival) = Some(arrival);
    }

    /// `None` if one of the request's batches is measured already.
    pub fn arrival(&self) -> Option<Arrival> {
        if self.is_taken.load(Ordering::Acquire) { None } else { *lock(&self.arrival) }
    }

    pub fn put(&self, ack_sample: AckSample) {
        *lock(&self.ack_sample) = Some(ack_sample);
        self.is_taken.store(true, Ordering::Release);
    }

    pub fn take(&self) -> Option<AckSample> {
        if !self.is_taken.load(Ordering::Acquire) {
            return None;
        }
        self.is_taken.store(false, Ordering::Relaxed);
        lock(&self.ack_sample).take()
    }
}
