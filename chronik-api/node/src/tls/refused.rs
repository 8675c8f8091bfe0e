//! Why a client with TLS was not accepted, in words that help to correct it.

use chronik_tls::{Explained, explain};
use rustls::{AlertDescription, CertificateError, Error};
use std::io;
use std::time::Duration;

/// Why a connection has no session. The texts continue the sentence "a client was refused: …".
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("it does not use TLS: set security.protocol in the client to SSL, or to SASL_SSL if it has a user")]
    PlainText,
    #[error(
        "it has sent no certificate, and tls.client_auth is \"required\": give it one, or write \"requested\". Some clients do \
         not send a certificate that the listener would refuse, for example for its issuer or its type of key. If this \
         client has one, test it with `chronik config check --client-certificate FILE`"
    )]
    NoCertificate,
    #[error("its certificate has expired: renew it")]
    Expired,
    #[error(
        "its certificate is not signed by an authority in tls.ca: add the authority there, let the client send its intermediate \
         certificates, or list its certificate in tls.client_certificates"
    )]
    UnknownAuthority,
    #[error(
        "its certificate is an X.509 certificate of version 1, which is not accepted: sign it again by `openssl x509 -req … -extfile \
         FILE`, where FILE contains the line subjectAltName=DNS:NAME, or list it in tls.client_certificates"
    )]
    OldVersion,
    /// With the cause and the remedy.
    #[error("{0}")]
    InvalidCertificate(String),
    #[error("none of tls.principal_mapping_rules matches its name {0:?}: add a rule for it, or DEFAULT")]
    NoUser(String),
    #[error(
        "it does not accept the certificate in tls.cert (TLS alert {}): give the client the certificate's authority, and \
         let it connect to a host name that the certificate contains",
        alert_number(.0)
    )]
    NotAccepted(AlertDescription),
    #[error("the handshake has failed: {0}")]
    Failed(String),
    #[error("the handshake has taken longer than {} s", .0.as_secs_f32())]
    TimedOut(Duration),
    #[error("too many newer handshakes are in progress")]
    GivenUp,
    /// The client has closed the connection.
    #[error("it has closed the connection")]
    Gone,
}

impl From<io::Error> for Refused {
    fn from(why: io::Error) -> Self {
        why.get_ref().and_then(|inner| inner.downcast_ref::<Error>()).map_or(Self::Gone, Self::of)
    }
}

impl Refused {
    pub(super) fn of(why: &Error) -> Self {
        match why {
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::InvalidCertificate(cause) => match cause {
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => Self::Expired,
                // A bad signature is that of another authority with the same name.
                CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::UnknownAuthority,
                cause if chronik_link::tls::is_old_version(cause) => Self::OldVersion,
                cause if is_cured_by_listing(cause) => {
                    Self::InvalidCertificate(format!("{}, or list it in tls.client_certificates", explain(why)))
                }
                _ => Self::InvalidCertificate(explain(why)),
            },
            Error::AlertReceived(alert) if chronik_link::tls::is_about_certificates(u8::from(*alert)) => {
                Self::NotAccepted(*alert)
            }
            _ => Self::Failed(explain(why)),
        }
    }

    /// Whether somebody has to correct something. Other connections are from port scanners and health checks, or from
    /// clients that retry.
    pub fn needs_correction(&self) -> bool {
        !matches!(self, Self::TimedOut(_) | Self::GivenUp | Self::Gone)
    }

    /// Whether the client was refused for who it is.
    pub fn is_denial(&self) -> bool {
        matches!(
            self,
            Self::NoCertificate
                | Self::Expired
                | Self::UnknownAuthority
                | Self::OldVersion
                | Self::InvalidCertificate(_)
                | Self::NoUser(_)
        )
    }
}

fn alert_number(alert: &AlertDescription) -> u8 {
    u8::from(*alert)
}

/// Whether the certificate would be accepted if it were in `tls.client_certificates`.
fn is_cured_by_listing(cause: &CertificateError) -> bool {
    match cause {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
        | CertificateError::InvalidPurposeContext { .. } => true,
        // The texts of the verifier have their own remedies.
        CertificateError::Other(other) => !other.0.is::<Explained>(),
        _ => false,
    }
}
