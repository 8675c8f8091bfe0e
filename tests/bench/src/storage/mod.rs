//! `storage`: compares storage engines, including plug-ins. Each turn uses a new engine in an empty directory and a
//! separate process.

pub mod engine;
mod work;

use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::machine::Window;
use crate::part::{PATIENCE, Part, PartMessage};
use crate::runner::{CaseGroup, Figure, Observation};
use crate::stats::Latencies;
use crate::{BenchError, broker, memory};
use clap::{Args, ValueEnum};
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

const WARM_UP_SECONDS: f64 = 0.2;
/// Sizes of batches: one small record, some, many, and the maximum of a busy producer.
const APPEND_BYTES: [usize; 4] = [200, 4 << 10, 64 << 10, 1 << 20];
/// Sizes of reads: those of a consumer, and of a large fetch.
const READ_BYTES: [usize; 2] = [64 << 10, 1 << 20];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum BuiltIn {
    Segment,
    Memory,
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
}

fn cases(quick: bool) -> Vec<(CaseGroup, Work)> {
    let size = crate::transports::bytes;
    let mut cases = Vec::new();
    for bytes in APPEND_BYTES.into_iter().filter(|bytes| !quick || *bytes == 64 << 10) {
        let about = format!("Batches of {}, one after the other, each waited for until it is written.", size(bytes));
        cases.push((CaseGroup::of(format!("append {}", size(bytes)), about), Work::Append { bytes }));
    }
    for bytes in APPEND_BYTES.into_iter().filter(|bytes| !quick || *bytes == 4 << 10) {
        let about = format!("A batch of {} and a sync, one after the other, each waited for.", size(bytes));
        cases.push((CaseGroup::of(format!("append and sync {}", size(bytes)), about), Work::AppendAndSync { bytes }));
    }
    for bytes in READ_BYTES.into_iter().filter(|bytes| !quick || *bytes == 1 << 20) {
        let about = format!(
            "A log of 64 MiB, which has just been written, in reads of {} at most, again and again.",
            size(bytes)
        );
        cases.push((CaseGroup::of(format!("read {}", size(bytes)), about), Work::Read { bytes }));
    }
    cases
}

/// The engines by name, in the order of the command line.
fn engines(args: &StorageArgs) -> Result<Vec<(String, Engine)>, BenchError> {
    let built_in = args.engines.iter().map(|engine| match engine {
        BuiltIn::Segment => ("segment".to_owned(), Engine::Segment),
        BuiltIn::Memory => ("memory".to_owned(), Engine::Memory),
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
    let (engines, cases) = (engines(args)?, cases(args.comparing.quick));
    let seconds = args.comparing.seconds();
    let place = args.data_dir.clone().unwrap_or_else(std::env::temp_dir);
    let conditions = vec![
        Fact::new("data in", format!("{}, {}", place.display(), filesystem(&place))),
        Fact::new("durability", "depends on the engine, see what its records survive"),
        Fact::new("encryption", "none"),
    ];
    let subject = Subject {
        benchmark: "storage",
        candidates: engines.iter().map(|(name, _)| name.clone()).collect(),
        groups: cases.iter().map(|(group, _)| group.clone()).collect(),
        conditions,
        notes: vec![
            "One caller that waits for each operation (a closed loop): the latencies are those of a log without other writers."
                .to_owned(),
        ],
    };
    args.comparing.begin(Ending::AfterTheTurn)?.compare(subject, &Decision::default(), |group, candidate| {
        memory::touch(0);
        let directory = broker::directory(args.data_dir.as_deref())?;
        Ok(vec![turn(&engines[candidate].1, &directory.path().join("data"), cases[group].1, seconds)?])
    })
}

fn turn(engine: &Engine, directory: &Path, work: Work, seconds: f64) -> Result<Observation, BenchError> {
    let order = Order {
        engine: engine.clone(),
        directory: directory.to_owned(),
        work,
        warm_up_seconds: WARM_UP_SECONDS,
        seconds,
    };
    let mut part = Part::start("the engine", COMMAND, &order)?;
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
        Work::AppendAndSync { .. } => {
            shown.figure(RATE, rate).figure_if_known(CPU_SYNC, spent.map(|spent| spent.cpu_seconds * 1e3 / operations))
        }
        Work::Append { .. } | Work::Read { .. } => shown
            .figure(THROUGHPUT, megabytes_per_second)
            .figure(RATE, rate)
            .figure_if_known(CPU, spent.map(|spent| spent.cpu_seconds * 1e3 / (megabytes_per_second * used.seconds))),
    };
    shown = shown
        .figure_if_known(SWITCHES, spent.map(|spent| spent.context_switches as f64 / operations))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6));
    shown = used.busy(shown);
    shown.latencies.push(("each", Latencies::from(seen.latencies.clone())));
    shown.facts.push(("records survive", seen.survives.clone()));
    shown
}

/// The type of the directory's file system according to /proc/mounts.
fn filesystem(directory: &Path) -> String {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let found = mounts.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (_, place, kind) = (words.next()?, words.next()?, words.next()?);
        directory.starts_with(place).then(|| (place.len(), kind.to_owned()))
    });
    found.max().map_or_else(|| "of unknown kind".to_owned(), |(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_system_is_that_of_the_innermost_mount() {
        assert_eq!(filesystem(Path::new("/proc/self")), "proc");
        assert_ne!(filesystem(&std::env::temp_dir()), "of unknown kind");
    }

    #[test]
    fn a_quick_run_has_one_case_of_each_kind() {
        assert_eq!(cases(true).len(), 3);
        assert_eq!(cases(false).len(), 2 * APPEND_BYTES.len() + READ_BYTES.len());
    }
}
