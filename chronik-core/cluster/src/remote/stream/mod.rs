//! The replication channel that can use the object store. [`chronik_core::remote::stream`] has the decisions and the invariants.
//!
//! It surrounds the channel of the links, so it works with each transport. [`writing`]: the objects of a leader, and their deletion.
//! [`reading`]: how a follower turns references into records. [`probe`]: whether nodes have the same store.
//!
//! **Locks.** All partitions share an object, so the outbox has a lock. It is taken under the lock of a partition, and
//! before that of a lane. The inbox's lock is never held while a partition is called. Other topics take them only if
//! they share a flag with a topic that uses the store.

mod probe;
mod reading;
#[cfg(test)]
mod tests;
mod writing;

use super::objects::Objects;
use super::{Remote, RemoteError};
use async_trait::async_trait;
use chronik_config::Config;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_core::pending::{Done, Started};
use chronik_core::remote::store::RemoteStore;
use chronik_core::remote::stream::outbox::{Outbox, Settings, Way};
use chronik_core::remote::stream::slowness::Slowness;
use chronik_core::remote::stream::{Memory, lack_of_racks};
use chronik_core::replication::{Event, Message, Permit, ReplicationChannel};
use chronik_core::time::Monotonic;
use chronik_replicas::metadata::MetadataListener;
use chronik_runtime::metrics::Count;
use chronik_runtime::metrics::remote::StreamSample;
use chronik_runtime::{Runtime, lock};
use chronik_wire::operations::store_test::Probe;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

/// The name of the tasks in the status.
pub const TASK: &str = "replication through the store";
/// The time limit of a request. A usual one takes a tenth of it.
const REQUEST_MAX: Duration = Duration::from_secs(2);

/// A channel that sends the records of some topics through the store, and all else over the link.
pub struct StoreChannel {
    me: Weak<Self>,
    node: NodeId,
    rack: Option<String>,
    runtime: Runtime,
    link: Arc<dyn ReplicationChannel>,
    request_max: Duration,
    /// Set by [`Self::start`], before the first session. The keys need the cluster's id, which a new node does not know earlier.
    started: OnceLock<(Weak<Remote>, Objects)>,
    /// By the last byte of a topic's id: whether such a topic has used the store in this process.
    store_flags: [AtomicBool; 256],
    outbox: Mutex<Outbox>,
    inbox: Mutex<reading::Inbox>,
    /// For what this node reads, and for the messages behind it.
    reading: Arc<Memory>,
    failures: Count,
    write_times: Mutex<Slowness>,
    read_times: Mutex<Slowness>,
    /// The last one that this node has written.
    probe: tokio::sync::Mutex<Option<(Monotonic, Probe)>>,
}

impl StoreChannel {
    pub fn new(config: &Config, runtime: Runtime, link: Arc<dyn ReplicationChannel>) -> Arc<Self> {
        let store = &config.replication.store;
        // The interval, a write and a read together take less than half of the time that a follower may lag.
        let lag_max = config.replication.replica_lag_max_ms.duration();
        let settings = Settings {
            interval: store.interval_ms.duration().min(lag_max / 20),
            bytes_min: store.bytes_min.as_u64(),
            memory_bytes: store.memory_bytes.as_u64() / 3,
        };
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            node: NodeId(config.node.id),
            rack: config.node.rack.clone(),
            runtime,
            outbox: Mutex::new(Outbox::new(settings, link.clone())),
            link,
            request_max: REQUEST_MAX.min(lag_max / 5),
            started: OnceLock::new(),
            store_flags: [const { AtomicBool::new(false) }; 256],
            inbox: Mutex::default(),
            reading: Memory::new(settings.memory_bytes),
            failures: Count::default(),
            probe: Default::default(),
            write_times: Mutex::new(Slowness::new(settings.interval)),
            read_times: Mutex::new(Slowness::new(settings.interval)),
        })
    }

    /// `store` is a client of its own: those of tiered storage have a low priority, and wait behind large uploads.
    pub fn start(self: &Arc<Self>, remote: &Arc<Remote>, store: Option<Arc<dyn RemoteStore>>) {
        let objects = Objects::new(store, remote.metadata.image().cluster_id(), &remote.config, self.runtime.clone());
        self.started.get_or_init(|| (Arc::downgrade(remote), objects));
        remote.stream.get_or_init(|| self.clone());
    }

    /// `None` when the node has stopped.
    fn remote(&self) -> Option<Arc<Remote>> {
        self.started.get()?.0.upgrade()
    }

    fn objects(&self) -> Result<&Objects, RemoteError> {
        self.started.get().map(|(_, objects)| objects).ok_or(RemoteError::NoStore)
    }

    fn store_flag(&self, topic: TopicId) -> &AtomicBool {
        &self.store_flags[usize::from(topic.0[15])]
    }

    fn may_use_store(&self, log: LogId) -> bool {
        self.store_flag(log.topic).load(Ordering::Acquire)
    }

    fn set_topic(&self, topic: TopicId, uses_store: bool) {
        if uses_store {
            self.store_flag(topic).store(true, Ordering::Release);
        }
        lock(&self.outbox).set_topic(topic, uses_store);
    }

    fn is_in_other_rack(&self, peer: NodeId) -> bool {
        // A rack changes only with a new registration, which has a new session.
        let rack = self.remote().and_then(|remote| remote.metadata.image().broker(peer)?.rack.clone());
        self.rack.is_some() && rack.is_some() && rack != self.rack
    }

    /// Runs a request within the time limit. The error is for operators.
    async fn in_time<T>(&self, verb: &str, request: impl Future<Output = Result<T, RemoteError>>) -> Result<T, String> {
        match self.runtime.timeout(self.request_max, request).await {
            Ok(outcome) => outcome.map_err(|why| why.to_string()),
            Err(_) => Err(format!("the store has not answered a {verb} in {} ms", self.request_max.as_millis())),
        }
    }

    fn time_since(&self, began: Monotonic) -> Duration {
        self.runtime.monotonic().0.saturating_sub(began.0)
    }

    /// Uses the link for a while: to one follower, or with `None` to all.
    fn failed(&self, follower: Option<NodeId>, why: &str) {
        self.failures.one();
        let is_news = lock(&self.outbox).failed(self.runtime.monotonic(), follower, why);
        if is_news {
            tracing::warn!(why, "replication through the store has failed; using the link for a while");
        }
    }

    /// Why the racks let no records of this node use the store, although a topic asks for it.
    fn lack_of_racks(&self) -> Option<&'static str> {
        let image = self.remote()?.metadata.image();
        // The outbox of a node with neither a store nor a rack knows no topics.
        if !image.topics().any(|topic| topic.config.is_via_store) {
            return None;
        }
        let others = image.brokers().values().filter(|broker| broker.id != self.node);
        let racks: Vec<Option<&str>> = others.map(|broker| broker.rack.as_deref()).collect();
        lack_of_racks(self.rack.as_deref(), &racks)
    }

    /// The followers of the partitions that this node leads, and whose topics use the store.
    fn followers(&self) -> BTreeSet<NodeId> {
        let Some(remote) = self.remote() else { return BTreeSet::new() };
        let image = remote.metadata.image();
        let partitions = image.topics().filter(|topic| topic.config.is_via_store).flat_map(|topic| &topic.partitions);
        let led = partitions.filter(|partition| partition.leader == Some(self.node));
        led.flat_map(|partition| partition.replicas.iter().copied()).filter(|node| *node != self.node).collect()
    }

    pub(super) fn sample(&self) -> StreamSample {
        let lack = self.lack_of_racks();
        let followers = self.followers();
        let outbox = lock(&self.outbox);
        let failure = outbox.failure(self.runtime.monotonic(), &followers).or(lack);
        StreamSample {
            requests: self.objects().map(|objects| objects.samples().to_vec()).unwrap_or_default(),
            sent: Way::ALL.iter().map(|way| (way.name(), outbox.sent_bytes(*way))).collect(),
            failures: self.failures.get(),
            failure: failure.map(str::to_owned),
            memory_bytes: outbox.memory_bytes() + self.reading.used_bytes(),
        }
    }
}

impl ReplicationChannel for StoreChannel {
    fn send(&self, to: NodeId, log: LogId, message: Message) {
        if self.may_use_store(log) {
            self.offer((log, to), message, None);
        } else {
            self.link.send(to, log, message);
        }
    }

    fn send_with_permit(&self, to: NodeId, log: LogId, message: Message, permit: Permit) {
        if self.may_use_store(log) {
            self.offer((log, to), message, Some(permit));
        } else {
            self.link.send_with_permit(to, log, message, permit);
        }
    }

    fn round_trip(&self, to: NodeId) -> Option<Duration> {
        self.link.round_trip(to)
    }

    fn passes_large_packets(&self, to: NodeId, done: Done<Option<bool>>) -> Started<Option<bool>> {
        self.link.passes_large_packets(to, done)
    }

    fn is_via_store(&self, to: NodeId, log: LogId) -> bool {
        self.may_use_store(log) && lock(&self.outbox).applies_to((log, to))
    }

    fn intercept(&self, event: Event) -> Option<Event> {
        match event {
            Event::Message { from, message: Message::Unread(why), .. } => {
                self.failed(Some(from), &format!("on node {from}, {why}"));
                None
            }
            // The metadata of this node may not have the configuration yet.
            Event::Message { from, log, message }
                if matches!(message, Message::Stored(_)) || self.may_use_store(log) =>
            {
                let message = self.receive((log, from), message)?;
                Some(Event::Message { from, log, message })
            }
            Event::Up { peer, broker_epoch } => {
                if self.is_in_other_rack(peer) {
                    lock(&self.outbox).session_up(peer);
                }
                Some(Event::Up { peer, broker_epoch })
            }
            Event::Down { peer } => {
                lock(&self.outbox).session_down(peer);
                lock(&self.inbox).session_down(peer);
                Some(Event::Down { peer })
            }
            other => Some(other),
        }
    }
}

#[async_trait]
impl MetadataListener for StoreChannel {
    async fn begin(&self, image: &Arc<Image>) {
        for topic in image.topics() {
            self.set_topic(topic.id, topic.config.is_via_store);
        }
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        for change in &delta.changes {
            let id = match change {
                Change::TopicCreated(id) | Change::TopicConfig(id) => *id,
                Change::TopicDeleted(topic) => topic.id,
                _ => continue,
            };
            self.set_topic(id, image.topic_by_id(id).is_some_and(|topic| topic.config.is_via_store));
        }
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    digest
}
