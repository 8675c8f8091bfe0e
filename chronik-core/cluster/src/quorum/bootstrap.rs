//! The first start of a node that is not in a cluster: it creates a cluster together with all configured voters, or
//! joins an existing one.

use super::disk::{Disk, DiskError};
use super::network::RaftNetwork;
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{
    BadBootstrap, Bootstrap, BootstrapEffect, BootstrapInput, Found, Member, Members, Report,
};
use chronik_core::metadata::requests::{Answer, RequestError};
use chronik_core::raft_transport::{Event, Message};
use chronik_proto_cluster::frames::{ASK_CONTROLLER, ASK_IDENTITY};
use chronik_replicas::metadata::super_users::NoSuperUser;
use chronik_runtime::Runtime;
use tokio::sync::mpsc;

/// How the node enters a cluster.
pub enum Outcome {
    /// It creates the cluster with these voters.
    Begin(Members),
    /// It joins an existing cluster.
    Join,
}

/// Why the node cannot enter a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Bad(#[from] BadBootstrap),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the transport has ended")]
    Ended,
    #[error(transparent)]
    NoSuperUser(#[from] NoSuperUser),
    #[error(
        "--bootstrap would create an empty cluster, but this node has logs of an earlier one, and no voter has their metadata. \
         Put the folder `metadata` back into the data directories, or restore a backup. For a new cluster, set node.data_dir to \
         an empty directory"
    )]
    OldLogs,
}

/// What the node was configured and started with.
pub struct BootstrapOptions {
    pub own: Member,
    /// From `cluster.voters`.
    pub voters: Vec<NodeId>,
    /// The bootstrap token, equal on all voters; `None` without `--bootstrap`.
    pub begin: Option<String>,
    pub found: Found,
    /// The node has logs of partitions, so it must not create a cluster.
    pub has_logs: bool,
    /// Whether the cluster would have the super user that its configuration needs. An existing one can be joined without.
    pub super_user: Result<(), NoSuperUser>,
}

/// Returns when the node has created a cluster or found an existing one. Passes what the node waits for to `waits_for`.
pub async fn start(
    runtime: &Runtime,
    disk: &Disk,
    options: BootstrapOptions,
    transport: &dyn RaftNetwork,
    events: &mut mpsc::Receiver<Event>,
    waits_for: &(dyn Fn(Option<String>) + Send + Sync),
) -> Result<Outcome, BootstrapError> {
    let BootstrapOptions { own, voters, begin, found, has_logs, super_user } = options;
    let what = match (&begin, &found) {
        (Some(_), _) | (_, Found::Prepared(_)) => {
            format!("the cluster begins when all {} voters have started with --bootstrap", voters.len())
        }
        (None, Found::Blank) => {
            "this node waits for its cluster. If none exists yet, start every voter with --bootstrap".into()
        }
    };
    tracing::info!("{what}");
    waits_for(Some(what));
    let mut machine = Bootstrap::new(runtime.monotonic(), own, voters, begin, found)?;
    loop {
        while let Some(effect) = machine.poll_effect() {
            match effect {
                BootstrapEffect::Ask { node } => {
                    transport.send(node, Message::Ask { number: 0, body: Bytes::from_static(&[ASK_IDENTITY]) });
                }
                BootstrapEffect::Persist { .. } if has_logs => return Err(BootstrapError::OldLogs),
                BootstrapEffect::Persist { value } => {
                    super_user?;
                    disk.prepare(value).await?;
                    machine.handle(runtime.monotonic(), BootstrapInput::Persisted);
                }
                BootstrapEffect::Begin { voters } => {
                    waits_for(None);
                    return Ok(Outcome::Begin(voters));
                }
                BootstrapEffect::Join { .. } => {
                    waits_for(None);
                    return Ok(Outcome::Join);
                }
                BootstrapEffect::Stuck { why } => tracing::error!("the cluster cannot begin: {why}"),
            }
        }
        let deadline = machine.deadline();
        tokio::select! {
            biased;
            event = events.recv() => match event.ok_or(BootstrapError::Ended)? {
                Event::Unreachable { .. } | Event::Gone { .. } => {}
                Event::Message { from, message } => handle_message(&mut machine, runtime, transport, from, message),
            },
            () = runtime.sleep_until(deadline) => machine.handle(runtime.monotonic(), BootstrapInput::Tick),
        }
    }
}

fn handle_message(
    machine: &mut Bootstrap,
    runtime: &Runtime,
    transport: &dyn RaftNetwork,
    from: NodeId,
    message: Message,
) {
    match message {
        Message::Ask { number, body } => {
            let answer = match body.first() {
                Some(&ASK_IDENTITY) => [&[ASK_IDENTITY], &machine.report().to_bytes()[..]].concat(),
                Some(&ASK_CONTROLLER) => {
                    let refused = Answer::Refused(RequestError::NotController { leader: None });
                    [&[ASK_CONTROLLER], &refused.to_bytes()[..]].concat()
                }
                _ => return,
            };
            transport.send(from, Message::Answer { number, body: answer.into() });
        }
        Message::Answer { body, .. } if body.first() == Some(&ASK_IDENTITY) => {
            if let Some(report) = Report::from_bytes(&body[1..]) {
                machine.handle(runtime.monotonic(), BootstrapInput::Heard { from, report });
            }
        }
        // Messages of a Raft group that this node has not joined yet.
        Message::Answer { .. } | Message::Raft(_) => {}
    }
}
