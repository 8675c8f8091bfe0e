//! The client's message of OAUTHBEARER (RFC 7628).

use std::fmt;

/// The client's first message.
#[derive(Clone, PartialEq, Eq)]
pub struct BearerMessage<'a> {
    /// The identity that the client wants to have; empty if it names none.
    pub authorization_id: String,
    pub token: &'a str,
}

/// Hides the token.
impl fmt::Debug for BearerMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BearerMessage").field("authorization_id", &self.authorization_id).finish_non_exhaustive()
    }
}

/// Why a message is invalid. The text contains nothing of the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid OAUTHBEARER message: {0}")]
pub struct BadMessage(&'static str);

impl<'a> BearerMessage<'a> {
    pub fn parse(message: &'a [u8]) -> Result<Self, BadMessage> {
        let message = std::str::from_utf8(message).map_err(|_| BadMessage("it is not UTF-8"))?;
        let (header, pairs) = message.split_once('\x01').ok_or(BadMessage("there is nothing after the GS2 header"))?;
        let authorization_id = match header.strip_prefix("n,").and_then(|header| header.strip_suffix(',')) {
            Some("") => String::new(),
            Some(identity) => {
                let name = identity.strip_prefix("a=").ok_or(BadMessage("the GS2 header is invalid"))?;
                name.replace("=2C", ",").replace("=3D", "=")
            }
            None => return Err(BadMessage("it does not begin with a GS2 header without channel binding")),
        };
        // Each pair ends with the separator, and so does the whole message.
        let pairs = pairs.strip_suffix("\x01\x01").ok_or(BadMessage("it does not end with two separators"))?;
        let mut auth = None;
        for pair in pairs.split('\x01') {
            // Kafka's extensions are accepted and, as in Kafka by default, not used.
            let (key, value) = pair.split_once('=').ok_or(BadMessage("a pair has no value"))?;
            if key == "auth" && auth.replace(value).is_some() {
                return Err(BadMessage("there are two tokens"));
            }
        }
        let (scheme, token) = auth.and_then(|auth| auth.split_once(' ')).ok_or(BadMessage("there is no token"))?;
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(BadMessage("the token is no bearer token"));
        }
        Ok(Self { authorization_id, token: token.trim_start_matches(' ') })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_of_the_rfc_is_parsed_and_the_token_is_not_shown() {
        // RFC 7628, section 4.1.
        let text = b"n,a=user@example.com,\x01host=server.example.com\x01port=143\x01auth=Bearer vF9dft4qmTc2\x01\x01";
        let message = BearerMessage::parse(text).expect("valid");
        assert_eq!((&*message.authorization_id, message.token), ("user@example.com", "vF9dft4qmTc2"));
        assert!(!format!("{message:?}").contains("vF9"));
        let kafkas = BearerMessage::parse(b"n,,\x01auth=Bearer abc\x01\x01").expect("valid");
        assert_eq!((&*kafkas.authorization_id, kafkas.token), ("", "abc"));
    }

    #[test]
    fn invalid_and_truncated_messages_are_refused() {
        let valid = b"n,a=x,\x01auth=Bearer abc\x01\x01";
        for end in 0..valid.len() {
            assert!(BearerMessage::parse(&valid[..end]).is_err(), "{end}");
        }
        for wrong in [
            "p=tls-exporter,,\x01auth=Bearer abc\x01\x01",
            "n,x,\x01auth=Bearer abc\x01\x01",
            "n,,\x01auth=Basic abc\x01\x01",
            "n,,\x01auth\x01\x01",
            "n,,\x01host=a\x01\x01",
            "n,,\x01auth=Bearer a\x01auth=Bearer b\x01\x01",
        ] {
            assert!(BearerMessage::parse(wrong.as_bytes()).is_err(), "{wrong:?}");
        }
    }
}
