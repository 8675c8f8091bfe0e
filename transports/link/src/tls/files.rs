//! Reads certificates and private keys from PEM files, for every connection that uses TLS.

use super::{TlsError, Validity};
use chronik_core::text::without_bom;
use chronik_tls::{KeyError, certified_key, explain_pem};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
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
        let certified = certified_key(chain, private_key(key)?, provider).map_err(|why| match why {
            KeyError::OtherKey => TlsError::OtherKey { cert: cert.into(), key: key.into() },
            why => TlsError::UnusablePair { cert: cert.into(), key: key.into(), why: why.to_string() },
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
            roots
                .add(authority.clone())
                .map_err(|_| TlsError::unreadable(path, &"a certificate is not valid X.509"))?;
        }
        Ok(Self { certificates, roots: Arc::new(roots), validity })
    }
}

/// A list of single certificates, which may be empty.
#[doc(hidden)]
pub struct CertificateList {
    pub certificates: Vec<CertificateDer<'static>>,
    /// `None` if there are none.
    pub validity: Option<Validity>,
}

impl CertificateList {
    /// A file with only blank lines and comments is an empty list. Otherwise the last certificate could not be removed.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let pem = read(path)?;
        let is_comment = |line: &[u8]| matches!(line.trim_ascii(), [] | [b'#', ..]);
        if without_bom(&pem).split(|byte| *byte == b'\n').all(is_comment) {
            return Ok(Self { certificates: Vec::new(), validity: None });
        }
        let certificates = certificates_in(&pem, path)?;
        let validity = Validity::of_all(path, &certificates)?;
        Ok(Self { certificates, validity: Some(validity) })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::File::open(path).and_then(chronik_core::text::read_file).map_err(|why| TlsError::unreadable(path, &why))
}

/// Fails if the file has none.
#[doc(hidden)]
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates_in(&read(path)?, path)
}

fn certificates_in(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(without_bom(pem)).collect();
    let read = read.map_err(|why| TlsError::unreadable(path, &explain_pem(&why)))?;
    if read.is_empty() { Err(TlsError::NoCertificate { path: path.into() }) } else { Ok(read) }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read(path)?;
    PrivateKeyDer::from_pem_slice(without_bom(&pem)).map_err(|why| {
        let is_encrypted = || {
            let has = |words: &[u8]| pem.windows(words.len()).any(|found| found == words);
            has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED")
        };
        match why {
            rustls::pki_types::pem::Error::NoItemsFound if is_encrypted() => {
                TlsError::EncryptedKey { path: path.into() }
            }
            rustls::pki_types::pem::Error::NoItemsFound => TlsError::NoKey { path: path.into() },
            why => TlsError::unreadable(path, &explain_pem(&why)),
        }
    })
}
