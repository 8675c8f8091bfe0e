//! The audit events of requests.

use crate::context::{ConnectionContext, RequestContext};
use chronik_core::metadata::ConfigResource;
use chronik_core::metadata::controller::ConfigChange;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::list_offsets::ListOffsetsRequest;
use chronik_runtime::audit::{AuditEvent, AuditLog, CONSOLE_LISTENER, Kind, Outcome};
use chronik_runtime::identity::Identity;
use std::borrow::Cow;

/// The authorization of a request.
pub fn authorization_event(
    context: &RequestContext,
    operation: Operation,
    resource: Resource<'_>,
    outcome: Outcome,
) -> AuditEvent {
    let resource = Some(resource.type_and_name());
    AuditEvent { operation: Some(operation), ..request_event(context, resource, outcome, None) }
}

/// A decision about a request that no right determines.
pub fn request_event(
    context: &RequestContext,
    resource: Option<(&'static str, String)>,
    outcome: Outcome,
    reason: Option<Cow<'static, str>>,
) -> AuditEvent {
    AuditEvent {
        client_id: context.client_id.as_ref().map(ToString::to_string),
        resource,
        ..authentication_event(&context.connection, &context.identity, context.api, outcome, reason)
    }
}

/// A request has changed a configuration.
pub(crate) fn config_change_event(context: &RequestContext, change: ConfigChange) -> AuditEvent {
    let resource = match &change.resource {
        ConfigResource::Topic(name) => ("Topic", name.clone()),
        ConfigResource::Broker(node) => ("Broker", node.to_string()),
        ConfigResource::AllBrokers => ("Broker", String::new()),
        ConfigResource::Group(name) => ("Group", name.clone()),
    };
    let event = authorization_event(context, Operation::AlterConfigs, Resource::Cluster, Outcome::Allowed);
    AuditEvent { resource: Some(resource), change: Some(change), ..event }
}

/// An authentication. `identity` is what the client has claimed if it failed, and `reason` why it did.
pub(crate) fn authentication_event(
    connection: &ConnectionContext,
    identity: &Identity,
    api: &'static str,
    outcome: Outcome,
    reason: Option<Cow<'static, str>>,
) -> AuditEvent {
    AuditEvent {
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
        log.record(authorization_event(context, operation, resource, outcome));
    }
}
