//! An idempotent producer with the Java client's limits for batches and requests. It has one thread, and a connection to each
//! leader. It repeats no request: an error ends the step.

use super::clients::{ANSWER_WITHIN, Step};
use super::records::{Acknowledged, PRODUCERS, Place};
use crate::requests::connection::{ACKS_ALL, PRODUCE_VERSION, check};
use crate::requests::exchange::{Exchange, frame, invalid};
use crate::requests::topics::{Cluster, Topic};
use crate::requests::{batches, coordinator};
use crate::stats::Latencies;
use bytes::Bytes;
use chronik_core::batch::{Batch, Builder, RecordOut, sequence_after};
use chronik_core::ids::ProducerId;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// A record waits this long for others to the same leader.
pub const LINGER: Duration = Duration::from_millis(1);
/// Requests on one connection. Brokers remember five batches of an idempotent producer.
const IN_FLIGHT_MAX: usize = 5;
/// These fit into 16 KiB and into 1 MiB.
const BATCH_RECORDS_MAX: usize = 15;
const REQUEST_RECORDS_MAX: usize = 900;
/// The time limits are checked at least this often.
const WAIT_MAX: Duration = Duration::from_millis(100);

pub struct Producer {
    /// It sends the records whose numbers leave this remainder.
    remainder: u64,
    identity: (ProducerId, i16),
    topic: Str,
    connections: Vec<Connection>,
    /// The index of each partition's connection.
    routes: BTreeMap<i32, usize>,
}

struct Connection {
    exchange: Exchange,
    /// The socket of `exchange`, to wait for a response.
    socket: TcpStream,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    unsent: VecDeque<u64>,
    in_flight: VecDeque<Sent>,
}

/// A request without a response.
struct Sent {
    oldest: u64,
    /// The numbers of the records, by partition.
    batches: BTreeMap<i32, Vec<u64>>,
}

impl Producer {
    pub fn open(cluster: Cluster<'_>, topic: &Topic, remainder: u64) -> io::Result<Self> {
        let identity = coordinator::new_producer(&mut cluster.connect()?, None)?;
        let (mut connections, mut routes) = (Vec::new(), BTreeMap::new());
        for leader in &topic.leaders {
            routes.extend(leader.partitions.iter().map(|partition| (*partition, connections.len())));
            connections.push(Connection::open(&leader.address)?);
        }
        Ok(Self { remainder, identity, topic: topic.name.as_str().into(), connections, routes })
    }

    /// Sends its records of a step, and waits for all responses. Also returns how late this thread was for each record.
    pub fn run(&mut self, step: &Step<'_>) -> io::Result<(Vec<Acknowledged>, Latencies)> {
        let (mut acknowledged, mut late) = (Vec::new(), Latencies::new());
        let remainder = self.remainder;
        let mut planned = step.numbers().filter(|number| number % PRODUCERS == remainder).peekable();
        loop {
            let (now, is_abandoned) = (Instant::now(), step.is_abandoned());
            while let Some(number) = planned.next_if(|number| !is_abandoned && step.due(*number) <= now) {
                if step.is_measured(number) {
                    late.record(now.saturating_duration_since(step.due(number) + LINGER));
                }
                let partition = step.content.partition(number);
                let route = self.routes.get(&partition);
                let route = route.ok_or_else(|| invalid(format!("the metadata lacks partition {partition}")))?;
                self.connections[*route].unsent.push_back(number);
            }
            for connection in &mut self.connections {
                if is_abandoned {
                    connection.unsent.clear();
                }
                while connection.sendable().is_some_and(|number| step.due(number) + LINGER <= now) {
                    connection.send(step, &self.topic, self.identity)?;
                }
            }
            let coming = planned.peek().copied().filter(|_| !is_abandoned);
            let next = self.connections.iter().filter_map(Connection::sendable).chain(coming).min();
            match self.connections.iter().filter_map(|it| Some(it.in_flight.front()?.oldest)).min() {
                Some(oldest) => step.note_unacknowledged(oldest)?,
                None if next.is_none() => return Ok((acknowledged, late)),
                None => {}
            }
            let wait =
                next.map_or(WAIT_MAX, |next| (step.due(next) + LINGER).saturating_duration_since(Instant::now()));
            for index in self.readable(wait.min(WAIT_MAX))? {
                self.connections[index].receive(&mut acknowledged)?;
            }
        }
    }

    /// Waits up to this time for responses, and returns the indexes of their connections.
    fn readable(&self, wait: Duration) -> io::Result<Vec<usize>> {
        let mut sockets: Vec<_> = self.connections.iter().map(|it| PollFd::new(&it.socket, PollFlags::IN)).collect();
        match poll(&mut sockets, Some(&Timespec::try_from(wait).map_err(invalid)?)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(why) => return Err(why.into()),
        }
        Ok((0..sockets.len()).filter(|index| !sockets[*index].revents().is_empty()).collect())
    }
}

impl Connection {
    fn open(address: &str) -> io::Result<Self> {
        let exchange = Exchange::open(address, None)?;
        let socket = exchange.socket()?;
        Ok(Self { exchange, socket, sequences: BTreeMap::new(), unsent: VecDeque::new(), in_flight: VecDeque::new() })
    }

    /// The oldest unsent record, if a further request is allowed.
    fn sendable(&self) -> Option<u64> {
        self.unsent.front().copied().filter(|_| self.in_flight.len() < IN_FLIGHT_MAX)
    }

    /// Takes the oldest records, until a batch or the request is full.
    fn take(&mut self, step: &Step<'_>) -> Option<Sent> {
        let mut sent = Sent { oldest: *self.unsent.front()?, batches: BTreeMap::new() };
        for number in std::iter::from_fn(|| self.unsent.pop_front()).take(REQUEST_RECORDS_MAX) {
            let batch = sent.batches.entry(step.content.partition(number)).or_default();
            batch.push(number);
            if batch.len() == BATCH_RECORDS_MAX {
                break;
            }
        }
        Some(sent)
    }

    fn send(&mut self, step: &Step<'_>, topic: &Str, (id, epoch): (ProducerId, i16)) -> io::Result<()> {
        let Some(sent) = self.take(step) else { return Ok(()) };
        let now = batches::now();
        let partitions = sent.batches.iter().map(|(&index, numbers)| {
            let sequence = self.sequences.entry(index).or_default();
            let mut builder = Builder::new(now).idempotent(id, epoch, *sequence);
            for number in numbers {
                builder.push(&RecordOut { value: Some(&step.content.value(*number)), ..RecordOut::default() });
            }
            let Batch { header, records } = builder.build();
            *sequence = sequence_after(*sequence, header.records_count);
            let records = [Bytes::copy_from_slice(&header.to_bytes()), records].into_iter().collect();
            PartitionProduceData { index, records: Some(records) }
        });
        let topic =
            TopicProduceData { name: topic.clone(), partition_data: partitions.collect(), ..Default::default() };
        let timeout_ms = ANSWER_WITHIN.as_millis() as i32;
        let request = ProduceRequest { acks: ACKS_ALL, timeout_ms, topic_data: vec![topic], ..Default::default() };
        self.in_flight.push_back(sent);
        self.exchange.send(&frame(&request, PRODUCE_VERSION))
    }

    fn receive(&mut self, acknowledged: &mut Vec<Acknowledged>) -> io::Result<()> {
        self.exchange.receive::<ProduceRequest, ()>(PRODUCE_VERSION, |response| {
            let at = Instant::now();
            let mut sent = self.in_flight.pop_front().ok_or_else(|| invalid("a response has no request"))?;
            for answer in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                check(answer.error_code, answer.index)?;
                for (delta, number) in (0..).zip(sent.batches.remove(&answer.index).unwrap_or_default()) {
                    let place = Place { partition: answer.index, offset: answer.base_offset.saturating_add(delta) };
                    acknowledged.push(Acknowledged { number, place, at });
                }
            }
            match sent.batches.keys().next() {
                Some(partition) => Err(invalid(format!("the response to a producer lacks partition {partition}"))),
                None => Ok(()),
            }
        })
    }
}
