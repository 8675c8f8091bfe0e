//! Selects an offset in each partition of a topic: where to begin to read, where to set a group, and up to where to
//! delete.

use crate::failure::Failure;
use crate::values;
use chronik_client::{Client, ClientError, EARLIEST, LATEST, Topic};
use std::collections::BTreeMap;

/// An offset in a partition, and the ends of its log.
#[derive(Clone, Copy)]
pub struct Found {
    pub start: i64,
    pub end: i64,
    pub offset: i64,
}

impl Found {
    /// The nearest offset inside the log.
    pub fn inside(self) -> i64 {
        self.offset.clamp(self.start, self.end.max(self.start))
    }
}

/// Specifies an offset in the log of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    Earliest,
    Latest,
    At(i64),
    /// This number of records before the end.
    BeforeEnd(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl OffsetSpec {
    /// Parses an offset, a negative number that counts from the end, or a word for one end of the log.
    pub fn parse(text: &str) -> Result<Self, String> {
        match (text.parse::<i64>(), text.to_ascii_lowercase().as_str()) {
            (Ok(offset @ 0..), _) => Ok(Self::At(offset)),
            (Ok(offset), _) => Ok(Self::BeforeEnd(offset.saturating_neg())),
            (_, "beginning" | "start" | "earliest") => Ok(Self::Earliest),
            (_, "end" | "latest") => Ok(Self::Latest),
            _ => Err("write an offset, a negative number that counts from the end, beginning or end".into()),
        }
    }

    /// Specifies the offset at the time that an option contains.
    pub fn at_time(option: &str, text: &str, now_ms: i64) -> Result<Self, Failure> {
        values::time(text, now_ms).map(Self::Time).map_err(|why| Failure::usage(format!("{option}: {why}")))
    }

    /// Finds this offset in each partition.
    pub fn find(self, client: &mut Client, topic: &Topic) -> Result<BTreeMap<i32, Found>, ClientError> {
        let mut ask = |timestamp| client.offsets(topic, timestamp);
        let all = [ask(EARLIEST)?, ask(self.timestamp())?, ask(LATEST)?];
        let found = |partition: &i32| {
            let [start, found, end] = all.each_ref().map(|offsets| offsets.get(partition).copied().unwrap_or(0));
            (*partition, Found { start, end, offset: self.resolve(found, end) })
        };
        Ok(topic.leaders.keys().map(found).collect())
    }

    /// The timestamp to ask brokers for, as in [`Client::offsets`].
    pub fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Earliest | OffsetSpec::BeforeEnd(_) => EARLIEST,
            OffsetSpec::Latest | OffsetSpec::At(_) => LATEST,
            OffsetSpec::Time(time) => time,
        }
    }

    /// The offset that this specifies in a partition. `found` is the offset for [`OffsetSpec::timestamp`].
    pub fn resolve(self, found: i64, end: i64) -> i64 {
        match self {
            OffsetSpec::At(offset) => offset,
            OffsetSpec::BeforeEnd(count) => end.saturating_sub(count).max(found),
            // −1 means that there is no such record, so the next one is the first.
            OffsetSpec::Time(_) if found < 0 => end,
            OffsetSpec::Earliest | OffsetSpec::Latest | OffsetSpec::Time(_) => found,
        }
    }
}
