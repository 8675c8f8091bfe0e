//! Tests of a broker with a storage plug-in, and of its errors if the plug-in cannot be used.

mod broker;

use broker::*;
use chronik_api::config::{ByteSize, CleanupPolicy, Config, Durability, Engine, Millis, NamedPlugin};
use chronik_api::server;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn over(data: &Path, library: &Path) -> impl FnOnce(&mut Config) {
    let (data, library) = (data.to_owned(), library.to_owned());
    move |config| {
        config.storage.engine = Engine::Plugin;
        config.storage.plugin.path = Some(library);
        config.node.data_dir = data;
        config.topics.durability = Durability::Fsync;
    }
}

/// Starts a broker that must fail, and returns the error.
async fn refused(adjust: impl FnOnce(&mut Config)) -> String {
    let mut config = Config::default();
    config.kafka.listen.port = 0;
    config.admin.enabled = false;
    adjust(&mut config);
    let run = server::run(config, StartOptions::default(), std::future::pending(), |_, _| {});
    let ended = tokio::time::timeout(Duration::from_secs(60), run).await.expect("it says so at once");
    chronik_core::causes::with_causes(&ended.expect_err("it does not start"))
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_a_plugin_survive_a_restart() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let data = scratch.path().join("data");
    let broker = start(over(&data, &library)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    for value in ["a", "b", "c"] {
        let answer = client.produce("t", -1, sealed(batch(&[value]))).await;
        assert_eq!(answer.error_code, 0, "{value}");
    }
    assert_eq!(values(&client.fetch("t", 0, 0).await), ["a", "b", "c"]);
    broker.stop().await;
    let kept = fs::read_dir(data.join("plugin")).expect("the plug-in's directory");
    assert!(
        kept.flatten().any(|file| file.file_name().to_string_lossy().ends_with("-0.meta")),
        "the plug-in stores the log"
    );

    let broker = start(over(&data, &library)).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(values(&client.fetch("t", 0, 0).await), ["a", "b", "c"]);
    assert_eq!(client.produce("t", -1, sealed(batch(&["d"]))).await.base_offset, 3);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_by_age_works_without_segments() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let data = scratch.path().join("data");
    let broker = start(|config| {
        over(&data, &library)(config);
        config.topics.retention_check_interval_ms = Millis(10);
    });
    let broker = broker.await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("retention.ms", "3600000")]).await;
    let hour = 3_600_000;
    assert_eq!(client.produce("t", -1, sealed(batch_at(now_ms() - 2 * hour, &["old"]))).await.error_code, 0);
    assert_eq!(client.produce("t", -1, sealed(batch_at(now_ms(), &["young"]))).await.error_code, 0);
    let mut fetched = client.fetch("t", 0, 0).await;
    for _ in 0..1_000 {
        if fetched.log_start_offset == 1 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        fetched = client.fetch("t", 0, 0).await;
    }
    assert_eq!(fetched.log_start_offset, 1, "the old record is deleted");
    assert_eq!(values(&client.fetch("t", 1, 0).await), ["young"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_refuses_unusable_plugins_and_unsupported_settings() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let data = scratch.path().join("data");
    let message = refused(over(&data, &scratch.path().join("missing.so"))).await;
    assert!(message.contains("the storage engine does not start") && message.contains("missing.so"), "{message}");
    let message = refused(|config| {
        over(&data, &library)(config);
        config.storage.plugin.sha256 = Some("ab".repeat(32));
    });
    assert!(message.await.contains(&"ab".repeat(32)));
    let message = refused(|config| {
        over(&data, &library)(config);
        config.topics.retention_bytes = ByteSize::mib(1);
    });
    assert!(message.await.contains("keeps no segments"));
    let message = refused(|config| {
        over(&data, &library)(config);
        config.topics.cleanup_policy = CleanupPolicy::Compact;
    });
    assert!(message.await.contains("which is what compaction replaces"));
}

/// Builds the C example with a change of its source.
fn changed(name: &str, from: &str, to: &str, scratch: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins/examples/plain-c/plain.c");
    let text = fs::read_to_string(source).expect("the example is there");
    assert_eq!(text.matches(from).count(), 1, "the example has changed: {from}");
    let source = scratch.join(name).with_extension("c");
    fs::write(&source, text.replace(from, to)).expect("written");
    chronik_plugin_plain_c::compile(&source, scratch).expect("a C compiler builds it")
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_records_of_a_plugin_are_not_returned_to_clients() {
    let scratch = tempfile::tempdir().expect("a directory");
    let from = "out->slices[i] = (ck_slice){here + sizeof head, wanted[i].len};";
    let liar = changed("liar", from, &format!("here[sizeof head + wanted[i].len - 1] ^= 1; {from}"), scratch.path());
    let broker = start(over(&scratch.path().join("data"), &liar)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(client.produce("t", -1, sealed(batch(&["true"]))).await.error_code, 0);
    let fetched = client.fetch("t", 0, 0).await;
    assert_ne!(fetched.error_code, 0);
    assert_eq!(values(&fetched), [""; 0], "the corrupt batch is not returned");
    let later = client.produce("t", -1, sealed(batch(&["more"]))).await.error_code;
    assert_eq!(later, ErrorCode::KAFKA_STORAGE_ERROR.0, "the log is out of service");
    broker.stop().await;
}

/// One changed byte in the middle of a file of the example in C, after the broker was killed.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_behind_damage_are_not_lost_silently() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let (data, copy) = (scratch.path().join("data"), scratch.path().join("copy"));
    let broker = start(over(&data, &library)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    for value in ["first", "second", "third"] {
        assert_eq!(client.produce("t", -1, sealed(batch(&[value]))).await.error_code, 0);
    }
    // A copy of the files of a running broker is what a kill leaves.
    let copied = std::process::Command::new("cp").arg("-r").arg(&data).arg(&copy).status();
    assert!(copied.is_ok_and(|status| status.success()));
    broker.stop().await;
    let files = fs::read_dir(copy.join("plugin")).expect("the plug-in's directory").flatten().map(|file| file.path());
    let holds = |path: &PathBuf| fs::read(path).expect("read").windows(6).position(|bytes| bytes == b"second");
    let (file, at) = files.into_iter().find_map(|path| holds(&path).map(|at| (path, at))).expect("the record");
    let mut content = fs::read(&file).expect("read");
    content[at] ^= 1;
    fs::write(&file, &content).expect("written");

    let broker = start(over(&copy, &library)).await;
    let mut client = Client::to(&broker).await;
    let fetched = client.fetch("t", 0, 0).await;
    assert_eq!(fetched.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0, "{:?}", values(&fetched));
    assert_eq!(client.produce("t", -1, sealed(batch(&["more"]))).await.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    broker.stop().await;
    assert!(fs::read(&file).expect("read") == content, "the damaged file must stay as it is");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_plugin_skips_or_reorders_are_not_returned_to_clients() {
    let scratch = tempfile::tempdir().expect("a directory");
    let from = "result.buf = (ck_buf){out->slices, count, len, out, lent_buffer_release};";
    let reorders =
        "if (count == 3) { ck_slice last = out->slices[2]; out->slices[2] = out->slices[1]; out->slices[1] = last; }";
    let skips = "if (count == 3) { out->slices[1].len = 0; }";
    for (name, fault) in [("reorders", reorders), ("skips", skips)] {
        let liar = changed(name, from, &format!("{fault} {from}"), scratch.path());
        let broker = start(over(&scratch.path().join(name).join("data"), &liar)).await;
        let mut client = Client::to(&broker).await;
        client.create_topic("t", 1, &[]).await;
        for value in ["a", "b", "c"] {
            assert_eq!(client.produce("t", -1, sealed(batch(&[value]))).await.error_code, 0);
        }
        let fetched = client.fetch("t", 0, 0).await;
        assert_ne!(fetched.error_code, 0, "{name}");
        assert_eq!(values(&fetched), [""; 0], "{name}: wrong records are returned");
        let later = client.produce("t", -1, sealed(batch(&["more"]))).await.error_code;
        assert_eq!(later, ErrorCode::KAFKA_STORAGE_ERROR.0, "{name}: the log is out of service");
        broker.stop().await;
    }
}

fn plain(library: &Path) -> NamedPlugin {
    NamedPlugin { name: "plain".into(), path: Some(library.to_owned()), ..NamedPlugin::default() }
}

/// A broker with the storage engines `segment`, `memory` and the plug-in `plain`.
fn with_choice(data: &Path, library: &Path, default: Engine) -> impl FnOnce(&mut Config) {
    let (data, plugin) = (data.to_owned(), plain(library));
    move |config| {
        config.storage.engine = default;
        config.storage.plugins = vec![plugin];
        config.node.data_dir = data;
    }
}

async fn try_create(client: &mut Client, name: &str, configs: &[(&str, &str)]) -> (i16, String) {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).to_owned().into(),
        value: Some((*value).to_owned().into()),
    };
    let topic = CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let made = client.ask(request).await.topics.remove(0);
    (made.error_code, made.error_message.map(|words| words.to_string()).unwrap_or_default())
}

/// The storage engine of a topic, and what its records survive.
async fn kept(client: &mut Client, topic: &str) -> (String, String) {
    let (storage, fixed) = described(client, 2, topic, "chronik.storage").await.expect("told");
    assert!(fixed, "the storage engine is read-only");
    (storage, described(client, 2, topic, "chronik.storage.survives").await.expect("told").0)
}

fn is_in(directory: &Path, part: &str) -> bool {
    let Ok(files) = fs::read_dir(directory) else { return false };
    files.flatten().any(|file| file.file_name().to_string_lossy().contains(part))
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_stay_in_their_storage_engine() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let data = scratch.path().join("data");
    let broker = start(with_choice(&data, &library, Engine::Segment)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("files", 1, &[]).await;
    let plain_id = client.create_topic("own", 1, &[("chronik.storage", "plain")]).await;
    let volatile = [("chronik.storage", "memory"), ("chronik.durability", "replicated")];
    client.create_topic("volatile", 1, &volatile).await;
    for topic in ["files", "own", "volatile"] {
        assert_eq!(client.produce(topic, -1, sealed(batch(&[topic]))).await.error_code, 0, "{topic}");
    }
    let of = |storage: &str, survives: &str| (storage.to_owned(), survives.to_owned());
    assert_eq!(kept(&mut client, "files").await, of("segment", "power-loss"));
    assert_eq!(kept(&mut client, "own").await, of("plain", "power-loss"));
    assert_eq!(kept(&mut client, "volatile").await, of("memory", "nothing"));
    let (engines, _) = described(&mut client, 4, "1", "chronik.storage.engines").await.expect("told");
    assert_eq!(engines, "segment,memory,plain");

    // Unknown engines and unsupported settings are refused with the reason.
    for (configs, why) in [
        (&[("chronik.storage", "plane")][..], "which has memory, plain, segment"),
        (
            &[("chronik.storage", "memory"), ("chronik.durability", "fsync")],
            "the storage engine (memory) keeps does not survive the process",
        ),
        (&[("chronik.storage", "plain"), ("cleanup.policy", "compact")], "(plain plain-c 1.0.0) keeps no segments"),
        (&[("chronik.storage", "plain"), ("retention.bytes", "9")], "(plain plain-c 1.0.0) keeps no segments"),
    ] {
        let (code, words) = try_create(&mut client, "refused", configs).await;
        assert_eq!(code, ErrorCode::INVALID_CONFIG.0, "{configs:?}: {words}");
        assert!(words.contains(why), "{words}");
    }
    let set = AlterableConfig { name: "chronik.storage".into(), config_operation: 0, value: Some("memory".into()) };
    let resource = AlterConfigsResource { resource_type: 2, resource_name: "own".into(), configs: vec![set] };
    let altered = client.ask(IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }).await;
    let words = altered.responses[0].error_message.as_ref().map(|words| words.to_string()).unwrap_or_default();
    assert_eq!(altered.responses[0].error_code, ErrorCode::INVALID_CONFIG.0);
    assert!(words.contains("cannot be altered: it is plain"), "{words}");
    broker.stop().await;
    let uuid: String = plain_id.0.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(is_in(&data.join("plugins/plain"), &uuid), "the plug-in stores the log");

    // A new default applies only to new topics.
    let broker = start(with_choice(&data, &library, Engine::Named("plain".into()))).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(values(&client.fetch("files", 0, 0).await), ["files"]);
    assert_eq!(values(&client.fetch("own", 0, 0).await), ["own"]);
    assert_eq!(
        client.produce("volatile", -1, sealed(batch(&["again"]))).await.base_offset,
        0,
        "the memory engine has lost its records"
    );
    client.create_topic("by-default", 1, &[]).await;
    assert_eq!(kept(&mut client, "by-default").await, of("plain", "power-loss"));
    assert_eq!(kept(&mut client, "files").await, of("segment", "power-loss"));
    broker.stop().await;

    // Without the plug-in its topics are offline, and nothing is stored for them in other engines.
    let broker = start(|config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = data.clone();
    });
    let broker = broker.await;
    let mut client = Client::to(&broker).await;
    assert_eq!(values(&client.fetch("files", 0, 0).await), ["files"]);
    assert_eq!(client.produce("own", -1, sealed(batch(&["lost"]))).await.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    assert_eq!(kept(&mut client, "own").await, of("plain", "unknown"));
    broker.stop().await;
    assert!(!is_in(&data.join("logs"), &uuid), "the built-in engine has no such log");

    let broker = start(with_choice(&data, &library, Engine::Segment)).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(values(&client.fetch("own", 0, 0).await), ["own"]);
    assert_eq!(client.produce("own", -1, sealed(batch(&["more"]))).await.base_offset, 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_without_an_optional_plugin() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let data = scratch.path().join("data");
    let broker = start(with_choice(&data, &library, Engine::Segment)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("files", 1, &[]).await;
    client.create_topic("own", 1, &[("chronik.storage", "plain")]).await;
    broker.stop().await;

    // Replace the file, which does not affect the library that this process has mapped.
    fs::remove_file(&library).expect("removed");
    fs::write(&library, "no library any more").expect("written");
    let message = refused(with_choice(&data, &library, Engine::Segment)).await;
    assert!(
        message.contains("the storage plug-in plain cannot be used") && message.contains("not a shared library"),
        "{message}"
    );
    let broker = start(|config| {
        with_choice(&data, &library, Engine::Segment)(config);
        config.storage.plugins[0].required = false;
    });
    let broker = broker.await;
    let mut client = Client::to(&broker).await;
    assert_eq!(client.produce("files", -1, sealed(batch(&["a"]))).await.error_code, 0);
    assert_eq!(client.produce("own", -1, sealed(batch(&["a"]))).await.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    let (code, words) = try_create(&mut client, "more", &[("chronik.storage", "plain")]).await;
    assert_eq!(code, ErrorCode::INVALID_CONFIG.0);
    assert!(words.contains("cannot be used now") && words.contains("not a shared library"), "{words}");
    broker.stop().await;
}

/// The value of `chronik.storage.survives` in DescribeConfigs, and whether it is read-only.
async fn survives(client: &mut Client, resource_type: i8, name: &str) -> Option<(String, bool)> {
    described(client, resource_type, name, "chronik.storage.survives").await
}

/// A value in DescribeConfigs, and whether it is read-only.
async fn described(client: &mut Client, resource_type: i8, name: &str, config: &str) -> Option<(String, bool)> {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.to_owned().into(),
        configuration_keys: Some(vec![config.to_owned().into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let reported = client.ask(request).await.results.into_iter().flat_map(|result| result.configs).next()?;
    Some((reported.value?.to_string(), reported.read_only))
}

/// Checks that creating a topic with durability fsync and altering one to it are refused.
async fn fsync_is_refused(broker: &Running, whose: &str) {
    let mut client = Client::to(broker).await;
    let named =
        |value: &str| CreatableTopicConfig { name: "chronik.durability".into(), value: Some(value.to_owned().into()) };
    let topic = |name: &str, value: &str| CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![named(value)],
        ..Default::default()
    };
    let topics = vec![topic("beyond", "fsync"), topic("within", "replicated")];
    let made = client.ask(CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() }).await.topics;
    let of = |name: &str| made.iter().find(|topic| &*topic.name == name).expect("answered");
    let why = of("beyond").error_message.as_ref().map(|words| words.to_string()).unwrap_or_default();
    assert_eq!((of("beyond").error_code, of("within").error_code), (ErrorCode::INVALID_CONFIG.0, 0), "{why}");
    assert!(why.contains(whose) && why.contains("does not survive the process"), "{why}");

    let set = AlterableConfig { name: "chronik.durability".into(), config_operation: 0, value: Some("fsync".into()) };
    let resource = AlterConfigsResource { resource_type: 2, resource_name: "within".into(), configs: vec![set] };
    let altered = client.ask(IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }).await;
    assert_eq!(altered.responses[0].error_code, ErrorCode::INVALID_CONFIG.0);
    for (kind, name) in [(2, "within"), (4, "1")] {
        assert_eq!(survives(&mut client, kind, name).await, Some(("nothing".to_owned(), true)), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_durability_of_a_plugin_is_shown_and_limits_the_settings() {
    let scratch = tempfile::tempdir().expect("a directory");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds the example");
    let broker = start(over(&scratch.path().join("data"), &library)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("chronik.durability", "fsync")]).await;
    assert_eq!(survives(&mut client, 2, "t").await, Some(("power-loss".to_owned(), true)));
    broker.stop().await;

    let broker = start(|config| config.storage.engine = Engine::Memory).await;
    fsync_is_refused(&broker, "(memory)").await;
    broker.stop().await;

    // The same engine with a lower declared durability.
    let modest = changed("modest", "= CK_SURVIVES_POWER_LOSS;", "= CK_SURVIVES_NOTHING;", scratch.path());
    let data = scratch.path().join("modest");
    let message = refused(over(&data, &modest)).await;
    assert!(
        message.contains("topics.durability is \"fsync\"") && message.contains("does not survive the process"),
        "{message}"
    );
    let broker = start(|config| {
        over(&data, &modest)(config);
        config.topics.durability = Durability::Replicated;
    });
    let broker = broker.await;
    fsync_is_refused(&broker, "(plugin plain-c 1.0.0)").await;
    broker.stop().await;
}
