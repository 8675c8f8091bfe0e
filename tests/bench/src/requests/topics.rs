//! Topics for turns, created through plain requests, so that an encrypted listener is enough.

use super::exchange::{Exchange, invalid, refusal};
use super::tls::Tls;
use crate::load::NO_UNDO;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use chronik_proto_kafka::api::delete_topics::DeleteTopicsRequest;
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Supported by all brokers.
const CREATE_VERSION: i16 = 4;
const DELETE_VERSION: i16 = 1;
const METADATA_VERSION: i16 = 7;
const LIST_OFFSETS_VERSION: i16 = 1;

/// The election after a topic's creation takes less than this.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
/// Further time for each partition, whose files the brokers create.
const PARTITION_WITHIN: Duration = Duration::from_millis(50);
/// The pause between two requests, for each hundred partitions in them.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The timestamps that stand for the end and the start of the log.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

pub fn check(code: i16) -> io::Result<()> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        code => Err(refusal(code, format!("the broker answered {code}"))),
    }
}

/// A server and its partitions.
#[derive(Clone, Debug)]
pub struct Leader {
    pub address: String,
    pub partitions: Vec<i32>,
}

/// How a cluster is reached.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<'a> {
    /// One or several addresses, separated by commas.
    pub bootstrap: &'a str,
    pub tls: Option<&'a Tls>,
}

/// A topic for one turn or several.
#[derive(Clone)]
pub struct Topic {
    pub name: String,
    pub leaders: Vec<Leader>,
}

impl Cluster<'_> {
    pub fn connect(&self) -> io::Result<Exchange> {
        let address = self.bootstrap.split(',').next().unwrap_or_default();
        Exchange::open(address.trim(), self.tls)
    }

    /// Checks that a broker responds.
    pub fn answers(&self) -> io::Result<()> {
        self.metadata(&mut self.connect()?, "").map(drop)
    }

    fn metadata(&self, exchange: &mut Exchange, topic: &str) -> io::Result<MetadataResponse> {
        let wanted = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
        let topics = if topic.is_empty() { Vec::new() } else { vec![wanted] };
        let request = MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false, ..Default::default() };
        exchange.ask(METADATA_VERSION, &request, Ok)
    }

    /// Creates a topic, and waits until all partitions have a leader that accepts requests.
    pub fn create(&self, name: String, partitions: i32, replicas: i32) -> io::Result<Topic> {
        self.create_configured(name, partitions, replicas, &[])
    }

    /// Like [`Self::create`], with these keys and values.
    pub fn create_configured(
        &self,
        name: String,
        partitions: i32,
        replicas: i32,
        configs: &[(&str, u64)],
    ) -> io::Result<Topic> {
        let replication_factor = i16::try_from(replicas).map_err(invalid)?;
        let config = |(key, value): &(&str, u64)| CreatableTopicConfig {
            name: (*key).into(),
            value: Some(value.to_string().as_str().into()),
        };
        let configs = configs.iter().map(config).collect();
        let topic = CreatableTopic { num_partitions: partitions, replication_factor, configs, ..Default::default() };
        self.create_like(name, topic, partitions)
    }

    /// Like [`Self::create`], with one partition on these nodes. The first one leads it.
    pub fn create_on(&self, name: String, nodes: &[i32]) -> io::Result<Topic> {
        let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: nodes.to_vec() }];
        let topic = CreatableTopic { num_partitions: -1, replication_factor: -1, assignments, ..Default::default() };
        self.create_like(name, topic, 1)
    }

    /// The present leaders of a topic with this number of partitions.
    pub fn leaders(&self, topic: &str, partitions: i32) -> io::Result<Vec<Leader>> {
        leaders(&self.metadata(&mut self.connect()?, topic)?, partitions)
            .ok_or_else(|| invalid("a partition has no leader"))
    }

    /// Whether all replicas of a topic are in sync.
    pub fn is_in_sync(&self, topic: &str) -> io::Result<bool> {
        let metadata = self.metadata(&mut self.connect()?, topic)?;
        metadata.topics.iter().try_for_each(|topic| check(topic.error_code))?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len()))
    }

    pub fn until_in_sync(&self, topic: &str, partitions: i32) -> io::Result<()> {
        let began = Instant::now();
        while !self.is_in_sync(topic)? {
            wait(began, topic, partitions, "a replica in sync")?;
        }
        Ok(())
    }

    fn create_like(&self, name: String, topic: CreatableTopic, partitions: i32) -> io::Result<Topic> {
        let mut exchange = self.connect()?;
        let topic = CreatableTopic { name: name.as_str().into(), ..topic };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        exchange.ask(CREATE_VERSION, &request, |response| {
            response.topics.iter().try_for_each(|topic| check(topic.error_code))
        })?;
        let began = Instant::now();
        let serves = |leader: &Leader| {
            Exchange::open(&leader.address, self.tls)
                .map(|mut own| end_offsets(&mut own, &name, &leader.partitions).is_ok())
        };
        loop {
            // Leaders can change while many logs are created.
            if let Some(leaders) = leaders(&self.metadata(&mut exchange, &name)?, partitions)
                && !leaders.iter().map(serves).collect::<io::Result<Vec<_>>>()?.contains(&false)
            {
                return Ok(Topic { name, leaders });
            }
            wait(began, &name, partitions, "a leader")?;
        }
    }

    /// Sets a configuration of a topic. Returns the broker's reason if it refuses that.
    pub fn configure(&self, topic: &str, (key, value): (&str, &str)) -> io::Result<Option<String>> {
        let configs = vec![AlterableConfig { name: key.into(), config_operation: 0, value: Some(value.into()) }];
        let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.connect()?.ask(1, &request, |response| {
            let refused = response.responses.iter().find(|it| it.error_code != 0);
            Ok(refused.map(|it| format!("{}: {}", ErrorCode(it.error_code), it.error_message.as_deref().unwrap_or(""))))
        })
    }

    pub fn delete(&self, topic: Topic) -> io::Result<()> {
        let _may_be_refused = self.configure(&topic.name, NO_UNDO)?;
        let timeout_ms = SERVED_WITHIN.as_millis() as i32;
        let request =
            DeleteTopicsRequest { topic_names: vec![topic.name.as_str().into()], timeout_ms, ..Default::default() };
        self.connect()?.ask(DELETE_VERSION, &request, |response| {
            // Its creation may have failed.
            let codes = response.responses.iter().map(|topic| topic.error_code);
            codes.filter(|code| ErrorCode(*code) != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).try_for_each(check)
        })
    }
}

/// Pauses before the next look at a topic. Fails after the time limit.
fn wait(began: Instant, topic: &str, partitions: i32, wanted: &str) -> io::Result<()> {
    let within = SERVED_WITHIN + PARTITION_WITHIN * partitions.unsigned_abs();
    if began.elapsed() > within {
        return Err(invalid(format!(
            "a partition of {topic} lacks {wanted} after {} s: see the logs of the brokers",
            within.as_secs()
        )));
    }
    sleep(LOOK_EVERY * partitions.unsigned_abs().div_ceil(100));
    Ok(())
}

/// The leaders of the topic in a response, once all partitions have one.
fn leaders(metadata: &MetadataResponse, partitions: i32) -> Option<Vec<Leader>> {
    let topic = metadata.topics.first().filter(|topic| topic.error_code == 0)?;
    let mut leaders: BTreeMap<i32, Leader> = BTreeMap::new();
    for partition in &topic.partitions {
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
        let address = || format!("{}:{}", broker.host, broker.port);
        let leader = leaders.entry(broker.node_id);
        let leader = leader.or_insert_with(|| Leader { address: address(), partitions: Vec::new() });
        leader.partitions.push(partition.partition_index);
    }
    let found: usize = leaders.values().map(|leader| leader.partitions.len()).sum();
    leaders.values_mut().for_each(|leader| leader.partitions.sort_unstable());
    (found == partitions as usize).then(|| leaders.into_values().collect())
}

/// The end offset of each partition. Fails unless the leader serves all of them.
pub fn end_offsets(exchange: &mut Exchange, topic: &str, partitions: &[i32]) -> io::Result<BTreeMap<i32, i64>> {
    offsets_at(exchange, topic, partitions, LATEST)
}

pub fn start_offsets(exchange: &mut Exchange, topic: &str, partitions: &[i32]) -> io::Result<BTreeMap<i32, i64>> {
    offsets_at(exchange, topic, partitions, EARLIEST)
}

/// The offsets that each partition of a leader has at present.
pub fn stored_offsets(leader: &Leader, topic: &str) -> io::Result<BTreeMap<i32, Range<i64>>> {
    let mut exchange = Exchange::open(&leader.address, None)?;
    let starts = start_offsets(&mut exchange, topic, &leader.partitions)?;
    let ends = end_offsets(&mut exchange, topic, &leader.partitions)?;
    Ok(starts.into_iter().zip(ends.into_values()).map(|((partition, start), end)| (partition, start..end)).collect())
}

fn offsets_at(
    exchange: &mut Exchange,
    topic: &str,
    partitions: &[i32],
    timestamp: i64,
) -> io::Result<BTreeMap<i32, i64>> {
    let partition = |&partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: topic.into(), partitions: partitions.iter().map(partition).collect() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    exchange.ask(LIST_OFFSETS_VERSION, &request, |response| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|it| check(it.error_code).map(|()| (it.partition_index, it.offset))).collect()
    })
}
