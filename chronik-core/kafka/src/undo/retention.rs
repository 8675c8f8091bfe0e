//! Stores the retention of this node's configuration file in the metadata, so that a lower one can be undone.

use crate::broker::Broker;
use crate::operations::Outcome;
use chronik_cluster::quorum::forward;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller;
use chronik_core::metadata::topic_config::CleanupPolicy;
use chronik_core::metadata::undo::{FileRetention, Limits};
use chronik_core::partition::retention::Retention;
use chronik_replicas::error_codes::KafkaError;
use chronik_wire::operations::{Operation, StoreRetention};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(1);

/// Runs forever, on every node: the feature may be finalized later.
pub async fn run(broker: Arc<Broker>) {
    loop {
        let image = broker.metadata.image();
        let (unstored, before) = (image.unstored_retention(), image.stored_retention(broker.node));
        drop(image);
        if let Some(file) = unstored {
            let before = before.map_or(file, |stored| stored.file);
            match send(&broker, file).await {
                Ok(topics) => warn_of_lower(topics, file.offsets_ms < before.offsets_ms),
                Err(why) if file != before => {
                    tracing::warn!(why, "the new retention of the configuration waits for the controller; retrying");
                }
                Err(_) => {}
            }
        }
        broker.runtime.sleep(PAUSE).await;
    }
}

fn warn_of_lower(topics: usize, has_lower_offsets: bool) {
    if topics > 0 {
        tracing::warn!(
            topics,
            "the configuration of this node lowers the retention of topics. If that is a mistake, correct it, and run `chronik topic \
             restore` for the topics of `chronik topic list --deleted` within chronik.undo.ms"
        );
    }
    if has_lower_offsets {
        tracing::warn!(
            "the configuration of this node lowers groups.offsets_retention_minutes. The former value applies until chronik.undo.ms \
             has passed. If that is a mistake, correct it before"
        );
    }
}

async fn send(broker: &Broker, FileRetention { limits, offsets_ms }: FileRetention) -> Result<usize, String> {
    let request = StoreRetention {
        node: broker.node.0,
        ms: limits.retention.age_ms_max,
        bytes: limits.retention.bytes_max,
        deletes: limits.policy.delete,
        compacts: limits.policy.compact,
        offsets_ms,
    };
    let Some(cluster) = broker.cluster.as_ref().filter(|_| !broker.is_controller()) else {
        return store(broker, request).await.map_err(|(_, why)| why.unwrap_or_default().to_string());
    };
    let response = forward::call_controller(&cluster.controller_client, &request.encode(), 0).await;
    let response = response.map_err(|why| why.to_string())?;
    StoreRetention::decode(&response, StoreRetention::NAME).map_err(|why| why.to_string())
}

pub(crate) async fn store(broker: &Broker, request: StoreRetention) -> Outcome<usize> {
    let StoreRetention { node, ms, bytes, deletes, compacts, offsets_ms } = request;
    let limits = Limits {
        retention: Retention { age_ms_max: ms, bytes_max: bytes },
        policy: CleanupPolicy { delete: deletes, compact: compacts },
    };
    let (file, now) = (FileRetention { limits, offsets_ms }, broker.runtime.wall());
    let decide = move |image: &_| controller::store_retention(image, NodeId(node), file, now);
    broker.metadata.propose_infallible::<_, Infallible>(decide).await.map_err(|why| why.code_and_message())
}
