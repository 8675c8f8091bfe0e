//! TLS between nodes. Both sides present a certificate, and the certificate identifies the node.
//!
//! The certificate must contain the URI `urn:chronik:node:ID` as a subject alternative name. Host names in it are
//! ignored, since connections are made to a node and not to a host. Only TLS 1.3 is supported. The cryptography
//! provider is *ring*, which needs only a C compiler to build.

/// The methods of a verifier that check signatures, passed on to another verifier.
macro_rules! signatures_by {
    ($own:ident => $verifier:expr) => {
        fn verify_tls12_signature(
            &$own,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $verifier.verify_tls12_signature(message, cert, dss)
        }

        fn verify_tls13_signature(
            &$own,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $verifier.verify_tls13_signature(message, cert, dss)
        }

        fn supported_verify_schemes(&$own) -> Vec<SignatureScheme> {
            $verifier.supported_verify_schemes()
        }
    };
}

mod credentials;
pub mod files;
#[doc(hidden)]
pub mod skipped;
mod stream;

pub use credentials::{Certified, Credentials};
pub use stream::EncryptedStream;

use crate::link::LinkError;
use chronik_core::ids::NodeId;
use chronik_tls::{error_in, explain_io};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The prefix of the URI that identifies a node, before its id.
pub const NODE_URI: &str = "urn:chronik:node:";

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{path} cannot be read: {why}")]
    Unreadable { path: PathBuf, why: String },
    #[error(
        "{path} holds no certificate in PEM format: convert DER with `openssl x509 -inform der -in {path} -out FILE`, and \
         PKCS #7 with `openssl pkcs7 -print_certs -in {path} -out FILE`"
    )]
    NoCertificate { path: PathBuf },
    #[error(
        "{path} holds no private key in PEM format: convert DER with `openssl pkey -inform der -in {path} -out FILE`"
    )]
    NoKey { path: PathBuf },
    #[error(
        "the private key in {path} is encrypted: remove its password with `openssl pkey -in {path} -out FILE`, and let only the \
         broker's user read that file"
    )]
    EncryptedKey { path: PathBuf },
    #[error(
        "{cert} is an X.509 certificate of version {version}, which has no host names and is not accepted: make one of version 3 with \
         `openssl x509 -x509toreq -in {cert} -signkey {key} | openssl x509 -req -CA CA.pem -CAkey CA.key -CAcreateserial -days 365 \
         -extfile <(echo subjectAltName=DNS:HOST) -out NEW.pem`"
    )]
    OldVersion { cert: PathBuf, key: PathBuf, version: u32 },
    #[error("the certificates cannot be used: {}", chronik_tls::explain(.0))]
    Unusable(rustls::Error),
    #[error("the authority's certificates cannot be used: {0}")]
    Authority(String),
    #[error(
        "{path} is the certificate of {owner}, but this is node {node}: its certificate must contain the URI {NODE_URI}{node}"
    )]
    OtherNode { path: PathBuf, owner: String, node: NodeId },
    #[error("{key} is not the key of the certificate in {cert}: install both files of the same certificate")]
    OtherKey { cert: PathBuf, key: PathBuf },
    #[error(
        "the certificate in {cert} is not signed by an authority in {ca}: put the certificate of its authority into that file, \
         beside those of the other nodes' authorities"
    )]
    OtherAuthority { cert: PathBuf, ca: PathBuf },
    #[doc(hidden)]
    #[error("{cert} with {key}: {why}")]
    UnusablePair { cert: PathBuf, key: PathBuf, why: String },
    #[doc(hidden)]
    #[error("the certificate of {subject:?} in {path} {why}")]
    NotListable { path: PathBuf, subject: String, why: String },
}

/// The error is no `source`, since its own text is debug output.
impl From<rustls::Error> for TlsError {
    fn from(why: rustls::Error) -> Self {
        Self::Unusable(why)
    }
}

impl TlsError {
    fn unreadable(path: &Path, why: &dyn std::fmt::Display) -> Self {
        Self::Unreadable { path: path.into(), why: why.to_string() }
    }
}

/// The TLS configurations of this node for outgoing and incoming connections. They look up the certificates for each
/// connection.
#[derive(Clone)]
pub struct Tls {
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
    pub credentials: Credentials,
    /// Also connect to, and accept, nodes without TLS: while a cluster changes to certificates.
    pub optional: bool,
}

impl Tls {
    /// Loads PEM files: the certificate chain of the node, its private key, and the authorities. Fails if the
    /// certificate belongs to another node.
    pub fn load(node: NodeId, cert: &Path, key: &Path, ca: &Path) -> Result<Self, TlsError> {
        Credentials::load(node, cert, key, ca)?.tls()
    }
}

/// Whether a dialled peer may have no TLS yet, so that a connection without TLS should be tried: only if TLS is optional,
/// and never because of a certificate.
pub fn may_lack_tls(tls_is_optional: bool, why: &LinkError) -> bool {
    tls_is_optional && !matches!(why, LinkError::Untrusted(_) | LinkError::NotTrusted(_))
}

/// Why a connection without TLS is refused.
pub(crate) const REQUIRED: &str = "the other node uses no TLS, which this port requires: give that node certificates in cluster.tls. \
    A health check needs them, too, and a proxy must not terminate TLS";

/// The type of the first TLS record (RFC 8446, section 5.1). The major version 3 follows it.
pub(crate) const TLS_HANDSHAKE: u8 = 22;

/// Converts an error of a TLS connection. Only errors about certificates are reported as such.
pub fn failure(why: std::io::Error) -> LinkError {
    match error_in(&why) {
        Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented) => LinkError::Untrusted(explain_io(why)),
        Some(Error::AlertReceived(alert)) if is_about_certificates(u8::from(*alert)) => {
            LinkError::NotTrusted(explain_io(why))
        }
        // The peer closed the connection without a TLS alert, for example because its process ended.
        _ if why.kind() == std::io::ErrorKind::UnexpectedEof => LinkError::Ended,
        _ => LinkError::Broken(explain_io(why)),
    }
}

/// Whether a peer's certificate was refused because it is an X.509 certificate of version 1 or 2. `openssl x509 -req` makes
/// them, unless it is told to add extensions.
pub fn is_old_version(why: &CertificateError) -> bool {
    chronik_tls::is_old_version(why)
}

/// Alerts by which a peer refuses a certificate (RFC 8446, section 6.2).
pub fn is_about_certificates(alert: u8) -> bool {
    matches!(alert, 42..=46 | 48 | 49 | 116)
}

/// When the certificates in a file are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validity {
    pub path: PathBuf,
    /// The earliest expiry, in seconds since 1970.
    pub not_after: i64,
    /// The date of `not_after`, in UTC.
    pub date: String,
    /// The latest expiry, in the same unit. A file may contain several authorities, of which one is enough.
    pub last_not_after: i64,
    /// From when on all of them are valid, in the same unit.
    pub not_before: i64,
    /// The time of `not_before`, in UTC.
    pub begin: String,
    /// From when on one of them is valid, in the same unit.
    pub first_not_before: i64,
}

impl Validity {
    /// Fails if there are none.
    fn of_all(path: &Path, certificates: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let validity = |certificate: &CertificateDer<'_>| {
            let read = X509Certificate::from_der(certificate).map_err(|why| TlsError::unreadable(path, &why));
            read.map(|(_, certificate)| certificate.validity().clone())
        };
        let all = certificates.iter().map(validity).collect::<Result<Vec<_>, _>>()?;
        let (begins, ends) = (all.iter().map(|one| one.not_before), all.iter().map(|one| one.not_after));
        let (Some(first_end), Some(last_end), Some(first_begin), Some(last_begin)) =
            (ends.clone().min(), ends.max(), begins.clone().min(), begins.max())
        else {
            return Err(TlsError::NoCertificate { path: path.into() });
        };
        let begin = last_begin.to_datetime();
        Ok(Self {
            path: path.into(),
            not_after: first_end.timestamp(),
            date: first_end.to_datetime().date().to_string(),
            last_not_after: last_end.timestamp(),
            not_before: last_begin.timestamp(),
            begin: format!("{} {:02}:{:02}:{:02} UTC", begin.date(), begin.hour(), begin.minute(), begin.second()),
            first_not_before: first_begin.timestamp(),
        })
    }
}

/// The node that a certificate names, if it names exactly one.
pub fn node_of(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let nodes = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(NODE_URI)?.parse().ok().map(NodeId),
        _ => None,
    });
    let mut nodes = nodes.fuse();
    nodes.next().filter(|_| nodes.next().is_none())
}

/// Verifies a certificate except for its host name. Between nodes, the handshake checks that it identifies the right *node*.
#[derive(Debug)]
pub struct AnyHost(pub Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The verifier checks the name last, so everything else is valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            checked => checked,
        }
    }

    signatures_by!(self => self.0);
}
