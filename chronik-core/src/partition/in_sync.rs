//! Why a replica joins or leaves the in-sync set of a partition; used in log messages.

use crate::ids::NodeId;

/// The reason for a change, as seen by the leader or decided by the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum InSyncCause {
    #[error("it has all committed records")]
    CaughtUp,
    #[error("it has lacked records for longer than replication.replica_lag_max_ms")]
    Lags,
    #[error("it has not replicated from the leader for longer than replication.replica_lag_max_ms")]
    Detached,
    #[error("its broker has no room for records")]
    NoSpace,
    #[error("its broker has no replication connection to the leader's")]
    Unreachable,
    #[error("the broker is fenced: the controller receives no heartbeats from it")]
    Fenced,
    #[error("the broker's process was restarted")]
    Restarted,
    #[error("the broker is shutting down")]
    Stopping,
    #[error("the replica's log failed")]
    LogFailed,
    #[error("the broker was unregistered")]
    Unregistered,
    #[error("the partition was reassigned")]
    Reassigned,
    #[error("it was elected leader because no in-sync replica is available")]
    Elected,
    #[error(
        "it was elected leader because no replica with all committed records is available (unclean election): the records \
         that it lacks are lost"
    )]
    ElectedUnclean,
    #[error("its broker has slow storage or loses large packets")]
    Impaired,
}

/// A replica that joins or leaves an in-sync set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InSyncMove {
    pub node: NodeId,
    pub joins: bool,
    pub cause: InSyncCause,
}
