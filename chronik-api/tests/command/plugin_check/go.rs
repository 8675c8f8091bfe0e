//! An engine with Go's runtime: in the check, and in a broker that gets signals.

use super::{UNCHECKED, check, scratch, source, with_verdict};
use crate::executable::{Broker, Run};
use crate::shadows::run;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The bits of SIGHUP, SIGINT and SIGTERM in a mask of `/proc`.
const SIGNALS_OF_THE_BROKER: u64 = 1 | 1 << 1 | 1 << 14;

fn build(directory: &Path) -> PathBuf {
    let library = directory.join("go.so");
    let includes =
        ["plugins/abi/include", "plugins/examples/plain-c"].map(|path| format!("-I{}", source(path).display()));
    // Go's cache does not notice changes of files that are included from other directories, so it is not kept.
    Command::new("go")
        .args(["build", "-buildvcs=false", "-buildmode=c-shared", "-o"])
        .arg(&library)
        .env("CGO_CFLAGS", format!("-O1 -w {}", includes.join(" ")))
        .env("GOCACHE", directory.join("cache"))
        .current_dir(source("plugins/check/tests/go"))
        .run()
        .ok();
    fs::set_permissions(&library, fs::Permissions::from_mode(0o755)).expect("it is ours");
    library
}

/// The number of a process's threads that block the broker's signals.
fn threads_without_signals(process: u32) -> usize {
    let blocked = |task: fs::DirEntry| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("SigBlk:"))?.trim(), 16).ok()
    };
    let tasks = fs::read_dir(format!("/proc/{process}/task")).expect("it runs").flatten();
    tasks.filter_map(blocked).filter(|mask| mask & SIGNALS_OF_THE_BROKER == SIGNALS_OF_THE_BROKER).count()
}

#[test]
fn an_engine_in_go_passes_all_rules_and_serves_a_broker_that_gets_signals() {
    let scratch = scratch();
    let library = build(scratch.path());
    let (code, reported) = check(&library, "{}", &[]);
    assert_eq!(with_verdict(&reported, "broken"), []);
    assert_eq!(code, Some(0));
    let kept = with_verdict(&reported, "kept");
    for number in ["p04", "p05", "k08"].iter().filter(|number| !UNCHECKED.contains(number)) {
        assert!(kept.iter().any(|(rule, _)| rule.starts_with(number)), "{number}: {reported:#}");
    }

    let path = format!("storage.plugin.path={}", library.display());
    let mut all = String::new();
    for isolation in ["none", "process", "none"] {
        let setting = format!("storage.plugin.isolation={isolation}");
        let broker = Broker::start(scratch.path(), &["storage.engine=plugin", "node.data_dir=data", &path, &setting]);
        if all.is_empty() {
            run(&broker, "topic create go", "");
        }
        let process = Pid::from_raw(broker.pid() as i32).expect("it has an id");
        for round in 0..5 {
            let records: String = (0..1000).map(|number| format!("{isolation} {round} {number}\n")).collect();
            run(&broker, "produce go", &records);
            all += &records;
            for signal in [Signal::HUP, Signal::PIPE, Signal::CHILD, Signal::URG] {
                kill_process(process, signal).expect("the broker runs");
            }
        }
        assert!(run(&broker, "consume go --from-beginning --exit-at-end", "") == all, "the records differ");
        if cfg!(target_os = "linux") && isolation == "none" {
            // The C code has two threads.
            assert!(threads_without_signals(broker.pid()) > 2, "the threads of Go block the broker's signals");
        }
        broker.stop();
    }
}
