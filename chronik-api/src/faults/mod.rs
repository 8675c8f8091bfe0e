//! A broker for tests (`chronik serve --faults`): faults on demand and copies, controlled over HTTP on the Kafka port.
//!
//! - [`rule`]: what a test asks for, and which request a rule hits. [`apis`]: what requests concern, and their error responses.
//! - [`dispatch`]: applies the rules to the requests of a connection. [`effects`]: leader changes and expired members.
//! - [`share_sessions`]: the partitions that a ShareFetch reads without naming them.
//! - [`copies`]: further brokers in this process, with the same topics and records.
//! - [`routes`]: the HTTP interface. [`guard`]: where the option is refused.
//!
//! **Invariant:** a broker without the option creates nothing of this module. Its listeners are compiled with another dispatcher.

mod apis;
pub mod copies;
pub mod dispatch;
mod effects;
pub mod guard;
pub mod routes;
pub mod rule;
mod share_sessions;

pub use chronik_node::fault_options::Options;

use chronik_kafka::broker::Broker;
use chronik_kafka::context::ListenerContext;
use chronik_node::cluster::node_requests::NodeRequests;
use chronik_runtime::lock;
use chronik_web::http::origin::Origins;
use copies::Copies;
use rule::{Effect, Member, Rules, Wanted};
use serde_json::Value;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::Instant;

/// The client id with which `chronik dev` watches its nodes. No rule hits its requests, since they would use up the faults of tests.
pub const OBSERVER: &str = "chronik-dev";

/// Why a request of a test was refused. Each text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The request is valid, but this broker cannot carry it out, or not now.
    #[error("{0}")]
    Impossible(String),
}

/// The faults and the copies of one broker.
pub struct Control {
    requests: Arc<NodeRequests>,
    rules: Mutex<Rules>,
    origins: Origins,
    /// The error says why this broker has none.
    copies: Result<Arc<Copies>, &'static str>,
}

impl Control {
    pub fn new(requests: Arc<NodeRequests>, copies: Result<Arc<Copies>, &'static str>) -> Arc<Self> {
        let advertised = requests.serve.listeners.values().map(|listener| listener.advertised_host.clone());
        let origins = Origins::new(advertised, false);
        Arc::new(Self { requests, rules: Mutex::default(), origins, copies })
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.requests.serve.broker
    }

    pub fn rules(&self) -> MutexGuard<'_, Rules> {
        lock(&self.rules)
    }

    pub fn copies(&self) -> Result<&Arc<Copies>, Refusal> {
        self.copies.as_ref().map_err(|why| Refusal::Impossible((*why).into()))
    }

    /// A listener without TLS and SASL.
    pub fn plain_listener(&self) -> Result<Arc<ListenerContext>, Refusal> {
        let plain = self.requests.serve.listeners.values().find(|listener| listener.config.is_plain());
        plain.cloned().ok_or_else(|| Refusal::Impossible(guard::GuardError::NoPlainListener.to_string()))
    }

    /// Adds the rule in this JSON text, and returns it as it is listed.
    pub fn add_rule(&self, text: &[u8]) -> Result<Value, Refusal> {
        let wanted: Wanted = serde_json::from_slice(text).map_err(|why| Refusal::Invalid(format!("no rule: {why}")))?;
        let mut rule = wanted.checked().map_err(Refusal::Invalid)?;
        if let Some(group) = &rule.wanted.group
            && let Some(kind) = effects::type_of(&self.broker().coordinators, group)
        {
            rule.check_group(group, kind).map_err(Refusal::Invalid)?;
        }
        if matches!(rule.effect, Effect::LeaderChange) {
            effects::check_leader_racks(self.broker(), &rule.selection).map_err(Refusal::Impossible)?;
        }
        let mut rules = self.rules();
        rules.check_room().map_err(Refusal::Impossible)?;
        if let Effect::Expire(Member::Named(member)) = &rule.effect {
            let group = effects::group_of(&self.broker().coordinators, rule.wanted.group.as_deref(), member).ok_or_else(|| {
                Refusal::NotFound(format!(
                    "no group that this broker coordinates has the member {member:?}. `chronik group describe` shows the \
                     members; \"expire_member\": true takes the next one that sends a request"
                ))
            })?;
            // A member that hangs sends no request.
            if !rule.waits_for_a_request() {
                effects::expire(&self.broker().coordinators, &group, vec![member.clone()]);
                rule.hits = 1;
            }
        }
        Ok(rules.add(rule, Instant::now()))
    }
}
