//! Whether clients accept a certificate for the host that they connect to.
//!
//! The rules are those that Kafka's Java client and librdkafka share:
//!
//! - An IP address must be among the subject alternative names.
//! - A host name must be among the subject alternative names. If these contain no host name, the common name counts.
//! - A `*` matches one or more characters of the leftmost label, if at least two labels follow.

use std::fmt;
use std::net::IpAddr;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The maximum number of names in an error message.
const NAMES_SHOWN: usize = 8;

/// The hosts that a certificate is valid for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Hosts {
    /// The hosts in this certificate. None if it cannot be read.
    pub fn of(certificate: &[u8]) -> Self {
        let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return Self::default() };
        let mut hosts = Self::alternative(&certificate);
        if hosts.names.is_empty() {
            let common_names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
            hosts.names.extend(common_names.map(str::to_owned));
        }
        hosts
    }

    /// The hosts in the subject alternative names.
    pub fn alternative(certificate: &X509Certificate<'_>) -> Self {
        let mut hosts = Self::default();
        let names = certificate.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => hosts.names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        hosts
    }

    /// All host names and addresses.
    pub fn iter(&self) -> impl Iterator<Item = String> {
        self.names.iter().cloned().chain(self.addresses.iter().map(ToString::to_string))
    }

    /// Whether clients that connect to this host name or IP address accept the certificate.
    pub fn include(&self, host: &str) -> bool {
        match host.parse::<IpAddr>() {
            Ok(address) => self.addresses.contains(&address),
            Err(_) => self.names.iter().any(|name| matches(name, host)),
        }
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown: Vec<String> = self.iter().take(NAMES_SHOWN).collect();
        match self.iter().count() {
            0 => return f.write_str("no host"),
            count if count > NAMES_SHOWN => shown.push(format!("{} more", count - NAMES_SHOWN)),
            _ => {}
        }
        f.write_str(&shown.join(", "))
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Whether a name in a certificate, perhaps with a wildcard, matches a host name.
fn matches(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
    let Some((before, after)) = pattern.split_once('*') else { return pattern == host };
    let (Some((in_label, domain)), Some((label, parent))) = (after.split_once('.'), host.split_once('.')) else {
        return false;
    };
    // Encoded names with other letters are not matched in part.
    let is_whole_label = before.is_empty() && in_label.is_empty();
    !before.contains('.')
        && !after.contains('*')
        && domain.contains('.')
        && domain == parent
        && label.len() > before.len() + in_label.len()
        && label.starts_with(before)
        && label.ends_with(in_label)
        && (is_whole_label || !label.starts_with("xn--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hosts of a certificate with these names, of which the first is its common name.
    fn hosts(names: &[&str]) -> Hosts {
        let mut params =
            rcgen::CertificateParams::new(names[1..].iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
                .expect("names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, names[0]);
        let key = rcgen::KeyPair::generate().expect("a key");
        Hosts::of(params.self_signed(&key).expect("a certificate").der())
    }

    #[test]
    fn a_certificate_is_valid_for_its_alternative_names() {
        let some = hosts(&["common.example.org", "a.example.org", "*.b.example.org", "10.0.0.1", "2001:db8::1"]);
        for host in ["a.example.org", "A.Example.Org", "a.example.org.", "x.b.example.org", "10.0.0.1", "2001:DB8:0::1"]
        {
            assert!(some.include(host), "{host}");
        }
        for host in ["common.example.org", "b.example.org", "x.y.b.example.org", "10.0.0.2", "::1", "a", ""] {
            assert!(!some.include(host), "{host}");
        }
        assert_eq!(some.to_string(), "a.example.org, *.b.example.org, 10.0.0.1, 2001:db8::1");
    }

    #[test]
    fn the_common_name_counts_only_without_other_host_names_and_never_as_an_address() {
        assert!(hosts(&["a.example.org", "10.0.0.1"]).include("a.example.org"));
        assert!(!hosts(&["a.example.org", "b.example.org"]).include("a.example.org"));
        assert!(!hosts(&["10.0.0.1"]).include("10.0.0.1"));
        assert_eq!(Hosts::of(b"no certificate").to_string(), "no host");
    }

    /// The results are those of OpenSSL's `X509_check_host` and of Java's `HostnameChecker`, where they agree.
    #[test]
    fn wildcards_match_in_the_leftmost_label() {
        for (pattern, host, expected) in [
            ("*.example.org", "a.example.org", true),
            ("*.example.org", "xn--bcher-kva.example.org", true),
            ("kafka-*.example.org", "kafka-1.example.org", true),
            ("kafka-*.example.org", "kafka-.example.org", false),
            ("*-kafka.example.org", "a-kafka.example.org", true),
            ("x*.example.org", "xn--bcher-kva.example.org", false),
            ("*.org", "example.org", false),
            ("*", "localhost", false),
            ("a.*.example.org", "a.b.example.org", false),
            ("*.*.example.org", "a.b.example.org", false),
            ("*ä.example.org", "aä.example.org", true),
            ("*ab.example.org", "ä.example.org", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
