//! Why the dead letters of a share group would not be written. Commands and the web page use the same sentences.

use super::losses::value;
use crate::configs::Owner;
use chronik_client::{Client, To};
use chronik_core::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;

/// The configuration of a group that names its dead-letter topic.
pub const LETTERS: &str = "errors.deadletterqueue.topic.name";
pub(super) const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";
const PREFIX_KEY: &str = "groups.share.dead_letter_prefix";
const DEFAULT_PREFIX: &str = "dlq.";

/// A node knows its configuration. Commands know only the defaults, since brokers do not describe these keys.
#[derive(Clone, Copy, Debug)]
pub enum Hindrance<'a> {
    /// The feature level has no dead letters.
    FeatureLevel,
    /// The name lacks this prefix of the node.
    Prefix(&'a str),
    DefaultPrefix,
    /// The topic is missing, and the node does not create it.
    Missing,
    MissingUnlessCreated,
    NotEnabled,
    Mirrored,
}

impl Hindrance<'_> {
    /// The cause and the remedy. The text continues "The dead-letter topic NAME".
    pub fn text(self, topic: &str) -> String {
        let creation = format!("`chronik topic create {topic} --config {TAKES_LETTERS}=true`");
        match self {
            Self::FeatureLevel => format!(
                "is not used. Failed records get no letters until `chronik cluster upgrade --finalize` raises \
                 {SHARE_VERSION} to {DEAD_LETTERS_SINCE}"
            ),
            Self::Prefix(prefix) => format!(
                "does not begin with `{prefix}`, so letters are lost until the group has a topic that does, or the brokers \
                 have another {PREFIX_KEY}"
            ),
            Self::DefaultPrefix => format!(
                "does not begin with `{DEFAULT_PREFIX}`, so letters are lost until the group has a topic that does, unless \
                 the brokers have another {PREFIX_KEY}"
            ),
            Self::Missing => format!("does not exist. Letters are lost until {creation}"),
            Self::MissingUnlessCreated => {
                format!("does not exist. Unless the brokers are set to create it, letters are lost until {creation}")
            }
            Self::NotEnabled => {
                format!("is not enabled. Letters are lost until `chronik topic configure {topic} {TAKES_LETTERS}=true`")
            }
            Self::Mirrored => {
                "is mirrored and takes no records. Letters wait until it is switched, or the group has another topic"
                    .into()
            }
        }
    }
}

/// All that a command can find out without a controller. What the user may not read is not checked.
pub(super) fn hindrances(client: &mut Client, to: To, topic: &str) -> Vec<Hindrance<'static>> {
    let mut found = Vec::new();
    if share_level(client, to).is_some_and(|level| level < DEAD_LETTERS_SINCE) {
        found.push(Hindrance::FeatureLevel);
    }
    if !topic.starts_with(DEFAULT_PREFIX) {
        found.push(Hindrance::DefaultPrefix);
    }
    match Owner::Topic(topic).describe(client, to, &[TAKES_LETTERS]) {
        Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
            found.push(Hindrance::MissingUnlessCreated);
        }
        Ok(configs) if value(&configs, TAKES_LETTERS).eq_ignore_ascii_case("false") => {
            found.push(Hindrance::NotEnabled)
        }
        _ => {}
    }
    found
}

fn share_level(client: &mut Client, to: To) -> Option<i16> {
    let (client_software_name, client_software_version) = ("chronik".into(), env!("CARGO_PKG_VERSION").into());
    let request = ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    let features = client.ask(to, &request).ok()?.finalized_features;
    features.iter().find(|it| *it.name == *SHARE_VERSION).map(|it| it.max_version_level)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_default_prefix_is_that_of_the_brokers() {
        assert_eq!(super::DEFAULT_PREFIX, chronik_config::Config::default().groups.share.dead_letter_prefix);
    }
}
