//! Deletes and demotes users. A change is acknowledged when all active brokers have applied it.

use super::Outcome;
use crate::authorizer::with_a_record;
use crate::handler::Call;
use crate::handlers::actions::{self, Actions};
use chronik_config::{ClientAuth, Config, SaslMechanism};
use chronik_core::metadata::controller::users::{Revocation, Revoked, revoke_users};
use chronik_replicas::error_codes::KafkaError;
use chronik_wire::operations::RevokeUsers;

/// The revocation of these users, on a node with this configuration.
pub fn revocation(config: &Config, users: Vec<String>, deletes: bool) -> Revocation {
    let has_other_logins = config.listeners().iter().any(|listener| {
        let needs_no_password = |it: &SaslMechanism| matches!(it, SaslMechanism::OAuthBearer | SaslMechanism::Gssapi);
        listener.tls.client_auth != ClientAuth::None || listener.sasl.mechanisms.0.iter().any(needs_no_password)
    });
    let configured = config.authorization.enabled.then(|| config.authorization.super_users.0.clone());
    Revocation { users: users.into_iter().collect(), deletes, configured, has_other_logins }
}

pub(super) async fn revoke(call: Call, RevokeUsers { users, deletes, dry_run }: RevokeUsers) -> Outcome<Revoked> {
    let broker = &call.broker;
    let asked = revocation(&broker.config, users, deletes);
    if dry_run {
        let decided = revoke_users(&broker.metadata.image(), &asked);
        return decided.map(|decision| decision.reply).map_err(|why| why.code_and_message());
    }
    let action = if deletes { "delete_user" } else { "demote_user" };
    let audited = Actions::begin(&call, asked.users.iter().map(|user| (action, format!("User:{user}"))));
    let revoked = broker.metadata.propose(move |image| revoke_users(image, &asked).map(|it| with_a_record(image, it)));
    let revoked = broker.applied_by_all(revoked.await).await.map_err(|why| why.code_and_message());
    let (code, message) = revoked.as_ref().err().cloned().unwrap_or_default();
    audited.end(std::iter::repeat(actions::result(code, message.as_ref())));
    revoked
}
