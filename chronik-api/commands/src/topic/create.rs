//! `chronik topic create`.

use crate::ClientArgs;
use crate::hints::explained;
use crate::output::{self, Failure};
use chronik_client::{Client, ClientError, Role, Topic};
use chronik_core::metadata::names::check_topic_name;
use chronik_proto_kafka::ErrorCode;
use serde_json::{Value, json};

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

/// The JSON is an object for one name, and a list for several.
pub(super) fn run(names: &[String], new: &NewTopic, args: &ClientArgs) -> Result<(), Failure> {
    new.check().map_err(Failure::usage)?;
    if let [name] = names {
        let (json, line) = create(&mut args.connect()?, name, new)?;
        return args.say(json, &line);
    }
    // A configuration without --config must not leave a topic that lacks it.
    for name in names {
        check_topic_name(name).map_err(|why| {
            let hint = if name.contains('=') { "\n  Write --config before each configuration." } else { "" };
            Failure::usage(format!("no topic was created, because of the name {name}: {why}{hint}"))
        })?;
    }
    let mut client = args.connect()?;
    let mut results = Vec::new();
    let mut failed = Vec::new();
    let mut left = super::without_repeats(names).into_iter();
    for name in left.by_ref() {
        match create(&mut client, name, new) {
            Ok((json, _)) if args.json => results.push(json),
            // A closed output must not keep the other topics from being created.
            Ok((_, line)) => _ = output::line(&line),
            Err(why) => {
                results.push(json!({ "topic": name, "created": false, "error": explained(&why) }));
                failed.push(explained(&why));
                // Each further topic would wait for the time-out, too.
                if why.is_transient() {
                    break;
                }
            }
        }
    }
    for name in left {
        results.push(json!({ "topic": name, "created": false, "error": "not attempted" }));
        failed.push(format!("topic {name} was not attempted"));
    }
    let printed = if args.json { output::json(results) } else { Ok(()) };
    Failure::all(failed).and(printed)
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

/// Returns the result as JSON and as a line.
fn create(client: &mut Client, name: &str, new: &NewTopic) -> Result<(Value, String), ClientError> {
    let existed = apply(client, name, new)?;
    let described = wait_for_leaders(client, name)?;
    let id = described.as_ref().map(|topic| topic.id.to_string());
    let partitions = described.map(|topic| topic.leaders.len());
    let what = if existed { "exists already" } else { "created" };
    let details = partitions.map_or("; this user may not describe it".into(), |count| format!(", partitions: {count}"));
    let json = json!({ "topic": name, "id": id, "partitions": partitions, "created": !existed });
    Ok((json, format!("topic {name} {what}{details}")))
}
