//! `kafka-log-dirs.sh` and `kafka-reassign-partitions.sh` print the same for chronik and for Kafka. The disks are plain directories.

use super::{WAIT, check_numbered, disks_setting, move_to, must, partitions_on, write_numbered};
use crate::mirror::kafka::Kafka;
use chronik_e2e::client;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::request::ask;
use chronik_proto_kafka::api::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResult};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const TOPIC: &str = "moved";
/// 10 MB. A throttled move copies its first megabyte at once, and would need hours for the rest.
const RECORDS: i32 = 1_000;
const SLOWLY: &str = "--replica-alter-log-dirs-throttle 1000";
const QUICKLY: &str = "--replica-alter-log-dirs-throttle 1000000000";

/// An operator with Kafka's tools, and a directory for the disks.
struct Operator {
    bootstrap: String,
    home: TempDir,
}

impl Operator {
    fn new() -> Self {
        Self { bootstrap: String::new(), home: tempfile::tempdir().expect("a directory") }
    }

    fn disk(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The exit status and the output, without stack traces and without the path of the directory for the disks.
    fn tool(&self, class: &str, options: &str) -> String {
        let mut words = client::java(class);
        words.extend(["--bootstrap-server", &self.bootstrap].into_iter().chain(options.split(' ')).map(String::from));
        let output = client::run(&words, b"");
        let text = (output.stdout + &output.stderr).replace(&self.home.path().display().to_string(), "");
        let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('\t')));
        format!("success: {}\n{}", output.ok, lines.join("\n"))
    }

    /// The directories in the order of their names. Sizes and lags differ between brokers, so only their signs are kept.
    fn log_dirs(&self) -> String {
        let said = self.tool(LOG_DIRS, &format!("--describe --topic-list {TOPIC}"));
        let (before, text) = said.rsplit_once('\n').expect("it prints several lines");
        let mut shown: Value = serde_json::from_str(text).unwrap_or_else(|_| panic!("{said}"));
        let directories = shown["brokers"][0]["logDirs"].as_array_mut().expect("a list");
        directories.sort_by_key(|directory| directory["logDir"].to_string());
        for directory in directories {
            for partition in directory["partitions"].as_array_mut().expect("a list") {
                // A copy may still be empty.
                let has_bytes = partition["isFuture"] == true || partition["size"].as_i64() > Some(0);
                partition["size"] = has_bytes.into();
                partition["offsetLag"] = partition["offsetLag"].as_i64().map(i64::signum).into();
            }
        }
        format!("{before}\n{shown}")
    }

    /// Runs the tool with a plan that puts the only replica on this broker and disk.
    fn reassign(&self, broker: usize, disk: &str, options: &str) -> String {
        let partition = json!({"topic": TOPIC, "partition": 0, "replicas": [broker], "log_dirs": [self.disk(disk)]});
        let plan = self.home.path().join("plan.json");
        std::fs::write(&plan, json!({"version": 1, "partitions": [partition]}).to_string()).expect("written");
        self.tool(REASSIGN, &format!("--reassignment-json-file {} {options}", plan.display()))
    }

    fn await_disk(&self, disk: &str, what: &str, is_so: impl Fn(&DescribeLogDirsResult) -> bool) {
        WAIT.until(what, || {
            let response = ask(&self.bootstrap, 5, &DescribeLogDirsRequest { topics: None });
            response.results.iter().any(|it| Path::new(&*it.log_dir) == self.disk(disk) && is_so(it))
        });
    }

    fn await_copies(&self, disk: &str, count: usize) {
        self.await_disk(disk, "a move has begun or ended", |result| {
            result.topics.iter().flat_map(|topic| &topic.partitions).filter(|it| it.is_future_key).count() == count
        });
    }

    /// Moves a replica of broker 1 between the disks `a`, `b` and `c`. Returns the output of each step.
    fn transcript(&self) -> Vec<(&'static str, String)> {
        let mut steps = vec![("create", self.tool(TOPICS, &format!("--create --topic {TOPIC} --partitions 1")))];
        move_to(&self.bootstrap, TOPIC, &self.disk("a"));
        write_numbered(&self.bootstrap, TOPIC, 1, 0..RECORDS);
        steps.push(("describe", self.log_dirs()));

        steps.push(("throttled move", self.reassign(1, "c", &format!("--execute {SLOWLY}"))));
        self.await_copies("c", 1);
        steps.push(("describe during the move", self.log_dirs()));
        steps.push(("verify during the move", self.reassign(1, "c", "--verify")));
        steps.push(("cancel", self.reassign(1, "c", "--cancel")));
        self.await_copies("c", 0);
        steps.push(("verify after the cancellation", self.reassign(1, "c", "--verify")));

        steps.push(("second move", self.reassign(1, "b", &format!("--execute {SLOWLY}"))));
        self.await_copies("b", 1);
        steps.push(("higher rate", self.reassign(1, "b", &format!("--execute --additional {QUICKLY}"))));
        WAIT.until("the replica has moved", || partitions_on(&self.bootstrap, &self.disk("b"), TOPIC).contains(&0));
        self.await_copies("a", 0);
        steps.push(("verify after the move", self.reassign(1, "b", "--verify")));
        steps.push(("describe after the move", self.log_dirs()));

        steps.push(("unknown directory", self.reassign(1, "unknown", "--execute")));
        let cordon = format!("--add-config cordoned.log.dirs={}", self.disk("c").display());
        steps.push(("cordon", self.tool(CONFIGS, &format!("--alter --entity-type brokers --entity-name 1 {cordon}"))));
        self.await_disk("c", "the directory is cordoned", |result| result.is_cordoned);
        steps.push(("describe with a cordon", self.log_dirs()));
        steps.push(("move to a cordoned directory", self.reassign(1, "c", "--execute")));
        check_numbered(&self.bootstrap, TOPIC, RECORDS);
        steps
    }
}

#[test]
#[ignore = "run by tests/run"]
fn the_tools_print_the_same_as_with_kafka() {
    let mut operator = Operator::new();
    let directories = ["a", "b", "c"].map(|name| operator.disk(name).display().to_string());
    let kafka = Kafka::start(1, &format!("--light --set log.dirs={}", directories.join(",")));
    operator.bootstrap = kafka.bootstrap();
    let expected = operator.transcript();
    drop(kafka);
    for (step, said) in &expected {
        eprintln!("-- {step}\n{said}");
        let is_refused = ["unknown directory", "move to a cordoned directory"].contains(step);
        assert!(said.starts_with(&format!("success: {}", !is_refused)), "Kafka, at the step {step:?}");
    }

    let mut operator = Operator::new();
    let disks = ["a", "b", "c"].map(|name| operator.disk(name));
    let data_dir = format!("node.data_dir={}", disks[0].display());
    let broker = Cluster::start_alone_with(None, &[&data_dir, &disks_setting(disks.iter().map(PathBuf::as_path))]);
    operator.bootstrap = broker.bootstrap();
    let mut differences = String::new();
    for ((step, said), (_, of_kafka)) in operator.transcript().into_iter().zip(expected) {
        if said != of_kafka {
            differences += &format!("-- {step}, Kafka:\n{of_kafka}\n-- {step}, chronik:\n{said}\n");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[test]
#[ignore = "run by tests/run"]
fn a_replica_moves_to_a_disk_of_another_node() {
    let mut operator = Operator::new();
    let cluster = Cluster::start_with(3, |id| {
        let disks = ["a", "b", "c"].map(|name| operator.disk(&format!("{id}{name}")));
        vec![disks_setting(disks.iter().map(PathBuf::as_path))]
    });
    operator.bootstrap = cluster.bootstrap();
    let said = operator.tool(TOPICS, &format!("--create --topic {TOPIC} --replica-assignment 1"));
    assert!(said.starts_with("success: true"), "{said}");
    write_numbered(&operator.bootstrap, TOPIC, 1, 0..RECORDS);
    // A node that ignores the order cannot choose both disks by itself.
    for (id, disk) in [(2, "2c"), (3, "3b")] {
        let said = operator.reassign(id, disk, "--execute");
        assert!(said.starts_with("success: true"), "{said}");
        let said = WAIT.until("the tool has nothing to wait for", || {
            let said = operator.reassign(id, disk, "--verify");
            if said.contains("Clearing broker-level throttles") { Ok(said) } else { Err(said) }
        });
        assert!(said.contains(&format!("Reassignment of replica {TOPIC}-0-{id} completed successfully")), "{said}");
        assert_eq!(partitions_on(&cluster.bootstrap_of(id), &operator.disk(disk), TOPIC), [0].into());
    }
    must(&cluster, 1, "cluster health --wait");
    check_numbered(&operator.bootstrap, TOPIC, RECORDS);
}
