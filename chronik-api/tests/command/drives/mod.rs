//! A broker on real file systems, whose drive has a volatile cache, refuses writes and loses power.
//!
//! Each record must be flushed when it is acknowledged, and readable after each power cut. The tests need root, FUSE, loop devices
//! and the tools of `tests/e2e/prepare drives`.

mod bandwidth;
mod client;
mod drive;
mod earlier_release;
mod fuse;
mod subvolumes;
mod volume;

use crate::executable::{Broker, optimised};
use chronik_base::rng::Rng;
use chronik_kit::broker::read_log;
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use client::{Acknowledged, Client};
use drive::Refuses;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use volume::{FileSystem, Volume};

const WAIT: Wait = Wait::at_most(Duration::from_secs(90)).pause_ms(5);
const PARTITIONS: i32 = 24;
/// The partitions of each producer. Their syncs overlap.
const PRODUCERS: [Range<i32>; 2] = [0..PARTITIONS / 2, PARTITIONS / 2..PARTITIONS];
const SMALL_BYTES: usize = 1100;
/// The sizes of a producer's records, in turn. One of 12,000 bytes begins a table. One of 70,000 may share a batch of the
/// journal, and one of 100,000 is too large for that.
const RECORD_BYTES: [usize; 5] = [SMALL_BYTES, 70_000, SMALL_BYTES, 12_000, 100_000];

#[derive(Clone, Copy)]
struct Setup {
    /// The data directory, from the root of the file system.
    folder: &'static str,
    has_journal: bool,
    /// The settings ask for syncs of the whole file system as often as possible.
    prefers_syncfs: bool,
    /// Large records bypass the page cache.
    writes_directly: bool,
}

const OWN: Setup = Setup { folder: "", has_journal: true, prefers_syncfs: false, writes_directly: false };
const FOLDER: Setup = Setup { folder: "var/chronik", ..OWN };

struct Trial {
    volume: Volume,
    setup: Setup,
    admin: String,
    acknowledged: Mutex<Vec<Acknowledged>>,
    answered_requests: AtomicUsize,
}

impl Trial {
    fn data_dir(&self) -> PathBuf {
        self.volume.root().join(self.setup.folder)
    }

    fn start(&self) -> Broker {
        let mut settings = vec![
            "storage.engine=segment".to_owned(),
            format!("node.data_dir={}", self.data_dir().display()),
            // Small, so that its files are reused.
            format!("storage.segment.sync_journal_bytes={}", if self.setup.has_journal { 2 << 20 } else { 0 }),
        ];
        if self.setup.prefers_syncfs {
            settings.push("storage.segment.sync_filesystem=always".to_owned());
            settings.push("storage.segment.sync_filesystem_from_logs=2".to_owned());
        }
        if self.setup.writes_directly {
            settings.push("storage.segment.direct_from_bytes=64KiB".to_owned());
            settings.extend(["admin.enabled=true".to_owned(), format!("admin.listen={}", self.admin)]);
        }
        let mut command = self.volume.command("sh");
        command.args(["-c", r#"exec "$@" 2>>"$0""#]).arg(self.volume.home().join("log")).arg(optimised());
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        Broker::start_with_flags(command, self.volume.home(), &settings, &[])
    }

    /// Returns whether all records are acknowledged; `None` after the power cut.
    fn produce(&self, client: &mut Client, partitions: Range<i32>, bytes: usize) -> Option<bool> {
        let records = client.produce(partitions.clone(), bytes)?;
        let drive = self.volume.drive();
        if !drive.has_power {
            return None;
        }
        let early: Vec<_> = records.iter().filter(|record| !drive.flushed_records.contains(&record.number)).collect();
        drop(drive);
        assert!(early.is_empty(), "acknowledged, but not flushed: {early:?}");
        let is_complete = records.len() == partitions.len();
        self.acknowledged.lock().expect("no panic").extend(records);
        self.answered_requests.fetch_add(1, Ordering::Relaxed);
        Some(is_complete)
    }

    fn write_to_all(&self, client: &mut Client) {
        let is_accepted = || self.produce(client, 0..PARTITIONS, SMALL_BYTES).expect("the broker runs");
        WAIT.pause_ms(100).until("all partitions accept records", is_accepted);
    }

    fn await_requests(&self, count: usize) {
        let wanted = self.answered_requests.load(Ordering::Relaxed) + count;
        WAIT.until("requests are answered", || self.answered_requests.load(Ordering::Relaxed) >= wanted);
    }

    fn direct_writes(&self) -> i32 {
        let metrics = Request::get("/metrics").send(&self.admin).expect("the broker runs").body;
        let value = metrics.lines().find_map(|line| line.strip_prefix("chronik_storage_direct_writes_total "));
        value.and_then(|value| value.parse().ok()).expect("the metric exists")
    }

    fn refuse(&self, refuses: Refuses) {
        let before = self.volume.drive().refused_writes;
        self.volume.drive().refuses = refuses;
        WAIT.until("a write is refused", || self.volume.drive().refused_writes > before);
        self.await_requests(6);
        self.volume.drive().refuses = Refuses::Nothing;
    }

    /// Runs the producers during `faults`, and cuts the power while they write. Starts the broker again and checks all records.
    fn cut_power_after(&mut self, broker: Broker, rng: &mut Rng, faults: impl FnOnce(&Self, &Broker)) -> Broker {
        let trial = &*self;
        std::thread::scope(|scope| {
            for partitions in PRODUCERS {
                let mut client = Client::of(&broker);
                scope.spawn(move || {
                    for bytes in RECORD_BYTES.into_iter().cycle() {
                        match trial.produce(&mut client, partitions.clone(), bytes) {
                            Some(true) => {}
                            Some(false) => std::thread::sleep(Duration::from_millis(100)),
                            None => break,
                        }
                    }
                });
            }
            trial.await_requests(4 + rng.index(8));
            if trial.setup.writes_directly {
                WAIT.pause_ms(100).until("the broker writes directly", || trial.direct_writes() >= PARTITIONS);
            }
            faults(trial, &broker);
            trial.volume.drive().cut_power(rng);
            drop(broker);
        });
        self.volume.restart();
        let broker = self.start();
        let mut client = Client::of(&broker);
        self.write_to_all(&mut client);
        self.acknowledged.lock().expect("no panic").iter().for_each(|record| client.check(record));
        broker
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", read_log(&self.volume.home().join("log"), 6000));
        }
    }
}

fn no_acknowledged_record_is_lost(kind: FileSystem, setup: Setup) {
    // The timing of the threads varies the runs, so no seed could repeat one.
    let rng = &mut Rng::new(1);
    let admin = format!("127.0.0.1:{}", free_port().expect("a port is free"));
    let mut trial =
        Trial { volume: Volume::new(kind), setup, admin, acknowledged: Mutex::default(), answered_requests: 0.into() };
    let broker = trial.start();
    let mut client = Client::of(&broker);
    client.create_topic(PARTITIONS);
    // After many small syncs, a log writes into blocks that it has allocated before.
    (0..16).for_each(|_| trial.write_to_all(&mut client));
    WAIT.until("the journal exists if it is enabled", || {
        trial.write_to_all(&mut client);
        trial.volume.has_file(&trial.data_dir().join("logs/journal-1")) == setup.has_journal
    });

    println!("a power cut");
    let broker = trial.cut_power_after(broker, rng, |trial, _| trial.await_requests(16));
    println!("refused records, and a power cut at once");
    let broker = trial.cut_power_after(broker, rng, |trial, _| trial.refuse(Refuses::RecordsEvery(7)));
    println!("refused records, and a power cut after the logs have recovered");
    let broker = trial.cut_power_after(broker, rng, |trial, broker| {
        trial.refuse(Refuses::RecordsEvery(7));
        trial.write_to_all(&mut Client::of(broker));
    });
    println!("all writes are refused, also those of the file system's metadata");
    trial.cut_power_after(broker, rng, |trial, _| trial.refuse(Refuses::Everything)).stop();
}

/// A module for each setup, with a test for each file system.
macro_rules! setups {
    ($($name:ident: $setup:expr,)+) => {
        $(mod $name {
            use super::*;
            setups!(@tests $setup; ext4 Ext4, xfs Xfs, btrfs Btrfs, fuse Fuse);
        })+
    };
    (@tests $setup:expr; $($test:ident $kind:ident),+) => {
        $(#[test]
        #[ignore = "needs root, and tools for the file systems"]
        fn $test() {
            no_acknowledged_record_is_lost(FileSystem::$kind, $setup);
        })+
    };
}

setups! {
    own_volume: OWN,
    own_volume_without_journal: Setup { has_journal: false, ..OWN },
    folder: FOLDER,
    folder_without_journal: Setup { has_journal: false, ..FOLDER },
    direct: Setup { writes_directly: true, ..OWN },
    direct_without_journal: Setup { writes_directly: true, has_journal: false, ..FOLDER },
    syncfs: Setup { prefers_syncfs: true, ..FOLDER },
    syncfs_without_journal: Setup { prefers_syncfs: true, has_journal: false, ..FOLDER },
}
