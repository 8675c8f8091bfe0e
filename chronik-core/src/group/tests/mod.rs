//! Tests of the group coordinator with a simulated log and clock.

mod offsets;
mod random;
mod rebalances;
mod recovery;
mod soft_deleted_offsets;
mod static_members;
mod transactions;

use super::consumer;
use super::coordinator::{Coordinator, GroupError, Joined, Reply, Settings, Synced};
use super::joining::Join;
use super::members::Protocol;
use super::membership::{Leaver, Sync};
use super::offsets::{Commit, OffsetToCommit};
use super::records::{Change, CommittedOffset, StoredGroup};
use super::state::State;
use crate::coordinator::simulation::{self, Log, LogRecord, replay};
use crate::coordinator::{RawRecord, StateMachine, snapshot};
use crate::ids::{Offset, ProducerId, TopicId};
use crate::time::{Now, Timestamp};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

const GROUP: &str = "g";
const TOPIC_ID: TopicId = TopicId([7; 16]);

fn settings() -> Settings {
    Settings {
        session_timeout_ms_min: 6_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay: Duration::from_secs(3),
        group_members_max: 3,
        groups_max: 10,
        offset_metadata_bytes_max: 8,
        offsets_retention_ms: 1_000_000,
        consumer: consumer::Settings::default(),
        share_members_max: 4,
        streams_members_max: 100,
        snapshot: snapshot::Settings::default(),
    }
}

type Simulation = simulation::Simulation<Coordinator<&'static str>>;

/// Group, topic and partition.
type OffsetKey = (String, String, i32);

/// The durable state of all groups.
type Durable = (BTreeMap<OffsetKey, CommittedOffset>, BTreeMap<String, StoredGroup>);

/// Applies the records to an empty state, in the simplest way.
fn fold(records: &[LogRecord]) -> Durable {
    let (mut offsets, mut groups) = (BTreeMap::new(), BTreeMap::new());
    // Of several commits, the last one in the log counts.
    let mut latest: BTreeMap<OffsetKey, usize> = BTreeMap::new();
    let mut pending: BTreeMap<ProducerId, BTreeMap<OffsetKey, (usize, CommittedOffset)>> = BTreeMap::new();
    let decode = |(key, value): &RawRecord| Change::decode(key.clone(), value.clone()).expect("a valid record");
    for (at, record) in records.iter().enumerate() {
        match record {
            LogRecord::Final(record) => match decode(record) {
                Change::Offset { group, topic, partition, committed } => {
                    let key = (group, topic, partition);
                    latest.insert(key.clone(), at);
                    match committed {
                        Some(committed) => drop(offsets.insert(key, committed)),
                        None => drop(offsets.remove(&key)),
                    }
                }
                Change::Generation { group, stored: Some(stored) } => drop(groups.insert(group, *stored)),
                Change::Generation { group, stored: None } => drop(groups.remove(&group)),
                Change::GroupMembers { .. } => {}
            },
            LogRecord::InTransaction(producer, record) => {
                if let Change::Offset { group, topic, partition, committed: Some(committed) } = decode(record) {
                    pending.entry(*producer).or_default().insert((group, topic, partition), (at, committed));
                }
            }
            LogRecord::Marker(producer, commits) => {
                for (key, (at, committed)) in pending.remove(producer).unwrap_or_default() {
                    if *commits && latest.get(&key).is_none_or(|latest| *latest < at) {
                        latest.insert(key.clone(), at);
                        offsets.insert(key, committed);
                    }
                }
            }
        }
    }
    (offsets, groups)
}

fn durable<K>(coordinator: &Coordinator<K>) -> Durable {
    let (mut offsets, mut groups) = (BTreeMap::new(), BTreeMap::new());
    for (id, _) in coordinator.groups() {
        for (topic, partition, committed) in coordinator.committed_offsets(id).iter() {
            offsets.insert((id.to_owned(), topic.to_owned(), partition), committed.clone());
        }
        groups.extend(coordinator.stored(id).map(|stored| (id.to_owned(), stored.clone())));
    }
    (offsets, groups)
}

/// Creates a coordinator from these records.
fn rebuild<K: Send + 'static>(settings: Settings, records: &[LogRecord], now: Now) -> Coordinator<K> {
    let mut coordinator = Coordinator::new(settings);
    replay(&mut coordinator, records);
    coordinator.loaded(now, |_, _| false);
    coordinator
}

impl Simulation {
    fn new() -> Self {
        Self::with(settings())
    }

    fn with(settings: Settings) -> Self {
        Self::of(Coordinator::new(settings))
    }

    fn join_as(&mut self, key: &'static str, join: Join) {
        self.coordinator.join(self.now(), join, key);
        self.collect();
    }

    fn join(&mut self, key: &'static str, member_id: &str) {
        self.join_as(key, joining(key, member_id));
    }

    fn joined(&mut self, key: &'static str) -> Joined {
        match self.replies.remove(key) {
            Some(Reply::Joined(joined)) => joined,
            other => panic!("{key}: {other:?}"),
        }
    }

    fn sync(&mut self, key: &'static str, member: &str, generation: i32, assignments: &[(&str, &'static str)]) {
        let sync = Sync { member_id: member.into(), generation, ..syncing(assignments) };
        self.coordinator.sync(self.now(), sync, key);
        self.collect();
    }

    fn synced(&mut self, key: &'static str) -> Result<Bytes, GroupError> {
        match self.replies.remove(key) {
            Some(Reply::Synced(synced)) => synced.map(|Synced { assignment, .. }| assignment),
            other => panic!("{key}: {other:?}"),
        }
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        let answer = self.coordinator.heartbeat(self.now(), GROUP, member, None, generation);
        self.collect();
        answer
    }

    fn leave(&mut self, leavers: &[(&str, Option<&str>)]) -> Vec<Result<(), GroupError>> {
        let leaver = |(member, instance): &(&str, Option<&str>)| Leaver {
            member_id: (*member).into(),
            instance_id: instance.map(Into::into),
        };
        let leavers: Vec<Leaver> = leavers.iter().map(leaver).collect();
        let answers = self.coordinator.leave(self.now(), GROUP, &leavers);
        self.collect();
        answers
    }

    fn commit(&mut self, member: &str, generation: i32, offset: i64) -> Result<(), GroupError> {
        self.commit_to(GROUP, member, generation, "t", offset)
    }

    fn commit_to(
        &mut self,
        group: &str,
        member: &str,
        generation: i32,
        topic: &str,
        offset: i64,
    ) -> Result<(), GroupError> {
        let offset = OffsetToCommit { topic: topic.into(), topic_id: TOPIC_ID, offset, ..OffsetToCommit::default() };
        let commit = Commit {
            group: group.into(),
            member_id: member.into(),
            generation,
            offsets: vec![offset],
            ..Commit::default()
        };
        let answer = self.coordinator.commit(self.now(), commit, "commit").map(drop).map_err(|(error, _)| error);
        self.collect();
        answer
    }

    fn committed(&self) -> Option<i64> {
        self.coordinator.committed_offsets(GROUP).get("t", 0).map(|committed| committed.offset)
    }

    fn state(&self) -> State {
        self.coordinator.group(GROUP).map(|group| group.state).unwrap_or_default()
    }

    /// A group with the members a, which is the leader, and b. Neither has synced. Also returns the generation.
    fn joined_pair() -> (Self, i32) {
        let mut sim = Self::new();
        sim.join("a", "");
        sim.join("b", "");
        sim.pass(3_000);
        sim.pass(3_000);
        let generation = sim.joined("a").generation;
        assert_eq!(sim.joined("b").generation, generation);
        (sim, generation)
    }

    /// Two members in a stable generation, with `a` as the leader.
    fn stable_pair() -> (Self, i32) {
        let (mut sim, generation) = Self::joined_pair();
        sim.sync("sb", &id("b"), generation, &[]);
        sim.sync("sa", &id("a"), generation, &[("a", "for a"), ("b", "for b")]);
        sim.commit_writes();
        assert_eq!(sim.synced("sa"), Ok(Bytes::from_static(b"for a")));
        assert_eq!(sim.synced("sb"), Ok(Bytes::from_static(b"for b")));
        assert_eq!(sim.state(), State::Stable);
        (sim, generation)
    }

    /// Rebuilds the coordinator from the committed records.
    fn rebuilt(&self) -> Self {
        let records = self.log.records[self.log.start..self.log.committed].to_vec();
        let coordinator = rebuild(self.coordinator.settings.clone(), &records, self.now());
        let committed = records.len();
        let log = Log { records, committed, ..Log::default() };
        let mut sim = Self { now_ms: self.now_ms, log, ..Self::of(coordinator) };
        sim.collect();
        sim
    }
}

/// The id that is assigned to a client with this name. The random part is derived from the name.
fn id(client: &str) -> String {
    format!("{client}-{}", uuid(client))
}

fn fresh(client: &str) -> u128 {
    client.bytes().fold(0, |sum, byte| sum << 8 | u128::from(byte))
}

fn uuid(client: &str) -> String {
    let digits = format!("{:032x}", fresh(client));
    format!("{}-{}-4{}-8{}-{}", &digits[..8], &digits[8..12], &digits[13..16], &digits[17..20], &digits[20..])
}

fn joining(client: &str, member_id: &str) -> Join {
    Join {
        group: GROUP.into(),
        member_id: member_id.into(),
        fresh: fresh(client),
        client_id: client.into(),
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", "t")],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        ..Join::default()
    }
}

/// A protocol with the metadata of a consumer of one topic.
fn protocol(name: &str, topic: &str) -> Protocol {
    let mut metadata = vec![0, 1, 0, 0, 0, 1, 0, topic.len() as u8];
    metadata.extend_from_slice(topic.as_bytes());
    Protocol { name: name.into(), metadata: metadata.into() }
}

/// A SyncGroup request with the assignments of these clients.
fn syncing(assignments: &[(&str, &'static str)]) -> Sync {
    let assignments = assignments.iter().map(|(client, what)| (id(client), Bytes::from_static(what.as_bytes())));
    Sync { group: GROUP.into(), assignments: assignments.collect(), ..Sync::default() }
}

#[test]
fn the_coordinator_partition_uses_javas_string_hash() {
    use super::coordinator_partition;
    // `"hello".hashCode()` is 99162322 in Java, and `"polygenelubricants".hashCode()` is `i32::MIN`.
    assert_eq!(coordinator_partition("hello", 50), 99_162_322 % 50);
    assert_eq!(coordinator_partition("polygenelubricants", 50), 0);
    assert_eq!(coordinator_partition("", 50), 0);
    // The hash uses UTF-16 code units: "é" is one (233), and "🦀" is a surrogate pair (0xd83e, 0xdd80).
    assert_eq!(coordinator_partition("é", 50), 233 % 50);
    assert_eq!(coordinator_partition("🦀", 1_000_000_007), 0xd83e * 31 + 0xdd80);
}
