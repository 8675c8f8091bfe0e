//! Identifies the client of an HTTP request. It uses the admin endpoint, or it is a user who has logged in at the console.

use super::guard::Visitor;
use super::{no_group, no_topic};
use crate::http::{Error, refuse};
use chronik_core::security::{Operation, Resource};
use chronik_kafka::broker::Broker;
use chronik_kafka::broker::BrokerSecurity;
use chronik_kafka::callers::{Caller, CallerRequests};
use chronik_kafka::context::{ConnectionContext, ListenerContext, RequestContext};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_runtime::identity::Identity;
use hyper::StatusCode;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;

/// The sender of a request.
#[derive(Clone, Copy)]
pub enum Asker<'a> {
    Admin(&'a Visitor),
    Person(&'a Person),
}

/// The sender of one request to the console. Its checks write no audit event and no line of the log, since browsers poll.
#[derive(Clone)]
pub struct Person {
    pub identity: Arc<Identity>,
    pub peer: SocketAddr,
    /// The console, as the authorizer and the audit log see it.
    pub listener: Arc<ListenerContext>,
    /// The name of the Kafka listener whose logins apply.
    pub kafka_listener: String,
    /// `console.changes`
    pub may_change: bool,
}

impl Person {
    pub fn caller(&self) -> Caller {
        let listener = self.listener.config.name.clone();
        Caller { identity: self.identity.clone(), peer: self.peer, listener, client_id: None }
    }

    pub fn requests(&self, broker: &Arc<Broker>) -> CallerRequests {
        CallerRequests::new(broker.clone(), self.caller(), &self.kafka_listener)
    }

    /// `api` is the route, as the audit log names it.
    pub fn context(&self, api: &'static str) -> RequestContext {
        RequestContext {
            connection: Arc::new(ConnectionContext::new(self.listener.clone(), self.peer, 0)),
            identity: self.identity.clone(),
            client_id: None,
            api,
            api_key: ChronikOperationRequest::KEY,
            version: 0,
        }
    }

    pub fn allows(&self, security: &BrokerSecurity, operation: Operation, resource: Resource<'_>) -> bool {
        security.authorizer.allows(&self.context("GET /page"), operation, resource)
    }

    /// A topic or group that the person may not describe is refused like one that does not exist.
    pub fn require(&self, broker: &Broker, operation: Operation, resource: Resource<'_>) -> Result<(), Error> {
        let is_visible = self.allows(&broker.security, Operation::Describe, resource);
        let target = match resource {
            Resource::Topic(name) if !is_visible => return no_topic(name, true),
            Resource::Group(name) if !is_visible => return no_group(name, true),
            _ if self.allows(&broker.security, operation, resource) => return Ok(()),
            Resource::Cluster => "the cluster".to_owned(),
            _ => format!("this {}", resource.kind().name().to_lowercase()),
        };
        let name = &self.identity.principal;
        let why = format!("{name} lacks the right {operation:?} on {target}. `chronik acl add` gives it.");
        refuse(StatusCode::FORBIDDEN, why)
    }

    /// The names of the operations that the person may carry out. The browser disables the buttons for the others.
    pub fn rights(&self, security: &BrokerSecurity, resource: Resource<'_>) -> Value {
        let context = self.context("GET /page");
        let own = security.authorizer.authorized(&context, resource);
        let on_cluster = security.authorizer.authorized(&context, Resource::Cluster);
        let is_allowed = |operation: &&Operation| match (resource, **operation) {
            // These rights on the cluster apply to all topics.
            (Resource::Topic(_), it @ (Operation::Create | Operation::Delete)) => {
                own.contains(it) || on_cluster.contains(it)
            }
            (_, other) => own.contains(other),
        };
        resource.kind().operations().iter().filter(is_allowed).map(|operation| format!("{operation:?}")).collect()
    }
}
