//! `chronik cluster health`, `/cluster/health` and `/readyz/replicas`, with nodes that stop, hang and fall behind.

use crate::disks::Cluster;
use crate::executable::{Broker, Run, program};
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::{ErrorCode, decode_response, encode_request};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

fn command(line: &str) -> Command {
    let mut command = program();
    command.args(["cluster", "health", "--timeout", "60"]).args(line.split(' ')).env_clear();
    command
}

/// The exit code, and all that the command prints.
fn health(line: &str) -> (i32, String) {
    let ran = command(line).run();
    (ran.code.expect("it exits"), ran.all())
}

#[track_caller]
fn expect(line: &str, code: i32, part: &str) {
    command(line).run().ends(code, part);
}

fn get(cluster: &Cluster, node: usize, path: &str) -> Option<(u16, String)> {
    Request::get(path).send(cluster.address(node, 1)).ok().map(|response| (response.status, response.body))
}

fn is_in_sync(cluster: &Cluster, node: usize) -> bool {
    get(cluster, node, "/readyz/replicas").is_some_and(|(status, _)| status == 200)
}

#[test]
fn a_node_that_hangs_or_is_down_forbids_the_stop_of_another() {
    let mut cluster = Cluster::start();
    let [listener, admin] =
        [("bootstrap", 0), ("admin", 1)].map(|(name, port)| format!("--{name} {}", cluster.address(1, port)));
    for port in [&listener, &admin] {
        expect(&format!("{port} --wait"), 0, "The cluster is healthy.");
        expect(&format!("{port} --can-stop 2 --wait"), 0, "Node 2 can stop.");
        expect(&format!("{port} --can-stop 7"), 3, "The cluster has no node 7. It has nodes 1, 2 and 3.");
    }
    cluster.wait("the route says yes", |it| get(it, 1, "/cluster/health?can-stop=2").is_some_and(|it| it.0 == 200));
    assert_eq!(get(&cluster, 1, "/cluster/health?can_stop=2").map(|it| it.0), Some(400));

    // The metadata still has node 3 in sync.
    cluster.process(3).signal(Signal::STOP);
    expect(&format!("{listener} --can-stop 2"), 3, "Node 3 does not answer");
    cluster.process(3).signal(Signal::CONT);
    expect(&format!("{listener} --wait"), 0, "healthy");

    cluster.stop(3);
    expect(&format!("{admin} --can-stop 3 --wait"), 0, "Node 3 can stop.");
    expect(&format!("{admin} --wait 1s"), 3, "have replicas that are not in sync");
    let (code, said) = health(&format!("{listener} --can-stop 2 --json"));
    let said: Value = serde_json::from_str(&said).expect("JSON");
    let names = said["reasons"].as_array().into_iter().flatten().map(|reason| reason["reason"].clone());
    let names: Vec<Value> = names.filter(|name| name != "unknown_state").collect();
    assert_eq!(
        (code, &said["ok"], json!(names)),
        (3, &json!(false), json!(["majority", "min_insync_replicas", "node"]))
    );
    assert_eq!(get(&cluster, 1, "/cluster/health?can-stop=2").map(|it| it.0), Some(503));
    cluster.wait("the others stay ready", |it| is_in_sync(it, 1) && is_in_sync(it, 2));

    // The command waits for a node that does not answer yet.
    let absent = format!("--admin {}", cluster.address(3, 1));
    expect(&absent, 1, "cannot ask");
    let mut waiting =
        command(&format!("{absent} --wait")).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    cluster.write(0..100);
    cluster.launch(3, &[]);
    cluster.wait("node 3 is in sync", |it| is_in_sync(it, 3));
    let status: Value = serde_json::from_str(&cluster.get(3, "/cluster")).expect("JSON");
    assert_eq!(status["not_in_sync"], json!([]));
    assert_eq!(waiting.wait().expect("it ends").code(), Some(0));

    // A node without a majority has old metadata.
    [2, 3].into_iter().for_each(|node| cluster.process(node).kill());
    // If it is the controller, it resigns only after an election timeout. The answer is no from the start.
    cluster.wait("the node says that it has no controller", |_| {
        let (code, said) = health(&format!("{admin} --can-stop 3"));
        assert_eq!(code, 3, "{said}");
        said.contains("reaches no controller")
    });
}

#[test]
fn a_node_without_a_controller_tells_a_new_producer_to_retry() {
    let cluster = Cluster::start();
    [2, 3].into_iter().for_each(|node| cluster.process(node).kill());
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let mut length = [0; 4];
    // The node may turn its clients away for some time.
    let mut stream =
        chronik_kit::wait::Wait::at_most(crate::executable::TIMEOUT).pause_ms(500).until("it answers", || {
            let mut stream = TcpStream::connect(cluster.address(1, 0))?;
            stream.write_all(&encode_request(&request, 5, 1, None).concat())?;
            stream.read_exact(&mut length).map(|()| stream)
        });
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body).expect("it answers");
    let (_, response) = decode_response::<InitProducerIdRequest>(body.into(), 5).expect("a response");
    assert_eq!(ErrorCode(response.error_code), ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
}

#[test]
fn a_started_node_is_in_sync_only_when_it_has_caught_up_and_then_stays_so() {
    let mut cluster = Cluster::start();
    cluster.wait("all are in sync", |it| (1..=3).all(|node| is_in_sync(it, node)));
    let fill = |cluster: &Cluster| cluster.client(&["produce", "t"], &format!("{}\n", "x".repeat(1_000)).repeat(3_000));
    let throttle = ["leader.replication.throttled.replicas=*", "follower.replication.throttled.replicas=*"];
    cluster.client(&[&["topic", "configure", "t"], &throttle[..]].concat(), "");
    let set_rate = |cluster: &Cluster, rate: &str| {
        let [leader, follower] = ["leader", "follower"].map(|role| format!("{role}.replication.throttled.rate={rate}"));
        cluster.client(&["broker", "configure", &leader, &follower], "");
    };
    set_rate(&cluster, "1000");
    cluster.stop(3);
    fill(&cluster);
    cluster.launch(3, &[]);
    cluster.wait("node 3 serves and is behind", |it| it.get(3, "/readyz/replicas").contains("are not in sync yet"));
    cluster.wait("it is ready for clients", |it| it.is_ready(3));
    assert!(!is_in_sync(&cluster, 3));
    expect(&format!("--admin {} --can-stop 2", cluster.address(1, 1)), 3, "min.insync.replicas");
    set_rate(&cluster, "1000000000");
    cluster.wait("node 3 has caught up", |it| is_in_sync(it, 3));

    set_rate(&cluster, "1000");
    cluster.process(3).signal(Signal::STOP);
    let is_behind = |cluster: &Cluster, node| cluster.get(node, "/cluster").contains("\"eligible\"");
    cluster.wait("node 3 has left the in-sync sets", |it| is_behind(it, 1));
    fill(&cluster);
    cluster.process(3).signal(Signal::CONT);
    cluster.wait("node 3 is behind and stays ready", |it| is_in_sync(it, 3) && is_behind(it, 3));
}

#[test]
fn a_single_broker_is_healthy_and_cannot_stop() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &[]);
    let listener = format!("--bootstrap {}", broker.address);
    crate::executable::run(dir.path(), &[], &format!("topic create t {listener}")).ok();
    expect(&format!("{listener} --wait"), 0, "The cluster is healthy.");
    expect(
        &format!("{listener} --can-stop 1"),
        3,
        "Partition t-0 would have no replica that is in sync without node 1.",
    );
    expect(&format!("{listener} --wait soon"), 2, "no span of time");
    expect(&format!("--bootstrap 127.0.0.1:{} --wait 1s", free_port().expect("a port")), 1, "cannot connect");

    // A reader that has ended does not change the answer.
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    assert_eq!(command(&format!("{listener} --can-stop 1")).stdout(writer).status().expect("it runs").code(), Some(3));
}
