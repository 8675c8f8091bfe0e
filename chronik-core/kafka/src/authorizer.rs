//! Decides what clients may do. Every handler asks before it reads or changes anything.
//!
//! The rules are part of the metadata, so each node decides with its own image. A change of them is acknowledged when all
//! active brokers have applied it ([`crate::broker::Broker::applied_by_all`]).

use crate::context::RequestContext;
use chronik_config::Authorization;
use chronik_core::metadata::controller::Decision;
use chronik_core::metadata::snapshot::config_record;
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::names::SCHEMAS;
use chronik_core::security::acl::{Client, OperationSet, WithoutAcls};
use chronik_core::security::{Operation, Principal, Resource, ResourceKind, SUPER_USERS};
use chronik_replicas::metadata::MetadataLog;
use chronik_runtime::identity::AuthenticationMethod;
use chronik_runtime::watch;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Lets a change of rights without records repeat the super users. A decision without records needs no majority. So a former
/// controller could acknowledge it, for example that there is no such ACL to delete, although its successor has created one.
pub(super) fn with_a_record<R>(image: &Image, mut decision: Decision<R>) -> Decision<R> {
    if decision.records.is_empty() {
        let value = image.overrides(&ConfigResource::AllBrokers).get(SUPER_USERS).cloned();
        decision.records.push(config_record(&ConfigResource::AllBrokers, SUPER_USERS, value));
    }
    decision
}

/// Authorizes operations.
pub trait Authorizer: Send + Sync {
    /// The operations that the client may carry out on a resource.
    fn authorized(&self, context: &RequestContext, resource: Resource<'_>) -> OperationSet;

    /// Whether the client may carry out an operation on any resource of this kind.
    fn allows_somewhere(&self, context: &RequestContext, operation: Operation, kind: ResourceKind) -> bool;

    /// Whether the client is a super user, or there is no authorization.
    fn allows_everything(&self, context: &RequestContext) -> bool;

    /// Whether ACLs have an effect.
    fn uses_acls(&self) -> bool;

    /// Whether only the metadata names super users.
    fn depends_on_metadata(&self) -> bool;

    fn allows(&self, context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorized(context, resource).contains(operation)
    }
}

/// Allows everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn authorized(&self, _: &RequestContext, _: Resource<'_>) -> OperationSet {
        OperationSet::ALL
    }

    fn allows_somewhere(&self, _: &RequestContext, _: Operation, _: ResourceKind) -> bool {
        true
    }

    fn allows_everything(&self, _: &RequestContext) -> bool {
        true
    }

    fn uses_acls(&self) -> bool {
        false
    }

    fn depends_on_metadata(&self) -> bool {
        false
    }
}

/// The authorizer that the configuration asks for.
pub fn of(config: &Authorization, metadata: &MetadataLog) -> Box<dyn Authorizer> {
    if config.enabled { Box::new(AclAuthorizer::new(metadata, config)) } else { Box::new(AllowAll) }
}

/// Decides with the ACLs and super users of the metadata.
pub struct AclAuthorizer {
    images: watch::Receiver<Arc<Image>>,
    /// The super users of the configuration file.
    super_users: BTreeSet<Principal>,
    without: WithoutAcls,
}

impl AclAuthorizer {
    pub fn new(metadata: &MetadataLog, config: &Authorization) -> Self {
        let without = if config.allow_everyone_if_no_acl_found { WithoutAcls::Allow } else { WithoutAcls::Deny };
        let super_users = config.super_users.0.iter().cloned().collect();
        Self { images: metadata.subscribe(), super_users, without }
    }

    /// Nodes of the cluster have proved who they are with their certificates.
    fn is_super_user(&self, context: &RequestContext, image: &Image) -> bool {
        let principal = &context.identity.principal;
        self.super_users.contains(principal)
            || image.access().super_users().contains(principal)
            || context.identity.method == AuthenticationMethod::Node
    }
}

fn client(context: &RequestContext) -> Client<'_> {
    Client::new(&context.identity.principal, context.connection.peer.ip())
}

impl Authorizer for AclAuthorizer {
    fn authorized(&self, context: &RequestContext, resource: Resource<'_>) -> OperationSet {
        let image = self.images.borrow();
        let decide = || match self.is_super_user(context, &image) {
            true => OperationSet::ALL,
            false => {
                let on = |resource| image.access().acls().authorized(client(context), resource, self.without);
                // The registry's topic has the schemas of all subjects. Who may alter the cluster can give itself any right.
                let is_registry = matches!(resource, Resource::Topic(SCHEMAS)) && image.registry_topic().is_some();
                let is_limited = is_registry && !on(Resource::Cluster).contains(Operation::Alter);
                if is_limited { on(resource).describing() } else { on(resource) }
            }
        };
        match resource {
            Resource::Topic(name) => {
                context.connection.last_topic.authorized(image.position(), &context.identity, name, decide)
            }
            _ => decide(),
        }
    }

    fn allows_somewhere(&self, context: &RequestContext, operation: Operation, kind: ResourceKind) -> bool {
        let image = self.images.borrow();
        self.is_super_user(context, &image)
            || image.access().acls().authorized_somewhere(client(context), operation, kind, self.without)
    }

    fn allows_everything(&self, context: &RequestContext) -> bool {
        self.is_super_user(context, &self.images.borrow())
    }

    fn uses_acls(&self) -> bool {
        true
    }

    fn depends_on_metadata(&self) -> bool {
        self.super_users.is_empty()
    }
}
