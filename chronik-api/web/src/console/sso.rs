//! Single sign-on by OpenID Connect: the code flow with PKCE.
//!
//! **No node keeps anything between the two steps**, so they may reach different nodes. The browser has one secret in a cookie.
//! It is PKCE's verifier, and the state and the nonce are hashes of it.
//!
//! **Both steps answer with a redirection**, also if they fail. The provider's site begins the navigation to the callback, so the
//! browser sends no `SameSite=Strict` cookie with it, nor with the request for the document that follows. The document needs none,
//! and its own requests have the session's cookie.

use super::sso_claims::{BadClaims, Claims};
use super::sso_provider::{Provider, ProviderError, encoded, error_text};
use super::{Console, cookie};
use crate::http::router::Request;
use crate::http::{Answer, Error, protected};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_cluster::sasl::bearer::token::{BadToken, TokenRules};
use chronik_kafka::authentication::sessions::{self, Opened, SessionError};
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION, SET_COOKIE};
use ring::digest::{SHA256, digest};
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;

pub(super) const START: &str = "/sso/start";
pub(super) const CALLBACK: &str = "/sso/callback";

/// The cookie of a login that has begun.
const COOKIE: &str = "__Host-chronik-sso";
/// How long a person may take at the provider.
const LOGIN_SECONDS: u32 = 600;
/// How much the clocks of the provider and of this node may differ.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Why a single sign-on has failed. The texts are for the log and the audit log.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the provider has refused the login ({0})")]
    Declined(String),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the ID token is refused: {0}")]
    Token(String),
    #[error(transparent)]
    Unnamed(#[from] BadClaims),
    /// With the person's name.
    #[error("{1}")]
    NotAllowed(String, BadClaims),
    #[error(transparent)]
    Session(#[from] SessionError),
}

impl Refusal {
    /// For [`to_login_form`].
    fn word(&self) -> &'static str {
        match self {
            Self::Declined(_) => "declined",
            Self::Provider(_) => "provider",
            Self::Token(_) | Self::Unnamed(_) => "token",
            Self::NotAllowed(..) => "claim",
            Self::Session(_) => "session",
        }
    }
}

/// `GET /sso/start`: sends the browser to the provider.
pub(super) async fn begin(console: Arc<Console>, _: Request) -> Answer {
    let provider = provider(&console)?;
    let endpoint = match provider.login_url().await {
        Ok(endpoint) => endpoint,
        Err(why) => {
            tracing::warn!(%why, "single sign-on cannot begin");
            return to_login_form(&console, "provider");
        }
    };
    let runtime = &console.broker.runtime;
    let secret = BASE64_URL_SAFE_NO_PAD.encode([runtime.identity(), runtime.identity()].concat());
    let query = encoded(&[
        ("response_type", "code"),
        ("client_id", &provider.client_id),
        ("redirect_uri", &own_url(&console, CALLBACK)),
        ("scope", &provider.settings.scope.0.join(" ")),
        ("state", &hash("state ", &secret)),
        ("nonce", &hash("nonce ", &secret)),
        ("code_challenge", &hash("", &secret)),
        ("code_challenge_method", "S256"),
    ]);
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    redirect(format!("{endpoint}{separator}{query}"), [set_secret(&secret, LOGIN_SECONDS)?])
}

/// `GET /sso/callback`: the provider sends the browser back with a code.
pub(super) async fn finish(console: Arc<Console>, request: Request) -> Answer {
    let (provider, peer) = (provider(&console)?, request.visitor.peer);
    // Refusals before the login throttle are not limited, so they cause no audit event.
    let Some(secret) = secret_of_state(&request) else {
        console.broker.metrics.authentication_failures.one();
        return to_login_form(&console, "state");
    };
    let Some(_permit) = provider.permit(peer.ip()).await else {
        tracing::warn!(client = %peer.ip(), "a single sign-on has waited too long for others: check the provider");
        return to_login_form(&console, "provider");
    };
    match sign_on(&console, provider, &request, secret).await {
        Ok(session) => redirect(own_url(&console, "/"), [console.cookie.set(&session), set_secret("", 0)?]),
        Err(why) => {
            let name = if let Refusal::NotAllowed(name, _) = &why { Some(name.as_str()) } else { None };
            sessions::refuse_sign_on(&console.broker, &console.listener, peer, name, why.to_string());
            to_login_form(&console, why.word())
        }
    }
}

fn field<'a>(request: &'a Request, name: &str) -> Option<Cow<'a, str>> {
    let mut fields = form_urlencoded::parse(request.uri.query()?.as_bytes());
    fields.find(|(key, _)| key == name).map(|(_, value)| value)
}

/// The browser's secret, if this browser has begun the login that the state names.
fn secret_of_state(request: &Request) -> Option<&str> {
    let secret = cookie::named(&request.headers, COOKIE).filter(|secret| !secret.is_empty())?;
    bool::from(field(request, "state")?.as_bytes().ct_eq(hash("state ", secret).as_bytes())).then_some(secret)
}

async fn sign_on(console: &Console, provider: &Provider, request: &Request, secret: &str) -> Result<Opened, Refusal> {
    let said = |name| field(request, name).unwrap_or_default();
    let declined = || Refusal::Declined(error_text(&said("error"), &said("error_description")));
    let code = field(request, "code").ok_or_else(declined)?;
    let (tokens, keys) = provider.redeem(&code, secret, &own_url(console, CALLBACK)).await?;
    let (token, settings) = (&tokens.id_token, &provider.settings);
    let rules = TokenRules {
        issuer: provider.issuer.clone(),
        audience: vec![provider.client_id.clone()],
        scopes: Vec::new(),
        scope_claim: String::new(),
        user_claim: "sub".into(),
        clock_skew: CLOCK_SKEW,
    };
    rules.check(&keys, console.broker.runtime.wall(), token).map_err(bad_token)?;
    let claims = token.split('.').nth(1).and_then(|claims| BASE64_URL_SAFE_NO_PAD.decode(claims).ok());
    let claims = serde_json::from_slice(&claims.unwrap_or_default()).unwrap_or_default();
    check_login(&claims, &provider.client_id, &hash("nonce ", secret))?;
    let mut claims = Claims::new(claims);
    if !claims.are_complete(settings)
        && let Some(user_info) = provider.user_info(&tokens).await?
    {
        claims.add_user_info(user_info)?;
    }
    let name = claims.name(settings)?;
    claims.admit(settings).map_err(|why| Refusal::NotAllowed(name.to_owned(), why))?;
    Ok(sessions::sign_on(&console.broker, &console.listener, request.visitor.peer, name).await?)
}

/// The texts of [`BadToken`] name the keys of OAUTHBEARER.
fn bad_token(why: BadToken) -> Refusal {
    Refusal::Token(match why {
        BadToken::Issuer => "it has another issuer than console.sso.issuer".into(),
        BadToken::Audience => "it is not for console.sso.client_id".into(),
        BadToken::NoUser => "it has no claim sub".into(),
        other => other.to_string(),
    })
}

/// Checks that an ID token belongs to this login.
fn check_login(claims: &Value, client_id: &str, nonce: &str) -> Result<(), Refusal> {
    if claims["nonce"] != nonce {
        return Err(Refusal::Token("its nonce is not that of this login".into()));
    }
    if claims.get("azp").is_some_and(|client| *client != client_id) {
        return Err(Refusal::Token("it was issued to another client than console.sso.client_id".into()));
    }
    Ok(())
}

fn provider(console: &Console) -> Result<&Provider, Error> {
    let off = || Error(StatusCode::NOT_FOUND, "This node has no single sign-on. It needs console.sso.issuer.".into());
    console.sso.as_ref().ok_or_else(off)
}

/// The page has a sentence for each word. It shows no text from its address, since any link could set that.
fn to_login_form(console: &Console, word: &str) -> Answer {
    redirect(own_url(console, &format!("/?sso={word}")), [])
}

fn own_url(console: &Console, path: &str) -> String {
    console.broker.config.console.origin().unwrap_or_default() + path
}

fn hash(purpose: &str, secret: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{purpose}{secret}").as_bytes()))
}

/// With `Lax`, the browser sends the cookie when it returns from the provider.
fn set_secret(secret: &str, seconds: u32) -> Result<HeaderValue, Error> {
    header(format!("{COOKIE}={secret}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax"))
}

fn header(text: String) -> Result<HeaderValue, Error> {
    text.try_into().map_err(|_| Error(StatusCode::BAD_GATEWAY, "The provider's address is no valid URL.".into()))
}

fn redirect<const N: usize>(to: String, cookies: [HeaderValue; N]) -> Answer {
    let mut response = protected(StatusCode::SEE_OTHER, "text/plain", String::new());
    response.headers_mut().insert(LOCATION, header(to)?);
    for cookie in cookies {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_token_belongs_to_this_login_and_this_client() {
        for (claim, value, refusal) in [
            ("nonce", Value::Null, Some("token")),
            ("azp", json!("chronik"), None),
            ("azp", json!("other"), Some("token")),
        ] {
            let mut claims = json!({"nonce": "n"});
            claims[claim] = value;
            assert_eq!(check_login(&claims, "chronik", "n").err().map(|why| why.word()), refusal, "{claims}");
        }
    }
}
