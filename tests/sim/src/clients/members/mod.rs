//! Members of a consumer group: they join, get partitions, continue from the group's committed offsets, and commit what they
//! have read.
//!
//! [`classic`] and [`consumer_protocol`]: how members of each protocol join and get their partitions.

mod classic;
mod consumer_protocol;
#[cfg(test)]
mod tests;

use super::connection::Client;
use super::consumer::Consumer;
use super::transactions::LEDGER;
use super::workers::LETTERS;
use super::{FIND_COORDINATOR, PATIENCE, epoch_on};
use crate::facts::Fact;
use crate::node::SESSION_MS;
use crate::rt::SIMULATION;
use crate::scenario::Protocols;
use crate::simulation::Simulation;
use chronik_core::group::{Coordinator, coordinator_partition};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use chronik_proto_kafka::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use chronik_proto_kafka::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
};
use chronik_proto_kafka::{ErrorCode, Request, Str, Uuid};
pub(super) use consumer_protocol::assigned_logs;
use consumer_protocol::{Membership, assignment_lacks};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The only group in a run.
pub const GROUP: &str = "readers";
/// A topic that is never deleted or read. The group has an offset in it, so that the group is never deleted.
pub const KEPT: &str = "kept";
const REBALANCE_MS: i32 = 2_500;
/// Time-out for the response to a join: a client waits longer than the rebalance may take.
const JOINS_WITHIN: Duration = Duration::from_secs(6);
/// Interval of heartbeats. A member sends them while it reads.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(SESSION_MS as u64 / 3);
/// Number of fetches from a partition before a member reads the next one.
const READS: usize = 8;

const OFFSET_COMMIT: i16 = 10;
const OFFSET_FETCH: i16 = 10;

/// A member's state.
struct Member {
    simulation: Rc<Simulation>,
    client: Client,
    id: String,
    /// The generation, or the member epoch of the new protocol.
    epoch: i32,
    coordinator: Option<NodeId>,
    /// Nothing was sent to the coordinator since a broker has named it.
    is_just_named: bool,
    /// When the last heartbeat was answered.
    beaten: Duration,
    /// The partitions that the member has adopted.
    owned: BTreeSet<LogId>,
    /// The positions in them, as far as the member has found them.
    consumers: BTreeMap<LogId, Consumer>,
    committed: BTreeMap<LogId, Offset>,
    /// `None` for a member of the classic protocol.
    membership: Option<Membership>,
}

/// A committed or a new position, with the leader epoch of the last record before it.
type Position = (Offset, Option<LeaderEpoch>);

/// The partition that holds the group, and its leader epoch on this broker.
fn coordinator_on(broker: &Broker) -> Option<(LogId, LeaderEpoch)> {
    let image = broker.metadata.image();
    let topic = image.topic(CONSUMER_OFFSETS)?;
    let partition = coordinator_partition(GROUP, i32::try_from(topic.partitions.len()).unwrap_or(1));
    let log = LogId { topic: topic.id, partition };
    Some((log, epoch_on(broker, log)))
}

/// The numbers of the partitions by topic.
pub(super) fn by_topic<'a>(logs: impl IntoIterator<Item = &'a LogId>) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    logs.into_iter().for_each(|log| topics.entry(log.topic).or_default().push(log.partition));
    topics
}

/// Returns the fact with the group's members when the response to `to` leaves this broker.
fn members_on(broker: &Broker, to: &str) -> impl FnOnce() -> Option<Fact> + 'static {
    let (coordinator, shard, to) = (coordinator_on(broker), broker.coordinators.groups.find(GROUP).ok(), to.to_owned());
    move || {
        let (of, epoch) = coordinator?;
        let members = shard?.read(|coordinator| {
            let group = coordinator.group(GROUP)?;
            let classic = group.members.iter().map(|(id, _)| id.to_owned());
            Some(classic.chain(group.consumers.members().keys().cloned()).collect())
        })?;
        Some(Fact::Members { of, epoch, to, members })
    }
}

impl Simulation {
    /// All partitions that the group reads.
    fn to_be_read(&self) -> Vec<(String, LogId)> {
        let Some(image) = self.image() else { return Vec::new() };
        let topics = image.topics().filter(|topic| !topic.internal && ![KEPT, LEDGER, LETTERS].contains(&&*topic.name));
        topics
            .flat_map(|topic| {
                let log = |partition| (topic.name.to_string(), LogId { topic: topic.id, partition });
                (0..i32::try_from(topic.partitions.len()).unwrap_or(0)).map(log).collect::<Vec<_>>()
            })
            .collect()
    }

    /// The leader epoch of the group's partition, if this broker is its leader.
    fn coordinates_in(&self, node: NodeId) -> Option<LeaderEpoch> {
        let image = self.image()?;
        let topic = image.topic(CONSUMER_OFFSETS)?;
        let partition = coordinator_partition(GROUP, i32::try_from(topic.partitions.len()).unwrap_or(1));
        topic
            .partition(partition)
            .filter(|partition| partition.leader == Some(node))
            .map(|partition| partition.leader_epoch)
    }

    /// What the group has not read completely, or what its assignment lacks, as text.
    pub fn group_lacks(&self) -> Option<String> {
        let wanted = self.to_be_read();
        let mut coordinators =
            self.running().into_iter().filter_map(|node| node.broker()?.coordinators.groups.find(GROUP).ok());
        let lacks = |coordinator: &Coordinator<_>| assignment_lacks(&coordinator.group(GROUP)?.consumers, &wanted);
        if let Some(lacking) = coordinators.find_map(|shard| shard.read(lacks)) {
            return Some(lacking);
        }
        let rules = self.rules.borrow();
        wanted.into_iter().find_map(|(name, log)| {
            let end = rules.cluster.histories.get(&log).map_or(Offset::ZERO, |history| history.end);
            let committed = rules.cluster.committed_offsets.get(&log).copied().unwrap_or(Offset::ZERO);
            (committed < end)
                .then(|| format!("of {name}-{} the group has read up to {committed} of {end}", log.partition))
        })
    }

    /// Asks for the group's coordinator until there is one.
    pub async fn find_coordinator(self: Rc<Self>) {
        let client = Client::new(self.clone());
        let find = FindCoordinatorRequest { coordinator_keys: vec![Str::from(GROUP)], ..Default::default() };
        loop {
            self.sim.sleep(SIMULATION, Duration::from_millis(50)).await;
            let Some(any) = self.any_node() else { continue };
            let found = client.call(any, FIND_COORDINATOR, &find, PATIENCE).await;
            if found.is_some_and(|found| found.coordinators.first().is_some_and(|found| found.error_code == 0)) {
                return;
            }
        }
    }

    /// Starts the members, after the group has an offset that stays.
    pub async fn begin_group(self: Rc<Self>, members: u64) {
        let mut first = Member::new(self.clone());
        loop {
            self.sim.sleep(SIMULATION, Duration::from_millis(200)).await;
            let kept = self.image().and_then(|image| image.topic(KEPT).map(|topic| topic.id));
            let Some(topic) = kept else { continue };
            let log = LogId { topic, partition: 0 };
            if first.commit(&[(log, (Offset::ZERO, None))]).await == Some(ErrorCode::NONE) {
                break;
            }
        }
        self.rules.borrow_mut().count("group begun");
        for number in 0..members {
            let is_static = self.scenario.protocols != Protocols::Classic && self.sim.roll(|rng| rng.once_in(3));
            let instance = is_static.then(|| format!("static-{number}"));
            self.sim.spawn(SIMULATION, self.clone().be_a_member(instance));
        }
    }

    /// Runs a member, and starts a new one whenever a member ends. It may use the other protocol.
    async fn be_a_member(self: Rc<Self>, instance: Option<String>) {
        loop {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, Duration::from_millis(1_500)));
            self.sim.sleep(SIMULATION, pause).await;
            let mut member = Member::new(self.clone());
            let is_classic = match self.scenario.protocols {
                Protocols::Classic => true,
                Protocols::Consumer => false,
                Protocols::Both => self.sim.roll(|rng| rng.once_in(2)),
            };
            if is_classic {
                while member.live_a_generation().await {
                    let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(20), Duration::from_millis(200)));
                    self.sim.sleep(SIMULATION, pause).await;
                }
            } else {
                member.live_with_epochs(instance.clone()).await;
            }
            member.own(BTreeSet::new());
        }
    }
}

impl Member {
    fn new(simulation: Rc<Simulation>) -> Self {
        let client = Client::new(simulation.clone());
        Self {
            simulation,
            client,
            id: String::new(),
            epoch: -1,
            coordinator: None,
            is_just_named: false,
            beaten: Duration::ZERO,
            owned: BTreeSet::new(),
            consumers: BTreeMap::new(),
            committed: BTreeMap::new(),
            membership: None,
        }
    }

    /// Sends a request to the group's coordinator.
    async fn ask<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        patience: Duration,
        look: impl FnOnce(&Broker) -> Box<dyn FnOnce(R::Response)> + 'static,
    ) -> Option<R::Response>
    where
        R::Response: 'static,
    {
        if self.coordinator.is_none() {
            let find = FindCoordinatorRequest { coordinator_keys: vec![Str::from(GROUP)], ..Default::default() };
            let any = self.simulation.any_node()?;
            let simulation = self.simulation.clone();
            let look = move |_: &Broker| -> Box<dyn FnOnce(FindCoordinatorResponse)> {
                Box::new(move |response| {
                    let found = response.coordinators.first().filter(|found| found.error_code == 0);
                    let named = found.and_then(|found| simulation.node(NodeId(found.node_id))?.broker());
                    if named.is_some_and(|broker| broker.metadata.image().topic(CONSUMER_OFFSETS).is_none()) {
                        let what = "FindCoordinator: names a broker that does not know the topic of the groups";
                        simulation.facts.push(Fact::WrongAnswer { what: what.into() });
                    }
                })
            };
            let found = self.client.call_and_look(any, FIND_COORDINATOR, &find, PATIENCE, look).await?.coordinators;
            let found = found.first().filter(|found| found.error_code == 0)?;
            self.coordinator = Some(NodeId(found.node_id));
            self.is_just_named = true;
        }
        let (coordinator, is_just_named) = (self.coordinator?, std::mem::take(&mut self.is_just_named));
        let (simulation, named_in) = (self.simulation.clone(), self.simulation.coordinates_in(coordinator));
        let is_healthy = !self.simulation.scenario.has_bad_disks();
        let look = move |broker: &Broker| -> Box<dyn FnOnce(R::Response)> {
            // A broker may have named a former coordinator, and a paused one learns late that it was replaced.
            let is_current = named_in.is_some()
                && named_in == coordinator_on(broker).map(|(_, epoch)| epoch)
                && named_in == simulation.coordinates_in(coordinator);
            if is_just_named && is_healthy && is_current && broker.coordinators.groups.find(GROUP).is_err() {
                simulation.facts.push(Fact::WrongAnswer {
                    what: "FindCoordinator: names a broker that does not serve the group".into(),
                });
            }
            look(broker)
        };
        let response = self.client.call_and_look(coordinator, version, request, patience, look).await;
        if response.is_none() {
            self.coordinator = None;
        }
        response
    }

    /// Records that the coordinator must be found again, if the error says so.
    fn record_code(&mut self, code: i16) -> ErrorCode {
        let code = ErrorCode(code);
        if matches!(code, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE) {
            self.coordinator = None;
        }
        code
    }

    /// Adopts these partitions, and gives up all others.
    fn own(&mut self, logs: BTreeSet<LogId>) {
        if logs != self.owned {
            self.consumers.retain(|log, _| logs.contains(log));
            self.simulation.facts.push(Fact::Owned { member: self.id.clone(), logs: logs.clone() });
            self.owned = logs;
        }
    }

    /// Finds the positions in new partitions. Returns false if the committed offsets are not available now.
    ///
    /// A partition of a deleted topic gets no position: an error does not mean that the group has no offset, and the topic may
    /// be restored.
    async fn find_positions(&mut self) -> bool {
        let new: BTreeSet<LogId> = self.owned.iter().filter(|log| !self.consumers.contains_key(log)).copied().collect();
        if new.is_empty() {
            return true;
        }
        let Some(known) = self.fetch_committed(&new).await else { return false };
        for (log, (offset, epoch)) in known {
            self.consumers.insert(log, Consumer::new(self.simulation.clone(), log, offset, epoch, false));
            self.committed.insert(log, offset);
        }
        true
    }

    /// Reads everything that is available, within limits. Returns false if a classic member must join again.
    async fn read(&mut self) -> bool {
        let (mut consumers, mut may_stay) = (std::mem::take(&mut self.consumers), true);
        'all: for consumer in consumers.values_mut() {
            // At the end, a long backlog must be read in time, although partitions without records delay each round.
            for _ in 0..if self.simulation.is_ending() { 10 * READS } else { READS } {
                let has_moved = consumer.read().await;
                if self.simulation.sim.elapsed().saturating_sub(self.beaten) > HEARTBEAT_EVERY {
                    // A member may be too slow for a rebalance, except at the end: otherwise members with much to read would
                    // remove each other for ever.
                    if self.beat().await == Some(ErrorCode::REBALANCE_IN_PROGRESS) && self.simulation.is_ending() {
                        may_stay = false;
                        break 'all;
                    }
                }
                if !has_moved {
                    break;
                }
            }
        }
        self.consumers = consumers;
        may_stay
    }

    async fn beat(&mut self) -> Option<ErrorCode> {
        let code = if self.membership.is_some() { self.beat_with_epoch().await } else { self.beat_as_classic().await };
        self.beaten = self.simulation.sim.elapsed();
        code
    }

    fn positions(&self) -> impl Iterator<Item = (LogId, Position)> {
        self.consumers.iter().map(|(log, consumer)| (*log, (consumer.position, consumer.last_epoch())))
    }

    /// The positions that are not committed yet.
    fn news(&self) -> Vec<(LogId, Position)> {
        self.positions().filter(|(log, (offset, _))| self.committed.get(log) != Some(offset)).collect()
    }

    async fn commit_news(&mut self, news: &[(LogId, Position)]) -> Option<ErrorCode> {
        let answer = self.commit(news).await;
        if answer == Some(ErrorCode::NONE) {
            self.committed.extend(news.iter().map(|(log, (offset, _))| (*log, *offset)));
        }
        answer
    }

    /// Commits positions. Returns the first error, and UNKNOWN_TOPIC_ID only if there is no other.
    async fn commit(&mut self, positions: &[(LogId, Position)]) -> Option<ErrorCode> {
        let mut topics: BTreeMap<TopicId, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for (log, (offset, epoch)) in positions {
            topics.entry(log.topic).or_default().push(OffsetCommitRequestPartition {
                partition_index: log.partition,
                committed_offset: offset.0,
                committed_leader_epoch: epoch.map_or(-1, |epoch| epoch.0),
                committed_metadata: None,
            });
        }
        let topic = |(id, partitions): (TopicId, _)| OffsetCommitRequestTopic {
            topic_id: Uuid(id.0),
            partitions,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: Str::from(GROUP),
            generation_id_or_member_epoch: self.epoch,
            member_id: Str::from(self.id.as_str()),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        // Members of the new protocol may commit with older epochs.
        let has_generations = self.simulation.scenario.protocols == Protocols::Classic;
        let (facts, generation) = (self.simulation.facts.clone(), if has_generations { self.epoch } else { -1 });
        let offsets: BTreeMap<LogId, Offset> = positions.iter().map(|(log, (offset, _))| (*log, *offset)).collect();
        for (log, offset) in &offsets {
            facts.push(Fact::OffsetSent { log: *log, offset: *offset });
        }
        let look = move |broker: &Broker| -> Box<dyn FnOnce(OffsetCommitResponse)> {
            let coordinator = coordinator_on(broker);
            Box::new(move |response| {
                let Some((of, epoch)) = coordinator else { return };
                for (log, code) in outcomes(&response) {
                    if let Some(offset) = offsets.get(&log).copied().filter(|_| code == 0) {
                        facts.push(Fact::OffsetCommitted { of, epoch, generation, log, offset });
                    }
                }
            })
        };
        let response = self.ask(OFFSET_COMMIT, &request, PATIENCE, look).await?;
        let failed: Vec<i16> =
            outcomes(&response).into_iter().map(|(_, code)| code).filter(|code| *code != 0).collect();
        // A deleted topic does not keep the others from being committed, and must not hide their errors.
        let of_others = failed.iter().find(|code| ErrorCode(**code) != ErrorCode::UNKNOWN_TOPIC_ID);
        Some(self.record_code(of_others.or(failed.first()).copied().unwrap_or(0)))
    }

    /// The group's committed offsets, or zero, without deleted topics. `None` if they are not available now.
    async fn fetch_committed(&mut self, logs: &BTreeSet<LogId>) -> Option<BTreeMap<LogId, Position>> {
        let topic = |(id, partition_indexes): (TopicId, _)| OffsetFetchRequestTopics {
            topic_id: Uuid(id.0),
            partition_indexes,
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: Str::from(GROUP),
            member_id: Some(Str::from(self.id.as_str())),
            member_epoch: self.epoch,
            topics: Some(by_topic(logs).into_iter().map(topic).collect()),
        };
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let facts = self.simulation.facts.clone();
        let look = move |broker: &Broker| -> Box<dyn FnOnce(OffsetFetchResponse)> {
            let coordinator = coordinator_on(broker);
            Box::new(move |response| {
                let Some(((of, epoch), committed)) = coordinator.zip(committed(&response)) else { return };
                for (log, offset, _) in committed {
                    let offset = Some(offset).filter(|offset| *offset >= 0);
                    facts.push(Fact::OffsetFetched { of, epoch, log, offset });
                }
            })
        };
        let response = self.ask(OFFSET_FETCH, &request, PATIENCE, look).await?;
        let code = response.groups.first()?.error_code;
        if self.record_code(code) != ErrorCode::NONE {
            return None;
        }
        let position = |(log, offset, epoch): (LogId, i64, i32)| {
            (log, (Offset(offset.max(0)), Some(LeaderEpoch(epoch)).filter(|epoch| epoch.0 >= 0)))
        };
        Some(committed(&response)?.into_iter().map(position).collect())
    }
}

fn outcomes(response: &OffsetCommitResponse) -> Vec<(LogId, i16)> {
    let of = |id: Uuid, partition| LogId { topic: TopicId(id.0), partition };
    let topics = response.topics.iter();
    topics
        .flat_map(|topic| topic.partitions.iter().map(|one| (of(topic.topic_id, one.partition_index), one.error_code)))
        .collect()
}

/// The offsets and leader epochs of a response; `None` if any of them is not available now.
fn committed(response: &OffsetFetchResponse) -> Option<Vec<(LogId, i64, i32)>> {
    let group = response.groups.first().filter(|group| group.error_code == 0)?;
    let mut all = Vec::new();
    for topic in &group.topics {
        for partition in &topic.partitions {
            let log = LogId { topic: TopicId(topic.topic_id.0), partition: partition.partition_index };
            match ErrorCode(partition.error_code) {
                ErrorCode::NONE => all.push((log, partition.committed_offset, partition.committed_leader_epoch)),
                // The topic was deleted since the assignment.
                ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                _ => return None,
            }
        }
    }
    Some(all)
}
