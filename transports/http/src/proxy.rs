//! Which proxy a URL takes.

use http::header::PROXY_AUTHORIZATION;
use http::uri::{Authority, Scheme};
use http::{Request, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The default is no proxy. `Debug` shows no login.
#[derive(Clone, Debug, Default)]
pub struct Proxy(Option<Arc<Rules>>);

#[derive(Debug)]
struct Rules {
    usual: Matcher,
    /// For the ports that exceptions name. A matcher knows only hosts.
    of_ports: BTreeMap<u16, Matcher>,
}

impl Proxy {
    /// Reads the value of a key or an option: a URL, or `environment`. An error does not quote it.
    pub fn new(setting: Option<&str>) -> Result<Self, String> {
        match setting {
            None => Ok(Self::default()),
            Some("environment") => Self::of_variables(|name| std::env::var(name).ok()),
            Some(url) if !url.contains("://") => Err("write http://HOST:PORT or environment".into()),
            Some(url) => {
                check(url, "it")?;
                let rules = Rules { usual: Matcher::builder().all(url).build_lossy(), of_ports: BTreeMap::new() };
                Ok(Self(Some(Arc::new(rules))))
            }
        }
    }

    /// `Matcher::from_env` would ignore a wrong value, and connect directly.
    pub(crate) fn of_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let filled = |name: &str| variable(name).filter(|value| !value.is_empty());
        let value = |name: &str| filled(name).or_else(|| filled(&name.to_lowercase())).unwrap_or_default();
        let (http, https, exceptions) = (value("HTTP_PROXY"), value("HTTPS_PROXY"), value("NO_PROXY"));
        if http.is_empty() && https.is_empty() {
            return Err(
                "the environment has neither HTTPS_PROXY nor HTTP_PROXY. Set one, or write the proxy's URL".into()
            );
        }
        for (url, name) in [(&http, "HTTP_PROXY"), (&https, "HTTPS_PROXY")] {
            if !url.is_empty() {
                check(url, name)?;
            }
        }
        // The star excepts all hosts, whatever their ports.
        if exceptions.split(',').any(|it| it.trim() == "*") {
            return Ok(Self::default());
        }
        let mut hosts = BTreeMap::<u16, String>::new();
        for (host, port) in exceptions.split(',').filter_map(host_and_port) {
            hosts.entry(port).or_insert_with(|| exceptions.clone()).extend([",", host]);
        }
        let matcher = |exceptions: String| Matcher::builder().http(&http).https(&https).no(exceptions).build_lossy();
        let of_ports = hosts.into_iter().map(|(port, exceptions)| (port, matcher(exceptions))).collect();
        Ok(Self(Some(Arc::new(Rules { usual: matcher(exceptions), of_ports }))))
    }

    pub(crate) fn of(&self, url: &Uri) -> Option<Intercept> {
        let rules = self.0.as_ref()?;
        let port = url.port_u16().unwrap_or(if url.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 });
        rules.of_ports.get(&port).unwrap_or(&rules.usual).intercept(url)
    }

    /// Prepares a request that has a whole URL. Returns whether the proxy forwards it: then it gets the proxy's login, and must be
    /// sent with that URL. HTTPS takes a tunnel instead.
    pub fn prepare<B>(&self, request: &mut Request<B>) -> bool {
        let is_plain = request.uri().scheme() == Some(&Scheme::HTTP);
        let Some(proxy) = self.of(request.uri()).filter(|_| is_plain) else { return false };
        if let Some(login) = proxy.basic_auth() {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        true
    }
}

/// The parts of an exception that has a port. An IPv6 address has one only after its brackets.
fn host_and_port(exception: &str) -> Option<(&str, u16)> {
    let (host, port) = exception.trim().rsplit_once(':')?;
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    Some((in_brackets.or((!host.contains(':')).then_some(host))?, port.parse().ok()?))
}

/// Variables may lack the scheme.
fn check(url: &str, name: &str) -> Result<(), String> {
    if url.contains("://") && !url.starts_with("http://") {
        return Err(format!(
            "{name} does not begin with http://. SOCKS and TLS to a proxy are not supported. Write http://HOST:PORT, also for HTTPS"
        ));
    }
    let server = url.strip_prefix("http://").map_or(url, |rest| rest.trim_end_matches('/'));
    let address = server.split_once('@').map_or(server, |(_, address)| address);
    let is_valid = |it: Authority| !it.host().is_empty() && (it.host() == address || it.port_u16().is_some());
    match !address.contains('@') && server.parse::<Authority>().is_ok_and(is_valid) {
        true => Ok(()),
        false => Err(format!(
            "{name} is no URL of a proxy. Write http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with escapes like %40 in the login"
        )),
    }
}
