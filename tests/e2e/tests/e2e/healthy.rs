//! Common set-ups without a fault. No node may show a problem, hand over or be fenced.

use crate::impaired::Impairable;
use chronik_e2e::broker::free_port;
use chronik_e2e::cluster::Cluster;
use serde_json::{Value, json};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io, thread};

/// An idle node tests its client port after 10 s, and hands over after the second test. No other check takes longer.
const WATCHED_FOR: Duration = Duration::from_secs(25);
/// Longer than each limit for the silence of a peer. The longest is that of a single lane: 6 s.
const PAUSE: Duration = Duration::from_secs(8);
/// What a node logs when it blames itself or a peer.
const ALARMS: [&str; 4] =
    ["hands over its partitions", "is fenced", "disconnected from node", "sees clocks that differ"];

/// A cluster that was healthy, and the lengths of its logs at that time.
struct Watched<'a> {
    cluster: &'a Cluster,
    bootstrap: String,
    log_bytes: Vec<usize>,
}

impl<'a> Watched<'a> {
    /// Creates the topic `t` with the default number of replicas.
    fn begin(cluster: &'a Cluster, bootstrap: String) -> Self {
        cluster.wait("the cluster is whole", Cluster::is_whole);
        succeed(cluster, &["topic", "create", "t", "--partitions", "10", "-b", &bootstrap]);
        write(cluster, "t", "before", &["-b", &bootstrap]);
        cluster.wait("the cluster is whole again", Cluster::is_whole);
        cluster.wait("no node shows a problem", |cluster| cluster.ids().all(|id| problems(cluster, id) == json!([])));
        Self { cluster, bootstrap, log_bytes: cluster.ids().map(|id| cluster.log(id).len()).collect() }
    }

    fn stays_healthy(self) {
        let Self { cluster, bootstrap, log_bytes } = self;
        let began = Instant::now();
        while began.elapsed() < WATCHED_FOR {
            cluster.ids().for_each(|id| assert_eq!(problems(cluster, id), json!([]), "node {id}"));
            thread::sleep(Duration::from_millis(200));
        }
        for (id, old_bytes) in cluster.ids().zip(log_bytes) {
            succeed(cluster, &["cluster", "health", "--admin", &cluster.admin(id)]);
            let log = cluster.log(id);
            let alarm = log[old_bytes..].lines().find(|line| ALARMS.iter().any(|alarm| line.contains(alarm)));
            assert_eq!(alarm, None, "node {id}");
        }
        write(cluster, "t", "after", &["-b", &bootstrap]);
        let records = succeed(cluster, &["consume", "t", "--from-beginning", "--exit-at-end", "-b", &bootstrap]);
        assert!(records.contains("before") && records.contains("after"), "{records}");
    }
}

fn problems(cluster: &Cluster, id: usize) -> Value {
    cluster.status(id).unwrap_or_default()["problems"].take()
}

fn succeed(cluster: &Cluster, words: &[&str]) -> String {
    let (is_ok, said) = cluster.run(&[words, &["--timeout", "60"]].concat());
    assert!(is_ok, "{words:?}: {said}");
    said
}

fn write(cluster: &Cluster, topic: &str, line: &str, options: &[&str]) {
    let file = cluster.home().join("record").display().to_string();
    fs::write(&file, line).expect("written");
    succeed(cluster, &[&["produce", topic, "--file", &file], options].concat());
}

fn client_port(cluster: &Cluster, id: usize) -> SocketAddr {
    cluster.bootstrap_of(id).parse().expect("an address")
}

/// Opens a port that passes its connections to the targets in turn, until the test ends.
fn forward(targets: Vec<SocketAddr>) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", free_port())).expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            let _ended = io::copy(&mut from, &mut to);
            let _closed = to.shutdown(Shutdown::Both);
        })
    };
    thread::spawn(move || {
        for (client, target) in listener.incoming().flatten().zip(targets.iter().cycle()) {
            let Ok(node) = TcpStream::connect(target) else { continue };
            copy(client.try_clone().expect("a descriptor"), node.try_clone().expect("a descriptor"));
            copy(node, client);
        }
    });
    address
}

/// Restarts all nodes behind forwarded ports, and returns these.
fn advertise_forwarded_ports(cluster: &mut Cluster) -> Vec<SocketAddr> {
    let forwarded: Vec<_> = cluster.ids().map(|id| forward(vec![client_port(cluster, id)])).collect();
    for (id, address) in cluster.ids().zip(&forwarded) {
        cluster.set(id, &format!("kafka.advertise={address}"));
    }
    cluster.kill_all_and_restart();
    forwarded
}

/// Containers publish the ports 9091, 9092 and 9093, and advertise `localhost`. Within each container, the first port is closed, the
/// second is its own client port, and the third its own Raft port.
#[test]
#[ignore = "run by tests/run"]
fn published_ports() {
    let broker = Impairable::build();
    let mut cluster = Cluster::start_release(3, &broker.program());
    let published = advertise_forwarded_ports(&mut cluster);
    // The port is reserved, and refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    let refusing = closed.bind(([127, 0, 0, 1], 0).into()).and_then(|()| closed.local_addr()).expect("a free port");
    for id in cluster.ids() {
        let within = [refusing.port(), client_port(&cluster, id).port(), cluster.planes(id).raft];
        for (address, port) in published.iter().zip(within) {
            broker.redirect(&cluster, id, address.port(), port);
        }
    }
    Watched::begin(&cluster, published[0].to_string()).stays_healthy();
}

/// It has a port for each node, and one that leads to any of them.
#[test]
#[ignore = "run by tests/run"]
fn a_load_balancer() {
    let mut cluster = Cluster::start(3, &[]);
    advertise_forwarded_ports(&mut cluster);
    let of_all = forward(cluster.ids().map(|id| client_port(&cluster, id)).collect());
    Watched::begin(&cluster, of_all.to_string()).stays_healthy();
}

#[test]
#[ignore = "run by tests/run"]
fn two_nodes() {
    let cluster = Cluster::start(2, &[]);
    Watched::begin(&cluster, cluster.bootstrap()).stays_healthy();
}

#[test]
#[ignore = "run by tests/run"]
fn five_nodes() {
    let cluster = Cluster::start(5, &[]);
    Watched::begin(&cluster, cluster.bootstrap()).stays_healthy();
}

#[test]
#[ignore = "run by tests/run"]
fn a_pause_of_all_nodes() {
    for planes in
        [["raft.transport=quic", "replication.transport=tcp"], ["raft.transport=grpc", "replication.transport=quic"]]
    {
        let cluster = Cluster::start(3, &planes);
        // On a busy machine, a link may begin on another transport.
        cluster.wait("no link changes", |cluster| {
            let links = cluster.status(1).unwrap_or_default()["links"].as_array().cloned().unwrap_or_default();
            links.iter().filter(|link| link["transport"] == link["wanted"] && link["changing"] == false).count() == 6
        });
        let watched = Watched::begin(&cluster, cluster.bootstrap());
        cluster.ids().for_each(|id| cluster.pause(id));
        thread::sleep(PAUSE);
        cluster.ids().for_each(|id| cluster.resume(id));
        watched.stays_healthy();
    }
}

/// The leader gets the record before any report of the other nodes, which are paused.
#[test]
#[ignore = "run by tests/run"]
fn a_step_of_all_clocks() {
    let broker = Impairable::build();
    let cluster = Cluster::start_release(3, &broker.program());
    let at_first = cluster.bootstrap_of(1);
    succeed(&cluster, &["topic", "create", "single", "--partitions", "3", "--replicas", "1", "-b", &at_first]);
    let described = succeed(&cluster, &["topic", "describe", "single", "--json", "-b", &at_first]);
    let described: Value = serde_json::from_str(&described).expect("JSON");
    let led = described["partitions"].as_array().into_iter().flatten().find(|partition| partition["leader"] == 1);
    let partition = led.expect("node 1 leads a partition")["partition"].to_string();
    let options = ["--partition", &partition, "--input", "json", "-b", &at_first];
    write(&cluster, "single", r#"{"value":"before"}"#, &options);

    [2, 3].into_iter().for_each(|id| cluster.pause(id));
    cluster.ids().for_each(|id| broker.set(&cluster, id, "ahead", true));
    let stepped = SystemTime::UNIX_EPOCH.elapsed().expect("a time") + Duration::from_hours(365 * 24);
    let record = json!({ "value": "after", "timestamp_ms": stepped.as_millis() as u64 });
    write(&cluster, "single", &record.to_string(), &options);
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    cluster.wait("the cluster is whole", Cluster::is_whole);
    for id in cluster.ids() {
        let log = cluster.log(id);
        assert!(!log.contains("its clock is") && !log.contains("sees clocks that differ"), "node {id}");
    }

    // A clock that is known to be wrong excuses no timestamp.
    [2, 3].into_iter().for_each(|id| broker.set(&cluster, id, "ahead", false));
    cluster.wait("the first clock is wrong", |cluster| cluster.log(1).contains("its clock is 365 days ahead"));
    let file = cluster.home().join("record").display().to_string();
    let (is_ok, said) = cluster.run(&[&["produce", "single", "--file", &file], &options[..]].concat());
    assert!(!is_ok && said.contains("timestamp"), "{said}");
}

/// It sleeps for 100 days. Only the jump that follows is a problem.
#[test]
#[ignore = "run by tests/run"]
fn a_laptop_that_has_slept() {
    let broker = Impairable::build();
    let mut cluster = Cluster::start_alone();
    cluster.terminate(1);
    cluster.install(1, &broker.program());
    cluster.start_node(1, &[]);
    cluster.wait("the broker serves", |cluster| cluster.is_ready(1));
    let bootstrap = cluster.bootstrap();
    succeed(&cluster, &["topic", "create", "t", "--partitions", "1", "-b", &bootstrap]);
    write(&cluster, "t", "before", &["-b", &bootstrap]);

    broker.set(&cluster, 1, "slept", true);
    cluster.wait("the record expires", |cluster| {
        assert_eq!(problems(cluster, 1), json!([]));
        let (is_ok, said) = cluster.run(&["consume", "t", "--from-beginning", "--exit-at-end", "-b", &bootstrap]);
        is_ok && !said.contains("before")
    });
    broker.set(&cluster, 1, "ahead", true);
    cluster.wait("the jump is named", |cluster| problems(cluster, 1).to_string().contains("jump forward by 365 days"));
}
