//! Runs the metadata's Raft group.
//!
//! - [`controller`]: the controller, on the node that leads the group. [`reply`]: its answers.
//! - [`commits`]: the controller's queue for the commits of tiered storage.
//! - [`large`]: snapshots and entries that grow with the cluster.
//! - [`members`]: the members of the group and their addresses.
//! - [`messages`]: what other nodes send.
//! - [`moves`]: drains, topics that get more replicas, and rebalances.
//! - [`older_copy`]: a data directory that was put back to a snapshot, or cloned.
//! - [`sole_voter`]: a group with one voter.
//! - [`outlier`]: compares this node's clock and storage with those of the others.
//!
//! One task owns the node and its parts ([`Persister`], [`PeerLiveness`], [`JoinState`]), so they need no lock.
//! The node has its own thread, so that serving clients does not delay Raft's heartbeats, and it never blocks: a task
//! writes to the disk and reports back, and another task calls the listeners ([`super::publisher`]).

mod commits;
mod controller;
mod copies;
mod joining;
mod large;
mod members;
mod messages;
mod migration;
mod moves;
mod older_copy;
mod outlier;
mod peer_liveness;
mod persister;
mod reply;
mod sole_voter;
#[cfg(test)]
mod tests;

pub use self::older_copy::Evidence;

use self::controller::ControllerState;
pub use self::copies::Copies;
use self::joining::JoinState;
use self::large::Large;
use self::members::AddressProbes;
use self::older_copy::Comparisons;
use self::peer_liveness::PeerLiveness;
use self::persister::Persister;
use self::reply::Reply;
use super::alter_partition;
use super::controller_client::ControllerClient;
use super::disk::{Disk, DiskError};
use super::lost_nodes::LostNodes;
use super::network::RaftNetwork;
use super::publisher::{Publisher, Update};
use bytes::Bytes;
use chronik_core::ids::{LeaderEpoch, NodeId, Offset};
use chronik_core::metadata::controller::{CoordinatorReplicas, FirstUser};
use chronik_core::metadata::features::Feature;
use chronik_core::metadata::in_sync_changes::in_sync_changes;
use chronik_core::metadata::raft::{
    Committed, Effect, EntryId, Input, Joining, Kind, Member, MetadataRaft, OpenError, Progress, RaftError, Recovered,
    Role, Settings, Snapshot,
};
use chronik_core::metadata::records::{Facts, NotARecord};
use chronik_core::metadata::requests::{Answer, ForwardedClient, Request};
use chronik_core::metadata::starts::Starts;
use chronik_core::metadata::{ApplyError, ClusterDefaults, Delta, Image, Position};
use chronik_core::raft_transport::Replaced;
use chronik_core::raft_transport::{Event, Message, Peer};
use chronik_core::time::Monotonic;
use chronik_proto_cluster::frames::ASK_TO_JOIN;
use chronik_proto_kafka::Uuid;
use chronik_replicas::metadata::writer::Command;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::observer::Observer;
use chronik_runtime::{Runtime, lock, watch};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How often the status is updated.
const STATUS_EVERY: Duration = Duration::from_millis(100);

/// Why the node must stop. The process must exit, since its state may be wrong.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("the metadata log failed; restart the broker once its disk is in order")]
    Disk(#[from] DiskError),
    #[error("the metadata cannot be restored")]
    Open(#[from] OpenError),
    #[error("metadata entry {index} is not supported by this release; a later release has probably written it: {why}")]
    NotUnderstood { index: u64, why: String },
    #[error("metadata entry {index} is inconsistent with earlier entries")]
    Contradiction { index: u64, source: ApplyError },
    #[error(
        "this data directory was replaced; node {node} now uses directory {directory} (node {reported_by} says so): start this node \
         with that directory, or move this one away if that is lost"
    )]
    Replaced { node: NodeId, directory: Uuid, reported_by: NodeId },
    /// The directory has another id now. The node must be started again.
    #[error(
        "the data directory is an older copy of that of node {node}, such as a snapshot or a clone: {evidence}. It gives up its vote \
         and its in-sync status, keeps its logs, and joins the cluster at its next start"
    )]
    OlderCopy { node: NodeId, evidence: Evidence },
}

/// The state of the Raft group, as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct QuorumStatus {
    pub role: Role,
    pub members: Vec<(Member, bool)>,
    pub progress: Vec<Progress>,
    pub last_index: u64,
    pub committed: u64,
    /// When this node lost contact with the leader. `None` while it has contact, or is the leader itself.
    pub silent_since: Option<Monotonic>,
    /// Why the leader refuses to let this node join.
    pub refusal: Option<String>,
    /// The reason is that its former data directory has the only copy of records.
    pub lacks_only_copy: bool,
    /// The data directory is an older copy, and has not joined with its new id yet.
    pub is_older_copy: bool,
    /// The position up to which all active brokers have applied the metadata. Only the controller knows it.
    pub applied_by_all: Option<Offset>,
    pub lost: LostNodes,
    /// The running nodes of earlier releases, with their versions, while they keep this node from serving.
    pub earlier_releases: BTreeMap<NodeId, String>,
}

/// A request of this node's own broker to the controller on this node.
pub struct LocalRequest {
    pub request: Request,
    pub reply: oneshot::Sender<Answer>,
}

/// Serves clients' requests that other nodes forward.
pub trait Forwarded: Send + Sync {
    /// The response to a request of the listener with that name, both without their length prefix.
    fn serve(
        &self,
        listener: String,
        client: Option<ForwardedClient>,
        frame: Bytes,
    ) -> Pin<Box<dyn Future<Output = Option<Bytes>> + Send>>;
}

/// The parts of a [`Node`].
pub struct Parts {
    pub runtime: Runtime,
    pub own: Member,
    pub settings: Settings,
    pub session: Duration,
    pub leader_return_delay: Duration,
    pub log_comparison_timeout: Duration,
    pub coordinator_replicas: [CoordinatorReplicas; 3],
    pub registry_replicas: CoordinatorReplicas,
    pub disk: Arc<Disk>,
    pub recovered: Recovered,
    pub defaults: ClusterDefaults,
    pub transport: Arc<dyn RaftNetwork>,
    pub events: mpsc::Receiver<Event>,
    pub commands: mpsc::Receiver<Command>,
    pub locals: mpsc::Receiver<LocalRequest>,
    pub controller_client: Arc<ControllerClient>,
    pub publisher: Publisher,
    pub roles: watch::Sender<Role>,
    pub status: watch::Sender<QuorumStatus>,
    /// The addresses of the configured voters, for use until the group's own membership is known.
    pub configured: Vec<Peer>,
    pub forwarded: watch::Receiver<Option<Arc<dyn Forwarded>>>,
    /// See [`super::opening::Opening::is_for_controller`].
    pub is_for_controller: fn(&[u8]) -> bool,
    /// The runtime that serves clients.
    pub serving: Runtime,
    /// This node is not in a cluster yet. It sends join requests to the configured voters.
    pub joining: bool,
    /// See [`super::disk::Start::awaits_voters`].
    pub awaits_voters: bool,
    pub starts: Starts,
    /// The first user, if this node writes the first records of the cluster.
    pub first_user: Option<FirstUser>,
    /// The levels of these records.
    pub first_level: fn(&Feature) -> i16,
    /// `--replace`: the node's previous data directory is lost for good.
    pub replaces: bool,
    /// How long an unreachable data directory keeps its membership when the node joins with another one.
    pub replace_after: Duration,
    /// How long expiry ignores a jump of the only voter's clock.
    pub jump_hold: Duration,
    /// `cluster.slow_disk_ms`
    pub slow_disk_threshold: Duration,
    pub metrics: Arc<Metrics>,
    /// Observes the metadata, in the simulator.
    pub observer: Option<Arc<dyn Observer>>,
}

/// What this node decides by while it is the controller.
struct ControllerSettings {
    session: Duration,
    leader_return_delay: Duration,
    log_comparison_timeout: Duration,
    coordinator_replicas: Vec<CoordinatorReplicas>,
    first_user: Option<FirstUser>,
    first_level: fn(&Feature) -> i16,
    replace_after: Duration,
}

/// This node's member of the Raft group.
pub struct Node {
    runtime: Runtime,
    settings: ControllerSettings,
    persister: Persister,
    raft: MetadataRaft,
    /// The metadata image after the last applied entry.
    image: Arc<Image>,
    defaults: ClusterDefaults,
    controller: Option<ControllerState>,
    transport: Arc<dyn RaftNetwork>,
    events: mpsc::Receiver<Event>,
    commands: mpsc::Receiver<Command>,
    locals: mpsc::Receiver<LocalRequest>,
    controller_client: Arc<ControllerClient>,
    publisher: Publisher,
    roles: watch::Sender<Role>,
    status: watch::Sender<QuorumStatus>,
    status_at: Monotonic,
    /// The configured voters, and the leaders that they have named to this node while it joined.
    configured: Vec<Peer>,
    forwarded: watch::Receiver<Option<Arc<dyn Forwarded>>>,
    is_for_controller: fn(&[u8]) -> bool,
    serving: Runtime,
    large: Large,
    /// The result of the last proposal, which Raft reports immediately.
    proposed: Option<(u64, Result<EntryId, RaftError>)>,
    next_number: u64,
    copies: Copies,
    peers: PeerLiveness,
    last_leader: Option<NodeId>,
    join: JoinState,
    starts: Starts,
    outlier: outlier::OutlierDetector,
    comparisons: Comparisons,
    awaits_voters: bool,
    address_probes: AddressProbes,
    metrics: Arc<Metrics>,
    observer: Option<Arc<dyn Observer>>,
    /// The node must end for this reason.
    failed: Option<NodeError>,
}

impl Node {
    pub fn open(parts: Parts) -> Result<Self, NodeError> {
        let now = parts.runtime.monotonic();
        let image = match &parts.recovered.snapshot {
            Some(snapshot) => restore(&parts.defaults, snapshot)?,
            None => Image::empty(parts.defaults.clone()),
        };
        let seed = parts.runtime.seed();
        let silence_max = parts.settings.tick * (2 * parts.settings.election_ticks) as u32;
        let is_older_copy =
            parts.recovered.snapshot.is_some() && parts.recovered.node_of(parts.own.directory_id()).is_none();
        let large = Large::new(&parts.settings);
        let outlier = outlier::OutlierDetector::new(&parts);
        let raft = MetadataRaft::open(now, parts.own, parts.settings, seed, parts.recovered, Default::default())?;
        let mut node = Self {
            settings: ControllerSettings {
                session: parts.session,
                leader_return_delay: parts.leader_return_delay,
                log_comparison_timeout: parts.log_comparison_timeout,
                coordinator_replicas: [&parts.coordinator_replicas[..], &[parts.registry_replicas]].concat(),
                first_user: parts.first_user,
                first_level: parts.first_level,
                replace_after: parts.replace_after,
            },
            persister: Persister::new(parts.disk),
            raft,
            image: Arc::new(image),
            defaults: parts.defaults,
            controller: None,
            transport: parts.transport,
            events: parts.events,
            commands: parts.commands,
            locals: parts.locals,
            controller_client: parts.controller_client,
            publisher: parts.publisher,
            roles: parts.roles,
            status: parts.status,
            status_at: now,
            configured: parts.configured,
            forwarded: parts.forwarded,
            is_for_controller: parts.is_for_controller,
            runtime: parts.runtime,
            serving: parts.serving,
            observer: parts.observer,
            failed: None,
            large,
            proposed: None,
            next_number: 1,
            copies: Copies::default(),
            peers: PeerLiveness::new(silence_max, now),
            last_leader: None,
            join: JoinState::new(parts.joining, is_older_copy, parts.replaces),
            starts: parts.starts,
            outlier,
            comparisons: Comparisons::default(),
            awaits_voters: parts.awaits_voters,
            address_probes: AddressProbes::default(),
            metrics: parts.metrics,
        };
        node.publisher.push(Update { image: node.image.clone(), delta: Delta::default(), answers: Vec::new() });
        node.set_peers();
        Ok(node)
    }

    fn now(&self) -> Monotonic {
        self.runtime.monotonic()
    }

    /// Runs until the node is closed. After an error the process must exit.
    pub fn run(mut self) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(async move {
            let ended = self.run_until_closed().await;
            if let Err(NodeError::OlderCopy { .. }) = ended {
                self.persister.disk.change_directory_id().await?;
            }
            ended
        })
    }

    async fn run_until_closed(&mut self) -> Result<(), NodeError> {
        self.run_effects()?;
        self.campaign_if_sole_voter()?;
        loop {
            self.act_as_controller()?;
            self.publisher.flush();
            self.report()?;
            self.persist_next();
            let (runtime, deadline) = (self.runtime.clone(), self.raft.deadline());
            tokio::select! {
                biased;
                persisted = self.persister.written() => {
                    lock(&self.controller_client.confirmation).metadata_write_ends(self.now());
                    let number = persisted?;
                    self.raft.handle(self.runtime.monotonic(), Input::Persisted { number });
                }
                (index, image) = self.large.encoded() => self.snapshot_encoded(index, image),
                (requested, answers) = self.address_probes.finished() => self.address_probed(requested, answers),
                // These are few. The own broker's heartbeats do not wait until other nodes stop sending.
                local = self.locals.recv() => match local {
                    Some(LocalRequest { request, reply }) => {
                        let own = self.raft.own().node();
                        self.request(own, request, Reply::Local(reply));
                    }
                    None => return Ok(()),
                },
                event = self.events.recv() => match event {
                    Some(event) => self.handle_event(event),
                    None => return Ok(()),
                },
                command = self.commands.recv() => match command {
                    Some(Command::Propose(proposal)) => self.propose(proposal),
                    Some(Command::Listen(listener, reply)) => self.publisher.listen(listener, reply),
                    Some(Command::Close(reply)) => {
                        let _ = reply.send(());
                        return Ok(());
                    }
                    None => return Ok(()),
                },
                () = runtime.sleep_until(deadline) => self.raft.handle(self.runtime.monotonic(), Input::Tick),
            }
            // Nor do Raft's heartbeats. A follower reads its messages first, because they may prevent an election.
            if self.controller.is_some() && self.raft.deadline() <= self.now() {
                self.raft.handle(self.now(), Input::Tick);
            }
            self.run_effects()?;
        }
    }

    fn persist_next(&mut self) {
        if self.persister.is_writing() {
            return;
        }
        if let Some(observer) = &self.observer {
            observer.metadata_persists(self.persister.has_waiting());
        }
        if self.persister.has_waiting() {
            self.persister.begin(self.runtime.wall());
            lock(&self.controller_client.confirmation).metadata_write_begins(self.now());
        }
    }

    /// Carries out Raft's effects until there are no more.
    fn run_effects(&mut self) -> Result<(), NodeError> {
        if let Some(why) = self.failed.take() {
            return Err(why);
        }
        while let Some(effect) = self.raft.poll_effect() {
            match effect {
                Effect::Send { to, .. } if !self.is_compared_with(to) => {}
                Effect::Send { to, message } => self.transport.send(to, Message::Raft(message)),
                Effect::Persist(persist) => self.persister.push(*persist),
                Effect::Apply(entries) => self.apply(entries)?,
                Effect::Install(snapshot) => self.install(&snapshot)?,
                Effect::Proposed { number, at } => self.proposed = Some((number, Ok(at))),
                Effect::Refused { number, why } => self.proposed = Some((number, Err(why))),
                // Unused: clients read this node's image, which may be behind.
                Effect::ReadReady { .. } => {}
                Effect::Role(role) => self.role(role),
                Effect::TakeSnapshot => self.take_snapshot(),
                Effect::SnapshotTooLarge { bytes, max } => {
                    tracing::error!(
                        "a snapshot of the metadata has {bytes} bytes, and may have {max}: its log stays long"
                    );
                }
                Effect::UnknownSender { node } => self.request_identity(node),
            }
        }
        Ok(())
    }

    fn apply(&mut self, entries: Vec<Committed>) -> Result<(), NodeError> {
        let mut image = Image::clone(&self.image);
        let mut delta = Delta::default();
        let mut answers = Vec::new();
        let Some(last) = entries.last().map(|entry| entry.at.index) else { return Ok(()) };
        for Committed { at, kind } in entries {
            let (index, epoch) = offset_and_epoch(at);
            let mut content = Bytes::new();
            let applied = match kind {
                Kind::Data(data) => {
                    let facts = Facts::from_bytes(&data).map_err(|why| not_understood(at.index, &why))?;
                    content = data;
                    image.apply_facts(index, at.term, &facts, &mut delta)
                }
                Kind::Empty => image.apply_entry(index, epoch, &[], &mut delta),
                Kind::Membership(membership) => {
                    if membership.is_some() {
                        self.set_peers();
                        // Publish first: a caller that learns of the committed change must not see the old members.
                        self.publish();
                    }
                    image.apply_entry(index, epoch, &[], &mut delta)
                }
            };
            let outcome = applied.map_err(|source| NodeError::Contradiction { index: at.index, source })?;
            if let Some(observer) = &self.observer {
                observer.metadata_applied(at, &content, &image);
            }
            self.complete_proposals(at, &outcome, &mut answers);
        }
        if let Some(state) = &self.controller {
            let mut image = image.clone();
            image.set_demotion_reasons(state.image.demotion_reasons().clone());
            alter_partition::log_moves(&image, in_sync_changes(&self.image, &image, &delta), &self.metrics);
            log_unfenced(&self.image, &image);
        }
        self.image = Arc::new(image);
        self.join.is_joining &= !self.raft.membership().configuration.contains(self.raft.own().id());
        self.store_cluster_id();
        self.publisher.push(Update { image: self.image.clone(), delta, answers });
        self.raft.handle(self.now(), Input::Applied { index: last });
        Ok(())
    }

    fn install(&mut self, snapshot: &Snapshot) -> Result<(), NodeError> {
        let image = restore(&self.defaults, snapshot)?;
        let delta = super::publisher::difference(&self.image, &image);
        if let Some(observer) = &self.observer {
            observer.snapshot_installed(snapshot.at, &image);
        }
        self.image = Arc::new(image);
        self.store_cluster_id();
        self.set_peers();
        self.join.is_joining &= !self.raft.membership().configuration.contains(self.raft.own().id());
        self.publisher.push(Update { image: self.image.clone(), delta, answers: Vec::new() });
        self.raft.handle(self.now(), Input::Applied { index: snapshot.at.index });
        Ok(())
    }

    /// Announces the cluster id to other nodes, and stores it for the next start.
    fn store_cluster_id(&self) {
        let id = self.image.id_among_nodes();
        if id.is_empty() || self.transport.cluster_id() == id {
            return;
        }
        self.transport.set_cluster_id(&id);
        let disk = self.persister.disk.clone();
        self.runtime.spawn(async move {
            if let Err(why) = disk.set_cluster_id(id).await {
                // The next process reads the id from the metadata instead, a little later.
                tracing::debug!(error = &why as &dyn std::error::Error, "the cluster's id was not written");
            }
        });
    }

    fn report(&mut self) -> Result<(), NodeError> {
        let now = self.now();
        if now < self.status_at {
            return Ok(());
        }
        self.status_at = now + STATUS_EVERY;
        if let Some(Replaced { directory_id, reported_by }) = self.transport.replaced() {
            let node = self.raft.own().node();
            return Err(NodeError::Replaced { node, directory: Uuid(directory_id), reported_by });
        }
        self.compare_directory();
        self.await_voters();
        self.maintain_members();
        self.detect_outlier();
        self.hand_over_if_unwritable();
        self.hand_over_if_demoted();
        // The node was unregistered and has been started again.
        self.join.is_joining |= self.transport.is_removed();
        if self.join.poll_request(now) {
            // Only the leader accepts the request.
            let requested = Joining { member: self.raft.own().clone(), replaces: self.join.replaces };
            let body: Bytes = [&[ASK_TO_JOIN], &requested.to_bytes()[..]].concat().into();
            for peer in &self.configured {
                self.transport.send(peer.node, Message::Ask { number: 0, body: body.clone() });
            }
        }
        self.peers.lost.retain(|node| self.image.broker(node).is_some() && !self.transport.is_up(node));
        self.publish();
        Ok(())
    }

    /// Updates the published status.
    fn publish(&mut self) {
        let now = self.now();
        let silent_since = self.peers.check_leader(self.raft.own().node(), self.raft.role().leader, now);
        let membership = self.raft.membership();
        let members = membership.members.iter().filter(|member| membership.configuration.contains(member.id()));
        let members = members.map(|member| (member.clone(), membership.configuration.is_voter(member.id())));
        self.status.send_replace(QuorumStatus {
            role: self.raft.role(),
            members: members.collect(),
            progress: self.raft.progress(),
            last_index: self.raft.last_index(),
            committed: self.raft.committed(),
            silent_since,
            refusal: self.join.refusal().cloned(),
            lacks_only_copy: self.join.lacks_only_copy(),
            is_older_copy: self.join.is_older_copy,
            applied_by_all: self.applied_by_all(),
            lost: self.peers.lost.clone(),
            earlier_releases: self.blocking_releases(),
        });
    }
}

/// Logs brokers that were unfenced. Called on the controller.
fn log_unfenced(before: &Image, after: &Image) {
    for broker in after.brokers().values().filter(|broker| !broker.fenced) {
        if before.broker(broker.id).is_none_or(|was| was.fenced) {
            tracing::info!(node = broker.id.0, "node {} is active: it may lead partitions", broker.id);
        }
    }
}

/// An entry's index and term, in the types of the image. Raft keeps both far below the maximum.
pub(super) fn offset_and_epoch(at: EntryId) -> (Offset, LeaderEpoch) {
    let index = i64::try_from(at.index).unwrap_or(i64::MAX);
    (Offset(index), LeaderEpoch(i32::try_from(at.term).unwrap_or(i32::MAX)))
}

pub(super) fn not_understood(index: u64, why: &NotARecord) -> NodeError {
    NodeError::NotUnderstood { index, why: why.to_string() }
}

/// An image as the content of a snapshot.
pub(super) fn encode(image: &Image, term: u64) -> Bytes {
    Facts { term, records: image.to_records() }.to_bytes().into()
}

pub(super) fn restore(defaults: &ClusterDefaults, snapshot: &Snapshot) -> Result<Image, NodeError> {
    let index = snapshot.at.index;
    // The first snapshot is empty.
    let records = match snapshot.image.is_empty() {
        true => Vec::new(),
        false => Facts::from_bytes(&snapshot.image).map_err(|why| not_understood(index, &why))?.records,
    };
    let mut image = Image::empty(defaults.clone());
    let mut next = Offset::ZERO;
    for record in &records {
        image
            .apply(next, LeaderEpoch(0), record, &mut Delta::default())
            .map_err(|source| NodeError::Contradiction { index, source })?;
        next = next + 1;
    }
    let (at, epoch) = offset_and_epoch(snapshot.at);
    Ok(image.at(Position { next: at + 1, epoch }))
}
