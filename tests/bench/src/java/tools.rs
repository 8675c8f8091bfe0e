//! The arguments of Kafka's two performance tools, and the figures in their output.

use serde_json::{Value, json};

/// The order for `kafka-producer-perf-test`, without a limit for the rate.
pub fn producer(bootstrap: &str, topic: &str, records: u64, size: usize) -> Value {
    let (records, size) = (records.to_string(), size.to_string());
    json!({
        "tool": "org.apache.kafka.tools.ProducerPerformance",
        "arguments": [
            "--bootstrap-server", bootstrap, "--topic", topic, "--num-records", records, "--record-size", size, "--throughput", "-1",
        ],
    })
}

/// The order for `kafka-consumer-perf-test`. The group must be new, so that it reads from the beginning.
pub fn consumer(bootstrap: &str, topic: &str, records: u64, group: &str) -> Value {
    json!({
        "tool": "org.apache.kafka.tools.ConsumerPerformance",
        "arguments": ["--bootstrap-server", bootstrap, "--topic", topic, "--num-records", records.to_string(), "--group", group],
    })
}

#[derive(Debug, PartialEq)]
pub struct Produced {
    pub per_second: f64,
    pub mean_ms: f64,
    pub p99_ms: f64,
}

#[derive(Debug, PartialEq)]
pub struct Consumed {
    pub per_second: f64,
    /// Without the time to join the group.
    pub fetched_per_second: f64,
}

/// Reads the producer's summary, in which each number is followed by its name.
pub fn produced(printed: &str, records: u64) -> Result<Produced, String> {
    let summary = printed.lines().rfind(|line| line.contains("ms 99th")).unwrap_or_default();
    let number = |name: &str| summary.split_once(name)?.0.split_whitespace().next_back()?.parse::<f64>().ok();
    let read = || {
        let (per_second, mean_ms, p99_ms) = (number("records/sec")?, number("ms avg latency")?, number("ms 99th")?);
        Some((number("records sent")?, Produced { per_second, mean_ms, p99_ms }))
    };
    complete("kafka-producer-perf-test", printed, records, read())
}

/// Reads the consumer's table: a line with names, and the last line with values.
pub fn consumed(printed: &str, records: u64) -> Result<Consumed, String> {
    let names = printed.lines().find(|line| line.contains("nMsg.sec")).unwrap_or_default();
    let values = printed.trim_end().lines().next_back().unwrap_or_default();
    let number = |name: &str| {
        let (_, value) = names.split(',').zip(values.split(',')).find(|(column, _)| column.trim() == name)?;
        value.trim().parse::<f64>().ok()
    };
    let read = || {
        let consumed = Consumed { per_second: number("nMsg.sec")?, fetched_per_second: number("fetch.nMsg.sec")? };
        Some((number("data.consumed.in.nMsg")?, consumed))
    };
    complete("kafka-consumer-perf-test", printed, records, read())
}

/// Both tools also print figures if records have failed or are missing.
fn complete<T>(tool: &str, printed: &str, records: u64, read: Option<(f64, T)>) -> Result<T, String> {
    match read {
        Some((count, figures)) if count == records as f64 => Ok(figures),
        Some((count, _)) => {
            Err(format!("{tool} has counted {count} of {records} records: see its errors above, and the broker's log"))
        }
        None => Err(format!(
            "{tool} has printed no figures in the format of Kafka 4.4: check --jars. It printed {printed:?}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producers_summary_is_read_and_failed_records_are_an_error() {
        let printed = "400 records sent, 80.0 records/sec (0.08 MB/sec), 9.0 ms avg latency, 30.0 ms max latency.\n\
            1000 records sent, 125.500000 records/sec (0.12 MB/sec), 7.25 ms avg latency, 30.00 ms max latency, 5 ms 50th, \
            20 ms 95th, 25 ms 99th, 29 ms 99.9th.\n";
        assert_eq!(produced(printed, 1000), Ok(Produced { per_second: 125.5, mean_ms: 7.25, p99_ms: 25.0 }));
        assert!(produced(printed, 1001).is_err_and(|why| why.contains("1000 of 1001")));
        assert!(produced("usage: …", 1000).is_err_and(|why| why.contains("usage: …")));
    }

    #[test]
    fn the_consumers_table_is_read_and_missing_records_are_an_error() {
        let printed = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, \
            fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n\
            2026-01-02 03:04:05:000, 2026-01-02 03:04:07:000, 0.9766, 0.4883, 1000, 500.0000, 1000, 1000, 0.9766, 1000.0000\n";
        assert_eq!(consumed(printed, 1000), Ok(Consumed { per_second: 500.0, fetched_per_second: 1000.0 }));
        assert!(consumed(printed, 2000).is_err_and(|why| why.contains("1000 of 2000")));
        assert!(consumed("", 1000).is_err());
    }
}
