//! A model of nodes with more cores than this machine has.
//!
//! Such a node is faster than a node here by the quotient of their cores. The model keeps the processors, and multiplies the time
//! of a sync by that quotient instead. A task that cannot run in parallel *limits* a node to the node's processor time divided by
//! the task's, in cores. `model.c` delays the syncs, and measures the tasks.

use super::ClusterError;
use crate::machine::Usage;
use crate::runner::{Figure, Observation};
use crate::transports::NODES;
use crate::transports::cluster::Nodes;
use clap::{Args, value_parser};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const SOURCE: &str = include_str!("model.c");
const LIBRARY: &str = "model.so";
/// The offsets in `struct shared` of that file, in words of eight bytes. The settings come first. A lane has two words.
const SYNCING_WORD: usize = 1 + NODES.len();
const JOURNAL_WORD: usize = SYNCING_WORD + 1;
const LANES_WORD: usize = JOURNAL_WORD + 1;

pub const IN_USE: Figure = Figure::higher("a node keeps busy", "cores");
const SYNCS: Figure = Figure::neither("a node's syncs at the same time", "mean");
pub const LIMITS: [Figure; 3] = [
    Figure::higher("limit of the journal", "cores"),
    Figure::higher("limit of a lane's receiver", "cores"),
    Figure::higher("limit of a lane's sender", "cores"),
];

#[derive(Args, Clone, Debug)]
pub struct ModelArgs {
    /// Model nodes with these numbers of cores: each gets so many workers, and its syncs are slowed in proportion. The report has
    /// the number of cores to which each serial task limits a node. This needs a C compiler.
    #[arg(
        long,
        value_name = "CORES",
        value_delimiter = ',',
        value_parser = value_parser!(u16).range(1..=256),
        requires = "batches",
        conflicts_with_all = ["against", "layers", "volumes", "catch_up"]
    )]
    pub model_cores: Vec<u16>,
    /// The time of a sync on the disks of the modelled nodes.
    #[arg(
        long,
        value_name = "MICROSECONDS",
        default_value_t = 2_000,
        value_parser = value_parser!(u32).range(1..=10_000),
        requires = "model_cores"
    )]
    model_sync_micros: u32,
}

/// A modelled node.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    pub cores: u16,
    /// How much faster it is than a node here.
    speed: f64,
    sync: Duration,
}

impl ModelArgs {
    /// The nodes share these `processors`.
    pub fn models(&self, processors: usize) -> Vec<Model> {
        let sync = Duration::from_micros(self.model_sync_micros.into());
        let model =
            |&cores: &u16| Model { cores, speed: f64::from(cores) * NODES.len() as f64 / processors as f64, sync };
        self.model_cores.iter().map(model).collect()
    }
}

impl Model {
    fn delay(&self) -> Duration {
        self.sync.mul_f64(self.speed)
    }

    pub fn words(&self) -> String {
        let Self { cores, sync, .. } = self;
        format!("a model of {cores} cores and syncs of {sync:?}: {cores} workers, and syncs of {:.0?}", self.delay())
    }
}

/// Compiles the library into `home`, and returns the environment that makes a node load it.
pub fn prepare(home: &Path) -> Result<Vec<(&'static str, PathBuf)>, ClusterError> {
    let home = std::path::absolute(home).map_err(ClusterError::ModelLibrary)?;
    std::fs::write(home.join("model.c"), SOURCE).map_err(ClusterError::ModelLibrary)?;
    let arguments = ["-O2", "-shared", "-fPIC", "-o", LIBRARY, "model.c", "-ldl"];
    let output = Command::new("cc").args(arguments).current_dir(&home).output().map_err(ClusterError::ModelLibrary)?;
    if !output.status.success() {
        return Err(ClusterError::ModelLibrary(io::Error::other(String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(vec![("LD_PRELOAD", home.join(LIBRARY)), ("CHRONIK_BENCH_MODEL", home)])
}

/// The running nodes of a model.
pub struct Modelled {
    model: Model,
    replication_ports: Vec<u16>,
    /// The process of each node, and the file that it shares with this program.
    nodes: Vec<(u32, File)>,
}

/// The seconds of a node since its start, or between two readings.
struct Times {
    processor: f64,
    /// The words of the shared file.
    counted: Vec<f64>,
}

pub struct Reading {
    at: Instant,
    nodes: Vec<Times>,
}

/// The figures of a span.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    cores_in_use: f64,
    syncs: f64,
    /// For each of [`LIMITS`], the lowest of all nodes. `None` if the task has not run.
    cores: [Option<f64>; LIMITS.len()],
}

impl Modelled {
    pub fn open(model: Model, home: &Path, nodes: &Nodes) -> Result<Self, ClusterError> {
        let open = |pid: u32| Ok((pid, File::options().read(true).write(true).open(home.join(pid.to_string()))?));
        let files = nodes.pids().into_iter().map(open).collect::<io::Result<_>>();
        let files = files.map_err(ClusterError::ModelNotLoaded)?;
        Ok(Self { model, replication_ports: nodes.replication_ports(), nodes: files })
    }

    /// Syncs are slow only in measured steps. Creating a topic and a journal would otherwise take minutes.
    pub fn set_slow(&self, is_slow: bool) -> io::Result<()> {
        let ports: Vec<u8> = self.replication_ports.iter().flat_map(|port| u64::from(*port).to_ne_bytes()).collect();
        let delay_ns = if is_slow { self.model.delay().as_nanos() as u64 } else { 0 };
        for (_, file) in &self.nodes {
            file.write_all_at(&ports, size_of::<u64>() as u64)?;
            file.write_all_at(&delay_ns.to_ne_bytes(), 0)?;
        }
        Ok(())
    }

    /// `None` if a node has ended.
    pub fn read(&self) -> Option<Reading> {
        let mut nodes = Vec::new();
        for (pid, file) in &self.nodes {
            let mut bytes = vec![0; file.metadata().ok()?.len() as usize];
            file.read_exact_at(&mut bytes, 0).ok()?;
            nodes.push(Times {
                counted: bytes.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word) as f64 / 1e9).collect(),
                processor: Usage::of(*pid)?.cpu_seconds,
            });
        }
        Some(Reading { at: Instant::now(), nodes })
    }

    pub fn since(&self, before: &Reading) -> Option<Limits> {
        let after = self.read()?;
        let spent: Vec<Times> = after.nodes.iter().zip(&before.nodes).map(|(now, before)| now.since(before)).collect();
        Some(Limits::new(&spent, (after.at - before.at).as_secs_f64(), self.model.speed))
    }
}

impl Times {
    fn since(&self, before: &Self) -> Self {
        Self {
            processor: self.processor - before.processor,
            counted: self.counted.iter().zip(&before.counted).map(|(now, before)| now - before).collect(),
        }
    }

    /// In the order of [`LIMITS`]. Of the lanes, the busiest one counts.
    fn of_tasks(&self) -> [f64; LIMITS.len()] {
        let busiest = |first: usize| self.counted[first..].iter().step_by(2).copied().fold(0.0, f64::max);
        [self.counted[JOURNAL_WORD], busiest(LANES_WORD), busiest(LANES_WORD + 1)]
    }
}

impl Limits {
    fn new(nodes: &[Times], seconds: f64, speed: f64) -> Self {
        let mut limits = Self::default();
        for node in nodes {
            limits.cores_in_use += node.processor / seconds * speed / nodes.len() as f64;
            limits.syncs += node.counted[SYNCING_WORD] / seconds / nodes.len() as f64;
            for (lowest, task) in limits.cores.iter_mut().zip(node.of_tasks()) {
                if task > 0.0 {
                    *lowest = Some(lowest.unwrap_or(f64::INFINITY).min(node.processor / task));
                }
            }
        }
        limits
    }

    pub fn add_to(&self, shown: Observation) -> Observation {
        let mut shown = shown.figure(IN_USE, self.cores_in_use).figure(SYNCS, self.syncs);
        for (figure, cores) in LIMITS.into_iter().zip(self.cores) {
            shown = shown.figure_if_known(figure, cores);
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_more_cores_has_slower_syncs() {
        let models = ModelArgs { model_cores: vec![16, 64], model_sync_micros: 2_000 }.models(2);
        assert_eq!(models.iter().map(|model| model.delay().as_millis()).collect::<Vec<_>>(), [48, 192]);
    }

    #[test]
    fn the_busiest_lane_of_any_node_is_the_limit() {
        let node = |journal: f64, lanes: [f64; 4]| {
            let counted = [&[0.0; SYNCING_WORD][..], &[20.0, journal], &lanes].concat();
            Times { processor: 2.0, counted }
        };
        let nodes = [node(0.25, [0.0625, 0.03125, 0.125, 0.0]), node(0.5, [0.0625; 4])];
        let cores = [Some(4.0), Some(16.0), Some(32.0)];
        assert_eq!(Limits::new(&nodes, 4.0, 48.0), Limits { cores_in_use: 24.0, syncs: 5.0, cores });
    }
}
