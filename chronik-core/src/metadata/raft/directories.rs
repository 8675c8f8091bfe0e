//! The data directory with which each node is a member of the quorum.
//!
//! Nodes exchange this information when they connect. So a node whose directory was replaced while it was isolated
//! learns this from the first member that it reaches, before it serves any requests.

use super::Membership;
use crate::ids::NodeId;
use std::collections::BTreeMap;

/// The directories of all members, as of a position in the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDirectories {
    /// The index at which this configuration took effect, or of the snapshot that contained it. Zero if no
    /// configuration is known.
    as_of: u64,
    /// A node has two directories while a new one is catching up and the former one still votes.
    directories: BTreeMap<NodeId, Vec<[u8; 16]>>,
}

/// What another node knows about the directories of the node that it talks to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Told {
    pub as_of: u64,
    pub directories: Vec<[u8; 16]>,
}

impl MemberDirectories {
    pub fn new(as_of: u64, membership: &Membership) -> Self {
        let mut directories: BTreeMap<NodeId, Vec<[u8; 16]>> = BTreeMap::new();
        for member in membership.members.iter().filter(|member| membership.configuration.contains(member.id())) {
            directories.entry(member.node()).or_default().push(*member.directory_id());
        }
        Self { as_of, directories }
    }

    /// The information to send to this node about itself.
    pub fn told(&self, node: NodeId) -> Told {
        Told { as_of: self.as_of, directories: self.directories.get(&node).cloned().unwrap_or_default() }
    }

    /// Whether the node is a member with any directory.
    pub fn has_node(&self, node: NodeId) -> bool {
        self.directories.contains_key(&node)
    }

    pub fn has(&self, node: NodeId, directory: &[u8; 16]) -> bool {
        self.directories.get(&node).is_some_and(|known| known.contains(directory))
    }

    /// Whether the other node's information shows that this node is no longer a member with any directory. It may join
    /// again.
    pub fn is_removed(&self, told: &Told) -> bool {
        told.as_of > self.as_of && told.directories.is_empty()
    }

    /// The directory that has replaced this one, if the other node's information shows this.
    ///
    /// Only information from a later configuration is used. A member with outdated metadata does not know directories
    /// that were added since, and must not stop the node that uses them.
    pub fn replaced_by(&self, node: NodeId, own: &[u8; 16], told: &Told) -> Option<[u8; 16]> {
        let is_later = told.as_of > self.as_of && self.has(node, own);
        (is_later && !told.directories.contains(own)).then(|| told.directories.last().copied()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Configuration, Member};
    use super::*;

    /// Nodes with their directories, all of them voters.
    fn directories(as_of: u64, members: &[(i32, u8)]) -> MemberDirectories {
        let member = |(node, directory): &(i32, u8)| Member::new(NodeId(*node), [*directory; 16], "host:1");
        let members: super::super::Members = members.iter().filter_map(member).collect();
        let configuration = Configuration::of_voters(members.iter().map(Member::id));
        MemberDirectories::new(as_of, &Membership { configuration, members })
    }

    #[test]
    fn a_later_configuration_shows_that_a_directory_was_replaced() {
        let (before, after) = (directories(10, &[(1, 1), (2, 2), (3, 3)]), directories(50, &[(1, 1), (2, 7), (3, 3)]));
        let replaced = |own: &MemberDirectories, directory: u8, other: &MemberDirectories| {
            own.replaced_by(NodeId(2), &[directory; 16], &other.told(NodeId(2)))
        };
        assert_eq!(replaced(&before, 2, &after), Some([7; 16]));
        assert_eq!(replaced(&after, 7, &before), None, "an earlier configuration is ignored");
        assert_eq!(
            replaced(&before, 2, &directories(60, &[(1, 1), (2, 2), (2, 7)])),
            None,
            "the former directory still votes"
        );
        assert_eq!(replaced(&MemberDirectories::default(), 9, &after), None, "a new directory has not joined yet");
        assert_eq!(replaced(&before, 2, &MemberDirectories::default()), None, "another release sends no information");
    }

    #[test]
    fn a_later_configuration_shows_that_a_node_was_removed() {
        let (before, after) = (directories(10, &[(1, 1), (2, 2), (4, 4)]), directories(50, &[(1, 1), (2, 2)]));
        assert!(before.is_removed(&after.told(NodeId(4))));
        assert_eq!(before.replaced_by(NodeId(4), &[4; 16], &after.told(NodeId(4))), None, "it was not replaced");
        assert!(!before.is_removed(&after.told(NodeId(2))), "node 2 is a member");
        let again = directories(60, &[(1, 1), (2, 2), (4, 4)]);
        assert!(!again.is_removed(&after.told(NodeId(4))), "an earlier configuration is ignored");
    }
}
