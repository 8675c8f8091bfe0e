//! The prefix with which Kafka limits a setting to one listener, or to one of its SASL mechanisms:
//! `listener.name.outside.plain.sasl.jaas.config`.
//!
//! The name of a listener may contain underscores and dots, and variables write both as underscores. So the end of the name is
//! found by what follows it.

/// What a prefix begins with.
pub(super) const LISTENER: &str = "listener.name.";

/// With the spelling of variables, too.
const MECHANISMS: [&str; 7] =
    ["gssapi", "oauthbearer", "plain", "scram-sha-256", "scram-sha-512", "scram.sha.256", "scram.sha.512"];

/// What stands before a setting. Both parts may be absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    /// In lower case.
    pub listener: Option<String>,
    /// In lower case, with hyphens.
    pub mechanism: Option<String>,
    /// Kafka reads a prefix only in lower case.
    pub has_capitals: bool,
}

/// Splits a key into its prefix and the setting, in lower case and with dots. `is_known` recognizes settings without a prefix. If
/// none is recognized, the name of the listener is taken to have one part.
pub(super) fn split(key: &str, is_known: impl Fn(&str) -> bool) -> (Prefix, String) {
    // Each byte keeps its position.
    let dotted = key.to_ascii_lowercase().replace('_', ".");
    let Some(rest) = dotted.strip_prefix(LISTENER) else {
        let (mechanism, setting) = without_mechanism(&dotted);
        return (Prefix { mechanism, ..Prefix::default() }, setting.to_owned());
    };
    let ends_name = |at: &usize| {
        let (_, setting) = without_mechanism(&rest[at + 1..]);
        is_known(setting) && !begins_inside_name(setting, &is_known)
    };
    let known_end = rest.match_indices('.').map(|(at, _)| at).find(ends_name);
    let Some(end) = known_end.or_else(|| rest.find('.')) else { return (Prefix::default(), dotted) };
    let (mechanism, setting) = without_mechanism(&rest[end + 1..]);
    let listener = key[LISTENER.len()..][..end].to_ascii_lowercase();
    let written = &key[..key.len() - setting.len()];
    // Variables have only capitals.
    let has_capitals = key.starts_with(LISTENER) && written.contains(|c: char| c.is_ascii_uppercase());
    (Prefix { listener: Some(listener), mechanism, has_capitals }, setting.to_owned())
}

fn without_mechanism(name: &str) -> (Option<String>, &str) {
    for mechanism in MECHANISMS {
        if let Some(setting) = name.strip_prefix(mechanism).and_then(|rest| rest.strip_prefix('.')) {
            return (Some(mechanism.replace('.', "-")), setting);
        }
    }
    (None, name)
}

/// Whether the first part of a supposed setting still belongs to the name of the listener, like `ssl` after `sasl`. Each name that
/// begins with `ssl.`, `sasl.` or `controller.` passes for a setting.
fn begins_inside_name(setting: &str, is_known: impl Fn(&str) -> bool) -> bool {
    let Some((first, rest)) = setting.split_once('.') else { return false };
    let (_, rest) = without_mechanism(rest);
    match first {
        "ssl" | "sasl" => is_known(rest),
        "zookeeper" | "confluent" => false,
        _ => rest.starts_with("ssl.") || rest.starts_with("sasl."),
    }
}
