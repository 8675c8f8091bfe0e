//! The parameters of `GET /topics/T/records`. Unknown and repeated ones are refused.

use super::cursor::{Cursor, PARTITIONS_MAX, PREFIX};
use chronik_admin::values;
use chronik_client::{EARLIEST, LATEST};
use std::collections::BTreeSet;
use std::time::Duration;

const BYTES_DEFAULT: usize = 1 << 20;
/// A larger `max_bytes` counts as this one. More would not make a reader faster.
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Start {
    /// A timestamp of ListOffsets.
    At(i64),
    Cursor(Cursor),
}

/// How a key or a value is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Text,
    Binary,
    Schema,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    pub(super) from: Start,
    pub(super) partitions: Option<BTreeSet<i32>>,
    pub(super) wait: Option<Duration>,
    pub(super) bytes_max: usize,
    pub(super) key_format: Format,
    pub(super) value_format: Format,
}

impl Query {
    /// The error is a message for users.
    pub fn parse(text: &str, now_ms: i64) -> Result<Self, String> {
        let mut query = Self {
            from: Start::At(EARLIEST),
            partitions: None,
            wait: None,
            bytes_max: BYTES_DEFAULT,
            key_format: Format::Text,
            value_format: Format::Json,
        };
        let mut seen = BTreeSet::new();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            let set =
                if seen.insert(name.clone()) { query.set(&name, &value, now_ms) } else { Err("give it once".into()) };
            set.map_err(|why| format!("The parameter {name:.40}={value:.40} is invalid: {why:.400}."))?;
        }
        Ok(query)
    }

    fn set(&mut self, name: &str, value: &str, now_ms: i64) -> Result<(), String> {
        match (name, value) {
            ("from", "earliest") => self.from = Start::At(EARLIEST),
            ("from", "latest") => self.from = Start::At(LATEST),
            ("from", _) if value.starts_with(PREFIX) => self.from = Start::Cursor(Cursor::parse(value)?),
            ("from", _) => {
                let time = values::time(value, now_ms)
                    .map_err(|why| format!("write earliest, latest, a cursor or a time. {why}"));
                self.from = Start::At(time?.max(0));
            }
            ("partition", _) => {
                let why = || format!("write up to {PARTITIONS_MAX} partitions, like 3 or 0,2,10-19");
                self.partitions = Some(partitions(value).ok_or_else(why)?);
            }
            ("wait", _) => self.wait = Some(value.parse().map(Duration::from_secs).or_else(|_| values::span(value))?),
            ("max_bytes", _) => self.bytes_max = values::size(value)?.min(BYTES_MAX as u64) as usize,
            ("format", _) => self.value_format = format(value)?,
            ("key_format", _) => self.key_format = format(value)?,
            _ => return Err("the parameters are from, partition, wait, max_bytes, format and key_format".into()),
        }
        Ok(())
    }
}

fn format(name: &str) -> Result<Format, &'static str> {
    match name {
        "json" => Ok(Format::Json),
        "text" => Ok(Format::Text),
        "binary" => Ok(Format::Binary),
        "schema" => Ok(Format::Schema),
        _ => Err("write json, text, binary or schema"),
    }
}

fn partitions(list: &str) -> Option<BTreeSet<i32>> {
    let mut named = Vec::new();
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let range = first.parse::<i32>().ok()?..=last.parse().ok()?;
        named.extend(range.clone().take(PARTITIONS_MAX + 1));
        if range.is_empty() || named.len() > PARTITIONS_MAX {
            return None;
        }
    }
    Some(BTreeSet::from_iter(named))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn parameters_are_read_or_refused_with_a_remedy() {
        let query = Query::parse("from=10m&partition=7,0-2&wait=5&max_bytes=1GiB&format=text", NOW_MS).expect("valid");
        assert_eq!((query.from, query.partitions), (Start::At(NOW_MS - 600_000), Some([0, 1, 2, 7].into())));
        assert_eq!(
            (query.wait, query.bytes_max, query.value_format),
            (Some(Duration::from_secs(5)), BYTES_MAX, Format::Text)
        );
        for (text, remedy) in [
            ("from=42", "before 1990"),
            ("from=-2", "write earliest"),
            ("from=cAAAA", "not a cursor"),
            ("partition=0-1000", "up to 1000"),
            ("partition=0-2147483647", "up to 1000"),
            ("partition=2-1", "like 3"),
            ("partition=0--1", "like 3"),
            ("wait=1&wait=2", "once"),
            ("max_bytes=0", "above 0"),
            ("format=avro", "or schema"),
            ("offset=1", "the parameters are"),
        ] {
            let why = Query::parse(text, NOW_MS).expect_err(text);
            assert!(why.contains(remedy), "{text}: {why}");
        }
    }
}
