//! Measures steps on a running cluster. Creates the topic for them, and deletes it.

use super::clients::{ANSWER_WITHIN, Clients, Step, StepError};
use super::figures::Measured;
use super::records::{PRODUCERS, VALUE_BYTES};
use super::sides::Running;
use super::{ClusterArgs, ClusterError};
use crate::BenchError;
use crate::ack_stages::Stages;
use crate::load::{Timetable, number};
use crate::machine::disk::Device;
use crate::machine::{Usage, Window, memory, quiet};
use crate::requests::exchange::UNAVAILABLE;
use crate::requests::topics::{Cluster, Topic};
use std::io;
use std::time::{Duration, Instant};

/// Time for the threads to start.
const BEGIN_AFTER: Duration = Duration::from_millis(50);
/// A step begins with a warm-up of half its span, and at most this.
const WARM_UP_SECONDS_MAX: f64 = 1.0;
/// Costs do not count if they are read later than this part of the span. That happens on a busy machine.
const READ_LATE_SHARE_MAX: f64 = 0.25;
/// The rate of the first record of each producer in each partition.
const FIRST_PER_SECOND: f64 = 4_000.0;
/// The longest span of the step that follows those records, and does not count.
const SETTLING_SECONDS_MAX: f64 = 10.0;
/// A topic is replaced before it has more records. This limits the disk space, and fits the default of the engine `memory`.
const TOPIC_RECORDS_MAX: u64 = 800_000;

/// A warm-up, and a span of these seconds.
fn timetable(rate: u32, seconds: f64) -> Timetable {
    Timetable::new(Instant::now(), rate.into(), (seconds / 2.0).min(WARM_UP_SECONDS_MAX), seconds)
}

fn has_room(clients: &Clients, records: u64) -> bool {
    clients.planned + records <= TOPIC_RECORDS_MAX
}

pub struct Workload<'a> {
    args: &'a ClusterArgs,
    running: &'a Running<'a>,
    partitions: u16,
    topic: Option<Topic>,
    /// `None` before the first step, and after one that has failed.
    clients: Option<Clients>,
}

impl<'a> Workload<'a> {
    /// Calls `work`. The topic is deleted after a failure too. The first failure is reported.
    pub fn during<T>(
        args: &'a ClusterArgs,
        running: &'a Running<'a>,
        partitions: u16,
        work: impl FnOnce(&mut Self) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        let mut workload = Self { args, running, partitions, topic: None, clients: None };
        let done = work(&mut workload);
        // Started nodes are deleted with their data.
        let deleted = if running.nodes.is_some() { Ok(()) } else { workload.delete() };
        done.and_then(|done| deleted.map(|()| done).map_err(|why| workload.failed(why.into())))
    }

    fn cluster(&self) -> Cluster<'a> {
        Cluster { bootstrap: &self.running.bootstrap, tls: None }
    }

    fn failed(&self, why: StepError) -> BenchError {
        let (side, logs) = (self.running.name.to_owned(), self.running.logs());
        ClusterError::Step { side, partitions: self.partitions, why, logs }.into()
    }

    fn delete(&mut self) -> io::Result<()> {
        let closed = self.clients.take().map_or(Ok(()), Clients::close);
        if let Some(topic) = self.topic.take() {
            self.cluster().delete(topic)?;
            quiet::wait_until_idle(&self.running.pids);
        }
        closed
    }

    /// The clients of a topic that has room for these records, and whose replicas are in sync.
    fn prepared(&mut self, records: u64) -> Result<Clients, StepError> {
        let clients = match self.clients.take_if(|clients| has_room(clients, records)) {
            Some(clients) => clients,
            None => self.create()?,
        };
        self.cluster().until_in_sync(&clients.topic, self.partitions.into())?;
        Ok(clients)
    }

    /// Replaces the topic. No measured record is the first of its producer in a partition, which needs new files and state.
    fn create(&mut self) -> Result<Clients, StepError> {
        self.delete()?;
        let (cluster, name) = (self.cluster(), format!("bench-cluster-{}-{}", std::process::id(), number()));
        // The topic may also exist after a failure.
        self.topic = Some(Topic { name: name.clone(), leaders: Vec::new() });
        let topic = cluster.create(name, self.partitions.into(), self.args.brokers.replicas)?;
        let mut clients = Clients::open(cluster, &topic, self.partitions)?;
        let total = u64::from(self.partitions) * PRODUCERS;
        let once = Timetable { began: Instant::now(), per_second: FIRST_PER_SECOND, first: 0, total };
        clients.step(once, ANSWER_WITHIN, |_| ())?;
        Ok(clients)
    }

    /// Makes a step with a measured span of these seconds.
    pub fn measure(&mut self, rate: u32, seconds: f64) -> Result<Measured, BenchError> {
        let measured = timetable(rate, seconds);
        if !self.clients.as_ref().is_some_and(|clients| has_room(clients, measured.total)) {
            self.clients = Some(self.create().map_err(|why| self.failed(why))?);
            // Brokers are slow for some time after a change of topics, so this step does not count.
            let lowest = self.args.rates()[0];
            self.step(lowest, timetable(lowest, seconds.min(SETTLING_SECONDS_MAX)))?;
        }
        self.step(rate, measured)
    }

    fn step(&mut self, rate: u32, timetable: Timetable) -> Result<Measured, BenchError> {
        let mut clients = self.prepared(timetable.total).map_err(|why| self.failed(why))?;
        quiet::wait_until_written_back();
        memory::use_once(timetable.total * VALUE_BYTES as u64 * self.args.brokers.replicas as u64)?;
        match self.watched(&mut clients, rate, timetable) {
            Ok(measured) => {
                self.clients = Some(clients);
                Ok(measured)
            }
            // An overloaded node may lose its partitions. The next step gets a new topic, when that node is back.
            Err(StepError::Request(why)) if why.kind() == UNAVAILABLE => {
                let why = format!("at {rate} records a second, {why}; the records of that step were not checked");
                eprintln!("{}: {why}", self.running.name);
                let recovered = self.cluster().until_in_sync(&clients.topic, self.partitions.into());
                recovered.and_then(|()| clients.close()).map_err(|why| self.failed(why.into()))?;
                Ok(Measured { rate, not_carried: Some(why), ..Measured::default() })
            }
            Err(why) => Err(self.failed(why)),
        }
    }

    fn watched(&self, clients: &mut Clients, rate: u32, timetable: Timetable) -> Result<Measured, StepError> {
        let (pids, device, patience) = (&self.running.pids, self.running.device(), self.args.patience());
        let watch = |step: &Step<'_>| {
            let span = step.span();
            let is_near = |time: Instant| time.elapsed() < (span.end - span.start).mul_f64(READ_LATE_SHARE_MAX);
            step.wait_until(span.start);
            let window = Some(Window::open(pids)).filter(|_| is_near(span.start));
            let ((), written) = Device::during(device, || step.wait_until(span.end));
            let used = window.map(Window::close).filter(|_| is_near(span.end));
            (used, written, pids.iter().map(|pid| Some(Usage::of(*pid)?.resident_bytes)).sum::<Option<u64>>())
        };
        let step = || clients.step(Timetable { began: Instant::now() + BEGIN_AFTER, ..timetable }, patience, watch);
        let ((done, is_synced), in_all) =
            Device::during(device, || (Stages::during(&self.running.admins(), step), quiet::wait_until_written_back()));
        let ((traffic, (used, written, resident_bytes)), stages) = done?;
        let not_carried = if traffic.is_abandoned {
            Some(format!("at {rate} records a second, an acknowledgement took more than {patience:?}"))
        } else if !self.cluster().is_in_sync(&clients.topic)? {
            Some(format!("at {rate} records a second, a follower was not in sync"))
        } else {
            None
        };
        let (resident_bytes, written_in_all) =
            (resident_bytes.filter(|_| !pids.is_empty()), in_all.filter(|_| is_synced));
        Ok(Measured { rate, traffic, used, resident_bytes, written, written_in_all, stages, not_carried })
    }
}
