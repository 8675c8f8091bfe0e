//! Tests of a single broker after a failed sync: the log is verified and reopened, and the partition gets a new leader
//! epoch, without a restart.

use chronik_cluster::broker::ReplicaManager;
use chronik_core::batch::{Builder, CheckedBatch, RecordOut};
use chronik_core::ids::{NodeId, Offset, TopicId};
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::partition::leader::Acks;
use chronik_core::wal::WalEngine;
use chronik_node::assemble::engines::Engines;
use chronik_replicas::metadata::{MetadataLog, Options};
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::table::reopening;
use chronik_replicas::partitions::{NoPeers, Partition, PartitionTable};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, HostDisk, Wait};
use chronik_storage_segment::threads::ThreadPools;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The real disk, on which syncs fail on demand because it is full, as with delayed allocation.
struct LateDisk {
    disk: HostDisk,
    is_full: Arc<AtomicBool>,
}

struct LateFile {
    file: Arc<dyn DiskFile>,
    is_full: Arc<AtomicBool>,
}

impl LateDisk {
    fn late(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(LateFile { file, is_full: self.is_full.clone() })
    }
}

impl Disk for LateDisk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path).map(|file| self.late(file))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.create(path).map(|file| self.late(file))
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }
    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        self.disk.entries(path)
    }
    fn file_times(&self, path: &Path) -> io::Result<FileTimes> {
        self.disk.file_times(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }
    fn sync_filesystem(&self) -> io::Result<()> {
        self.disk.sync_filesystem()
    }
    fn owns_filesystem(&self) -> bool {
        false
    }
    fn sync_filesystem_reports_errors(&self) -> bool {
        self.disk.sync_filesystem_reports_errors()
    }
    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }
}

impl DiskFile for LateFile {
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        self.file.write_at(parts, position)
    }
    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        self.file.read_at(buffer, position, wait)
    }
    fn sync_data(&self) -> io::Result<()> {
        if self.is_full.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.sync_data()
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }
}

async fn append(partition: &Arc<Partition>, clock: Clock) -> Result<Offset, String> {
    let mut builder = Builder::new(clock.wall());
    builder.push(&RecordOut { value: Some(b"value"), ..RecordOut::default() });
    let batch = CheckedBatch::trusted(builder.build());
    let (info, ack) = partition.append(batch, Acks::All, clock.now()).map_err(|why| why.to_string())?;
    partition.write();
    let reported = tokio::time::timeout(TIMEOUT, ack.expect("it was asked for"))
        .await
        .expect("the acknowledgement arrives in time");
    reported.expect("the log sends an acknowledgement").map_err(|why| why.to_string()).map(|()| info.base_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_recovers_from_a_sync_that_failed_on_a_full_disk() {
    let home = tempfile::tempdir().expect("a directory");
    let is_full = Arc::new(AtomicBool::new(false));
    let disk = LateDisk { disk: HostDisk::take(home.path().join("logs")).expect("free"), is_full: is_full.clone() };
    let engine = SegmentEngine::over(Arc::new(disk), Arc::new(ThreadPools::new(2, 2)), SegmentOptions::default());
    let engines = Arc::new(Engines::only("segment", Arc::new(engine.expect("starts"))));
    let (me, clock) = (NodeId(1), Clock::start());
    let context = PartitionContext::new(me, Arc::new(NoPeers), Runtime::tokio(clock).expect("a thread"));
    let table = Arc::new(PartitionTable::new(engines, context));
    // The metadata is in another engine without errors.
    let metadata_engine: Arc<dyn WalEngine> = Arc::new(MemoryEngine::new(1 << 20));
    let options = Options::new(me, ClusterDefaults::default());
    let metadata = MetadataLog::open(metadata_engine, options, table.runtime().clone()).await.expect("it opens");
    metadata.register(None, Vec::new(), false, Vec::new()).await.expect("registered");
    let follow = ReplicaManager {
        is_alone: true,
        node: me,
        replica_lag_max: Duration::from_secs(30),
        partitions: table.clone(),
        metrics: Arc::default(),
        compactions: Arc::default(),
        groups: OnceLock::new(),
        transactions: OnceLock::new(),
        share_states: OnceLock::new(),
        schemas: OnceLock::new(),
    };
    metadata.listen(Arc::new(follow)).await.expect("it listens");
    let topic = TopicId([7; 16]);
    let new = NewTopic::with_defaults("t");
    let create = move |image: &_| controller::create_topics(image, &[new], || topic);
    metadata.propose_infallible::<_, Infallible>(create).await.expect("created");
    tokio::spawn(reopening::run(table.clone(), Some(metadata.clone())));

    let first = table.get(topic, 0).expect("it is there");
    let epoch = first.status().epoch;
    assert_eq!(append(&first, clock).await, Ok(Offset(0)));
    is_full.store(true, Ordering::SeqCst);
    assert!(append(&first, clock).await.is_err(), "it is not durable");
    assert_eq!(table.offline(), [first.id()]);
    // Until there is free space, the log is read-only.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(table.offline(), [first.id()]);
    let range = chronik_core::wal::ReadRange { from: Offset(0), upto: Offset(1), max_bytes: 1 << 20, min_one: true };
    assert!(first.read(range).await.is_ok_and(|chunk| chunk.next_offset == Offset(1)));

    is_full.store(false, Ordering::SeqCst);
    let led_again = async {
        loop {
            let now = table.get(topic, 0).expect("it is there");
            if now.status().leads && !now.has_failed() {
                return now;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let again = tokio::time::timeout(TIMEOUT, led_again).await.expect("it is opened again");
    assert!(again.status().epoch > epoch, "offsets may be reused, so the epoch must change");
    assert!(first.is_closed() && table.offline().is_empty());
    assert!(again.status().high_watermark >= Offset(1), "acknowledged records are kept");
    let end = again.status().log_end;
    assert_eq!(append(&again, clock).await, Ok(end));
}
