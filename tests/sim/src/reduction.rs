//! Reduces a failing scenario: finds the parts that can be left out so that the violation is easier to understand.
//!
//! The same seed without one part is a different run, but mostly a similar one. Parts are removed one after the other,
//! and stay removed if the same rule is still broken.

use crate::check::Violation;
use crate::own_engine::OwnEngine;
use crate::scenario::{Fault, SPOILING, Scenario};
use crate::simulation::{Outcome, run_reduced};
use crate::trace::TraceOutput;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// Time limit for the reduction.
const REDUCE_FOR: Duration = Duration::from_secs(60);

/// A part that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Fault(Fault),
    /// No changes of topics and replicas.
    Administration,
    Group,
    /// No share group.
    Shares,
    /// No partitions are added for the share group.
    AddedPartitions,
    Transactions,
    /// No producers that behave like librdkafka.
    Librdkafka,
    /// Such producers in every run.
    JavaOnly,
    /// No clients of the schema registry.
    Schemas,
    Trims,
    /// No compacted topics.
    Compaction,
    /// No authorization, and no quotas.
    Rights,
    /// No moves between storage engines.
    Moves,
    /// No node is away while topics are erased and moved.
    NodesAway,
    MissingEngines,
    /// Each node has one disk.
    Disks,
    /// Nodes have several disks in every run.
    OneDisk,
    /// Further disks have only the faults of all disks.
    DiskFaults,
    /// No further disk is lost or returns old.
    DiskLosses,
    /// All writes of segments use the page cache.
    DirectWrites,
    /// Direct writes in every run.
    BufferedOnly,
    /// No tiered storage.
    Tiers,
    /// Tiered storage in every run.
    Untiered,
    /// In every run the nodes have racks, and topics replicate through the object store.
    LinkOnly,
    /// The objects of that replication have only the faults of all objects.
    StreamFaults,
    /// Every run has a mirrored topic, and none of the other clients and procedures.
    Unmirrored,
    /// Every run has one lasting impairment, and no other faults.
    Unimpaired,
    /// No node reaches another object store.
    WrongStore,
    /// No other cluster takes the object store.
    SecondOwner,
    /// No sessions are replaced while they work.
    Sessions,
    /// The cluster does not grow from one broker.
    Growth,
    Drains,
    Upgrades,
    Rebalances,
    /// No disks are rolled back or cloned.
    Rollbacks,
    /// The majority is not lost.
    Recovery,
    /// No power cuts at the steps of these procedures.
    StepCuts,
    /// No network faults on links.
    LinkConditions,
    /// One producer with one batch in flight, and one consumer.
    Clients,
    /// No pauses of all producers.
    Rests,
    /// The last faults end at once, without the check of progress.
    Progress,
    /// All clocks run at the same rate.
    Drift,
    /// No faults before this time.
    Before(Duration),
    /// No faults after this time.
    After(Duration),
}

/// The parts that are left out of a scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reduction(pub Vec<Part>);

impl Reduction {
    /// Leaves out the procedures, and all clients but producers and consumers.
    pub(crate) fn to_plain_cluster() -> Self {
        let parts = "administration,group,shares,transactions,trims,compaction,rights,moves,tiers,sessions,growth,drains,\
                     upgrades,rebalances,link-faults,rests,drift,schemas,disks,direct-writes";
        parts.parse().expect("they are parts")
    }

    /// Also leaves out this part. A new time replaces the former one of the same kind.
    fn and(&self, part: Part) -> Reduction {
        let is_replaced = |known: &Part| match part {
            Part::Before(_) => matches!(known, Part::Before(_)),
            Part::After(_) => matches!(known, Part::After(_)),
            _ => *known == part,
        };
        Reduction(self.0.iter().copied().filter(|known| !is_replaced(known)).chain([part]).collect())
    }

    pub fn apply(&self, scenario: &mut Scenario) {
        for part in &self.0 {
            match *part {
                Part::Fault(fault) => scenario.faults.retain(|known| *known != fault),
                Part::Administration => scenario.administers = false,
                Part::Group => scenario.members = 0,
                Part::Shares => scenario.shares = None,
                Part::AddedPartitions => scenario.shares.iter_mut().for_each(|group| group.added_partitions = None),
                Part::Transactions => scenario.transactions = 0,
                Part::Librdkafka => scenario.librdkafka = None,
                Part::JavaOnly => {
                    scenario.transactions = scenario.transactions.max(1);
                    // Any value that differs from run to run.
                    scenario.librdkafka.get_or_insert(scenario.disk_most.subsec_micros().into());
                }
                Part::Schemas => scenario.node.has_registry = false,
                Part::Trims => scenario.trims = false,
                Part::Compaction => scenario.compacts = false,
                Part::Rights => scenario.node.authorizes = false,
                Part::Moves => scenario.node.moves = false,
                Part::NodesAway => scenario.absences.of_nodes = false,
                Part::MissingEngines => scenario.absences.of_engines = false,
                Part::Disks => scenario.node.several_disks.is_on = false,
                Part::OneDisk => {
                    scenario.node.several_disks.is_on = !self.0.contains(&Part::Disks);
                    scenario.procedures.rebalances = false;
                    scenario.faults.retain(|fault| !SPOILING.contains(fault));
                }
                Part::DiskFaults => scenario.node.several_disks.has_faults = false,
                Part::DiskLosses => scenario.node.several_disks.has_losses = false,
                Part::DirectWrites => scenario.node.engine.direct_from_bytes = 0,
                Part::BufferedOnly if scenario.node.engine.direct_from_bytes > 0 => {}
                Part::BufferedOnly => scenario.node.engine.direct_from_bytes = crate::scenario::MIXED_DIRECT_BYTES,
                Part::Tiers => scenario.node.tiers.is_on = false,
                Part::Untiered => scenario.node.tiers.is_on = true,
                Part::LinkOnly => scenario.node.tiers.stream.is_on = true,
                Part::StreamFaults => scenario.node.tiers.stream.has_faults = false,
                Part::Unmirrored | Part::Unimpaired => {}
                Part::WrongStore => scenario.node.tiers.accidents.wrong_store = false,
                Part::SecondOwner => scenario.node.tiers.accidents.second_owner = false,
                Part::Sessions => scenario.replaces_sessions = false,
                Part::Growth => scenario.procedures.grows = false,
                Part::Drains => scenario.procedures.drains = false,
                Part::Upgrades => scenario.procedures.upgrades = false,
                Part::Rebalances => scenario.procedures.rebalances = false,
                Part::Rollbacks => scenario.accidents.rolls_back = false,
                Part::Recovery => scenario.accidents.loses_majority = false,
                Part::StepCuts => scenario.procedures.cuts_power = false,
                Part::LinkConditions => scenario.link_conditions = crate::net::LinkConditions::fair(),
                Part::Clients => (scenario.producers, scenario.consumers, scenario.in_flight) = (1, 1, 1),
                Part::Rests => scenario.rests = false,
                Part::Progress => scenario.checks_progress = false,
                Part::Drift => scenario.drift_ppm = 0,
                Part::Before(at) => scenario.quiet_until = at,
                Part::After(at) => scenario.span = scenario.span.min(at),
            }
        }
    }
}

impl fmt::Display for Reduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one = |part: &Part| match part {
            Part::Fault(fault) => fault.name().replace(' ', "-"),
            Part::Administration => "administration".into(),
            Part::Group => "group".into(),
            Part::Shares => "shares".into(),
            Part::AddedPartitions => "added-partitions".into(),
            Part::Transactions => "transactions".into(),
            Part::Librdkafka => "librdkafka".into(),
            Part::JavaOnly => "java-only-runs".into(),
            Part::Schemas => "schemas".into(),
            Part::Trims => "trims".into(),
            Part::Compaction => "compaction".into(),
            Part::Rights => "rights".into(),
            Part::Moves => "moves".into(),
            Part::NodesAway => "nodes-away".into(),
            Part::MissingEngines => "missing-engines".into(),
            Part::Disks => "disks".into(),
            Part::OneDisk => "one-disk-runs".into(),
            Part::DiskFaults => "disk-faults".into(),
            Part::DiskLosses => "disk-losses".into(),
            Part::DirectWrites => "direct-writes".into(),
            Part::BufferedOnly => "buffered-only-runs".into(),
            Part::Tiers => "tiers".into(),
            Part::Untiered => "untiered-runs".into(),
            Part::LinkOnly => "link-only-runs".into(),
            Part::StreamFaults => "stream-faults".into(),
            Part::Unmirrored => "unmirrored-runs".into(),
            Part::Unimpaired => "unimpaired-runs".into(),
            Part::WrongStore => "wrong-store".into(),
            Part::SecondOwner => "second-owner".into(),
            Part::Sessions => "sessions".into(),
            Part::Growth => "growth".into(),
            Part::Drains => "drains".into(),
            Part::Upgrades => "upgrades".into(),
            Part::Rebalances => "rebalances".into(),
            Part::Rollbacks => "rollbacks".into(),
            Part::Recovery => "recovery".into(),
            Part::StepCuts => "power-cuts-at-steps".into(),
            Part::LinkConditions => "link-faults".into(),
            Part::Clients => "clients".into(),
            Part::Rests => "rests".into(),
            Part::Progress => "progress".into(),
            Part::Drift => "drift".into(),
            Part::Before(at) => format!("before={}", at.as_millis()),
            Part::After(at) => format!("after={}", at.as_millis()),
        };
        f.write_str(&self.0.iter().map(one).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Reduction {
    type Err = String;

    fn from_str(text: &str) -> Result<Reduction, String> {
        let one = |word: &str| {
            let millis = |text: &str| text.parse().map(Duration::from_millis).map_err(|_| format!("{text} is no time"));
            Ok(match word {
                "administration" => Part::Administration,
                "group" => Part::Group,
                "shares" => Part::Shares,
                "added-partitions" => Part::AddedPartitions,
                "transactions" => Part::Transactions,
                "librdkafka" => Part::Librdkafka,
                "java-only-runs" => Part::JavaOnly,
                "schemas" => Part::Schemas,
                "trims" => Part::Trims,
                "compaction" => Part::Compaction,
                "rights" => Part::Rights,
                "link-faults" | "weather" => Part::LinkConditions,
                "moves" => Part::Moves,
                "nodes-away" => Part::NodesAway,
                "missing-engines" => Part::MissingEngines,
                "disks" => Part::Disks,
                "one-disk-runs" => Part::OneDisk,
                "disk-faults" => Part::DiskFaults,
                "disk-losses" => Part::DiskLosses,
                "direct-writes" => Part::DirectWrites,
                "buffered-only-runs" => Part::BufferedOnly,
                "tiers" => Part::Tiers,
                "untiered-runs" => Part::Untiered,
                "link-only-runs" => Part::LinkOnly,
                "stream-faults" => Part::StreamFaults,
                "unmirrored-runs" => Part::Unmirrored,
                "unimpaired-runs" => Part::Unimpaired,
                "wrong-store" => Part::WrongStore,
                "second-owner" => Part::SecondOwner,
                "sessions" => Part::Sessions,
                "growth" => Part::Growth,
                "drains" => Part::Drains,
                "upgrades" => Part::Upgrades,
                "rebalances" => Part::Rebalances,
                "rollbacks" => Part::Rollbacks,
                "recovery" => Part::Recovery,
                "power-cuts-at-steps" => Part::StepCuts,
                "clients" => Part::Clients,
                "rests" => Part::Rests,
                "progress" => Part::Progress,
                "drift" => Part::Drift,
                _ => match word.split_once('=') {
                    Some(("before", at)) => Part::Before(millis(at)?),
                    Some(("after", at)) => Part::After(millis(at)?),
                    _ => {
                        let named = |fault: &Fault| fault.name().replace(' ', "-") == word;
                        Part::Fault(Fault::ALL.into_iter().find(named).ok_or_else(|| format!("there is no {word}"))?)
                    }
                },
            })
        };
        text.split(',').filter(|word| !word.is_empty()).map(one).collect::<Result<_, _>>().map(Reduction)
    }
}

/// Removes as many parts as possible from a scenario in which this rule is broken. `left_out` was removed before.
pub fn reduce(
    seed: u64,
    whole: &Outcome,
    left_out: &Reduction,
    violation: &Violation,
    engine: Option<&OwnEngine>,
) -> (Reduction, Outcome) {
    let began = Instant::now();
    let (mut reduction, mut best) = (left_out.clone(), whole.clone());
    let attempt = |reduction: &Reduction| {
        if began.elapsed() > REDUCE_FOR {
            return None;
        }
        let run = AssertUnwindSafe(|| run_reduced(seed, TraceOutput::KeepTail, reduction, engine));
        let run = std::panic::catch_unwind(run).ok()?;
        run.violation.as_ref().is_some_and(|found| found.rule == violation.rule).then_some(run)
    };
    // The printed text must reproduce the run, so only printable values (whole milliseconds) are tried.
    let whole_millis = |at: Duration| Duration::from_millis(at.as_millis() as u64);
    let ended = |outcome: &Outcome| whole_millis(outcome.simulated) + Duration::from_millis(1);
    let faults = Fault::ALL.into_iter().filter(|fault| whole.faults.contains_key(fault.name())).map(Part::Fault);
    let others = [
        Part::Growth,
        Part::Drains,
        Part::Upgrades,
        Part::Rebalances,
        Part::Rollbacks,
        Part::Recovery,
        Part::StepCuts,
        Part::Group,
        Part::Shares,
        Part::AddedPartitions,
        Part::Schemas,
        Part::Librdkafka,
        Part::Administration,
        Part::Trims,
        Part::Compaction,
        Part::Rights,
        Part::NodesAway,
        Part::MissingEngines,
        Part::Moves,
        Part::Disks,
        Part::DiskFaults,
        Part::DiskLosses,
        Part::DirectWrites,
        Part::Tiers,
        Part::WrongStore,
        Part::SecondOwner,
        Part::Sessions,
        Part::LinkConditions,
        Part::Drift,
        Part::Clients,
        Part::Rests,
        Part::After(ended(whole)),
    ];
    // A run with a mirror has none of the other parts.
    let is_mirror = left_out.0.contains(&Part::Unmirrored);
    let others = others.into_iter().filter(|part| !is_mirror || matches!(part, Part::LinkConditions | Part::Drift));
    let of_stream = left_out.0.contains(&Part::LinkOnly).then_some(Part::StreamFaults);
    for part in faults.chain(of_stream).chain(others).filter(|part| !left_out.0.contains(part)) {
        let tried = reduction.and(part);
        if let Some(run) = attempt(&tried) {
            (reduction, best) = (tried, run);
        }
    }
    // Finds the latest possible time for the first fault with a binary search.
    let (mut known, mut too_late) = (Duration::ZERO, ended(&best));
    while too_late.saturating_sub(known) > Duration::from_secs(1) {
        let middle = whole_millis(known + (too_late - known) / 2);
        let tried = reduction.and(Part::Before(middle));
        match attempt(&tried) {
            Some(run) => {
                (known, best) = (middle, run);
                too_late = too_late.min(ended(&best));
            }
            None => too_late = middle,
        }
    }
    if known > Duration::ZERO {
        reduction = reduction.and(Part::Before(known));
    }
    (reduction, best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reduction_is_parsed_from_its_text() {
        let reduction = Reduction(vec![
            Part::Fault(Fault::PowerCutAll),
            Part::Group,
            Part::Before(Duration::from_millis(1_500)),
            Part::After(Duration::from_secs(20)),
        ]);
        assert_eq!(reduction.to_string(), "power-cut-everywhere,group,before=1500,after=20000");
        assert_eq!(reduction.to_string().parse(), Ok(reduction));
        assert!("nonsense".parse::<Reduction>().is_err());
    }

    #[test]
    fn each_part_is_left_out_once() {
        let times = Reduction::default().and(Part::Group).and(Part::Before(Duration::from_secs(1)));
        let later = times.and(Part::Before(Duration::from_secs(2))).and(Part::Group);
        assert_eq!(later.to_string(), "before=2000,group");
    }
}
