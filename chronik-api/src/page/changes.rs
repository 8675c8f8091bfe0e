//! What the page can change on a broker for development: topics, records and the offsets of groups.
//!
//! The page does it as a Kafka client of this broker, so all checks and limits for clients apply.

use super::guard::Visitor;
use super::{DATA, Page};
use crate::cluster::StartOptions;
use crate::config::{Config, Listener};
use crate::http::router::Takes;
use crate::http::{self, Answer, Error, Response, refuse};
use chronik_client::offsets::Offsets;
use chronik_client::producer::{Acks, Origin, Producer};
use chronik_client::{Client, ClientError, EARLIEST, LATEST, Role, To, check, groups};
use chronik_commands::java_types::JavaType;
use chronik_core::batch::{Compression, RecordOut};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use hyper::body::Incoming;
use hyper::{Request, StatusCode, Uri};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// For each request to a broker. Below the time-out of the browser's request.
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MS: i32 = TIMEOUT.as_millis() as i32;

/// Whether the page may change anything: the broker was started for development, and every process of this machine, and no
/// other, can do the same as a Kafka client.
pub(super) fn are_allowed(config: &Config, options: &StartOptions) -> bool {
    let is_open = |it: &Listener| it.listen.is_loopback() && it.is_plain();
    (options.development || options.faults.is_some())
        && config.admin.listen.is_loopback()
        && config.listeners().iter().all(is_open)
        && !config.authorization.enabled
}

#[derive(Debug, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
enum Change {
    CreateTopic {
        topic: String,
        partitions: i32,
        compact: bool,
    },
    DeleteTopic {
        topic: String,
    },
    /// Without a partition, the key chooses it.
    WriteRecord {
        topic: String,
        partition: Option<i32>,
        key: Option<String>,
        value: String,
        key_type: Option<JavaType>,
        value_type: Option<JavaType>,
    },
    ResetGroup {
        group: String,
        to: Position,
    },
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Position {
    Start,
    End,
}

impl Page {
    /// Whether a POST request is one for [`Page::change`].
    pub fn takes_changes(&self, uri: &Uri) -> bool {
        self.allows_changes && uri.path().strip_prefix(DATA) == Some("change")
    }

    /// Checks the client, and carries out its change.
    pub async fn change(&self, request: Request<Incoming>, visitor: &Visitor) -> Response {
        let (head, body) = request.into_parts();
        let changed = async {
            self.guard.check_changes(&head.headers, visitor)?;
            self.apply(&Takes::JSON.read(&head.headers, body).await?).await
        };
        changed.await.unwrap_or_else(Error::into_json)
    }

    pub(crate) async fn apply(&self, body: &[u8]) -> Answer {
        let change: Change = serde_json::from_slice(body)
            .or_else(|why| refuse(StatusCode::BAD_REQUEST, format!("This is no change: {why}")))?;
        let address = self.kafka.to_string();
        // There are at most as many as connections to the admin endpoint.
        let applied = tokio::task::spawn_blocking(move || change.apply(&mut Client::connect(&address, TIMEOUT)?)).await;
        let applied = applied.map_err(|why| why.to_string()).and_then(|done| done.map_err(|why| why.to_string()));
        // The next update of the page shall show the change.
        self.cache.clear();
        self.sampler.expire();
        let done = applied.or_else(|why| refuse(StatusCode::CONFLICT, why))?;
        http::json(StatusCode::OK, json!({ "done": done }))
    }
}

impl Change {
    /// Returns a sentence for the user.
    fn apply(self, client: &mut Client) -> Result<String, Arc<ClientError>> {
        Ok(match self {
            Self::CreateTopic { topic, partitions, compact } => {
                let policy = compact.then(|| ("cleanup.policy".into(), "compact".into()));
                client.create_topic(Role::Fixed(To::Any), &topic, (partitions, -1), Vec::from_iter(policy))?;
                format!("Topic {topic} was created.")
            }
            Self::DeleteTopic { topic } => delete_topic(client, &topic)?,
            Self::WriteRecord { topic, partition, key, value, key_type, value_type } => {
                let key = key.map(|key| encoded("key", key, key_type)).transpose()?;
                write(client, &topic, partition, key.as_deref(), &encoded("value", value, value_type)?)?
            }
            Self::ResetGroup { group, to } => reset(client, &group, to)?,
        })
    }
}

fn delete_topic(client: &mut Client, name: &str) -> Result<String, ClientError> {
    let topics = vec![DeleteTopicState { name: Some(name.into()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    for deleted in client.ask(To::Any, &request)?.responses {
        check(deleted.error_code, deleted.error_message.as_ref(), || format!("Topic {name} was not deleted"))?;
    }
    Ok(format!("Topic {name} was deleted."))
}

/// The bytes of a key or a value. `part` says which it is.
fn encoded(part: &str, text: String, of_type: Option<JavaType>) -> Result<Vec<u8>, ClientError> {
    let Some(of_type) = of_type else { return Ok(text.into_bytes()) };
    let refused = |why| {
        ClientError::refused("The record was not written", ErrorCode::INVALID_RECORD, format!("its {part} {why}"))
    };
    of_type.write(text.as_bytes()).map_err(refused)
}

fn write(
    client: &mut Client,
    name: &str,
    partition: Option<i32>,
    key: Option<&[u8]>,
    value: &[u8],
) -> Result<String, Arc<ClientError>> {
    let mut producer = Producer::new(client, name, false, Compression::None, Acks::All)?;
    let record = RecordOut { key, value: Some(value), ..RecordOut::default() };
    let pushed = producer.push(client, partition, &record, Origin::default());
    pushed.and_then(|()| producer.flush(client)).map_err(|unwritten| unwritten.why)?;
    let (index, offset) = producer.written().offsets.first_key_value().unwrap_or((&0, &-1));
    Ok(format!("The record has offset {offset} in partition {index}."))
}

fn reset(client: &mut Client, group: &str, to: Position) -> Result<String, ClientError> {
    let offsets = Offsets::of(groups::find(client, group)?.kind);
    let topics: BTreeSet<String> = offsets.read(client, group)?.into_keys().map(|(topic, _)| topic).collect();
    if topics.is_empty() {
        let why = format!("it has no {} offsets", offsets.name());
        return Err(ClientError::refused(format!("Group {group} was not reset"), ErrorCode::GROUP_ID_NOT_FOUND, why));
    }
    let (timestamp, place) = match to {
        Position::Start => (EARLIEST, "start"),
        Position::End => (LATEST, "end"),
    };
    let mut wanted = Vec::new();
    for name in &topics {
        let topic = client.topic(name, false)?;
        wanted.extend(
            client.offsets(&topic, timestamp)?.into_iter().map(|(index, offset)| (name.as_str(), index, offset)),
        );
    }
    offsets.set(client, group, wanted.into_iter())?;
    Ok(format!("The group continues at the {place} of its topics."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_broker_on_loopback_allows_changes() {
        let options = StartOptions { development: true, ..StartOptions::default() };
        assert!(are_allowed(&Config::default(), &options));
        let others: [fn(&mut Config); 4] = [
            |config| config.admin.listen.host = "0.0.0.0".into(),
            |config| config.kafka.listen.host = "0.0.0.0".into(),
            |config| config.kafka.tls.cert = Some("node.pem".into()),
            |config| config.authorization.enabled = true,
        ];
        for (number, change) in others.into_iter().enumerate() {
            let mut config = Config::default();
            change(&mut config);
            assert!(!are_allowed(&config, &options), "change {number}");
        }
    }
}
