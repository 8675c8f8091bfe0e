//! `queues`: how fast the workers of a share group (KIP-932) read and accept records, and how long an acknowledgement takes.
//!
//! The workers send the requests of the Java client, but do not parse the records, so that they need little processor time. Each
//! turn has a new group that reads the whole topic.

use crate::BenchError;
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::load::number;
use crate::machine::window::Window;
use crate::requests::batches::PreparedBatch;
use crate::requests::connection::{ACKS_ALL, Producer};
use crate::requests::coordinator::{self, until_served};
use crate::requests::exchange::{Exchange, invalid};
use crate::requests::topics::{Cluster, Leader, Topic, check};
use crate::runner::{CaseGroup, Figure, Observation};
use crate::stats::Latencies;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;
use chronik_proto_kafka::api::share_group_offsets::{AlterPartition, AlterShareGroupOffsetsRequest, AlterTopic};
use chronik_proto_kafka::{Str, Uuid};
use clap::Args;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const RATE: Figure = Figure::higher("accepted", "records/s");
const CPU: Figure = Figure::lower("broker CPU for a million records", "s");
const P50: Figure = Figure::lower("acknowledgement p50", "µs");
const P99: Figure = Figure::lower("acknowledgement p99", "µs");

const RECORD_BYTES: usize = 1024;
/// What fits into the 16 KiB batch of a Java producer.
const BATCH_RECORDS: u32 = 15;
/// The Java client's `max.poll.records`.
const FETCH_RECORDS: i32 = 500;
/// Short, so that workers notice the end of a turn.
const FETCH_WAIT_MS: i32 = 5;
/// A turn fails after this time.
const TURN_TIME_MAX: Duration = Duration::from_secs(120);
/// Turns that are not counted: a JVM compiles its code in them.
const WARM_TURNS: usize = 6;
const QUICK_DIVISOR: u32 = 20;
const VERSION: i16 = 1;

#[derive(Args, Clone, Debug)]
pub struct QueuesArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    /// Number of workers for each leader.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=200))]
    workers: u32,
    /// Number of partitions.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    partitions: u32,
    /// Number of records of 1 KiB in the topic.
    #[arg(long, default_value_t = 600_000, value_parser = clap::value_parser!(u32).range(1..))]
    records: u32,
}

/// How workers acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Acknowledging {
    WithNextFetch,
    Separately,
}

const CASES: [(Acknowledging, &str, &str); 2] = [
    (
        Acknowledging::WithNextFetch,
        "with the next fetch",
        "Each fetch accepts the records of the previous one, as `poll` does.",
    ),
    (
        Acknowledging::Separately,
        "separately",
        "A request of its own accepts the records of each fetch, as `commitSync` does.",
    ),
];

pub fn run(args: &QueuesArgs) -> Result<(), BenchError> {
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = args.brokers.start(None)?;
    let peers = &brokers.peers;
    let mut conditions = brokers.conditions();
    let load = format!("{} workers, {} partitions, {} records of 1 KiB", args.workers, args.partitions, args.total());
    conditions.push(Fact::new("load", load));
    let subject = Subject {
        benchmark: "queues",
        candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
        groups: CASES
            .iter()
            .map(|(_, name, about)| CaseGroup::of(format!("acknowledged {name}"), (*about).to_owned()))
            .collect(),
        conditions,
        notes: Vec::new(),
    };
    let mut topics = Vec::new();
    let prepared = peers
        .iter()
        .try_for_each(|peer| run.unless_stopped(|| args.prepare(peer, &mut topics).map_err(BenchError::Requests)));
    let compared = prepared.and_then(|()| {
        run.compare(subject, &Decision::default(), |case, candidate| {
            Ok(vec![args.turn(CASES[case].0, &peers[candidate], &topics[candidate]).map_err(BenchError::Requests)?])
        })
    });
    // The topics are deleted after a failure too. The first failure is reported.
    let deleted = peers.iter().zip(topics).try_for_each(|(peer, topic)| cluster(peer).delete(topic));
    compared.and(deleted.map_err(BenchError::Requests))
}

fn cluster(peer: &Peer) -> Cluster<'_> {
    Cluster { bootstrap: &peer.bootstrap, tls: None }
}

impl QueuesArgs {
    /// The batches in each partition.
    fn batches(&self) -> u32 {
        let records = if self.comparing.quick { self.records / QUICK_DIVISOR } else { self.records };
        records.div_ceil(self.partitions * BATCH_RECORDS).max(1)
    }

    fn total(&self) -> u64 {
        u64::from(self.batches()) * u64::from(self.partitions * BATCH_RECORDS)
    }

    /// Creates and fills the topic, and warms the broker up.
    fn prepare(&self, peer: &Peer, topics: &mut Vec<Topic>) -> io::Result<()> {
        let name = format!("bench-queues-{}-{}", std::process::id(), number());
        let topic =
            topics.push_mut(cluster(peer).create(name, self.partitions.cast_signed(), self.brokers.replicas)?);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut builder = Builder::new(Timestamp(now.as_millis() as i64));
        (0..BATCH_RECORDS)
            .for_each(|_| builder.push(&RecordOut { value: Some(&[7; RECORD_BYTES]), ..RecordOut::default() }));
        let batch = PreparedBatch { bytes: builder.build().to_payload().to_bytes(), records: BATCH_RECORDS.into() };
        for leader in &topic.leaders {
            let mut producer = Producer::open(leader, None, &topic.name, &batch, 5, ACKS_ALL)?;
            (0..self.batches()).try_for_each(|_| producer.proceed().map(drop))?;
            producer.finish()?;
        }
        if !self.comparing.quick {
            eprintln!("warming {}", peer.name);
            CASES
                .iter()
                .cycle()
                .take(2 * WARM_TURNS)
                .try_for_each(|(how, ..)| self.turn(*how, peer, topic).map(drop))?;
        }
        Ok(())
    }

    fn turn(&self, how: Acknowledging, peer: &Peer, topic: &Topic) -> io::Result<Observation> {
        let group: Str = format!("bench-queues-{}-{}", std::process::id(), number()).into();
        let address = coordinator::find(&mut cluster(peer).connect()?, &group, coordinator::GROUP)?;
        let mut coordinator = Exchange::open(&address, None)?;
        let topic_id = self.begin_at_start(&mut coordinator, &group, topic)?;
        let turn = Turn { how, group: group.clone(), topic_id, total: self.total(), fetched: AtomicU64::new(0) };
        let (window, mut latencies) = (Window::open(&peer.pids), Latencies::new());
        std::thread::scope(|scope| {
            let leaders = topic.leaders.iter().flat_map(|leader| (0..self.workers).map(move |worker| (leader, worker)));
            let turn = &turn;
            let workers: Vec<_> =
                leaders.map(|(leader, worker)| scope.spawn(move || turn.work(leader, worker))).collect();
            workers.into_iter().try_for_each(|worker| {
                worker.join().map_err(|_| invalid("a worker has failed"))?.map(|own| latencies.add(&own))
            })
        })?;
        let used = window.close();
        coordinator.ask(2, &DeleteGroupsRequest { groups_names: vec![group] }, |_| Ok(()))?;
        let (records, is_measured) = (turn.total as f64, how == Acknowledging::Separately);
        let shown = Observation::default()
            .figure(RATE, records / used.seconds)
            .figure_if_known(CPU, used.together().map(|spent| spent.cpu_seconds * 1e6 / records));
        Ok(used.busy(if is_measured {
            shown.figure(P50, latencies.micros(0.5)).figure(P99, latencies.micros(0.99))
        } else {
            shown
        }))
    }

    /// Creates the group with the start offset 0. Returns the topic's id.
    fn begin_at_start(&self, coordinator: &mut Exchange, group: &Str, topic: &Topic) -> io::Result<Uuid> {
        let indexes = 0..self.partitions.cast_signed();
        let partitions = indexes.map(|partition_index| AlterPartition { partition_index, start_offset: 0 }).collect();
        let topics = vec![AlterTopic { topic_name: topic.name.as_str().into(), partitions }];
        let (request, mut id) = (AlterShareGroupOffsetsRequest { group_id: group.clone(), topics }, Uuid::default());
        until_served(|| {
            coordinator.ask(0, &request, |response| {
                id = response.responses.first().map(|topic| topic.topic_id).unwrap_or_default();
                let mut codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
                Ok(codes.find(|code| *code != 0).unwrap_or(response.error_code))
            })
        })?;
        Ok(id)
    }
}

/// What the workers of a turn share.
struct Turn {
    how: Acknowledging,
    group: Str,
    topic_id: Uuid,
    total: u64,
    fetched: AtomicU64,
}

impl Turn {
    /// Fetches and accepts until all records are fetched. Returns the times of separate acknowledgements.
    fn work(&self, leader: &Leader, worker: u32) -> io::Result<Latencies> {
        let (mut broker, mut latencies, began) =
            (Exchange::open(&leader.address, None)?, Latencies::new(), Instant::now());
        let (group_id, member_id) = (Some(self.group.clone()), Some(Str::from(format!("worker{worker:0>15}A"))));
        let topics = |partitions: Vec<_>| vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }];
        let acknowledge = |broker: &mut Exchange, share_session_epoch, partitions| {
            let (group_id, member_id, topics) = (group_id.clone(), member_id.clone(), topics(partitions));
            let request =
                ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, topics, is_renew_ack: false };
            broker.ask(VERSION, &request, |response| {
                check(response.error_code)?;
                response.responses.iter().flat_map(|topic| &topic.partitions).try_for_each(|it| check(it.error_code))
            })
        };
        let added = leader
            .partitions
            .iter()
            .map(|index| AcknowledgePartition { partition_index: *index, ..Default::default() });
        let (mut partitions, mut epochs) = (added.collect(), 0..);
        loop {
            let request = ShareFetchRequest {
                group_id: group_id.clone(),
                member_id: member_id.clone(),
                share_session_epoch: epochs.next().unwrap_or_default(),
                max_wait_ms: FETCH_WAIT_MS,
                min_bytes: 1,
                max_records: FETCH_RECORDS,
                batch_size: FETCH_RECORDS,
                topics: topics(partitions),
                ..Default::default()
            };
            partitions = self.fetch(&mut broker, &request)?;
            if self.fetched.load(Ordering::Relaxed) >= self.total {
                return acknowledge(&mut broker, -1, partitions).map(|()| latencies);
            }
            if began.elapsed() > TURN_TIME_MAX {
                return Err(invalid(format!("the workers have not got all records in {TURN_TIME_MAX:?}")));
            }
            if self.how == Acknowledging::Separately && !partitions.is_empty() {
                let sent = Instant::now();
                acknowledge(&mut broker, epochs.next().unwrap_or_default(), std::mem::take(&mut partitions))?;
                latencies.record(sent.elapsed());
            }
        }
    }

    /// Returns the acknowledgements that accept the fetched records.
    fn fetch(&self, broker: &mut Exchange, request: &ShareFetchRequest) -> io::Result<Vec<AcknowledgePartition>> {
        broker.ask(VERSION, request, |response| {
            check(response.error_code)?;
            let mut accepted = Vec::new();
            for it in response.responses.iter().flat_map(|topic| &topic.partitions) {
                check(it.error_code).and(check(it.acknowledge_error_code))?;
                let batches = it.acquired_records.iter().map(|acquired| {
                    let (first_offset, last_offset) = (acquired.first_offset, acquired.last_offset);
                    self.fetched.fetch_add((last_offset - first_offset + 1).unsigned_abs(), Ordering::Relaxed);
                    AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![1] }
                });
                accepted.push(AcknowledgePartition {
                    partition_index: it.partition_index,
                    acknowledgement_batches: batches.collect(),
                });
            }
            accepted.retain(|it| !it.acknowledgement_batches.is_empty());
            Ok(accepted)
        })
    }
}
