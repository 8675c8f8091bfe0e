use super::case::{FileFault, select};
use super::files::is_listed;
use super::*;
use chronik_replicas::engines::state_files::{OTHER_FILES, STATE_FILES};
use std::path::Path;

fn named(name: &str) -> Case {
    select(name).expect("it is a case")[0]
}

fn passed(name: &str) -> Outcome {
    let outcome = run(named(name), TraceOutput::Silent);
    assert_eq!(outcome.violation, None, "{name}");
    outcome
}

#[test]
fn each_small_file_of_a_data_directory_is_in_the_list() {
    for name in STATE_FILES.iter().chain(OTHER_FILES) {
        assert!(is_listed(Path::new(name)), "add {name} to tests/sim/src/single_faults/files.rs");
    }
}

#[test]
fn a_drive_records_new_kinds_of_files() {
    let setup = Setup { case: named("control"), drives: Arc::default(), is_pair: false };
    let drive = setup.drive(NodeId(1), Default::default());
    drive.create_dir(Path::new("07-0")).expect("it is new");
    drive.create_dir(Path::new("other")).expect("it is new");
    let unlisted = ["07-0/0.times", "07-0/new-control", "0.log", "new-clock.json", "other/0.log"].map(Path::new);
    for path in ["07-0/0.log", "07-0/control.draft", "clock.json"].map(Path::new).into_iter().chain(unlisted) {
        drive.create(path).expect("it is new");
    }
    assert_eq!(lock(&setup.drives).unlisted, unlisted.map(Path::to_owned).into());
}

#[test]
fn a_case_fails_if_its_file_does_not_exist() {
    let case = Case { fault: FileFault::WrongBit, ..named("replacement/failed-write/end/follower/stop") };
    assert_eq!(run(case, TraceOutput::Silent).violation.map(|it| it.rule), Some(injection::INJECTED));
}

#[test]
fn the_same_name_gives_the_same_run() {
    let name = "last-segment/wrong-bit/end/leader/kill-123";
    assert_eq!(passed(name).trace_hash, passed(name).trace_hash);
}

#[test]
fn a_late_copy_keeps_the_last_batch_of_each_log_aside() {
    assert_eq!(passed("last-segment/wrong-bit/end/leader/late-kill").seen.get(late_copy::DISCARDED), Some(&3));
}

#[test]
fn a_file_that_stays_unreadable_at_a_start_has_a_remedy() {
    for file in ["control", "journal", "metadata-control"] {
        let seen = passed(&format!("{file}/failed-read/beginning/follower/stop")).seen;
        assert_eq!(seen.get("remedy: empty data directory"), Some(&1), "{file}");
    }
}

#[test]
fn a_batch_with_a_zeroed_count_is_not_skipped_as_empty() {
    passed("sealed-segment-format-2/zeroed-block/end/leader/running");
    passed("sealed-segment-format-2/zeroed-block/end/follower/running");
}

#[test]
fn a_transaction_continues_if_its_leader_is_elected_again_during_the_verification() {
    passed("journal/zeroed-block/beginning/follower/power-cut-321");
}
