//! HTTP/1 with limits, for the admin endpoint, the console, the schema registry, records, and the routes of a broker for tests.
//!
//! [`server`] accepts connections. [`router`] finds the route of a request by its [`path`], admits the client and reads the
//! [`body`]. [`origin`] refuses other web sites. [`listener`] and [`access`] are for the ports that take their TLS and logins
//! from a Kafka listener.

pub mod access;
pub mod body;
pub mod listener;
pub mod origin;
pub mod path;
pub mod router;
pub mod server;
pub(crate) mod token;

use bytes::Bytes;
use http_body_util::Full;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use serde_json::json;

pub const JSON: &str = "application/json";

/// These headers forbid other sites to embed or read a response. The compiler parses them.
const SECURITY_HEADERS: [(HeaderName, HeaderValue); 5] = [
    header("cross-origin-opener-policy", "same-origin"),
    header("cross-origin-resource-policy", "same-origin"),
    header("referrer-policy", "no-referrer"),
    header("x-content-type-options", "nosniff"),
    header("x-frame-options", "DENY"),
];
/// Room for all headers of a response, so that their table does not grow.
const HEADERS_EXPECTED: usize = 12;

pub type Response<Body = Full<Bytes>> = hyper::Response<Body>;
pub type Answer<Body = Full<Bytes>> = Result<Response<Body>, Error>;

/// Why a request is refused. The text is for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub StatusCode, pub String);

impl Error {
    pub fn into_text(self) -> Response {
        text(self.0, format!("{}\n", self.1))
    }

    pub fn into_json(self) -> Response {
        protected(self.0, JSON, format!("{}\n", json!({ "error": self.1 })))
    }
}

const fn header(name: &'static str, value: &'static str) -> (HeaderName, HeaderValue) {
    (HeaderName::from_static(name), HeaderValue::from_static(value))
}

pub fn refuse<T>(status: StatusCode, why: impl Into<String>) -> Result<T, Error> {
    Err(Error(status, why.into()))
}

pub fn response(status: StatusCode, kind: &'static str, body: String) -> Response {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().reserve(HEADERS_EXPECTED);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    response
}

/// A response with [`SECURITY_HEADERS`].
pub fn protected(status: StatusCode, kind: &'static str, body: String) -> Response {
    let mut response = response(status, kind, body);
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, value);
    }
    response
}

pub fn text(status: StatusCode, body: impl Into<String>) -> Response {
    response(status, "text/plain; charset=utf-8", body.into())
}

/// `body` prints as JSON.
pub fn json(status: StatusCode, body: impl std::fmt::Display) -> Answer {
    Ok(protected(status, JSON, format!("{body}\n")))
}
