//! Measures steps on a running cluster, and prepares its topic for them.

use super::backlog::Backlog;
use super::cases::Shape;
use super::clients::{ANSWER_WITHIN, Clients, Step, StepError};
use super::figures::Measured;
use super::load::{Batches, Load};
use super::model::Modelled;
use super::records::{PRODUCERS, VALUE_BYTES};
use super::session::OVERTAKEN;
use super::sides::Running;
use super::topic::{EXCESS_MAX, ReusedTopic};
use super::{ClusterArgs, ClusterError};
use crate::BenchError;
use crate::ack_stages::Stages;
use crate::load::{Timetable, joined, number};
use crate::machine::disk::Device;
use crate::machine::quiet::FreeSpace;
use crate::machine::{Usage, Window, memory, packets, page_cache, quiet};
use crate::requests::exchange::UNAVAILABLE;
use crate::requests::topics::{Cluster, Topic};
use crate::runner::stop;
use crate::transports::costs::Bill;
use std::io;
use std::time::{Duration, Instant};

/// Costs do not count if they are read later than this part of the span. That happens on a busy machine.
const READ_LATE_SHARE_MAX: f64 = 0.25;
/// The rate of the first record of each producer in each partition.
const FIRST_PER_SECOND: f64 = 4_000.0;
/// The run fails if the brokers refuse those records in so many new topics in a row.
const CREATIONS_MAX: u32 = 3;
/// The longest span of the steps that follow those records, and do not count.
const SETTLING_SECONDS_MAX: f64 = 10.0;
/// Those steps are repeated while JVMs compile, up to this time.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// The span of each step that writes a backlog, and the time limit for writing it and for reading it.
const FILLING_SECONDS: f64 = 2.0;
const BACKLOG_WITHIN: Duration = Duration::from_secs(120);
/// The batches that fill a new topic.
const FILLING_KIB: u16 = 256;
/// A step fails with less free space on the brokers' disk. That is checked at this interval.
const FREE_BYTES_MIN: u64 = 1 << 30;
const SPACE_CHECK_EVERY: Duration = Duration::from_millis(200);
/// An estimate of a closed loop's rate, for the memory that its records need.
const BATCHED_BYTES_PER_SECOND: f64 = 200e6;
const BATCHES_PER_SECOND: f64 = 30_000.0;

pub struct Workload<'a> {
    args: &'a ClusterArgs,
    running: &'a Running<'a>,
    partitions: u16,
    reused: &'a mut Option<ReusedTopic>,
}

impl<'a> Workload<'a> {
    /// Calls `work`. `kept` has the topic of the side's last turn, and gets that of this one. The caller deletes it in the end.
    pub fn during<T>(
        args: &'a ClusterArgs,
        running: &'a Running<'a>,
        partitions: u16,
        reused: &'a mut Option<ReusedTopic>,
        work: impl FnOnce(&mut Self) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        let mut workload = Self { args, running, partitions, reused };
        let done = work(&mut workload);
        if running.nodes.is_some() {
            // Started nodes are deleted with their data.
            *workload.reused = None;
        } else if !args.comparing.quick {
            quiet::wait_until_idle(&running.pids);
        }
        done
    }

    fn cluster(&self) -> Cluster<'a> {
        Cluster { bootstrap: &self.running.bootstrap, tls: None }
    }

    fn failed(&self, why: impl Into<StepError>) -> BenchError {
        let (side, logs) = (self.running.name.to_owned(), self.running.logs());
        ClusterError::Step { side, partitions: self.partitions, why: why.into(), logs }.into()
    }

    /// Whether the next step can use the present topic and its clients.
    fn is_prepared(&self) -> io::Result<bool> {
        let Some(reused) = self.reused.as_ref() else { return Ok(false) };
        if reused.partitions != self.partitions || reused.clients.as_ref().is_none_or(Clients::may_be_closed) {
            return Ok(false);
        }
        let excess = if self.args.default_segments { 1 } else { EXCESS_MAX };
        match reused.stored_bytes() {
            Ok(bytes) if bytes <= excess * self.args.topic_bytes() => Ok(true),
            Ok(_) if self.args.default_segments => {
                eprintln!("{}: the topic is replaced, because it has reached --topic-mib", self.running.name);
                Ok(false)
            }
            Ok(_) => {
                eprintln!(
                    "{}: the topic is replaced, because retention has not kept it near --topic-mib. Give a larger value. With \
                     full batches, also check log.retention.check.interval.ms",
                    self.running.name
                );
                Ok(false)
            }
            // A leader has changed.
            Err(why) if why.kind() == UNAVAILABLE => Ok(false),
            Err(why) => Err(why),
        }
    }

    /// Replaces the topic. No measured record is the first of its producer in a partition, which needs new files and state.
    fn create(&mut self) -> Result<(), StepError> {
        let cluster = self.cluster();
        if let Some(reused) = self.reused {
            reused.delete(cluster)?;
            quiet::wait_until_idle(&self.running.pids);
        }
        let name = format!("bench-cluster-{}-{}", std::process::id(), number());
        let limits = self.args.retention(self.partitions).configs();
        let configs = if self.args.default_segments { &[][..] } else { &limits };
        // The topic may also exist after a failure.
        let topic = Topic { name: name.clone(), leaders: Vec::new() };
        let reused = self.reused.insert(ReusedTopic { topic, partitions: self.partitions, clients: None });
        reused.topic = cluster.create_configured(name, self.partitions.into(), self.args.brokers.replicas, configs)?;
        if let Some(nodes) = &self.running.nodes {
            nodes.route(&reused.topic.name)?;
        }
        let mut clients = Clients::open(cluster, &reused.topic, self.partitions)?;
        let total = u64::from(self.partitions) * PRODUCERS;
        let once = Timetable { began: Instant::now(), per_second: FIRST_PER_SECOND, first: 0, total };
        clients.step(Load::Rate(once), ANSWER_WITHIN, |_| ())?;
        reused.clients = Some(clients);
        Ok(())
    }

    /// Like [`Self::create`]. A busy cluster may move a leader while it opens the logs of a new topic.
    fn create_patiently(&mut self) -> Result<(), StepError> {
        for _ in 1..CREATIONS_MAX {
            match self.create() {
                Err(StepError::Request(why)) if why.kind() == UNAVAILABLE => {
                    eprintln!("{}: the new topic is replaced, because {why}. Is the machine busy?", self.running.name);
                }
                outcome => return outcome,
            }
        }
        self.create()
    }

    /// Brokers are slow for some time after a change of topics, so these steps do not count.
    fn settle(&mut self) -> Result<(), BenchError> {
        let load = Load::at_rate(self.args.rates()[0], self.args.seconds().min(SETTLING_SECONDS_MAX));
        let began = Instant::now();
        while self.step(load, None)?.is_compiling() {
            if self.args.comparing.quick || began.elapsed() > SETTLED_WITHIN || stop::is_asked() {
                break;
            }
        }
        Ok(())
    }

    /// Writes until retention deletes a segment. A side with a new topic would otherwise delete no segments, unlike one that keeps its topic.
    fn fill(&mut self) -> Result<(), BenchError> {
        let retention = self.args.retention(self.partitions);
        let wanted = (retention.retention_bytes + retention.segment_bytes) * u64::from(self.partitions);
        let batches = self.args.batches(Shape { kib: FILLING_KIB, codec: self.args.codecs()[0] });
        let began = Instant::now();
        while began.elapsed() < BACKLOG_WITHIN && !stop::is_asked() {
            let Some(reused) = self.reused.as_ref().filter(|reused| reused.clients.is_some()) else { break };
            if reused.written_bytes().map_err(|why| self.failed(why))? >= wanted {
                break;
            }
            self.step(Load::of_batches(batches, FILLING_SECONDS), None)?;
        }
        Ok(())
    }

    pub fn measure(&mut self, load: Load) -> Result<Measured, BenchError> {
        if !self.is_prepared().map_err(|why| self.failed(why))? {
            self.create_patiently().map_err(|why| self.failed(why))?;
            if self.running.nodes.is_none() && !self.args.comparing.quick {
                // A JVM compiles again only what it runs. The steps at a low rate then give its compilers time.
                self.step(self.args.saturating_load(SETTLING_SECONDS_MAX), None)?;
            }
            let deletes_segments = self.args.has_batches() && !self.args.default_segments;
            if deletes_segments && !self.args.brokers.against.is_empty() && !self.args.comparing.quick {
                self.fill()?;
            }
            self.settle()?;
        }
        let Some(modelled) = &self.running.modelled else { return self.step(load, None) };
        modelled.set_slow(true).map_err(|why| self.failed(why))?;
        let measured = self.step(load, None);
        modelled.set_slow(false).map_err(|why| self.failed(why))?;
        measured
    }

    /// Makes a step that lasts until a further consumer has read half of what retention keeps.
    pub fn catch_up(&mut self, batches: Batches) -> Result<Measured, BenchError> {
        let partition_bytes = self.args.retention(self.partitions).retention_bytes / 2;
        let began = Instant::now();
        // Earlier steps may have had other batches, so the whole backlog is written now.
        let mut written_bytes = 0;
        while written_bytes < partition_bytes * u64::from(self.partitions) {
            if began.elapsed() > BACKLOG_WITHIN || stop::is_asked() {
                let why = format!("the backlog was not written in {BACKLOG_WITHIN:?}: give a smaller --topic-mib");
                return Ok(Measured::missing(0, why));
            }
            let step = self.measure(Load::of_batches(batches, FILLING_SECONDS))?;
            if step.not_carried.is_some() {
                return Ok(step);
            }
            written_bytes += step.traffic.units * (batches.records * VALUE_BYTES) as u64;
        }
        let backlog = self.reused.as_ref().map(|reused| Backlog::at_the_ends(&reused.topic, partition_bytes));
        let backlog = backlog.transpose().map_err(|why| self.failed(why))?;
        quiet::wait_until_written_back();
        if !page_cache::drop_segments(&self.running.pids) {
            return Ok(Measured::missing(
                0,
                "it has no segment files that this program can drop from the page cache".into(),
            ));
        }
        self.step(Load::of_batches(batches, BACKLOG_WITHIN.as_secs_f64()), backlog.as_ref())
    }

    /// About how many bytes a step adds to one replica.
    fn added_bytes(&self, load: Load) -> u64 {
        let bytes = match load {
            Load::Rate(timetable) => timetable.total * VALUE_BYTES as u64,
            Load::Batches { began, batches, .. } => {
                let rate = BATCHED_BYTES_PER_SECOND.min(BATCHES_PER_SECOND * (batches.records * VALUE_BYTES) as f64);
                ((load.span().end - began).as_secs_f64() * rate) as u64
            }
        };
        bytes.min(self.args.topic_bytes())
    }

    fn step(&mut self, load: Load, backlog: Option<&Backlog>) -> Result<Measured, BenchError> {
        let taken = self.reused.as_mut().and_then(|reused| Some((reused.clients.take()?, reused.topic.name.clone())));
        let Some((mut clients, topic)) = taken else {
            return Ok(Measured::missing(
                load.rate(),
                "the cluster has not carried the first steps of a new topic".into(),
            ));
        };
        self.cluster().until_in_sync(&topic, self.partitions.into()).map_err(|why| self.failed(why))?;
        quiet::wait_until_written_back();
        memory::use_once(self.added_bytes(load) * self.args.brokers.replicas as u64)?;
        match self.watched(&mut clients, &topic, load, backlog) {
            Ok(measured) => {
                if let Some(reused) = self.reused {
                    reused.clients = Some(clients);
                }
                Ok(measured)
            }
            // An overloaded node may lose its partitions. The next step gets a new topic, when that node is back.
            Err(StepError::Request(why)) if [UNAVAILABLE, OVERTAKEN].contains(&why.kind()) => {
                let why = format!("{}, {why}; the records of that step were not checked", load.words());
                eprintln!("{}: {why}", self.running.name);
                let recovered = self.cluster().until_in_sync(&topic, self.partitions.into());
                recovered.and_then(|()| clients.close()).map_err(|why| self.failed(why))?;
                Ok(Measured::missing(load.rate(), why))
            }
            Err(why) => Err(self.failed(why)),
        }
    }

    fn watched(
        &self,
        clients: &mut Clients,
        topic: &str,
        load: Load,
        backlog: Option<&Backlog>,
    ) -> Result<Measured, StepError> {
        let device = self.running.device();
        // A closed loop cannot overload a cluster.
        let patience = if matches!(load, Load::Rate(_)) { self.args.patience() } else { ANSWER_WITHIN };
        let watch = |step: &Step<'_>| costs_in_span(step, self.running, device, backlog);
        let step = || clients.step(load, patience, watch);
        let ((done, is_synced), in_all) =
            Device::during(device, || (Stages::during(&self.running.admins(), step), quiet::wait_until_written_back()));
        let ((traffic, costs), stages) = done?;
        let not_carried = if traffic.is_abandoned {
            Some(format!("{}, an acknowledgement took more than {patience:?}", load.words()))
        } else if !self.cluster().is_in_sync(topic)? {
            Some(format!("{}, a follower was not in sync", load.words()))
        } else {
            None
        };
        let written_in_all = in_all.filter(|_| is_synced);
        Ok(Measured { rate: load.rate(), traffic, written_in_all, stages, not_carried, ..costs? })
    }
}

/// Waits for the end of the span. A cluster that applies retention too rarely must not fill its disk meanwhile.
fn wait_for_end(step: &Step<'_>, free_space: Option<&FreeSpace>) -> io::Result<()> {
    while Instant::now() < step.span().end && !step.is_abandoned() {
        if free_space.is_some_and(|free_space| free_space.is_below(FREE_BYTES_MIN)) {
            step.abandon();
            let mib = FREE_BYTES_MIN >> 20;
            return Err(io::Error::other(format!(
                "the brokers' disk has less than {mib} MiB free: give a smaller --topic-mib"
            )));
        }
        step.wait_until(Instant::now() + SPACE_CHECK_EVERY);
    }
    Ok(())
}

/// Reads the processes and the machine at both ends of the span. Reads the backlog between them.
fn costs_in_span(
    step: &Step<'_>,
    running: &Running<'_>,
    device: Option<Device>,
    backlog: Option<&Backlog>,
) -> io::Result<Measured> {
    let pids = &running.pids[..];
    let is_near = |time: Instant| time.elapsed() < (step.span().end - step.span().start).mul_f64(READ_LATE_SHARE_MAX);
    let free_space = FreeSpace::now(pids);
    step.wait_until(step.span().start);
    let opened = Window::open(pids);
    let window = is_near(step.span().start).then_some(opened);
    let bill = running.bill();
    let reading = running.modelled.as_ref().and_then(Modelled::read);
    let packets_before = packets::sent();
    let (caught_up, written) = Device::during(device, || {
        let Some(backlog) = backlog else { return wait_for_end(step, free_space.as_ref()).map(|()| None) };
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| backlog.read(step, pids));
            let ended = wait_for_end(step, free_space.as_ref());
            ended.and(joined(reading)).map(Some)
        })
    });
    let packets = packets::sent().zip(packets_before).and_then(|(after, before)| after.checked_sub(before));
    let used = window.map(Window::close).filter(|_| is_near(step.span().end));
    let costs = bill.and_then(Bill::close);
    let limits = running.modelled.as_ref().zip(reading).and_then(|(modelled, before)| modelled.since(&before));
    let resident_bytes: Option<u64> = pids.iter().map(|pid| Some(Usage::of(*pid)?.resident_bytes)).sum();
    Ok(Measured {
        used,
        costs,
        limits,
        written,
        // Of a cluster on other machines, only the clients' packets would count.
        packets: packets.filter(|_| !pids.is_empty()),
        resident_bytes: resident_bytes.filter(|_| !pids.is_empty()),
        caught_up: caught_up?,
        ..Measured::default()
    })
}
