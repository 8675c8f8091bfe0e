//! Who may use the endpoint.
//!
//! Health routes are open, since probes have no credentials. Everything else needs a token or a client certificate, if
//! either is configured. A browser asks its user for the token as a password, with any user name. With authorization and without
//! either, the key in `page.key` takes the place of the token: see `routes`.
//!
//! The files with tokens are read for every request that presents one. So a new token applies at once, and each line of a
//! file is a token, so that the old one can remain valid while clients change.

use super::MethodAndPath;
use super::routes::{self, Callers};
use crate::http::token::token_of;
use chronik_config::{Admin, ClientAuth};
use chronik_core::security::Principal;
use chronik_runtime::audit::{AuditEvent, AuditLog, Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use hyper::header::HeaderMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// Shorter tokens could be guessed.
const TOKEN_BYTES_MIN: usize = 16;

/// Why a file with tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("{path} cannot be read")]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{path} holds no token: `openssl rand -hex 32 > {path}` writes one")]
    Empty { path: PathBuf },
    #[error(
        "{path} holds a token of {bytes} characters, which could be guessed: `openssl rand -hex 32 > {path}` writes a better one"
    )]
    Short { path: PathBuf, bytes: usize },
}

/// The access rules.
pub struct Access {
    token_file: Option<PathBuf>,
    metrics_token_file: Option<PathBuf>,
    open_metrics: bool,
    /// Whether a valid certificate gives access.
    accepts_certificates: bool,
    audit: Arc<dyn AuditLog>,
}

impl Access {
    /// Fails if a file holds no usable token.
    pub fn new(config: &Admin, audit: Arc<dyn AuditLog>) -> Result<Self, TokenError> {
        for file in [&config.token_file, &config.metrics_token_file].into_iter().flatten() {
            tokens(file)?;
        }
        Ok(Self {
            token_file: config.token_file.clone(),
            metrics_token_file: config.metrics_token_file.clone(),
            open_metrics: config.open_metrics,
            accepts_certificates: config.tls.client_auth != ClientAuth::None,
            audit,
        })
    }

    /// Whether requests need credentials.
    pub fn is_restricted(&self) -> bool {
        self.token_file.is_some() || self.accepts_certificates
    }

    /// Whether `/metrics` shows everything to a client with these headers, on an endpoint that is not restricted. Reads files.
    pub(super) fn opens_metrics(&self, headers: &HeaderMap) -> bool {
        self.open_metrics || is_in(&self.metrics_token_file, token_of(headers).as_deref())
    }

    /// The client by which this request is admitted, or `None` if it is refused. `certified` is its identity if it has a
    /// valid certificate. The token comes first, since it gives more rights. Reads files.
    pub fn admit(
        &self,
        request: &MethodAndPath,
        headers: &HeaderMap,
        certified: &Identity,
        peer: SocketAddr,
    ) -> Option<Identity> {
        let route = routes::all(false).into_iter().find(|route| route.is_for(&request.path))?;
        self.admit_as(route.callers, request, headers, (certified, peer))
    }

    pub(super) fn admit_as(
        &self,
        callers: Callers,
        request: &MethodAndPath,
        headers: &HeaderMap,
        (certified, peer): (&Identity, SocketAddr),
    ) -> Option<Identity> {
        let is_scrape = callers == Callers::Scrapers;
        if !self.is_restricted() || callers == Callers::Probes || (is_scrape && self.open_metrics) {
            return Some(certified.clone());
        }
        let token = token_of(headers);
        let matches = |file| is_in(file, token.as_deref());
        let has_certificate = self.accepts_certificates && certified.method == AuthenticationMethod::Certificate;
        let has_token = matches(&self.token_file) || (is_scrape && matches(&self.metrics_token_file));
        let is_allowed = has_token || has_certificate;
        // A refused client may have sent a wrong token.
        let identity = match has_token || (token.is_some() && !has_certificate) {
            true => Identity { principal: Principal::anonymous(), method: AuthenticationMethod::Token },
            false => certified.clone(),
        };
        let outcome = Outcome::of(is_allowed);
        // Scrapes are as frequent as reads of records.
        let kind = if is_scrape { Kind::Records } else { Kind::Other };
        if self.audit.wants(kind, outcome) {
            self.audit.record(AuditEvent {
                principal: identity.principal.clone(),
                method: identity.method,
                peer,
                listener: "admin".into(),
                client_id: None,
                api: format!("{} {}", request.method, request.path).into(),
                operation: None,
                resource: None,
                outcome,
                reason: None,
                change: None,
            });
        }
        is_allowed.then_some(identity)
    }
}

fn is_in(file: &Option<PathBuf>, token: Option<&str>) -> bool {
    let (Some(file), Some(token)) = (file, token) else { return false };
    match tokens(file) {
        Ok(valid) => valid.iter().any(|valid| valid.as_bytes().ct_eq(token.as_bytes()).into()),
        Err(why) => {
            tracing::error!(error = &why as &dyn std::error::Error, "requests to the admin endpoint are refused");
            false
        }
    }
}

fn tokens(path: &Path) -> Result<Vec<String>, TokenError> {
    let unreadable = |source| TokenError::Unreadable { path: path.into(), source };
    let content = std::fs::File::open(path).and_then(chronik_core::text::read_file).map_err(unreadable)?;
    let text = chronik_core::text::decode_value(&content).map_err(|why| unreadable(io::Error::other(why)))?;
    let tokens: Vec<String> = text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect();
    match tokens.iter().map(String::len).min() {
        None => Err(TokenError::Empty { path: path.into() }),
        Some(bytes) if bytes < TOKEN_BYTES_MIN => Err(TokenError::Short { path: path.into(), bytes }),
        Some(_) => Ok(tokens),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use chronik_runtime::audit::NoAudit;
    use hyper::header::AUTHORIZATION;
    use hyper::header::HeaderValue;

    const TOKEN: &str = "a-token-of-some-length";

    fn with_authorization(value: &str) -> HeaderMap {
        HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_str(value).expect("valid"))])
    }

    fn allows(access: &Access, path: &str, headers: &HeaderMap, certified: &Identity) -> bool {
        let request = MethodAndPath { method: "GET".into(), path: path.into() };
        access.admit(&request, headers, certified, ([192, 0, 2, 1], 1).into()).is_some()
    }

    #[test]
    fn tokens_and_certificates_give_different_rights() {
        let home = tempfile::tempdir().expect("a directory");
        let file = |name: &str, text: &str| {
            std::fs::write(home.path().join(name), text).expect("written");
            Some(home.path().join(name))
        };
        let mut config = Admin {
            token_file: file("all", &format!("{TOKEN}\nanother-token-of-that-kind\n")),
            metrics_token_file: file("metrics", "a-token-for-metrics\n"),
            ..Admin::default()
        };
        let access = Access::new(&config, Arc::new(NoAudit)).expect("tokens");
        let (nobody, alice) = (
            Identity::anonymous(),
            Identity { principal: Principal::user("CN=alice"), method: AuthenticationMethod::Certificate },
        );
        let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("any:{TOKEN}")));
        for (authorization, expected) in [
            ("", [true, false, false, false]),
            (&format!("Bearer {TOKEN}"), [true; 4]),
            ("bearer another-token-of-that-kind", [true; 4]),
            (&basic, [true; 4]),
            ("Bearer a-token-for-metrics", [true, true, false, false]),
            (&format!("Bearer {TOKEN}x"), [true, false, false, false]),
            (TOKEN, [true, false, false, false]),
        ] {
            let headers = with_authorization(authorization);
            let allowed = ["/readyz", "/metrics", "/cluster", "/"].map(|path| allows(&access, path, &headers, &nobody));
            assert_eq!(allowed, expected, "{authorization}");
        }
        assert!(!allows(&access, "/", &HeaderMap::new(), &alice), "certificates are not accepted");

        file("all", "a-new-token-of-some-length");
        assert!(!allows(&access, "/", &with_authorization(&basic), &nobody), "the token was replaced");

        (config.open_metrics, config.tls.client_auth) = (true, ClientAuth::Requested);
        let access = Access::new(&config, Arc::new(NoAudit)).expect("tokens");
        assert!(allows(&access, "/", &HeaderMap::new(), &alice));
        assert!(allows(&access, "/metrics", &HeaderMap::new(), &nobody));
        assert!(!allows(&access, "/", &HeaderMap::new(), &nobody));
    }

    #[test]
    fn weak_tokens_are_refused_at_the_start() {
        let home = tempfile::tempdir().expect("a directory");
        let refused = |text: &str| {
            std::fs::write(home.path().join("token"), text).expect("written");
            let config = Admin { token_file: Some(home.path().join("token")), ..Admin::default() };
            Access::new(&config, Arc::new(NoAudit)).err().map(|why| why.to_string()).unwrap_or_default()
        };
        assert!(refused("\n").contains("no token"));
        assert!(refused("secret").contains("6 characters"));
        assert_eq!(refused(TOKEN), "");
    }
}
