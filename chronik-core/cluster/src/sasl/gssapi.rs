//! The mechanism GSSAPI (RFC 4752): a client shows a Kerberos ticket.
//!
//! 1. The client sends its ticket. If it has asked the broker to prove its identity, it gets that proof, and confirms it with an
//!    empty token.
//! 2. The broker sends a signed offer: no security layer. Encryption is the job of TLS.
//! 3. The client sends its signed choice. Only now is it logged in.
//!
//! **Invariant:** the user comes from the ticket alone. The choice ends with a name, which is ignored, as in Kafka: Java sends
//! its principal as it is configured, librdkafka on Windows adds a zero byte, and kafka-python sends the broker's name.
//!
//! The Kerberos library is behind [`Tickets`], so that tests need no KDC.

use super::Authentication;
use super::exchange::{Authenticated, AuthenticationError, Exchange, Peer, Step};
use super::unauthenticated::REQUEST_BYTES_MAX;
use chronik_config::{KerberosRules, NoUser};
use chronik_core::security::Principal;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// The first byte of a ticket (RFC 2743, section 3.1). No request begins with it.
pub const TICKET_TAG: u8 = 0x60;
/// The bit of the layer that protects nothing.
const NO_SECURITY_LAYER: u8 = 1;
/// The layers, and the size of their buffers in three bytes.
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 0, 0, 0];
/// The longest choice: a name and a signature. It is checked on a thread that serves requests.
const CHOICE_BYTES_MAX: usize = 4 * 1024;
/// How many bytes of a principal or of the library's text are logged. A client chooses parts of both.
const TEXT_BYTES_MAX: usize = 400;

/// Checks the tickets of one listener.
pub trait Tickets: Send + Sync {
    /// Checks a client's first token, and records it against replays. It may block.
    fn accept(&self, token: &[u8]) -> Result<Accepted, TicketError>;
}

/// The key that a client and the broker share after a valid ticket. Its calls do not block.
pub trait SessionKey: Send {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, TicketError>;
    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, TicketError>;
}

/// A valid ticket.
pub struct Accepted {
    /// Like `app/host@EXAMPLE.COM`.
    pub principal: String,
    pub is_anonymous: bool,
    /// The proof of the broker's identity. It is empty if the client has not asked for it.
    pub proof: Vec<u8>,
    pub key: Box<dyn SessionKey>,
}

/// Why the library does not accept a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    #[error("the Kerberos ticket is refused: {}", printable(.0))]
    Refused(String),
    /// The client's next attempt may succeed.
    #[error("the Kerberos ticket cannot be accepted now: {}", printable(.0))]
    NotNow(String),
}

/// Why a client with GSSAPI is not authenticated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KerberosError {
    #[error("{0}")]
    Ticket(#[from] TicketError),
    #[error("anonymous Kerberos tickets are not accepted")]
    Anonymous,
    #[error("the Kerberos principal \"{}\" {}", printable(.0), .1)]
    NoUser(String, NoUser),
    #[error("the client asks for a security layer of GSSAPI, and the broker has none: use TLS for encryption")]
    SecurityLayer,
}

/// The beginning of a text, with its control characters escaped.
fn printable(text: &str) -> String {
    chronik_wire::printable(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}

/// What a listener with GSSAPI needs.
pub struct Kerberos {
    pub tickets: Arc<dyn Tickets>,
    pub rules: KerberosRules,
    pub default_realm: Option<String>,
}

/// The token that the client has to send next.
#[derive(Debug)]
pub enum Stage {
    Ticket,
    /// The empty answer to the broker's proof.
    Confirmation(Box<Client>),
    Choice(Box<Client>),
}

/// A client with a valid ticket.
pub struct Client {
    principal: String,
    user: String,
    offer: Vec<u8>,
    /// The mutex is never locked. It makes an exchange `Sync`.
    key: Mutex<Box<dyn SessionKey>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("principal", &self.principal).finish_non_exhaustive()
    }
}

fn refusal(why: impl Into<KerberosError>) -> AuthenticationError {
    AuthenticationError::Kerberos(why.into())
}

fn not_now(why: &str) -> AuthenticationError {
    refusal(TicketError::NotNow(why.into()))
}

fn bad_message(why: &str) -> AuthenticationError {
    AuthenticationError::BadMessage(why.into())
}

impl Stage {
    /// Processes the client's next token. Sets [`Peer::user`] to the whole principal.
    pub(super) async fn next(
        self,
        authentication: &Authentication,
        peer: &mut Peer<'_>,
        token: &[u8],
    ) -> Result<Step, AuthenticationError> {
        let kerberos = peer.kerberos.ok_or_else(|| not_now("the listener has no keytab"))?;
        match self {
            Stage::Ticket => {
                let accepted = accept(authentication, kerberos, peer, token).await?;
                peer.user = printable(&accepted.principal);
                kerberos.begin(accepted)
            }
            Stage::Confirmation(client) => {
                peer.user = printable(&client.principal);
                if !token.is_empty() {
                    return Err(bad_message("the answer to the broker's Kerberos token must be empty"));
                }
                Ok(offer(client))
            }
            Stage::Choice(client) => {
                peer.user = printable(&client.principal);
                finish(*client, token)
            }
        }
    }
}

/// Lets the library check a ticket, outside of the threads that serve requests.
async fn accept(
    authentication: &Authentication,
    kerberos: &Kerberos,
    peer: &Peer<'_>,
    token: &[u8],
) -> Result<Accepted, AuthenticationError> {
    // A client that authenticates again may send larger frames than a new one.
    if token.len() > REQUEST_BYTES_MAX {
        return Err(bad_message(&format!("the Kerberos ticket has more than {REQUEST_BYTES_MAX} bytes")));
    }
    let check = async {
        // The semaphore is never closed. The job keeps the permit, also if the client has given up.
        let permit = authentication.ticket_checks.clone().acquire_owned().await;
        let (tickets, token) = (kerberos.tickets.clone(), token.to_vec());
        let job = move || {
            let accepted = tickets.accept(&token);
            drop(permit);
            accepted
        };
        authentication.runtime.blocking(job).await
    };
    match authentication.runtime.timeout_at(peer.until, check).await {
        Ok(checked) => checked.map_err(refusal),
        Err(_) => Err(not_now(
            "it was not checked within limits.authentication_ms. Check the disks of the keytab and of the replay cache",
        )),
    }
}

fn offer(mut client: Box<Client>) -> Step {
    let offer = std::mem::take(&mut client.offer);
    Step::Continue(Exchange::Gssapi(Stage::Choice(client)), offer)
}

impl Kerberos {
    fn begin(&self, accepted: Accepted) -> Result<Step, AuthenticationError> {
        let Accepted { principal, is_anonymous, proof, mut key } = accepted;
        if is_anonymous {
            return Err(refusal(KerberosError::Anonymous));
        }
        let user = match self.rules.user_of(&principal, self.default_realm.as_deref()) {
            Ok(user) => user,
            Err(why) => return Err(refusal(KerberosError::NoUser(principal, why))),
        };
        let signed_offer = key.wrap(&OFFER).map_err(refusal)?;
        let client = Box::new(Client { principal, user, offer: signed_offer, key: Mutex::new(key) });
        if proof.is_empty() {
            return Ok(offer(client));
        }
        Ok(Step::Continue(Exchange::Gssapi(Stage::Confirmation(client)), proof))
    }
}

fn finish(client: Client, token: &[u8]) -> Result<Step, AuthenticationError> {
    if token.len() > CHOICE_BYTES_MAX {
        return Err(bad_message("the last token of GSSAPI is too long"));
    }
    let Client { user, key, .. } = client;
    let choice = key.into_inner().unwrap_or_else(PoisonError::into_inner).unwrap(token).map_err(refusal)?;
    let Some([layers, ..]) = choice.first_chunk::<4>() else {
        return Err(bad_message("the last token of GSSAPI names no security layer"));
    };
    if *layers != NO_SECURITY_LAYER {
        return Err(refusal(KerberosError::SecurityLayer));
    }
    let identity = Identity { principal: Principal::user(&user), method: AuthenticationMethod::Gssapi };
    // As in Kafka, a session does not end with its ticket.
    Ok(Step::Done(Vec::new(), Authenticated::new(identity)))
}
