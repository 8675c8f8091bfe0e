//! Refuses requests that other web sites send through the browser of a visitor.
//!
//! A site can also let its own domain resolve to the address of the broker (DNS rebinding). It then counts as the same site, so
//! the Host header must name this machine.

use super::{Error, refuse};
use hyper::StatusCode;
use hyper::header::{HOST, HeaderMap, HeaderValue, ORIGIN};
use std::collections::BTreeSet;
use std::net::IpAddr;

#[derive(Debug)]
pub struct Origins {
    /// The host names of this machine, in lower case.
    names: BTreeSet<String>,
    /// Whether the port serves a page. If not, no page may send requests to it.
    has_page: bool,
}

impl Origins {
    pub fn new(names: impl IntoIterator<Item = String>, has_page: bool) -> Self {
        let names = names.into_iter().chain(["localhost".to_owned()]).filter(|name| !name.is_empty());
        Self { names: names.map(|name| name.to_lowercase()).collect(), has_page }
    }

    pub fn check(&self, headers: &HeaderMap) -> Result<(), Error> {
        let mut hosts = headers.get_all(HOST).iter().map(text);
        let (Some(host), None) = (hosts.next(), hosts.next()) else {
            return refuse(StatusCode::FORBIDDEN, "The request must have one Host header.");
        };
        let is_own_page = |origin: &str| self.has_page && origin.split_once("://").is_some_and(|(_, at)| at == host);
        let is_own_site = headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none")
            && headers.get(ORIGIN).map(text).is_none_or(is_own_page);
        let unknown = || format!("\"{}\" is not known to be this broker.", host.escape_default());
        let why = match (self.is_own_host(host), is_own_site, self.has_page) {
            (true, true, _) => return Ok(()),
            (true, _, true) => {
                "This data is not given to other web sites. Open the page at this address itself.".into()
            }
            (true, _, false) => "Web pages may not use this broker. Send the request without an Origin header.".into(),
            (false, _, true) => format!(
                "{} Open the page by the broker's IP address, by localhost, by the machine's host name, or by a name in \
                 admin.hosts, admin.listen or kafka.advertise.",
                unknown()
            ),
            (false, _, false) => format!("{} Use localhost, an IP address, or the name that it advertises.", unknown()),
        };
        refuse(StatusCode::FORBIDDEN, why)
    }

    /// IP addresses are always accepted, since DNS rebinding needs a name.
    pub(crate) fn is_own_host(&self, host: &str) -> bool {
        let name = match host.strip_prefix('[') {
            Some(v6) => return v6.split_once(']').is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok()),
            None => host.rsplit_once(':').map_or(host, |(name, _)| name),
        };
        let name = name.strip_suffix('.').unwrap_or(name).to_lowercase();
        name.parse::<IpAddr>().is_ok() || self.names.contains(&name)
    }
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("?")
}
