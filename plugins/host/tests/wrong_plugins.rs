//! Plug-ins with one fault each. Every fault must be reported as an error and must not end the process.

use bytes::Bytes;
use chronik_base::causes::with_causes;
use chronik_base::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_base::payload::Payload;
use chronik_base::pending::Pending;
use chronik_base::time::Timestamp;
use chronik_base::wal::{Appended, OpenMode, OpenOptions, ReadRange, Refused, Run, Wal, WalEngine, WalError};
use chronik_plugin_host::{PluginEngine, PluginOptions, StartError};
use futures::executor::block_on;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;
use tempfile::TempDir;

fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("a directory for temporary files is there")
}

fn compile(source: &str, define: &[&str], into: &Path) {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let compiled = Command::new("cc")
        .args(["-std=c23", "-O1", "-Wall", "-fPIC", "-shared", "-pthread", "-I"])
        .arg(here.join("../abi/include"))
        .arg("-I")
        .arg(here.join("../examples/plain-c"))
        .args(define)
        .arg(here.join("tests/wrong").join(source))
        .arg("-o")
        .arg(into)
        .status();
    assert!(compiled.is_ok_and(|status| status.success()), "a C compiler named cc builds {source}");
}

fn options_with_long_deadlines(path: PathBuf, data: &Path) -> PluginOptions {
    PluginOptions {
        lifecycle_timeout: Duration::from_secs(60),
        call_timeout: Duration::from_secs(60),
        ..PluginOptions::new(path, data.join("data"))
    }
}

fn refused(options: PluginOptions) -> String {
    match PluginEngine::start(options) {
        Ok(_) => panic!("it starts"),
        Err(error) => with_causes(&error),
    }
}

#[test]
fn a_file_that_is_no_plugin_is_refused_before_it_is_loaded() {
    let temp_dir = temp_dir();
    let at = |name: &str, content: &[u8]| {
        let path = temp_dir.path().join(name);
        fs::write(&path, content).expect("written");
        path
    };
    let refused = |path: PathBuf| refused(options_with_long_deadlines(path, temp_dir.path()));
    assert!(refused("relative.so".into()).contains("not absolute"));
    assert!(refused(temp_dir.path().join("missing.so")).contains("cannot be read"));
    assert!(refused(temp_dir.path().to_owned()).contains("not a regular file"));
    assert!(refused(at("text.so", b"#!/bin/sh\n")).contains("not a shared library"));
    assert!(refused(at("empty.so", b"")).contains("not a shared library"));

    let good = temp_dir.path().join("good.so");
    compile("calls.c", &[], &good);
    let content = fs::read(&good).expect("read");
    if cfg!(target_os = "linux") {
        let mut other = content.clone();
        other[18] = 243;
        assert!(refused(at("riscv.so", &other)).contains("another machine (ELF machine 243"));
        let mut narrow = content.clone();
        narrow[4] = 1;
        assert!(refused(at("narrow.so", &narrow)).contains("another machine"));
    }
    assert!(refused(at("cut.so", &content[..content.len() / 3])).contains("is cut off"));

    fs::set_permissions(&good, fs::Permissions::from_mode(0o666)).expect("changed");
    assert!(refused(good.clone()).contains("may be written by others (mode 666)"));
    fs::set_permissions(&good, fs::Permissions::from_mode(0o600)).expect("changed");
    fs::set_permissions(temp_dir.path(), fs::Permissions::from_mode(0o777)).expect("changed");
    assert!(refused(good.clone()).contains("may be written by others (mode 777)"));
    fs::set_permissions(temp_dir.path(), fs::Permissions::from_mode(0o700)).expect("changed");

    let pinned = PluginOptions { sha256: Some([7; 32]), ..options_with_long_deadlines(good.clone(), temp_dir.path()) };
    let text = match PluginEngine::start(pinned) {
        Err(error) => error.to_string(),
        Ok(_) => panic!("another file than the one that was pinned is loaded"),
    };
    assert!(text.contains(&"07".repeat(32)), "{text}");
    let engine =
        PluginEngine::start(options_with_long_deadlines(good, temp_dir.path())).expect("and as it is, it starts");
    assert_eq!(engine.info().name, "plain-c");
}

#[test]
fn an_unusable_table_is_refused_before_any_function_is_called() {
    let temp_dir = temp_dir();
    for (wrong, sentence) in [
        ("return NULL", "refused to work with this broker"),
        ("table.magic = 5", "magic number: 0x0000000000000005"),
        ("table.abi_major = 0", "version 0 of the interface, this broker 1: build it again"),
        ("table.abi_major = 2", "it needs a newer broker"),
        ("table.struct_size = 200", "200 bytes, but that of version 1.0 has 240"),
        ("table.capabilities = CK_CAP_SEGMENTS", "no function `segments`"),
        ("table.capabilities = CK_CAP_SET_ASIDE", "no function `log_set_aside`"),
        ("table.capabilities = table.required = UINT64_C(1)<<40", "does not have (bits 0x10000000000)"),
        ("table.required = CK_CAP_SEGMENTS", "does not have itself"),
        ("table.name.at = NULL", "name is not short text"),
    ] {
        let library = temp_dir.path().join(format!("{}.so", sentence.len()));
        compile("table.c", &[&format!("-DWRONG={wrong}")], &library);
        let text = refused(options_with_long_deadlines(library.clone(), temp_dir.path()));
        assert!(text.contains(sentence), "{wrong}: {text}");
        fs::remove_file(library).expect("removed");
    }
    // The host must not read beyond the size that the table declares.
    let library = temp_dir.path().join("beyond.so");
    let beyond =
        "table.struct_size = 240, table.capabilities = CK_CAP_SET_ASIDE, table.log_set_aside = (void *)never_start";
    compile("table.c", &[&format!("-DWRONG={beyond}")], &library);
    assert!(refused(options_with_long_deadlines(library, temp_dir.path())).contains("no function `log_set_aside`"));
    for function in [
        "engine_start",
        "engine_close",
        "engine_list",
        "engine_usage",
        "log_open",
        "log_delete",
        "log_state",
        "append",
        "sync",
        "read",
        "truncate_suffix",
        "truncate_prefix",
        "reset",
        "offset_for_timestamp",
        "meta_put",
        "meta_get",
        "log_close",
        "log_release",
    ] {
        let library = temp_dir.path().join(format!("{function}.so"));
        compile("table.c", &[&format!("-DWRONG=table.{function} = NULL")], &library);
        let text = refused(options_with_long_deadlines(library, temp_dir.path()));
        assert!(text.contains(&format!("no function `{function}`")), "{function}: {text}");
    }
    let library = temp_dir.path().join("symbol.so");
    compile("table.c", &["-DNO_SYMBOL", "-w"], &library);
    assert!(refused(options_with_long_deadlines(library, temp_dir.path())).contains("no symbol chronik_plugin_v1"));
}

static CALLS: LazyLock<(TempDir, PathBuf)> = LazyLock::new(|| {
    let temp_dir = temp_dir();
    let library = temp_dir.path().join("calls.so");
    compile("calls.c", &[], &library);
    (temp_dir, library)
});

/// The fault is a global variable of the plug-in, so the tests run one at a time.
static SERIAL: std::sync::Mutex<()> = std::sync::Mutex::new(());

type Serial = std::sync::MutexGuard<'static, ()>;

struct Wrong {
    serial: Option<Serial>,
    _temp_dir: TempDir,
    engine: PluginEngine,
}

fn options(fault: &str, temp_dir: &Path) -> PluginOptions {
    PluginOptions {
        options: fault.into(),
        call_timeout: Duration::from_millis(300),
        lifecycle_timeout: Duration::from_millis(1500),
        ..options_with_long_deadlines(CALLS.1.clone(), temp_dir)
    }
}

fn start(fault: &str) -> Result<Wrong, StartError> {
    start_with(fault, |options| options)
}

/// With a long deadline, for calls that must not time out on a busy machine.
fn start_with_long_deadlines(fault: &str) -> Result<Wrong, StartError> {
    let long = Duration::from_secs(60);
    start_with(fault, |options| PluginOptions { call_timeout: long, lifecycle_timeout: long, ..options })
}

fn start_with(fault: &str, with: impl FnOnce(PluginOptions) -> PluginOptions) -> Result<Wrong, StartError> {
    start_locked(SERIAL.lock().unwrap_or_else(std::sync::PoisonError::into_inner), fault, with)
}

fn start_locked(
    serial: Serial,
    fault: &str,
    with: impl FnOnce(PluginOptions) -> PluginOptions,
) -> Result<Wrong, StartError> {
    let temp_dir = temp_dir();
    let engine = PluginEngine::start(with(options(fault, temp_dir.path())))?;
    Ok(Wrong { serial: Some(serial), _temp_dir: temp_dir, engine })
}

fn run(base: i64) -> Run {
    Run {
        base: Offset(base),
        next_offset: Offset(base + 1),
        epoch: LeaderEpoch(0),
        max_timestamp: Timestamp(base),
        bytes: Payload::from(Bytes::from_static(b"sixteen letters.")),
    }
}

impl Wrong {
    fn open(&self) -> Arc<dyn Wal> {
        let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };
        let id = LogId { topic: TopicId([1; 16]), partition: 0 };
        block_on(self.engine.open(id, options)).expect("it opens")
    }

    /// Closes the engine and starts the next one, without another test in between: the plug-in keeps static data.
    fn restart(mut self, fault: &str) -> Result<Wrong, StartError> {
        let serial = self.serial.take().expect("it is held until the drop");
        drop(self);
        start_locked(serial, fault, |options| options)
    }
}

impl Drop for Wrong {
    /// Closes the engine before the lock is released. An engine that is only dropped closes later, and its fault would
    /// affect the next test.
    fn drop(&mut self) {
        let _as_it_pleases = block_on(self.engine.close());
    }
}

fn append(wal: &dyn Wal, base: i64) -> Result<Pending<Result<Appended, WalError>>, Refused> {
    let mut why = None;
    let pending = Pending::start(|done| match wal.append(run(base), done) {
        Ok(started) => started,
        Err(rejected) => {
            assert_eq!(rejected.run, run(base), "a refused run comes back as it was");
            why = Some(rejected.why);
            chronik_base::pending::Started::Later
        }
    });
    why.map_or(Ok(pending), Err)
}

fn sync(wal: &dyn Wal) -> Result<Offset, WalError> {
    block_on(Pending::start(|done| wal.sync(Offset(1), done)))
}

fn read(wal: &dyn Wal) -> Result<chronik_base::wal::Chunk, WalError> {
    let range = ReadRange { from: Offset(0), upto: Offset(i64::MAX), max_bytes: 1 << 20, min_one: true };
    block_on(Pending::start(|done| wal.read(range, done)))
}

/// Checks that the log is out of service and reports this reason.
fn assert_out_of_service(wal: &dyn Wal, sentence: &str) {
    assert!(matches!(append(wal, 100), Err(Refused::Failed)), "{sentence}: it accepts appends");
    match sync(wal) {
        Err(error @ WalError::Failed(_)) => {
            let text = with_causes(&error);
            assert!(text.contains(sentence) && text.contains("plain-c 1.0.0"), "{text} instead of {sentence}");
        }
        other => panic!("{sentence}: {other:?}"),
    }
}

#[test]
fn a_log_whose_plugin_appends_wrongly_is_out_of_service() {
    for (fault, sentence, acknowledged) in [
        ("appends twice", "completed a call twice", Some(true)),
        ("keeps and appends twice", "completed a call twice", Some(true)),
        ("appends never", "has not completed `append` within 300ms", Some(false)),
        ("answers both ways", "completed a call that it also answered at once", Some(true)),
        ("writes less", "completed an append up to 1 with the written end 0", Some(false)),
        ("writes more", "with the written end 101", Some(false)),
        ("completes with nothing", "something that is not a result", Some(false)),
        ("refuses for nothing", "refused an append for no reason it may have (status -11)", None),
        ("is ready unasked", "said `ready` without having said BUSY", Some(false)),
    ] {
        let wrong = start(fault).expect("it starts");
        let wal = wrong.open();
        match append(&*wal, 0) {
            Ok(pending) => assert_eq!(Some(block_on(pending).is_ok()), acknowledged, "{fault}"),
            Err(why) => assert_eq!((why, acknowledged), (Refused::Failed, None), "{fault}"),
        }
        assert_out_of_service(&*wal, sentence);
        assert!(block_on(wrong.engine.close()).is_ok(), "{fault}: the engine must still close");
    }
}

#[test]
fn a_log_whose_plugin_syncs_reads_or_reports_wrongly_is_out_of_service() {
    for (fault, sentence) in [
        ("syncs nothing", "was asked to sync up to 1 and says that 0 is durable"),
        ("fails to sync", "failed in `sync`: the disk says no"),
        ("panics", "panicked in `sync`: index out of bounds"),
        ("answers oddly", "answered `sync` with status -99"),
        ("syncs never", "has not completed `sync` within 300ms"),
        ("syncs late", "has not completed `sync` within 300ms"),
    ] {
        let wrong = start(fault).expect("it starts");
        let wal = wrong.open();
        assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
        assert!(matches!(sync(&*wal), Err(WalError::Failed(_))), "{fault}");
        assert_out_of_service(&*wal, sentence);
        assert!(block_on(wrong.engine.close()).is_ok(), "{fault}: the engine must still close");
    }
    for (fault, sentence) in [
        ("reads beyond", "with 64 bytes from 0 up to 1000000"),
        ("reads backwards", "with 64 bytes from 0 up to -5"),
        ("reads nowhere", "gives a slice of 64 bytes at 0x0"),
        ("says durable too much", "is durable up to 6"),
        ("says too short an end", "ends at 0"),
    ] {
        let wrong = start(fault).expect("it starts");
        let wal = wrong.open();
        assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
        wal.state();
        assert!(matches!(read(&*wal), Err(WalError::Failed(_))), "{fault}");
        assert_out_of_service(&*wal, sentence);
    }
}

#[test]
fn reads_of_wrong_data_fail() {
    let serial = SERIAL.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let temp_dir = temp_dir();
    let verify = |_from: Offset, chunk: &chronik_base::wal::Chunk| {
        if chunk.bytes.to_bytes().starts_with(b"sixteen") { Ok(()) } else { Err("no batch".to_owned()) }
    };
    let options = PluginOptions { verify: Some(Arc::new(verify)), ..options("reads junk", temp_dir.path()) };
    let wrong =
        Wrong { serial: Some(serial), engine: PluginEngine::start(options).expect("it starts"), _temp_dir: temp_dir };
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    assert!(matches!(read(&*wal), Err(WalError::Corrupt { offset: Offset(0) })));
    assert_out_of_service(&*wal, "returned wrong records for a read from offset 0: no batch");
}

#[test]
fn an_invalid_context_has_no_effect() {
    let wrong = start("makes contexts up").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    assert!(sync(&*wal).is_ok());
}

/// Bytes that make a call when they are dropped.
struct CallOnDrop(Arc<dyn Wal>, mpsc::Sender<bool>);

impl AsRef<[u8]> for CallOnDrop {
    fn as_ref(&self) -> &[u8] {
        b"bytes"
    }
}

impl Drop for CallOnDrop {
    fn drop(&mut self) {
        let _nobody_waits_any_more = self.1.send(sync(&*self.0).is_ok());
    }
}

/// Like an engine that copies the bytes, which is allowed.
#[test]
fn bytes_released_before_the_append_completes_may_call_the_log_when_dropped() {
    let wrong = start("releases before it completes").expect("it starts");
    let wal = wrong.open();
    let (going, gone) = mpsc::channel();
    let bytes = Bytes::from_owner(CallOnDrop(wal.clone(), going));
    let appending = std::thread::spawn(move || {
        let run = Run { bytes: bytes.into(), ..run(0) };
        block_on(Pending::start(|done| wal.append(run, done).expect("taken"))).is_ok()
    });
    assert_eq!(gone.recv_timeout(Duration::from_secs(60)), Ok(true), "the call in the drop blocked");
    assert!(appending.join().expect("no panic"));
}

#[test]
fn kept_bytes_stay_valid_until_release_except_a_short_first_slice() {
    let wrong = start("reads what came kept").expect("it starts");
    let wal = wrong.open();
    let records = [(); 3].map(|()| Bytes::from(vec![7; 1_000]));
    for (base, records) in records.iter().enumerate() {
        let mut bytes = Payload::copied(&[1; 61]);
        bytes.push(records.clone());
        let run = Run { bytes, ..run(base as i64) };
        assert!(block_on(Pending::start(|done| wal.append(run, done).expect("taken"))).is_ok());
    }
    // The plug-in keeps the bytes of one append at a time.
    assert_eq!(records.map(|records| records.is_unique()), [true, true, false]);
}

#[test]
fn a_busy_log_refuses_appends_until_ready() {
    let wrong = start("is busy").expect("it starts");
    let wal = wrong.open();
    let first = append(&*wal, 0).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(append(&*wal, 1).err(), Some(Refused::Busy));
    assert_eq!(append(&*wal, 1).err(), Some(Refused::Busy), "the plug-in must not be called before `ready`");
    assert!(sync(&*wal).is_ok(), "this completes the first append and calls `ready`");
    assert!(block_on(first).is_ok());
    assert!(append(&*wal, 1).is_ok_and(|pending| block_on(pending).is_ok()));
}

#[test]
fn a_ready_may_come_before_its_busy_has_returned_but_not_twice() {
    let wrong = start("is ready early").expect("it starts");
    let wal = wrong.open();
    let first = append(&*wal, 0).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(append(&*wal, 1).err(), Some(Refused::Busy));
    assert!(sync(&*wal).is_ok(), "this completes the first append");
    assert!(block_on(first).is_ok());
    assert!(append(&*wal, 1).is_ok_and(|pending| block_on(pending).is_ok()));
    drop((wal, wrong));

    let wrong = start("is ready twice").expect("it starts");
    let wal = wrong.open();
    let first = append(&*wal, 0).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(append(&*wal, 1).err(), Some(Refused::Busy));
    assert!(sync(&*wal).is_err(), "the log goes out of service during this call");
    assert!(block_on(first).is_ok(), "the append had completed before");
    assert_out_of_service(&*wal, "said `ready` without having said BUSY");
}

/// The caller retries and gets an error in the end.
#[test]
fn a_busy_whose_ready_never_comes_takes_the_log_out_of_service() {
    for fault in ["is busy for ever", "is busy alone for ever"] {
        let wrong = start(fault).expect("it starts");
        let wal = wrong.open();
        let first = append(&*wal, 0);
        let waits = first.is_ok();
        assert_eq!(
            waits,
            fault == "is busy for ever",
            "the other fault returns BUSY for the first append, without any pending ones"
        );
        let began = std::time::Instant::now();
        loop {
            match append(&*wal, 1).err() {
                Some(Refused::Busy) => {}
                Some(Refused::Failed) => break,
                other => panic!("{fault}: {other:?}"),
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{fault}: it stays busy");
            std::thread::sleep(Duration::from_millis(20));
        }
        if let Ok(first) = first {
            assert!(block_on(first).is_err(), "the plug-in never completes this append");
        }
        // The deadlines of the append and of `ready` start at the same time, so either may expire first.
        let sync = sync(&*wal).err().map(|error| with_causes(&error)).unwrap_or_default();
        let is_told = |sentence: &str| sync.contains(sentence);
        let of_ready = is_told("said BUSY, and has not said `ready` within 300ms");
        assert!(of_ready || waits && is_told("has not completed `append` within 300ms"), "{fault}: {sync}");
        assert!(block_on(wrong.engine.close()).is_ok(), "{fault}: the engine must still close");
    }
}

#[test]
fn pending_appends_respect_the_plugins_limits() {
    for (fault, fit) in [("appends never", 8), ("takes few bytes", 2)] {
        let wrong = start_with_long_deadlines(fault).expect("it starts");
        let wal = wrong.open();
        let begun: Vec<_> = (0..fit).map(|base| append(&*wal, base)).collect();
        assert!(begun.iter().all(Result::is_ok), "{fault}: {fit} appends must be accepted");
        assert_eq!(append(&*wal, fit).err(), Some(Refused::Busy), "{fault}: the host must refuse it without a call");
        drop(begun);
        assert!(block_on(wrong.engine.close()).is_ok(), "{fault}: the engine must still close");
    }
}

/// The log output of this process so far.
static LOGGED: LazyLock<Arc<std::sync::Mutex<Vec<u8>>>> = LazyLock::new(|| {
    let lines = Arc::new(std::sync::Mutex::new(Vec::new()));
    let into = lines.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || Lines(into.clone()));
    assert!(subscriber.try_init().is_ok(), "no other subscriber is set");
    lines
});

struct Lines(Arc<std::sync::Mutex<Vec<u8>>>);

impl std::io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn logged() -> String {
    let lines = std::mem::take(&mut *LOGGED.lock().unwrap_or_else(std::sync::PoisonError::into_inner));
    String::from_utf8_lossy(&lines).into_owned()
}

#[test]
fn completions_after_the_close_are_ignored_and_logged() {
    LazyLock::force(&LOGGED);
    for (fault, completes, sentences) in [
        ("syncs late", false, &["completes a call after its time"][..]),
        // Whether the log is still known depends on whether another call uses the slot now.
        ("completes again when closed", true, &["completed a call twice", "completes a call that is not pending"]),
    ] {
        let wrong = start(fault).expect("it starts");
        logged();
        let wal = wrong.open();
        assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
        assert_eq!(sync(&*wal).is_ok(), completes, "{fault}");
        assert!(block_on(Pending::start(|done| wal.close(done))).is_ok(), "{fault}: the log closes");
        assert!(block_on(wrong.engine.close()).is_ok(), "{fault}: the callback comes during this close");
        let said = logged();
        assert!(sentences.iter().any(|sentence| said.contains(sentence)), "{fault}: it is not logged: {said}");
    }
}

#[test]
fn a_pending_append_keeps_its_closed_log_allocated() {
    LazyLock::force(&LOGGED);
    let wrong = start_with_long_deadlines("leaves an append").expect("it starts");
    let wal = wrong.open();
    let Ok(left) = append(&*wal, 0) else { panic!("the append is accepted") };
    assert!(block_on(Pending::start(|done| wal.close(done))).is_ok(), "the close completes");
    assert!(block_on(wrong.engine.close()).is_ok());
    drop(wal);
    logged();
    let _next = wrong.restart("completes what was left").expect("it starts");
    assert!(block_on(left).is_ok(), "the pending append completes");
    let said = logged();
    assert!(said.contains("completes `append` after it has closed the log"), "{said}");
}

#[test]
fn a_call_that_is_pending_after_the_close_fails_at_its_deadline() {
    let wrong = start("closes over a call").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    let sync = Pending::start(|done| wal.sync(Offset(1), done));
    assert!(block_on(Pending::start(|done| wal.close(done))).is_ok(), "the close completes");
    assert!(matches!(block_on(sync), Err(WalError::Failed(_))), "the deadline must fail the call");
    assert!(block_on(wrong.engine.close()).is_ok());
}

#[test]
fn the_host_never_calls_the_plugin_during_a_callback() {
    let wrong = start_with_long_deadlines("reads later").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    let range = ReadRange { from: Offset(0), upto: Offset(i64::MAX), max_bytes: 1 << 20, min_one: true };
    // The result has no receiver, so its buffer is dropped during the callback. It must be released after the callback.
    drop(Pending::start(|done| wal.read(range, done)));
    drop(Pending::start(|done| wal.sync(Offset(1), done)));
    assert!(block_on(Pending::start(|done| wal.close(done))).is_ok());
    drop(wal);
    let closed = block_on(wrong.engine.close());
    assert!(closed.is_ok(), "{}", closed.err().map(|error| with_causes(&error)).unwrap_or_default());
    for _ in 0..1_000 {
        if wrong.engine.retained_bytes() == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(wrong.engine.retained_bytes(), 0, "the buffer must be released");
}

#[test]
fn runs_of_any_alignment_and_number_of_slices_are_read_back_unchanged() {
    let wrong = start("none").expect("it starts");
    let wal = wrong.open();
    let bytes = Bytes::from((0..=255u8).cycle().take(4096).collect::<Vec<_>>());
    let pieces = [(1, 8), (8, 8), (8, 31), (31, 4096)];
    let run = Run { bytes: pieces.iter().map(|(from, to)| bytes.slice(from..to)).collect(), ..run(0) };
    let appended = block_on(Pending::start(|done| match wal.append(run.clone(), done) {
        Ok(started) => started,
        Err(rejected) => panic!("{}", rejected.why),
    }));
    assert!(appended.is_ok());
    assert_eq!(read(&*wal).map(|chunk| chunk.bytes.to_bytes()).unwrap_or_default(), bytes.slice(1..));
}

#[test]
fn a_plugin_that_hangs_or_does_not_start_is_an_error() {
    let _serial = SERIAL.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let temp_dir = temp_dir();
    let text = refused(options("declines", temp_dir.path()));
    assert!(text.contains("did not start (status -14): the moon is in the wrong phase"), "{text}");
    let text = refused(options("promises the moon", temp_dir.path()));
    assert!(text.contains("does not say what its logs survive"), "{text}");
    let text = refused(options("hangs on start", temp_dir.path()));
    assert!(text.contains("has not started within"), "{text}");

    let other = tempfile::tempdir().expect("a directory for temporary files is there");
    let engine = PluginEngine::start(options("hangs on open", other.path())).expect("it starts");
    let open = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
    match block_on(engine.open(LogId::default(), open)) {
        Err(error) => assert!(with_causes(&error).contains("has not answered `log_open`"), "{}", with_causes(&error)),
        Ok(_) => panic!("it opens"),
    }
}

#[test]
fn a_log_is_closed_before_it_is_set_aside_and_failures_are_reported() {
    let id = LogId { topic: TopicId([1; 16]), partition: 0 };
    let set_aside = |wrong: &Wrong| block_on(wrong.engine.set_aside(id)).err().map(|error| with_causes(&error));
    LazyLock::force(&LOGGED);
    let wrong = start_with_long_deadlines("none").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    logged();
    assert_eq!(set_aside(&wrong), None);
    assert!(matches!(append(&*wal, 1), Err(Refused::Closed)), "the log must be closed first");
    let said = logged();
    assert!(
        said.contains("has set a log aside") && said.contains("-0.damaged.*"),
        "the new location must be logged: {said}"
    );
    assert_eq!(wrong.open().state().end, Offset(0), "a new log must be empty");
    drop((wal, wrong));

    // A log that is out of service can be quarantined too; this is the main use.
    let wrong = start_with_long_deadlines("fails to sync").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    assert!(sync(&*wal).is_err());
    assert_eq!(set_aside(&wrong), None);
    drop((wal, wrong));

    let wrong = start_with_long_deadlines("cannot set aside").expect("it starts");
    drop(wrong.open());
    let said = set_aside(&wrong).unwrap_or_default();
    assert!(said.contains("setting a log aside") && said.contains("the moon is full (status -10)"), "{said}");
    drop(wrong);

    let wrong = start("closes never").expect("it starts");
    let wal = wrong.open();
    assert!(set_aside(&wrong).is_some(), "a log that does not close cannot be set aside");
    let said = set_aside(&wrong).unwrap_or_default();
    assert!(said.contains("never closed the log"), "data that the plug-in may still use must not be moved: {said}");
    drop(wal);
}

#[test]
fn a_plugin_of_an_earlier_minor_version_works_without_newer_functions() {
    let temp_dir = temp_dir();
    let library = temp_dir.path().join("earlier.so");
    compile("calls.c", &["-DOF_1_0"], &library);
    let serial = SERIAL.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let options = PluginOptions { options: "none".into(), ..options_with_long_deadlines(library, temp_dir.path()) };
    let wrong =
        Wrong { serial: Some(serial), engine: PluginEngine::start(options).expect("it starts"), _temp_dir: temp_dir };
    let info = wrong.engine.info();
    assert_eq!((info.abi_major, info.abi_minor, info.capabilities), (1, 0, 0));
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    assert!(sync(&*wal).is_ok());
    let id = LogId { topic: TopicId([1; 16]), partition: 0 };
    let said = block_on(wrong.engine.set_aside(id)).err().map(|error| with_causes(&error)).unwrap_or_default();
    assert!(said.contains("cannot set a log aside"), "{said}");
    assert_eq!(wal.state().end, Offset(1), "the log must be unchanged");
    assert!(append(&*wal, 1).is_ok_and(|pending| block_on(pending).is_ok()), "the log must still accept appends");
}

#[test]
fn damage_found_by_a_replacement_is_reported_and_the_log_stays_in_service() {
    let temp_dir = temp_dir();
    let library = temp_dir.path().join("replaces.so");
    compile("calls.c", &["-DREPLACES"], &library);
    let _serial = SERIAL.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    for (fault, is_usable) in [("none", true), ("replaces oddly", false)] {
        let options =
            PluginOptions { options: fault.into(), ..options_with_long_deadlines(library.clone(), temp_dir.path()) };
        let engine = PluginEngine::start(options).expect("it starts");
        let id = LogId { topic: TopicId([1; 16]), partition: i32::from(is_usable) };
        let open = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        let wal = block_on(engine.open(id, open)).expect("it opens");
        let outcome = wal.segmented().expect("it has segments").replace(Offset(4)..Offset(9)).err();
        match is_usable {
            true => assert!(matches!(outcome, Some(WalError::Corrupt { offset: Offset(7) })), "{outcome:?}"),
            false => assert!(matches!(outcome, Some(WalError::Failed(_))), "{outcome:?}"),
        }
        assert_eq!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()), is_usable);
        drop(wal);
        assert!(block_on(engine.close()).is_ok());
    }
}

#[test]
fn a_log_that_never_closes_is_not_opened_again() {
    let wrong = start("closes never").expect("it starts");
    let wal = wrong.open();
    let close = block_on(Pending::start(|done| wal.close(done)));
    match close {
        Err(error) => assert!(with_causes(&error).contains("has not completed `log_close`"), "{}", with_causes(&error)),
        Ok(()) => panic!("it closes"),
    }
    let open = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 20 };
    let id = LogId { topic: TopicId([1; 16]), partition: 0 };
    let again = block_on(wrong.engine.open(id, open)).err().map(|error| with_causes(&error)).unwrap_or_default();
    assert!(again.contains("never closed the log"), "{again}");
}

#[test]
fn a_buffer_outlives_its_log_and_engine_and_is_counted_while_it_does() {
    let wrong = start("none").expect("it starts");
    let wal = wrong.open();
    assert!(append(&*wal, 0).is_ok_and(|pending| block_on(pending).is_ok()));
    let chunk = read(&*wal).unwrap_or_else(|error| panic!("{error}"));
    assert!(wrong.engine.retained_bytes() >= 16);
    assert!(wrong.engine.usage().memory_bytes >= wrong.engine.retained_bytes(), "the broker must count the buffer");
    assert!(block_on(wrong.engine.close()).is_ok());
    drop(wal);
    assert_eq!(chunk.bytes.to_bytes(), &b"sixteen letters."[..]);
    drop(chunk);
    assert_eq!(wrong.engine.retained_bytes(), 0);
}
