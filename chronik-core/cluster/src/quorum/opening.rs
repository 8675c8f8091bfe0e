//! Opens this node's member of the metadata's Raft group. Before, the node creates or joins its cluster if it is in none.

use super::bootstrap::{self, BootstrapError, BootstrapOptions, Outcome};
use super::controller_client::ControllerClient;
use super::disk::{AFTER_DAMAGE, Disk, DiskError, Start};
use super::network::RaftNetwork;
use super::node::{Forwarded, Node, NodeError, Parts, QuorumStatus};
use super::publisher::{self, PublisherTask};
use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::FirstUser;
use chronik_core::metadata::features::Feature;
use chronik_core::metadata::raft::{Found, Member, OpenError, Recovered, Role, Settings};
use chronik_core::metadata::{ClusterDefaults, Image};
use chronik_core::problems::Remedy;
use chronik_core::raft_transport::{Event, Peer};
use chronik_replicas::metadata::settings::{coordinator_replicas, internal_replicas};
use chronik_replicas::metadata::super_users;
use chronik_replicas::metadata::writer::Command;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::observer::Observer;
use chronik_runtime::{Runtime, watch};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Messages queued for the node: enough for seconds. Further ones are dropped, and Raft sends them again.
pub const EVENTS_MAX: usize = 4_096;
/// Queued proposals, and queued requests of this node's own broker.
const COMMANDS_MAX: usize = 256;

/// Why a node cannot take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum OpeningError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("this node was to create its cluster with another --first-user: start it with the same file again")]
    FirstUser,
}

impl OpeningError {
    /// See [`DiskError::remedy`].
    pub fn remedy(&self) -> Option<&'static [Remedy]> {
        match self {
            Self::Disk(why) => why.remedy(),
            Self::Node(NodeError::Open(OpenError::Damaged(_))) => Some(AFTER_DAMAGE),
            _ => None,
        }
    }
}

/// The node's ends of its connections to the rest of the process.
pub struct NodeChannels {
    commands: mpsc::Receiver<Command>,
    roles: watch::Sender<Role>,
    roles_seen: watch::Receiver<Role>,
    status: watch::Sender<QuorumStatus>,
    forwarded: watch::Receiver<Option<Arc<dyn Forwarded>>>,
}

/// The other ends.
pub struct NodeHandle {
    pub commands: mpsc::Sender<Command>,
    pub roles: watch::Receiver<Role>,
    pub status: watch::Receiver<QuorumStatus>,
    /// What serves the requests that other nodes forward.
    pub forwarded: watch::Sender<Option<Arc<dyn Forwarded>>>,
}

/// Creates both ends.
pub fn channels() -> (NodeChannels, NodeHandle) {
    let (sender, commands) = mpsc::channel(COMMANDS_MAX);
    let (roles, roles_seen) = watch::channel(Role::default());
    let (status, status_seen) = watch::channel(QuorumStatus::default());
    let (forwarded, forwarded_seen) = watch::channel(None);
    let handle = NodeHandle { commands: sender, roles: roles_seen.clone(), status: status_seen, forwarded };
    (NodeChannels { commands, roles, roles_seen, status, forwarded: forwarded_seen }, handle)
}

/// What a node is opened with.
pub struct Opening {
    pub runtime: Runtime,
    /// The runtime that serves clients.
    pub serving: Runtime,
    /// See [`settings`].
    pub settings: Settings,
    pub config: Config,
    pub defaults: ClusterDefaults,
    pub disk: Disk,
    pub start: Start,
    pub own: Member,
    pub network: Arc<dyn RaftNetwork>,
    pub events: mpsc::Receiver<Event>,
    pub channels: NodeChannels,
    /// `--bootstrap`: create the configured cluster.
    pub bootstrap: bool,
    /// The node has logs of partitions, so it must not create a cluster.
    pub has_logs: bool,
    /// `--first-user`: the first user of the cluster.
    pub first_user: Option<FirstUser>,
    /// The levels with which a new cluster begins. They are the latest, except in simulated upgrades.
    pub first_level: fn(&Feature) -> i16,
    /// `--replace`: the node's previous data directory is lost for good.
    pub replace: bool,
    /// Whether a client's request that another node has forwarded must be served by the controller.
    pub is_for_controller: fn(&[u8]) -> bool,
    pub metrics: Arc<Metrics>,
    pub observer: Option<Arc<dyn Observer>>,
}

/// A node that takes part in its cluster once it runs.
pub struct Opened {
    pub node: Node,
    pub disk: Arc<Disk>,
    pub controller_client: Arc<ControllerClient>,
    pub publisher_task: PublisherTask,
    pub images: watch::Receiver<Arc<Image>>,
}

/// Returns when the node is in its cluster, which may take until other nodes are reachable. Passes what it waits for to
/// `waits_for`.
pub fn open(
    opening: Opening,
    waits_for: &(dyn Fn(Option<String>) + Send + Sync),
) -> BoxFuture<'_, Result<Opened, OpeningError>> {
    Box::pin(async move {
        let Opening { runtime, serving, config, defaults, disk, start, own, network, mut events, channels, .. } =
            opening;
        let NodeChannels { commands, roles, roles_seen, status, forwarded } = channels;
        let voters = &config.cluster.voters.0;
        let peer =
            |voter: &chronik_config::Voter| Peer { node: NodeId(voter.node), address: voter.address.to_string() };
        let configured: Vec<Peer> = voters.iter().map(peer).collect();
        network.set_peers(configured.clone());
        let mut joining = false;
        let mut recovered = start.recovered;
        if recovered.snapshot.is_none() {
            // All voters must use the same token: the configured voters and the first user.
            let voters_text = || voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let user = first_user_token(opening.first_user.as_ref());
            let token = || voters_text().chars().take(200).collect::<String>() + &user;
            if let Found::Prepared(plan) = &start.found
                && plan.token.split_once(FIRST_USER).map_or("", |(_, prepared)| prepared)
                    != user.trim_start_matches(FIRST_USER)
            {
                return Err(OpeningError::FirstUser);
            }
            let options = BootstrapOptions {
                own: own.clone(),
                voters: configured.iter().map(|peer| peer.node).collect(),
                begin: opening.bootstrap.then(token),
                found: start.found,
                has_logs: opening.has_logs,
                super_user: super_users::check_first_user(&config.authorization, opening.first_user.as_ref()),
            };
            match bootstrap::start(&runtime, &disk, options, &*network, &mut events, waits_for).await? {
                Outcome::Begin(voters) => {
                    disk.persist(&Recovered::genesis_persist(&voters), runtime.wall()).await?;
                    recovered = Recovered::genesis(&voters);
                }
                Outcome::Join => joining = true,
            }
        }
        let disk = Arc::new(disk);
        let (locals, locals_inbox) = mpsc::channel(COMMANDS_MAX);
        let controller_client = ControllerClient::new(runtime.clone(), own.node(), network.clone(), roles_seen, locals);
        let (publisher, publisher_task, images) = publisher::channel(Arc::new(Image::empty(defaults.clone())));
        let node = Node::open(Parts {
            runtime,
            serving,
            own,
            settings: opening.settings,
            session: config.cluster.session_timeout_ms.duration(),
            leader_return_delay: config.cluster.leader_return_delay_ms.duration(),
            log_comparison_timeout: config.cluster.log_comparison_timeout_ms.duration(),
            coordinator_replicas: coordinator_replicas(&config),
            registry_replicas: internal_replicas(&config)[3],
            disk: disk.clone(),
            recovered,
            defaults,
            transport: network,
            events,
            commands,
            locals: locals_inbox,
            controller_client: controller_client.clone(),
            publisher,
            roles,
            status,
            configured,
            forwarded,
            is_for_controller: opening.is_for_controller,
            joining,
            awaits_voters: start.awaits_voters,
            starts: start.starts,
            first_user: opening.first_user,
            first_level: opening.first_level,
            replaces: opening.replace,
            replace_after: config.cluster.replace_after_ms.duration(),
            jump_hold: config.topics.undo_ms.duration(),
            slow_disk_threshold: config.cluster.slow_disk_ms.duration(),
            metrics: opening.metrics,
            observer: opening.observer,
        })?;
        Ok(Opened { node, disk, controller_client, publisher_task, images })
    })
}

/// Separates the voters and the first user in a token.
const FIRST_USER: &str = " first user ";

/// The part of the token that identifies the first user; empty without one. Earlier releases have no first user, so they do
/// not create a cluster together with nodes that have one.
fn first_user_token(user: Option<&FirstUser>) -> String {
    user.map_or_else(String::new, |user| {
        let mut content = Vec::new();
        let mut add = |part: &[u8]| {
            content.extend((part.len() as u64).to_be_bytes());
            content.extend(part);
        };
        add(user.name.as_bytes());
        add(&[u8::from(user.is_super)]);
        for (mechanism, credential) in &user.credentials {
            add(mechanism.name().as_bytes());
            add(&credential.salt);
            add(&credential.iterations.to_be_bytes());
            add(&credential.stored_key);
            add(&credential.server_key);
        }
        let digest = ring::digest::digest(&ring::digest::SHA256, &content);
        let [a, b, c, d, e, f, g, h, ..] = digest.as_ref() else { return FIRST_USER.into() };
        format!("{FIRST_USER}{:016x}", u64::from_be_bytes([*a, *b, *c, *d, *e, *f, *g, *h]))
    })
}

/// Raft's settings, with its timeouts in ticks.
pub fn settings(config: &Config) -> Settings {
    let heartbeat = config.raft.heartbeat_ms.duration();
    let tick = Settings::default().tick.min(heartbeat);
    let ticks = |span: Duration| (span.as_millis() / tick.as_millis().max(1)).max(1) as usize;
    Settings {
        tick,
        heartbeat_ticks: ticks(heartbeat),
        election_ticks: ticks(config.raft.election_timeout_ms.duration()).max(3),
        ..Settings::default()
    }
}
