//! A backup in a bucket of the S3 server (`chronik-api/docs/backup.md`).

use super::proxy::{Kind, Proxy};
use super::records::{self, PARTITIONS};
use super::store::{Process, Store};
use super::{kill_leader, run};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::{self, TOPIC};
use serde_json::Value;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// `chronik backup` with the bucket.
fn command(store: &Store, verb: &str, options: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(["backup", verb, "s3://bucket/some/prefix/backup", "--json"]);
    command.args(store.settings.iter().map(|setting| format!("--set={setting}")));
    command.args(options.split_whitespace());
    command
}

fn start(store: &Store, verb: &str, options: &str) -> Process {
    Process(command(store, verb, options).stdout(Stdio::piped()).spawn().expect("it starts"))
}

/// Passes the requests of a connection on, up to one that begins with `held`. Returns whether that has arrived.
fn relay(mut client: &TcpStream, server: &str, held: &str) -> io::Result<bool> {
    let mut server = TcpStream::connect(server)?;
    let mut responses = server.try_clone()?;
    let mut back = client.try_clone()?;
    thread::spawn(move || io::copy(&mut responses, &mut back));
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = client.read(&mut buffer)?;
        if length == 0 || buffer[..length].starts_with(held.as_bytes()) {
            return server.shutdown(Shutdown::Both).map(|()| length > 0);
        }
        server.write_all(&buffer[..length])?;
    }
}

/// Kills a run when it writes a manifest whose name begins with these digits. The store never gets that manifest.
fn kill_at_manifest(store: &Store, proxy: &Proxy, cluster: &Cluster, digits: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let server = proxy.endpoint.trim_start_matches("http://").to_owned();
    let held = format!("PUT /bucket/some/prefix/backup/manifests/{digits}");
    let (sender, arrived) = mpsc::channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (server, held, sender) = (server.clone(), held.clone(), sender.clone());
            thread::spawn(move || {
                if relay(&client, &server, &held).is_ok_and(|is_held| is_held) {
                    let _has_ended = sender.send(client);
                }
            });
        }
    });
    let options = format!("--timeout 60 --bootstrap {} --set=remote.endpoint=http://{address}", cluster.bootstrap());
    let killed = start(store, "create", &options);
    let _unanswered = arrived.recv_timeout(TIMEOUT).expect("the run writes that manifest");
    drop(killed);
}

fn result(mut command: Process) -> Value {
    let printed = io::read_to_string(command.0.stdout.take().expect("a pipe")).expect("text");
    assert!(command.0.wait().expect("it ends").success(), "{printed}");
    serde_json::from_str(&printed).expect("JSON")
}

#[test]
#[ignore = "run by tests/run"]
fn a_cluster_is_restored_from_a_bucket_through_kills_and_refused_requests() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let mut cluster = Cluster::start(3, &[]);
    run(&cluster, &format!("topic create {TOPIC} --partitions {PARTITIONS} --replication-factor 3"));
    let first_end = records::count(90);
    records::write(workload::client(&cluster), TOPIC, 0..first_end, Duration::ZERO);
    let create =
        |cluster: &Cluster| start(&store, "create", &format!("--timeout 60 --bootstrap {}", cluster.bootstrap()));
    proxy.refuse(3);

    // The first run is killed when it has stored some progress. A leader dies during the second one.
    kill_at_manifest(&store, &proxy, &cluster, "0000000003");
    let verified = command(&store, "verify", "").output().expect("it runs");
    let said = String::from_utf8_lossy(&verified.stderr);
    assert!(!verified.status.success() && said.contains("has no complete backup"), "{said}");
    proxy.delay(Duration::from_millis(200));
    let second = create(&cluster);
    kill_leader(&mut cluster, 0);
    proxy.delay(Duration::ZERO);
    let created = result(second);
    assert!(created["copied_bytes"].as_u64() < created["bytes"].as_u64(), "{created}");

    // A later run is killed, too. The others have so few records that their files are joined.
    let end = first_end + 6;
    records::write(workload::client(&cluster), TOPIC, first_end..first_end + 1, Duration::ZERO);
    let objects = store.keys("backup/data/").len();
    let manifests = store.keys("backup/manifests/");
    kill_at_manifest(&store, &proxy, &cluster, "");
    assert!(store.keys("backup/data/").len() > objects);
    assert_eq!(store.keys("backup/manifests/"), manifests);
    for offset in first_end + 1..end {
        records::write(workload::client(&cluster), TOPIC, offset..offset + 1, Duration::ZERO);
        result(create(&cluster));
    }
    result(start(&store, "create", &format!("--delete-after 0s --timeout 60 --bootstrap {}", cluster.bootstrap())));
    assert_eq!(store.keys("backup/manifests/").len(), 1);
    drop(cluster);
    result(start(&store, "verify", ""));

    let mut broker = Cluster::start_alone();
    broker.kill(1);
    fs::remove_dir_all(broker.data(1)).expect("removed");
    let options = format!("--data-dir {}", broker.data(1).display());
    proxy.delay(Duration::from_millis(500));
    let killed = start(&store, "restore", &options);
    broker.wait("the restore has begun", |broker| broker.data(1).join("logs").exists());
    drop(killed);
    proxy.delay(Duration::ZERO);
    result(start(&store, "restore", &options));
    broker.start_node(1, &[]);
    broker.wait("the broker serves", |broker| broker.is_ready(1));
    records::read(workload::client(&broker), TOPIC, [end; _]);
    let requests = proxy.take();
    for kind in [Kind::Read, Kind::Write, Kind::List] {
        assert!(requests.iter().any(|request| request.kind == kind && request.status == 503));
    }
}
