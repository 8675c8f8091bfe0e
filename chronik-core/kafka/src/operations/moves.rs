//! The handlers of `chronik cluster drain --cancel` and `chronik topic replicas --reduce`.

use super::{Outcome, invalid};
use crate::audited::config_change_event;
use crate::handler::Call;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, Decision, Reduced, Reduction};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::metadata::settings::internal_replicas;
use chronik_runtime::audit::{self, Kind};
use chronik_wire::operations::{CancelDrain, ReduceReplicas, reports};
use std::convert::Infallible;

pub(super) async fn cancel_drain(call: Call, CancelDrain { node }: CancelDrain) -> Outcome<()> {
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let Decision { records, .. } = controller::cancel_drain(image, NodeId(node));
        let changes = controller::config_changes(image, &records);
        Decision::new(records, changes)
    });
    let changes = decided.await.map_err(|why| why.code_and_message())?;
    if call.broker.security.audit.wants(Kind::Other, audit::Outcome::Allowed) {
        changes
            .into_iter()
            .for_each(|change| call.broker.security.audit.record(config_change_event(&call.context, change)));
    }
    Ok(())
}

pub(super) async fn reduce_replicas(call: Call, request: ReduceReplicas) -> Outcome<reports::Reduced> {
    let ReduceReplicas { topic, replicas, is_for_all, dry_run } = request;
    let asked = Reduction { topic: topic.clone(), replicas, is_for_all };
    let coordinators = internal_replicas(&call.broker.config);
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        match controller::reduce_replicas(image, &asked, &coordinators) {
            Ok(Decision { records, reply }) => Decision::new(if dry_run { Vec::new() } else { records }, Ok(reply)),
            Err(why) => Decision::new(Vec::new(), Err(why)),
        }
    });
    let Reduced { surplus, continues, note } = decided.await.map_err(|why| why.code_and_message())?.map_err(invalid)?;
    if surplus > 0 && !dry_run {
        tracing::info!("replicas of topic {topic} are removed on request");
    }
    Ok(reports::Reduced { surplus, continues, note })
}
