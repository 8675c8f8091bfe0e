//! Format 2: extents with tables. The random tests of `faults` and `journal`, and the conformance suite, cover it as well.

use crate::bench::{Bench, bytes_of, options, path};
use chronik_base::ids::Offset;
use chronik_base::rng::Rng;
use chronik_base::wal::{EngineError, Run};
use chronik_conformance::wal::run_of;
use chronik_kit::disk::SimDisk;
use chronik_storage_segment::SegmentOptions;

const SEGMENT: &str = "00000000000000000000.log";
const SLOT: usize = 64;
const TABLE: usize = 4096;
/// The size of runs that begin a table.
const MEDIUM: usize = 100;

fn with_format(format: i16) -> SegmentOptions {
    let mut options = SegmentOptions { format, table_from_bytes: MEDIUM as u32, write_ahead_bytes: 0, ..options() };
    options.sync.journal_bytes = 256 << 10;
    options
}

fn open(disk: &SimDisk, format: i16) -> Result<Bench, EngineError> {
    let bench = Bench::open_with(disk, 1, with_format(format))?;
    bench.log.segmented().expect("segments").set_segment_bytes(1 << 30);
    Ok(bench)
}

fn append(bench: &Bench, sizes: &[usize]) -> Vec<Run> {
    let append = |&bytes| {
        let base = bench.log.state().end.0;
        let run = run_of(base, 1, 0, base, bytes);
        bench.append(run.clone()).expect("the disk works");
        run
    };
    sizes.iter().map(append).collect()
}

/// A log in format 2 with one run. The next medium run begins a table at the returned position.
fn prepared(disk: &SimDisk) -> (Bench, Vec<Run>, usize) {
    let bench = open(disk, 2).expect("an empty disk is usable");
    let runs = append(&bench, &[MEDIUM]);
    bench.threads.settle();
    (bench, runs, SLOT + MEDIUM)
}

fn segment(disk: &SimDisk) -> Vec<u8> {
    disk.file(&path(SEGMENT)).expect("the segment was written")
}

fn has_tables(disk: &SimDisk) -> bool {
    disk.file(&path(SEGMENT)).is_some_and(|bytes| bytes.windows(4).any(|magic| magic == b"cRn2"))
}

fn is_marked(disk: &SimDisk) -> bool {
    disk.file(&path("control")).is_some_and(|bytes| bytes.starts_with(b"cRc2"))
}

#[test]
fn a_log_stays_in_format_1_until_it_is_allowed_and_has_medium_runs() {
    let disk = SimDisk::with_holes();
    let bench = open(&disk, 1).expect("an empty disk is usable");
    let mut runs = Vec::new();
    let mut write = |sizes: &[usize]| {
        for bytes in sizes {
            runs.extend(append(&bench, &[*bytes]));
            bench.threads.settle();
        }
        (is_marked(&disk), has_tables(&disk))
    };
    assert_eq!(write(&[MEDIUM; 3]), (false, false));
    bench.log.segmented().expect("segments").allow_format(2);
    assert_eq!(write(&[MEDIUM - 1, 200_000, 10]), (false, false));
    assert_eq!(write(&[MEDIUM, MEDIUM, 10, MEDIUM]), (true, true));
    assert!(segment(&disk).ends_with(&bytes_of(&runs[7..]).to_bytes()), "the payloads are adjacent");
    let used: usize = runs.iter().map(|run| SLOT + run.bytes.len()).sum();
    assert_eq!(bench.log.state().bytes, used as u64, "free slots do not count");
    bench.close().expect("the disk works");

    let again = open(&disk, 1).expect("format 2 is read whatever is allowed");
    runs.extend(append(&again, &[7]));
    assert!(again.read_from(Offset(0)).0 == bytes_of(&runs));
    assert!(segment(&disk).ends_with(&bytes_of(&runs[7..]).to_bytes()), "the table is continued");
}

/// Appends over three tables, with syncs and a truncation, until the power fails. Returns the runs and the durable end.
fn until_the_power_fails(disk: &SimDisk) -> (Vec<Run>, Offset, Option<()>) {
    let (mut runs, mut durable_end) = (Vec::new(), Offset(0));
    let ended = open(disk, 2).ok().and_then(|bench| {
        for number in 0..150 {
            let base = bench.log.state().end.0;
            // The same offset always has the same bytes, so that the runs before and after the truncation agree.
            let run = run_of(base, 1, 0, base, [MEDIUM, 0, 300, 9][base as usize % 4]);
            runs.extend((runs.len() as i64 == base).then(|| run.clone()));
            bench.append(run).ok()?;
            if number % 11 == 3 {
                durable_end = bench.sync().ok()?;
            }
            if number == 85 {
                durable_end = Offset(40);
                bench.truncate_suffix(40).ok()?;
            }
        }
        Some(())
    });
    (runs, durable_end, ended)
}

#[test]
fn a_power_failure_at_any_operation_keeps_durable_runs_and_the_mark() {
    for with_journal in [false, true] {
        for stop in 1.. {
            let disk = SimDisk::with_holes();
            for name in ["journal-0", "journal-1"].iter().filter(|_| with_journal) {
                disk.put_file(name.as_ref(), vec![0; 256 << 10]);
            }
            disk.stop_at(Some(stop));
            let (mut runs, durable_end, ended) = until_the_power_fails(&disk);
            let what = format!("power failure at operation {stop}, journal: {with_journal}");
            let left = disk.if_power_cut(Some(Rng(stop)));
            assert!(is_marked(&left) || !has_tables(&left), "{what}: an earlier release would truncate the log");
            let bench = open(&left, 2).expect(&what);
            let end = bench.log.state().end;
            assert!(end >= durable_end, "{what}: the log ends at {end}, before {durable_end}");
            runs.truncate(end.0 as usize);
            // Slots of lost runs must not come back behind new runs.
            runs.extend(append(&bench, &[MEDIUM + 1]));
            let again = open(&left.if_killed(), 2).expect(&what);
            assert!(again.read_from(Offset(0)).0 == bytes_of(&runs), "{what}");
            if ended.is_some() {
                assert!(has_tables(&disk));
                break;
            }
        }
    }
}

#[test]
fn the_journal_does_not_erase_slots_that_were_filled_later() {
    let disk = SimDisk::with_holes();
    ["journal-0", "journal-1"].iter().for_each(|name| disk.put_file(name.as_ref(), vec![0; 256 << 10]));
    let (bench, mut runs, _) = prepared(&disk);
    // The second round is in the journal. The third is too large for it.
    for sizes in [[].as_slice(), &[MEDIUM], &[70_000]] {
        runs.extend(append(&bench, sizes));
        bench.sync().expect("the disk works");
    }
    let again = open(&disk.if_power_cut(None), 2).expect("the log is intact");
    assert!(again.read_from(Offset(0)).0 == bytes_of(&runs));
}

#[test]
fn a_truncation_inside_a_table_frees_its_slots() {
    let disk = SimDisk::with_holes();
    let (bench, mut runs, table) = prepared(&disk);
    for _ in 0..8 {
        runs.extend(append(&bench, &[MEDIUM]));
        bench.sync().expect("the disk works");
    }
    bench.truncate_suffix(3).expect("the disk works");
    let left = disk.if_power_cut(None);
    assert_eq!(segment(&left).len(), table + TABLE + 2 * MEDIUM);
    assert!(segment(&left)[table + 2 * SLOT..table + TABLE].iter().all(|byte| *byte == 0));
    assert!(open(&left, 2).expect("the log is intact").read_from(Offset(0)).0 == bytes_of(&runs[..3]));
}

#[test]
fn slots_whose_payloads_were_lost_are_cleared_behind_an_index() {
    let disk = SimDisk::with_holes();
    let (bench, _, table) = prepared(&disk);
    append(&bench, &[MEDIUM]);
    bench.close().expect("the disk works");
    let closed = segment(&disk);
    append(&open(&disk, 2).expect("the log is intact"), &[MEDIUM; 3]);
    let left = disk.if_killed();
    left.put_file(&path(SEGMENT), segment(&disk)[..table + TABLE + MEDIUM].to_vec());
    assert_eq!(open(&left, 2).expect("a torn tail is repaired").log.state().end, Offset(2));
    assert!(segment(&left) == closed);
}

#[test]
fn damage_in_durable_slots_or_payloads_is_reported_and_not_truncated() {
    let disk = SimDisk::with_holes();
    let (bench, mut runs, table) = prepared(&disk);
    runs.extend(append(&bench, &[MEDIUM; 2]));
    bench.sync().expect("the disk works");
    runs.extend(append(&bench, &[MEDIUM; 2]));
    let sound = segment(&disk);
    let is_durable = |at| at < table + 2 * SLOT || (table + TABLE..table + TABLE + 2 * MEDIUM).contains(&at);
    let flipped = (0..sound.len()).map(|at| {
        let mut bytes = sound.clone();
        bytes[at] ^= 0x10;
        (format!("flipped at {at}"), bytes, is_durable(at))
    });
    let shortened =
        (table + TABLE..sound.len()).map(|at| (format!("cut at {at}"), sound[..at].to_vec(), is_durable(at)));
    for (what, bytes, is_durable) in flipped.chain(shortened) {
        let damaged = disk.if_killed();
        damaged.put_file(&path(SEGMENT), bytes);
        match open(&damaged, 2) {
            Err(error) => assert!(is_durable && matches!(error, EngineError::Corrupt { .. }), "{what}: {error:?}"),
            Ok(bench) => {
                assert!(!is_durable, "{what}: durable data was truncated silently");
                let end = bench.log.state().end.0 as usize;
                assert!(end >= 3 && bench.read_from(Offset(0)).0 == bytes_of(&runs[..end]), "{what}");
            }
        }
    }
}

#[test]
fn large_runs_begin_no_table_while_each_is_synced() {
    let disk = SimDisk::with_holes();
    let (bench, ..) = prepared(&disk);
    for _ in 0..8 {
        append(&bench, &[64 << 10]);
        bench.sync().expect("the disk works");
    }
    assert!(!has_tables(&disk));
    append(&bench, &[64 << 10; 6]);
    assert!(has_tables(&disk));
}
