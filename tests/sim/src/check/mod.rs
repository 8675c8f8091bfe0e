//! The rules that are checked after every event.
//!
//! They share the state in [`cluster_state::ClusterState`], which is derived only from the reported events. The state of the
//! production code is never used for it, since that is what is tested.

pub mod batches;
pub mod clients;
pub mod cluster_state;
pub mod committed;
pub mod compaction;
pub mod former_logs;
pub mod groups;
pub mod leaders;
pub mod metadata;
pub mod procedures;
pub mod returns;
pub mod schemas;
pub mod shares;

use crate::facts::Fact;
use crate::rt::Sim;
use cluster_state::ClusterState;
use std::collections::BTreeMap;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule's sentence.
    pub rule: &'static str,
    pub what: String,
}

/// Checks one rule, or several that need the same data.
pub trait Rule {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation>;
}

pub fn violation(rule: &'static str, what: String) -> Result<(), Violation> {
    Err(Violation { rule, what })
}

/// All rules, and the state that they share.
pub struct Rules {
    pub cluster: ClusterState,
    rules: Vec<Box<dyn Rule>>,
    pub shares: shares::Shares,
    pub schemas: schemas::Schemas,
    ignores_logs: bool,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Number of events of each kind, to show that a run has tested something.
    pub seen: BTreeMap<&'static str, u64>,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            cluster: ClusterState::default(),
            rules: vec![
                Box::new(leaders::OneLeader::default()),
                Box::new(leaders::Watermarks::default()),
                Box::new(leaders::Complete::default()),
                Box::new(committed::Committed::default()),
                Box::new(committed::Durable),
                Box::new(committed::Flushed),
                Box::new(committed::InSync),
                Box::new(former_logs::NewReplicas::default()),
                Box::new(compaction::Compactions),
                Box::new(returns::NothingReturns::default()),
                Box::new(clients::AcknowledgedBatches::default()),
                Box::new(clients::Reads::default()),
                Box::new(clients::EndOffsets::default()),
                Box::new(clients::Positions),
                Box::new(groups::OneOwner::default()),
                Box::new(groups::OneReader::default()),
                Box::new(groups::EnoughReplicas::default()),
                Box::new(groups::CommittedOffsets::default()),
                Box::new(procedures::NoFork::default()),
                Box::new(procedures::Levels),
                Box::new(procedures::Moves::default()),
                Box::new(metadata::SameMetadata::default()),
                Box::new(metadata::OneController::default()),
            ],
            shares: shares::Shares::default(),
            schemas: schemas::Schemas::default(),
            ignores_logs: false,
            violation: None,
            seen: BTreeMap::new(),
        }
    }
}

impl Rules {
    /// From now on, only the rules about the metadata apply. For runs that compare the records themselves.
    pub(crate) fn ignore_logs(&mut self) {
        self.ignores_logs = true;
        self.cluster.replicas.clear();
    }

    pub fn observe(&mut self, sim: &Sim, fact: &Fact) {
        if self.violation.is_some() {
            return;
        }
        sim.mix_in(kind(fact).1);
        sim.trace().observe(sim.elapsed(), fact);
        if self.ignores_logs && !matches!(fact, Fact::Applied { .. } | Fact::Installed { .. } | Fact::Controls { .. }) {
            return;
        }
        match self.cluster.forms.with_originals(fact) {
            Some(facts) => facts.iter().for_each(|fact| self.check(sim, fact)),
            None => self.check(sim, fact),
        }
    }

    fn check(&mut self, sim: &Sim, fact: &Fact) {
        if self.violation.is_some() {
            return;
        }
        let learnt = self.cluster.learn(fact);
        for happened in self.cluster.take_happened() {
            *self.seen.entry(happened).or_default() += 1;
        }
        let violation = learnt.and_then(|()| {
            let cluster = &self.cluster;
            self.rules.iter_mut().try_for_each(|rule| rule.observe(fact, cluster))
        });
        self.report(sim, violation);
    }

    /// Keeps the first violation.
    pub fn report(&mut self, sim: &Sim, checked: Result<(), Violation>) {
        if let (Err(violation), None) = (checked, &self.violation) {
            sim.log(|| format!("!! {}: {}", violation.rule, violation.what));
            self.violation = Some(violation);
        }
    }

    pub fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }
}

/// A name for the event, and a number that distinguishes it from others in the trace's hash.
fn kind(fact: &Fact) -> (&'static str, u64) {
    let of = |kind: u64, more: u64| kind.rotate_left(56) ^ more;
    match fact {
        Fact::Opened { runs, .. } => ("opened", of(1, runs.len() as u64)),
        Fact::Appended { run, .. } => {
            ("appended", of(2, u64::from(run.crc) ^ run.base.0.unsigned_abs().rotate_left(32)))
        }
        Fact::Cut { from, .. } => ("cut", of(3, from.0.unsigned_abs())),
        Fact::Reset { start, .. } => ("reset", of(4, start.0.unsigned_abs())),
        Fact::Trimmed { start, .. } => ("trimmed", of(5, start.0.unsigned_abs())),
        Fact::Compacted { from, records, .. } => {
            ("compacted", of(25, from.0.unsigned_abs() ^ (records.len() as u64) << 32))
        }
        Fact::Holds { records, .. } => ("holds", of(41, records.len() as u64)),
        Fact::Durable { end, .. } => ("durable", of(6, end.0.unsigned_abs())),
        Fact::Stands { status, .. } => {
            ("stands", of(7, status.high_watermark.0.unsigned_abs() ^ status.log_end.0.unsigned_abs().rotate_left(24)))
        }
        Fact::Deleted { .. } => ("deleted", of(8, 0)),
        Fact::Spoiled { node, .. } => ("spoiled", of(20, node.0.unsigned_abs().into())),
        Fact::ToldNoOffset { sequence, .. } => ("told no place", of(21, sequence.unsigned_abs().into())),
        Fact::GaveUpBatch { producer, .. } => ("gave up batch", of(43, producer.producer.0.unsigned_abs())),
        Fact::DisksCopied { node } => ("disks copied", of(30, node.0.unsigned_abs().into())),
        Fact::WrongDisk { .. } => ("wrong disk", of(42, 0)),
        Fact::Ended { node, .. } => ("ended", of(9, node.0.unsigned_abs().into())),
        Fact::Acknowledged { base, .. } => ("acknowledged", of(10, base.0.unsigned_abs())),
        Fact::Read { from, batches, .. } => ("read", of(11, from.0.unsigned_abs() ^ (batches.len() as u64) << 32)),
        Fact::PositionReset { position, .. } => ("position reset", of(23, position.0.unsigned_abs())),
        Fact::WrongAnswer { .. } => ("wrong answer", of(24, 0)),
        Fact::Latest { high_watermark, .. } => ("latest", of(12, high_watermark.0.unsigned_abs())),
        Fact::Applied { index, content, .. } => ("applied", of(13, index ^ content)),
        Fact::Installed { index, .. } => ("installed", of(14, *index)),
        Fact::Controls { term, .. } => ("controls", of(15, *term)),
        Fact::ReceivedFile => ("received file", of(29, 0)),
        Fact::Healed => ("healed", of(16, 0)),
        Fact::Assigned { generation, logs, .. } => {
            ("assigned", of(17, u64::from(generation.unsigned_abs()) ^ (logs.len() as u64) << 32))
        }
        Fact::Members { members, .. } => ("members", of(26, members.len() as u64)),
        Fact::Owned { logs, .. } | Fact::Unconfirmed { logs, .. } => ("owned", of(27, logs.len() as u64)),
        Fact::OffsetSent { offset, .. } => ("offset sent", of(28, offset.0.unsigned_abs())),
        Fact::OffsetCommitted { offset, .. } => ("offset committed", of(18, offset.0.unsigned_abs())),
        Fact::KeptAside { from, .. } => ("kept aside", of(40, from.0.unsigned_abs())),
        Fact::Flushes { messages, .. } => ("flushes", of(22, *messages)),
        Fact::OffsetFetched { offset, .. } => ("offset fetched", of(19, offset.unwrap_or(-1).unsigned_abs())),
    }
}
