//! Kafka's error codes for errors of the core. The messages are those of the errors.

use crate::metadata::ProposeError;
use chronik_core::driver::AppendError;
use chronik_core::group::GroupError;
use chronik_core::metadata::controller::OpenSessionError;
use chronik_core::metadata::controller::users::RevocationError;
use chronik_core::metadata::controller::{
    AlterAclsError, AlterConfigError, AlterQuotaError, AlterScramError, CreatePartitionsError, CreateTopicError,
    DeleteTopicError, ElectLeaderError, MirrorError, ProducerIdsExhausted, ReassignError, TokenError, UndoError,
    UpdateFeaturesError,
};
use chronik_core::metadata::mirror::settings::StoreSettingsError;
use chronik_core::partition::mirrored::NotCopyable;
use chronik_core::partition::{leader, producers};
use chronik_core::security::acl::{InvalidAcl, UnknownFilter};
use chronik_core::share::coordinator::StateError;
use chronik_core::share::partition::AckError;
use chronik_core::txn::TransactionError;
use chronik_core::wal::Refused;
use chronik_proto_kafka::{ErrorCode, Str};
use std::convert::Infallible;
use std::fmt::Display;

/// The code and message of a result, as most responses need them.
pub type CodeAndMessage = (i16, Option<Str>);

/// An error with a Kafka error code.
pub trait KafkaError: Display {
    fn code(&self) -> ErrorCode;

    /// The code and message, as most responses need them.
    fn code_and_message(&self) -> CodeAndMessage {
        (self.code().0, Some(self.to_string().into()))
    }
}

/// The code of a result.
pub fn code_of<T, E: KafkaError>(outcome: &Result<T, E>) -> ErrorCode {
    outcome.as_ref().err().map_or(ErrorCode::NONE, KafkaError::code)
}

/// A code with a message of its own.
pub fn with_message(code: ErrorCode, message: impl Into<String>) -> CodeAndMessage {
    (code.0, Some(message.into().into()))
}

/// The code and message of a result. Without an error there is no message.
pub fn code_and_message<T, E: KafkaError>(outcome: &Result<T, E>) -> CodeAndMessage {
    match outcome {
        Ok(_) => (ErrorCode::NONE.0, None),
        Err(why) => why.code_and_message(),
    }
}

impl KafkaError for Infallible {
    fn code(&self) -> ErrorCode {
        match *self {}
    }
}

impl<E: KafkaError> KafkaError for ProposeError<E> {
    fn code(&self) -> ErrorCode {
        match self {
            ProposeError::Refused(why) => why.code(),
            // Both are retriable: the disk may have space later, and the outcome is known after a restart.
            ProposeError::Unavailable(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            ProposeError::NotController { .. } => ErrorCode::NOT_CONTROLLER,
            ProposeError::Stopped | ProposeError::NotNow(_) | ProposeError::Unknown => ErrorCode::REQUEST_TIMED_OUT,
            ProposeError::TooLarge { .. } => ErrorCode::POLICY_VIOLATION,
            ProposeError::Flawed(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
        }
    }
}

impl KafkaError for CreateTopicError {
    fn code(&self) -> ErrorCode {
        match self {
            CreateTopicError::BadName(_) | CreateTopicError::Collides { .. } => ErrorCode::INVALID_TOPIC_EXCEPTION,
            CreateTopicError::Duplicate
            | CreateTopicError::Prohibited(_)
            | CreateTopicError::AssignmentAndNumber(_) => ErrorCode::INVALID_REQUEST,
            CreateTopicError::Exists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
            CreateTopicError::BadPartitions => ErrorCode::INVALID_PARTITIONS,
            CreateTopicError::TooManyPartitions(_) | CreateTopicError::TooFewReplicas { .. } => {
                ErrorCode::POLICY_VIOLATION
            }
            CreateTopicError::BadReplication(_) => ErrorCode::INVALID_REPLICATION_FACTOR,
            CreateTopicError::BadAssignment(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            CreateTopicError::InvalidConfig(_) => ErrorCode::INVALID_CONFIG,
        }
    }
}

impl KafkaError for DeleteTopicError {
    fn code(&self) -> ErrorCode {
        match self {
            DeleteTopicError::UnknownName => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            DeleteTopicError::UnknownId => ErrorCode::UNKNOWN_TOPIC_ID,
            DeleteTopicError::Disabled => ErrorCode::TOPIC_DELETION_DISABLED,
            DeleteTopicError::Registry
            | DeleteTopicError::Mirror
            | DeleteTopicError::Protected
            | DeleteTopicError::Internal => ErrorCode::POLICY_VIOLATION,
            DeleteTopicError::NameAndId | DeleteTopicError::NeitherNameNorId | DeleteTopicError::Duplicate => {
                ErrorCode::INVALID_REQUEST
            }
        }
    }
}

impl KafkaError for UndoError {
    /// None of them is retriable: the operator must decide.
    fn code(&self) -> ErrorCode {
        match self {
            UndoError::NotRestorable(_) => ErrorCode::RESOURCE_NOT_FOUND,
            UndoError::NameTaken(_) | UndoError::NameOfRegistry(_) | UndoError::NameOfMirror(_) => {
                ErrorCode::TOPIC_ALREADY_EXISTS
            }
            UndoError::Collides { .. } => ErrorCode::INVALID_TOPIC_EXCEPTION,
            UndoError::TooManyPartitions(_) => ErrorCode::POLICY_VIOLATION,
            UndoError::WouldLose { .. } | UndoError::NoReplicas(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            UndoError::Config(why) => why.code(),
            UndoError::Guarded(why) => why.code(),
        }
    }
}

impl KafkaError for MirrorError {
    /// None of them is retriable: the command must look at the topics again.
    fn code(&self) -> ErrorCode {
        match self {
            MirrorError::ChangedMeanwhile { .. } | MirrorError::Deleted(_) => ErrorCode::INVALID_UPDATE_VERSION,
            _ => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl KafkaError for CreatePartitionsError {
    fn code(&self) -> ErrorCode {
        match self {
            CreatePartitionsError::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            CreatePartitionsError::Duplicate => ErrorCode::INVALID_REQUEST,
            CreatePartitionsError::NoIncrease { .. }
            | CreatePartitionsError::HasThem(_)
            | CreatePartitionsError::Fixed(_) => ErrorCode::INVALID_PARTITIONS,
            CreatePartitionsError::TooMany(_)
            | CreatePartitionsError::Mirrored(_)
            | CreatePartitionsError::BeingRestored(_) => ErrorCode::POLICY_VIOLATION,
            CreatePartitionsError::BadReplication(_) => ErrorCode::INVALID_REPLICATION_FACTOR,
            CreatePartitionsError::BadAssignment(_) => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        }
    }
}

impl KafkaError for AlterConfigError {
    fn code(&self) -> ErrorCode {
        match self {
            AlterConfigError::UnknownTopic(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            AlterConfigError::BadTopicName(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            AlterConfigError::UnknownBroker(_) => ErrorCode::BROKER_ID_NOT_REGISTERED,
            AlterConfigError::SuperUsersNeedAlter | AlterConfigError::MovesNeedAlter(_) => {
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            }
            AlterConfigError::Invalid(_)
            | AlterConfigError::NotAList { .. }
            | AlterConfigError::OneBrokerOnly { .. }
            | AlterConfigError::UnknownGroupConfig(_)
            | AlterConfigError::UnknownBrokerConfig(_) => ErrorCode::INVALID_CONFIG,
            AlterConfigError::DuplicateResource
            | AlterConfigError::DuplicateKeys
            | AlterConfigError::NullValue(_)
            | AlterConfigError::NotANode(_)
            | AlterConfigError::InvalidForBroker(_)
            | AlterConfigError::ReadOnly { .. }
            | AlterConfigError::Fixed { .. }
            | AlterConfigError::LastSuperUser
            | AlterConfigError::AllGroups
            | AlterConfigError::UnknownOperation(_)
            | AlterConfigError::Unsupported(_)
            | AlterConfigError::UnknownResource(_) => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl KafkaError for AlterQuotaError {
    fn code(&self) -> ErrorCode {
        ErrorCode::INVALID_REQUEST
    }
}

impl KafkaError for ElectLeaderError {
    fn code(&self) -> ErrorCode {
        match self {
            ElectLeaderError::UnknownTopic(_) | ElectLeaderError::UnknownPartition { .. } => {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            }
            ElectLeaderError::NotNeeded => ErrorCode::ELECTION_NOT_NEEDED,
            ElectLeaderError::PreferredNotAvailable => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            ElectLeaderError::NoneEligible => ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        }
    }
}

impl KafkaError for ReassignError {
    fn code(&self) -> ErrorCode {
        match self {
            ReassignError::UnknownTopicOrPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ReassignError::NoneInProgress => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
            ReassignError::BadAssignment(_) | ReassignError::NobodyInSync => ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            ReassignError::ReplicationFactorChanged { .. } => ErrorCode::INVALID_REPLICATION_FACTOR,
        }
    }
}

impl KafkaError for UpdateFeaturesError {
    fn code(&self) -> ErrorCode {
        match self {
            UpdateFeaturesError::Repeated(_) => ErrorCode::INVALID_REQUEST,
            _ => ErrorCode::INVALID_UPDATE_VERSION,
        }
    }
}

impl KafkaError for AlterScramError {
    fn code(&self) -> ErrorCode {
        match self {
            AlterScramError::Duplicate => ErrorCode::DUPLICATE_RESOURCE,
            AlterScramError::UnknownMechanism => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
            AlterScramError::NotFound | AlterScramError::NothingToKeep => ErrorCode::RESOURCE_NOT_FOUND,
            AlterScramError::NoName
            | AlterScramError::TooFewIterations(_)
            | AlterScramError::TooManyIterations(_)
            | AlterScramError::BadSalt
            | AlterScramError::KeptTooLong
            | AlterScramError::SamePassword
            | AlterScramError::OtherSalt
            | AlterScramError::HasOldPassword => ErrorCode::UNACCEPTABLE_CREDENTIAL,
        }
    }
}

impl KafkaError for TokenError {
    fn code(&self) -> ErrorCode {
        match self {
            TokenError::TooMany => ErrorCode::POLICY_VIOLATION,
            TokenError::TooManyRenewers | TokenError::LongNames | TokenError::Name(_) => ErrorCode::INVALID_REQUEST,
            TokenError::NotFound => ErrorCode::DELEGATION_TOKEN_NOT_FOUND,
            TokenError::Expired => ErrorCode::DELEGATION_TOKEN_EXPIRED,
            TokenError::NotOwner => ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH,
        }
    }
}

impl KafkaError for AlterAclsError {
    fn code(&self) -> ErrorCode {
        match self {
            AlterAclsError::TooManyCreated => ErrorCode::POLICY_VIOLATION,
            AlterAclsError::TooManyDeleted => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl KafkaError for InvalidAcl {
    fn code(&self) -> ErrorCode {
        ErrorCode::INVALID_REQUEST
    }
}

impl KafkaError for UnknownFilter {
    fn code(&self) -> ErrorCode {
        ErrorCode::INVALID_REQUEST
    }
}

impl KafkaError for ProducerIdsExhausted {
    fn code(&self) -> ErrorCode {
        ErrorCode::UNKNOWN_SERVER_ERROR
    }
}

impl KafkaError for StateError {
    fn code(&self) -> ErrorCode {
        match self {
            StateError::NotInitialized | StateError::TooLarge => ErrorCode::INVALID_REQUEST,
            StateError::FencedLeaderEpoch => ErrorCode::FENCED_LEADER_EPOCH,
            StateError::FencedStateEpoch => ErrorCode::FENCED_STATE_EPOCH,
            StateError::NotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

impl KafkaError for AckError {
    fn code(&self) -> ErrorCode {
        match self {
            AckError::NotAcquired(_) | AckError::MayNotRenew => ErrorCode::INVALID_RECORD_STATE,
            AckError::NotDelivered(_) => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl KafkaError for GroupError {
    fn code(&self) -> ErrorCode {
        match self {
            GroupError::TopologyChanged | GroupError::UnknownTask | GroupError::TooManyExpressions => {
                ErrorCode::INVALID_REQUEST
            }
            GroupError::InvalidGroupId => ErrorCode::INVALID_GROUP_ID,
            GroupError::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
            GroupError::InconsistentProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            GroupError::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
            GroupError::MemberIdRequired => ErrorCode::MEMBER_ID_REQUIRED,
            GroupError::GroupFull => ErrorCode::GROUP_MAX_SIZE_REACHED,
            GroupError::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
            GroupError::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
            GroupError::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
            GroupError::NotEmpty => ErrorCode::NON_EMPTY_GROUP,
            GroupError::NotFound | GroupError::OtherType | GroupError::NotConverted(_) => ErrorCode::GROUP_ID_NOT_FOUND,
            GroupError::SubscribedToTopic => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
            GroupError::MetadataTooLarge => ErrorCode::OFFSET_METADATA_TOO_LARGE,
            GroupError::CommitTooLarge => ErrorCode::INVALID_COMMIT_OFFSET_SIZE,
            // Not a retriable error.
            GroupError::GroupTooLarge => ErrorCode::UNKNOWN_SERVER_ERROR,
            GroupError::NotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
            GroupError::StaleProducer => ErrorCode::INVALID_PRODUCER_EPOCH,
            GroupError::NoTransaction => ErrorCode::INVALID_TXN_STATE,
            GroupError::CoordinatorFenced => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
            GroupError::UnreleasedInstance => ErrorCode::UNRELEASED_INSTANCE_ID,
            GroupError::FencedMemberEpoch => ErrorCode::FENCED_MEMBER_EPOCH,
            GroupError::StaleMemberEpoch => ErrorCode::STALE_MEMBER_EPOCH,
            GroupError::UnsupportedVersion => ErrorCode::UNSUPPORTED_VERSION,
        }
    }
}

impl KafkaError for TransactionError {
    fn code(&self) -> ErrorCode {
        match self {
            TransactionError::InvalidRequest => ErrorCode::INVALID_REQUEST,
            TransactionError::InvalidTimeout => ErrorCode::INVALID_TRANSACTION_TIMEOUT,
            TransactionError::Concurrent => ErrorCode::CONCURRENT_TRANSACTIONS,
            TransactionError::Fenced => ErrorCode::PRODUCER_FENCED,
            TransactionError::InvalidMapping => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            TransactionError::InvalidState => ErrorCode::INVALID_TXN_STATE,
            TransactionError::NotAdded => ErrorCode::TRANSACTION_ABORTABLE,
            TransactionError::NotFound => ErrorCode::TRANSACTIONAL_ID_NOT_FOUND,
            TransactionError::NotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    }
}

impl KafkaError for leader::Abandoned {
    fn code(&self) -> ErrorCode {
        match self {
            leader::Abandoned::LogFailed => ErrorCode::KAFKA_STORAGE_ERROR,
            leader::Abandoned::Resigned => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            leader::Abandoned::TooFewInSync => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        }
    }
}

impl KafkaError for AppendError {
    fn code(&self) -> ErrorCode {
        match self {
            AppendError::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            AppendError::Leader(leader::Refused::TooFewInSync { .. }) => ErrorCode::NOT_ENOUGH_REPLICAS,
            // Producers retry this error, so they continue after a switch.
            AppendError::Leader(leader::Refused::ReadOnly(_)) => ErrorCode::NOT_ENOUGH_REPLICAS,
            AppendError::Leader(leader::Refused::CopiedTransaction | leader::Refused::NoCopies) => {
                ErrorCode::POLICY_VIOLATION
            }
            AppendError::Leader(leader::Refused::Misplaced { .. }) => ErrorCode::OFFSET_OUT_OF_RANGE,
            AppendError::Leader(leader::Refused::Producer(refused)) => match refused {
                producers::Refused::StaleEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
                producers::Refused::OutOfOrder { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
                // librdkafka then aborts and takes a new epoch. OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal for it.
                producers::Refused::SequenceReused { .. } => ErrorCode::UNKNOWN_PRODUCER_ID,
                producers::Refused::NotInTransaction | producers::Refused::OutsideTransaction => {
                    ErrorCode::INVALID_TXN_STATE
                }
                producers::Refused::CoordinatorFenced { .. } => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
                producers::Refused::Reopened => ErrorCode::NOT_ENOUGH_REPLICAS,
            },
            AppendError::Log(Refused::Busy) => ErrorCode::REQUEST_TIMED_OUT,
            AppendError::Log(Refused::TooLarge { .. }) => ErrorCode::RECORD_LIST_TOO_LARGE,
            AppendError::Log(Refused::Full | Refused::Failed) => ErrorCode::KAFKA_STORAGE_ERROR,
            AppendError::Log(Refused::OutOfOrder { .. } | Refused::Fenced { .. } | Refused::Closed) => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
        }
    }
}

impl KafkaError for NotCopyable {
    fn code(&self) -> ErrorCode {
        match self {
            // The bytes may have changed on their way.
            NotCopyable::Checksum(_) => ErrorCode::CORRUPT_MESSAGE,
            NotCopyable::NotABatch(_) | NotCopyable::Header(_) | NotCopyable::Gap { .. } => ErrorCode::INVALID_RECORD,
        }
    }
}

impl KafkaError for StoreSettingsError {
    fn code(&self) -> ErrorCode {
        ErrorCode::POLICY_VIOLATION
    }
}

impl KafkaError for OpenSessionError {
    fn code(&self) -> ErrorCode {
        ErrorCode::POLICY_VIOLATION
    }
}

impl KafkaError for RevocationError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound(_) => ErrorCode::RESOURCE_NOT_FOUND,
            Self::LastSuperUser(_) => ErrorCode::POLICY_VIOLATION,
        }
    }
}
