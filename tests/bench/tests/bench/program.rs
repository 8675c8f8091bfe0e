//! Tests of the program: it reports missing requirements and cleans up.

use rustix::process::{Pid, Signal, kill_process};
use std::io::Read;
use std::process::{Command, Stdio};

#[test]
fn a_missing_broker_is_reported_with_advice() {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik-bench"))
        .args(["produce", "--quick", "--broker-binary", "/nowhere/chronik"])
        .output()
        .expect("it runs");
    assert!(!output.status.success());
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("/nowhere/chronik") && said.contains("--broker-binary"), "{said}");
}

#[test]
fn ending_the_program_ends_its_broker() {
    let data = tempfile::tempdir().expect("a directory");
    let has_begun = || {
        let mut directories = data.path().read_dir().expect("it is there").flatten();
        directories.any(|directory| directory.path().join("begun").exists())
    };
    let mut run = Command::new(env!("CARGO_BIN_EXE_chronik-bench"))
        .args(["produce", "--broker-binary", "tests/stand_in/never_ready.sh", "--data-dir"])
        .arg(data.path())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    while !has_begun() {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    kill_process(Pid::from_child(&run), Signal::TERM).expect("it is there");
    // The broker has inherited standard error, so this ends only when both have ended.
    let mut said = String::new();
    run.stderr.take().expect("it is piped").read_to_string(&mut said).expect("words");
    assert_eq!(run.wait().expect("it ends").code(), Some(143), "{said}");
    assert!(data.path().read_dir().expect("it is there").next().is_none(), "its data must be deleted");
}
