//! The decisions of the controller: pure functions from an image and a request to records and a reply.
//!
//! Nothing is changed here. The records of a decision take effect when they are durable and applied, and only then is
//! the reply sent. Each decision is based on the latest image, which includes all earlier decisions.
//!
//! Requests with several parts have a result for each part: as in Kafka, one invalid topic does not affect the others.
//! Error messages state the reason for the user.

mod acls;
mod alter_client_quotas;
mod alter_configs;
mod alter_partitions;
pub mod balance;
mod bootstrap;
mod brokers;
mod comparisons;
mod create_partitions;
mod create_topics;
mod damaged_leaders;
mod delegation_tokens;
mod delete_topics;
mod draft;
mod elect_leaders;
mod election;
mod first_user;
pub mod forecast;
mod given_up_logs;
mod invariants;
mod lacking_leaders;
mod leader_return;
mod links;
mod liveness;
mod mirrors;
mod moves;
mod older_copy;
mod partition_state;
mod placement;
mod reassign;
mod registry_topic;
mod removals;
mod scram_credentials;
mod sessions;
mod shortened_logs;
mod topic_restore;
mod undo;
mod unfinalized;
mod update_features;
pub mod users;

pub use acls::{ACLS_PER_REQUEST_MAX, AlterAclsError, create_acls, delete_acls};
pub use alter_client_quotas::{AlterQuotaError, QuotaAlteration, alter_client_quotas};
pub use alter_configs::{
    AlterConfigError, AlterConfigsReply, AlterOp, AlterResource, ConfigChange, ResourceAlteration, SuperUsers,
    alter_configs, config_changes, replace_configs,
};
pub use alter_partitions::{
    AlterPartitionError, AlterPartitions, AlterPartitionsReply, AlteredPartition, WantedInSync, alter_partitions,
};
pub(super) use bootstrap::feature_level;
pub use bootstrap::{
    FirstStart, Lost, PRODUCER_ID_BLOCK, ProducerIdBlock, ProducerIdsExhausted, Registration, bootstrap, bootstrap_at,
    register_broker, reserve_producer_ids, start_leader_epochs, supported_features,
};
pub use brokers::{
    AdmitError, LEADER_MOVES_PER_ROUND, NotRegistered, admit_broker, balance_leaders, hand_over_leaders, only_copies,
    registered_epoch, return_leaders, unregister_broker, update_broker_states,
};
pub use comparisons::{Compared, Comparisons};
pub use create_partitions::{CreatePartitionsError, MorePartitions, create_partitions};
pub use create_topics::{CreateTopicError, CreatedTopic, NewTopic, create_topics};
pub use damaged_leaders::replace_damaged_leader;
pub use delegation_tokens::{
    NewToken, TokenError, TokenLifetimes, create_token, expire_token, remove_expired_tokens, renew_token,
};
pub use delete_topics::{DeleteTopicError, DeletedTopic, TopicRef, delete_topics};
pub use elect_leaders::{ElectLeaderError, ElectionKind, elect_all_leaders, elect_leaders};
pub use first_user::{FirstUser, add_first_user};
pub(crate) use given_up_logs::{give_up_logs, offer_stale_copies};
pub use lacking_leaders::{can_replace_leader, replace_lacking_leaders};
pub use leader_return::LeaderReturn;
pub use liveness::{
    HEARTBEATS_PER_SESSION, Heartbeat, HeartbeatAnswer, HeartbeatError, Liveness, OFFLINE_LOGS_MAX, SESSION_DEFAULT,
    Verdict,
};
pub use mirrors::{MirrorError, MirrorsReply, change_mirrors, create_mirrors, report_mirrors, store_source_epochs};
pub use moves::{
    CoordinatorReplicas, MOVES_IN_MAX, MOVES_MAX, MOVES_OUT_MAX, NoRebalance, Planned, Reduced, Reduction, VoteMove,
    blockers, cancel_drain, check_rebalance, next_vote_move, plan_moves, reduce_replicas, remove_drained,
    remove_stopped,
};
pub use older_copy::skip_lost_numbers;
pub use placement::{BadAssignment, BadReplication};
pub use reassign::{ReassignError, ReassignReply, Reassigning, Reassignment, reassign_partitions, reassignments};
pub use registry_topic::create_registry_topic;
pub use removals::{DueRemoval, complete_removals, due_removals};
pub use scram_credentials::{
    AlterScramError, AlterScramReply, OLD_PASSWORD_MAX, ScramAlteration, alter_scram_credentials, remove_old_passwords,
};
pub use sessions::{
    OpenSessionError, SESSIONS_MAX, SESSIONS_PER_USER_MAX, end_sessions, open_session, remove_expired_sessions,
};
pub use shortened_logs::{ShortenedLog, record_shortened_logs};
pub use topic_restore::{begin_restore, end_restore};
pub use undo::{
    SOFT_DELETED_CONFIG_BYTES_MAX, SOFT_DELETED_PARTITIONS_MAX, UndoError, erase_expired, soft_delete_removed_records,
    soft_delete_topics, store_retention, undo,
};
pub use unfinalized::{Unfinalized, unfinalized};
pub use update_features::{FeatureUpdate, UpdateFeaturesError, UpdateKind, update_features};

use super::image::Image;
use super::records::Record;

/// Maximum number of partitions that a request can create (Kafka's limit). It limits the records of an entry and the
/// number of logs that are opened at once.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Records to write, and the reply to send when they are applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<R> {
    pub records: Vec<Record>,
    pub reply: R,
}

impl<R> Decision<R> {
    pub fn new(records: Vec<Record>, reply: R) -> Self {
        Self { records, reply }
    }

    /// Keeps only the reply, for requests that only validate.
    pub fn without_records(self) -> Self {
        Self { records: Vec::new(), reply: self.reply }
    }
}

/// The error message for too many partitions, for the limit that [`Image::partitions_left`] has applied.
fn partition_limit_message(image: &Image) -> String {
    let max = image.partitions_max();
    if image.partitions_left() == PARTITIONS_PER_REQUEST_MAX {
        format!(
            "Excessively large number of partitions per request: at most {PARTITIONS_PER_REQUEST_MAX} are possible."
        )
    } else {
        format!(
            "The cluster has {} partitions, and limits.partitions is {max}. Raise it on all nodes, or delete topics.",
            image.partitions_count()
        )
    }
}
