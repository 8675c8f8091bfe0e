//! An idempotent producer with the Java client's limits for batches and requests. It has one thread, and a connection to each
//! leader. It repeats no request: an error ends the step.

use super::clients::{ANSWER_WITHIN, Step};
use super::load::{Load, REQUEST_RECORDS_MAX};
use super::records::{Acknowledged, PRODUCERS, RecordPosition};
use crate::requests::connection::{ACKS_ALL, PRODUCE_VERSION, check};
use crate::requests::exchange::{Exchange, frame, invalid};
use crate::requests::topics::{Cluster, Leader, Topic};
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
/// The time limits are checked at least this often.
const WAIT_MAX: Duration = Duration::from_millis(100);

pub struct Producer {
    /// It sends the units whose numbers leave this remainder.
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
    /// The next sequence number of each partition of this leader.
    sequences: BTreeMap<i32, i32>,
    unsent: VecDeque<Unit>,
    in_flight: VecDeque<Sent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Unit {
    number: u64,
    partition: i32,
    due: Instant,
}

/// A request without a response.
struct Sent {
    oldest: Unit,
    /// By partition.
    batches: BTreeMap<i32, Vec<Unit>>,
}

/// When a producer makes the unit with this number. `None` at the end of the step, and while its window is full.
fn due(step: &Step<'_>, number: u64, unacknowledged: usize, now: Instant) -> Option<Instant> {
    let index = number - step.base;
    match step.load {
        _ if step.is_abandoned() => None,
        Load::Rate(timetable) => (index < timetable.total).then(|| timetable.due(index)),
        Load::Batches { batches, began, .. } => {
            if index as f64 > super::STEP_RECORDS_MAX {
                step.end_span();
            }
            (unacknowledged < batches.window && now < step.span().end).then(|| now.max(began))
        }
    }
}

/// Takes the oldest units for one request: a batch for each of the leader's `partitions`, until the request is full.
fn take(unsent: &mut VecDeque<Unit>, load: &Load, partitions: usize) -> Option<Sent> {
    let mut sent = Sent { oldest: *unsent.front()?, batches: BTreeMap::new() };
    let mut room = (REQUEST_RECORDS_MAX / load.unit_records()).min(partitions * load.batch_units_max());
    let mut skipped = Vec::new();
    while room > 0
        && let Some(unit) = unsent.pop_front()
    {
        let batch = sent.batches.entry(unit.partition).or_default();
        if batch.len() < load.batch_units_max() {
            batch.push(unit);
            room -= 1;
        } else {
            skipped.push(unit);
        }
    }
    for unit in skipped.into_iter().rev() {
        unsent.push_front(unit);
    }
    Some(sent)
}

fn plain_batch(step: &Step<'_>, units: &[Unit], mut builder: Builder) -> Batch {
    for unit in units {
        for record in 0..step.load.unit_records() {
            builder.push(&RecordOut { value: Some(&step.content.value(unit.number, record)), ..RecordOut::default() });
        }
    }
    builder.build()
}

impl Producer {
    pub fn open(cluster: Cluster<'_>, topic: &Topic, remainder: u64) -> io::Result<Self> {
        let identity = coordinator::new_producer(&mut cluster.connect()?, None)?;
        let (mut connections, mut routes) = (Vec::new(), BTreeMap::new());
        for leader in &topic.leaders {
            routes.extend(leader.partitions.iter().map(|partition| (*partition, connections.len())));
            connections.push(Connection::open(leader)?);
        }
        Ok(Self { remainder, identity, topic: topic.name.as_str().into(), connections, routes })
    }

    /// Sends its records of a step, and waits for all responses. Also returns how late this thread was for each record.
    pub fn run(&mut self, step: &Step<'_>) -> io::Result<(Vec<Acknowledged>, Latencies)> {
        let (mut acknowledged, mut late) = (Vec::new(), Latencies::new());
        // A full batch does not wait for further records.
        let linger = if step.load.batch_units_max() > 1 { LINGER } else { Duration::ZERO };
        let mut number = step.base + self.remainder;
        let mut made = 0;
        loop {
            let now = Instant::now();
            while let Some(due) = due(step, number, made - acknowledged.len(), now).filter(|due| *due <= now) {
                if due >= step.span().start {
                    late.record(now.saturating_duration_since(due + linger));
                }
                let partition = step.content.partition(number);
                let route = self.routes.get(&partition);
                let route = route.ok_or_else(|| invalid(format!("the metadata lacks partition {partition}")))?;
                self.connections[*route].unsent.push_back(Unit { number, partition, due });
                number += PRODUCERS;
                made += 1;
            }
            for connection in &mut self.connections {
                if step.is_abandoned() {
                    connection.unsent.clear();
                }
                while connection.sendable().is_some_and(|due| due + linger <= now) {
                    connection.send(step, &self.topic, self.identity)?;
                }
            }
            let coming = due(step, number, made - acknowledged.len(), now);
            let next = self.connections.iter().filter_map(Connection::sendable).chain(coming).min();
            match self.connections.iter().filter_map(|it| Some(it.in_flight.front()?.oldest)).min() {
                Some(oldest) => step.record_unacknowledged(oldest.number, oldest.due)?,
                None if next.is_none() => return Ok((acknowledged, late)),
                None => {}
            }
            let wait = next.map_or(WAIT_MAX, |next| (next + linger).saturating_duration_since(Instant::now()));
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
    fn open(leader: &Leader) -> io::Result<Self> {
        let exchange = Exchange::open(&leader.address, None)?;
        let sequences = leader.partitions.iter().map(|partition| (*partition, 0)).collect();
        let socket = exchange.socket()?;
        Ok(Self { exchange, socket, sequences, unsent: VecDeque::new(), in_flight: VecDeque::new() })
    }

    /// When the oldest unsent unit was due, if a further request is allowed.
    fn sendable(&self) -> Option<Instant> {
        self.unsent.front().map(|unit| unit.due).filter(|_| self.in_flight.len() < IN_FLIGHT_MAX)
    }

    fn send(&mut self, step: &Step<'_>, topic: &Str, (id, epoch): (ProducerId, i16)) -> io::Result<()> {
        let Some(sent) = take(&mut self.unsent, &step.load, self.sequences.len()) else { return Ok(()) };
        let now = batches::now();
        let partitions = sent.batches.iter().map(|(&index, units)| {
            let sequence = self.sequences.entry(index).or_default();
            let Batch { header, records } = match (&step.compressed, &units[..]) {
                (Some(compressed), [unit]) => compressed.batch(unit.number, (id, epoch), *sequence),
                _ => plain_batch(step, units, Builder::new(now).idempotent(id, epoch, *sequence)),
            };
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
                for (delta, Unit { number, due, .. }) in
                    (0..).zip(sent.batches.remove(&answer.index).unwrap_or_default())
                {
                    let position =
                        RecordPosition { partition: answer.index, offset: answer.base_offset.saturating_add(delta) };
                    acknowledged.push(Acknowledged { number, position, due, at });
                }
            }
            match sent.batches.keys().next() {
                Some(partition) => Err(invalid(format!("the response to a producer lacks partition {partition}"))),
                None => Ok(()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::load::Batches;
    use chronik_core::batch::Compression;

    /// The numbers in each request, for units with these partitions.
    fn requests(kib: u16, partitions: &[i32]) -> Vec<Vec<u64>> {
        let load = Load::of_batches(Batches::new(kib, Compression::None, 1), 1.0);
        let units = (0..).zip(partitions).map(|(number, &partition)| Unit { number, partition, due: Instant::now() });
        let mut unsent = units.collect();
        let numbers = |sent: Sent| sent.batches.into_values().flatten().map(|unit| unit.number).collect();
        std::iter::from_fn(|| take(&mut unsent, &load, 3)).map(numbers).collect()
    }

    #[test]
    fn a_request_has_the_oldest_batch_of_each_partition_that_fits() {
        assert_eq!(requests(16, &[0, 0, 0, 1, 2, 1]), [vec![0, 3, 4], vec![1, 5], vec![2]]);
        assert_eq!(requests(500, &[0, 0, 0, 1, 2, 1]), [vec![0, 3], vec![1, 4], vec![2, 5]]);
    }
}
