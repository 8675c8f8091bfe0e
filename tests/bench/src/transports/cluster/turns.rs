//! The measurements on a cluster.

use super::client::{Paced, until_writable_again};
use super::{BACK, CATCH_UP, CPU, FAILOVER, PEAK, RECORDS, SWITCHES, THROUGHPUT};
use super::{Cases, Kind, Layer, NODES, Nodes, PARTITIONS, REPLICAS, SIZE};
use crate::BenchError;
use crate::ack_stages::Stages;
use crate::machine::Window;
use crate::network::meter::Meter;
use crate::network::{self, Disturbance, Ends, Link};
use crate::requests::batches::PreparedBatch;
use crate::requests::connection::{ACKS_ALL, Producer};
use crate::requests::load::Load;
use crate::requests::topics::{Cluster, Topic};
use crate::requests::work::{Direction, Work};
use crate::runner::Observation;
use crate::transports::costs::{self, Bill};
use crate::transports::paths;
use chronik_core::batch::Compression;
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Requests in flight on a connection, as with an idempotent producer.
const IN_FLIGHT: usize = 5;
const CONNECTIONS_MAX: usize = 64;
/// Through the store, an acknowledgement takes about 0.3 s. So the client keeps more requests and bytes in flight.
const IN_FLIGHT_VIA_STORE: usize = 20;
const BYTES_VIA_STORE: usize = 64 << 20;
/// Further warm-up, in which the nodes begin to use the store.
const WARM_UP_VIA_STORE_SECONDS: f64 = 2.0;
/// Node 1 dials node 2, so the records pass the bottleneck in the direction of the competing flow.
const LEADER_AND_FOLLOWER: [i32; 2] = [1, 2];

/// The nodes of one turn.
struct Turn<'a> {
    cases: &'a Cases,
    nodes: Nodes,
    bootstrap: String,
    link: Link,
    warm_up_seconds: f64,
}

impl Cases {
    pub fn behind_firewall(&self, layer: Layer, ends: Ends, certs: &Path) -> Result<Observation, BenchError> {
        let nodes = self.start(layer, ends, certs)?;
        let bootstrap = nodes.bootstrap();
        let topic = Cluster { bootstrap: &bootstrap, tls: None }.create("bench-firewall".into(), 1, REPLICAS);
        let mut blocked = None;
        let block = || blocked = Some(Disturbance::NoUdp.begin());
        let took = topic.and_then(|topic| {
            nodes.route(&topic.name)?;
            until_writable_again(&bootstrap, &topic.name, block)
        });
        Ok(Observation::default().figure(FAILOVER, took.map_err(BenchError::Requests)?.as_secs_f64() * 1e3))
    }

    /// Runs all measurements on new nodes, whose links must have this label.
    pub fn turn(
        &self,
        layer: Layer,
        label: &str,
        certs: &Path,
        link: Link,
        warm_up_seconds: f64,
    ) -> Result<Vec<Observation>, BenchError> {
        let nodes = self.start(layer, network::ends(), certs)?;
        let warm_up_seconds = warm_up_seconds + if layer.via_store { WARM_UP_VIA_STORE_SECONDS } else { 0.0 };
        let mut turn = Turn { cases: self, bootstrap: nodes.bootstrap(), nodes, link, warm_up_seconds };
        let mut all = Vec::new();
        for kind in &self.kinds {
            // Nodes use another transport if theirs fails. Those of older releases cannot, and report no encryption.
            let before = turn.nodes.links();
            let shown = turn.measure(*kind);
            if let Some(store) = &self.store {
                store.settle(&turn.nodes);
            }
            let reported = if *kind < Kind::CatchUp { turn.nodes.links() } else { before };
            all.push(match shown {
                _ if reported != label && !reported.is_empty() => {
                    Observation::missing(format!("the nodes report {reported}, not {label}"))
                }
                // On a bad path this is a result, and the other candidates are still of interest.
                Err(BenchError::Requests(why)) if link.is_altered() => {
                    Observation::missing(format!("a request failed: {why}"))
                }
                Err(BenchError::Requests(why)) => {
                    let why = format!("{why}. The logs of the nodes end with:{}", turn.nodes.logs());
                    return Err(BenchError::Requests(io::Error::other(why)));
                }
                shown => shown?,
            });
        }
        Ok(all)
    }
}

impl Turn<'_> {
    fn cluster(&self) -> Cluster<'_> {
        Cluster { bootstrap: &self.bootstrap, tls: None }
    }

    fn batch(&self) -> io::Result<PreparedBatch> {
        PreparedBatch::new(self.cases.batch_bytes, Compression::None)
    }

    fn bill(&self) -> Option<Bill<'_>> {
        Bill::open(&self.nodes, self.cases.store.as_ref()?.prices)
    }

    fn measure(&mut self, kind: Kind) -> Result<Observation, BenchError> {
        let name = format!("bench-{}", crate::load::number());
        let topic = match kind {
            Kind::Partition => self.cluster().create_on(name, &LEADER_AND_FOLLOWER),
            Kind::Produce | Kind::ProduceAcks1 => self.cluster().create(name, PARTITIONS, REPLICAS),
            _ => self.cluster().create(name, 1, REPLICAS),
        };
        let topic = topic.map_err(BenchError::Requests)?;
        self.nodes.route(&topic.name).map_err(BenchError::Requests)?;
        let admins = self.nodes.admins();
        let (shown, stages) = match kind {
            // The nodes and their data are deleted next.
            Kind::Failover => return self.fail_over(&topic).map_err(BenchError::Requests),
            Kind::CatchUp => (self.catch_up(&topic)?, Stages::default()),
            Kind::Latency => Stages::during(&admins, || self.latency(&topic)).map_err(BenchError::Requests)?,
            _ => Stages::during(&admins, || self.produce(&topic, kind))?,
        };
        self.cluster().delete(topic).map_err(BenchError::Requests)?;
        Ok(Observation { stages, ..shown })
    }

    fn produce(&self, topic: &Topic, kind: Kind) -> Result<Observation, BenchError> {
        let batch = self.batch().map_err(BenchError::Requests)?;
        let partitions: usize = topic.leaders.iter().map(|leader| leader.partitions.len()).sum();
        let work = Work {
            direction: Direction::Produce,
            batch_bytes: self.cases.batch_bytes,
            partitions: partitions as u32,
            codec: Compression::None,
        };
        // The client must not be the limit: it has twice the bytes in flight that the path holds.
        let (in_flight, of_store) =
            if self.nodes.is_via_store() { (IN_FLIGHT_VIA_STORE, BYTES_VIA_STORE) } else { (IN_FLIGHT, 0) };
        let connections =
            (2 * self.link.capacity_bytes() + of_store).div_ceil(partitions * batch.bytes.len() * in_flight);
        let load = Load {
            work: &work,
            batch: &batch,
            topic: &topic.name,
            leaders: &topic.leaders,
            tls: None,
            connections: connections.clamp(1, CONNECTIONS_MAX),
            in_flight,
            acks: if kind == Kind::ProduceAcks1 { 1 } else { ACKS_ALL },
        };
        load.during(|done| {
            sleep(Duration::from_secs_f64(self.warm_up_seconds));
            let paths_before = self.nodes.paths();
            let bill = self.bill();
            let (window, meter, before) = (Window::open(&self.nodes.pids()), Meter::open(), done());
            sleep(Duration::from_secs_f64(self.cases.seconds));
            let (after, traffic, used) = (done(), meter.close(), window.close());
            let spent_on_replication = bill.and_then(Bill::close);
            let mut samples = self.nodes.paths();
            samples.iter_mut().for_each(|(link, sample)| *sample = sample.since(paths_before.get(link)));
            let (bytes, batches) = ((after.bytes - before.bytes) as f64, (after.batches - before.batches) as f64);
            if after.bytes == before.bytes {
                return Observation::missing(format!(
                    "no record was acknowledged in {:.1} s: give more --seconds",
                    used.seconds
                ));
            }
            if load.acks == ACKS_ALL && !self.nodes.is_in_sync() {
                return Observation::missing("a follower was not in sync, so acknowledgements did not wait for it");
            }
            let together = used.together();
            let shown = Observation::default()
                .figure(THROUGHPUT, bytes / 1e6 / used.seconds)
                .figure(RECORDS, batches * batch.records as f64 / used.seconds)
                .figure_if_known(CPU, together.map(|spent| spent.cpu_seconds * 1e9 / bytes))
                .figure_if_known(SWITCHES, together.map(|spent| spent.context_switches as f64 * 1e6 / bytes))
                .figure_if_known(PEAK, together.map(|spent| spent.peak_bytes as f64 / 1e6));
            let shown = traffic.add_to(shown, (kind == Kind::Partition).then_some(bytes / used.seconds));
            let shown = costs::add_to(shown, spent_on_replication, bytes / used.seconds);
            used.busy(paths::add_to(shown, &samples))
        })
    }

    fn latency(&self, topic: &Topic) -> io::Result<Observation> {
        let Cases { per_second, seconds, .. } = *self.cases;
        let (leader, pids, warm_up_seconds) = (&topic.leaders[0], &self.nodes.pids(), self.warm_up_seconds);
        let bill = self.bill();
        let shown = Paced { leader, topic: &topic.name, per_second, warm_up_seconds, seconds, pids }.observe()?;
        Ok(costs::add_to(shown, bill.and_then(Bill::close), per_second * SIZE as f64))
    }

    /// Writes at least this many bytes, and returns how many.
    fn fill(&self, topic: &Topic, bytes: u64) -> io::Result<u64> {
        let batch = self.batch()?;
        let count = bytes.div_ceil(batch.bytes.len() as u64);
        let mut producer = Producer::open(&topic.leaders[0], None, &topic.name, &batch, IN_FLIGHT, ACKS_ALL)?;
        (0..count).try_for_each(|_| producer.proceed().map(drop))?;
        producer.finish().map(|()| count * batch.bytes.len() as u64)
    }

    fn catch_up(&mut self, topic: &Topic) -> Result<Observation, BenchError> {
        let leader = self.nodes.id_of(&topic.leaders[0].address);
        let follower = NODES.into_iter().find(|node| Some(*node) != leader).ok_or(BenchError::BrokerGone)?;
        self.nodes.stop(follower);
        self.nodes.until_missed(follower)?;
        let filled = self.fill(topic, self.cases.catch_up_mb * 1_000_000);
        let began = Instant::now();
        self.nodes.spawn(follower)?;
        self.nodes.until_whole()?;
        let (took, bytes) = (began.elapsed().as_secs_f64(), filled.map_err(BenchError::Requests)?);
        Ok(Observation::default().figure(CATCH_UP, bytes as f64 / 1e6 / took).figure(BACK, took * 1e3))
    }

    fn fail_over(&mut self, topic: &Topic) -> io::Result<Observation> {
        let leader = self.nodes.id_of(&topic.leaders[0].address);
        let leader = leader.ok_or_else(|| io::Error::other("the leader has an address of none of the nodes"))?;
        let took = until_writable_again(&self.bootstrap, &topic.name, || self.nodes.kill(leader))?;
        Ok(Observation::default().figure(FAILOVER, took.as_secs_f64() * 1e3))
    }
}
