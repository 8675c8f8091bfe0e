//! MirrorMaker 2 copies from chronik to Kafka, with the setting that the manual shows.

use super::kafka::{Kafka, MIRROR_MAKER, jars};
use super::{chronik, connect, create, ends, wait};
use chronik_e2e::broker::Broker;
use chronik_kit::broker::{Process, read_log};
use chronik_kit::manual::root;
use serde_json::{Value, json};
use std::process::Command;

const EXCLUDE: &str = "config.properties.exclude=";
const FILTER: &str = "org.apache.kafka.connect.mirror.DefaultConfigPropertyFilter";

/// The lines of the manual that set [`EXCLUDE`].
fn setting_of_manual() -> String {
    let page = std::fs::read_to_string(root().join("chronik-api/docs/mirror.md")).expect("it is there");
    let mut blocks = page.split("```properties\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.starts_with(EXCLUDE)).expect("the manual has the setting").to_owned()
}

#[test]
#[ignore = "run by tests/run"]
fn the_manual_excludes_all_that_kafka_excludes_by_default() {
    let done =
        Command::new("javap").args(["-constants", "-cp", &jars(MIRROR_MAKER), FILTER]).output().expect("it runs");
    let constants = String::from_utf8_lossy(&done.stdout);
    let default = constants.lines().find(|line| line.contains("CONFIG_PROPERTIES_EXCLUDE_DEFAULT"));
    let default = default.and_then(|line| line.split('"').nth(1)).expect("the class has the default");
    let setting = setting_of_manual().replace("\\\n", "");
    let listed: Vec<&str> = setting[EXCLUDE.len()..].split(',').map(str::trim).collect();
    assert_eq!(listed, default.split(',').map(str::trim).chain([r"chronik\\..*"]).collect::<Vec<_>>());
}

#[test]
#[ignore = "run by tests/run"]
fn a_topic_with_a_configuration_of_chronik_keeps_its_other_ones() {
    let kafka = Kafka::start(1, "--light");
    let broker = Broker::start();
    let (there, here) = (&kafka.bootstrap(), &broker.bootstrap());
    let kept = "--config cleanup.policy=compact --config delete.retention.ms=7200000";
    let excluded = "--config chronik.durability=replicated --config message.timestamp.type=LogAppendTime";
    create(here, "prices", &format!("--partitions 1 {kept} {excluded}"));
    chronik(here, "produce prices -k :", "a:1\nb:2\n");

    let converter = "org.apache.kafka.connect.converters.ByteArrayConverter";
    let worker = format!(
        "bootstrap.servers={there}\nlisteners=HTTP://127.0.0.1:0\nplugin.discovery=service_load\n\
         key.converter={converter}\nvalue.converter={converter}\noffset.storage.file.filename=offsets\n"
    );
    let connector = format!(
        "name=back\nconnector.class=org.apache.kafka.connect.mirror.MirrorSourceConnector\n\
         source.cluster.alias=chronik\nsource.cluster.bootstrap.servers={here}\n\
         target.cluster.alias=kafka\ntarget.cluster.bootstrap.servers={there}\n\
         topics=prices\nreplication.factor=1\noffset-syncs.topic.replication.factor=1\n\
         sync.topic.acls.enabled=false\nsync.topic.configs.interval.seconds=1\n{}",
        setting_of_manual()
    );
    std::fs::write(kafka.file("worker.properties"), worker).expect("written");
    std::fs::write(kafka.file("connector.properties"), connector).expect("written");
    let mut java = Command::new("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &jars(MIRROR_MAKER)]);
    java.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "org.apache.kafka.connect.cli.ConnectStandalone"]);
    java.args(["worker.properties", "connector.properties"]).current_dir(kafka.file(""));
    let worker = Process::spawn_with_log(&mut java, &kafka.file("worker.log")).expect("it starts");

    let copy = "chronik.prices";
    wait("the copy of the topic", || {
        assert!(!worker.has_ended(), "{}", read_log(&kafka.file("worker.log"), 4096));
        connect(there).topic(copy, false).ok()
    });
    wait("the records", || (ends(there, copy).get(&0) == Some(&2)).then_some(()));
    let configs = || {
        let described = chronik(there, &format!("topic describe {copy} --json"), "");
        serde_json::from_str::<Value>(&described).expect("JSON")["configs"].take()
    };
    assert_eq!(configs(), json!({ "cleanup.policy": "compact", "delete.retention.ms": "7200000" }));

    chronik(here, "topic configure prices delete.retention.ms=3600000", "");
    wait("the changed configuration", || (configs()["delete.retention.ms"] == "3600000").then_some(()));
}
