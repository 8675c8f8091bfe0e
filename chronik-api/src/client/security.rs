//! How the tools encrypt their connections and log in.

use super::ClientError;
use chronik_core::text;
use chronik_link::tls::AnyHost;
use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ClientConfig, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The security settings of a client. The default is plain text without a login.
#[derive(Clone, Debug, Default)]
pub(crate) struct Security {
    pub tls: Option<Tls>,
    pub login: Option<Login>,
    /// `None` is that of the commands.
    pub client_id: Option<&'static str>,
}

/// A text that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// A SASL mechanism that the tools support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mechanism {
    ScramSha512,
    ScramSha256,
    Plain,
    OAuthBearer,
}

impl Mechanism {
    /// From the strongest to the weakest.
    pub const ALL: [Self; 4] = [Self::ScramSha512, Self::ScramSha256, Self::Plain, Self::OAuthBearer];

    pub fn name(self) -> &'static str {
        match self {
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }
}

/// How a client proves who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Password {
        user: String,
        password: Secret,
        /// `None`: the strongest that the listener offers.
        mechanism: Option<Mechanism>,
        /// The user is the id of a delegation token, and the password its HMAC.
        is_delegation_token: bool,
    },
    /// A token of an OAuth provider. The file is read for each login, since tokens expire.
    Token(PathBuf),
}

/// TLS for the connections of a client.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    pub config: Arc<ClientConfig>,
    /// Whether the client has a certificate.
    pub has_certificate: bool,
}

/// What TLS is built from.
#[derive(Debug)]
pub(crate) struct TlsSettings {
    /// The authorities of the broker's certificate; `None`: those of this system.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// Whether the broker's certificate must contain its address.
    pub checks_host: bool,
}

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct BadSecurity(pub String);

impl From<BadSecurity> for ClientError {
    fn from(why: BadSecurity) -> Self {
        ClientError::Security(why.0)
    }
}

/// Returns the password in a file or other source: the whole content, without what editors add.
pub(crate) fn password(content: &[u8], source: &str) -> Result<Secret, BadSecurity> {
    let password = text::decode_value(content);
    password.map(Secret::new).map_err(|why| BadSecurity(format!("the password in {source} cannot be read: {why}")))
}

/// Reads the token in a file. Editors may add line ends and other white space.
pub(crate) fn token(file: &Path) -> Result<Secret, BadSecurity> {
    let failed = |why: &dyn fmt::Display| BadSecurity(format!("the token in {} cannot be read: {why}", file.display()));
    let content = std::fs::read(file).map_err(|why| failed(&why))?;
    Ok(Secret::new(text::decode(&content).map_err(|why| failed(&why))?.trim()))
}

/// Reads certificates in PEM format. `source` names them in errors.
pub(crate) fn certificates(pem: &[u8], source: &str) -> Result<Vec<CertificateDer<'static>>, BadSecurity> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text::without_mark(pem)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(BadSecurity(format!("{source} has no certificate in PEM format (-----BEGIN CERTIFICATE-----)"))),
        Err(why) => Err(BadSecurity(format!("{source} cannot be read as PEM: {why}"))),
    }
}

/// Reads a private key in PEM format.
pub(crate) fn private_key(pem: &[u8], source: &str) -> Result<PrivateKeyDer<'static>, BadSecurity> {
    PrivateKeyDer::from_pem_slice(text::without_mark(pem)).map_err(|why| {
        let is_encrypted = pem.windows(9).any(|word| word == b"ENCRYPTED");
        BadSecurity(if is_encrypted {
            format!("the private key in {source} is encrypted. Decrypt it: openssl pkey -in {source} -out client.key")
        } else {
            format!("{source} has no private key in PEM format: {why}")
        })
    })
}

impl TlsSettings {
    pub fn build(self) -> Result<Tls, BadSecurity> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        match self.authorities {
            Some(authorities) => {
                for authority in authorities {
                    roots
                        .add(authority)
                        .map_err(|why| BadSecurity(format!("an authority's certificate is invalid: {why}")))?;
                }
            }
            None => {
                // Single certificates that cannot be read do not matter.
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                if roots.is_empty() {
                    return Err(BadSecurity(
                        "this system has no certificates of authorities: name one with --ca".into(),
                    ));
                }
            }
        }
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let inner = inner.map_err(|why| BadSecurity(format!("the authorities cannot be used: {why}")))?;
        let verifier: Arc<dyn ServerCertVerifier> = if self.checks_host { inner } else { Arc::new(AnyHost(inner)) };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(|why| BadSecurity(format!("TLS cannot be used: {why}")))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let has_certificate = self.identity.is_some();
        let config = match self.identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => builder
                .with_client_auth_cert(chain, key)
                .map_err(|why| BadSecurity(format!("the client's certificate and key cannot be used: {why}")))?,
        };
        Ok(Tls { config: Arc::new(config), has_certificate })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_kit::authority::{Authority, Files};
    use chronik_link::tls::files::KeyPair;

    #[test]
    fn files_may_begin_with_a_byte_order_mark() {
        let home = tempfile::tempdir().expect("a directory");
        let Files { cert, key } = Authority::new().issue(home.path(), "alice", &["localhost"]);
        for path in [&cert, &key] {
            let content = std::fs::read(path).expect("readable");
            std::fs::write(path, [&b"\xef\xbb\xbf"[..], &content].concat()).expect("written");
        }
        let read = |path| std::fs::read(path).expect("readable");
        assert_eq!(certificates(&read(&cert), "cert").expect("valid").len(), 1);
        private_key(&read(&key), "key").expect("valid");
        KeyPair::read(&cert, &key, &rustls::crypto::ring::default_provider()).expect("valid for nodes, too");

        let file = home.path().join("token");
        std::fs::write(&file, "\u{feff} a.b.c \r\n").expect("written");
        assert_eq!(token(&file).expect("text").reveal(), "a.b.c");
        assert_eq!(password("\u{feff} s\u{e4} \r\n".as_bytes(), "file").expect("text").reveal(), " s\u{e4} ");
    }
}
