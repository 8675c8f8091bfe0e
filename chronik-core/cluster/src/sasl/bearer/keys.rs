//! The public keys with which tokens are signed, as a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

/// The maximum number of keys. Providers publish a few.
const KEYS_MAX: usize = 100;

/// A signature algorithm of RFC 7518, RFC 8037 or RFC 9864. Algorithms with a shared secret are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl Algorithm {
    pub fn by_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "EdDSA" | "Ed25519" => Self::EdDsa,
            _ => return None,
        })
    }

    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self {
            Self::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Self::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Self::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Self::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Self::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Self::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
            Self::Es256 | Self::Es384 | Self::EdDsa => return None,
        })
    }
}

/// A key's numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// A key of an elliptic curve, which has one algorithm.
    Curve {
        algorithm: Algorithm,
        key: Vec<u8>,
    },
}

/// A public key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm to use it with, if the provider says so.
    algorithm: Option<Algorithm>,
    material: Material,
}

/// The keys of a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Key>,
}

/// Why a document is not a valid key set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadKeySet {
    #[error("it is not JSON: {0}")]
    Json(String),
    #[error("it has no list \"keys\", so it is no JSON Web Key Set")]
    NoKeys,
    #[error("it has {0} keys, more than {KEYS_MAX}")]
    TooMany(usize),
    #[error("none of its {0} keys can verify signatures with RSA, ECDSA (P-256, P-384) or Ed25519")]
    NothingUsable(usize),
}

/// The result of looking for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verified {
    Valid,
    Invalid,
    /// The set has no key with the id of the token.
    UnknownKey,
}

impl KeySet {
    /// Reads the keys that can verify signatures. Others are skipped, since providers publish them in the same set.
    pub fn parse(document: &[u8]) -> Result<Self, BadKeySet> {
        let document: Value = serde_json::from_slice(document).map_err(|why| BadKeySet::Json(why.to_string()))?;
        let all = document["keys"].as_array().ok_or(BadKeySet::NoKeys)?;
        if all.len() > KEYS_MAX {
            return Err(BadKeySet::TooMany(all.len()));
        }
        let keys: Vec<Key> = all.iter().filter_map(Key::parse).collect();
        if keys.is_empty() { Err(BadKeySet::NothingUsable(all.len())) } else { Ok(Self { keys }) }
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Verifies a signature with the key of this id, or without an id with any suitable key.
    pub fn verify(&self, id: Option<&str>, algorithm: Algorithm, signed: &[u8], signature: &[u8]) -> Verified {
        let mut named = self.keys.iter().filter(|key| id.is_none() || key.id.as_deref() == id).peekable();
        if named.peek().is_none() {
            return Verified::UnknownKey;
        }
        if named.any(|key| key.verifies(algorithm, signed, signature)) { Verified::Valid } else { Verified::Invalid }
    }
}

fn number(value: &Value) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(value.as_str()?.trim_end_matches('=')).ok()
}

impl Key {
    /// `None` for keys that are not for signatures, or not supported.
    fn parse(value: &Value) -> Option<Self> {
        if value["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let algorithm = match value["alg"].as_str() {
            Some(name) => Some(Algorithm::by_name(name)?),
            None => None,
        };
        let without_zeros = |number: Vec<u8>| number.into_iter().skip_while(|byte| *byte == 0).collect();
        let material = match (value["kty"].as_str()?, value["crv"].as_str()) {
            ("RSA", _) => {
                Material::Rsa { n: without_zeros(number(&value["n"])?), e: without_zeros(number(&value["e"])?) }
            }
            ("EC", Some(curve)) => {
                let (algorithm, bytes) = match curve {
                    "P-256" => (Algorithm::Es256, 32),
                    "P-384" => (Algorithm::Es384, 48),
                    _ => return None,
                };
                let (x, y) = (number(&value["x"])?, number(&value["y"])?);
                if x.len() != bytes || y.len() != bytes {
                    return None;
                }
                // The form of an uncompressed point.
                Material::Curve { algorithm, key: [&[4], &*x, &*y].concat() }
            }
            ("OKP", Some("Ed25519")) => Material::Curve { algorithm: Algorithm::EdDsa, key: number(&value["x"])? },
            _ => return None,
        };
        Some(Self { id: value["kid"].as_str().map(str::to_owned), algorithm, material })
    }

    fn verifies(&self, algorithm: Algorithm, signed: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.is_some_and(|only| only != algorithm) {
            return false;
        }
        match &self.material {
            Material::Rsa { n, e } => algorithm.rsa().is_some_and(|parameters| {
                RsaPublicKeyComponents { n, e }.verify(parameters, signed, signature).is_ok()
            }),
            Material::Curve { algorithm: own, key } => {
                let verification: &dyn VerificationAlgorithm = match own {
                    Algorithm::Es256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::Es384 => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => &signature::ED25519,
                };
                *own == algorithm && UnparsedPublicKey::new(verification, key).verify(signed, signature).is_ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_keys_are_skipped_and_documents_without_keys_are_refused() {
        let rsa = r#"{"kty":"RSA","n":"AKE","e":"AQAB","kid":"1"}"#;
        let others = r#"{"kty":"oct","k":"AA"},{"kty":"RSA","use":"enc","n":"AKE","e":"AQAB"},
            {"kty":"EC","crv":"P-521","x":"AA","y":"AA"},{"kty":"EC","crv":"P-256","x":"AA","y":"AA"},
            {"kty":"RSA","alg":"HS256","n":"AKE","e":"AQAB"},7"#;
        let keys = KeySet::parse(format!(r#"{{"keys":[{rsa},{others}]}}"#).as_bytes()).expect("valid");
        assert_eq!(keys.len(), 1);
        assert_eq!(keys.verify(Some("2"), Algorithm::Rs256, b"", b""), Verified::UnknownKey);
        assert_eq!(keys.verify(Some("1"), Algorithm::Rs256, b"", b""), Verified::Invalid);
        assert_eq!(KeySet::parse(format!(r#"{{"keys":[{others}]}}"#).as_bytes()), Err(BadKeySet::NothingUsable(6)));
        assert_eq!(KeySet::parse(b"{}"), Err(BadKeySet::NoKeys));
        assert!(matches!(KeySet::parse(b"<html>"), Err(BadKeySet::Json(_))));
    }
}
