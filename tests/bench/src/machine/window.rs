//! A measured time span: the resources used by processes and by the whole machine.

use super::{Processors, Usage};
use crate::runner::{Figure, Observation};
use std::time::Instant;

/// Processor time used by all processes.
const BUSY: Figure = Figure::neither("machine busy", "CPU s/s");
/// Processor time used by processes that are neither measured nor part of the benchmark.
pub const OTHERS: Figure = Figure::neither("others busy", "CPU s/s");

/// Opened when the measured work is in progress.
pub struct Window {
    pids: Vec<u32>,
    /// Before the processes were read.
    opened: Instant,
    began: Instant,
    processors: Processors,
    before: Vec<Option<Usage>>,
    /// This process.
    own: Option<Usage>,
}

/// The resources used in a window.
#[derive(Clone, Debug)]
pub struct Used {
    pub seconds: f64,
    /// The time between the two readings of a process. It exceeds `seconds` if the processes have many threads or files.
    pub seconds_between_readings: f64,
    /// CPU seconds per second of all processes together.
    pub machine_busy: f64,
    /// The part used neither by the measured processes nor by this program. It includes the kernel's work for them.
    pub others_busy: f64,
    /// The part used by this program.
    pub own_busy: f64,
    /// In the order of the processes; `None` for one that has ended.
    pub processes: Vec<Option<Spent>>,
}

/// The resources used by one process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spent {
    pub cpu_seconds: f64,
    /// The part of `cpu_seconds` in which a JVM has compiled.
    pub compiler_seconds: f64,
    pub context_switches: u64,
    /// The peak since the process's start, not only in the window.
    pub peak_bytes: u64,
}

impl Window {
    pub fn open(pids: &[u32]) -> Self {
        let opened = Instant::now();
        let before = pids.iter().map(|pid| Usage::of(*pid)).collect();
        let own = Usage::of(std::process::id());
        Self { pids: pids.to_vec(), opened, before, own, processors: Processors::now(), began: Instant::now() }
    }

    pub fn close(self) -> Used {
        let seconds = self.began.elapsed().as_secs_f64();
        let seconds_between_readings = self.opened.elapsed().as_secs_f64();
        let processors = Processors::now().since(&self.processors);
        let spent = |(pid, before): (&u32, &Option<Usage>)| Some(Usage::of(*pid)?.since(before.as_ref()?));
        let processes: Vec<Option<Spent>> = self.pids.iter().zip(&self.before).map(spent).collect();
        let this = self.own.zip(Usage::of(std::process::id()));
        let this = this.map_or(0.0, |(before, after)| (after.cpu_seconds - before.cpu_seconds).max(0.0));
        let known = this + processes.iter().flatten().map(|spent| spent.cpu_seconds).sum::<f64>();
        Used {
            seconds,
            seconds_between_readings,
            machine_busy: processors.busy_seconds / seconds.max(1e-9),
            others_busy: (processors.busy_seconds - known).max(0.0) / seconds.max(1e-9),
            own_busy: this / seconds.max(1e-9),
            processes,
        }
    }
}

impl Used {
    /// Adds the machine's load to the results of a turn.
    pub fn busy(&self, shown: Observation) -> Observation {
        shown.figure(BUSY, self.machine_busy).figure(OTHERS, self.others_busy)
    }

    /// The sum over all processes; `None` if one has ended, or if there is none.
    pub fn together(&self) -> Option<Spent> {
        let mut all = self.processes.iter().copied();
        let first = all.next()??;
        all.try_fold(first, |sum, one| {
            let one = one?;
            Some(Spent {
                cpu_seconds: sum.cpu_seconds + one.cpu_seconds,
                compiler_seconds: sum.compiler_seconds + one.compiler_seconds,
                context_switches: sum.context_switches + one.context_switches,
                peak_bytes: sum.peak_bytes + one.peak_bytes,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_of_this_process_is_seen() {
        let window = Window::open(&[std::process::id()]);
        let began = Instant::now();
        let mut sum = 0u64;
        while began.elapsed().as_millis() < 50 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        let used = window.close();
        let spent = used.together().expect("it is there");
        assert!(spent.cpu_seconds > 0.0, "{used:?}");
        assert!(used.seconds >= 0.05);
        assert!(Window::open(&[std::process::id(), u32::MAX]).close().together().is_none());
    }
}
