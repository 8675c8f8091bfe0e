//! The client's side of SASL: PLAIN (RFC 4616), SCRAM ([`scram::Client`]), OAUTHBEARER (RFC 7628) and GSSAPI ([`kerberos`]).

use super::security::{self, Login, Mechanism, Tickets};
use crate::{ClientError, kerberos};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chronik_core::security::ScramMechanism;
use chronik_gssapi::HostName;
use chronik_wire::scram;
use std::time::Duration;

/// The error for a login that has failed.
pub(super) fn refused(address: &str, login: &Login, why: impl ToString) -> ClientError {
    let user = match login {
        Login::Password { user, .. } => user.clone(),
        Login::Token(file) => format!("the token in {}", file.display()),
        Login::Kerberos(login) => match (&login.identity.principal, &login.identity.tickets) {
            (Some(principal), _) => principal.clone(),
            (None, Tickets::Keytab(file)) => format!("the principal in {}", file.display()),
            (None, Tickets::OfUser | Tickets::Cache(_)) => "the principal in the ticket cache".into(),
        },
    };
    ClientError::Login { address: address.to_owned(), user, why: why.to_string() }
}

/// Exchanges the messages of one login. `ask` sends a message to the server at `address`, and returns its answer. `host_name`
/// chooses a Kerberos ticket, and `timeout` limits the wait for it.
pub(super) fn exchange(
    address: &str,
    login: &Login,
    mechanism: Mechanism,
    host_name: HostName,
    timeout: Duration,
    mut ask: impl FnMut(Vec<u8>) -> Result<Bytes, ClientError>,
) -> Result<(), ClientError> {
    let (user, password, is_delegation_token) = match login {
        Login::Kerberos(login) => return kerberos::exchange(address, login, host_name, timeout, ask),
        Login::Token(file) => {
            if ask(format!("n,,\x01auth=Bearer {}\x01\x01", security::token(file)?.reveal()).into())?.is_empty() {
                return Ok(());
            }
            // The server has refused the token and expects this byte before it reports the error.
            return ask(vec![1]).and(Err(refused(address, login, "it gave no reason")));
        }
        Login::Password { user, password, is_delegation_token, .. } => (user, password.reveal(), *is_delegation_token),
    };
    let mechanism = match mechanism {
        Mechanism::Plain => return ask(format!("\0{user}\0{password}").into()).map(drop),
        Mechanism::OAuthBearer => return Err(ClientError::NeedsToken),
        Mechanism::Gssapi => {
            return Err(ClientError::Security("GSSAPI needs Kerberos tickets instead of a password".into()));
        }
        Mechanism::ScramSha256 => ScramMechanism::Sha256,
        Mechanism::ScramSha512 => ScramMechanism::Sha512,
    };
    let mut nonce = [0; 24];
    getrandom::fill(&mut nonce).map_err(|why| ClientError::Security(format!("no random numbers: {why}")))?;
    let begin = if is_delegation_token { scram::Client::with_token } else { scram::Client::new };
    let (mut client, first) = begin(mechanism, user, password, &BASE64.encode(nonce));
    let proof = client.answer(&ask(first)?).map_err(|why| refused(address, login, why))?;
    // The server proves that it knows the credential, too.
    client.finish(&ask(proof)?).map_err(|why| refused(address, login, why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use scram::{Challenge, ClientFirst, credential, salt_password};

    #[test]
    fn clients_log_in_with_scram_if_the_server_knows_the_credential() {
        for (mechanism, of_server, is_delegation_token, is_honest) in [
            (Mechanism::ScramSha256, ScramMechanism::Sha256, false, true),
            (Mechanism::ScramSha512, ScramMechanism::Sha512, true, true),
            (Mechanism::ScramSha512, ScramMechanism::Sha512, false, false),
        ] {
            let (user, password) = ("alice".to_owned(), security::Secret::new("secret"));
            let login = Login::Password { user, password, mechanism: Some(mechanism), is_delegation_token };
            let stored = credential(of_server, &salt_password(of_server, b"secret", b"salt", 4_096), b"salt", 4_096);
            let mut challenge: Option<Challenge> = None;
            let done = exchange("a:1", &login, mechanism, HostName::Given, Duration::ZERO, |message| {
                if let Some(challenge) = &challenge {
                    let last =
                        challenge.verify(of_server, &stored, &message).expect("valid").expect("the right password");
                    return Ok(if is_honest { last.into() } else { "v=AAAA".into() });
                }
                let first = ClientFirst::parse(&message).expect("valid");
                assert_eq!((&*first.user, first.is_token), ("alice", is_delegation_token));
                Ok(challenge.insert(Challenge::new(first, "nonce", b"salt", 4_096)).message().to_vec().into())
            });
            assert_eq!(done.is_ok(), is_honest, "the server must prove itself: {done:?}");
        }
    }
}
