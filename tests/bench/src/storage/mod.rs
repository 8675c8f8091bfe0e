//! `storage`: compares storage engines, including plug-ins. Each turn uses a new engine in an empty directory and a
//! separate process.

mod cases;
pub mod engine;
mod floor;
mod logs;
mod work;

use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::comparison::setting::SURVIVES;
use crate::machine::{Window, disk};
use crate::part::{PATIENCE, Part, PartMessage};
use crate::runner::{Figure, Observation};
use crate::stats::Latencies;
use crate::{BenchError, broker, memory};
use clap::{Args, ValueEnum};
use floor::Floor;
use std::path::{Path, PathBuf};
use std::time::Duration;
use work::{Engine, Order, Seen, Work};

/// The hidden subcommand of the engine's process.
pub const COMMAND: &str = "storage-engine";

const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const RATE: Figure = Figure::higher("operations", "1/s");
const CPU: Figure = Figure::lower("CPU", "s/GB");
const CPU_SYNC: Figure = Figure::lower("CPU, per thousand", "s");
const SWITCHES: Figure = Figure::lower("context switches, per operation", "1");
const PEAK: Figure = Figure::lower("memory at its peak", "MB");
const RECOVERY: Figure = Figure::lower("until all logs are readable", "ms");
const WRITTEN: Figure = Figure::lower("bytes written", "per byte appended");
const KEPT: Figure = Figure::lower("bytes kept", "per byte appended");

const WARM_UP_SECONDS: f64 = 0.2;
/// With many callers that sync, `segment` first creates its journal of 128 MiB.
const SHARED_SYNCS_WARM_UP_SECONDS: f64 = 1.0;
/// Time limit for a work of a fixed size, also on a slow disk.
const FIXED_WORK_WITHIN: Duration = Duration::from_secs(600);
const VOLATILE: &str = "it keeps no records on a disk";
const ONLY_SYNCED_APPENDS: &str = "a floor only appends and syncs";
const MEMORY: &str = "memory";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum BuiltIn {
    Segment,
    Memory,
    /// No engine: one write to the end of a file, and one sync.
    Floor,
    /// No engine: one direct write over existing blocks, and one sync.
    FloorDirect,
}

#[derive(Args, Clone, Debug)]
pub struct StorageArgs {
    #[command(flatten)]
    comparing: Comparing,
    /// Built-in engines; ratios refer to the first one.
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', default_values_t = [BuiltIn::Segment, BuiltIn::Memory])]
    engines: Vec<BuiltIn>,
    /// A plug-in's library; repeatable.
    #[arg(long, value_name = "FILE")]
    plugin: Vec<PathBuf>,
    /// Options of the plug-ins' engines, a JSON object.
    #[arg(long, value_name = "JSON", default_value = "{}")]
    engine_options: String,
    /// Directory for the engines' data; by default the system's temporary directory, which may be on another disk or in
    /// memory.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Number of logs in the cases with many callers, and in the recovery.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=2_000))]
    logs: u16,
    /// Number of threads in the cases with many callers.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(2..=1_000))]
    callers: u16,
}

/// The engines by name, in the order of the command line.
fn engines(args: &StorageArgs) -> Result<Vec<(String, Engine)>, BenchError> {
    let built_in = args.engines.iter().map(|engine| match engine {
        BuiltIn::Segment => ("segment".to_owned(), Engine::Segment),
        BuiltIn::Memory => (MEMORY.to_owned(), Engine::Memory),
        BuiltIn::Floor => ("floor".to_owned(), Engine::Floor(Floor::Buffered)),
        BuiltIn::FloorDirect => ("floor-direct".to_owned(), Engine::Floor(Floor::Direct)),
    });
    let mut engines: Vec<_> = built_in.collect();
    for path in &args.plugin {
        let failed = |source| BenchError::File { doing: "find the plug-in", path: path.clone(), source };
        let library = path.canonicalize().map_err(failed)?;
        let name = library.file_stem().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        engines.push((format!("plugin {name}"), Engine::Plugin { library, options: args.engine_options.clone() }));
    }
    Ok(engines)
}

pub fn run(args: &StorageArgs) -> Result<(), BenchError> {
    if !serde_json::from_str::<serde_json::Value>(&args.engine_options).is_ok_and(|options| options.is_object()) {
        return Err(BenchError::NoObject);
    }
    let (engines, cases) = (engines(args)?, cases::all(args.comparing.quick, args.logs.into(), args.callers.into()));
    let seconds = args.comparing.seconds();
    let conditions = vec![
        broker::data_in(args.data_dir.as_deref()),
        Fact::new("durability", "depends on the engine, see what its records survive"),
        Fact::new("encryption", "none"),
    ];
    let subject = Subject {
        benchmark: "storage",
        candidates: engines.iter().map(|(name, _)| name.clone()).collect(),
        groups: cases.iter().map(|case| case.group.clone()).collect(),
        conditions,
        notes: vec!["Each caller waits for its operation before it begins the next one (a closed loop).".to_owned()],
    };
    let decision = Decision {
        columns: cases.iter().flat_map(|case| case.columns.clone()).collect(),
        // It neither copies nor writes.
        off_scale: Some(MEMORY.to_owned()),
        ..Decision::default()
    };
    args.comparing.begin(Ending::AfterTheTurn)?.compare(subject, &decision, |group, candidate| {
        memory::touch(0);
        let directory = broker::directory(args.data_dir.as_deref())?;
        Ok(vec![turn(&engines[candidate].1, &directory.path().join("data"), cases[group].work, seconds)?])
    })
}

fn turn(engine: &Engine, directory: &Path, work: Work, seconds: f64) -> Result<Observation, BenchError> {
    if matches!(engine, Engine::Floor(_)) && work.synced_appends().is_none() {
        return Ok(Observation::missing(ONLY_SYNCED_APPENDS));
    }
    let warm_up_seconds = match work {
        Work::Callers { syncs: true, .. } => SHARED_SYNCS_WARM_UP_SECONDS,
        _ => WARM_UP_SECONDS,
    };
    let order = Order { engine: engine.clone(), directory: directory.to_owned(), work, warm_up_seconds, seconds };
    match work {
        Work::Fill { logs, batches } => recovery(&order, logs, batches as u64),
        Work::Store { .. } => space(&order),
        _ => timed(&order),
    }
}

/// Lets the engine's process do a work that ends by itself.
fn completed(order: &Order) -> Result<(Seen, Part), BenchError> {
    let mut part = Part::start("the engine", COMMAND, order)?;
    let PartMessage::Ended(seen) = part.next_message(FIXED_WORK_WITHIN)? else {
        return Err(part.failed("it has not ended"));
    };
    Ok((seen, part))
}

fn recovery(order: &Order, logs: usize, batches: u64) -> Result<Observation, BenchError> {
    let (filled, part) = completed(order)?;
    part.kill();
    if filled.is_volatile {
        return Ok(Observation::missing(VOLATILE));
    }
    let (seen, _) = completed(&Order { work: Work::Recover { logs }, ..order.clone() })?;
    Ok(match batches.saturating_sub(seen.count) {
        0 => Observation::default().figure(RECOVERY, seen.seconds * 1e3),
        lost => Observation::missing(format!("it has lost {lost} of {batches} batches that were written")),
    })
}

fn space(order: &Order) -> Result<Observation, BenchError> {
    // The engine creates its directory.
    let written_bytes = || order.directory.parent().map_or(0, disk::written_bytes);
    let before = written_bytes();
    let (seen, _) = completed(order)?;
    if seen.is_volatile {
        return Ok(Observation::missing(VOLATILE));
    }
    let per_byte = |bytes: u64| bytes as f64 / seen.bytes as f64;
    let shown = match written_bytes().saturating_sub(before) {
        0 => Observation::missing("the kernel counts no writes to this file system"),
        written => Observation::default().figure(WRITTEN, per_byte(written)),
    };
    Ok(shown.figure(KEPT, per_byte(broker::disk_bytes(&order.directory))))
}

fn timed(order: &Order) -> Result<Observation, BenchError> {
    let Order { work, seconds, .. } = *order;
    let mut part = Part::start("the engine", COMMAND, order)?;
    let PartMessage::<Seen>::Begun = part.next_message(PATIENCE)? else { return Err(part.failed("it has not begun")) };
    let window = Window::open(&[part.pid()]);
    let ended = part.next_message(PATIENCE + Duration::from_secs_f64(seconds))?;
    let used = window.close();
    let PartMessage::Ended(seen) = ended else { return Err(part.failed("it has not ended")) };
    Ok(observed(&seen, work, &used))
}

fn observed(seen: &Seen, work: Work, used: &crate::machine::window::Used) -> Observation {
    let (rate, spent) = (seen.count as f64 / seen.seconds, used.together());
    let megabytes_per_second = seen.bytes as f64 / 1e6 / seen.seconds;
    let operations = rate * used.seconds;
    let shown = Observation::default();
    let mut shown = match work {
        Work::AppendAndSync { .. } | Work::Callers { syncs: true, .. } => {
            shown.figure(RATE, rate).figure_if_known(CPU_SYNC, spent.map(|spent| spent.cpu_seconds * 1e3 / operations))
        }
        _ => shown
            .figure(THROUGHPUT, megabytes_per_second)
            .figure(RATE, rate)
            .figure_if_known(CPU, spent.map(|spent| spent.cpu_seconds * 1e3 / (megabytes_per_second * used.seconds))),
    };
    shown = shown
        .figure_if_known(SWITCHES, spent.map(|spent| spent.context_switches as f64 / operations))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6));
    shown = used.busy(shown);
    shown.latencies.push(("each", Latencies::from(seen.latencies.clone())));
    shown.facts.push((SURVIVES, seen.survives.clone()));
    shown
}
