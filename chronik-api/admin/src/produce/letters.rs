//! Finds the record that a dead letter (KIP-1191) names in its headers.

use chronik_client::uncommitted::{self, Uncommitted};
use chronik_client::{Client, ClientError, Topic};
use chronik_proto_kafka::ErrorCode;
use std::str::FromStr;

/// The names of the headers that the broker adds to a letter begin with this.
pub const PREFIX: &str = "__dlq.errors.";

/// Whether a header is one that the broker adds to a letter.
pub fn is_own_header(name: &[u8]) -> bool {
    name.starts_with(PREFIX.as_bytes())
}

/// The topic, partition and offset of the record that a letter is about.
#[derive(Debug, PartialEq, Eq)]
pub struct Original {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

impl Original {
    /// `None` if these are not the headers of a letter.
    pub fn named_by<B: AsRef<[u8]>>(headers: &[(B, Option<B>)]) -> Option<Self> {
        let topic = named(headers, "topic")?;
        Some(Self { topic, partition: named(headers, "partition")?, offset: named(headers, "offset")? })
    }

    /// `None` if the record is committed or gone, or if the user may not read it. `known` has the leaders to ask first.
    pub fn state(&self, client: &mut Client, known: &Topic) -> Result<Option<Uncommitted>, ClientError> {
        let ask = |client: &mut Client, topic: &Topic| {
            let led = topic.partitions().into_iter().find(|led| led.id.partition == self.partition);
            led.map_or(Ok(None), |led| uncommitted::of_record(client, &led, self.offset))
        };
        let state = match ask(client, known) {
            Err(why) if why.is_transient() => client.retry_anywhere(|client| {
                let described = client.describe_topic(&self.topic, false)?;
                ask(client, &Topic::new(&self.topic, &described))
            }),
            state => state,
        };
        match state {
            Err(why) if why.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(None),
            state => state,
        }
    }
}

fn named<T: FromStr, B: AsRef<[u8]>>(headers: &[(B, Option<B>)], name: &str) -> Option<T> {
    let is_it = |other: &B| other.as_ref().strip_prefix(PREFIX.as_bytes()) == Some(name.as_bytes());
    let (_, value) = headers.iter().rfind(|(other, _)| is_it(other))?;
    str::from_utf8(value.as_ref()?.as_ref()).ok()?.parse().ok()
}
