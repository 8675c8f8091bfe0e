//! Tests of `chronik topic shadow` with faulty plug-ins, and of what `move-storage` refuses.

use crate::executable::{Broker, Ran, Run, TIMEOUT, program};
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Behaviour of `calls.c` that keeps the contract, or that the host tolerates, or that concerns calls which a shadow does not get.
const UNNOTICED: [&str; 7] = [
    "cannot set aside",
    "completes again when closed",
    "completes what was left",
    "makes contexts up",
    "reads later",
    "releases before it completes",
    "replaces oddly",
];

fn plugins() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins")
}

fn compile(source: &str, define: &str, into: PathBuf) -> PathBuf {
    let mut cc = Command::new("cc");
    cc.args(["-std=c23", "-O1", "-w", "-fPIC", "-shared", "-pthread", define]);
    cc.args(["abi/include", "examples/plain-c"].map(|path| format!("-I{}", plugins().join(path).display())));
    let compiled = cc.arg(plugins().join("host/tests/wrong").join(source)).arg("-o").arg(&into).status();
    assert!(compiled.is_ok_and(|status| status.success()), "a C compiler named cc builds {source}");
    into
}

/// Starts a broker with these plug-ins for shadows: name, library and fault.
fn start(dir: &Path, plugins: &[(String, PathBuf, &str)]) -> Broker {
    let table = |(name, path, fault): &(String, PathBuf, &str)| {
        format!(
            "[[storage.plugins]]\nname = {name:?}\npath = {path:?}\noptions = '{{\"fault\": \"{fault}\"}}'\n\
             shadow_only = true\nlifecycle_timeout_ms = 10000\n"
        )
    };
    std::fs::write(dir.join("chronik.toml"), plugins.iter().map(table).collect::<String>()).expect("written");
    Broker::start_with_file(dir, &["storage.engine=segment", "node.data_dir=data"], "chronik.toml")
}

/// Runs a command with this input.
pub fn run_with(broker: &Broker, words: &str, input: &str) -> Ran {
    program().args(words.split(' ')).args(["--bootstrap", &broker.address.to_string()]).pipe(input)
}

pub fn run(broker: &Broker, words: &str, input: &str) -> String {
    run_with(broker, words, input).ok().out
}

fn refused(broker: &Broker, words: &str) -> String {
    run_with(broker, words, "").fails().err
}

/// Waits until the report of a topic's shadow fulfils the condition.
fn report(broker: &Broker, topic: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    Wait::at_most(TIMEOUT).pause_ms(200).until(topic, || {
        let report = run_with(broker, &format!("topic shadow {topic} --json"), "").json();
        if is_expected(&report) { Ok(report) } else { Err(format!("{report:#}")) }
    })
}

fn has_failed(report: &Value) -> bool {
    report["failures"][0].is_string()
}

fn is_compared(report: &Value) -> bool {
    report["equal"] == true && report["brokers"][0]["report"]["offsets_left"] == 0
}

#[test]
fn each_faulty_plugin_ends_as_a_shadow_and_its_topic_goes_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let source = std::fs::read_to_string(plugins().join("host/tests/wrong/calls.c")).expect("it is there");
    let faults: BTreeSet<&str> = source.split("is(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let calls = compile("calls.c", "-DNONE", dir.path().join("calls.so"));
    let mut all: Vec<_> = faults.iter().map(|fault| (fault.replace(' ', "-"), calls.clone(), *fault)).collect();
    for (name, wrong) in [("no-table", "return NULL"), ("wrong-table", "table.magic = 5"), ("aborts", "abort()")] {
        let library = compile("table.c", &format!("-DWRONG={wrong}"), dir.path().join(format!("{name}.so")));
        all.push((name.to_owned(), library, name));
    }
    let broker = start(dir.path(), &all);
    for (name, ..) in &all {
        run(&broker, &format!("topic create {name}"), "");
        run(&broker, &format!("produce {name}"), "before\n");
        run(&broker, &format!("topic shadow {name} {name}"), "");
    }
    let settled = |name: &str| report(&broker, name, |report| has_failed(report) || is_compared(report));
    for step in ["produce {}", "produce {}", "topic shadow {} --restart"] {
        for (name, ..) in &all {
            if !has_failed(&settled(name)) || step.starts_with("produce") {
                run(&broker, &step.replace("{}", name), if step.starts_with("produce") { "after\n" } else { "" });
            }
        }
    }
    let mut unnoticed = Vec::new();
    for (name, _, fault) in &all {
        let report = settled(name);
        eprintln!("{fault}: {}", report["failures"]);
        unnoticed.extend((!has_failed(&report)).then_some(*fault));
        let records = run(&broker, &format!("consume {name} --from-beginning --exit-at-end"), "");
        assert_eq!(records, "before\nafter\nafter\n", "{fault}");
    }
    assert_eq!(unnoticed, UNNOTICED);
    assert!(settled("crashes")["failures"].to_string().contains("SIGABRT"));
    assert!(refused(&broker, "topic move-storage crashes crashes").contains("the shadow is not clean"));
}

#[test]
fn a_shadow_is_killed_restarted_and_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker =
        start(dir.path(), &[("plain".into(), compile("calls.c", "-DNONE", dir.path().join("plain.so")), "none")]);
    run(&broker, "topic create t --partitions 2", "");
    run(&broker, "produce t --partition 0", "a\nb\n");
    assert!(refused(&broker, "topic shadow t").contains("has no shadow"));
    assert!(refused(&broker, "topic shadow t plane").contains("which has memory, plain, segment"));
    run(&broker, "topic shadow t plain", "");
    for command in ["--kill", "--restart"] {
        run(&broker, "produce t --partition 0", "c\n");
        assert!(!has_failed(&report(&broker, "t", is_compared)));
        run(&broker, &format!("topic shadow t {command}"), "");
    }
    assert!(!has_failed(&report(&broker, "t", is_compared)));
    let shown = run(&broker, "topic shadow t", "");
    assert!(
        shown.contains("2 equal") && shown.contains("plain (shadow)") && shown.contains("No differences"),
        "{shown}"
    );
    assert!(refused(&broker, "topic move-storage t plain").contains("shadow_only = true"));

    // An engine that loses records when it is killed.
    let files =
        || std::fs::read_dir(dir.path().join("data/shadows")).expect("the shadows").flatten().map(|it| it.path());
    files().for_each(|shadow| std::fs::remove_dir_all(shadow).expect("removed"));
    run(&broker, "topic shadow t --kill", "");
    let failures = report(&broker, "t", has_failed)["failures"].to_string();
    assert!(failures.contains("partition 0: after its restart, it lacks the records from offset 0"), "{failures}");
    assert!(refused(&broker, "topic shadow t").contains("topic t is not affected"));

    run(&broker, "topic shadow t --stop", "");
    let began = Instant::now();
    while files().count() > 0 {
        assert!(began.elapsed() < TIMEOUT, "the files stay");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(refused(&broker, "topic move-storage t memory").contains("first run chronik topic shadow t memory"));
    assert!(
        refused(&broker, "topic move-storage t memory --without-shadow").contains("loses all records at a restart")
    );
    assert!(refused(&broker, "topic move-storage t --confirm").contains("is not being moved"));
}

#[test]
fn a_move_from_memory_says_that_records_are_not_synced() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = start(dir.path(), &[]);
    run(&broker, "topic create t --config chronik.storage=memory", "");
    run(&broker, "topic move-storage t segment --without-shadow", "");
    let notes = run_with(&broker, "topic move-storage t --confirm", "").ok().err;
    let remedy = "topic configure t chronik.durability=fsync";
    assert!(notes.contains(remedy), "{notes}");
    run(&broker, remedy, "");
}
