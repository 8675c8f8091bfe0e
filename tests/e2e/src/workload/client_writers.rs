//! Writers in other languages, which run the command `sequence` (see `clients/python/common.py`).

use super::{KEYS, PARTITIONS, TOPIC, Written};
use crate::client::{self, Client, Running};
use crate::cluster::Cluster;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// The client programs that have this command.
pub const NAMES: [&str; 2] = ["java", "franz-go"];

/// A client program that writes until [`ClientWriter::finish`].
pub struct ClientWriter {
    name: &'static str,
    running: Running,
}

/// Starts all client programs that this machine has, and waits until each has an acknowledgement from every partition.
/// Until then its order is not protected, as in Kafka: a leader accepts any sequence number from a producer that it does not
/// know. If the leader changes while the first batch is on its way, a later one can overtake it.
///
/// Each pauses this long after ten values.
pub fn start(cluster: &Cluster, pause: Duration) -> Vec<ClientWriter> {
    // The same timeout as for the other clients: a paused node does not respond.
    start_at(&cluster.bootstrap(), &NAMES, pause, "10000")
}

/// The same for some programs. The request timeout is that of Java.
pub fn start_at(bootstrap: &str, names: &[&'static str], pause: Duration, timeout_ms: &str) -> Vec<ClientWriter> {
    let begin = |name: &'static str| {
        let of_java = [("idempotent", "true"), ("request-timeout-ms", timeout_ms)];
        let more: &[_] = if name == "java" { &of_java } else { &[] };
        Some(ClientWriter::start(&client::client(name)?, name, bootstrap, pause, more))
    };
    let writers: Vec<ClientWriter> = names.iter().copied().filter_map(begin).collect();
    writers.iter().for_each(ClientWriter::wait_for_each_partition);
    writers
}

impl ClientWriter {
    /// Starts one program, with more options. `name` begins each of its values.
    pub fn start(
        program: &Client,
        name: &'static str,
        bootstrap: &str,
        pause: Duration,
        more: &[(&str, &str)],
    ) -> Self {
        let (keys, partitions, pause) = (KEYS.to_string(), PARTITIONS.to_string(), pause.as_millis().to_string());
        let options =
            [("topic", TOPIC), ("name", name), ("keys", &keys), ("partitions", &partitions), ("pause-ms", &pause)];
        Self { name, running: program.start("sequence", bootstrap, &[&options, more].concat()) }
    }

    pub fn wait_for_each_partition(&self) {
        self.running.wait_for("an acknowledgement from every partition", |events| {
            let acknowledged = events.iter().filter(|event| event["event"] == "acknowledged");
            let partitions: BTreeSet<i64> = acknowledged.filter_map(|event| event["partition"].as_i64()).collect();
            (partitions.len() == PARTITIONS as usize).then_some(())
        });
    }

    pub fn running(&self) -> &Running {
        &self.running
    }

    /// Stops writing and waits until every value is acknowledged or refused.
    pub fn finish(self) -> Written {
        let events = self.running.leave();
        let refused: Vec<_> = events.iter().filter(|event| event["event"] == "refused").take(5).collect();
        assert!(refused.is_empty(), "{}: values were refused: {refused:?}", self.name);
        written(self.name, &events)
    }

    /// Stops at once. Values may have been refused.
    pub fn kill(self) -> Written {
        written(self.name, &self.running.kill())
    }
}

fn written(name: &'static str, events: &[Value]) -> Written {
    let position_of = |event: &Value| {
        let number = |name: &str| event[name].as_i64().expect("a number");
        (number("value") as u64, (number("partition") as i32, number("offset")))
    };
    let acknowledged = events.iter().filter(|event| event["event"] == "acknowledged").map(position_of).collect();
    Written { name, acknowledged, renumbered: 0 }
}
