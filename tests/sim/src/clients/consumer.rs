//! A consumer of one partition, which begins at its start and never resets its position otherwise.

use super::connection::Client;
use super::{KnownLeader, PATIENCE, epoch_on};
use crate::facts::Fact;
use crate::node::observed::logged_batches;
use crate::rt::SIMULATION;
use crate::scenario::Fault;
use crate::simulation::Simulation;
use chronik_core::batch;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::payload::Payload;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData};
use chronik_proto_kafka::api::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use chronik_proto_kafka::api::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_replicas::partitions::partition::Source;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const FETCH: i16 = 17;
const LIST_OFFSETS: i16 = 9;
const OFFSET_FOR_LEADER_EPOCH: i16 = 4;
/// The most that a consumer gets from a partition at a time.
const PARTITION_BYTES: i32 = 4_096;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The timestamp of all records.
const RECORD_TIME: i64 = 1;
/// How long a consumer waits that wants as many bytes as it can get.
const LONG_WAIT: Duration = Duration::from_secs(2);

/// A fetch session with a broker (KIP-227).
#[derive(Clone, Copy, Debug)]
struct Session {
    with: NodeId,
    id: i32,
    epoch: i32,
}

/// A consumer's position in a partition.
pub struct Consumer {
    simulation: Rc<Simulation>,
    client: Client,
    log: LogId,
    pub position: Offset,
    /// The leader epoch of the last record that was read.
    last_epoch: Option<LeaderEpoch>,
    leader: Option<KnownLeader>,
    /// The newest leader epoch that the consumer knows. Brokers that are behind are not believed.
    newest: LeaderEpoch,
    /// The name of the topic.
    name: Option<String>,
    /// The position must be checked because the partition has a new leader epoch.
    is_unchecked: bool,
    session: Option<Session>,
    /// Whether the events are reported to the rules.
    is_observed: bool,
    /// The position is from a deleted topic with the same name.
    is_from_other_log: bool,
}

impl Consumer {
    /// Reads from a position, whose last record was in `last_epoch` if that is known.
    pub fn new(
        simulation: Rc<Simulation>,
        log: LogId,
        position: Offset,
        last_epoch: Option<LeaderEpoch>,
        is_observed: bool,
    ) -> Self {
        let client = Client::new(simulation.clone());
        let is_unchecked = last_epoch.is_some();
        let (leader, name, session) = (None, None, None);
        Self {
            simulation,
            client,
            log,
            position,
            last_epoch,
            leader,
            newest: last_epoch.unwrap_or(LeaderEpoch(-1)),
            name,
            is_unchecked,
            session,
            is_observed,
            is_from_other_log: false,
        }
    }

    /// The leader epoch of the last record that was read.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.last_epoch
    }

    /// Learns the leader and checks the position if its epoch is new.
    async fn prepare(&mut self) -> Option<KnownLeader> {
        if self.leader.is_none() {
            let leader = self.simulation.leader_of(&self.client, self.log).await?;
            if leader.epoch < self.newest {
                return None;
            }
            self.newest = leader.epoch;
            if self.is_from_other_log && self.last_epoch.is_some_and(|last| leader.epoch >= last) {
                // The epochs do not show any more that this is another topic.
                self.reset(&leader).await?;
                self.is_unchecked = false;
            }
            self.is_unchecked |= self.last_epoch.is_some_and(|last| leader.epoch > last);
            self.name = Some(leader.topic.clone());
            self.leader = Some(leader);
        }
        let leader = self.leader.clone()?;
        if let Some(last) = self.last_epoch.filter(|_| self.is_unchecked) {
            let partition = OffsetForLeaderPartition {
                partition: self.log.partition,
                current_leader_epoch: leader.epoch.0,
                leader_epoch: last.0,
            };
            let topics =
                vec![OffsetForLeaderTopic { topic: Str::from(leader.topic.as_str()), partitions: vec![partition] }];
            let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
            let (facts, log, is_from_other_log) = (self.simulation.facts.clone(), self.log, self.is_from_other_log);
            let look = move |broker: &Broker| -> Box<dyn FnOnce(OffsetForLeaderEpochResponse)> {
                let is_newer = has_topic_of(broker, log) && last > epoch_on(broker, log);
                Box::new(move |response| {
                    if is_from_other_log && is_newer && end_of(response).is_some_and(|end| end.end_offset >= 0) {
                        facts.push(Fact::WrongAnswer {
                            what: format!(
                                "OffsetForLeaderEpoch: knows {last:?} of {log}, which is from a deleted topic"
                            ),
                        });
                    }
                })
            };
            let response =
                self.client.call_and_look(leader.node, OFFSET_FOR_LEADER_EPOCH, &request, PATIENCE, look).await;
            let Some(end) = response.and_then(end_of) else {
                self.leader = None;
                return None;
            };
            if end.end_offset < 0 || end.leader_epoch < 0 {
                // The broker knows no such epoch: the consumer begins again, as its reset policy says.
                self.reset(&leader).await?;
            } else if end.end_offset < self.position.0 {
                self.truncated(Offset(end.end_offset));
            }
            self.is_unchecked = false;
        }
        Some(leader)
    }

    /// Records that were read are not in the log any more.
    fn truncated(&mut self, end: Offset) {
        let (log, position, last) = (self.log, self.position, self.last_epoch);
        let number = self.client.number();
        self.simulation
            .sim
            .log(|| format!("consumer {number} of {log} at {position} learns that {last:?} ends at {end}"));
        self.simulation.rules.borrow_mut().count("consumer detected lost records");
        self.position = self.position.min(end);
        self.last_epoch = None;
    }

    /// Continues at the start of the log.
    async fn reset(&mut self, leader: &KnownLeader) -> Option<()> {
        let start = self.list_offset(leader, EARLIEST).await?;
        let (consumer, log, position) = (self.client.number(), self.log, self.position);
        if !self.is_from_other_log {
            self.simulation.facts.push(Fact::PositionReset { consumer, log, position });
        }
        self.is_from_other_log = false;
        self.simulation.rules.borrow_mut().count("consumer reset to the log start");
        (self.position, self.last_epoch) = (start, None);
        Some(())
    }

    async fn list_offset(&self, leader: &KnownLeader, timestamp: i64) -> Option<Offset> {
        let partition = ListOffsetsPartition {
            partition_index: self.log.partition,
            current_leader_epoch: leader.epoch.0,
            timestamp,
        };
        let topics = vec![ListOffsetsTopic { name: Str::from(leader.topic.as_str()), partitions: vec![partition] }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let (facts, log, node) = (self.simulation.facts.clone(), self.log, leader.node);
        let is_latest = timestamp == LATEST;
        let is_healthy = !self.simulation.scenario.has_bad_disks();
        let look = move |broker: &Broker| -> Box<dyn FnOnce(ListOffsetsResponse)> {
            let is_about_log = has_topic_of(broker, log);
            Box::new(move |response| {
                if let Some((offset, epoch)) = found(&response).filter(|_| is_latest && is_about_log) {
                    facts.push(Fact::Latest { node, log, epoch, high_watermark: offset });
                }
                let code =
                    response.topics.first().and_then(|topic| topic.partitions.first()).map_or(0, |p| p.error_code);
                if is_healthy && ErrorCode(code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                    facts.push(Fact::WrongAnswer { what: format!("ListOffsets: {log} is out of range") });
                }
            })
        };
        let response = self.client.call_and_look(leader.node, LIST_OFFSETS, &request, PATIENCE, look).await?;
        found(&response).map(|(offset, _)| offset)
    }

    /// Fetches once. Returns whether the position has moved.
    pub async fn read(&mut self) -> bool {
        let Some(leader) = self.prepare().await else { return false };
        if self.is_observed && self.simulation.sim.roll(|rng| rng.once_in(8)) {
            // All records have the same time. The first one that was not deleted is wanted.
            let wanted = self.simulation.sim.roll(|rng| if rng.once_in(4) { RECORD_TIME } else { LATEST });
            self.list_offset(&leader, wanted).await;
        }
        // Sometimes reads from a follower (KIP-392).
        let anybody = self.is_observed && self.simulation.sim.roll(|rng| rng.once_in(4));
        let from = if anybody { self.simulation.any_node() } else { None }.unwrap_or(leader.node);
        let Some(data) = self.fetch(from, &leader).await else { return false };
        let code = ErrorCode(data.error_code);
        if code == ErrorCode::OFFSET_OUT_OF_RANGE && from == leader.node {
            return self.reset(&leader).await.is_some();
        }
        if code != ErrorCode::NONE {
            self.leader = if from == leader.node { None } else { self.leader.take() };
            return false;
        }
        let records: Payload = data.records.into_iter().filter_map(|records| records.in_memory()).collect();
        let Some(batches) = logged_batches(&records) else { return false };
        let Some(last) = batches.last() else { return false };
        if from != leader.node {
            self.simulation.rules.borrow_mut().count("read from a follower");
        }
        let before = self.position;
        self.position = last.next.max(before);
        self.last_epoch = Some(last.epoch);
        self.position > before
    }

    async fn fetch(&mut self, from: NodeId, leader: &KnownLeader) -> Option<PartitionData> {
        let wanted = FetchPartition {
            partition: self.log.partition,
            current_leader_epoch: leader.epoch.0,
            fetch_offset: self.position.0,
            partition_max_bytes: PARTITION_BYTES,
            ..Default::default()
        };
        let session = self.session.filter(|session| session.with == from);
        // Sometimes a consumer waits until its partition can fill the response. For a member of the group this would be too
        // long.
        let wants_all = self.is_observed && self.simulation.sim.roll(|rng| rng.once_in(10));
        let wait = match wants_all {
            true => LONG_WAIT.as_millis() as u64,
            false => self.simulation.sim.roll(|rng| rng.between(0, 300)),
        };
        let request = FetchRequest {
            max_wait_ms: i32::try_from(wait).unwrap_or(0),
            min_bytes: if wants_all { PARTITION_BYTES } else { 1 },
            max_bytes: 64 << 10,
            session_id: session.map_or(0, |session| session.id),
            session_epoch: session.map_or(0, |session| session.epoch),
            topics: vec![FetchTopic {
                topic_id: Uuid(self.log.topic.0),
                partitions: vec![wanted],
                ..Default::default()
            }],
            ..Default::default()
        };
        let log = self.log;
        let served_in = Rc::new(Cell::new(LeaderEpoch(-1)));
        let epoch = served_in.clone();
        let (facts, sim, position) = (self.simulation.facts.clone(), self.simulation.sim.clone(), self.position);
        let is_healthy = !self.simulation.scenario.has_bad_disks();
        let runs = !self.simulation.scenario.faults.contains(&Fault::Pause);
        let look = move |broker: &Broker| -> Box<dyn FnOnce(FetchResponse)> {
            epoch.set(epoch_on(broker, log));
            let (began, readable) = (sim.elapsed(), readable_end(broker, log));
            let partition = broker.replicas.partitions.get(log.topic, log.partition);
            // The object store has faults, and takes its time.
            let (replica, was_local) =
                (partition.clone(), partition.as_ref().is_none_or(|it| it.tier.source(position) == Source::Local));
            let is_local = move || {
                was_local && replica.is_none_or(|it| it.tier.pointer().is_none() || it.log_state().start <= position)
            };
            // A response has records of one segment.
            let ends_segment = move |at| {
                let segments = partition.and_then(|partition| Some(partition.log().segmented()?.segments()));
                segments.is_none_or(|segments| segments.iter().any(|segment| segment.end == at))
            };
            Box::new(move |response| {
                let data = response.responses.into_iter().next().and_then(|topic| topic.partitions.into_iter().next());
                let Some(data) = data.filter(|_| is_healthy && is_local()) else { return };
                if ErrorCode(data.error_code) == ErrorCode::KAFKA_STORAGE_ERROR {
                    facts.push(Fact::WrongAnswer {
                        what: format!("Fetch: a storage error of {log} without a storage fault"),
                    });
                }
                let records: Payload = data.records.iter().filter_map(|records| records.in_memory()).collect();
                let last = logged_batches(&records).and_then(|batches| batches.last().map(|batch| batch.next));
                // There was more than the response could take when the request arrived.
                let was_full = last.is_some_and(|last| last < readable && last > position && !ends_segment(last));
                if runs && was_full && sim.elapsed().saturating_sub(began) >= LONG_WAIT / 2 {
                    let (bytes, waited) = (records.len(), sim.elapsed() - began);
                    facts.push(Fact::WrongAnswer {
                        what: format!(
                            "Fetch: waits {waited:?} at {position} of {log} for {bytes} bytes up to {last:?}, and {readable} \
                             could be read at once"
                        ),
                    });
                }
            })
        };
        let Some(response) = self.client.call_and_look(from, FETCH, &request, PATIENCE, look).await else {
            self.leader = None;
            self.session = None;
            return None;
        };
        if response.error_code != 0 {
            self.session = None;
            return None;
        }
        self.session = (response.session_id != 0).then(|| Session {
            with: from,
            id: response.session_id,
            epoch: session.map_or(1, |session| session.epoch + 1),
        });
        // In a session, partitions without changes are left out.
        let data = response.responses.into_iter().next()?.partitions.into_iter().next()?;
        if self.is_observed && data.error_code == 0 {
            let records: Payload = data.records.iter().filter_map(|records| records.in_memory()).collect();
            let (consumer, epoch, position) = (self.client.number(), served_in.get(), self.position);
            let counts: Vec<_> = batch::batches(&records).flatten().map(|it| it.header.records_count).collect();
            if counts.len() > 1 && counts.contains(&0) {
                let what = format!("Fetch: batches with {counts:?} records at {position} of {log}");
                self.simulation.facts.push(Fact::WrongAnswer { what });
            }
            if let Some(batches) = logged_batches(&records) {
                let fact = Fact::Read { consumer, node: from, epoch, log, from: position, batches };
                self.simulation.facts.push(fact);
            }
        }
        Some(data)
    }
}

/// Whether the broker knows the log's topic. If its metadata is old, a request by name is about the deleted topic of the
/// same name.
fn has_topic_of(broker: &Broker, log: LogId) -> bool {
    broker.metadata.image().topic_by_id(log.topic).is_some()
}

/// The offset up to which consumers can read from a broker.
fn readable_end(broker: &Broker, log: LogId) -> Offset {
    let partition = broker.replicas.partitions.get(log.topic, log.partition);
    partition.map_or(Offset::ZERO, |partition| partition.status().high_watermark)
}

/// The answer for the only partition, if it is no error.
fn end_of(response: OffsetForLeaderEpochResponse) -> Option<EpochEndOffset> {
    let end = response.topics.into_iter().next()?.partitions.into_iter().next()?;
    (end.error_code == 0).then_some(end)
}

/// The offset and the leader epoch of the only partition.
fn found(response: &ListOffsetsResponse) -> Option<(Offset, LeaderEpoch)> {
    let partition = response.topics.first()?.partitions.first().filter(|found| found.error_code == 0)?;
    Some((Offset(partition.offset), LeaderEpoch(partition.leader_epoch)))
}

impl Simulation {
    /// Reads a partition from its start until the run ends. If its topic is deleted and created again with the same name,
    /// the consumer keeps its position, like the Java client.
    pub async fn consume(self: Rc<Self>, log: LogId) {
        let mut consumer = Consumer::new(self.clone(), log, Offset::ZERO, None, true);
        self.begin_late().await;
        while !self.is_deleted(consumer.log) || consumer.follow_name() {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.consume_every));
            self.sim.sleep(SIMULATION, pause).await;
            consumer.read().await;
        }
    }
}

impl Consumer {
    /// Continues in the topic that has the name of the deleted one now. Returns false if there is none, or if its leader
    /// epochs do not show that it is another one.
    fn follow_name(&mut self) -> bool {
        let (Some(image), Some(last)) = (self.simulation.image(), self.last_epoch) else { return false };
        let Some(topic) = self.name.as_deref().and_then(|name| image.topic(name)) else { return false };
        let Some(partition) = topic.partition(self.log.partition).filter(|now| now.leader_epoch < last) else {
            return false;
        };
        debug_assert!(partition.leader_epoch < last);
        self.simulation.rules.borrow_mut().count("consumer continues in a new topic of the same name");
        self.log = LogId { topic: topic.id, partition: self.log.partition };
        (self.leader, self.session, self.newest) = (None, None, LeaderEpoch(-1));
        (self.is_unchecked, self.is_from_other_log) = (true, true);
        true
    }
}
