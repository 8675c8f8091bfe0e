//! The skipped certificates among the authorities of the servers that a broker connects to: its store and OAuth providers.
//!
//! Those files are read whenever a client is created, which is too often for a warning.

use super::kerberos::sasl_key;
use crate::config::{Config, SaslMechanism};
use chronik_link::tls::skipped;
use std::collections::BTreeMap;

/// Each has its key, and a warning that continues a sentence which begins with the key. Blocks.
pub(crate) fn skipped(config: &Config) -> Vec<(String, String)> {
    // The external listener has the same key as the first one.
    let mut files = BTreeMap::new();
    for (section, listener) in config.listeners_with_sections() {
        if listener.sasl.has(SaslMechanism::OAuthBearer) {
            files.extend(listener.sasl.oauthbearer.jwks_ca.map(|ca| (sasl_key(&section, "oauthbearer.jwks_ca"), ca)));
        }
    }
    files.extend(config.remote.ca.clone().map(|ca| ("remote.ca".to_owned(), ca)));
    let mut found = Vec::new();
    for (key, path) in files {
        found.extend(skipped::in_file(&path).into_iter().map(|warning| (key.clone(), warning)));
    }
    found
}

/// Logs [`skipped()`], at the start and at each reload. Blocks.
pub(crate) fn warn_of_skipped(config: &Config) {
    skipped(config).iter().for_each(|(key, warning)| tracing::warn!("{key} {warning}"));
}
