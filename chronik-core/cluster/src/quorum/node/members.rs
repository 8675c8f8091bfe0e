//! The members of the metadata's Raft group and their addresses.

use super::{Node, offset_and_epoch};
use crate::quorum::network::RaftNetwork;
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{
    Answers, CAUGHT_UP_ENTRIES, Change, Input, JoinContext, JoinError, JoinNext, Joining, Member, RaftId, VoterChange,
    VoterDelay, VoterNext, VoterStep, join, superfluous,
};
use chronik_core::metadata::{Image, Position, controller};
use chronik_core::raft_transport::Endpoint;
use chronik_core::raft_transport::{Message, Peer};
use chronik_core::time::Monotonic;
use chronik_proto_cluster::frames::{ASK_IDENTITY, ASK_TO_JOIN};
use chronik_replicas::metadata::outage::Unwritable;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// The result of an address probe is reused for this time.
const PROBE_RESULT_LIFETIME: Duration = Duration::from_secs(5);

/// The first byte of an answer to a join request that names the leader: its id (4 bytes) and its address follow. Other answers
/// begin with 0 (refused), 1 or [`HAS_ONLY_COPY`].
pub(super) const ASK_THE_LEADER: u8 = 2;
/// The first byte of a refusal with [`JoinError::OnlyCopy`].
pub(super) const HAS_ONLY_COPY: u8 = 3;

type Probe = Pin<Box<dyn Future<Output = (Joining, Answers)> + Send>>;

/// Probes of the address of a joining node's previous data directory, to find out whether that directory is still in
/// use.
#[derive(Default)]
pub(super) struct AddressProbes {
    current: Option<Probe>,
    results: BTreeMap<RaftId, (Answers, Monotonic)>,
}

impl AddressProbes {
    /// Waits for the result of the current probe.
    pub(super) async fn finished(&mut self) -> (Joining, Answers) {
        match &mut self.current {
            Some(probe) => {
                let found = probe.await;
                self.current = None;
                found
            }
            None => std::future::pending().await,
        }
    }

    fn answers(&mut self, now: Monotonic, joiner: RaftId) -> Option<Answers> {
        self.results.retain(|_, (_, at)| now.0.saturating_sub(at.0) < PROBE_RESULT_LIFETIME);
        self.results.get(&joiner).map(|(answers, _)| *answers)
    }
}

impl Node {
    pub(super) fn request_identity(&self, node: NodeId) {
        self.transport.send(node, Message::Ask { number: 0, body: Bytes::from_static(&[ASK_IDENTITY]) });
    }

    /// Handles a join request of a node with a new data directory. The node repeats it until it is a member.
    pub(super) fn handle_join_request(&mut self, from: NodeId, number: u64, body: &[u8]) {
        if let Some(leader) = self.other_leader() {
            let body = [&[ASK_THE_LEADER][..], &leader.node().0.to_be_bytes(), leader.address().as_bytes()].concat();
            return self.answer(from, number, ASK_TO_JOIN, &body);
        }
        let requested = Joining::from_bytes(body).filter(|requested| requested.member.node() == from);
        let (first, reason) = match requested.map(|requested| self.join(requested)) {
            Some(Ok(())) => (1, String::new()),
            Some(Err(Some(why @ JoinError::OnlyCopy { .. }))) => (HAS_ONLY_COPY, why.to_string()),
            Some(Err(why)) => (0, why.as_ref().map(JoinError::to_string).unwrap_or_default()),
            None => (0, "what it says of itself cannot be read".into()),
        };
        let body = [&[first], reason.as_bytes()].concat();
        self.answer(from, number, ASK_TO_JOIN, &body);
    }

    /// The leader, if it is known and is another node.
    fn other_leader(&self) -> Option<&Member> {
        let leader = self.raft.role().leader.filter(|leader| *leader != self.raft.own().node())?;
        let membership = self.raft.membership();
        membership
            .members
            .iter()
            .find(|member| member.node() == leader && membership.configuration.is_voter(member.id()))
    }

    /// Sends the next join requests to the leader, too. After a change of the voters, it may not be in `cluster.voters`.
    pub(super) fn handle_leader_address(&mut self, body: &[u8]) {
        let Some((node, address)) = body.split_first_chunk() else { return };
        let (node, address) = (NodeId(i32::from_be_bytes(*node)), String::from_utf8_lossy(address).into_owned());
        let is_new = node != self.raft.own().node() && self.configured.iter().all(|peer| peer.node != node);
        if self.join.is_joining && is_new && Endpoint::parse(node, &address).is_some() {
            tracing::info!(
                node = node.0,
                address,
                "node {node} is the controller and is not in cluster.voters: asking it to join"
            );
            self.configured.push(Peer { node, address });
            self.set_peers();
        }
    }

    /// Handles the result of an address probe.
    pub(super) fn address_probed(&mut self, requested: Joining, answers: Answers) {
        self.address_probes.results.insert(requested.member.id(), (answers, self.now()));
        // If the join is refused, the node gets the reason with its next request.
        let _ = self.join(requested);
    }

    /// Adds a node as a learner. Otherwise returns the reason, which is `None` if the node only has to retry.
    fn join(&mut self, requested: Joining) -> Result<(), Option<JoinError>> {
        let now = self.now();
        let Some(state) = &self.controller else { return Err(None) };
        let node = requested.member.node();
        let progress = self.raft.progress();
        let known = JoinContext {
            membership: self.raft.membership(),
            progress: &progress,
            now,
            leads_since: state.since,
            answers: self.address_probes.answers(now, requested.member.id()),
            only_copies: controller::only_copies(&state.image, node),
            replace_after: self.settings.replace_after,
        };
        match join(&requested, &known) {
            JoinNext::Member => Ok(()),
            JoinNext::Refuse(why) => Err(Some(why)),
            JoinNext::LookFor(former) => {
                if self.address_probes.current.is_none() {
                    self.address_probes.current =
                        Some(Box::pin(probe_address(self.transport.clone(), requested, former)));
                }
                Err(None)
            }
            JoinNext::Change(change) => {
                if !self.change(change) {
                    return Err(None);
                }
                let address = requested.member.address();
                tracing::info!(
                    node = node.0,
                    address,
                    "node {node} joins with a new data directory: it receives the metadata before it gets a vote"
                );
                Ok(())
            }
        }
    }

    pub(super) fn change(&mut self, change: Change) -> bool {
        if self.awaits_migration() {
            return false;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.raft.handle(self.now(), Input::Change { number, change });
        match self.outcome(number) {
            Ok(at) => {
                // The next decisions get indexes after this entry.
                if let Some(state) = &mut self.controller {
                    let (next, epoch) = offset_and_epoch(at);
                    let image = std::mem::replace(&mut state.image, Image::empty(self.defaults.clone()));
                    state.image = image.at(Position { next: next + 1, epoch });
                }
                true
            }
            Err(why) => {
                tracing::debug!(%why, "a change of the voters was refused");
                false
            }
        }
    }

    /// Gives up the controller's role while the metadata log cannot be written, and informs the heartbeats.
    pub(super) fn hand_over_if_unwritable(&mut self) {
        let unwritable = self.persister.disk.unwritable().or(self.hanging_metadata());
        let before = std::mem::replace(&mut *lock(&self.controller_client.unwritable), unwritable);
        if unwritable.is_none() {
            return;
        }
        if before.is_none() {
            tracing::warn!("the metadata log still cannot be written: other nodes take over from this one if they can");
        }
        // A failing controller that reaches no majority of other voters commits nothing, and its heartbeats keep those that it
        // reaches from electing another one. One with a full disk stays, since all disks may be full.
        let is_failing = unwritable == Some(Unwritable::Failing);
        let successor = if is_failing { self.raft.successor_without_majority() } else { self.raft.successor() };
        if let Some(to) = successor {
            self.raft.handle(self.now(), Input::TransferLeader { to });
        }
    }

    /// Carries out the next step of a voter change that an operator has requested.
    pub(super) fn change_voter(&mut self, requested: &VoterChange) -> VoterStep {
        let change = match self.raft.voter_next(requested) {
            VoterNext::Say(step) => return step,
            VoterNext::Change(change) => change,
            VoterNext::HandOver(to) => {
                tracing::info!(node = to.0, "transferring leadership to node {to} before this node loses its vote");
                self.raft.handle(self.now(), Input::TransferLeader { to });
                return VoterStep::UnderWay;
            }
        };
        if !self.change(change) {
            return VoterStep::NotYet(VoterDelay::Busy);
        }
        let what = if requested.votes { "gets a vote" } else { "loses its vote" };
        tracing::info!(node = requested.node.0, "node {} {what} in the metadata quorum, as requested", requested.node);
        VoterStep::UnderWay
    }

    /// Membership changes that the leader makes by itself, one at a time.
    pub(super) fn maintain_members(&mut self) {
        let now = self.now();
        let Some(controller) = &mut self.controller else { return };
        let membership = self.raft.membership();
        controller.members_since.retain(|id, _| membership.configuration.contains(*id));
        for member in membership.members.iter().filter(|member| membership.configuration.contains(member.id())) {
            controller.members_since.entry(member.id()).or_insert(now);
        }
        if membership.configuration.is_joint() {
            return;
        }
        let change = self.promotion().or_else(|| self.obsolete_member()).or_else(|| self.address_change());
        if let Some(change) = change {
            self.change(change);
        }
    }

    /// A learner that has caught up replaces the voter with the same node id, which is the node's previous data
    /// directory.
    fn promotion(&self) -> Option<Change> {
        let (configuration, members) = (&self.raft.membership().configuration, &self.raft.membership().members);
        let committed = self.raft.committed();
        let (learner, node, former) = self.raft.progress().into_iter().find_map(|progress| {
            let learner = members.get(progress.id).filter(|_| configuration.learners.contains(&progress.id))?;
            let caught_up = progress.is_active && progress.matched.saturating_add(CAUGHT_UP_ENTRIES) >= committed;
            let former: Vec<RaftId> = members.ids_of(learner.node()).filter(|id| configuration.is_voter(*id)).collect();
            (caught_up && !former.is_empty()).then_some((progress.id, learner.node(), former))
        })?;
        tracing::info!(node = node.0, "node {node} has caught up: it votes again, and its former disk does not");
        Some(Change { promote: vec![learner], remove: former, ..Change::default() })
    }

    /// A learner that is no longer needed.
    fn obsolete_member(&self) -> Option<Change> {
        let registered = |node| self.image.broker(node).map(|broker| broker.directory_id);
        let since = &self.controller.as_ref()?.members_since;
        let former = superfluous(self.raft.membership(), &self.raft.progress(), self.now(), since, registered)?;
        if let Some(member) = self.raft.membership().members.get(former) {
            tracing::info!(node = member.node().0, "a former data directory of node {} is forgotten", member.node());
        }
        Some(Change { remove: vec![former], ..Change::default() })
    }

    /// A member that announces another address than the group has stored.
    fn address_change(&self) -> Option<Change> {
        let (own, membership) = (self.raft.own(), self.raft.membership());
        let moved = membership.members.iter().find_map(|member| {
            let announced = match member.id() == own.id() {
                true => own.address().to_owned(),
                false => self.transport.announced(member.node(), member.directory_id())?,
            };
            let is_new = announced != member.address() && Endpoint::parse(member.node(), &announced).is_some();
            is_new.then(|| Member::new(member.node(), *member.directory_id(), announced)).flatten()
        })?;
        tracing::info!(node = moved.node().0, "node {} is reached at {} from now on", moved.node(), moved.address());
        Some(Change { moved: vec![moved], ..Change::default() })
    }

    /// Keeps sessions with all members and all configured voters. A node's address is tried as stored in the group and
    /// as configured, since either may be out of date.
    pub(super) fn set_peers(&self) {
        let own = self.raft.own().node();
        let known = self.raft.membership().members.iter();
        let known = known.map(|member| Peer { node: member.node(), address: member.address().to_owned() });
        let peers = known.chain(self.configured.iter().cloned()).filter(|peer| peer.node != own);
        self.transport.set_peers(peers.collect());
        self.transport.set_member_directories(self.raft.member_directories());
    }
}

async fn probe_address(
    transport: std::sync::Arc<dyn RaftNetwork>,
    requested: Joining,
    former: Member,
) -> (Joining, Answers) {
    let at = Peer { node: former.node(), address: former.address().to_owned() };
    let answers = match transport.identify_node(&at).await {
        Some((node, directory)) if node == former.node() && directory == *former.directory_id() => Answers::Former,
        Some((node, directory)) if node == former.node() && directory == *requested.member.directory_id() => {
            Answers::Joiner
        }
        _ => Answers::Nobody,
    };
    (requested, answers)
}
