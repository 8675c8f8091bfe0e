//! Runs the rehearsal of the manual, on free ports.

use super::{connect, wait};
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client::cache;
use chronik_kit::broker::Process;
use chronik_kit::manual::root;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

#[test]
#[ignore = "run by tests/run"]
fn the_rehearsal_of_the_manual_works() {
    let page = std::fs::read_to_string(root().join("chronik-api/docs/mirror.md")).expect("it is there");
    let section = page.split("\n## ").find(|it| it.starts_with("Rehearse")).expect("a section");
    let port = chronik_kit::ports::free_block().expect("free ports").start;
    let section = section.replace("19092", &port.to_string());
    let blocks: Vec<&str> = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [servers, filling, copier, moves] = blocks[..] else { panic!("these are not four blocks: {blocks:?}") };
    let (kafka, chronik) = servers.split_once('\n').expect("two lines");
    assert!(chronik.starts_with("chronik serve  ") && !blocks.concat().contains(":9092"));

    let broker = Broker::start();
    let programs = binary().parent().expect("a directory").display().to_string();
    let shell = |script: &str| {
        let mut shell = Command::new("bash");
        shell.args(["-ec", script]).current_dir(root()).env("CHRONIK_E2E_CACHE", cache());
        shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").expect("it is set")));
        shell.env("CHRONIK_BOOTSTRAP", broker.bootstrap());
        shell
    };
    let run = |script: &str| {
        let done = shell(script).output().expect("it runs");
        let printed = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success(), "{printed}{}", String::from_utf8_lossy(&done.stderr));
        let promised: Vec<&str> = script.lines().filter_map(|line| Some(line.split_once("# prints ")?.1)).collect();
        let mut lines = printed.lines();
        assert!(!promised.is_empty() && promised.iter().all(|text| lines.any(|line| line == *text)), "{printed}");
    };

    // The script stops Kafka when its standard input closes, also after a panic.
    let mut kafka = shell(kafka).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(kafka.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("Ctrl-C")), "Kafka has not started");
    run(filling);
    let copier = Process::spawn(&mut shell(&format!("exec {copier}"))).expect("it starts");
    wait("the mirrored topic", || connect(&broker.bootstrap()).describe_mirrors().ok()?.pop());
    run(moves);
    assert!(!copier.has_ended(), "the copier runs during all moves");
    kafka.wait().expect("Kafka stops");
}
