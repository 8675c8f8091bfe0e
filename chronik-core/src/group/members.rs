//! The members of a group, with counters of joining members and of supported protocols.
//!
//! **The counters always match the members,** because the counted fields can only be changed here. So the cost of a
//! join does not depend on the size of the group.

use crate::time::Monotonic;
use bytes::Bytes;
use std::collections::BTreeMap;

/// An assignment protocol that a member supports, with the member's metadata for the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    pub name: String,
    pub metadata: Bytes,
}

/// A member. `K` identifies a pending request.
#[derive(Debug)]
pub struct Member<K> {
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub assignment: Bytes,
    /// When the session expires without a request from the member. Does not apply while the member waits for a
    /// response.
    pub session_ends: Monotonic,
    /// During its first join, a member has no id for heartbeats. It is removed if the rebalance takes longer than this.
    pub first_join_ends: Option<Monotonic>,
    pub awaiting_sync: Option<K>,
    /// The member has joined the generation that is being completed and has not sent its SyncGroup request yet.
    pub must_sync: bool,
    /// In the member's order of preference.
    protocols: Vec<Protocol>,
    awaiting_join: Option<K>,
}

impl<K> Member<K> {
    /// Creates a member with default values for all other fields.
    pub fn new(instance_id: Option<String>, protocols: Vec<Protocol>) -> Self {
        Self {
            instance_id,
            client_id: String::new(),
            client_host: String::new(),
            rebalance_timeout_ms: 0,
            session_timeout_ms: 0,
            assignment: Bytes::new(),
            session_ends: Monotonic::default(),
            first_join_ends: None,
            awaiting_sync: None,
            must_sync: false,
            protocols,
            awaiting_join: None,
        }
    }

    pub fn protocols(&self) -> &[Protocol] {
        &self.protocols
    }

    pub fn is_joining(&self) -> bool {
        self.awaiting_join.is_some()
    }

    pub fn metadata(&self, protocol: &str) -> Bytes {
        let known = self.protocols.iter().find(|known| known.name == protocol);
        known.map(|known| known.metadata.clone()).unwrap_or_default()
    }

    /// When the member is removed without further requests. A member that waits for a response does not expire, except
    /// during its first join.
    pub fn deadline(&self) -> Option<Monotonic> {
        if self.is_joining() {
            self.first_join_ends
        } else if self.awaiting_sync.is_some() {
            None
        } else {
            Some(self.session_ends)
        }
    }

    /// The names of its protocols, without duplicates.
    fn names(&self) -> impl Iterator<Item = &str> {
        let first = |(at, protocol): &(usize, &Protocol)| {
            self.protocols[..*at].iter().all(|earlier| earlier.name != protocol.name)
        };
        self.protocols.iter().enumerate().filter(first).map(|(_, protocol)| protocol.name.as_str())
    }
}

/// All members of a group.
#[derive(Debug)]
pub struct Members<K> {
    by_id: BTreeMap<String, Member<K>>,
    /// Static members (KIP-345): instance id to member id.
    instances: BTreeMap<String, String>,
    /// The number of members that support each protocol.
    support: BTreeMap<String, usize>,
    joining: usize,
}

impl<K> Default for Members<K> {
    fn default() -> Self {
        Self { by_id: BTreeMap::new(), instances: BTreeMap::new(), support: BTreeMap::new(), joining: 0 }
    }
}

impl<K> Members<K> {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn get(&self, id: &str) -> Option<&Member<K>> {
        self.by_id.get(id)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut Member<K>> {
        self.by_id.get_mut(id)
    }

    /// Iterates in the order of the member ids.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Member<K>)> {
        self.by_id.iter().map(|(id, member)| (id.as_str(), member))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Member<K>)> {
        self.by_id.iter_mut().map(|(id, member)| (id.as_str(), member))
    }

    /// The member id of a static member.
    pub fn instance(&self, instance: &str) -> Option<&str> {
        self.instances.get(instance).map(String::as_str)
    }

    /// The number of members that wait for the next generation.
    pub fn joining(&self) -> usize {
        self.joining
    }

    pub fn all_are_joining(&self) -> bool {
        self.joining == self.by_id.len()
    }

    /// Whether all members support the protocol. True if there are no members.
    pub fn all_support(&self, protocol: &str) -> bool {
        self.support.get(protocol).copied().unwrap_or(0) == self.by_id.len()
    }

    /// The protocol of the next generation. Each member votes for its first protocol that all members support.
    pub fn elect_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.by_id.values() {
            if let Some(choice) = member.protocols.iter().find(|protocol| self.all_support(&protocol.name)) {
                *votes.entry(&choice.name).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.to_owned())
    }

    /// Adds a member. Returns the replaced member with the same id.
    pub fn insert(&mut self, id: String, member: Member<K>) -> Option<Member<K>> {
        let replaced = self.remove(&id);
        self.joining += usize::from(member.is_joining());
        count(&mut self.support, &member, 1);
        if let Some(instance) = &member.instance_id {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.by_id.insert(id, member);
        replaced
    }

    pub fn remove(&mut self, id: &str) -> Option<Member<K>> {
        let member = self.by_id.remove(id)?;
        self.joining -= usize::from(member.is_joining());
        count(&mut self.support, &member, -1);
        if let Some(instance) = &member.instance_id
            && self.instances.get(instance).is_some_and(|holder| holder == id)
        {
            self.instances.remove(instance);
        }
        self.assert_counters();
        Some(member)
    }

    fn assert_counters(&self) {
        let (members, joining, instances) = (self.by_id.len(), self.joining, self.instances.len());
        debug_assert!(joining <= members, "{joining} of {members} members are joining");
        debug_assert!(instances <= members, "{instances} of {members} members are static");
        debug_assert!(members > 0 || self.support.is_empty(), "no member is left for the protocols {:?}", self.support);
    }

    /// Replaces a member's protocols.
    pub fn set_protocols(&mut self, id: &str, protocols: Vec<Protocol>) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        count(&mut self.support, member, -1);
        member.protocols = protocols;
        count(&mut self.support, member, 1);
    }

    /// Stores the pending join request of a member. Returns its earlier pending request.
    pub fn await_join(&mut self, id: &str, key: K) -> Option<K> {
        let earlier = self.by_id.get_mut(id)?.awaiting_join.replace(key);
        self.joining += usize::from(earlier.is_none());
        earlier
    }

    /// Removes the pending join request of a member.
    pub fn take_join(&mut self, id: &str) -> Option<K> {
        let key = self.by_id.get_mut(id)?.awaiting_join.take()?;
        self.joining -= 1;
        Some(key)
    }
}

impl<K> Member<K> {
    /// Returns the pending join and sync requests of a removed member.
    pub fn into_waiting(self) -> (Option<K>, Option<K>) {
        (self.awaiting_join, self.awaiting_sync)
    }
}

fn count<K>(support: &mut BTreeMap<String, usize>, member: &Member<K>, by: isize) {
    for name in member.names() {
        let supporters = match support.get_mut(name) {
            Some(supporters) => supporters,
            None => support.entry(name.to_owned()).or_default(),
        };
        *supporters = supporters.saturating_add_signed(by);
        if *supporters == 0 {
            support.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocols(names: &[&str]) -> Vec<Protocol> {
        names.iter().map(|name| Protocol { name: (*name).into(), metadata: Bytes::new() }).collect()
    }

    fn member(instance: Option<&str>, names: &[&str]) -> Member<u8> {
        Member::new(instance.map(Into::into), protocols(names))
    }

    #[test]
    fn members_vote_for_their_first_common_protocol() {
        let mut members = Members::default();
        members.insert("a".into(), member(None, &["x", "y", "z"]));
        members.insert("b".into(), member(None, &["z", "y"]));
        members.insert("c".into(), member(None, &["y", "z", "y"]));
        assert_eq!(members.elect_protocol().as_deref(), Some("y"), "two votes against one");
        assert!(members.all_support("z") && !members.all_support("x"));
        members.set_protocols("c", protocols(&["z"]));
        assert_eq!(members.elect_protocol().as_deref(), Some("z"));
        members.remove("b");
        members.remove("c");
        assert_eq!(members.elect_protocol().as_deref(), Some("x"));
    }

    #[test]
    fn counts_follow_the_members() {
        let mut members = Members::default();
        members.insert("a".into(), member(Some("i"), &["x"]));
        members.insert("b".into(), member(None, &["x"]));
        assert_eq!((members.await_join("a", 1), members.await_join("a", 2)), (None, Some(1)));
        assert_eq!((members.joining(), members.all_are_joining()), (1, false));
        members.await_join("b", 3);
        assert!(members.all_are_joining());
        assert_eq!((members.take_join("b"), members.take_join("b"), members.joining()), (Some(3), None, 1));
        members.insert("c".into(), member(Some("i"), &["x"]));
        members.remove("a");
        assert_eq!((members.instance("i"), members.joining(), members.len()), (Some("c"), 0, 2));
    }
}
