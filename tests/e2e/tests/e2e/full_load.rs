//! Benchmarks that write as fast as the nodes accept.

use crate::changing_transports::bench;
use serde_json::Value;

#[test]
#[ignore = "run by tests/run"]
fn bench_transports_measures_every_case_of_a_cluster() {
    let words = "transports --layers tcp --cases produce-acks-1,produce,partition,latency,catch-up,failover --quick --catch-up-mb 1";
    let output = bench(&words.split(' ').collect::<Vec<_>>()).args(["--json", "-"]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let cases = report["cases"].as_array().expect("a list");
    assert_eq!(cases.len(), 6);
    for case in cases {
        assert!(case["candidates"][0]["figures"][0]["median"].as_f64() > Some(0.0), "{case}");
    }
    let of_partition = &cases[2]["candidates"][0]["links"][0];
    assert!(of_partition["name"] == "1 to 2" && of_partition["window_kib"].as_f64() > Some(0.0), "{of_partition}");
}
