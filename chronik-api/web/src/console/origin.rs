//! Refuses requests that other web sites send through the browser of a person.
//!
//! Browsers send cookies and certificates also for pages of other ports and of sibling hosts. So the origin is compared with
//! `console.url` as a whole. The header `Host` decides nothing: a proxy may change it.

use crate::http::{Error, refuse};
use chronik_config as config;
use hyper::header::ORIGIN;
use hyper::{HeaderMap, StatusCode};

/// Scheme, host and port of the console's page.
pub(super) struct Origin(String);

impl Origin {
    pub fn new(config: &config::Console) -> Self {
        // Only a configuration that was not validated has none. This one is no browser's origin.
        Self(config.origin().unwrap_or_else(|| "console.url".into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Browsers name the origin of each POST, but not that of a page's own GET.
    pub fn check(&self, headers: &HeaderMap, is_post: bool) -> Result<(), Error> {
        let is_own_site = headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none");
        let is_own_origin = headers.get_all(ORIGIN).iter().all(|origin| origin == self.as_str());
        let is_named = headers.contains_key(ORIGIN) || !is_post;
        if is_own_site && is_own_origin && is_named {
            return Ok(());
        }
        let why = format!("Only the page at {} (console.url) may send this request. Open the console there.", self.0);
        refuse(StatusCode::FORBIDDEN, why)
    }
}
