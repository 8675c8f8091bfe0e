//! `cluster`: three nodes with many partitions, many producers with small batches, and consumers at the end of the logs.
//!
//! A turn is one side with one number of partitions. It makes a step at each fixed rate, and then searches the highest rate.
//!
//! - [`sides`]: the clusters. [`workload`]: the topic of a turn, and the measurement of a step.
//! - [`clients`]: the threads of a step, each a [`producer`] or a fetch [`session`].
//! - [`records`]: what they send, and the check of what they read.
//! - [`search`]: the next rate. [`figures`]: the report.

mod clients;
mod figures;
mod producer;
mod records;
mod search;
mod session;
mod sides;
mod workload;

use crate::BenchError;
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::compare::warm;
use crate::comparison::Fact;
use crate::comparison::options::{Comparing, Ending, Run, Subject};
use crate::runner::Observation;
use clap::{Args, value_parser};
use clients::{ANSWER_WITHIN, CONSUMERS, StepError};
use figures::Measured;
use producer::LINGER;
use records::{PRODUCERS, VALUE_BYTES};
use sides::{Side, Sides, SidesArgs};
use std::collections::BTreeSet;
use std::time::Duration;
use workload::Workload;

/// A quick run has the first two of each.
const PARTITIONS: [u16; 4] = [1, 100, 1_000, 4_000];
const RATES: [u32; 4] = [300, 1_000, 3_000, 10_000];
const RATE_MAX: u32 = 1_000_000;
/// The check keeps about 150 bytes for each record of a step.
const STEP_RECORDS_MAX: f64 = 1e7;
/// A step is abandoned when an acknowledgement takes twice `--p99-max`, and at least this.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
const P99_MS_MAX: i64 = 30_000;
const _: () = assert!(2 * P99_MS_MAX < ANSWER_WITHIN.as_millis() as i64);
/// A warm-up watches spans of this length, because a JVM compiles in bursts.
const WATCHED_SECONDS: f64 = 10.0;

#[derive(Args, Clone, Debug)]
#[command(
    mut_arg("replicas", |arg| arg.default_value("3").help("Number of replicas of each partition")),
    // Three JVMs on few processors compile for minutes.
    mut_arg("warm_up_max", |arg| arg.default_value("900").requires("against"))
)]
pub struct ClusterArgs {
    /// Numbers of partitions; by default 1,100,1000,4000, and the first two with --quick.
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u16).range(1..=20_000))]
    partitions: Vec<u16>,
    /// The fixed rates, in records per second of all producers; by default 300,1000,3000,10000, and the first two with --quick.
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u32).range(1..=i64::from(RATE_MAX)))]
    rates: Vec<u32>,
    /// The highest rate must have a 99th percentile within this time, to the acknowledgement and to a consumer.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 200, value_parser = value_parser!(u32).range(2..=P99_MS_MAX))]
    p99_max: u32,
    /// The search tries no higher rate.
    #[arg(long, value_name = "RATE", default_value_t = RATE_MAX, value_parser = value_parser!(u32).range(1..=i64::from(RATE_MAX)))]
    rate_max: u32,
    /// Measure only the fixed rates.
    #[arg(long, conflicts_with_all = ["p99_max", "rate_max"])]
    no_search: bool,
    #[command(flatten)]
    sides: SidesArgs,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    #[command(flatten)]
    comparing: Comparing,
}

/// Why the comparison has failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("--broker-set {setting} would make the report describe the sides wrongly: use {option}")]
    BySetting { setting: String, option: &'static str },
    #[error("--replicas {0} is more than the three started nodes: give at most 3, or --only-against")]
    Replicas(i32),
    #[error("the fixed rate {rate} is above --rate-max {max}: give lower --rates")]
    AboveMax { rate: u32, max: u32 },
    #[error(
        "{rate} records a second for {seconds} s are more than the {STEP_RECORDS_MAX} that a step can check: give lower \
         --rates or fewer --seconds"
    )]
    TooManyRecords { rate: u32, seconds: f64 },
    #[error("the nodes report links with {reported}, not {wanted}. {logs}")]
    OtherLinks { reported: String, wanted: String, logs: String },
    #[error("{side}, {}: {why}. {logs}", figures::counted(*.partitions))]
    Step { side: String, partitions: u16, why: StepError, logs: String },
    #[error("{0} has failed the check of the records in a turn: see the notes of the report")]
    Check(String),
}

pub fn run(args: &ClusterArgs) -> Result<(), BenchError> {
    args.check_rates()?;
    let run =
        args.comparing.begin(if args.brokers.against.is_empty() { Ending::AtOnce } else { Ending::AfterTheTurn })?;
    let (sides, partitions) = (Sides::new(&args.sides, &args.brokers)?, args.partitions());
    for side in &sides.all {
        let Side::Against(peer) = side else { continue };
        for &count in &partitions {
            let warm = || {
                sides
                    .with(side, |running| Workload::during(args, running, count, |it| args.warm(&run, peer, count, it)))
            };
            match warm() {
                // A broker that is not warm yet may be too slow to keep its partitions.
                Err(BenchError::Cluster(failure @ ClusterError::Step { why: StepError::Request(_), .. })) => {
                    eprintln!("the warm-up is repeated once: {failure}");
                    warm()?;
                }
                outcome => outcome?,
            }
        }
    }
    let clients = format!(
        "{PRODUCERS} idempotent producers, records of {VALUE_BYTES} B to random partitions with {} replicas, acks=all, \
         linger {LINGER:?}; {CONSUMERS} consumers with fetch sessions divide the partitions; not encrypted",
        args.brokers.replicas
    );
    let subject = Subject {
        benchmark: "cluster",
        candidates: sides.all.iter().map(|side| side.name().to_owned()).collect(),
        groups: partitions.iter().map(|count| figures::group(args, *count)).collect(),
        conditions: sides.conditions.iter().cloned().chain([Fact::new("clients", clients)]).collect(),
        notes: vec!["Device writes are those of all replicas, and of all other processes on the device.".to_owned()],
    };
    // The runner repeats a turn that has failed. A wrong record must still fail the run.
    let mut wrong = None;
    run.compare(subject, &figures::decision(args), |group, candidate| {
        let (side, count) = (&sides.all[candidate], partitions[group]);
        let shown = sides.with(side, |running| Workload::during(args, running, count, |it| args.turn(&run, it)));
        if let Err(BenchError::Cluster(ClusterError::Step { why: StepError::Records(_), side, .. })) = &shown {
            wrong = Some(ClusterError::Check(side.clone()));
        }
        shown
    })?;
    wrong.map_or(Ok(()), |wrong| Err(wrong.into()))
}

impl ClusterArgs {
    /// The given values or the defaults, in ascending order and each once.
    fn chosen<T: Copy + Ord>(&self, given: &[T], defaults: &[T; 4]) -> Vec<T> {
        let defaults = if self.comparing.quick { &defaults[..2] } else { &defaults[..] };
        let values = if given.is_empty() { defaults } else { given };
        BTreeSet::from_iter(values).into_iter().copied().collect()
    }

    fn partitions(&self) -> Vec<u16> {
        self.chosen(&self.partitions, &PARTITIONS)
    }

    /// There is at least one.
    fn rates(&self) -> Vec<u32> {
        self.chosen(&self.rates, &RATES)
    }

    fn patience(&self) -> Duration {
        Duration::from_millis(2 * u64::from(self.p99_max)).max(PATIENCE_MIN)
    }

    /// The highest rate of any step.
    fn ceiling(&self) -> u32 {
        self.rate_max.min((STEP_RECORDS_MAX / self.comparing.seconds()) as u32)
    }

    fn check_rates(&self) -> Result<(), ClusterError> {
        match self.rates().into_iter().find(|rate| *rate > self.ceiling()) {
            Some(rate) if rate > self.rate_max => Err(ClusterError::AboveMax { rate, max: self.rate_max }),
            Some(rate) => Err(ClusterError::TooManyRecords { rate, seconds: self.comparing.seconds() }),
            None => Ok(()),
        }
    }

    /// Makes a step at each fixed rate, up to the first one that the cluster does not carry.
    fn fixed_steps(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Measured>, BenchError> {
        let mut steps = Vec::new();
        for rate in self.rates() {
            let step = run.unless_stopped(|| workload.measure(rate, self.comparing.seconds()))?;
            if steps.push_mut(step).not_carried.is_some() {
                break;
            }
        }
        Ok(steps)
    }

    /// Repeats the fixed rates until the processor time at the lowest one is steady. A compiler's time shows most there.
    fn warm(&self, run: &Run<'_>, peer: &Peer, partitions: u16, workload: &mut Workload<'_>) -> Result<(), BenchError> {
        let (quick, is_visible) = (self.comparing.quick, !peer.pids.is_empty());
        let name = format!("{} ({})", peer.name, figures::counted(partitions));
        let unit = if is_visible { "µs of CPU per record" } else { "µs to the acknowledgement (p50)" };
        let seconds = if quick { self.comparing.seconds() } else { WATCHED_SECONDS };
        warm::until_steady(run, &name, unit, self.warm_up.limit(quick, self.partitions().len()), || {
            self.fixed_steps(run, workload)?;
            let step = workload.measure(self.rates()[0], seconds)?;
            let value = step.warm_value(is_visible).inspect_err(|why| eprintln!("{name} is not warm: {why}"));
            Ok(value.unwrap_or(f64::INFINITY))
        })
    }

    /// The observations for the cases of [`figures::group`].
    fn turn(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Observation>, BenchError> {
        let steps = self.fixed_steps(run, workload)?;
        let mut shown: Vec<Observation> = steps.iter().map(Measured::at_fixed_rate).collect();
        shown.resize(self.rates().len(), Observation::missing("not tried, because a lower rate was too high"));
        if !self.no_search {
            shown.insert(0, self.highest(run, workload, steps)?);
        }
        Ok(shown)
    }

    /// Searches the highest rate, beginning with the results of these steps.
    fn highest(
        &self,
        run: &Run<'_>,
        workload: &mut Workload<'_>,
        mut steps: Vec<Measured>,
    ) -> Result<Observation, BenchError> {
        let precision = if self.comparing.quick { search::PRECISION_QUICK } else { search::PRECISION };
        let tried =
            |steps: &[Measured]| steps.iter().map(|it| (it.rate, it.is_within(self.p99_max))).collect::<Vec<_>>();
        while let Some(rate) = search::next(&tried(&steps), self.ceiling(), precision) {
            steps.push(run.unless_stopped(|| workload.measure(rate, self.comparing.seconds()))?);
        }
        let Some(best) = steps.iter().filter(|step| step.is_within(self.p99_max)).max_by_key(|step| step.rate) else {
            return Ok(Observation::missing(format!("no rate had a p99 within {} ms (--p99-max)", self.p99_max)));
        };
        let mut shown = best.at_highest_rate();
        if best.rate == self.ceiling() {
            shown.facts.push(("search", format!("ended at its limit of {} records a second", best.rate)));
        }
        let above = steps.iter().filter(|step| step.rate > best.rate).min_by_key(|step| step.rate);
        shown.facts.extend(above.and_then(|step| Some(("search", step.not_carried.clone()?))));
        Ok(shown)
    }
}
