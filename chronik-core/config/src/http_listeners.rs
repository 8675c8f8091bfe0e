//! Listeners for HTTP that take their TLS and their login from a Kafka listener: the registry, records and the console.

use super::address::{AdvertisedAddress, ListenAddress};
use super::sasl::Names;
use super::tls::{ClientAuth, HostCertificate};
use super::validate::Conflict;
use super::{Config, Listener};

/// The keys that the sections of these listeners have in common.
pub(super) struct HttpKeys<'a> {
    pub section: &'static str,
    /// What messages call the listener.
    pub service: &'static str,
    pub listen: &'a ListenAddress,
    pub listener: Option<&'a String>,
    pub tls: &'a HostCertificate,
    pub hosts: &'a Names,
    pub connections: u32,
}

impl HttpKeys<'_> {
    /// The own address, with the name, the TLS and the SASL of a Kafka listener.
    pub fn listener(&self, config: &Config) -> Option<Listener> {
        let protection = |listener: &Listener| {
            let needs_login = listener.sasl.is_on() || listener.tls.client_auth == ClientAuth::Required;
            let suits_http = !listener.sasl.has_only_kerberos();
            (self.listener == Some(&listener.name), needs_login, suits_http, listener.tls.is_on())
        };
        // Of several equal ones, `max_by_key` returns the last.
        let model = config.listeners().into_iter().rev().max_by_key(protection)?;
        let mut own = Listener { listen: self.listen.clone(), advertise: None, connections: self.connections, ..model };
        if *self.tls != HostCertificate::default() {
            (own.tls.cert, own.tls.key) = (self.tls.cert.clone(), self.tls.key.clone());
            own.tls.certificates.clear();
        }
        Some(own)
    }

    fn key(&self, name: &str) -> String {
        format!("{}.{name}", self.section)
    }

    /// A mistake after which further checks of `own` would mislead.
    pub fn unusable(&self, config: &Config, own: &Listener) -> Option<Conflict> {
        let Self { section, service, .. } = self;
        if let Some(name) = self.listener.filter(|name| **name != own.name) {
            let known: Vec<String> = config.listeners().iter().map(|listener| format!("{:?}", listener.name)).collect();
            let what = format!("is {name:?}, but no Kafka listener has that name");
            return Some(Conflict::new(&[&self.key("listener")], what, format!("Write {}.", known.join(" or "))));
        }
        if self.tls.cert.is_some() != self.tls.key.is_some() {
            let key = self.key(if self.tls.key.is_none() { "tls.key" } else { "tls.cert" });
            return Some(Conflict::new(&[&key], "is missing", "TLS for clients takes cert and key together."));
        }
        own.sasl.has_only_kerberos().then(|| {
            Conflict::new(
                &[&self.key("listen"), &self.key("listener")],
                format!(
                    "is set, but no client could log in: the listener {:?} has only \"GSSAPI\", and {service} takes no \
                     Kerberos tickets",
                    own.name
                ),
                format!(
                    "Add \"SCRAM-SHA-512\" or \"OAUTHBEARER\" to its mechanisms, or name another one in {section}.listener."
                ),
            )
        })
    }

    /// Checks the encryption of logins, the host names and the port. `further` is a section whose port must differ, too.
    pub fn conflicts(
        &self,
        config: &Config,
        own: &Listener,
        allows_plain_logins: bool,
        further: Option<(&str, &ListenAddress)>,
        found: &mut Vec<Conflict>,
    ) {
        let section = self.section;
        if own.sasl.is_on() && !(own.tls.is_on() || own.listen.is_loopback() || allows_plain_logins) {
            found.push(Conflict::new(
                &[&self.key("listen"), &self.key("tls")],
                format!(
                    "is {}, where clients would send their passwords or tokens without encryption: the listener {:?} needs a \
                     login and has no TLS",
                    own.listen, own.name
                ),
                format!(
                    "Set {section}.tls.cert and key, or listen on loopback. Behind a proxy that adds TLS, set \
                     {section}.unsafe_login_without_tls."
                ),
            ));
        }
        for host in &self.hosts.0 {
            if !host.parse::<AdvertisedAddress>().is_ok_and(|address| address.port.is_none()) {
                let what = format!("has {host:?}, which is no host name");
                let suggestion = "Write whole names without a scheme or a port, like \"chronik.example.org\".";
                found.push(Conflict::new(&[&self.key("hosts")], what, suggestion));
            }
        }
        found.extend(self.port_conflict(config, further));
    }

    /// `further` are other HTTP listeners, with the names of their sections.
    pub fn port_conflict<'a>(
        &self,
        config: &Config,
        further: impl IntoIterator<Item = (&'a str, &'a ListenAddress)>,
    ) -> Option<Conflict> {
        let listeners = config.listeners_with_sections();
        let mut others: Vec<_> = listeners.iter().map(|(at, listener)| (at.as_str(), &listener.listen)).collect();
        others.extend(config.admin.enabled.then_some(("admin", &config.admin.listen)));
        for (at, listen) in further {
            others.push((at, listen));
        }
        if config.is_cluster() {
            others.extend([("raft", &config.raft.listen), ("replication", &config.replication.listen)]);
        }
        let own = self.listen;
        let overlaps = |other: &ListenAddress| other.host == own.host || other.is_wildcard() || own.is_wildcard();
        let is_same = |other: &ListenAddress| other.port == own.port && other.port != 0 && overlaps(other);
        let (at, _) = others.into_iter().find(|(_, other)| is_same(other))?;
        let other = format!("{at}.listen");
        let what = format!("has the same port as {other}");
        Some(Conflict::new(&[&self.key("listen"), &other], what, "Give each its own port."))
    }
}
