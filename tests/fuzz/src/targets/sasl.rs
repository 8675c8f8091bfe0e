//! What clients send to authenticate, and the keys of OAuth providers.
//!
//! The first byte selects the format. A token counts only with the signature that belongs to it, and a SCRAM proof only with the
//! password.

use crate::target::{Seen, Target, about};
use chronik_cluster::sasl::bearer::keys::{Algorithm, KeySet};
use chronik_cluster::sasl::bearer::message::BearerMessage;
use chronik_cluster::sasl::bearer::token::TokenRules;
use chronik_cluster::sasl::plain::PlainMessage;
use chronik_cluster::sasl::scram::{Challenge, ClientFirst, credential};
use chronik_core::security::{ITERATIONS_MIN, ScramCredential, ScramMechanism};
use chronik_core::time::Timestamp;
use std::sync::LazyLock;
use std::time::Duration;

/// The target `sasl`.
pub struct Sasl;

/// The ECDSA key and the token of RFC 7515, appendix A.3.
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},{"kty":"RSA","n":"ofgWCuLjybRlzo0t","e":"AQAB","kid":"a","use":"sig","alg":"RS256"}]}"#;
const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
/// Before the token expires.
const NOW: Timestamp = Timestamp(1_300_000_000_000);

/// What the fixed inputs are compared with.
struct Known {
    keys: KeySet,
    rules: TokenRules,
    challenge: Challenge,
    credential: ScramCredential,
}

static KNOWN: LazyLock<Known> = LazyLock::new(|| {
    let first = ClientFirst::parse(b"n,,n=user,r=abc").expect("a valid message");
    Known {
        keys: KeySet::parse(KEYS.as_bytes()).expect("valid keys"),
        rules: TokenRules {
            issuer: "joe".into(),
            audience: Vec::new(),
            scopes: Vec::new(),
            scope_claim: "scope".into(),
            user_claim: "iss".into(),
            clock_skew: Duration::ZERO,
        },
        challenge: Challenge::new(first, "def", b"salt", ITERATIONS_MIN),
        credential: credential(ScramMechanism::Sha256, b"salted password", b"salt", ITERATIONS_MIN),
    }
});

fn seen<T>(kind: u8, outcome: Result<T, impl ToString>, fingerprint: impl FnOnce(T) -> usize) -> Seen {
    match outcome {
        Ok(message) => Seen::taken((kind, fingerprint(message))),
        Err(why) => Seen::refused((kind, why.to_string().chars().take(60).collect::<String>()), None),
    }
}

impl Target for Sasl {
    fn name(&self) -> &'static str {
        "sasl"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let texts = [
            (0, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned()),
            (0, "n,a=a=2Cb,n=a=3Db,r=abc,tokenauth=true".into()),
            (1, format!("c=biws,r=abcdef,p={proof}")),
            (2, "\0user\0password".into()),
            (2, "other\0user\0password".into()),
            (3, "n,a=user,\x01host=a\x01auth=Bearer abc\x01\x01".into()),
            (4, TOKEN.into()),
            (5, KEYS.into()),
        ];
        texts.into_iter().map(|(kind, text)| [&[kind], text.as_bytes()].concat()).collect()
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let Some((kind, message)) = input.split_first() else { return Seen::refused("nothing", None) };
        let kind = kind % 6;
        match kind {
            0 => seen(kind, ClientFirst::parse(message), |first| {
                assert!(!first.user.is_empty() && !first.user.contains('\0'));
                let is_usual = first.authorization_id.is_empty();
                let length = first.user.len();
                let challenge = Challenge::new(first, "def", b"salt", ITERATIONS_MIN);
                assert!(challenge.message().starts_with(b"r="));
                usize::from(is_usual) + 2 * about(length) as usize
            }),
            1 => seen(kind, KNOWN.challenge.verify(ScramMechanism::Sha256, &KNOWN.credential, message), |answer| {
                assert_eq!(answer, None, "no message proves that it knows the password");
                0
            }),
            2 => seen(kind, PlainMessage::parse(message), |message| {
                assert!(!message.user.is_empty() && !message.password.is_empty());
                usize::from(message.authorization_id.is_empty())
            }),
            3 => seen(kind, BearerMessage::parse(message), |message| about(message.token.len()) as usize),
            4 => {
                let checked = KNOWN.rules.check(&KNOWN.keys, NOW, &String::from_utf8_lossy(message));
                seen(kind, checked, |owner| {
                    assert_eq!(message, TOKEN.as_bytes(), "another token has the same signature");
                    owner.user.len()
                })
            }
            _ => seen(kind, KeySet::parse(message), |keys| {
                for algorithm in
                    [Algorithm::Rs256, Algorithm::Ps512, Algorithm::Es256, Algorithm::Es384, Algorithm::EdDsa]
                {
                    keys.verify(None, algorithm, b"signed", &[1; 64]);
                }
                keys.len()
            }),
        }
    }

    fn words(&self) -> &[&'static [u8]] {
        &[
            b"n,,",
            b"n,a=",
            b",r=",
            b",p=",
            b"=2C",
            b"=3D",
            b"tokenauth=true",
            b"auth=Bearer ",
            b"\x01\x01",
            b"\"kid\":",
            b"\"alg\":",
            b"OKP",
        ]
    }

    /// Parsed JSON needs some dozen bytes for a few bytes of text.
    fn more_memory_bytes(&self) -> usize {
        1 << 20
    }
}
