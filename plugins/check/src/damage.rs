//! Rules D: damaged files, and files and devices that are full.

pub(crate) mod fields;

use crate::judge::{Judge, situation};
use crate::killed::{run_and_kill, run_to_end, writer_of};
use crate::process::{started, temp_dir};
use crate::snapshot::{Expected, Snapshot, find_state};
use crate::step::{Shape, Step};
use crate::subject::whole;
use chronik_base::ids::Offset;
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, ReadRange, WalEngine, WalError};
use chronik_conformance::wal::expect::{Shown, at_least, bytes_mismatch, ok, same, same_bytes};
use chronik_conformance::wal::{Log, Rng, copy_tree, id, run_of};
use futures::executor::block_on;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

/// Number of damages of each kind, over all files.
const DAMAGES: u64 = 60;
/// The same for the rule about quarantining logs, which takes longer.
const DAMAGES_SET_ASIDE: u64 = 24;
/// Number of runs in the damaged log.
const RUNS: i64 = 60;
/// Number of syncs of the log in which damage must be told from an incomplete write.
const SYNCS: i64 = 5;
const BLANK_BYTES: usize = 16;
/// The limit on file sizes, in blocks of 512 or 1024 bytes depending on the shell. The first dozens of runs fit.
const FILE_BLOCKS: u32 = 128;
/// Number and size of the runs that are written to files with this limit.
const LARGE_RUNS: i64 = 120;
const LARGE_BYTES: usize = 4000;

/// Size of the device that is filled up, enough for an engine's initial files. Then the size and number of runs that
/// are appended to the full device.
const DEVICE_BYTES: u64 = 256 << 20;
const DEVICE_RUN_BYTES: usize = 64 << 10;
const DEVICE_RUNS: usize = 8192;
/// Time until the full device has space again. The engine may retry its writes meanwhile.
const FULL_FOR: Duration = Duration::from_millis(500);

pub(crate) fn cut(judge: &Judge) {
    damaged(judge, "cut off", cut_off);
}

pub(crate) fn flipped(judge: &Judge) {
    damaged(judge, "changed in one bit", flip);
}

fn cut_off(file: &Path, rng: &mut Rng) -> io::Result<()> {
    let len = fs::metadata(file)?.len();
    fs::OpenOptions::new().write(true).open(file)?.set_len(len - 1 - rng.below(len))
}

fn flip(file: &Path, rng: &mut Rng) -> io::Result<()> {
    let mut content = fs::read(file)?;
    let at = rng.below(content.len() as u64) as usize;
    content[at] ^= 1 << rng.below(8);
    fs::write(file, content)
}

/// Overwrites a few bytes with zeros.
fn blank(file: &Path, rng: &mut Rng) -> io::Result<()> {
    let mut content = fs::read(file)?;
    let at = rng.below(content.len() as u64) as usize;
    content.iter_mut().skip(at).take(BLANK_BYTES).for_each(|byte| *byte = 0);
    fs::write(file, content)
}

/// Starts an append of the log that is damaged.
fn order(number: i64) -> Step {
    Step::Order(Shape { base: number * 2, records: 2, epoch: 0, time: number, bytes: 100 + number as usize % 7 * 40 })
}

/// Writes the runs of the log that is damaged and its values, does the `last` steps, and closes it. Returns all steps.
fn write_log(judge: &Judge, directory: &Path, last: &[Step]) -> Vec<Step> {
    let values = [Step::Wait, Step::Put("value".into(), "another".into())];
    let steps: Vec<_> = (0..RUNS).map(order).chain(values).chain(last.iter().cloned()).collect();
    let (done, why) = run_to_end(&mut judge.again.command(&writer_of(directory)), &steps);
    assert!(done == steps.len(), "{why}");
    steps
}

fn io_failure(error: io::Error) -> ! {
    panic!("the files cannot be worked on: {error}")
}

/// Writes a log, closes it, and damages its files one at a time, each in a copy.
fn damaged(judge: &Judge, how: &str, damage: fn(&Path, &mut Rng) -> io::Result<()>) {
    let temp_dir = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
    let directory = temp_dir.path().join("data");
    let (mut expected, mut moments) = (Expected::default(), Vec::new());
    for step in write_log(judge, &directory, &[Step::Prefix(21), Step::Sync]) {
        expected.step(&step);
        moments.push(expected.snapshot().first().clone());
    }
    let whole = expected.snapshot().first().clone();

    for number in 0..DAMAGES {
        let (copy, what) = damaged_copy(&directory, number, damage);
        let Some(found) = found_in(judge, copy.path()) else { continue };
        situation(&format!("No call has returned CK_CORRUPT, although {what}: it was {how}."));
        let found = found.first();
        // The content must be a prefix of the log. The latest start and values may be missing.
        for (value, right) in found.values.iter().zip(&whole.values).filter(|(value, _)| value.is_some()) {
            same(value, right, "meta_get");
        }
        let known = moments
            .iter()
            .any(|moment| found.end == moment.end && (found.bytes.is_empty() || moment.bytes.ends_with(&found.bytes)));
        let prefix = whole.bytes.starts_with(&found.bytes) || known;
        if !prefix || found.end > whole.end {
            let bytes = bytes_mismatch(&found.bytes, &whole.bytes, "the runs of the log");
            panic!("{}", bytes.unwrap_or_else(|| format!("ck_state.end: expected {}, found {}", whole.end, found.end)));
        }
    }
}

/// Damages the files of a log that was synced several times and not closed. What stands before the data of the last sync
/// must not be lost without an error: later data shows that it had been synced.
pub(crate) fn before_synced(judge: &Judge) {
    let temp_dir = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
    let directory = temp_dir.path().join("data");
    let (mut expected, mut steps, mut synced) = (Expected::default(), Vec::new(), 0);
    for sync in 0..SYNCS {
        synced = expected.model().end;
        for number in sync * RUNS / SYNCS..(sync + 1) * RUNS / SYNCS {
            steps.push(order(number));
            expected.step(&order(number));
        }
        steps.extend([Step::Wait, Step::Sync]);
    }
    run_and_kill(&mut judge.again.command(&writer_of(&directory)), &steps);
    let whole = expected.snapshot().first().clone();
    for number in 0..DAMAGES {
        let (copy, what) = damaged_copy(&directory, number, if number % 4 == 0 { blank } else { flip });
        let Some(found) = found_in(judge, copy.path()) else { continue };
        let found = found.first();
        assert!(
            found.end >= synced && whole.bytes.starts_with(&found.bytes),
            "{what}: no call reports the damage, but the log ends at {} instead of {}. Only an incomplete write that was never \
             synced may be removed when a log is opened. Store how far the log was synced, for example with each run, and return \
             CK_CORRUPT if this shows that the damaged data had been synced",
            found.end,
            whole.end
        );
    }
}

/// A copy of the directory with one damaged file, and what was done to it.
fn damaged_copy(directory: &Path, number: u64, damage: fn(&Path, &mut Rng) -> io::Result<()>) -> (TempDir, String) {
    let files = files_of(directory).unwrap_or_else(|error| io_failure(error));
    assert!(!files.is_empty(), "the engine says that written data survives the process, but it has written no file");
    let file = &files[number as usize % files.len()];
    let copy = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
    copy_tree(directory, copy.path()).unwrap_or_else(|error| io_failure(error));
    damage(&copy.path().join(file), &mut Rng(number)).unwrap_or_else(|error| io_failure(error));
    (copy, format!("{} was damaged ({number})", file.display()))
}

/// The state of a damaged store, or `None` if a call reports the damage.
fn found_in(judge: &Judge, directory: &Path) -> Option<Snapshot> {
    situation("");
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let found = catch_unwind(AssertUnwindSafe(|| Snapshot::of(&judge.subject, directory)));
    std::panic::set_hook(quiet);
    found.ok()?.ok()
}

/// Damages a log in many ways until the engine reports it, and quarantines the log.
pub(crate) fn set_aside(judge: &Judge) {
    let temp_dir = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
    let directory = temp_dir.path().join("data");
    write_log(judge, &directory, &[Step::Sync]);
    let files = files_of(&directory).unwrap_or_else(|error| io_failure(error));
    for number in 0..DAMAGES_SET_ASIDE {
        let mut rng = Rng(number);
        let file = &files[number as usize % files.len()];
        let damage = if rng.below(2) == 0 { cut_off } else { flip };
        let copy = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
        let copy = copy.path().join("data");
        copy_tree(&directory, &copy).unwrap_or_else(|error| io_failure(error));
        damage(&copy.join(file), &mut rng).unwrap_or_else(|error| io_failure(error));
        // If the engine does not start at all, no log can be quarantined.
        let Ok(engine) = judge.subject.start(&copy) else { continue };
        if !block_on(reports_damage(&engine)) {
            continue;
        }
        let left = runs_in(&copy).unwrap_or_else(|error| io_failure(error));
        let what = || format!("{} damaged ({number})", file.display());
        if let Err(why) = block_on(engine.set_aside(id(1))) {
            panic!("{}: what is left is not set aside: {}", what(), whole(&why));
        }
        same(
            ok(block_on(engine.list()), "engine_list"),
            vec![],
            format_args!("{}: engine_list after log_set_aside", what()),
        );
        block_on(async {
            let log = Log::open(&engine, 1).await;
            same(log.state().end.0, 0, format_args!("{}: ck_state.end of the new log", what()));
            same(log.get("one").await, None, format_args!("{}: meta_get in the new log", what()));
            log.fill(5).await;
            log.sync().await;
        });
        if let Err(why) = block_on(engine.close()) {
            panic!("{}: the engine does not close: {}", what(), whole(&why));
        }
        let again = Snapshot::of(&judge.subject, &copy).unwrap_or_else(|why| panic!("{}: the new log: {why}", what()));
        same(again.first().start, 0, format_args!("{}: ck_state.start of the new log in the next engine", what()));
        at_least(again.first().end, 1, format_args!("{}: ck_state.end of the new log in the next engine", what()));
        let kept = runs_in(&copy).unwrap_or_else(|error| io_failure(error));
        let gone: Vec<_> = left.difference(&kept).collect();
        assert!(gone.is_empty(), "{}: set aside, but runs are gone that its files had still held: {gone:?}", what());
    }
}

/// Whether the engine reports the damage when the log is opened or read completely.
async fn reports_damage(engine: &dyn WalEngine) -> bool {
    let open = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 20 };
    let wal = match engine.open(id(1), open).await {
        Ok(wal) => wal,
        Err(why) => return matches!(why, EngineError::Corrupt { .. }),
    };
    let log = Log { wal };
    let (mut from, end) = (log.state().start, log.state().end);
    while from < end {
        match log.try_read(ReadRange { from, upto: end, max_bytes: 1000, min_one: true }).await {
            Ok(chunk) if chunk.next_offset > from => from = chunk.next_offset,
            Ok(_) => return false,
            Err(why) => return matches!(why, WalError::Corrupt { .. }),
        }
    }
    false
}

/// The bases of the damaged log's runs that the files contain in their original form. Empty if the engine stores runs
/// in another form.
fn runs_in(directory: &Path) -> io::Result<BTreeSet<i64>> {
    let mut bases = BTreeSet::new();
    for file in files_of(directory)? {
        let content = fs::read(directory.join(file))?;
        // Each run repeats a text with its base.
        for rest in content.split(|byte| *byte == b'<').skip(1) {
            let text = rest.split(|byte| *byte == b'>').next().and_then(|text| std::str::from_utf8(text).ok());
            if let Some(base) = text.and_then(|text| text.strip_suffix("+2@0")?.parse().ok())
                && base % 2 == 0
            {
                bases.insert(base);
            }
        }
    }
    Ok(bases)
}

/// All files that are not empty, relative to the directory.
pub(crate) fn files_of(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut below = vec![PathBuf::new()];
    while let Some(next) = below.pop() {
        for entry in fs::read_dir(directory.join(&next))? {
            let entry = entry?;
            let name = next.join(entry.file_name());
            let is = entry.metadata()?;
            if is.is_dir() {
                below.push(name);
            } else if is.len() > 0 {
                files.push(name);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Appends to files until their size limit is reached.
pub(crate) fn failed_writes(judge: &Judge) {
    let temp_dir = temp_dir();
    let directory = temp_dir.path().join("data");
    let mut expected = Expected::default();
    let (mut steps, mut moments) = (Vec::new(), vec![expected.clone()]);
    for number in 0..LARGE_RUNS {
        for step in
            [Step::Order(Shape { base: number, records: 1, epoch: 0, time: number, bytes: LARGE_BYTES }), Step::Wait]
        {
            expected.step(&step);
            moments.push(expected.clone());
            steps.push(step);
        }
    }
    let (done, _why) = run_to_end(&mut judge.again.limited(&writer_of(&directory), FILE_BLOCKS), &steps);
    let found = Snapshot::of(&judge.subject, &directory)
        .unwrap_or_else(|why| panic!("after {done} steps, what is left cannot be opened: {why}"));
    if let Err(why) = find_state(&moments[done / 2 * 2..], &found) {
        panic!("files could not grow any more after {done} steps: {why}");
    }
}

/// Writes until the device is full.
fn fill_up(ballast: &Path) -> io::Result<()> {
    let mut file = fs::File::options().create(true).append(true).open(ballast)?;
    // This is faster than writing.
    #[cfg(target_os = "linux")]
    for at in (0..DEVICE_BYTES).step_by(1 << 20) {
        if rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), at, 1 << 20).is_err() {
            break;
        }
    }
    for bytes in [1 << 20, 4096, 1] {
        let some = vec![1; bytes];
        while file.write(&some).is_ok_and(|written| written > 0) {}
    }
    Ok(())
}

/// Mounts a device of limited size. The process may do so, and the mount ends with it.
fn small_device() -> (TempDir, PathBuf) {
    let temp_dir = tempfile::tempdir().unwrap_or_else(|error| io_failure(error));
    let device = temp_dir.path().join("device");
    fs::create_dir(&device).unwrap_or_else(|error| io_failure(error));
    let size = format!("size={DEVICE_BYTES}");
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "chronik-full-device"]).arg(&device).status();
    assert!(mounted.is_ok_and(|status| status.success()), "a test mount succeeded before, but this one failed");
    (temp_dir, device)
}

/// Makes calls that need space on a full device. They may succeed, since an engine may have reserved space.
pub(crate) fn says_full(judge: &Judge) {
    let (_temp_dir, device) = small_device();
    let engine = started(judge, &device.join("data"));
    let run = |base: Offset| run_of(base.0, 1, 0, 0, DEVICE_RUN_BYTES);
    let wrong = |call: &str, why: &str| -> ! {
        panic!(
            "`{call}` on a full device: {why}; return CK_FULL if the system says ENOSPC or EDQUOT, and change nothing"
        )
    };
    block_on(async {
        let (log, other) = (Log::open(&engine, 1).await, Log::open(&engine, 2).await);
        fill_up(&device.join("ballast")).unwrap_or_else(|error| io_failure(error));
        let open = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        if let Err(why @ EngineError::Io { .. }) = engine.open(id(3), open).await {
            wrong("log_open", &whole(&why));
        }
        // An engine that has failed with accepted appends may say CK_FAILED.
        let is_wrong = |why: &WalError| matches!(why, WalError::Failed(cause) if cause.get().is::<chronik_plugin_host::FailedWithIo>());
        let value = "value".repeat(DEVICE_RUN_BYTES / 5);
        if let Err(why) = other.put(&[("one", Some(&value))]).await
            && is_wrong(&why)
        {
            wrong("meta_put", &whole(&why));
        }
        for _ in 0..DEVICE_RUNS {
            let refused = log.order(run(log.state().end)).err();
            log.wal.write_queued();
            if refused.is_none() {
                continue;
            }
            if let Err(why) = log.try_sync(log.state().end).await
                && is_wrong(&why)
            {
                wrong("append", &whole(&why));
            }
            break;
        }
    });
    fs::remove_file(device.join("ballast")).unwrap_or_else(|error| io_failure(error));
    let _may_have_failed = block_on(engine.close());
}

/// Appends to a device that becomes full and then has space again. Runs in a process that may mount a device.
pub(crate) fn full_device(judge: &Judge) {
    let (_temp_dir, device) = small_device();
    let (directory, ballast) = (device.join("data"), device.join("ballast"));
    let engine = started(judge, &directory);
    let run = |base: Offset| run_of(base.0, 1, 0, 0, DEVICE_RUN_BYTES);
    let acknowledged = block_on(async {
        let log = Log::open_with(&engine, 1, 16 << 20).await;
        log.append(run(Offset(0))).await;
        log.sync().await;
        fill_up(&ballast).unwrap_or_else(|error| io_failure(error));
        let mut pending = Vec::new();
        for _ in 0..DEVICE_RUNS {
            let base = log.state().end;
            let Ok(append) = log.order(run(base)) else { break };
            log.wal.write_queued();
            pending.push((base, append));
        }
        assert!(pending.len() < DEVICE_RUNS, "a full device accepts {DEVICE_RUNS} appends without an error");
        thread::sleep(FULL_FOR);
        fs::remove_file(&ballast).unwrap_or_else(|error| io_failure(error));
        let mut acknowledged = Offset(1);
        for (base, append) in pending {
            if append.await.is_ok() {
                acknowledged = base + 1;
            }
        }
        let _may_have_failed = log.close().await;
        acknowledged
    });
    let _may_have_failed = block_on(engine.close());
    let engine = started(judge, &directory);
    block_on(async {
        let log = Log::open_with(&engine, 1, 16 << 20).await;
        let state = log.state();
        assert!(
            state.start == Offset(0) && state.end >= acknowledged,
            "the device was full: runs up to {acknowledged} were acknowledged, but the log has {} to {}",
            state.start,
            state.end
        );
        let mut from = state.start;
        while from < state.end {
            let range = ReadRange { from, upto: from + 1, max_bytes: 1, min_one: true };
            let read = log.read(range).await;
            same_bytes(&read.bytes, &run(from).bytes, format_args!("the device was full: {}", range.shown()));
            from = read.next_offset;
        }
        log.append(run(state.end)).await;
        log.sync().await;
    });
    if let Err(why) = block_on(engine.close()) {
        panic!("the device has space again, but the engine does not close: {}", whole(&why));
    }
}
