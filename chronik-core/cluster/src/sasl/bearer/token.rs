//! Checks a signed token (JWT, RFC 7519) of an OAuth provider.

use super::keys::{Algorithm, KeySet, Verified};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_core::time::Timestamp;
use serde_json::Value;
use std::time::Duration;

/// What a token must contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRules {
    pub issuer: String,
    /// The token is for one of these. If empty, the audience is not checked.
    pub audience: Vec<String>,
    /// The token has all of these scopes.
    pub scopes: Vec<String>,
    pub scope_claim: String,
    /// The claim that is the name of the user.
    pub user_claim: String,
    /// How much the clocks of the provider and of this node may differ.
    pub clock_skew: Duration,
}

/// The client that a valid token belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    pub user: String,
    /// When the token expires by this node's clock. The session ends then, without the allowance for the clocks.
    pub expires: Timestamp,
}

/// Why a token is refused. The text contains nothing of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    #[error("the token is no signed JSON Web Token")]
    Malformed,
    #[error(
        "the token's signature algorithm is not supported: use RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or Ed25519"
    )]
    Algorithm,
    #[error("the token has extensions that must be understood")]
    Critical,
    #[error("the token is signed with a key that the provider's key set does not contain")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token has no time of expiry")]
    NoExpiry,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYet,
    #[error("the token has another issuer than oauthbearer.issuer")]
    Issuer,
    #[error("the token is not for one of oauthbearer.audience")]
    Audience,
    #[error("the token lacks a scope of oauthbearer.scope")]
    Scope,
    #[error("the token has no user name in the claim of oauthbearer.user_claim")]
    NoUser,
}

fn json(part: &str) -> Result<Value, BadToken> {
    let text = BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| BadToken::Malformed)?;
    serde_json::from_slice(&text).ok().filter(Value::is_object).ok_or(BadToken::Malformed)
}

/// A time in a token, which is in seconds.
fn time(claim: &Value) -> Option<Timestamp> {
    claim.as_f64().map(|seconds| Timestamp((seconds * 1e3) as i64))
}

/// The texts of a claim that is a text or a list of texts.
fn texts(claim: &Value) -> impl Iterator<Item = &str> {
    let list = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    list.iter().filter_map(Value::as_str)
}

impl TokenRules {
    /// Checks the signature and the content of a token.
    pub fn check(&self, keys: &KeySet, now: Timestamp, token: &str) -> Result<TokenOwner, BadToken> {
        let (signed, signature) = token.rsplit_once('.').ok_or(BadToken::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(BadToken::Malformed)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| BadToken::Malformed)?;
        let header = json(header)?;
        let algorithm = header["alg"].as_str().and_then(Algorithm::by_name).ok_or(BadToken::Algorithm)?;
        if header.get("crit").is_some() {
            return Err(BadToken::Critical);
        }
        match keys.verify(header["kid"].as_str(), algorithm, signed.as_bytes(), &signature) {
            Verified::Valid => {}
            Verified::Invalid => return Err(BadToken::Signature),
            Verified::UnknownKey => return Err(BadToken::UnknownKey),
        }
        // Only now, so that nothing else of the token is parsed unless the provider has signed it.
        self.check_claims(&json(claims)?, now)
    }

    fn check_claims(&self, claims: &Value, now: Timestamp) -> Result<TokenOwner, BadToken> {
        let skew_ms = i64::try_from(self.clock_skew.as_millis()).unwrap_or(i64::MAX);
        let expires = time(&claims["exp"]).ok_or(BadToken::NoExpiry)?;
        if expires.0.saturating_add(skew_ms) <= now.0 {
            return Err(BadToken::Expired);
        }
        let earliest = Timestamp(now.0.saturating_add(skew_ms));
        if ["nbf", "iat"].iter().any(|claim| time(&claims[*claim]).is_some_and(|begins| begins > earliest)) {
            return Err(BadToken::NotYet);
        }
        if claims["iss"].as_str() != Some(&*self.issuer) {
            return Err(BadToken::Issuer);
        }
        if !self.audience.is_empty() && !texts(&claims["aud"]).any(|one| self.audience.iter().any(|own| own == one)) {
            return Err(BadToken::Audience);
        }
        let mut required = self.scopes.iter();
        if !required
            .all(|scope| texts(&claims[&self.scope_claim]).flat_map(str::split_whitespace).any(|one| one == scope))
        {
            return Err(BadToken::Scope);
        }
        let user = claims[&self.user_claim].as_str().map(str::trim).filter(|user| !user.is_empty());
        Ok(TokenOwner { user: user.ok_or(BadToken::NoUser)?.to_owned(), expires })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use serde_json::json;

    /// A provider with one key.
    pub(crate) struct Provider {
        pair: EcdsaKeyPair,
        random: SystemRandom,
    }

    impl Provider {
        pub(crate) fn new() -> Self {
            let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
            let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
            let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).expect("the same key");
            Self { pair, random }
        }

        pub(crate) fn keys(&self, id: &str) -> Vec<u8> {
            let point = self.pair.public_key().as_ref();
            let [x, y] = [&point[1..33], &point[33..]].map(|number| BASE64_URL_SAFE_NO_PAD.encode(number));
            json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": id}]}).to_string().into_bytes()
        }

        pub(crate) fn token(&self, header: &Value, claims: &Value) -> String {
            let part = |json: &Value| BASE64_URL_SAFE_NO_PAD.encode(json.to_string());
            let signed = format!("{}.{}", part(header), part(claims));
            let signature = self.pair.sign(&self.random, signed.as_bytes()).expect("signed");
            format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
        }
    }

    pub(crate) fn rules() -> TokenRules {
        TokenRules {
            issuer: "https://idp.example".into(),
            audience: vec!["kafka".into()],
            scopes: vec!["stream".into()],
            scope_claim: "scope".into(),
            user_claim: "sub".into(),
            clock_skew: Duration::from_secs(30),
        }
    }

    pub(crate) fn claims() -> Value {
        json!({"iss": "https://idp.example", "aud": ["other", "kafka"], "scope": "read stream", "sub": "alice", "exp": 1_000, "iat": 900})
    }

    #[test]
    fn each_claim_is_checked() {
        let (provider, header) = (Provider::new(), json!({"alg": "ES256", "kid": "1"}));
        let keys = KeySet::parse(&provider.keys("1")).expect("valid");
        let checked = |claims: &Value| rules().check(&keys, Timestamp(950_000), &provider.token(&header, claims));
        let alice = TokenOwner { user: "alice".into(), expires: Timestamp(1_000_000) };
        assert_eq!(checked(&claims()), Ok(alice.clone()));
        let mut lists = claims();
        (lists["aud"], lists["scope"], lists["exp"]) = (json!("kafka"), json!(["stream"]), json!(1_000.0));
        assert_eq!(checked(&lists), Ok(alice));
        for (claim, value, why) in [
            ("exp", json!(919), BadToken::Expired),
            ("exp", json!("1000"), BadToken::NoExpiry),
            ("nbf", json!(981), BadToken::NotYet),
            ("iat", json!(981), BadToken::NotYet),
            ("iss", json!("https://idp.example/"), BadToken::Issuer),
            ("aud", json!("kafkas"), BadToken::Audience),
            ("aud", Value::Null, BadToken::Audience),
            ("scope", json!("streams"), BadToken::Scope),
            ("sub", json!(" "), BadToken::NoUser),
            ("sub", json!(7), BadToken::NoUser),
        ] {
            let mut wrong = claims();
            wrong[claim] = value;
            assert_eq!(checked(&wrong), Err(why), "{claim}");
        }
    }

    #[test]
    fn unsigned_changed_and_truncated_tokens_are_refused() {
        let (provider, other) = (Provider::new(), Provider::new());
        let keys = KeySet::parse(&provider.keys("1")).expect("valid");
        let check = |token: &str| rules().check(&keys, Timestamp(950_000), token);
        let header = json!({"alg": "ES256", "kid": "1"});
        let valid = provider.token(&header, &claims());
        assert!(check(&valid).is_ok());
        assert_eq!(check(&other.token(&header, &claims())), Err(BadToken::Signature));
        for (header, why) in [
            (json!({"alg": "none", "kid": "1"}), BadToken::Algorithm),
            (json!({"alg": "HS256", "kid": "1"}), BadToken::Algorithm),
            (json!({"alg": "RS256", "kid": "1"}), BadToken::Signature),
            (json!({"alg": "ES256", "kid": "2"}), BadToken::UnknownKey),
            (json!({"alg": "ES256", "kid": "1", "crit": ["exp"]}), BadToken::Critical),
        ] {
            assert_eq!(check(&provider.token(&header, &claims())), Err(why), "{header}");
        }
        assert!(check(&provider.token(&json!({"alg": "ES256"}), &claims())).is_ok(), "any key may have signed it");
        for end in 0..valid.len() {
            assert!(check(&valid[..end]).is_err(), "{end}");
        }
        let (signed, _) = valid.rsplit_once('.').expect("three parts");
        assert_eq!(check(&format!("{signed}.")), Err(BadToken::Signature));
    }

    /// RFC 7515, appendices A.2 and A.3.
    #[test]
    fn published_signatures_are_valid() {
        const CLAIMS: &str =
            "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
        let keys = json!({"keys": [
            {"kty": "RSA", "e": "AQAB", "n": "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ"},
            {"kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},
        ]});
        let keys = KeySet::parse(keys.to_string().as_bytes()).expect("valid");
        let rsa = "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
        let curve = "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
        let rules = TokenRules {
            issuer: "joe".into(),
            audience: Vec::new(),
            scopes: Vec::new(),
            user_claim: "iss".into(),
            ..rules()
        };
        for (header, signature) in [("eyJhbGciOiJSUzI1NiJ9", rsa), ("eyJhbGciOiJFUzI1NiJ9", curve)] {
            let token = format!("{header}.{CLAIMS}.{signature}");
            assert_eq!(
                rules.check(&keys, Timestamp(1_300_000_000_000), &token).map(|owner| owner.user),
                Ok("joe".into())
            );
        }
    }
}
