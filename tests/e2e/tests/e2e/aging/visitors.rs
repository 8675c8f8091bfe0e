//! Producers and groups that are used once. One that meets a killed node may fail.

use chronik_client::{Client, ClientError, To};
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::ProducerId;
use chronik_e2e::client::chronik;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::repeating::Repeating;
use chronik_e2e::workload::{self, wide};
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset};
use std::time::{Duration, Instant};

/// The topic of the producers. It has one partition.
const TOPIC: &str = "visited";
const EVERY: Duration = Duration::from_millis(500);
/// Longer than a change of leaders.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Real clients start too slowly for a crowd. At the full duration, a partition remembers about 15,000 of these producers,
/// which do not fit into a control file.
const CROWD: u64 = 125;
/// The text beside each committed offset. With it, a group that stays shows in the memory, and the coordinators' logs fill.
const METADATA_BYTES: usize = 4_000;

pub fn start(cluster: &Cluster) -> [Repeating<()>; 3] {
    chronik(&cluster.bootstrap(), &["topic", "create", TOPIC, "--partitions", "1", "--timeout", "60"], "");
    let (bootstrap, producers, groups) = (cluster.bootstrap(), workload::client(cluster), workload::client(cluster));
    [
        Repeating::start("crowds", EVERY, (), move |(), _| crowd(&bootstrap).unwrap_or(false)),
        Repeating::start("producers", EVERY, (), move |(), _| produce(producers.clone()).is_ok()),
        Repeating::start("brief groups", EVERY, (), move |(), number| consume(groups.clone(), number).is_some()),
    ]
}

/// Ends the visitors, and says how many have succeeded.
pub fn finish(visitors: [Repeating<()>; 3]) -> String {
    let [crowds, producers, groups] = visitors.each_ref().map(Repeating::successes);
    visitors.into_iter().for_each(Repeating::finish);
    format!("{} producers, {groups} groups", crowds * CROWD + producers)
}

fn produce(mut config: ClientConfig) -> KafkaResult<()> {
    let producer: BaseProducer = config.set("enable.idempotence", "true").create()?;
    producer.send(BaseRecord::<(), _>::to(TOPIC).payload("v")).map_err(|(why, _)| why)?;
    producer.flush(TIMEOUT)
}

/// A new group reads a record, commits offsets and leaves.
fn consume(mut config: ClientConfig, number: u64) -> Option<()> {
    config.set("group.id", format!("brief-{number}")).set("enable.auto.commit", "false");
    config.set("auto.offset.reset", "earliest").set("session.timeout.ms", "6000").set("fetch.wait.max.ms", "50");
    let consumer: BaseConsumer = config.set("max.partition.fetch.bytes", "10000").create().expect("a consumer");
    consumer.subscribe(&[&wide::topic(0)]).ok()?;
    let began = Instant::now();
    // A poll also returns after a rebalance.
    while !matches!(consumer.poll(EVERY), Some(Ok(_))) {
        if began.elapsed() > TIMEOUT {
            return None;
        }
    }
    let mut offsets = consumer.assignment().ok()?;
    offsets.set_all_offsets(Offset::Offset(0)).ok()?;
    offsets.elements().iter_mut().for_each(|offset| offset.set_metadata("m".repeat(METADATA_BYTES)));
    consumer.commit(&offsets, CommitMode::Sync).ok()
}

/// Each new producer id writes one record. Returns whether all were acknowledged.
fn crowd(bootstrap: &str) -> Result<bool, ClientError> {
    let mut client = Client::connect(bootstrap, TIMEOUT)?;
    let topic = client.topic(TOPIC, false)?;
    let leader = To::Node(topic.leaders[&0]);
    for _ in 0..CROWD {
        let new = InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() };
        let given = client.ask(leader, &new)?;
        if given.error_code != 0 {
            return Ok(false);
        }
        let mut batch = Builder::new(chronik_wire::now()).idempotent(ProducerId(given.producer_id), 0, 0);
        batch.push(&RecordOut::default());
        let records = Some(batch.build().to_payload().to_bytes().into());
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), topic_id: topic.id, partition_data }];
        let written =
            client.ask(leader, &ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data, transactional_id: None })?;
        if written.responses[0].partition_responses[0].error_code != 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
