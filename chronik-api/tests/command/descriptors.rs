//! Tests writing to more partitions than the process may have open files: they share the descriptors, and no write
//! fails.

use crate::executable::PROGRAM;
use crate::executable::*;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::{create_topics, produce};
use chronik_proto_kafka::{Request, decode_response, encode_request};

const DESCRIPTORS: u32 = 1_024;
const PARTITIONS: i32 = 1_500;
/// The last version with topic names instead of ids.
const NAMED_PRODUCE: i16 = 12;

fn ask<R: Request>(client: &mut Connection, version: i16, request: &R) -> R::Response {
    client.raw(&encode_request(request, version, 7, Some("descriptors")).concat());
    decode_response::<R>(client.answer().expect("an answer").into(), version).expect("it can be read").1
}

#[test]
fn writes_succeed_with_more_partitions_than_descriptors() {
    let home = tempfile::tempdir().expect("a directory");
    // Without file system syncs, which would release all descriptors together.
    let settings = ["storage.engine=segment", "topics.durability=fsync", "storage.segment.sync_filesystem=never"];
    let broker = Broker::start_with_descriptors(home.path(), &settings, DESCRIPTORS);
    let mut client = broker.connect();
    let topic = create_topics::CreatableTopic {
        name: "many".into(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        ..Default::default()
    };
    let create = create_topics::CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    let created = ask(&mut client, *create_topics::CreateTopicsRequest::VERSIONS.end(), &create);
    assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0].error_message);

    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    let mut builder = Builder::new(Timestamp(now.as_millis() as i64));
    builder.push(&RecordOut { value: Some(b"value"), ..RecordOut::default() });
    let mut batch = builder.build();
    batch.header.crc = batch.header.checksum(&batch.records);
    let records = batch.to_payload().to_bytes();
    for round in 0..2 {
        let of = |index| produce::PartitionProduceData { index, records: Some(records.clone().into()) };
        let topic = produce::TopicProduceData {
            name: "many".into(),
            partition_data: (0..PARTITIONS).map(of).collect(),
            ..Default::default()
        };
        let request =
            produce::ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() };
        let answer = ask(&mut client, NAMED_PRODUCE, &request);
        let stored = &answer.responses[0].partition_responses;
        let failed = stored.iter().filter(|partition| partition.error_code != 0 || partition.base_offset != round);
        assert_eq!((failed.count(), stored.len()), (0, PARTITIONS as usize), "round {round}");
    }
    broker.serves();
}

#[test]
fn the_start_warns_only_of_a_limit_that_the_settings_exceed() {
    let warns = |settings: &str| {
        let home = tempfile::tempdir().expect("a directory");
        let log = home.path().join("log");
        let script = format!(
            "ulimit -n {DESCRIPTORS} && exec \"$0\" serve --set kafka.listen=127.0.0.1:0 --set admin.enabled=false {settings}"
        );
        let mut command = std::process::Command::new("sh");
        command.args(["-c", &script, PROGRAM]).current_dir(home.path());
        let _process = chronik_kit::broker::Process::spawn_with_log(&mut command, &log).expect("it starts");
        let said = || Some(chronik_kit::broker::read_log(&log, 1 << 20)).filter(|text| text.contains(" is ready"));
        chronik_kit::wait::Wait::at_most(TIMEOUT).until("it is ready", said).contains("may open 1024 files")
    };
    assert!(warns(""), "the default allows more connections");
    assert!(!warns("--set limits.connections=20"), "few brokers reach the default limit of partitions");
    assert!(warns("--set limits.connections=20 --set limits.partitions=5000"));
}
