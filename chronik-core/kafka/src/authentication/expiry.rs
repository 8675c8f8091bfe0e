//! Removes delegation tokens, old passwords and sessions that have ended. They are not accepted any more, but use memory.

use crate::broker::Broker;
use chronik_core::metadata::controller::{self, Decision};
use std::convert::Infallible;
use std::sync::Arc;

/// Removes them periodically while this node is the controller.
pub async fn run(broker: Arc<Broker>) {
    let every = broker.config.delegation_tokens.expiry_check_interval_ms.duration();
    let mut interval = broker.runtime.interval(broker.runtime.monotonic() + every, every);
    loop {
        interval.tick().await;
        // One change removes a limited number.
        while remove(&broker).await > 0 {}
    }
}

/// Returns the number of removed tokens, passwords and sessions.
async fn remove(broker: &Broker) -> usize {
    let now = broker.runtime.expiry_time();
    let is_controller = broker.is_controller();
    let image = broker.metadata.image();
    let credentials = image.credentials();
    let has_ended = credentials.tokens().values().any(|token| token.is_expired(now))
        || credentials.old().values().any(|old| old.until <= now)
        || image.sessions().values().any(|session| session.is_expired(now));
    if !is_controller || !has_ended {
        return 0;
    }
    let removed = broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let (tokens, passwords) =
            (controller::remove_expired_tokens(image, now), controller::remove_old_passwords(image, now));
        let sessions = controller::remove_expired_sessions(image, now);
        let records = [tokens.records, passwords.records, sessions.records].concat();
        Decision::new(records, (tokens.reply, passwords.reply, sessions.reply))
    });
    match removed.await {
        Ok((tokens, passwords, sessions)) => {
            tracing::info!(
                "removed {tokens} delegation tokens and {passwords} old passwords that have ended, and {sessions} expired sessions"
            );
            tokens + passwords + sessions
        }
        Err(why) => {
            tracing::warn!(%why, "failed to remove delegation tokens, old passwords and sessions that have ended; retrying later");
            0
        }
    }
}
