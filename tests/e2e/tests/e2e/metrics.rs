//! Reads `/metrics` with the client library of Prometheus while clients write and read.

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{cache, client, run, sources};
use serde_json::Value;

#[test]
#[ignore = "run by tests/run"]
fn the_parsers_of_prometheus_read_both_formats_and_quantiles() {
    let Some(producer) = client("kafka-python") else { return };
    let broker = Broker::start();
    let records = [("topic", "t"), ("prefix", "a"), ("count", "100"), ("first-timestamp", "1"), ("codec", "none")];
    producer.run("produce", &broker.bootstrap(), &records);
    let python = cache().join("python/bin/python").display().to_string();
    let program = sources().join("python/scrape.py").display().to_string();
    let url = format!("http://{}/metrics", broker.admin());
    let output = run(&[python, program, url], b"");
    assert!(output.ok, "{}\n{}", output.stdout, output.stderr);
    let formats: Vec<Value> =
        output.stdout.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect();
    let [open_metrics, text] = &formats[..] else { panic!("{} formats", formats.len()) };
    assert!(open_metrics["content_type"].as_str().is_some_and(|kind| kind.starts_with("application/openmetrics-text")));
    assert!(text["content_type"].as_str().is_some_and(|kind| kind.starts_with("text/plain; version=0.0.4")));
    for format in &formats {
        let name = &format["format"];
        for histogram in ["chronik_request_duration_seconds", "chronik_ack_stage_seconds"] {
            let series = format["histograms"][histogram].as_array().unwrap_or_else(|| panic!("{name}: {histogram}"));
            assert!(!series.is_empty(), "{name}: {histogram}");
            for one in series {
                let median = one[1].as_f64();
                assert!(median.is_some_and(|median| (0.0..60.0).contains(&median)), "{name}: {histogram} {one}");
            }
        }
        assert_eq!(format["types"]["chronik_partitions"], "gauge", "{name}");
        // Both parsers remove the suffix from the names of counters.
        assert_eq!(format["types"]["chronik_requests"], "counter", "{name}");
    }
}
