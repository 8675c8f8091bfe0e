//! AddRaftVoter (80) and RemoveRaftVoter (81): changes the voters of the metadata quorum (KIP-853).
//!
//! A node joins as a learner when it is started, and becomes a voter with AddRaftVoter. The broker that receives the
//! request sends it to the controller step by step until the change is complete. The controller may be the voter that
//! is removed; then the next controller continues.

pub use chronik_proto_kafka::api::add_raft_voter::AddRaftVoterRequest;
pub use chronik_proto_kafka::api::remove_raft_voter::RemoveRaftVoterRequest;

use crate::broker::ClusterHandles;
use crate::handler::{Call, Handler, Reply};
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{VoterChange, VoterChangeError, VoterDelay, VoterStep};
use chronik_core::metadata::requests::{Answer, Request};
use chronik_core::raft_transport::Endpoint;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::add_raft_voter::{AddRaftVoterResponse, Listener};
use chronik_proto_kafka::api::remove_raft_voter::RemoveRaftVoterResponse;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use chronik_runtime::Runtime;
use std::time::Duration;

pub use chronik_wire::RAFT;
/// The maximum duration of a change, whatever the client's timeout is. Equal to that of forwarded requests.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The duration for RemoveRaftVoter, which has no timeout: shorter than the default timeout of clients, 30 s, so that
/// they receive the reason of a failure.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two steps, in which the change is written to a majority of the voters.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Why a change of the voters has failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum VoterError {
    #[error("not allowed to change the cluster")]
    NotAllowed,
    #[error("the cluster's id is {0}")]
    OtherCluster(String),
    #[error("this broker is alone; others can take part only where [cluster] is configured from the beginning")]
    Alone,
    #[error("the listeners do not include {RAFT}")]
    NoListener,
    #[error("node {node} is reached at {address}, as it says itself")]
    OtherAddress { node: NodeId, address: String },
    #[error("node {0} votes already")]
    Votes(NodeId),
    #[error("node {0} with that directory has no vote")]
    VotesNot(NodeId),
    #[error(transparent)]
    Refused(#[from] VoterChangeError),
    #[error("not in time: {0}")]
    Waits(VoterDelay),
    #[error("the change has begun, but was not finished in time")]
    Begun,
    #[error("there is no controller, or it has not answered in time")]
    NoAnswer,
}

impl KafkaError for VoterError {
    fn code(&self) -> ErrorCode {
        match self {
            VoterError::NotAllowed => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            VoterError::OtherCluster(_) => ErrorCode::INCONSISTENT_CLUSTER_ID,
            // Like Kafka with a static quorum.
            VoterError::Alone => ErrorCode::UNSUPPORTED_VERSION,
            VoterError::Votes(_) | VoterError::Refused(VoterChangeError::OtherDirectory) => ErrorCode::DUPLICATE_VOTER,
            VoterError::VotesNot(_) => ErrorCode::VOTER_NOT_FOUND,
            VoterError::NoListener
            | VoterError::OtherAddress { .. }
            | VoterError::Refused(VoterChangeError::LastVoter) => ErrorCode::INVALID_REQUEST,
            // Clients retry these errors.
            VoterError::Refused(VoterChangeError::NoMajority)
            | VoterError::Waits(_)
            | VoterError::Begun
            | VoterError::NoAnswer => ErrorCode::REQUEST_TIMED_OUT,
        }
    }
}

impl Handler for AddRaftVoterRequest {
    fn handle(self, call: Call) -> Reply<AddRaftVoterResponse> {
        Reply::exclusive(async move {
            let (error_code, error_message) = code_and_message(&add(&call, &self).await);
            AddRaftVoterResponse { error_code, error_message, ..Default::default() }
        })
    }
}

impl Handler for RemoveRaftVoterRequest {
    fn handle(self, call: Call) -> Reply<RemoveRaftVoterResponse> {
        Reply::exclusive(async move {
            let (error_code, error_message) = code_and_message(&remove(&call, &self).await);
            RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
        })
    }
}

async fn add(call: &Call, requested: &AddRaftVoterRequest) -> Result<(), VoterError> {
    let cluster = may_change(call, requested.cluster_id.as_ref())?;
    let node = NodeId(requested.voter_id);
    let directory_id = requested.voter_directory_id.0;
    let listener = requested.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(RAFT));
    check_address(cluster, node, &directory_id, listener.ok_or(VoterError::NoListener)?)?;
    let timeout = Duration::from_millis(requested.timeout_ms.max(0).unsigned_abs().into()).min(TIMEOUT);
    let change = VoterChange { node, directory_id, votes: true };
    change_voter(&call.broker.runtime, cluster, change, timeout, requested.ack_when_committed).await
}

async fn remove(call: &Call, requested: &RemoveRaftVoterRequest) -> Result<(), VoterError> {
    let cluster = may_change(call, requested.cluster_id.as_ref())?;
    let change =
        VoterChange { node: NodeId(requested.voter_id), directory_id: requested.voter_directory_id.0, votes: false };
    change_voter(&call.broker.runtime, cluster, change, REMOVE_TIMEOUT, true).await
}

fn may_change<'a>(call: &'a Call, cluster_id: Option<&Str>) -> Result<&'a ClusterHandles, VoterError> {
    if !call.allows(Operation::Alter, Resource::Cluster) {
        return Err(VoterError::NotAllowed);
    }
    let image = call.broker.metadata.image();
    if cluster_id.is_some_and(|id| **id != *image.cluster_id()) {
        return Err(VoterError::OtherCluster(image.cluster_id().to_owned()));
    }
    call.broker.cluster.as_ref().ok_or(VoterError::Alone)
}

/// Checks the address in the request against the address that the node has announced.
fn check_address(
    cluster: &ClusterHandles,
    node: NodeId,
    directory_id: &[u8; 16],
    listener: &Listener,
) -> Result<(), VoterError> {
    let status = cluster.status.borrow();
    let members = status.members.iter().map(|(member, _)| member);
    let Some(known) = members.into_iter().find(|it| it.node() == node && it.directory_id() == directory_id) else {
        return Ok(());
    };
    let at = Endpoint::parse(node, known.address());
    if at.is_some_and(|at| *at.host == *listener.host && at.port == listener.port) {
        return Ok(());
    }
    Err(VoterError::OtherAddress { node, address: known.address().to_owned() })
}

/// Sends the change to the controller until it is complete. Returns an error if there was nothing to change.
async fn change_voter(
    runtime: &Runtime,
    cluster: &ClusterHandles,
    change: VoterChange,
    timeout: Duration,
    committed: bool,
) -> Result<(), VoterError> {
    let deadline = runtime.monotonic() + timeout;
    let mut has_started = false;
    loop {
        let left = deadline.0.saturating_sub(runtime.monotonic().0);
        let waits = match cluster.controller_client.forward(&Request::Voter(change), left).await {
            Ok(Answer::Voter(VoterStep::Holds)) if has_started => return Ok(()),
            Ok(Answer::Voter(VoterStep::Holds)) if change.votes => return Err(VoterError::Votes(change.node)),
            Ok(Answer::Voter(VoterStep::Holds)) => return Err(VoterError::VotesNot(change.node)),
            Ok(Answer::Voter(VoterStep::UnderWay)) if !committed => return Ok(()),
            Ok(Answer::Voter(VoterStep::UnderWay)) => {
                has_started = true;
                VoterError::Begun
            }
            // The unfinished change is the one of this request.
            Ok(Answer::Voter(VoterStep::NotYet(_))) if has_started => VoterError::Begun,
            Ok(Answer::Voter(VoterStep::NotYet(why))) => VoterError::Waits(why),
            // A voter may be unreachable only for a moment.
            Ok(Answer::Voter(VoterStep::Refused(why @ VoterChangeError::NoMajority))) => why.into(),
            Ok(Answer::Voter(VoterStep::Refused(why))) => return Err(why.into()),
            Ok(_) | Err(_) => return Err(if has_started { VoterError::Begun } else { VoterError::NoAnswer }),
        };
        if runtime.monotonic() + RETRY_PAUSE >= deadline {
            return Err(waits);
        }
        runtime.sleep(RETRY_PAUSE).await;
    }
}
