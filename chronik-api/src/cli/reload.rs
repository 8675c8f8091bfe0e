//! Reads the configuration again while the broker runs, and applies what can be applied.

use super::ConfigArgs;
use crate::config::{self, Config, Loaded};
use chronik_core::causes::with_causes;
use chronik_node::assemble::isolated::Plugins;
use chronik_node::cluster::StartOptions;
use chronik_runtime::log_levels;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The key that is applied.
const LOG_LEVEL: &str = "log.level";
/// The keys that are applied if the node has started without them.
const NODE_TLS: &str = "cluster.tls.";
/// The beginning of the keys of storage plug-ins.
const PLUGINS: &str = "storage.plugin";

/// What the broker runs with, and where that came from.
pub(super) struct Reload {
    source: ConfigArgs,
    /// The configuration of the start.
    started: Config,
    /// Each key's effective value.
    running: BTreeMap<String, Option<String>>,
    options: StartOptions,
}

fn values(loaded: &Loaded) -> BTreeMap<String, Option<String>> {
    loaded.entries().into_iter().map(|entry| (entry.key, entry.toml)).collect()
}

impl Reload {
    pub fn new(source: ConfigArgs, loaded: &Loaded, options: StartOptions) -> Self {
        Self { source, started: loaded.config.clone(), running: values(loaded), options }
    }

    /// Reads the same sources as at the start, and the certificates between nodes. Blocks for as long as that takes.
    pub fn run(&mut self) {
        self.options.manager.reloading();
        match config::load(&self.source.clone().sources()) {
            Ok(loaded) => self.apply(&loaded),
            Err(why) => tracing::error!("SIGHUP: nothing was changed: {why}"),
        }
        if let Some(certificates) = self.options.certificates.get() {
            certificates.read_again();
        }
        crate::server::outgoing::warn_of_skipped(&self.started);
        self.options.manager.reloaded();
    }

    /// Returns whether the node has certificates from now on.
    fn adopt_certificates(&self, config: &Config) -> bool {
        // Set after the start has read the certificates of its own configuration.
        if !self.started.is_cluster() || self.options.certificates.get().is_none() {
            return false;
        }
        // They must name this node, even if the file has another id now.
        let mut running = self.started.clone();
        running.cluster.tls = config.cluster.tls.clone();
        let adopted = self.options.node_certificates.adopt(&running);
        match &adopted {
            Ok(true) => tracing::info!("SIGHUP: each link changes to TLS when the other node has certificates, too"),
            Ok(false) => {}
            Err(why) => tracing::error!("SIGHUP: cluster.tls cannot be used: {}", with_causes(why)),
        }
        if let Some(certificates) = self.options.certificates.get() {
            let failure = adopted.as_ref().err().map(|why| {
                format!(
                    "cluster.tls cannot be used: {}. The links stay without TLS until the next SIGHUP",
                    with_causes(why)
                )
            });
            certificates.set_adoption_failure(failure);
        }
        adopted.unwrap_or(false)
    }

    fn apply(&mut self, loaded: &Loaded) {
        chronik_web::bundle::record_secrets(&loaded.config);
        loaded.warnings.iter().for_each(|warning| tracing::warn!("SIGHUP: {warning}"));
        let Config { log, .. } = &loaded.config;
        let mut wanted = values(loaded);
        let level = wanted.get(LOG_LEVEL).cloned().flatten();
        if self.running.get(LOG_LEVEL) != Some(&level) {
            match log_levels::of_process().map_or(Ok(()), |levels| levels.configure(&log.level)) {
                Ok(()) => {
                    tracing::info!("SIGHUP: {LOG_LEVEL} is {:?} now", log.level);
                    self.running.insert(LOG_LEVEL.to_owned(), level);
                }
                Err(why) => tracing::error!("SIGHUP: {LOG_LEVEL} = {:?} cannot be applied: {why}", log.level),
            }
        }
        wanted.remove(LOG_LEVEL);
        if self.adopt_certificates(&loaded.config) {
            let of_tls = wanted.iter().filter(|(key, _)| key.starts_with(NODE_TLS));
            self.running.extend(of_tls.map(|(key, value)| (key.clone(), value.clone())));
        }
        let mut others = changed(&self.running, &wanted);
        let reload = |plugins: &Arc<Plugins>| Handle::current().block_on(plugins.reload(&loaded.config));
        if let Some(unapplied) = self.options.plugins.get().and_then(reload) {
            others.retain(|key| !key.starts_with(PLUGINS));
            others.extend(unapplied);
        }
        match others.is_empty() {
            true => tracing::info!("SIGHUP: the configuration was read again"),
            false => tracing::warn!(
                "SIGHUP: the configuration was read again; restart the broker to apply the new values of {}",
                others.join(", ")
            ),
        }
    }
}

/// Keys that have another value, or are in only one of the two.
fn changed(running: &BTreeMap<String, Option<String>>, wanted: &BTreeMap<String, Option<String>>) -> Vec<String> {
    let differs = |key: &&String| *key != LOG_LEVEL && running.get(*key) != wanted.get(*key);
    let gone = running.keys().filter(|key| !wanted.contains_key(*key));
    wanted.keys().chain(gone).filter(differs).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_were_changed_added_or_removed_need_a_restart() {
        let of = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect::<BTreeMap<_, _>>()
        };
        let running =
            of(&[("kafka.listeners[0].name", "a"), ("limits.connections", "1"), ("node.id", "1"), (LOG_LEVEL, "info")]);
        let wanted = of(&[("limits.connections", "2"), ("node.id", "1"), ("node.rack", "x")]);
        assert_eq!(changed(&running, &wanted), ["limits.connections", "node.rack", "kafka.listeners[0].name"]);
    }
}
