//! The tokens that a client and this broker exchange, for each mechanism.
//!
//! **An unknown user and a wrong password** cause the same answers and the same computations. Only the log distinguishes
//! them.

use super::bearer::TokenValidator;
use super::bearer::message::BearerMessage;
use super::bearer::token::BadToken;
use super::gssapi::{self, Kerberos, KerberosError, TicketError};
use super::login_throttle::Unchecked;
use super::plain::PlainMessage;
use super::scram::{Challenge, ClientFirst, credential, salt_password};
use super::user_connections::TooManyOfUser;
use super::{Authentication, derived};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_core::metadata::OldCredential;
use chronik_core::metadata::credentials::UsedCredential;
use chronik_core::security::{Principal, SSO_PREFIX, ScramCredential, ScramMechanism};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_proto_kafka::Uuid;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use std::net::IpAddr;

/// The state of an authentication, which determines how the next token is processed.
#[derive(Debug)]
pub enum Exchange {
    Plain,
    Scram(ScramMechanism),
    /// The broker has sent its challenge.
    ScramChallenged {
        mechanism: ScramMechanism,
        challenge: Box<Challenge>,
        subject: Subject,
    },
    Bearer,
    Gssapi(gssapi::Stage),
    /// The client has to confirm [`Step::Failed`].
    Failed(AuthenticationError),
    /// A client that authenticates again must use the same mechanism.
    OtherMechanism,
}

/// The identity that a client claims with SCRAM.
#[derive(Debug)]
pub enum Subject {
    /// If the user does not exist, `credential` is generated, and no password matches it.
    User { name: String, exists: bool, credential: ScramCredential, old: Option<OldCredential> },
    /// The owner of the delegation token with this id, which may not exist.
    Token { id: String, salt: Vec<u8>, iterations: u32 },
}

/// The result of a valid token.
#[derive(Debug)]
pub enum Step {
    /// The exchange continues after this answer.
    Continue(Exchange, Vec<u8>),
    /// The client is refused. It gets this answer, confirms it, and then gets an error (RFC 7628, section 3.2.3).
    Failed(AuthenticationError, Vec<u8>),
    Done(Vec<u8>, Authenticated),
}

/// A client that has proved its identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    pub identity: Identity,
    /// When the proof expires.
    pub expires: Option<Timestamp>,
    /// The client uses a password that has been replaced and is still valid.
    pub has_old_password: bool,
    /// `None` if the cluster does not store it, as with OAuth and Kerberos.
    pub credential: Option<UsedCredential>,
}

impl Authenticated {
    pub fn new(identity: Identity) -> Self {
        Self { identity, expires: None, has_old_password: false, credential: None }
    }

    fn with_password(self, mechanism: ScramMechanism, credential: ScramCredential) -> Self {
        let user = self.identity.principal.name.to_string();
        Self { credential: Some(UsedCredential::Password { user, mechanism, credential }), ..self }
    }

    /// The session ends with the old password.
    fn with_old_password(self, mechanism: ScramMechanism, OldCredential { credential, until }: OldCredential) -> Self {
        Self { expires: Some(until), has_old_password: true, ..self.with_password(mechanism, credential) }
    }
}

/// Why a client is not authenticated. Clients see [`AuthenticationError::for_client`], and only the log the whole reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    #[error("{0}")]
    BadMessage(String),
    #[error("the client asks for a mechanism that the listener does not have: it has {0}")]
    UnknownMechanism(String),
    #[error("the client has not authenticated: the listener needs SASL ({0}), and the client sent something else")]
    NotAuthenticated(String),
    #[error("the client has sent a token before it has chosen a mechanism")]
    NoMechanism,
    #[error("the session has expired, and the client has not authenticated again")]
    SessionExpired,
    #[error("the user does not exist, or has no credential for this mechanism")]
    UnknownUser,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the delegation token is unknown, has expired, or its HMAC is wrong")]
    WrongToken,
    #[error("the client asks for another identity than its own")]
    OtherIdentity,
    #[error("a client that authenticates again must use the same mechanism")]
    OtherMechanism,
    #[error("a client that authenticates again must have the same principal")]
    OtherPrincipal,
    #[error("{0}")]
    BadToken(#[from] BadToken),
    /// The client gets no answer, because clients do not retry after an answer.
    #[error("{0}")]
    Unchecked(#[from] Unchecked),
    /// The client gets no answer either.
    #[error("{0}")]
    TooManyConnections(#[from] TooManyOfUser),
    #[error("{0}")]
    Kerberos(KerberosError),
    #[error(
        "names that begin with {SSO_PREFIX} are reserved for the console's single sign-on: give the client another name"
    )]
    ReservedName,
}

impl AuthenticationError {
    /// The message for the client.
    pub fn for_client(&self) -> String {
        let why = match self {
            Self::UnknownUser | Self::WrongPassword | Self::WrongToken | Self::Unchecked(_) => {
                "the user name or the password is wrong".to_owned()
            }
            // The library's text names files and the versions of keys.
            Self::Kerberos(KerberosError::Ticket(_)) => {
                "the Kerberos ticket is refused; the broker's log has the reason".to_owned()
            }
            other => other.to_string(),
        };
        format!("Authentication failed: {why}.")
    }

    /// Whether the next attempt may succeed. The client then gets no answer, because clients do not retry after one.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unchecked(_)
                | Self::TooManyConnections(_)
                | Self::Kerberos(KerberosError::Ticket(TicketError::NotNow(_)))
        )
    }
}

fn bad_message(why: impl std::error::Error) -> AuthenticationError {
    AuthenticationError::BadMessage(why.to_string())
}

fn user(name: &str, method: AuthenticationMethod) -> Authenticated {
    Authenticated::new(Identity { principal: Principal::user(name), method })
}

/// The client at the other end.
pub struct Peer<'a> {
    pub address: IpAddr,
    /// Checks the tokens of OAUTHBEARER, if the listener has this mechanism.
    pub validator: Option<&'a TokenValidator>,
    /// Checks the tickets of GSSAPI, if the listener has this mechanism.
    pub kerberos: Option<&'a Kerberos>,
    /// The user name that the client claims; empty until it has sent one. For the log and the limit of attempts.
    pub user: String,
    /// How long the client's password may wait until it is checked.
    pub until: Monotonic,
}

impl Exchange {
    /// Processes the client's next token.
    pub async fn next(
        self,
        authentication: &Authentication,
        peer: &mut Peer<'_>,
        token: &[u8],
    ) -> Result<Step, AuthenticationError> {
        let step = self.step(authentication, peer, token).await?;
        // The owner of a delegation token has been chosen by somebody with the right to do so.
        if let Step::Done(_, Authenticated { identity, .. }) = &step
            && authentication.reserves_sso_names
            && identity.principal.name.starts_with(SSO_PREFIX)
            && identity.method != AuthenticationMethod::DelegationToken
        {
            return Err(AuthenticationError::ReservedName);
        }
        Ok(step)
    }

    async fn step(
        self,
        authentication: &Authentication,
        peer: &mut Peer<'_>,
        token: &[u8],
    ) -> Result<Step, AuthenticationError> {
        match self {
            Exchange::Plain => plain(authentication, peer, token).await,
            Exchange::Scram(mechanism) => scram_first(authentication, peer, mechanism, token),
            Exchange::ScramChallenged { mechanism, challenge, subject } => match subject {
                Subject::User { name, exists, credential, old } => {
                    peer.user.clone_from(&name);
                    let permit = authentication.login_throttle.next(peer.address, &name, peer.until).await?;
                    let now = authentication.runtime.credential_time();
                    let old = old.filter(|old| now < old.until);
                    let verify = |stored| challenge.verify(mechanism, stored, token).map_err(bad_message);
                    let answer = verify(&credential)?;
                    let old_answer = old.as_ref().map(|old| verify(&old.credential)).transpose()?.flatten();
                    let client = user(&name, AuthenticationMethod::Scram);
                    let done = match (answer, old_answer.zip(old)) {
                        (Some(answer), _) if exists => Step::Done(answer, client.with_password(mechanism, credential)),
                        (_, Some((answer, old))) => Step::Done(answer, client.with_old_password(mechanism, old)),
                        _ if exists => return Err(AuthenticationError::WrongPassword),
                        _ => return Err(AuthenticationError::UnknownUser),
                    };
                    permit.was_right();
                    Ok(done)
                }
                Subject::Token { id, salt, iterations } => {
                    peer.user.clone_from(&id);
                    let permit = authentication.login_throttle.next(peer.address, &id, peer.until).await?;
                    let done = scram_token(authentication, mechanism, &challenge, &id, salt, iterations, token).await?;
                    permit.was_right();
                    Ok(done)
                }
            },
            Exchange::Bearer => {
                let message = BearerMessage::parse(token).map_err(bad_message)?;
                let validator = peer.validator.ok_or(AuthenticationError::BadToken(BadToken::UnknownKey))?;
                let owner = match validator.check(&authentication.runtime, message.token).await {
                    Ok(owner) => owner,
                    Err(why) => return Ok(Step::Failed(why.into(), br#"{"status":"invalid_token"}"#.to_vec())),
                };
                peer.user.clone_from(&owner.user);
                check_identity(&message.authorization_id, &owner.user)?;
                let client = user(&owner.user, AuthenticationMethod::OAuthBearer);
                Ok(Step::Done(Vec::new(), Authenticated { expires: Some(owner.expires), ..client }))
            }
            Exchange::Gssapi(stage) => stage.next(authentication, peer, token).await,
            Exchange::Failed(why) => Err(why),
            Exchange::OtherMechanism => Err(AuthenticationError::OtherMechanism),
        }
    }
}

/// Clients cannot act for others.
fn check_identity(wanted: &str, own: &str) -> Result<(), AuthenticationError> {
    if wanted.is_empty() || wanted == own { Ok(()) } else { Err(AuthenticationError::OtherIdentity) }
}

async fn plain(
    authentication: &Authentication,
    peer: &mut Peer<'_>,
    token: &[u8],
) -> Result<Step, AuthenticationError> {
    let PlainMessage { authorization_id, user: name, password } = PlainMessage::parse(token).map_err(bad_message)?;
    peer.user = name.to_owned();
    check_identity(authorization_id, name)?;
    let permit = authentication.login_throttle.next(peer.address, name, peer.until).await?;
    let image = authentication.metadata.image();
    let credentials = image.credentials();
    let imitation = derived::imitation(authentication.secret(&image), credentials, None, name);
    let stored = credentials.users().get(name).and_then(|of_user| derived::for_password(of_user));
    let exists = stored.is_some();
    let (mechanism, credential) = stored.map_or(imitation, |(mechanism, stored)| (mechanism, stored.clone()));
    let old = credentials.old_scram(name, mechanism, authentication.runtime.credential_time());
    let stored = [Some(&credential), old.map(|old| &old.credential)].into_iter().flatten().cloned().collect();
    let found = authentication.find_password(mechanism, stored, password).await;
    let method = AuthenticationMethod::Plain;
    let client = match (found, old) {
        (Some(0), _) if exists => user(name, method).with_password(mechanism, credential),
        (Some(_), Some(old)) => user(name, method).with_old_password(mechanism, old.clone()),
        _ if exists => return Err(AuthenticationError::WrongPassword),
        _ => return Err(AuthenticationError::UnknownUser),
    };
    permit.was_right();
    Ok(Step::Done(Vec::new(), client))
}

fn scram_first(
    authentication: &Authentication,
    peer: &mut Peer<'_>,
    mechanism: ScramMechanism,
    token: &[u8],
) -> Result<Step, AuthenticationError> {
    let first = ClientFirst::parse(token).map_err(bad_message)?;
    peer.user.clone_from(&first.user);
    check_identity(&first.authorization_id, &first.user)?;
    let image = authentication.metadata.image();
    let secret = authentication.secret(&image);
    let name = first.user.clone();
    let subject = if first.is_token {
        let (salt, iterations) = derived::token_salt(secret, mechanism, &name);
        Subject::Token { id: name, salt, iterations }
    } else {
        let (_, imitation) = derived::imitation(secret, image.credentials(), Some(mechanism), &name);
        let stored = image.credentials().scram(&name, mechanism);
        let old = image.credentials().old_scram(&name, mechanism, authentication.runtime.credential_time()).cloned();
        Subject::User { name, exists: stored.is_some(), credential: stored.cloned().unwrap_or(imitation), old }
    };
    let (salt, iterations) = match &subject {
        Subject::User { credential, .. } => (&credential.salt, credential.iterations),
        Subject::Token { salt, iterations, .. } => (salt, *iterations),
    };
    // 22 printable characters.
    let nonce = Uuid(authentication.runtime.identity()).to_string();
    let challenge = Box::new(Challenge::new(first, &nonce, salt, iterations));
    let message = challenge.message().to_vec();
    Ok(Step::Continue(Exchange::ScramChallenged { mechanism, challenge, subject }, message))
}

/// Checks the answer of a client that has a delegation token.
async fn scram_token(
    authentication: &Authentication,
    mechanism: ScramMechanism,
    challenge: &Challenge,
    id: &str,
    salt: Vec<u8>,
    iterations: u32,
    token: &[u8],
) -> Result<Step, AuthenticationError> {
    let image = authentication.metadata.image();
    // The proof of an invalid id is computed as well, and belongs to no token.
    let proof = derived::token_proof(authentication.secret(&image), id.parse().unwrap_or(Uuid::ZERO));
    let stored = authentication
        .hash(move || {
            let password = BASE64_STANDARD.encode(proof);
            let salted = salt_password(mechanism, password.as_bytes(), &salt, iterations);
            credential(mechanism, &salted, &salt, iterations)
        })
        .await;
    let answer = challenge.verify(mechanism, &stored, token).map_err(bad_message)?;
    let known = image.credentials().tokens().get(id).filter(|known| {
        authentication.accepts_delegation_tokens && !known.is_expired(authentication.runtime.credential_time())
    });
    match (answer, known) {
        (Some(answer), Some(known)) => {
            let identity = Identity { principal: known.owner.clone(), method: AuthenticationMethod::DelegationToken };
            let (expires, credential) = (Some(known.expires), Some(UsedCredential::Token(known.id.clone())));
            Ok(Step::Done(answer, Authenticated { expires, credential, ..Authenticated::new(identity) }))
        }
        _ => Err(AuthenticationError::WrongToken),
    }
}
