//! Measures the cost of latency samples (`chronik_replicas::partitions::ack_latency`): appends to a log in memory with and
//! without sampling, alternately, and the duration of one sampled append.
//!
//! `cargo run --release -p chronik --example ack_latency`

use chronik_core::batch::{Builder, CheckedBatch, RecordOut};
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::{Acks, Durability};
use chronik_core::partition::replicas::Membership;
use chronik_core::time::Timestamp;
use chronik_node::assemble::engines::Engines;
use chronik_replicas::partitions::ack_latency::{AckSample, AckSampleSlot, Arrival, Sampling};
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::table::Assignment;
use chronik_replicas::partitions::{NoPeers, Partition, PartitionTable};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::metrics::stages::AckStages;
use chronik_storage_memory::MemoryEngine;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

const ROUNDS: usize = 200;
/// The number of appends of each kind per round, which take some milliseconds.
const BATCHES: usize = 4_000;
/// The number of sampled appends that are timed individually.
const SAMPLED: usize = 1_000;
const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (stages, clock) = (Arc::new(AckStages::default()), Clock::start());
    let context = PartitionContext {
        sampling: Arc::new(Sampling::new(stages.clone())),
        ..PartitionContext::new(NodeId(1), Arc::new(NoPeers), Runtime::tokio(clock)?)
    };
    let engines = Engines::only("memory", Arc::new(MemoryEngine::new(8 << 30)));
    let table = PartitionTable::new(Arc::new(engines), context);
    let alone = || [NodeId(1)].into_iter().collect();
    let membership = Membership { replicas: alone(), in_sync: alone(), in_sync_min: 1, partition_epoch: 1 };
    let part = Part::Lead {
        membership,
        lag_max: Duration::from_secs(600),
        floor: Default::default(),
        read_only: None,
        unclean_epoch: None,
    };
    let failures = table
        .assign(vec![Assignment {
            id: LOG,
            topic: "t".into(),
            storage: "memory".into(),
            second_engine: None,
            metrics: Metrics::default().topic("t"),
            role_change: RoleChange {
                epoch: LeaderEpoch(0),
                durability: Durability::Replicated,
                flush: Flush::default(),
                throttled: false,
                part,
            },
            segment_bytes: 1 << 20,
            is_replaceable: false,
            may_create: true,
            is_only_copy: false,
            undo_state: Default::default(),
            outcomes: Default::default(),
            tier: None,
            mirrored: None,
        }])
        .await;
    if let Some(failure) = failures.into_iter().next() {
        return Err(failure.into());
    }
    let partition = table.get(LOG.topic, LOG.partition).ok_or("it is not there")?;
    let one = |request| append(&partition, clock, request);

    let mut ratios = Vec::new();
    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        let mut took = [0.0; 2];
        for kind in [round % 2, (round + 1) % 2] {
            let began = Instant::now();
            for _ in 0..BATCHES {
                // The connection reads these times in any case.
                let request = (kind == 1).then_some(Arrival { first_byte: began, last_byte: began });
                one(request)?.into_iter().for_each(AckSample::replied);
            }
            took[kind] = began.elapsed().as_secs_f64() * 1e9 / BATCHES as f64;
            costs[kind].push(took[kind]);
        }
        ratios.push(took[1] / took[0]);
    }
    let [without, with] = costs.map(median);
    println!("an append without sampling:               {without:.0} ns");
    println!("an append with 500 samples per second:    {with:.0} ns");
    println!("ratio, median of {ROUNDS} pairs:             {:.4}", median(ratios));

    let mut took = [Vec::new(), Vec::new()];
    while took[1].len() < SAMPLED {
        // Wait until the next sample is due. The caches are cold, as if the broker had done other work.
        std::thread::sleep(Duration::from_micros(2_100));
        for kind in [took[1].len() % 2, (took[1].len() + 1) % 2] {
            let arrival = Arrival::now();
            let began = Instant::now();
            let ack_sample = one((kind == 1).then_some(arrival))?;
            let sampled = ack_sample.is_some();
            ack_sample.into_iter().for_each(AckSample::replied);
            if sampled == (kind == 1) {
                took[kind].push(began.elapsed().as_nanos() as f64);
            }
        }
    }
    let [plain, sampled] = took.map(median);
    println!("one that is followed takes {:.0} ns more: {sampled:.0} instead of {plain:.0}", sampled - plain);
    println!("500 a second of them are {:.3} % of a processor", (sampled - plain) * 500.0 / 1e9 * 100.0);
    Ok(())
}

fn append(
    partition: &Arc<Partition>,
    clock: Clock,
    request: Option<Arrival>,
) -> Result<Option<AckSample>, Box<dyn Error>> {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(b"a record"), ..RecordOut::default() });
    let batch = CheckedBatch::trusted(builder.build());
    let slot = AckSampleSlot::default();
    request.into_iter().for_each(|arrival| slot.arrived(arrival));
    partition.append_measured(&slot, batch, Acks::All, clock.now())?;
    partition.write();
    Ok(slot.take())
}

fn median(mut of: Vec<f64>) -> f64 {
    of.sort_by(f64::total_cmp);
    of.get(of.len() / 2).copied().unwrap_or(f64::NAN)
}
