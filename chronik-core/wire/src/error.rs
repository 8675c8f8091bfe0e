//! Why a request of the Kafka client failed ([`ClientError`]).
//! The messages name no flags and no commands: the commands add these hints.

use crate::printable;
use chronik_proto_kafka::{ErrorCode, Str};
use rustls::{AlertDescription, CertificateError};
use std::io;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot connect to {address}: {why}")]
    Unreachable { address: String, why: io::Error },
    /// The advertised address of a node does not answer.
    #[error(
        "cannot connect to {address}, where the broker at {bootstrap} says that node {node} is: {why}\n  \
         If that node runs, check the address that it advertises (kafka.advertise; in Kafka, advertised.listeners)."
    )]
    UnreachableNode { bootstrap: String, node: i32, address: String, why: io::Error },
    /// The metadata does not list the node, so the request was not sent.
    #[error("node {node} is down or does not exist")]
    NodeDown { node: i32 },
    #[error("{address} closed the connection during {api}")]
    Closed { address: String, api: &'static str },
    #[error("{address} did not answer {api} in time")]
    TimedOut { address: String, api: &'static str },
    #[error("reading {api} from {address} failed: {why}")]
    Broken { address: String, api: &'static str, why: io::Error },
    #[error("{address} sent an invalid {api} response: {why}\n  Is a Kafka broker listening there, without TLS?")]
    InvalidResponse { address: String, api: &'static str, why: String },
    #[error("the broker at {address} does not serve {api}")]
    NotServed { address: String, api: &'static str },
    #[error("{address} supports versions {theirs} of {api}, but this tool supports {ours}")]
    NoCommonVersion { address: String, api: &'static str, theirs: String, ours: String },
    #[error("{address} uses TLS, and this command does not")]
    NeedsTls { address: String },
    #[error("{address} closed the connection. It may expect a login")]
    NeedsLogin { address: String },
    #[error("OAUTHBEARER needs a token instead of a password")]
    NeedsToken,
    #[error("a secure connection to {address} failed: {why}")]
    Tls { address: String, why: TlsFault },
    #[error("{address} refused the login of {user}: {why}")]
    Login { address: String, user: String, why: String },
    /// The client has no ticket for the broker, or does not accept the broker's answer.
    #[error("the Kerberos login at {address} failed: {why}")]
    Kerberos { address: String, why: String, is_transient: bool },
    /// The listener does not offer the mechanism.
    #[error(
        "{address} does not offer {mechanism}. It offers {}",
        if offered.is_empty() { "no login".to_owned() } else { offered.join(", ") }
    )]
    Mechanism { address: String, mechanism: &'static str, offered: Vec<String> },
    /// The settings for security cannot be used.
    #[error("{0}")]
    Security(String),
    #[error("a batch cannot be compressed: {0}")]
    Compression(io::Error),
    /// An error code from the broker.
    #[error("{doing}{}{}", name(*code, message.as_deref()), explain(*code, message.as_deref()))]
    Refused { doing: String, code: ErrorCode, message: Option<String> },
}

/// The name of an error. The code of `chronik_client::fetcher::not_now` only makes callers try again, and would
/// mislead.
fn name(code: ErrorCode, message: Option<&str>) -> String {
    let is_explained = code == ErrorCode::LEADER_NOT_AVAILABLE && message.is_some_and(|it| !it.is_empty());
    if is_explained { String::new() } else { format!(": {code}") }
}

/// The broker's message, and the meaning of known errors.
pub fn explain(code: ErrorCode, message: Option<&str>) -> String {
    let hint = match code {
        ErrorCode::MESSAGE_TOO_LARGE => "The topic's max.message.bytes bounds a batch.",
        // Brokers also use the code for internal topics, and for names that collide.
        ErrorCode::INVALID_TOPIC_EXCEPTION if message.is_some_and(|text| !text.is_empty()) => "",
        ErrorCode::INVALID_TOPIC_EXCEPTION => "A name has 1 to 249 of the characters a-z A-Z 0-9 . _ -",
        ErrorCode::INVALID_REPLICATION_FACTOR => "Ask for at most one replica per node, or leave it to the broker.",
        ErrorCode::REBALANCE_IN_PROGRESS => "The group is rebalancing; try again in a moment.",
        // Brokers also use the code for other causes, because producers retry it. Their message names the cause.
        ErrorCode::NOT_ENOUGH_REPLICAS if message.is_some_and(|text| !text.is_empty()) => "",
        ErrorCode::NOT_ENOUGH_REPLICAS => "Fewer replicas are in sync than the topic's min.insync.replicas.",
        ErrorCode::KAFKA_STORAGE_ERROR => {
            "The leader of the partition cannot use its files. The messages that it writes to standard error say why."
        }
        ErrorCode::SECURITY_DISABLED => "Every client may do everything, unless authorization.enabled is true.",
        _ => "",
    };
    let message = message.filter(|message| !message.is_empty()).map(|message| format!(": {message}"));
    let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
    printable(&message.unwrap_or_default()) + &hint
}

/// Converts an error code to a result.
pub fn check(code: i16, message: Option<&Str>, doing: impl FnOnce() -> String) -> Result<(), ClientError> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(ClientError::Refused { doing: doing(), code, message: message.map(|text| text.to_string()) }),
    }
}

impl ClientError {
    /// An error code with a message of the client's own.
    pub fn refused(doing: impl Into<String>, code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Refused { doing: doing.into(), code, message: Some(message.into()) }
    }

    /// A condition that the client waits for does not hold yet.
    pub fn not_yet(doing: &str) -> Self {
        Self::Refused { doing: doing.into(), code: ErrorCode::LEADER_NOT_AVAILABLE, message: None }
    }

    /// For a cluster that is known to use TLS: a handshake without an answer means that the broker has failed.
    pub fn of_known_listener(self) -> Self {
        let api = "the TLS handshake";
        match self {
            Self::Tls { address, why: TlsFault::Closed } => Self::Closed { address, api },
            Self::Tls { address, why: TlsFault::TimedOut } => Self::TimedOut { address, api },
            other => other,
        }
    }

    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether another attempt may succeed, at this broker or at another one.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code.is_retriable(),
            Self::Unreachable { .. } | Self::UnreachableNode { .. } | Self::NodeDown { .. } => true,
            Self::Closed { .. } | Self::TimedOut { .. } | Self::Broken { .. } => true,
            Self::Kerberos { is_transient, .. } => *is_transient,
            _ => false,
        }
    }
}

/// What is wrong with a TLS connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    #[error("the listener closed the connection. Perhaps it does not use TLS")]
    Closed,
    #[error("the listener did not answer in time. Perhaps it does not use TLS")]
    TimedOut,
    #[error("it does not use TLS")]
    NotUsed,
    #[error("{}", chronik_tls::UNKNOWN_AUTHORITY)]
    UnknownAuthority,
    #[error("the listener requires a certificate of the client")]
    NeedsCertificate,
    #[error(
        "the listener requires a certificate of the client, or its own key is of a type that is not supported, such as ECDSA \
         P-521"
    )]
    NeedsCertificateOrAlgorithm,
    #[error("{}", chronik_tls::explain(.0))]
    Protocol(rustls::Error),
    #[error("{0}")]
    Other(String),
}

impl TlsFault {
    pub fn of(why: &io::Error, has_certificate: bool) -> Self {
        use AlertDescription::*;
        use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
        let Some(of_tls) = why.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
            return match why.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                    Self::Closed
                }
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::TimedOut,
                _ => Self::Other(why.to_string()),
            };
        };
        match of_tls {
            // The signature is wrong if another authority has the same name.
            InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                Self::UnknownAuthority
            }
            InvalidCertificate(CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }) => {
                Self::Other(chronik_tls::explain(of_tls))
            }
            InvalidMessage(_) => Self::NotUsed,
            AlertReceived(CertificateRequired | BadCertificate | UnknownCA | CertificateUnknown | AccessDenied) => {
                let refused = ", and does not accept this one: the listener must know its authority, or list the \
                               certificate itself. The broker's log names the cause";
                if has_certificate {
                    Self::Other(format!("{}{refused}", Self::NeedsCertificate))
                } else {
                    Self::NeedsCertificate
                }
            }
            // Version 1.2 has no alert of its own for a missing certificate. A broker with a P-521 key sends this one, too.
            AlertReceived(HandshakeFailure) if !has_certificate => Self::NeedsCertificateOrAlgorithm,
            other => Self::Protocol(other.clone()),
        }
    }
}
