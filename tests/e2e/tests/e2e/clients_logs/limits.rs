//! What clients read wrongly from Kafka, too. `chronik-api/docs/compatibility.md` has the same list.

use super::ledger::Ledger;
use super::reader::{Start, Way};
use serde_json::Value;

pub struct Limit {
    pub client: &'static str,
    pub what: &'static str,
    /// Undoes the client's mistake, so that the rest of the read is still compared.
    pub correct: fn(&mut Vec<Value>, &Ledger, Way),
}

pub const LIMITS: &[Limit] = &[
    Limit { client: "kafka-go", what: "delivers markers as records", correct: drop_markers },
    Limit { client: "kafka-go", what: "delivers aborted records", correct: drop_aborted },
    Limit { client: "kafkajs", what: "delivers aborted records", correct: drop_aborted_of_partial_responses },
];

/// The clients and logs of which a read may fail, if it fails in the same way on Kafka.
pub const STOPS: &[(&str, &str)] = &[
    // It does not pass the removed end of a compressed batch if the response has no further record.
    ("kafka-go", "compressed"),
];

fn drop_markers(records: &mut Vec<Value>, ledger: &Ledger, _: Way) {
    records.retain(|record| !ledger.markers.iter().any(|marker| record["offset"] == *marker));
}

fn drop_aborted(records: &mut Vec<Value>, ledger: &Ledger, way: Way) {
    if way.only_committed {
        records.retain(|record| !ledger.visible(false).any(|entry| entry.is_aborted && entry.matches(record)));
    }
}

/// kafkajs takes at most one aborted transaction from a response's list for each record. That is too few if the response begins
/// inside several of them.
fn drop_aborted_of_partial_responses(records: &mut Vec<Value>, ledger: &Ledger, way: Way) {
    if way.fetch_bytes.is_some() || !matches!(way.start, Start::Beginning) {
        drop_aborted(records, ledger, way);
    }
}
