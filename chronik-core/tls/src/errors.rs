//! The text for each error of rustls.

use crate::algorithms::{self, KEY_TYPES, RSA_PSS};
use rustls::pki_types::pem;
use rustls::{
    AlertDescription, CertificateError, Error, ExtendedKeyPurpose, OtherError, PeerIncompatible, PeerMisbehaved,
};
use std::sync::Arc;
use std::{fmt, io};

pub const UNKNOWN_AUTHORITY: &str = "its certificate is not signed by a known authority";

/// The maximum number of a certificate's host names in a text.
const HOSTS_SHOWN: usize = 8;

/// The labels that a text may name. Any other label is content of the file.
const LABELS: [&str; 5] = ["CERTIFICATE", "PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "ENCRYPTED PRIVATE KEY"];

/// Why a text is not valid PEM. It quotes no content: without line breaks, a label or a line contains the whole key.
pub fn explain_pem(why: &pem::Error) -> String {
    // Text follows the dashes that close the label.
    let continues = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        line.trim_matches(['-', ' ', '\t']).contains("-----")
    };
    match why {
        pem::Error::MissingSectionEnd { end_marker: line } | pem::Error::IllegalSectionStart { line }
            if continues(line) =>
        {
            "the line breaks of a PEM block are missing: put -----BEGIN …----- and -----END …----- on lines \
             of their own"
                .into()
        }
        pem::Error::MissingSectionEnd { end_marker } => {
            let label = LABELS.into_iter().find(|label| label.as_bytes() == end_marker.as_slice());
            format!("a PEM block has no line -----END {}-----", label.unwrap_or("…"))
        }
        pem::Error::IllegalSectionStart { .. } => "a line that begins with -----BEGIN does not end with -----".into(),
        pem::Error::Base64Decode(_) => "a PEM block is not valid Base64".into(),
        other => other.to_string(),
    }
}

/// The refusal of a certificate, in words. A verifier returns it as an [`Error`].
pub struct Explained(pub String);

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// rustls prints this form. See [`explanation_in`].
impl fmt::Debug for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<<{}>>", self.0)
    }
}

impl std::error::Error for Explained {}

impl From<Explained> for Error {
    fn from(words: Explained) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(words))))
    }
}

/// Turns the refusal of a certificate into an [`Explained`].
pub fn with_explanation(why: Error) -> Error {
    match &why {
        Error::InvalidCertificate(_) => Explained(explain(&why)).into(),
        _ => why,
    }
}

/// Finds the words of an [`Explained`] in the text of an [`Error`]. QUIC keeps only that text.
pub fn explanation_in(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("<<")?;
    Some(rest.rsplit_once(">>")?.0)
}

/// An error of rustls that prints as words.
#[derive(Debug)]
struct InWords(Error);

impl fmt::Display for InWords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&explain(&self.0))
    }
}

impl std::error::Error for InWords {}

/// Makes an error of rustls print as words, and keeps its kind. Other errors do not change.
pub fn explain_io(why: io::Error) -> io::Error {
    match error_in(&why) {
        Some(of_tls) => io::Error::new(why.kind(), InWords(of_tls.clone())),
        None => why,
    }
}

/// The error of rustls in an error of a stream, before or after [`explain_io`].
pub fn error_in(why: &io::Error) -> Option<&Error> {
    let inner = why.get_ref()?;
    match inner.downcast_ref::<InWords>() {
        Some(InWords(of_tls)) => Some(of_tls),
        None => inner.downcast_ref::<Error>(),
    }
}

/// Whether a certificate was refused because it is an X.509 certificate of version 1 or 2.
pub fn is_old_version(why: &CertificateError) -> bool {
    let CertificateError::Other(OtherError(other)) = why else { return false };
    matches!(other.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion))
}

/// The cause and the remedy of an error.
pub fn explain(why: &Error) -> String {
    let words = match why {
        Error::InvalidCertificate(why) => return of_certificate(why),
        Error::AlertReceived(alert) => return explain_alert(*alert),
        Error::NoCertificatesPresented => "it has sent no certificate: give it one",
        Error::PeerIncompatible(why) => return of_incompatibility(why),
        Error::PeerMisbehaved(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme) => {
            "it has signed the handshake with an algorithm that is not supported: let it use TLS 1.3"
        }
        Error::InvalidMessage(_) | Error::PeerSentOversizedRecord => "it has sent a message that is not valid TLS",
        Error::DecryptError => "a message from it cannot be decrypted: check the network and the proxies in between",
        Error::PeerMisbehaved(_) | Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "it does not follow the TLS protocol: update its TLS library, and check the proxies in between"
        }
        // rustls has words for the failures of this side.
        other => return other.to_string(),
    };
    words.to_owned()
}

/// Why the peer has ended the connection, as far as its alert tells.
pub fn explain_alert(alert: AlertDescription) -> String {
    let words = match alert {
        AlertDescription::UnknownCA => "it does not know the authority of our certificate: give it that authority",
        AlertDescription::CertificateExpired => {
            "it says that our certificate has expired or is not valid yet: renew the certificate, or correct the clocks"
        }
        AlertDescription::CertificateRevoked => "it says that our certificate is revoked: install a new one",
        AlertDescription::CertificateRequired => "it requires a certificate of the client: configure one",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied => "it does not accept our certificate: see its log for the cause",
        AlertDescription::DecryptError => {
            "it cannot verify a signature of our certificate or of the handshake: see its log for the cause"
        }
        AlertDescription::ProtocolVersion => "it has no version of TLS in common with us: let it use TLS 1.3",
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            return format!(
                "it has no algorithm in common with us, or requires a certificate of the client: its own key must be of type \
                 {KEY_TYPES}, not P-521"
            );
        }
        other => return format!("it has ended the connection with TLS alert {}: see its log", u8::from(other)),
    };
    words.to_owned()
}

fn of_incompatibility(why: &PeerIncompatible) -> String {
    let words = match why {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "it offers no supported cipher suite: let it use TLS 1.3, or ECDHE with AES-GCM or ChaCha20"
        }
        PeerIncompatible::NoKxGroupsInCommon => "it offers no supported key exchange: enable X25519, P-256 or P-384",
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "it supports no signature algorithm for our key: install a certificate with another type of key"
        }
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled
        | PeerIncompatible::Tls13RequiredForQuic => "its version of TLS is too old: let it use TLS 1.3",
        _ => "its version of TLS is too old, or lacks a required extension: let it use TLS 1.3",
    };
    words.to_owned()
}

fn of_certificate(why: &CertificateError) -> String {
    let words = match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "its certificate has expired: renew it",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet: wait, or correct this machine's clock"
        }
        CertificateError::UnknownIssuer => UNKNOWN_AUTHORITY,
        CertificateError::BadSignature => {
            return format!(
                "{UNKNOWN_AUTHORITY}: a signature is wrong. Another authority may have the same name, or an RSA key may have \
                 fewer than 2048 bits"
            );
        }
        CertificateError::NotValidForName => "its certificate is for other host names: connect by one of them",
        CertificateError::NotValidForNameContext { presented, .. } => return of_host_names(presented),
        CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
            return of_signature(&algorithms::number(signature_algorithm_id));
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { public_key_algorithm_id, .. } => {
            let kind = algorithms::name(&algorithms::number(public_key_algorithm_id));
            return format!(
                "its certificate or an authority of it has a key of type {kind}, which is not supported: issue the certificate \
                 again with keys of type {KEY_TYPES}"
            );
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            let purpose = if matches!(required, ExtendedKeyPurpose::ServerAuth) { "serverAuth" } else { "clientAuth" };
            return format!(
                "the extendedKeyUsage of its certificate or of an intermediate one lacks {purpose}, and anyExtendedKeyUsage \
                 does not replace it: issue the certificate again with {purpose}"
            );
        }
        CertificateError::BadEncoding => "its certificate is not valid X.509: issue it again",
        CertificateError::Other(OtherError(other)) => match other.downcast_ref::<webpki::Error>() {
            Some(why) => of_chain(why),
            // It is `Explained`.
            None => return other.to_string(),
        },
        _ => INVALID,
    };
    words.to_owned()
}

const INVALID: &str = "its certificate or an intermediate one breaks the rules of X.509: find the cause with `openssl verify -x509_strict`";

/// The errors that rustls has no variant for.
fn of_chain(why: &webpki::Error) -> &'static str {
    match why {
        webpki::Error::CaUsedAsEndEntity => {
            "its certificate is that of an authority (CA:TRUE), which is the default of `openssl req -x509`: let an \
             authority issue it with basicConstraints=CA:FALSE"
        }
        webpki::Error::EndEntityUsedAsCa => {
            "its certificate is signed by a certificate that is no authority (it lacks CA:TRUE): let an authority sign it"
        }
        webpki::Error::UnsupportedCriticalExtension => {
            "its certificate or an intermediate one has a critical extension that is not supported, such as \
             certificatePolicies: issue the certificate again without `critical` for that extension"
        }
        webpki::Error::UnsupportedCertVersion => {
            "its certificate is an X.509 certificate of version 1, which is not accepted: sign it again with `openssl x509 -req \
             … -extfile FILE`, where FILE contains the line subjectAltName=DNS:NAME"
        }
        webpki::Error::EmptyEkuExtension => {
            "the extendedKeyUsage of its certificate is empty: issue the certificate again without that extension"
        }
        webpki::Error::NameConstraintViolation => {
            "its certificate has a name that the nameConstraints of its authority forbid: issue it again with permitted names"
        }
        webpki::Error::PathLenConstraintViolated => {
            "it has more intermediate certificates than the pathlen of an authority allows: let a higher authority sign it"
        }
        webpki::Error::MaximumPathDepthExceeded
        | webpki::Error::MaximumPathBuildCallsExceeded
        | webpki::Error::MaximumSignatureChecksExceeded => {
            "it has sent too many intermediate certificates: send only those of its own chain, and at most 6"
        }
        _ => INVALID,
    }
}

fn of_signature(number: &str) -> String {
    if number == RSA_PSS {
        return "its certificate or an intermediate one is signed with RSA-PSS and parameters that are not supported, such as a \
                long salt: sign it again with `-sha256 -sigopt rsa_pss_saltlen:digest`"
            .to_owned();
    }
    format!(
        "its certificate or an intermediate one is signed with {}, which is not supported: sign it again with SHA-256 or \
         SHA-384, by an authority with a key of type {KEY_TYPES}",
        algorithms::name(number)
    )
}

/// rustls gives the names in the forms `DnsName("a.example")` and `IpAddress(10.0.0.1)`.
fn of_host_names(presented: &[String]) -> String {
    let mut hosts = Vec::new();
    for name in presented {
        if let Some(host) = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress(")) {
            hosts.push(host.trim_matches(['"', ')']).escape_debug().to_string());
        }
    }
    if hosts.is_empty() {
        return "its certificate has no host names: issue it again with subjectAltName=DNS:HOST".to_owned();
    }
    if hosts.len() > HOSTS_SHOWN {
        hosts.truncate(HOSTS_SHOWN);
        hosts.push("…".to_owned());
    }
    format!("its certificate is for other host names ({}): connect by one of them", hosts.join(", "))
}
