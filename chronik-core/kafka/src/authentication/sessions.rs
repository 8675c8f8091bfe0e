//! The sessions of the console, on the node that a browser reaches. They are part of the metadata
//! ([`chronik_core::metadata::sessions`]), and the controller opens and ends them.
//!
//! **The cookie** is `SECRET.POSITION`: 32 random bytes, and a position of the metadata that has the session. The position proves
//! nothing. It only tells a node that lacks the session whether the session has ended, or the node is behind.
//!
//! **After single sign-on**, the cookie ends in `.sso`, and the session's id also depends on the keys that have admitted the person.
//! So a node with other values of them, or without single sign-on, does not find the session.
//!
//! **Without a controller**, a node accepts the sessions that it knows for five minutes. Logins and logouts fail.

use super::failure;
use super::http::{self, HttpLogins};
use crate::audited::authentication_event;
use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext};
use crate::operations::{self, sessions as at_controller};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_cluster::quorum::forward;
use chronik_cluster::sasl::exchange::{Authenticated, AuthenticationError};
use chronik_core::ids::Offset;
use chronik_core::metadata::Image;
use chronik_core::metadata::sessions::SessionId;
use chronik_core::security::{Principal, SSO_PREFIX};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::operations::{EndSession, OpenSession, Operation};
use ring::digest::{SHA256, digest};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A working day. Using a session does not extend it, since that would be a change of the metadata.
const LIFETIME_MS: i64 = 8 * 3_600_000;
/// How long a login or a logout may take. That is enough to elect a controller, or to fence a node that has failed.
const CHANGE_WITHIN: Duration = Duration::from_secs(20);
/// How long a request waits for metadata that is newer than this node's, and then for the controller's answer.
const BEHIND_WAIT: Duration = Duration::from_secs(2);
/// The pause before a request is sent to the next controller.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a node without a controller serves people. It learns of no logout and no revoked right meanwhile.
const WITHOUT_CONTROLLER_MAX: Duration = Duration::from_mins(5);

/// The end of a cookie after single sign-on.
const SSO_SUFFIX: &str = ".sso";

/// A new session.
pub struct Opened {
    /// The value of the cookie.
    pub cookie: String,
    pub identity: Identity,
    pub lifetime: Duration,
}

/// Why a session was not opened, found or ended. Only [`SessionError::Login`] says anything about the person.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error("{}", .0.for_client())]
    Login(AuthenticationError),
    #[error("No session was opened: {0}.")]
    Refused(String),
    #[error("Logins and logouts need the cluster's controller: {0}. Try again, or check `chronik cluster status`.")]
    Unavailable(String),
    #[error("This node has not yet received the metadata with your session. Try again, or use another node.")]
    Behind,
    #[error(
        "This node has had no controller for five minutes, so its sessions and rights may be old. Use another node, or check \
         `chronik cluster status`."
    )]
    CutOff,
}

/// Refuses everybody if this node has had no controller for too long.
pub fn check_controller(broker: &Broker) -> Result<(), SessionError> {
    let since = broker.cluster.as_ref().and_then(|cluster| cluster.status.borrow().silent_since);
    let is_cut_off = since.is_some_and(|since| since + WITHOUT_CONTROLLER_MAX <= broker.runtime.monotonic());
    if is_cut_off { Err(SessionError::CutOff) } else { Ok(()) }
}

/// Checks a password, and opens a session unless the password has been changed since.
pub async fn log_in(
    broker: &Arc<Broker>,
    logins: &HttpLogins,
    peer: SocketAddr,
    user: &str,
    password: &str,
) -> Result<Opened, SessionError> {
    // Before the check, so that any later change makes the controller refuse.
    let passwords = at_controller::passwords_digest(broker.metadata.image().credentials(), user);
    let client = logins.check_password(broker, peer, user, password).await.map_err(SessionError::Login)?;
    open_until(broker, client.identity, client.expires, Some(passwords)).await
}

/// Opens a session after a single sign-on. `name` is from an ID token that the caller has checked.
pub async fn sign_on(
    broker: &Broker,
    listener: &Arc<ListenerContext>,
    peer: SocketAddr,
    name: &str,
) -> Result<Opened, SessionError> {
    let client = Authenticated::new(signed_on(Some(name)));
    http::record(broker, &ConnectionContext::new(listener.clone(), peer, 0), &client);
    open_until(broker, client.identity, None, None).await
}

/// Counts, logs and audits a single sign-on that has failed. `name` is only known from a valid token.
pub fn refuse_sign_on(
    broker: &Broker,
    listener: &Arc<ListenerContext>,
    peer: SocketAddr,
    name: Option<&str>,
    why: String,
) {
    let connection = ConnectionContext::new(listener.clone(), peer, 0);
    failure::record(broker, &connection, &signed_on(name), http::API, "sso", &AuthenticationError::BadMessage(why));
}

fn signed_on(name: Option<&str>) -> Identity {
    let principal = name.map_or_else(Principal::anonymous, |name| Principal::user(&format!("{SSO_PREFIX}{name}")));
    Identity { principal, method: AuthenticationMethod::OAuthBearer }
}

/// `until` is the end of the proof, which the session must not outlast.
async fn open_until(
    broker: &Broker,
    identity: Identity,
    until: Option<Timestamp>,
    passwords: Option<Vec<u8>>,
) -> Result<Opened, SessionError> {
    let secret = BASE64_URL_SAFE_NO_PAD.encode([broker.runtime.identity(), broker.runtime.identity()].concat());
    let now = broker.runtime.credential_time();
    let lifetime_ms = until.map_or(LIFETIME_MS, |until| until.0.saturating_sub(now.0).clamp(0, LIFETIME_MS));
    let is_sso = identity.principal.name.starts_with(SSO_PREFIX);
    let request = OpenSession {
        id: id_of(broker, &secret, is_sso),
        user: identity.principal.name.to_string(),
        method: identity.method.name().into(),
        expires_ms: now.0.saturating_add(lifetime_ms),
        passwords,
    };
    let position = ask(broker, &request, CHANGE_WITHIN, || at_controller::open(broker, request.clone())).await?;
    let lifetime = Duration::from_millis(lifetime_ms.unsigned_abs());
    let suffix = if is_sso { SSO_SUFFIX } else { "" };
    Ok(Opened { cookie: format!("{secret}.{position}{suffix}"), identity, lifetime })
}

/// The person with this cookie. `None` if the session has ended, or never existed.
pub async fn find(broker: &Broker, cookie: &str) -> Result<Option<Identity>, SessionError> {
    let Some((id, position)) = parse(broker, cookie) else { return Ok(None) };
    let knows = |image: &Arc<Image>| image.sessions().contains_key(&id) || image.position().next >= position;
    if broker.cluster.is_some() && !knows(&broker.metadata.image()) {
        let mut images = broker.metadata.subscribe();
        let caught_up = async { images.wait_for(knows).await.is_ok() };
        if !matches!(broker.runtime.timeout(BEHIND_WAIT, caught_up).await, Ok(true)) {
            // The cookie may also be from before a restore, whose positions this cluster has not reached.
            let _permit =
                broker.security.authentication.session_questions.try_acquire().or(Err(SessionError::Behind))?;
            let request = EndSession { id, dry_run: true };
            let exists = ask(broker, &request, BEHIND_WAIT, || at_controller::end(broker, request.clone())).await;
            return if matches!(exists, Ok(false)) { Ok(None) } else { Err(SessionError::Behind) };
        }
    }
    let image = broker.metadata.image();
    let valid = image.sessions().get(&id).filter(|session| !session.is_expired(broker.runtime.credential_time()));
    Ok(valid.and_then(|session| {
        Some(Identity {
            principal: Principal::user(&session.user),
            method: AuthenticationMethod::of_name(&session.method)?,
        })
    }))
}

/// Ends the session with this cookie on all active nodes, if there is one.
pub async fn end(
    broker: &Arc<Broker>,
    listener: &Arc<ListenerContext>,
    peer: SocketAddr,
    cookie: &str,
) -> Result<(), SessionError> {
    let (Some((id, _)), Some(identity)) = (parse(broker, cookie), find(broker, cookie).await?) else { return Ok(()) };
    let request = EndSession { id, dry_run: false };
    ask(broker, &request, CHANGE_WITHIN, || at_controller::end(broker, request.clone())).await?;
    if broker.security.audit.wants(Kind::Other, Outcome::Allowed) {
        let connection = ConnectionContext::new(listener.clone(), peer, 0);
        broker.security.audit.record(authentication_event(
            &connection,
            &identity,
            "HttpLogout",
            Outcome::Allowed,
            None,
        ));
    }
    Ok(())
}

fn id_of(broker: &Broker, secret: &str, is_sso: bool) -> SessionId {
    let sso = &broker.config.console.sso;
    let admission = (&sso.issuer, &sso.client_id, &sso.user_claim, &sso.required_claim, &sso.allowed_values.0);
    let hashed = serde_json::json!([secret, is_sso.then_some(admission)]).to_string();
    let mut id = SessionId::default();
    id.copy_from_slice(digest(&SHA256, hashed.as_bytes()).as_ref());
    id
}

fn parse(broker: &Broker, cookie: &str) -> Option<(SessionId, Offset)> {
    let of_sso = cookie.strip_suffix(SSO_SUFFIX);
    let (secret, position) = of_sso.unwrap_or(cookie).split_once('.')?;
    Some((id_of(broker, secret, of_sso.is_some()), Offset(position.parse().ok()?)))
}

/// Lets the controller serve a request. `here` serves it on a single broker.
async fn ask<O: Operation, F: Future<Output = operations::Outcome<O::Report>>>(
    broker: &Broker,
    request: &O,
    within: Duration,
    here: impl Fn() -> F,
) -> Result<O::Report, SessionError> {
    let attempts = async {
        loop {
            let outcome = match &broker.cluster {
                Some(cluster) if !broker.is_controller() => {
                    let response = forward::call_controller(&cluster.controller_client, &request.encode(), 0).await;
                    let response = response.map_err(|why| SessionError::Unavailable(why.to_string()))?;
                    O::decode(&response, O::NAME).map_err(|_| (response.error_code, response.error_message))
                }
                _ => here().await,
            };
            let (code, why) = match outcome {
                Ok(report) => return Ok(report),
                Err((code, why)) => (ErrorCode(code), why.as_deref().unwrap_or("its answer cannot be read").to_owned()),
            };
            match code {
                ErrorCode::NOT_CONTROLLER => broker.runtime.sleep(RETRY_PAUSE).await,
                ErrorCode::POLICY_VIOLATION => return Err(SessionError::Refused(why)),
                _ => return Err(SessionError::Unavailable(why)),
            }
        }
    };
    let late = || SessionError::Unavailable(format!("it has not answered within {} s", within.as_secs()));
    broker.runtime.timeout(within, attempts).await.map_err(|_| late())?
}
