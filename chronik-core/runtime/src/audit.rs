//! The audit log: who did what to which resource from where, and whether it was allowed.
//!
//! Events are created where a decision is made, and [`AuditLog`] stores them. An event never contains a secret:
//! [`AuditEvent::reason`] is written for operators and never quotes what a client has sent.

use crate::identity::AuthenticationMethod;
use chronik_core::metadata::controller::ConfigChange;
use chronik_core::security::{Operation, Principal};
use std::borrow::Cow;
use std::net::SocketAddr;

/// The listener in the events of the console.
pub const CONSOLE_LISTENER: &str = "console";

/// Stores events.
pub trait AuditLog: Send + Sync {
    /// Whether events of this kind are stored. Callers ask before they create an event, so that an audit log that is off
    /// costs nothing.
    fn wants(&self, kind: Kind, outcome: Outcome) -> bool;

    /// Stores an event later. Never blocks: events are dropped, counted and reported if they cannot be stored fast
    /// enough.
    fn record(&self, event: AuditEvent);

    /// Like [`AuditLog::record`], for an event that also says what was done. By default, only the event is stored.
    fn record_action(&self, event: AuditEvent, _action: Action) {
        self.record(event);
    }
}

/// What a client has asked for, and what came of it. It contains no secrets and no records. The log cuts long texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    /// Like `create_acl`.
    pub name: &'static str,
    pub target: String,
    pub result: ActionResult,
}

/// The texts say why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionResult {
    Done,
    Failed(String),
    /// The action may have taken effect.
    Unknown(String),
}

/// What an event is about, as far as an operator selects events by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Reading and writing records, which is by far the most frequent.
    Records,
    /// Everything else.
    Other,
}

impl Kind {
    /// The kind of a Kafka request.
    pub fn of_api(api_key: i16) -> Self {
        use chronik_proto_kafka::Request;
        use chronik_proto_kafka::api::{fetch::FetchRequest, produce::ProduceRequest};
        use chronik_proto_kafka::api::{share_acknowledge::ShareAcknowledgeRequest, share_fetch::ShareFetchRequest};
        let of_records = [ProduceRequest::KEY, FetchRequest::KEY, ShareFetchRequest::KEY, ShareAcknowledgeRequest::KEY];
        if of_records.contains(&api_key) { Self::Records } else { Self::Other }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Allowed,
    Denied,
}

impl Outcome {
    pub fn of(is_allowed: bool) -> Self {
        if is_allowed { Self::Allowed } else { Self::Denied }
    }
}

/// One decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// The client; for a failed authentication, the one that it claimed to be.
    pub principal: Principal,
    pub method: AuthenticationMethod,
    pub peer: SocketAddr,
    /// The name of the Kafka listener, or `admin`.
    pub listener: String,
    pub client_id: Option<String>,
    /// The name of the API, or the route of the admin endpoint.
    pub api: Cow<'static, str>,
    /// `None` for an authentication, and where no right determines the outcome.
    pub operation: Option<Operation>,
    /// Type and name of the resource, in Kafka's terms.
    pub resource: Option<(&'static str, String)>,
    pub outcome: Outcome,
    pub reason: Option<Cow<'static, str>>,
    /// The configuration that the request has changed.
    pub change: Option<ConfigChange>,
}

/// Stores nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoAudit;

impl AuditLog for NoAudit {
    fn wants(&self, _: Kind, _: Outcome) -> bool {
        false
    }

    fn record(&self, _: AuditEvent) {}
}
