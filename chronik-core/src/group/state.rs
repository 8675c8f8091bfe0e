//! A consumer group: its members and the state of its rebalance.
//!
//! ```text
//! Empty ── a member joins ──▶ PreparingRebalance ── all have joined, or time-out ──▶ CompletingRebalance
//!   ▲                          ▲      ▲                                                     │
//!   │ no member is left        │      └── a member joins, leaves or fails ── Stable ◀───────┘ the leader's
//!   └──────────────────────────┘                                                              assignment is stored
//! ```
//!
//! Kafka's fifth state, Dead, corresponds to a group that does not exist.

use super::committed::Offsets;
use super::consumer::state::ConsumerGroup;
use super::group_members::records::AnyChange;
use super::members::{Member, Members, Protocol};
use super::records::{StoredGroup, StoredMember};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::subscription;
use crate::metadata::group_config::GroupType;
use crate::time::{Monotonic, Timestamp};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The state of a group, with Kafka's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// The topics that the members of a group consume, according to their metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// The members are consumers of these topics.
    Topics(BTreeSet<String>),
    /// The members are consumers with unreadable metadata, so they may consume any topic.
    Unknown,
    /// The members are not consumers.
    NotConsumers,
}

/// A group and its committed offsets.
#[derive(Debug)]
pub struct Group<K> {
    pub state: State,
    pub state_since: Timestamp,
    pub generation: i32,
    /// `None` for a group that never had members.
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    pub members: Members<K>,
    /// Member ids that were assigned but have not joined yet, and when they expire.
    pub pending: BTreeMap<String, Monotonic>,
    /// When the current phase of a rebalance ends at the latest.
    pub phase_ends: Option<Monotonic>,
    /// The latest end of the first rebalance of an empty group, which waits for more members to join.
    pub initial_wait_ends: Option<Monotonic>,
    /// Whether a member has joined since the initial wait began or was last extended.
    pub joined_meanwhile: bool,
    /// The generation whose assignment is being written to the log.
    pub storing: Option<i32>,
    /// The members of the new protocol, and classic ones in their group. Such a group has no classic state.
    pub consumers: ConsumerGroup,
    /// The members of a share group, and of a streams group. At most one of the three sets of members has records.
    pub share: ShareGroup,
    pub streams: StreamsGroup,
    /// The committed offsets.
    pub offsets: Offsets,
    /// The last committed generation, as stored in the log.
    pub stored: Option<StoredGroup>,
    /// The group's offsets were deleted individually. As in Kafka, the group exists until the next expiry check,
    /// because clients usually delete the group next.
    pub offsets_deleted: bool,
}

impl<K> Default for Group<K> {
    fn default() -> Self {
        Self {
            state: State::Empty,
            state_since: Timestamp::NONE,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            pending: BTreeMap::new(),
            phase_ends: None,
            initial_wait_ends: None,
            joined_meanwhile: false,
            storing: None,
            consumers: ConsumerGroup::default(),
            share: ShareGroup::default(),
            streams: StreamsGroup::default(),
            offsets: Offsets::default(),
            stored: None,
            offsets_deleted: false,
        }
    }
}

impl<K> Group<K> {
    pub fn enter(&mut self, state: State, now: Timestamp) {
        self.state = state;
        self.state_since = now;
    }

    /// Whether the group has no members and no assigned member ids.
    pub fn has_no_members(&self) -> bool {
        self.is_empty() && self.members.is_empty() && self.pending.is_empty()
    }

    /// Whether no member has joined.
    pub fn is_empty(&self) -> bool {
        self.state == State::Empty && self.member_ids().next().is_none()
    }

    /// When the last member left. `None` if the group has members, never had any, or the time was not stored.
    pub(super) fn empty_since(&self) -> Option<Timestamp> {
        let since = match self.group_type() {
            Some(GroupType::Consumer) => Timestamp(self.consumers.target_epoch().calculated),
            Some(GroupType::Share) => Timestamp(self.share.target_epoch().calculated),
            Some(GroupType::Streams) => Timestamp(self.streams.target_epoch().calculated),
            None if self.protocol_type.is_some() => self.state_since,
            None => return None,
        };
        (self.is_empty() && since.0 > 0).then_some(since)
    }

    /// The members of all protocols.
    pub fn member_ids(&self) -> impl Iterator<Item = &str> {
        let ids = self.consumers.members().keys().chain(self.share.members().keys());
        let ids = ids.chain(self.streams.members().keys()).map(String::as_str);
        self.members.iter().map(|(id, _)| id).chain(ids)
    }

    /// The type of the group; `None` for a classic one.
    pub fn group_type(&self) -> Option<GroupType> {
        if !self.consumers.is_deleted() {
            Some(GroupType::Consumer)
        } else if !self.share.is_deleted() {
            Some(GroupType::Share)
        } else {
            (!self.streams.is_deleted()).then_some(GroupType::Streams)
        }
    }

    /// The records of the group members, in the order of their keys.
    pub fn member_records(&self) -> impl Iterator<Item = AnyChange> {
        let consumers = self.consumers.records().map(AnyChange::Consumer);
        consumers
            .chain(self.share.records().map(AnyChange::Share))
            .chain(self.streams.records().map(AnyChange::Streams))
    }

    /// Changes were undone: the next heartbeat compares the subscribed topics with the metadata again.
    pub(super) fn forget_comparisons(&mut self) {
        (self.consumers.checked, self.share.checked, self.streams.checked) = (None, None, None);
    }

    /// Whether this is a consumer group of the new protocol.
    pub fn has_consumers(&self) -> bool {
        !self.consumers.is_deleted()
    }

    /// Kafka's name for the group's state.
    pub fn state_name(&self) -> &'static str {
        match self.group_type() {
            None => self.state.name(),
            Some(GroupType::Consumer) => self.consumers.state_name(),
            // The members of a share group do not depend on each other.
            Some(GroupType::Share) if self.is_empty() => "Empty",
            Some(GroupType::Share) => "Stable",
            Some(GroupType::Streams) if !self.is_empty() && self.streams.is_not_ready() => "NotReady",
            Some(GroupType::Streams) => self.streams.state_name(),
        }
    }

    /// Whether the log has no live records of the group.
    pub fn has_no_records(&self) -> bool {
        self.offsets.is_empty() && self.stored.is_none() && self.group_type().is_none()
    }

    pub fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    /// The maximum rebalance time-out of all members.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        self.members.iter().map(|(_, member)| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    pub fn all_have_joined(&self) -> bool {
        self.pending.is_empty() && self.members.all_are_joining()
    }

    /// Whether a member with these protocols is compatible with the current members.
    pub fn is_compatible(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.members.all_support(&protocol.name))
    }

    pub fn subscription(&self) -> Subscription {
        if self.has_consumers() {
            return Subscription::Topics(self.consumers.topics().into_iter().cloned().collect());
        }
        if let Some(topology) = self.streams.topology() {
            let consumed = topology.subtopologies.iter().flat_map(|one| one.input_topics());
            return Subscription::Topics(consumed.filter(|_| !self.is_empty()).cloned().collect());
        }
        if self.protocol_type.as_deref() != Some(subscription::CONSUMER) {
            return Subscription::NotConsumers;
        }
        let mut topics = BTreeSet::new();
        for (_, member) in self.members.iter() {
            let first = || member.protocols().first().map(|first| first.name.as_str());
            let metadata = self.protocol.as_deref().or_else(first).map(|protocol| member.metadata(protocol));
            match metadata.and_then(|metadata| subscription::topics(&metadata)) {
                Some(subscribed) => topics.extend(subscribed),
                None => return Subscription::Unknown,
            }
        }
        Subscription::Topics(topics)
    }

    /// This generation as a record. `assignments` replaces the current assignments if given.
    pub fn to_stored(&self, assignments: Option<&BTreeMap<String, Bytes>>) -> StoredGroup {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let member = |(id, member): (&str, &Member<K>)| StoredMember {
            member_id: id.to_owned(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: match assignments {
                Some(assignments) => assignments.get(id).cloned().unwrap_or_default(),
                None => member.assignment.clone(),
            },
        };
        StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_since: self.state_since,
            members: self.members.iter().map(member).collect(),
        }
    }

    /// Restores the group from the stored generation when a coordinator is rebuilt. All sessions start at `now`.
    pub fn restore(&mut self, now: Monotonic) {
        let Some(stored) = self.stored.clone() else { return };
        self.generation = stored.generation;
        self.protocol_type = Some(stored.protocol_type).filter(|text| !text.is_empty());
        self.protocol = stored.protocol;
        self.leader = stored.leader;
        self.state_since = stored.state_since;
        self.state = if stored.members.is_empty() { State::Empty } else { State::Stable };
        let protocol = self.protocol.clone().unwrap_or_default();
        for member in stored.members {
            let session = Duration::from_millis(member.session_timeout_ms.max(0).unsigned_abs().into());
            let protocols = vec![Protocol { name: protocol.clone(), metadata: member.subscription }];
            let mut restored = Member::new(member.instance_id, protocols);
            restored.client_id = member.client_id;
            restored.client_host = member.client_host;
            restored.rebalance_timeout_ms = member.rebalance_timeout_ms;
            restored.session_timeout_ms = member.session_timeout_ms;
            restored.assignment = member.assignment;
            restored.session_ends = now + session;
            self.members.insert(member.member_id, restored);
        }
    }

    /// Discards the last generation of a group without members.
    pub fn forget_generation(&mut self) {
        let Self { offsets, pending, consumers, share, streams, stored, offsets_deleted, .. } = std::mem::take(self);
        *self = Self { offsets, pending, consumers, share, streams, stored, offsets_deleted, ..Self::default() };
    }
}
