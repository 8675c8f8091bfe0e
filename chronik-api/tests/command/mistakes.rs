//! Ordinary mistakes with commands that cannot be undone, and with the configuration.

use crate::broker::{Client, start};
use crate::executable::{Broker, Ran, TIMEOUT, run};
use crate::group_test::at_once;
use crate::producer::{Producer, Protocol};
use chronik_client::To;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use std::path::Path;

/// A broker whose topic `t` has ten records.
struct Test {
    broker: Broker,
    dir: tempfile::TempDir,
}

impl Test {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("lines"), "v\n".repeat(10)).expect("written");
        let test = Self { broker: Broker::start(dir.path(), &[]), dir };
        test.run("produce t --file lines").ok();
        test
    }

    fn run(&self, line: &str) -> Ran {
        run(self.dir.path(), &[], &format!("{line} --timeout 60 --bootstrap {}", self.broker.address))
    }
}

#[test]
fn a_wrong_time_or_offset_deletes_nothing() {
    let test = Test::new();
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
    for (time, said) in
        [("6M".into(), "months"), (now.as_micros().to_string(), "future"), (now.as_secs().to_string(), "seconds")]
    {
        for command in [
            "topic delete-records t --before-time",
            "group reset-offsets g -t t --to-time",
            "consume t --exit-at-end --timestamp",
        ] {
            test.run(&format!("{command} {time}")).fails_with(said);
        }
    }
    test.run("user rotate app --for 6M").fails_with("months");
    test.run("user rotate app --for 86400").fails_with("no unit");
    test.run("topic configure t retention.ms=6M").fails_with("6M");
    test.run("topic delete-records t --before-offset 11").fails_with("beyond the end of t partition 0, which is 10");
    let said = test.run("topic delete-records t --before-offset 10").ok();
    assert!(said.err.contains("about to delete 10 of 10 offsets in 1 partition of topic t"), "{said:?}");
}

#[test]
fn a_name_that_is_too_long_is_not_cut() {
    let (test, longest) = (Test::new(), "g".repeat(32_767));
    for line in ["group delete", "group describe", "consume t -e -g", "transaction describe", "quota remove user="] {
        let space = if line.ends_with('=') { "" } else { " " };
        test.run(&format!("{line}{space}{longest}g")).fails_with("is too long");
    }
    test.run(&format!("acl list --principal {longest}")).fails_with("is too long");
    test.run(&format!("group describe {longest}")).fails_with("GROUP_ID_NOT_FOUND");
}

#[test]
fn control_characters_are_escaped_in_headings_and_errors() {
    let (test, name) = (Test::new(), "a\x1b[2J\r\x07\nb");
    test.run(&format!("group reset-offsets {name} -t t --to-start")).ok();
    for line in [
        "group describe NAME",
        "group configure NAME share.auto.offset.reset=latest",
        "group delete NAME",
        "group delete NAME",
        "topic describe NAME",
        "quota set user=NAME --produce 1MiB",
        "user create NAME --new-password-file lines",
        "topic list --command-config NAME",
    ] {
        let Ran { out, err, .. } = test.run(&line.replace("NAME", name));
        let said = out + &err;
        assert!(said.contains(r"a\u{1b}[2J\r\u{7}\nb") && !said.contains(['\x1b', '\r', '\x07']), "{line}: {said:?}");
    }
    let said = test.run(&format!("topic create t -p {name}")).fails_with("invalid value");
    assert!(!said.err.contains(['\x1b', '\r', '\x07']), "{said:?}");
}

#[test]
fn a_file_without_an_end_is_refused() {
    let test = Test::new();
    for line in [
        "topic list --command-config",
        "topic list --user a --password-file",
        "topic list --ca",
        "user create a --new-password-file",
    ] {
        test.run(&format!("{line} /dev/zero")).fails_with("/dev/zero").fails_with("larger than 4 MiB");
    }
    let free = "--set kafka.listen=127.0.0.1:0 --set admin.enabled=false";
    for line in [
        "config check --config /dev/zero",
        "config check --set kafka.tls.key=/dev/zero --set kafka.tls.cert=/dev/zero",
        "serve --first-user /dev/zero",
    ] {
        run(test.dir.path(), &[], &format!("{line} {free}")).fails_with("larger than 4 MiB");
    }
}

#[test]
fn a_dry_run_names_the_cluster_and_the_amount_and_changes_nothing() {
    let test = Test::new();
    for line in [
        "group reset-offsets g -t t --to-start",
        "user create app --new-password-file lines",
        "quota set user=app --produce 1MiB",
        "topic create c --config cleanup.policy=compact",
        "topic create gone",
        "topic delete gone",
    ] {
        test.run(line).ok();
    }
    let lists =
        ["topic describe t", "topic describe c", "topic list --deleted", "group describe g", "user list", "quota list"];
    // No command shows the last request to compact a topic.
    let compaction = || {
        let keys = Some(vec!["chronik.compact.request".into()]);
        let topic = DescribeConfigsResource { resource_type: 2, resource_name: "c".into(), configuration_keys: keys };
        let request = DescribeConfigsRequest { resources: vec![topic], ..Default::default() };
        let client = chronik_client::Client::connect(&test.broker.address.to_string(), TIMEOUT);
        format!("{:?}", client.and_then(|mut client| client.ask(To::Any, &request)).expect("an answer").results)
    };
    let state = || (lists.map(|line| test.run(&format!("{line} --json")).out), compaction());
    for (line, what) in [
        ("topic delete-records t --before-offset 4", "delete 4 of 10 offsets in 1 partition of topic t"),
        ("topic add-partitions t --total 2", "change the partitions of topic t from 1 to 2"),
        ("topic compact c", "compact topic c with 1 partition and 0 offsets"),
        ("topic configure t retention.ms=-1", "change retention.ms of topic t"),
        ("group reset-offsets g --to-end", "set the offsets of group g in 2 partitions"),
        ("group delete g", "delete group g with its offsets in 2 partitions"),
        ("user delete app", "delete 1 user: app"),
        ("quota remove user=app", "remove all quotas of user=app"),
        ("topic restore gone", "restore topic gone"),
        ("topic delete t", "delete topic t with 2 partitions and 6 offsets"),
        ("topic erase t", "erase topic t"),
        ("topic delete c --now", "delete and erase topic c"),
    ] {
        let (before, start) = (state(), format!(" at {}: ", test.broker.address));
        let said = test.run(&format!("{line} --dry-run --json")).ok();
        assert!(said.err.starts_with("Cluster ") && said.err.contains(&format!("{start}would {what}")), "{said:?}");
        assert!(serde_json::from_str::<serde_json::Value>(&said.out).is_ok(), "{said:?}");
        assert_eq!(state(), before, "{line}");
        let said = test.run(line).ok();
        assert!(said.err.contains(&format!("{start}about to {what}")), "{said:?}");
        assert_ne!(state(), before, "{line}");
    }
    test.run("topic delete c --dry-run").fails_with("topic c");
    test.run("topic delete c --dry-run --if-exists").ok();
}

#[test]
fn a_dry_run_promises_no_forbidden_deletion() {
    let test = Test::new();
    for line in ["create p", "delete p", "create p --config chronik.delete.protection=true"] {
        test.run(&format!("topic {line}")).ok();
    }
    let said = test.run("topic delete p t --dry-run").fails_with("topic p would be refused: This topic has");
    assert!(said.err.contains("would delete topic t") && !said.err.contains("would delete topic p"), "{said:?}");
    test.run("topic restore p --replace --dry-run").fails_with("chronik.delete.protection");

    let dir = tempfile::tempdir().expect("a directory");
    let test = Test { broker: Broker::start(dir.path(), &["topics.allow_delete=false"]), dir };
    test.run("topic create t").ok();
    test.run("topic delete t --dry-run").fails_with("topics.allow_delete");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_aborts_no_transaction() {
    let broker = start(at_once).await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    producer.become_producer("billing").await;
    producer.write("t", &["open"]).await;
    let said = |line: &str| run(Path::new("."), &[], &format!("{line} --bootstrap {}", broker.address)).ok();
    for which in ["billing", "--topic t --partition 0 --offset 0"] {
        assert!(said(&format!("transaction abort {which} --dry-run")).err.contains("would abort the transaction of"));
    }
    assert!(said("topic describe t --json").out.contains(r#""high_watermark": 1,"#), "there is no marker");
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    broker.stop().await;
}

#[test]
fn a_command_uses_the_brokers_of_its_properties() {
    let (named, other) = (Test::new(), Test::new());
    let (dir, at_other) = (named.dir.path(), other.broker.address.to_string());
    let properties = format!("bootstrap.servers = PLAINTEXT://{}\n", named.broker.address);
    std::fs::write(dir.join("staging"), properties).expect("written");
    let asked = |variables: &[(&str, &str)], more: &str| {
        let said = run(dir, variables, &format!("topic delete t --dry-run{more}")).ok();
        [&named, &other].map(|test| said.err.contains(&format!(" at {}:", test.broker.address)))
    };
    let variable = ("CHRONIK_BOOTSTRAP", &*at_other);
    assert_eq!(asked(&[], " --command-config staging"), [true, false]);
    assert_eq!(asked(&[], &format!(" --command-config staging -b {at_other}")), [false, true]);
    assert_eq!(asked(&[variable], ""), [false, true]);
    assert_eq!(asked(&[variable, ("CHRONIK_COMMAND_CONFIG", "staging")], ""), [false, true]);
    run(dir, &[variable], "topic delete t --command-config staging").fails_with("Choose one with --bootstrap");
    run(dir, &[], "topic delete t --command-config staging").ok();
    assert_eq!([&named, &other].map(|test| test.run("topic describe t").is_ok()), [false, true]);
}

#[test]
fn the_check_refuses_months_and_https_without_authorities() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("none.pem"), "").expect("written");
    std::fs::write(dir.path().join("keys"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret").expect("written");
    // The store closes each connection, which is only a warning.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let store = listener.local_addr().expect("bound");
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let check = |more: &str| {
        let line = format!("config check --set kafka.listen=127.0.0.1:0 --set admin.enabled=false --set {more}");
        run(dir.path(), &[("SSL_CERT_FILE", "none.pem")], &line)
    };
    check("topics.retention_ms=6M").fails_with("topics.retention_ms is \"6M\", which may mean minutes or months");
    let bucket = "remote.url=s3://b --set remote.credentials_file=keys --set remote.endpoint";
    check(&format!("{bucket}=https://{store}")).fails_with("ca-certificates");
    check(&format!("{bucket}=http://{store}")).ok();
}

#[test]
fn a_reset_warns_of_a_new_group_and_of_an_offset_outside_the_log() {
    let test = Test::new();
    test.run("topic delete-records t --before-offset 4").ok();
    for (to, warning) in [
        ("4 --dry-run", Some("group g does not exist, so this would create it")),
        ("4", Some("group g does not exist, so this creates it")),
        ("10", None),
        ("11", Some("offset 11 is after the end of 1 partition (10 in partition 0 of t)")),
        ("3", Some("offset 3 is before the start of 1 partition (4 in partition 0 of t)")),
    ] {
        let said = test.run(&format!("group reset-offsets g -t t --to-offset {to}")).ok().err;
        assert_eq!(said.matches("warning").count(), usize::from(warning.is_some()), "{said}");
        assert!(warning.is_none_or(|warning| said.contains(warning)), "{said}");
    }
}

#[test]
fn the_check_names_the_command_that_takes_the_first_user() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = "node.data_dir = 'data'\nauthorization.enabled = true\n";
    std::fs::write(dir.path().join("c.toml"), config).expect("written");
    let said = run(dir.path(), &[], "config check --config c.toml").ok();
    let advice = "add `--first-user admin.json` to `chronik serve`";
    assert!(said.out.contains(advice) || said.err.contains(advice), "{said:?}");
}

#[test]
fn a_rule_that_several_options_name_is_printed_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = ["authorization.enabled=true", "authorization.super_users=User:ANONYMOUS"];
    let test = Test { broker: Broker::start(dir.path(), &settings), dir };
    let added = test.run("acl add --principal app --producer --consumer --topic t --topic t --group g").ok().out;
    assert_eq!(added.matches("describe").count(), 1, "{added}");
    assert_eq!(added, test.run("acl list").ok().out);
}

#[test]
fn the_lag_is_a_lower_bound_while_a_partition_with_records_has_no_offset() {
    let test = Test::new();
    test.run("topic add-partitions t --total 3").ok();
    test.run("group reset-offsets g --topic t --partition 1 --to-end").ok();
    // Partition 0 has the records, and partition 2 is empty.
    let said = test.run("group describe g").ok();
    assert!(said.out.contains("lag: 0 or more, since it is unknown in 1 of 3 partitions\n"), "{said:?}");
    assert!(said.err.contains("no offset in t-0. "), "{said:?}");
    let json: serde_json::Value = test.run("group describe g --json").ok().json();
    assert_eq!(json["partitions_without_offset"], serde_json::json!([{ "topic": "t", "partition": 0 }]));
    assert_eq!(json["partitions"].as_array().map(Vec::len), Some(1));

    test.run("group reset-offsets g --topic t --partition 0 --to-offset 4").ok();
    let said = test.run("group describe g").ok();
    assert!(said.out.contains("lag: 6\n") && !said.err.contains("no offset"), "{said:?}");
}
