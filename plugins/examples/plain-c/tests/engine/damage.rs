//! What the engine in plain C does with files that are damaged, that a crash has left incomplete, or that its first version
//! has written.

use crate::conformance::LIBRARY;
use chronik_base::crc32c::crc32c;
use chronik_base::ids::Offset;
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, WalEngine};
use chronik_conformance::wal::{Log, copy_tree, id, run_of};
use chronik_plugin_host::{PluginEngine, PluginOptions};
use futures::executor::block_on;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const RUN_BYTES: usize = 100;
/// Size of a run's header in the file.
const FRAME_BYTES: usize = 40;
const NOTE_BYTES: usize = 32;

fn scratch() -> TempDir {
    tempfile::tempdir().expect("a directory for temporary files is there")
}

fn start(directory: &Path) -> PluginEngine {
    PluginEngine::start(PluginOptions::new(LIBRARY.1.clone(), directory.to_owned())).expect("the plug-in starts")
}

/// The log's end after it was opened, or the position of the damage and the reason.
fn opened(directory: &Path) -> Result<i64, (i64, String)> {
    let engine = start(directory);
    let open = OpenOptions { mode: OpenMode::Existing, segment_bytes: 4096 };
    let end = match block_on(engine.open(id(1), open)) {
        Ok(wal) => {
            let log = Log { wal };
            assert_eq!(block_on(log.read_all(log.state().start)).to_bytes().len() % RUN_BYTES, 0);
            Ok(log.state().end.0)
        }
        Err(EngineError::Corrupt { offset, what, .. }) => Err((offset.0, what)),
        Err(error) => panic!("{error}"),
    };
    block_on(engine.close()).expect("the engine closes");
    end
}

/// The data file of the log, which is the only one.
fn data_file(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).expect("the engine's directory").flatten().map(|file| file.path());
    files.into_iter().find(|path| path.extension().is_some_and(|name| name == "log")).expect("a data file")
}

/// A copy of the files, as they would be if the process had been killed, with a change of the data file.
fn after_kill(directory: &Path, change: impl FnOnce(&mut Vec<u8>)) -> TempDir {
    let copy = scratch();
    copy_tree(directory, copy.path()).expect("copied");
    let file = data_file(copy.path());
    let mut content = fs::read(&file).expect("read");
    change(&mut content);
    fs::write(file, content).expect("written");
    copy
}

async fn append(log: &Log, count: i64) {
    for _ in 0..count {
        log.append(run_of(log.state().end.0, 1, 0, 0, RUN_BYTES)).await;
    }
}

#[test]
fn synced_data_is_never_removed_and_an_incomplete_write_is() {
    let scratch = scratch();
    let engine = start(scratch.path());
    block_on(async {
        let log = Log::open(&engine, 1).await;
        append(&log, 2).await;
        log.sync().await;
        append(&log, 2).await;
        log.sync().await;
        append(&log, 2).await;
    });
    let run = |number: usize| number * (FRAME_BYTES + RUN_BYTES) + number / 2 * NOTE_BYTES;
    let flipped = |at: usize| after_kill(scratch.path(), |content| content[at] ^= 1);

    assert_eq!(opened(after_kill(scratch.path(), |_| {}).path()), Ok(6));
    for synced in 0..4 {
        for at in [0, FRAME_BYTES + 7] {
            let copy = flipped(run(synced) + at);
            let before = fs::read(data_file(copy.path())).expect("read");
            let (offset, why) = opened(copy.path()).expect_err("synced data is damaged");
            assert_eq!(offset, synced as i64);
            let expected = format!(".0.log is damaged at byte {}, which had been synced", run(synced));
            assert!(why.contains(&expected), "{why}");
            assert_eq!(fs::read(data_file(copy.path())).expect("read"), before, "the file must not change");
        }
    }
    assert_eq!(opened(flipped(run(4) + 60).path()), Ok(4), "this run was never synced");
    assert_eq!(opened(after_kill(scratch.path(), |content| content.truncate(run(5) + 60)).path()), Ok(5));
    block_on(engine.close()).expect("the engine closes");

    // After a close everything was synced.
    let shorter = after_kill(scratch.path(), |content| content.truncate(run(5)));
    assert_eq!(opened(shorter.path()).map_err(|(offset, _)| offset), Err(5));
}

#[test]
fn a_truncation_survives_a_kill_and_what_followed_it() {
    let scratch = scratch();
    let engine = start(scratch.path());
    block_on(async {
        let log = Log::open(&engine, 1).await;
        append(&log, 6).await;
        log.sync().await;
        log.truncate_suffix(2).await.expect("truncated");
    });
    assert_eq!(opened(after_kill(scratch.path(), |_| {}).path()), Ok(2));
    block_on(async {
        let log = Log::open(&engine, 1).await;
        append(&log, 1).await;
        assert_eq!(log.read_all(Offset(0)).await.len(), 3 * RUN_BYTES);
    });
    assert_eq!(opened(after_kill(scratch.path(), |_| {}).path()), Ok(3));
    block_on(engine.close()).expect("the engine closes");
    assert_eq!(opened(scratch.path()), Ok(3));
}

/// Writes a log as the first version of the engine did. `closed`: the length of the data file is in `.meta`.
fn write_first_version(directory: &Path, runs: i64, closed: bool) {
    let mut data = Vec::new();
    for base in 0..runs {
        let run = run_of(base, 1, 0, 0, RUN_BYTES);
        let mut covered = (RUN_BYTES as u32).to_le_bytes().to_vec();
        covered.extend(0_i32.to_le_bytes());
        [base, base + 1, 0].iter().for_each(|number| covered.extend(number.to_le_bytes()));
        covered.extend(run.bytes.to_bytes());
        data.extend(0x4d41_5246_u32.to_le_bytes());
        data.extend(crc32c(&covered).to_le_bytes());
        data.extend(covered);
    }
    let clean_at = if closed { data.len() as u64 } else { 0 };
    let mut meta = 0x4154_454d_u32.to_le_bytes().to_vec();
    meta.extend([0; 4]);
    [0, 0, 0, clean_at, 0].iter().for_each(|number: &u64| meta.extend(number.to_le_bytes()));
    let crc = crc32c(&meta);
    meta[4..8].copy_from_slice(&crc.to_le_bytes());
    let name = format!("{}-1", "01".repeat(16));
    fs::write(directory.join(format!("{name}.0.log")), data).expect("written");
    fs::write(directory.join(format!("{name}.meta")), meta).expect("written");
}

#[test]
fn logs_of_the_first_version_open_and_keep_what_stands_behind_damage() {
    for closed in [true, false] {
        let scratch = scratch();
        write_first_version(scratch.path(), 5, closed);
        let at = 2 * (FRAME_BYTES + RUN_BYTES);
        let damaged = after_kill(scratch.path(), |content| content[at + 60] ^= 1);
        assert_eq!(opened(damaged.path()).map_err(|(offset, _)| offset), Err(2), "closed: {closed}");
        let cut = after_kill(scratch.path(), |content| content.truncate(at + 60));
        assert_eq!(opened(cut.path()).map_err(|(offset, _)| offset), if closed { Err(2) } else { Ok(2) });
        assert_eq!(opened(scratch.path()), Ok(5));
        assert_eq!(opened(scratch.path()), Ok(5), "and again");
    }
}
