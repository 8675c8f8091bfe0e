//! The controller. It runs on the node that leads the metadata's Raft group.
//!
//! **Each decision sees all earlier ones**, whether they are committed or not ([`ControllerState`]). This is safe
//! because they are entries of one term, which are committed in order or not at all. Callers are answered when their
//! entry has been applied. A node that stops being the leader discards pending decisions and answers that the outcome
//! is unknown.

use super::commits::QueuedCommits;
use super::copies::Unstarted;
use super::migration::Migration;
use super::moves::MoveRounds;
use super::reply::Reply;
use super::{Node, NodeError, offset_and_epoch};
use crate::quorum::proposal_batch::ProposalBatch;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, Compared, Comparisons, Decision, FirstStart, LeaderReturn, Liveness};
use chronik_core::metadata::demotion_reasons::DemotionReasons;
use chronik_core::metadata::raft::{EntryId, Input, RaftError, RaftId, Role};
use chronik_core::metadata::records::{Facts, Record};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::time::Monotonic;
use chronik_replicas::metadata::ProposeError;
use chronik_replicas::metadata::writer::{Command, DecisionProposal, Outcome, Proposal};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use tokio::sync::oneshot;

/// Proposals that are combined into one entry.
pub(super) const PROPOSALS_PER_ENTRY: usize = 256;

/// The proposals of one entry, each with its own outcome so far.
pub(super) type Decided = Vec<(Box<dyn Proposal>, Outcome)>;

/// The state of the controller during one term.
pub(super) struct ControllerState {
    pub(super) term: u64,
    pub(super) since: Monotonic,
    /// When this controller first saw each member in the Raft group.
    pub(super) members_since: BTreeMap<RaftId, Monotonic>,
    /// The image after all decisions, including uncommitted ones.
    pub(super) image: Image,
    /// Decisions whose entries have not been applied yet, in log order.
    waiting: VecDeque<(EntryId, Decided)>,
    pub(super) commits: QueuedCommits,
    liveness: Liveness,
    leader_return: LeaderReturn,
    comparisons: Comparisons,
    /// This node stops, and has asked another voter to become the controller.
    has_resigned: bool,
    /// A registration had to wait.
    has_deferred: bool,
    pub(super) moves: MoveRounds,
    /// The demotion reasons of brokers have changed: partitions may have to move.
    hands_over: bool,
    pub(super) migration: Migration,
}

impl ControllerState {
    /// Marks a node whose process has exited.
    pub(super) fn process_exited(&mut self, now: Monotonic, node: NodeId) {
        self.liveness.gone(now, node);
    }
}

impl Node {
    /// Completes the proposals of the entry at `at`, and of earlier entries that can no longer be committed.
    pub(super) fn complete_proposals(
        &mut self,
        at: EntryId,
        outcome: &chronik_core::metadata::Entry,
        answers: &mut Decided,
    ) {
        let Some(state) = &mut self.controller else { return };
        while let Some((_, decided)) = state.waiting.pop_front_if(|(waits, _)| waits.index <= at.index) {
            answers.extend(decided.into_iter().map(|(proposal, own)| match outcome {
                chronik_core::metadata::Entry::Applied => (proposal, own),
                chronik_core::metadata::Entry::Discarded(_) => (proposal, Err(ProposeError::Unknown)),
            }));
        }
    }

    pub(super) fn role(&mut self, role: Role) {
        let now = self.now();
        if let Some(state) = self.controller.take_if(|state| !role.is_leader || role.term != state.term) {
            tracing::info!(term = state.term, "this node is no longer the controller");
            for (_, decided) in state.waiting {
                decided.into_iter().for_each(|(proposal, _)| proposal.answer(Err(ProposeError::Unknown)));
            }
        }
        if role.is_leader && role.applied_own_term && self.controller.is_none() {
            // If the previous leader was heard from until now, it has handed over leadership or lost an election.
            let former = self.last_leader.filter(|former| *former != self.raft.own().node());
            let silent = former
                .map(|node| (node, self.peers.silence(node, now)))
                .filter(|(_, silence)| *silence > self.settings.session / 2);
            let why = match (former, silent) {
                (_, Some((former, _))) => format!("node {former} was, and does not answer"),
                (Some(former), None) => {
                    format!("node {former} was, and has handed over or lost its majority")
                }
                (None, None) => "no other node was".into(),
            };
            tracing::info!(term = role.term, "this node is the controller: {why}");
            if let Some(observer) = &self.observer {
                observer.controller_began(role.term);
            }
            let demotion_reasons = self.controller_client.demotion_reasons();
            let mut image = Image::clone(&self.image);
            image.set_demotion_reasons(demotion_reasons.clone());
            self.controller = Some(ControllerState {
                term: role.term,
                since: now,
                members_since: BTreeMap::new(),
                image,
                hands_over: !demotion_reasons.is_empty(),
                waiting: VecDeque::new(),
                commits: QueuedCommits::default(),
                liveness: Liveness::new(now, self.settings.session, &self.image, silent, demotion_reasons.clone()),
                leader_return: LeaderReturn::new(self.settings.leader_return_delay),
                comparisons: Comparisons::new(self.settings.log_comparison_timeout),
                has_resigned: false,
                has_deferred: false,
                moves: MoveRounds::default(),
                migration: Migration::new(now),
            });
        }
        // A new leader needs its predecessor until it is the controller.
        if let Some(leader) = role.leader.filter(|_| !role.is_leader || self.controller.is_some()) {
            if !role.is_leader && self.last_leader != Some(leader) {
                tracing::info!(term = role.term, "node {leader} is the controller");
            }
            self.last_leader = Some(leader);
        }
        // Publish the status first: nobody may see effects of the new role together with the old status.
        self.publish();
        self.roles.send_replace(role);
    }

    /// Proposes a change that no broker or client has requested.
    pub(super) fn propose_internal(
        &mut self,
        what: &'static str,
        decide: impl FnOnce(&Image) -> Decision<()> + Send + 'static,
    ) {
        let (reply, answer) = oneshot::channel();
        let ask = DecisionProposal::new(move |image: &Image| Ok::<_, Infallible>(decide(image)), reply);
        self.propose(Box::new(ask));
        self.runtime.spawn(async move {
            if let Ok(Err(why)) = answer.await {
                tracing::warn!(%why, "failed to write a metadata change, retrying: {what}");
            }
        });
    }

    /// Proposes records that were decided on the controller's present image, if there are any.
    fn propose_records(&mut self, what: &'static str, records: Vec<Record>) {
        if !records.is_empty() {
            self.propose_internal(what, |_| Decision::new(records, ()));
        }
    }

    /// The periodic work of the controller.
    pub(super) fn act_as_controller(&mut self) -> Result<(), NodeError> {
        let now = self.now();
        let Some(state) = &mut self.controller else { return Ok(()) };
        if state.image.cluster_id().is_empty() || state.image.metadata_version() == 0 {
            let first = FirstStart { cluster_id: self.runtime.identity() };
            let level = self.settings.first_level;
            let user = self.settings.first_user.clone().map(|user| (self.runtime.cluster_secret(), user));
            self.propose_internal("the cluster's first records", move |image| {
                let records = controller::bootstrap_at(image, first, level);
                match &user {
                    Some((secret, user)) => controller::add_first_user(records, secret, user),
                    None => records,
                }
            });
            return self.run_effects();
        }
        if !state.image.is_migrated() {
            self.migrate();
            return self.run_effects();
        }
        let verdict = state.liveness.verdict(now, &state.image);
        if state.liveness.demotion_reasons() != state.image.demotion_reasons() {
            log_demotion_reasons(state.image.demotion_reasons(), state.liveness.demotion_reasons());
            state.image.set_demotion_reasons(state.liveness.demotion_reasons().clone());
            state.hands_over = true;
            state.moves.wake();
        }
        let returns_to = state.leader_return.due(now, &state.image);
        if !verdict.is_empty() {
            // The verdict may have been written already.
            let decision = controller::update_broker_states(&state.image, &verdict);
            for (node, _) in verdict.fence.iter().filter(|_| !decision.records.is_empty()) {
                tracing::warn!(
                    node = node.0,
                    "node {node} is fenced: it has stopped, or sent no heartbeat for cluster.session_timeout_ms"
                );
            }
            self.propose_records("brokers that are fenced, active or stopping", decision.records);
        }
        if let Some(state) = &mut self.controller {
            let decision = state.comparisons.elect(now, &state.image);
            log_comparisons(&decision.reply);
            self.propose_records("leaders with the best logs", decision.records);
        }
        // A large entry may not reach the successor, which then could not take over.
        let is_leaving = self.hand_over_if_demoted();
        if let Some(state) = self.controller.as_mut().filter(|state| state.hands_over && !is_leaving) {
            let records = controller::hand_over_leaders(&state.image, controller::LEADER_MOVES_PER_ROUND).records;
            // Later changes of a partition take the demotion reasons into account by themselves.
            state.hands_over = !records.is_empty();
            self.propose_records("partitions led by brokers without demotion reasons", records);
        }
        if let Some((state, mut to)) = self.controller.as_ref().zip(returns_to) {
            to.retain(|node| !self.controller_client.has_damaged_replicas(*node));
            let records = controller::return_leaders(&state.image, &to, controller::LEADER_MOVES_PER_ROUND).records;
            self.propose_records("partitions led by their preferred replicas", records);
        }
        self.move_replicas();
        self.propose_commits();
        self.run_effects()
    }

    /// Decides this proposal and the queued ones, as one entry.
    pub(super) fn propose(&mut self, first: Box<dyn Proposal>) {
        let Some(mut batch) = self.new_batch().filter(|_| !self.awaits_migration()) else {
            return first.answer(Err(ProposeError::NotController { leader: self.raft.role().leader }));
        };
        batch.take(first);
        let mut behind = None;
        while behind.is_none() && !batch.is_full() && batch.len() < PROPOSALS_PER_ENTRY {
            match self.commands.try_recv() {
                Ok(Command::Propose(next)) => batch.take(next),
                Ok(other) => behind = Some(other),
                Err(_) => break,
            }
        }
        self.write_batch(batch);
        match behind {
            Some(Command::Listen(listener, reply)) => self.publisher.listen(listener, reply),
            // The loop in [`Node::run`] then sees a closed channel.
            Some(Command::Close(reply)) => {
                let _ = reply.send(());
                self.commands.close();
            }
            Some(Command::Propose(_)) | None => {}
        }
    }

    fn next_entry(&self) -> EntryId {
        EntryId { index: self.raft.last_index() + 1, term: self.raft.role().term }
    }

    /// An empty batch for the next entry. `None` on other nodes than the controller.
    pub(super) fn new_batch(&self) -> Option<ProposalBatch> {
        let state = self.controller.as_ref()?;
        Some(ProposalBatch::new(&state.image, offset_and_epoch(self.next_entry()), self.entry_bytes_max()))
    }

    /// Proposes the batch as the next entry.
    pub(super) fn write_batch(&mut self, batch: ProposalBatch) {
        let EntryId { index, term } = self.next_entry();
        let Some(state) = &mut self.controller else { return };
        let ProposalBatch { image, records, decided, .. } = batch;
        if records.is_empty() {
            // The decision may depend on entries that are not committed yet: answer after the last of them.
            match state.waiting.back_mut() {
                Some((_, waiting)) => waiting.extend(decided),
                None => decided.into_iter().for_each(|(proposal, outcome)| proposal.answer(outcome)),
            }
        } else {
            let number = self.next_number;
            self.next_number += 1;
            let data = Facts { term, records }.to_bytes().into();
            self.raft.handle(self.runtime.monotonic(), Input::Propose { number, data });
            let outcome = self.outcome(number);
            match (outcome, &mut self.controller) {
                (Ok(at), Some(state)) if at == (EntryId { index, term }) => {
                    state.image = image;
                    state.waiting.push_back((at, decided));
                }
                (Ok(at), _) => {
                    // This is a bug, since only this function appends. The decisions may or may not be applied.
                    tracing::error!(index = at.index, expected = index, "a Raft entry has an unexpected index");
                    decided.into_iter().for_each(|(proposal, _)| proposal.answer(Err(ProposeError::Unknown)));
                }
                (Err(why), _) => {
                    let refused = || Err(ProposeError::NotNow(why.to_string()));
                    decided.into_iter().for_each(|(proposal, _)| proposal.answer(refused()));
                }
            }
        }
    }

    /// Returns Raft's result for a proposal, which is available immediately. Other effects are carried out in order.
    pub(super) fn outcome(&mut self, number: u64) -> Result<EntryId, RaftError> {
        // After an error the node ends, and carries out no further effects.
        if let Err(why) = self.run_effects() {
            self.failed = Some(why);
        }
        match self.proposed.take() {
            Some((of, outcome)) if of == number => outcome,
            _ => Err(RaftError::NotReady),
        }
    }

    pub(super) fn request(&mut self, from: NodeId, request: Request, reply: Reply) {
        if let Request::Forward { frame, .. } = &request
            && !(self.is_for_controller)(frame)
        {
            return self.serve_forwarded(request, reply, None);
        }
        if self.controller.is_none() || self.awaits_migration() {
            let leader = self.raft.role().leader.filter(|leader| *leader != self.raft.own().node());
            return self.reply(reply, &Answer::Refused(RequestError::NotController { leader }));
        }
        let now = self.now();
        if let (Request::Register(_), Some(state)) = (&request, &mut self.controller)
            && state.liveness.defers_registration(now, from, &state.image)
        {
            if !std::mem::replace(&mut state.has_deferred, true) {
                tracing::info!("registrations wait until each broker has been heard or is fenced");
            }
            return self.reply(reply, &Answer::Refused(RequestError::Unknown));
        }
        match request {
            Request::Heartbeat(heartbeat) => {
                let Some(state) = &mut self.controller else { return };
                let stops = heartbeat.wants_shutdown && from == self.raft.own().node();
                let answer = match state.liveness.heartbeat(now, from, heartbeat, &state.image) {
                    Ok(answer) => Answer::Heartbeat(answer),
                    Err(why) => Answer::Refused(why.into()),
                };
                self.reply(reply, &answer);
                // Changes of rights wait for this.
                if self.status.borrow().applied_by_all != self.applied_by_all() {
                    self.publish();
                }
                if stops {
                    self.resign();
                }
            }
            Request::Register(_)
            | Request::AlterPartitions(_)
            | Request::AllocateProducerIds { .. }
            | Request::ShortenedLogs { .. }
            | Request::LeadersLack(_)
            | Request::GiveUpLogs(_)
            | Request::OfferStaleCopies(_) => {
                let proposal = self.proposal(from, request, reply);
                self.propose(proposal);
            }
            Request::RemoteBatch(_) => self.queue_commits(from, request, reply),
            Request::LogEnds { broker_epoch, ends } => {
                let Some(state) = &mut self.controller else { return };
                state.comparisons.report(now, &state.image, from, broker_epoch, &ends);
                self.reply(reply, &Answer::Decided);
            }
            Request::Voter(requested) => {
                let step = self.change_voter(&requested);
                self.reply(reply, &Answer::Voter(step));
            }
            // This node has just become the controller, and its broker is not running yet. Nothing was decided.
            Request::Forward { .. } if self.forwarded.borrow().is_none() => {
                self.reply(reply, &Answer::Refused(RequestError::NotController { leader: None }));
            }
            Request::Forward { .. } => self.serve_forwarded(request, reply, None),
        }
    }

    /// Lets another voter become the controller once the partitions of this stopping node have moved, so that the cluster needs
    /// no election after the stop. It is tried once, since no change is accepted during the attempt.
    fn resign(&mut self) {
        let Some(state) = self.controller.as_mut().filter(|state| !state.has_resigned) else { return };
        let has_moved = self.image.broker(self.raft.own().node()).is_some_and(|own| own.in_controlled_shutdown);
        let successor = self.raft.successor().filter(|to| state.image.is_active(*to) && self.transport.is_up(*to));
        if let Some(to) = successor.filter(|_| has_moved) {
            state.has_resigned = true;
            tracing::info!(node = to.0, "transferring leadership to node {to} before this node stops");
            self.raft.handle(self.runtime.monotonic(), Input::TransferLeader { to });
        }
    }

    /// The position up to which all active brokers have applied the metadata; `None` on other nodes than the controller.
    pub(super) fn applied_by_all(&self) -> Option<Offset> {
        let state = self.controller.as_ref()?;
        Some(state.liveness.applied_by_all([&self.image, &state.image]))
    }

    /// Serves a forwarded request.
    pub(super) fn serve_forwarded(&self, request: Request, reply: Reply, markers: Option<Unstarted>) {
        let (Request::Forward { listener, frame, client }, Some(forwarded)) =
            (request, self.forwarded.borrow().clone())
        else {
            // This node's broker is not running yet.
            return self.reply(reply, &Answer::Refused(RequestError::Unknown));
        };
        let transport = self.transport.clone();
        self.serving.spawn(async move {
            let serving = forwarded.serve(listener, client, frame);
            let response = match markers {
                Some(markers) => markers.serve(serving).await,
                None => serving.await,
            };
            let answer = match response {
                Some(frame) => Answer::Forwarded { frame },
                None => Answer::Refused(RequestError::Invalid("it cannot be served".into())),
            };
            reply.send(&*transport, &answer);
        });
    }

    /// The proposal for a broker's request that writes records. The request is answered when the decision has been applied and
    /// its listeners have run on this node.
    pub(super) fn proposal(&self, from: NodeId, request: Request, reply: Reply) -> Box<dyn Proposal> {
        let (sender, outcome) = oneshot::channel();
        let decide = move |image: &Image| {
            request.decide(image, from).unwrap_or_else(|| Err(RequestError::Invalid("it writes no records".into())))
        };
        let proposal: Box<dyn Proposal> = Box::new(DecisionProposal::new(decide, sender));
        let (transport, leader) = (self.transport.clone(), self.raft.role().leader);
        let applied = self.publisher.images();
        self.runtime.spawn(async move {
            let answer = match outcome.await {
                Ok(Ok(decided)) => decided.answer(&applied.borrow()),
                Ok(Err(ProposeError::Refused(why))) => Answer::Refused(why),
                Ok(Err(ProposeError::NotController { .. })) => Answer::Refused(RequestError::NotController { leader }),
                Ok(Err(why)) => {
                    tracing::debug!(%why, "a broker's request was not carried out");
                    Answer::Refused(RequestError::Unknown)
                }
                Err(_) => Answer::Refused(RequestError::Unknown),
            };
            reply.send(&*transport, &answer);
        });
        proposal
    }

    pub(super) fn reply(&self, reply: Reply, answer: &Answer) {
        reply.send(&*self.transport, answer);
    }
}

fn log_comparisons(Compared { partitions, absent }: &Compared) {
    if *partitions > 0 {
        tracing::info!(partitions, "the logs of the candidates were compared, and the best ones lead");
    }
    for node in absent {
        tracing::warn!(
            node = node.0,
            "leaders were elected without the logs of node {node}: it has not answered within \
             cluster.log_comparison_timeout_ms; start it, because it may have records that the others lack"
        );
    }
}

fn log_demotion_reasons(before: &DemotionReasons, now: &DemotionReasons) {
    for (node, demotion_reasons) in &now.brokers {
        let known = before.brokers.get(node);
        for (reason, text) in demotion_reasons {
            if known.is_none_or(|known| !known.contains_key(reason)) {
                tracing::warn!(
                    node = node.0,
                    "node {node} should not lead partitions: {text}; in-sync replicas on other nodes take over"
                );
            }
        }
    }
    for node in before.brokers.keys().filter(|node| !now.brokers.contains_key(node)) {
        tracing::info!(node = node.0, "node {node} may lead partitions again");
    }
    for (one, other) in now.cut_links.difference(&before.cut_links) {
        tracing::warn!(
            "nodes {one} and {other} have no replication connection, although both run: check the network and firewalls between \
             their replication addresses"
        );
    }
    for (one, other) in before.cut_links.difference(&now.cut_links) {
        tracing::info!(
            "the replication connection between nodes {one} and {other} works again, or one of them has stopped"
        );
    }
}
