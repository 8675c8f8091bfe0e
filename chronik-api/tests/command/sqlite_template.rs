//! Tests of the project of `chronik plugin new --template sqlite`: it passes all rules, serves a broker, and does what its
//! comments promise beyond the contract.

use crate::executable::{Broker, Run, TIMEOUT, optimised};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, WalEngine};
use chronik_conformance::wal::{Log, copy_tree, id, run_of};
use chronik_kit::wait::Wait;
use chronik_plugin_host::{PluginEngine, PluginOptions};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use tempfile::TempDir;

const RUN_BYTES: usize = 100_000;
/// More than the tables of an empty log need, and less than one run.
const EMPTY_DATABASE_BYTES_MAX: u64 = 64 << 10;

/// The bytes of the project's library. A static directory would never be removed.
static LIBRARY: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let scratch = scratch();
    Command::new(optimised())
        .args(["plugin", "new", "mine", "--template", "sqlite"])
        .current_dir(scratch.path())
        .run()
        .ok();
    Command::new("make").args(["-C", "mine", "CFLAGS=-O2 -Werror"]).current_dir(scratch.path()).run().ok();
    fs::read(scratch.path().join("mine/mine.so")).expect("it is built")
});

fn scratch() -> TempDir {
    tempfile::tempdir().expect("a directory for temporary files is there")
}

/// A copy of the library, and the directory with which it is removed.
fn library() -> (TempDir, PathBuf) {
    let scratch = scratch();
    let library = scratch.path().join("mine.so");
    fs::write(&library, &*LIBRARY).expect("written");
    // A broker loads nothing that others may change.
    for path in [scratch.path(), library.as_path()] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is this user's");
    }
    (scratch, library)
}

fn start(directory: &Path) -> PluginEngine {
    let (_scratch, library) = library();
    PluginEngine::start(PluginOptions::new(library, directory.to_owned())).expect("the plug-in starts")
}

async fn open(engine: &PluginEngine) -> Result<Log, EngineError> {
    let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };
    Ok(Log { wal: engine.open(id(1), options).await? })
}

async fn append(log: &Log, runs: usize) {
    for _ in 0..runs {
        log.append(run_of(log.state().end.0, 1, 0, 0, RUN_BYTES)).await;
    }
}

/// A file of the engine's only log.
fn file_of_log(directory: &Path, name: &str) -> PathBuf {
    let mut logs = fs::read_dir(directory).expect("the engine's directory").flatten();
    logs.find(|entry| entry.path().is_dir()).expect("a log").path().join(name)
}

fn database_bytes(directory: &Path) -> u64 {
    fs::metadata(file_of_log(directory, "log.db")).expect("a database").len()
}

/// The files as they would be after a kill.
fn copy_of(directory: &Path) -> TempDir {
    let copy = scratch();
    copy_tree(directory, copy.path()).expect("copied");
    copy
}

#[test]
fn the_project_passes_all_rules_and_allows_all_settings() {
    let (_scratch, library) = library();
    let report =
        Command::new(optimised()).args(["plugin", "check", "--json", "--no-bench"]).arg(library).run().ok().out;
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!(report["engine"]["name"], "mine");
    assert_eq!(report["engine"]["survives"], "power loss");
    for setting in
        ["chronik.durability=fsync", "cleanup.policy=compact", "remote.storage.enable=true", "retention.bytes"]
    {
        assert_eq!(report["engine"]["allows"][setting], true, "{setting}");
    }
    let rules = report["rules"].as_array().expect("a list");
    let mut names = vec!["e12_set_aside", "g01_replace", "k01_killed_appending"];
    if cfg!(all(target_os = "linux", not(feature = "portable"))) {
        names.extend(["k08_killed_in_each_call", "k09_power_cut_in_each_call"]);
        names.extend(["d11_failed_system_calls", "d13_failed_opening"]);
    }
    for name in names {
        assert!(rules.iter().any(|rule| rule["rule"] == name && rule["verdict"] == "kept"), "{name}: {report:#}");
    }
}

#[test]
fn a_compacted_topic_keeps_its_last_values_after_a_kill() {
    let scratch = scratch();
    let (_library_scratch, library) = library();
    let path = format!("storage.plugin.path={}", library.display());
    let settings = ["storage.engine=plugin", path.as_str()];
    let chronik = |broker: &Broker, arguments: &str| {
        let mut command = Command::new(optimised());
        command.args(arguments.split(' ')).args(["--bootstrap", &broker.address.to_string()]);
        command
    };
    let broker = Broker::start_optimised(scratch.path(), &settings);
    chronik(&broker, "topic create prices --partitions 1 --config cleanup.policy=compact").run().ok();
    for round in 1..=3 {
        let input = scratch.path().join("input");
        fs::write(&input, format!("apples:{round}\npears:{round}0\n")).expect("written");
        chronik(&broker, "produce prices --key-separator :")
            .stdin(fs::File::open(input).expect("it is there"))
            .run()
            .ok();
    }
    chronik(&broker, "topic compact prices --wait").run().ok();
    drop(broker);

    let broker = Broker::start_optimised(scratch.path(), &settings);
    let records = chronik(&broker, r"consume prices --from-beginning --exit-at-end --format %o:%k=%v\n").run().ok().out;
    assert_eq!(records, "4:apples=3\n5:pears=30\n");
    assert!(chronik(&broker, "topic describe prices").run().ok().out.contains("chronik.storage.survives = power-loss"));
    broker.stop();
}

#[tokio::test]
async fn the_space_of_deleted_segments_returns_to_the_device() {
    let scratch = scratch();
    let engine = start(scratch.path());
    let log = open(&engine).await.expect("created");
    append(&log, 100).await;
    assert!(database_bytes(scratch.path()) > 50 * RUN_BYTES as u64);
    Pending::start(|done| log.wal.truncate_prefix(Offset(100), done)).await.expect("truncated");
    Wait::at_most(TIMEOUT).until("the file shrinks", || database_bytes(scratch.path()) < EMPTY_DATABASE_BYTES_MAX);
    engine.close().await.expect("closed");
}

#[tokio::test]
async fn the_rows_of_an_interrupted_replacement_are_deleted() {
    let scratch = scratch();
    let engine = start(scratch.path());
    let log = open(&engine).await.expect("created");
    log.append(run_of(0, 10, 0, 0, 7)).await;
    log.sync().await;
    let segments = log.wal.segmented().expect("it has segments");
    segments.roll();
    let mut replacement = segments.replace(Offset(0)..Offset(10)).expect("begun");
    for base in 0..10 {
        replacement.append(run_of(base, 1, 0, 0, RUN_BYTES)).expect("added");
    }
    let killed = copy_of(scratch.path());
    drop(replacement);
    engine.close().await.expect("closed");

    // The opening copies the write-ahead log, with the rows of the replacement, into the database.
    assert!(fs::metadata(file_of_log(killed.path(), "log.db-wal")).expect("a file").len() > 10 * RUN_BYTES as u64);
    let engine = start(killed.path());
    let log = open(&engine).await.expect("opened");
    Wait::at_most(TIMEOUT).until("the file shrinks", || database_bytes(killed.path()) < EMPTY_DATABASE_BYTES_MAX);
    assert_eq!(log.read_all(Offset(0)).await.len(), 7);
    engine.close().await.expect("closed");
}

/// SQLite's shell deletes that file when it ends.
#[tokio::test]
async fn a_closed_log_opens_without_its_write_ahead_log() {
    let scratch = scratch();
    let engine = start(scratch.path());
    append(&open(&engine).await.expect("created"), 2).await;
    engine.close().await.expect("closed");
    fs::remove_file(file_of_log(scratch.path(), "log.db-wal")).expect("removed");

    let engine = start(scratch.path());
    let log = open(&engine).await.expect("opened");
    assert_eq!(log.read_all(Offset(0)).await.len(), 2 * RUN_BYTES);
    engine.close().await.expect("closed");
}

#[tokio::test]
async fn damage_in_the_write_ahead_log_is_refused_if_it_was_synced_and_removed_otherwise() {
    let scratch = scratch();
    let engine = start(scratch.path());
    let log = open(&engine).await.expect("created");
    append(&log, 2).await;
    log.sync().await;
    append(&log, 2).await;
    for (run, end) in [(1, None), (2, Some(Offset(2))), (3, Some(Offset(3)))] {
        let killed = copy_of(scratch.path());
        let file = file_of_log(killed.path(), "log.db-wal");
        let mut content = fs::read(&file).expect("read");
        // The middle of the run's transaction; the four are about equally long.
        let at = content.len() * (2 * run + 1) / 8;
        content[at] ^= 1;
        fs::write(&file, &content).expect("written");
        let restarted = start(killed.path());
        match open(&restarted).await {
            Ok(log) => assert_eq!(Some(log.state().end), end),
            Err(EngineError::Corrupt { what, .. }) if end.is_none() => {
                assert!(what.contains("the synced part of log.db-wal is damaged"), "{what}");
                assert!(fs::read(&file).expect("read") == content, "a damaged log is left as it is");
            }
            Err(error) => panic!("run {run}: {error}"),
        }
        restarted.close().await.expect("closed");
    }
    engine.close().await.expect("closed");
}
