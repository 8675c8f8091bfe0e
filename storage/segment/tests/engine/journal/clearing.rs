//! Deleted records leave the journal. Each reading of the clock is an hour later here, so delayed jobs are due when they run.

use super::*;
use std::time::Duration;

fn simulation(disk: &SimDisk, seed: u64) -> Simulation {
    let threads = SimThreads::new(seed);
    threads.set_clock_step(Duration::from_hours(1));
    Simulation::of(start(disk, &threads), threads, LOGS, seed)
}

impl Simulation {
    /// Writes one block of the journal for each round.
    fn write(&mut self, log: usize, rounds: usize) {
        for _ in 0..rounds {
            self.append_run(log, 1, 40).and_then(|()| self.sync(&[log])).expect("the disk works");
        }
    }

    fn run_delayed_jobs(&self) {
        (0..200).take_while(|_| self.threads.step()).for_each(drop);
    }

    /// Whether a file of the journal has the last run of a log.
    fn has_last_run(&self, log: usize) -> impl Fn(&SimDisk) -> bool + use<> {
        let runs = &self.logs[log].runs;
        let run = bytes_of(&runs[runs.len() - 1..]).to_bytes();
        move |disk| {
            let mut files = JOURNAL.iter().filter_map(|name| disk.file(Path::new(name)));
            files.any(|file| file.windows(run.len()).any(|bytes| bytes == run))
        }
    }
}

#[test]
fn the_records_of_a_deleted_or_truncated_log_leave_the_journal() {
    for remove in [Simulation::delete, Simulation::reset] {
        let disk = disk_with_journal();
        let mut sim = simulation(&disk, 1);
        sim.write(1, 2);
        sim.write(0, 3);
        let has_records = sim.has_last_run(0);
        remove(&mut sim, 0).expect("the disk works");
        assert!(has_records(&disk), "a void entry leaves the bytes");
        sim.run_delayed_jobs();
        assert!(!has_records(&disk));
        sim.check(&disk.if_power_cut(None), "after the clearing");
    }
}

#[test]
fn a_stop_or_a_crash_does_not_leave_deleted_records_in_the_journal() {
    let disk = disk_with_journal();
    let mut sim = simulation(&disk, 1);
    sim.write(0, 4);
    let has_records = sim.has_last_run(0);
    sim.delete(0).expect("the disk works");
    let (killed, threads) = (disk.if_killed(), SimThreads::new(1));
    threads.set_clock_step(Duration::from_hours(1));
    let _engine = start(&killed, &threads);
    assert!(has_records(&killed));
    while threads.step() {}
    assert!(!has_records(&killed));
    sim.threads.drive(sim.engine.close()).expect("it closes");
    assert!(!has_records(&disk));
}

#[test]
fn a_second_crash_does_not_leave_deleted_records_in_the_journal() {
    let disk = disk_with_journal();
    let mut sim = simulation(&disk, 1);
    sim.write(0, 4);
    let has_records = sim.has_last_run(0);
    sim.delete(0).expect("the disk works");
    let (once, threads) = (disk.if_killed(), SimThreads::new(1));
    threads.set_clock_step(Duration::from_hours(1));
    let _first = start(&once, &SimThreads::new(1));
    let twice = once.if_killed();
    let _second = start(&twice, &threads);
    assert!(has_records(&twice));
    while threads.step() {}
    assert!(!has_records(&twice));
}

#[test]
fn a_journal_that_has_overwritten_itself_stays_and_gets_zeros_at_its_ends() {
    let disk = disk_with_journal();
    let mut sim = simulation(&disk, 1);
    sim.write(0, 2);
    sim.delete(0).expect("the disk works");
    let has_zeros = || JOURNAL.map(|name| disk.file(Path::new(name)).map(|file| file.ends_with(&[0; 4096])));
    for _ in 0..16 {
        sim.write(1, 1);
        sim.threads.settle();
    }
    assert_eq!(has_zeros(), [Some(false); 2]);
    sim.run_delayed_jobs();
    assert!(matches!(has_zeros(), [Some(first), Some(second)] if first != second), "{:?}", has_zeros());
    sim.check(&disk.if_power_cut(None), "after the zeros");
}

#[test]
fn durable_data_survives_power_failures_during_a_clearing() {
    let mut removed = 0;
    for seed in 0..150 {
        let disk = disk_with_journal();
        let mut sim = simulation(&disk, seed);
        disk.stop_at(Some(disk.operations() + 1 + sim.rng.below(900)));
        for _ in 0..1_000 {
            if sim.step().is_err() {
                break;
            }
            if sim.rng.below(40) == 0 {
                (0..sim.rng.below(8)).for_each(|_| _ = sim.threads.step());
            }
        }
        removed += usize::from(JOURNAL.iter().any(|name| disk.file(Path::new(name)).is_none()));
        sim.check(&disk.after_power_cut(&mut Rng(seed)), &format!("seed {seed}"));
    }
    assert!(removed > 10, "only {removed} runs have removed the journal");
}
