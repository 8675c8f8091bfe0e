//! The authentication state of one connection.
//!
//! A client first sends SaslHandshake, perhaps after ApiVersions, and then the tokens of the mechanism. Everything else
//! closes the connection, before it is parsed. Later, the client may authenticate again in the same way, and has to if its
//! session ends (KIP-368). Older clients with GSSAPI send no SaslHandshake, and begin with their ticket.
//!
//! [`super::attempt`] processes the tokens.

use super::attempt::{Attempt, Framing, Reply};
use super::failure;
use crate::answer::{Answer, Close, Working};
use crate::broker::Broker;
use crate::context::ConnectionContext;
use crate::handlers;
use bytes::Bytes;
use chronik_cluster::sasl::exchange::{AuthenticationError, Exchange};
use chronik_cluster::sasl::gssapi::{Stage, TICKET_TAG};
use chronik_cluster::sasl::unauthenticated::{TooManyUnauthenticated, UnauthenticatedConnection};
use chronik_config::{Sasl, SaslMechanism};
use chronik_core::security::ScramMechanism;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use chronik_proto_kafka::{Decoder, ErrorCode, Message, Request, decode_request, encode_response};
use chronik_runtime::identity::Identity;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;

/// Requests before the authentication. Clients send up to six.
const REQUESTS_MAX: u32 = 16;

/// The authentication state of a connection.
pub struct Session {
    broker: Arc<Broker>,
    connection: Arc<ConnectionContext>,
    /// `None` once the client has authenticated.
    unauthenticated: Option<Result<UnauthenticatedConnection, TooManyUnauthenticated>>,
    requests: u32,
    state: State,
    /// The state after the request that is being processed.
    next: Option<oneshot::Receiver<State>>,
    /// The client's first authentication.
    established: Option<(SaslMechanism, Arc<Identity>)>,
}

pub(super) enum State {
    /// The client has to send SaslHandshake.
    Begin,
    /// The client's next token belongs to this exchange.
    Exchange { mechanism: SaslMechanism, exchange: Exchange, framing: Framing },
    /// A token is being processed.
    Busy,
    /// The client is authenticated, until the session expires.
    Established { mechanism: SaslMechanism, identity: Arc<Identity>, expires: Option<Monotonic> },
    /// The connection must be closed.
    Over(String),
}

/// The name of an API.
fn name(key: Option<i16>) -> &'static str {
    key.and_then(handlers::find).map_or("?", |api| api.name)
}

fn exchange(mechanism: SaslMechanism) -> Exchange {
    match mechanism {
        SaslMechanism::Plain => Exchange::Plain,
        SaslMechanism::ScramSha256 => Exchange::Scram(ScramMechanism::Sha256),
        SaslMechanism::ScramSha512 => Exchange::Scram(ScramMechanism::Sha512),
        SaslMechanism::OAuthBearer => Exchange::Bearer,
        SaslMechanism::Gssapi => Exchange::Gssapi(Stage::Ticket),
    }
}

impl Session {
    /// The session of a new connection; `None` if the listener does not use SASL.
    pub fn begin(broker: &Arc<Broker>, connection: &Arc<ConnectionContext>) -> Option<Self> {
        connection.listener.config.sasl.is_on().then(|| Self {
            unauthenticated: Some(broker.security.authentication.unauthenticated_connections.enter()),
            broker: broker.clone(),
            connection: connection.clone(),
            requests: 0,
            state: State::Begin,
            next: None,
            established: None,
        })
    }

    fn settings(&self) -> &Sasl {
        &self.connection.listener.config.sasl
    }

    /// Takes over the result of the last request, which is complete when the next one is processed.
    fn update(&mut self) {
        if let Some(next) = &mut self.next
            && let Ok(state) = next.try_recv()
        {
            self.next = None;
            if let State::Established { mechanism, identity, .. } = &state {
                self.unauthenticated = None;
                // The client may authenticate again any number of times.
                self.requests = 0;
                self.established = Some((*mechanism, identity.clone()));
            }
            self.state = state;
        }
    }

    /// The limits of a client that has not authenticated; `None` for others. An error closes the connection.
    pub fn unauthenticated(&mut self) -> Result<Option<&mut UnauthenticatedConnection>, Close> {
        self.update();
        if let State::Over(why) = &self.state {
            return Err(Close(why.clone()));
        }
        match &mut self.unauthenticated {
            Some(Err(why)) => Err(Close(why.to_string())),
            Some(Ok(unauthenticated)) => Ok(Some(unauthenticated)),
            None => Ok(None),
        }
    }

    /// Checks whether a frame may be processed now. Returns the answer if the frame is a token without a request. Sets
    /// `identity` when the client has authenticated.
    pub fn admit(&mut self, frame: &Bytes, identity: &mut Arc<Identity>) -> Result<Option<Answer>, Close> {
        self.update();
        let mechanism = SaslMechanism::Gssapi;
        if matches!(self.state, State::Begin) && frame.first() == Some(&TICKET_TAG) && self.settings().has(mechanism) {
            self.state = State::Exchange { mechanism, exchange: exchange(mechanism), framing: Framing::Raw };
        }
        let key = frame.first_chunk().copied().map(i16::from_be_bytes);
        let allowed: &[i16] = match &self.state {
            State::Established { identity: own, expires, .. } => {
                if !Arc::ptr_eq(own, identity) {
                    *identity = own.clone();
                }
                let is_expired = expires.is_some_and(|expires| expires <= self.broker.runtime.monotonic());
                if is_expired && key != Some(SaslHandshakeRequest::KEY) {
                    return Err(self.refuse(own, name(key), "", &AuthenticationError::SessionExpired));
                }
                return Ok(None);
            }
            State::Over(why) => return Err(Close(why.clone())),
            State::Busy => return Err(Close("a request came before the client's token was processed".into())),
            State::Exchange { framing: Framing::Raw, .. } => return self.next_token(frame, Reply::Raw).map(Some),
            State::Exchange { framing: Framing::Requests, .. } => &[SaslAuthenticateRequest::KEY],
            State::Begin => &[ApiVersionsRequest::KEY, SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY],
        };
        self.requests += 1;
        if !key.is_some_and(|key| allowed.contains(&key)) || self.requests > REQUESTS_MAX {
            let why = AuthenticationError::NotAuthenticated(self.settings().mechanisms.to_string());
            return Err(self.refuse(&Identity::anonymous(), name(key), "", &why));
        }
        Ok(None)
    }

    /// Records that the client is refused, and why its connection must be closed.
    fn refuse(&self, client: &Identity, api: &'static str, mechanism: &str, why: &AuthenticationError) -> Close {
        failure::record(&self.broker, &self.connection, client, api, mechanism, why);
        Close(why.to_string())
    }

    /// Parses a request of the authentication.
    fn decoded<R: Request + Message>(&self, input: &mut Decoder, version: i16) -> Result<R, Close> {
        decode_request::<R>(input, version).map_err(|why| {
            let why = AuthenticationError::BadMessage(format!("{} version {version}: {why}", R::NAME));
            self.refuse(&Identity::anonymous(), R::NAME, "", &why)
        })
    }

    /// Processes a request that belongs to the authentication. `None` for all others.
    pub fn request(
        &mut self,
        key: i16,
        version: i16,
        correlation_id: i32,
        input: &mut Decoder,
    ) -> Result<Option<Answer>, Close> {
        match (key, &self.state) {
            (SaslHandshakeRequest::KEY, State::Begin | State::Established { .. }) => {
                let request = self.decoded::<SaslHandshakeRequest>(input, version)?;
                let response = self.handshake(&request, version);
                let encoded = encode_response::<SaslHandshakeRequest>(correlation_id, version, &response);
                Ok(Some(Answer::Ready(encoded)))
            }
            (SaslAuthenticateRequest::KEY, State::Exchange { .. }) => {
                let request = self.decoded::<SaslAuthenticateRequest>(input, version)?;
                self.next_token(&request.auth_bytes.0, Reply::Request { version, correlation_id }).map(Some)
            }
            // Its handler answers with an error.
            (SaslAuthenticateRequest::KEY, State::Begin) => {
                self.refuse(
                    &Identity::anonymous(),
                    SaslAuthenticateRequest::NAME,
                    "",
                    &AuthenticationError::NoMechanism,
                );
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    fn handshake(&mut self, request: &SaslHandshakeRequest, version: i16) -> SaslHandshakeResponse {
        let mechanisms = &self.settings().mechanisms;
        let names = mechanisms.0.iter().map(|mechanism| mechanism.word().into()).collect();
        let wanted = mechanisms.0.iter().find(|mechanism| mechanism.word() == &*request.mechanism).copied();
        let Some(mechanism) = wanted else {
            let why = AuthenticationError::UnknownMechanism(mechanisms.to_string());
            let wanted = &request.mechanism[..request.mechanism.floor_char_boundary(64)];
            let close = self.refuse(&Identity::anonymous(), SaslHandshakeRequest::NAME, wanted, &why);
            self.state = State::Over(close.0);
            return SaslHandshakeResponse { error_code: ErrorCode::UNSUPPORTED_SASL_MECHANISM.0, mechanisms: names };
        };
        let is_same = self.established.as_ref().is_none_or(|(first, _)| *first == mechanism);
        let exchange = if is_same { exchange(mechanism) } else { Exchange::OtherMechanism };
        let framing = if version == 0 { Framing::Raw } else { Framing::Requests };
        self.state = State::Exchange { mechanism, exchange, framing };
        SaslHandshakeResponse { error_code: ErrorCode::NONE.0, mechanisms: names }
    }

    /// Processes the client's next token.
    fn next_token(&mut self, token: &Bytes, reply: Reply) -> Result<Answer, Close> {
        let State::Exchange { mechanism, exchange, framing } = std::mem::replace(&mut self.state, State::Busy) else {
            return Err(Close("no token was expected".into()));
        };
        let (sender, next) = oneshot::channel();
        self.next = Some(next);
        let unauthenticated_connections = &self.broker.security.authentication.unauthenticated_connections;
        let until = match &self.unauthenticated {
            Some(Ok(unauthenticated)) => unauthenticated.until(),
            _ => self.broker.runtime.monotonic() + unauthenticated_connections.within(),
        };
        let attempt = Attempt {
            broker: self.broker.clone(),
            connection: self.connection.clone(),
            mechanism,
            framing,
            reply,
            until,
            previous: self.established.as_ref().map(|(_, identity)| identity.clone()),
        };
        let token = token.clone();
        let mut working: Working = Box::pin(async move {
            let (state, answer) = attempt.process(exchange, &token).await;
            // The connection may have been closed.
            let _ = sender.send(state);
            answer.map(|encoded| (!encoded.is_empty()).then_some(encoded))
        });
        // Most tokens need no waiting.
        match working.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(answer) => Ok(answer?.map_or(Answer::Nothing, Answer::Ready)),
            Poll::Pending => Ok(Answer::Exclusive(working)),
        }
    }
}
