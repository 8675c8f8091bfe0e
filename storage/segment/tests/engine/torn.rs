//! Incomplete data at the end of a log after a crash, and damaged data inside a log.

use crate::bench::{Bench, bytes_of, path};
use chronik_base::ids::Offset;
use chronik_base::wal::{EngineError, WalError};
use chronik_kit::disk::SimDisk;
use std::path::Path;

const SEGMENT: &str = "00000000000000000000.log";

/// Length of the header before each run.
const HEADER_BYTES: usize = 64;

#[test]
fn a_tail_cut_at_any_byte_is_truncated_to_complete_runs() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(9);
    let whole = disk.file(&path(SEGMENT)).expect("the segment was written");
    let ends: Vec<_> = runs
        .iter()
        .scan(0, |end, run| {
            *end += HEADER_BYTES + run.bytes.len();
            Some(*end)
        })
        .collect();
    assert_eq!(ends.last(), Some(&whole.len()));

    for cut in 0..=whole.len() {
        // The file ends there, or the following blocks were never written, or they contain other data.
        let mut zeros = whole[..cut].to_vec();
        zeros.resize(whole.len() + 100, 0);
        let mut rubbish = whole[..cut].to_vec();
        rubbish.extend(whole.iter().rev().take(90).map(|byte| byte ^ 0x5a));
        for left in [whole[..cut].to_vec(), zeros, rubbish] {
            // A header ends with zeros, so some cuts remove nothing from a file that is filled with zeros.
            let kept = ends.iter().filter(|&&end| left.len() >= end && left[..end] == whole[..end]).count();
            let disk = SimDisk::with_holes();
            disk.put_file(&path(SEGMENT), left);
            let first = Bench::open(&disk, 2).expect("a torn tail is repaired");
            let end = runs[..kept].last().map_or(Offset(0), |run| run.next_offset);
            assert_eq!((first.log.state().end, first.log.state().durable_end), (end, end), "cut at {cut}");
            let (bytes, _, error) = first.read_from(Offset(0));
            assert!(error.is_none() && bytes == bytes_of(&runs[..kept]), "cut at {cut}");

            let repaired = disk.if_power_cut(None);
            let second = Bench::open(&repaired, 3).expect("a repaired log can be opened");
            assert_eq!(second.log.state(), first.log.state(), "a second repair must change nothing, cut at {cut}");
            assert_eq!(repaired.file(&path(SEGMENT)), disk.file(&path(SEGMENT)));
        }
    }
}

/// Opens the log and reads everything. Opening or a read may report damage. Otherwise the data must be unchanged or, if
/// `may_lose` is set, end after any run.
fn check_no_wrong_data(disk: &SimDisk, what: &str, whole: &[u8], may_lose: bool) {
    let bench = match Bench::open(disk, 4) {
        Ok(bench) => bench,
        Err(EngineError::Corrupt { .. }) => return,
        Err(error) => panic!("{what}: {error:?}"),
    };
    let (bytes, _, error) = bench.read_from(bench.log.state().start);
    match error {
        None if !may_lose => assert!(bytes.to_bytes() == whole, "{what}: the data differs"),
        None => assert!(whole.starts_with(&bytes.to_bytes()), "{what}: the data differs"),
        Some(WalError::Corrupt { .. }) => {
            assert!(whole.starts_with(&bytes.to_bytes()), "{what}: wrong data before the damage")
        }
        Some(error) => panic!("{what}: {error:?}"),
    }
}

fn flip_every_byte(disk: &SimDisk, name: &Path, may_lose: bool, whole: &[u8]) {
    let sound = disk.file(name).expect("the file is there");
    for at in 0..sound.len() {
        let damaged = disk.if_killed();
        let mut bytes = sound.clone();
        bytes[at] ^= 1 << (at % 8);
        damaged.put_file(name, bytes);
        check_no_wrong_data(&damaged, &format!("{} flipped at {at}", name.display()), whole, may_lose);
    }
}

#[test]
fn flipped_bits_in_a_closed_log_are_detected() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(24);
    bench.truncate_prefix(1).expect("the disk works");
    bench.close().expect("the disk works");
    let whole = bytes_of(&runs[1..]).to_bytes();
    let files: Vec<_> = disk.files();
    assert!(files.len() >= 7, "the log must have several segments with indexes and a control file: {files:?}");
    for name in files {
        // Only its index file protects the last frame: if both are damaged, the frame looks like a torn tail. Therefore
        // brokers store a high watermark in addition to the log.
        let is_last = disk.files().iter().rfind(|other| other.extension() == name.extension()) == Some(&name);
        flip_every_byte(&disk, &name, is_last, &whole);
    }
}

#[test]
fn damage_in_durable_data_is_reported_and_not_truncated() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let mut runs = bench.fill(4);
    bench.sync().expect("the disk works");
    let durable = disk.file(&path(SEGMENT)).expect("the segment was written").len();
    runs.extend(bench.fill(2));
    // The process was killed, so no index covers the segment, and opening reads all of it.
    let killed = disk.if_killed();
    let sound = killed.file(&path(SEGMENT)).expect("the segment was written");
    for at in 0..sound.len() {
        let damaged = killed.if_killed();
        let mut bytes = sound.clone();
        bytes[at] ^= 0x10;
        damaged.put_file(&path(SEGMENT), bytes);
        match Bench::open(&damaged, 5) {
            Err(EngineError::Corrupt { .. }) => assert!(at < durable, "a torn tail must be repaired, flipped at {at}"),
            Err(error) => panic!("flipped at {at}: {error:?}"),
            Ok(bench) => {
                assert!(at >= durable, "durable data was truncated silently, flipped at {at}");
                let (bytes, _, error) = bench.read_from(Offset(0));
                assert!(error.is_none() && bytes_of(&runs).to_bytes().starts_with(&bytes.to_bytes()));
            }
        }
    }
}

#[test]
fn a_missing_segment_is_detected() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.fill(30);
    bench.close().expect("the disk works");
    let segments: Vec<_> =
        disk.files().into_iter().filter(|name| name.extension().is_some_and(|kind| kind == "log")).collect();
    assert!(segments.len() > 3);
    for gone in &segments[1..segments.len() - 1] {
        let left = SimDisk::with_holes();
        for name in disk.files().into_iter().filter(|name| name.with_extension("log") != *gone) {
            left.put_file(&name, disk.file(&name).expect("it was listed"));
        }
        let opened = Bench::open(&left, 6);
        assert!(matches!(opened.err(), Some(EngineError::Corrupt { .. })), "{}", gone.display());
    }
}

#[test]
fn damage_in_a_segment_and_its_index_is_reported() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.fill(24);
    bench.close().expect("the disk works");
    let bench = Bench::open(&disk, 7).expect("the disk works");
    // The log is open, so the index entries are rebuilt from the frames.
    let segment = disk.files().into_iter().find(|name| name.extension().is_some_and(|kind| kind == "log"));
    let segment = segment.expect("several segments were written");
    for name in [segment.with_extension("index"), segment] {
        let mut bytes = disk.file(&name).expect("a closed segment has an index");
        let middle = bytes.len() / 2;
        bytes[..middle].iter_mut().for_each(|byte| *byte ^= 0x5a);
        disk.put_file(&name, bytes);
    }
    let (bytes, _, error) = bench.read_from(Offset(0));
    assert!(matches!(error, Some(WalError::Corrupt { .. })), "{error:?}");
    assert!(bytes.is_empty());
}

#[test]
fn an_index_without_its_segment_reveals_the_missing_segment() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.fill(9);
    bench.sync().expect("the disk works");
    bench.close().expect("the disk works");
    let index = Path::new(SEGMENT).with_extension("index");
    let index = path(index.to_str().expect("a name"));
    let left = SimDisk::with_holes();
    left.put_file(&index, disk.file(&index).expect("a log that was closed cleanly has an index"));
    match Bench::open(&left, 2) {
        Err(EngineError::Corrupt { what, .. }) => assert!(what.contains("is missing"), "{what}"),
        other => panic!("the loss of durable data was not detected: {:?}", other.map(|bench| bench.log.state())),
    }
}

/// Changes a field in the second header of a log with three runs and an index. The header's checksum is valid.
fn check_changed_second_header(change: impl FnOnce(&mut chronik_storage_segment::frame::FrameHeader)) {
    use chronik_storage_segment::frame::{FrameHeader, salt};
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(3);
    bench.sync().expect("the disk works");
    bench.close().expect("the disk works");
    let mut bytes = disk.file(&path(SEGMENT)).expect("the segment was written");
    let second = HEADER_BYTES + runs[0].bytes.len();
    let salt = salt(crate::bench::LOG, Offset(0));
    let mut header = FrameHeader::decode(&bytes[second..], salt).expect("the log is intact");
    change(&mut header);
    bytes[second..second + HEADER_BYTES].copy_from_slice(&header.encode(salt));
    disk.put_file(&path(SEGMENT), bytes);
    let again = Bench::open(&disk, 2).expect("the index covers the frame");
    let (read, at, error) = again.read_from(Offset(0));
    assert_eq!((read, at), (bytes_of(&runs[..1]), runs[1].base));
    assert!(matches!(error, Some(WalError::Corrupt { offset }) if offset == runs[1].base), "{error:?}");
}

#[test]
fn a_frame_that_extends_past_its_log_is_reported_as_damage() {
    check_changed_second_header(|header| header.next_offset = Offset(1_000_000));
}

#[test]
fn a_frame_that_is_longer_than_its_file_is_reported_as_damage() {
    check_changed_second_header(|header| header.payload_bytes = u32::MAX);
}

#[test]
fn a_deleted_segment_may_return_without_some_of_its_frames() {
    // With the last run above the start, the segment is not deleted, and the same hole is damage.
    for kept in [0, 1] {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
        let mut runs = bench.fill(4);
        bench.sync().expect("the disk works");
        runs.extend(bench.fill(2));
        bench.sync().expect("the disk works");
        let mut bytes = disk.file(&path(SEGMENT)).expect("the segment was written");
        let start = runs[runs.len() - 1 - kept].next_offset;
        bench.truncate_prefix(start.0).expect("the disk works");
        // This start empties the journal.
        let restarted = Bench::open(&disk.if_killed(), 2).expect("the log is intact");

        let returned = restarted.disk.if_killed();
        let second = HEADER_BYTES + runs[0].bytes.len();
        bytes[second..second + HEADER_BYTES].fill(0);
        returned.put_file(&path(SEGMENT), bytes);
        match Bench::open(&returned, 3).map(|bench| bench.log.state()) {
            Ok(state) => assert_eq!((kept, state.start, state.end), (0, start, start)),
            Err(error) => assert!(kept == 1 && matches!(error, EngineError::Corrupt { .. }), "{error:?}"),
        }
    }
}
