//! Why the dead letters of a share group would not be written.

use chronik_admin::configs::Owner;
use chronik_admin::group::losses::value;
use chronik_client::{Client, To};
use chronik_core::metadata::dead_letters::{Blocker, DEFAULT_PREFIX, TAKES_LETTERS};
use chronik_core::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;

/// All that a command can find out without a controller. What the user may not read is not checked.
pub(super) fn blockers(client: &mut Client, to: To, topic: &str) -> Vec<Blocker<'static>> {
    let mut found = Vec::new();
    if share_level(client, to).is_some_and(|level| level < DEAD_LETTERS_SINCE) {
        found.push(Blocker::FeatureLevel);
    }
    if !topic.starts_with(DEFAULT_PREFIX) {
        found.push(Blocker::DefaultPrefix);
    }
    match Owner::Topic(topic).describe(client, to, &[TAKES_LETTERS]) {
        Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
            found.push(Blocker::MissingUnlessCreated);
        }
        Ok(configs) if value(&configs, TAKES_LETTERS).eq_ignore_ascii_case("false") => found.push(Blocker::NotEnabled),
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
