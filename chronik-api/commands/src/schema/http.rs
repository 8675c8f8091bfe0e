//! A registry with Confluent's HTTP API. It need not be chronik.

use super::address::Address;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chronik_admin::failure::{self, Failure};
use chronik_admin::schema::references;
use chronik_admin::schema::registry::NO_ROUTE;
use chronik_client::Retries;
use chronik_client::security::{self, Login};
use chronik_core::causes::with_causes;
use chronik_http::Proxy;
use chronik_http::client::{Connection, HttpError};
use chronik_wire::printable;
use chronik_wire::schemas::{Answer, Deleted, Error, LATEST, Page, Request, Resolved, Schema, code};
use hyper::Uri;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::CertificateError;
use rustls::ClientConfig;
use rustls::Error::{InvalidCertificate, InvalidMessage, PeerSentOversizedRecord};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

/// A list of a few hundred thousand subjects has this size.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The characters that are shown of an answer that is not from a registry.
const EXCERPT_CHARS_MAX: usize = 200;
/// The part of such an answer that is read. A page may have styles before its title.
const TITLE_WITHIN_BYTES: usize = 64 << 10;
pub struct Http {
    /// The first one is in use. After a failure, the next one takes its place.
    urls: Vec<Uri>,
    address: Address,
    tls: Option<Arc<ClientConfig>>,
    proxy: Proxy,
    login: Option<Login>,
    timeout: Duration,
    connection: Option<Connection>,
    /// Once it has answered, the URL is right, and a refused connection may be a restart.
    has_answered: bool,
    runtime: Runtime,
}

impl Http {
    /// `list` has URLs of one registry, separated by commas.
    pub fn new(list: &str, address: Address, timeout: Duration) -> Result<Self, Failure> {
        let option = address.option;
        let urls: Result<Vec<Uri>, String> = list.split(',').map(|url| parse_url(url.trim(), option)).collect();
        let urls = urls.map_err(Failure::usage)?;
        let proxy = address.proxy()?;
        let security = address.security(list)?;
        let plain = urls.iter().find(|url| !has_tls(url));
        let tls = match (security.tls, plain) {
            (Some(_), Some(url)) => {
                return Err(Failure::usage(format!("{url} has no TLS, but other options use it: write https://")));
            }
            (Some(tls), None) => Some(tls.config),
            (None, _) if !urls.iter().any(has_tls) => None,
            (None, _) => Some(chronik_admin::tls::config(None, None).map_err(|why| Failure::usage(with_causes(&why)))?),
        };
        if let Some(url) = plain.filter(|url| security.login.is_some() && !is_loopback(url)) {
            failure::note(&format!("chronik: warning: {url} has no TLS, so others on the network can read the login."));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|why| Failure::failed(format!("cannot start: {why}")))?;
        Ok(Self {
            urls,
            address,
            tls,
            proxy,
            login: security.login,
            timeout,
            connection: None,
            has_answered: false,
            runtime,
        })
    }

    /// The URL in use.
    pub fn url(&self) -> String {
        self.urls[0].to_string().trim_end_matches('/').to_owned()
    }

    pub fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        if let Request::Resolve { id, guid, subject, .. } = request {
            let request = match id {
                Some(id) => Request::ById { id: *id, subject: subject.clone(), serialized: false, max_id: false },
                None => Request::ByGuid { guid: guid.clone().unwrap_or_default(), serialized: false },
            };
            return self.resolve(&request, subject).map(Answer::Resolved);
        }
        let route = route(request).ok_or_else(|| Error::new(NO_ROUTE, "the HTTP API has no route for this"))?;
        let (mut retries, mut untried) = (Retries::within(self.timeout), self.urls.len());
        loop {
            // The registry may have closed the connection as idle.
            let is_reused = self.connection.is_some();
            let why = match self.exchange(&route) {
                Ok(body) => return Answer::from_json(request, &body).map_err(|why| self.stranger(&why, &body)),
                Err(why) if !why.is_transient() => return Err(why),
                Err(why) => why,
            };
            self.connection = None;
            if !is_reused {
                self.urls.rotate_left(1);
                untried = untried.saturating_sub(1);
                if untried == 0 && !(self.has_answered && retries.pause()) {
                    return Err(why);
                }
            }
        }
    }

    /// Loads a schema, and the schemas that it needs.
    fn resolve(&mut self, request: &Request, subject: &str) -> Result<Resolved, Error> {
        let mut load = |request: &Request| match self.ask(request)? {
            Answer::Schema(schema) => Ok(schema),
            _ => Err(Error::new(code::INTERNAL, "the registry's answer is no schema")),
        };
        let schema: Schema = load(request)?;
        let mut version = |subject: &str, version| {
            load(&Request::Version { subject: subject.into(), version, deleted: true, serialized: false })
        };
        let references = match references::all(&schema, subject, &mut version) {
            Err(why) if !matches!(why.status(), 403 | 404 | 422) => return Err(why),
            references => references.map_err(|why| why.message),
        };
        Ok(Resolved { schema, subjects: Vec::new(), granted_by: None, references })
    }

    /// One attempt.
    fn exchange(&mut self, (method, path, body): &Route) -> Result<Bytes, Error> {
        let url = &self.urls[0];
        let mut head =
            hyper::Request::builder().method(*method).uri(url.path().trim_end_matches('/').to_owned() + path);
        if !body.is_empty() {
            head = head.header(CONTENT_TYPE, "application/vnd.schemaregistry.v1+json");
        }
        match &self.login {
            Some(Login::Password { user, password, .. }) => {
                let login = STANDARD.encode(format!("{user}:{}", password.reveal()));
                head = head.header(AUTHORIZATION, format!("Basic {login}"));
            }
            Some(Login::Token(file)) => {
                let token = security::token(file).map_err(|why| Error::new(code::INTERNAL, why.0))?;
                head = head.header(AUTHORIZATION, format!("Bearer {}", token.reveal()));
            }
            // The options for registries give no such login.
            Some(Login::Kerberos(_)) | None => {}
        }
        let (connection, tls, timeout) =
            (&mut self.connection, self.tls.clone().filter(|_| has_tls(url)), self.timeout);
        let proxy = &self.proxy;
        let exchange = async {
            let open = match connection.take() {
                Some(open) => open,
                None => Connection::open(url, tls, proxy, timeout).await?,
            };
            connection.insert(open).send(head, body.clone(), ANSWER_BYTES_MAX).await
        };
        let sent = self.runtime.block_on(async { tokio::time::timeout(timeout, exchange).await });
        let sent = sent.unwrap_or(Err(HttpError::TimedOut(timeout)));
        self.has_answered |= matches!(sent, Ok(_) | Err(HttpError::Status(..)));
        sent.map_err(|why| self.explained(why))
    }

    fn explained(&self, why: HttpError) -> Error {
        let (url, option) = (self.url(), self.address.option);
        let HttpError::Status(status, body) = &why else {
            let text = with_causes(&why);
            let hint = match &why {
                HttpError::Connection(why) => match chronik_tls::error_in(why) {
                    Some(InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
                        format!("\n  Name the authority of its certificate with --{option}-ca FILE.")
                    }
                    Some(InvalidMessage(_) | PeerSentOversizedRecord) => "\n  Without TLS, write http://.".into(),
                    _ => String::new(),
                },
                HttpError::Http(_) if !self.has_answered && self.tls.is_none() => {
                    "\n  With TLS, write https://.".into()
                }
                _ => String::new(),
            };
            let code = if why.is_transient() { code::UNAVAILABLE } else { code::INTERNAL };
            return Error::new(code, format!("cannot ask {url}: {text}{hint}"));
        };
        let status = u32::from(status.as_u16());
        let mut error = match serde_json::from_slice::<Value>(body) {
            // Frameworks and proxies answer with other fields.
            Ok(json) => {
                let message =
                    json["message"].as_str().map_or_else(|| format!("{url}: {why}: {}", excerpt(body)), str::to_owned);
                let error_code = json["error_code"].as_u64().and_then(|code| u32::try_from(code).ok());
                let error = Error::new(error_code.unwrap_or(status), printable(&message));
                if u32::from(error.status()) == status { error } else { Error { error_code: status, ..error } }
            }
            Err(_) if matches!(status, 400..=403 | 405..=499 | 502..=504) => {
                Error::new(status, format!("{url}: {why}: {}", excerpt(body)))
            }
            Err(_) => self.stranger(&why, body),
        };
        match error.error_code {
            // Confluent's codes for a time-out, and for a leader that is unknown or does not answer.
            50002..=50004 => error.error_code = code::UNAVAILABLE,
            NO_ROUTE => error.message += &format!(" (is {url} the URL of a registry?)"),
            _ if status == 401 && self.login.is_none() => {
                error.message += &format!("\n  Log in with --{option}-user NAME, or with --{option}-token-file FILE.");
            }
            _ => {}
        }
        error
    }

    /// The error for an answer that no registry gives.
    fn stranger(&self, why: &dyn std::fmt::Display, body: &[u8]) -> Error {
        let (url, excerpt) = (self.url(), excerpt(body));
        Error::new(code::INTERNAL, format!("{url} does not answer like a schema registry: {why}: {excerpt}"))
    }
}

/// The beginning of an answer, for a message. Of a web page, only its title is shown.
fn excerpt(body: &[u8]) -> String {
    let shortened = |text: &str| {
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        printable(&line.chars().take(EXCERPT_CHARS_MAX).collect::<String>())
    };
    let text = String::from_utf8_lossy(chronik_core::text::without_bom(&body[..body.len().min(TITLE_WITHIN_BYTES)]));
    if !text.trim_start().starts_with('<') {
        return shortened(&text);
    }
    let lower = text.to_ascii_lowercase();
    let start = lower.find("<title").and_then(|tag| Some(tag + lower[tag..].find('>')? + 1));
    let title = start.and_then(|start| text[start..].split('<').next()).map(shortened).unwrap_or_default();
    let named = if title.is_empty() { String::new() } else { format!(" with the title \"{title}\"") };
    format!("the answer is a web page{named}, perhaps from a proxy")
}

fn has_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn parse_url(text: &str, option: &str) -> Result<Uri, String> {
    if text.contains('@') {
        // The message must not repeat the password.
        return Err(format!(
            "the URL of --{option} has a login, which other users of the machine can see. Write --{option}-user NAME and \
             --{option}-password-file FILE instead"
        ));
    }
    let whole = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    let is_valid = |url: &Uri| {
        let (host, server) = (url.host().unwrap_or_default(), url.authority().map_or("", |it| it.as_str()));
        let has_valid_port = host == server || url.port_u16().is_some();
        matches!(url.scheme_str(), Some("http" | "https"))
            && !host.is_empty()
            && has_valid_port
            && url.query().is_none()
    };
    let url = whole.parse().ok().filter(is_valid);
    url.ok_or_else(|| format!("--{option} {text:?} is no URL of a registry. Write it like http://HOST:8081"))
}

/// The method, the path with its parameters, and the body.
type Route = (&'static str, String, Bytes);

/// Only the requests and parameters that commands use have a route.
fn route(request: &Request) -> Option<Route> {
    use Request::*;
    let at = |subject: &str, rest: &str| format!("/subjects/{}{rest}", escaped(subject));
    let of = |setting: &str, subject: &str| format!("/{setting}/{}", escaped(subject)).trim_end_matches('/').to_owned();
    let nth = |version: i32| if version == LATEST { "/versions/latest".into() } else { format!("/versions/{version}") };
    let flag = |name: &str, is_set: bool| if is_set { format!("{name}=true") } else { String::new() };
    let context =
        |subject: &str| if subject.is_empty() { String::new() } else { format!("subject={}", escaped(subject)) };
    let from = |page: &Page| if page.offset == 0 { String::new() } else { format!("offset={}", page.offset) };
    let (method, path, parameters, body) = match request {
        Register { subject, schema, normalize, force, .. } => {
            let parameters = [flag("normalize", *normalize), flag("force", *force)];
            ("POST", at(subject, "/versions"), parameters, json!(schema))
        }
        Find { subject, schema, normalize, deleted, .. } => {
            ("POST", at(subject, ""), [flag("normalize", *normalize), flag("deleted", *deleted)], json!(schema))
        }
        Check { subject, version, schema, normalize, verbose } => {
            let path = format!("/compatibility{}", at(subject, &version.map_or("/versions".into(), nth)));
            ("POST", path, [flag("normalize", *normalize), flag("verbose", *verbose)], json!(schema))
        }
        SetConfig { subject, config } => ("PUT", of("config", subject), Default::default(), json!(config)),
        SetMode { subject, mode, force } => {
            ("PUT", of("mode", subject), [flag("force", *force), String::new()], json!({ "mode": mode }))
        }
        _ => {
            let one = |parameter| [parameter, String::new()];
            let (method, path, parameters) = match request {
                Version { subject, version, deleted, .. } => {
                    ("GET", at(subject, &nth(*version)), one(flag("deleted", *deleted)))
                }
                ById { id, subject, max_id, .. } => {
                    ("GET", format!("/schemas/ids/{id}"), [context(subject), flag("fetchMaxId", *max_id)])
                }
                ByGuid { guid, .. } => ("GET", format!("/schemas/guids/{}", escaped(guid)), Default::default()),
                VersionsOfId { id, subject, deleted, .. } => {
                    ("GET", format!("/schemas/ids/{id}/versions"), [context(subject), flag("deleted", *deleted)])
                }
                // A registry without contexts would take `:*:` for the beginning of names. The caller selects them.
                Subjects { deleted, page, .. } => {
                    ("GET", "/subjects".into(), [flag("deleted", *deleted != Deleted::Without), from(page)])
                }
                Versions { subject, deleted, .. } => {
                    ("GET", at(subject, "/versions"), one(flag("deleted", *deleted != Deleted::Without)))
                }
                DeleteSubject { subject, permanent } => ("DELETE", at(subject, ""), one(flag("permanent", *permanent))),
                DeleteVersion { subject, version, permanent } => {
                    ("DELETE", at(subject, &nth(*version)), one(flag("permanent", *permanent)))
                }
                Config { subject, default_to_global } => {
                    ("GET", of("config", subject), one(flag("defaultToGlobal", *default_to_global)))
                }
                Mode { subject, default_to_global } => {
                    ("GET", of("mode", subject), one(flag("defaultToGlobal", *default_to_global)))
                }
                DeleteConfig { subject } => ("DELETE", of("config", subject), Default::default()),
                DeleteMode { subject } => ("DELETE", of("mode", subject), Default::default()),
                _ => return None,
            };
            (method, path, parameters, Value::Null)
        }
    };
    let query = parameters.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join("&");
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    Some((method, if query.is_empty() { path } else { format!("{path}?{query}") }, body))
}

/// A part of a path, or the value of a parameter.
fn escaped(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_are_escaped_in_paths_and_parameters() {
        let path = |request| route(&request).expect("it has a route").1;
        let subject = || ":.a:b/c d?é".to_owned();
        let version = Request::Version { subject: subject(), version: LATEST, deleted: true, serialized: false };
        assert_eq!(path(version), "/subjects/%3A.a%3Ab%2Fc%20d%3F%C3%A9/versions/latest?deleted=true");
        let by_id = Request::ById { id: 7, subject: "a&b".into(), serialized: false, max_id: true };
        assert_eq!(path(by_id), "/schemas/ids/7?subject=a%26b&fetchMaxId=true");
        assert_eq!(path(Request::Config { subject: String::new(), default_to_global: false }), "/config");
    }

    #[test]
    fn only_the_title_of_an_error_page_is_shown() {
        let page =
            b"\r\n<html>\r\n<head><TITLE lang=en>502\n  Bad Gateway</TITLE></head><body><h1>nginx</h1></body></html>";
        assert_eq!(excerpt(page), "the answer is a web page with the title \"502 Bad Gateway\", perhaps from a proxy");
        assert_eq!(excerpt(b"<html><body><h1>503</h1>"), "the answer is a web page, perhaps from a proxy");
        assert_eq!(excerpt(b"no healthy\r\nupstream\x1b\n"), "no healthy upstream\\u{1b}");
    }

    #[test]
    fn a_url_may_lack_its_scheme_and_never_has_a_password() {
        let parsed = |text| parse_url(text, "to").map(|url| url.to_string());
        assert_eq!(parsed("a:8081").as_deref(), Ok("http://a:8081/"));
        assert_eq!(parsed("https://[::1]/apis/ccompat/v7/").as_deref(), Ok("https://[::1]/apis/ccompat/v7/"));
        for wrong in ["", "ftp://a", "http://", "http://a:port", "http://a:99999", "http://a/?b", "a b"] {
            assert!(parsed(wrong).is_err_and(|why| why.contains("is no URL")), "{wrong}");
        }
        assert!(parsed("https://a:secret@b").is_err_and(|why| why.contains("--to-user") && !why.contains("secret")));
    }
}
