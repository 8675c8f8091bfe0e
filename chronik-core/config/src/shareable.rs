//! The configuration for a bug report. A value is shown only if its type or its key is listed here, so a new key is hidden until
//! someone decides otherwise.

use super::{Config, Entry};
use serde_json::Value;
use std::fmt::Write;

/// Stands for a value that is not shown.
pub const HIDDEN: &str = "(hidden)";

/// How the descriptions of types begin whose values are shown: choices, lists of them, paths and addresses.
const TYPES: [&str; 5] = ["\"", "a list of \"", "a path", "a list of paths", "an address like"];
/// How the keys end whose texts are shown.
const TEXTS: [&str; 28] = [
    "audit.except_users",
    "audit.topic",
    "authorization.super_users",
    "cluster.voters",
    "console.listener",
    "console.sso.required_claim",
    "console.sso.scope",
    "console.sso.user_claim",
    "groups.share.dead_letter_prefix",
    "gssapi.principal_to_local_rules",
    "gssapi.service",
    "http.ignored_parameters",
    "http.listener",
    "http.stored_headers",
    "log.level",
    "node.rack",
    "oauthbearer.audience",
    "oauthbearer.scope",
    "oauthbearer.scope_claim",
    "oauthbearer.user_claim",
    "registry.listener",
    "remote.region",
    "storage.engine",
    "storage.internal_engine",
    "tls.principal_mapping_rules",
    "topics.create",
    ".sha256",
    "].name",
];
/// How the keys end of whose URLs the scheme and the host are shown.
const URLS: [&str; 7] = [
    "console.sso.issuer",
    "console.url",
    "oauthbearer.issuer",
    "oauthbearer.jwks",
    "proxy",
    "remote.endpoint",
    "remote.url",
];

/// A configuration without its secrets.
pub struct Shareable {
    /// A line for each key that has a value, in the syntax of the file.
    pub text: String,
    /// The values that the text lacks, wholly or in part. They may be secrets.
    pub hidden: Vec<String>,
}

impl Config {
    pub fn shareable(&self) -> Shareable {
        let defaults = Config::default().entries(|_| String::new());
        let mut shareable = Shareable { text: String::new(), hidden: Vec::new() };
        for entry in self.entries(|_| String::new()) {
            let Some(toml) = &entry.toml else { continue };
            let is_default = defaults.iter().any(|default| default.key == entry.key && default.value == entry.value);
            let value = if is_default || is_shown(&entry) {
                toml.clone()
            } else {
                let text = entry.value.as_str().map_or_else(|| entry.value.to_string(), str::to_owned);
                let server = server(&text).filter(|_| URLS.iter().any(|key| entry.key.ends_with(key)));
                shareable.hidden.push(text);
                Value::from(server.unwrap_or_else(|| HIDDEN.into())).to_string()
            };
            // Writing to a string cannot fail.
            let _ = writeln!(shareable.text, "{} = {value}{}", entry.key, if is_default { "  # default" } else { "" });
        }
        shareable
    }
}

fn is_shown(entry: &Entry) -> bool {
    let is_listed = entry.value.is_number()
        || entry.value.is_boolean()
        || (entry.key.ends_with("proxy") && entry.value == "environment")
        || TYPES.iter().any(|start| entry.accepts.starts_with(start))
        || TEXTS.iter().any(|end| entry.key.ends_with(end));
    is_listed && !entry.is_secret
}

/// A URL with only its scheme, host and port. `None` if it is not clear where they are.
fn server(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (user, host) = authority.rsplit_once('@').map_or((String::new(), authority), |it| (format!("{HIDDEN}@"), it.1));
    let is_clear = !path.contains('@') && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let path = if path.len() > 1 { format!("/{HIDDEN}") } else { String::new() };
    is_clear.then(|| format!("{scheme}://{user}{host}{path}"))
}
