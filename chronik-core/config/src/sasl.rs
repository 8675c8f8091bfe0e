//! The configuration of SASL, with which clients authenticate.

use super::kerberos::Gssapi;
use super::setting::{I64_MAX, Leaf, choice, section, trimmed};
use super::units::Millis;
use std::fmt;
use std::path::PathBuf;

section! {
    /// SASL for clients. It is used if there is a mechanism.
    pub struct Sasl {
        /// How clients may authenticate: a list of "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER" and "GSSAPI". With it,
        /// they must. The first three use the passwords of `chronik user`.
        mechanisms: Mechanisms = Mechanisms::default();
        /// Clients must authenticate again after this time, or are disconnected (KIP-368); 0 means never.
        session_lifetime_ms: Millis = Millis(0), 0..=I64_MAX;
        /// Allows PLAIN beyond loopback although the listener has no TLS. Everyone on the network can then read passwords,
        /// unless a proxy in front of the listener adds TLS.
        unsafe_plain_without_tls: bool = false;
        /// The tokens of "OAUTHBEARER".
        oauthbearer: OAuthBearer = OAuthBearer::default();
        /// The Kerberos tickets of "GSSAPI".
        gssapi: Gssapi = Gssapi::default();
    }
}

section! {
    /// The tokens of "OAUTHBEARER", which an OAuth provider signs.
    pub struct OAuthBearer {
        /// The provider's public keys: the URL or the path of a JSON Web Key Set.
        jwks: Option<String> = None;
        /// How often the keys are read again. They are also read when a token names an unknown one. Kafka's default.
        jwks_refresh_ms: Millis = Millis::hours(1), 1_000..=I64_MAX;
        /// The certificate authority of the URL (PEM), if the system does not trust it.
        jwks_ca: Option<PathBuf> = None;
        /// The HTTP proxy for the URL, written like `remote.proxy`.
        jwks_proxy: Option<String> = None;
        /// The provider, as the claim `iss` names it.
        issuer: Option<String> = None;
        /// Tokens must be for one of these (the claim `aud`).
        audience: Names = Names::default();
        /// Tokens must have all of these scopes.
        scope: Names = Names::default();
        /// The claim that contains the scopes. Kafka's default.
        scope_claim: String = "scope".into();
        /// The claim that contains the name of the user. Kafka's default.
        user_claim: String = "sub".into();
        /// How much the clocks of the provider and of the broker may differ. Kafka's default.
        clock_skew_ms: Millis = Millis::seconds(30), 0..=3_600_000;
    }
}

choice! {
    /// A mechanism of SASL.
    pub enum SaslMechanism {
        ScramSha256 = "SCRAM-SHA-256",
        ScramSha512 = "SCRAM-SHA-512",
        Plain = "PLAIN",
        OAuthBearer = "OAUTHBEARER",
        Gssapi = "GSSAPI",
    }
}

/// The items of a list that is written as one text.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    trimmed(text.split(',')).into_iter()
}

/// A list of mechanisms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mechanisms(pub Vec<SaslMechanism>);

impl fmt::Display for Mechanisms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<&str> = self.0.iter().map(|mechanism| mechanism.word()).collect();
        f.write_str(&words.join(", "))
    }
}

impl Leaf for Mechanisms {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        format!("a list of {}", SaslMechanism::wanted().replace(" or ", ", "))
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(items(text)))
    }
    fn of_items(names: &[&str]) -> Result<Self, Option<String>> {
        let mut mechanisms = Vec::new();
        for name in names {
            let Ok(known) = SaslMechanism::parse(name) else {
                return Err(Some(format!("must be {}, but {name:?} is none of them", Self::wanted())));
            };
            if !mechanisms.contains(&known) {
                mechanisms.push(known);
            }
        }
        Ok(Self(mechanisms))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(|mechanism| mechanism.word()).collect()
    }
}

/// A list of names. Only in an array can a name contain a comma.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(pub Vec<String>);

impl Leaf for Names {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list of texts".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(items(text)))
    }
    fn of_items(names: &[&str]) -> Result<Self, Option<String>> {
        Ok(Self(names.iter().map(|name| (*name).to_owned()).collect()))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(String::as_str).collect()
    }
}

impl Sasl {
    /// Whether clients must authenticate with SASL.
    pub fn is_on(&self) -> bool {
        !self.mechanisms.0.is_empty()
    }

    pub fn has(&self, mechanism: SaslMechanism) -> bool {
        self.mechanisms.0.contains(&mechanism)
    }

    /// Whether a mechanism uses the passwords of `chronik user`.
    #[doc(hidden)]
    pub fn has_passwords(&self) -> bool {
        use SaslMechanism::{Plain, ScramSha256, ScramSha512};
        [Plain, ScramSha256, ScramSha512].into_iter().any(|mechanism| self.has(mechanism))
    }

    /// Whether GSSAPI is the only mechanism. HTTP has no login then.
    #[doc(hidden)]
    pub fn has_only_kerberos(&self) -> bool {
        self.mechanisms.0 == [SaslMechanism::Gssapi]
    }
}
