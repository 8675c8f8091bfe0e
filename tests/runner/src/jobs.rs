//! Runs processes at the same time. Each has a time limit, a file for its output, a temporary directory, and a process group, so
//! that the brokers of a test end with it.

use crate::Result;
use crate::part::Load;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Most tests take a few milliseconds, so a longer pause would leave processors idle.
const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// Scripts get this time to clean up, between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(3);
/// The shares of one processor: divisible by each number in [`Load::PerProcessor`].
const SHARES: usize = 12;
/// One command can use all processors. The second uses them while the first links, waits or runs a single thread.
const BACKGROUND_MAX: usize = 2;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

pub struct Job<T> {
    pub command: Command,
    pub load: Load,
    pub limit: Duration,
    /// The indexes of the jobs that must succeed first. If one of them fails, this job does not run and is not reported.
    pub after: Vec<usize>,
    pub tag: T,
}

pub struct Ended {
    /// `None` if it has reached its time limit.
    pub status: Option<ExitStatus>,
    pub took: Duration,
    /// That of the process, and of the descendants that it has waited for.
    pub processor_time: Duration,
    pub output: String,
    /// The file with the output. It is kept, with the temporary directory, only after a failure.
    pub log: PathBuf,
}

impl Ended {
    pub fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }
}

/// The status and the processor time of a child that has ended. `flags` are those of `wait4`.
pub fn wait(id: libc::pid_t, flags: libc::c_int) -> io::Result<Option<(ExitStatus, Duration)>> {
    let mut status = 0;
    // SAFETY: the structure has only integers, for which zero is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid for the call.
    let ended = unsafe { libc::wait4(id, &mut status, flags, &mut usage) };
    if ended < 0 {
        return Err(io::Error::last_os_error());
    }
    let span = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1_000);
    Ok((ended > 0).then(|| (ExitStatus::from_raw(status), span(usage.ru_utime) + span(usage.ru_stime))))
}

/// The first process of a group. Dropping it ends the whole group.
struct Group {
    id: libc::pid_t,
    /// `None` while the first process runs.
    status: Option<ExitStatus>,
    processor_time: Duration,
}

impl Group {
    fn signal(&self, signal: libc::c_int) {
        // SAFETY: the call takes no pointers. The id is not reused while the group has a member.
        unsafe { libc::killpg(self.id, signal) };
    }

    /// Like `Child::try_wait`, which does not report the processor time.
    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.status.is_some() {
            return Ok(self.status);
        }
        if let Some((status, processor_time)) = wait(self.id, libc::WNOHANG)? {
            self.status = Some(status);
            self.processor_time = processor_time;
        }
        Ok(self.status)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(libc::SIGTERM);
        let began = Instant::now();
        while matches!(self.try_wait(), Ok(None)) && began.elapsed() < GRACE {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.signal(libc::SIGKILL);
    }
}

struct Running<T> {
    job: Job<T>,
    group: Group,
    began: Instant,
    directory: PathBuf,
}

impl<T> Running<T> {
    fn start(mut job: Job<T>, directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory).map_err(|why| format!("{} cannot be created: {why}", directory.display()))?;
        let log = File::create(directory.with_extension("log"))?;
        let command = job.command.env("TMPDIR", &directory).process_group(0);
        // The profiles of the user must not choose a cluster for a test.
        command.env("CHRONIK_PROFILES_FILE", directory.join("profiles.toml")).env_remove("CHRONIK_PROFILE");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().map_err(|why| format!("{:?} cannot start: {why}", command.get_program()))?;
        let group = Group { id: child.id().cast_signed(), status: None, processor_time: Duration::ZERO };
        Ok(Self { job, group, began: Instant::now(), directory })
    }

    fn is_over(&self) -> bool {
        self.group.status.is_some() || self.began.elapsed() > self.job.limit
    }

    fn end(self) -> Result<(T, Ended)> {
        let took = self.began.elapsed();
        let Group { status, processor_time, .. } = self.group;
        drop(self.group);
        let log = self.directory.with_extension("log");
        let output = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
        let ended = Ended { status, took, processor_time, output, log };
        if ended.succeeded() {
            let _ = (fs::remove_dir_all(&self.directory), fs::remove_file(&ended.log));
        }
        Ok((self.job.tag, ended))
    }
}

/// A directory for logs and temporary files. Its path is short, since that of a Unix socket has about 100 bytes at
/// most.
pub fn scratch(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("chronik-{name}-{}", std::process::id()))
}

/// The terminal's signals do not reach other process groups. From now on they make [`run`] end its processes and return.
pub fn end_on_signals() {
    extern "C" fn interrupt(_: libc::c_int) {
        INTERRUPTED.store(true, Ordering::Relaxed);
    }
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler only writes an atomic value.
        unsafe { libc::signal(signal, interrupt as extern "C" fn(libc::c_int) as libc::sighandler_t) };
    }
}

/// Whether a process may start beside the running ones.
pub fn fits(load: Load, running: &[Load], processors: usize) -> bool {
    let shares = |load: &Load| match load {
        Load::PerProcessor(count) => SHARES / count,
        Load::Background | Load::Alone => 0,
    };
    match load {
        _ if running.contains(&Load::Alone) => false,
        Load::Alone => running.is_empty(),
        Load::Background => running.iter().filter(|it| **it == Load::Background).count() < BACKGROUND_MAX,
        Load::PerProcessor(_) => running.iter().chain([&load]).map(shares).sum::<usize>() <= SHARES * processors,
    }
}

/// Runs the jobs with their files below `directory`, and reports the end of each. Of those that fit, the first starts first.
pub fn run<T>(
    jobs: Vec<Job<T>>,
    processors: usize,
    directory: &Path,
    mut report: impl FnMut(T, Ended) -> Result<()>,
) -> Result<()> {
    let mut has_succeeded = vec![false; jobs.len()];
    let mut waiting: BTreeMap<usize, Job<T>> = jobs.into_iter().enumerate().collect();
    let mut running: BTreeMap<usize, Running<T>> = BTreeMap::new();
    let mut has_room = true;
    while !INTERRUPTED.load(Ordering::Relaxed) {
        if std::mem::take(&mut has_room) {
            let mut loads: Vec<_> = running.values().map(|it| it.job.load).collect();
            let starting = waiting.extract_if(.., |_, job| {
                let starts = job.after.iter().all(|index| has_succeeded[*index]) && fits(job.load, &loads, processors);
                if starts {
                    loads.push(job.load);
                }
                starts
            });
            for (index, job) in starting {
                running.insert(index, Running::start(job, directory.join(index.to_string()))?);
            }
        }
        if running.is_empty() {
            // It stays if it has the files of a failure.
            let _ = fs::remove_dir(directory);
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
        for one in running.values_mut() {
            one.group.try_wait()?;
        }
        for (index, one) in running.extract_if(.., |_, it| it.is_over()) {
            let (tag, ended) = one.end()?;
            has_succeeded[index] = ended.succeeded();
            has_room = true;
            report(tag, ended)?;
        }
    }
    Err("the run was interrupted".into())
}
