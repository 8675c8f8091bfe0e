//! Who asks the registry, and what they may do.
//!
//! A subject has the rights of a topic ([`subject::topic`]), since Kafka's tools know no other kind of resource for it.

use chronik_core::security::{Operation, Resource};
use chronik_runtime::audit::{AuditEvent, AuditLog, Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::schemas::{Error, Request, code, subject};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The client of a request.
#[derive(Clone, Debug)]
pub struct Caller {
    pub identity: Arc<Identity>,
    pub peer: SocketAddr,
    /// For the audit log.
    pub listener: String,
    pub client_id: Option<String>,
}

/// What one client may do.
pub trait Rights: Send + Sync {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool;

    fn describes_a_topic(&self) -> bool;
}

/// A client with its rights.
pub struct Access {
    pub caller: Caller,
    /// `None` if it may do everything.
    pub rights: Option<Box<dyn Rights>>,
    pub audit: Option<Arc<dyn AuditLog>>,
}

impl Access {
    /// For requests of this node itself.
    pub(super) fn of_node() -> Self {
        let (identity, peer) = (Arc::new(Identity::node()), SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        Self { caller: Caller { identity, peer, listener: String::new(), client_id: None }, rights: None, audit: None }
    }

    pub(super) fn is_node(&self) -> bool {
        self.caller.identity.method == AuthenticationMethod::Node
    }

    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.allows(operation, resource))
    }

    /// Whether the client may see a subject. The audit log gets no event.
    pub(super) fn shows(&self, subject: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(subject::topic(subject)))
    }

    /// Whether the client may see the settings of a context, or the global ones. They apply to its own subjects, too.
    pub(super) fn shows_defaults(&self) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.describes_a_topic())
            || self.allows(Operation::DescribeConfigs, Resource::Cluster)
    }

    pub(super) fn require(&self, request: &Request, operation: Operation, subject: &str) -> Result<(), Error> {
        let topic = subject::topic(subject);
        let is_allowed = self.allows(operation, Resource::Topic(topic));
        self.decided(request, operation, ("Subject", subject), is_allowed, || {
            format!("{operation} on the topic '{topic}' for the subject '{subject}'")
        })
    }

    /// Requires the right for imports, and for settings of more than a subject.
    pub(super) fn require_cluster(&self, request: &Request, scope: &str) -> Result<(), Error> {
        let operation = Operation::AlterConfigs;
        let is_allowed = self.allows(operation, Resource::Cluster);
        self.decided(request, operation, scope_resource(scope), is_allowed, || format!("{operation} on the cluster"))
    }

    /// Records a decision in the audit log, and refuses the request if the client lacks the right that `needed` names.
    pub(super) fn decided(
        &self,
        request: &Request,
        operation: Operation,
        (kind, name): (&'static str, &str),
        is_allowed: bool,
        needed: impl FnOnce() -> String,
    ) -> Result<(), Error> {
        let Caller { identity, peer, listener, client_id } = &self.caller;
        // Serializers read as often as they start.
        let frequency = if request.is_write() { Kind::Other } else { Kind::Records };
        let outcome = Outcome::of(is_allowed);
        if let Some(audit) = self.audit.as_ref().filter(|audit| !self.is_node() && audit.wants(frequency, outcome)) {
            audit.record(AuditEvent {
                principal: identity.principal.clone(),
                method: identity.method,
                peer: *peer,
                listener: listener.clone(),
                client_id: client_id.clone(),
                api: request.name().into(),
                operation: Some(operation),
                resource: Some((kind, name.to_owned())),
                outcome,
                reason: None,
                change: None,
            });
        }
        if is_allowed {
            return Ok(());
        }
        Err(Error::new(
            code::FORBIDDEN,
            format!("{} needs the right {}. Ask a super user.", identity.principal, needed()),
        ))
    }
}

/// A subject, a context or the global scope, as the audit log names it.
pub(super) fn scope_resource(scope: &str) -> (&'static str, &str) {
    if scope.is_empty() { ("Cluster", Resource::Cluster.name()) } else { ("Subject", scope) }
}
