//! The resources that a process has used, from /proc.

use super::window::Spent;
use super::{number_after, read};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

/// The unit of times in /proc/PID/stat.
const TICKS_PER_SECOND: f64 = 100.0;
/// The names of the JVM's compiler threads, as the kernel shortens them.
const COMPILERS: [&str; 2] = ["C1 CompilerThre", "C2 CompilerThre"];

/// The resources that a process has used since its start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub peak_bytes: u64,
    /// By id. These counters end with their thread, so their sum can decrease.
    threads: BTreeMap<OsString, Thread>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Thread {
    /// The processor time of a JVM's compiler thread; zero for other threads.
    compiler_ns: u64,
    /// Voluntary and involuntary ones.
    context_switches: u64,
}

impl Usage {
    /// `None` if the process does not exist.
    pub fn of(pid: u32) -> Option<Self> {
        Self::at(Path::new(&format!("/proc/{pid}")))
    }

    fn at(directory: &Path) -> Option<Self> {
        let status = std::fs::read_to_string(directory.join("status")).ok()?;
        // The nanoseconds on the CPU of all threads are more precise than ticks. Ended threads are only included in the
        // ticks.
        let (mut cpu_ns, mut threads) = (0u64, BTreeMap::new());
        for task in std::fs::read_dir(directory.join("task")).ok()?.flatten() {
            let stat = read(task.path().join("schedstat"));
            let ns = stat.split_whitespace().next().and_then(|ns| ns.parse::<u64>().ok()).unwrap_or(0);
            let status = read(task.path().join("status"));
            cpu_ns += ns;
            let compiles = status.lines().next().is_some_and(|name| COMPILERS.iter().any(|it| name.ends_with(it)));
            let context_switches = number_after(&status, "voluntary_ctxt_switches:")
                + number_after(&status, "nonvoluntary_ctxt_switches:");
            threads.insert(task.file_name(), Thread { compiler_ns: if compiles { ns } else { 0 }, context_switches });
        }
        let ticks = ticks(&read(directory.join("stat"))) / TICKS_PER_SECOND;
        Some(Self {
            cpu_seconds: ticks.max(cpu_ns as f64 / 1e9),
            resident_bytes: number_after(&status, "VmRSS:") * 1024,
            peak_bytes: number_after(&status, "VmHWM:") * 1024,
            threads,
        })
    }

    /// What the process has used since an earlier reading. Of threads that have ended, only the processor time counts.
    pub(super) fn since(&self, before: &Self) -> Spent {
        let growth = |of: fn(&Thread) -> u64| -> u64 {
            self.threads.iter().map(|(id, now)| of(now).saturating_sub(before.threads.get(id).map_or(0, of))).sum()
        };
        Spent {
            cpu_seconds: (self.cpu_seconds - before.cpu_seconds).max(0.0),
            compiler_seconds: growth(|it| it.compiler_ns) as f64 / 1e9,
            context_switches: growth(|it| it.context_switches),
            peak_bytes: self.peak_bytes,
        }
    }
}

/// `None` without the permission to read it. Not a part of [`Usage`], because counting would disturb a measured process.
pub fn open_files(pid: u32) -> Option<usize> {
    std::fs::read_dir(format!("/proc/{pid}/fd")).ok().map(Iterator::count)
}

/// Raises the limit of this process as far as it may.
pub fn allow_all_open_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// User and system time, including ended threads.
fn ticks(stat: &str) -> f64 {
    // The program's name may contain any characters, including spaces and brackets. After its last bracket there are
    // only numbers.
    let behind = stat.rsplit_once(')').map_or("", |(_, behind)| behind);
    let field = |index: usize| behind.split_whitespace().nth(index).and_then(|ticks| ticks.parse::<f64>().ok());
    field(11).unwrap_or(0.0) + field(12).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_parsed_after_any_program_name() {
        assert_eq!(ticks("7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 120 30 0 0 20 0"), 150.0);
        assert_eq!(ticks(""), 0.0);
    }

    #[test]
    fn compiler_threads_are_counted_separately() {
        let process = tempfile::tempdir().expect("there is room");
        std::fs::write(process.path().join("status"), "").expect("it is written");
        for (seconds, name) in [(1, "C1 CompilerThre"), (2, "C2 CompilerThre"), (4, "data-plane-kafk")] {
            let task = process.path().join(format!("task/{seconds}"));
            std::fs::create_dir_all(&task).expect("it is created");
            std::fs::write(task.join("status"), format!("Name:\t{name}\nUmask:\t0022\n")).expect("it is written");
            std::fs::write(task.join("schedstat"), format!("{seconds}000000000 5 6\n")).expect("it is written");
        }
        let usage = Usage::at(process.path()).expect("it is there");
        assert_eq!((usage.cpu_seconds, usage.since(&Usage::default()).compiler_seconds), (7.0, 3.0));
    }

    #[test]
    fn an_ended_thread_does_not_hide_the_context_switches_of_others() {
        let usage = |counts: [(&str, u64); 2]| {
            let threads = counts.map(|(id, context_switches)| (id.into(), Thread { compiler_ns: 0, context_switches }));
            Usage { threads: threads.into(), ..Usage::default() }
        };
        let (before, after) = (usage([("1", 10), ("2", 900)]), usage([("1", 30), ("3", 4)]));
        assert_eq!(after.since(&before).context_switches, 24);
    }

    #[test]
    fn only_existing_processes_have_a_usage() {
        let usage = Usage::of(std::process::id()).expect("it is there");
        assert!(usage.resident_bytes > 0 && usage.peak_bytes >= usage.resident_bytes);
        assert!(open_files(std::process::id()) > Some(2));
        assert_eq!(Usage::of(u32::MAX), None);
    }
}
