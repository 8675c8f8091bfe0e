//! Logins over HTTP: `Basic` with the password of a user, and `Bearer` with a token of an OAuth provider. They pass the checks
//! and limits of PLAIN and OAUTHBEARER.
//!
//! A client sends its proof with each request, so a connection remembers its last login. Other connections do not share it:
//! their clients could try passwords against it without the limits on failures.

use super::{attempt, failure};
use crate::audited::authentication_event;
use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_cluster::sasl::exchange::{Authenticated, AuthenticationError, Exchange, Peer, Step};
use chronik_config::{Listener, SaslMechanism};
use chronik_core::metadata::credentials::UserCredentials;
use chronik_core::metadata::{Credentials, OldCredential};
use chronik_core::security::{Principal, ScramMechanism};
use chronik_core::time::Timestamp;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::lock;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use subtle::ConstantTimeEq;

/// What logs and the audit log call a login.
pub(super) const API: &str = "HttpLogin";

/// A message of SASL, with its mechanism.
type Message = (AuthenticationMethod, Exchange, Vec<u8>);

/// The logins of one HTTP listener.
pub struct HttpLogins {
    listener: Arc<ListenerContext>,
    /// The name of the Kafka listener whose mechanisms and OAuth provider apply.
    model: String,
}

/// The last login of a connection.
#[derive(Default)]
pub struct LastLogin(Mutex<Option<Login>>);

struct Login {
    /// The value of the header `Authorization`.
    proof: Vec<u8>,
    client: Authenticated,
    /// What the password was compared with. `None` for a token.
    passwords: Option<Passwords>,
}

/// The present and the old credentials of a user.
#[derive(PartialEq)]
struct Passwords(Option<Arc<UserCredentials>>, [Option<OldCredential>; ScramMechanism::ALL.len()]);

impl Passwords {
    fn of(credentials: &Credentials, user: &str, now: Timestamp) -> Self {
        let old = ScramMechanism::ALL.map(|mechanism| credentials.old_scram(user, mechanism, now).cloned());
        Self(credentials.users().get(user).cloned(), old)
    }
}

impl LastLogin {
    /// The client, if it has logged in with this proof and its credential is unchanged. Otherwise the login is forgotten.
    pub fn identity(&self, broker: &Broker, proof: &[u8]) -> Option<Identity> {
        let (image, now) = (broker.metadata.image(), broker.runtime.credential_time());
        let mut last = lock(&self.0);
        last.take_if(|Login { proof: known, client, passwords }| {
            let present = || Passwords::of(image.credentials(), &client.identity.principal.name, now);
            !bool::from(known.ct_eq(proof))
                || client.expires.is_some_and(|expires| expires <= now)
                || passwords.as_ref().is_some_and(|known| *known != present())
        });
        last.as_ref().map(|login| login.client.identity.clone())
    }
}

impl HttpLogins {
    /// `model` is the Kafka listener whose SASL applies. `None` if it has none.
    pub fn new(name: &str, model: &Listener) -> Option<Self> {
        let config = Listener { name: name.into(), ..model.clone() };
        let listener = Arc::new(ListenerContext { config, advertised_host: String::new(), advertised_port: 0 });
        model.sasl.is_on().then(|| Self { listener, model: model.name.clone() })
    }

    /// Checks the value of the header `Authorization`, which is empty if there is none. Counts, logs and audits the result.
    pub fn log_in<'a>(
        &'a self,
        broker: &'a Broker,
        last: &'a LastLogin,
        peer: SocketAddr,
        proof: &'a [u8],
    ) -> BoxFuture<'a, Result<Identity, AuthenticationError>> {
        Box::pin(async move {
            // If the credentials change during the check, the next request differs from these and is checked again.
            let before = broker.metadata.image();
            let client = self.check(broker, peer, self.message(proof), !proof.is_empty()).await?;
            let identity = client.identity.clone();
            let passwords = (identity.method == AuthenticationMethod::Plain).then(|| {
                Passwords::of(before.credentials(), &identity.principal.name, broker.runtime.credential_time())
            });
            *lock(&last.0) = Some(Login { proof: proof.to_vec(), client, passwords });
            Ok(identity)
        })
    }

    /// Like [`Self::log_in`], for the fields of a form. Unlike with `Basic`, the name may contain a colon.
    pub(super) async fn check_password(
        &self,
        broker: &Broker,
        peer: SocketAddr,
        user: &str,
        password: &str,
    ) -> Result<Authenticated, AuthenticationError> {
        let message = if self.listener.config.sasl.has_passwords() {
            Ok(plain(user, password))
        } else {
            Err(AuthenticationError::BadMessage("this listener takes no passwords".into()))
        };
        self.check(broker, peer, message, true).await
    }

    /// With `has_proof`, a refusal is delayed.
    async fn check(
        &self,
        broker: &Broker,
        peer: SocketAddr,
        message: Result<Message, AuthenticationError>,
        has_proof: bool,
    ) -> Result<Authenticated, AuthenticationError> {
        let began = broker.runtime.monotonic();
        let connection = ConnectionContext::new(self.listener.clone(), peer, 0);
        let validator = broker.security.authentication.validator(&self.model);
        let until = began + broker.security.authentication.unauthenticated_connections.within();
        let mut client = Peer { address: peer.ip(), validator, kerberos: None, user: String::new(), until };
        let (method, checked) = match message {
            Ok((method, exchange, message)) => {
                (method, exchange.next(&broker.security.authentication, &mut client, &message).await)
            }
            Err(why) => (AuthenticationMethod::None, Err(why)),
        };
        let why = match checked {
            Ok(Step::Done(_, client)) => {
                record(broker, &connection, &client);
                return Ok(client);
            }
            Ok(Step::Failed(why, _)) | Err(why) => why,
            // Both mechanisms have one step.
            Ok(Step::Continue(..)) => AuthenticationError::NoMechanism,
        };
        let principal = if client.user.is_empty() { Principal::anonymous() } else { Principal::user(&client.user) };
        failure::record(broker, &connection, &Identity { principal, method }, API, method.name(), &why);
        if has_proof {
            attempt::delay_failure(&broker.runtime, began).await;
        }
        Err(why)
    }

    /// The message of SASL that has the same proof.
    fn message(&self, proof: &[u8]) -> Result<Message, AuthenticationError> {
        let sasl = &self.listener.config.sasl;
        let takes_tokens = sasl.has(SaslMechanism::OAuthBearer);
        let takes_passwords = sasl.has_passwords();
        let (scheme, value) = std::str::from_utf8(proof).ok().and_then(|text| text.split_once(' ')).unwrap_or_default();
        let value = value.trim();
        if takes_tokens && scheme.eq_ignore_ascii_case("bearer") {
            let message = format!("n,,\x01auth=Bearer {value}\x01\x01");
            return Ok((AuthenticationMethod::OAuthBearer, Exchange::Bearer, message.into()));
        }
        if takes_passwords && scheme.eq_ignore_ascii_case("basic") {
            let decoded = BASE64_STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
            let Some((user, password)) = pair.filter(|(user, password)| !user.is_empty() && !password.is_empty())
            else {
                let why = "the header Authorization must have USER:PASSWORD in UTF-8 and base64 after Basic";
                return Err(AuthenticationError::BadMessage(why.into()));
            };
            return Ok(plain(user, password));
        }
        let ways = [
            takes_passwords.then_some("the name and the password of a user of the cluster (Basic)"),
            takes_tokens.then_some("a token of the cluster's OAuth provider (Bearer)"),
        ];
        let ways: Vec<&str> = ways.into_iter().flatten().collect();
        Err(AuthenticationError::BadMessage(format!("the header Authorization must have {}", ways.join(", or "))))
    }
}

/// Counts, logs and audits a request to a webhook that its signature does not prove.
pub fn refuse_signature(broker: &Broker, listener: Listener, peer: SocketAddr, claimed: &Identity, why: String) {
    let listener = Arc::new(ListenerContext { config: listener, advertised_host: String::new(), advertised_port: 0 });
    let (connection, why) = (ConnectionContext::new(listener, peer, 0), AuthenticationError::BadMessage(why));
    failure::record(broker, &connection, claimed, API, claimed.method.name(), &why);
}

fn plain(user: &str, password: &str) -> Message {
    (AuthenticationMethod::Plain, Exchange::Plain, format!("\0{user}\0{password}").into())
}

pub(super) fn record(broker: &Broker, connection: &ConnectionContext, client: &Authenticated) {
    broker.metrics.authentications.one();
    if broker.security.audit.wants(Kind::Other, Outcome::Allowed) {
        let reason = client.has_old_password.then(|| "with the old password, which is still valid".into());
        broker.security.audit.record(authentication_event(connection, &client.identity, API, Outcome::Allowed, reason));
    }
    if client.has_old_password {
        tracing::info!(
            client = %connection.peer.ip(),
            principal = %client.identity.principal,
            listener = %connection.listener.config.name,
            "an HTTP client still uses the old password of its user: give it the new one before the old one ends"
        );
    }
}
