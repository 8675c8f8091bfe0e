//! Time limits and results, with real processes.

use chronik_runner::jobs::{self, Ended, Job, fits};
use chronik_runner::part::Load::{self, Alone, Background, PerProcessor};
use chronik_runner::summary::Summary;
use std::io::Read;
use std::process::Command;
use std::time::Duration;

/// Runs scripts that stand for programs with the tests `one` and `two`.
fn run(scripts: &[&str], limit: Duration) -> Summary {
    let jobs = scripts.iter().map(|script| {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Job { command, load: Alone, limit, after: Vec::new(), tag: ["one".to_owned(), "two".to_owned()] }
    });
    let (scratch, mut summary) = (tempfile::tempdir().expect("a directory"), Summary::default());
    let ran = jobs::run(jobs.collect(), 2, scratch.path(), |tests, ended| {
        summary.count("part", &tests, &ended);
        assert_eq!(ended.log.exists(), !ended.succeeded(), "only the logs of failures are kept");
        Ok(())
    });
    ran.expect("they run");
    summary
}

#[test]
fn a_hanging_test_is_named_and_ends_with_its_children() {
    let scratch = tempfile::tempdir().expect("a directory");
    let pipe = scratch.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let script =
        format!("trap '' TERM; echo 'test one ... ok'; (sleep 60; echo survived) > '{}' & wait", pipe.display());
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        std::fs::File::open(pipe).and_then(|mut pipe| pipe.read_to_string(&mut text)).expect("it is readable");
        text
    });
    let summary = run(&[&script, "true"], Duration::from_secs(5));
    assert_eq!((summary.passed, summary.failed.len()), (3, 1));
    assert!(summary.failed[0].starts_with("part: two (no result within the time limit"), "{summary}");
    assert_eq!(reader.join().expect("it reads"), "");
}

#[test]
fn a_process_that_fails_after_its_tests_is_a_failure() {
    let mut summary = run(&["echo 'test one ... ok'; echo 'test two ... ok'; exit 3"], Duration::from_mins(1));
    summary.left_out = vec!["chaos", "image"];
    summary.not_run.push("tiers, which needs seaweedfs".to_owned());
    assert_eq!(
        summary.to_string(),
        "2 parts skipped, since they were not selected (./tests/run NAME runs one): chaos image\n\
         NOT RUN: tiers, which needs seaweedfs\n\
         FAILED: part: one (exit status: 3)\nFAILED: part: two (exit status: 3)\n\
         0 passed, 2 failed, 3 skipped"
    );
}

#[test]
fn a_check_that_passing_tests_leave_out_is_named_once() {
    let summary = run(&["echo 'test one ... NOT RUN: it needs root' >&2"; 2], Duration::from_mins(1));
    assert_eq!(summary.to_string(), "NOT RUN: a check of part: it needs root\n4 passed, 0 failed, 0 skipped");
}

#[test]
fn processes_share_the_processors() {
    assert!(fits(PerProcessor(2), &[PerProcessor(1), PerProcessor(2), Background], 2));
    assert!(!fits(PerProcessor(1), &[PerProcessor(1), PerProcessor(3)], 2));
    assert!(fits(Background, &[PerProcessor(1)], 1) && !fits(Background, &[Background, Background], 8));
    assert!(!fits(Alone, &[Background], 8) && !fits(Background, &[Alone], 8));
}

/// Runs scripts on one processor and in one directory. Each has a load, and the jobs that it waits for. Returns those that
/// have ended, by their indexes.
fn run_on_one_processor(scripts: &[(&str, Load, &[usize])]) -> Vec<(usize, Ended)> {
    let scratch = tempfile::tempdir().expect("a directory");
    let jobs = scripts.iter().enumerate().map(|(tag, (script, load, after))| {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(scratch.path());
        Job { command, load: *load, limit: Duration::from_mins(1), after: after.to_vec(), tag }
    });
    let mut all = Vec::new();
    let ran = jobs::run(jobs.collect(), 1, &scratch.path().join("logs"), |index, ended| {
        all.push((index, ended));
        Ok(())
    });
    ran.expect("they run");
    all
}

#[test]
fn a_job_that_fits_starts_before_an_earlier_one_that_does_not() {
    let ended = run_on_one_processor(&[
        ("until [ -e third ]; do sleep 0.01; done; touch first", PerProcessor(2), &[]),
        ("test -e first", PerProcessor(1), &[]),
        ("touch third", PerProcessor(2), &[]),
    ]);
    assert_eq!(ended.iter().filter(|(_, ended)| ended.succeeded()).count(), 3);
}

#[test]
fn a_job_waits_for_its_build_and_does_not_run_if_that_fails() {
    let ended = run_on_one_processor(&[
        ("sleep 0.2; touch built", Background, &[]),
        ("false", Background, &[]),
        ("test -e built", PerProcessor(3), &[0]),
        ("true", PerProcessor(3), &[0, 1]),
    ]);
    let mut results: Vec<_> = ended.iter().map(|(index, ended)| (*index, ended.succeeded())).collect();
    results.sort_unstable();
    assert_eq!(results, [(0, true), (1, false), (2, true)]);
}

#[test]
fn processor_time_includes_children_and_excludes_waiting() {
    // The inner shell computes until it has used one second. `ulimit -t` counts clock ticks, and ends it too early under load.
    let computes = "sh -c 'while times >used; read -r user _ <used; [ -z \"${user##0m0*}\" ]; \
                    do n=0; while [ $n -lt 10000 ]; do n=$((n + 1)); done; done'; true";
    let ended = run_on_one_processor(&[(computes, Alone, &[]), ("sleep 1", Alone, &[])]);
    let [(_, busy), (_, idle)] = &ended[..] else { panic!("both must end") };
    assert!(busy.processor_time > Duration::from_millis(990), "{:?}", busy.processor_time);
    assert!(idle.processor_time < Duration::from_millis(500), "{:?}", idle.processor_time);
}
