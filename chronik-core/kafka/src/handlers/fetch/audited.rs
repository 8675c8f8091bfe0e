//! The events of fetch requests in the audit log.

use crate::audited;
use crate::fetch_sessions::{Target, TopicRef};
use crate::handler::Call;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::audit::{Kind, Outcome};
use std::collections::BTreeSet;

/// Whether each fetch has an event for each topic of its session, so that idle partitions must be read as well.
pub(super) fn needs_all_partitions(call: &Call) -> bool {
    call.broker.security.audit.wants(Kind::Records, Outcome::of(true))
}

/// Records one event for each topic, however many of its partitions were read, and however often. `codes` are the results
/// of the partitions.
pub(super) fn record<'a>(call: &Call, codes: impl Iterator<Item = (&'a Target, ErrorCode)>) {
    let log = &*call.broker.security.audit;
    let mut recorded = BTreeSet::new();
    for (target, code) in codes {
        let is_allowed = code != ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        if !log.wants(Kind::Records, Outcome::of(is_allowed)) || !recorded.insert(&target.topic) {
            continue;
        }
        let event =
            |name: &str| audited::authorized(log, &call.context, Operation::Read, Resource::Topic(name), is_allowed);
        match &target.topic {
            TopicRef::Name(name) => event(name),
            // Nothing was authorized for an id without a topic.
            TopicRef::Id(id) => {
                let image = call.broker.metadata.image();
                image.topic_by_id(*id).into_iter().for_each(|topic| event(&topic.name));
            }
        }
    }
}
