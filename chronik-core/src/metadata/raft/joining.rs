//! Decides whether a node with a new data directory may join, and whether it replaces the node's former directory.
//!
//! An active directory is never replaced. Otherwise a node that is started with the id of another node by mistake would
//! take over its vote. A replaced disk usually needs no operator, because only the node itself answers at its address.
//! If the former directory may return, the new one must wait, unless an operator states that it will not return.

use super::configuration::Change;
use super::members::Member;
use super::node::Progress;
use super::{Membership, RaftId};
use crate::ids::NodeId;
use crate::time::Monotonic;
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;

/// The request of a node with a new data directory to join the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joining {
    pub member: Member,
    /// An operator states that the former directory will not return.
    pub replaces: bool,
}

/// Additional fields that follow those of the member in the same record. Earlier releases only read the member.
#[derive(Clone, PartialEq, Eq, Message)]
struct Further {
    #[prost(bool, tag = "4")]
    replaces: bool,
}

impl Joining {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = self.member.to_bytes();
        bytes.extend(Further { replaces: self.replaces }.encode_to_vec());
        bytes
    }

    /// `None` if the bytes contain no valid member.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let Further { replaces } = Further::decode(bytes).ok()?;
        Some(Self { member: Member::from_bytes(bytes)?, replaces })
    }
}

/// Which node answers at the address of the node's former directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    /// The node with its former directory.
    Former,
    /// The node that wants to join, so it runs in the same place.
    Joiner,
    /// No node, or a different one.
    Nobody,
}

/// The state that the leader's decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct JoinContext<'a> {
    pub membership: &'a Membership,
    pub progress: &'a [Progress],
    pub now: Monotonic,
    /// When this leader was elected. It has received no messages from members before.
    pub leads_since: Monotonic,
    /// `None` if the address was not checked yet.
    pub answers: Option<Answers>,
    /// Number of partitions of which no other broker has a complete copy.
    pub only_copies: usize,
    /// How long a former directory that does not answer is kept.
    pub replace_after: Duration,
}

/// Why a node may not join, or not yet. The node retries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error(
        "node {node} is already running at {address} with another data directory: give this node a node.id of its own, or stop \
         the other one"
    )]
    Running { node: NodeId, address: String },
    #[error(
        "the former data directory of node {node} has the only in-sync copy of {partitions} partitions: start the node with that \
         directory, or start it with --replace to give up these records"
    )]
    OnlyCopy { node: NodeId, partitions: usize },
    #[error(
        "node {node} ran at {address} with another data directory and may come back: this one takes its place when it has been \
         silent for {} s, or at once if this node is started with --replace", .after.as_secs()
    )]
    MayComeBack { node: NodeId, address: String, after: Duration },
}

/// The next action of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinNext {
    /// The node is already a member.
    Member,
    Change(Change),
    /// Find out which node answers at this member's address, and decide again.
    LookFor(Member),
    Refuse(JoinError),
}

/// Decides the request of a node to join.
pub fn join(asked: &Joining, known: &JoinContext<'_>) -> JoinNext {
    let Membership { configuration, members } = known.membership;
    let joiner = &asked.member;
    if configuration.contains(joiner.id()) {
        return JoinNext::Member;
    }
    let node = joiner.node();
    let former: Vec<&Member> =
        members.iter().filter(|member| member.node() == node && configuration.contains(member.id())).collect();
    // Former directories without a vote are removed immediately. One with a vote is replaced as a voter when the new
    // one has caught up.
    let remove = former.iter().map(|member| member.id()).filter(|id| !configuration.is_voter(*id)).collect();
    let change = Change { learners: vec![joiner.clone()], remove, ..Change::default() };
    let at_work = former.iter().find(|member| configuration.is_voter(member.id())).or(former.last());
    let Some(at_work) = at_work else { return JoinNext::Change(change) };
    let progress = known.progress.iter().find(|progress| progress.id == at_work.id());
    let address = at_work.address().to_owned();
    match known.answers {
        None => return JoinNext::LookFor((*at_work).clone()),
        Some(Answers::Former) => return JoinNext::Refuse(JoinError::Running { node, address }),
        Some(Answers::Nobody) if progress.is_some_and(|progress| progress.is_active) => {
            return JoinNext::Refuse(JoinError::Running { node, address });
        }
        Some(Answers::Joiner | Answers::Nobody) => {}
    }
    if asked.replaces {
        return JoinNext::Change(change);
    }
    if known.only_copies > 0 {
        return JoinNext::Refuse(JoinError::OnlyCopy { node, partitions: known.only_copies });
    }
    let heard = progress.and_then(|progress| progress.heard_at).unwrap_or_default().max(known.leads_since);
    let silent = known.now.0.saturating_sub(heard.0);
    if known.answers == Some(Answers::Nobody) && silent < known.replace_after {
        return JoinNext::Refuse(JoinError::MayComeBack { node, address, after: known.replace_after });
    }
    JoinNext::Change(change)
}

/// How long a member without a vote must be silent before it is removed if it is not needed.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// Finds a silent member without a vote whose node has joined with another directory or was unregistered. Quorum tools
/// fail if a node is listed twice, and members that will not return should not be listed. `members_since` is when this
/// leader first saw each member in the group: a new member has sent nothing yet.
pub fn superfluous(
    membership: &Membership,
    progress: &[Progress],
    now: Monotonic,
    members_since: &BTreeMap<RaftId, Monotonic>,
    registered: impl Fn(NodeId) -> Option<[u8; 16]>,
) -> Option<RaftId> {
    let Membership { configuration, members } = membership;
    let of = |id: RaftId| progress.iter().find(|progress| progress.id == id);
    let is_silent = |id: RaftId| {
        let since = members_since.get(&id).copied().unwrap_or(now);
        let heard = of(id).and_then(|progress| progress.heard_at).unwrap_or_default().max(since);
        !of(id).is_some_and(|progress| progress.is_active) && now.0.saturating_sub(heard.0) >= FORGOTTEN_AFTER
    };
    let is_needed = |member: &Member| match registered(member.node()) {
        None => false,
        // While the node's current directory is not an active member, the former one is still needed.
        Some(present) => {
            present == *member.directory_id()
                || !RaftId::of(&present)
                    .is_some_and(|id| configuration.contains(id) && of(id).is_some_and(|progress| progress.is_active))
        }
    };
    let learners = members.iter().filter(|member| configuration.learners.contains(&member.id()));
    learners.filter(|member| is_silent(member.id()) && !is_needed(member)).map(Member::id).next()
}

#[cfg(test)]
mod tests {
    use super::super::Configuration;
    use super::*;

    const AFTER: Duration = Duration::from_secs(300);

    fn member(node: i32, directory: u8) -> Member {
        Member::new(NodeId(node), [directory; 16], format!("host-{directory}:1")).expect("valid member")
    }

    /// Each node has the directory with its own number.
    fn group(voters: &[u8], learners: &[(i32, u8)]) -> Membership {
        let learners: Vec<Member> = learners.iter().map(|(node, directory)| member(*node, *directory)).collect();
        let voters: Vec<Member> = voters.iter().map(|node| member((*node).into(), *node)).collect();
        let configuration = Configuration {
            voters: voters.iter().map(Member::id).collect(),
            learners: learners.iter().map(Member::id).collect(),
            ..Configuration::default()
        };
        Membership { configuration, members: voters.into_iter().chain(learners).collect() }
    }

    /// All members are active, except those with the given directories, which were last active after `heard` seconds.
    fn progress(membership: &Membership, silent: &[u8], heard: u64) -> Vec<Progress> {
        let one = |member: &Member| {
            let is_active = !silent.contains(&member.directory_id()[0]);
            let heard_at = Some(Monotonic(Duration::from_secs(if is_active { 1_000 } else { heard })));
            let is_voter = membership.configuration.is_voter(member.id());
            Progress { id: member.id(), is_voter, matched: 0, is_active, heard_at, caught_up_at: None }
        };
        membership.members.iter().map(one).collect()
    }

    fn circumstances<'a>(membership: &'a Membership, progress: &'a [Progress], answers: Answers) -> JoinContext<'a> {
        JoinContext {
            membership,
            progress,
            now: Monotonic(Duration::from_secs(1_000)),
            leads_since: Monotonic(Duration::from_secs(10)),
            answers: Some(answers),
            only_copies: 0,
            replace_after: AFTER,
        }
    }

    fn asks(node: i32, directory: u8, replaces: bool) -> Joining {
        Joining { member: member(node, directory), replaces }
    }

    fn learns(node: i32, directory: u8) -> JoinNext {
        JoinNext::Change(Change { learners: vec![member(node, directory)], ..Change::default() })
    }

    #[test]
    fn active_directories_are_not_replaced() {
        let now = group(&[1, 2, 3], &[]);
        let (all, address) = (progress(&now, &[], 0), "host-2:1".to_owned());
        let running = JoinNext::Refuse(JoinError::Running { node: NodeId(2), address });
        for replaces in [false, true] {
            let asked = asks(2, 9, replaces);
            let look = JoinContext { answers: None, ..circumstances(&now, &all, Answers::Nobody) };
            assert_eq!(join(&asked, &look), JoinNext::LookFor(member(2, 2)));
            assert_eq!(join(&asked, &circumstances(&now, &all, Answers::Nobody)), running, "the member is active");
            let silent = progress(&now, &[2], 10);
            assert_eq!(
                join(&asked, &circumstances(&now, &silent, Answers::Former)),
                running,
                "the former directory answers"
            );
        }
    }

    #[test]
    fn a_replaced_disk_joins_immediately_at_the_same_address() {
        let now = group(&[1, 2, 3], &[]);
        // Also if the old process has only just ended.
        for silent in [&[][..], &[2]] {
            let progress = progress(&now, silent, 999);
            assert_eq!(join(&asks(2, 9, false), &circumstances(&now, &progress, Answers::Joiner)), learns(2, 9));
        }
        let all = progress(&now, &[], 0);
        assert_eq!(join(&asks(4, 4, false), &circumstances(&now, &all, Answers::Nobody)), learns(4, 4), "a new node");
        assert_eq!(join(&asks(2, 2, false), &circumstances(&now, &all, Answers::Nobody)), JoinNext::Member);
    }

    #[test]
    fn a_directory_that_may_return_is_kept_for_a_time() {
        let now = group(&[1, 2, 3], &[]);
        let address = "host-2:1".to_owned();
        let waits = JoinNext::Refuse(JoinError::MayComeBack { node: NodeId(2), address, after: AFTER });
        let lately = progress(&now, &[2], 900);
        assert_eq!(join(&asks(2, 9, false), &circumstances(&now, &lately, Answers::Nobody)), waits);
        assert_eq!(join(&asks(2, 9, true), &circumstances(&now, &lately, Answers::Nobody)), learns(2, 9));
        let long_ago = progress(&now, &[2], 600);
        assert_eq!(join(&asks(2, 9, false), &circumstances(&now, &long_ago, Answers::Nobody)), learns(2, 9));
        let new_leader = JoinContext {
            leads_since: Monotonic(Duration::from_secs(999)),
            ..circumstances(&now, &long_ago, Answers::Nobody)
        };
        assert_eq!(join(&asks(2, 9, false), &new_leader), waits, "the time starts again with a new leader");
    }

    #[test]
    fn only_an_operator_can_give_up_the_only_copy_of_a_partition() {
        let now = group(&[1, 2, 3], &[]);
        let silent = progress(&now, &[2], 10);
        for answers in [Answers::Joiner, Answers::Nobody] {
            let known = JoinContext { only_copies: 3, ..circumstances(&now, &silent, answers) };
            let refused = JoinNext::Refuse(JoinError::OnlyCopy { node: NodeId(2), partitions: 3 });
            assert_eq!(join(&asks(2, 9, false), &known), refused);
            assert_eq!(join(&asks(2, 9, true), &known), learns(2, 9));
        }
    }

    #[test]
    fn former_directories_without_a_vote_are_removed() {
        let now = group(&[1, 2, 3], &[(4, 4)]);
        let silent = progress(&now, &[4], 10);
        let replaced = Change { learners: vec![member(4, 9)], remove: vec![member(4, 4).id()], ..Change::default() };
        let known = circumstances(&now, &silent, Answers::Joiner);
        assert_eq!(join(&asks(4, 9, false), &known), JoinNext::Change(replaced));
        // A state that earlier releases could create.
        let twice = group(&[1, 2, 3], &[(4, 4), (4, 9)]);
        let registered = |node: NodeId| Some(if node == NodeId(4) { [9; 16] } else { [node.0 as u8; 16] });
        let at = Monotonic(Duration::from_secs(1_000));
        let since = |members: &[Member], first| members.iter().map(|member| (member.id(), Monotonic(first))).collect();
        let forgotten = |group: &Membership, progress: &[Progress], registered: &dyn Fn(NodeId) -> Option<[u8; 16]>| {
            let members: Vec<Member> = group.members.iter().cloned().collect();
            superfluous(group, progress, at, &since(&members, Duration::from_secs(10)), registered)
        };
        let silent = progress(&twice, &[4], 10);
        assert_eq!(forgotten(&twice, &silent, &registered), Some(member(4, 4).id()));
        assert_eq!(forgotten(&twice, &progress(&twice, &[], 0), &registered), None, "the member is active");
        assert_eq!(forgotten(&twice, &progress(&twice, &[4], 995), &registered), None, "it was active recently");
        // The node has just joined with a new directory, and the former one was active until now.
        let joined: BTreeMap<RaftId, Monotonic> = since(&[member(4, 9)], Duration::from_secs(999));
        let mut fresh = progress(&twice, &[9], 0);
        fresh.iter_mut().filter(|progress| progress.id == member(4, 9).id()).for_each(|it| it.heard_at = None);
        let former = |node: NodeId| Some([node.0 as u8; 16]);
        assert_eq!(superfluous(&twice, &fresh, at, &joined, former), None, "it has sent nothing yet");
        // The node was unregistered.
        let (now, silent) = (group(&[1, 2, 3], &[(4, 4)]), progress(&now, &[4], 10));
        assert_eq!(forgotten(&now, &silent, &|node| Some([node.0 as u8; 16])), None, "it may return");
        assert_eq!(forgotten(&now, &silent, &|_| None), Some(member(4, 4).id()));
    }

    #[test]
    fn earlier_releases_can_read_the_member_of_a_request() {
        for replaces in [false, true] {
            let asked = asks(2, 9, replaces);
            assert_eq!(Joining::from_bytes(&asked.to_bytes()), Some(asked.clone()));
            assert_eq!(Member::from_bytes(&asked.to_bytes()), Some(asked.member.clone()));
        }
        assert_eq!(Joining::from_bytes(&member(2, 9).to_bytes()), Some(asks(2, 9, false)));
    }
}
