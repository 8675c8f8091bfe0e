//! Rules about slow syncs and failed ones. A small library in C, which is loaded before the C library, takes the place of
//! `fsync` and `fdatasync` in the process that checks such a rule.

use crate::judge::{Judge, skip};
use crate::process::{self, started, temp_dir};
use crate::subject::whole;
use chronik_base::pending::Pending;
use chronik_base::wal::{WalEngine, WalError};
use chronik_conformance::wal::expect::Shown;
use chronik_conformance::wal::{Log, run_of};
use futures::FutureExt;
use futures::executor::block_on;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SOURCE: &str = include_str!("slow_disk.c");
/// How long a sync takes on the slow disk: much longer than any work of an engine that does not wait for it.
const SYNC_TAKES: Duration = Duration::from_millis(60);
/// The limit for calls on the slow disk. The limit of the contract, a millisecond, is that of rule p09.
const RETURNS_WITHIN: Duration = Duration::from_millis(30);
/// Number of calls of each kind, of which the fastest counts.
const CALLS: usize = 4;

/// The compiled library.
pub(crate) struct SlowDisk {
    _scratch: TempDir,
    library: PathBuf,
}

impl SlowDisk {
    /// # Errors
    /// The reason why rules that need it cannot be checked.
    pub fn build() -> Result<Self, String> {
        let scratch = tempfile::tempdir().map_err(|error| error.to_string())?;
        let (source, library) = (scratch.path().join("slow_disk.c"), scratch.path().join("slow_disk.so"));
        std::fs::write(&source, SOURCE).map_err(|error| error.to_string())?;
        // The machine that checks a plug-in may have an older compiler than the one that has built chronik.
        let mut compiler = Command::new("cc");
        compiler.args(["-std=c11", "-O1", "-w", "-fPIC", "-shared", "-o"]).arg(&library).arg(&source).arg("-ldl");
        match compiler.output() {
            Ok(output) if output.status.success() => Ok(Self { _scratch: scratch, library }),
            _ => Err("it needs a C compiler named cc, to build a library that makes syncs slow or fail".to_owned()),
        }
    }

    /// Loads the library into the command's process, after those that are loaded already, such as AddressSanitizer.
    pub fn put_under(&self, command: &mut Command) {
        let mut preloaded = std::env::var_os("LD_PRELOAD").filter(|before| !before.is_empty()).unwrap_or_default();
        if !preloaded.is_empty() {
            preloaded.push(":");
        }
        preloaded.push(&self.library);
        command.env("LD_PRELOAD", preloaded);
    }
}

/// The file that tells the library in this process what to do: three numbers, as in `slow_disk.c`.
struct Syncs(File);

impl Syncs {
    fn start() -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(std::env::temp_dir().join("syncs"))?;
        file.write_all_at(&[0; 24], 0)?;
        Ok(Self(file))
    }

    fn set(&self, number: u64, to: u64) {
        self.0.write_all_at(&to.to_ne_bytes(), number * 8).unwrap_or_else(|error| panic!("{error}"));
    }

    fn begun(&self) -> u64 {
        let mut begun = [0; 8];
        self.0.read_exact_at(&mut begun, 0).unwrap_or_else(|error| panic!("{error}"));
        u64::from_ne_bytes(begun)
    }

    fn delay(&self, by: Duration) {
        self.set(1, by.as_micros() as u64);
    }

    fn fail(&self, syncs: u64) {
        self.set(2, syncs);
    }
}

/// Makes the disk ready, and appends and syncs once, so that later syncs are those of the log itself.
fn opened(judge: &Judge) -> (Syncs, TempDir, chronik_plugin_host::PluginEngine, Log) {
    let syncs = Syncs::start().unwrap_or_else(|error| panic!("the disk cannot be made slow: {error}"));
    let temp_dir = temp_dir();
    let engine = started(judge, &temp_dir.path().join("data"));
    let log = block_on(async {
        let log = Log::open(&engine, 1).await;
        log.append(run_of(0, 1, 0, 0, 100)).await;
        log.sync().await;
        if syncs.begun() == 0 {
            skip("the engine does not sync with fsync or fdatasync of the C library".to_owned());
        }
        log
    });
    (syncs, temp_dir, engine, log)
}

pub(crate) fn failed_sync(judge: &Judge) {
    let (syncs, temp_dir, engine, log) = opened(judge);
    block_on(async {
        log.append(run_of(1, 1, 0, 0, 100)).await;
        syncs.fail(1);
        syncs.delay(SYNC_TAKES);
        // The host makes no calls after a failure, so the second call must be pending before.
        let begun = syncs.begun();
        let first = Pending::start(|done| log.wal.sync(log.state().end, done)).shared();
        while syncs.begun() == begun && first.clone().now_or_never().is_none() {
            std::thread::sleep(Duration::from_millis(1));
        }
        let second = log.try_sync(log.state().end).await;
        let failed = first.await;
        syncs.delay(Duration::ZERO);
        let advice = "return CK_FAILED, and refuse everything else until the log is opened again";
        let status = failed.as_ref().map_or_else(Shown::shown, |_| "CK_OK".to_owned());
        assert!(
            matches!(failed, Err(WalError::Failed(_))),
            "a sync of the disk has failed, but the call of `sync` returns {status}: {advice}"
        );
        assert!(
            second.is_err(),
            "a sync has failed, but a second call of `sync` that was pending returns CK_OK, although the data may be lost: {advice}"
        );
        syncs.fail(0);
        let refused = log.order(run_of(2, 1, 0, 0, 100));
        assert!(refused.is_err(), "a sync has failed, but the log takes another append: {advice}");
        let again = log.try_sync(log.state().end).await;
        assert!(
            again.is_err(),
            "a sync has failed, but the next one succeeds, although the data may be lost: {advice}"
        );
    });
    drop(log);
    let _may_fail = block_on(engine.close());
    drop(engine);
    let engine = started(judge, &temp_dir.path().join("data"));
    block_on(async {
        let log = Log::open(&engine, 1).await;
        assert!(log.state().end.0 >= 1, "a sync has failed, and the data that an earlier one had covered is gone");
        log.append(run_of(log.state().end.0, 1, 0, 0, 100)).await;
        log.sync().await;
    });
    if let Err(why) = block_on(engine.close()) {
        panic!("the disk works again, but the engine does not close: {}", whole(&why));
    }
}

pub(crate) fn returns_soon(judge: &Judge) {
    let (syncs, _temp_dir, engine, log) = opened(judge);
    syncs.delay(SYNC_TAKES);
    process::calls_return(&log, CALLS, RETURNS_WITHIN);
    let fastest = (0..CALLS).map(|_| {
        let began = Instant::now();
        block_on(log.append(run_of(log.state().end.0, 1, 0, 0, 100)));
        began.elapsed()
    });
    let fastest = fastest.min().unwrap_or_default();
    assert!(
        fastest < SYNC_TAKES,
        "a sync takes {SYNC_TAKES:?} here, and the fastest of {CALLS} appends took {fastest:?}: complete an append when it is \
         written, and sync only when `sync` is called"
    );
    syncs.delay(Duration::ZERO);
    process::closed(&engine);
}
