//! Kafka's own command-line tools on one broker.

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{self, Output, is_missing};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::time::Duration;

fn tool(broker: &Broker, class: &str, words: &[&str], input: &str) -> Output {
    let mut command = client::java(class);
    command.push("--bootstrap-server".into());
    command.push(broker.bootstrap());
    command.extend(words.iter().map(ToString::to_string));
    client::run(&command, input.as_bytes())
}

/// Runs the tool, checks that it succeeds, and returns its output.
fn output_of(broker: &Broker, class: &str, words: &[&str]) -> String {
    let output = tool(broker, class, words, "");
    assert!(output.ok, "{class} {words:?}\n{}\n{}", output.stdout, output.stderr);
    output.stdout
}

const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
const PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const OFFSETS: &str = "org.apache.kafka.tools.GetOffsetShell";
const VERSIONS: &str = "org.apache.kafka.tools.BrokerApiVersionsCommand";
const DELETE_RECORDS: &str = "org.apache.kafka.tools.DeleteRecordsCommand";
const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
const LEADERS: &str = "org.apache.kafka.tools.LeaderElectionCommand";
const FEATURES: &str = "org.apache.kafka.tools.FeatureCommand";
const QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";

fn contains(text: &str, wanted: &[&str]) {
    for one in wanted {
        assert!(text.contains(one), "{one:?} is not in:\n{text}");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn topics_are_created_described_altered_and_deleted() {
    if is_missing("java") {
        return;
    }
    let broker = Broker::start();
    let make = ["--create", "--topic", "t", "--partitions", "3", "--config", "retention.ms=3600000"];
    contains(&output_of(&broker, TOPICS, &make), &["Created topic t."]);
    let again = tool(&broker, TOPICS, &make, "");
    assert!(!again.ok, "a topic can be created only once");
    contains(&(again.stdout + &again.stderr), &["already exists"]);
    contains(&output_of(&broker, TOPICS, &["--list"]), &["t\n"]);
    contains(
        &output_of(&broker, TOPICS, &["--describe", "--topic", "t"]),
        &["PartitionCount: 3", "ReplicationFactor: 1", "retention.ms=3600000", "Partition: 2", "Leader: 1", "Isr: 1"],
    );
    output_of(&broker, TOPICS, &["--alter", "--topic", "t", "--partitions", "5"]);
    contains(&output_of(&broker, TOPICS, &["--describe", "--topic", "t"]), &["PartitionCount: 5"]);
    contains(&output_of(&broker, OFFSETS, &["--topic", "t"]), &["t:0:0", "t:4:0"]);
    output_of(&broker, TOPICS, &["--delete", "--topic", "t"]);
    assert!(!output_of(&broker, TOPICS, &["--list"]).lines().any(|line| line == "t"));
}

#[test]
#[ignore = "run by tests/run"]
fn configurations_are_described_and_altered() {
    if is_missing("java") {
        return;
    }
    let broker = Broker::start();
    const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
    output_of(&broker, TOPICS, &["--create", "--topic", "t"]);
    let of_topic = ["--entity-type", "topics", "--entity-name", "t"];
    let with = |words: &[&'static str]| [words, of_topic.as_slice()].concat();
    let change = with(&["--alter", "--add-config", "max.message.bytes=2000000,cleanup.policy=[compact,delete]"]);
    contains(&output_of(&broker, CONFIGS, &change), &["Completed updating config for topic t."]);
    contains(
        &output_of(&broker, CONFIGS, &with(&["--describe"])),
        &["max.message.bytes=2000000", "DYNAMIC_TOPIC_CONFIG", "cleanup.policy=compact,delete"],
    );
    output_of(&broker, CONFIGS, &with(&["--alter", "--delete-config", "max.message.bytes"]));
    assert!(!output_of(&broker, CONFIGS, &with(&["--describe"])).contains("max.message.bytes"));
    contains(
        &output_of(&broker, CONFIGS, &with(&["--describe", "--all"])),
        &["segment.bytes=", "min.insync.replicas="],
    );
    let bad = tool(&broker, CONFIGS, &with(&["--alter", "--add-config", "retention.ms=soon"]), "");
    assert!(!bad.ok && (bad.stdout + &bad.stderr).contains("retention.ms"), "the error names the setting");
    let of_broker = ["--describe", "--all", "--entity-type", "brokers", "--entity-name", "1"];
    contains(&output_of(&broker, CONFIGS, &of_broker), &["log.retention.ms="]);
    let one = |words: &[&'static str]| [words, &["--entity-type", "brokers", "--entity-name", "1"]].concat();
    let change = one(&["--alter", "--add-config", "log.retention.ms=7200000,max.connections=500"]);
    contains(&output_of(&broker, CONFIGS, &change), &["Completed updating config for broker 1."]);
    let altered = ["DYNAMIC_BROKER_CONFIG:log.retention.ms=7200000", "DYNAMIC_BROKER_CONFIG:max.connections=500"];
    contains(&output_of(&broker, CONFIGS, &one(&["--describe"])), &altered);
    let refused = tool(&broker, CONFIGS, &one(&["--alter", "--add-config", "num.partitions=3"]), "");
    assert!(
        !refused.ok && (refused.stdout + &refused.stderr).contains("topics.default_partitions"),
        "with the right key"
    );
    let groups = |words: &[&'static str]| [words, &["--entity-type", "groups"]].concat();
    let one = |words: &[&'static str]| [&groups(words)[..], &["--entity-name", "g"]].concat();
    let set = one(&["--alter", "--add-config", "consumer.session.timeout.ms=50000"]);
    contains(&output_of(&broker, CONFIGS, &set), &["Completed updating config for group g."]);
    let altered = ["consumer.session.timeout.ms=50000", "DYNAMIC_GROUP_CONFIG"];
    contains(&output_of(&broker, CONFIGS, &one(&["--describe"])), &altered);
    contains(&output_of(&broker, CONFIGS, &groups(&["--describe"])), &altered);
    output_of(&broker, CONFIGS, &one(&["--alter", "--delete-config", "consumer.session.timeout.ms"]));
    assert!(!output_of(&broker, CONFIGS, &one(&["--describe"])).contains("50000"));
    output_of(&broker, CONFIGS, &one(&["--alter", "--add-config", "share.auto.offset.reset=earliest"]));
    assert!(output_of(&broker, CONFIGS, &one(&["--describe"])).contains("share.auto.offset.reset=earliest"));
    let refused = tool(&broker, CONFIGS, &one(&["--alter", "--add-config", "streams.num.warmup.replicas=1"]), "");
    assert!(!refused.ok && (refused.stdout + &refused.stderr).contains("warm-up tasks, which are never assigned"));
}

#[test]
#[ignore = "run by tests/run"]
fn quotas_are_set_described_and_removed() {
    if is_missing("java") {
        return;
    }
    const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
    let broker = Broker::start();
    let alice = ["--entity-type", "users", "--entity-name", "alice", "--entity-type", "clients", "--entity-default"];
    let of_alice = |words: &[&'static str]| [words, alice.as_slice()].concat();
    let set = of_alice(&["--alter", "--add-config", "producer_byte_rate=1024,request_percentage=50"]);
    contains(&output_of(&broker, CONFIGS, &set), &["Completed updating config for user alice."]);
    let described =
        ["user-principal 'alice', the default client-id are producer_byte_rate=1024.0, request_percentage=50.0"];
    contains(&output_of(&broker, CONFIGS, &of_alice(&["--describe"])), &described);
    output_of(&broker, CONFIGS, &of_alice(&["--alter", "--delete-config", "producer_byte_rate"]));
    assert!(!output_of(&broker, CONFIGS, &of_alice(&["--describe"])).contains("producer_byte_rate"));
    let address = ["--entity-type", "ips", "--entity-name", "127.0.0.9"];
    let set = [&["--alter", "--add-config", "connection_creation_rate=20"], address.as_slice()].concat();
    output_of(&broker, CONFIGS, &set);
    let described = output_of(&broker, CONFIGS, &["--describe", "--entity-type", "ips"]);
    contains(&described, &["ip '127.0.0.9' are connection_creation_rate=20.0"]);
}

#[test]
#[ignore = "run by tests/run"]
fn acls_are_added_listed_and_removed() {
    if is_missing("java") {
        return;
    }
    const ACLS: &str = "org.apache.kafka.tools.AclCommand";
    let broker = Broker::with(&[
        "authorization.enabled=true",
        "authorization.super_users=User:admin",
        "authorization.allow_everyone_if_no_acl_found=true",
    ]);
    output_of(&broker, TOPICS, &["--create", "--topic", "t"]);
    let of_alice = ["--allow-principal", "User:alice", "--producer", "--topic", "t"];
    contains(&output_of(&broker, ACLS, &[&["--add"], &of_alice[..]].concat()), &["Adding ACLs for resource"]);
    let listed = output_of(&broker, ACLS, &["--list", "--topic", "t"]);
    contains(&listed, &["principal=User:alice, host=*, operation=WRITE, permissionType=ALLOW", "operation=CREATE"]);
    let write = ["--topic", "t"];
    let refused = tool(&broker, PRODUCER, &write, "a\n");
    contains(&(refused.stdout + &refused.stderr), &["Not authorized to access topics: [t]"]);
    output_of(&broker, ACLS, &[&["--remove", "--force"], &of_alice[..]].concat());
    assert!(!output_of(&broker, ACLS, &["--list"]).contains("alice"));
    let output = tool(&broker, PRODUCER, &write, "a\n");
    assert!(output.ok && !(output.stdout + &output.stderr).contains("Not authorized"));
}

#[test]
#[ignore = "run by tests/run"]
fn delegation_tokens_are_created_used_renewed_and_expired() {
    if is_missing("java") {
        return;
    }
    const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
    const TOKENS: &str = "org.apache.kafka.tools.DelegationTokenCommand";
    let mut open = Broker::start();
    let alice = ["--entity-type", "users", "--entity-name", "alice"];
    let set = [&["--alter", "--add-config", "SCRAM-SHA-512=[password=secret]"], &alice[..]].concat();
    output_of(&open, CONFIGS, &set);
    assert!(open.terminate().success());
    let settings = ["kafka.sasl.mechanisms=SCRAM-SHA-512", "delegation_tokens.enabled=true"];
    let broker = Broker::in_directory(&settings, Some(open.data()));
    let login = |name: &str, user: &str, password: &str, option: &str| {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\"{option};\n"
        );
        let path = broker.data().with_file_name(name);
        std::fs::write(&path, properties).expect("a file for the tools");
        path.display().to_string()
    };

    let as_alice = login("alice.properties", "alice", "secret", "");
    let tokens = |words: &[&str]| output_of(&broker, TOKENS, &[&["--command-config", &as_alice], words].concat());
    let created = tokens(&["--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob"]);
    let mut rows = created.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|row| row.get(2) == Some(&"User:alice")).unwrap_or_else(|| panic!("no token in:\n{created}"));
    let (id, hmac) = (row[0], row[1]);

    let with_token = login("token.properties", id, hmac, " tokenauth=\"true\"");
    let topic = ["--topic", "t", "--command-config", &with_token];
    let written = tool(&broker, PRODUCER, &topic, "a\n");
    assert!(written.ok, "{}\n{}", written.stdout, written.stderr);
    let read = output_of(&broker, CONSUMER, &[&topic[..], &["--from-beginning", "--max-messages", "1"]].concat());
    contains(&read, &["a"]);

    let renewed = tokens(&["--renew", "--hmac", hmac, "--renew-time-period", "-1"]);
    contains(&renewed, &["Completed renew operation"]);
    contains(&tokens(&["--describe", "--owner-principal", "User:bob"]), &["Total number of tokens : 1", id]);
    tokens(&["--expire", "--hmac", hmac, "--expiry-time-period", "-1"]);
    contains(&tokens(&["--describe", "--owner-principal", "User:alice"]), &["Total number of tokens : 0"]);
    let refused = tool(&broker, TOPICS, &["--list", "--command-config", &with_token], "");
    assert!(!refused.ok, "{}", refused.stdout);
    contains(&(refused.stdout + &refused.stderr), &["Authentication failed"]);
}

#[test]
#[ignore = "run by tests/run"]
fn the_console_writes_and_reads_and_the_offsets_topic_is_readable() {
    if is_missing("java") {
        return;
    }
    let broker = Broker::start();
    let write = ["--topic", "t", "--property", "parse.key=true", "--property", "key.separator=:"];
    let output = tool(&broker, PRODUCER, &write, "a:1\nb:2\nc:3\n");
    assert!(output.ok, "{}\n{}", output.stdout, output.stderr);
    let read =
        ["--topic", "t", "--from-beginning", "--max-messages", "3", "--group", "g", "--property", "print.key=true"];
    contains(&output_of(&broker, CONSUMER, &read), &["a\t1", "b\t2", "c\t3"]);
    contains(&output_of(&broker, GROUPS, &["--list"]), &["g"]);
    let described = output_of(&broker, GROUPS, &["--describe", "--group", "g"]);
    let row = described.lines().find(|line| line.starts_with("g ")).unwrap_or_default();
    let row: Vec<_> = row.split_whitespace().collect();
    assert_eq!(
        row.get(..6),
        Some(["g", "t", "0", "3", "3", "0"].as_slice()),
        "group, topic, partition, offset, end, lag: {described}"
    );
    contains(&output_of(&broker, GROUPS, &["--describe", "--group", "g", "--state"]), &["Empty"]);
    let formatted = output_of(
        &broker,
        CONSUMER,
        &[
            "--topic",
            "__consumer_offsets",
            "--from-beginning",
            "--timeout-ms",
            "10000",
            "--formatter",
            "org.apache.kafka.tools.consumer.OffsetsMessageFormatter",
        ],
    );
    contains(&formatted, &["\"group\":\"g\"", "\"topic\":\"t\"", "\"offset\":3"]);
    let groups = output_of(
        &broker,
        CONSUMER,
        &[
            "--topic",
            "__consumer_offsets",
            "--from-beginning",
            "--timeout-ms",
            "10000",
            "--formatter",
            "org.apache.kafka.tools.consumer.GroupMetadataMessageFormatter",
        ],
    );
    contains(&groups, &["\"group\":\"g\"", "\"protocolType\":\"consumer\""]);
}

#[test]
#[ignore = "run by tests/run"]
fn groups_are_reset_and_deleted() {
    if is_missing("java") {
        return;
    }
    let broker = Broker::start();
    assert!(tool(&broker, PRODUCER, &["--topic", "t"], "1\n2\n3\n4\n").ok);
    output_of(&broker, CONSUMER, &["--topic", "t", "--from-beginning", "--max-messages", "4", "--group", "g"]);
    let reset = ["--reset-offsets", "--group", "g", "--topic", "t", "--to-earliest", "--execute"];
    contains(&output_of(&broker, GROUPS, &reset), &["g", "t"]);
    let read = output_of(&broker, CONSUMER, &["--topic", "t", "--max-messages", "4", "--group", "g"]);
    contains(&read, &["1\n2\n3\n4"]);
    contains(&output_of(&broker, GROUPS, &["--delete-offsets", "--group", "g", "--topic", "t"]), &["Successful"]);
    contains(&output_of(&broker, GROUPS, &["--delete", "--group", "g"]), &["was successful"]);
    assert!(!output_of(&broker, GROUPS, &["--list"]).lines().any(|line| line == "g"));
}

#[test]
#[ignore = "run by tests/run"]
fn groups_of_the_new_protocol_are_listed_described_reset_and_deleted() {
    let Some(java) = client::client("java") else { return };
    let broker = Broker::start();
    assert!(tool(&broker, PRODUCER, &["--topic", "t"], "1\n2\n3\n4\n").ok);
    let member = java.start("group", &broker.bootstrap(), &[("group", "g"), ("topics", "t"), ("protocol", "consumer")]);
    member.wait_for("the last record", |events| events.iter().any(|event| event["value"] == "4").then_some(()));
    let row = |words: &[&str]| {
        let shown = output_of(&broker, GROUPS, words);
        let row = shown.lines().find(|line| line.starts_with("g ")).unwrap_or_else(|| panic!("{words:?}: {shown}"));
        row.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(row(&["--list", "--type", "consumer", "--state"]), "g Consumer Stable");
    contains(&row(&["--describe", "--group", "g"]), &["g t 0 4 4 0 "]);
    contains(&row(&["--describe", "--group", "g", "--members", "--verbose"]), &[" t:0 "]);
    let delete = ["--delete", "--group", "g"];
    let refused = tool(&broker, GROUPS, &delete, "");
    contains(&(refused.stdout + &refused.stderr), &["GroupNotEmptyException"]);
    member.leave();
    let reset = ["--reset-offsets", "--group", "g", "--topic", "t", "--to-offset", "2", "--execute"];
    assert_eq!(row(&reset), "g t 0 2");
    let read = ["--topic", "t", "--max-messages", "2", "--group", "g", "--command-property", "group.protocol=consumer"];
    assert_eq!(output_of(&broker, CONSUMER, &read).trim(), "3\n4");
    contains(&output_of(&broker, GROUPS, &delete), &["was successful"]);
    assert!(!output_of(&broker, GROUPS, &["--list"]).lines().any(|line| line == "g"));
}

#[test]
#[ignore = "run by tests/run"]
fn the_broker_is_described() {
    if is_missing("java") {
        return;
    }
    let broker = Broker::start();
    assert!(tool(&broker, PRODUCER, &["--topic", "t"], "1\n2\n3\n").ok);
    contains(
        &output_of(&broker, VERSIONS, &[]),
        &["Produce(0): 0 to 13", "Fetch(1): 4 to 18", "ApiVersions(18): 0 to 5"],
    );
    contains(&output_of(&broker, LOG_DIRS, &["--describe", "--topic-list", "t"]), &["\"partition\":\"t-0\""]);
    // The tool prints the level as the name of a release of Kafka.
    let features = || output_of(&broker, FEATURES, &["describe"]);
    contains(&features(), &["metadata.version", "FinalizedVersionLevel: 4.5-IV0"]);
    let group_level = || {
        let features = features();
        let row = features.lines().find(|row| row.contains("group.version")).expect("it is supported").to_owned();
        row.split("FinalizedVersionLevel: ").nth(1).and_then(|rest| rest.split_whitespace().next()).map(str::to_owned)
    };
    assert_eq!(group_level().as_deref(), Some("1"), "a new broker starts with all features");
    output_of(&broker, FEATURES, &["downgrade", "--feature", "group.version=0"]);
    assert_eq!(group_level().as_deref(), Some("0"));
    output_of(&broker, FEATURES, &["upgrade", "--feature", "group.version=1"]);
    assert_eq!(group_level().as_deref(), Some("1"));
    contains(&output_of(&broker, QUORUM, &["describe", "--status"]), &["LeaderId:", "CurrentVoters:"]);
    let elect = ["--election-type", "preferred", "--all-topic-partitions"];
    let elected = tool(&broker, LEADERS, &elect, "");
    assert!(elected.ok, "{}\n{}", elected.stdout, elected.stderr);
    let wanted = broker.data().with_file_name("delete.json");
    let json = r#"{"partitions":[{"topic":"t","partition":0,"offset":2}],"version":1}"#;
    std::fs::write(&wanted, json).expect("a file for the tool");
    let path = wanted.display().to_string();
    contains(&output_of(&broker, DELETE_RECORDS, &["--offset-json-file", &path]), &["low_watermark: 2"]);
    contains(&output_of(&broker, OFFSETS, &["--topic", "t", "--time", "earliest"]), &["t:0:2"]);
}

#[test]
#[ignore = "run by tests/run"]
fn transactions_are_listed_described_and_aborted() {
    if is_missing("java") {
        return;
    }
    const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";
    const LIMIT: Duration = Duration::from_secs(60);
    let broker = Broker::start();
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", broker.bootstrap())
        .set("transactional.id", "shop")
        .create()
        .expect("a producer");
    producer.init_transactions(LIMIT).and_then(|()| producer.begin_transaction()).expect("a transaction");
    producer.send(BaseRecord::<str, str>::to("orders").partition(0).payload("1")).expect("room in the queue");
    producer.flush(LIMIT).expect("delivered");

    contains(&output_of(&broker, TRANSACTIONS, &["list"]), &["shop", "Ongoing"]);
    let described = output_of(&broker, TRANSACTIONS, &["describe", "--transactional-id", "shop"]);
    contains(&described, &["shop", "Ongoing", "orders-0"]);
    let partition = ["--topic", "orders", "--partition", "0"];
    let producers = || output_of(&broker, TRANSACTIONS, &[&["describe-producers"], &partition[..]].concat());
    let first_offset = || -> String {
        let described = producers();
        let row = described.lines().nth(1).unwrap_or_else(|| panic!("no producer in:\n{described}"));
        row.split_whitespace().last().unwrap_or_default().to_owned()
    };
    assert_eq!(first_offset(), "0");
    let hanging = ["find-hanging", "--topic", "orders", "--max-transaction-timeout", "0"];
    assert!(!output_of(&broker, TRANSACTIONS, &hanging).contains("orders"), "its coordinator knows the transaction");
    output_of(&broker, TRANSACTIONS, &[&["abort"], &partition[..], &["--start-offset", "0"]].concat());
    assert_eq!(first_offset(), "None");

    // The records of the transactions are in Kafka's format.
    let formatter = "org.apache.kafka.tools.consumer.TransactionLogMessageFormatter";
    let of_topic = ["--topic", "__transaction_state", "--from-beginning", "--max-messages", "2"];
    let formatted = output_of(&broker, CONSUMER, &[&of_topic[..], &["--formatter", formatter]].concat());
    contains(&formatted, &["\"transactionalId\":\"shop\"", "\"topic\":\"orders\""]);
}
