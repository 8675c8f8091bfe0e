//! The client's side of SASL: PLAIN (RFC 4616), SCRAM ([`scram::Client`]) and OAUTHBEARER (RFC 7628).

use super::security::{self, BadSecurity, Login, Mechanism};
use crate::{ClientError, scram};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chronik_core::security::ScramMechanism;

/// One login. It produces the client's messages from those of the server.
pub(super) enum Exchange {
    /// The only message, which is not sent yet.
    Single(Option<Vec<u8>>),
    Scram(scram::Client, Step),
}

/// What a client with SCRAM does next.
pub(super) enum Step {
    /// It sends this first message.
    Begin(Vec<u8>),
    /// It answers the server's challenge.
    Prove,
    /// It checks that the server knows the credential, too.
    Check,
}

impl Exchange {
    pub fn new(login: &Login, mechanism: Mechanism) -> Result<Self, ClientError> {
        let (user, password, is_delegation_token) = match login {
            Login::Token(file) => {
                let message = format!("n,,\x01auth=Bearer {}\x01\x01", security::token(file)?.reveal());
                return Ok(Self::Single(Some(message.into_bytes())));
            }
            Login::Password { user, password, is_delegation_token, .. } => {
                (user, password.reveal(), *is_delegation_token)
            }
        };
        let mechanism = match mechanism {
            Mechanism::Plain => return Ok(Self::Single(Some(format!("\0{user}\0{password}").into_bytes()))),
            Mechanism::OAuthBearer => return Err(ClientError::NeedsToken),
            Mechanism::ScramSha256 => ScramMechanism::Sha256,
            Mechanism::ScramSha512 => ScramMechanism::Sha512,
        };
        let mut nonce = [0; 24];
        getrandom::fill(&mut nonce).map_err(|why| BadSecurity(format!("no random numbers: {why}")))?;
        let begin = if is_delegation_token { scram::Client::with_token } else { scram::Client::new };
        let (client, first) = begin(mechanism, user, password, &BASE64.encode(nonce));
        Ok(Self::Scram(client, Step::Begin(first)))
    }

    /// The answer to a message of the server; `None` if the login is complete. The first call is without a message.
    pub fn answer(&mut self, server: &[u8]) -> Result<Option<Vec<u8>>, BadSecurity> {
        match self {
            Self::Single(message) => Ok(match message.take() {
                None if server.is_empty() => None,
                // OAUTHBEARER: the server has refused the token and expects this byte before it reports the error.
                None => Some(vec![1]),
                message => message,
            }),
            Self::Scram(client, step) => {
                let answer = match step {
                    Step::Begin(message) => {
                        let message = std::mem::take(message);
                        *step = Step::Prove;
                        Ok(Some(message))
                    }
                    Step::Prove => {
                        *step = Step::Check;
                        client.answer(server).map(Some)
                    }
                    Step::Check => client.finish(server).map(|()| None),
                };
                answer.map_err(|why| BadSecurity(why.to_string()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::security::Secret;
    use super::*;
    use scram::{Challenge, ClientFirst, credential, salt_password};

    #[test]
    fn clients_log_in_with_scram_if_the_server_knows_the_credential() {
        for (mechanism, of_server, is_delegation_token) in [
            (Mechanism::ScramSha256, ScramMechanism::Sha256, false),
            (Mechanism::ScramSha512, ScramMechanism::Sha512, true),
        ] {
            let (user, password) = ("alice".to_owned(), Secret::new("secret"));
            let login = Login::Password { user, password, mechanism: Some(mechanism), is_delegation_token };
            let mut client = Exchange::new(&login, mechanism).expect("valid");
            let first = client.answer(b"").expect("it begins").expect("a message");
            let first = ClientFirst::parse(&first).expect("valid");
            assert_eq!((&*first.user, first.is_token), ("alice", is_delegation_token));
            let challenge = Challenge::new(first, "nonce", b"salt", 4_096);
            let proof = client.answer(challenge.message()).expect("it proves").expect("a message");
            let salted = salt_password(of_server, b"secret", b"salt", 4_096);
            let stored = credential(of_server, &salted, b"salt", 4_096);
            let last = challenge.verify(of_server, &stored, &proof).expect("valid").expect("the right password");
            assert!(client.answer(b"v=AAAA").is_err(), "the server must prove itself");
            assert_eq!(client.answer(&last).expect("it has"), None);
        }
    }
}
