//! The certificate of this node and the authorities that it trusts. Both can be reloaded.
//!
//! The configurations from [`Credentials::tls`] look up both for every handshake. So new connections use the files that
//! were read last, with every transport, and existing connections continue. Session resumption is disabled, since a
//! resumed session would skip the check of the peer's certificate.
//!
//! **Files that do not match each other are not used.** They are often replaced one after the other, so a new
//! certificate may be read together with the previous key, or a new authority together with a certificate that it has
//! not signed.

use super::files::{Authorities, KeyPair};
use super::{AnyHost, TlsError, Validity, node_of};
use crate::link::LinkError;
use crate::tls::Tls;
use chronik_core::ids::NodeId;
use chronik_tls::with_explanation;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The certificate of a peer, verified during the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certified {
    /// The node that the certificate identifies.
    pub node: NodeId,
    /// The certificate, followed by its intermediate certificates.
    pub chain: Arc<[CertificateDer<'static>]>,
}

impl Certified {
    /// Reads the node from the certificate chain of a peer. Fails if there is none.
    pub fn of_peer(chain: Option<&[CertificateDer<'_>]>) -> Result<Self, LinkError> {
        let chain = chain.unwrap_or_default();
        let node = chain.first().and_then(node_of);
        let node = node.ok_or_else(|| LinkError::Untrusted(std::io::Error::other("its certificate names no node")))?;
        Ok(Self { node, chain: chain.iter().map(|certificate| certificate.clone().into_owned()).collect() })
    }
}

/// The certificate, the private key and the authorities of this node. Clones share them.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    node: NodeId,
    files: Files,
    provider: Arc<CryptoProvider>,
    present: RwLock<Arc<Loaded>>,
    /// Incremented when the authorities change.
    authorities: watch::Sender<u64>,
}

/// The paths of the PEM files.
#[derive(Clone, Debug)]
struct Files {
    cert: PathBuf,
    key: PathBuf,
    ca: PathBuf,
}

/// The content of the files at one time.
struct Loaded {
    own: Arc<CertifiedKey>,
    authorities: Vec<CertificateDer<'static>>,
    servers: Arc<AnyHost>,
    clients: Arc<dyn ClientCertVerifier>,
    validity: [Validity; 2],
}

impl Files {
    fn read(&self, node: NodeId, provider: &Arc<CryptoProvider>) -> Result<Loaded, TlsError> {
        let Self { cert, key, ca } = self;
        let own = KeyPair::read(cert, key, provider)?;
        // This parses the certificate as other nodes do.
        own.certified.keys_match().map_err(|why| TlsError::UnusablePair {
            cert: cert.into(),
            key: key.into(),
            why: format!("other nodes would refuse this one, because {}", chronik_tls::explain(&why)),
        })?;
        let owner = own.certified.cert.first().and_then(node_of);
        if owner != Some(node) {
            let owner = owner.map_or("no node".into(), |owner| format!("node {owner}"));
            return Err(TlsError::OtherNode { path: cert.into(), owner, node });
        }
        let Authorities { certificates: authorities, roots, validity } = Authorities::read(ca)?;
        let unusable = |why: &dyn fmt::Display| TlsError::Authority(why.to_string());
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        Ok(Loaded {
            own: own.certified,
            authorities,
            servers: Arc::new(AnyHost(servers.build().map_err(|why| unusable(&why))?)),
            clients: clients.build().map_err(|why| unusable(&why))?,
            validity: [own.validity, validity],
        })
    }
}

impl Loaded {
    /// Whether one of the authorities has signed this certificate. Its expiry is ignored.
    fn trusts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((first, intermediates)) = chain.split_first() else { return false };
        let Ok((_, read)) = X509Certificate::from_der(first) else { return false };
        let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        let validity = read.validity();
        let now = UnixTime::now()
            .as_secs()
            .clamp(seconds(validity.not_before), seconds(validity.not_after).max(seconds(validity.not_before)));
        let at = UnixTime::since_unix_epoch(Duration::from_secs(now));
        // Nodes use their certificates both as clients and as servers, so either use is accepted.
        self.clients.verify_client_cert(first, intermediates, at).is_ok()
            || self.servers.verify_server_cert(first, intermediates, &any_name(), &[], at).is_ok()
    }
}

fn any_name() -> ServerName<'static> {
    ServerName::IpAddress(std::net::Ipv4Addr::LOCALHOST.into())
}

impl Credentials {
    /// Loads PEM files: the certificate chain of the node, its private key, and the authorities. Fails if the
    /// certificate belongs to another node.
    pub fn load(node: NodeId, cert: &Path, key: &Path, ca: &Path) -> Result<Self, TlsError> {
        let provider = Arc::new(chronik_tls::crypto_provider());
        let files = Files { cert: cert.into(), key: key.into(), ca: ca.into() };
        let present = RwLock::new(Arc::new(files.read(node, &provider)?));
        Ok(Self(Arc::new(Shared { node, files, provider, present, authorities: watch::Sender::new(0) })))
    }

    fn present(&self) -> Arc<Loaded> {
        self.0.present.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reloads the files. If they match each other, new connections use them. Returns whether the content has changed.
    pub fn read_again(&self) -> Result<bool, TlsError> {
        let Shared { node, files, provider, .. } = &*self.0;
        let (before, new) = (self.present(), files.read(*node, provider)?);
        let other_authorities = before.authorities != new.authorities;
        if !other_authorities && before.own.cert == new.own.cert {
            return Ok(false);
        }
        // Only refuse a new mismatch: the certificate of a node may be signed by an authority that the node itself does
        // not trust.
        if before.trusts(&before.own.cert) && !new.trusts(&new.own.cert) {
            return Err(TlsError::OtherAuthority { cert: files.cert.clone(), ca: files.ca.clone() });
        }
        *self.0.present.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        if other_authorities {
            self.0.authorities.send_modify(|count| *count += 1);
        }
        Ok(true)
    }

    /// The expiry of the present certificate and of the present authorities.
    pub fn validity(&self) -> [Validity; 2] {
        self.present().validity.clone()
    }

    /// Whether a present authority has signed the certificate of this peer.
    pub fn trusts(&self, peer: &Certified) -> bool {
        self.present().trusts(&peer.chain)
    }

    /// Whether a present authority has signed the node's own certificate.
    pub fn trusts_itself(&self) -> bool {
        let present = self.present();
        present.trusts(&present.own.cert)
    }

    /// The extended key usage that the node's own certificate lacks. A certificate without that extension allows all uses.
    #[doc(hidden)]
    pub fn missing_usage(&self) -> Option<&'static str> {
        let present = self.present();
        let (_, certificate) = X509Certificate::from_der(present.own.cert.first()?).ok()?;
        let usages = certificate.extended_key_usage().ok()??.value;
        match (usages.server_auth, usages.client_auth) {
            (true, true) => None,
            (true, false) => Some("clientAuth"),
            (false, _) => Some("serverAuth"),
        }
    }

    /// Notifies when the authorities change.
    pub fn authorities(&self) -> watch::Receiver<u64> {
        self.0.authorities.subscribe()
    }

    /// The TLS configurations for outgoing and incoming connections.
    pub fn tls(&self) -> Result<Tls, TlsError> {
        let (live, provider) = (Arc::new(Live(self.clone())), &self.0.provider);
        let versions = &[&rustls::version::TLS13];
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(live.clone())
            .with_client_cert_resolver(live.clone());
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(live.clone())
            .with_cert_resolver(live);
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Tls { client: Arc::new(client), server: Arc::new(server), credentials: self.clone(), optional: false })
    }
}

/// Provides the present certificates to handshakes.
struct Live(Credentials);

impl fmt::Debug for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Live").field(&self.0.0.files).finish()
    }
}

impl ResolvesClientCert for Live {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.present().own.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Live {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.present().own.clone())
    }
}

impl ServerCertVerifier for Live {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let present = self.0.present();
        present
            .servers
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
            .map_err(with_explanation)
    }

    signatures_by!(self => self.0.present().servers);
}

impl ClientCertVerifier for Live {
    /// Empty: clients have only one certificate, so they need no hints to choose one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.present().clients.verify_client_cert(end_entity, intermediates, now).map_err(with_explanation)
    }

    signatures_by!(self => self.0.present().clients);
}
