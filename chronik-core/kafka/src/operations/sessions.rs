//! The controller's part of the console's sessions. A change is acknowledged when all active brokers have applied it.

use super::Outcome;
use crate::broker::Broker;
use crate::handler::Call;
use crate::handlers::actions::{self, Actions};
use chronik_core::metadata::controller::{self, Decision, OpenSessionError};
use chronik_core::metadata::sessions::{Session, SessionId};
use chronik_core::metadata::{Credentials, Image};
use chronik_core::security::ScramMechanism;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::{KafkaError, with_message};
use chronik_replicas::metadata::ProposeError;
use chronik_wire::operations::{EndSession, LogOutUser, OpenSession};
use ring::digest::{Context, SHA256};
use std::convert::Infallible;
use std::iter::once;

/// Changes whenever a present or an old password of the user changes.
pub(crate) fn passwords_digest(credentials: &Credentials, user: &str) -> Vec<u8> {
    let mut digest = Context::new(&SHA256);
    for mechanism in ScramMechanism::ALL {
        let old = credentials.old().get(&(user.into(), mechanism)).map(|old| &old.credential);
        for credential in [credentials.scram(user, mechanism), old] {
            digest.update(&[u8::from(credential.is_some())]);
            digest.update(credential.map_or(&[], |credential| &credential.stored_key));
        }
    }
    digest.finish().as_ref().to_vec()
}

/// The broker, if the request is from a node. Whoever may open a session can be any user, so no ACL grants that.
pub(super) fn of_node(call: &Call) -> Outcome<&Broker> {
    if call.is_node() {
        return Ok(&call.broker);
    }
    Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "only the cluster's nodes may send this".to_owned()))
}

/// Returns a position of the metadata from which on it has the session.
pub(crate) async fn open(broker: &Broker, request: OpenSession) -> Outcome<i64> {
    let OpenSession { id, user, method, expires_ms, passwords } = request;
    let now = broker.runtime.expiry_time();
    let opened = broker.metadata.propose(move |image| {
        if passwords.is_some_and(|checked| checked != passwords_digest(image.credentials(), &user)) {
            return Err(OpenSessionError::PasswordChanged);
        }
        controller::open_session(image, now, id, &Session { user, method, expires: Timestamp(expires_ms) })
    });
    let opened = opened.await.map(|()| broker.metadata.image().position().next.0);
    broker.applied_by_all(opened).await.map_err(|why| why.code_and_message())
}

/// Returns whether the session existed.
pub(crate) async fn end(broker: &Broker, EndSession { id, dry_run }: EndSession) -> Outcome<bool> {
    let ended = if dry_run {
        may_exist(broker, &id)
    } else {
        let ended = propose(broker, move |image| controller::end_sessions(image, |other, _| *other == id)).await;
        broker.applied_by_all(ended).await.map(|count| count > 0)
    };
    ended.map_err(|why| why.code_and_message())
}

/// Anybody can cause this question, so it makes no proposal. A session may be in committed entries that the image still lacks.
fn may_exist(broker: &Broker, id: &SessionId) -> Result<bool, ProposeError<Infallible>> {
    if !broker.is_controller() {
        return Err(ProposeError::NotController { leader: None });
    }
    let committed = broker.cluster.as_ref().map_or(0, |cluster| cluster.status.borrow().committed);
    let image = broker.metadata.image();
    Ok(image.sessions().contains_key(id) || image.position().next.0.unsigned_abs() <= committed)
}

pub(super) async fn log_out(call: Call, LogOutUser { user }: LogOutUser) -> Outcome<usize> {
    let broker = &call.broker;
    let audited = Actions::begin(&call, once(("log_out_user", format!("User:{user}"))));
    let ended = propose(broker, move |image| controller::end_sessions(image, |_, session| session.user == user)).await;
    let ended = broker.applied_by_all(ended).await.map_err(|why| why.code_and_message());
    let (code, message) = ended.as_ref().err().cloned().unwrap_or_default();
    audited.end(once(actions::result(code, message.as_ref())));
    ended
}

async fn propose(
    broker: &Broker,
    decide: impl FnOnce(&Image) -> Decision<usize> + Send + 'static,
) -> Result<usize, ProposeError<Infallible>> {
    broker.metadata.propose_infallible(decide).await
}
