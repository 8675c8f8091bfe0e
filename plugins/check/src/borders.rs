//! The rule about the borders between an engine's files. Other rules write little, so that an engine which begins a new file
//! after many megabytes keeps their logs in one.

use crate::damage::files_of;
use crate::judge::{Judge, skip};
use crate::killed::{Writer, writer_of};
use crate::process::{closed, started, temp_dir};
use crate::step::{Shape, Step};
use chronik_base::ids::Offset;
use chronik_base::wal::{ReadRange, Run};
use chronik_conformance::wal::expect::{Shown, chunk_is, ok, same, same_bytes};
use chronik_conformance::wal::{Log, run_of};
use futures::executor::block_on;
use std::path::Path;

/// The size of a run, which every engine accepts.
const RUN_BYTES: usize = 1_000_000;
/// The most runs that are written: more than two files of 64 MiB.
const RUNS_MAX: i64 = 140;
/// Number of runs after which the engine has created the files that it begins with.
const RUNS_FIRST: i64 = 4;
/// Number of new files after which there are enough borders, if each belongs to the log.
const FILES: usize = 2;
/// Number of runs before and after a border whose truncation is checked.
const AROUND: i64 = 2;

fn run(offset: i64) -> Run {
    run_of(offset, 1, 0, offset, RUN_BYTES)
}

/// Appends until the engine has begun some files. Returns the number of runs, and the runs at which new files appeared. The
/// writer is killed, so that the files are as a crash leaves them.
fn fill_files(judge: &Judge, directory: &Path) -> (i64, Vec<i64>) {
    let count = || files_of(directory).map_or(0, |files| files.len());
    let mut writer = Writer::start(&mut judge.again.command(&writer_of(directory)));
    let (mut files, mut borders) = (0, Vec::new());
    for offset in 0..RUNS_MAX {
        for step in
            [Step::Order(Shape { base: offset, records: 1, epoch: 0, time: offset, bytes: RUN_BYTES }), Step::Wait]
        {
            if !writer.does(&step) {
                panic!("the engine failed after {offset} runs of 1 MB: {}", writer.wait().1);
            }
        }
        let now = count();
        if offset >= RUNS_FIRST && now > files {
            borders.push(offset);
        }
        files = now.max(files);
        if borders.len() >= FILES {
            writer.kill();
            return (offset + 1, borders);
        }
    }
    writer.kill();
    (RUNS_MAX, borders)
}

async fn check(log: &Log, runs: impl Iterator<Item = i64>, when: &str) {
    for offset in runs {
        let at = Offset(offset);
        let range = ReadRange { from: at, upto: at + 1, max_bytes: RUN_BYTES, min_one: true };
        let call = format!("{when}: reading the run with offset {offset}, {}", range.shown());
        let chunk = ok(log.try_read(range).await, &call);
        chunk_is(&chunk, offset..offset + 1, RUN_BYTES, &call);
        same_bytes(&chunk.bytes, &run(offset).bytes, &call);
    }
}

pub(crate) fn whole(judge: &Judge) {
    let temp_dir = temp_dir();
    let directory = temp_dir.path().join("data");
    let (end, borders) = fill_files(judge, &directory);
    let Some(&border) = borders.last() else {
        skip(format!(
            "the engine has begun no new file within {end} MB. If it does so later, set its limit to a few KiB with \
             --engine-options and check everything again"
        ));
    };
    let when = |what: &str| format!("the engine has begun new files with the runs {borders:?}; {what}");
    let engine = started(judge, &directory);
    let (from, upto) = (border - AROUND, border + AROUND);
    block_on(async {
        let log = Log::open(&engine, 1).await;
        let state = log.state();
        same((state.start.0, state.end.0), (0, end), when("after a kill, ck_state.start and end"));
        check(&log, 0..end, &when("after a kill")).await;
        let truncated = log.truncate_suffix(from).await;
        ok(truncated, when("truncate_suffix before the last file"));
        for offset in from..upto {
            log.append(run(offset)).await;
        }
        check(&log, 0..upto, &when("after a truncation and more appends")).await;
        let log = log.reopen(&engine, 1).await;
        same(log.state().end.0, upto, when("truncated and reopened, ck_state.end"));
        check(&log, from..upto, &when("truncated and reopened")).await;
        let trimmed = log.truncate_prefix(border).await;
        ok(trimmed, when("truncate_prefix to the last file"));
        let log = log.reopen(&engine, 1).await;
        let state = log.state();
        same((state.start.0, state.end.0), (border, upto), when("with a new start, ck_state.start and end"));
        check(&log, border..upto, &when("with a new start")).await;
    });
    closed(&engine);
}
