//! Rules P: a plug-in's effects on its process, and the lifetimes of buffers, logs and engines.

use crate::judge::Judge;
use crate::platform::{self, open_files, status, threads};
use crate::subject::whole;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Inbox, Pending, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Run, Survives, WalEngine, WalError};
use chronik_conformance::wal::expect::{ok, same, same_bytes};
use chronik_conformance::wal::{Log, everything, run_of};
use chronik_plugin_host::{HostMinor, PluginEngine, PluginOptions, kept_appends};
use futures::executor::block_on;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time for threads to end and files to be closed.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);
/// The limit in the contract.
const RETURNS_WITHIN: Duration = Duration::from_millis(1);
/// Number of calls of each kind.
const RETURNS_OF: usize = 20;
/// Number of logs that are opened and closed by the rule about leaks.
const ROUNDS: u8 = 40;
/// Number of additional open files and threads that are tolerated over all logs, because pools may grow a little.
const SLACK: usize = 8;
/// The signals that the broker does not use, and that the runtime of a language may: those of faults, and those with which
/// Go interrupts its own threads. Only Linux checks them, so these are its numbers.
const RUNTIME_SIGNALS: [i32; 11] = [
    libc::SIGILL,
    libc::SIGTRAP,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGSEGV,
    libc::SIGPIPE,
    SIGSTKFLT,
    libc::SIGCHLD,
    libc::SIGURG,
    libc::SIGPROF,
    libc::SIGSYS,
];
const SIGSTKFLT: i32 = 16;

pub(crate) fn temp_dir() -> TempDir {
    tempfile::tempdir().unwrap_or_else(|error| panic!("no directory for temporary files: {error}"))
}

pub(crate) fn started(judge: &Judge, directory: &Path) -> PluginEngine {
    judge.subject.start(directory).unwrap_or_else(|error| panic!("{}", whole(&error)))
}

pub(crate) fn closed(engine: &PluginEngine) {
    if let Err(error) = block_on(engine.close()) {
        panic!("the engine does not close: {}", whole(&error));
    }
}

/// Makes some calls of each kind.
fn work(engine: &PluginEngine, number: u8) {
    block_on(async {
        let log = Log::open(engine, number).await;
        log.fill(20).await;
        log.sync().await;
        log.read_all(log.state().start).await;
        ok(log.put(&[("key", Some("value"))]).await, "meta_put");
        ok(log.truncate_prefix(log.state().start.0 + 3).await, "truncate_prefix");
        ok(log.close().await, "log_close");
    });
}

pub(crate) fn loads(judge: &Judge) {
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    closed(&engine);
}

pub(crate) fn newer_host(judge: &Judge) {
    use_in_turns(judge, HostMinor::Later);
}

pub(crate) fn older_host(judge: &Judge) {
    use_in_turns(judge, HostMinor::Earliest);
}

/// This host and one of another minor version use the same log in turns. If the engine's data survives its end, each
/// must find the data of the other.
fn use_in_turns(judge: &Judge, other: HostMinor) {
    let temp_dir = temp_dir();
    let directory = temp_dir.path().join("data");
    let mut kept = 0;
    for turn in 0..4 {
        let minor = if turn % 2 == 0 { other } else { HostMinor::Own };
        let engine = judge.subject.start_by(minor, &directory).unwrap_or_else(|error| panic!("{}", whole(&error)));
        work(&engine, 1);
        block_on(async {
            let log = Log::open(&engine, 2).await;
            let there = log.read_all(log.state().start).await.len();
            same(there, kept, format_args!("the number of bytes that host {turn} finds in the log"));
            log.fill(10).await;
            kept = log.read_all(log.state().start).await.len();
        });
        if engine.capabilities().survives == Survives::Nothing {
            kept = 0;
        }
        closed(&engine);
    }
}

pub(crate) fn buffers_stay(judge: &Judge) {
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    let (log, all) = block_on(async {
        let log = Log::open(&engine, 1).await;
        log.fill(50).await;
        let all = log.read_all(Offset(0)).await.to_bytes().to_vec();
        (log, bytes::Bytes::from(all).into())
    });
    let held = block_on(log.read(everything(Offset(0)))).bytes;
    block_on(async {
        log.fill(50).await;
        ok(log.reset(0).await, "reset");
        log.append(run_of(0, 1, 0, 0, 20_000)).await;
        ok(log.close().await, "log_close");
    });
    same_bytes(&held, &all, "the buffer of a read that was not released before reset and log_close");
    drop(log);
    closed(&engine);
    drop(engine);
    same_bytes(&held, &all, "the buffer of a read that was not released before engine_close");
}

fn number_in(status: &BTreeMap<String, String>, name: &str) -> u64 {
    status.get(name).and_then(|text| u64::from_str_radix(text, 16).ok()).unwrap_or(0)
}

/// The signals of a mask in a `status` file. Real-time signals (above 31) are not checked.
fn signals_in(mask: u64) -> Vec<i32> {
    (1..32).filter(|signal| mask >> (signal - 1) & 1 == 1).collect()
}

/// Waits until `holds` succeeds. Panics with its error after [`SETTLED_WITHIN`].
fn wait_until_ok(mut holds: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();
    loop {
        match holds() {
            Ok(()) => return,
            Err(why) if began.elapsed() > SETTLED_WITHIN => panic!("{why}"),
            Err(_) => thread::sleep(Duration::from_millis(20)),
        }
    }
}

pub(crate) fn signals(judge: &Judge) {
    platform::skip_if_hidden("the signals that threads block");
    let may_pass = |signal: &i32| [libc::SIGKILL, libc::SIGSTOP].contains(signal) || RUNTIME_SIGNALS.contains(signal);
    // The host's own thread is excluded by name. A thread of a plug-in may inherit the name of the thread that started
    // it, but the host's threads for calls end soon.
    let temp_dir = temp_dir();
    let before = threads();
    let engine = started(judge, &temp_dir.path().join("data"));
    work(&engine, 1);
    let log = block_on(Log::open(&engine, 2));
    block_on(log.fill(5));
    wait_until_ok(|| {
        for thread in threads().into_iter().filter(|thread| !before.contains(thread)) {
            let is = status(&thread);
            let name = is.get("Name").cloned().unwrap_or_default();
            let mut open = signals_in(!number_in(&is, "SigBlk"));
            open.retain(|signal| !may_pass(signal));
            if !is.is_empty() && name != "plugin-reaper" && !open.is_empty() {
                return Err(format!("a thread named {name:?} lets signals through: expected none, found {open:?}"));
            }
        }
        Ok(())
    });
    closed(&engine);
}

/// What a plug-in must not change, without the signals that are exempt.
fn process_state(exempt: &[i32]) -> [(&'static str, String); 7] {
    let is = platform::own_status();
    let signals = |field: &str| signals_in(number_in(&is, field));
    let checked =
        |field: &str| format!("{:?}", Vec::from_iter(signals(field).iter().filter(|it| !exempt.contains(it))));
    let survives_sigpipe = ["SigIgn", "SigCgt"].iter().any(|field| signals(field).contains(&libc::SIGPIPE));
    let directory = std::env::current_dir().map(|path| path.display().to_string()).unwrap_or_default();
    [
        ("the working directory", directory),
        ("the umask", is.get("Umask").cloned().unwrap_or_default()),
        ("the locale", chronik_plugin_host::locale()),
        ("signals that are ignored", checked("SigIgn")),
        ("signals that are caught", checked("SigCgt")),
        ("whether the process survives SIGPIPE", survives_sigpipe.to_string()),
        ("child processes", platform::children()),
    ]
}

fn is_unchanged(before: &[(&str, String)], exempt: &[i32], when: &str) {
    for ((what, before), (_, now)) in before.iter().zip(process_state(exempt)) {
        same(&now, before, format_args!("{what} {when}"));
    }
}

pub(crate) fn process_is_unchanged(judge: &Judge) {
    let temp_dir = temp_dir();
    let before = process_state(&RUNTIME_SIGNALS);
    let options = PluginOptions::new(judge.subject.library.clone(), temp_dir.path().to_owned());
    PluginEngine::inspect(options).unwrap_or_else(|error| panic!("{}", whole(&error)));
    is_unchanged(&before, &RUNTIME_SIGNALS, "after the library was loaded");
    let before = process_state(&[]);
    let engine = started(judge, &temp_dir.path().join("data"));
    work(&engine, 1);
    is_unchanged(&before, &[], "while the engine runs");
    closed(&engine);
    is_unchanged(&before, &[], "after engine_close");
    platform::skip_if_hidden("the umask, signal handlers and child processes");
}

pub(crate) fn leaks(judge: &Judge) {
    let kept = kept_appends();
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    work(&engine, 1);
    let (mut files, mut running) = (usize::MAX, usize::MAX);
    // Threads of calls that have just returned may still exist.
    wait_until_ok(|| {
        let still = (open_files(), threads().len()) == (files, running);
        (files, running) = (open_files(), threads().len());
        if still { Ok(()) } else { Err("the engine keeps changing its files and threads".to_owned()) }
    });
    for round in 0..ROUNDS {
        work(&engine, 2 + round);
    }
    wait_until_ok(|| {
        let (more_files, more_threads) = (open_files().saturating_sub(files), threads().len().saturating_sub(running));
        let retained = engine.retained_bytes();
        if more_files <= SLACK && more_threads <= SLACK && retained == 0 {
            return Ok(());
        }
        Err(format!(
            "after {ROUNDS} logs that were closed there are {more_files} more open files, {more_threads} more threads, and \
             {retained} bytes handed out"
        ))
    });
    closed(&engine);
    drop(engine);
    // Checked after the close, because an engine may keep the bytes of its logs in memory until then.
    wait_until_ok(|| match kept_appends().saturating_sub(kept) {
        0 => Ok(()),
        more => Err(format!("the engine is closed, but there are {more} appends whose bytes it has kept")),
    });
    platform::skip_if_hidden("the threads of a process");
}

pub(crate) fn engines_apart(judge: &Judge) {
    let temp_dir = temp_dir();
    let one = started(judge, &temp_dir.path().join("one"));
    let other = started(judge, &temp_dir.path().join("other"));
    block_on(async {
        let (log, another) = (Log::open(&one, 1).await, Log::open(&other, 1).await);
        log.fill(30).await;
        same(another.state().end.0, 0, "ck_state.end of a log after appends to that of another engine");
        another.fill(7).await;
        let small = another.read_all(Offset(0)).await;
        same_bytes(&another.read(everything(Offset(0))).await.bytes, &small, "a large read, compared with small ones");
        Log::open(&other, 9).await;
        same(ok(one.list().await, "engine_list").len(), 1, "the number of logs of engine_list");
    });
    closed(&one);
    block_on(async {
        let log = Log::open(&other, 1).await;
        log.fill(5).await;
    });
    closed(&other);
}

pub(crate) fn returns_soon(judge: &Judge) {
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    let log = block_on(Log::open(&engine, 1));
    calls_return(&log, RETURNS_OF, RETURNS_WITHIN);
    closed(&engine);
}

/// Measures how long calls take to return, including those that complete after a disk write. Only the fastest of many
/// calls counts, because other work on the machine can delay some calls, but not all.
pub(crate) fn calls_return(log: &Log, calls: usize, within: Duration) {
    let mut fastest = BTreeMap::new();
    for _ in 0..calls {
        let mut inside = |name: &'static str, began: Instant| {
            let took = began.elapsed();
            fastest.entry(name).and_modify(|least: &mut Duration| *least = took.min(*least)).or_insert(took);
        };
        let state = log.state();
        let run = run_of(state.end.0, 1, 0, 0, 16 << 10);
        let began = Instant::now();
        let append = log.order(run);
        inside("append", began);
        log.wal.write_queued();
        ok(block_on(ok(append, "append")), "the completion of append");
        let range = everything(state.start);
        macro_rules! inside {
            ($($name:literal: $call:expr;)*) => {$(
                let began = Instant::now();
                let pending = Pending::start($call);
                inside($name, began);
                if let Err(error) = block_on(pending) {
                    panic!("{} does not work: {}", $name, whole(&error));
                }
            )*};
        }
        inside! {
            "sync": |done| log.wal.sync(state.end + 1, done);
            "read": |done| log.wal.read(range, done);
            "truncate_prefix": |done| log.wal.truncate_prefix(state.end, done);
            "offset_for_timestamp": |done| log.wal.offset_for_timestamp(Timestamp(0), done);
            "meta_put": |done| log.wal.meta_put(vec![("key".into(), Some("value".into()))], done);
            "meta_get": |done| log.wal.meta_get("key", done);
        }
    }
    let slow: Vec<_> = fastest.iter().filter(|(_, least)| **least > within).collect();
    assert!(
        slow.is_empty(),
        "the fastest of {calls} calls took too long to return: {slow:?}; return CK_PENDING, and let a thread of the plug-in wait \
         for the disk"
    );
}

/// Receives and counts the results of calls that have no other receiver.
#[derive(Default)]
struct DiscardedResults {
    begun: AtomicUsize,
    ended: AtomicUsize,
    failed: AtomicUsize,
}

impl<T: Send> Inbox<Result<T, WalError>> for DiscardedResults {
    fn deliver(&self, _token: u64, outcome: Result<T, WalError>) {
        self.failed.fetch_add(usize::from(matches!(outcome, Err(WalError::Failed(_)))), Ordering::SeqCst);
        self.ended.fetch_add(1, Ordering::SeqCst);
    }
}

impl DiscardedResults {
    fn begin<T: Send>(self: &Arc<Self>, call: impl FnOnce(Done<Result<T, WalError>>) -> Started<Result<T, WalError>>) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        if let Started::Now(outcome) = call(Done::new(self.clone(), 0)) {
            self.deliver(0, outcome);
        }
    }

    fn append(self: &Arc<Self>, log: &Log, run: Run) {
        self.begin(|done| log.wal.append(run, done).unwrap_or_else(|_| Started::Now(Err(WalError::Full))));
    }
}

pub(crate) fn cancelled(judge: &Judge) {
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    block_on(async {
        let log = Log::open(&engine, 1).await;
        let calls = Arc::new(DiscardedResults::default());
        for round in 0..200 {
            let base = log.state().end.0;
            calls.append(&log, run_of(base, 1, 0, 0, 300));
            calls.begin(|done| log.wal.sync(Offset(base), done));
            calls.begin(|done| log.wal.read(everything(Offset(0)), done));
            if round % 10 == 0 {
                log.wal.write_queued();
                calls.begin(|done| log.wal.truncate_prefix(Offset(base / 2), done));
            }
        }
        log.wal.write_queued();
        log.sync().await;
        let end = log.state().end;
        same(end.0, 200, "ck_state.end");
        for _ in 0..50 {
            calls.begin(|done| log.wal.read(everything(Offset(100)), done));
        }
        let closed = log.close().await;
        let of = |count: &AtomicUsize| count.load(Ordering::SeqCst);
        let (begun, ended, failed) = (of(&calls.begun), of(&calls.ended), of(&calls.failed));
        ok(closed, "log_close");
        assert!(
            ended == begun && failed == 0,
            "the log is closed; of {begun} calls {ended} have ended, {failed} failed"
        );
        let log = Log::open(&engine, 1).await;
        same(log.state().end, end, "ck_state.end after log_open");
        log.read_all(log.state().start).await;
    });
    closed(&engine);
    wait_until_ok(|| match engine.retained_bytes() {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes of unused buffers are not released")),
    });
}
