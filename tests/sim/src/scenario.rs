//! The scenario of a seed: the number of nodes, their settings, and the faults that may occur.
//!
//! **Swarm testing.** Each seed uses only some kinds of faults, but with a higher frequency. If all kinds occurred
//! together, the cluster would rarely make enough progress to reach interesting states.

use crate::absences::Absences;
use crate::accidents::Accidents;
use crate::clients::librdkafka;
use crate::clients::workers::growing;
use crate::net::LinkConditions;
use crate::node::NodeSettings;
use crate::procedures::Procedures;
use crate::rng::Rng;
use crate::several_disks::SeveralDisks;
use crate::tiers::Tiers;
use chronik_config::Durability;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::Settings;
use chronik_core::wal::Survives;
use chronik_replicas::partitions::compaction::Timing;
use chronik_storage_segment::{SegmentOptions, SyncFilesystem, SyncPolicy};
use std::time::Duration;

/// Runs with a smaller budget send no files. A part of a file holds a follower's whole budget for `LANE_DELAY`, so a node gets
/// about 3,000 parts a second. With smaller parts, followers copy more slowly than producers write.
const FILE_PART_BYTES_MIN: i64 = 512;

/// A kind of fault. The list of a scenario may contain a kind several times, which makes it more frequent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    PowerCut,
    PowerCutAll,
    Pause,
    CutOneWay,
    CutPair,
    Isolate,
    Split,
    Clog,
    Wipe,
    Replace,
    Shorten,
    JumpClock,
    SlowDisk,
    FailSyncs,
    FillDisk,
    FailCalls,
    LackSpace,
    LackSpaceLate,
    LackDescriptors,
    LackMemory,
    Rot,
    Misdirect,
    CutForRecords,
    HangSyncs,
    LoseLargePackets,
}

impl Fault {
    pub const ALL: [Fault; 26] = [
        Fault::Kill,
        Fault::PowerCut,
        Fault::PowerCutAll,
        Fault::Pause,
        Fault::CutOneWay,
        Fault::CutPair,
        Fault::Isolate,
        Fault::Split,
        Fault::Clog,
        Fault::Wipe,
        Fault::Replace,
        Fault::Shorten,
        Fault::JumpClock,
        Fault::SlowDisk,
        Fault::FailSyncs,
        Fault::FillDisk,
        Fault::FailCalls,
        Fault::LackSpace,
        Fault::LackSpaceLate,
        Fault::LackDescriptors,
        Fault::LackMemory,
        Fault::Rot,
        Fault::Misdirect,
        Fault::CutForRecords,
        Fault::HangSyncs,
        Fault::LoseLargePackets,
    ];

    pub(crate) fn fails_disk_calls(self) -> bool {
        use Fault::*;
        matches!(self, FailSyncs | FillDisk | FailCalls | LackSpace | LackSpaceLate | LackDescriptors | LackMemory)
    }

    pub fn name(self) -> &'static str {
        match self {
            Fault::Kill => "process killed",
            Fault::PowerCut => "power cut",
            Fault::PowerCutAll => "power cut everywhere",
            Fault::Pause => "process paused",
            Fault::CutOneWay => "link cut one way",
            Fault::CutPair => "link cut",
            Fault::Isolate => "node isolated",
            Fault::Split => "cluster split",
            Fault::Clog => "link clogged",
            Fault::Wipe => "disk wiped",
            Fault::Replace => "node replaced while it is cut off",
            Fault::Shorten => "log cut short",
            Fault::JumpClock => "wall clock jumped",
            Fault::SlowDisk => "disk slow",
            Fault::FailSyncs => "syncs fail",
            Fault::FillDisk => "disk full",
            Fault::FailCalls => "any call to the disk may fail",
            Fault::LackSpace => "any call that takes room may fail",
            Fault::LackSpaceLate => "any sync may lack room",
            Fault::LackDescriptors => "any call may lack a descriptor",
            Fault::LackMemory => "any call may lack memory",
            Fault::Rot => "bit rotten",
            Fault::Misdirect => "write misdirected",
            Fault::CutForRecords => "node cut off for records",
            Fault::HangSyncs => "syncs hang",
            Fault::LoseLargePackets => "large packets lost",
        }
    }
}

/// Faults that make requests fail or take long because of a disk.
const DISK_FAULTS: [Fault; 12] = [
    Fault::HangSyncs,
    Fault::SlowDisk,
    Fault::FailSyncs,
    Fault::FillDisk,
    Fault::FailCalls,
    Fault::LackSpace,
    Fault::LackSpaceLate,
    Fault::LackDescriptors,
    Fault::LackMemory,
    Fault::Shorten,
    Fault::Rot,
    Fault::Misdirect,
];

/// Faults that last long enough for a node to find them.
const IMPAIRING: [Fault; 2] = [Fault::HangSyncs, Fault::LoseLargePackets];

/// Faults that lose records of one node.
const LOSS_FAULTS: [Fault; 5] = [Fault::Wipe, Fault::Replace, Fault::Shorten, Fault::Rot, Fault::Misdirect];

/// Faults that spoil single logs. They know only the data directory.
pub const SPOILING: [Fault; 3] = [Fault::Shorten, Fault::Rot, Fault::Misdirect];

/// The protocols of the group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    Classic,
    /// `group.protocol=consumer` (KIP-848).
    Consumer,
    /// The members are moved one by one, in both directions.
    Both,
}

/// The share group of a run.
#[derive(Clone, Copy, Debug)]
pub struct ShareGroup {
    pub workers: u64,
    pub from_latest: bool,
    pub read_committed: bool,
    /// One unfinished record soon stops its partition.
    pub has_few_locks: bool,
    /// Dead letters have keys and values.
    pub copies_records: bool,
    /// The seed of the partitions that are added for it. Only if topics change.
    pub added_partitions: Option<u64>,
    /// It has a back-off and a delay, and is paused at times.
    pub waits: bool,
}

/// See [`Scenario::rests`]. Consumers have read everything when the pause ends, and leaders begin without new records.
pub const REST_EVERY: Duration = Duration::from_secs(10);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The number of voters; 1 for a single broker.
    pub nodes: i32,
    pub node: NodeSettings,
    pub link_conditions: LinkConditions,
    pub faults: Vec<Fault>,
    /// Average time between two faults.
    pub fault_every: Duration,
    /// Maximum duration of a fault.
    pub broken_most: Duration,
    pub drift_ppm: u64,
    /// The time during which faults occur.
    pub span: Duration,
    pub producers: u64,
    pub consumers: u64,
    /// Maximum time between two batches of a producer.
    pub produce_every: Duration,
    pub in_flight: u64,
    /// Topics are created, deleted and configured, and partitions are reassigned.
    pub administers: bool,
    pub disk_most: Duration,
    /// The same for a producer with acks=1.
    pub careless_every: Duration,
    /// Maximum time between two fetches of a consumer.
    pub consume_every: Duration,
    /// Number of members of the consumer group; zero for no group.
    pub members: u64,
    pub protocols: Protocols,
    pub shares: Option<ShareGroup>,
    /// Number of transactional ids; zero for no transactions.
    pub transactions: u64,
    /// The seed of the producers that behave like librdkafka. Only with transactions.
    pub librdkafka: Option<u64>,
    /// Topics may allow unclean leader elections.
    pub may_lose: bool,
    /// Topics may have `durability=replicated`.
    pub unsynced: bool,
    /// Topics may have a single replica.
    pub singles: bool,
    /// Old records are deleted.
    pub trims: bool,
    /// Topics may be compacted.
    pub compacts: bool,
    /// Nothing is produced in the second half of each [`REST_EVERY`].
    pub rests: bool,
    pub absences: Absences,
    /// Sessions between nodes are replaced while they work.
    pub replaces_sessions: bool,
    pub procedures: Procedures,
    pub accidents: Accidents,
    /// The last faults last until the partitions have accepted writes.
    pub checks_progress: bool,
    /// No faults occur before this time.
    pub quiet_until: Duration,
}

/// About half of the simulated rounds have this size.
pub(crate) const MIXED_DIRECT_BYTES: u64 = 200;

impl Scenario {
    pub fn of(rng: &mut Rng) -> Scenario {
        let nodes = if rng.once_in(5) { 5 } else { 3 };
        let mut faults: Vec<Fault> =
            Fault::ALL.into_iter().filter(|it| !IMPAIRING.contains(it) && rng.once_in(4)).collect();
        // Some errors are only wrong if no disk has failed.
        if rng.once_in(3) {
            faults.retain(|fault| !DISK_FAULTS.contains(fault));
        }
        if faults.is_empty() && !rng.once_in(10) {
            faults = vec![Fault::Kill, Fault::Pause, Fault::CutPair];
        }
        let administers = rng.once_in(2);
        // The cluster survives the loss of one node's data, but not if a topic needs only one copy.
        let (may_lose, unsynced) = (rng.once_in(5), rng.once_in(5));
        if administers || may_lose || unsynced || faults.contains(&Fault::Wipe) || faults.contains(&Fault::Replace) {
            faults.retain(|fault| !SPOILING.contains(fault));
        }
        let loses_disks = faults.iter().any(|fault| LOSS_FAULTS.contains(fault));
        let singles = !may_lose && !unsynced && !loses_disks && rng.once_in(3);
        let snapshots_often = rng.once_in(2);
        let raft = Settings {
            snapshot_after_entries: if snapshots_often { 40 } else { 10_000 },
            keep_entries: if snapshots_often { 10 } else { 1_000 },
            ..Settings::default()
        };
        let mut engine = SegmentOptions {
            // Preallocation is on or off, and small, because the simulated disk is small.
            write_ahead_bytes: if rng.once_in(3) { 8 << 10 } else { 0 },
            // The journal has its minimum size, so that it wraps around, or there is none.
            sync: SyncPolicy { journal_bytes: if rng.once_in(3) { 0 } else { 2 << 20 }, ..SyncPolicy::default() },
            ..SegmentOptions::default()
        };
        // Half of the runs without a journal sync the whole file system. A node has few logs.
        if engine.sync.journal_bytes == 0 && !snapshots_often {
            engine.sync.filesystem = SyncFilesystem::Always;
            engine.sync.filesystem_from_logs = 2;
        }
        // Half of the runs with a journal work as on a large machine, although few logs wait together. Most of their rounds
        // count as medium.
        if engine.sync.journal_bytes > 0 && !snapshots_often {
            engine.sync.threads = 16;
            engine.reports_per_job = 1;
            engine.small_round_bytes = 200;
        }
        let node = NodeSettings {
            raft,
            session: Duration::from_secs(2),
            lag_max: Duration::from_millis(rng.between(500, 4_000)),
            heartbeat: Duration::from_millis(500),
            checkpoint_every: Duration::from_millis(rng.between(300, 6_000)),
            has_own_rack: false,
            segment_bytes: 1 << rng.between(10, 16),
            engine,
            durability: Durability::Fsync,
            compaction: Timing {
                check_every: Duration::from_millis(rng.between(100, 3_000)),
                patience: Duration::from_millis(rng.between(0, 2_000)),
            },
            retention_every: None,
            scrubs: false,
            // Chosen last.
            authorizes: false,
            has_registry: false,
            moves: false,
            plugin: None,
            first_level: |feature| feature.latest,
            without_second_engine: Default::default(),
            disk_sizes: None,
            single_fault: None,
            keeps_all_state_files: false,
            several_disks: SeveralDisks::of(rng),
            // Drawn from a copy, so that the rest of the scenario does not depend on it.
            tiers: Tiers::of(&mut rng.clone().fork(), administers),
            tiny_bytes: Some(rng.clone().fork().fork().between(6, 17)).filter(|bits| *bits < 12).map(|bits| 1 << bits),
        };
        let stormy = rng.once_in(2);
        let link_conditions = LinkConditions {
            delay_least: Duration::from_micros(100),
            delay_most: Duration::from_millis(if stormy { rng.between(2, 30) } else { 2 }),
            lost: if stormy { rng.below(50) } else { 0 },
            doubled: if stormy { rng.below(30) } else { 0 },
            straggles: if stormy { rng.below(30) } else { 0 },
            tells_gone: rng.once_in(2),
        };
        let mut scenario = Scenario {
            nodes,
            node,
            link_conditions,
            faults,
            fault_every: Duration::from_millis(rng.between(400, 4_000)),
            broken_most: Duration::from_millis(rng.between(1_000, 8_000)),
            drift_ppm: if rng.once_in(2) { rng.below(20_000) } else { 0 },
            span: Duration::from_secs(rng.between(15, 45)),
            producers: rng.between(2, 5),
            consumers: rng.between(1, 3),
            produce_every: Duration::from_millis(rng.between(30, 500)),
            in_flight: rng.between(1, 5),
            administers,
            disk_most: Duration::from_micros(rng.between(500, 8_000)),
            // Many records that only the leader has lead to diverging logs.
            careless_every: Duration::from_millis(if rng.once_in(3) { 20 } else { 600 }),
            consume_every: Duration::from_millis(rng.between(100, 800)),
            members: if rng.once_in(3) { rng.between(2, 4) } else { 0 },
            protocols: Protocols::Classic,
            shares: None,
            transactions: if rng.once_in(3) { rng.between(1, 3) } else { 0 },
            librdkafka: librdkafka::seed_of(rng),
            may_lose,
            unsynced,
            singles,
            trims: rng.once_in(3),
            compacts: rng.once_in(2),
            rests: rng.once_in(3),
            absences: Absences::of(rng),
            replaces_sessions: false,
            procedures: Procedures::default(),
            accidents: Accidents::default(),
            checks_progress: true,
            quiet_until: Duration::ZERO,
        };
        scenario.node.authorizes = rng.once_in(3);
        // Drawn from a copy, so that runs without a group do not depend on it.
        let protocols = [Protocols::Classic, Protocols::Consumer, Protocols::Both];
        scenario.protocols = rng.clone().pick(&protocols).copied().unwrap_or(Protocols::Classic);
        let mut rng = rng.clone().fork();
        scenario.replaces_sessions = rng.once_in(4);
        scenario.node.moves = rng.once_in(4) && !scenario.faults.iter().any(|fault| SPOILING.contains(fault));
        scenario.shares = rng.once_in(3).then(|| ShareGroup {
            workers: rng.between(2, 5),
            from_latest: rng.once_in(3),
            read_committed: !rng.once_in(3),
            has_few_locks: rng.once_in(3),
            copies_records: rng.once_in(2),
            added_partitions: growing::seed_of(&rng),
            waits: rng.clone().once_in(2),
        });
        // Simulated batches are small. With the first value, logs stay in format 1; with the last, they mix both kinds of extents.
        scenario.node.engine.table_from_bytes = rng.pick(&[u32::MAX, 1, 150]).copied().unwrap_or(1);
        // With the first value, followers receive only batches; with the last, they also receive the larger segments as files.
        scenario.node.engine.transfer_from_bytes = rng.pick(&[u64::MAX, 1, 1, 1_000]).copied().unwrap_or(1);
        scenario.node.engine.transfer_runs_below_bytes = u64::MAX;
        if scenario.node.tiny_bytes.is_some_and(|bytes| bytes < FILE_PART_BYTES_MIN) {
            scenario.node.engine.transfer_from_bytes = u64::MAX;
        }
        scenario.procedures = Procedures::of(&mut rng);
        scenario.accidents = Accidents::of(&mut rng.clone().fork().fork().fork());
        scenario.node.has_registry = rng.fork().fork().fork().fork().once_in(3);
        scenario.node.scrubs = rng.once_in(3);
        scenario.faults.extend(IMPAIRING.into_iter().filter(|_| rng.once_in(8)));
        // With the last value, rounds of small batches use the page cache and the journal in between.
        scenario.node.engine.direct_from_bytes = rng.pick(&[0, 0, 0, 0, 1, MIXED_DIRECT_BYTES]).copied().unwrap_or(0);
        scenario
    }

    /// Leaves out what cannot be combined with the procedures that remain after a reduction.
    pub fn fit_procedures(&mut self) {
        self.fit_several_disks();
        if self.procedures.grows {
            // As for other topics with one replica, the rules allow no loss.
            (self.nodes, self.may_lose, self.unsynced) = (3, false, false);
        }
        // The objects of erased topics are only all deleted if no node stalls for long.
        if self.node.tiers.is_on && self.administers {
            self.checks_progress = false;
            self.faults.retain(|fault| !IMPAIRING.contains(fault));
        }
        self.node.disk_sizes = self.procedures.rebalances.then(Default::default);
        if self.procedures.drains || self.procedures.rebalances {
            // These faults need voters that have all replicas, and a dead node has lost its data already.
            self.faults.retain(|fault| !LOSS_FAULTS.contains(fault));
            self.accidents = Accidents::default();
            // The rules about moves do not know that racks restrict them.
            self.node.tiers.stream.shares_rack = false;
        }
        // The first node is the only one that loses records in such a run.
        let spoils = self.faults.iter().any(|it| matches!(it, Fault::Shorten | Fault::Rot | Fault::Misdirect));
        self.accidents.rolls_back &= !spoils && !self.singles;
        self.accidents.loses_majority &= !spoils && !self.procedures.grows && !self.procedures.upgrades;
        if self.accidents.loses_majority {
            // As after a growth, topics have one replica for some time.
            (self.nodes, self.may_lose, self.unsynced, self.singles) = (3, false, false, false);
            self.faults.retain(|fault| !LOSS_FAULTS.contains(fault));
        }
    }

    fn fit_several_disks(&mut self) {
        let disks = &mut self.node.several_disks;
        // The rebalance of nodes sets the size of one disk for each.
        disks.is_on &= !self.procedures.rebalances && !self.faults.iter().any(|fault| SPOILING.contains(fault));
        disks.has_faults &= disks.is_on;
        disks.has_losses &= disks.has_faults;
        if disks.has_losses {
            // One node loses disks, so no other may lose records, and no record may have only one copy.
            self.faults.retain(|fault| !LOSS_FAULTS.contains(fault));
            // The rules learn what an older copy has only by reading it.
            self.faults.retain(|fault| !matches!(fault, Fault::FailCalls | Fault::LackDescriptors | Fault::LackMemory));
            self.accidents = Accidents::default();
            self.procedures.grows = false;
            self.procedures.drains = false;
            self.administers = false;
            self.may_lose = false;
            self.unsynced = false;
            self.singles = false;
        }
    }

    /// Whether nodes get blank disks, or older copies of all their disks.
    pub fn replaces_all_disks(&self) -> bool {
        let has_accidents = self.accidents.rolls_back || self.accidents.loses_majority;
        has_accidents || self.faults.iter().any(|fault| LOSS_FAULTS.contains(fault))
    }

    /// The first voters, or those of the grown cluster.
    pub fn voters(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(NodeId).collect()
    }

    /// Leaves out what another storage engine cannot take part in: its files are not simulated.
    pub fn use_engine(&mut self, survives: Survives, replaces_segments: bool) {
        self.compacts &= replaces_segments;
        (self.node.moves, self.node.tiers.is_on) = (false, false);
        self.node.several_disks.is_on = false;
        (self.procedures, self.accidents) = Default::default();
        let is_simulated = |fault: &Fault| {
            *fault == Fault::SlowDisk
                || !DISK_FAULTS.contains(fault) && !matches!(fault, Fault::PowerCut | Fault::PowerCutAll)
        };
        self.faults.retain(is_simulated);
        if survives < Survives::PowerLoss {
            self.node.durability = Durability::Replicated;
        }
        if survives == Survives::Nothing {
            // Each restart loses the node's copy, and the rules about groups do not allow that offsets are lost.
            (self.singles, self.members, self.transactions, self.shares) = (false, 0, 0, None);
            self.node.has_registry = false;
        }
    }

    /// Whether disks fail, are full or slow, so that requests may fail or take long.
    pub fn has_bad_disks(&self) -> bool {
        let SeveralDisks { is_on, has_faults, .. } = self.node.several_disks;
        is_on && has_faults || self.lacks_engines() || self.faults.iter().any(|fault| DISK_FAULTS.contains(fault))
    }

    /// Whether nodes are started without the second storage engine.
    pub fn lacks_engines(&self) -> bool {
        self.absences.of_engines && self.node.moves
    }

    pub fn describe(&self) -> String {
        let faults: Vec<_> = self.faults.iter().map(|fault| fault.name()).collect();
        format!(
            "{} nodes, {:?} of: {}; a fault every {:?} on average; {} producers with {} in flight{}{}{}{}{}{}{}{}{}{}{}{}{}{}{}{}{}{}",
            self.nodes,
            self.span,
            if faults.is_empty() { "no faults".into() } else { faults.join(", ") },
            self.fault_every,
            self.producers,
            self.in_flight,
            if self.administers { "; topics and replicas change" } else { "" },
            match self.protocols {
                _ if self.members == 0 => "",
                Protocols::Classic => "; a group",
                Protocols::Consumer => "; a group of the new protocol",
                Protocols::Both => "; a group whose members change their protocol",
            },
            if self.shares.is_some() { "; a share group" } else { "" },
            match self.librdkafka {
                _ if self.transactions == 0 => "",
                Some(_) => "; transactions; librdkafka",
                None => "; transactions",
            },
            if self.node.has_registry { "; schemas" } else { "" },
            if self.may_lose { "; unclean leader elections" } else { "" },
            if self.unsynced { "; topics without fsync" } else { "" },
            if self.singles { "; topics with one replica" } else { "" },
            if self.trims { "; old records are deleted" } else { "" },
            if self.compacts { "; topics are compacted" } else { "" },
            if self.rests { "; pauses of all producers" } else { "" },
            if self.node.authorizes { "; rights and quotas change" } else { "" },
            if self.replaces_sessions { "; sessions are replaced" } else { "" },
            if self.node.moves { "; topics move between storage engines" } else { "" },
            if self.node.tiers.is_on { "; tiered storage" } else { "" },
            if self.node.tiers.stream.is_on { "; replication through the store" } else { "" },
            self.node.tiny_bytes.map(|bytes| format!("; a catch-up budget of {bytes} B")).unwrap_or_default(),
            self.procedures.describe() + self.accidents.describe() + self.node.several_disks.describe(),
        )
    }
}
