//! Topics that follow a topic of another cluster with equal offsets (`chronik mirror`).
//!
//! A mirrored topic has a [`Mirror`] for as long as it exists. Commands change it by compare-and-set ([`MirrorChange`]), so a
//! late or second command does no harm. Each change of the [`State`] begins a leader epoch in all partitions, which fences
//! the appends that were decided before.
//!
//! A topic that is restored from a backup uses the same states ([`Mirror::is_of_backup`]): it follows until it is complete, and
//! is then [`State::Restored`].
//!
//! The decisions are in [`super::controller`], and the stored forms in [`records`].

pub mod records;
pub mod settings;

use super::image::{Image, Topic};
use crate::ids::{LeaderEpoch, Offset, TopicId};
use crate::partition::mirrored::{MirroredLog, State};
use crate::security::acl::Acl;
use crate::time::Timestamp;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The feature without which no topic is mirrored.
pub const MIRROR: &str = "chronik.mirror";
/// How far a partition's first leader epoch is above the source's. The source would need this many elections to reach it.
pub const BASE_EPOCH_DISTANCE: i32 = 10_000;
/// The source epochs that a partition keeps. The copier needs the highest one, and an offset from which on all batches are copies.
pub const SOURCE_EPOCHS_MAX: usize = 16;

/// The words by which [`Seen::trouble`] reports that the source starts earlier.
pub const LACKS_OLD_RECORDS: &str = "lacks old records that the source has";

/// The topic that is followed. It has the same name as the topic here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    pub cluster_id: String,
    /// All zeros if the source has no topic ids.
    pub topic_id: TopicId,
    /// The bootstrap addresses, `host:port` with commas between them.
    pub addresses: String,
}

/// Whether two ids may be those of one topic. Brokers before Kafka 2.8 name none, and an upgrade assigns them.
pub fn may_be_same(one: TopicId, other: TopicId) -> bool {
    one == other || one == TopicId::NONE || other == TopicId::NONE
}

/// A change that a switch or a return makes at the source. It is stored before it is made, and removed after it was taken back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceChange {
    /// This rule did not exist, and is added.
    AddedAcl(Acl),
    /// A configuration of the topic gets `value`. `earlier` is `None` if the topic did not set it.
    Config { name: String, value: String, earlier: Option<String> },
}

impl fmt::Display for SourceChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddedAcl(rule) => write!(f, "the rule \"{rule}\""),
            Self::Config { name, value, earlier: Some(earlier) } => write!(f, "{name}={value} (was {earlier})"),
            Self::Config { name, value, earlier: None } => write!(f, "{name}={value} (was not set)"),
        }
    }
}

/// A leader epoch of the source, and where the log here ended when a copier first met it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEpoch {
    pub epoch: LeaderEpoch,
    pub first: Offset,
}

/// One partition of a mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirroredPartition {
    /// The partition's first leader epoch here. A client that names a lower one has it from the source.
    pub base_epoch: LeaderEpoch,
    /// Both clusters have the same records below this offset. Set by a switch or a failover, until the topic follows again.
    pub switch_offset: Option<Offset>,
    /// The first leader epoch in which clients could write, until the topic follows again. A transaction that is open since
    /// an earlier epoch never gets its marker, so the leader aborts it.
    pub own_epoch: Option<LeaderEpoch>,
    /// The latest ones, in ascending order. They are removed when the state becomes [`State::EndingReturn`].
    pub source_epochs: Vec<SourceEpoch>,
}

/// What the metadata says about a mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirror {
    pub state: State,
    /// Why the topic has stopped. Empty in other states.
    pub reason: String,
    /// Increases with each [`MirrorChange`]. Source epochs, reports and new partitions do not change it.
    pub version: u64,
    /// When the state began.
    pub since: Timestamp,
    /// When the topic was created here.
    pub created: Timestamp,
    pub source: Source,
    /// In the order in which they are made.
    pub source_changes: Vec<SourceChange>,
    /// By number. Partitions that were added in a final state have no entry.
    pub partitions: Vec<MirroredPartition>,
    /// The source is a backup, whose state [`Source::addresses`] describes. The commands of mirrors do not see the topic.
    pub is_of_backup: bool,
}

impl Mirror {
    /// What the replicas of a partition must know. `None` for one that was added after the topic had become independent of its source.
    pub fn log(&self, partition: i32) -> Option<MirroredLog> {
        let known = self.partition(partition)?;
        let kept_from = known.switch_offset.filter(|_| self.state.keeps_way_back());
        Some(MirroredLog { base_epoch: known.base_epoch, own_epoch: known.own_epoch, kept_from })
    }

    pub fn partition(&self, number: i32) -> Option<&MirroredPartition> {
        self.partitions.get(usize::try_from(number).ok()?)
    }

    /// The number of offsets that were written at the source after the switch. They are missing here.
    pub fn written_at_source(&self, seen: &Seen) -> u64 {
        let partitions = self.partitions.iter().zip(&seen.ends).filter(|_| self.state == State::Switched);
        let written = partitions.filter_map(|(it, ends)| Some(offsets_between(it.switch_offset?, ends.source)));
        written.fold(0, u64::saturating_add)
    }

    /// For how long a following topic had lacked records of the source at the time of this report.
    pub fn behind_for(&self, seen: &Seen) -> Duration {
        // While copying fails, the source may have grown unseen.
        let is_behind = |ends: &&Ends| ends.copied < ends.source || !seen.trouble.is_empty();
        let behind = seen.ends.iter().filter(|_| self.state == State::Following).filter(is_behind);
        let is_whole = !seen.trouble.contains(LACKS_OLD_RECORDS);
        let oldest =
            behind.map(|ends| ends.caught_up.filter(|_| is_whole).map_or(self.since, |at| at.max(self.since))).min();
        oldest.map_or(Duration::ZERO, |oldest| time_between(oldest, seen.at))
    }

    /// Whether a command has begun changes at the source that only this topic's metadata can take back or complete.
    pub fn is_in_procedure(&self) -> bool {
        match self.state {
            State::Following | State::Stopped => !self.source_changes.is_empty(),
            State::Switching | State::Returning | State::EndingReturn => true,
            State::Switched | State::FailedOver | State::Finished | State::Restored => false,
        }
    }

    /// The state after a restore, in which the partitions begin with these leader epochs.
    pub(super) fn restored(&self, epochs: impl Iterator<Item = LeaderEpoch>, now: Timestamp) -> Mirror {
        let mut is = self.clone();
        if !self.state.is_final() {
            (is.state, is.reason, is.since) = (State::Restored, String::new(), now.max(self.since));
        }
        is.version += 1;
        for (partition, epoch) in is.partitions.iter_mut().zip(epochs) {
            partition.own_epoch = partition.own_epoch.or(Some(epoch));
        }
        is
    }
}

/// The ends of one partition, as the copier saw them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    pub source: Offset,
    /// The end of the log here.
    pub copied: Offset,
    /// The log here has all that the source had at this time, by the copier's clock. `None` until it has reached the source's
    /// end once. The stored value never decreases.
    pub caught_up: Option<Timestamp>,
}

/// What the copier last saw of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// By the controller's clock, which replaces the value of a request.
    pub at: Timestamp,
    /// The [`Mirror::version`] that the copier knew before it read the ends. A report with another one is ignored.
    pub version: u64,
    /// By partition.
    pub ends: Vec<Ends>,
    /// The groups of this topic that have members in both clusters.
    pub groups_on_both_sides: Vec<String>,
    /// Why copying fails now. Empty if it does not.
    pub trouble: String,
}

impl Seen {
    /// The number of offsets that were not copied yet.
    pub fn lag(&self) -> u64 {
        self.ends.iter().map(|ends| offsets_between(ends.copied, ends.source)).fold(0, u64::saturating_add)
    }
}

/// Zero if the clock has gone back.
pub fn time_between(from: Timestamp, to: Timestamp) -> Duration {
    Duration::from_millis(u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0))
}

fn offsets_between(from: Offset, to: Offset) -> u64 {
    u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0)
}

/// A mirrored topic, as commands see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirrored {
    pub name: String,
    /// The topic's id in this cluster.
    pub id: TopicId,
    pub mirror: Mirror,
    pub seen: Option<Seen>,
}

impl Mirrored {
    /// A change to `state` that keeps everything else. Set the fields of the result to change more.
    pub fn change_to(&self, state: State) -> MirrorChange {
        MirrorChange {
            topic: self.id,
            version: self.mirror.version,
            state,
            reason: self.mirror.reason.clone(),
            source_changes: self.mirror.source_changes.clone(),
            switch_offsets: Vec::new(),
        }
    }
}

/// Creates a mirrored topic. If it exists and has this source, it gets the partitions that it lacks, and the addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMirror {
    pub name: String,
    pub source: Source,
    /// The current leader epoch of each partition at the source, or −1.
    pub leader_epochs: Vec<LeaderEpoch>,
    /// −1: the cluster's default. Only used for a new topic, like `configs`.
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
}

/// Changes a [`Mirror`] if it still has `version`. With the same state, it begins no leader epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorChange {
    pub topic: TopicId,
    pub version: u64,
    pub state: State,
    /// Needed for [`State::Stopped`], and ignored otherwise.
    pub reason: String,
    /// Replaces the list.
    pub source_changes: Vec<SourceChange>,
    /// One for each partition, or none to keep them. Needed when clients begin to write: from [`State::Switching`] to
    /// [`State::Switched`], and from [`State::Stopped`] to [`State::FailedOver`]. A return that is taken back raises them.
    pub switch_offsets: Vec<Offset>,
}

/// Stores epochs of the source, before their batches are appended. An epoch that is not above the stored ones changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewSourceEpochs {
    pub topic: TopicId,
    /// The [`Mirror::version`] that the copier knew when it read them. An epoch from before a return would look like a truncation.
    pub version: u64,
    /// With their partitions, in ascending order for each.
    pub epochs: Vec<(i32, SourceEpoch)>,
}

impl Topic {
    /// The state, if the topic is mirrored.
    pub fn mirror_state(&self) -> Option<State> {
        self.mirror.as_ref().map(|mirror| mirror.state)
    }

    /// Whether the topic is being restored from a backup. Clients can neither read nor write.
    pub fn is_being_restored(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.is_of_backup && !mirror.state.is_final())
    }

    /// Whether the topic is mirrored and may still follow its source.
    pub fn is_tied_to_source(&self) -> bool {
        self.mirror_state().is_some_and(|state| !state.is_final())
    }
}

impl Image {
    /// The mirrored topics, in the order of their names.
    pub fn mirrors(&self) -> impl Iterator<Item = (&Arc<Topic>, &Arc<Mirror>)> {
        self.topics.mirrored().filter_map(|topic| Some((topic, topic.mirror.as_ref().filter(|it| !it.is_of_backup)?)))
    }

    /// The topics that are being restored from a backup, in the order of their names.
    pub(crate) fn being_restored(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.mirrored().filter(|topic| topic.is_being_restored())
    }

    /// The last stored report of the copier.
    pub fn mirror_seen(&self, topic: TopicId) -> Option<&Arc<Seen>> {
        self.mirrors_seen.get(&topic)
    }

    /// `None` if there is no such topic, or if it is not mirrored.
    pub fn mirrored(&self, id: TopicId) -> Option<Mirrored> {
        let topic = self.topic_by_id(id)?;
        let mirror = Mirror::clone(topic.mirror.as_ref()?);
        let seen = self.mirror_seen(id).map(|seen| Seen::clone(seen));
        Some(Mirrored { name: topic.name.to_string(), id, mirror, seen })
    }
}
