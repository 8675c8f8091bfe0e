//! Makes one list of the listeners in `[kafka]`, `[kafka.external]` and `[[kafka.listeners]]`.

use super::{Config, HostCertificate, Kafka, Listener};

/// The section of the second listener.
pub(super) const EXTERNAL: &str = "kafka.external";

impl Kafka {
    /// Whether there is a listener at `kafka.listen`.
    pub(super) fn has_own_listener(&self) -> bool {
        self.listeners.is_empty() || self.name.is_some()
    }
}

impl Config {
    /// The Kafka listeners, from all ways of configuring them. Never empty.
    pub fn listeners(&self) -> Vec<Listener> {
        self.listeners_with_sections().into_iter().map(|(_, listener)| listener).collect()
    }

    /// The listeners, each with its section of the configuration, like `kafka.listeners[0]`.
    pub fn listeners_with_sections(&self) -> Vec<(String, Listener)> {
        let Kafka { listen, advertise, tls, sasl, name, external, listeners } = self.kafka.clone();
        let mut all = Vec::new();
        if self.kafka.has_own_listener() {
            let name = name.unwrap_or_else(|| "kafka".into());
            let own = Listener { name, listen, advertise, tls, sasl, ..Listener::default() };
            all.push(("kafka".to_owned(), own.clone()));
            if let Some(listen) = external.listen {
                let mut second = Listener { name: "external".into(), listen, advertise: external.advertise, ..own };
                if external.tls != HostCertificate::default() {
                    (second.tls.cert, second.tls.key) = (external.tls.cert, external.tls.key);
                    second.tls.certificates.clear();
                }
                all.push((EXTERNAL.to_owned(), second));
            }
        }
        all.extend((0..).zip(listeners).map(|(index, listener)| (format!("kafka.listeners[{index}]"), listener)));
        all
    }
}
