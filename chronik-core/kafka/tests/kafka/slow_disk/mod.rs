//! Requests while the disk does not complete its syncs or its reads.

mod fetch;
mod produce;

use crate::authorization::broker::TestBroker;
use bytes::{Buf, Bytes};
use chronik_config::{Config, Durability};
use chronik_core::batch::{Batch, Builder, RecordOut};
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_kafka::requests::Requests;
use chronik_kit::disk::SimDisk;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{Request, decode_response, encode_request, in_memory};
use chronik_replicas::engines::Engines;
use chronik_storage_segment::threads::{Job, Lane, ThreadPools, Threads};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The version of all requests. It names topics.
const VERSION: i16 = 12;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The engine's threads. They can hold back the jobs of a lane.
struct HeldThreads {
    pools: ThreadPools,
    held: Mutex<Option<(Lane, Vec<Job>)>>,
}

impl HeldThreads {
    fn held(&self) -> MutexGuard<'_, Option<(Lane, Vec<Job>)>> {
        self.held.lock().expect("no test panics here")
    }

    fn hold(&self, lane: Lane) {
        *self.held() = Some((lane, Vec::new()));
    }

    /// Runs the held jobs, the newest first. Returns their number.
    fn release(&self) -> usize {
        let Some((lane, jobs)) = self.held().take() else { return 0 };
        let count = jobs.len();
        for job in jobs.into_iter().rev() {
            self.pools.run(lane, job);
        }
        count
    }
}

impl Threads for HeldThreads {
    fn run(&self, lane: Lane, job: Job) {
        match &mut *self.held() {
            Some((held, jobs)) if *held == lane => jobs.push(job),
            _ => self.pools.run(lane, job),
        }
    }

    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        self.pools.run_after(wait, lane, job);
    }
}

/// A broker without any cache, with the topic `wide`.
async fn start(partitions: i32, mut config: Config) -> (TestBroker, Arc<HeldThreads>) {
    let threads = Arc::new(HeldThreads { pools: ThreadPools::new(2, 2), held: Mutex::default() });
    let disk = SimDisk::with_holes();
    disk.set_nothing_cached(true);
    let options = SegmentOptions { tail_cache_bytes: 0, ..SegmentOptions::default() };
    let engine = SegmentEngine::over(Arc::new(disk), threads.clone(), options).expect("the disk works");
    config.topics.durability = Durability::Fsync;
    let broker = TestBroker::start_with(config, Engines::only("segment", Arc::new(engine))).await;
    let runtime = broker.broker.runtime.clone();
    let topics = [NewTopic { partitions, ..NewTopic::with_defaults("wide") }];
    let created = broker.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        controller::create_topics(image, &topics, || runtime.topic_id())
    });
    assert!(created.await.expect("the log works")[0].1.is_ok());
    (broker, threads)
}

fn batch(broker: &TestBroker, value_bytes: usize) -> Batch {
    let mut builder = Builder::new(broker.broker.runtime.wall());
    builder.push(&RecordOut { value: Some(&vec![7; value_bytes]), ..RecordOut::default() });
    builder.build()
}

fn produce_to(index: i32, mut batch: Batch) -> ProduceRequest {
    batch.header.crc = batch.header.checksum(&batch.records);
    let partition_data = vec![PartitionProduceData { index, records: Some(batch.to_payload().to_bytes().into()) }];
    let topic_data = vec![TopicProduceData { name: "wide".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, ..Default::default() }
}

fn frame<R: Request>(request: &R) -> Bytes {
    encode_request(request, VERSION, 7, Some("test")).concat().split_off(4).into()
}

/// Waits for the responses to all pending requests.
async fn responses<R: Request>(requests: &mut Requests) -> Vec<R::Response> {
    let mut parts = Vec::from_iter(requests.take_answers().parts);
    while !requests.is_empty() {
        tokio::time::timeout(WAIT_MAX, requests.answered()).await.expect("a response").expect("no close");
        parts.extend(requests.take_answers().parts);
    }
    let mut bytes: Bytes = in_memory(parts.into_iter().collect()).expect("no file").concat().into();
    let mut responses = Vec::new();
    while bytes.has_remaining() {
        let length = bytes.get_u32() as usize;
        responses.push(decode_response::<R>(bytes.split_to(length), VERSION).expect("valid").1);
    }
    responses
}
