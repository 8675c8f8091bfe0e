//! UnregisterBroker (64): removes a broker from the cluster, even if it is running, as in Kafka. Other brokers become
//! leaders of its partitions. Its process keeps running without partitions and reports that. It registers again when it
//! is restarted.

pub use chronik_proto_kafka::api::unregister_broker::UnregisterBrokerRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, NotRegistered};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::unregister_broker::*;
use chronik_replicas::error_codes::{KafkaError, code_and_message};

/// Why a broker was not unregistered.
#[derive(Debug, thiserror::Error)]
enum UnregisterError {
    #[error(transparent)]
    NotRegistered(#[from] NotRegistered),
    /// Its partitions would have no leader, not even after a restart.
    #[error("broker {0} is alone: it can be unregistered only from a cluster")]
    Alone(NodeId),
}

impl KafkaError for UnregisterError {
    fn code(&self) -> ErrorCode {
        match self {
            UnregisterError::NotRegistered(_) => ErrorCode::BROKER_ID_NOT_REGISTERED,
            UnregisterError::Alone(_) => ErrorCode::INVALID_REQUEST,
        }
    }
}

impl Handler for UnregisterBrokerRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<UnregisterBrokerResponse> {
        if let Err(code) = call.require(Operation::Alter, Resource::Cluster) {
            return Reply::Now(UnregisterBrokerResponse { error_code: code.0, ..Default::default() });
        }
        let node = NodeId(self.broker_id);
        Reply::exclusive(async move {
            let is_alone = call.broker.cluster.is_none();
            let decide = move |image: &Image| {
                if is_alone && image.broker(node).is_some() {
                    return Err(UnregisterError::Alone(node));
                }
                Ok(controller::unregister_broker(image, node)?)
            };
            let decided = call.broker.metadata.propose(decide).await;
            let (error_code, error_message) = code_and_message(&decided);
            UnregisterBrokerResponse { error_code, error_message, ..Default::default() }
        })
    }
}
