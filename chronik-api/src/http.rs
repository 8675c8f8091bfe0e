//! HTTP/1 with limits, for the admin endpoint and for the routes of a broker for tests.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

pub const JSON: &str = "application/json";

/// The timeout for a request's head, also for the next request on a persistent connection: longer than the usual scrape
/// interval.
const HEAD_WITHIN: Duration = Duration::from_secs(75);

/// The maximum size of a request's head: several times what browsers send.
pub const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The maximum number of header lines.
pub const HEADERS_MAX: usize = 64;

/// The maximum lifetime of a connection, so that slow readers cannot occupy connections forever.
const CONNECTION_LIFE: Duration = Duration::from_secs(600);

/// The timeout for responses in progress when the broker stops.
pub const FINISH_WITHIN: Duration = Duration::from_secs(1);

/// The maximum size of a request's body: a record of the default maximum size.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The timeout for a request's body.
const BODY_WITHIN: Duration = Duration::from_secs(10);

/// Serves a connection until it ends or `stopped` completes.
pub async fn serve<Responding: Future<Output = Response<Full<Bytes>>>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    respond: impl Fn(Request<Incoming>) -> Responding,
    stopped: impl Future<Output = ()>,
) {
    let service = hyper::service::service_fn(move |request| {
        let responding = respond(request);
        async move { Ok::<_, Infallible>(responding.await) }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_WITHIN)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        _ = tokio::time::timeout(CONNECTION_LIFE, stopped) => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(FINISH_WITHIN, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(why) = ended {
        tracing::debug!(%why, "an HTTP connection broke");
    }
}

pub fn response(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Why a body was not read. The text is for users.
pub struct BodyError(pub StatusCode, pub String);

/// Reads the body of a request that changes something. It must be declared as JSON, which the forms and scripts of other web
/// sites cannot do.
pub async fn json_body(headers: &HeaderMap, body: Incoming) -> Result<Bytes, BodyError> {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
    if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(JSON)) {
        return Err(BodyError(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("the request needs the header Content-Type: {JSON}"),
        ));
    }
    match tokio::time::timeout(BODY_WITHIN, Limited::new(body, BODY_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        _ => Err(BodyError(
            StatusCode::BAD_REQUEST,
            format!("the body must have at most {BODY_BYTES_MAX} bytes, and arrive within {} s", BODY_WITHIN.as_secs()),
        )),
    }
}

/// Whether the value of a Host header is one of these names, which are in lower case. IP addresses are always accepted, since DNS
/// rebinding needs a name.
pub fn is_own_host(host: &str, names: &BTreeSet<String>) -> bool {
    let name = match host.strip_prefix('[') {
        Some(v6) => return v6.split_once(']').is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok()),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    let name = name.strip_suffix('.').unwrap_or(name).to_lowercase();
    name.parse::<IpAddr>().is_ok() || names.contains(&name)
}
