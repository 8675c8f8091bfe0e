//! Tests of the executable as a user runs it: start, example commands, stop, and the files afterwards.

use crate::any_broker;
use crate::executable::{PROGRAM, Ran, Run, program};
use chronik_kit::broker::Process;
use rustix::process::Signal;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A broker with its own directory and free ports.
struct Broker {
    process: Process,
    /// The output up to the example commands.
    greeting: String,
}

impl Broker {
    fn start(dir: &Path) -> Self {
        Self::with(dir, &[])
    }

    fn with(dir: &Path, more: &[&str]) -> Self {
        let settings = ["kafka.listen=127.0.0.1:0", "admin.listen=127.0.0.1:0", "groups.initial_rebalance_delay_ms=0"];
        let settings = settings.iter().chain(more);
        let arguments: Vec<&str> = ["serve"].into_iter().chain(settings.flat_map(|set| ["--set", set])).collect();
        let process = Process::spawn(chronik(dir, &arguments).stdout(Stdio::piped())).expect("it starts");
        let greeting = process.read_until(|line| line.contains("chronik consume")).expect("it prints its examples");
        Self { process, greeting }
    }

    /// The value after a name in the output.
    fn message(&self, name: &str) -> &str {
        let line = self.greeting.lines().find_map(|line| line.trim().strip_prefix(name));
        line.unwrap_or_else(|| panic!("{name} in {}", self.greeting)).trim()
    }

    fn commands(&self) -> Vec<String> {
        let lines = self.greeting.lines().map(str::trim);
        lines
            .filter(|line| line.starts_with("chronik ") && line.contains("--") || line.starts_with("echo"))
            .map(str::to_owned)
            .collect()
    }

    /// Stops the broker and returns its exit code.
    fn stop(self) -> Option<i32> {
        self.process.terminate(crate::executable::TIMEOUT).expect("it ends").code()
    }
}

/// Runs a test with the address of an empty broker: the executable, or Apache Kafka.
fn with_any_broker(test: impl FnOnce(&Path, &str)) {
    let dir = directory();
    if any_broker::is_kafka() {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let kafka = runtime.block_on(any_broker::start());
        return test(dir.path(), &kafka.address.to_string());
    }
    let broker = Broker::start(dir.path());
    test(dir.path(), broker.message("kafka"));
    assert_eq!(broker.stop(), Some(0));
}

pub fn chronik(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = program();
    command.args(arguments).current_dir(dir).env_remove("CHRONIK_BOOTSTRAP").env_remove("CHRONIK_CONFIG");
    command
}

fn run(dir: &Path, arguments: &[&str]) -> Ran {
    chronik(dir, arguments).run()
}

/// Standard output of a command that must succeed.
pub fn out(dir: &Path, arguments: &[&str]) -> String {
    run(dir, arguments).text().ok().out
}

fn fails(dir: &Path, arguments: &[&str]) -> Ran {
    run(dir, arguments).text().fails()
}

pub fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// The directory of the log that holds a record with this value.
pub fn only_log_with(dir: &Path, data: &str, value: &str) -> PathBuf {
    let logs: Vec<serde_json::Value> = serde_json::from_str(&out(dir, &["log", "dump", data, "--json"])).expect("JSON");
    let dirs = logs.iter().map(|log| PathBuf::from(log["directory"].as_str().expect("a path")));
    let holds = |log: &PathBuf| out(dir, &["log", "dump", "--records", &log.to_string_lossy()]).contains(value);
    dirs.into_iter().find(holds).expect("one log holds it")
}

#[test]
fn the_example_commands_in_the_greeting_work() {
    let dir = directory();
    let broker = Broker::start(dir.path());
    let commands = broker.commands();
    assert_eq!(commands.len(), 3, "{}", broker.greeting);
    let beside = Path::new(PROGRAM).parent().expect("a directory");
    let path = std::env::join_paths(
        [beside.to_owned()].into_iter().chain(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())),
    );
    let path = path.expect("directories");
    let mut printed = String::new();
    for mut command in commands {
        if command.starts_with("chronik consume") {
            command.push_str(" --exit-at-end");
        }
        printed = Command::new("sh").args(["-c", &command]).env("PATH", &path).run().text().ok().out;
    }
    assert_eq!(printed, "hello, world\n");
    assert_eq!(broker.stop(), Some(0));
}

#[test]
fn records_survive_a_stop_and_can_be_dumped_without_the_broker() {
    let dir = directory();
    let broker = Broker::start(dir.path());
    let bootstrap = broker.message("kafka").to_owned();
    let mut produce = chronik(dir.path(), &["produce", "orders", "-k", ":", "-c", "zstd", "--bootstrap", &bootstrap])
        .stdin(Stdio::piped())
        .spawn()
        .expect("it starts");
    produce.stdin.take().expect("piped").write_all(b"a:1\nb:2\nno key\n").expect("it reads");
    assert!(produce.wait().expect("it ends").success());
    assert_eq!(broker.stop(), Some(0));

    let log = only_log_with(dir.path(), "chronik-data", "no key");
    let dumped = out(dir.path(), &["log", "dump", "--records", "--json", &log.to_string_lossy()]);
    let batch: serde_json::Value = serde_json::from_str(dumped.lines().next().expect("a batch")).expect("JSON");
    assert_eq!((&batch["compression"], &batch["records"][1]["key"]), (&"zstd".into(), &"b".into()));

    let broker = Broker::start(dir.path());
    let bootstrap = broker.message("kafka").to_owned();
    let consume = ["consume", "orders", "--from-beginning", "-e", "-f", "%o %k=%v\\n", "--bootstrap", &bootstrap];
    assert_eq!(out(dir.path(), &consume), "0 a=1\n1 b=2\n2 =no key\n");
    let described = out(dir.path(), &["topic", "describe", "orders", "--json", "--bootstrap", &bootstrap]);
    let described: serde_json::Value = serde_json::from_str(&described).expect("JSON");
    assert_eq!(described["partitions"][0]["high_watermark"], 3);
    assert_eq!(broker.stop(), Some(0));
}

#[test]
fn topics_are_created_described_and_deleted() {
    with_any_broker(|dir, bootstrap| {
        let topic = |arguments: &[&str]| run(dir, &[&["topic"], arguments, &["--bootstrap", bootstrap]].concat());
        topic(&["create", "orders", "-p", "2", "--config", "retention.ms=60000"]).ok();
        topic(&["create", "orders"]).exits(1).fails_with("--if-not-exists");
        topic(&["create", "orders", "--if-not-exists"]).ok();
        let listed = topic(&["list"]);
        assert!(listed.out.contains("orders           2"), "{listed:?}");
        let described = topic(&["describe", "orders"]);
        assert!(described.out.contains("retention.ms = 60000"), "{described:?}");
        topic(&["delete", "orders"]).ok();
        topic(&["describe", "orders"]).exits(1);
    });
}

#[test]
fn topics_are_changed_while_the_broker_runs() {
    with_any_broker(|dir, bootstrap| {
        let at = |arguments: &[&'static str]| [arguments, &["--bootstrap", bootstrap]].concat();
        let json = |arguments: &[&'static str]| -> serde_json::Value {
            serde_json::from_str(&out(dir, &at(&[arguments, &["--json"]].concat()))).expect("JSON")
        };
        out(dir, &at(&["topic", "create", "orders", "--config", "segment.ms=5000"]));

        let change = [
            "topic",
            "configure",
            "orders",
            "retention.ms=60000",
            "cleanup.policy=compact,delete",
            "--reset",
            "segment.ms",
        ];
        assert_eq!(json(&[&change[..], &["--dry-run"]].concat())["accepted"], true);
        assert_eq!(
            json(&["topic", "describe", "orders"])["configs"]["segment.ms"],
            "5000",
            "a dry run changes nothing"
        );
        let shown = out(dir, &at(&change));
        for line in ["cleanup.policy = compact,delete", "retention.ms = 60000", "segment.ms = 604800000"] {
            assert!(shown.contains(line), "{line} in {shown}");
        }
        let why = fails(dir, &at(&["topic", "configure", "orders", "retention.ms=soon"])).err;
        assert!(why.contains("retention.ms"), "{why}");

        assert_eq!(json(&["topic", "add-partitions", "orders", "--total", "4"])["before"], 1);
        assert_eq!(json(&["topic", "describe", "orders"])["partitions"].as_array().map(Vec::len), Some(4));
        let why = fails(dir, &at(&["topic", "add-partitions", "orders", "--total", "2"])).err;
        assert!(why.contains('4'), "it names the present number: {why}");
    });
}

#[test]
fn brokers_are_changed_while_they_run() {
    let dir = directory();
    let broker = Broker::start(dir.path());
    let bootstrap = broker.message("kafka").to_owned();
    let at = |arguments: &[&'static str]| [arguments, &["--bootstrap", &bootstrap]].concat();
    let json = |arguments: &[&'static str]| -> serde_json::Value {
        serde_json::from_str(&out(dir.path(), &at(&[arguments, &["--json"]].concat()))).expect("JSON")
    };
    out(dir.path(), &at(&["broker", "configure", "log.retention.ms=1000000"]));
    out(dir.path(), &at(&["broker", "configure", "--node", "1", "log.retention.ms=2000000"]));
    assert_eq!(json(&["broker", "describe"])["log.retention.ms"]["value"], "1000000");
    let described = json(&["broker", "describe", "1"]);
    assert_eq!(described["log.retention.ms"]["value"], "2000000");
    assert_eq!(described["log.retention.ms"]["source"], "changed for this broker");
    out(dir.path(), &at(&["broker", "configure", "--node", "1", "--reset", "log.retention.ms"]));
    assert_eq!(json(&["broker", "describe", "1"])["log.retention.ms"]["value"], "1000000");
    let why = fails(dir.path(), &at(&["broker", "describe", "7"])).err;
    assert!(why.contains("broker 7"), "{why}");
    assert_eq!(broker.stop(), Some(0));
}

#[test]
fn records_are_deleted_and_the_offsets_of_groups_are_reset() {
    with_any_broker(|dir, bootstrap| {
        let at = |arguments: &[&'static str]| [arguments, &["--bootstrap", bootstrap]].concat();
        let run_json = |arguments: &[&'static str]| -> serde_json::Value {
            serde_json::from_str(&out(dir, &at(&[arguments, &["--json"]].concat()))).expect("JSON")
        };
        let lines: String = (0..10).map(|number| format!("{number}\n")).collect();
        std::fs::write(dir.join("lines"), lines).expect("written");
        out(dir, &at(&["produce", "orders", "--file", "lines"]));
        let read = || out(dir, &at(&["consume", "orders", "--group", "g", "--from-beginning", "--exit-at-end"]));
        assert_eq!(read().lines().count(), 10);

        let reset = |to: &[&'static str]| {
            run_json(&[&["group", "reset-offsets", "g"], to].concat())["partitions"][0]["committed"].clone()
        };
        assert_eq!(reset(&["--to-start", "--dry-run"]), 0);
        assert_eq!(read(), "", "a dry run changes nothing");
        assert_eq!(reset(&["--back", "3"]), 7);
        assert_eq!(reset(&["--forward", "2"]), 9);
        assert_eq!(reset(&["--back", "2"]), 7);
        assert_eq!(read(), "7\n8\n9\n");
        assert_eq!(reset(&["--to-offset", "1000", "--topic", "orders"]), 10, "the end");
        assert_eq!(reset(&["--to-time", "1h"]), 0);
        assert_eq!(reset(&["--to-end"]), 10);
        assert_eq!(reset(&["--to-start"]), 0);

        let delete = |what: &[&'static str]| {
            run_json(&[&["topic", "delete-records", "orders"], what].concat())["partitions"][0]["start"].clone()
        };
        assert_eq!(delete(&["--before-offset", "4", "--dry-run"]), 4);
        assert_eq!(delete(&["--before-time", "1h"]), 0, "all records are newer");
        assert_eq!(delete(&["--before-offset", "4"]), 4);
        assert_eq!(read(), "4\n5\n6\n7\n8\n9\n");
        assert_eq!(delete(&["--all"]), 10);
        let Ran { code, err: why, .. } = fails(dir, &at(&["group", "reset-offsets", "other", "--to-start"]));
        assert!(code == Some(1) && why.contains("--topic"), "{why}");
        assert_eq!(
            run_json(&["group", "reset-offsets", "other", "--to-start", "-t", "orders"])["partitions"][0]["committed"],
            10
        );
        assert_eq!(out(dir, &at(&["group", "delete", "g", "other"])), "group g deleted\ngroup other deleted\n");
        let Ran { code, err: why, .. } = fails(dir, &at(&["group", "delete", "g"]));
        assert!(code == Some(1) && why.contains("deleting group g") && why.contains("chronik group list"), "{why}");
    });
}

#[test]
fn all_problems_of_an_invalid_configuration_are_reported() {
    let dir = directory();
    std::fs::write(dir.path().join("c.toml"), "[node]\nid = 'one'\n[kafak]\nlisten = 'x'\n").expect("written");
    let message = fails(dir.path(), &["--config", "c.toml", "--set", "limits.connections=0"]).exits(2).err;
    for part in
        ["3 problems", "node.id must be a whole number", "c.toml:2", "Did you mean kafka?", "limits.connections"]
    {
        assert!(message.contains(part), "{part} in {message}");
    }
    assert!(!dir.path().join("chronik-data").exists());
}

#[test]
fn a_used_port_and_a_used_directory_are_reported_with_a_hint() {
    let dir = directory();
    let broker = Broker::start(dir.path());
    let listen = format!("kafka.listen={}", broker.message("kafka"));
    let message = fails(dir.path(), &["--set", &listen, "--set", "admin.enabled=false"]).exits(1).err;
    assert!(message.contains("Another program listens there"), "{message}");
    let message =
        fails(dir.path(), &["--set", "kafka.listen=127.0.0.1:0", "--set", "admin.enabled=false"]).exits(1).err;
    assert!(message.contains("chronik-data"), "{message}");
    assert_eq!(broker.stop(), Some(0));
}

#[test]
fn a_missing_broker_and_a_closed_output_do_not_panic() {
    let dir = directory();
    let unused = format!("127.0.0.1:{}", chronik_kit::ports::free_port().expect("a port"));
    let message = fails(dir.path(), &["topic", "list", "--bootstrap", &unused]).exits(1).err;
    assert!(message.contains("Start a broker with `chronik`"), "{message}");
    let mut printing = chronik(dir.path(), &["config", "print", "--verbose"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    drop(printing.stdout.take());
    let output = printing.wait_with_output().expect("it ends");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert!(output.status.success(), "{:?}", output.status);
}

#[test]
fn a_group_reads_each_record_once_and_its_lag_is_shown() {
    with_any_broker(|dir, bootstrap| {
        let there = ["--bootstrap", bootstrap];
        out(dir, &[&["topic", "create", "orders", "-p", "3"], &there[..]].concat());
        let lines: String = (0..100).map(|index| format!("key-{index}:{index}\n")).collect();
        std::fs::write(dir.join("lines"), lines).expect("written");
        out(dir, &[&["produce", "orders", "-k", ":", "--file", "lines"], &there[..]].concat());
        let read = |more: &[&str]| {
            let consume: &[&str] = &["consume", "orders", "--group", "billing", "--from-beginning"];
            out(dir, &[consume, more, &there].concat())
        };
        let lag = || {
            let shown = out(dir, &[&["group", "describe", "billing", "--json"], &there[..]].concat());
            let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
            let partitions = shown["partitions"].as_array().expect("a list").clone();
            partitions.iter().map(|at| at["lag"].as_i64().expect("a number")).sum::<i64>()
        };
        let mut values: Vec<String> = read(&["-n", "30"]).lines().map(str::to_owned).collect();
        assert_eq!(values.len(), 30);
        values.extend(read(&["--exit-at-end"]).lines().map(str::to_owned));
        values.sort_by_key(|value| value.parse::<u32>().expect("a number"));
        assert_eq!(values, (0..100).map(|value| value.to_string()).collect::<Vec<_>>());
        assert_eq!(lag(), 0);
        assert!(out(dir, &[&["group", "list"], &there[..]].concat()).contains("billing  Empty  consumer  classic"));
        fails(dir, &[&["group", "describe", "nobody"], &there[..]].concat()).exits(1).fails_with("GROUP_ID_NOT_FOUND");
    });
}

#[test]
fn rules_restrict_what_clients_may_do_until_they_are_removed() {
    let dir = directory();
    let settings = [
        "authorization.enabled=true",
        "authorization.super_users=User:admin",
        "authorization.allow_everyone_if_no_acl_found=true",
    ];
    let broker = Broker::with(dir.path(), &settings);
    let bootstrap = broker.message("kafka").to_owned();
    let there = ["--bootstrap", &bootstrap];
    let acl = |arguments: &[&str]| out(dir.path(), &[&["acl"], arguments, &there].concat());
    let describe = [&["topic", "describe", "orders"], &there[..]].concat();
    out(dir.path(), &[&["topic", "create", "orders"], &there[..]].concat());
    out(dir.path(), &describe);

    let added = acl(&["add", "--principal", "alice", "--consumer", "--topic", "ord", "--prefixed"]);
    assert!(added.contains("topic     ord   prefixed  User:alice  allow       describe"), "{added}");
    let Ran { code, err: message, .. } = fails(dir.path(), &describe);
    assert!(code == Some(1) && message.contains("TOPIC_AUTHORIZATION_FAILED"), "{message}");
    let message = run(dir.path(), &[&["topic", "list"], &there[..]].concat()).text().err;
    assert!(message.contains("There are no topics that this user may see."), "{message}");
    let listed: serde_json::Value = serde_json::from_str(&acl(&["list", "--topic", "orders", "--json"])).expect("JSON");
    let operations: Vec<_> = listed.as_array().expect("a list").iter().map(|acl| acl["operation"].as_str()).collect();
    assert_eq!(operations, [Some("describe"), Some("read")]);
    assert!(!acl(&["list", "--topic", "others"]).contains("alice"));

    acl(&["remove", "--principal", "alice"]);
    out(dir.path(), &describe);
    assert_eq!(broker.stop(), Some(0));
}

#[test]
fn authorization_needs_a_super_user() {
    let dir = directory();
    let settings = ["--set", "authorization.enabled=true", "--set", "kafka.listen=127.0.0.1:0"];
    fails(dir.path(), &[&settings[..], &["--set", "admin.enabled=false"]].concat())
        .exits(1)
        .fails_with("authorization.super_users");
}

#[test]
fn crlf_ends_a_line() {
    with_any_broker(|dir, bootstrap| {
        let there = ["--bootstrap", bootstrap];
        out(dir, &[&["topic", "create", "t"], &there[..]].concat());
        std::fs::write(dir.join("lines"), "one\r\ntwo\r\r\nthr\ree\nfour\r").expect("written");
        out(dir, &[&["produce", "t", "--file", "lines"], &there[..]].concat());
        let read = out(dir, &[&["consume", "t", "--from-beginning", "--exit-at-end"], &there[..]].concat());
        assert_eq!(read, "one\ntwo\r\nthr\ree\nfour\r\n");
    });
}

#[test]
fn two_immediate_signals_still_stop_the_broker_cleanly() {
    let dir = directory();
    let broker = Broker::start(dir.path());
    // Like `timeout`, which signals the process and then its process group.
    broker.process.signal(Signal::TERM);
    broker.process.signal(Signal::TERM);
    assert_eq!(broker.stop(), Some(0));
}
