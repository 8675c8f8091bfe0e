//! The subscriptions of a consumer group of the new protocol.

use super::records::{Consumers, Metadata, Resolved};
use crate::group::group_members::GroupMembers;
use crate::ids::Offset;
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a consumer group of the new protocol.
pub type ConsumerGroup = GroupMembers<Consumers>;

/// What follows from the subscriptions of the members.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// The number of members that name each topic, and each regular expression.
    pub(super) names: BTreeMap<String, usize>,
    pub(super) expressions: BTreeMap<String, usize>,
    /// When topics were last searched for regular expressions, and in which metadata.
    pub(super) searched: Option<(Monotonic, Offset)>,
    /// The regular expressions whose search has not ended.
    pub(super) sought: BTreeSet<String>,
}

impl ConsumerGroup {
    pub fn expressions(&self) -> &BTreeMap<String, usize> {
        &self.volatile.expressions
    }

    pub fn resolved(&self, expression: &str) -> Option<&Resolved> {
        self.own().get(expression)
    }

    /// The topics that a member is subscribed to.
    pub fn topics_of<'a>(&'a self, member: &'a Metadata) -> impl Iterator<Item = &'a String> {
        let found = member.regex.as_ref().and_then(|regex| self.resolved(regex));
        let found = found.into_iter().flat_map(|found| &found.topics);
        member.topics.iter().chain(found.filter(|topic| !member.topics.contains(*topic)))
    }

    /// All subscribed topics.
    pub fn topics(&self) -> BTreeSet<&String> {
        let found = self.own().iter().filter(|(text, _)| self.expressions().contains_key(*text));
        self.volatile.names.keys().chain(found.flat_map(|(_, found)| &found.topics)).collect()
    }
}
