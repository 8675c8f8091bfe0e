//! Damaged and torn journal files.

use super::*;

#[test]
fn a_damaged_batch_before_an_intact_one_refuses_the_start() {
    let disk = disk_with_journal_of(2 << 20);
    let mut sim = many_logs::simulation(&disk, 1, 2 << 20, 2000);
    // The file begins with an empty batch. Each batch takes a block.
    (0..3).try_for_each(|_| sim.append_run(0, 1, 50).and_then(|()| sim.sync(&[0]))).expect("the disk works");
    for (block, is_refused) in [(4096, true), (8192, true), (12288, false)] {
        let (left, name) = (disk.if_power_cut(None), Path::new(JOURNAL[0]));
        let mut bytes = left.file(name).expect("it exists");
        bytes[block + 80] ^= 1;
        left.put_file(name, bytes.clone());
        let error = SegmentEngine::over(Arc::new(left.clone()), Arc::new(SimThreads::new(0)), options()).err();
        assert_eq!(error.is_some(), is_refused, "at {block}");
        if let Some(error) = error {
            assert!(error.to_string().starts_with(&format!("journal-0 is damaged at byte {block},")), "{error}");
            assert_eq!(left.file(name), Some(bytes));
        }
    }
}

#[test]
fn a_failed_log_is_not_reopened_from_a_damaged_journal() {
    for block in [0, 4096, 8192, 12288] {
        let disk = disk_with_journal_of(2 << 20);
        let mut sim = many_logs::simulation(&disk, 1, 2 << 20, 2000);
        (0..3).try_for_each(|_| sim.append_run(0, 1, 50).and_then(|()| sim.sync(&[0]))).expect("the disk works");
        let name = Path::new(JOURNAL[0]);
        let intact = disk.file(name).expect("it exists");
        let mut damaged = intact.clone();
        damaged[block + 9] ^= 1;
        disk.put_file(name, damaged);
        disk.fail(Kind::SyncData, Some(ErrorKind::Other));
        sim.append_run(0, 1, 50).and_then(|()| sim.sync(&[0])).expect_err("the syncs fail");
        sim.threads.settle();
        disk.fail(Kind::SyncData, None);

        let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: 4000 };
        let error = sim.threads.drive(sim.engine.open(id(0), how)).map(drop).expect_err("records would be missing");
        let cause = std::error::Error::source(&error).expect("it has a cause").to_string();
        assert!(cause.starts_with(&format!("journal-0 is damaged at byte {block},")), "{cause}");
        // The device returns the right bytes again.
        disk.put_file(name, intact);
        open(&sim.engine, &sim.threads, 0, OpenMode::Existing);
        sim.check(&disk.if_power_cut(None), &format!("block {block}"));
    }
}

#[test]
fn a_torn_beginning_of_a_generation_brings_no_truncated_records_back() {
    for operation in 1..20 {
        let disk = disk_with_journal();
        let mut sim = Simulation::new(&disk, 0);
        let write = |sim: &mut Simulation, logs: &[usize], bytes| {
            logs.iter().try_for_each(|log| sim.append_run(*log, 1, bytes)).and_then(|()| sim.sync(logs))
        };
        write(&mut sim, &[0, 1, 2, 3], 10).expect("the disk works");
        let last_block = || disk.file(Path::new(JOURNAL[1])).expect("it exists").split_off(3 * 4096);
        let fill_both_files = |sim: &mut Simulation| {
            let before = last_block();
            while last_block() == before {
                write(sim, &[1], 10).expect("the disk works");
                sim.threads.settle();
            }
        };
        fill_both_files(&mut sim);
        // The first block has a run, and the second one its void entry.
        write(&mut sim, &[0], 50).expect("the disk works");
        let wal = sim.logs[0].wal.clone();
        sim.threads.drive(Pending::start(|done| wal.truncate_suffix(Offset(1), done))).expect("the disk works");
        sim.logs[0].runs.pop();
        write(&mut sim, &[0], 70).expect("the disk works");
        fill_both_files(&mut sim);
        disk.stop_at(Some(disk.operations() + operation));
        let _may_fail = write(&mut sim, &[2, 3], 2500);
        // Of an unsynced write, all blocks but the file's first one have reached the device.
        let (left, name) = (disk.if_power_cut(None), Path::new(JOURNAL[0]));
        let [synced, written] = [&left, &disk].map(|disk| disk.file(name).expect("it exists"));
        left.put_file(name, [&synced[..4096], &written[4096..]].concat());
        sim.check(&left, &format!("operation {operation}"));
    }
}

#[test]
fn a_start_names_the_torn_batch_that_it_ignores() {
    let disk = disk_with_journal_of(2 << 20);
    let mut sim = many_logs::simulation(&disk, 1, 2 << 20, 2000);
    (0..3).try_for_each(|_| sim.append_run(0, 1, 50).and_then(|()| sim.sync(&[0]))).expect("the disk works");
    let warnings = |left: SimDisk| {
        let engine = SegmentEngine::over(Arc::new(left), Arc::new(SimThreads::new(0)), options());
        engine.expect("it starts").start_warnings().concat()
    };
    assert_eq!(warnings(disk_with_journal()), "");
    assert_eq!(warnings(disk.if_power_cut(None)), "");
    for (name, block, within) in [(JOURNAL[0], 12288, 80), (JOURNAL[1], 0, 5)] {
        let left = disk.if_power_cut(None);
        let mut bytes = left.file(Path::new(name)).expect("it exists");
        bytes[block + within] ^= 1;
        left.put_file(Path::new(name), bytes);
        let warning = warnings(left);
        assert!(warning.starts_with(&format!("{name} is torn at byte {block},")), "{warning}");
    }
}
