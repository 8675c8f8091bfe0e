//! Until an upgrade is finalized, a node may return to the previous release, also after a power cut. That release must then replay
//! this one's journal, and open segments that were written directly.

use super::client::Client;
use super::volume::{FileSystem, Volume};
use super::{FOLDER, SMALL_BYTES, Setup, Trial, WAIT};
use crate::executable::{Broker, Run, optimised};
use chronik_base::rng::Rng;
use chronik_kit::ports::free_port;
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

/// The journal has batches above this size.
const LARGE_BATCH_BYTES: usize = 1 << 20;

/// A request has 2.5 MiB, and a batch at most 1.5 MiB.
const PARTITIONS: i32 = 160;
const RECORD_BYTES: usize = 16_000;
const JOURNAL_BYTES: usize = 12 << 20;
/// So slow that the rounds of a request wait together.
const DRIVE_BYTES_PER_SECOND: u64 = 4_000_000;

/// The program that `tests/e2e/prepare releases` has built.
fn previous_release() -> PathBuf {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/.cache");
    PathBuf::from(env::var_os("CHRONIK_E2E_CACHE").unwrap_or(default.into())).join("releases/1565a012/chronik")
}

fn is_unprepared() -> bool {
    let lacks = env::var("CHRONIK_E2E_WITHOUT").is_ok_and(|tools| tools.split(' ').any(|tool| tool == "releases"));
    if lacks {
        println!("NOT RUN: the earlier releases are not built");
    }
    lacks
}

fn start(trial: &Trial, program: &Path) -> Broker {
    let data_dir = format!("node.data_dir={}", trial.data_dir().display());
    let journal = format!("storage.segment.sync_journal_bytes={JOURNAL_BYTES}");
    let mut command = trial.volume.command("sh");
    command.args(["-c", r#"exec "$@" 2>>"$0""#]).arg(trial.volume.home().join("log")).arg(program);
    let settings = ["storage.engine=segment", "storage.segment.sync_threads=64", &data_dir, &journal];
    Broker::start_with_flags(command, trial.volume.home(), &settings, &[])
}

/// Runs a script in the directory of the logs, and returns its output.
fn in_logs(trial: &Trial, script: &str) -> Vec<u8> {
    let mut command = trial.volume.command("sh");
    command.arg("-c").arg(format!(r#"cd "$0/logs" && {script}"#)).arg(trial.data_dir());
    command.run().ok().bytes
}

/// The largest of the batches that follow each other from the beginning of a journal file.
fn largest_batch(file: &[u8]) -> usize {
    let mut rest = file;
    let mut largest = 0;
    while rest.starts_with(b"cRj1") && rest[8..16] == file[8..16] {
        let bytes = 32 + u32::from_le_bytes(*rest[24..].first_chunk().expect("a header")) as usize;
        largest = largest.max(bytes);
        rest = &rest[bytes.next_multiple_of(4096)..];
    }
    largest
}

fn write_to_all(trial: &Trial, broker: &Broker) {
    let mut client = Client::of(broker);
    let is_accepted = || trial.produce(&mut client, 0..PARTITIONS, SMALL_BYTES).expect("the broker runs");
    WAIT.pause_ms(100).until("all partitions accept records", is_accepted);
}

/// Cuts the power during the request after these.
fn cut_power_after(trial: &mut Trial, broker: Broker, requests: usize) {
    let running = &*trial;
    running.volume.drive().bytes_per_second = Some(DRIVE_BYTES_PER_SECOND);
    std::thread::scope(|scope| {
        let mut client = Client::of(&broker);
        scope.spawn(move || while running.produce(&mut client, 0..PARTITIONS, RECORD_BYTES).is_some() {});
        running.await_requests(requests);
        std::thread::sleep(Duration::from_millis(200));
        running.volume.drive().cut_power(&mut Rng::new(1));
        drop(broker);
    });
    trial.volume.drive().bytes_per_second = None;
    trial.volume.restart();
}

#[test]
#[ignore = "needs root, tools for the file systems, and the earlier release"]
fn the_previous_release_serves_the_records_that_only_the_journal_has_after_a_power_cut() {
    if is_unprepared() {
        return;
    }
    let volume = Volume::new(FileSystem::Ext4);
    let mut trial = Trial {
        volume,
        setup: FOLDER,
        admin: String::new(),
        acknowledged: Mutex::default(),
        answered_requests: 0.into(),
    };
    let mut earlier = start(&trial, &previous_release());
    Client::of(&earlier).create_topic(PARTITIONS);
    write_to_all(&trial, &earlier);

    // The second cut comes after the first journal file is full.
    for requests in [2, 7] {
        earlier.stop();
        // The broker would create the journal only after many rounds.
        in_logs(&trial, &format!("head -c {JOURNAL_BYTES} /dev/zero | tee journal-0 > journal-1 && sync -f ."));
        let broker = start(&trial, &optimised());
        write_to_all(&trial, &broker);
        cut_power_after(&mut trial, broker, requests);

        let largest = ["cat journal-0", "cat journal-1"].map(|script| largest_batch(&in_logs(&trial, script)));
        assert!(largest.iter().any(|bytes| *bytes > LARGE_BATCH_BYTES), "the largest batches: {largest:?}");
        let segment_bytes = || in_logs(&trial, "cat */*.log").len();
        let before_replay = segment_bytes();
        earlier = start(&trial, &previous_release());
        let replayed = segment_bytes() - before_replay;
        assert!(replayed > LARGE_BATCH_BYTES, "only {replayed} bytes were missing in the segments");

        write_to_all(&trial, &earlier);
        let mut client = Client::of(&earlier);
        trial.acknowledged.lock().expect("no panic").iter().for_each(|record| client.check(record));
    }
    earlier.stop();
}

#[test]
#[ignore = "needs root, tools for the file systems, and the earlier release"]
fn the_previous_release_serves_directly_written_records_after_a_power_cut() {
    const PARTITIONS: i32 = super::PARTITIONS;
    if is_unprepared() {
        return;
    }
    let mut trial = Trial {
        volume: Volume::new(FileSystem::Ext4),
        setup: Setup { writes_directly: true, ..FOLDER },
        admin: format!("127.0.0.1:{}", free_port().expect("a port is free")),
        acknowledged: Mutex::default(),
        answered_requests: 0.into(),
    };
    let earlier = start(&trial, &previous_release());
    Client::of(&earlier).create_topic(PARTITIONS);
    trial.write_to_all(&mut Client::of(&earlier));
    earlier.stop();

    let broker = trial.start();
    let running = &trial;
    std::thread::scope(|scope| {
        let mut client = Client::of(&broker);
        let mut sizes = super::RECORD_BYTES.into_iter().cycle();
        scope.spawn(move || sizes.all(|bytes| running.produce(&mut client, 0..PARTITIONS, bytes).is_some()));
        running.await_requests(12);
        let direct_writes = running.direct_writes();
        running.volume.drive().cut_power(&mut Rng::new(1));
        drop(broker);
        assert!(direct_writes > PARTITIONS, "only {direct_writes} writes were direct");
    });
    trial.volume.restart();

    let padded_segments = || {
        let lengths = String::from_utf8(in_logs(&trial, "stat -c %s */*.log")).expect("numbers");
        lengths.lines().filter(|bytes| bytes.parse::<u64>().expect("a number").is_multiple_of(4096)).count()
    };
    assert!(padded_segments() > PARTITIONS as usize / 2, "only {} segments end with zeros", padded_segments());
    let earlier = start(&trial, &previous_release());
    let mut client = Client::of(&earlier);
    trial.write_to_all(&mut client);
    trial.acknowledged.lock().expect("no panic").iter().for_each(|record| client.check(record));
    earlier.stop();
}
