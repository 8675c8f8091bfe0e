//! The share partitions that this broker leads, and the sessions of their members (KIP-932).
//!
//! - [`sessions`]: which member fetches which partitions.
//! - [`fetching`]: reads and acquires records. `due`: the partitions that it reads. `gaps`: the offsets that it leaves out.
//!   `delayed`: the batches that must wait.
//! - [`acknowledging`]: applies acknowledgements.
//! - [`partition`]: runs one share partition: loads it, stores its changes, and lets its locks expire.
//! - [`dead_letters`]: writes failed records to their topic. `originals`: reads what their letters copy.
//! - `losses`: deleted jobs and lost letters. `outdated`: unloads share partitions after a reset.
//! - [`states`]: requests to share coordinators. [`changes`]: those that group coordinators need.
//!
//! A share partition is loaded by the first fetch. It is unloaded when it has nothing to do and its group has no session on this
//! broker. So the next member sees a start offset that was set in the meantime. One that knows of waits, or has unwritten letters,
//! rests instead, see [`partition`].
//!
//! **Lock order.** The lock of [`Shares`] is taken before that of a share partition.

pub mod acknowledging;
pub mod changes;
pub mod dead_letters;
mod delayed;
mod due;
pub mod fetching;
mod gaps;
mod losses;
mod originals;
pub(crate) mod outdated;
pub mod partition;
pub mod sessions;
pub mod states;

use self::losses::Losses;
use self::partition::{Budget, Led};
use self::sessions::Entry;
use crate::coordination::{Refusal, too_large};
use crate::handler::Call;
use crate::limits::with_warning;
use crate::own_requests::OwnRequests;
use chronik_config::ShareGroups;
use chronik_core::group::limits::SHARE_GROUP_ID_BYTES_MAX;
use chronik_core::ids::{LeaderEpoch, LogId, TopicId};
use chronik_core::metadata::dead_letters::Blocker;
use chronik_core::problems::queues::{DeletedJobs, LostLetters, MissingState, WaitingLetters};
use chronik_core::share::coordinator::ShareKey;
use chronik_core::share::partition::Counts;
use chronik_core::share::waits::WaitingPartition;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::Partition;
use chronik_runtime::metrics::ShareSample;
use chronik_runtime::{TaskHandle, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The most pairs of group and topic whose counts are kept while none of their partitions is loaded.
const COUNTS_MAX: usize = 10_000;

/// Refuses an id that is too long for a share group.
pub(crate) fn check_group_id(group: &str) -> Result<(), Refusal> {
    if group.len() <= SHARE_GROUP_ID_BYTES_MAX {
        return Ok(());
    }
    Err(too_large("The id of the share group", group.len(), SHARE_GROUP_ID_BYTES_MAX, "Use a shorter one"))
}

/// See the module's documentation.
pub struct Shares {
    metadata: MetadataLog,
    sessions_max: usize,
    partitions_max: usize,
    /// The partitions of all sessions, without foreign ones.
    named: AtomicUsize,
    budget: Arc<Budget>,
    state: RwLock<State>,
    losses: Losses,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<String, Group>,
    counts: BTreeMap<(String, TopicId), Arc<Mutex<Counts>>>,
    /// The numbers of sessions and of loaded partitions.
    sessions: usize,
    loaded: usize,
    /// The number of the last connection with sessions.
    connections: u64,
    /// How many sessions were opened.
    opened: u64,
    is_stopped: bool,
}

#[derive(Default)]
struct Group {
    sessions: BTreeMap<Arc<str>, Entry>,
    partitions: BTreeMap<LogId, Running>,
}

/// A share partition and its task, which ends with it.
struct Running {
    led: Arc<Led>,
    task: TaskHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        self.led.end(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
}

impl State {
    fn remove_if_empty(&mut self, group: &str) {
        if self.groups.get(group).is_some_and(|group| group.sessions.is_empty() && group.partitions.is_empty()) {
            self.groups.remove(group);
        }
    }
}

impl Shares {
    pub fn new(config: &ShareGroups, metadata: MetadataLog) -> Arc<Self> {
        Arc::new(Self {
            metadata,
            sessions_max: config.max_sessions as usize,
            partitions_max: config.max_partitions as usize,
            named: AtomicUsize::new(0),
            budget: Arc::new(Budget::new(config.memory_bytes.as_usize())),
            state: RwLock::default(),
            losses: Losses::default(),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The share partition, if it is loaded in this leader epoch.
    pub fn find(&self, group: &str, log: LogId, epoch: LeaderEpoch) -> Option<Arc<Led>> {
        let state = self.read();
        let running = state.groups.get(group)?.partitions.get(&log)?;
        (running.led.epoch == epoch).then(|| running.led.clone())
    }

    /// Like [`Shares::find`], but begins to load it if necessary.
    fn open(
        &self,
        call: &Call,
        group: &str,
        replica: &Arc<Partition>,
        epoch: LeaderEpoch,
    ) -> Result<Arc<Led>, ErrorCode> {
        let log = replica.id();
        if let Some(led) = self.find(group, log, epoch) {
            return Ok(led);
        }
        let mut state = self.write();
        let known = state.groups.get(group).and_then(|group| group.partitions.get(&log));
        match known {
            Some(running) if running.led.epoch >= epoch => return Ok(running.led.clone()),
            _ if state.is_stopped => return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            None if state.loaded >= self.partitions_max => {
                with_warning(&call.broker.config, ErrorCode::SHARE_SESSION_LIMIT_REACHED);
                // Clients retry this error of a partition.
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            None => state.loaded += 1,
            Some(_) => {}
        }
        if state.counts.len() >= COUNTS_MAX + state.loaded {
            state.counts.retain(|_, counts| Arc::strong_count(counts) > 1);
        }
        let counts = state.counts.entry((group.to_owned(), log.topic)).or_default().clone();
        let key = ShareKey { group: group.to_owned(), log };
        let led = Arc::new(Led::new(key, replica.clone(), epoch, self.budget.clone(), counts));
        let task = call.broker.runtime.spawn_abortable(led.clone().run(OwnRequests::of(call)));
        state.groups.entry(group.to_owned()).or_default().partitions.insert(log, Running { led: led.clone(), task });
        Ok(led)
    }

    /// Unloads a share partition if the condition holds. Its argument tells whether the group has sessions.
    fn unload_if(&self, led: &Led, condition: impl Fn(bool) -> bool) -> bool {
        // The usual result, after each write of acknowledgements, needs no exclusive lock.
        if self.read().groups.get(&led.key.group).is_some_and(|group| !condition(!group.sessions.is_empty())) {
            return false;
        }
        let mut state = self.write();
        let Some(group) = state.groups.get_mut(&led.key.group) else { return true };
        if !condition(!group.sessions.is_empty()) {
            return false;
        }
        if group.partitions.get(&led.key.log).is_some_and(|running| std::ptr::eq(&*running.led, led)) {
            group.partitions.remove(&led.key.log);
            state.loaded -= 1;
            state.remove_if_empty(&led.key.group);
        }
        true
    }

    /// Unloads all share partitions.
    pub fn stop(&self) {
        *self.write() = State { is_stopped: true, ..State::default() };
    }

    /// The partitions in which records wait, of one group or of all.
    pub(crate) fn waiting(&self, group: Option<&str>) -> Vec<WaitingPartition> {
        let (image, state) = (self.metadata.image(), self.read());
        let of = |Running { led, .. }: &Running| {
            let waiting = led.waiting(&image)?;
            let (group, topic) = (led.key.group.clone(), led.replica.topic().to_owned());
            Some(WaitingPartition { group, topic, partition: led.key.log.partition, waiting })
        };
        let groups = state.groups.iter().filter(|(id, _)| group.is_none_or(|group| group == id.as_str()));
        groups.flat_map(|(_, group)| group.partitions.values()).filter_map(of).collect()
    }

    /// The partitions of a group in which records or letters wait, with their state epochs.
    fn with_waits(&self, group: &str) -> Vec<(Arc<Led>, i32)> {
        let state = self.read();
        let loaded = state.groups.get(group).into_iter().flat_map(|group| group.partitions.values());
        loaded.filter_map(|Running { led, .. }| Some((led.clone(), led.epoch_of_waits()?))).collect()
    }

    /// The groups whose workers keep fetching a topic without a stored state.
    pub(crate) fn missing_states(&self) -> Vec<MissingState> {
        let mut missing = BTreeSet::new();
        for Running { led, .. } in self.read().groups.values().flat_map(|group| group.partitions.values()) {
            if led.lacks_state() {
                missing.insert(MissingState { group: led.key.group.clone(), topic: led.replica.topic().to_owned() });
            }
        }
        Vec::from_iter(missing)
    }

    pub(crate) fn deleted_jobs(&self, now: Monotonic) -> Vec<DeletedJobs> {
        self.losses.recent(&self.metadata.image(), now)
    }

    /// The groups whose failed records wait for their dead-letter topic. `prefix` is `groups.share.dead_letter_prefix`.
    pub(crate) fn waiting_letters(&self, prefix: &str) -> Vec<WaitingLetters> {
        let (image, state) = (self.metadata.image(), self.read());
        let of = |(id, group): (&String, &Group)| {
            let name = Some(image.share_group_config(id).dead_letter_topic).filter(|name| !name.is_empty())?;
            let blocker = Blocker::all(&name, image.topic(&name).map(|topic| &**topic), prefix).next()?;
            let records: u64 = group.partitions.values().map(|running| running.led.unwritten_letters()).sum();
            (records > 0).then(|| WaitingLetters::new(id, records, &name, blocker))
        };
        state.groups.iter().filter_map(of).collect()
    }

    pub(crate) fn lost_letters(&self, now: Monotonic) -> Vec<LostLetters> {
        self.losses.letters(&self.metadata.image(), now)
    }

    /// The values of each group and topic, for metrics.
    pub fn samples(&self) -> Vec<ShareSample> {
        let (image, mut state) = (self.metadata.image(), self.write());
        state.counts.retain(|(_, topic), _| image.topic_by_id(*topic).is_some());
        let sample = |((group, topic), counts): (&(String, TopicId), &Arc<Mutex<Counts>>)| {
            let name = image.topic_by_id(*topic)?.name.to_string();
            let mut sample =
                ShareSample { group: group.clone(), topic: name, counts: *lock(counts), ..ShareSample::default() };
            let of_topic = LogId { topic: *topic, partition: 0 }..=LogId { topic: *topic, partition: i32::MAX };
            let loaded = state.groups.get(group).into_iter().flat_map(|group| group.partitions.range(of_topic.clone()));
            loaded.for_each(|(_, running)| running.led.add_to(&mut sample, &image));
            Some(sample)
        };
        state.counts.iter().filter_map(sample).collect()
    }
}
