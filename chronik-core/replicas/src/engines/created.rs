//! The logs that this node has had, recorded outside their engines.
//!
//! Without that, a missing log looks like one that a crash has prevented. A new one would give its offsets a second time, and might
//! overwrite files that a plug-in has failed to find. So an only copy that is recorded and missing stays offline. So does the last
//! electable replica of a partition.
//!
//! If the list is damaged, the node assumes that it has had the logs of all its replicas.

use super::Engines;
use super::state_files::{CREATED_LOGS, IDENTIFIED_LOGS, StateFiles};
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::{Image, Partition, Topic};
use chronik_core::wal::Survives;
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The partitions by the ids of their topics.
type Stored = BTreeMap<String, Vec<i32>>;

pub(crate) struct CreatedLogs {
    state_files: Arc<StateFiles>,
    /// Each log, and whether the file names it.
    logs: Mutex<BTreeMap<LogId, bool>>,
    /// Such logs that were recorded before this start, and have not been opened since.
    expected: Mutex<BTreeSet<LogId>>,
    /// Held during a write, so that waiting logs share the next one.
    writing: tokio::sync::Mutex<()>,
    /// The last content of [`IDENTIFIED_LOGS`].
    identified: tokio::sync::Mutex<Vec<LogId>>,
    /// The list was damaged at this start.
    is_unknown: AtomicBool,
}

/// The replicas of a node, also those of soft-deleted topics.
pub(super) fn replicas_of(node: NodeId, image: &Image) -> impl Iterator<Item = (LogId, &Topic, &Partition)> {
    image.topics().chain(image.soft_deleted_topics()).flat_map(move |topic| {
        let own = (0..).zip(&topic.partitions).filter(move |(_, state)| state.replicas.contains(&node));
        own.map(move |(partition, state)| -> (LogId, &Topic, &Partition) {
            (LogId { topic: topic.id, partition }, topic, state)
        })
    })
}

impl CreatedLogs {
    pub(super) fn new(state_files: Arc<StateFiles>) -> Self {
        let (logs, expected, writing, identified, is_unknown) = Default::default();
        Self { state_files, logs, expected, writing, identified, is_unknown }
    }

    pub(super) fn stop_expecting(&self, id: LogId) {
        lock(&self.expected).remove(&id);
    }

    /// Whether the log was recorded before this start, must not be created anew, and has not been opened since.
    pub(super) fn is_expected(&self, id: LogId) -> bool {
        lock(&self.expected).contains(&id)
    }

    async fn read(&self) -> io::Result<()> {
        let identified: Option<Vec<String>> = self.state_files.read(IDENTIFIED_LOGS).await?;
        let created: Option<Stored> = self.state_files.read(CREATED_LOGS).await?;
        // Logs are recorded as created before they are recorded as having an identity.
        if created.is_none() && identified.is_some() && !self.state_files.is_damaged(CREATED_LOGS) {
            self.state_files.report_damaged(CREATED_LOGS);
        }
        self.is_unknown.store(self.state_files.is_damaged(CREATED_LOGS), Ordering::Relaxed);
        for (topic, partitions) in created.unwrap_or_default() {
            let Ok(topic) = topic.parse::<TopicId>() else { continue };
            lock(&self.logs).extend(partitions.into_iter().map(|partition| (LogId { topic, partition }, true)));
        }
        Ok(())
    }

    pub(crate) fn contains(&self, id: LogId) -> bool {
        lock(&self.logs).contains_key(&id)
    }

    pub(super) fn forget(&self, id: LogId) {
        self.stop_expecting(id);
        lock(&self.logs).remove(&id);
    }

    /// Returns when this log, or each one, is durably recorded.
    pub(crate) async fn record(&self, id: Option<LogId>) -> io::Result<()> {
        let is_due = || match id {
            Some(id) => lock(&self.logs).get(&id) == Some(&false),
            None => {
                self.state_files.is_damaged(CREATED_LOGS) || lock(&self.logs).values().any(|is_recorded| !is_recorded)
            }
        };
        let guard = if is_due() { Some(self.writing.lock().await) } else { None };
        if guard.is_none() || !is_due() {
            return Ok(());
        }
        let all = Vec::from_iter(lock(&self.logs).keys().copied());
        let of_topic = |logs: &[LogId]| (logs[0].topic.to_string(), logs.iter().map(|id| id.partition).collect());
        let stored: Stored = all.chunk_by(|one, next| one.topic == next.topic).map(of_topic).collect();
        self.state_files.write(CREATED_LOGS, stored).await?;
        lock(&self.logs).iter_mut().for_each(|(id, is_recorded)| *is_recorded = all.binary_search(id).is_ok());
        Ok(())
    }
}

impl Engines {
    /// Reads the state files that name logs.
    pub async fn read_created(&self) -> io::Result<()> {
        self.lost_ends.read().await?;
        self.created.read().await
    }

    /// The schema registry continues without its log, and skips ids.
    pub(super) fn expect_created(&self, node: NodeId, image: &Image) {
        let is_durable = |topic: &Topic| {
            self.registry.stored(&topic.config.storage).is_none_or(|it| it.survives != Survives::Nothing)
        };
        if self.created.is_unknown.load(Ordering::Relaxed) {
            for (id, ..) in replicas_of(node, image).filter(|(_, topic, _)| is_durable(topic)) {
                lock(&self.created.logs).entry(id).or_insert(false);
            }
        }
        let is_last = |state: &Partition| {
            state.is_only_copy(node) || state.replicas.iter().all(|it| state.depends_on(*it) == (*it == node))
        };
        let is_expected = |id: &LogId| {
            image.topic_by_id(id.topic).is_some_and(|topic| is_durable(topic))
                && image.partition(id.topic, id.partition).is_some_and(is_last)
                && image.schemas_log() != Some(*id)
                && self.paired_log(*id).is_none()
        };
        let recorded = Vec::from_iter(lock(&self.created.logs).keys().copied());
        *lock(&self.created.expected) = recorded.into_iter().filter(is_expected).collect();
    }

    /// The next [`CreatedLogs::record`] records a log that was opened in this engine.
    pub(super) fn add_created(&self, id: LogId, engine: &str) {
        self.created.stop_expecting(id);
        if self.state_files.store().is_some()
            && self.registry.stored(engine).is_some_and(|it| it.survives != Survives::Nothing)
        {
            lock(&self.created.logs).entry(id).or_insert(false);
        }
    }

    pub(crate) async fn record_identified(&self) -> io::Result<()> {
        let (mut recorded, mut identified) =
            (self.created.identified.lock().await, Vec::from_iter(lock(&self.created.logs).keys().copied()));
        let replica = |id: &LogId| lock(&self.replicas).get(id).cloned();
        identified.retain(|id| replica(id).is_some_and(|replica| lock(&replica.identity).is_some()));
        if *recorded != identified || self.state_files.is_damaged(IDENTIFIED_LOGS) {
            self.state_files.write(IDENTIFIED_LOGS, Vec::from_iter(identified.iter().map(LogId::to_string))).await?;
            *recorded = identified;
        }
        Ok(())
    }
}
