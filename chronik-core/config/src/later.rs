//! Keys of features that this version does not have, or that are elsewhere.

/// Why such a key is refused.
pub(super) fn sentence(key: &str) -> Option<&'static str> {
    let last = key.rsplit_once('.').map_or(key, |(_, last)| last);
    Some(match (key.split(['.', '[']).next()?, last) {
        ("admin", "sasl") => "asks for SASL, which the admin endpoint does not have",
        ("tls", _) => "is no section: TLS for clients is [kafka.tls], TLS between nodes [cluster.tls]",
        ("acl" | "authorizer", _) => "is no section: what clients may do is in [authorization]",
        ("tiering" | "tiered", _) => "is no section: tiered storage is [remote]",
        _ => return None,
    })
}
