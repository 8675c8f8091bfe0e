//! Tests of the web page in Chromium: on desktop and phone, in light and dark mode, with mouse and keyboard, with a
//! node down, and with moves. The steps and checks are in `clients/node/browser.js`.

use crate::changing_engines::fjall_plugin;
use crate::validation::{WITH_REGISTRY, register};
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client::{cache, chronik, is_missing, run, sources};
use chronik_e2e::cluster::Cluster;
use chronik_wire::schemas::{Metadata, Reference, Schema};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::json;
use std::time::{Duration, Instant};

/// The timeout for producing, and for the link in the log.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Markup that would run a script if it were not escaped.
const HOSTILE: &str = "<img src=x onerror=\"window.ran=1\">";

/// Runs a scenario of `browser.js` on the page of a broker: opens the link in its log.
fn run_scenario(scenario: &str, log: impl Fn() -> String, bootstrap: &str) {
    let end = Instant::now() + TIMEOUT;
    let url = loop {
        // The broker prints it when it is ready.
        if let Some(link) = log().split_whitespace().rfind(|word| word.contains("/#key=")) {
            break link.to_owned();
        }
        assert!(Instant::now() < end, "there is no link in the log:\n{}", log());
        std::thread::sleep(Duration::from_millis(10));
    };
    let program = sources().join("node/browser.js").display().to_string();
    let modules = format!("NODE_PATH={}", cache().join("node/node_modules").display());
    let binary = format!("CHRONIK_BIN={}", binary().display());
    let words = ["env", &modules, &binary, "node", &program, scenario, &url, bootstrap].map(str::to_owned);
    let output = run(&words, b"");
    assert!(output.ok, "{scenario}\n{}\n{}", output.stdout, output.stderr);
}

fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config
}

fn write(bootstrap: &str, topic: &str, key: &str, values: &[&[u8]]) {
    let producer: BaseProducer = config(bootstrap).set("acks", "all").create().expect("a producer");
    for value in values {
        let headers = OwnedHeaders::new().insert(Header { key: "trace", value: Some(HOSTILE) });
        let record = BaseRecord::to(topic).key(key).payload(*value).headers(headers);
        producer.send(record).expect("there is room");
    }
    producer.flush(TIMEOUT).expect("all is acknowledged");
}

/// A broker without problems. Its logs are in memory, because the page reports it if the machine's disk is nearly full.
fn healthy_broker() -> Broker {
    Broker::with(&["storage.engine=memory"])
}

/// Gives a broker markup in names and records, and a group that has a lag.
fn with_markup(broker: Broker) -> Broker {
    write(&broker.bootstrap(), "orders", HOSTILE, &[b"\x00\x01\xff", b"{\"id\":1}", b""]);
    let reader: BaseConsumer =
        config(&broker.bootstrap()).set("group.id", HOSTILE).set("client.id", HOSTILE).create().expect("a consumer");
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("orders", 0, Offset::Offset(1)).expect("valid");
    reader.commit(&offsets, CommitMode::Sync).expect("committed");
    broker
}

#[test]
#[ignore = "run by tests/run"]
fn names_and_records_are_shown_as_text_on_every_screen() {
    if is_missing("browser") {
        return;
    }
    let broker = with_markup(healthy_broker());
    run_scenario("records", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn schemas_and_decoded_records_are_shown_as_text() {
    if is_missing("browser") {
        return;
    }
    let broker = Broker::with(&["storage.engine=memory", WITH_REGISTRY]);
    let json = |schema: serde_json::Value| Schema {
        schema_type: Some("JSON".into()),
        schema: schema.to_string(),
        ..Schema::default()
    };
    register(&broker, HOSTILE, json(json!({ "description": HOSTILE, "type": "string" })));
    let first =
        json!({ "title": HOSTILE, "additionalProperties": false, "properties": { "id": { "type": "integer" } } });
    let mut second = first.clone();
    second["properties"][HOSTILE] =
        json!({ "$ref": "text.json", "description": "</pre><script>window.ran=1</script>" });
    register(&broker, "orders-value", json(first));
    let references = vec![Reference { name: "text.json".into(), subject: HOSTILE.into(), version: 1 }];
    let metadata = Some(Metadata { properties: [(HOSTILE.into(), HOSTILE.into())].into(), ..Metadata::default() });
    let id = register(&broker, "orders-value", Schema { references, metadata, ..json(second) });
    let create = "topic create orders --config chronik.value.schema.validation=full --config chronik.schema.validation.mode=count";
    chronik(&broker.bootstrap(), &create.split(' ').collect::<Vec<_>>(), "");
    let valid = [id.prefix(), json!({ "id": 9_007_199_254_740_993_u64, HOSTILE: HOSTILE }).to_string().into()].concat();
    // An Avro map that ends after its first key. The reason why it is not decoded has that key.
    let map =
        register(&broker, "map", Schema { schema: r#"{"type":"map","values":"long"}"#.into(), ..Schema::default() });
    let invalid = [&map.prefix()[..], &[2, 2 * HOSTILE.len() as u8], HOSTILE.as_bytes()].concat();
    write(&broker.bootstrap(), "orders", "key", &[&valid, &invalid]);
    run_scenario("schemas", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn records_are_searched_followed_and_linked() {
    if is_missing("browser") {
        return;
    }
    let broker = healthy_broker();
    let producer: BaseProducer =
        config(&broker.bootstrap()).set("transactional.id", "payer").create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("initialised");
    producer.begin_transaction().expect("begun");
    producer.send(BaseRecord::to("payments").key("key").payload(HOSTILE)).expect("there is room");
    producer.flush(TIMEOUT).expect("all is acknowledged");
    producer.abort_transaction(TIMEOUT).expect("aborted");
    run_scenario("search", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn a_search_is_in_the_address_and_highlights_its_matches_as_text() {
    if is_missing("browser") {
        return;
    }
    let broker = Broker::with(&["storage.engine=memory", WITH_REGISTRY]);
    let schema = r#"syntax = "proto3"; message Pay { string user_name = 1; bool is_done = 2; }"#.into();
    register(&broker, "pay-value", Schema { schema_type: Some("PROTOBUF".into()), schema, ..Schema::default() });
    let lines = "17|{\"user_name\":\"ann\"}\n9007199254740993|{\"user_name\":\"bob\",\"is_done\":true}\n";
    chronik(&broker.bootstrap(), &["produce", "pay", "--schema", "--key-type", "long", "-k", "|"], lines);
    let person = format!(
        r#"{{"text": "{}", "name": "Zo\u00eb", "tags": [9, 10], "note": {}}}"#,
        "😀".repeat(30),
        json!(HOSTILE)
    );
    write(&broker.bootstrap(), "people", "key", &[person.as_bytes(), br#"{"name": "Zoe"}"#]);
    run_scenario("matches", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn partitions_without_a_commit_are_shown_with_the_lag() {
    if is_missing("browser") {
        return;
    }
    let broker = healthy_broker();
    let command = |words: &str, input: &str| chronik(&broker.bootstrap(), &words.split(' ').collect::<Vec<_>>(), input);
    command("topic create orders --partitions 3", "");
    command("produce orders --partition 0", "a\nb\n");
    command("produce orders --partition 1", "a\nb\nc\n");
    let reader: BaseConsumer = config(&broker.bootstrap()).set("group.id", "half").create().expect("a consumer");
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("orders", 0, Offset::Offset(1)).expect("valid");
    reader.commit(&offsets, CommitMode::Sync).expect("committed");
    run_scenario("uncommitted", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn the_page_can_be_used_with_the_keyboard() {
    if is_missing("browser") {
        return;
    }
    let broker = with_markup(healthy_broker());
    run_scenario("keyboard", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn the_page_of_a_broker_for_development_changes_topics_and_groups() {
    if is_missing("browser") {
        return;
    }
    let broker = with_markup(Broker::with_faults(&[]));
    run_scenario("changes", || broker.log(), &broker.bootstrap());
}

/// Runs a scenario of `browser_exact.js` on an empty broker for development.
fn check_exact(scenario: &str, tool: &str) {
    if !is_missing("browser") && !is_missing(tool) {
        let broker = Broker::with_faults(&[WITH_REGISTRY]);
        run_scenario(scenario, || broker.log(), &broker.bootstrap());
    }
}

#[test]
#[ignore = "run by tests/run"]
fn lists_of_records_are_current_and_name_their_limits() {
    check_exact("lists", "browser");
}

#[test]
#[ignore = "run by tests/run"]
fn lags_and_resets_say_what_is_read_skipped_and_deleted() {
    check_exact("lags", "browser");
}

#[test]
#[ignore = "run by tests/run"]
fn forms_do_only_what_was_meant() {
    check_exact("forms", "browser");
}

#[test]
#[ignore = "run by tests/run"]
fn firefox_copies_and_downloads_records() {
    check_exact("firefox", "firefox");
}

#[test]
#[ignore = "run by tests/run"]
fn a_page_without_changes_names_the_option_for_them() {
    if is_missing("browser") {
        return;
    }
    let broker = healthy_broker();
    run_scenario("readOnly", || broker.log(), &broker.bootstrap());
}

/// Opens each view and dialog of a cluster for development, on a screen of `browser_daily.js`.
fn check_looks(screen: &str) {
    if is_missing("browser") {
        return;
    }
    // The charts need the offsets of the other nodes, too.
    let mut cluster = Cluster::start(3, &[WITH_REGISTRY]);
    cluster.terminate(1);
    cluster.start_node(1, &["--development"]);
    cluster.wait("all nodes serve", Cluster::is_whole);
    run_scenario(screen, || cluster.log(1), &cluster.bootstrap_of(1));
}

#[test]
#[ignore = "run by tests/run"]
fn each_view_and_dialog_is_accessible_in_the_light_theme() {
    check_looks("light");
}

#[test]
#[ignore = "run by tests/run"]
fn each_view_and_dialog_is_accessible_in_the_dark_theme() {
    check_looks("dark");
}

#[test]
#[ignore = "run by tests/run"]
fn each_view_and_dialog_is_accessible_on_a_phone() {
    check_looks("phone");
}

#[test]
#[ignore = "run by tests/run"]
fn copies_and_downloads_are_uncut_and_equal_what_consume_prints() {
    if is_missing("browser") {
        return;
    }
    let broker = Broker::with(&["storage.engine=memory", WITH_REGISTRY]);
    run_scenario("uncut", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn the_types_of_the_script_are_consistent() {
    if is_missing("browser") {
        return;
    }
    let broker = healthy_broker();
    run_scenario("types", || broker.log(), &broker.bootstrap());
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_that_is_down_is_reported_and_the_others_are_shown() {
    if is_missing("browser") {
        return;
    }
    let mut cluster = Cluster::start(3, &[]);
    let admin: AdminClient<DefaultClientContext> = config(&cluster.bootstrap()).create().expect("a client");
    let topics = [
        NewTopic::new("everywhere", 1, TopicReplication::Fixed(3)),
        NewTopic::new("only-on-3", 1, TopicReplication::Variable(&[&[3]])),
    ];
    let created = futures::executor::block_on(admin.create_topics(&topics, &AdminOptions::new())).expect("an answer");
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    write(&cluster.bootstrap(), "everywhere", "key", &[b"still here"]);
    cluster.kill(3);
    run_scenario("broken", || cluster.log(1), &cluster.bootstrap_of(1));
}

#[test]
#[ignore = "run by tests/run"]
fn moves_links_and_deleted_topics_are_shown() {
    if is_missing("browser") {
        return;
    }
    let mut cluster = Cluster::start(3, &[&fjall_plugin()]);
    let added = cluster.add(&[&fjall_plugin()]);
    cluster.start_node(added, &[]);
    cluster.wait("node 4 serves", |cluster| cluster.is_ready(added));
    let bootstrap = cluster.bootstrap();
    let command = |words: &str, input: &str| chronik(&bootstrap, &words.split(' ').collect::<Vec<_>>(), input);
    // The test does not control how full the machine's disk is.
    command("broker configure chronik.move.disk.percent=100", "");
    for (topic, partitions, replicas) in [("orders", 4, 3), ("clicks", 16, 2), ("payments", 1, 3), ("drafts", 2, 1)] {
        command(&format!("topic create {topic} --partitions {partitions} --replication-factor {replicas}"), "");
    }
    for partition in 0..4 {
        let records = format!("{}\n", "x".repeat(9_999)).repeat(1_000 + 500 * partition);
        command(&format!("produce orders --partition {partition}"), &records);
    }
    command("produce payments", "paid\n");
    command("topic move-storage payments fjall --without-shadow", "");
    command("topic delete drafts", "");
    command(&format!("backup create {}", cluster.home().join("backup").display()), "");
    // The scenario drains node 4. Each node has three replicas of `orders`.
    run_scenario("moves", || cluster.log(1), &bootstrap);
}

#[test]
#[ignore = "run by tests/run"]
fn a_stopped_mirror_is_shown_with_its_reason_and_its_lag() {
    if is_missing("browser") {
        return;
    }
    let broker = healthy_broker();
    crate::monitoring::stopped_mirror(&broker.bootstrap(), HOSTILE);
    run_scenario("mirrors", || broker.log(), &broker.bootstrap());
}
