//! Checks the signatures of webhooks. Each scheme signs with HMAC-SHA256.
//!
//! | Scheme | Header | Signed | Key |
//! |---|---|---|---|
//! | GitHub | `X-Hub-Signature-256: sha256=HEX` | the body | the secret |
//! | Stripe | `Stripe-Signature: t=SECONDS,v1=HEX` | `SECONDS.` and the body | the secret |
//! | Standard Webhooks | `Webhook-Signature: v1,BASE64` | `ID.SECONDS.` and the body | the base64 after `whsec_` |
//!
//! The last two can have several signatures while a sender changes its secret.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_config::{Config, SignatureScheme, Webhook};
use chronik_core::text;
use hyper::HeaderMap;
use ring::hmac;
use subtle::ConstantTimeEq;

/// How far a signed time may be from this node's, as in the libraries of both makers.
const TOLERANCE_SECONDS: u64 = 300;

#[derive(Debug, thiserror::Error)]
#[error("the secret of the webhook {name} in {path} cannot be used: {why}")]
pub struct SecretError {
    name: String,
    path: String,
    why: String,
}

/// The scheme and the key of a webhook.
pub struct Verifier(SignatureScheme, hmac::Key);

/// Reads the secrets of all webhooks.
pub fn check_secrets(config: &Config) -> Result<(), SecretError> {
    config.http.webhooks.iter().try_for_each(|webhook| Verifier::read(webhook).map(drop))
}

impl Verifier {
    pub fn read(webhook: &Webhook) -> Result<Self, SecretError> {
        let path = webhook.secret_file.clone().unwrap_or_default();
        let read = || {
            let content = std::fs::File::open(&path).and_then(text::read_file).map_err(|why| why.to_string())?;
            let secret = text::decode_value(&content).map_err(|why| why.to_string())?;
            Self::new(webhook.scheme.ok_or("the webhook has no scheme")?, secret).map_err(str::to_owned)
        };
        read().map_err(|why| SecretError { name: webhook.name.clone(), path: path.display().to_string(), why })
    }

    fn new(scheme: SignatureScheme, secret: &str) -> Result<Self, &'static str> {
        let key = match scheme {
            SignatureScheme::GitHub | SignatureScheme::Stripe => secret.into(),
            SignatureScheme::Standard => (BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)))
                .map_err(|_| "it must be whsec_ and base64. Copy it from the sender")?,
        };
        if key.trim_ascii().is_empty() {
            return Err("it is empty. Copy it from the sender");
        }
        Ok(Self(scheme, hmac::Key::new(hmac::HMAC_SHA256, &key)))
    }

    /// The error is a message for the sender.
    pub fn verify(&self, headers: &HeaderMap, body: &[u8], now_seconds: i64) -> Result<(), String> {
        let header = |name: &str| {
            headers
                .get(name)
                .and_then(|value| value.to_str().ok())
                .ok_or_else(|| format!("the header {name} is missing"))
        };
        let (prefix, time, sent): (String, Option<&str>, Vec<&str>) = match self.0 {
            SignatureScheme::GitHub => {
                (String::new(), None, header("x-hub-signature-256")?.strip_prefix("sha256=").into_iter().collect())
            }
            SignatureScheme::Stripe => {
                let parts = header("stripe-signature")?.split(',');
                let time = parts.clone().find_map(|part| part.strip_prefix("t=")).unwrap_or_default();
                (format!("{time}."), Some(time), parts.filter_map(|part| part.strip_prefix("v1=")).collect())
            }
            SignatureScheme::Standard => {
                let (id, time, all) =
                    (header("webhook-id")?, header("webhook-timestamp")?, header("webhook-signature")?);
                (
                    format!("{id}.{time}."),
                    Some(time),
                    all.split(' ').filter_map(|part| part.strip_prefix("v1,")).collect(),
                )
            }
        };
        let mut signing = hmac::Context::with_key(&self.1);
        signing.update(prefix.as_bytes());
        signing.update(body);
        let tag = signing.sign();
        let expected = match self.0 {
            SignatureScheme::Standard => BASE64_STANDARD.encode(tag),
            _ => chronik_core::text::hex(tag.as_ref()),
        };
        if !sent.iter().any(|sent| sent.as_bytes().ct_eq(expected.as_bytes()).into()) {
            return Err("its signature is wrong. The sender and the broker need the same secret, and a proxy must not change the body".into());
        }
        if time
            .is_some_and(|time| !time.parse::<i64>().is_ok_and(|time| time.abs_diff(now_seconds) <= TOLERANCE_SECONDS))
        {
            return Err(format!(
                "its timestamp is more than {TOLERANCE_SECONDS} s from the broker's time. Check both clocks"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scheme, the secret, the body, the headers and the time.
    type Example = (SignatureScheme, &'static str, &'static str, &'static [(&'static str, &'static str)], i64);

    /// GitHub and Standard Webhooks publish theirs. Stripe's library for Python, release 17.2.0, has made the other.
    const EXAMPLES: [Example; 3] = [
        (
            SignatureScheme::GitHub,
            "It's a Secret to Everybody",
            "Hello, World!",
            &[("x-hub-signature-256", "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17")],
            0,
        ),
        (
            SignatureScheme::Stripe,
            "whsec_test_secret",
            r#"{"id":"evt_1"}"#,
            &[(
                "stripe-signature",
                "t=1700000000,v1=00,v1=248a374f50f943a28b0f6ab50faf9a7e7e29b710fa26df9fb1618b9bf8ea9c9a,v0=11",
            )],
            1_700_000_000,
        ),
        (
            SignatureScheme::Standard,
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            r#"{"test": 2432232314}"#,
            &[
                ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"),
                ("webhook-timestamp", "1614265330"),
                ("webhook-signature", "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
            ],
            1_614_265_330,
        ),
    ];

    #[test]
    fn the_example_of_each_maker_passes_only_unchanged_and_in_time() {
        for (scheme, secret, body, headers, time) in EXAMPLES {
            let verifier = Verifier::new(scheme, secret).unwrap();
            let headers = HeaderMap::from_iter(
                headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
            );
            let verify = |body: &str, late| verifier.verify(&headers, body.as_bytes(), time + late);
            assert_eq!((verify(body, 300), verify(body, -300)), (Ok(()), Ok(())), "{scheme}");
            assert!(verify(&format!("{body} "), 0).is_err_and(|why| why.contains("signature is wrong")), "{scheme}");
            for late in [301, -301] {
                assert_eq!(verify(body, late).is_ok(), scheme == SignatureScheme::GitHub, "{scheme}");
            }
            assert!(
                verifier.verify(&HeaderMap::new(), body.as_bytes(), time).is_err_and(|why| why.contains("is missing"))
            );
            assert!(Verifier::new(scheme, "").is_err());
        }
    }
}
