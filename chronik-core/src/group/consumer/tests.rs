//! Groups of the new protocol, with members that behave like the Java client.

mod limits;
mod migration;
mod random;
mod retention;
mod rules;

use super::heartbeat::{Answer, Heartbeat};
use crate::coordinator::simulation;
use crate::coordinator::snapshot;
use crate::group::coordinator::{Coordinator, GroupError, Reply, Settings};
use crate::group::group_members::members::LEAVE;
use crate::group::group_members::records::Partitions;
use crate::ids::{LeaderEpoch, TopicId};
use crate::metadata::records::{FeatureLevelRecord, METADATA_VERSION, PartitionRecord, Record, TopicRecord};
use crate::metadata::{ClusterDefaults, Delta, Image};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const GROUP: &str = "g";

pub(in crate::group) fn settings() -> Settings {
    Settings {
        session_timeout_ms_min: 6_000,
        session_timeout_ms_max: 1_800_000,
        initial_rebalance_delay: Duration::ZERO,
        group_members_max: 100,
        groups_max: 10,
        offset_metadata_bytes_max: 8,
        offsets_retention_ms: 1_000_000,
        consumer: super::Settings::default(),
        share_members_max: 4,
        streams_members_max: 100,
        snapshot: snapshot::Settings { log_bytes_min: 20_000, part_bytes: 1_000 },
    }
}

pub(in crate::group) fn topic(name: &str) -> TopicId {
    TopicId([name.as_bytes()[0]; 16])
}

/// Adds topics, or partitions to them. The first letter of a name must be unique.
pub(in crate::group) fn grow(image: &Arc<Image>, topics: &[(&str, i32)]) -> Arc<Image> {
    let mut next = (**image).clone();
    let mut records = Vec::new();
    if image.metadata_version() == 0 {
        let level = FeatureLevelRecord { name: METADATA_VERSION.into(), level: 30, features_epoch: None };
        records.push(Record::FeatureLevel(level));
    }
    for (name, partitions) in topics {
        let topic_id = topic(name).0.to_vec();
        let known = image.topic(name).map_or(0, |topic| topic.partitions.len() as i32);
        if image.topic(name).is_none() {
            records.push(Record::Topic(TopicRecord { topic_id: topic_id.clone(), name: (*name).into() }));
        }
        for partition in known..*partitions {
            let replicas = vec![1];
            let (topic_id, isr) = (topic_id.clone(), replicas.clone());
            let record =
                PartitionRecord { topic_id, partition, replicas, isr, leader: 1, ..PartitionRecord::default() };
            records.push(Record::Partition(record));
        }
    }
    let at = image.position().next;
    next.apply_entry(at, LeaderEpoch(1), &records, &mut Delta::default()).expect("it can be applied");
    Arc::new(next)
}

type Simulation = simulation::Simulation<Coordinator<u64>>;

struct World {
    sim: Simulation,
    image: Arc<Image>,
    next_key: u64,
}

impl World {
    fn new(topics: &[(&str, i32)]) -> Self {
        let image = grow(&Arc::new(Image::empty(ClusterDefaults::default())), topics);
        Self { sim: Simulation::of(Coordinator::new(settings())), image, next_key: 0 }
    }

    fn beat(&mut self, beat: Heartbeat) -> Result<Answer, GroupError> {
        self.next_key += 1;
        let key = self.next_key;
        let searches = self.sim.coordinator.consumer_heartbeat(self.sim.now(), &self.image, beat, key);
        self.sim.commit_writes();
        if !searches.is_empty() {
            let matches = |regex: &String, name: &str| name.starts_with(regex.trim_end_matches(".*"));
            let found: BTreeMap<String, BTreeSet<String>> = searches
                .into_iter()
                .map(|regex| {
                    let names = self.image.topics().map(|topic| topic.name.to_string());
                    (regex.clone(), names.filter(|name| matches(&regex, name)).collect())
                })
                .collect();
            self.sim.coordinator.topics_found(self.sim.now(), &self.image, GROUP, found);
            self.sim.commit_writes();
        }
        match self.sim.replies.remove(&key) {
            Some(Reply::Heartbeat(answer)) => answer.map(|answer| *answer),
            other => panic!("{other:?}"),
        }
    }

    fn state(&self) -> &'static str {
        self.sim.coordinator.group(GROUP).map_or("Dead", |group| group.state_name())
    }

    /// Stops the coordinator and reads its log.
    fn restart(&mut self) {
        let mut successor = Coordinator::new(settings());
        simulation::replay(&mut successor, &self.sim.log.records[self.sim.log.start..self.sim.log.committed]);
        successor.loaded(self.sim.now(), |_, _| false);
        self.sim.coordinator = successor;
        self.sim.commit_writes();
    }

    /// Lets all clients send heartbeats until nothing changes.
    fn settle(&mut self, clients: &mut [Client]) {
        for _ in 0..20 {
            self.sim.pass(1_000);
            clients.iter_mut().for_each(|client| client.turn(self));
        }
    }
}

/// A consumer.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    topics: BTreeSet<String>,
    regex: Option<String>,
    epoch: i32,
    owned: Partitions,
    /// Its last assignment, which it has not adopted yet.
    assigned: Option<Partitions>,
    /// The next heartbeat reports the partitions.
    must_report: bool,
    /// The last response was an error or got lost, so the next heartbeat has all fields.
    must_repeat: bool,
    has_left: bool,
}

impl Client {
    fn new(id: &str, topics: &[&str]) -> Self {
        let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        Self { id: id.into(), topics, ..Self::default() }
    }

    /// What the client sends now: everything when it joins, otherwise only what has changed.
    fn request(&self) -> Heartbeat {
        let joins = self.epoch == 0 || self.must_repeat;
        Heartbeat {
            group: GROUP.into(),
            member_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            client_id: "c".into(),
            rebalance_timeout_ms: joins.then_some(60_000),
            topics: joins.then(|| self.topics.clone()),
            regex: self.regex.clone().filter(|_| joins),
            owned: (joins || self.must_report).then(|| self.owned.clone()),
            ..Heartbeat::default()
        }
    }

    fn receive(&mut self, answer: Result<Answer, GroupError>) {
        match answer {
            Ok(answer) => {
                self.epoch = answer.epoch;
                (self.must_report, self.must_repeat) = (false, false);
                self.assigned = answer.assignment.or(self.assigned.take());
            }
            Err(GroupError::FencedMemberEpoch | GroupError::UnknownMember | GroupError::NotFound) => self.forget(),
            Err(GroupError::NotAvailable) => self.must_repeat = true,
            Err(other) => panic!("{}: {other}", self.id),
        }
    }

    /// Gives all partitions up, and joins again.
    fn forget(&mut self) {
        (self.epoch, self.assigned, self.must_report, self.must_repeat) = (0, None, false, false);
        self.owned.clear();
    }

    /// Revokes partitions, then takes new ones.
    fn adopt(&mut self) {
        if let Some(assigned) = self.assigned.take() {
            self.must_report = self.owned != assigned;
            self.owned = assigned;
        }
    }

    fn turn(&mut self, world: &mut World) {
        if !self.has_left {
            let answer = world.beat(self.request());
            self.receive(answer);
            self.adopt();
        }
    }

    fn leave(&mut self, world: &mut World) {
        let beat = Heartbeat { epoch: LEAVE, ..self.request() };
        assert!(world.beat(beat).is_ok());
        self.has_left = true;
        self.owned.clear();
    }

    fn len(&self) -> usize {
        self.owned.values().map(BTreeSet::len).sum()
    }
}

/// All partitions of the clients. Fails if two have the same.
fn owned(clients: &[Client]) -> BTreeSet<(TopicId, i32)> {
    let mut all = BTreeSet::new();
    for client in clients {
        for (topic, partition) in client.owned.iter().flat_map(|(id, all)| all.iter().map(|at| (*id, *at))) {
            assert!(all.insert((topic, partition)), "{} is not the only one with {partition}", client.id);
        }
    }
    all
}
