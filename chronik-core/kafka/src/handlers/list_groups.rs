//! ListGroups (16): all groups, optionally filtered by state (KIP-518) and type (KIP-848).

use crate::handler::{Call, Handler, Reply};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::list_groups::*;
use chronik_proto_kafka::{ErrorCode, Str};

pub use chronik_proto_kafka::api::list_groups::ListGroupsRequest;

const CLASSIC: &str = "classic";

impl Handler for ListGroupsRequest {
    fn handle(self, call: Call) -> Reply<ListGroupsResponse> {
        let named = |filter: &[Str], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let shows_all = call.shows(Operation::Describe, Resource::Cluster);
        let mut groups = Vec::new();
        let mut code = ErrorCode::NONE;
        for shard in call.broker.coordinators.groups.shards() {
            if !shard.is_loaded() {
                code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
                continue;
            }
            shard.read(|coordinator| {
                for (id, group) in coordinator.groups() {
                    let (kind, protocol) = match group.group_type() {
                        Some(group_type) => (group_type.name(), group_type.name()),
                        None => (CLASSIC, group.protocol_type.as_deref().unwrap_or_default()),
                    };
                    let is_wanted = named(&self.types_filter, kind) && named(&self.states_filter, group.state_name());
                    if is_wanted && (shows_all || call.shows(Operation::Describe, Resource::Group(id))) {
                        groups.push(ListedGroup {
                            group_id: id.into(),
                            protocol_type: protocol.into(),
                            group_state: Str::from_static(group.state_name()),
                            group_type: Str::from_static(kind),
                        });
                    }
                }
            });
        }
        Reply::Now(ListGroupsResponse { error_code: code.0, groups, ..Default::default() })
    }
}
