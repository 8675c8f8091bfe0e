//! `cluster`: three nodes with many partitions, many producers, and consumers at the end of the logs.
//!
//! A turn is one side with one number of partitions. It makes a step at each fixed rate, and then searches the highest rate. With
//! `--batch-kib`, it makes a step with each size of batches instead.
//!
//! - [`sides`]: the clusters, each with a [`topic`]. [`workload`]: the measurement of a step with its [`load`].
//! - [`clients`]: the threads of a step, each a [`producer`] or a fetch [`session`]. [`backlog`]: a consumer that catches up.
//! - [`records`]: what they send, and the check of what they read. [`compressed`]: the same with a codec.
//! - [`model`]: nodes with more cores than this machine has.
//! - [`search`]: the next rate. [`cases`] and [`figures`]: the report.

mod backlog;
mod cases;
mod clients;
mod compressed;
mod figures;
mod load;
mod model;
mod producer;
mod records;
mod search;
mod session;
mod sides;
mod topic;
mod workload;

use crate::BenchError;
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::compare::warm;
use crate::comparison::Fact;
use crate::comparison::options::{Comparing, Ending, Run, Subject};
use crate::requests::topics::Cluster;
use crate::runner::Observation;
use cases::Shape;
use chronik_core::batch::Compression;
use clap::{ArgGroup, Args, ValueEnum, value_parser};
use clients::{ANSWER_WITHIN, CONSUMERS, StepError};
use figures::Measured;
use load::{Batches, Load};
use producer::LINGER;
use records::{PRODUCERS, VALUE_BYTES};
use sides::{Side, Sides, SidesArgs};
use std::collections::BTreeSet;
use std::time::Duration;
use topic::{Retention, ReusedTopic, SINGLE_RECORDS_SEGMENT_BYTES_MIN};
use workload::Workload;

/// A quick run has the first two of each. So have the partitions of a run with full batches.
const PARTITIONS: [u16; 4] = [1, 100, 1_000, 4_000];
const RATES: [u32; 4] = [300, 1_000, 3_000, 10_000];
/// The journal of the engine `segment` always takes batches of 60 records, and those of 64 only on a fast disk.
const BATCH_KIB: [u16; 6] = [1, 16, 60, 64, 256, 1_024];
const BATCH_KIB_QUICK: [u16; 2] = [16, 256];
const TOPIC_MIB: u32 = 2_048;
const TOPIC_MIB_QUICK: u32 = 512;
/// The preset `open-messaging`. The kernel writes data back after 30 s, so a shorter span would favour brokers that do not sync.
const PRESET_PARTITIONS: u16 = 100;
const PRESET_BATCH_KIB: u16 = 128;
const PRESET_SECONDS: f64 = 40.0;
const PRESET_SECONDS_MIN: f64 = 30.0;
/// At 100 MB/s, a segment of this topic lasts for a whole span.
const PRESET_TOPIC_MIB: u32 = 8_192;
const RATE_MAX: u32 = 1_000_000;
/// The check keeps about 150 bytes for each record of a step, or for each full batch.
const STEP_RECORDS_MAX: f64 = 1e7;
/// A step is abandoned when an acknowledgement takes twice `--p99-max`, and at least this.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
const P99_MS_MAX: i64 = 30_000;
const _: () = assert!(2 * P99_MS_MAX < ANSWER_WITHIN.as_millis() as i64);
/// A warm-up watches spans of this length, because a JVM compiles in bursts.
const WATCHED_SECONDS: f64 = 10.0;

const DEVICE_NOTE: &str = "Device writes are those of the first node's device, by all replicas and other processes.";
const COMPRESSION_NOTE: &str = "Sizes of batches, throughput and CPU for values count the bytes before the compression. \
    The clients compress ahead, and do not decompress.";
const MODEL_NOTE: &str = "This is a model: it scales the workers and the syncs, but no timers, bandwidths or waits for locks. \
    Throughput and latencies are those of this machine.";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Preset {
    /// Like the common workload of the OpenMessaging Benchmark: 100 partitions, batches of 128 KiB, spans of 40 s.
    OpenMessaging,
}

#[derive(Args, Clone, Debug)]
#[command(
    group(ArgGroup::new("batches").args(["batch_kib", "preset"]).conflicts_with_all(["rates", "p99_max", "rate_max", "no_search"])),
    mut_arg("replicas", |arg| arg.default_value("3").help("Number of replicas of each partition")),
    // Three JVMs on few processors compile for minutes.
    mut_arg("warm_up_max", |arg| arg.default_value("900").requires("against"))
)]
pub struct ClusterArgs {
    /// Numbers of partitions; by default 1,100,1000,4000, and the first two with --quick or --batch-kib.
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
    /// Send full batches of these sizes as fast as they are acknowledged, instead of single records at fixed rates. Without a
    /// value: 1,16,60,64,256,1024, and 16,256 with --quick.
    #[arg(long, value_name = "KIB", num_args = 0..=1, value_delimiter = ',', value_parser = value_parser!(u16).range(1..=1_024))]
    batch_kib: Option<Vec<u16>>,
    /// A workload with full batches.
    #[arg(long, value_enum, conflicts_with_all = ["partitions", "quick"])]
    preset: Option<Preset>,
    /// The codecs of full batches: none, gzip, snappy, lz4 or zstd. Each has a case with each size. Compressed records are JSON.
    /// Sizes and throughputs count the bytes before the compression.
    #[arg(long, value_name = "CODECS", value_delimiter = ',', value_parser = codec, requires = "batches", conflicts_with = "catch_up")]
    compression: Vec<Compression>,
    /// The unacknowledged records of all producers of full batches. Each producer has at least one batch. It has at most 64, or
    /// one for 256 of these records if that is more.
    #[arg(long, value_name = "RECORDS", default_value_t = 16_384, requires = "batches", value_parser = value_parser!(u32).range(1..))]
    unacknowledged: u32,
    /// Add a case with the largest batches, in which a further consumer reads a backlog from the disk. This drops all logs of the
    /// brokers from the page cache.
    #[arg(long, requires = "batches")]
    catch_up: bool,
    /// The size of one replica of the topic. Retention keeps half of it, and the rest is for the current segments. By default
    /// 2048, 8192 with --preset, and 512 with --quick.
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u32).range(64..=1 << 20))]
    topic_mib: Option<u32>,
    /// Leave the size of segments and the retention at the brokers' defaults. A topic is replaced when it reaches --topic-mib.
    #[arg(long, conflicts_with = "catch_up")]
    default_segments: bool,
    #[command(flatten)]
    sides: SidesArgs,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    #[command(flatten)]
    comparing: Comparing,
}

fn codec(name: &str) -> Result<Compression, &'static str> {
    Compression::from_name(name).ok_or("one of none, gzip, snappy, lz4 and zstd")
}

/// Why the comparison has failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("--broker-set {setting} would make the report describe the sides wrongly: use {option}")]
    BySetting { setting: String, option: &'static str },
    #[error("--replicas {0} is more than the three started nodes: give at most 3, or --only-against")]
    Replicas(i32),
    #[error("--volumes names {0} directories: give one for each of the three started nodes")]
    Volumes(usize),
    #[error("the library of --model-cores cannot be built: {0}. It needs a C compiler with the name cc")]
    ModelLibrary(std::io::Error),
    #[error(
        "a node has not loaded the library of --model-cores: {0}. Give a --broker-binary that is linked dynamically"
    )]
    ModelNotLoaded(std::io::Error),
    #[error("the fixed rate {rate} is above --rate-max {max}: give lower --rates")]
    AboveMax { rate: u32, max: u32 },
    #[error(
        "{rate} records a second for {seconds} s are more than the {STEP_RECORDS_MAX} that a step can check: give lower \
         --rates or fewer --seconds"
    )]
    TooManyRecords { rate: u32, seconds: f64 },
    #[error(
        "--seconds {0} is too short for --preset, which must include postponed writes: give at least {PRESET_SECONDS_MIN}"
    )]
    ShortPreset(f64),
    #[error("the nodes report links with {reported}, not {wanted}. {logs}")]
    OtherLinks { reported: String, wanted: String, logs: String },
    #[error("{side}, {}: {why}. {logs}", cases::counted(*.partitions))]
    Step { side: String, partitions: u16, why: StepError, logs: String },
    #[error("the topic {topic} of {side} was not deleted: {why}. Delete it if it exists")]
    NotDeleted { side: String, topic: String, why: std::io::Error },
    #[error("{0} has failed the check of the records in a turn: see the notes of the report")]
    Check(String),
}

pub fn run(args: &ClusterArgs) -> Result<(), BenchError> {
    args.check()?;
    let run =
        args.comparing.begin(if args.brokers.against.is_empty() { Ending::AtOnce } else { Ending::AfterTheTurn })?;
    let sides = Sides::new(&args.sides, &args.brokers, args.topic_bytes())?;
    if !args.brokers.against.is_empty() {
        sides.try_starts()?;
    }
    let mut topics: Vec<Option<ReusedTopic>> = sides.all.iter().map(|_| None).collect();
    let mut outcome = warm_up(args, &run, &sides, &mut topics).and_then(|()| compare(args, &run, &sides, &mut topics));
    for (side, reused) in sides.all.iter().zip(&mut topics) {
        let (Side::Against(peer), Some(reused)) = (side, reused) else { continue };
        if let Err(why) = reused.delete(Cluster { bootstrap: &peer.bootstrap, tls: None }) {
            let failure = ClusterError::NotDeleted { side: peer.name.clone(), topic: reused.topic.name.clone(), why };
            if outcome.is_ok() {
                outcome = Err(failure.into());
            } else {
                eprintln!("{failure}");
            }
        }
    }
    outcome
}

/// `topics` has an entry for each side.
fn warm_up(
    args: &ClusterArgs,
    run: &Run<'_>,
    sides: &Sides<'_>,
    topics: &mut [Option<ReusedTopic>],
) -> Result<(), BenchError> {
    for (side, reused) in sides.all.iter().zip(topics) {
        let Side::Against(peer) = side else { continue };
        for count in args.partitions() {
            let mut warm = || {
                sides.with(side, |running| {
                    Workload::during(args, running, count, reused, |it| args.warm(run, peer, count, it))
                })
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
    Ok(())
}

fn compare(
    args: &ClusterArgs,
    run: &Run<'_>,
    sides: &Sides<'_>,
    topics: &mut [Option<ReusedTopic>],
) -> Result<(), BenchError> {
    let partitions = args.partitions();
    let batching = if args.has_batches() { "full batches".to_owned() } else { format!("linger {LINGER:?}") };
    let segment_mib =
        |count: &u16| format!("{} MiB with {}", args.retention(*count).segment_bytes >> 20, cases::counted(*count));
    let segments: Vec<String> = partitions.iter().map(segment_mib).collect();
    let topic_mib = args.topic_bytes() >> 20;
    let topic = if args.default_segments {
        format!("the brokers' defaults for segments and retention; replaced at {topic_mib} MiB in each replica")
    } else {
        format!("about {topic_mib} MiB in each replica; segments of {}", segments.join(", "))
    };
    let mut notes = vec![DEVICE_NOTE.to_owned()];
    if args.codecs() != [Compression::None] {
        notes.push(COMPRESSION_NOTE.to_owned());
    }
    if args.sides.is_model() {
        notes.push(MODEL_NOTE.to_owned());
    }
    if partitions.len() > 1 && !args.brokers.against.is_empty() {
        notes.push(
            "Each turn has a new topic, after which a JVM compiles again. One number of --partitions avoids that."
                .to_owned(),
        );
    }
    let clients = format!(
        "{PRODUCERS} idempotent producers, records of {VALUE_BYTES} B to random partitions with {} replicas, acks=all, \
         {batching}; {CONSUMERS} consumers with fetch sessions divide the partitions; not encrypted",
        args.brokers.replicas
    );
    let subject = Subject {
        benchmark: "cluster",
        candidates: sides.all.iter().map(|side| side.name().to_owned()).collect(),
        groups: partitions.iter().map(|count| cases::group(args, *count)).collect(),
        conditions: sides
            .conditions
            .iter()
            .cloned()
            .chain([Fact::new("clients", clients), Fact::new("topic", topic)])
            .collect(),
        notes,
    };
    // The runner repeats a turn that has failed. A wrong record must still fail the run.
    let mut wrong = None;
    run.compare(subject, &cases::decision(args), |group, candidate| {
        let (side, count) = (&sides.all[candidate], partitions[group]);
        let reused = &mut topics[candidate];
        let shown = sides.with(side, |running| Workload::during(args, running, count, reused, |it| args.turn(run, it)));
        if let Err(BenchError::Cluster(ClusterError::Step { why: StepError::Records(_), side, .. })) = &shown {
            wrong = Some(ClusterError::Check(side.clone()));
        }
        shown
    })?;
    wrong.map_or(Ok(()), |wrong| Err(wrong.into()))
}

/// The given values or the defaults, in ascending order and each once.
fn chosen<T: Copy + Ord>(given: &[T], defaults: &[T]) -> Vec<T> {
    let values = if given.is_empty() { defaults } else { given };
    BTreeSet::from_iter(values).into_iter().copied().collect()
}

impl ClusterArgs {
    fn partitions(&self) -> Vec<u16> {
        if self.preset.is_some() {
            return vec![PRESET_PARTITIONS];
        }
        chosen(
            &self.partitions,
            if self.comparing.quick || self.has_batches() { &PARTITIONS[..2] } else { &PARTITIONS },
        )
    }

    /// There is at least one.
    fn rates(&self) -> Vec<u32> {
        chosen(&self.rates, if self.comparing.quick { &RATES[..2] } else { &RATES })
    }

    fn has_batches(&self) -> bool {
        self.batch_kib.is_some() || self.preset.is_some()
    }

    /// In KiB.
    fn batch_sizes(&self) -> Vec<u16> {
        match &self.batch_kib {
            Some(given) => chosen(given, if self.comparing.quick { &BATCH_KIB_QUICK } else { &BATCH_KIB }),
            None => Vec::from_iter(self.preset.map(|_| PRESET_BATCH_KIB)),
        }
    }

    /// There is at least one.
    fn codecs(&self) -> Vec<Compression> {
        chosen(&self.compression, &[Compression::None])
    }

    /// Each codec with each size.
    fn shapes(&self) -> Vec<Shape> {
        let with = |codec| self.batch_sizes().into_iter().map(move |kib| Shape { kib, codec });
        self.codecs().into_iter().flat_map(with).collect()
    }

    fn catch_up_shape(&self) -> Option<Shape> {
        self.shapes().pop().filter(|_| self.catch_up)
    }

    fn batches(&self, Shape { kib, codec }: Shape) -> Batches {
        Batches::new(kib, codec, self.unacknowledged)
    }

    fn seconds(&self) -> f64 {
        match self.preset {
            Some(_) => self.comparing.clone().or(self.comparing.rounds(), PRESET_SECONDS).seconds(),
            None => self.comparing.seconds(),
        }
    }

    fn topic_bytes(&self) -> u64 {
        let default = match self.preset {
            Some(_) => PRESET_TOPIC_MIB,
            None if self.comparing.quick => TOPIC_MIB_QUICK,
            None => TOPIC_MIB,
        };
        u64::from(self.topic_mib.unwrap_or(default)) << 20
    }

    fn retention(&self, partitions: u16) -> Retention {
        let mut retention = Retention::new(self.topic_bytes(), partitions);
        if !self.has_batches() {
            retention.segment_bytes = retention.segment_bytes.max(SINGLE_RECORDS_SEGMENT_BYTES_MIN);
        }
        retention
    }

    /// A closed loop with the smallest batches of the run.
    fn saturating_load(&self, seconds: f64) -> Load {
        let single = Shape { kib: 1, codec: Compression::None };
        Load::of_batches(self.batches(self.shapes().first().copied().unwrap_or(single)), seconds)
    }

    fn patience(&self) -> Duration {
        Duration::from_millis(2 * u64::from(self.p99_max)).max(PATIENCE_MIN)
    }

    /// The highest rate of any step.
    fn ceiling(&self) -> u32 {
        self.rate_max.min((STEP_RECORDS_MAX / self.seconds()) as u32)
    }

    fn check(&self) -> Result<(), ClusterError> {
        if self.preset.is_some() && self.seconds() < PRESET_SECONDS_MIN {
            return Err(ClusterError::ShortPreset(self.seconds()));
        }
        match self.rates().into_iter().find(|rate| *rate > self.ceiling()) {
            Some(rate) if rate > self.rate_max => Err(ClusterError::AboveMax { rate, max: self.rate_max }),
            Some(rate) => Err(ClusterError::TooManyRecords { rate, seconds: self.seconds() }),
            None => Ok(()),
        }
    }

    /// Makes a step at each fixed rate, up to the first one that the cluster does not carry.
    fn fixed_steps(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Measured>, BenchError> {
        let mut steps = Vec::new();
        for rate in self.rates() {
            let step = run.unless_stopped(|| workload.measure(Load::at_rate(rate, self.seconds())))?;
            if steps.push_mut(step).not_carried.is_some() {
                break;
            }
        }
        Ok(steps)
    }

    /// Repeats whole turns until the processor time at the lowest rate is steady. A compiler's time shows most there.
    fn warm(&self, run: &Run<'_>, peer: &Peer, partitions: u16, workload: &mut Workload<'_>) -> Result<(), BenchError> {
        let (quick, is_visible) = (self.comparing.quick, !peer.pids.is_empty());
        let name = format!("{} ({})", peer.name, cases::counted(partitions));
        let unit = if is_visible { "µs of CPU per record" } else { "µs to the acknowledgement (p50)" };
        let seconds = if quick { self.seconds() } else { WATCHED_SECONDS };
        warm::until_steady(run, &name, unit, self.warm_up.limit(quick, self.partitions().len()), || {
            self.turn(run, workload)?;
            let step = workload.measure(Load::at_rate(self.rates()[0], seconds))?;
            let value = step.warm_value(is_visible).inspect_err(|why| eprintln!("{name} is not warm: {why}"));
            Ok(value.unwrap_or(f64::INFINITY))
        })
    }

    /// The observations for the cases of [`cases::group`].
    fn turn(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Observation>, BenchError> {
        if self.has_batches() { self.turn_with_batches(run, workload) } else { self.turn_at_rates(run, workload) }
    }

    fn turn_with_batches(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Observation>, BenchError> {
        let mut shown = Vec::new();
        for batches in self.shapes().into_iter().map(|shape| self.batches(shape)) {
            let step = run.unless_stopped(|| workload.measure(Load::of_batches(batches, self.seconds())))?;
            shown.push(step.with_batches(batches));
        }
        if let Some(batches) = self.catch_up_shape().map(|shape| self.batches(shape)) {
            shown.push(run.unless_stopped(|| workload.catch_up(batches))?.with_batches(batches));
        }
        Ok(shown)
    }

    fn turn_at_rates(&self, run: &Run<'_>, workload: &mut Workload<'_>) -> Result<Vec<Observation>, BenchError> {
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
            steps.push(run.unless_stopped(|| workload.measure(Load::at_rate(rate, self.seconds())))?);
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
