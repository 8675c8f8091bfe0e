//! A backup in a bucket of the S3 server (`chronik-api/docs/backup.md`).

use super::proxy::Kind;
use super::records::{self, PARTITIONS};
use super::store::{Process, Store};
use super::{kill_leader, run};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::{self, TOPIC};
use serde_json::Value;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Starts `chronik backup` with the bucket.
fn start(store: &Store, verb: &str, options: &str) -> Process {
    let mut command = Command::new(binary());
    command.args(["backup", verb, "s3://bucket/some/prefix/backup", "--json"]).args(options.split_whitespace());
    command.args(store.settings.iter().map(|setting| format!("--set={setting}")));
    Process(command.stdout(Stdio::piped()).spawn().expect("it starts"))
}

fn result(mut command: Process) -> Value {
    let printed = std::io::read_to_string(command.0.stdout.take().expect("a pipe")).expect("text");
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
    proxy.delay(Duration::from_millis(200));
    let first = create(&cluster);
    cluster.wait("the run has stored its progress", |_| store.keys("backup/manifests/").len() > 1);
    drop(first);
    let second = create(&cluster);
    kill_leader(&mut cluster, 0);
    proxy.delay(Duration::ZERO);
    let created = result(second);
    assert!(created["copied_bytes"].as_u64() < created["bytes"].as_u64(), "{created}");

    // A later run is killed, too. The others have so few records that their files are joined.
    let end = first_end + 6;
    records::write(workload::client(&cluster), TOPIC, first_end..first_end + 1, Duration::ZERO);
    let objects = store.keys("backup/data/").len();
    proxy.delay(Duration::from_millis(200));
    let killed = create(&cluster);
    cluster.wait("the run has written an object", |_| store.keys("backup/data/").len() > objects);
    drop(killed);
    proxy.delay(Duration::ZERO);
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
