//! Sealed segments that go from one log to another as files.

use crate::bench::{Bench, bytes_of, options, path};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::rng::Rng;
use chronik_base::wal::{FileInfo, Refused, Run, Segmented, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_storage_segment::SegmentOptions;

fn open(disk: &SimDisk, format: i16) -> Option<Bench> {
    let options = SegmentOptions {
        format,
        table_from_bytes: 200,
        transfer_from_bytes: 1,
        transfer_runs_below_bytes: u64::MAX,
        ..options()
    };
    Bench::open_with(disk, 1, options).ok()
}

fn segmented(bench: &Bench) -> &dyn Segmented {
    bench.log.segmented().expect("segments")
}

/// A log with several sealed segments, its runs, and its second segment as a file.
fn sender(format: i16) -> (Bench, Vec<Run>, FileInfo, Vec<u8>) {
    let bench = open(&SimDisk::with_holes(), format).expect("an empty disk is usable");
    let mut runs = bench.fill(3);
    bench.threads.settle();
    runs.extend(bench.fill(40));
    let file = segmented(&bench).sealed_file(Offset(1)).expect("a sealed segment");
    let chunk = bench.threads.drive(Pending::start(|done| file.read(0..file.info().bytes, done)));
    (bench, runs, file.info(), chunk.expect("the disk works").bytes.to_bytes().to_vec())
}

fn below(runs: &[Run], end: Offset) -> &[Run] {
    &runs[..runs.partition_point(|run| run.next_offset <= end)]
}

/// Appends and syncs the runs before the file.
fn prepare(bench: &Bench, runs: &[Run], info: FileInfo) -> Option<()> {
    segmented(bench).set_segment_bytes(1 << 20);
    below(runs, info.base).iter().try_for_each(|run| bench.append(run.clone())).ok()?;
    bench.sync().ok().map(drop)
}

/// Writes the file in small parts and commits it. Returns the bytes of its runs.
fn receive(bench: &Bench, info: FileInfo, bytes: &[u8]) -> Result<Vec<u8>, WalError> {
    let (mut file, mut runs) = (segmented(bench).receive_file(info)?, Vec::new());
    bytes.chunks(1500).try_for_each(|part| file.write(part, &mut |run| runs.extend_from_slice(run)))?;
    file.commit().map(|()| runs)
}

#[test]
fn a_power_failure_at_any_operation_leaves_the_log_with_the_whole_file_or_without_it() {
    for format in [1, 2] {
        let (_, runs, info, bytes) = sender(format);
        assert_eq!(bytes.windows(4).any(|magic| magic == b"cRn2"), format == 2);
        let (before, with_file) = (below(&runs, info.base).len(), below(&runs, info.end));
        for stop in 0.. {
            let disk = SimDisk::with_holes();
            let bench = open(&disk, 1).expect("an empty disk is usable");
            prepare(&bench, &runs, info).expect("the disk works");
            segmented(&bench).allow_format(format);
            disk.stop_at(Some(disk.operations() + stop));
            let mut durable_end = info.base;
            let ended = receive(&bench, info, &bytes).ok().and_then(|seen| {
                assert!(seen == bytes_of(&with_file[before..]).to_bytes());
                durable_end = bench.sync().ok()?;
                bench.append(runs[with_file.len()].clone()).ok()?;
                durable_end = bench.sync().ok()?;
                Some(())
            });
            for left in [disk.if_power_cut(None), disk.if_power_cut(Some(Rng(stop))), disk.if_killed()] {
                let what = format!("format {format}, failure at operation {stop}");
                let again = open(&left, 1).expect(&what);
                let end = again.log.state().end;
                assert!(end >= durable_end && (end == info.base || end >= info.end), "{what}: it ends at {end}");
                assert!(again.read_from(Offset(0)).0 == bytes_of(below(&runs, end)), "{what}");
                let is_marked = left.file(&path("control")).is_some_and(|bytes| bytes.starts_with(b"cRc2"));
                assert!(end == info.base || is_marked == (format == 2), "{what}");
                assert!(left.files().iter().all(|file| file.extension().is_none_or(|end| end != "replacement")));
            }
            if ended.is_some() {
                disk.stop_at(None);
                assert!(bench.read_from(Offset(0)).0 == bytes_of(&runs[..=with_file.len()]));
                break;
            }
        }
    }
}

#[test]
fn a_file_with_any_wrong_byte_or_length_is_refused() {
    for format in [1, 2] {
        let (_, runs, info, sound) = sender(format);
        let bench = open(&SimDisk::with_holes(), format).expect("an empty disk is usable");
        prepare(&bench, &runs, info).expect("the disk works");
        let (state, files) = (bench.log.state(), bench.disk.files());
        let flipped = (0..sound.len()).map(|at| {
            let mut bytes = sound.clone();
            bytes[at] ^= 0x10;
            (info, bytes)
        });
        let others = [
            (info, sound[..sound.len() - 1].to_vec()),
            (info, [&sound[..], &[0]].concat()),
            (FileInfo { end: info.end + 1, ..info }, sound.clone()),
        ];
        for (number, (info, bytes)) in flipped.chain(others).enumerate() {
            assert!(matches!(receive(&bench, info, &bytes), Err(WalError::Corrupt { .. })), "{format}: {number}");
        }
        assert_eq!((bench.log.state(), bench.disk.files()), (state, files));
        receive(&bench, info, &sound).expect("the log is usable");
    }
}

#[test]
fn a_file_needs_its_format_and_a_durable_log_that_ends_at_its_base() {
    let (_, runs, info, bytes) = sender(2);
    let bench = open(&SimDisk::with_holes(), 1).expect("an empty disk is usable");
    let refusal = || receive(&bench, info, &bytes).expect_err("it is refused");
    assert!(matches!(refusal(), WalError::Io(cause) if cause.to_string().contains("log format 2")));
    segmented(&bench).allow_format(2);
    assert!(matches!(refusal(), WalError::OutOfRange { .. }), "runs are missing");
    segmented(&bench).set_segment_bytes(1 << 20);
    below(&runs, info.base).iter().for_each(|run| bench.append(run.clone()).expect("the disk works"));
    assert!(matches!(refusal(), WalError::OutOfRange { .. }), "the log is not durable");
    bench.append(run_of(info.base.0, 1, 0, 0, 5)).expect("the disk works");
    bench.sync().expect("the disk works");
    assert!(matches!(refusal(), WalError::OutOfRange { .. }), "the log has grown");
}

#[test]
fn only_whole_sealed_segments_are_sent() {
    let (bench, _, second, _) = sender(1);
    let segments = segmented(&bench).segments();
    assert_eq!((second.base, second.end), (segments[1].base, segments[1].end));
    assert!(segmented(&bench).sealed_file(segments[segments.len() - 1].base).is_none());
    let file = segmented(&bench).sealed_file(second.base).expect("it is sealed");
    bench.truncate_prefix(second.base.0 + 1).expect("the disk works");
    assert!(bench.threads.drive(Pending::start(|done| file.read(0..10, done))).is_err());
    assert_eq!(segmented(&bench).sealed_file(Offset(0)).map(|file| file.info().base), Some(second.end));
}

#[test]
fn only_segments_of_small_runs_are_offered_as_files() {
    for format in [1, 2] {
        let options = SegmentOptions { format, transfer_from_bytes: 1, ..options() };
        let bench = Bench::open_with(&SimDisk::with_holes(), 1, options).expect("an empty disk is usable");
        segmented(&bench).set_segment_bytes(1 << 20);
        for (base, bytes) in (0..).zip([16_000, 16_000, 4_000, 4_000, 16_000, 16_000]) {
            bench.append(run_of(base, 1, 0, 1, bytes)).expect("the disk works");
            if base % 2 == 1 {
                segmented(&bench).roll();
            }
        }
        let offered = |from| segmented(&bench).sealed_file(Offset(from)).map(|file| file.info().base);
        assert_eq!([0, 4].map(offered), [Some(Offset(2)), None], "format {format}");
    }
}

#[test]
fn an_append_during_the_commit_of_a_file_is_refused() {
    let (_, runs, info, bytes) = sender(1);
    let bench = open(&SimDisk::with_holes(), 1).expect("an empty disk is usable");
    prepare(&bench, &runs, info).expect("the disk works");
    let log = Log { wal: bench.log.wal.clone() };
    let run = run_of(info.base.0, info.end.0 - info.base.0 + 1, 0, 0, 100);
    let (refusal, refusals) = std::sync::mpsc::channel();
    bench.disk.meanwhile(Kind::Rename, move || refusal.send(log.order(run).err()).expect("the test waits"));
    receive(&bench, info, &bytes).expect("the file follows the log");
    assert!(matches!(refusals.try_recv(), Ok(Some(Refused::Busy))), "both have the same offsets");
    assert_eq!(bench.log.wal.state().end, info.end);
    let last_epoch = runs.last().expect("the sender has runs").epoch;
    let next = Run { epoch: last_epoch, ..run_of(info.end.0, 1, 0, 0, 100) };
    bench.threads.drive(bench.log.order(next).expect("appends continue")).expect("the disk works");
}
