//! Creates a topic, and waits for its leaders.

use chronik_client::{Client, ClientError, Role, Topic};
use chronik_proto_kafka::ErrorCode;

/// What all topics of one command get.
pub struct NewTopic {
    pub partitions: i32,
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
    pub if_not_exists: bool,
}

impl NewTopic {
    /// Refuses two values for one configuration. A broker would take the last one.
    pub fn check(&self) -> Result<(), String> {
        let mut values = std::collections::BTreeMap::new();
        self.configs.iter().try_for_each(|(name, value)| match values.insert(name, value) {
            Some(other) if other != value => Err(format!("{name} is given twice, as {other} and as {value}: give one")),
            _ => Ok(()),
        })
    }
}

/// Returns whether the topic existed.
pub fn apply(client: &mut Client, name: &str, new: &NewTopic) -> Result<bool, ClientError> {
    let counts = (new.partitions, new.replication_factor);
    match client.create_topic(Role::Controller, name, counts, new.configs.clone()) {
        Ok(()) => Ok(false),
        Err(why) if new.if_not_exists && why.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Ok(true),
        Err(why) => Err(why),
    }
}

/// Waits until all partitions have leaders, so that scripts can use the topic immediately. `None` if the user may not describe
/// the topic: the right to create it does not include that.
pub fn wait_for_leaders(client: &mut Client, name: &str) -> Result<Option<Topic>, ClientError> {
    match client.retry(|client| client.topic(name, false)) {
        Err(why) if why.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(None),
        described => described.map(Some),
    }
}
