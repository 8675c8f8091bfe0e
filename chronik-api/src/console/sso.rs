//! Single sign-on by OpenID Connect: the code flow with PKCE.
//!
//! **No node keeps anything between the two steps**, so they may reach different nodes. The browser has one secret in a cookie.
//! It is PKCE's verifier, and the state and the nonce are hashes of it.
//!
//! **Both steps answer with a redirection**, also if they fail. The provider's site begins the navigation to the callback, so the
//! browser sends no `SameSite=Strict` cookie with it, nor with the request for the document that follows. The document needs none,
//! and its own requests have the session's cookie.

use super::sso_provider::{Provider, ProviderError, encoded};
use super::{Console, cookie};
use crate::http::router::Request;
use crate::http::{Answer, Error, protected};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_host::kafka::authentication::sessions::{self, Opened, SessionError};
use chronik_host::sasl::bearer::token::{BadToken, TokenRules};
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
    #[error("the provider has refused the login ({0:.60})")]
    Declined(String),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the ID token is refused: {0}")]
    Token(String),
    /// With the person's name.
    #[error("the ID token has none of console.sso.allowed_values in the claim of console.sso.required_claim")]
    NotAllowed(String),
    #[error(transparent)]
    Session(#[from] SessionError),
}

impl Refusal {
    /// For [`to_login_form`].
    fn word(&self) -> &'static str {
        match self {
            Self::Declined(_) => "declined",
            Self::Provider(_) => "provider",
            Self::Token(_) => "token",
            Self::NotAllowed(_) => "claim",
            Self::Session(SessionError::NotFinalized) => "upgrade",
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
    // The refusals before the turn have no limit, so they cause no audit event.
    let Some(secret) = secret_of_state(&request) else {
        console.broker.metrics.authentication_failures.one();
        return to_login_form(&console, "state");
    };
    let Some(_turn) = provider.turn(peer.ip()).await else {
        tracing::warn!(client = %peer.ip(), "a single sign-on has waited too long for others: check the provider");
        return to_login_form(&console, "provider");
    };
    match sign_on(&console, provider, &request, secret).await {
        Ok(session) => redirect(own_url(&console, "/"), [console.cookie.set(&session), set_secret("", 0)?]),
        Err(why) => {
            let name = if let Refusal::NotAllowed(name) = &why { Some(name.as_str()) } else { None };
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
    let declined = || Refusal::Declined(field(request, "error").unwrap_or_default().escape_debug().to_string());
    let code = field(request, "code").ok_or_else(declined)?;
    let (token, keys) = provider.redeem(&code, secret, &own_url(console, CALLBACK)).await?;
    let rules = TokenRules {
        issuer: provider.issuer.clone(),
        audience: vec![provider.client_id.clone()],
        scopes: Vec::new(),
        scope_claim: String::new(),
        user_claim: provider.settings.user_claim.clone(),
        clock_skew: CLOCK_SKEW,
    };
    let name = rules.check(&keys, console.broker.runtime.wall(), &token).map_err(bad_token)?.user;
    let claims = token.split('.').nth(1).and_then(|claims| BASE64_URL_SAFE_NO_PAD.decode(claims).ok());
    let claims = serde_json::from_slice(&claims.unwrap_or_default()).unwrap_or_default();
    check_claims(provider, &claims, &hash("nonce ", secret), &name)?;
    Ok(sessions::sign_on(&console.broker, &console.listener, request.visitor.peer, &name).await?)
}

/// The texts of [`BadToken`] name the keys of OAUTHBEARER.
fn bad_token(why: BadToken) -> Refusal {
    Refusal::Token(match why {
        BadToken::Issuer => "it has another issuer than console.sso.issuer".into(),
        BadToken::Audience => "it is not for console.sso.client_id".into(),
        BadToken::NoUser => "it has no name in the claim of console.sso.user_claim".into(),
        other => other.to_string(),
    })
}

/// Checks what an ID token must have beyond other tokens.
fn check_claims(provider: &Provider, claims: &Value, nonce: &str, name: &str) -> Result<(), Refusal> {
    let settings = &provider.settings;
    if claims["nonce"] != nonce {
        return Err(Refusal::Token("its nonce is not that of this login".into()));
    }
    if claims.get("azp").is_some_and(|client| *client != provider.client_id) {
        return Err(Refusal::Token("it was issued to another client than console.sso.client_id".into()));
    }
    // At many providers, people can enter any address.
    if settings.user_claim == "email" && !has_any(&claims["email_verified"], &["true".into()]) {
        let why = "email_verified is not true. Verify the address, or choose another console.sso.user_claim";
        return Err(Refusal::Token(why.into()));
    }
    let is_allowed = |claim: &String| has_any(&claims[claim], &settings.allowed_values.0);
    if !settings.required_claim.as_ref().is_some_and(is_allowed) {
        return Err(Refusal::NotAllowed(name.to_owned()));
    }
    Ok(())
}

/// Whether a claim is one of the values, or is a list with one of them.
fn has_any(claim: &Value, values: &[String]) -> bool {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().any(|one| match one {
        Value::String(text) => values.contains(text),
        Value::Bool(_) | Value::Number(_) => values.contains(&one.to_string()),
        _ => false,
    })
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
    use crate::config::{ConsoleSso, Names};
    use serde_json::json;

    #[test]
    fn the_login_form_names_the_remedy_before_an_upgrade_is_finalized() {
        let entry = format!("['{}',", Refusal::Session(SessionError::NotFinalized).word());
        let line = include_str!("../page/web/login.js").lines().find(|line| line.contains(&entry));
        assert!(line.is_some_and(|line| line.contains("chronik cluster upgrade --finalize")), "{line:?}");
    }

    #[test]
    fn the_required_claim_is_a_value_or_a_list_and_matches_exactly() {
        let settings = ConsoleSso {
            issuer: Some("https://login.example".into()),
            client_id: Some("chronik".into()),
            user_claim: "email".into(),
            required_claim: Some("groups".into()),
            allowed_values: Names(vec!["kafka".into(), "true".into()]),
            ..Default::default()
        };
        let provider = Provider::new(&settings).expect("it is on");
        for (claim, value, refusal) in [
            ("groups", json!("kafka"), None),
            ("groups", json!(true), None),
            ("groups", json!(["kafkas", "Kafka", ["kafka"]]), Some("claim")),
            ("groups", json!("no kafka"), Some("claim")),
            ("groups", Value::Null, Some("claim")),
            ("nonce", Value::Null, Some("token")),
            ("azp", json!("chronik"), None),
            ("azp", json!("other"), Some("token")),
            ("email_verified", Value::Null, Some("token")),
            ("email_verified", json!(false), Some("token")),
        ] {
            let mut claims = json!({"nonce": "n", "email_verified": true, "groups": ["staff", "kafka"]});
            claims[claim] = value;
            assert_eq!(check_claims(&provider, &claims, "n", "ann").err().map(|why| why.word()), refusal, "{claims}");
        }
    }
}
