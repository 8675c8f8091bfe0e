//! Runs processes at the same time. Each has a time limit, a file for its output, a temporary directory, and a process group, so
//! that the brokers of a test end with it.

use crate::Result;
use crate::part::Load;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Most tests take a few milliseconds, so a longer pause would leave processors idle.
const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// Scripts get this time to clean up, between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(3);
/// The shares of one processor: divisible by each number in [`Load::PerProcessor`].
const SHARES: usize = 12;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

pub struct Job<T> {
    pub command: Command,
    pub load: Load,
    pub limit: Duration,
    pub tag: T,
}

pub struct Ended {
    /// `None` if it has reached its time limit.
    pub status: Option<ExitStatus>,
    pub took: Duration,
    pub output: String,
    /// The file with the output. It is kept, with the temporary directory, only after a failure.
    pub log: PathBuf,
}

impl Ended {
    pub fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }
}

/// The first process of a group. Dropping it ends the whole group.
struct Group(Child);

impl Group {
    fn signal(&self, signal: libc::c_int) {
        // SAFETY: the call takes no pointers. The id is not reused while the group has a member.
        unsafe { libc::killpg(self.0.id().cast_signed(), signal) };
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(libc::SIGTERM);
        let began = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) && began.elapsed() < GRACE {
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
        Ok(Self { job, group: Group(child), began: Instant::now(), directory })
    }

    fn end(self, status: Option<ExitStatus>) -> Result<(T, Ended)> {
        let took = self.began.elapsed();
        drop(self.group);
        let log = self.directory.with_extension("log");
        let ended = Ended { status, took, output: String::from_utf8_lossy(&fs::read(&log)?).into_owned(), log };
        if ended.succeeded() {
            let _ = (fs::remove_dir_all(&self.directory), fs::remove_file(&ended.log));
        }
        Ok((self.job.tag, ended))
    }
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
        // Each of them uses all processors.
        Load::Background => !running.contains(&Load::Background),
        Load::PerProcessor(_) => running.iter().chain([&load]).map(shares).sum::<usize>() <= SHARES * processors,
    }
}

/// Starts the jobs in their order, with their files below `directory`, and reports the end of each.
pub fn run<T>(
    jobs: Vec<Job<T>>,
    processors: usize,
    directory: &Path,
    mut report: impl FnMut(T, Ended) -> Result<()>,
) -> Result<()> {
    let mut queues: [VecDeque<_>; 2] =
        <(_, _)>::into(jobs.into_iter().enumerate().partition(|(_, job)| job.load == Load::Background));
    let mut running: Vec<Running<T>> = Vec::new();
    while !INTERRUPTED.load(Ordering::Relaxed) {
        for queue in &mut queues {
            while let Some((number, job)) = queue.pop_front_if(|(_, job)| {
                fits(job.load, &running.iter().map(|it| it.job.load).collect::<Vec<_>>(), processors)
            }) {
                running.push(Running::start(job, directory.join(number.to_string()))?);
            }
        }
        if running.is_empty() {
            // It stays if it has the files of a failure.
            let _ = fs::remove_dir(directory);
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
        for at in (0..running.len()).rev() {
            let status = running[at].group.0.try_wait()?;
            if status.is_some() || running[at].began.elapsed() > running[at].job.limit {
                let (tag, ended) = running.remove(at).end(status)?;
                report(tag, ended)?;
            }
        }
    }
    Err("the run was interrupted".into())
}
