//! Processes one token of a client.
//!
//! A failed attempt is answered after a delay, which also hides how long it took to check, and then the connection is
//! closed.

use super::session::State;
use super::{failure, revocation};
use crate::answer::{Close, Encoded};
use crate::audited::authentication_event;
use crate::broker::Broker;
use crate::context::ConnectionContext;
use bytes::Bytes;
use chronik_cluster::sasl::exchange::{Authenticated, AuthenticationError, Exchange, Peer, Step};
use chronik_config::SaslMechanism;
use chronik_core::security::Principal;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use chronik_proto_kafka::{ErrorCode, Part, Request, Secret, encode_response};
use chronik_runtime::Runtime;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use std::sync::Arc;
use std::time::Duration;

/// Failed attempts are answered at a multiple of this time after they began. Kafka's delay.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// How the tokens of an exchange are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// In SaslAuthenticate.
    Requests,
    /// Alone: after SaslHandshake of version 0, or with GSSAPI without a handshake.
    Raw,
}

/// How an answer is sent.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    Request { version: i16, correlation_id: i32 },
    Raw,
}

impl Reply {
    fn encode(self, error: Option<&AuthenticationError>, token: Vec<u8>, lifetime: Duration) -> Result<Encoded, Close> {
        match self {
            Reply::Request { version, correlation_id } => {
                let response = SaslAuthenticateResponse {
                    error_code: error.map_or(ErrorCode::NONE, |_| ErrorCode::SASL_AUTHENTICATION_FAILED).0,
                    error_message: error.map(|why| why.for_client().into()),
                    auth_bytes: Secret(token.into()),
                    session_lifetime_ms: i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
                };
                Ok(encode_response::<SaslAuthenticateRequest>(correlation_id, version, &response))
            }
            // Without requests, there are no errors either.
            Reply::Raw => match error {
                Some(why) => Err(Close(why.to_string())),
                None => {
                    let length = (token.len() as i32).to_be_bytes();
                    Ok([Bytes::copy_from_slice(&length), token.into()].map(Part::Bytes).into_iter().collect())
                }
            },
        }
    }
}

/// The processing of one token.
pub(super) struct Attempt {
    pub broker: Arc<Broker>,
    pub connection: Arc<ConnectionContext>,
    pub mechanism: SaslMechanism,
    pub framing: Framing,
    pub reply: Reply,
    /// How long the client's password may wait until it is checked.
    pub until: Monotonic,
    /// The identity of a client that authenticates again.
    pub previous: Option<Arc<Identity>>,
}

impl Attempt {
    /// Returns the next state and the answer, which is empty if the client expects none.
    pub async fn process(self, exchange: Exchange, token: &[u8]) -> (State, Result<Encoded, Close>) {
        let began = self.broker.runtime.monotonic();
        let authentication = &self.broker.security.authentication;
        let validator = authentication.validator(&self.connection.listener.config.name);
        let kerberos = authentication.kerberos(&self.connection.listener.config.name);
        let (address, until) = (self.connection.peer.ip(), self.until);
        let mut peer = Peer { address, validator, kerberos, user: String::new(), until };
        let is_recorded = matches!(exchange, Exchange::Failed(_));
        let step = exchange.next(authentication, &mut peer, token).await;
        let step = match step {
            Ok(Step::Done(answer, client)) => self.admit(&client.identity).map(|()| Step::Done(answer, client)),
            step => step,
        };
        match step {
            Ok(Step::Continue(exchange, answer)) => self.proceed(exchange, answer),
            Ok(Step::Failed(why, answer)) => {
                // Now, because many clients close the connection instead of confirming it.
                self.record(&why, &peer.user);
                self.proceed(Exchange::Failed(why), answer)
            }
            Ok(Step::Done(answer, client)) => {
                let claimed = peer.user;
                self.establish(answer, client, &claimed)
            }
            Err(why) => {
                if !is_recorded {
                    self.record(&why, &peer.user);
                }
                delay_failure(&self.broker.runtime, began).await;
                let answer = match why.is_transient() {
                    true => Err(Close(why.to_string())),
                    false => self.reply.encode(Some(&why), Vec::new(), Duration::ZERO),
                };
                (State::Over("the client could not authenticate".into()), answer)
            }
        }
    }

    fn proceed(self, exchange: Exchange, answer: Vec<u8>) -> (State, Result<Encoded, Close>) {
        let state = State::Exchange { mechanism: self.mechanism, exchange, framing: self.framing };
        (state, self.reply.encode(None, answer, Duration::ZERO))
    }

    /// `claimed` is the name with which the client has logged in.
    fn establish(self, answer: Vec<u8>, client: Authenticated, claimed: &str) -> (State, Result<Encoded, Close>) {
        let (broker, principal) = (&*self.broker, &client.identity.principal);
        let is_kerberos = self.mechanism == SaslMechanism::Gssapi;
        broker.metrics.authentications.one();
        if broker.security.audit.wants(Kind::Other, Outcome::Allowed) {
            let reason = match is_kerberos {
                // Several principals can have the same user.
                true => Some(format!("as the Kerberos principal {claimed}").into()),
                false => client.has_old_password.then(|| "with the old password, which is still valid".into()),
            };
            let (outcome, api) = (Outcome::Allowed, SaslAuthenticateRequest::NAME);
            let event = authentication_event(&self.connection, &client.identity, api, outcome, reason);
            broker.security.audit.record(event);
        }
        match client.has_old_password {
            // Without the port, so that the same client causes the same line.
            true => tracing::info!(
                client = %self.connection.peer.ip(),
                %principal,
                "a client still uses the old password of its user: give it the new one before the old one ends"
            ),
            false => tracing::debug!(peer = %self.connection.peer, %principal, "a client has authenticated"),
        }
        self.connection.activity.set_login(&client.identity, Some(self.mechanism.word()), client.has_old_password);
        let lifetime = self.lifetime(&client);
        revocation::watch(broker, &self.connection, client.credential);
        let state = State::Established {
            mechanism: self.mechanism,
            expires: lifetime.map(|lifetime| broker.runtime.monotonic() + lifetime),
            identity: Arc::new(client.identity),
        };
        // The last token of GSSAPI has no answer of its own. An empty frame would be taken for the next response.
        if is_kerberos && self.framing == Framing::Raw {
            return (state, Ok(Encoded::new()));
        }
        (state, self.reply.encode(None, answer, lifetime.unwrap_or_default()))
    }

    /// Checks a client that has proved its identity.
    fn admit(&self, client: &Identity) -> Result<(), AuthenticationError> {
        match &self.previous {
            Some(was) if was.principal != client.principal => Err(AuthenticationError::OtherPrincipal),
            Some(_) => Ok(()),
            None => {
                let connections = &self.broker.security.authentication.user_connections;
                Ok(self.connection.count_user(connections, &client.principal)?)
            }
        }
    }

    /// How long the session lasts: until the credential expires, and at most as long as the listener allows.
    fn lifetime(&self, client: &Authenticated) -> Option<Duration> {
        let now = self.broker.runtime.credential_time();
        let of_credential = client.expires.map(|expires| {
            // A session without any time would have to begin again at once.
            Duration::from_millis(u64::try_from(expires.0.saturating_sub(now.0)).unwrap_or(0).max(1))
        });
        let of_listener = self.connection.listener.config.sasl.session_lifetime_ms.duration();
        let of_listener = Some(of_listener).filter(|span| !span.is_zero());
        of_credential.into_iter().chain(of_listener).min()
    }

    /// Records a failure of a client that claims to be this user.
    fn record(&self, why: &AuthenticationError, user: &str) {
        let principal = if user.is_empty() { Principal::anonymous() } else { Principal::user(user) };
        let claimed = Identity { principal, method: method(self.mechanism) };
        let (api, mechanism) = (SaslAuthenticateRequest::NAME, self.mechanism.word());
        failure::record(&self.broker, &self.connection, &claimed, api, mechanism, why);
    }
}

/// Waits until a failure may be answered.
pub(super) async fn delay_failure(runtime: &Runtime, began: Monotonic) {
    let took = runtime.monotonic().0.saturating_sub(began.0);
    let steps = u32::try_from(took.as_nanos() / FAILURE_DELAY.as_nanos() + 1).unwrap_or(u32::MAX);
    runtime.sleep_until(began + FAILURE_DELAY.saturating_mul(steps)).await;
}

/// How the clients of a mechanism prove their identity, except for those with a delegation token.
fn method(mechanism: SaslMechanism) -> AuthenticationMethod {
    match mechanism {
        SaslMechanism::Plain => AuthenticationMethod::Plain,
        SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => AuthenticationMethod::Scram,
        SaslMechanism::OAuthBearer => AuthenticationMethod::OAuthBearer,
        SaslMechanism::Gssapi => AuthenticationMethod::Gssapi,
    }
}
