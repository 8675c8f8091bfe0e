//! A cluster whose records are stored by storage plug-ins. Nodes are killed, the plug-in of a node is missing, and a
//! log of a plug-in is damaged, while a real client writes. No acknowledged record is lost, and all replicas are equal
//! in the end.
//!
//! `CHRONIK_CLUSTER_TRANSPORT`: see `cluster.rs`.

use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::Pending;
use chronik_core::wal::{OpenMode, OpenOptions, ReadRange, WalEngine};
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{PARTITIONS, check, client, create_topic, leaders};
use chronik_plugin_host::{PluginEngine, PluginOptions};
use futures::executor::block_on;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions as FileOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The plug-in's directory in a broker's data directory.
const DIRECTORY: &str = "plugin";

/// A copy of the plug-in's library for each node, so that a test can damage one copy.
struct Libraries(TempDir);

impl Libraries {
    fn of(library: &Path) -> Self {
        let all = Self(tempfile::tempdir().expect("a temporary directory"));
        for id in 1..=3 {
            fs::copy(library, all.path(id)).expect("copied");
        }
        all
    }

    /// The plain C example, with one replacement in its source.
    fn in_c(from: &str, to: &str) -> Self {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../plugins/examples/plain-c/plain.c");
        let text = fs::read_to_string(source).expect("the example is there");
        assert!(from.is_empty() || text.matches(from).count() == 1, "the example has changed: {from}");
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let source = scratch.path().join("plain.c");
        fs::write(&source, if from.is_empty() { text } else { text.replace(from, to) }).expect("written");
        Self::of(&chronik_plugin_plain_c::compile(&source, scratch.path()).expect("a C compiler builds it"))
    }

    /// The example with an embedded database.
    fn on_fjall() -> Self {
        Self::of(&chronik_kit::built::plugin("fjall"))
    }

    fn path(&self, id: usize) -> PathBuf {
        self.0.path().join(format!("node-{id}.so"))
    }

    /// Starts three nodes with this plug-in.
    fn cluster(&self, more: impl Fn(usize) -> &'static [&'static str]) -> Cluster {
        Cluster::start_with(3, |id| {
            let own = [format!("storage.plugin.path={}", self.path(id).display())];
            own.into_iter().chain(more(id).iter().map(ToString::to_string)).collect()
        })
    }

    /// Replaces the node's library by a file that is not a library. Returns the original content.
    fn remove_library(&self, id: usize) -> Vec<u8> {
        let original = fs::read(self.path(id)).expect("it is there");
        fs::remove_file(self.path(id)).expect("removed");
        fs::write(self.path(id), "not a library").expect("written");
        original
    }

    fn restore_library(&self, id: usize, original: &[u8]) {
        fs::remove_file(self.path(id)).expect("removed");
        fs::write(self.path(id), original).expect("written");
    }

    /// The records that the plug-in of a stopped node has stored, by log, as the plug-in returns them.
    fn stored_records(&self, cluster: &Cluster, id: usize) -> BTreeMap<LogId, Vec<u8>> {
        let options = PluginOptions::new(self.path(id), cluster.data(id).join(DIRECTORY));
        let engine = PluginEngine::start(options).expect("the plug-in starts");
        let mut all = BTreeMap::new();
        for log in block_on(engine.list()).expect("listed") {
            let open = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 30 };
            let wal = block_on(engine.open(log, open)).expect("opened");
            let (mut from, end) = (wal.state().start, wal.state().end);
            let mut bytes = Vec::new();
            while from < end {
                let range = ReadRange { from, upto: Offset(i64::MAX), max_bytes: 1 << 20, min_one: true };
                let chunk = block_on(Pending::start(|done| wal.read(range, done))).expect("read");
                assert!(chunk.next_offset > from, "a read below the end returns records");
                bytes.extend_from_slice(&chunk.bytes.to_bytes());
                from = chunk.next_offset;
            }
            all.insert(log, bytes);
        }
        block_on(engine.close()).expect("closed");
        all
    }

    /// Stops all nodes in order and compares the replicas of each partition.
    fn replicas_are_the_same(&self, cluster: &mut Cluster) {
        cluster.wait("all replicas are in sync", Cluster::is_whole);
        for id in cluster.ids() {
            cluster.terminate(id);
        }
        let first = self.stored_records(cluster, 1);
        let filled = first.values().filter(|bytes| !bytes.is_empty()).count();
        assert!(filled >= PARTITIONS as usize, "the plug-in has {filled} logs");
        for id in cluster.ids().skip(1) {
            let other = self.stored_records(cluster, id);
            assert_eq!(first.keys().collect::<Vec<_>>(), other.keys().collect::<Vec<_>>(), "logs of nodes 1 and {id}");
            for (log, bytes) in &first {
                let same = bytes.iter().zip(&other[log]).take_while(|(one, other)| one == other).count();
                let (here, there) = (bytes.len(), other[log].len());
                assert!(same == here && same == there, "{log}: {here} and {there} bytes, the first {same} the same");
            }
        }
    }
}

const IN_PLUGIN: &[&str] = &["storage.engine=plugin"];

/// Whether another node reports that logs of this node have failed or could not be opened.
fn has_failed(cluster: &Cluster, id: usize) -> bool {
    let status = cluster.status(1 + id % 3).unwrap_or_default();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    nodes.iter().any(|node| node["node"] == id && node["failed_logs"] != 0)
}

/// Kills the leaders of several partitions one after the other, then all nodes at once.
fn check_survival_of_kills(libraries: &Libraries) {
    let mut cluster = libraries.cluster(|_| IN_PLUGIN);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the first kill");
    for round in 0..2 {
        let leads = leaders(&cluster);
        let id = *leads.get(&(round * 5)).expect("every partition has a leader");
        cluster.kill(id);
        writer.goes_on("with a leader down");
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
    }
    writer.goes_on("before all nodes are killed");
    cluster.kill_all_and_restart();
    cluster.wait("all nodes are back", Cluster::is_whole);
    writer.goes_on("at the end");
    check(&cluster, &[writer.finish()]);
    libraries.replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn records_in_a_c_plugin_survive_killed_leaders_and_a_killed_cluster() {
    check_survival_of_kills(&Libraries::in_c("", ""));
}

#[test]
#[ignore = "run by tests/run"]
fn records_in_a_database_plugin_survive_killed_leaders_and_a_killed_cluster() {
    check_survival_of_kills(&Libraries::on_fjall());
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_reports_a_missing_plugin_and_the_cluster_accepts_writes() {
    let libraries = Libraries::in_c("", "");
    const NOT_REQUIRED: &[&str] = &["storage.engine=plugin", "storage.plugin.required=false"];
    let mut cluster = libraries.cluster(|id| if id == 3 { NOT_REQUIRED } else { IN_PLUGIN });
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the plug-in is missing");

    // A node that requires its plug-in does not start without it.
    cluster.kill(2);
    let original = libraries.remove_library(2);
    let logged = cluster.log(2).len();
    cluster.restart(2);
    for _ in 0..2_400 {
        if cluster.has_ended(2) {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    assert!(!cluster.is_running(2), "the node started without its required plug-in");
    let said = cluster.log(2).split_off(logged);
    assert!(said.contains("node-2.so") && said.contains("is not a shared library"), "{said}");
    writer.goes_on("with the two other nodes");
    libraries.restore_library(2, &original);
    cluster.restart(2);
    cluster.wait("the node is back and in sync", Cluster::is_whole);

    // A node that does not require its plug-in starts without it. Its replicas in the plug-in are offline; everything
    // else works.
    cluster.kill(3);
    let original = libraries.remove_library(3);
    let logged = cluster.log(3).len();
    cluster.restart(3);
    cluster.wait("the node is ready without its plug-in", |cluster| cluster.is_ready(3) && has_failed(cluster, 3));
    let said = cluster.log(3).split_off(logged);
    assert!(said.contains("what it keeps is offline") && said.contains("is not a shared library"), "{said}");
    writer.goes_on("with the two other nodes");
    assert!(leaders(&cluster).values().all(|leader| *leader != 3), "the node leads partitions that are offline on it");
    assert!(!cluster.is_whole(), "its offline replicas count as in sync");
    assert_eq!(
        create(&cluster, NewTopic::new("files", 3, TopicReplication::Fixed(3)).set("chronik.storage", "segment")),
        Ok(())
    );
    cluster.kill(3);
    libraries.restore_library(3, &original);
    cluster.restart(3);
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    writer.goes_on("at the end");
    check(&cluster, &[writer.finish()]);
    libraries.replicas_are_the_same(&mut cluster);
}

/// Stops a node in order and flips a bit in the largest file of its plug-in. Returns the file.
fn damage(cluster: &mut Cluster, id: usize) -> PathBuf {
    cluster.terminate(id);
    let files = fs::read_dir(cluster.data(id).join(DIRECTORY)).expect("the plug-in's files").flatten();
    let data = files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    let (length, path) =
        data.map(|path| (path.metadata().expect("its length").len(), path)).max().expect("the plug-in has files");
    let file = FileOptions::new().read(true).write(true).open(&path).expect("the file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, length / 2).expect("a byte");
    file.write_all_at(&[byte[0] ^ 4], length / 2).expect("the changed byte is written");
    path
}

/// The common prefix of the names of a log's files.
fn stem(path: &Path) -> String {
    let name = path.file_name().expect("a name").to_string_lossy().into_owned();
    name.split('.').next().expect("a beginning").to_owned()
}

#[test]
#[ignore = "run by tests/run"]
fn a_damaged_log_of_a_plugin_is_set_aside_and_rebuilt() {
    let libraries = Libraries::in_c("", "");
    let mut cluster = libraries.cluster(|_| IN_PLUGIN);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the damage");
    let damaged = damage(&mut cluster, 2);
    let what_was_left = fs::read(&damaged).expect("read");
    let logged = cluster.log(2).len();
    writer.goes_on("with one node down");
    cluster.restart(2);
    cluster.wait("the replica is rebuilt and in sync", Cluster::is_whole);
    let said = cluster.log(2).split_off(logged);
    assert!(said.contains("the storage plug-in has set a log aside"), "{said}");
    let aside = fs::read_dir(damaged.parent().expect("a directory")).expect("the plug-in's files").flatten();
    let aside = aside.map(|file| file.path()).find(|path| {
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        name.starts_with(&format!("{}.damaged.", stem(&damaged))) && name.ends_with(".log")
    });
    let aside = aside.unwrap_or_else(|| panic!("{} was not set aside", damaged.display()));
    assert!(fs::read(aside).expect("read") == what_was_left, "the file that was set aside has the damaged content");
    // The rebuilt node counts for the majority: the cluster accepts writes while another node is down.
    cluster.kill(1);
    writer.goes_on("with the rebuilt node and one other");
    cluster.restart(1);
    cluster.wait("all nodes are back", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    libraries.replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn a_damaged_log_that_a_plugin_cannot_set_aside_is_offline_until_it_is_removed() {
    let libraries = Libraries::in_c(".capabilities = CK_CAP_SET_ASIDE,", "");
    let mut cluster = libraries.cluster(|_| IN_PLUGIN);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the damage");
    let damaged = damage(&mut cluster, 2);
    let logged = cluster.log(2).len();
    cluster.restart(2);
    cluster.wait("the log names the reason", |cluster| {
        let said = cluster.log(2).split_off(logged);
        said.contains("cannot set a log aside: what is left of it must be moved or deleted by hand")
    });
    writer.goes_on("with one replica offline");
    assert!(has_failed(&cluster, 2) && !cluster.is_whole(), "a damaged log counts as in sync");
    cluster.terminate(2);
    for file in fs::read_dir(damaged.parent().expect("a directory")).expect("the plug-in's files").flatten() {
        if stem(&file.path()) == stem(&damaged) {
            fs::remove_file(file.path()).expect("removed");
        }
    }
    cluster.restart(2);
    cluster.wait("the replica is rebuilt and in sync", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    libraries.replicas_are_the_same(&mut cluster);
}

fn create(cluster: &Cluster, topic: NewTopic<'_>) -> Result<(), RDKafkaErrorCode> {
    let admin: AdminClient<DefaultClientContext> = client(cluster).create().expect("a client");
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT)).request_timeout(Some(TIMEOUT));
    let mut created = block_on(admin.create_topics([&topic], &options)).expect("an answer");
    created.remove(0).map(drop).map_err(|(_, code)| code)
}

#[test]
#[ignore = "run by tests/run"]
fn topics_require_a_durability_that_their_plugin_supports() {
    let libraries = Libraries::in_c("= CK_SURVIVES_POWER_LOSS;", "= CK_SURVIVES_PROCESS;");
    // By default topics are stored in files. With the plug-in as the default engine the broker would not start, because
    // the plug-in cannot provide the default durability.
    let mut cluster = libraries.cluster(|_| &[]);
    let topic = |name, durability| {
        NewTopic::new(name, PARTITIONS, TopicReplication::Fixed(3))
            .set("chronik.storage", "plugin")
            .set("min.insync.replicas", "2")
            .set("chronik.durability", durability)
    };
    assert_eq!(create(&cluster, topic("beyond", "fsync")), Err(RDKafkaErrorCode::InvalidConfig));
    assert_eq!(
        create(&cluster, topic("compact", "replicated").set("cleanup.policy", "compact")),
        Err(RDKafkaErrorCode::InvalidConfig)
    );
    assert_eq!(create(&cluster, topic("t", "replicated")), Ok(()));
    cluster.wait("every node knows the topic", |cluster| {
        cluster.ids().all(|id| cluster.status(id).is_some_and(|status| status["partitions"].as_i64() >= Some(12)))
    });
    let writer = Writer::start(&cluster);
    writer.goes_on("before the kill");
    let id = *leaders(&cluster).get(&0).expect("a leader");
    cluster.kill(id);
    writer.goes_on("with a leader down");
    cluster.restart(id);
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    libraries.replicas_are_the_same(&mut cluster);

    let logged = cluster.log(1).len();
    let config = cluster.home().join("node-1.toml");
    let text = fs::read_to_string(&config).expect("the configuration");
    fs::write(&config, format!("storage.engine = \"plugin\"\n{text}")).expect("written");
    cluster.restart(1);
    for _ in 0..2_400 {
        if cluster.has_ended(1) {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    assert!(!cluster.is_running(1), "the node started with a durability that its engine does not support");
    let said = cluster.log(1).split_off(logged);
    assert!(
        said.contains("topics.durability is \"fsync\"") && said.contains("survives the process but no power cut"),
        "{said}"
    );
}
