//! The second and the third voter of a cluster that has grown from one broker.
//!
//! They get their votes in one change. With two voters, the failure of either would stop the cluster.

use super::Membership;
use super::configuration::Change;
use super::members::Member;
use super::node::Progress;
use super::voters::CAUGHT_UP_ENTRIES;
use std::collections::BTreeMap;

/// The change that gives a vote to the two learners with the lowest node ids that have caught up and whose brokers serve.
/// `None` until there are two, and if there is more than one voter.
///
/// A learner whose broker does not serve may be of a release that cannot apply the metadata. It would not stay.
pub fn first_voters(
    membership: &Membership,
    progress: &[Progress],
    committed: u64,
    serves: impl Fn(&Member) -> bool,
) -> Option<Change> {
    let Membership { configuration, members } = membership;
    configuration.sole_voter()?;
    let has_caught_up = |it: &&Progress| it.is_active && it.matched.saturating_add(CAUGHT_UP_ENTRIES) >= committed;
    let learners = progress.iter().filter(has_caught_up).filter(|it| configuration.learners.contains(&it.id));
    let ready = learners.filter_map(|it| members.get(it.id)).filter(|member| serves(member));
    let by_node: BTreeMap<_, _> = ready.map(|member| (member.node(), member.id())).collect();
    let promote: Vec<_> = by_node.into_values().take(2).collect();
    (promote.len() == 2).then(|| Change { promote, ..Change::default() })
}

#[cfg(test)]
mod tests {
    use super::super::Configuration;
    use super::*;
    use crate::ids::NodeId;

    const COMMITTED: u64 = 1_000;

    /// The nodes that get a vote. `lacking` are a node that is behind, one that is silent, and one that does not serve.
    fn promoted(voters: &[u8], learners: &[u8], lacking: [u8; 3]) -> Option<Vec<i32>> {
        // Higher node ids have lower Raft ids.
        let member = |node: &u8| Member::new(NodeId((*node).into()), [100 - node; 16], "host:1").expect("well formed");
        let ids = |nodes: &[u8]| nodes.iter().map(|node| member(node).id()).collect();
        let membership = Membership {
            configuration: Configuration { voters: ids(voters), learners: ids(learners), ..Configuration::default() },
            members: voters.iter().chain(learners).map(member).collect(),
        };
        let [behind, silent, idle] = lacking;
        let of = |node: &u8| Progress {
            id: member(node).id(),
            is_voter: voters.contains(node),
            matched: if *node == behind { 1 } else { COMMITTED },
            is_active: *node != silent,
            heard_at: None,
            caught_up_at: None,
        };
        let progress: Vec<_> = voters.iter().chain(learners).map(of).collect();
        let change = first_voters(&membership, &progress, COMMITTED, |member| member.node() != NodeId(idle.into()))?;
        Some(change.promote.iter().filter_map(|id| Some(membership.members.get(*id)?.node().0)).collect())
    }

    #[test]
    fn two_learners_get_their_votes_together() {
        assert_eq!(promoted(&[1], &[2], [0; 3]), None);
        assert_eq!(promoted(&[1], &[2, 3], [0; 3]), Some(vec![2, 3]));
        assert_eq!(promoted(&[1], &[2, 3, 4], [0; 3]), Some(vec![2, 3]));
        assert_eq!(promoted(&[1, 2], &[3, 4], [0; 3]), None);
    }

    #[test]
    fn a_learner_must_have_caught_up_answer_and_serve() {
        for lacking in [[2, 0, 0], [0, 2, 0], [0, 0, 2]] {
            assert_eq!(promoted(&[1], &[2, 3], lacking), None, "{lacking:?}");
            assert_eq!(promoted(&[1], &[2, 3, 4], lacking), Some(vec![3, 4]), "{lacking:?}");
        }
    }
}
