//! A single broker that finds logs of another time or cluster, lacks a plug-in, or gets another one.

use crate::executable::{Broker, Run, TIMEOUT, program};
use crate::shadows::{run, run_with};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const METADATA: &str = "00000000000000000000000000000001-0";
const CONSUME: &str = "consume t --from-beginning --exit-at-end --timeout 2";

fn start(dir: &Path, flags: &[&str]) -> Broker {
    let mut command = program();
    if dir.join("chronik.toml").exists() {
        command.env("CHRONIK_CONFIG", "chronik.toml");
    }
    Broker::start_with_flags(command, dir, &["storage.engine=segment", "node.data_dir=data"], flags)
}

/// Configures this library as the engine `cold`, or no plug-in.
fn configure(dir: &Path, library: Option<&Path>) {
    let table = |path| format!("[[storage.plugins]]\nname = \"cold\"\npath = {path:?}\nrequired = false\n");
    fs::write(dir.join("chronik.toml"), library.map(table).unwrap_or_default()).expect("written");
}

fn plugin(dir: &Path, name: &str) -> PathBuf {
    program().args(["plugin", "new", name]).current_dir(dir).run().ok();
    assert!(Command::new("make").args(["-sC", name]).current_dir(dir).status().is_ok_and(|status| status.success()));
    dir.join(name).join(format!("{name}.so"))
}

/// The logs of partitions.
fn logs(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir.join("data/logs")).expect("it is there").flatten().filter(|it| it.path().is_dir());
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name != METADATA && !name.contains('.')).collect()
}

fn copy(from: &Path, to: &Path) {
    let _may_be_missing = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-R").args([from, to]).status().is_ok_and(|status| status.success()));
}

/// Creates the topic `t` with a record, stops the broker, and returns the log's name.
fn with_topic(dir: &Path) -> String {
    let broker = start(dir, &[]);
    run(&broker, "topic create t", "");
    run(&broker, "produce t", "record\n");
    broker.stop();
    logs(dir).pop().expect("a log")
}

fn is_offline(broker: &Broker) -> bool {
    !run_with(broker, CONSUME, "").is_ok()
}

#[test]
fn a_log_of_an_erased_topic_is_deleted_and_one_of_another_cluster_is_kept() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (dir, other) = (dir.path(), other.path());
    let (own, foreign) = (with_topic(dir), with_topic(other));
    let (own_path, foreign_path) = (dir.join("data/logs").join(&own), other.join("data/logs").join(&foreign));
    copy(&own_path, &dir.join("saved"));

    let broker = start(dir, &[]);
    run(&broker, "topic delete t --now", "");
    broker.stop();

    copy(&dir.join("saved"), &own_path);
    copy(&foreign_path, &dir.join("data/logs").join(&foreign));
    start(dir, &[]).stop();
    assert!(!own_path.exists() && logs(dir).contains(&foreign));
    start(dir, &["--delete-log", &foreign]).stop();
    assert!(!logs(dir).contains(&foreign));
}

#[test]
fn older_metadata_deletes_no_log_however_far_it_gets() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, metadata) = (dir.path(), dir.path().join("data/logs").join(METADATA));
    start(dir, &[]).stop();
    copy(&metadata, &dir.join("older"));
    let log = with_topic(dir);
    copy(&metadata, &dir.join("newer"));
    copy(&dir.join("older"), &metadata);
    let broker = start(dir, &[]);
    run(&broker, "topic create other --partitions 20", "");
    broker.stop();
    start(dir, &[]).stop();
    assert!(logs(dir).contains(&log));
    copy(&dir.join("newer"), &metadata);
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "record\n");
}

#[test]
fn a_broker_without_its_metadata_log_does_not_start_beside_its_former_logs() {
    let mut nodes = crate::isolation::nodes::Nodes::new(1);
    let dir = &nodes.path(1, "");
    let (log, metadata) = (with_topic(dir), dir.join("data/logs").join(METADATA));
    nodes.configure("", None);
    copy(&dir.join("data"), &dir.join("intact"));
    let losses: [&dyn Fn() -> std::io::Result<()>; 4] = [
        &|| fs::remove_dir_all(dir.join("data/logs")),
        &|| fs::remove_dir_all(&metadata).and_then(|()| fs::create_dir(&metadata)),
        &|| fs::remove_dir_all(&metadata).and_then(|()| fs::remove_file(dir.join("data/created-logs.json"))),
        &|| fs::remove_dir_all(&metadata),
    ];
    for lose in losses {
        copy(&dir.join("intact"), &dir.join("data"));
        lose().expect("removed");
        // The refusal leaves nothing that lets the next start pass.
        for _ in 0..2 {
            nodes.start(1);
            nodes.wait("it ends", || nodes.process(1).has_ended());
            let said = nodes.log(1);
            assert!(said.lines().last().is_some_and(|last| last.contains("put that folder back")), "{said}");
        }
    }

    assert!(!metadata.exists());
    copy(&dir.join("data"), &dir.join("kept"));
    copy(&dir.join("intact/logs").join(METADATA), &metadata);
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "record\n");

    let dump = program().args(["log", "dump", "--records"]).arg(dir.join("kept/logs").join(log)).run().ok();
    assert!(dump.out.contains("\"record\""), "{dump:?}");
}

#[test]
fn a_running_broker_writes_the_identities_of_its_logs() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start(dir.path(), &[]);
    run(&broker, "topic create t --partitions 300", "");
    let has_identity = |log: &String| {
        let control = fs::read(dir.path().join("data/logs").join(log).join("control")).unwrap_or_default();
        String::from_utf8_lossy(&control).contains("log.mark")
    };
    let began = Instant::now();
    while logs(dir.path()).iter().filter(|log| has_identity(log)).count() < 300 {
        assert!(began.elapsed() < TIMEOUT, "some logs have no mark");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_topic_whose_plugin_is_gone_is_offline_until_its_copy_is_asked_for() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, library) = (dir.path(), plugin(dir.path(), "mine"));
    configure(dir, Some(&library));
    with_topic(dir);
    let broker = start(dir, &[]);
    run(&broker, "topic move-storage t cold --without-shadow", "");
    broker.stop();

    configure(dir, None);
    let broker = start(dir, &[]);
    run(&broker, "topic configure t chronik.storage=segment", "");
    assert!(run(&broker, "topic move-storage t", "").contains("which this broker lacks"));
    run(&broker, "topic move-storage t --cancel", "");
    assert!(is_offline(&broker));
    broker.stop();
    let broker = start(dir, &["--serve-copy", "t"]);
    run(&broker, "produce t", "new\n");
    broker.stop();

    configure(dir, Some(&library));
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "record\nnew\n");
}

#[test]
fn the_directory_of_an_engine_is_only_for_its_plugin_and_its_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, [mine, other]) = (dir.path(), ["mine", "other"].map(|name| plugin(dir.path(), name)));
    configure(dir, Some(&mine));
    let broker = start(dir, &[]);
    run(&broker, "topic create t --config chronik.storage=cold", "");
    run(&broker, "produce t", "record\n");
    broker.stop();
    let owner = fs::read_to_string(dir.join("data/plugins/cold.owner")).expect("it was written");

    configure(dir, Some(&other));
    let broker = start(dir, &[]);
    assert!(is_offline(&broker));
    let why = run_with(&broker, "topic create u --config chronik.storage=cold", "").err;
    assert!(why.contains("was written by the plug-in mine"), "{why}");
    broker.stop();

    configure(dir, Some(&mine));
    fs::write(dir.join("data/plugins/cold.owner"), r#"{"format":1,"plugin":"mine","cluster":"other"}"#)
        .expect("written");
    let broker = start(dir, &[]);
    assert!(is_offline(&broker));
    broker.stop();
    fs::write(dir.join("data/plugins/cold.owner"), owner).expect("written");
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "record\n");
}

#[test]
fn a_missing_log_is_offline_until_it_is_back_or_given_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let (dir, log) = (dir.path(), dir.path().join("data/logs").join(with_topic(dir.path())));
    // As after an upgrade: the log is adopted.
    fs::remove_file(dir.join("data/created-logs.json")).expect("it was written");
    let broker = start(dir, &[]);
    chronik_kit::wait::Wait::at_most(TIMEOUT).until("it is adopted", || dir.join("data/created-logs.json").exists());
    drop(broker);
    fs::rename(&log, dir.join("saved")).expect("moved");
    assert!(is_offline(&start(dir, &[])) && !log.exists());
    copy(&dir.join("saved"), &log);
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "record\n");
    start(dir, &[]).stop();
    fs::remove_dir_all(&log).and_then(|()| fs::create_dir(&log)).expect("emptied");
    assert!(is_offline(&start(dir, &[])));
    run(&start(dir, &["--serve-copy", "t"]), "produce t", "new\n");
    assert_eq!(run(&start(dir, &[]), CONSUME, ""), "new\n");
}

#[test]
fn the_template_keeps_the_records_of_a_log_that_it_does_not_find() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    configure(dir, Some(&plugin(dir, "mine")));
    let broker = start(dir, &[]);
    run(&broker, "topic create t --config chronik.storage=cold", "");
    run(&broker, "produce t", "record\n");
    broker.stop();
    let files = || fs::read_dir(dir.join("data/plugins/cold")).expect("it is there").flatten().map(|it| it.path());
    files()
        .filter(|it| it.extension().is_some_and(|it| it == "meta"))
        .for_each(|it| fs::remove_file(it).expect("removed"));
    assert!(is_offline(&start(dir, &[])));
    run(&start(dir, &["--serve-copy", "t"]), "produce t", "new\n");
    assert!(files().any(|file| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).contains("record")));
}

#[test]
fn state_files_of_format_1_are_read_and_those_of_later_formats_are_refused() {
    let mut nodes = crate::isolation::nodes::Nodes::new(1);
    let (dir, log) = (&nodes.path(1, ""), with_topic(&nodes.path(1, "")));
    let topic = log.trim_end_matches("-0");
    let state_files = [
        ("created-logs.json", format!(r#"{{"{topic}":[0]}}"#)),
        ("marked-logs.json", format!(r#"["{log}"]"#)),
        ("scrub.json", r#"{"position":null,"checked_at_ms":1,"damaged":[]}"#.into()),
        ("clock.json", "1".into()),
        ("expiry.json", r#"{"time_ms":2,"holds":[{"left_ms":5,"time_ms":1}]}"#.into()),
        ("lost-ends.json", format!(r#"["{log}"]"#)),
    ];
    nodes.configure("", None);
    for (name, content) in state_files {
        let (path, later) = (dir.join("data").join(name), r#"{"format":2}"#);
        fs::write(&path, later).expect("written");
        nodes.start(1);
        nodes.wait("it ends", || nodes.process(1).has_ended());
        nodes.wait_for_log(1, &format!("{name} has format 2"));
        assert_eq!(fs::read_to_string(&path).expect("it exists"), later);
        fs::write(path, format!(r#"{{"format":1,"content":{content}}}"#)).expect("written");
    }
    let log = dir.join("data/logs").join(log);
    fs::remove_dir_all(&log).and_then(|()| fs::create_dir(&log)).expect("emptied");
    nodes.start_all();
    nodes.wait_for_log(1, "--serve-copy");
    assert!(!nodes.log(1).contains("written anew"));
}
