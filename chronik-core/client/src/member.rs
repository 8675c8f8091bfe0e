//! A member of a consumer group in the classic protocol: joins, computes or receives the assignment, commits, and
//! leaves.
//!
//! The assignor is Kafka's "range", so that members with other clients can join the same group.

use crate::fetcher::millis;
use crate::groups::at_coordinator;
use crate::offsets::{self, Committer};
use crate::{Client, ClientError, Role, To, check};
use bytes::{BufMut, Bytes, BytesMut};
use chronik_proto_kafka::api::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ResponseTopicPartition,
};
use chronik_proto_kafka::api::heartbeat::HeartbeatRequest;
use chronik_proto_kafka::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponseMember};
use chronik_proto_kafka::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use chronik_proto_kafka::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use chronik_proto_kafka::{Decoder, ErrorCode, Message, Str};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The version of the consumer protocol that is sent: the oldest, which every client supports.
const EMBEDDED_VERSION: i16 = 0;
const ASSIGNOR: &str = "range";
const PROTOCOL: &str = "consumer";

/// Kafka's defaults for consumers.
const SESSION: Duration = Duration::from_secs(45);
const REBALANCE: Duration = Duration::from_secs(60);
const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);

/// After this time without a completed rebalance, an error is returned.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Partitions by topic and number, each with its committed offset if it has one.
pub type Assigned = Vec<((String, i32), Option<i64>)>;

pub struct Member {
    group: Str,
    topics: Vec<Str>,
    coordinator: To,
    member_id: Str,
    generation: i32,
    /// `None` if this member must join.
    last_heartbeat: Option<Instant>,
    /// The numbers of partitions that this member has assigned as the group's leader. It joins again when one changes.
    counts: BTreeMap<Str, usize>,
}

impl Member {
    pub fn new(group: &str, topics: &[&str]) -> Self {
        let (group, topics) = (group.into(), topics.iter().map(|topic| (*topic).into()).collect());
        let (member_id, counts) = (Str::default(), BTreeMap::new());
        Self { group, topics, coordinator: To::Any, member_id, generation: -1, last_heartbeat: None, counts }
    }

    /// Joins the group if that is necessary, with retries. Then it returns the partitions to read from now on.
    pub fn join(&mut self, client: &mut Client) -> Result<Option<Assigned>, ClientError> {
        let until = Instant::now() + JOIN_TIMEOUT;
        while self.last_heartbeat.is_none() {
            self.coordinator = client.find(Role::Group(&self.group))?;
            match self.try_join(client) {
                Ok(partitions) => {
                    let mut committed = offsets::committed(client, &self.group)?;
                    return Ok(Some(partitions.into_iter().map(|key| (key.clone(), committed.remove(&key))).collect()));
                }
                Err(why) if Instant::now() >= until => return Err(why),
                Err(why) => self.prepare_to_rejoin(why)?,
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(None)
    }

    fn try_join(&mut self, client: &mut Client) -> Result<Vec<(String, i32)>, ClientError> {
        let subscription = ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: millis(SESSION),
            rebalance_timeout_ms: millis(REBALANCE),
            member_id: self.member_id.clone(),
            protocol_type: PROTOCOL.into(),
            protocols: vec![JoinGroupRequestProtocol { name: ASSIGNOR.into(), metadata: embed(&subscription) }],
            ..Default::default()
        };
        // In the latest version the broker may let a leader skip the assignment when it rejoins; in version 7 it does
        // not.
        let joined = client.ask_waiting(self.coordinator, &request, 7, REBALANCE)?;
        if ErrorCode(joined.error_code) == ErrorCode::MEMBER_ID_REQUIRED {
            // The next attempt uses the id that the coordinator has assigned (KIP-394).
            self.member_id = joined.member_id.clone();
        }
        check(joined.error_code, None, || format!("joining group {}", self.group))?;
        self.member_id = joined.member_id;
        self.generation = joined.generation_id;
        self.counts.clear();
        let assignments =
            if joined.leader == self.member_id { self.assign(client, &joined.members)? } else { Vec::new() };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            protocol_type: Some(PROTOCOL.into()),
            protocol_name: Some(ASSIGNOR.into()),
            assignments,
            ..Default::default()
        };
        let synced = client.ask_waiting(self.coordinator, &request, i16::MAX, REBALANCE)?;
        check(synced.error_code, None, || format!("taking part in group {}", self.group))?;
        self.last_heartbeat = Some(Instant::now());
        Ok(assigned(&synced.assignment))
    }

    /// Computes the assignment as the group's leader: for each topic, a range of partitions per subscriber.
    fn assign(
        &mut self,
        client: &mut Client,
        members: &[JoinGroupResponseMember],
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut subscribers: BTreeMap<Str, BTreeSet<Str>> = BTreeMap::new();
        for member in members {
            for topic in extract::<ConsumerProtocolSubscription>(&member.metadata).topics {
                subscribers.entry(topic).or_default().insert(member.member_id.clone());
            }
        }
        let mut shares: BTreeMap<Str, Vec<ResponseTopicPartition>> = BTreeMap::new();
        for (topic, of_topic) in subscribers {
            let partitions: Vec<i32> = (0..).take(count_partitions(client, &topic)?).collect();
            self.counts.insert(topic.clone(), partitions.len());
            let members: Vec<Str> = of_topic.into_iter().collect();
            for (member, share) in
                members.iter().zip(ranges(&partitions, members.len())).filter(|(_, it)| !it.is_empty())
            {
                let share = ResponseTopicPartition { topic: topic.clone(), partitions: share.to_vec() };
                shares.entry(member.clone()).or_default().push(share);
            }
        }
        let assignment = |member: &JoinGroupResponseMember| {
            let assigned_partitions = shares.remove(&member.member_id).unwrap_or_default();
            let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
            SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment: embed(&assignment) }
        };
        Ok(members.iter().map(assignment).collect())
    }

    /// Commits positions, each with its topic and partition, and sends a heartbeat if one is due. Call [`Member::join`] next.
    pub fn stay(&mut self, client: &mut Client, positions: &[(&str, i32, i64)]) -> Result<(), ClientError> {
        let by = Committer { group: &self.group, member_id: &self.member_id, generation: self.generation };
        let committed =
            at_coordinator(client, &self.group, &mut self.coordinator, |client, to| by.commit(client, to, positions));
        committed.and_then(|()| self.heartbeat(client)).or_else(|why| self.prepare_to_rejoin(why))
    }

    fn heartbeat(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let Some(last) = self.last_heartbeat.as_mut().filter(|last| last.elapsed() >= HEARTBEAT_EVERY) else {
            return Ok(());
        };
        *last = Instant::now();
        let (group_id, member_id) = (self.group.clone(), self.member_id.clone());
        let request = HeartbeatRequest { group_id, generation_id: self.generation, member_id, group_instance_id: None };
        at_coordinator(client, &self.group, &mut self.coordinator, |client, to| {
            check(client.ask(to, &request)?.error_code, None, || format!("staying in group {}", self.group))
        })?;
        // A failed look-up is repeated with the next heartbeat.
        if self.counts.iter().any(|(topic, count)| count_partitions(client, topic).is_ok_and(|now| now != *count)) {
            self.last_heartbeat = None;
        }
        Ok(())
    }

    /// Prepares a rejoin. Returns errors that a rejoin cannot fix.
    fn prepare_to_rejoin(&mut self, why: ClientError) -> Result<(), ClientError> {
        self.last_heartbeat = None;
        match why.code() {
            Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                self.member_id = Str::default();
                self.generation = -1;
                Ok(())
            }
            Some(
                ErrorCode::MEMBER_ID_REQUIRED
                | ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::NOT_COORDINATOR
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ) => Ok(()),
            _ => Err(why),
        }
    }

    /// Leaves the group, so that the other members do not wait for the session timeout. They do if this fails.
    pub fn leave(&mut self, client: &mut Client) -> Result<(), ClientError> {
        if self.member_id.is_empty() {
            return Ok(());
        }
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            members: vec![MemberIdentity { member_id: self.member_id.clone(), ..Default::default() }],
        };
        let answer = client.ask(self.coordinator, &request)?;
        let doing = || format!("leaving group {}", self.group);
        check(answer.error_code, None, doing)?;
        answer.members.iter().try_for_each(|member| check(member.error_code, None, doing))
    }
}

fn count_partitions(client: &mut Client, topic: &str) -> Result<usize, ClientError> {
    match client.describe_topic(topic, false) {
        // A missing topic of another member must not block this group.
        Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(0),
        described => Ok(described?.partitions.len()),
    }
}

/// Encodes a message of the consumer protocol, with its version.
fn embed(message: &impl Message) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(EMBEDDED_VERSION);
    bytes.put(message.to_bytes(EMBEDDED_VERSION));
    bytes.freeze()
}

/// Decodes a message of the consumer protocol. It is empty if the bytes are something else.
fn extract<M: Message>(bytes: &Bytes) -> M {
    let Some(version) = bytes.first_chunk() else { return M::default() };
    // Newer versions only add fields at the end, which are ignored.
    let known = i16::from_be_bytes(*version).clamp(0, 3);
    M::get(&mut Decoder::new(bytes.slice(2..)), M::form(known)).unwrap_or_default()
}

/// The topics and partitions in an assignment, sorted; none if the group does not use the consumer protocol.
pub(crate) fn assigned(assignment: &Bytes) -> Vec<(String, i32)> {
    let topics = extract::<ConsumerProtocolAssignment>(assignment).assigned_partitions;
    let all = topics.iter().flat_map(|of| of.partitions.iter().map(|partition| (of.topic.to_string(), *partition)));
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Splits partitions into one contiguous range per member. The first ranges are longer by one if necessary, as in
/// Kafka's range assignor.
fn ranges(partitions: &[i32], members: usize) -> Vec<&[i32]> {
    let members = members.max(1);
    let (each, longer) = (partitions.len() / members, partitions.len() % members);
    let mut rest = partitions;
    let share = |index: usize| {
        let (share, after) = rest.split_at(each + usize::from(index < longer));
        rest = after;
        share
    };
    (0..members).map(share).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_contiguous_and_the_first_ones_longer() {
        assert_eq!(ranges(&[0, 1, 2, 3, 4, 5, 6], 3), [&[0, 1, 2][..], &[3, 4], &[5, 6]]);
        assert_eq!(ranges(&[0], 2), [&[0][..], &[]]);
    }

    #[test]
    fn messages_of_the_consumer_protocol_round_trip() {
        let subscription = |bytes: &Bytes| extract::<ConsumerProtocolSubscription>(bytes);
        let wanted = ConsumerProtocolSubscription { topics: vec!["a".into(), "b".into()], ..Default::default() };
        assert_eq!(subscription(&embed(&wanted)).topics, wanted.topics);
        assert!(subscription(&Bytes::from_static(b"\x00\x00\xff")).topics.is_empty());
        let given = ConsumerProtocolAssignment {
            assigned_partitions: vec![ResponseTopicPartition { topic: "a".into(), partitions: vec![1, 2] }],
            user_data: None,
        };
        assert_eq!(assigned(&embed(&given)), [("a".into(), 1), ("a".into(), 2)]);
        assert_eq!(assigned(&Bytes::from_static(b"x")), []);
    }
}
