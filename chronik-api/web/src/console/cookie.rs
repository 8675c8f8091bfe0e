//! The cookie that names a session.

use chronik_kafka::authentication::sessions::Opened;
use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue};

/// The name of the cookie. With `__Host-`, neither other hosts nor pages without TLS can set it.
pub(super) struct Cookie(String);

impl Cookie {
    /// Cookies ignore ports, so each cluster has its own name.
    pub fn new(cluster_id: &str) -> Self {
        let id: String = cluster_id.chars().filter(char::is_ascii_alphanumeric).collect();
        Self(format!("__Host-chronik-{id}"))
    }

    pub fn value<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        named(headers, &self.0)
    }

    /// The value of `Set-Cookie` for a new session.
    pub fn set(&self, session: &Opened) -> HeaderValue {
        self.header(&session.cookie, session.lifetime.as_secs())
    }

    /// The value of `Set-Cookie` that removes the cookie.
    pub fn remove(&self) -> HeaderValue {
        self.header("", 0)
    }

    fn header(&self, value: &str, seconds: u64) -> HeaderValue {
        let text = format!("{}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict", self.0);
        HeaderValue::try_from(text).expect("names and values of sessions are printable ASCII")
    }
}

/// The value of a request's cookie. Other applications on the host may have cookies that are no UTF-8.
pub(super) fn named<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let pairs = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| std::str::from_utf8(pair).ok());
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name)?.strip_prefix('='))
}
