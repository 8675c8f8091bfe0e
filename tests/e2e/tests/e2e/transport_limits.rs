//! Benchmarks with limits. They need an idle machine and the optimised broker.

use crate::changing_transports::{
    bench, change_to_blocked_quic, stop_bench_transports, switch_tls_on_and_change_transports,
};
use serde_json::Value;
use std::time::Duration;

const PAUSE_MAX: Duration = Duration::from_millis(500);
const STOP_MAX: Duration = Duration::from_secs(2);
const USED_PERCENT_MIN: f64 = 80.0;
const DROPPED_PERCENT_MAX: f64 = 5.0;

#[test]
#[ignore = "run by tests/run"]
fn partitions_pause_only_briefly_during_changes() {
    let longest = switch_tls_on_and_change_transports();
    assert!(longest < PAUSE_MAX, "a pause of {longest:?}");
}

#[test]
#[ignore = "run by tests/run"]
fn partitions_pause_only_briefly_if_udp_is_blocked() {
    let longest = change_to_blocked_quic();
    assert!(longest < PAUSE_MAX, "a pause of {longest:?}");
}

#[test]
#[ignore = "run by tests/run"]
fn a_benchmark_stops_soon_after_a_signal() {
    let took = stop_bench_transports();
    eprintln!("it stopped after {took:.1?}");
    assert!(took < STOP_MAX);
}

#[test]
#[ignore = "run by tests/run"]
fn each_transport_fills_a_path_of_100_mbit() {
    let layers = ["tcp+tls", "grpc+tls", "grpc-direct+tls", "quic"];
    let words = "transports --path region --cases partition --rate 100 --rounds 3 --seconds 3 --steal-max 100 --json -";
    let mut command = bench(&words.split(' ').collect::<Vec<_>>());
    let output = command.args(["--layers", &layers.join(",")]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let mut missed = Vec::new();
    for (number, layer) in layers.into_iter().enumerate() {
        let candidate = &report["cases"][0]["candidates"][number];
        let [used, dropped] = ["bandwidth used for payload", "packets dropped by the path"].map(|name| {
            let figure = candidate["figures"].as_array().into_iter().flatten().find(|it| it["name"] == name);
            figure.and_then(|it| it["median"].as_f64()).unwrap_or_else(|| panic!("no {name} in {candidate}"))
        });
        eprintln!("{layer}: {used:.1} % of the bandwidth used, {dropped:.2} % of the packets dropped");
        missed.extend((used < USED_PERCENT_MIN || dropped >= DROPPED_PERCENT_MAX).then_some(layer));
    }
    assert!(missed.is_empty(), "{missed:?} miss the limits");
}
