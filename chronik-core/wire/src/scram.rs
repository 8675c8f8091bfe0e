//! SCRAM (RFC 5802, RFC 7677): the messages and the computations of both sides.
//!
//! Channel binding is not supported. Passwords are used as they are, without the normalization of RFC 4013, because
//! Kafka's clients do not normalize them either.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_core::security::{ITERATIONS_MIN, ScramCredential, ScramMechanism};
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// The longest message. An exchange keeps the first one in memory.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// The extension with which Kafka's clients say that the user name is the id of a delegation token.
const TOKEN_AUTH: &str = "tokenauth";
/// The most iterations that a client accepts, so that a wrong server cannot keep it busy. Kafka's servers have up to
/// 16,384.
const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;

/// Why a message is invalid. The text contains nothing of the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid SCRAM message: {0}")]
pub struct BadMessage(&'static str);

fn hmac_of(mechanism: ScramMechanism, key: &[u8], data: &[u8]) -> hmac::Tag {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    };
    hmac::sign(&hmac::Key::new(algorithm, key), data)
}

fn hash_of(mechanism: ScramMechanism, data: &[u8]) -> digest::Digest {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => &digest::SHA256,
        ScramMechanism::Sha512 => &digest::SHA512,
    };
    digest::digest(algorithm, data)
}

/// Hashes a password. Takes milliseconds.
pub fn salt_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let algorithm = match mechanism {
        ScramMechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        ScramMechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let mut salted = vec![0; mechanism.key_bytes()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
    salted
}

/// The credential to store for a salted password.
pub fn credential(mechanism: ScramMechanism, salted_password: &[u8], salt: &[u8], iterations: u32) -> ScramCredential {
    let client_key = hmac_of(mechanism, salted_password, b"Client Key");
    ScramCredential {
        salt: salt.to_vec(),
        iterations,
        stored_key: hash_of(mechanism, client_key.as_ref()).as_ref().to_vec(),
        server_key: hmac_of(mechanism, salted_password, b"Server Key").as_ref().to_vec(),
    }
}

/// Whether this is the password of the credential. Takes milliseconds.
pub fn is_password(mechanism: ScramMechanism, stored: &ScramCredential, password: &[u8]) -> bool {
    let salted = salt_password(mechanism, password, &stored.salt, stored.iterations);
    let computed = credential(mechanism, &salted, &stored.salt, stored.iterations);
    computed.stored_key.ct_eq(&stored.stored_key).into()
}

/// The client's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirst {
    /// "n,," and, if the client names another identity, that identity.
    gs2_header: String,
    /// The rest of the message, which both sides sign.
    bare: String,
    /// The identity that the client wants to have; empty if it names none.
    pub authorization_id: String,
    pub user: String,
    nonce: String,
    /// The user name is the id of a delegation token.
    pub is_token: bool,
}

fn text(message: &[u8]) -> Result<&str, BadMessage> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(BadMessage("it is too long"));
    }
    std::str::from_utf8(message).map_err(|_| BadMessage("it is not UTF-8"))
}

/// The value of an attribute like `r=...`.
fn attribute<'a>(part: Option<&'a str>, name: &str, missing: &'static str) -> Result<&'a str, BadMessage> {
    let value = part.and_then(|part| part.strip_prefix(name)?.strip_prefix('='));
    value.filter(|value| !value.is_empty()).ok_or(BadMessage(missing))
}

/// Decodes `=2C` and `=3D`.
fn name(encoded: &str) -> Result<String, BadMessage> {
    let mut parts = encoded.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (decoded, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(BadMessage("a name has '=' without 2C or 3D")),
        };
        name.push(decoded);
        name.push_str(rest);
    }
    if name.contains('\0') { Err(BadMessage("a name has a null character")) } else { Ok(name) }
}

fn encode_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn is_nonce(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, BadMessage> {
        let message = text(message)?;
        let mut parts = message.splitn(3, ',');
        match parts.next() {
            // "y": the client supports channel binding, and believes that the server does not.
            Some("n" | "y") => {}
            Some(binding) if binding.starts_with("p=") => return Err(BadMessage("it needs channel binding")),
            _ => return Err(BadMessage("it does not begin with a GS2 header")),
        }
        let authorization_id = match parts.next() {
            Some("") => String::new(),
            part => name(attribute(part, "a", "the GS2 header is incomplete")?)?,
        };
        let bare = parts.next().ok_or(BadMessage("there is nothing after the GS2 header"))?;
        let mut parts = bare.split(',');
        // An `m=` here would be an extension that the server has to know.
        let user = name(attribute(parts.next(), "n", "there is no user name")?)?;
        let nonce = attribute(parts.next(), "r", "there is no nonce")?;
        if !is_nonce(nonce) {
            return Err(BadMessage("the nonce is not printable"));
        }
        let mut is_token = false;
        for part in parts {
            let (name, value) = part.split_once('=').ok_or(BadMessage("an extension has no value"))?;
            // Others are ignored, as the RFC demands.
            is_token |= name == TOKEN_AUTH && value.eq_ignore_ascii_case("true");
        }
        Ok(Self {
            gs2_header: message[..message.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
            authorization_id,
            user,
            nonce: nonce.to_owned(),
            is_token,
        })
    }
}

/// The server's challenge, which the client answers with its final message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Challenge {
    client: ClientFirst,
    nonce: String,
    message: String,
}

impl Challenge {
    /// `server_nonce` must be random and printable.
    pub fn new(client: ClientFirst, server_nonce: &str, salt: &[u8], iterations: u32) -> Self {
        let nonce = format!("{}{server_nonce}", client.nonce);
        let message = format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt));
        Self { client, nonce, message }
    }

    pub fn message(&self) -> &[u8] {
        self.message.as_bytes()
    }

    /// Checks the client's final message. Returns the server's final message if the client knows the password. The time
    /// does not depend on the result.
    pub fn verify(
        &self,
        mechanism: ScramMechanism,
        credential: &ScramCredential,
        message: &[u8],
    ) -> Result<Option<Vec<u8>>, BadMessage> {
        let message = text(message)?;
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(BadMessage("there is no proof"))?;
        let mut parts = without_proof.split(',');
        let binding = attribute(parts.next(), "c", "there is no channel binding")?;
        if binding != BASE64_STANDARD.encode(&self.client.gs2_header) {
            return Err(BadMessage("the channel binding differs from the GS2 header"));
        }
        let nonce = attribute(parts.next(), "r", "there is no nonce")?;
        // librdkafka before 2.6.1 repeats its own nonce. Kafka accepts that, too.
        if nonce != self.nonce && nonce.strip_prefix(&*self.client.nonce) != Some(&*self.nonce) {
            return Err(BadMessage("the nonce is another one"));
        }
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| BadMessage("the proof is not base64"))?;
        if proof.len() != mechanism.key_bytes() {
            return Err(BadMessage("the proof has the wrong size"));
        }
        let signed = format!("{},{},{without_proof}", self.client.bare, self.message);
        let client_signature = hmac_of(mechanism, &credential.stored_key, signed.as_bytes());
        let client_key = xor(&proof, client_signature.as_ref());
        let is_known = hash_of(mechanism, &client_key).as_ref().ct_eq(&credential.stored_key);
        let server_signature = hmac_of(mechanism, &credential.server_key, signed.as_bytes());
        let answer = format!("v={}", BASE64_STANDARD.encode(server_signature)).into_bytes();
        Ok(bool::from(is_known).then_some(answer))
    }
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}

/// The client's side of an exchange.
pub struct Client {
    mechanism: ScramMechanism,
    password: Vec<u8>,
    bare: String,
    nonce: String,
    server_signature: Vec<u8>,
}

/// Why a client ends an exchange.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    BadMessage(#[from] BadMessage),
    #[error(
        "the server asks for {0} iterations instead of {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX}: it may not be the right server"
    )]
    Iterations(u32),
    #[error("the server does not know the user's credential: it is not the right server")]
    WrongServer,
}

impl Client {
    /// Returns the first message, too. `nonce` must be random and printable.
    pub fn new(mechanism: ScramMechanism, user: &str, password: &str, nonce: &str) -> (Self, Vec<u8>) {
        Self::begin(mechanism, password, nonce, format!("n={},r={nonce}", encode_name(user)))
    }

    /// Like [`Client::new`], for a client that has a delegation token. `hmac` is in base64.
    pub fn with_token(mechanism: ScramMechanism, id: &str, hmac: &str, nonce: &str) -> (Self, Vec<u8>) {
        Self::begin(mechanism, hmac, nonce, format!("n={},r={nonce},{TOKEN_AUTH}=true", encode_name(id)))
    }

    fn begin(mechanism: ScramMechanism, password: &str, nonce: &str, bare: String) -> (Self, Vec<u8>) {
        let first = format!("n,,{bare}").into_bytes();
        let (password, nonce) = (password.as_bytes().to_vec(), nonce.to_owned());
        (Self { mechanism, password, bare, nonce, server_signature: Vec::new() }, first)
    }

    /// Answers the server's challenge. Takes milliseconds.
    pub fn answer(&mut self, challenge: &[u8]) -> Result<Vec<u8>, ClientError> {
        let challenge = text(challenge)?;
        let mut parts = challenge.split(',');
        let nonce = attribute(parts.next(), "r", "there is no nonce")?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(BadMessage("the nonce does not continue the client's").into());
        }
        let salt = attribute(parts.next(), "s", "there is no salt")?;
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| BadMessage("the salt is not base64"))?;
        let iterations = attribute(parts.next(), "i", "there are no iterations")?;
        let iterations = iterations.parse().map_err(|_| BadMessage("the iterations are no number"))?;
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
            return Err(ClientError::Iterations(iterations));
        }
        let salted = salt_password(self.mechanism, &self.password, &salt, iterations);
        let stored = credential(self.mechanism, &salted, &salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let client_key = hmac_of(self.mechanism, &salted, b"Client Key");
        let client_signature = hmac_of(self.mechanism, &stored.stored_key, signed.as_bytes());
        let proof = xor(client_key.as_ref(), client_signature.as_ref());
        self.server_signature = hmac_of(self.mechanism, &stored.server_key, signed.as_bytes()).as_ref().to_vec();
        Ok(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)).into_bytes())
    }

    /// Checks the server's final message.
    pub fn finish(&self, message: &[u8]) -> Result<(), ClientError> {
        let signature = attribute(text(message)?.split(',').next(), "v", "there is no signature")?;
        let signature = BASE64_STANDARD.decode(signature).map_err(|_| BadMessage("the signature is not base64"))?;
        if bool::from(signature.ct_eq(&self.server_signature)) { Ok(()) } else { Err(ClientError::WrongServer) }
    }
}

/// A salt like those of Kafka's tools: a number of 130 bits with digits and letters.
pub fn kafka_salt(random: &[u8; 64]) -> String {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut number = [0u8; 17];
    number.copy_from_slice(&random[..17]);
    number[0] &= 0b11;
    let mut text = Vec::new();
    while number.iter().any(|byte| *byte != 0) {
        let mut rest = 0;
        for byte in &mut number {
            let part = rest << 8 | u32::from(*byte);
            (*byte, rest) = ((part / 36) as u8, part % 36);
        }
        text.push(char::from(DIGITS[rest as usize]));
    }
    text.iter().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7677, section 3, and the corresponding example of draft-melnikov-scram-sha-512.
    const EXAMPLES: [(ScramMechanism, &str, &str, &str, &str); 2] = [
        (
            ScramMechanism::Sha256,
            "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
            "W22ZaJ0SNY7soEsUEjb6gQ==",
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
        (
            ScramMechanism::Sha512,
            "02431b08-2f89-4bad-a4e6-80c0564ec865",
            "Yin2FuHTt/M0kJWb0t9OI32n2VmOGi3m+JfjOvuDF88=",
            "Hc5yec3NmCD7t+kFRw4/3yD6/F3SQHc7AVYschRja+Bc3sbdjlA0eH1OjJc0DD4ghn1tnXN5/Wr6qm9xmaHt4A==",
            "BQuhnKHqYDwQWS5jAw4sZed+C9KFUALsbrq81bB0mh+bcUUbbMPNNmBIupnS2AmyyDnG5CTBQtkjJ9kyY4kzmw==",
        ),
    ];
    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

    #[test]
    fn both_sides_produce_the_published_examples() {
        for (mechanism, server_nonce, salt, proof, signature) in EXAMPLES {
            let salt = BASE64_STANDARD.decode(salt).expect("base64");
            let (mut client, first) = Client::new(mechanism, "user", "pencil", CLIENT_NONCE);
            assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
            let challenge =
                Challenge::new(ClientFirst::parse(&first).expect("valid"), server_nonce, &salt, ITERATIONS_MIN);
            let last = client.answer(challenge.message()).expect("a valid challenge");
            let expected = format!("c=biws,r={CLIENT_NONCE}{server_nonce},p={proof}");
            assert_eq!(std::str::from_utf8(&last), Ok(expected.as_str()));

            let salted = salt_password(mechanism, b"pencil", &salt, ITERATIONS_MIN);
            let stored = credential(mechanism, &salted, &salt, ITERATIONS_MIN);
            let answer = challenge.verify(mechanism, &stored, &last).expect("valid").expect("the right password");
            assert_eq!(answer, format!("v={signature}").into_bytes());
            assert_eq!(client.finish(&answer), Ok(()));
            assert!(is_password(mechanism, &stored, b"pencil") && !is_password(mechanism, &stored, b"pencils"));

            let other = credential(mechanism, b"another password", &salt, ITERATIONS_MIN);
            assert_eq!(challenge.verify(mechanism, &other, &last), Ok(None));
            let wrong_server = Client { server_signature: vec![0; 32], ..client };
            assert_eq!(wrong_server.finish(&answer), Err(ClientError::WrongServer));
        }
    }

    #[test]
    fn names_identities_and_extensions_are_decoded() {
        let first = ClientFirst::parse(b"n,a=x=2Cy,n=CN=3Dal=2Cice,r=abc,other=1,tokenauth=true").expect("valid");
        assert_eq!((&*first.user, &*first.authorization_id, first.is_token), ("CN=al,ice", "x,y", true));
        assert_eq!((&*first.gs2_header, &*first.nonce), ("n,a=x=2Cy,", "abc"));
        let (_, encoded) = Client::new(ScramMechanism::Sha256, "CN=al,ice", "", "abc");
        assert_eq!(encoded, b"n,,n=CN=3Dal=2Cice,r=abc");
        let (_, encoded) = Client::with_token(ScramMechanism::Sha256, "id", "", "abc");
        assert_eq!(encoded, b"n,,n=id,r=abc,tokenauth=true");
    }

    #[test]
    fn invalid_and_truncated_messages_are_refused() {
        let wrong: [&[u8]; 14] = [
            b"",
            b"n",
            b"n,",
            b"n,,",
            b"x,,n=user,r=abc",
            b"p=tls-exporter,,n=user,r=abc",
            b"n,user,n=user,r=abc",
            b"n,,m=ext,n=user,r=abc",
            b"n,,n=,r=abc",
            b"n,,n=us=er,r=abc",
            b"n,,n=user",
            b"n,,n=user,r=",
            b"n,,n=user,r=a\x01b",
            b"n,,n=user\xff,r=abc",
        ];
        for message in wrong {
            assert!(ClientFirst::parse(message).is_err(), "{message:?}");
        }
        assert!(ClientFirst::parse(format!("n,,n=user,r={}", "a".repeat(MESSAGE_BYTES_MAX)).as_bytes()).is_err());

        let (mechanism, server_nonce, salt, proof, _) = EXAMPLES[0];
        let stored = credential(mechanism, b"salted", b"salt", ITERATIONS_MIN);
        let first = ClientFirst::parse(b"n,,n=user,r=abc").expect("valid");
        let challenge = Challenge::new(first, server_nonce, salt.as_bytes(), ITERATIONS_MIN);
        let last = format!("c=biws,r=abc{server_nonce},p={proof}");
        assert_eq!(challenge.verify(mechanism, &stored, last.as_bytes()), Ok(None), "valid, with another password");
        let repeated = last.replace("r=abc", "r=abcabc");
        assert_eq!(challenge.verify(mechanism, &stored, repeated.as_bytes()), Ok(None), "by librdkafka before 2.6.1");
        for end in 0..last.len() {
            assert!(challenge.verify(mechanism, &stored, &last.as_bytes()[..end]).is_err(), "{}", &last[..end]);
        }
        for (was, is) in [("biws", "eSws"), ("r=abc", "r=abd"), ("p=", "p=AAAA")] {
            assert!(challenge.verify(mechanism, &stored, last.replace(was, is).as_bytes()).is_err(), "{is}");
        }
    }

    #[test]
    fn clients_refuse_servers_that_weaken_the_exchange() {
        let client = || Client::new(ScramMechanism::Sha256, "user", "pencil", "abc").0;
        for iterations in [0, 1, ITERATIONS_MIN - 1, CLIENT_ITERATIONS_MAX + 1] {
            let challenge = format!("r=abcdef,s=c2FsdA==,i={iterations}");
            assert_eq!(client().answer(challenge.as_bytes()), Err(ClientError::Iterations(iterations)));
        }
        for wrong in ["r=abc,s=c2FsdA==,i=4096", "r=xyz,s=c2FsdA==,i=4096", "r=abcd,i=4096", "e=other-error"] {
            assert!(matches!(client().answer(wrong.as_bytes()), Err(ClientError::BadMessage(_))), "{wrong}");
        }
    }
}
