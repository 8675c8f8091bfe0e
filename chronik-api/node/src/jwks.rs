//! Reads the public keys of OAuth providers, with which the tokens of OAUTHBEARER are checked.
//!
//! The keys come from a file or an HTTPS URL. They are read again periodically, and when a token names an unknown key. If that
//! fails, the previous keys stay.

use chronik_admin::tls as client;
use chronik_cluster::sasl::KeysWanted;
use chronik_cluster::sasl::bearer::keys::{BadKeySet, KeySet};
use chronik_config::OAuthBearer;
use chronik_core::time::Backoff;
use chronik_http::Proxy;
use chronik_http::client::{Get, HttpError};
use chronik_link::tls::TlsError;
use chronik_runtime::tasks::Tasks;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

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
    #[error("jwks_ca cannot be used")]
    Authority(#[from] TlsError),
    #[error("jwks_proxy cannot be used: {0}")]
    Proxy(String),
    #[error("the request to the provider has failed")]
    Provider(#[from] HttpError),
    #[error("they were not read within {TIMEOUT:?}")]
    TimedOut,
    #[error("the content is invalid")]
    Content(#[from] BadKeySet),
}

/// Provides a listener with keys, forever.
pub async fn provide(mut wanted: KeysWanted, tasks: Tasks) {
    while let Err(panicked) = tasks.named("keys for OAUTHBEARER").attempt(keep_current(&mut wanted)).await {
        panicked.wait().await;
    }
}

async fn keep_current(wanted: &mut KeysWanted) {
    let KeysWanted { listener, settings, owner } = wanted;
    let listener = listener.as_str();
    let source = settings.jwks.clone().unwrap_or_default();
    let shown = without_secrets(&source);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let read = read(&source, settings).await;
        let read_at = Instant::now();
        let wait = match read {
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
        matches!(self, Self::Provider(_) | Self::TimedOut) && !matches!(self, Self::Provider(HttpError::Url))
    }
}

/// Reads the keys once, to check the configuration.
pub async fn check(settings: &OAuthBearer) -> Result<(), KeysError> {
    let Some(source) = &settings.jwks else { return Ok(()) };
    read(source, settings).await.map(drop)
}

/// Reads a key set from a path or a URL.
async fn read(source: &str, settings: &OAuthBearer) -> Result<KeySet, KeysError> {
    let document = match source.strip_prefix("https://") {
        Some(_) => {
            let tls = Some(client::config_without_warnings(settings.jwks_ca.as_deref(), None)?);
            let proxy = Proxy::new(settings.jwks_proxy.as_deref()).map_err(KeysError::Proxy)?;
            Get { url: source, tls, token: None, timeout: TIMEOUT, bytes_max: BYTES_MAX }.send_through(&proxy).await?
        }
        None => {
            let path = PathBuf::from(source.strip_prefix("file://").unwrap_or(source));
            let read =
                tokio::task::spawn_blocking(move || std::fs::File::open(path).and_then(chronik_core::text::read_file));
            let read = tokio::time::timeout(TIMEOUT, read).await.map_err(|_| KeysError::TimedOut)?;
            read.unwrap_or_else(|panic| Err(std::io::Error::other(panic))).map_err(KeysError::File)?.into()
        }
    };
    Ok(KeySet::parse(chronik_core::text::without_bom(&document))?)
}

/// A path or a URL without credentials and parameters, for messages.
fn without_secrets(source: &str) -> String {
    let Some((scheme, rest)) = source.split_once("://") else { return source.to_owned() };
    let rest = rest.split('?').next().unwrap_or_default();
    format!("{scheme}://{}", rest.rsplit_once('@').map_or(rest, |(_, address)| address))
}
