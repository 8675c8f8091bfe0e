//! Delayed and postponed jobs get a thread, also if the syncer never runs out of work. These tests use real threads.

use super::*;
use chronik_base::pending::{Done, Inbox, Started};
use chronik_storage_segment::threads::{Lane, ThreadPools, Threads};
use std::sync::{Weak, mpsc};
use std::time::Duration;

/// Reached only if the test hangs.
const SOON: Duration = Duration::from_secs(60);
const LARGE: usize = 3000;
const SMALL: usize = 100;

/// Appends its next run as soon as the previous one is durable, on the thread that reports it.
struct Writer {
    own: Weak<Writer>,
    wal: Arc<dyn Wal>,
    run_bytes: usize,
    end: i64,
    ended: mpsc::Sender<usize>,
}

impl Writer {
    fn write(&self) {
        loop {
            let base = self.wal.state().end.0;
            if base == self.end {
                return self.ended.send(self.run_bytes).expect("the test waits");
            }
            assert!(self.wal.append(run_of(base, 1, 0, base, self.run_bytes), Done::ignored()).is_ok());
            self.wal.write_queued();
            let own = self.own.upgrade().expect("it is running");
            if !matches!(self.wal.sync(Offset(base + 1), Done::new(own, 0)), Started::Now(_)) {
                return;
            }
        }
    }
}

impl Inbox<Result<Offset, WalError>> for Writer {
    fn deliver(&self, _: u64, outcome: Result<Offset, WalError>) {
        outcome.expect("the disk works");
        self.write();
    }
}

/// Runs a writer for each size and number of runs, with one thread for syncs. Returns the sizes in the order in which they ended.
fn write_together(disk: &SimDisk, mut options: SegmentOptions, loads: &[(usize, i64)]) -> Vec<usize> {
    options.sync.journal_bytes = JOURNAL_BYTES;
    options.open_files_max = 1000;
    let threads = Arc::new(ThreadPools::new(1, 1));
    let engine = SegmentEngine::over(Arc::new(disk.clone()), threads.clone(), options).expect("the disk works");
    let (ended, endings) = mpsc::channel();
    let mut writers = Vec::new();
    for (partition, &(run_bytes, end)) in (0..).zip(loads) {
        let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 30 };
        let wal = futures::executor::block_on(engine.open(id(partition), how)).expect("a new log");
        wal.segmented().expect("it has segments").set_syncs_each_append(true);
        let writer = |end| {
            Arc::new_cyclic(|own| Writer { own: own.clone(), wal: wal.clone(), run_bytes, end, ended: ended.clone() })
        };
        // The first run creates the file.
        writer(1).write();
        endings.recv_timeout(SOON).expect("the run becomes durable");
        writers.push(writer(end));
    }
    // The thread is occupied until all logs wait.
    let (go, wait) = mpsc::channel::<()>();
    let (occupied, is_occupied) = mpsc::channel();
    let occupy = move || {
        occupied.send(()).expect("the test waits");
        wait.recv().expect("the test sends");
    };
    threads.run(Lane::Sync, Box::new(occupy));
    is_occupied.recv_timeout(SOON).expect("the job runs");
    writers.iter().for_each(|writer| writer.write());
    go.send(()).expect("the job waits");
    loads.iter().map(|_| endings.recv_timeout(SOON).expect("all runs become durable")).collect()
}

#[test]
fn small_logs_are_synced_while_direct_writes_keep_all_threads_busy() {
    let disk = disk_with_journal();
    let mut options = SegmentOptions { direct_from_bytes: LARGE as u64, ..SegmentOptions::default() };
    options.sync.threads = 1;
    options.sync.coalesce_wait = Duration::from_nanos(1);
    let ended = write_together(&disk, options, &[(LARGE, 200), (SMALL, 4), (SMALL, 4), (SMALL, 4)]);
    assert_eq!(ended, [SMALL, SMALL, SMALL, LARGE]);
    assert!(disk.direct_segment_writes() >= 199);
}

#[test]
fn full_files_are_reused_while_syncs_keep_all_threads_busy() {
    let disk = disk_with_journal();
    let mut options = SegmentOptions::default();
    options.sync.threads = 16;
    options.sync.coalesce_wait = Duration::ZERO;
    write_together(&disk, options, &[(SMALL, 200); 4]);
    // Both files together have space for eight batches.
    assert!(disk.direct_writes() > 24, "the journal wrote {} batches", disk.direct_writes());
}
