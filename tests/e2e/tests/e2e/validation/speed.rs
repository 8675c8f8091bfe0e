//! Measures the produce rate with each level of validation. The client only repeats one request, so the broker sets the rate.

use super::{WITH_REGISTRY, register};
use chronik_core::batch::{Builder, Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_e2e::broker::Broker;
use chronik_e2e::client::chronik;
use chronik_e2e::request;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::encode_request;
use chronik_wire::compression::deflate;
use chronik_wire::schemas::Schema;
use chronik_wire::schemas::decoder::{SchemaId, parse};
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const LEVELS: [&str; 3] = ["none", "id", "full"];
/// The levels take turns. Each round has a new broker, so that the disk does not fill.
const ROUNDS: usize = 9;
const TURN: Duration = Duration::from_millis(200);
const IN_FLIGHT: usize = 5;
/// A batch of Avro has about 16 KiB, which is the default of Java's producer.
const RECORDS: usize = 150;
const VERSION: i16 = 12;

const AVRO: &str = r#"{"type":"record","name":"Visit","fields":[{"name":"user","type":"long"},{"name":"page","type":"string"},
    {"name":"agent","type":"string"},{"name":"millis","type":"int"},{"name":"price","type":"double"},
    {"name":"tags","type":{"type":"array","items":"string"}}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3";
    message Visit { int64 user = 1; string page = 2; string agent = 3; int32 millis = 4; double price = 5; repeated string tags = 6; }"#;
const JSON: &str = r#"{"type":"object","required":["user"],"properties":{"user":{"type":"integer"},"page":{"type":"string"},
    "agent":{"type":"string"},"millis":{"type":"integer"},"price":{"type":"number"},"tags":{"type":"array","items":{"type":"string"}}}}"#;

fn visit(number: usize) -> String {
    let (user, page) = (number * 7_919_113 + 1, number * 104_729 % 99_991);
    format!(
        r#"{{"user":{user},"page":"/shop/items/{page}/details","agent":"Mozilla/5.0 (X11; Linux) Firefox/{number}.0","millis":{page},"price":{number}.5,"tags":["new","sale"]}}"#
    )
}

/// The processor time of all threads of the broker, in nanoseconds.
fn processor_time(broker: &Broker) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("it runs").flatten();
    let times = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    times.filter_map(|times| times.split(' ').next()?.parse::<f64>().ok()).sum()
}

/// Records per second with acks=1, and the broker's nanoseconds for each.
fn turn(broker: &Broker, request: &ProduceRequest) -> [f64; 2] {
    let offset = || request::ask(&broker.bootstrap(), VERSION, request).responses[0].partition_responses[0].base_offset;
    assert_eq!(offset(), 0);
    let frame = encode_request(request, VERSION, 0, None).concat();
    let mut stream = BufReader::new(TcpStream::connect(broker.bootstrap()).expect("it listens"));
    stream.get_ref().set_nodelay(true).expect("a socket");
    let (used, began, mut sent, mut answered) = (processor_time(broker), Instant::now(), 0, 0);
    loop {
        while sent < answered + IN_FLIGHT && began.elapsed() < TURN {
            stream.get_mut().write_all(&frame).expect("sent");
            sent += 1;
        }
        if answered == sent {
            break;
        }
        let mut length = [0; 4];
        stream.read_exact(&mut length).expect("an answer");
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).expect("its body");
        answered += 1;
    }
    let (seconds, records) = (began.elapsed().as_secs_f64(), (sent * RECORDS) as f64);
    let used = processor_time(broker) - used;
    assert_eq!(offset() as usize, (1 + sent) * RECORDS, "batches were refused");
    [records / seconds, used / records]
}

#[test]
#[ignore = "a measurement"]
fn the_produce_rate_with_each_level() {
    let none = Compression::None;
    let cases =
        [("AVRO", AVRO, none), ("AVRO", AVRO, Compression::Lz4), ("PROTOBUF", PROTOBUF, none), ("JSON", JSON, none)];
    for (format, text, codec) in cases {
        let schema = Schema { schema_type: Some(format.into()), schema: text.into(), ..Schema::default() };
        let (parsed, mut builder, mut bytes) =
            (parse(&schema, &[]).expect("a schema"), Builder::new(Timestamp::NONE), 0);
        for number in 0..RECORDS {
            let value = [SchemaId::Number(1).prefix(), parsed.encode(&visit(number), None).expect("a visit")].concat();
            builder.push(&RecordOut { value: Some(&value), ..RecordOut::default() });
            bytes += value.len();
        }
        let batch = builder.build();
        let records = deflate(codec, &batch.records, None).expect("it compresses");
        let batch = batch.with_records(codec, records).to_payload().to_bytes();
        let mut results = LEVELS.map(|_| Vec::new());
        for round in 0..ROUNDS {
            let broker = Broker::with(&[WITH_REGISTRY, "topics.durability=replicated"]);
            for at in (round..round + LEVELS.len()).map(|at| at % LEVELS.len()) {
                let (level, config) = (LEVELS[at], format!("chronik.value.schema.validation={}", LEVELS[at]));
                chronik(&broker.bootstrap(), &["topic", "create", level, "--config", &config], "");
                register(&broker, &format!("{level}-value"), schema.clone());
                let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.clone().into()) }];
                let topic_data = vec![TopicProduceData { name: level.into(), partition_data, ..Default::default() }];
                let request = ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data, ..Default::default() };
                results[at].push(turn(&broker, &request));
            }
        }
        let median = |at: usize, of: usize| {
            let mut values: Vec<f64> = results[at].iter().map(|result| result[of]).collect();
            values.sort_by(f64::total_cmp);
            values[ROUNDS / 2]
        };
        let value_bytes = bytes / RECORDS;
        println!("{format}, compression {}, values of {value_bytes} bytes, medians of {ROUNDS} rounds:", codec.name());
        for (at, level) in LEVELS.iter().enumerate() {
            let (rate, nanoseconds) = (median(at, 0), median(at, 1));
            let (megabytes, share) = (rate * value_bytes as f64 / 1e6, rate / median(0, 0));
            println!(
                "  {level:<4} {rate:>9.0} records/s, {megabytes:>5.0} MB/s, {share:.2} of none; {nanoseconds:.0} ns of the broker for a record"
            );
        }
    }
}
