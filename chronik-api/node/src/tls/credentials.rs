//! The certificates of an endpoint for clients, and the identity of clients with a certificate.
//!
//! The configuration of rustls is built anew when the files change. New connections use it, and open ones continue.
//!
//! **Resumption.** Clients without certificates may resume a session, which saves most of the cost of a handshake. Where
//! clients have certificates, each handshake is complete, since a resumed one would not check whether the certificate is
//! still valid, and still listed.

use super::distinguished_name;
use super::host_names::Hosts;
use super::refused::Refused;
use super::verifier::Verifier;
use crate::certificates::{InUse, Renewable};
use chronik_config::{ClientAuth, Config, ServerTls, TlsVersion};
use chronik_core::security::{Principal, SSO_PREFIX};
use chronik_link::tls::TlsError;
use chronik_link::tls::files::{Authorities, CertificateList, KeyPair};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, SupportedProtocolVersion};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The certificates of one endpoint. Clones share them.
#[derive(Clone)]
pub struct ServerCredentials(Arc<Shared>);

struct Shared {
    source: Source,
    /// What log lines call its connections.
    connections: String,
    present: RwLock<Arc<Loaded>>,
    /// Set before the first connection.
    reserves_sso_names: AtomicBool,
}

/// What the certificates are read from.
struct Source {
    settings: ServerTls,
    /// The section of the configuration, like `kafka.tls`.
    section: String,
    /// The name of the listener, or `admin`.
    listener: String,
    /// Each certificate with its key, and the name of the former below the section.
    pairs: Vec<(String, [PathBuf; 2])>,
}

/// Clients that connect to this host do not accept the certificate that they get.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the certificate in {path} is valid for {hosts}, but not for {host}")]
pub struct OtherHost {
    pub host: String,
    /// The file of the certificate.
    pub path: PathBuf,
    /// The hosts that it is valid for.
    pub hosts: Hosts,
}

/// The content of the files at one time.
struct Loaded {
    config: Arc<ServerConfig>,
    by_host_name: Arc<ByHostName>,
    /// `None` if clients are not asked for certificates.
    verifier: Option<Arc<Verifier>>,
    /// All certificates, to notice changes.
    certificates: Vec<Vec<CertificateDer<'static>>>,
    in_use: Vec<InUse>,
}

impl ServerCredentials {
    /// Reads the files. `None` if the endpoint does not use TLS.
    pub fn load(settings: &ServerTls, section: &str, listener: &str) -> Result<Option<Self>, TlsError> {
        let Some(cert) = &settings.cert else { return Ok(None) };
        // Missing keys are reported when the configuration is checked.
        let pair =
            |at: String, cert: &PathBuf, key: &Option<PathBuf>| (at, [cert.clone(), key.clone().unwrap_or_default()]);
        let further = (0..).zip(&settings.certificates).filter_map(|(index, further)| {
            Some(pair(format!("certificates[{index}].cert"), further.cert.as_ref()?, &further.key))
        });
        let pairs: Vec<_> = [pair("cert".into(), cert, &settings.key)].into_iter().chain(further).collect();
        let source = Source { settings: settings.clone(), section: section.into(), listener: listener.into(), pairs };
        let present = RwLock::new(Arc::new(Loaded::read(&source)?));
        let connections = format!("to listener {listener}");
        Ok(Some(Self(Arc::new(Shared { source, connections, present, reserves_sso_names: AtomicBool::new(false) }))))
    }

    /// If the node has single sign-on, refuses the certificates whose user would be one of the provider's people.
    pub fn reserve_sso_names(&self, config: &Config) {
        self.0.reserves_sso_names.store(config.console.sso.is_on(), Ordering::Relaxed);
    }

    fn present(&self) -> Arc<Loaded> {
        self.0.present.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.present().config.clone()
    }

    /// Whether clients that connect to this host name or IP address accept the present certificate. Call it with the
    /// host that the listener advertises.
    pub fn check_host(&self, host: &str) -> Result<(), OtherHost> {
        let present = self.present();
        // Clients send host names, but no addresses (RFC 6066, section 3).
        let sent = Some(host).filter(|host| host.parse::<IpAddr>().is_err());
        let Some(certificate) = present.by_host_name.select(sent, |_| true) else { return Ok(()) };
        let (path, hosts) = (certificate.path.clone(), certificate.hosts.clone());
        if hosts.include(host) { Ok(()) } else { Err(OtherHost { host: host.to_owned(), path, hosts }) }
    }

    /// The certificates to be watched.
    pub fn renewable(&self) -> Arc<dyn Renewable> {
        Arc::new(self.clone())
    }

    /// The identity of a client that has presented these certificates, which are valid.
    pub fn identify(&self, certificates: Option<&[CertificateDer<'_>]>) -> Result<Identity, Refused> {
        let Some(certificate) = certificates.and_then(<[_]>::first) else { return Ok(Identity::anonymous()) };
        let name = distinguished_name::of(certificate)
            .map_err(|_| Refused::InvalidCertificate("its certificate is not valid X.509: issue it again".into()))?;
        let reserves_sso_names = self.0.reserves_sso_names.load(Ordering::Relaxed);
        match self.0.source.settings.principal_mapping_rules.name_of(&name) {
            Some(user) if reserves_sso_names && user.starts_with(SSO_PREFIX) => {
                Err(Refused::InvalidCertificate(format!(
                    "its user {user:?} begins with {SSO_PREFIX}, which is reserved for single sign-on: issue it with another name"
                )))
            }
            Some(user) => Ok(Identity { principal: Principal::user(&user), method: AuthenticationMethod::Certificate }),
            None => Err(Refused::NoUser(name)),
        }
    }

    /// The result of a handshake now, for a client that has these certificates and their key. `None` if the endpoint does not
    /// ask for certificates.
    pub fn judge(&self, chain: &[CertificateDer<'_>]) -> Option<Result<Identity, Refused>> {
        let verifier = self.present().verifier.clone()?;
        let Some((own, intermediates)) = chain.split_first() else { return Some(Err(Refused::NoCertificate)) };
        Some(match verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
            Ok(_) => self.identify(Some(chain)),
            Err(why) => Err(Refused::of(&why)),
        })
    }
}

impl Renewable for ServerCredentials {
    fn connections(&self) -> &str {
        &self.0.connections
    }

    fn files(&self) -> Vec<PathBuf> {
        let pairs = self.0.source.pairs.iter().flat_map(|(_, files)| files).cloned();
        let settings = &self.0.source.settings;
        pairs.chain(settings.ca.clone()).chain(settings.client_certificates.clone()).collect()
    }

    fn read_again(&self) -> Result<bool, TlsError> {
        let new = Loaded::read(&self.0.source)?;
        if new.certificates == self.present().certificates {
            return Ok(false);
        }
        *self.0.present.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        Ok(true)
    }

    fn in_use(&self) -> Vec<InUse> {
        self.present().in_use.clone()
    }

    fn certificate_files(&self) -> Vec<(String, PathBuf)> {
        let Source { settings, section, pairs, .. } = &self.0.source;
        let own = pairs.iter().map(|(key, [cert, _])| (key.as_str(), Some(cert)));
        let of_clients = [("ca", settings.ca.as_ref()), ("client_certificates", settings.client_certificates.as_ref())];
        own.chain(of_clients).filter_map(|(key, path)| Some((format!("{section}.{key}"), path?.clone()))).collect()
    }
}

impl Loaded {
    fn read(Source { settings, section, listener, pairs }: &Source) -> Result<Self, TlsError> {
        let provider = &Arc::new(chronik_tls::crypto_provider());
        let in_use = |key: &str, validity, consequence| InUse {
            section: section.to_owned(),
            key: key.to_owned(),
            listener: Some(listener.to_owned()),
            validity,
            consequence,
            subject: None,
        };
        let (mut certificates, mut keys, mut all_in_use) = (Vec::new(), Vec::new(), Vec::new());
        for (at, [cert, key]) in pairs {
            let KeyPair { certified, validity } = KeyPair::read(cert, key, provider)?;
            certificates.push(certified.cert.clone());
            let hosts = certified.cert.first().map(|first| Hosts::of(first)).unwrap_or_default();
            keys.push(HostKey { path: cert.clone(), hosts, key: certified });
            all_in_use.push(in_use(at, validity, "clients refuse to connect"));
        }
        let versions: &[&SupportedProtocolVersion] = match settings.min_version {
            TlsVersion::V1_2 => &[&rustls::version::TLS12, &rustls::version::TLS13],
            TlsVersion::V1_3 => &[&rustls::version::TLS13],
        };
        let builder = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(versions)?;
        let by_host_name = Arc::new(ByHostName(keys));
        if settings.client_auth == ClientAuth::None {
            let mut config = builder.with_no_client_auth().with_cert_resolver(by_host_name.clone());
            config.ticketer = Ticketer::new()?;
            let config = Arc::new(config);
            return Ok(Self { config, by_host_name, verifier: None, certificates, in_use: all_in_use });
        }
        let authorities = settings.ca.as_deref().map(Authorities::read).transpose()?;
        let is_required = settings.client_auth == ClientAuth::Required;
        let mut verifier = Verifier::new(authorities.as_ref(), is_required, provider)?;
        if let Some(authorities) = authorities {
            certificates.push(authorities.certificates);
            all_in_use.push(in_use("ca", authorities.validity, "clients with its certificates are refused"));
        }
        if let Some(path) = &settings.client_certificates {
            let list = CertificateList::read(path)?;
            verifier.list(path, &list.certificates)?;
            if let Some(validity) = list.validity {
                let listed = in_use("client_certificates", validity, "its client is refused");
                all_in_use.push(InUse { subject: first_to_expire(&list.certificates), ..listed });
            }
            certificates.push(list.certificates);
        }
        let verifier = Arc::new(verifier);
        let mut config = builder.with_client_cert_verifier(verifier.clone()).with_cert_resolver(by_host_name.clone());
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self { config: Arc::new(config), by_host_name, verifier: Some(verifier), certificates, in_use: all_in_use })
    }
}

/// The subject of the certificate that expires first.
fn first_to_expire(certificates: &[CertificateDer<'_>]) -> Option<String> {
    let first = certificates.iter().min_by_key(|certificate| {
        X509Certificate::from_der(certificate).map_or(i64::MAX, |(_, parsed)| parsed.validity().not_after.timestamp())
    })?;
    distinguished_name::of(first).ok()
}

/// A certificate with its key and the hosts that it is valid for.
#[derive(Debug)]
struct HostKey {
    path: PathBuf,
    hosts: Hosts,
    key: Arc<CertifiedKey>,
}

/// All certificates of the endpoint.
#[derive(Debug)]
struct ByHostName(Vec<HostKey>);

impl ByHostName {
    /// Selects the certificate for the host name that a client connects to, or else the first one. If there are several,
    /// it selects one whose type of key the client supports.
    fn select(&self, host: Option<&str>, is_supported: impl Fn(&CertifiedKey) -> bool) -> Option<&HostKey> {
        let supported = || self.0.iter().filter(|certificate| is_supported(&certificate.key));
        let for_host = host.and_then(|host| supported().find(|certificate| certificate.hosts.include(host)));
        for_host.or_else(|| supported().next()).or_else(|| self.0.first())
    }
}

impl ResolvesServerCert for ByHostName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_supported = |key: &CertifiedKey| key.key.choose_scheme(hello.signature_schemes()).is_some();
        self.select(hello.server_name(), is_supported).map(|certificate| certificate.key.clone())
    }
}
