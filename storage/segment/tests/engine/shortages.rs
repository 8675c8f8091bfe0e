//! Temporary shortages of a disk or the system (descriptors, memory, space, quotas) do not fail a log. Only a write or
//! sync with an unknown outcome does. The log is then opened again and contains all durable data.

use crate::bench::{Bench, LOG, bytes_of, options};
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::Pending;
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, WalEngine, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_storage_segment::disk::Disk;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::io::ErrorKind;

const EXISTING: OpenOptions = OpenOptions { mode: OpenMode::Existing, segment_bytes: 2000 };

/// EINTR is missing because interrupted calls are repeated at once.
const SHORTAGES: [i32; 6] = [libc::EAGAIN, libc::ENOMEM, libc::ENFILE, libc::EMFILE, libc::ENOSPC, libc::EDQUOT];
const DISK_FULL: [i32; 2] = [libc::ENOSPC, libc::EDQUOT];

/// Starts a call while operations of the given kind lack a resource, and completes it after the resource is available
/// again.
fn call_during_shortage<T>(
    bench: &Bench,
    kind: Kind,
    error: i32,
    call: impl FnOnce() -> Pending<Result<T, WalError>>,
) -> Result<T, WalError> {
    bench.disk.fail_as(kind, error);
    let pending = call();
    // Jobs that lack a resource repeat their operation from time to time.
    let _busy = (0..50).filter(|_| bench.threads.step()).count();
    bench.disk.fail(kind, None);
    bench.threads.drive(pending)
}

#[test]
fn a_log_continues_after_every_temporary_shortage() {
    for error in SHORTAGES {
        for kind in [Kind::Open, Kind::Create, Kind::Read, Kind::Write, Kind::SetLen, Kind::Rename, Kind::Remove] {
            let what = format!("error {error} of {kind:?}");
            let disk = SimDisk::with_holes();
            let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
            let mut runs = bench.fill(30);
            let next = |runs: &Vec<chronik_base::wal::Run>| runs.last().map_or(0, |run| run.next_offset.0);

            let run = run_of(next(&runs), 1, 0, 0, 1900);
            let written = call_during_shortage(&bench, kind, error, || {
                let ordered = bench.log.order(run.clone()).expect("the engine does not know yet of the shortage");
                bench.log.wal.write_queued();
                ordered
            });
            assert!(written.is_ok(), "{what}: {written:?}");
            runs.push(run);
            let end = bench.log.state().end;
            let synced =
                call_during_shortage(&bench, kind, error, || Pending::start(|done| bench.log.wal.sync(end, done)));
            assert_eq!(synced.ok(), Some(end), "{what}");

            let values = || vec![("key".to_owned(), Some(bytes::Bytes::from_static(b"value")))];
            let put = call_during_shortage(&bench, kind, error, || {
                Pending::start(|done| bench.log.wal.meta_put(values(), done))
            });
            let may_be_full = DISK_FULL.contains(&error);
            assert!(put.is_ok() || may_be_full && matches!(put, Err(WalError::Full)), "{what}: {put:?}");

            let wal = &bench.log.wal;
            let advance = |upto| Pending::start(|done| wal.truncate_prefix(Offset(upto), done));
            let advanced = call_during_shortage(&bench, kind, error, || advance(8));
            // The call itself reads the position from the files and may report the shortage.
            let says_so = |outcome: &Result<(), WalError>| matches!(outcome, Err(WalError::Full | WalError::Io(_)));
            assert!(advanced.is_ok() || says_so(&advanced), "{what}: {advanced:?}");

            // The truncation affects several segments, so it records an intent.
            let kept = runs.iter().position(|run| run.next_offset.0 > 12).expect("there are more") + 1;
            runs.truncate(kept);
            let cut = || Pending::start(|done| wal.truncate_suffix(runs[kept - 1].next_offset, done));
            let mut is_cut = call_during_shortage(&bench, kind, error, cut);
            if is_cut.as_ref().is_err_and(|why| matches!(why, WalError::Io(_))) {
                is_cut = bench.threads.drive(cut());
            }
            assert!(is_cut.is_ok(), "{what}: {is_cut:?}");
            let start = bench.log.state().start;
            let live: Vec<_> = runs.iter().filter(|run| run.next_offset > start).cloned().collect();
            let (bytes, _, failure) = bench.read_from(start);
            assert!(failure.is_none() && bytes == bytes_of(&live), "{what}: {failure:?}");

            let reset =
                call_during_shortage(&bench, kind, error, || Pending::start(|done| wal.reset(Offset(70), done)));
            assert!(reset.is_ok(), "{what}: {reset:?}");
            bench.append(run_of(70, 1, 0, 0, 100)).expect("the log accepts appends");
            bench.sync().expect("the disk works");
            let found = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
            assert_eq!((found.log.state().start, found.log.state().end), (Offset(70), Offset(71)), "{what}");
        }
    }
}

#[test]
fn more_logs_than_descriptors_take_turns() {
    const DESCRIPTORS: usize = 64;
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let few = SegmentOptions { descriptors_max: DESCRIPTORS, open_files_max: 32, ..SegmentOptions::default() };
    let engine = SegmentEngine::start(dir.path().to_owned(), few).expect("the directory is free");
    block_on(async {
        let mut logs = Vec::new();
        let new = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        for partition in 0..300 {
            logs.push(Log { wal: engine.open(LogId { partition, ..LOG }, new).await.expect("the log can be created") });
        }
        // No log is synced, as with topics that need no syncs. Without further measures, every written file would stay
        // open.
        let ordered: Vec<_> =
            logs.iter().map(|log| log.order(run_of(0, 1, 0, 0, 100)).expect("there is space")).collect();
        logs.iter().for_each(|log| log.wal.write_queued());
        if cfg!(target_os = "linux") {
            let open = std::fs::read_dir("/proc/self/fd").expect("Linux").flatten().filter(|one| {
                std::fs::read_link(one.path())
                    .is_ok_and(|path| path.starts_with(dir.path()) && path.extension().is_some())
            });
            // Each thread that syncs or reads may have one more file open.
            let open = open.count();
            assert!(open <= DESCRIPTORS + 16, "{open} files are open");
        }
        for appended in ordered {
            appended.await.expect("a lack of descriptors must not fail a log");
        }
        for log in &logs {
            assert_eq!(log.sync().await, Offset(1));
        }
    });
}

#[test]
fn after_a_sync_fails_on_a_full_disk_the_log_is_readable_and_reopens_when_there_is_space() {
    for error in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
        let mut runs = bench.fill(5);
        bench.sync().expect("the disk works");
        let end = bench.log.state().end.0;
        for more in 0..3 {
            let run = run_of(end + more, 1, 0, 0, 100);
            bench.append(run.clone()).expect("written");
            runs.push(run);
        }
        disk.fail(Kind::SyncData, Some(error));
        assert!(matches!(bench.sync(), Err(WalError::Failed(_))));
        for _ in 0..3 {
            let again = bench.threads.drive(bench.engine.open(LOG, EXISTING));
            assert!(matches!(again, Err(EngineError::Full)), "the disk is still full: {:?}", again.err());
            let (bytes, _, failure) = bench.read_from(Offset(0));
            assert!(failure.is_none() && bytes == bytes_of(&runs), "the log must be readable: {failure:?}");
        }
        disk.fail(Kind::SyncData, None);
        let again = Log { wal: bench.threads.drive(bench.engine.open(LOG, EXISTING)).expect("there is space") };
        // No data is lost: the data that the device did not store was still in the page cache and was written again.
        assert_eq!(again.state().durable_end, Offset(end + 3));
        let found = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
        assert!(found.read_from(Offset(0)).0 == bytes_of(&runs));
    }
}

#[test]
fn a_replacement_leaves_the_space_for_appends_that_wait_to_be_written() {
    let disk = SimDisk::with_holes();
    let options = SegmentOptions { free_bytes_min: 0, ..options() };
    let bench = Bench::open_with(&disk, 1, options).expect("an empty disk is usable");
    let runs = bench.fill(30);
    bench.sync().expect("the disk works");
    let segmented = bench.log.segmented().expect("the engine has segments");
    let first = segmented.segments()[0];
    let replace = || {
        let mut replacement = segmented.replace(first.base..first.end)?;
        let inside = runs.iter().filter(|run| run.next_offset <= first.end);
        inside.cloned().try_for_each(|run| replacement.append(run))?;
        replacement.commit()
    };
    // The engine still remembers the space of the empty disk, so it takes the run.
    let run = run_of(bench.log.state().end.0, 1, 0, 0, 1000);
    let ordered = bench.log.order(run).expect("there is memory");
    let used = crate::bench::used_bytes(&disk);
    disk.set_capacity(Some(used as u64 + first.bytes + 999));
    assert!(matches!(replace(), Err(WalError::Full)));
    bench.log.wal.write_queued();
    assert!(bench.threads.drive(ordered).is_ok());
    disk.set_capacity(None);
    assert!(replace().is_ok());
}

/// Makes a log fail with a sync that loses data, while another kind of operation may fail as well, for example because
/// there are no descriptors. Returns the written end of the log.
fn fail_a_sync(disk: &SimDisk, as_well: Option<Kind>) -> Offset {
    let bench = Bench::open(disk, 1).expect("an empty disk is usable");
    bench.fill(5);
    bench.sync().expect("the disk works");
    bench.append(run_of(bench.log.state().end.0, 1, 0, 0, 100)).expect("written");
    disk.fail(Kind::SyncData, Some(ErrorKind::Other));
    as_well.into_iter().for_each(|kind| disk.fail(kind, Some(ErrorKind::Other)));
    assert!(matches!(bench.sync(), Err(WalError::Failed(_))));
    bench.log.state().end
}

#[test]
fn the_next_process_does_not_trust_the_page_cache_for_a_failed_log() {
    for kind in [None, Some(Kind::Create), Some(Kind::Open), Some(Kind::Write)] {
        let disk = SimDisk::with_holes();
        let end = fail_a_sync(&disk, kind);
        // The page cache survives the process and contains data that the device never stored.
        let killed = disk.if_killed();
        let durable_end = Bench::open(&killed, 2).expect("the disk works again").log.state().durable_end;
        assert_eq!(durable_end, end, "the data must be written again");
        let found = Bench::open(&killed.if_power_cut(None), 3).expect("the log is intact");
        assert_eq!(found.log.state().end, durable_end, "{kind:?} failed, too");
    }
}

#[test]
fn a_log_that_could_not_be_opened_is_not_trusted_at_the_next_attempt() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let other = LogId { partition: 1, ..LOG };
    let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 2000 };
    let log = Log { wal: bench.threads.drive(bench.engine.open(other, how)).expect("the disk works") };
    bench.threads.drive(log.append(run_of(0, 1, 0, 0, 100)));
    let killed = disk.if_killed();
    let after = Bench::open(&killed, 2).expect("the disk works");
    killed.fail(Kind::SyncData, Some(ErrorKind::Other));
    assert!(
        after.threads.drive(after.engine.open(other, EXISTING)).is_err(),
        "its tail cannot be synced, so opening must fail"
    );
    killed.fail(Kind::SyncData, None);
    let log = after.threads.drive(after.engine.open(other, EXISTING)).expect("the disk works again");
    let durable_end = log.state().durable_end;
    let found = Bench::open(&killed.if_power_cut(None), 3).expect("the log is intact");
    let log = found.threads.drive(found.engine.open(other, EXISTING)).expect("the log is intact");
    assert_eq!(log.state().end, durable_end);
}

#[test]
fn a_log_that_could_not_be_opened_is_not_trusted_by_the_next_process() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let end = bench.fill(5).last().expect("there are runs").next_offset;
    let killed = disk.if_killed();
    killed.fail(Kind::SyncData, Some(ErrorKind::Other));
    assert!(Bench::open(&killed, 2).is_err(), "its tail cannot be synced, so opening must fail");
    let killed = killed.if_killed();
    let durable_end = Bench::open(&killed, 3).expect("the disk works again").log.state().durable_end;
    assert_eq!(durable_end, end, "the data must be written again");
    let found = Bench::open(&killed.if_power_cut(None), 4).expect("the log is intact");
    assert_eq!(found.log.state().end, durable_end);
}

#[test]
fn a_log_that_is_opened_without_a_sync_reports_only_durable_data_until_it_has_written_the_rest_again() {
    for (format, asks) in [(1, false), (1, true), (2, false), (2, true)] {
        let disk = SimDisk::with_holes();
        let end = fail_a_sync(&disk, None);
        let killed = disk.if_killed();
        let syncs = killed.count(Kind::SyncData);
        let options = SegmentOptions { format, table_from_bytes: 1, ..options() };
        let bench = Bench::open_unsynced(&killed, 2, options).expect("the disk works again");
        assert_eq!(killed.count(Kind::SyncData), syncs, "opening does not sync");
        assert_eq!((bench.log.state().durable_end, bench.log.state().written_end), (end + -1, end));
        assert_eq!(bench.read_from(Offset(0)).1, end, "all data is readable");
        if asks {
            bench.fill(3);
            bench.sync().expect("the disk works");
        } else {
            while bench.threads.step() {}
        }
        let state = bench.log.state();
        assert_eq!(state.durable_end, state.end, "a sync was requested: {asks}");
        let found = Bench::open(&killed.if_power_cut(None), 3).expect("the log is intact");
        assert_eq!(found.log.state().end, state.end, "a sync was requested: {asks}");
    }
}

#[test]
fn unsynced_data_that_has_changed_since_its_check_fails_the_log() {
    let disk = SimDisk::with_holes();
    let end = fail_a_sync(&disk, None);
    let killed = disk.if_killed();
    let bench = Bench::open_unsynced(&killed, 2, options()).expect("the disk works again");
    // The kernel evicts the page that it could not write, and reads the older one from the device.
    let name = crate::bench::path("00000000000000000000.log");
    let mut bytes = killed.file(&name).expect("the segment was written");
    *bytes.last_mut().expect("a run") ^= 1;
    killed.put_file(&name, bytes);
    assert!(matches!(bench.sync(), Err(WalError::Failed(_))));
    assert!(bench.log.state().durable_end < end);
}

#[test]
fn a_deletion_removes_the_directory_of_a_log_whose_creation_has_failed() {
    let bench = Bench::open(&SimDisk::with_holes(), 1).expect("an empty disk is usable");
    let id = LogId { partition: 1, ..LOG };
    let has_directory = || bench.disk.entries(id.to_string().as_ref()).is_ok();
    bench.disk.fail(Kind::SyncDir, Some(ErrorKind::Other));
    let options = OpenOptions { mode: OpenMode::CreateIfMissing, ..EXISTING };
    assert!(bench.threads.drive(bench.engine.open(id, options)).is_err() && has_directory());
    bench.disk.fail(Kind::SyncDir, None);
    assert!(matches!(bench.threads.drive(bench.engine.delete(id)), Err(EngineError::NotFound(_))));
    assert!(!has_directory());
}
