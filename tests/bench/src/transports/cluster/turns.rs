//! The measurements on a cluster, with librdkafka as the client.

use super::{BACK, CATCH_UP, CPU, FAILOVER, PEAK, RECORDS, SWITCHES, THROUGHPUT};
use super::{Cases, Layer, NODES, Nodes, PARTITIONS, REPLICAS, SIZE};
use crate::BenchError;
use crate::ack_stages::Stages;
use crate::load::flow::Flowing;
use crate::load::pace::Pacing;
use crate::load::{Flow, OneTopic, failover};
use crate::network::{self, Disturbance, Ends};
use crate::runner::Observation;
use std::path::Path;
use std::time::Instant;

impl Cases {
    pub fn behind_firewall(&self, layer: Layer, ends: Ends, certs: &Path) -> Result<Observation, BenchError> {
        let nodes = self.start(layer, ends, certs)?;
        let topic = OneTopic::create(&nodes.bootstrap(), "bench-firewall".into(), 1, REPLICAS)?;
        let mut blocked = None;
        let took = failover::until_writable_again(&nodes.bootstrap(), &topic.name, || {
            blocked = Some(Disturbance::NoUdp.begin());
            Ok(())
        })?;
        Ok(Observation::default().figure(FAILOVER, took.as_secs_f64() * 1e3))
    }

    /// Runs all measurements on new nodes, whose links must have this label.
    pub fn turn(&self, layer: Layer, label: &str, certs: &Path) -> Result<Vec<Observation>, BenchError> {
        let mut nodes = self.start(layer, network::ends(), certs)?;
        let produce = [self.produce(&nodes, "1")?, self.produce(&nodes, "all")?];
        let latency = self.latency(&nodes)?;
        // Nodes use another transport if theirs fails. Those of older releases cannot, and report no encryption.
        let reported = nodes.links();
        if reported != label && !reported.is_empty() {
            return Ok(vec![
                Observation::missing(format!("the nodes report {reported}, not {label}"));
                self.group().cases.len()
            ]);
        }
        let catch_up = self.catch_up(&mut nodes)?;
        let failover = failed_over(&mut nodes)?;
        Ok(produce.into_iter().chain([latency, catch_up, failover]).collect())
    }

    fn produce(&self, nodes: &Nodes, acks: &'static str) -> Result<Observation, BenchError> {
        let (bootstrap, pids) = (nodes.bootstrap(), nodes.pids());
        let topic = OneTopic::create(&bootstrap, format!("bench-produce-{acks}"), PARTITIONS, REPLICAS)?;
        let flowing = Flowing {
            bootstrap: &bootstrap,
            topic: &topic.name,
            partitions: PARTITIONS,
            warm_up_seconds: self.warm_up_seconds,
            seconds: self.seconds,
            pids: &pids,
        };
        let (flow, stages) = Stages::during(&nodes.admins(), || flowing.produce(acks, SIZE))?;
        topic.delete()?;
        Ok(Observation { stages, ..observed(&flow) })
    }

    fn latency(&self, nodes: &Nodes) -> Result<Observation, BenchError> {
        let (bootstrap, pids) = (nodes.bootstrap(), nodes.pids());
        let topic = OneTopic::create(&bootstrap, "bench-latency".into(), 1, REPLICAS)?;
        let pacing = Pacing {
            bootstrap: &bootstrap,
            topic: &topic.name,
            partitions: 1,
            acks: "all",
            linger_ms: "0",
            size: SIZE,
            per_second: self.per_second,
            warm_up_seconds: self.warm_up_seconds,
            seconds: self.seconds,
            consumed: true,
            pids: &pids,
        };
        let (shown, stages) = Stages::during(&nodes.admins(), || pacing.observe())?;
        topic.delete()?;
        Ok(Observation { stages, ..shown })
    }

    fn catch_up(&self, nodes: &mut Nodes) -> Result<Observation, BenchError> {
        let bootstrap = nodes.bootstrap();
        let topic = OneTopic::create(&bootstrap, "bench-catch-up".into(), 1, REPLICAS)?;
        let is_leader = |node: &i32| topic.leaders.contains(node);
        let Some(follower) = NODES.into_iter().find(|node| !is_leader(node)) else {
            return Err(BenchError::BrokerGone);
        };
        nodes.stop(follower);
        nodes.until_missed(follower)?;
        let bytes = self.catch_up_mb * 1_000_000;
        let flowing = Flowing {
            bootstrap: &bootstrap,
            topic: &topic.name,
            partitions: 1,
            warm_up_seconds: 0.0,
            seconds: 0.0,
            pids: &[],
        };
        flowing.fill(SIZE, bytes / SIZE as u64)?;
        let began = Instant::now();
        nodes.spawn(follower)?;
        nodes.until_whole()?;
        let took = began.elapsed().as_secs_f64();
        topic.delete()?;
        Ok(Observation::default().figure(CATCH_UP, bytes as f64 / 1e6 / took).figure(BACK, took * 1e3))
    }
}

fn failed_over(nodes: &mut Nodes) -> Result<Observation, BenchError> {
    let bootstrap = nodes.bootstrap();
    let topic = OneTopic::create(&bootstrap, "bench-failover".into(), 1, REPLICAS)?;
    let took = failover::until_writable_again(&bootstrap, &topic.name, || {
        topic.leaders.iter().for_each(|leader| nodes.kill(*leader));
        Ok(())
    })?;
    // The nodes and their data are deleted next, so their state does not matter.
    Ok(Observation::default().figure(FAILOVER, took.as_secs_f64() * 1e3))
}

fn observed(flow: &Flow) -> Observation {
    if flow.bytes == 0 {
        return Observation::missing(format!(
            "no record was acknowledged in {:.1} s: give more --seconds",
            flow.used.seconds
        ));
    }
    let together = flow.used.together();
    let (megabytes, gigabytes) = (flow.bytes as f64 / 1e6, flow.bytes as f64 / 1e9);
    let shown = Observation::default()
        .figure(THROUGHPUT, flow.megabytes_per_second())
        .figure(RECORDS, flow.records_per_second())
        .figure_if_known(CPU, together.map(|spent| spent.cpu_seconds / gigabytes))
        .figure_if_known(SWITCHES, together.map(|spent| spent.context_switches as f64 / megabytes))
        .figure_if_known(PEAK, together.map(|spent| spent.peak_bytes as f64 / 1e6));
    flow.used.busy(shown)
}
