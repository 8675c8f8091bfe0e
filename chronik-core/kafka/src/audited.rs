//! The audit events of requests.

use super::context::{ConnectionContext, RequestContext};
use crate::audit::{AuditEvent, AuditLog, CONSOLE_LISTENER, Kind, Outcome};
use crate::identity::Identity;
use chronik_core::metadata::ConfigResource;
use chronik_core::metadata::controller::ConfigChange;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::list_offsets::ListOffsetsRequest;
use std::borrow::Cow;

impl AuditEvent {
    /// The authorization of a request.
    pub fn authorization(
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
        outcome: Outcome,
    ) -> Self {
        let resource = Some(resource.type_and_name());
        Self { operation: Some(operation), ..Self::request(context, resource, outcome, None) }
    }

    /// A decision about a request that no right determines.
    pub fn request(
        context: &RequestContext,
        resource: Option<(&'static str, String)>,
        outcome: Outcome,
        reason: Option<Cow<'static, str>>,
    ) -> Self {
        Self {
            client_id: context.client_id.as_ref().map(ToString::to_string),
            resource,
            ..Self::authentication(&context.connection, &context.identity, context.api, outcome, reason)
        }
    }

    /// A request has changed a configuration.
    pub fn config_change(context: &RequestContext, change: ConfigChange) -> Self {
        let resource = match &change.resource {
            ConfigResource::Topic(name) => ("Topic", name.clone()),
            ConfigResource::Broker(node) => ("Broker", node.to_string()),
            ConfigResource::AllBrokers => ("Broker", String::new()),
            ConfigResource::Group(name) => ("Group", name.clone()),
        };
        let event = Self::authorization(context, Operation::AlterConfigs, Resource::Cluster, Outcome::Allowed);
        Self { resource: Some(resource), change: Some(change), ..event }
    }

    /// An authentication. `identity` is what the client has claimed if it failed, and `reason` why it did.
    pub fn authentication(
        connection: &ConnectionContext,
        identity: &Identity,
        api: &'static str,
        outcome: Outcome,
        reason: Option<Cow<'static, str>>,
    ) -> Self {
        Self {
            principal: identity.principal.clone(),
            method: identity.method,
            peer: connection.peer,
            listener: connection.audited_listener().to_owned(),
            client_id: None,
            api: api.into(),
            operation: None,
            resource: None,
            outcome,
            reason,
            change: None,
        }
    }
}

/// The console asks for offsets with each step of a search and each refresh. A search has one event of its own.
fn kind_of(context: &RequestContext) -> Kind {
    let is_of_console = || context.connection.callers_listener.as_deref() == Some(CONSOLE_LISTENER);
    if context.api_key == ListOffsetsRequest::KEY && is_of_console() {
        return Kind::Records;
    }
    Kind::of_api(context.api_key)
}

/// Records the authorization of a request, if such events are wanted. Checks that only filter a list are not recorded,
/// since they refuse nothing.
pub fn authorized(
    log: &dyn AuditLog,
    context: &RequestContext,
    operation: Operation,
    resource: Resource<'_>,
    is_allowed: bool,
) {
    let outcome = Outcome::of(is_allowed);
    if log.wants(kind_of(context), outcome) {
        log.record(AuditEvent::authorization(context, operation, resource, outcome));
    }
}
