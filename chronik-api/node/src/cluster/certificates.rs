//! The certificates for the connections between nodes. [`crate::certificates`] reloads them. A node that has started without
//! any can get them while it runs.

use crate::certificates::{InUse, Renewable};
use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_link::tls::{Credentials, Tls, TlsError};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::SetOnce;

/// The certificates for new connections; none without `cluster.tls`. Clones share them.
#[derive(Clone, Default)]
pub struct NodeCertificates(Arc<SetOnce<Loaded>>);

struct Loaded {
    credentials: Credentials,
    /// `cluster.tls.optional`.
    optional: bool,
    /// The node has started without them, so other nodes may have none yet.
    is_late: bool,
    files: [PathBuf; 3],
}

impl NodeCertificates {
    pub fn of(config: &Config) -> Result<Self, TlsError> {
        let certificates = Self::default();
        certificates.load(config).map(|()| certificates)
    }

    /// Reads those of the configuration at the start.
    pub fn load(&self, config: &Config) -> Result<(), TlsError> {
        self.read(config, false).map(drop)
    }

    /// Reads those of a changed configuration, if the node has none. Returns whether it has them from now on.
    pub fn adopt(&self, config: &Config) -> Result<bool, TlsError> {
        self.read(config, true)
    }

    fn read(&self, config: &Config, is_late: bool) -> Result<bool, TlsError> {
        let Some((cert, key, ca)) = config.cluster.tls.files().filter(|_| !self.0.initialized()) else {
            return Ok(false);
        };
        let credentials = Credentials::load(NodeId(config.node.id), cert, key, ca)?;
        let (optional, files) = (config.cluster.tls.optional, [cert, key, ca].map(PathBuf::from));
        Ok(self.0.set(Loaded { credentials, optional, is_late, files }).is_ok())
    }

    /// Waits until the node has certificates. Returns whether nodes without TLS are to be refused once all links use it.
    pub async fn adopted(&self) -> bool {
        !self.0.wait().await.optional
    }

    /// The TLS configuration for connections; `None` without certificates.
    pub fn tls(&self) -> Result<Option<Tls>, TlsError> {
        let tls = |it: &Loaded| Ok(Tls { optional: it.optional || it.is_late, ..it.credentials.tls()? });
        self.0.get().map(tls).transpose()
    }

    /// Whether the authorities of this node have signed its own certificate. True without certificates.
    pub fn trust_themselves(&self) -> bool {
        self.0.get().is_none_or(|loaded| loaded.credentials.trusts_itself())
    }

    /// See [`Credentials::missing_usage`].
    pub fn missing_usage(&self) -> Option<&'static str> {
        self.0.get()?.credentials.missing_usage()
    }

    /// The certificates to be watched.
    pub fn renewable(&self) -> Arc<dyn Renewable> {
        Arc::new(self.clone())
    }
}

impl Renewable for NodeCertificates {
    fn connections(&self) -> &str {
        "between nodes"
    }

    fn files(&self) -> Vec<PathBuf> {
        self.0.get().map(|loaded| loaded.files.to_vec()).unwrap_or_default()
    }

    fn read_again(&self) -> Result<bool, TlsError> {
        self.0.get().map_or(Ok(false), |loaded| loaded.credentials.read_again())
    }

    fn in_use(&self) -> Vec<InUse> {
        let in_use = |(key, validity)| InUse {
            section: "cluster.tls".into(),
            key: String::from(key),
            listener: None,
            validity,
            consequence: "other nodes refuse new connections",
            subject: None,
        };
        let validities = self.0.get().into_iter().flat_map(|loaded| loaded.credentials.validity());
        ["cert", "ca"].into_iter().zip(validities).map(in_use).collect()
    }

    fn certificate_files(&self) -> Vec<(String, PathBuf)> {
        let Some(Loaded { files: [cert, _, ca], .. }) = self.0.get() else { return Vec::new() };
        vec![("cluster.tls.cert".into(), cert.clone()), ("cluster.tls.ca".into(), ca.clone())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::Certificates;
    use chronik_runtime::clock::Clock;
    use std::path::Path;

    /// A node's directory with certificates that are valid until the end of January of these years.
    fn install(home: &Path, years: &[i32]) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = |year: &i32| {
            let mut params = rcgen::CertificateParams::default();
            params.subject_alt_names =
                vec![rcgen::SanType::URI("urn:chronik:node:1".to_owned().try_into().expect("a URI"))];
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(*year, 1, 31);
            params.self_signed(&key).expect("a certificate").pem()
        };
        let chain: String = years.iter().map(certificate).collect();
        for (name, text) in [("cert", &chain), ("key", &key.serialize_pem()), ("ca", &chain)] {
            std::fs::write(home.join(name), text).expect("written");
        }
    }

    fn certificates(home: &Path) -> (NodeCertificates, Certificates) {
        let mut config = Config::default();
        config.cluster.tls.cert = Some(home.join("cert"));
        config.cluster.tls.key = Some(home.join("key"));
        config.cluster.tls.ca = Some(home.join("ca"));
        let certificates = NodeCertificates::of(&config).expect("they can be read");
        let watched = Certificates::new(vec![certificates.renewable()]);
        (certificates, watched)
    }

    fn dates(certificates: &NodeCertificates) -> [String; 2] {
        certificates.0.get().expect("there are some").credentials.validity().map(|validity| validity.date)
    }

    #[test]
    fn the_earliest_expiry_in_a_file_applies() {
        let home = tempfile::tempdir().expect("a directory");
        install(home.path(), &[2090, 2021]);
        let (certificates, watched) = certificates(home.path());
        assert_eq!(dates(&certificates), ["2021-01-31", "2021-01-31"]);
        let left = watched.expiring(Clock::start().wall());
        let left: Vec<_> = left.iter().map(|left| (left.certificate.key.as_str(), left.days_left)).collect();
        assert!(matches!(left[..], [("cert", days), ("ca", _)] if days < -1_000), "{left:?}");
    }

    #[test]
    fn files_that_are_replaced_through_a_link_are_read_when_they_stop_changing() {
        let home = tempfile::tempdir().expect("a directory");
        // Kubernetes mounts a secret in this way: the files are links through a link that is replaced.
        for (version, year) in [("v1", 2090), ("v2", 2091)] {
            std::fs::create_dir(home.path().join(version)).expect("created");
            install(&home.path().join(version), &[year]);
        }
        let point = |version: &str| {
            std::os::unix::fs::symlink(version, home.path().join("new")).expect("created");
            std::fs::rename(home.path().join("new"), home.path().join("data")).expect("replaced");
        };
        point("v1");
        let (certificates, watched) = certificates(&home.path().join("data"));
        assert!(!watched.check() && !watched.check());
        point("v2");
        assert!(!watched.check(), "they may still be changing");
        assert!(watched.check() && !watched.check());
        assert_eq!(dates(&certificates), ["2091-01-31", "2091-01-31"]);

        std::fs::remove_file(home.path().join("v2/key")).expect("removed");
        assert!(!watched.check() && !watched.check());
        install(&home.path().join("v2"), &[2092]);
        assert!(!watched.check() && watched.check());
        assert_eq!(dates(&certificates), ["2092-01-31", "2092-01-31"]);

        install(&home.path().join("v2"), &[2093]);
        watched.read_again();
        assert_eq!(dates(&certificates), ["2093-01-31", "2093-01-31"], "SIGHUP does not wait");
    }
}
