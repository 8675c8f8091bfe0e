//! Detection of data directories that have their own file system, where a sync of the whole file system delays no other
//! users, and of file systems without a size.

use chronik_base::wal::WalEngine;
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::threads::SimThreads;
use chronik_storage_segment::disk::{Disk, HostDisk};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use futures::future::join_all;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// Unmounts the file system when it is dropped.
struct Mounted<'a>(&'a Path);

impl<'a> Mounted<'a> {
    /// Returns `None` if this user may not mount file systems.
    fn at(arguments: &[&str], at: &'a Path) -> Option<Self> {
        std::fs::create_dir_all(at).expect("the mount point");
        let mount = Command::new("mount").args(arguments).arg(at).output();
        mount.is_ok_and(|mount| mount.status.success()).then_some(Self(at))
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

fn is_own(data: &Path) -> bool {
    HostDisk::take(data.join("logs")).expect("the directory is not in use").owns_filesystem()
}

#[test]
fn a_mounted_file_system_is_detected_as_own_and_a_bind_mount_is_not() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let (disk, volume) = (home.path().join("disk"), home.path().join("volume"));
    assert!(!is_own(&home.path().join("beside-others")));
    let Some(_disk) = Mounted::at(&["-t", "tmpfs", "-o", "size=1m", "chronik-own"], &disk) else {
        assert!(std::env::var_os("CI").is_none(), "the continuous integration must allow mounts");
        return eprintln!("NOT RUN: this test needs permission to mount file systems");
    };
    assert!(is_own(&disk), "only the broker's directory is on the file system");
    assert!(!is_own(&disk.join("of-one-broker")), "other directories may be on the same file system");
    let untested = HostDisk::take(disk.join("logs")).expect("the directory is not in use");
    assert!(!untested.sync_filesystem_reports_errors(), "only tested file systems are synced as a whole");
    // A bind mount, as containers use for volumes: its device differs from that of the parent directory, but the file
    // system is shared.
    let part = disk.join("of-another-broker");
    std::fs::create_dir(&part).expect("the directory can be created");
    let _volume = Mounted::at(&["--bind", part.to_str().expect("a name")], &volume)
        .expect("a bind mount works if the first mount did");
    assert!(!is_own(&volume));
}

#[test]
fn a_file_system_without_a_size_has_unknown_free_space() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let Some(_disk) = Mounted::at(&["-t", "tmpfs", "-o", "size=0", "chronik-unlimited"], home.path()) else {
        return eprintln!("NOT RUN: this test needs permission to mount file systems");
    };
    let engine = SegmentEngine::start(home.path().join("logs"), SegmentOptions::default()).expect("it starts");
    assert_eq!((engine.usage().device_total_bytes, engine.usage().device_free_bytes), (None, None));
    let log = block_on(Log::open_with(&engine, 1, 1 << 30));
    block_on(log.append(run_of(0, 1, 0, 0, 100)));
    assert_eq!(log.state().written_end.0, 1);
}

#[test]
fn a_file_system_without_a_size_gets_a_journal() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let Some(_disk) = Mounted::at(&["-t", "tmpfs", "-o", "size=0", "chronik-unlimited"], home.path()) else {
        return eprintln!("NOT RUN: this test needs permission to mount file systems");
    };
    let disk = HostDisk::take(home.path().join("logs")).expect("the directory is not in use");
    let threads = SimThreads::new(1);
    let mut options = SegmentOptions::default();
    options.sync.journal_bytes = 2 << 20;
    let engine = SegmentEngine::over(Arc::new(disk), Arc::new(threads.clone()), options).expect("it starts");
    let logs = [1, 2, 3, 4].map(|number| threads.drive(Log::open_with(&engine, number, 1 << 30)));
    // The journal is created when small syncs often wait together.
    for offset in 0..100 {
        for log in &logs {
            threads.drive(log.append(run_of(offset, 1, 0, 0, 100)));
        }
        threads.drive(join_all(logs.iter().map(|log| log.sync())));
    }
    threads.settle();
    assert!(home.path().join("logs/journal-0").exists());
}
