//! Clients that are refused before or while they authenticate. Each refusal is recorded here, when it is decided: the client may
//! close its connection before it has read the answer.

use crate::audited::authentication_event;
use crate::broker::Broker;
use crate::context::ConnectionContext;
use chronik_cluster::sasl::exchange::AuthenticationError;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::identity::Identity;

/// Counts, logs and audits a refusal. `claimed` is who the client says it is, and `mechanism` is what it asks for, or empty.
pub(super) fn record(
    broker: &Broker,
    connection: &ConnectionContext,
    claimed: &Identity,
    api: &'static str,
    mechanism: &str,
    why: &AuthenticationError,
) {
    let metrics = &broker.metrics;
    match why {
        AuthenticationError::TooManyConnections(_) => metrics.connections_refused_user_limit.one(),
        AuthenticationError::SessionExpired => metrics.sessions_expired.one(),
        _ => metrics.authentication_failures.one(),
    }
    if broker.security.audit.wants(Kind::Other, Outcome::Denied) {
        let reason = Some(why.to_string().into());
        broker.security.audit.record(authentication_event(connection, claimed, api, Outcome::Denied, reason));
    }
    let (listener, name) = (&*connection.listener.config.name, &*claimed.principal.name);
    let user = &name[..name.floor_char_boundary(100)];
    connection.activity.set_refusal(name, mechanism, &format!("authentication failed: {why}"));
    // Without the port, so that the same client causes the same line.
    tracing::warn!(client = %connection.peer.ip(), listener, mechanism, user, api, %why, "a client could not authenticate");
}
