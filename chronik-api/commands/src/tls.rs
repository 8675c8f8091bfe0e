//! TLS for connections that this program opens to others, except for those between nodes.

pub use chronik_client::{TlsClient, connect_tls as connect};

use chronik_client::security::{BadSecurity, Tls};
use chronik_core::text;
use chronik_link::tls::files::{Authorities, KeyPair};
use chronik_link::tls::{AnyHost, TlsError};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// The configuration for servers whose certificates these authorities have signed; without `ca`, those that the system
/// knows. `identity` is the client's own certificate and key, for servers that ask for one.
pub fn config(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = match ca {
        Some(ca) => Authorities::read(ca)?.roots,
        None => system_authorities(),
    };
    if roots.is_empty() {
        let why = "this system has none. Install the package ca-certificates, or name a file with authorities";
        return Err(TlsError::Authority(why.into()));
    }
    with_roots(roots, identity)
}

/// Like [`config`] without files, for a client that may need no TLS. The system may know no authority.
pub fn with_any_system_authorities() -> Result<Arc<ClientConfig>, TlsError> {
    with_roots(system_authorities(), None)
}

fn system_authorities() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Single certificates that cannot be read do not matter.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

fn with_roots(roots: Arc<RootCertStore>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(Arc::new(match identity {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let own = KeyPair::read(cert, key, &provider)?.certified;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    }))
}

/// What TLS is built from.
#[derive(Debug)]
pub struct TlsSettings {
    /// The authorities of the broker's certificate; `None`: those of this system.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// Whether the broker's certificate must contain its address.
    pub checks_host: bool,
}

/// Reads certificates in PEM format. `source` names them in errors.
pub fn certificates(pem: &[u8], source: &str) -> Result<Vec<CertificateDer<'static>>, BadSecurity> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text::without_mark(pem)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(BadSecurity(format!("{source} has no certificate in PEM format (-----BEGIN CERTIFICATE-----)"))),
        Err(why) => Err(BadSecurity(format!("{source} cannot be read as PEM: {why}"))),
    }
}

/// Reads a private key in PEM format.
pub fn private_key(pem: &[u8], source: &str) -> Result<PrivateKeyDer<'static>, BadSecurity> {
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
    use chronik_client::security::{password, token};
    use chronik_kit::authority::{Authority, Files};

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
