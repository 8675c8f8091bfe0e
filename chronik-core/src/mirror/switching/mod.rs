//! The steps of `chronik mirror switch`. [`cancel`], [`finish`] and [`fail_over`] have those of the other ways to end a
//! switch or a copy.
//!
//! The caller observes both clusters, asks for the next [`Step`], carries it out, and observes again. All that must outlive a
//! crash is in the metadata of the topics. A [`Switch`] only remembers checks, which a new one repeats.
//!
//! - A change at the source is stored before it is made, so any later command can take it back.
//! - Clients write here only after the source was locked on every broker, its ends have stood still for [`PAUSE`], and all its
//!   records and the offsets of its groups are committed here.
//! - All topics of a command change their state in one step.

mod endings;
#[cfg(test)]
mod tests;

pub use endings::{Cancel, FAILING_OVER, FailOver, cancel, fail_over, finish, written_after_switch};

use super::lock::{self, NoLock, Rules};
use crate::ids::{LeaderEpoch, LogId, Offset, TopicId};
use crate::metadata::mirror::{MirrorChange, Mirrored, SourceChange};
use crate::partition::mirrored::State;
use crate::security::acl::Acl;
use crate::time::Monotonic;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the source's ends must stand still. A write that a broker has authorized before the lock may be appended after it.
pub const PAUSE: Duration = Duration::from_secs(1);

/// The end of a partition's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// Includes the records above the high watermark: they become visible later.
    pub end: Offset,
    /// All records below this offset are on all replicas in sync, and their transactions have ended.
    pub stable: Offset,
}

/// A topic of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceTopic {
    pub id: TopicId,
    /// By partition.
    pub ends: Vec<LogEnd>,
    /// The epochs of the leaders that have named these ends.
    pub epochs: Vec<LeaderEpoch>,
}

/// For each partition here, the epoch of the source's leader that has answered.
pub type Leaders = BTreeMap<LogId, LeaderEpoch>;

/// One topic in both clusters. Read the fields in this order, or a running copier seems to be ahead of the source.
#[derive(Clone, Debug, Default)]
pub struct Topic {
    pub mirrored: Mirrored,
    /// By partition.
    pub here: Vec<LogEnd>,
    /// `None` if the source has no topic of this name.
    pub source: Option<SourceTopic>,
}

/// What both clusters have said since the last step.
#[derive(Clone, Debug)]
pub struct Observed {
    /// Read them before the ends of the source.
    pub rules: Result<Rules, NoLock>,
    /// The ids of the source's open transactions that have added a partition of these topics. Each will write a marker there,
    /// even if it has written no record. Read them after the rules and before the ends.
    pub transactions: Vec<String>,
    /// Of the source.
    pub cluster_id: String,
    pub topics: Vec<Topic>,
    /// The groups of these topics that have members at the source. They take long to find, so they may be left out until
    /// [`Step::LookAtGroups`].
    pub members: Option<Vec<String>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The operator has stopped all producers, so the source is not locked.
    pub producers_are_stopped: bool,
    /// The most offsets of all partitions together that may be missing when a switch begins.
    pub lag_max: u64,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Set [`Observed::members`], and ask again with the same observation.
    LookAtGroups,
    /// Make these changes here. They store what will be changed at the source.
    Begin(Vec<MirrorChange>),
    /// Add these rules at the source.
    Lock(Vec<Acl>),
    /// Copy new partitions, and fetch each partition at least once: that finds a log with other records and the same end.
    /// After a success, call [`Switch::copied`].
    Copy,
    /// Copy the configurations and the offsets of groups. If all were copied, call [`Switch::groups_copied`].
    CopyGroups,
    /// Observe again soon.
    Wait,
    /// Make these changes here. Clients can then write.
    Complete(Vec<MirrorChange>),
    /// Another command has cancelled the switch, perhaps before this one added these rules. Remove them, and end.
    Unlock(Vec<Acl>),
    Done,
}

/// Why a command cannot go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The command does not apply to a topic in this state.
    State {
        topic: String,
        state: State,
    },
    /// An earlier command has not taken back its changes at the source.
    ChangesRemain {
        topic: String,
    },
    /// The topic follows the cluster with the id `expected`.
    OtherCluster {
        topic: String,
        expected: String,
    },
    /// The source's topic was deleted, and perhaps created again.
    OtherTopic {
        topic: String,
    },
    /// The source has lost records that were copied.
    Truncated {
        topic: String,
        partition: usize,
        here: Offset,
        source: Offset,
    },
    NoLock {
        topic: String,
        why: NoLock,
    },
    /// This many offsets are missing.
    Lag(u64),
    /// These groups have members at the source.
    Members(Vec<String>),
}

/// What a switch waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Pending {
    #[default]
    Lock,
    /// The source's ends still grow.
    Writes,
    /// This many offsets are missing.
    Records(u64),
    /// The coordinators of the source have these open transactions.
    Transactions(Vec<String>),
    /// A partition of the source is stable only up to this offset.
    UnstableAtSource {
        topic: String,
        partition: usize,
        offset: Offset,
    },
    /// A partition here is stable only up to this offset.
    UnstableHere {
        topic: String,
        partition: usize,
        offset: Offset,
    },
    Pause,
    /// These groups have members at the source.
    Members(Vec<String>),
    Groups,
}

/// What was checked since the topics, or the source's ends or leaders, last changed.
#[derive(Clone, Debug)]
struct Quiet {
    /// The changes that would complete the switch. They contain the versions and the ends.
    changes: Vec<MirrorChange>,
    leaders: Leaders,
    since: Monotonic,
    has_grown: bool,
    is_copied: bool,
    has_groups: bool,
}

/// One attempt at a switch.
#[derive(Clone, Debug, Default)]
pub struct Switch {
    options: Options,
    /// The topics that were seen in [`State::Switching`], with their stored changes.
    begun: BTreeMap<TopicId, Vec<SourceChange>>,
    quiet: Option<Quiet>,
    pending: Pending,
}

impl Topic {
    fn source_ends(&self) -> &[LogEnd] {
        self.source.as_ref().map_or(&[], |source| &source.ends)
    }

    /// The number of offsets that are not copied yet.
    pub fn lag(&self) -> u64 {
        let copied = |partition: usize| self.here.get(partition).map_or(Offset::ZERO, |here| here.end);
        let lags = self.source_ends().iter().enumerate().map(|(partition, source)| source.end.since(copied(partition)));
        lags.fold(0, u64::saturating_add)
    }

    pub fn lacks_partitions(&self) -> bool {
        self.here.len() < self.source_ends().len()
    }

    /// Checks that the source still has what was copied from it, as far as ids and ends show that.
    fn check_source(&self, cluster_id: &str) -> Result<(), Refusal> {
        check_cluster(&self.mirrored, cluster_id)?;
        let (topic, followed) = (self.mirrored.name.clone(), self.mirrored.mirror.source.topic_id);
        let is_same = |source: &SourceTopic| followed == TopicId::NONE || source.id == followed;
        if !self.source.as_ref().is_some_and(is_same) || self.source_ends().len() < self.here.len() {
            return Err(Refusal::OtherTopic { topic });
        }
        let mut ends = self.here.iter().zip(self.source_ends()).enumerate();
        match ends.find(|(_, (here, source))| here.end > source.end) {
            Some((partition, (here, source))) => {
                Err(Refusal::Truncated { topic, partition, here: here.end, source: source.end })
            }
            None => Ok(()),
        }
    }

    fn leaders(&self) -> impl Iterator<Item = (LogId, LeaderEpoch)> {
        let logs = (0..).map(|partition| LogId { topic: self.mirrored.id, partition });
        logs.zip(self.source.iter().flat_map(|source| source.epochs.iter().copied()))
    }

    fn completion(&self) -> MirrorChange {
        let switch_offsets = self.source_ends().iter().map(|source| source.end).collect();
        MirrorChange { switch_offsets, ..self.mirrored.change_to(State::Switched) }
    }
}

/// Checks that a command talks to the cluster that the topic follows.
pub fn check_cluster(topic: &Mirrored, cluster_id: &str) -> Result<(), Refusal> {
    match &topic.mirror.source.cluster_id {
        expected if expected == cluster_id => Ok(()),
        expected => Err(Refusal::OtherCluster { topic: topic.name.clone(), expected: expected.clone() }),
    }
}

/// Whether a switch has work to do for the topic. It has none if the topic is switched.
pub fn needs_switch(topic: &Mirrored) -> Result<bool, Refusal> {
    match topic.mirror.state {
        // A cancel that is still running could remove the new lock.
        State::Following if !topic.mirror.source_changes.is_empty() => {
            Err(Refusal::ChangesRemain { topic: topic.name.clone() })
        }
        State::Following | State::Switching => Ok(true),
        State::Switched | State::Finished => Ok(false),
        state => Err(Refusal::State { topic: topic.name.clone(), state }),
    }
}

/// The first partition with records that are not stable, and the offset at which they begin.
fn unstable(topics: &[&Topic], ends: fn(&Topic) -> &[LogEnd]) -> Option<(String, usize, Offset)> {
    topics.iter().find_map(|topic| {
        let (partition, log) = ends(topic).iter().enumerate().find(|(_, log)| log.stable < log.end)?;
        Some((topic.mirrored.name.clone(), partition, log.stable))
    })
}

impl Switch {
    pub fn new(options: Options) -> Self {
        Self { options, ..Self::default() }
    }

    /// Why the last step was not the final one.
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    /// The last step was [`Step::Copy`], and it has succeeded with these leaders. It counts only if they have named the ends: a
    /// former leader would hide an unclean election after which the log has the same end.
    pub fn copied(&mut self, leaders: &Leaders) {
        self.quiet.iter_mut().for_each(|quiet| quiet.is_copied = quiet.leaders == *leaders);
    }

    /// The last step was [`Step::CopyGroups`], and it has copied all offsets.
    pub fn groups_copied(&mut self) {
        self.quiet.iter_mut().for_each(|quiet| quiet.has_groups = true);
    }

    /// `now` is a time after the observation.
    pub fn next(&mut self, now: Monotonic, observed: &Observed) -> Result<Step, Refusal> {
        let cancelled = observed.topics.iter().filter_map(|Topic { mirrored: Mirrored { id, mirror, .. }, .. }| {
            let made = self.begun.get(id)?;
            let is_forgotten = mirror.state == State::Stopped && mirror.source_changes != *made;
            (mirror.state == State::Following || is_forgotten).then_some(made)
        });
        let cancelled: Vec<_> = cancelled.collect();
        if !cancelled.is_empty() {
            return Ok(Step::Unlock(lock::acls(cancelled.into_iter().flatten()).cloned().collect()));
        }
        let mut topics = Vec::new();
        for topic in &observed.topics {
            if needs_switch(&topic.mirrored)? {
                topic.check_source(&observed.cluster_id)?;
                topics.push(topic);
            }
        }
        if topics.is_empty() {
            return Ok(Step::Done);
        }
        match self.begin(&topics, observed)?.or_else(|| self.lock(&topics, observed)) {
            Some(step) => {
                (self.quiet, self.pending) = (None, Pending::Lock);
                Ok(step)
            }
            None => Ok(self.drain(now, &topics, observed)),
        }
    }

    /// The step that stores the state and the changes at the source, unless they are stored.
    fn begin(&self, topics: &[&Topic], observed: &Observed) -> Result<Option<Step>, Refusal> {
        let (mut changes, mut is_unsure) = (Vec::new(), false);
        for Topic { mirrored, .. } in topics {
            let mut change = mirrored.change_to(State::Switching);
            if !self.options.producers_are_stopped {
                let rules = observed.rules.as_ref().map_err(|why| *why);
                is_unsure |= change.source_changes.is_empty() && rules.is_ok_and(|it| it.are_changing(&mirrored.name));
                let lock = rules.and_then(|rules| rules.lock(&mirrored.name, &change.source_changes));
                change.source_changes = lock.map_err(|why| Refusal::NoLock { topic: mirrored.name.clone(), why })?;
            }
            if mirrored.mirror.state != State::Switching || mirrored.mirror.source_changes != change.source_changes {
                changes.push(change);
            }
        }
        if topics.iter().any(|topic| topic.mirrored.mirror.state == State::Following) {
            let lag = topics.iter().map(|topic| topic.lag()).fold(0, u64::saturating_add);
            match &observed.members {
                _ if lag > self.options.lag_max => return Err(Refusal::Lag(lag)),
                None => return Ok(Some(Step::LookAtGroups)),
                Some(groups) if !groups.is_empty() => return Err(Refusal::Members(groups.clone())),
                Some(_) => {}
            }
        }
        Ok(if is_unsure { Some(Step::Wait) } else { (!changes.is_empty()).then_some(Step::Begin(changes)) })
    }

    /// The step that adds the stored rules, unless every broker has them.
    fn lock(&mut self, topics: &[&Topic], observed: &Observed) -> Option<Step> {
        self.begun.extend(topics.iter().map(|it| (it.mirrored.id, it.mirrored.mirror.source_changes.clone())));
        let rules = observed.rules.as_ref().ok().filter(|_| !self.options.producers_are_stopped)?;
        let missing = rules.to_add(lock::acls(topics.iter().flat_map(|topic| &topic.mirrored.mirror.source_changes)));
        (!missing.is_empty()).then_some(Step::Lock(missing))
    }

    /// The steps after the lock.
    fn drain(&mut self, now: Monotonic, topics: &[&Topic], observed: &Observed) -> Step {
        let changes: Vec<MirrorChange> = topics.iter().map(|topic| topic.completion()).collect();
        let leaders: Leaders = topics.iter().flat_map(|topic| topic.leaders()).collect();
        let has_grown = self.quiet.as_ref().is_some_and(|quiet| quiet.changes != changes);
        let unchanged = self.quiet.take().filter(|quiet| quiet.changes == changes && quiet.leaders == leaders);
        let fresh = || Quiet { changes, leaders, since: now, has_grown, is_copied: false, has_groups: false };
        let quiet = self.quiet.insert(unchanged.unwrap_or_else(fresh));
        let is_pausing = now.0.saturating_sub(quiet.since.0) < PAUSE;
        let lag = topics.iter().map(|topic| topic.lag()).fold(0, u64::saturating_add);
        let lacks_partitions = topics.iter().any(|topic| topic.lacks_partitions());
        let (pending, step) = if lag > 0 || lacks_partitions || !quiet.is_copied {
            (Pending::Records(lag), Step::Copy)
        } else if !observed.transactions.is_empty() {
            (Pending::Transactions(observed.transactions.clone()), Step::Wait)
        } else if let Some((topic, partition, offset)) = unstable(topics, Topic::source_ends) {
            (Pending::UnstableAtSource { topic, partition, offset }, Step::Wait)
        } else if let Some((topic, partition, offset)) = unstable(topics, |topic| &topic.here) {
            (Pending::UnstableHere { topic, partition, offset }, Step::Wait)
        } else if is_pausing {
            (Pending::Pause, Step::Wait)
        } else {
            // A group is checked before and after its offsets are copied, since a member commits when it leaves.
            match &observed.members {
                None => (Pending::Groups, Step::LookAtGroups),
                Some(groups) if !groups.is_empty() => (Pending::Members(groups.clone()), Step::Wait),
                Some(_) if !quiet.has_groups => (Pending::Groups, Step::CopyGroups),
                Some(_) => (Pending::Groups, Step::Complete(quiet.changes.clone())),
            }
        };
        // Members and transactions can commit other offsets.
        quiet.has_groups &= step != Step::Wait;
        self.pending = if is_pausing && quiet.has_grown { Pending::Writes } else { pending };
        step
    }
}
