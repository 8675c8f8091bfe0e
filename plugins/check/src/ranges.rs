//! Rules N: numbers, names and sizes beyond those that small types can hold, and the offsets at borders.

use crate::actor::Actor;
use crate::examine;
use crate::history::{Abilities, History};
use crate::judge::{Judge, situation};
use crate::process::{closed, started, temp_dir};
use crate::snapshot::{Expected, FIRST_LOG};
use crate::step::{Shape, Step};
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset, TopicId};
use chronik_base::pending::Pending;
use chronik_base::wal::{OpenMode, OpenOptions, ReadRange, Run, Survives, WalEngine};
use chronik_conformance::wal::expect::{Shown, at_least, bytes_mismatch, ok, same, same_bytes};
use chronik_conformance::wal::{Log, Model, Rng, copy_tree_in_use, everything, run_of};
use chronik_plugin_host::PluginEngine;
use futures::executor::block_on;
use std::collections::BTreeMap;
use std::path::Path;

/// Offsets, epochs and timestamps just below the limits of narrow types, and of the integers that a `double` holds.
const BEGINNINGS: [(i64, i32, i64); 4] = [
    ((1 << 31) - 9, (1 << 7) - 2, (1 << 31) - 500),
    ((1 << 32) - 9, (1 << 15) - 2, 1_800_000_000_000),
    ((1 << 53) - 9, (1 << 16) - 2, 1 << 53),
    (i64::MAX - (1 << 42), i32::MAX - 9, i64::MAX - 1001),
];
/// Partitions that are equal in a narrow type, or whose digits begin with those of another.
const PARTITIONS: [i32; 12] = [0, 1, 10, 11, 128, 256, 257, 1 << 15, 1 << 16, (1 << 16) + 1, (1 << 24) + 1, i32::MAX];
/// More logs than a list of a usual fixed size holds.
const MANY_LOGS: i32 = 260;
/// A run has the size of the engine's limit, unless that is larger than this.
const LARGEST_RUN_BYTES: usize = 64 << 20;
const MANY_SEGMENTS: i64 = 260;
/// More runs than 16 bits can count.
const MANY_RUNS: i64 = (1 << 16) + 9;
/// So many of the first and of the last of them are read: more than a query of a usual fixed size returns.
const RUNS_READ: usize = 4200;

/// Closes the engine and starts another one, if the data survives that.
fn restarted(judge: &Judge, engine: PluginEngine, directory: &Path) -> PluginEngine {
    if engine.capabilities().survives == Survives::Nothing {
        return engine;
    }
    closed(&engine);
    started(judge, directory)
}

/// Compares an engine on a copy of the files, which are as a kill leaves them.
fn examine_copy(judge: &Judge, directory: &Path, expected: &Expected) {
    let scratch = temp_dir();
    let copy = scratch.path().join("data");
    copy_tree_in_use(directory, &copy).unwrap_or_else(|error| panic!("the files cannot be copied: {error}"));
    situation("The engine was started on a copy of the files of an open log, as a kill leaves them.");
    let engine = started(judge, &copy);
    examine::store(&engine, expected);
    block_on(async {
        let log = Log::open(&engine, FIRST_LOG).await;
        examine::epochs(&log, expected.model().clone(), "log 1").await;
    });
    closed(&engine);
    situation("");
}

pub(crate) fn numbers(judge: &Judge) {
    let abilities = Abilities::of(&judge.subject);
    let lasts = abilities.survives != Survives::Nothing;
    for (offset, epoch, time) in BEGINNINGS {
        let scratch = temp_dir();
        let directory = scratch.path().join("data");
        let mut actor = Actor::start(&judge.subject, &directory);
        let mut history = History { epoch, time, ..History::after(Expected::default(), 1) };
        let mut check = |history: &mut History, is_copied: bool| {
            history.steps.drain(..).for_each(|step| actor.must(&step));
            examine::store(&actor.engine, &history.expected);
            if lasts && is_copied {
                examine_copy(judge, &directory, &history.expected);
            }
            actor.must(if lasts { &Step::Restart } else { &Step::Reopen });
            examine::store(&actor.engine, &history.expected);
        };
        history.add([Step::Reset(offset)]);
        history.appends(8);
        let long = Shape { records: i32::MAX.into(), ..history.next_run() };
        history.append(long);
        let after_gap = Shape { base: history.model().end + (1 << 33), ..history.next_run() };
        history.append(after_gap);
        history.appends(2);
        history.add([Step::Sync]);
        check(&mut history, false);

        if abilities.replaces {
            let replacement = history.replacement();
            history.add([replacement]);
        }
        history.appends(3);
        history.add([Step::Suffix(history.base_of_last(2)), Step::Prefix(long.base - 1)]);
        history.appends(1);
        check(&mut history, true);

        history.add([Step::Prefix(history.model().end)]);
        check(&mut history, false);
        history.add([Step::Reset(offset + (1 << 40))]);
        check(&mut history, false);
        closed(&actor.engine);
    }
}

/// Runs with epochs of their own in three segments, with a gap inside a segment and one between two.
fn short_log(has_segments: bool) -> History {
    let mut history = History::after(Expected::default(), 1);
    history.add([Step::Reset(10)]);
    for (epoch, (base, time)) in (1..).zip([(10, 5), (12, 9), (14, 3), (17, 8), (20, 2), (22, 6)]) {
        history.add([Step::Order(Shape { base, records: 2, epoch, time, bytes: 40 })]);
        if has_segments && [2, 4].contains(&epoch) {
            history.add([Step::Wait, Step::Roll]);
        }
    }
    history.add([Step::Wait]);
    history
}

/// Truncates a short log at each of its offsets, at either end, and goes on from there.
pub(crate) fn borders(judge: &Judge) {
    let has_segments = Abilities::of(&judge.subject).segments;
    let scratch = temp_dir();
    let mut actor = Actor::start(&judge.subject, scratch.path());
    let whole = short_log(has_segments).model().clone();
    let prefixes = (whole.start + 1..=whole.end).map(Step::Prefix);
    let suffixes = (whole.start..whole.end).filter(|at| whole.is_boundary(*at)).map(Step::Suffix);
    for (truncation, is_opened) in prefixes.chain(suffixes).flat_map(|step| [(step.clone(), false), (step, true)]) {
        let mut history = short_log(has_segments);
        let mut check = |history: &mut History| {
            history.steps.drain(..).for_each(|step| actor.must(&step));
            examine::one_log(&actor.engine, &history.expected, FIRST_LOG);
        };
        // The second time, all segments are sealed and stored, and no later change stores the truncation.
        if is_opened {
            history.add(has_segments.then_some(Step::Roll));
            history.add([Step::Reopen, truncation, Step::Reopen]);
        } else {
            history.add([truncation]);
        }
        check(&mut history);
        history.appends(1);
        history.add([Step::Reopen]);
        check(&mut history);
        block_on(async {
            examine::epochs(&Log::open(&actor.engine, FIRST_LOG).await, history.model().clone(), "log 1").await;
        });
    }
    closed(&actor.engine);
}

/// Logs whose ids differ in little: in the partition, or in one byte of the topic.
fn similar_ids() -> Vec<LogId> {
    let topic = |at: usize, byte: u8| {
        let mut topic = [0; 16];
        topic[at] = byte;
        TopicId(topic)
    };
    let partitions = PARTITIONS.map(|partition| LogId { topic: topic(3, 0xab), partition });
    let topics = (0..16).flat_map(|at| [topic(at, 0x01), topic(at, 0x10), topic(at, 0xff)]);
    partitions.into_iter().chain(topics.map(|topic| LogId { topic, partition: 1 })).collect()
}

async fn open(engine: &PluginEngine, id: LogId, mode: OpenMode) -> Log {
    let opened = engine.open(id, OpenOptions { mode, segment_bytes: 1 << 20 }).await;
    Log { wal: ok(opened, format_args!("log_open of {}", id.shown())) }
}

/// Each log must have its own runs, and its id as a value.
async fn examine_all(engine: &PluginEngine, models: &BTreeMap<LogId, Model>, empty: &[LogId]) {
    let listed = ok(engine.list().await, "engine_list");
    for id in models.keys().chain(empty) {
        same(listed.contains(id), true, format_args!("whether engine_list has {}", id.shown()));
    }
    same(listed.len(), models.len() + empty.len(), "the number of logs of engine_list");
    for (id, model) in models {
        let log = open(engine, *id, OpenMode::Existing).await;
        examine::log(&log, model, &id.shown()).await;
        same(log.get("id").await, Some(id.to_string()), format_args!("meta_get of {}", id.shown()));
    }
}

pub(crate) fn names(judge: &Judge) {
    let sets_aside = Abilities::of(&judge.subject).sets_aside;
    let scratch = temp_dir();
    let directory = scratch.path().join("data");
    let engine = started(judge, &directory);
    let ids = similar_ids();
    let empty: Vec<_> = (0..MANY_LOGS).map(|partition| LogId { topic: TopicId([0xee; 16]), partition }).collect();
    let mut models = BTreeMap::new();
    block_on(async {
        for id in &empty {
            ok(open(&engine, *id, OpenMode::CreateNew).await.close().await, "log_close");
        }
        for (epoch, id) in (0..).zip(&ids) {
            let log = open(&engine, *id, OpenMode::CreateNew).await;
            let runs = vec![run_of(0, 2, epoch, 5, 30), run_of(2, 2, epoch, 6, 30)];
            for run in &runs {
                log.append(run.clone()).await;
            }
            ok(log.put(&[("id", Some(&id.to_string()))]).await, "meta_put");
            models.insert(*id, Model { runs, end: 4, ..Model::default() });
        }
        for (id, model) in models.iter_mut().step_by(4) {
            let log = open(&engine, *id, OpenMode::Existing).await;
            ok(log.truncate_suffix(2).await, "truncate_suffix");
            ok(log.truncate_prefix(1).await, "truncate_prefix");
            model.truncate_suffix(2);
            model.truncate_prefix(1);
        }
        examine_all(&engine, &models, &empty).await;
    });
    let engine = restarted(judge, engine, &directory);
    block_on(async {
        examine_all(&engine, &models, &empty).await;
        // The names of other partitions begin with that of partition 1.
        let first = ids[1];
        if sets_aside {
            ok(engine.set_aside(first).await, "log_set_aside");
            open(&engine, first, OpenMode::CreateNew).await;
        }
        for id in [first, ids[5], ids[PARTITIONS.len()]] {
            ok(engine.delete(id).await, "log_delete");
            models.remove(&id);
        }
    });
    let engine = restarted(judge, engine, &directory);
    block_on(examine_all(&engine, &models, &empty));
    closed(&engine);
}

/// Runs of all byte values, with sizes around the limits of narrow types, and one in more slices than `writev` takes.
fn large_runs(run_bytes_max: usize) -> Vec<Run> {
    // The length is a prime number, so that a part at a wrong position has other bytes.
    let pattern = Rng(1).bytes(65_521);
    let sizes = [255, 256, 1 << 15, (1 << 16) - 1, 1 << 20, 1 << 16, run_bytes_max.min(LARGEST_RUN_BYTES), 300_000, 1];
    let run = |(base, size): (i64, usize)| {
        let content = Bytes::from(pattern.repeat(size / pattern.len() + 2)).slice(base as usize..).slice(..size);
        let slice_bytes = if size == 300_000 { 200 } else { size };
        let slices = (0..size).step_by(slice_bytes).map(|at| content.slice(at..size.min(at + slice_bytes)));
        Run { bytes: slices.collect(), ..run_of(base, 1, 0, base, 0) }
    };
    (0..).zip(sizes).map(run).collect()
}

/// Values of all byte values and many sizes, and keys that differ only in their length, their case or after a NUL.
fn odd_values() -> Vec<(String, Bytes)> {
    let mut rng = Rng(2);
    let long = "k".repeat(300);
    let keys = ["k", "kk", "K", "k\0a", "k\0b", "1", "01", "k%", "ü/../'\"", &long, &long[1..]];
    let sizes = [70_000, 0, 1, 255, 256, 4096, 9, 9, 9, 9, 9];
    let mut values: Vec<_> = keys.iter().zip(sizes).map(|(key, size)| ((*key).to_owned(), rng.bytes(size))).collect();
    values.push(("zeros".to_owned(), vec![0; 5]));
    values.push(("digits".to_owned(), b"007".to_vec()));
    values.extend((0..300).map(|number| (format!("many {number}"), rng.bytes(4))));
    values.into_iter().map(|(key, value)| (key, value.into())).collect()
}

async fn examine_sizes(engine: &PluginEngine, large: &Model, many: &Model, values: &[(String, Bytes)]) {
    let log = Log::open(engine, 1).await;
    examine::log(&log, large, "log 1").await;
    let range = ReadRange { max_bytes: (1 << 32) + 1, min_one: false, ..everything(Offset(large.start)) };
    let chunk = ok(log.try_read(range).await, range.shown());
    at_least(chunk.next_offset.0, large.start + 1, format_args!("ck_result.next_offset of {}", range.shown()));
    for (key, value) in values {
        let call = format!("meta_get({})", key.shown());
        let found = ok(Pending::start(|done| log.wal.meta_get(key, done)).await, &call);
        same(found.is_some(), true, format_args!("whether {call} finds a value"));
        if let Some(message) = bytes_mismatch(&found.unwrap_or_default(), value, &call) {
            panic!("{message}");
        }
    }
    let log = Log::open(engine, 2).await;
    same(log.state().end.0, many.end, "ck_state.end of log 2");
    for runs in [&many.runs[..RUNS_READ], &many.runs[many.runs.len() - RUNS_READ..]] {
        let range = ReadRange { upto: runs[0].base + RUNS_READ as i64, ..everything(runs[0].base) };
        let expected = runs.iter().flat_map(|run| run.bytes.clone()).collect();
        same_bytes(&log.read(range).await.bytes, &expected, format_args!("{} of log 2", range.shown()));
    }
    let last = many.end - 1;
    same(log.offset_for_timestamp(last).await, Some(Offset(last)), "offset_for_timestamp of the last run of log 2");
}

/// Small runs in more segments than 8 bits can count, or in one file if the engine has no segments.
async fn many_segments(engine: &PluginEngine) -> Model {
    let log = Log::open(engine, 3).await;
    let mut model = Model::default();
    for base in 0..MANY_SEGMENTS {
        model.append(run_of(base, 1, 0, base, 12));
        log.append(run_of(base, 1, 0, base, 12)).await;
        log.segmented().inspect(|segmented| segmented.roll());
    }
    model
}

pub(crate) fn sizes(judge: &Judge) {
    let scratch = temp_dir();
    let directory = scratch.path().join("data");
    let engine = started(judge, &directory);
    let mut large = Model::default();
    large_runs(engine.capabilities().run_bytes_max).into_iter().for_each(|run| large.append(run));
    let mut many = Model::default();
    (0..MANY_RUNS).for_each(|base| many.append(run_of(base, 1, 0, base, 12)));
    let values = odd_values();
    let segmented = block_on(many_segments(&engine));
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 20).await;
        for run in &large.runs {
            log.append(run.clone()).await;
        }
        let entries = values.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
        ok(Pending::start(|done| log.wal.meta_put(entries, done)).await, "meta_put");

        let log = Log::open_with(&engine, 2, 1 << 30).await;
        for runs in many.runs.chunks(500) {
            let appends: Vec<_> = runs.iter().map(|run| ok(log.order_when_ready(run.clone()), "append")).collect();
            log.wal.write_queued();
            for append in appends {
                ok(append.await, "the completion of append");
            }
        }

        // Both ends are now far from the beginning of the files.
        let log = Log::open(&engine, 1).await;
        ok(log.truncate_prefix(5).await, "truncate_prefix");
        ok(log.truncate_suffix(8).await, "truncate_suffix");
        large.truncate_prefix(5);
        large.truncate_suffix(8);
    });
    let engine = restarted(judge, engine, &directory);
    block_on(async {
        examine_sizes(&engine, &large, &many, &values).await;
        examine::log(&Log::open(&engine, 3).await, &segmented, "log 3").await;
    });
    closed(&engine);
}
