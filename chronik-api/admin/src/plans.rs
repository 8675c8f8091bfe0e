//! What the commands share with the console. A change has a plan, which changes nothing, and a function that applies it. Both take
//! a client, print nothing, and return values.

use crate::failure::{self, Failure};
use chronik_client::ClientError;

/// Why a change was not planned or not applied.
#[derive(Debug)]
pub enum Refusal {
    Client(ClientError),
    Other(Failure),
}

impl From<ClientError> for Refusal {
    fn from(why: ClientError) -> Self {
        Self::Client(why)
    }
}

impl From<Failure> for Refusal {
    fn from(why: Failure) -> Self {
        Self::Other(why)
    }
}

impl From<Refusal> for Failure {
    fn from(why: Refusal) -> Self {
        match why {
            Refusal::Client(why) => why.into(),
            Refusal::Other(why) => why,
        }
    }
}

/// What the user should know about a change.
#[derive(Clone, Debug)]
pub enum Remark {
    Warning(String),
    Note(String),
}

impl Remark {
    pub fn print(&self) {
        match self {
            Self::Warning(text) => failure::note(&format!("chronik: warning: {text}")),
            Self::Note(text) => failure::note(text),
        }
    }

    pub fn into_text(self) -> String {
        let (Self::Warning(text) | Self::Note(text)) = self;
        text.trim_start().to_owned()
    }
}

/// A group's name for a command in a message. Clients choose these names, so one that a shell would interpret is left out.
pub(crate) fn group_in_command(name: &str) -> &str {
    let is_plain = !name.starts_with('-') && name.chars().all(|c| c.is_alphanumeric() || "._-:@/+".contains(c));
    if is_plain { name } else { "GROUP" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_message_has_no_name_that_a_shell_interprets() {
        assert_eq!(group_in_command("billing-1.eu"), "billing-1.eu");
        assert_eq!(["a; b", "$(a)", "--help", "a\nb"].map(group_in_command), ["GROUP"; 4]);
    }
}
