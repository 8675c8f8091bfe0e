//! What was written to a log, and what has become of it. Only the acknowledged offsets come from the broker.

use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each record has this header.
pub const HEADER: (&str, &str) = ("origin", "ledger");

#[derive(Clone, Debug)]
pub struct Entry {
    pub offset: i64,
    /// Later than that of each earlier record or marker.
    pub timestamp: i64,
    pub key: String,
    pub value: Option<String>,
    pub is_aborted: bool,
    pub is_removed: bool,
}

impl Entry {
    pub fn is_visible(&self, only_committed: bool) -> bool {
        !(self.is_removed || self.is_aborted && only_committed)
    }

    /// Whether a client's event is this record.
    pub fn matches(&self, event: &Value) -> bool {
        event["offset"] == self.offset
            && event["timestamp"] == self.timestamp
            && event["key"] == self.key
            && event["value"].as_str() == self.value.as_deref()
            && event["headers"] == json!([HEADER])
    }
}

#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub entries: Vec<Entry>,
    /// The offsets of the markers of transactions.
    pub markers: Vec<i64>,
    pub start: i64,
    pub end: i64,
}

impl Ledger {
    pub fn visible(&self, only_committed: bool) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.is_visible(only_committed))
    }

    /// The runs of records after the start that a consumer of committed records does not get.
    pub fn gaps(&self) -> Vec<&[Entry]> {
        let first = self.entries.partition_point(|entry| entry.offset < self.start);
        self.entries[first..].split(|entry| entry.is_visible(true)).filter(|gap| !gap.is_empty()).collect()
    }

    pub fn ends_in_gap(&self) -> bool {
        self.entries.last().is_some_and(|entry| entry.is_removed)
    }

    pub fn remove(&mut self, is_removed: impl Fn(&Entry) -> bool) {
        for entry in &mut self.entries {
            entry.is_removed |= is_removed(entry);
        }
    }

    /// Keeps the last committed record of each key.
    pub fn compact(&mut self) {
        let mut last = BTreeMap::new();
        for entry in self.visible(true) {
            last.insert(entry.key.clone(), entry.offset);
        }
        self.remove(|entry| last.get(&entry.key) != Some(&entry.offset));
    }
}
