//! The links of a cluster change their transport and switch TLS on while a client writes with acks=all. Also the benchmarks of
//! transports that need a broker.
//!
//! The tests here measure times, and `transport_limits` asserts them.

use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::prometheus::Prometheus;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const PLANES: [&str; 2] = ["raft", "replication"];
const OVER_TCP: [&str; 2] = ["raft.transport=tcp", "replication.transport=tcp"];
/// The pause of the writer after each round over its keys.
const WRITER_PAUSE: Duration = Duration::from_millis(10);

fn transport(cluster: &Cluster, words: &[&str]) -> (bool, String) {
    let (bootstrap, admin) = (cluster.bootstrap(), cluster.admin(3));
    cluster.run(&[&["cluster", "transport", "--bootstrap", &bootstrap, "--admin", &admin], words].concat())
}

/// Repeats a command until its result is as expected. On a busy machine, a probe can exceed its time limit.
fn until(cluster: &Cluster, command: impl Fn() -> (bool, String), is_expected: impl Fn(bool, &str) -> bool) {
    cluster.wait("the command gives the expected result", |_| {
        let (ok, said) = command();
        eprintln!("{said}");
        is_expected(ok, &said)
    });
}

fn change(cluster: &Cluster, words: &[&str]) {
    until(cluster, || transport(cluster, words), |ok, _| ok);
}

fn wait_for_all(cluster: &Cluster, name: &str) {
    let knows = |id| PLANES.iter().all(|plane| cluster.transports(id, plane) == [name; 3]);
    cluster.wait(&format!("all links use {name}"), |cluster| cluster.ids().all(knows));
}

/// Makes a change, and returns the longest pause of any partition.
fn pause_during(writer: &Writer, what: &str, make: impl FnOnce()) -> Duration {
    writer.goes_on("before the change");
    let began = Instant::now();
    make();
    writer.goes_on(what);
    let longest = writer.gaps(began).into_values().max().unwrap_or_default();
    eprintln!("{what}: after {:.1?}, longest pause {longest:.1?}", began.elapsed());
    longest
}

fn kill_and_restart(cluster: &mut Cluster, id: usize) {
    cluster.kill(id);
    cluster.restart(id);
    cluster.wait("the node is back", Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn tls_is_switched_on_and_all_transports_follow_each_other() {
    switch_tls_on_and_change_transports();
}

/// Returns the longest pause of a partition during a change.
pub fn switch_tls_on_and_change_transports() -> Duration {
    let plain = ["cluster.tls.cert=", "cluster.tls.key=", "cluster.tls.ca="];
    let mut cluster = Cluster::start(3, &[&OVER_TCP[..], &plain].concat());
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    let (ok, said) = transport(&cluster, &["replication", "quic"]);
    assert!(!ok && said.contains("it needs certificates in cluster.tls") && said.contains("3 of 3 links"), "{said}");
    assert!(transport(&cluster, &["--reset"]).0);

    for id in cluster.ids() {
        for (key, file) in
            [("cert", format!("node-{id}.pem")), ("key", format!("node-{id}.key")), ("ca", "ca.pem".into())]
        {
            cluster.set(id, &format!("cluster.tls.{key}={}", cluster.certs().join(file).display()));
        }
    }
    let mut longest = pause_during(&writer, "TLS", || {
        cluster.ids().for_each(|id| cluster.reload(id));
        let is_strict = |id| cluster.log(id).matches("all links use TLS").count() == PLANES.len();
        cluster.wait("all nodes refuse plain text", |cluster| cluster.ids().all(is_strict));
    });
    let metrics = cluster.http(1, "/metrics").unwrap_or_default();
    assert!(
        metrics.contains(r#"chronik_link{plane="replication",peer="3",transport="tcp",tls="true"} 1"#),
        "{metrics}"
    );
    assert!(!cluster.log(1).contains("restart the broker"), "{}", cluster.log(1));
    // A node without certificates could connect before.
    let stranger = cluster.add(&[&OVER_TCP[..], &plain].concat());
    cluster.start_node(stranger, &[]);
    cluster.wait("it is refused", |cluster| cluster.log(1).contains("the other node uses no TLS"));
    cluster.remove_last();

    for (name, killed) in [("quic", 1), ("grpc", 2), ("tcp", 3)] {
        let pause = pause_during(&writer, name, || {
            change(&cluster, &[name]);
            wait_for_all(&cluster, name);
        });
        longest = longest.max(pause);
        // Its file still names tcp.
        kill_and_restart(&mut cluster, killed);
        wait_for_all(&cluster, name);
    }

    // A node dies during a change.
    let (bootstrap, rule) = (cluster.bootstrap(), "chronik.replication.transport=quic");
    assert!(cluster.run(&["broker", "configure", "chronik.raft.transport=quic", rule, "--bootstrap", &bootstrap]).0);
    cluster.wait("a link has changed", |cluster| cluster.transports(2, "replication").contains(&"quic".into()));
    kill_and_restart(&mut cluster, 1);
    wait_for_all(&cluster, "quic");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
    longest
}

#[test]
#[ignore = "run by tests/run"]
fn racks_choose_transports() {
    let settings = |id| OVER_TCP.map(String::from).into_iter().chain([format!("node.rack=zone-{}", id / 3)]).collect();
    let cluster = Cluster::start_with(3, settings);
    let by_racks = || transport(&cluster, &["replication", "grpc", "between-racks=quic"]);
    until(&cluster, by_racks, |ok, said| ok && said.contains("replication: grpc,between-racks=quic"));
    assert_eq!(cluster.transports(3, "replication"), ["grpc", "quic", "quic"]);
    assert_eq!(cluster.transports(3, "raft"), ["tcp"; 3]);
    let (ok, said) = transport(&cluster, &["zone-0:zone-7=quic"]);
    assert!(!ok && said.contains("no node is in rack \"zone-7\""), "{said}");
    let check_links = || cluster.run(&["cluster", "check-links", "--admin", &cluster.admin(2)]);
    until(&cluster, check_links, |ok, said| ok && said.matches(" ms").count() == 2 * 6 * 3);
    change(&cluster, &["--reset"]);
    assert_eq!(cluster.transports(3, "replication"), ["tcp"; 3]);
}

#[test]
#[ignore = "run by tests/run"]
fn links_stay_on_tcp_if_udp_is_blocked() {
    change_to_blocked_quic();
}

/// Returns the longest pause of a partition during the attempt.
pub fn change_to_blocked_quic() -> Duration {
    // These relays pass only TCP on.
    let cluster = Cluster::start_on_relays(3, &OVER_TCP);
    wait_for_all(&cluster, "tcp");
    create_topic(&cluster);
    // On a busy machine, a link may begin on gRPC and then change to TCP.
    let changes = || cluster.ids().map(|id| cluster.log(id).matches("has changed from").count()).sum::<usize>();
    let changes_at_start = changes();
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    let longest = pause_during(&writer, "quic, blocked", || {
        let (ok, said) = transport(&cluster, &["replication", "quic"]);
        let port = cluster.planes(3).replication_relay;
        assert!(
            !ok && said.contains(&format!("cannot change to quic: UDP port {port} of 127.0.0.1 does not answer")),
            "{said}"
        );
    });
    // On a busy machine a session may time out, and its link is not listed until it is back.
    wait_for_all(&cluster, "tcp");
    let status = || cluster.run(&["cluster", "status", "--admin", &cluster.admin(3)]);
    until(&cluster, status, |_, said| {
        said.contains("The replication link between nodes 1 and 2 uses tcp instead of quic")
    });
    if let Some(prometheus) = Prometheus::start(&[cluster.admin(3)]) {
        prometheus.wait_for_alerts(&["ChronikLinkOnOtherTransport"]);
    }
    let check_links = || cluster.run(&["cluster", "check-links", "--admin", &cluster.admin(1)]);
    until(&cluster, check_links, |ok, said| {
        !ok && said.matches("FAILS").count() == 12
            && said.matches(" ms").count() == 24
            && said.contains("raft, quic from node 3 to node 2: UDP port")
    });
    cluster.ids().for_each(|id| assert!(!cluster.log(id).contains("TLS to quic"), "{}", cluster.log(id)));
    assert_eq!(changes(), changes_at_start, "a link has changed its transport");
    check(&cluster, &[writer.finish()]);
    longest
}

/// `chronik-bench` of the same build as this test, with the broker of the tests.
pub fn bench(words: &[&str]) -> Command {
    let mut command = Command::new(chronik_kit::built::profile().join("chronik-bench"));
    command.args(words).arg("--broker-binary").arg(binary());
    command
}

#[test]
#[ignore = "run by tests/run"]
fn bench_live_changes_links_in_turns_and_restores_the_rules() {
    let cluster = Cluster::start(3, &OVER_TCP);
    change(&cluster, &["replication", "2-3=grpc"]);
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    let admins = cluster.ids().map(|id| cluster.admin(id)).collect::<Vec<_>>().join(",");
    let words = [
        "live",
        "quic",
        "--admin",
        &admins,
        "--bootstrap",
        &cluster.bootstrap(),
        "--quick",
        "--rounds",
        "1",
        "--seconds",
        "2",
    ];
    let output = bench(&words).args(["--json", "-"]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["candidates"], serde_json::json!(["tcp", "quic"]));
    for candidate in report["cases"][0]["candidates"].as_array().expect("a list") {
        assert!(candidate["figures"][0]["median"].as_f64() > Some(0.0), "{candidate}");
    }
    assert_eq!(cluster.log(1).matches("has changed from tcp with TLS to quic").count(), 2, "the links 1-2 and 1-3");
    assert_eq!(cluster.transports(3, "replication"), ["tcp", "tcp", "grpc"]);
    assert_eq!(cluster.status(1).expect("it answers")["transport_rules"]["replication"], "2-3=grpc");
    check(&cluster, &[writer.finish()]);
}

#[test]
#[ignore = "run by tests/run"]
fn bench_cluster_checks_every_record_of_started_and_running_nodes() {
    let (cluster, home) = (Cluster::start(3, &OVER_TCP), tempfile::tempdir().expect("a directory"));
    let html = home.path().join("report.html");
    // The latency is so high that every rate passes, also on a busy machine.
    let words =
        "cluster --partitions 14 --rates 100 --rate-max 200 --p99-max 30000 --quick --rounds 1 --seconds 1 --json -";
    let mut command = bench(&words.split(' ').collect::<Vec<_>>());
    command.arg(format!("--against=running={}", cluster.bootstrap())).arg("--html").arg(&html);
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["candidates"], serde_json::json!(["running", "chronik"]));
    for (at, name, records) in [(0, "14 partitions at the limit", 300.0), (1, "14 partitions at 100/s", 150.0)] {
        assert_eq!(report["cases"][at]["name"], name);
        for candidate in report["cases"][at]["candidates"].as_array().expect("a list") {
            let figures = candidate["figures"].as_array().expect("a list");
            let median = |name: &str| figures.iter().find(|figure| figure["name"] == name)?["median"].as_f64();
            assert!(median("checked") == Some(records) && median("memory, all brokers") > Some(0.0), "{candidate}");
        }
    }
    assert!(std::fs::read_to_string(html).expect("it was written").contains("<div class=\"curves\">"));
}

#[test]
#[ignore = "run by tests/run"]
fn bench_transports_names_what_the_nodes_use_and_stops_without_leftovers() {
    stop_bench_transports();
}

/// Returns the time from the signal to the end of the process.
pub fn stop_bench_transports() -> Duration {
    let home = tempfile::tempdir().expect("a directory");
    let (json, html) = (home.path().join("report.json"), home.path().join("report.html"));
    std::fs::write(&json, "earlier").expect("written");
    let mut command =
        bench(&["transports", "--level", "cluster", "--layers", "quic", "--broker-set", "replication.transport=grpc"]);
    command.arg("--json").arg(&json).arg("--html").arg(&html).env("TMPDIR", home.path()).stderr(Stdio::piped());
    let mut run = command.spawn().expect("it runs");
    let (mut lines, mut said) = (BufReader::new(run.stderr.take().expect("a pipe")), String::new());
    lines.read_line(&mut said).expect("it says what it compares");
    assert!(said.starts_with("transports of raft quic, replication grpc+tls;"), "{said}");
    let entries =
        || home.path().read_dir().expect("a directory").flatten().map(|entry| entry.path()).collect::<Vec<_>>();
    while !entries().iter().any(|directory| directory.join("node-3").exists()) {
        assert!(run.try_wait().expect("its status").is_none(), "it has ended");
        std::thread::sleep(Duration::from_millis(20));
    }
    let asked = Instant::now();
    kill_process(Pid::from_child(&run), Signal::TERM).expect("it runs");
    lines.read_to_string(&mut said).expect("text");
    assert!(
        !run.wait().expect("it ends").success() && said.contains("no round was complete, so nothing was written"),
        "{said}"
    );
    let took = asked.elapsed();
    assert_eq!((entries(), std::fs::read_to_string(&json).ok()), (vec![json.clone()], Some("earlier".into())));
    took
}
