//! Decides which client certificates an endpoint accepts: those in `tls.client_certificates`, and those that an authority in
//! `tls.ca` has signed.
//!
//! A listed certificate matches byte for byte, so its signature, version and extensions do not matter. Its dates and the
//! client's proof of the key are checked. It is never an authority. rustls and webpki verify all chains and signatures.

use super::distinguished_name;
use chronik_link::tls::TlsError;
use chronik_link::tls::files::Authorities;
use chronik_tls::{Explained, KEY_TYPES, public_key, unsupported_key};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The maximum size of the names of issuers that a client gets. Java refuses a handshake message of more than 32 KiB.
const ISSUERS_BYTES_MAX: usize = 24 << 10;

/// A client sends no certificate if the server names no signature scheme for its key. These schemes cannot be verified. They are
/// named last, so that a client with such a key sends its certificate, and the refusal can name the real cause.
const REFUSED_SCHEMES: [SignatureScheme; 2] = [SignatureScheme::ECDSA_NISTP521_SHA512, SignatureScheme::ED448];

#[derive(Debug)]
pub(super) struct Verifier {
    is_required: bool,
    algorithms: WebPkiSupportedAlgorithms,
    /// Verifies chains to `tls.ca`.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    authorities: Vec<CertificateDer<'static>>,
    /// By the bytes of the certificate.
    listed: HashMap<Vec<u8>, Listed>,
    listed_keys: HashSet<Vec<u8>>,
    /// Java and Go send only a certificate of one of these issuers. If it is empty, they send any.
    issuers: Vec<DistinguishedName>,
}

/// A certificate in `tls.client_certificates`.
#[derive(Debug)]
struct Listed {
    key: SubjectPublicKeyInfoDer<'static>,
    /// In seconds since 1970.
    not_before: i64,
    not_after: i64,
}

impl Verifier {
    /// A verifier without listed certificates.
    pub(super) fn new(
        authorities: Option<&Authorities>,
        is_required: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let mut verifier = Self {
            is_required,
            algorithms: provider.signature_verification_algorithms,
            chains: None,
            authorities: Vec::new(),
            listed: HashMap::new(),
            listed_keys: HashSet::new(),
            issuers: Vec::new(),
        };
        if let Some(authorities) = authorities {
            let chains = WebPkiClientVerifier::builder_with_provider(authorities.roots.clone(), provider.clone());
            verifier.chains = Some(chains.build().map_err(|why| TlsError::Authority(why.to_string()))?);
            verifier.authorities = authorities.certificates.clone();
            verifier.issuers = authorities.roots.subjects();
        }
        Ok(verifier)
    }

    /// Also accepts these certificates, which are from the file `path`.
    pub(super) fn list(&mut self, path: &Path, certificates: &[CertificateDer<'_>]) -> Result<(), TlsError> {
        let keys_of_authorities: HashSet<Vec<u8>> = self.authorities.iter().filter_map(|it| public_key(it)).collect();
        let mut issuers: BTreeSet<Vec<u8>> = self.issuers.iter().map(|name| name.as_ref().to_vec()).collect();
        for certificate in certificates {
            let refused = |why: &str| TlsError::NotListable {
                path: path.into(),
                subject: distinguished_name::of(certificate).unwrap_or_default(),
                why: why.to_owned(),
            };
            let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| refused("is not valid X.509"))?;
            if let Some(kind) = unsupported_key(certificate) {
                return Err(refused(&unsupported(&kind)));
            }
            let key = parsed.public_key().raw.to_vec();
            if keys_of_authorities.contains(&key) {
                return Err(refused(
                    "has a key that is also in tls.ca, where it can sign for other users: keep clients in \
                     tls.client_certificates, and authorities in tls.ca",
                ));
            }
            issuers.insert(parsed.issuer().as_raw().to_vec());
            self.listed_keys.insert(key.clone());
            let not_before = parsed.validity().not_before.timestamp();
            let not_after = parsed.validity().not_after.timestamp();
            self.listed.insert(certificate.to_vec(), Listed { key: key.into(), not_before, not_after });
        }
        // Each name has a length of two bytes before it.
        if issuers.iter().map(|name| name.len() + 2).sum::<usize>() > ISSUERS_BYTES_MAX {
            issuers.clear();
        }
        self.issuers = issuers.into_iter().map(DistinguishedName::from).collect();
        Ok(())
    }

    fn listed(&self, certificate: &[u8]) -> Option<&Listed> {
        self.listed.get(certificate)
    }

    /// Whether a certificate that a client has sent may be an intermediate one. A listed certificate may have `CA:TRUE`, and an
    /// authority in `tls.ca` may have signed it.
    fn may_sign(&self, certificate: &[u8]) -> bool {
        self.listed_keys.is_empty() || public_key(certificate).is_some_and(|key| !self.listed_keys.contains(&key))
    }

    /// Adds what only the content of `tls.ca` tells about a refused certificate.
    fn explained(&self, certificate: &[u8], why: Error) -> Error {
        let Error::InvalidCertificate(cause) = &why else { return why };
        if matches!(cause, CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. }) {
            return why;
        }
        if self.authorities.iter().any(|authority| authority[..] == *certificate) {
            return refusal(
                "its certificate is itself in tls.ca, where it counts only as an authority: move it to \
                 tls.client_certificates",
            );
        }
        if matches!(cause, CertificateError::BadSignature)
            && let Some(kind) = self.unsupported_key_of_issuer(certificate)
        {
            return refusal(&format!("its authority {}", unsupported(&kind)));
        }
        why
    }

    /// *ring* reports the signature of a short RSA key as wrong.
    fn unsupported_key_of_issuer(&self, certificate: &[u8]) -> Option<String> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        for authority in &self.authorities {
            let (_, parsed) = X509Certificate::from_der(authority).ok()?;
            if parsed.subject().as_raw() == certificate.issuer().as_raw() {
                return unsupported_key(authority);
            }
        }
        None
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(listed) = self.listed(end_entity) {
            return listed.check_dates(now);
        }
        if let Some(kind) = unsupported_key(end_entity) {
            return Err(refusal(&format!("its certificate {}", unsupported(&kind))));
        }
        let Some(chains) = &self.chains else {
            return Err(refusal("its certificate is not in tls.client_certificates: add it to that file"));
        };
        let signers: Vec<CertificateDer<'_>> = intermediates.iter().filter(|it| self.may_sign(it)).cloned().collect();
        chains.verify_client_cert(end_entity, &signers, now).map_err(|why| self.explained(end_entity, why))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match self.listed(cert) {
            Some(listed) => listed.verify_tls12_signature(message, dss, &self.algorithms),
            None => crypto::verify_tls12_signature(message, cert, dss, &self.algorithms),
        };
        verified.map_err(without_proof)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verified = match self.listed(cert) {
            Some(listed) => crypto::verify_tls13_signature_with_raw_key(message, &listed.key, dss, &self.algorithms),
            None => crypto::verify_tls13_signature(message, cert, dss, &self.algorithms),
        };
        verified.map_err(without_proof)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        // Where a certificate is optional, a client with such a key connects without one.
        if self.is_required {
            schemes.extend(REFUSED_SCHEMES);
        }
        schemes
    }
}

impl Listed {
    fn check_dates(&self, now: UnixTime) -> Result<ClientCertVerified, Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > self.not_after {
            return Err(CertificateError::Expired.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    /// rustls verifies with a bare key only for TLS 1.3. Its function for TLS 1.2 refuses certificates of version 1, and those
    /// with unknown critical extensions.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        dss: &DigitallySignedStruct,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = webpki::RawPublicKeyEntity::try_from(&self.key).map_err(|_| CertificateError::BadEncoding)?;
        let Some((_, algorithms)) = supported.mapping.iter().find(|(scheme, _)| *scheme == dss.scheme) else {
            return Err(rustls::PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        };
        // In TLS 1.2, a scheme does not determine the curve, so it has an algorithm for each.
        if algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, dss.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }
}

fn refusal(words: &str) -> Error {
    Explained(words.to_owned()).into()
}

/// Continues a sentence about a certificate.
fn unsupported(kind: &str) -> String {
    format!("has a key of type {kind}, which is not supported: issue a certificate for a new key of type {KEY_TYPES}")
}

/// The error for a handshake whose signature is wrong.
fn without_proof(why: Error) -> Error {
    if matches!(why, Error::InvalidCertificate(_)) {
        return refusal("it has not proved that it has the private key of its certificate: give it the matching key");
    }
    why
}
