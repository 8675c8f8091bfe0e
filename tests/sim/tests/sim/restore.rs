//! A restore on the simulated disk. The power is cut, or the process is killed, before each of its changes to the disk.

use chronik_cluster::restore::{Restore, RestoreError};
use chronik_core::batch::{self, Batch, Builder, EndMarker, RecordOut};
use chronik_core::compaction::gaps;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, ProducerId, TopicId};
use chronik_core::metadata::backup::NewBroker;
use chronik_core::metadata::controller::{self, FirstStart};
use chronik_core::metadata::records::{PartitionRecord, TopicRecord};
use chronik_core::metadata::{ClusterDefaults, Delta, Image, Record};
use chronik_core::partition::checkpoint::META_KEY;
use chronik_core::partition::recovery::Recovering;
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, ReadRange, WalEngine};
use chronik_replicas::metadata::single::SingleLog;
use chronik_replicas::metadata::{METADATA_LOG, OpenError};
use chronik_sim::disk::SimDisk;
use chronik_sim::rng::Rng;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, Wait};
use chronik_storage_segment::threads::{Job, Lane, Threads};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const TOPIC: TopicId = TopicId([7; 16]);
const NOW: Timestamp = Timestamp(1_000);
/// Some batches fill a segment.
const SEGMENT_BYTES: u64 = 2_000;
/// Many more changes than a restore makes.
const ALL: i64 = 100_000;

/// A disk, or one of its files, that accepts only a number of changes.
struct Limited<T> {
    inner: T,
    changes_left: Arc<AtomicI64>,
}

impl<T> Limited<T> {
    fn change(&self) -> io::Result<&T> {
        let is_on = self.changes_left.fetch_sub(1, Relaxed) > 0;
        if is_on { Ok(&self.inner) } else { Err(io::Error::other("the process has ended")) }
    }

    fn file(&self, inner: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(Limited { inner, changes_left: self.changes_left.clone() })
    }
}

impl Disk for Limited<SimDisk> {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(self.inner.open(path)?))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.file(self.change()?.create(path)?))
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.change()?.create_dir(path)
    }
    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        self.inner.entries(path)
    }
    fn file_times(&self, path: &Path) -> io::Result<FileTimes> {
        self.inner.file_times(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change()?.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change()?.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.change()?.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.change()?.sync_dir(path)
    }
    fn sync_filesystem(&self) -> io::Result<()> {
        self.change()?.sync_filesystem()
    }
    fn owns_filesystem(&self) -> bool {
        false
    }
    fn sync_filesystem_reports_errors(&self) -> bool {
        true
    }
    fn space(&self) -> io::Result<DiskSpace> {
        self.inner.space()
    }
}

impl DiskFile for Limited<Arc<dyn DiskFile>> {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        self.change()?.write_at(parts, position)
    }
    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        self.inner.read_at(buffer, position, wait)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.change()?.sync_data()
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.change()?.set_len(bytes)
    }
}

/// The engine's jobs, which run one after the other in the test's thread.
#[derive(Default)]
struct Jobs(Mutex<VecDeque<Job>>);

impl Threads for Jobs {
    fn run(&self, _: Lane, job: Job) {
        self.0.lock().expect("no job panics").push_back(job);
    }

    fn run_after(&self, _: Duration, lane: Lane, job: Job) {
        self.run(lane, job);
    }
}

/// Runs a process with an engine on this disk. `None` if it wants to make more than this many changes.
fn process<T>(disk: &SimDisk, changes: i64, work: impl AsyncFnOnce(&SegmentEngine) -> T) -> Option<T> {
    let (jobs, changes_left) = (Arc::new(Jobs::default()), Arc::new(AtomicI64::new(changes)));
    let disk = Limited { inner: disk.clone(), changes_left: changes_left.clone() };
    let options = SegmentOptions { write_ahead_bytes: 0, ..SegmentOptions::default() };
    let engine = SegmentEngine::over(Arc::new(disk), jobs.clone(), options);
    let has_ended = || changes_left.load(Relaxed) < 0;
    let engine = if has_ended() { return None } else { engine.expect("it starts") };
    let mut work = std::pin::pin!(work(&engine));
    for _ in 0..ALL {
        let polled = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if has_ended() {
            return None;
        }
        if let Poll::Ready(result) = polled {
            return Some(result);
        }
        let job = jobs.0.lock().expect("no job panics").pop_front();
        job.expect("it waits for a job")();
    }
    panic!("it does not end");
}

/// A partition of the backup.
struct Partition {
    start: i64,
    batches: Vec<Batch>,
    /// The producers whose transactions are open at its end, and those of all aborted transactions after the restore.
    open: Vec<i64>,
    aborted: Vec<i64>,
}

fn partition(start: i64, mut batches: Vec<Batch>, open: &[i64], aborted: &[i64]) -> Partition {
    let mut next = Offset(start / 10 * 10);
    for (number, batch) in (0..).zip(&mut batches) {
        (batch.header.base_offset, batch.header.leader_epoch) = (next, LeaderEpoch(number / 3));
        next = batch.header.next_offset();
    }
    Partition { start, batches, open: open.to_vec(), aborted: aborted.to_vec() }
}

fn partitions() -> Vec<Partition> {
    let records = |mut builder: Builder| {
        (0..3).for_each(|_| builder.push(&RecordOut { value: Some(&[7; 200]), ..RecordOut::default() }));
        builder.build()
    };
    let plain = || records(Builder::new(NOW));
    let of = |producer| records(Builder::new(NOW).idempotent(ProducerId(producer), 0, 0).transactional());
    let end = |producer, commits| EndMarker { commits, coordinator_epoch: 4 }.to_batch(ProducerId(producer), 0, NOW);
    let compacted = || gaps::filler(Offset(0), Offset(50), LeaderEpoch(0));
    vec![
        partition(0, Vec::new(), &[], &[]),
        partition(40, Vec::new(), &[], &[]),
        // It begins inside its second batch.
        partition(104, (0..8).map(|_| plain()).collect(), &[], &[]),
        partition(0, vec![compacted(), plain(), compacted()], &[], &[]),
        partition(0, vec![of(1), of(2), of(3), end(1, true), end(2, false), of(4), plain()], &[3, 4], &[2, 3, 4]),
    ]
}

fn metadata(partitions: usize, broker: &NewBroker) -> Image {
    let mut image = Image::empty(ClusterDefaults::default());
    let mut records = controller::bootstrap(&image, FirstStart { cluster_id: [1; 16] }).records;
    records.push(Record::Topic(TopicRecord { topic_id: TOPIC.0.to_vec(), name: "t".into() }));
    records.extend((0..partitions as i32).map(|partition| {
        let (topic_id, replicas, isr) = (TOPIC.0.to_vec(), vec![3, 1], vec![3]);
        Record::Partition(PartitionRecord { topic_id, partition, replicas, isr, leader: 3, ..Default::default() })
    }));
    image.apply_entry(Offset(0), LeaderEpoch(0), &records, &mut Delta::default()).expect("consistent");
    Image::from_backup(&image.to_backup()).expect("read").restored(broker).expect("consistent").image
}

/// Each attempt draws other ids.
fn broker(attempt: u8) -> NewBroker {
    let (cluster_id, directory_id) = ([10 + attempt; 16], [20 + attempt; 16]);
    NewBroker { node: NodeId(1), cluster_id, directory_id, keeps_all_records: false }
}

async fn restore(engine: &SegmentEngine, broker: &NewBroker) -> Result<(), RestoreError> {
    let (restore, partitions) = (Restore::begin(engine, NOW).await?, partitions());
    for (partition, Partition { start, batches, open, .. }) in (0..).zip(&partitions) {
        let mut log = restore.log(LogId { topic: TOPIC, partition }, Offset(*start), SEGMENT_BYTES).await?;
        for batch in batches {
            log.append(batch).await?;
        }
        assert_eq!(log.finish().await?, open.len());
    }
    restore.finish(&metadata(partitions.len(), broker), broker.directory_id).await
}

/// What a broker finds at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Nothing,
    Refusal,
    Everything,
}

async fn start(engine: &SegmentEngine, broker: &NewBroker) -> Found {
    let single = match SingleLog::read(engine, ClusterDefaults::default()).await {
        Ok(Some(single)) => single,
        Ok(None) => {
            assert!(engine.list().await.expect("listed").iter().all(|log| *log == METADATA_LOG), "a part is there");
            return Found::Nothing;
        }
        Err(OpenError::Restoring) => return Found::Refusal,
        Err(why) => panic!("{why:?}"),
    };
    let partitions = partitions();
    assert!(single.image.has_same_content(&metadata(partitions.len(), broker)));
    assert_eq!(single.directory_id, broker.directory_id);
    for (partition, expected) in (0..).zip(partitions) {
        let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: SEGMENT_BYTES };
        let log = engine.open(LogId { topic: TOPIC, partition }, how).await.expect("it is there");
        let (state, mut found) = (log.state(), Vec::new());
        assert_eq!(state.start, Offset(expected.start));
        let mut from = state.start;
        while from < state.end {
            let range = ReadRange { from, upto: state.end, max_bytes: 1 << 20, min_one: true };
            let chunk = Pending::start(|done| log.read(range, done)).await.expect("read");
            found.extend(batch::batches(&chunk.bytes).map(|batch| batch.expect("a batch")));
            from = chunk.next_offset;
        }
        let markers = found.split_off(found.len().checked_sub(expected.open.len()).expect("markers"));
        let wanted = expected.batches.into_iter().filter(|batch| batch.header.next_offset() > state.start);
        assert_eq!(found, wanted.collect::<Vec<_>>(), "partition {partition}");
        assert_eq!(markers.iter().map(|marker| marker.header.producer_id.0).collect::<Vec<_>>(), expected.open);

        let saved = Pending::start(|done| log.meta_get(META_KEY, done)).await.expect("read");
        let recovering = Recovering::new(state, saved.as_deref());
        assert_eq!((recovering.next_read(), recovering.is_damaged()), (None, false));
        let producers = recovering.finish(NOW).checkpoint.producers;
        assert_eq!(producers.last_stable_offset(state.start, state.end), state.end);
        let aborted = producers.transactions().aborted.iter().map(|aborted| aborted.producer.0);
        assert_eq!(aborted.collect::<Vec<_>>(), expected.aborted);
    }
    Found::Everything
}

#[test]
fn an_interrupted_restore_starts_no_broker_with_a_part_and_can_be_repeated() {
    let seed = std::env::var("CHRONIK_SEED").map_or(1, |text| text.parse().expect("a number"));
    eprintln!("CHRONIK_SEED={seed}");
    let (mut rng, mut seen, mut has_finished, mut step) = (Rng::new(seed), BTreeMap::new(), false, 0);
    while !has_finished {
        assert!(step < 1_000, "a restore does not end");
        for cuts_power in [true, true, true, false] {
            let mut disk = SimDisk::default();
            // The second attempt is interrupted, too.
            for (attempt, changes) in (0..).zip([step, rng.below(2 * step as u64) as i64, ALL]) {
                let broker = broker(attempt);
                let ended = process(&disk, changes, async |engine| restore(engine, &broker).await);
                let is_done = ended.map(|done| done.expect("the disk works")).is_some();
                has_finished |= is_done && attempt == 0;
                disk = if cuts_power || attempt > 0 { disk.after_power_cut(&mut rng) } else { disk.after_kill() };
                let found = process(&disk, ALL, async |engine| start(engine, &broker).await).expect("it ends");
                disk = disk.after_kill();
                *seen.entry(found).or_insert(0) += 1;
                assert!(found == Found::Everything || (!is_done && changes < ALL), "step {step}: {found:?}");
                if found == Found::Everything {
                    let again = process(&disk, ALL, async |engine| restore(engine, &broker).await);
                    assert!(matches!(again, Some(Err(RestoreError::Occupied))), "step {step}: {again:?}");
                    break;
                }
            }
        }
        step += 1;
    }
    eprintln!("{step} steps: {seen:?}");
    assert!(step > 50 && seen.len() == 3, "{step} steps: {seen:?}");
}
