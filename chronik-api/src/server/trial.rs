//! Tries what a start does, short of listening, for `chronik config check`.
//!
//! Each step uses the code of the start. Nothing changes on the disk: the storage engine keeps its changes in memory, and
//! plug-ins are only loaded. So a configuration can be checked while a broker runs with the former one.

mod authorities;
mod disks;
mod kerberos;

use super::clients;
use super::outgoing;
use crate::config::reach::{self, Advertised};
use crate::config::{Config, Engine, HostCertificate, ListenAddress, Listener, SaslMechanism, Transport};
use chronik_cluster::quorum::disk::DiskError;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_link::handshake::Plane;
use chronik_node::assemble::engines::{self, Engines};
use chronik_node::assemble::{self, Purpose, StorageError};
use chronik_node::audit::Audit;
use chronik_node::certificates::{Certificates, InUse, Renewable};
use chronik_node::cluster::certificates::NodeCertificates;
use chronik_node::cluster::directory::{self, DirectoryError};
use chronik_node::jwks;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_replicas::metadata::super_users::{self, NoSuperUser};
use chronik_replicas::metadata::{self, MetadataLog, OpenError};
use chronik_runtime::Runtime;
use chronik_runtime::audit::NoAudit;
use chronik_runtime::clock::Clock;
use chronik_web::admin;
use chronik_web::admin::access::Access;
use chronik_web::console::sso_provider::{self, ProviderError};
use chronik_web::http::listener::Names;
use chronik_web::{console, records, registry};
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::net::TcpSocket;

/// How long the object store may take to answer.
const REMOTE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// What a start would report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The key to change, like `kafka.tls.cert`.
    pub key: String,
    /// It continues a sentence that begins with the key.
    pub what: String,
    /// The broker would not start, or would not serve its clients. Others are warnings.
    pub is_problem: bool,
}

/// What was found so far.
#[derive(Default)]
struct Trial {
    found: Vec<Finding>,
    certificates: Vec<Arc<dyn Renewable>>,
    /// Another process uses the data directory, probably a broker with the former configuration.
    is_in_use: bool,
    ignores_acls: bool,
}

/// Tries a start with this configuration, which must be valid.
pub async fn run(config: &Config, ignores_acls: bool) -> Vec<Finding> {
    let clock = Clock::start();
    let mut trial = Trial { is_in_use: assemble::is_in_use(config), ignores_acls, ..Trial::default() };
    trial.listeners(config).await;
    trial.found.extend(kerberos::check(config).await);
    trial.admin_endpoint(config).await;
    trial.found.extend(authorities::check(config));
    trial.http(registry::NAMES, config.registry_listener(), &config.registry.tls).await;
    trial.http(records::NAMES, config.http_listener(), &config.http.tls).await;
    if let Err(why) = records::write::signature::check_secrets(config) {
        trial.unusable("http.webhooks", &why);
    }
    trial.http(console::NAMES, config.console_listener(), &config.console.tls).await;
    if let Err(why) = sso_provider::check(&config.console.sso).await {
        // A broker starts while its provider is away.
        trial.add("console.sso", format!("does not work: {why}"), !matches!(why, ProviderError::Unavailable(_)));
    }
    trial.nodes(config).await;
    trial.remote(config).await;
    if let Err(why) = Audit::check(config) {
        trial.unusable("audit.file", &why);
    }
    let certificates = Certificates::new(std::mem::take(&mut trial.certificates));
    for (key, warning) in certificates.skipped().into_iter().chain(outgoing::skipped(config)) {
        trial.add(&key, warning, false);
    }
    for expiring in certificates.expiring(clock.wall()) {
        let InUse { section, key, validity, .. } = &expiring.certificate;
        // Of several authorities, one that is valid is enough. A listed certificate concerns only its client.
        let (now, is_only_one) = (clock.wall().0 / 1_000, key != "ca");
        let has_expired = expiring.has_expired() && (is_only_one || validity.last_not_after < now);
        let is_early = expiring.is_early && (is_only_one || validity.first_not_before > now);
        if let Some(warning) = expiring.warning() {
            trial.add(&format!("{section}.{key}"), warning, (has_expired || is_early) && key != "client_certificates");
        }
    }
    trial.found.extend(disks::check(config));
    if let Err((key, why)) = trial.storage(config, clock).await {
        trial.unusable(&key, &*why);
    }
    trial.found
}

impl Trial {
    fn add(&mut self, key: &str, what: String, is_problem: bool) {
        self.found.push(Finding { key: key.to_owned(), what, is_problem });
    }

    fn unusable(&mut self, key: &str, why: &dyn Error) {
        self.add(key, format!("cannot be used: {}", with_causes(why)), true);
    }

    /// A broker starts without its store, so a failed request is only a warning.
    async fn remote(&mut self, config: &Config) {
        match assemble::remote::store(config, Purpose::Trial) {
            Ok(None) => {}
            Ok(Some(store)) => match tokio::time::timeout(REMOTE_TIMEOUT, store.list("check", None)).await {
                Ok(Ok(_)) => {}
                Ok(Err(why)) => self.add("remote.url", format!("cannot be listed: {why}"), false),
                Err(_) => self.add("remote.url", "cannot be listed: the store does not answer".into(), false),
            },
            Err(unusable) => self.add(unusable.key, format!("cannot be used: {}", unusable.why), true),
        }
    }

    async fn listeners(&mut self, config: &Config) {
        for (section, listener) in config.listeners_with_sections() {
            match clients::credentials(&listener, &section) {
                Ok(None) => {}
                Ok(Some(credentials)) => {
                    self.certificates.push(credentials.renewable());
                    self.host(&section, &listener, &credentials);
                }
                Err(why) => self.unusable(&format!("{section}.tls"), why.source().unwrap_or(&why)),
            }
            self.address(&format!("{section}.listen"), &listener.listen, Transport::Tcp).await;
            if listener.sasl.has(SaslMechanism::OAuthBearer)
                && let Err(why) = jwks::check(&listener.sasl.oauthbearer).await
            {
                let what = format!("cannot be read: {}", with_causes(&why));
                self.add(&format!("{section}.sasl.oauthbearer.jwks"), what, !why.is_transient());
            }
        }
    }

    /// Checks whether clients accept the certificate at the address that the listener advertises.
    fn host(&mut self, section: &str, listener: &Listener, credentials: &ServerCredentials) {
        let bound = SocketAddr::from((Ipv4Addr::UNSPECIFIED, listener.listen.port));
        let Advertised { host, .. } = reach::advertised(listener, bound);
        if let Err(why) = credentials.check_host(&host) {
            let what = format!("does not fit {section}.advertise, so that clients refuse to connect: {why}");
            self.add(&format!("{section}.tls.cert"), what, true);
        }
    }

    async fn admin_endpoint(&mut self, config: &Config) {
        if let Err(why) = Access::new(&config.admin, Arc::new(NoAudit)) {
            self.unusable("admin.token_file", &why);
        }
        match admin::credentials(&config.admin) {
            Ok(credentials) => self.certificates.extend(credentials.map(|credentials| credentials.renewable())),
            Err(why) => self.unusable("admin.tls", &why),
        }
        if config.admin.enabled {
            self.address("admin.listen", &config.admin.listen, Transport::Tcp).await;
        }
    }

    /// An HTTP listener that is like a Kafka listener.
    async fn http(&mut self, names: Names, own: Option<Listener>, tls: &HostCertificate) {
        let Some(own) = own else { return };
        match clients::own_credentials(names, &own, tls) {
            Ok(credentials) => self.certificates.extend(credentials.map(|credentials| credentials.renewable())),
            Err(why) => self.unusable(&format!("{}.tls", names.section), why.source().unwrap_or(&why)),
        }
        self.address(&format!("{}.listen", names.section), &own.listen, Transport::Tcp).await;
    }

    /// The connections to other nodes.
    async fn nodes(&mut self, config: &Config) {
        let certificates = match NodeCertificates::of(config) {
            Ok(certificates) => certificates,
            Err(why) => return self.unusable("cluster.tls", &why),
        };
        self.certificates.push(certificates.renewable());
        if !certificates.trust_themselves() {
            let what =
                "is not signed by an authority in cluster.tls.ca: other nodes with the same file refuse this one";
            self.add("cluster.tls.cert", what.into(), false);
        }
        if let Some(usage) = certificates.missing_usage() {
            let what = format!(
                "lacks the usage {usage}, so connections with other nodes fail: issue it again with \
                 extendedKeyUsage=serverAuth,clientAuth"
            );
            self.add("cluster.tls.cert", what, false);
        }
        if !config.is_cluster() {
            return;
        }
        for (plane, listen) in [(Plane::Raft, &config.raft.listen), (Plane::Replication, &config.replication.listen)] {
            let (name, transport) = (plane.name(), assemble::configured_transport(config, plane));
            match certificates.tls().map_err(Into::into).and_then(|tls| assemble::links(config, plane, tls.as_ref())) {
                Ok(_) => self.address(&format!("{name}.listen"), listen, transport).await,
                Err(assemble::LinkSetupError::LocalAddress { key, address, source }) => {
                    self.add(&key, format!("is {address}, which this machine cannot send from: {source}"), true);
                }
                Err(why) => self.unusable(&format!("{name}.transport"), &why),
            }
        }
    }

    /// Checks whether this process may listen on an address. It binds a socket, but does not listen.
    async fn address(&mut self, key: &str, at: &ListenAddress, transport: Transport) {
        let bind = |address: SocketAddr| -> io::Result<()> {
            if transport == Transport::Quic {
                return UdpSocket::bind(address).map(drop);
            }
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)
        };
        let tried = tokio::net::lookup_host(at.pair()).await.and_then(|mut addresses| {
            // The start takes the first one that can be used, too.
            let mut last = Err(io::ErrorKind::NotFound.into());
            addresses.any(|address| {
                last = bind(address);
                last.is_ok()
            });
            last
        });
        match tried {
            Err(why) if why.kind() == io::ErrorKind::AddrInUse && self.is_in_use => {}
            Err(why) => self.add(key, format!("is {at}, where this broker cannot listen: {why}"), true),
            Ok(()) => {}
        }
    }

    /// Starts the storage engines and reads the metadata. The error names the key.
    async fn storage(&mut self, config: &Config, clock: Clock) -> Result<(), (String, Box<dyn Error + Send + Sync>)> {
        const DIRECTORY: &str = "node.data_dir";
        let engines = match engines::start_for(config, Purpose::Trial).await {
            Ok(engines) => engines,
            // A running broker may change the files while they are read.
            Err(StorageError::Segment(_) | StorageError::List(_)) if self.is_in_use => return Ok(()),
            Err(why) => return Err((key_of(config, &why), why.into())),
        };
        let runtime = Runtime::tokio(clock).map_err(|why| (DIRECTORY.to_owned(), why.into()))?;
        match self.metadata(config, &engines, runtime).await {
            Err(why) if !self.is_in_use || is_about_owner(&why) => Err((DIRECTORY.to_owned(), why.into())),
            _ => Ok(()),
        }
    }

    async fn metadata(&mut self, config: &Config, engines: &Engines, runtime: Runtime) -> Result<(), DirectoryError> {
        let defaults = metadata::settings::cluster_defaults(config, engines);
        if directory::check(config, engines, &defaults, Purpose::Trial).await?.is_some() {
            let what = "names only this node: the next start grows this broker into a cluster, which cannot be undone";
            self.add("cluster.voters", what.into(), false);
            return Ok(());
        }
        if config.is_cluster() {
            return directory::try_node(config, runtime).await;
        }
        let options = metadata::Options {
            authorization: config.authorization.clone(),
            has_had_logs: directory::has_had_logs(config, engines).await?,
            ..metadata::Options::new(NodeId(config.node.id), defaults)
        };
        let refused = match MetadataLog::open(engines.registry.for_metadata().clone(), options, runtime).await {
            Ok(metadata) => {
                let is_chosen = config.authorization.enabled || self.ignores_acls;
                if let Err(why) = super::stored_acls::check(is_chosen, &metadata.image()) {
                    self.add("authorization.enabled", format!("is missing: {why}"), true);
                }
                super_users::check(&config.authorization, &metadata.image()).err()
            }
            Err(OpenError::NoSuperUser(why)) => Some(why),
            Err(why) => return Err(why.into()),
        };
        if let Some(why) = refused {
            // A new cluster can get its first user from the command line.
            self.add("authorization.super_users", format!("is empty: {why}"), why == NoSuperUser::InCluster);
        }
        Ok(())
    }
}

/// Whether the directory belongs to another node, or was used in another mode.
fn is_about_owner(why: &DirectoryError) -> bool {
    matches!(
        why,
        DirectoryError::RanAlone { .. }
            | DirectoryError::InCluster { .. }
            | DirectoryError::InMemory { .. }
            | DirectoryError::Growth(_)
            | DirectoryError::Metadata(OpenError::OtherNode { .. } | OpenError::Moved)
            | DirectoryError::Disk(DiskError::OtherNode { .. })
    )
}

/// The key that an error of the storage engines is about.
fn key_of(config: &Config, why: &StorageError) -> String {
    match why {
        StorageError::Segment(_) | StorageError::List(_) => "node.data_dir".into(),
        StorageError::Durability { .. } => "topics.durability".into(),
        StorageError::Retention { .. } => "topics.retention_bytes".into(),
        StorageError::Compaction { .. } => "topics.cleanup_policy".into(),
        StorageError::InternalEngine { .. } => "storage.internal_engine".into(),
        StorageError::Plugin { name, .. } => {
            let plugins = config.storage.configured_plugins();
            let at = plugins.into_iter().find(|plugin| plugin.engine.word() == name).map(|plugin| plugin.at);
            at.unwrap_or_else(|| Engine::Plugin.word().into())
        }
    }
}
