//! Writes the markers that end transactions.
//!
//! The coordinator's [`MarkerSender`] sends each marker to the partition's leader until it is written: to [`MarkerWriter`], which
//! runs on every broker. Markers can be repeated, since the partitions recognise them. If another coordinator has taken over,
//! the partitions refuse the markers of the former one.
//!
//! **Late markers.** With transactions V1, a marker that is delayed would end the producer's next transaction. A node refuses it if it
//! has seen the retry (`cluster::node::copies`). The retry may have gone to another leader, so a marker also names the leader epoch
//! for which it was sent, and is refused in any other.
//!
//! In a partition of `__consumer_offsets` the group coordinator writes the marker, because the offsets that were committed in
//! the transaction take effect with it.

use super::outbox::Outbox;
use super::outcomes::UnstoredOutcomes;
use super::stuck::StuckMarkers;
use super::{Peers, TransactionShard};
use crate::groups::{self, Groups};
use chronik_core::batch::EndMarker;
use chronik_core::group::Reply;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, ProducerId};
use chronik_core::metadata::{Image, Topic};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_core::partition::leader::{Abandoned, Leader};
use chronik_core::partition::producers::{AppendedBatch, MarkerRequest, Producer};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::txn::transitions::EPOCH_PER_TRANSACTION;
use chronik_core::txn::{Decision, Identity, Markers, Partitions};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::write_txn_markers::*;
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::partition::AckReceiver;
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::Runtime;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// The version that brokers send to each other.
const VERSION: i16 = 2;
/// How long a broker waits until its markers are committed. The coordinator sends them again afterwards.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the coordinator waits for the response: longer than the broker needs to report its time-out.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// Requests to one broker that may be in progress. Each waits for the replicas of its partitions, so with only one a slow
/// replica would delay all transactions. The limit is low because markers in one request share their writes.
const REQUESTS_MAX: usize = 4;
/// The pause before markers are sent again that could not be written. An election takes longer.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The same for markers that were refused because of the epoch of their coordinator.
const FENCED_PAUSE: Duration = Duration::from_secs(1);

/// Writes markers to partitions of this broker.
pub struct MarkerWriter {
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    groups: Arc<Groups>,
}

/// A marker that was appended or refused.
enum Written {
    Done(ErrorCode),
    Partition(AckReceiver),
    Group(oneshot::Receiver<Reply>),
}

impl MarkerWriter {
    pub fn new(metadata: MetadataLog, partitions: Arc<PartitionTable>, groups: Arc<Groups>) -> Self {
        Self { metadata, partitions, groups }
    }

    /// Writes markers, and returns the results in their order when all are committed.
    pub async fn write(&self, markers: Vec<WritableTxnMarker>) -> Vec<WritableTxnMarkerResult> {
        let image = self.metadata.image();
        let mut appended = BTreeMap::new();
        let mut all = Vec::with_capacity(markers.len());
        for marker in markers {
            let request = MarkerRequest {
                producer: ProducerId(marker.producer_id),
                epoch: marker.producer_epoch,
                marker: EndMarker { commits: marker.transaction_result, coordinator_epoch: marker.coordinator_epoch },
                transaction_version: marker.transaction_version,
                resolves: false,
            };
            let mut topics = Vec::with_capacity(marker.topics.len());
            for topic in marker.topics {
                let known = image.topic(&topic.name);
                let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
                for (nth, index) in topic.partition_indexes.into_iter().enumerate() {
                    let epoch = topic.leader_epochs.get(nth).copied().map(LeaderEpoch);
                    let written = match known {
                        None => Written::Done(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                        Some(known) if marker.only_waits => {
                            Written::Done(self.check_ended(known, index, request.producer, epoch))
                        }
                        Some(known) => self.append(known, index, request, epoch, &mut appended),
                    };
                    partitions.push((index, written));
                }
                topics.push((topic.name, partitions));
            }
            all.push((marker.producer_id, topics));
        }
        // One write for each partition, with the markers of all producers.
        appended.into_values().for_each(|partition| partition.write());
        let mut results = Vec::with_capacity(all.len());
        let runtime = self.partitions.runtime();
        let deadline = runtime.monotonic() + WRITE_TIMEOUT;
        for (producer_id, topics) in all {
            let mut topic_results = Vec::with_capacity(topics.len());
            for (name, written) in topics {
                let mut partitions = Vec::with_capacity(written.len());
                for (partition_index, written) in written {
                    let code = runtime.timeout_at(deadline, written.committed()).await;
                    let error_code = code.unwrap_or(ErrorCode::REQUEST_TIMED_OUT).0;
                    partitions.push(WritableTxnMarkerPartitionResult { partition_index, error_code });
                }
                topic_results.push(WritableTxnMarkerTopicResult { name, partitions });
            }
            results.push(WritableTxnMarkerResult { producer_id, topics: topic_results });
        }
        results
    }

    /// Writes one marker in this leader epoch. Returns whether it is committed.
    pub(super) async fn write_one(
        &self,
        topic: &Topic,
        index: i32,
        request: MarkerRequest,
        epoch: LeaderEpoch,
    ) -> bool {
        let mut appended = BTreeMap::new();
        let written = self.append(topic, index, request, Some(epoch), &mut appended);
        appended.into_values().for_each(|partition| partition.write());
        self.partitions
            .runtime()
            .timeout(WRITE_TIMEOUT, written.committed())
            .await
            .is_ok_and(|it| it == ErrorCode::NONE)
    }

    /// The caller must write the `appended` partitions.
    fn append(
        &self,
        topic: &Topic,
        index: i32,
        request: MarkerRequest,
        epoch: Option<LeaderEpoch>,
        appended: &mut BTreeMap<LogId, Arc<Partition>>,
    ) -> Written {
        if &*topic.name == CONSUMER_OFFSETS {
            return self.end_in_groups(topic, index, request, epoch);
        }
        let Some(partition) = self.partitions.get(topic.id, index) else {
            return Written::Done(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        };
        match partition.append_marker(&request, epoch, partition.runtime().now()) {
            Ok((_, Some(ack))) => {
                appended.insert(partition.id(), partition);
                Written::Partition(ack)
            }
            Ok((_, None)) => Written::Done(ErrorCode::NONE),
            Err(error) => Written::Done(error.code()),
        }
    }

    /// Whether the last transaction of a producer has a committed marker here.
    fn check_ended(&self, topic: &Topic, index: i32, producer: ProducerId, epoch: Option<LeaderEpoch>) -> ErrorCode {
        let has_ended = |leader: &Leader<_>| {
            let is_committed = |last: &AppendedBatch| last.last_offset < leader.high_watermark();
            let has_ended = |known: &Producer| known.open.is_none() && known.batches.back().is_none_or(is_committed);
            (epoch == Some(leader.epoch())).then(|| leader.producers().get(producer).is_none_or(has_ended))
        };
        match self.partitions.get(topic.id, index).and_then(|partition| partition.with_leader(has_ended)?) {
            Some(true) => ErrorCode::NONE,
            Some(false) => ErrorCode::CONCURRENT_TRANSACTIONS,
            None => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }

    fn end_in_groups(&self, topic: &Topic, index: i32, request: MarkerRequest, epoch: Option<LeaderEpoch>) -> Written {
        match self.groups.find_partition(topic, index) {
            Ok(shard) if shard.is_loaded() && epoch.is_none_or(|epoch| epoch == shard.epoch()) => {
                Written::Group(shard.request(|coordinator, _, key| coordinator.end_transaction(request, key)))
            }
            // The transaction coordinator finds the new leader, or waits until the groups are loaded.
            _ => Written::Done(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }
}

impl Written {
    async fn committed(self) -> ErrorCode {
        match self {
            Written::Done(code) => code,
            Written::Partition(ack) => match ack.await {
                Ok(Ok(())) => ErrorCode::NONE,
                Ok(Err(Abandoned::TooFewInSync)) => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
                Ok(Err(Abandoned::Resigned)) | Err(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Ok(Err(Abandoned::LogFailed)) => ErrorCode::KAFKA_STORAGE_ERROR,
            },
            Written::Group(answer) => match groups::stored(answer).await {
                ErrorCode::COORDINATOR_NOT_AVAILABLE => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                code => code,
            },
        }
    }
}

/// Markers of one transaction for partitions of one broker.
struct Entry {
    /// The coordinator, while it is running.
    shard: Weak<TransactionShard>,
    id: Arc<str>,
    number: u64,
    producer: Identity,
    decision: Decision,
    client_version: i16,
    coordinator_epoch: i32,
    /// When the transaction began.
    started: Timestamp,
    partitions: Partitions,
    /// See [`Markers::is_outdated`].
    is_outdated: bool,
    /// When they were first sent.
    since: Monotonic,
}

impl Entry {
    fn with(&self, partitions: Partitions) -> Self {
        Self { shard: self.shard.clone(), id: self.id.clone(), partitions, ..*self }
    }
}

/// Sends the markers of this broker's coordinators to the leaders of the partitions.
pub struct MarkerSender {
    own: Weak<Self>,
    runtime: Runtime,
    metadata: MetadataLog,
    peers: Peers,
    writer: Arc<MarkerWriter>,
    outbox: Outbox<Entry>,
    /// Entries that are sent again after a pause.
    waiting: Mutex<Vec<Entry>>,
    pub stuck: StuckMarkers,
    pub outcomes: UnstoredOutcomes,
}

impl MarkerSender {
    pub fn new(runtime: Runtime, metadata: MetadataLog, peers: Peers, writer: Arc<MarkerWriter>) -> Arc<Self> {
        Arc::new_cyclic(|own| Self {
            own: own.clone(),
            runtime,
            metadata,
            peers,
            writer,
            outbox: Outbox::new(REQUESTS_MAX),
            waiting: Mutex::default(),
            stuck: StuckMarkers::default(),
            outcomes: UnstoredOutcomes::default(),
        })
    }

    /// Sends markers until they are written, and reports them to their coordinator.
    pub fn send(&self, shard: &Arc<TransactionShard>, markers: Markers) {
        let Markers { id, number, producer, decision, client_version, started, partitions, is_outdated } = markers;
        let coordinator_epoch = shard.epoch().0;
        let (shard, id) = (Arc::downgrade(shard), id.into());
        let since = self.runtime.monotonic();
        self.route(Entry {
            shard,
            id,
            number,
            producer,
            decision,
            client_version,
            coordinator_epoch,
            started,
            partitions,
            is_outdated,
            since,
        });
    }

    /// Passes the markers to the leaders of their partitions.
    fn route(&self, mut entry: Entry) {
        let image = self.metadata.image();
        self.await_outcomes(&mut entry, &image);
        let mut by_leader: BTreeMap<Option<NodeId>, Partitions> = BTreeMap::new();
        let mut deleted = Partitions::default();
        for (topic, partition) in entry.partitions.iter() {
            match leader(&image, topic, partition) {
                Some(leader) => by_leader.entry(leader).or_default().insert(topic, partition),
                None => deleted.insert(topic, partition),
            }
        }
        if !deleted.is_empty() {
            self.report(&entry, &deleted);
        }
        for (leader, partitions) in by_leader {
            let entry = entry.with(partitions);
            let Some(node) = leader else {
                self.record_failure(&entry, |_| ErrorCode::LEADER_NOT_AVAILABLE);
                self.retry(entry);
                continue;
            };
            if self.outbox.push(node, entry)
                && let Some(own) = self.own.upgrade()
            {
                // The entries that a panic loses are sent again when their coordinator is loaded again.
                self.runtime.spawn_unwatched(async move {
                    own.runtime.tasks().named("transaction markers").once().keep_running(|| own.send_all(node)).await;
                });
            }
        }
    }

    /// Takes the partitions out of the entry whose deleted topics lack its outcome. They are routed again after a pause.
    fn await_outcomes(&self, entry: &mut Entry, image: &Image) {
        let awaiting = image.awaiting_outcome(entry.producer.producer, entry.started, &entry.partitions);
        if awaiting.is_empty() {
            return;
        }
        // A replaced coordinator may have the outcome of an earlier transaction than the one that was open at the deletion.
        let is_current = entry.shard.upgrade().is_some_and(|shard| {
            let log = shard.partition().id();
            image.partition(log.topic, log.partition).is_some_and(|state| state.leader_epoch == shard.epoch())
        });
        // An outdated commit may be that of an earlier transaction, too.
        let commits = entry.decision == Decision::Commit && !entry.is_outdated;
        for topic in awaiting.iter().filter(|_| is_current) {
            self.outcomes.add(topic, entry.producer.producer, commits);
        }
        let waits = |(name, _): &(&str, i32)| awaiting.iter().any(|topic| *topic.name == **name);
        let waiting = entry.with(entry.partitions.iter().filter(waits).collect());
        waiting.partitions.iter().for_each(|(topic, partition)| entry.partitions.remove(topic, partition));
        self.record_failure(&waiting, |_| ErrorCode::NOT_CONTROLLER);
        self.retry(waiting);
    }

    /// Sends the entries for a broker until there are no more.
    async fn send_all(&self, node: NodeId) {
        loop {
            let mut entries = self.outbox.take(node);
            if entries.is_empty() {
                return;
            }
            // Another coordinator may have taken over.
            entries.retain(|entry| entry.shard.strong_count() > 0);
            let markers: Vec<WritableTxnMarker> = {
                let image = self.metadata.image();
                entries.iter().map(|entry| marker(entry, &image)).collect()
            };
            let results = if node == self.peers.own {
                self.writer.write(markers).await
            } else {
                let request = WriteTxnMarkersRequest { markers };
                let response = self.peers.call(node, &request, VERSION, REQUEST_TIMEOUT).await;
                response.map(|response| response.markers).unwrap_or_default()
            };
            for (nth, entry) in entries.into_iter().enumerate() {
                self.process(entry, results.get(nth));
            }
        }
    }

    fn process(&self, entry: Entry, result: Option<&WritableTxnMarkerResult>) {
        let mut codes = BTreeMap::new();
        for topic in result.iter().flat_map(|result| &result.topics) {
            for partition in &topic.partitions {
                codes.insert((&*topic.name, partition.partition_index), ErrorCode(partition.error_code));
            }
        }
        let [mut written, mut fenced, mut rest] = <[Partitions; 3]>::default();
        for (topic, partition) in entry.partitions.iter() {
            match codes.get(&(topic, partition)) {
                Some(&ErrorCode::NONE) => written.insert(topic, partition),
                // The partition has records of a later transaction, so this one has ended there.
                Some(&ErrorCode::INVALID_PRODUCER_EPOCH) => {
                    tracing::warn!(
                        transactional_id = &*entry.id,
                        topic,
                        partition,
                        "a marker was refused because of a later epoch of its producer"
                    );
                    written.insert(topic, partition);
                }
                Some(&ErrorCode::TRANSACTION_COORDINATOR_FENCED) => fenced.insert(topic, partition),
                _ => rest.insert(topic, partition),
            }
        }
        if !written.is_empty() {
            // The markers may have gone to a new topic with the name of one that was deleted meanwhile.
            let mut written = entry.with(written);
            self.await_outcomes(&mut written, &self.metadata.image());
            self.report(&written, &written.partitions);
        }
        if !fenced.is_empty() {
            self.retry_fenced(entry.with(fenced));
        }
        if !rest.is_empty() {
            let entry = Entry { partitions: rest, ..entry };
            self.record_failure(&entry, |partition| {
                codes.get(&partition).copied().unwrap_or(ErrorCode::REQUEST_TIMED_OUT)
            });
            self.retry(entry);
        }
    }

    fn record_failure<'a>(&self, entry: &'a Entry, code: impl Fn((&'a str, i32)) -> ErrorCode) {
        if let Some(first) = entry.partitions.iter().next() {
            self.stuck.record(&entry.id, entry.since..self.runtime.monotonic(), first, code(first));
        }
    }

    /// Usually a new coordinator writes these markers, and this one stops. But an operator may have written a marker with an
    /// epoch that no coordinator has.
    fn retry_fenced(&self, mut entry: Entry) {
        self.record_failure(&entry, |_| ErrorCode::TRANSACTION_COORDINATOR_FENCED);
        let Some(own) = self.own.upgrade() else { return };
        self.runtime.spawn(async move {
            own.runtime.sleep(FENCED_PAUSE).await;
            if own.stuck.is_forced(&entry.id, entry.since) {
                entry.coordinator_epoch = i32::MAX;
            }
            own.retry(entry);
        });
    }

    fn report(&self, entry: &Entry, written: &Partitions) {
        if let Some(shard) = entry.shard.upgrade() {
            shard.with(|coordinator, now| coordinator.markers_written(now, &entry.id, entry.number, written));
        }
    }

    /// Sends the entry again after a pause.
    fn retry(&self, entry: Entry) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push(entry);
        if waiting.len() == 1
            && let Some(own) = self.own.upgrade()
        {
            self.runtime.spawn(async move {
                own.runtime.sleep(RETRY_PAUSE).await;
                let waiting = std::mem::take(&mut *own.waiting.lock().unwrap_or_else(PoisonError::into_inner));
                waiting.into_iter().filter(|entry| entry.shard.strong_count() > 0).for_each(|entry| own.route(entry));
            });
        }
    }
}

/// The leader of a partition, if there is one; `None` if the partition was deleted.
fn leader(image: &Image, topic: &str, partition: i32) -> Option<Option<NodeId>> {
    Some(image.topic(topic)?.partition(partition)?.leader)
}

/// The leader epochs of a topic's partitions. One that does not exist gets an epoch that no leader has.
fn leader_epochs(image: &Image, topic: &str, partitions: &BTreeSet<i32>) -> Vec<i32> {
    let topic = image.topic(topic);
    let epoch = |index: &i32| topic.and_then(|topic| topic.partition(*index)).map_or(-1, |it| it.leader_epoch.0);
    partitions.iter().map(epoch).collect()
}

fn marker(entry: &Entry, image: &Image) -> WritableTxnMarker {
    let names_epochs = entry.is_outdated || entry.client_version < EPOCH_PER_TRANSACTION;
    let topics = entry.partitions.topics().map(|(name, partitions)| WritableTxnMarkerTopic {
        name: name.into(),
        partition_indexes: partitions.iter().copied().collect(),
        leader_epochs: if names_epochs { leader_epochs(image, name, partitions) } else { Vec::new() },
    });
    WritableTxnMarker {
        producer_id: entry.producer.producer.0,
        producer_epoch: entry.producer.epoch,
        transaction_result: entry.decision == Decision::Commit,
        topics: topics.collect(),
        coordinator_epoch: entry.coordinator_epoch,
        transaction_version: i8::try_from(entry.client_version).unwrap_or(i8::MAX),
        only_waits: entry.is_outdated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::Offset;
    use chronik_core::metadata::Delta;
    use chronik_core::metadata::records::*;

    /// The topic `t` has two partitions, with the leader epochs 4 and 9.
    fn image() -> Image {
        let topic_id = vec![1; 16];
        let feature = |name: &str, level: i16| {
            Record::FeatureLevel(FeatureLevelRecord { name: name.into(), level: level.into(), ..Default::default() })
        };
        let partition = |partition, leader_epoch| {
            let (topic_id, replicas, isr) = (topic_id.clone(), vec![1], vec![1]);
            let first = PartitionRecord { topic_id, replicas, isr, leader: 1, ..Default::default() };
            Record::Partition(PartitionRecord { partition, leader_epoch, ..first })
        };
        let records = [
            feature(METADATA_VERSION, METADATA_VERSION_LATEST),
            Record::Topic(TopicRecord { topic_id: topic_id.clone(), name: "t".into() }),
            partition(0, 4),
            partition(1, 9),
        ];
        let mut image = Image::empty(Default::default());
        image.apply_entry(Offset::ZERO, LeaderEpoch(0), &records, &mut Delta::default()).expect("consistent");
        image
    }

    #[test]
    fn markers_that_keep_the_producers_epoch_name_the_leader_epochs() {
        let epochs = |client_version| {
            let entry = Entry {
                shard: Weak::new(),
                id: "id".into(),
                number: 0,
                producer: Identity { producer: ProducerId(7), epoch: 0 },
                decision: Decision::Commit,
                client_version,
                coordinator_epoch: 0,
                started: Timestamp::NONE,
                partitions: [("t", 0), ("t", 1), ("t", 2)].into_iter().collect(),
                is_outdated: false,
                since: Monotonic::default(),
            };
            marker(&entry, &image()).topics.remove(0).leader_epochs
        };
        assert_eq!(epochs(0), [4, 9, -1]);
        assert!(epochs(EPOCH_PER_TRANSACTION).is_empty());
    }
}
