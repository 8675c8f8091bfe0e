//! The configuration of the schema registry.

use super::address::ListenAddress;
use super::http_listeners::HttpKeys;
use super::sasl::Names;
use super::setting::section;
use super::tls::HostCertificate;
use super::validate::Conflict;
use super::{Config, Listener, SaslMechanism};

section! {
    /// The schema registry.
    pub struct Registry {
        /// The address of the registry's HTTP API, like "127.0.0.1:8081". It switches the registry on. Port 0 takes a free
        /// port.
        listen: Option<ListenAddress> = None;
        /// The name of the Kafka listener whose TLS and login the registry takes. Default: the first one that needs a login,
        /// or else the first one with TLS.
        listener: Option<String> = None;
        /// A certificate instead of those of that listener. With it, clients must use TLS.
        tls: HostCertificate = HostCertificate::default();
        /// Allows logins beyond loopback although the registry has no TLS. Everyone on the network can then read passwords
        /// and tokens, unless a proxy in front of the registry adds TLS.
        unsafe_login_without_tls: bool = false;
        /// Further host names under which a registry without TLS and login answers, for example that of a proxy.
        hosts: Names = Names::default();
        /// The maximum number of connections to the registry. One address may have half of them.
        connections: u32 = 2_000, 1..=1_000_000;
        /// Replicas of `__chronik_schemas`, at most one per node of the cluster.
        replication_factor: i32 = 3, 1..=1_000;
    }
}

impl Registry {
    fn keys(&self) -> Option<HttpKeys<'_>> {
        Some(HttpKeys {
            section: "registry",
            service: "the registry",
            listen: self.listen.as_ref()?,
            listener: self.listener.as_ref(),
            tls: &self.tls,
            hosts: &self.hosts,
            connections: self.connections,
        })
    }
}

impl Config {
    /// The registry's listener: its address, with the name, the TLS and the SASL of a Kafka listener. `None` if it is off.
    pub fn registry_listener(&self) -> Option<Listener> {
        self.registry.keys()?.listener(self)
    }

    pub(super) fn registry_conflicts(&self, found: &mut Vec<Conflict>) {
        let (Some(keys), Some(own)) = (self.registry.keys(), self.registry_listener()) else { return };
        if let Some(conflict) = keys.unusable(self, &own) {
            return found.push(conflict);
        }
        // The operator has said that this network is safe for passwords.
        let has_plain = own.sasl.has(SaslMechanism::Plain) && own.sasl.unsafe_plain_without_tls;
        keys.conflicts(self, &own, self.registry.unsafe_login_without_tls || has_plain, None, found);
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Sources, load_text};

    const LISTENERS: &str = "
        [[kafka.listeners]]
        name = 'open'
        listen = '127.0.0.1:1'
        [[kafka.listeners]]
        name = 'encrypted'
        listen = '127.0.0.1:2'
        tls = { cert = 'c', key = 'k' }
        [[kafka.listeners]]
        name = 'users'
        listen = '0.0.0.0:3'
        sasl.mechanisms = ['SCRAM-SHA-512']
        [[kafka.listeners]]
        name = 'more-users'
        listen = '127.0.0.1:4'
        sasl.mechanisms = ['SCRAM-SHA-256']
    ";

    fn read(registry: &str) -> Result<Config, Vec<String>> {
        let loaded = load_text("f", &format!("[registry]\n{registry}\n{LISTENERS}"), &Sources::default());
        loaded.map(|it| it.config).map_err(|why| why.problems.into_iter().map(|problem| problem.key).collect())
    }

    #[test]
    fn the_registry_is_protected_like_the_strictest_listener_or_the_named_one() {
        assert_eq!(Config::default().registry_listener(), None);
        let own = |registry: &str| read(registry).expect(registry).registry_listener().expect("it is on");
        let strictest = own("listen = '127.0.0.1:9'");
        assert_eq!((&*strictest.name, strictest.listen.port, strictest.sasl.is_on()), ("users", 9, true));
        let named = own("listen = '127.0.0.1:9'\nlistener = 'encrypted'");
        assert_eq!((named.tls.cert, named.sasl.is_on()), (Some("c".into()), false));
        let certified = own("listen = '0.0.0.0:9'\ntls = { cert = 'd', key = 'l' }");
        assert_eq!((certified.tls.cert, certified.sasl.is_on()), (Some("d".into()), true));
        assert!(own("listen = '0.0.0.0:9'\nunsafe_login_without_tls = true").sasl.is_on());
    }

    #[test]
    fn mistakes_are_refused() {
        for (registry, key) in [
            ("listen = '0.0.0.0:9'", "registry.listen"),
            ("listen = '127.0.0.1:3'", "registry.listen"),
            ("listen = '127.0.0.1:9644'", "registry.listen"),
            ("listen = '127.0.0.1:9'\nlistener = 'closed'", "registry.listener"),
            ("listen = '127.0.0.1:9'\ntls.cert = 'd'", "registry.tls.key"),
            ("listen = '127.0.0.1:9'\nhosts = ['http://a.example']", "registry.hosts"),
        ] {
            assert_eq!(read(registry).err(), Some(vec![key.to_owned()]), "{registry}");
        }
    }
}
