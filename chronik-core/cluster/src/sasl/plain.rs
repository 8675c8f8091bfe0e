//! PLAIN (RFC 4616): the client sends its password.

use std::fmt;

/// A client's message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PlainMessage<'a> {
    /// The identity that the client wants to have; empty if it names none.
    pub authorization_id: &'a str,
    pub user: &'a str,
    pub password: &'a str,
}

/// Hides the password.
impl fmt::Debug for PlainMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainMessage").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Why a message is invalid. The text contains nothing of the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid PLAIN message: {0}")]
pub struct BadMessage(&'static str);

impl<'a> PlainMessage<'a> {
    pub fn parse(message: &'a [u8]) -> Result<Self, BadMessage> {
        let message = std::str::from_utf8(message).map_err(|_| BadMessage("it is not UTF-8"))?;
        let mut parts = message.split('\0');
        let (Some(authorization_id), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(BadMessage("it does not have three parts"));
        };
        if user.is_empty() || password.is_empty() {
            return Err(BadMessage("the user name or the password is empty"));
        }
        Ok(Self { authorization_id, user, password })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_rfc_is_parsed_and_the_password_is_not_shown() {
        let message = PlainMessage::parse(b"Ursel\0Kurt\0xipj3plmq").expect("valid");
        let expected = PlainMessage { authorization_id: "Ursel", user: "Kurt", password: "xipj3plmq" };
        assert_eq!(message, expected);
        assert_eq!(format!("{message:?}"), "PlainMessage { user: \"Kurt\", .. }");
    }

    #[test]
    fn invalid_messages_are_refused() {
        for wrong in [&b""[..], b"\0", b"\0user", b"\0user\0", b"\0\0pass", b"\0user\0pass\0", b"\0us\xffer\0pass"] {
            assert!(PlainMessage::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
