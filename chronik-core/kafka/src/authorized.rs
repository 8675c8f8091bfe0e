//! The operations that a client is authorized for, as a bit field (KIP-430): bit n stands for Kafka's operation n.

use crate::handler::Call;
use chronik_core::security::{Operation, Resource};

/// The value in a response if the client did not request the operations.
pub(crate) const NOT_REQUESTED: i32 = i32::MIN;

/// The authorized operations on this resource, or [`NOT_REQUESTED`] unless they were requested.
pub fn operations(call: &Call, resource: Resource<'_>, requested: bool) -> i32 {
    if !requested {
        return NOT_REQUESTED;
    }
    let authorized = call.broker.security.authorizer.authorized(&call.context, resource);
    let of_kind = resource.kind().operations().iter().filter(|operation| authorized.contains(**operation));
    of_kind.fold(0, |bits, operation| bits | 1 << operation.number())
}

/// Like [`operations`], for the cluster. For clients without the right to describe it, the result is empty.
pub fn on_cluster(call: &Call, requested: bool) -> i32 {
    if requested && !call.shows(Operation::Describe, Resource::Cluster) {
        return 0;
    }
    operations(call, Resource::Cluster, requested)
}
