//! Reads the public keys of OAuth providers, with which the tokens of OAUTHBEARER are checked.
//!
//! The keys come from a file or an HTTPS URL. They are read again periodically, and when a token names an unknown key. If that
//! fails, the previous keys stay.

use crate::config::OAuthBearer;
use crate::tls::client;
use bytes::Bytes;
use chronik_core::time::Backoff;
use chronik_host::sasl::KeysWanted;
use chronik_host::sasl::bearer::keys::{BadKeySet, KeySet};
use chronik_link::tls::TlsError;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

/// The largest key set. Providers publish a few kilobytes.
const BYTES_MAX: usize = 1 << 20;
/// How long a provider may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses after failures. Kafka retries up to every ten seconds, too.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Unknown keys cause at most one read in this time, since anyone can invent them.
const ASKED_PAUSE: Duration = Duration::from_secs(10);

/// Why keys cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    #[error("the file cannot be read")]
    File(#[source] std::io::Error),
    #[error("{0:?} is no URL with a host and without credentials")]
    Url(String),
    #[error("jwks_ca cannot be used")]
    Authority(#[from] TlsError),
    #[error("the provider does not answer")]
    Connection(#[source] std::io::Error),
    #[error("the provider does not answer as HTTP demands")]
    Http(#[from] hyper::Error),
    #[error("the provider answers {0}, and redirections are not followed")]
    Status(StatusCode),
    #[error("the answer cannot be read, or has more than {BYTES_MAX} bytes: {0}")]
    Body(String),
    #[error("the provider has not answered within {} seconds", TIMEOUT.as_secs())]
    TimedOut,
    #[error("the content is invalid")]
    Content(#[from] BadKeySet),
}

/// Provides a listener with keys, forever.
pub async fn provide(wanted: KeysWanted) {
    let KeysWanted { listener, settings, mut owner } = wanted;
    let source = settings.jwks.clone().unwrap_or_default();
    let shown = without_secrets(&source);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let read = tokio::time::timeout(TIMEOUT, read(&source, settings.jwks_ca.as_deref())).await;
        let read_at = Instant::now();
        let wait = match read.unwrap_or(Err(KeysError::TimedOut)) {
            Ok(keys) => {
                tracing::debug!(listener, keys = keys.len(), "read the keys for OAUTHBEARER from {shown}");
                owner.publish(keys);
                backoff.reset();
                settings.jwks_refresh_ms.duration()
            }
            Err(why) => {
                let error = &why as &dyn std::error::Error;
                tracing::warn!(listener, error, "the keys for OAUTHBEARER cannot be read from {shown}: retrying");
                backoff.pause()
            }
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = async {
                owner.asked().await;
                tokio::time::sleep_until(read_at + ASKED_PAUSE).await;
            } => {}
        }
    }
}

impl KeysError {
    /// Whether a later attempt may succeed with the same configuration.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::Http(_) | Self::Status(_) | Self::Body(_) | Self::TimedOut)
    }
}

/// Reads the keys once, to check the configuration.
pub async fn check(settings: &OAuthBearer) -> Result<(), KeysError> {
    let Some(source) = &settings.jwks else { return Ok(()) };
    let read = tokio::time::timeout(TIMEOUT, read(source, settings.jwks_ca.as_deref())).await;
    read.unwrap_or(Err(KeysError::TimedOut)).map(drop)
}

/// Reads a key set from a path or a URL.
async fn read(source: &str, authority: Option<&Path>) -> Result<KeySet, KeysError> {
    let document = match source.strip_prefix("https://") {
        Some(_) => fetch(source, authority).await?,
        None => {
            let path = PathBuf::from(source.strip_prefix("file://").unwrap_or(source));
            let read = tokio::task::spawn_blocking(move || std::fs::read(path)).await;
            read.unwrap_or_else(|panic| Err(std::io::Error::other(panic))).map_err(KeysError::File)?.into()
        }
    };
    Ok(KeySet::parse(chronik_core::text::without_mark(&document))?)
}

/// A path or a URL without credentials and parameters, for messages.
fn without_secrets(source: &str) -> String {
    let Some((scheme, rest)) = source.split_once("://") else { return source.to_owned() };
    let rest = rest.split('?').next().unwrap_or_default();
    format!("{scheme}://{}", rest.rsplit_once('@').map_or(rest, |(_, address)| address))
}

async fn fetch(url: &str, authority: Option<&Path>) -> Result<Bytes, KeysError> {
    let bad_url = || KeysError::Url(without_secrets(url));
    let uri: Uri = url.parse().map_err(|_| bad_url())?;
    // Credentials in a URL are not supported.
    let authority_text = uri.authority().map(|authority| authority.as_str()).filter(|text| !text.contains('@'));
    let authority_text = authority_text.ok_or_else(bad_url)?;
    let host = uri.host().ok_or_else(bad_url)?.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host.clone()).map_err(|_| bad_url())?;
    let socket = TcpStream::connect((host, uri.port_u16().unwrap_or(443))).await.map_err(KeysError::Connection)?;
    let connector = TlsConnector::from(client::config(authority, None)?);
    let stream = connector.connect(name, socket).await.map_err(KeysError::Connection)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let request = Request::get(path)
        .header(HOST, authority_text)
        .header(ACCEPT, "application/json")
        .header(USER_AGENT, concat!("chronik/", env!("CARGO_PKG_VERSION")))
        .body(Empty::<Bytes>::new())
        .map_err(|_| bad_url())?;
    let answered = async {
        let response = sender.send_request(request).await?;
        if response.status() != StatusCode::OK {
            return Err(KeysError::Status(response.status()));
        }
        let body = Limited::new(response.into_body(), BYTES_MAX).collect().await;
        Ok(body.map_err(|why| KeysError::Body(why.to_string()))?.to_bytes())
    };
    // The connection makes progress only while it is polled.
    let mut connection = std::pin::pin!(connection);
    let mut answered = std::pin::pin!(answered);
    tokio::select! {
        biased;
        answer = &mut answered => answer,
        ended = &mut connection => {
            ended?;
            // The server has closed the connection after its answer.
            answered.await
        }
    }
}
