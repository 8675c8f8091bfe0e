//! Why a topic takes no dead letters. The broker, its status, the commands and the web page use the same sentences.

use crate::metadata::Topic;
use crate::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION};

/// The configuration of a group that names its dead-letter topic.
pub const LETTERS: &str = "errors.deadletterqueue.topic.name";
/// The configuration of a topic that allows dead letters.
pub const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";
const PREFIX_KEY: &str = "groups.share.dead_letter_prefix";
pub const DEFAULT_PREFIX: &str = "dlq.";

/// A node knows its configuration. Commands know only the defaults, since brokers do not describe these keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker<'a> {
    /// The feature level has no dead letters.
    FeatureLevel,
    /// The name lacks this prefix of the node.
    Prefix(&'a str),
    DefaultPrefix,
    Missing,
    MissingUnlessCreated,
    NotEnabled,
    Mirrored,
}

impl<'a> Blocker<'a> {
    /// All that keeps a node with this prefix from writing letters to the topic of this name.
    pub fn all(name: &str, topic: Option<&Topic>, prefix: &'a str) -> impl Iterator<Item = Self> + use<'a> {
        let is_mirrored = topic.and_then(Topic::mirror_state).is_some_and(|state| !state.accepts_writes());
        let all = [
            (!name.starts_with(prefix)).then_some(Self::Prefix(prefix)),
            topic.is_none().then_some(Self::Missing),
            topic.is_some_and(|topic| !topic.config.takes_dead_letters).then_some(Self::NotEnabled),
            is_mirrored.then_some(Self::Mirrored),
        ];
        all.into_iter().flatten()
    }

    /// The cause and the remedy. The text continues "The dead-letter topic NAME".
    pub fn text(self, topic: &str) -> String {
        let command = self.command(topic).unwrap_or_default();
        match self {
            Self::FeatureLevel => {
                format!("is not used. Failed records get no letters until `{command}` raises {SHARE_VERSION} to {DEAD_LETTERS_SINCE}")
            }
            Self::Prefix(prefix) => format!(
                "does not begin with `{prefix}`. Failed jobs wait until the group has a topic that does, or the brokers have \
                 another {PREFIX_KEY}"
            ),
            Self::DefaultPrefix => format!(
                "does not begin with `{DEFAULT_PREFIX}`. Failed jobs wait until the group has a topic that does, unless the \
                 brokers have another {PREFIX_KEY}"
            ),
            Self::Missing => format!("does not exist. Failed jobs wait until `{command}`"),
            Self::MissingUnlessCreated => {
                format!("does not exist. Unless the brokers are set to create it, failed jobs wait until `{command}`")
            }
            Self::NotEnabled => format!("is not enabled. Failed jobs wait until `{command}`"),
            Self::Mirrored => {
                "is mirrored and takes no records now. Failed jobs wait until it is switched, or the group has another topic"
                    .into()
            }
        }
    }

    /// The command that ends it, if no choice is needed.
    pub fn command(self, topic: &str) -> Option<String> {
        match self {
            Self::FeatureLevel => Some("chronik cluster upgrade --finalize".into()),
            Self::Missing | Self::MissingUnlessCreated => {
                Some(format!("chronik topic create {topic} --config {TAKES_LETTERS}=true"))
            }
            Self::NotEnabled => Some(format!("chronik topic configure {topic} {TAKES_LETTERS}=true")),
            Self::Prefix(_) | Self::DefaultPrefix | Self::Mirrored => None,
        }
    }
}
