//! A randomised simulation of five brokers with logs: crashes, missing heartbeats, failed and damaged disks, late and
//! repeated requests, reassignments, and configuration changes.
//!
//! The logs are simplified, but leaders determine the high watermark like real ones, from the in-sync set in their own,
//! possibly outdated image and the set that they have requested. After each step, the simulation checks the main
//! invariant: **every leader has all committed records**, unless the election was marked as unclean; and no replica
//! truncates committed records without such an election.

use super::*;
use crate::metadata::demotion_reasons::{DemotionReason, DemotionReasons, link};
use crate::metadata::topic_config::Durability;
use crate::rng::{Rng, Seed};
use std::sync::Arc;

/// Each record has a unique number and its leader epoch.
type Log = Vec<(LeaderEpoch, u64)>;

/// A broker's process and its disk.
#[derive(Default)]
struct Node {
    /// The broker epoch of the running process, if there is one.
    epoch: Option<Offset>,
    /// The image that the process has applied.
    image: Option<Image>,
    logs: BTreeMap<LogId, Log>,
    /// The number of records in each log that survive any failure.
    synced: BTreeMap<LogId, usize>,
    leads: BTreeMap<LogId, LeaderState>,
}

/// A leader's state of one partition in one epoch.
struct LeaderState {
    epoch: LeaderEpoch,
    epoch_start: usize,
    high_watermark: usize,
    /// The progress that each replica has reported in this leader epoch, with its broker epoch.
    ends: BTreeMap<NodeId, End>,
    request: Option<PendingRequest>,
}

struct PendingRequest {
    seq: i64,
    set: BTreeSet<NodeId>,
    /// Whether the request reports that all records are synced. Then only synced records may count from now on.
    synced: bool,
}

#[derive(Clone, Copy)]
struct End {
    broker_epoch: Offset,
    written: usize,
    synced: usize,
}

impl End {
    fn counts(&self, unsynced: bool) -> usize {
        if unsynced { self.written } else { self.synced }
    }
}

struct Simulation {
    cluster: Cluster,
    rng: Rng,
    nodes: BTreeMap<i32, Node>,
    /// The committed records, with the last unclean epoch at that time.
    committed: BTreeMap<LogId, (Option<LeaderEpoch>, Log)>,
    /// Requests that have not arrived yet, possibly for a long time.
    posted: Vec<(NodeId, AlterPartitions)>,
    records: u64,
    incarnations: u8,
}

const BROKERS: [i32; 5] = [1, 2, 3, 4, 5];

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut simulation = Simulation {
            cluster: Cluster::of(&[]),
            rng: Rng(seed),
            nodes: BROKERS.iter().map(|id| (*id, Node::default())).collect(),
            committed: BTreeMap::new(),
            posted: Vec::new(),
            records: 0,
            incarnations: 100,
        };
        for id in BROKERS {
            simulation.start(id);
            simulation.catch_up(id);
        }
        simulation.cluster.unfence(&BROKERS);
        let min_2 = ("min.insync.replicas", "2");
        simulation.cluster.topic("t0", &[&[1, 2, 3]], &[min_2]);
        simulation.cluster.topic("t1", &[&[2, 3]], &[]);
        simulation.cluster.topic("t2", &[&[3, 4, 5]], &[min_2, ("chronik.durability", "replicated")]);
        simulation.cluster.topic("t3", &[&[5, 1, 2]], &[min_2, ("unclean.leader.election.enable", "true")]);
        simulation
    }

    fn logs(&self) -> Vec<LogId> {
        self.cluster.image.topics().map(|topic| LogId { topic: topic.id, partition: 0 }).collect()
    }

    fn any_log(&mut self) -> LogId {
        let logs = self.logs();
        logs[self.rng.below(logs.len() as u64) as usize]
    }

    fn any_broker(&mut self) -> i32 {
        BROKERS[self.rng.below(5) as usize]
    }

    /// One to three different brokers.
    fn any_brokers(&mut self) -> Vec<i32> {
        let count = 1 + self.rng.below(3) as usize;
        let mut some: Vec<i32> = Vec::new();
        while some.len() < count {
            let id = self.any_broker();
            if !some.contains(&id) {
                some.push(id);
            }
        }
        some
    }

    fn topic_name(&self, log: LogId) -> String {
        self.cluster.image.topic_by_id(log.topic).expect("there").name.to_string()
    }

    /// Starts a new process after a clean shutdown or a crash, possibly with a damaged or new disk.
    fn start(&mut self, id: i32) {
        let running = self.nodes[&id].epoch.is_some();
        let clean = !running || self.rng.once_in(3);
        let new_disk = self.rng.once_in(25);
        let damaged_disk = self.rng.once_in(12);
        let node = self.nodes.get_mut(&id).expect("one of five");
        let (mut damaged, mut missing) = (Vec::new(), Vec::new());
        for (log, records) in &mut node.logs {
            let synced = node.synced.get(log).copied().unwrap_or(0);
            if running && !clean && records.len() > synced {
                records.truncate(synced + self.rng.below((records.len() - synced) as u64 + 1) as usize);
            }
            if damaged_disk && self.rng.once_in(2) {
                records.truncate(self.rng.below(records.len() as u64 + 1) as usize);
                // If no other replica has the log, a removed log cannot be distinguished from one that was never
                // created.
                let state = self.cluster.state(*log);
                let others = [&state.isr[..], &state.elr].concat().iter().any(|other| *other != NodeId(id));
                if records.is_empty() && others && self.rng.once_in(2) {
                    missing.push(*log);
                } else {
                    damaged.push(*log);
                }
            }
            if new_disk {
                records.clear();
            }
            let end = records.len();
            node.synced.insert(*log, end);
        }
        node.leads.clear();
        node.image = None;
        node.epoch = None;
        let mut directory = self.cluster.image.broker(NodeId(id)).map_or(id as u8, |broker| broker.directory_id[0]);
        if new_disk {
            self.incarnations = self.incarnations.wrapping_add(1).max(100);
            directory = self.incarnations;
            // An operator must know that the old machine is gone before another one replaces it.
            if self.cluster.image.broker(NodeId(id)).is_some() {
                self.cluster.fence(&[id]);
            }
        }
        self.cluster
            .start(id, Start { clean, lost: Lost { damaged, missing, ..Lost::NOTHING }, directory, rack: None })
            .expect("admitted");
        let node = self.nodes.get_mut(&id).expect("one of five");
        node.epoch = Some(self.cluster.at(id).1);
    }

    /// The broker applies all metadata.
    fn catch_up(&mut self, id: i32) {
        let image = self.cluster.image.clone();
        let node = self.nodes.get_mut(&id).expect("one of five");
        let Some(epoch) = node.epoch else { return };
        if image.broker(NodeId(id)).is_none_or(|broker| broker.epoch != epoch) {
            // Another process has registered, so this one stops.
            node.leads.clear();
            node.image = None;
            node.epoch = None;
            return;
        }
        for topic in image.topics() {
            let log = LogId { topic: topic.id, partition: 0 };
            let state = &topic.partitions[0];
            if state.leader == Some(NodeId(id)) {
                let end = node.logs.entry(log).or_default().len();
                let fresh = LeaderState {
                    epoch: state.leader_epoch,
                    epoch_start: end,
                    high_watermark: 0,
                    ends: BTreeMap::new(),
                    request: None,
                };
                let leads = node.leads.entry(log).or_insert(fresh);
                if leads.epoch != state.leader_epoch {
                    *leads = LeaderState {
                        epoch: state.leader_epoch,
                        epoch_start: end,
                        high_watermark: 0,
                        ends: BTreeMap::new(),
                        request: None,
                    };
                }
                // A new partition epoch or the request number shows that the request was decided.
                let before = node.image.as_ref().and_then(|image| image.partition(topic.id, 0));
                let last_seq = image.broker(NodeId(id)).map_or(0, |broker| broker.last_seq);
                let changed = before.is_none_or(|before| before.partition_epoch != state.partition_epoch);
                if changed || leads.request.as_ref().is_some_and(|request| request.seq <= last_seq) {
                    leads.request = None;
                }
            } else {
                node.leads.remove(&log);
            }
            if !state.replicas.contains(&NodeId(id)) {
                node.logs.remove(&log);
                node.synced.remove(&log);
            }
        }
        node.image = Some(image);
    }

    /// A leader appends a record. It may already have been replaced without knowing it.
    fn produce(&mut self, id: i32, log: LogId) {
        let node = self.nodes.get_mut(&id).expect("one of five");
        let Some(leads) = node.leads.get(&log) else { return };
        self.records += 1;
        node.logs.entry(log).or_default().push((leads.epoch, self.records));
    }

    /// A follower replicates from its leader if both have the same epoch.
    fn replicate(&mut self, leader: i32, follower: i32, log: LogId) {
        let Some(theirs) = self.nodes[&leader].logs.get(&log).cloned() else { return };
        let Some(epoch) = self.nodes[&leader].leads.get(&log).map(|leads| leads.epoch) else { return };
        let upto = self.rng.below(theirs.len() as u64 + 1) as usize;
        let sync = self.rng.once_in(2);
        let replica = self.nodes.get_mut(&follower).expect("one of five");
        let (Some(broker_epoch), Some(image)) = (replica.epoch, &replica.image) else { return };
        let Some(state) = image.partition(log.topic, 0) else { return };
        if state.leader != Some(NodeId(leader))
            || state.leader_epoch != epoch
            || !state.replicas.contains(&NodeId(follower))
        {
            return;
        }
        let unclean = state.unclean_epoch;
        let ours = replica.logs.entry(log).or_default();
        let common = ours.iter().zip(&theirs).take_while(|(a, b)| a == b).count();
        if common < ours.len() {
            // A replica may only truncate committed records if its metadata contains the unclean epoch.
            let (unclean_epoch, committed) = self.committed.get(&log).cloned().unwrap_or_default();
            let cut: Vec<_> = ours[common..].iter().filter(|record| committed.contains(record)).collect();
            assert!(
                cut.is_empty() || unclean > unclean_epoch,
                "{log}: {follower} truncates committed records: {cut:?}"
            );
            ours.truncate(common);
        }
        let upto = upto.max(ours.len());
        ours.extend_from_slice(&theirs[ours.len()..upto]);
        let written = ours.len();
        let synced = replica.synced.entry(log).or_default();
        *synced = (*synced).min(written);
        if sync {
            *synced = written;
        }
        let end = End { broker_epoch, written, synced: *synced };
        let leads = self.nodes.get_mut(&leader).expect("one of five").leads.get_mut(&log).expect("it leads");
        leads.ends.insert(NodeId(follower), end);
        self.advance_high_watermark(leader, log);
    }

    /// Updates the leader's high watermark, which waits for the maximal in-sync set.
    fn advance_high_watermark(&mut self, id: i32, log: LogId) {
        let node = self.nodes.get_mut(&id).expect("one of five");
        let (Some(image), Some(records)) = (&node.image, node.logs.get(&log)) else { return };
        let Some(topic) = image.topic_by_id(log.topic) else { return };
        let state = &topic.partitions[0];
        let Some(leads) = node.leads.get_mut(&log) else { return };
        if state.isr.len() < state.in_sync_min(&topic.config) {
            return;
        }
        let request = leads.request.iter().flat_map(|request| &request.set);
        let unsynced =
            state.is_unsynced(&topic.config) && !leads.request.as_ref().is_some_and(|request| request.synced);
        let own = if unsynced { records.len() } else { *node.synced.get(&log).unwrap_or(&0) };
        let ends = &leads.ends;
        let end = |member: &NodeId| {
            let end = ends.get(member)?;
            // A report only counts while the follower's process is the one that the leader's image contains.
            image.broker(*member).filter(|broker| broker.epoch == end.broker_epoch).map(|_| end.counts(unsynced))
        };
        let others = state.isr.iter().chain(request).filter(|member| **member != NodeId(id));
        let least = others.map(|member| end(member).unwrap_or(0)).min().unwrap_or(own).min(own);
        if least <= leads.high_watermark {
            return;
        }
        leads.high_watermark = least;
        let unclean_epoch = state.unclean_epoch;
        let (known_unclean_epoch, committed) = self.committed.entry(log).or_default();
        if unclean_epoch < *known_unclean_epoch {
            // The records were committed by a leader that was replaced in an unclean election.
            return;
        }
        let now = records[..least].to_vec();
        if unclean_epoch == *known_unclean_epoch {
            let both = committed.len().min(now.len());
            assert_eq!(committed[..both], now[..both], "{log}: an offset has two committed records");
        }
        if now.len() > committed.len() || unclean_epoch > *known_unclean_epoch {
            *committed = now;
        }
        *known_unclean_epoch = unclean_epoch;
    }

    fn sync(&mut self, id: i32, log: LogId) {
        let node = self.nodes.get_mut(&id).expect("one of five");
        if node.epoch.is_some()
            && let Some(records) = node.logs.get(&log)
        {
            node.synced.insert(log, records.len());
        }
        self.advance_high_watermark(id, log);
    }

    /// The leader requests the in-sync set that it has determined, or a smaller one.
    fn request_in_sync(&mut self, id: i32, log: LogId) {
        let some = self.any_brokers();
        let node = self.nodes.get_mut(&id).expect("one of five");
        let (Some(broker_epoch), Some(image)) = (node.epoch, &node.image) else { return };
        let Some(leads) = node.leads.get_mut(&log).filter(|leads| leads.request.is_none()) else { return };
        let Some(topic) = image.topic_by_id(log.topic) else { return };
        let state = &topic.partitions[0];
        let floor = leads.high_watermark.max(leads.epoch_start);
        let own_synced = node.synced.get(&log).copied().unwrap_or(0);
        let mut all_synced = topic.config.durability == Durability::Fsync && own_synced >= floor;
        let mut isr = vec![(NodeId(id), broker_epoch)];
        for member in state.replicas.iter().filter(|member| member.0 != id) {
            let Some(end) = leads.ends.get(member) else { continue };
            let known = image.broker(*member).is_some_and(|broker| broker.epoch == end.broker_epoch);
            let may_join = state.isr.contains(member) || end.counts(state.is_unsynced(&topic.config)) >= floor;
            if known && may_join && some.contains(&member.0) {
                isr.push((*member, end.broker_epoch));
                all_synced &= end.synced >= floor;
            }
        }
        let synced = state.unsynced && all_synced;
        let same = isr.len() == state.isr.len() && isr.iter().all(|(member, _)| state.isr.contains(member));
        if same && !synced {
            return;
        }
        let seq = image.broker(NodeId(id)).map_or(0, |broker| broker.last_seq) + 1;
        let (leader_epoch, partition_epoch) = (state.leader_epoch, state.partition_epoch);
        leads.request = Some(PendingRequest { seq, set: isr.iter().map(|(member, _)| *member).collect(), synced });
        let wanted = WantedInSync { log, leader_epoch, partition_epoch, isr, synced };
        self.posted.push((NodeId(id), AlterPartitions { broker_epoch, seq, partitions: vec![wanted] }));
    }

    fn any_demotion_reasons(&mut self) -> DemotionReasons {
        let (full, cut) = (self.any_brokers(), self.any_broker());
        let full = full.into_iter().filter(|_| self.rng.once_in(2));
        let brokers = full.map(|id| (NodeId(id), BTreeMap::from([(DemotionReason::NoSpace, String::new())]))).collect();
        let cut_links = if self.rng.once_in(2) {
            let others = self.any_brokers().into_iter().filter(|other| *other != cut);
            others.map(|other| link(NodeId(cut), NodeId(other))).collect()
        } else {
            BTreeSet::new()
        };
        DemotionReasons { brokers, cut_links }
    }

    /// Delivers one of the pending requests. It may be delivered again later.
    fn deliver(&mut self) {
        if self.posted.is_empty() {
            return;
        }
        let at = self.rng.below(self.posted.len() as u64) as usize;
        let (node, request) = if self.rng.once_in(3) { self.posted[at].clone() } else { self.posted.swap_remove(at) };
        if let Ok(decision) = alter_partitions(&self.cluster.image, node, &request) {
            self.cluster.carry_out(decision);
        }
    }

    fn step(&mut self) {
        let (id, log) = (self.any_broker(), self.any_log());
        let leader = self.cluster.state(log).leader.map(|leader| leader.0);
        match self.rng.below(100) {
            0..=15 => (0..3).for_each(|_| self.produce(leader.unwrap_or(id), log)),
            16..=20 => self.produce(id, log),
            21..=40 => self.replicate(leader.unwrap_or(id), id, log),
            41..=45 => {
                let other = self.any_broker();
                self.replicate(other, id, log);
            }
            46..=53 => self.sync(leader.unwrap_or(id), log),
            54..=66 => self.catch_up(id),
            67..=73 => self.request_in_sync(leader.unwrap_or(id), log),
            74..=80 => self.deliver(),
            81..=83 => {
                let running: Vec<i32> = self.any_brokers();
                self.cluster.fence(&running);
            }
            84..=88 if self.nodes[&id].epoch == self.cluster.image.broker(NodeId(id)).map(|broker| broker.epoch) => {
                self.catch_up(id);
                self.cluster.unfence(&[id]);
            }
            89..=91 => {
                self.start(id);
                if self.rng.once_in(2) {
                    self.catch_up(id);
                    self.cluster.unfence(&[id]);
                }
            }
            92 => {
                let (at, offline) = (self.cluster.at(id), if self.rng.once_in(2) { vec![log] } else { Vec::new() });
                let verdict = Verdict { offline: vec![(at, offline)], ..Verdict::default() };
                self.cluster.carry_out(update_broker_states(&self.cluster.image, &verdict));
            }
            93 => {
                let at = self.cluster.at(id);
                let stopping = Verdict { stopping: vec![at], ..Verdict::default() };
                self.cluster.carry_out(update_broker_states(&self.cluster.image, &stopping));
                if self.rng.once_in(2) {
                    let may_stop = Verdict { may_stop: vec![at], ..Verdict::default() };
                    self.cluster.carry_out(update_broker_states(&self.cluster.image, &may_stop));
                }
            }
            94 if self.rng.once_in(2) => drop(self.cluster.carry_out(balance_leaders(&self.cluster.image, 2))),
            94 => {
                let demotion_reasons = self.any_demotion_reasons();
                self.cluster.image.set_demotion_reasons(Arc::new(demotion_reasons));
                self.cluster.carry_out(hand_over_leaders(&self.cluster.image, 2));
            }
            95 => {
                let goal = self.any_brokers();
                let goal = (!self.rng.once_in(4)).then_some(&goal[..]);
                let topic = self.topic_name(log);
                let _ = self.cluster.reassign(&topic, goal);
            }
            96 => {
                let value = ["1", "2", "3"][self.rng.below(3) as usize];
                let topic = self.topic_name(log);
                self.cluster.configure(&topic, "min.insync.replicas", value);
            }
            97 => {
                let topic = self.topic_name(log);
                let unclean = self.rng.once_in(6);
                let kind = if unclean { ElectionKind::Unclean } else { ElectionKind::Preferred };
                let _ = self.cluster.elect(kind, &topic);
            }
            98 => {
                let topic = self.topic_name(log);
                let value = ["fsync", "replicated"][self.rng.below(2) as usize];
                self.cluster.configure(&topic, "chronik.durability", value);
            }
            _ => {}
        }
        self.check_leaders();
    }

    /// Checks that each leader has all committed records.
    fn check_leaders(&self) {
        for (log, (unclean_epoch, committed)) in &self.committed {
            let state = self.cluster.state(*log);
            let Some(leader) = state.leader.filter(|_| state.unclean_epoch == *unclean_epoch) else { continue };
            let empty = Log::new();
            let records = self.nodes[&leader.0].logs.get(log).unwrap_or(&empty);
            assert!(
                records.starts_with(committed),
                "{log}: {leader} leads with {} records of {} that are committed, in {state:?}",
                records.iter().zip(committed).take_while(|(a, b)| a == b).count(),
                committed.len()
            );
        }
    }
}

/// Runs the simulation and returns the numbers of committed records and of elections.
fn run(seed: u64, steps: usize) -> (usize, i32) {
    let _seed = Seed(seed);
    let mut simulation = Simulation::new(seed);
    let mut snapshot = None;
    for step in 0..steps {
        simulation.step();
        if step == steps / 2 {
            snapshot = Some((simulation.cluster.image.clone(), simulation.cluster.entries.len()));
        }
    }
    simulation.cluster.check_replay(None);
    let snapshot = snapshot.as_ref().map(|(image, from)| (image, *from));
    simulation.cluster.check_replay(snapshot);
    let elections = simulation.logs().iter().map(|log| simulation.cluster.state(*log).leader_epoch.0).sum();
    (simulation.committed.values().map(|(_, log)| log.len()).sum(), elections)
}

#[test]
fn every_leader_has_all_committed_records() {
    let (mut committed, mut elections) = (0, 0);
    for seed in 0..150 {
        let (records, epochs) = run(seed, 1_500);
        committed += records;
        elections += epochs;
    }
    // Ensure that enough has happened.
    assert!(committed > 1_000 && elections > 1_000, "{committed} records and {elections} elections");
}
