//! Runs the comparisons with minimal durations, and checks that they complete and that their reports have the expected
//! content. The figures themselves do not matter.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Output, Stdio};

fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_chronik-bench")).args(arguments).output().expect("it runs")
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The report of a run, which must succeed.
fn report(arguments: &[&str]) -> Value {
    // Rounds must not be repeated because of other load on a shared machine.
    let short = ["--quick", "--rounds", "1", "--seconds", "0.1", "--seed", "7", "--steal-max", "100", "--json", "-"];
    let output = run(&[arguments, &short[..]].concat());
    assert!(output.status.success(), "{}", said(&output));
    serde_json::from_slice(&output.stdout).expect("it is JSON")
}

fn names(of: &Value) -> BTreeSet<String> {
    let all = of.as_array().expect("a list").iter();
    all.map(|one| one["name"].as_str().expect("a name").to_owned()).collect()
}

/// The median of a candidate's figure.
fn median(candidate: &Value, name: &str) -> Option<f64> {
    candidate["figures"].as_array()?.iter().find(|figure| figure["name"] == name)?["median"].as_f64()
}

#[test]
fn every_transport_is_measured_and_reported() {
    let report = report(&["transports", "--level", "link", "--layers", "tcp+tls,grpc,grpc-direct,quic,tcp+tls"]);
    assert_eq!(report["candidates"], serde_json::json!(["tcp+tls", "grpc", "grpc-direct", "quic", "tcp+tls #2"]));
    assert_eq!(report["seed"], 7);
    let machine = names(&report["machine"]);
    for fact in ["kernel", "processors", "chronik-bench", "librdkafka"] {
        assert!(machine.contains(fact), "{fact} is not in {machine:?}");
    }
    assert!(names(&report["conditions"]).contains("encrypted"));
    let cases = report["cases"].as_array().expect("a list");
    assert!(cases.len() >= 3);
    let congestion =
        report["conditions"].as_array().expect("a list").iter().find(|fact| fact["name"] == "congestion control");
    assert!(congestion.is_some_and(|fact| fact["value"].as_str().is_some_and(|it| it.ends_with("for all transports"))));
    assert_eq!(report["decision"]["columns"][0]["title"], "throughput");
    let (outages, cases): (Vec<_>, Vec<_>) = cases.iter().partition(|case| case["name"] == "link: outage");
    assert_eq!(outages.is_empty(), report["notes"].to_string().contains("Outages and firewalls were not tried"));
    for candidate in outages.iter().flat_map(|case| case["candidates"].as_array().expect("a list")) {
        assert!(candidate["figures"][0]["median"].as_f64() > Some(0.0), "{candidate}");
    }
    for name in ["tcp+tls", "grpc", "grpc-direct", "quic"] {
        let all = cases.iter().flat_map(|case| case["candidates"].as_array().expect("a list"));
        let mut own = all.filter(|candidate| candidate["name"] == name);
        assert!(own.any(|it| names(&it["figures"]).contains("throughput")), "{name} has carried nothing");
        let bulk =
            cases[0]["candidates"].as_array().expect("a list").iter().find(|it| it["name"] == name).expect("it ran");
        let is_reported = bulk["links"][0]["name"] == "1 to 2" && median(bulk, "congestion window") > Some(0.0);
        assert!(is_reported || bulk["missing_because"].is_string(), "{bulk}");
    }
    for case in cases {
        for candidate in case["candidates"].as_array().expect("a list") {
            let all = candidate["figures"].as_array().expect("a list");
            let wire = all.iter().find(|figure| figure["name"] == "bytes on the wire, per byte of payload");
            assert!(wire.is_none_or(|wire| wire["median"].as_f64() > Some(1.0)), "{wire:?}");
            let figures = names(&candidate["figures"]);
            let shows = |name: &str| figures.contains(name);
            assert!(
                shows("throughput") || shows("answered") || candidate["missing_because"].is_string(),
                "{}: {figures:?}",
                case["name"]
            );
            // On a busy machine the generator may lag. Then there are no latencies.
            let lagged = candidate["invalid_rounds"].as_u64() > Some(0);
            assert_eq!(shows("answered"), shows("round trip p99") || lagged, "{}: {figures:?}", case["name"]);
            let facts = candidate["facts"].as_array().expect("a list");
            let sockets = facts.iter().find(|fact| fact["name"] == "sockets").expect("it is said");
            let sockets = sockets["value"].as_str().expect("words");
            let kind = if candidate["name"] == "quic" { "UDP" } else { "TCP" };
            assert!(sockets.contains(kind), "{}: {sockets}", candidate["name"]);
        }
    }
}

#[test]
fn storage_engines_are_measured_in_separate_processes() {
    let report = report(&["storage", "--logs", "8", "--callers", "4"]);
    let [timed @ .., recovery, space] = &report["cases"].as_array().expect("a list")[..] else { panic!("{report}") };
    assert_eq!(timed.len(), 4);
    assert_eq!(timed[2]["name"], "append and sync, 4 callers, 8 logs");
    for case in timed {
        assert_eq!(names(&case["candidates"]), BTreeSet::from(["memory".into(), "segment".into()]));
        for candidate in case["candidates"].as_array().expect("a list") {
            assert!(candidate["latencies"][0]["count"].as_u64() > Some(0), "{candidate}");
        }
    }
    assert!(median(&recovery["candidates"][0], "until all logs are readable") > Some(0.0), "{recovery}");
    let kept = median(&space["candidates"][0], "bytes kept");
    assert!(kept.is_some_and(|kept| (1.0..2.0).contains(&kept)), "{space}");
    for case in [recovery, space] {
        assert_eq!(case["candidates"][1]["missing_because"], "it keeps no records on a disk");
    }
    assert_eq!(report["decision"]["columns"].as_array().map(Vec::len), Some(7));
}

#[test]
fn the_floor_has_figures_only_for_synced_appends() {
    let report = report(&["storage", "--engines", "floor", "--logs", "8", "--callers", "4"]);
    for case in report["cases"].as_array().expect("a list") {
        let syncs = case["name"].as_str().is_some_and(|name| name.starts_with("append and sync"));
        assert_eq!(median(&case["candidates"][0], "operations") > Some(0.0), syncs, "{case}");
    }
}

#[test]
fn a_stopped_comparison_ends_all_its_processes() {
    let mut run = Command::new(env!("CARGO_BIN_EXE_chronik-bench"))
        .args(["storage", "--rounds", "1000", "--seconds", "0.1", "--steal-max", "100"])
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut lines = BufReader::new(run.stderr.take().expect("it is piped"));
    let mut said = String::new();
    lines.read_line(&mut said).expect("it says what it begins");
    kill_process(Pid::from_child(&run), Signal::TERM).expect("it is there");
    // The engines' processes have inherited standard error, so this ends only when all have ended.
    lines.read_to_string(&mut said).expect("words");
    assert_eq!(run.wait().expect("it ends").code(), Some(1), "{said}");
    assert!(said.contains("stopped, as asked"), "{said}");
}

#[test]
fn a_stopped_comparison_prints_the_cases_that_are_complete() {
    let mut run = Command::new(env!("CARGO_BIN_EXE_chronik-bench"))
        .args(["storage", "--quick", "--rounds", "1000", "--seconds", "0.1", "--json", "-"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut lines = BufReader::new(run.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    lines.by_ref().filter(|line| line.starts_with("round 1 ")).nth(1).expect("the second case begins");
    kill_process(Pid::from_child(&run), Signal::TERM).expect("it is there");
    let output = run.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(1));
    let report: Value = serde_json::from_slice(&output.stdout).expect("it is one JSON document");
    assert!(report["cases"][0]["candidates"][0]["figures"][0]["median"].as_f64() > Some(0.0), "{report}");
    assert!(report["notes"].to_string().contains("Incomplete"), "{report}");
}

#[cfg(feature = "librdkafka")]
#[test]
fn a_signal_before_the_rounds_is_handled() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mut run = Command::new(env!("CARGO_BIN_EXE_chronik-bench"))
        .args(["compare", "--only-against", "--against"])
        .arg(format!("silent={}", silent.local_addr().expect("it has one")))
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let connection = silent.accept().expect("the program connects");
    kill_process(Pid::from_child(&run), Signal::TERM).expect("it is there");
    let mut lines = BufReader::new(run.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("stopping after this turn")));
    drop(connection);
    assert_eq!(run.wait().expect("it ends").code(), Some(1));
}

#[test]
fn invalid_arguments_are_refused_before_the_measurement() {
    let refused = |arguments: &[&str], why: &str| {
        let output = run(arguments);
        assert!(!output.status.success(), "{arguments:?}");
        assert!(said(&output).contains(why), "{arguments:?}: {}", said(&output));
    };
    refused(&["transports", "--layers", "udp"], "one of tcp, tcp+tls");
    refused(&["live", "quic"], "--admin");
    refused(&["transports", "--windows", "65536", "--frame-bytes", "1MiB"], "give fewer --windows");
    refused(&["transports", "--broker-binary", "/nowhere/chronik"], "--broker-binary");
    refused(
        &["transports", "--level", "link", "--layers", "quic@6000", "--link-delay", "1ms"],
        "leave it out of --layers",
    );
    refused(&["transports", "--level", "link", "--baseline", "/nowhere/old.json"], "/nowhere/old.json");
    refused(&["transports", "--competing-flow"], "needs a bottleneck");
    refused(&["transports", "--level", "link", "--cases", "failover"], "does not belong to this --level");
    refused(&["storage", "--plugin", "/nowhere/engine.so"], "/nowhere/engine.so");
    refused(&["storage", "--engine-options", "[]"], "no JSON object");
    refused(&["java", "--jars", "/nowhere/jars.txt"], "/nowhere/jars.txt");
    refused(&["java", "--jars", "Cargo.toml"], "has no kafka-tools jar");
    refused(&["broker", "--cases", "fetch:1KiB:brotli"], "no codec");
    refused(&["broker", "--durabilities", "fsync", "--broker-set", "topics.durability=replicated"], "leave one out");
    refused(&["broker", "--only-against"], "--against");
    refused(&["cluster", "--broker-binary", "/nowhere/chronik"], "--broker-binary");
    refused(&["cluster", "--broker-set", "storage.engine=memory"], "use --engines");
    refused(&["cluster", "--replicas", "4"], "give at most 3");
    refused(&["cluster", "--rate-max", "500"], "the fixed rate 1000 is above --rate-max 500");
    refused(&["cluster", "--rates", "100000", "--seconds", "600"], "fewer --seconds");
    refused(&["cluster", "--warm-up-max", "5"], "--against");
    refused(&["cluster", "--batch-kib", "--rates", "300"], "cannot be used with");
    refused(&["cluster", "--catch-up"], "--batch-kib");
    refused(&["cluster", "--compression", "lz4"], "--batch-kib");
    refused(&["cluster", "--batch-kib", "--compression", "brotli"], "one of none, gzip");
    refused(&["cluster", "--batch-kib", "--model-cores", "16", "--layers", "quic"], "cannot be used with");
    refused(&["cluster", "--volumes", "/nowhere/1,/nowhere/2"], "give one for each");
    let used = tempfile::tempdir().expect("a directory");
    let file = used.path().join("kept");
    std::fs::write(&file, "").expect("it is written");
    refused(&["cluster", "--volumes", &[used.path().to_str().expect("words"); 3].join(",")], "it contains");
    assert!(file.exists());
    refused(&["cluster", "--preset", "open-messaging", "--seconds", "5"], "give at least 30");
    if cfg!(feature = "librdkafka") {
        refused(&["compare"], "--against");
        refused(&["compare", "--against", "nobody"], "NAME=HOST:PORT");
    } else {
        for command in ["produce", "consume", "latency", "concurrent", "start", "compare", "compaction"] {
            refused(&[command, "--quick", "--rounds", "1"], "--features librdkafka");
        }
        refused(
            &["transports", "--quick", "--cases", "produce", "--broker-binary", "true"],
            "the broker ended at once",
        );
    }
}

#[test]
fn delay_and_loss_use_netem_or_a_relay_or_are_refused() {
    let arguments =
        ["transports", "--level", "link", "--layers", "tcp", "--quick", "--rounds", "1", "--seconds", "0.1"];
    let output = run(&[&arguments[..], &["--link-delay", "1ms", "--json", "-"]].concat());
    if output.status.success() {
        let report: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
        let link = report["conditions"].as_array().expect("a list").iter().find(|fact| fact["name"] == "link");
        let link = link.expect("it is said")["value"].as_str().expect("words");
        let by = link.strip_prefix("MTU 1500, 1 ms each way, by ");
        assert!(by.is_some_and(|by| by.starts_with("netem") || by.starts_with("a TUN device")), "{link}");
    } else {
        let said = said(&output);
        assert!(said.contains("TUN") || said.contains("a network of the run's own"), "{said}");
    }
}

#[test]
fn a_sweep_gives_each_value_its_bottleneck_which_a_competing_flow_shares() {
    let home = tempfile::tempdir().expect("a directory");
    let html = home.path().join("report.html");
    let words = "transports --level link --layers tcp,quic --link-delay 5ms --sweep bandwidth=4Mbit,8Mbit --competing-flow \
                 --frame-bytes 1KiB --windows 64 --lanes 1 --rate 100 --rounds 1 --seconds 1.5 --steal-max 100 --json - --html";
    let output = run(&words.split(' ').chain(html.to_str()).collect::<Vec<_>>());
    if !output.status.success() {
        let said = said(&output);
        return assert!(said.contains("cannot be opened") || said.contains("a network of the run's own"), "{said}");
    }
    let report: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    let cases = report["cases"].as_array().expect("a list");
    assert_eq!(
        [&cases[0]["name"], &cases[1]["name"]],
        ["link: 1 KiB × 64, bandwidth 4Mbit", "link: 1 KiB × 64, bandwidth 8Mbit"]
    );
    for (case, megabytes_per_second) in cases.iter().zip([0.5, 1.0]) {
        let all = case["candidates"].as_array().expect("a list");
        for candidate in all {
            let of = |name: &str| median(candidate, name).unwrap_or_default();
            // What was in flight when the measurement began counts, too.
            assert!(of("throughput") + of("competing flow") < 2.0 * megabytes_per_second, "{candidate}");
        }
        for name in ["throughput", "competing flow", "wait in the queue of the path, mean"] {
            assert!(all.iter().any(|candidate| median(candidate, name) > Some(0.0)), "{name}: {case}");
        }
    }
    let page = std::fs::read_to_string(html).expect("it was written");
    assert!(page.contains("<div class=\"curves\"><figure><figcaption>throughput, MB/s"), "{page}");
}
