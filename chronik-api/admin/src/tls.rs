//! TLS for connections that this program opens to others, except for those between nodes.

pub use chronik_client::{TlsClient, connect_tls as connect};

use crate::failure;
use chronik_client::security::{BadSecurity, Tls};
use chronik_core::text;
use chronik_link::tls::files::{Authorities, KeyPair};
use chronik_link::tls::{AnyHost, TlsError, skipped};
use chronik_tls::{certified_key, crypto_provider};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

/// The configuration for servers whose certificates these authorities have signed; without `ca`, those that the system
/// knows. `identity` is the client's own certificate and key, for servers that ask for one.
pub fn config(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    ca.into_iter().chain(identity.map(|(cert, _)| cert)).for_each(warn_of_skipped);
    config_without_warnings(ca, identity)
}

/// Like [`config`], but it prints nothing. A broker logs skipped certificates itself.
pub fn config_without_warnings(
    ca: Option<&Path>,
    identity: Option<(&Path, &Path)>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = match ca {
        Some(ca) => Authorities::read(ca)?.roots,
        None => system_authorities(),
    };
    if roots.is_empty() {
        let why = "this system has none. Install the package ca-certificates, or name a file with authorities";
        return Err(TlsError::Authority(why.into()));
    }
    let identity = identity.map(|(cert, key)| KeyPair::read(cert, key, &crypto_provider())).transpose()?;
    Ok(Arc::new(with_roots(roots, identity.map(|pair| pair.certified.into()))?))
}

/// Like [`config`] without files, for a client that may need no TLS. The system may know no authority.
pub fn with_any_system_authorities() -> Result<Arc<ClientConfig>, TlsError> {
    Ok(Arc::new(with_roots(system_authorities(), None)?))
}

fn system_authorities() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Single certificates that cannot be read do not matter.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

fn with_roots(roots: Arc<RootCertStore>, identity: Option<SingleCertAndKey>) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(match identity {
        None => builder.with_no_client_auth(),
        Some(own) => builder.with_client_cert_resolver(Arc::new(own)),
    })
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

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| failure::note(&format!("Warning: {warning}.")));
}

/// Names the parts of a file that look like certificates, and are not read.
pub fn warn_of_skipped(path: &Path) {
    warn(&skipped::in_file(path));
}

/// Reads certificates in PEM format, and warns of skipped ones. `source` names them in messages.
pub fn certificates(pem: &[u8], source: &str) -> Result<Vec<CertificateDer<'static>>, BadSecurity> {
    warn(&skipped::in_text(pem, source));
    certificates_without_warnings(pem, source)
}

pub fn certificates_without_warnings(pem: &[u8], source: &str) -> Result<Vec<CertificateDer<'static>>, BadSecurity> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text::without_bom(pem)).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(BadSecurity(format!("{source} has no certificate in PEM format (-----BEGIN CERTIFICATE-----)"))),
        Err(why) => Err(BadSecurity(format!("{source} cannot be read as PEM: {}", chronik_tls::explain_pem(&why)))),
    }
}

/// Reads a private key in PEM format.
pub fn private_key(pem: &[u8], source: &str) -> Result<PrivateKeyDer<'static>, BadSecurity> {
    PrivateKeyDer::from_pem_slice(text::without_bom(pem)).map_err(|why| {
        let is_encrypted = pem.windows(9).any(|word| word == b"ENCRYPTED");
        BadSecurity(if is_encrypted {
            format!("the private key in {source} is encrypted. Decrypt it: openssl pkey -in {source} -out client.key")
        } else {
            format!("{source} has no private key in PEM format: {}", chronik_tls::explain_pem(&why))
        })
    })
}

impl TlsSettings {
    pub fn build(self) -> Result<Tls, BadSecurity> {
        let failed = |what: &str, why: &dyn Display| BadSecurity(format!("{what} cannot be used: {why}"));
        let mut given = RootCertStore::empty();
        for authority in self.authorities.into_iter().flatten() {
            given.add(authority).map_err(|_| failed("an authority's certificate", &"it is not valid X.509"))?;
        }
        let roots = if given.is_empty() { system_authorities() } else { Arc::new(given) };
        if roots.is_empty() {
            return Err(BadSecurity("this system has no certificates of authorities: name one with --ca".into()));
        }
        let identity = self.identity.map(|(chain, key)| certified_key(chain, key, &crypto_provider()));
        let identity = identity.transpose().map_err(|why| failed("the client's certificate and key", &why))?;
        let has_certificate = identity.is_some();
        let mut config = with_roots(roots.clone(), identity.map(Into::into)).map_err(|why| failed("TLS", &why))?;
        if !self.checks_host {
            let inner = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider().into()).build();
            let inner = inner.map_err(|why| failed("the authorities", &why))?;
            config.dangerous().set_certificate_verifier(Arc::new(AnyHost(inner)));
        }
        Ok(Tls { config: Arc::new(config), has_certificate })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_client::security::{password, token};
    use chronik_kit::authority::{Authority, Files};

    #[test]
    fn no_error_quotes_a_private_key() {
        let home = tempfile::tempdir().expect("a directory");
        let Files { cert, key } = Authority::new().issue(home.path(), "alice", &["localhost"]);
        let pem = "-----BEGIN PRIVATE KEY-----\nxyzzy\n-----END PRIVATE KEY-----\n";
        for (broken, cause) in [
            (pem.replace('\n', " "), "line breaks"),
            (pem.replace('\n', ""), "line breaks"),
            (pem.replace('\n', "\\n"), "line breaks"),
            (pem.replacen('\n', " ", 1), "line breaks"),
            ("-----BEGIN PRIVATE KEY xyzzy-----".into(), "has no line -----END …-----"),
            ("-----BEGIN PRIVATE KEY-----\nxyzzy".into(), "has no line -----END PRIVATE KEY-----"),
        ] {
            std::fs::write(&key, &broken).expect("written");
            for why in [
                private_key(broken.as_bytes(), "key").expect_err("broken").0,
                certificates(broken.as_bytes(), "cert").expect_err("broken").0,
                KeyPair::read(&cert, &key, &crypto_provider()).expect_err("broken").to_string(),
                Authorities::read(&key).expect_err("broken").to_string(),
            ] {
                assert!(why.contains(cause) && !why.contains("xyzzy"), "{why}");
            }
        }
    }

    #[test]
    fn a_file_in_der_is_refused_with_the_command_that_converts_it() {
        let home = tempfile::tempdir().expect("a directory");
        let Files { cert, key } = Authority::new().issue(home.path(), "alice", &["localhost"]);
        let pair = || KeyPair::read(&cert, &key, &crypto_provider()).expect_err("not PEM").to_string();
        std::fs::write(&key, PrivateKeyDer::from_pem_file(&key).expect("PEM").secret_der()).expect("written");
        assert!(pair().contains(&format!("openssl pkey -inform der -in {}", key.display())), "{}", pair());
        std::fs::write(&cert, CertificateDer::from_pem_file(&cert).expect("PEM")).expect("written");
        assert!(pair().contains(&format!("openssl x509 -inform der -in {}", cert.display())), "{}", pair());
    }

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
        KeyPair::read(&cert, &key, &crypto_provider()).expect("valid for nodes, too");

        let file = home.path().join("token");
        std::fs::write(&file, "\u{feff} a.b.c \r\n").expect("written");
        assert_eq!(token(&file).expect("text").reveal(), "a.b.c");
        assert_eq!(password("\u{feff} s\u{e4} \r\n".as_bytes(), "file").expect("text").reveal(), " s\u{e4} ");
    }
}
