//! Problems that are reported after minutes or days, and the limit of descriptors.

use super::*;
use chronik_core::problems::{COMPACTION_DUE_MAX, REMOTE_FAILING_MAX, UNFINALIZED_MAX, UPLOAD_LAG_MAX};
use chronik_kit::http::Request;
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::time::Duration;

/// Records of 1,000 bytes, each with a key.
fn records(count: usize) -> String {
    (0..count).map(|number| format!("{}:{number:01000}\n", number % 10)).collect()
}

fn get(nodes: &Nodes, node: usize, path: &str) -> String {
    Request::get(path).send(nodes.address(node, 1)).map(|response| response.body).unwrap_or_default()
}

/// Whether node 1 has this metric, with a value that is accepted.
fn has_metric(nodes: &Nodes, name: &str, accepts: fn(f64) -> bool) -> bool {
    let metrics = get(nodes, 1, "/metrics");
    let mut lines = metrics.lines().filter(|line| line.starts_with(name));
    lines.any(|line| line.rsplit(' ').next().and_then(|value| value.parse().ok()).is_some_and(accepts))
}

#[test]
fn a_group_that_falls_behind_is_named_by_a_node_without_its_history() {
    let mut nodes = Nodes::first_with_time("");
    nodes.run("produce t", "first\n");
    nodes.run("group reset-offsets readers --topic t --to-offset 0", "");
    nodes.wait("the history has the low lag", || {
        let group: Value = serde_json::from_str(&get(&nodes, 1, "/page/group?name=readers")).unwrap_or_default();
        list(&group["history"]).iter().any(|point| point[1] == 1)
    });
    nodes.run("produce t", &"next\n".repeat(2_000));
    nodes.join(OTHER);
    nodes.shows_after(Duration::from_mins(5), OTHER, Kind::GroupFallsBehind, "Start its consumers");
    nodes.run("consume t --group readers --exit-at-end", "");
    nodes.ends(Kind::GroupFallsBehind);
}

#[test]
fn late_compaction_is_named_until_its_rate_is_raised() {
    let mut nodes = Nodes::first_with_time("limits.compaction_bytes_per_second = 1");
    nodes.run("topic create t --config cleanup.policy=compact --config segment.bytes=1048576", "");
    nodes.run("produce t -k :", &records(4_000));
    nodes.join(OTHER);
    nodes.shows_after(COMPACTION_DUE_MAX, OTHER, Kind::CompactionLate, "Raise limits.compaction_bytes_per_second");
    nodes.restart(1, &["--set", "limits.compaction_bytes_per_second=100MiB"]);
    nodes.wait("the log is compacted", || has_metric(&nodes, "chronik_compaction_saved_bytes_total", |it| it > 0.0));
    nodes.ends(Kind::CompactionLate);
}

/// Node 1 leads the tiered topic `t`, whose objects are in the returned directory.
fn tiered(keys: &str) -> (Nodes, tempfile::TempDir) {
    let home = tempfile::tempdir().expect("a directory");
    let store = home.path().join("store");
    fs::create_dir(&store).expect("created");
    let mut nodes = Nodes::first_with_time(&format!("remote.url = 'file://{}'\n{keys}", store.display()));
    nodes.run("topic create t --config remote.storage.enable=true --config segment.bytes=1048576", "");
    nodes.join(OTHER);
    (nodes, home)
}

fn wait_for_uploads(nodes: &Nodes) {
    nodes.wait("all is uploaded", || has_metric(nodes, "chronik_remote_copy_lag_segments", |it| it == 0.0));
}

#[test]
fn a_failing_object_store_is_named_until_it_is_repaired() {
    let (nodes, home) = tiered("");
    let store = home.path().join("store");
    nodes.run("produce t", &records(3_000));
    wait_for_uploads(&nodes);
    fs::rename(&store, home.path().join("kept")).and_then(|()| fs::write(&store, "")).expect("replaced by a file");
    nodes.run("produce t", &records(3_000));
    nodes.shows_after(REMOTE_FAILING_MAX, OTHER, Kind::RemoteFails, "Check the object store");
    nodes.wait("node 1 is named", || nodes.status(OTHER).contains("Tiered storage has failed on node 1"));
    fs::remove_file(&store).and_then(|()| fs::rename(home.path().join("kept"), &store)).expect("put back");
    nodes.ends(Kind::RemoteFails);
    wait_for_uploads(&nodes);
}

#[test]
fn a_lost_object_is_named_until_its_records_are_deleted() {
    let (nodes, home) = tiered("");
    nodes.run("produce t", &records(3_000));
    nodes.run("topic configure t local.retention.bytes=0", "");
    let partition = || {
        let status: Value = serde_json::from_str(&nodes.try_run("remote status t --json", "").ok()?).ok()?;
        Some(status["partitions"][0].clone())
    };
    nodes.wait("only the store has the records", || partition().is_some_and(|it| it["local_start"] == 3_000));
    let cluster = fs::read_dir(home.path().join("store")).expect("a store").flatten().next().expect("a cluster").path();
    let manifest = cluster.join(partition().expect("a leader")["manifest"].as_str().expect("a key"));
    let folder = manifest.ancestors().nth(2).expect("a partition").join("records");
    let first = fs::read_dir(folder).expect("objects").flatten().map(|entry| entry.path()).min().expect("an object");
    // The name begins with the offset after its last record.
    let end: usize = first.file_name().expect("a name").to_string_lossy()[..20].parse().expect("an offset");
    fs::remove_file(first).expect("removed");

    let mut consume = nodes.command("consume t --from-beginning");
    let waiting =
        chronik_kit::broker::Process::spawn_with_log(&mut consume, &home.path().join("log")).expect("it starts");
    let command = format!("topic delete-records t --partition 0 --before-offset {end}");
    let problem = nodes.shows_after(REMOTE_FAILING_MAX, OTHER, Kind::RemoteFails, &command);
    drop(waiting);
    let deletion = serde_json::json!({
        "remedy": "delete_records", "topic": "t", "partition": 0, "log_start": 0, "first_lost": 0, "before": end,
    });
    assert_eq!(problem["remedies"], serde_json::json!([{ "remedy": "put_object_back" }, deletion]));
    nodes.run(&command, "");
    nodes.ends(Kind::RemoteFails);
    assert_eq!(nodes.records("t").lines().count(), 3_000 - end);
}

#[test]
fn late_uploads_are_named_until_their_rate_is_raised() {
    let (mut nodes, _home) = tiered("remote.upload_bytes_per_second = 1");
    nodes.run("produce t", &records(3_000));
    nodes.shows_after(UPLOAD_LAG_MAX, OTHER, Kind::UploadsLate, "Raise remote.upload_bytes_per_second");
    nodes.restart(1, &["--set", "remote.upload_bytes_per_second=100MiB"]);
    wait_for_uploads(&nodes);
    nodes.ends(Kind::UploadsLate);
}

#[tokio::test]
async fn an_upgrade_is_named_once_until_it_is_finalized() {
    const SAFE_DOWNGRADE: i8 = 2;
    let mut nodes = Nodes::first_with_time("");
    let lower =
        FeatureUpdateKey { feature: "share.version".into(), upgrade_type: SAFE_DOWNGRADE, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: vec![lower], ..Default::default() };
    assert_eq!(nodes.client(1).await.ask(request).await.error_code, 0);
    nodes.join(OTHER);
    nodes.shows_after(UNFINALIZED_MAX, OTHER, Kind::NotFinalized, "run `chronik cluster upgrade --finalize`");
    assert_eq!(nodes.status(OTHER).matches(Kind::NotFinalized.name()).count(), 1);
    nodes.run("cluster upgrade --finalize", "");
    nodes.ends(Kind::NotFinalized);
}

#[test]
fn a_lack_of_descriptors_is_named_until_the_limit_is_raised() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.join(OTHER);
    // With these, the last fifth of the limit is enough for the node to go on.
    let clients =
        Vec::from_iter((0..300).map(|_| std::net::TcpStream::connect(nodes.address(1, 0)).expect("it listens")));
    nodes.wait("they are accepted", || nodes.process(1).descriptors() > clients.len() as u64);
    let limit = Some(nodes.process(1).descriptors() * 10 / 9);
    let process = Pid::from_raw(nodes.process(1).pid() as i32).expect("an id");
    prlimit(Some(process), Resource::Nofile, Rlimit { current: limit, maximum: limit })
        .expect("it is this test's child");
    nodes.shows(OTHER, Kind::FewDescriptorsLeft, "Raise the hard limit");
    nodes.restart(1, &[]);
    nodes.ends(Kind::FewDescriptorsLeft);
}
