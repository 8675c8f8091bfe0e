//! Reads certificates and private keys from PEM files, for every connection that uses TLS.

use super::{TlsError, Validity};
use chronik_core::text::without_mark;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The certificates that a server or client presents, with their private key.
#[derive(Clone, Debug)]
pub struct KeyPair {
    pub certified: Arc<CertifiedKey>,
    pub validity: Validity,
}

impl KeyPair {
    /// Reads a certificate with its intermediate certificates, and its private key.
    pub fn read(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<Self, TlsError> {
        let chain = certificates(cert)?;
        let validity = Validity::of_all(cert, &chain)?;
        if let Some((_, own)) = chain.first().and_then(|own| X509Certificate::from_der(own).ok())
            && own.version() != X509Version::V3
        {
            return Err(TlsError::OldVersion { cert: cert.into(), key: key.into(), version: own.version().0 + 1 });
        }
        let certified = CertifiedKey::from_der(chain, private_key(key)?, provider).map_err(|why| match why {
            Error::InconsistentKeys(_) => TlsError::OtherKey { cert: cert.into(), key: key.into() },
            why => why.into(),
        })?;
        Ok(Self { certified: Arc::new(certified), validity })
    }
}

/// The certificates of authorities.
#[derive(Clone, Debug)]
pub struct Authorities {
    pub certificates: Vec<CertificateDer<'static>>,
    pub roots: Arc<RootCertStore>,
    pub validity: Validity,
}

impl Authorities {
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let certificates = certificates(path)?;
        let validity = Validity::of_all(path, &certificates)?;
        let mut roots = RootCertStore::empty();
        for authority in &certificates {
            roots.add(authority.clone())?;
        }
        Ok(Self { certificates, roots: Arc::new(roots), validity })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::File::open(path).and_then(chronik_core::text::read_file).map_err(|why| TlsError::unreadable(path, &why))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read(path)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(without_mark(&pem)).collect();
    let read = read.map_err(|why| TlsError::unreadable(path, &why))?;
    if read.is_empty() { Err(TlsError::NoCertificate { path: path.into() }) } else { Ok(read) }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read(path)?;
    PrivateKeyDer::from_pem_slice(without_mark(&pem)).map_err(|why| {
        let is_encrypted = || {
            let has = |words: &[u8]| pem.windows(words.len()).any(|found| found == words);
            has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED")
        };
        match why {
            rustls::pki_types::pem::Error::NoItemsFound if is_encrypted() => {
                TlsError::EncryptedKey { path: path.into() }
            }
            rustls::pki_types::pem::Error::NoItemsFound => TlsError::NoKey { path: path.into() },
            why => TlsError::unreadable(path, &why),
        }
    })
}
