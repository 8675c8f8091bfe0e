//! Requests to the provider of single sign-on: its description, the exchange of a code for tokens, its keys, and a person's claims.
//!
//! Nothing is asked before somebody logs in, so a node starts and serves sessions while the provider is away. The keys and
//! the secret are read for each login, and the authority with each description, so that changes need no restart. No token is kept.

use crate::page::limits::LimitForEach;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use chronik_admin::tls as client;
use chronik_cluster::sasl::bearer::keys::KeySet;
use chronik_cluster::sasl::failures;
use chronik_config::ConsoleSso;
use chronik_core::causes::with_causes;
use chronik_core::text;
use chronik_http::Proxy;
use chronik_http::client::{Get, HttpError};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Method, Uri};
use rustls::ClientConfig;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

/// The largest answer. Providers send a few kilobytes.
const BYTES_MAX: usize = 256 << 10;
/// How long the provider may take for a request, and how long a login waits for a permit.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Logins that ask the provider at the same time. Everybody can begin one.
const LOGINS_MAX: usize = 16;
/// The same for one address.
const LOGINS_OF_ADDRESS_MAX: usize = 2;
/// Each login holds its permit this long before anything else. That limits an address to ten requests to the provider,
/// and ten audit events, in a second. A client could skip a pause after its failure by closing the connection.
const LOGIN_PAUSE: Duration = Duration::from_millis(200);
/// How long the provider's description is used.
const DESCRIPTION_KEPT: Duration = Duration::from_secs(300);
/// How long after a failure it is not asked for again.
const FAILURE_KEPT: Duration = Duration::from_secs(1);

/// Why the provider has given no usable answer. The texts are for the operator, and contain no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProviderError {
    #[error("{0}")]
    Configuration(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("the provider does not take the code ({0}): check console.sso.client_id and client_secret_file")]
    Code(String),
}

/// What the provider says about itself (OpenID Connect Discovery 1.0).
#[derive(Deserialize)]
struct Description {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// What the provider gives for a code.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub id_token: String,
    access_token: Option<String>,
}

type Described = Result<Arc<(Description, Access)>, ProviderError>;

pub(super) struct Provider {
    pub issuer: String,
    pub client_id: String,
    pub settings: ConsoleSso,
    /// With the time until which it is used. The lock is held while the provider is asked, so that visitors share the request.
    described: Mutex<Option<(Instant, Described)>>,
    logins: Semaphore,
    logins_of_address: LimitForEach<IpAddr>,
}

/// How the provider is reached.
struct Access {
    /// `None` if the provider is on loopback, and has no TLS.
    tls: Option<Arc<ClientConfig>>,
    proxy: Proxy,
}

/// Reads the files and the provider's description once, to check the configuration.
pub async fn check(settings: &ConsoleSso) -> Result<(), ProviderError> {
    let Some(provider) = Provider::new(settings) else { return Ok(()) };
    provider.secret().await?;
    provider.description().await.map(drop)
}

impl Provider {
    /// `None` if single sign-on is off.
    pub fn new(settings: &ConsoleSso) -> Option<Self> {
        Some(Self {
            issuer: settings.issuer.clone()?,
            client_id: settings.client_id.clone()?,
            settings: settings.clone(),
            described: Mutex::default(),
            logins: Semaphore::new(LOGINS_MAX),
            logins_of_address: LimitForEach::new(LOGINS_OF_ADDRESS_MAX),
        })
    }

    /// Waits until a login from this address may continue. `None` if that takes too long.
    pub async fn permit(&self, address: IpAddr) -> Option<(OwnedSemaphorePermit, SemaphorePermit<'_>)> {
        let waiting = async {
            let of_address = self.logins_of_address.of(&failures::network(address)).acquire_owned().await.ok()?;
            tokio::time::sleep(LOGIN_PAUSE).await;
            Some((of_address, self.logins.acquire().await.ok()?))
        };
        timeout(TIMEOUT, waiting).await.ok()?
    }

    /// Where people log in.
    pub(crate) async fn login_url(&self) -> Result<String, ProviderError> {
        Ok(self.description().await?.0.authorization_endpoint.clone())
    }

    async fn description(&self) -> Described {
        let mut described = self.described.lock().await;
        if let Some((_, known)) = described.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return known.clone();
        }
        let read = self.describe().await;
        let kept = if read.is_ok() { DESCRIPTION_KEPT } else { FAILURE_KEPT };
        *described = Some((Instant::now() + kept, read.clone()));
        read
    }

    async fn describe(&self) -> Described {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let has_tls = self.issuer.starts_with("https://");
        let access = self.read_files(move |settings| Access::read(settings, has_tls)).await?;
        let document = access.get(&url).await?;
        Description::parse(&self.issuer, &document).map(|description| Arc::new((description, access))).map_err(|why| {
            ProviderError::Configuration(format!("{url} cannot be used: {why}. Check console.sso.issuer"))
        })
    }

    /// Exchanges a code for tokens. Returns them unchecked, with the provider's present keys. The caller has a
    /// [`Self::permit`].
    pub(crate) async fn redeem(
        &self,
        code: &str,
        verifier: &str,
        callback: &str,
    ) -> Result<(Tokens, KeySet), ProviderError> {
        let (description, access) = &*self.description().await?;
        let secret = self.secret().await?;
        let mut request = Builder::new().method(Method::POST).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", callback),
        ];
        match &secret {
            Some(secret) if description.takes_basic() => {
                let login = BASE64_STANDARD.encode(encoded(&[(&self.client_id, secret)]).replace('=', ":"));
                request = request.header(AUTHORIZATION, format!("Basic {login}"));
            }
            Some(secret) => form.extend([("client_id", &*self.client_id), ("client_secret", secret)]),
            None => form.push(("client_id", &self.client_id)),
        }
        let url = &description.token_endpoint;
        let answer = access.send(url, request, encoded(&form).into()).await.map_err(|why| match why {
            HttpError::Status(status, body) if status.is_client_error() => {
                let said: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let (error, description) = (said["error"].as_str(), said["error_description"].as_str());
                ProviderError::Code(error_text(error.unwrap_or(status.as_str()), description.unwrap_or_default()))
            }
            why => failed(url, &why),
        })?;
        let no_token = |_| ProviderError::Configuration(format!("{url} has sent no ID token: allow the scope openid"));
        let tokens = serde_json::from_slice(&answer).map_err(no_token)?;
        let url = &description.jwks_uri;
        let keys = KeySet::parse(&access.get(url).await?).map_err(|why| failed(url, &why))?;
        Ok((tokens, keys))
    }

    /// The claims that the UserInfo endpoint has of a person. `None` if the provider offers none.
    pub(crate) async fn user_info(&self, tokens: &Tokens) -> Result<Option<serde_json::Value>, ProviderError> {
        let (description, access) = &*self.description().await?;
        let Some((url, token)) = description.userinfo_endpoint.as_ref().zip(tokens.access_token.as_ref()) else {
            return Ok(None);
        };
        let request = Builder::new().header(AUTHORIZATION, format!("Bearer {token}"));
        let answer = access.send(url, request, Bytes::new()).await.map_err(|why| failed(url, &why))?;
        let no_json = |_| ProviderError::Configuration(format!("{url} has sent no JSON: let it send unsigned claims"));
        serde_json::from_slice(&answer).map(Some).map_err(no_json)
    }

    async fn secret(&self) -> Result<Option<String>, ProviderError> {
        self.read_files(|settings| {
            let Some(path) = &settings.client_secret_file else { return Ok(None) };
            let refused = |why: String| unusable("client_secret_file", format!("{}: {why}", path.display()));
            let content =
                std::fs::File::open(path).and_then(text::read_file).map_err(|why| refused(why.to_string()))?;
            match text::decode_value(&content).map_err(|why| refused(why.to_string()))?.trim() {
                "" => Err(refused("it is empty. Write the secret into it, or remove the key".into())),
                secret => Ok(Some(secret.to_owned())),
            }
        })
        .await
    }

    async fn read_files<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ConsoleSso) -> Result<T, String> + Send + 'static,
    ) -> Result<T, ProviderError> {
        let settings = self.settings.clone();
        match timeout(TIMEOUT, tokio::task::spawn_blocking(move || read(&settings))).await {
            Ok(Ok(read)) => read.map_err(ProviderError::Configuration),
            _ => Err(ProviderError::Unavailable(format!("the files of console.sso were not read within {TIMEOUT:?}"))),
        }
    }
}

impl Description {
    fn parse(issuer: &str, document: &[u8]) -> Result<Self, String> {
        let mut read: Self = serde_json::from_slice(document).map_err(|why| format!("{:.200}", why.to_string()))?;
        if read.issuer != issuer {
            return Err(format!("it names the issuer {:.200}", format!("{:?}", read.issuer)));
        }
        let issuer: Uri = issuer.parse().unwrap_or_default();
        let is_protected = |url: &String| {
            let uri: Uri = url.parse().unwrap_or_default();
            // An issuer without TLS is on loopback, which other hosts are not.
            uri.scheme() == issuer.scheme() && (issuer.scheme_str() == Some("https") || uri.host() == issuer.host())
        };
        let needed = [&read.authorization_endpoint, &read.token_endpoint, &read.jwks_uri];
        if let Some(url) = needed.into_iter().find(|url| !is_protected(url)) {
            return Err(format!("it names {:.200}, which is less protected than the issuer", format!("{url:?}")));
        }
        read.userinfo_endpoint = read.userinfo_endpoint.filter(is_protected);
        Ok(read)
    }

    /// Whether the secret goes into the header, which is the default, or into the form.
    fn takes_basic(&self) -> bool {
        let has = |method| self.token_endpoint_auth_methods_supported.iter().any(|one| one == method);
        has("client_secret_basic") || !has("client_secret_post")
    }
}

impl Access {
    fn read(settings: &ConsoleSso, has_tls: bool) -> Result<Self, String> {
        let tls = has_tls.then(|| client::config_without_warnings(settings.ca_file.as_deref(), None));
        Ok(Self {
            tls: tls.transpose().map_err(|why| unusable("ca_file", with_causes(&why)))?,
            proxy: Proxy::new(settings.proxy.as_deref()).map_err(|why| unusable("proxy", why))?,
        })
    }

    async fn get(&self, url: &str) -> Result<Bytes, ProviderError> {
        self.send(url, Builder::new(), Bytes::new()).await.map_err(|why| failed(url, &why))
    }

    async fn send(&self, url: &str, request: Builder, body: Bytes) -> Result<Bytes, HttpError> {
        let to = Get { url, tls: self.tls.clone(), token: None, timeout: TIMEOUT, bytes_max: BYTES_MAX };
        to.send_as(request, body, &self.proxy).await
    }
}

fn unusable(key: &str, why: String) -> String {
    format!("console.sso.{key} cannot be used: {why}")
}

fn failed(url: &str, why: &(impl std::error::Error + 'static)) -> ProviderError {
    ProviderError::Unavailable(format!("the request for {url:.200} has failed: {}", with_causes(why)))
}

/// An error of OAuth with its description, for one line of the log.
pub(super) fn error_text(error: &str, description: &str) -> String {
    let [error, description] = [error, description].map(|text| text.escape_debug().to_string());
    if description.is_empty() { format!("{error:.60}") } else { format!("{error:.60}: {description:.300}") }
}

/// The fields of a form or a query.
pub(super) fn encoded(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_description_names_its_issuer_and_only_protected_addresses() {
        let parse = |issuer: &str, named: &str, keys: &str| {
            let own = format!("{issuer}/a");
            let document =
                json!({"issuer": named, "authorization_endpoint": own, "token_endpoint": own, "jwks_uri": keys});
            Description::parse(issuer, document.to_string().as_bytes()).map(drop)
        };
        let (secure, local) = ("https://login.example", "http://127.0.0.1:7");
        assert_eq!(parse(secure, secure, "https://keys.example/k"), Ok(()));
        assert_eq!(parse(local, local, "http://127.0.0.1:8/k"), Ok(()));
        for (issuer, named, keys, why) in [
            (secure, "https://login.example/", "https://keys.example/k", "names the issuer"),
            (secure, secure, "http://login.example/k", "less protected"),
            (secure, secure, "/keys", "less protected"),
            (local, local, "http://keys.example/k", "less protected"),
        ] {
            assert!(parse(issuer, named, keys).is_err_and(|said| said.contains(why)), "{named} {keys}");
        }
    }
}
