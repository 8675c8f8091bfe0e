//! Members with the classic protocol: one of them distributes the partitions, and all rejoin when the group changes.

use super::{GROUP, JOINS_WITHIN, Member, REBALANCE_MS, members_on};
use crate::clients::PATIENCE;
use crate::facts::Fact;
use crate::node::SESSION_MS;
use crate::rt::SIMULATION;
use crate::scenario::Protocols;
use crate::simulation::Simulation;
use bytes::{Buf, BufMut, Bytes};
use chronik_core::group::subscription;
use chronik_core::ids::{LogId, TopicId};
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::heartbeat::HeartbeatRequest;
use chronik_proto_kafka::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use chronik_proto_kafka::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use chronik_proto_kafka::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse};
use chronik_proto_kafka::{ErrorCode, Str};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const PROTOCOL: &str = "even";

const JOIN_GROUP: i16 = 9;
const SYNC_GROUP: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE_GROUP: i16 = 5;

/// The assignment as members see it: names of topics, and numbers of partitions.
type Share = Vec<(String, i32)>;

/// Encodes an assignment in version 0 of Kafka's format for consumers.
fn encode(share: &Share) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    share.iter().for_each(|(name, partition)| topics.entry(name).or_default().push(*partition));
    let mut bytes = Vec::new();
    bytes.put_i16(0);
    bytes.put_i32(topics.len() as i32);
    for (name, partitions) in topics {
        bytes.put_i16(name.len() as i16);
        bytes.put_slice(name.as_bytes());
        bytes.put_i32(partitions.len() as i32);
        partitions.into_iter().for_each(|partition| bytes.put_i32(partition));
    }
    // No user data.
    bytes.put_i32(-1);
    bytes.into()
}

fn decode(mut bytes: Bytes) -> Option<Share> {
    let mut share = Share::new();
    if bytes.is_empty() {
        return Some(share);
    }
    bytes.try_get_i16().ok()?;
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
        if bytes.remaining() < length {
            return None;
        }
        let name = String::from_utf8(bytes.split_to(length).to_vec()).ok()?;
        for _ in 0..bytes.try_get_i32().ok()? {
            share.push((name.clone(), bytes.try_get_i32().ok()?));
        }
    }
    Some(share)
}

/// Assigns the partitions to the members in turn.
fn share_out(members: &[String], all: &Share) -> BTreeMap<String, Bytes> {
    let mut shares: BTreeMap<&String, Share> = members.iter().map(|member| (member, Share::new())).collect();
    for (index, what) in all.iter().enumerate() {
        if let Some(share) = members.get(index % members.len().max(1)).and_then(|member| shares.get_mut(member)) {
            share.push(what.clone());
        }
    }
    shares.into_iter().map(|(member, share)| (member.clone(), encode(&share))).collect()
}

/// The topics that a member has partitions of, if the group is of the new protocol.
fn assigned_topics(broker: &Broker, member: &str) -> Option<BTreeSet<TopicId>> {
    broker.coordinators.groups.find(GROUP).ok()?.read(|coordinator| {
        let group = coordinator.group(GROUP).filter(|group| group.has_consumers())?;
        Some(group.consumers.current(member).assigned.keys().copied().collect())
    })
}

impl Simulation {
    /// The logs of an assignment. Topics that were deleted are left out.
    fn logs_of(&self, share: Share) -> BTreeSet<LogId> {
        let Some(image) = self.image() else { return BTreeSet::new() };
        let log = |(name, partition): (String, i32)| Some(LogId { topic: image.topic(&name)?.id, partition });
        share.into_iter().filter_map(log).collect()
    }
}

impl Member {
    /// Joins and stays until the next generation. Returns false if this member has ended.
    pub(super) async fn live_a_generation(&mut self) -> bool {
        // Other members may get them as soon as this one joins.
        self.own(BTreeSet::new());
        // Read before joining, so that topics created after the assignment make the member rejoin.
        let known_topics = self.simulation.to_be_read();
        let Some(joined) = self.join().await else { return true };
        match self.record_code(joined.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.id = joined.member_id.to_string();
                return true;
            }
            ErrorCode::UNKNOWN_MEMBER_ID => return false,
            _ => return true,
        }
        self.id = joined.member_id.to_string();
        self.epoch = joined.generation_id;
        let leads = joined.leader == joined.member_id;
        let members: Vec<String> = joined.members.iter().map(|member| member.member_id.to_string()).collect();
        let assigned_from = self.simulation.to_be_read();
        let all = assigned_from.iter().map(|(name, log)| (name.clone(), log.partition)).collect();
        let shares = if leads { share_out(&members, &all) } else { BTreeMap::new() };
        let share = match self.sync(shares).await {
            Some(Ok(share)) => share,
            Some(Err(ErrorCode::UNKNOWN_MEMBER_ID)) => return false,
            _ => return true,
        };
        self.simulation.rules.borrow_mut().count("member given its share");
        // The share may lack a topic that was deleted meanwhile. The member must rejoin even if that topic is restored.
        let known_topics = Some(known_topics).filter(|it| *it == assigned_from && *it == self.simulation.to_be_read());
        self.own(share);
        while !self.find_positions().await {
            if self.simulation.sim.roll(|rng| rng.once_in(4)) {
                return true;
            }
            self.simulation.sim.sleep(SIMULATION, Duration::from_millis(100)).await;
        }
        self.read_and_commit(known_topics).await
    }

    async fn read_and_commit(&mut self, known_topics: Option<Vec<(String, LogId)>>) -> bool {
        let (simulation, sim) = (self.simulation.clone(), self.simulation.sim.clone());
        loop {
            // At the end, what is left must be read in time.
            let pause_most = Duration::from_millis(if simulation.is_ending() { 60 } else { 500 });
            let pause = sim.roll(|rng| rng.span(Duration::from_millis(50), pause_most));
            sim.sleep(SIMULATION, pause).await;
            // The member is killed or leaves the group.
            match sim.roll(|rng| rng.below(400)) {
                0 if !simulation.is_ending() => return false,
                1 if !simulation.is_ending() => {
                    self.own(BTreeSet::new());
                    let member = MemberIdentity { member_id: Str::from(self.id.as_str()), ..Default::default() };
                    let leave =
                        LeaveGroupRequest { group_id: Str::from(GROUP), members: vec![member], ..Default::default() };
                    self.ask(LEAVE_GROUP, &leave, PATIENCE, |_| Box::new(|_| {})).await;
                    return false;
                }
                _ => {}
            }
            self.beaten = sim.elapsed();
            // A topic may have been restored.
            self.find_positions().await;
            let may_stay = self.read().await;
            let news = self.news();
            let answer = if news.is_empty() { self.beat().await } else { self.commit_news(&news).await };
            match answer {
                Some(ErrorCode::NONE) if !may_stay => return true,
                // As a client that finds a different number of partitions.
                Some(ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID)
                    if Some(simulation.to_be_read()) != known_topics =>
                {
                    return true;
                }
                None
                | Some(
                    ErrorCode::NONE
                    | ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                    | ErrorCode::UNKNOWN_TOPIC_ID,
                ) => {}
                Some(ErrorCode::UNKNOWN_MEMBER_ID) => return false,
                Some(_) => return true,
            }
        }
    }

    async fn join(&mut self) -> Option<JoinGroupResponse> {
        let topics: Vec<String> = self.simulation.to_be_read().into_iter().map(|(name, _)| name).collect();
        let mut metadata = vec![0, 0];
        metadata.put_i32(i32::try_from(topics.len()).unwrap_or(0));
        for topic in topics {
            metadata.put_i16(i16::try_from(topic.len()).unwrap_or(0));
            metadata.put_slice(topic.as_bytes());
        }
        // No user data. Without this field, the coordinator could not convert the group.
        metadata.put_i32(-1);
        let request = JoinGroupRequest {
            group_id: Str::from(GROUP),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: Str::from(self.id.as_str()),
            protocol_type: Str::from(subscription::CONSUMER),
            protocols: vec![JoinGroupRequestProtocol { name: Str::from(PROTOCOL), metadata: metadata.into() }],
            ..Default::default()
        };
        self.ask(JOIN_GROUP, &request, JOINS_WITHIN, |_| Box::new(|_| {})).await
    }

    async fn sync(&mut self, assignments: BTreeMap<String, Bytes>) -> Option<Result<BTreeSet<LogId>, ErrorCode>> {
        let assigned = |(member, assignment): (String, Bytes)| SyncGroupRequestAssignment {
            member_id: Str::from(member.as_str()),
            assignment,
        };
        let request = SyncGroupRequest {
            group_id: Str::from(GROUP),
            generation_id: self.epoch,
            member_id: Str::from(self.id.as_str()),
            protocol_type: Some(Str::from(subscription::CONSUMER)),
            protocol_name: Some(Str::from(PROTOCOL)),
            assignments: assignments.into_iter().map(assigned).collect(),
            ..Default::default()
        };
        let (simulation, member, generation) = (self.simulation.clone(), self.id.clone(), self.epoch);
        let meant = Rc::new(Cell::new(None));
        let seen = meant.clone();
        let look = move |broker: &Broker| -> Box<dyn FnOnce(SyncGroupResponse)> {
            seen.set(assigned_topics(broker, &member));
            let members = members_on(broker, &member);
            Box::new(move |response| {
                if let Some(share) = decode(response.assignment).filter(|_| response.error_code == 0) {
                    members().into_iter().for_each(|members| simulation.facts.push(members));
                    // In a group of the new protocol, each member has its own epoch.
                    if simulation.scenario.protocols == Protocols::Classic {
                        let logs = simulation.logs_of(share).into_iter().collect();
                        simulation.facts.push(Fact::Assigned { generation, member, logs });
                    }
                }
            })
        };
        let response = self.ask(SYNC_GROUP, &request, JOINS_WITHIN, look).await?;
        let code = self.record_code(response.error_code);
        if code != ErrorCode::NONE {
            return Some(Err(code));
        }
        let mut logs = self.simulation.logs_of(decode(response.assignment)?);
        // The assignment has only names. If a topic was just created again, a real client reads partitions of another member until
        // its next heartbeat. No coordinator can prevent that.
        if let Some(topics) = meant.take() {
            logs.retain(|log| topics.contains(&log.topic));
        }
        Some(Ok(logs))
    }

    pub(super) async fn beat_as_classic(&mut self) -> Option<ErrorCode> {
        let request = HeartbeatRequest {
            group_id: Str::from(GROUP),
            generation_id: self.epoch,
            member_id: Str::from(self.id.as_str()),
            ..Default::default()
        };
        let response = self.ask(HEARTBEAT, &request, PATIENCE, |_| Box::new(|_| {})).await?;
        Some(self.record_code(response.error_code))
    }
}
