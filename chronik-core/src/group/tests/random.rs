//! Random commands, time, crashes, and a log that is slow, refuses writes and is trimmed.
//!
//! Checks that the coordinator's state always matches its log, that trimming does not change the log's state, and that
//! every request is answered exactly once. A failed run prints its seed; `run(seed)` repeats it.

use super::transactions::marker;
use super::*;
use crate::coordinator::WriteTransaction;
use crate::rng::{Rng, Seed};

const STEPS: usize = 400;
const SEEDS: u64 = 150;

/// A client's knowledge of a group.
#[derive(Clone, Default)]
struct ClientState {
    member_id: String,
    generation: i32,
}

struct RandomTest {
    rng: Rng,
    sim: simulation::Simulation<Coordinator<u64>>,
    /// Pending requests, with the indexes of group and client.
    waiting: BTreeMap<u64, (usize, usize)>,
    next_key: u64,
    client_states: BTreeMap<(usize, usize), ClientState>,
    may_refuse: bool,
    ever_refused: bool,
}

const GROUPS: [&str; 3] = ["g0", "g1", "g2"];
const CLIENTS: usize = 5;
const TOPICS: [&str; 3] = ["t", "u", "v"];

fn random_settings() -> Settings {
    Settings {
        group_members_max: 4,
        snapshot: snapshot::Settings { log_bytes_min: 3_000, part_bytes: 250 },
        ..settings()
    }
}

impl RandomTest {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng(seed),
            sim: simulation::Simulation::of(Coordinator::new(random_settings())),
            waiting: BTreeMap::new(),
            next_key: 0,
            client_states: BTreeMap::new(),
            // In every second run, the log never refuses writes.
            may_refuse: seed % 2 == 1,
            ever_refused: false,
        }
    }

    fn key(&mut self, group: usize, client: usize) -> u64 {
        self.next_key += 1;
        self.waiting.insert(self.next_key, (group, client));
        self.next_key
    }

    fn collect(&mut self) {
        self.sim.collect();
        self.take_replies();
    }

    fn take_replies(&mut self) {
        for (key, reply) in std::mem::take(&mut self.sim.replies) {
            let (group, client) = self.waiting.remove(&key).expect("each request is answered once");
            if let Reply::Joined(joined) = reply
                && !joined.member_id.is_empty()
            {
                let client_state = ClientState { member_id: joined.member_id, generation: joined.generation };
                self.client_states.insert((group, client), client_state);
            }
        }
    }

    fn step(&mut self) {
        let (group, client) = (self.rng.below(3) as usize, self.rng.below(CLIENTS as u64) as usize);
        let id = GROUPS[group];
        let client_state = self.client_states.get(&(group, client)).cloned().unwrap_or_default();
        let instance = (client < 2).then(|| format!("i{}", client % 2));
        match self.rng.below(27) {
            0..=5 => {
                let names: &[&str] = if self.rng.once_in(3) { &["sticky", "range"] } else { &["range"] };
                let topic = TOPICS[self.rng.below(3) as usize];
                let join = Join {
                    group: id.into(),
                    member_id: if self.rng.once_in(4) { String::new() } else { client_state.member_id },
                    fresh: u128::from(self.rng.below(u64::MAX)),
                    instance_id: instance,
                    client_id: format!("c{client}"),
                    protocols: names.iter().map(|name| protocol(name, topic)).collect(),
                    rebalance_timeout_ms: 5_000 + self.rng.below(60_000) as i32,
                    requires_known_member_id: self.rng.once_in(2),
                    supports_skip_assignment: self.rng.once_in(2),
                    ..joining("", "")
                };
                let key = self.key(group, client);
                self.sim.coordinator.join(self.sim.now(), join, key);
            }
            6..=9 => {
                let members = self.sim.coordinator.group(id).into_iter().flat_map(|group| group.members.iter());
                let assignments = members.map(|(member, _)| (member.to_owned(), Bytes::from_static(b"x"))).collect();
                let sync = Sync {
                    group: id.into(),
                    member_id: client_state.member_id,
                    instance_id: instance,
                    generation: client_state.generation,
                    assignments,
                    ..Sync::default()
                };
                let key = self.key(group, client);
                self.sim.coordinator.sync(self.sim.now(), sync, key);
            }
            10..=11 => {
                let generation = client_state.generation;
                let instance = instance.as_deref();
                let _ =
                    self.sim.coordinator.heartbeat(self.sim.now(), id, &client_state.member_id, instance, generation);
            }
            12 => {
                let leavers = [Leaver { member_id: client_state.member_id, instance_id: instance }];
                let _ = self.sim.coordinator.leave(self.sim.now(), id, &leavers);
            }
            13..=16 => {
                let simple = self.rng.once_in(3);
                let offset = |rng: &mut Rng| OffsetToCommit {
                    topic: TOPICS[rng.below(3) as usize].into(),
                    topic_id: TopicId([rng.below(2) as u8; 16]),
                    partition: rng.below(2) as i32,
                    offset: rng.below(1_000) as i64,
                    ..OffsetToCommit::default()
                };
                let commit = Commit {
                    group: id.into(),
                    member_id: if simple { String::new() } else { client_state.member_id },
                    instance_id: instance.filter(|_| !simple),
                    generation: if simple { -1 } else { client_state.generation },
                    knows_member_epochs: true,
                    retention_ms: self.rng.once_in(10).then_some(50_000),
                    transaction: None,
                    offsets: (0..=self.rng.below(3)).map(|_| offset(&mut self.rng)).collect(),
                };
                let key = self.key(group, client);
                if let Err((_, key)) = self.sim.coordinator.commit(self.sim.now(), commit, key) {
                    self.waiting.remove(&key);
                }
            }
            24..=25 => {
                let producer = ProducerId(self.rng.below(3) as i64);
                let offset = OffsetToCommit {
                    topic: TOPICS[self.rng.below(3) as usize].into(),
                    partition: self.rng.below(2) as i32,
                    offset: self.rng.below(1_000) as i64,
                    ..OffsetToCommit::default()
                };
                let commit = Commit {
                    group: id.into(),
                    generation: -1,
                    transaction: Some(WriteTransaction { producer, epoch: 0, verified: None }),
                    offsets: vec![offset],
                    ..Commit::default()
                };
                let key = self.key(group, client);
                if let Err((_, key)) = self.sim.coordinator.commit(self.sim.now(), commit, key) {
                    self.waiting.remove(&key);
                }
            }
            26 => {
                let producer = ProducerId(self.rng.below(3) as i64);
                let commits = self.rng.once_in(2);
                let key = self.key(group, client);
                self.sim.coordinator.end_transaction(marker(producer, commits), key);
            }
            17 => {
                let partition = (TOPICS[self.rng.below(3) as usize].to_owned(), self.rng.below(2) as i32);
                let key = self.key(group, client);
                if let Err((_, key)) = self.sim.coordinator.delete_offsets(id, &[partition], key) {
                    self.waiting.remove(&key);
                }
            }
            18 => {
                let key = self.key(group, client);
                if self.rng.once_in(2) {
                    self.sim.coordinator.delete_group(id, key);
                } else if let Some(key) = self.sim.coordinator.await_pending_writes(id, key) {
                    self.waiting.remove(&key);
                }
            }
            19 => match self.rng.below(3) {
                0 => drop(self.sim.coordinator.expire_offsets(Timestamp(self.sim.now_ms as i64 + 990_000))),
                1 => self.sim.coordinator.topic_deleted(TOPICS[self.rng.below(3) as usize], TopicId([1; 16])),
                _ => {
                    let refuses = self.may_refuse && self.rng.once_in(3);
                    self.ever_refused |= refuses;
                    self.sim.refuses = refuses.then(|| Rng(self.rng.below(u64::MAX)));
                }
            },
            20..=22 => {
                self.sim.now_ms += self.rng.below(8_000);
                self.sim.coordinator.tick(self.sim.now());
            }
            _ if self.rng.once_in(6) => return self.crash(),
            _ => {}
        }
        self.collect();
        for _ in 0..self.rng.below(3) {
            self.commit_one();
        }
        if !self.sim.trims.is_empty() && self.rng.once_in(3) {
            self.finish_trim();
        }
    }

    fn commit_one(&mut self) -> bool {
        let committed = self.sim.commit_one();
        self.take_replies();
        committed
    }

    fn finish_trim(&mut self) {
        self.sim.finish_trim(!self.rng.once_in(5));
        self.take_replies();
    }

    fn crash(&mut self) {
        self.sim.crash(&mut self.rng, Coordinator::new(random_settings()));
        self.waiting.clear();
        self.sim.coordinator.loaded(self.sim.now(), |_, _| false);
        self.collect();
    }

    fn check(&mut self) {
        for (id, group) in self.sim.coordinator.groups() {
            let joining = group.members.iter().filter(|(_, member)| member.is_joining()).count();
            assert_eq!(group.members.joining(), joining, "{id}");
            assert_eq!(group.state == State::Empty, group.members.is_empty() && group.phase_ends.is_none(), "{id}");
            // In stable and empty groups, the current generation matches the stored one, which a restart would restore.
            // An exception is a group whose last change could not be stored.
            if !self.ever_refused
                && matches!(group.state, State::Empty | State::Stable)
                && !self.sim.coordinator.journal.is_busy(id)
            {
                let stored = group.stored.clone().unwrap_or_default();
                let current = (group.generation, group.protocol_type.clone().unwrap_or_default());
                assert_eq!(current, (stored.generation, stored.protocol_type), "{id}");
            }
        }
        // Checking the log is slow. A wrong state would persist, so it is found by a later check.
        if !self.rng.once_in(8) {
            return;
        }
        let committed = fold(&self.sim.log.records[..self.sim.log.committed]);
        assert_eq!(durable(&self.sim.coordinator), committed);
        if self.sim.log.appended.is_empty() {
            assert_eq!(self.sim.coordinator.live_records(), committed.0.len() + committed.1.len());
        }
        let later = self.sim.log.records.len() - self.sim.log.committed;
        let end = self.sim.log.committed + self.rng.below(later as u64 + 1) as usize;
        assert_eq!(fold(&self.sim.log.records[self.sim.log.start..end]), fold(&self.sim.log.records[..end]));
        if let Some(upto) = self.sim.trims.front() {
            assert_eq!(fold(&self.sim.log.records[upto.0 as usize..end]), fold(&self.sim.log.records[..end]));
        }
    }

    /// Lets all members time out. All requests must be answered, and no group may be left.
    fn finish(&mut self) {
        self.sim.refuses = None;
        for producer in 0..3 {
            let key = self.key(0, 0);
            self.sim.coordinator.end_transaction(marker(ProducerId(producer), true), key);
            self.collect();
        }
        for _ in 0..200 {
            while self.commit_one() {}
            self.finish_trim();
            self.sim.now_ms += 10_000;
            self.sim.coordinator.tick(self.sim.now());
            self.collect();
            self.check();
        }
        assert_eq!(self.waiting, BTreeMap::new(), "unanswered requests");
        assert!(self.sim.coordinator.groups().all(|(_, group)| group.state == State::Empty));
        self.sim.coordinator.expire_offsets(Timestamp(self.sim.now_ms as i64 + 2_000_000));
        self.collect();
        while self.commit_one() {}
        assert_eq!(self.sim.coordinator.groups().count(), 0);
        assert_eq!((self.sim.coordinator.live_records(), self.sim.coordinator.journal.bytes().1), (0, 0));
        assert_eq!(self.sim.coordinator.deadline(), None);
    }
}

/// Runs one seed and returns the number of trims.
fn run(seed: u64) -> usize {
    let _seed = Seed(seed);
    let mut test = RandomTest::new(seed);
    let mut trims = 0;
    for _ in 0..STEPS {
        let before = test.sim.log.start;
        test.step();
        test.check();
        trims += usize::from(test.sim.log.start > before);
    }
    test.finish();
    trims
}

#[test]
fn the_state_matches_the_log_and_all_requests_are_answered() {
    let trims: usize = (0..SEEDS).map(run).sum();
    assert!(trims > 20, "too few trims: {trims}");
}
