//! The flags and commands that help after an error of the client.

use chronik_client::{ClientError, TlsFault};
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::{ErrorCode, Request};
use std::io;

/// The message of the error, followed by what the user can do.
pub fn explained(error: &ClientError) -> String {
    let hint = match error {
        ClientError::Unreachable { why, .. } if why.kind() == io::ErrorKind::ConnectionRefused => {
            "\n  Start a broker with `chronik`, or say where one is with --bootstrap HOST:PORT."
        }
        ClientError::NodeDown { .. } => ": `chronik cluster status` shows the nodes",
        ClientError::Closed { api: ApiVersionsRequest::NAME, .. } => {
            "\n  Perhaps the listener uses TLS: then add --ca FILE, or --tls.\n  \
             A node without a majority also closes connections: ask it with `chronik cluster status --admin HOST:PORT`."
        }
        ClientError::NeedsTls { .. } => ": add --ca FILE with the certificate of its authority, or --tls",
        ClientError::NeedsLogin { .. } => {
            ". Add the options for its mechanism:\n  \
             --user NAME and --password-file FILE for a password, --token-file FILE for OAuth, --mechanism GSSAPI or --keytab \
             FILE for Kerberos."
        }
        ClientError::Closed { api: SaslAuthenticateRequest::NAME, .. } => {
            "\n  The broker cannot check the login now. Its log has the reason. `chronik cluster status --admin HOST:PORT` names \
             a keytab or a replay cache that it cannot use."
        }
        ClientError::NeedsToken => ": --token-file FILE",
        ClientError::Mechanism { mechanism: "GSSAPI", offered, .. } if offered.is_empty() => {
            ": leave out the options for Kerberos"
        }
        ClientError::Mechanism { offered, .. } if offered.is_empty() => ": leave out --user",
        ClientError::Mechanism { mechanism: "GSSAPI", .. } => {
            ": log in with --user or --token-file instead of Kerberos"
        }
        ClientError::Mechanism { offered, .. } if *offered == ["GSSAPI"] => {
            ": log in with --mechanism GSSAPI or --keytab FILE instead of --user or --token-file"
        }
        ClientError::Mechanism { .. } => ": choose one with --mechanism",
        ClientError::Tls { why, .. } => match why {
            TlsFault::Closed => {
                ": then leave out --tls, --ca and --cert.\n  \
                 A node without a majority also closes connections: ask it with `chronik cluster status --admin HOST:PORT`."
            }
            TlsFault::TimedOut => ".\n  A node that waits for its cluster does not answer either. Its log says so.",
            TlsFault::NotUsed => ": leave out --tls, --ca and --cert, or connect to another listener",
            TlsFault::UnknownAuthority => ": name the authority's certificate with --ca FILE",
            TlsFault::NeedsCertificate => ": add --cert FILE and --key FILE",
            TlsFault::NeedsCertificateOrAlgorithm => {
                ": add --cert FILE and --key FILE, or give the listener another key"
            }
            _ => "",
        },
        _ => match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                "\n  `chronik topic list` shows all topics, `chronik topic create` creates one."
            }
            Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                "\n  `chronik topic describe` shows it; with --if-not-exists, an existing topic is no error."
            }
            Some(ErrorCode::GROUP_ID_NOT_FOUND) => "\n  `chronik group list` shows all groups.",
            Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                "\n  `chronik transaction list` shows all transactional ids."
            }
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ) => {
                "\n  An administrator grants rights with `chronik acl add`. A rule that denies wins: `chronik acl list` shows all."
            }
            _ => "",
        },
    };
    format!("{error}{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_commands_name_other_commands() {
        let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let why = ClientError::Refused { doing: "topic orders".into(), code, message: None };
        assert!(!why.to_string().contains("chronik") && explained(&why).contains("chronik topic create"));
    }

    #[test]
    fn a_missing_right_has_a_hint() {
        for code in [
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ] {
            let why = ClientError::Refused { doing: "orders".into(), code, message: None };
            assert!(explained(&why).contains("chronik acl add"), "{code:?}");
        }
    }

    #[test]
    fn a_missing_or_interrupted_login_has_a_hint() {
        assert!(explained(&ClientError::NeedsLogin { address: "a:1".into() }).contains("--keytab FILE for Kerberos"));
        let closed = ClientError::Closed { address: "a:1".into(), api: SaslAuthenticateRequest::NAME };
        assert!(explained(&closed).contains("Its log has the reason"));
    }
}
