//! The completions of a sync that many partitions share.

use super::*;
use crate::partitions::partition::complete_together;
use chronik_kit::disk::SimDisk;
use chronik_kit::threads::SimThreads;
use std::sync::atomic::AtomicUsize;

#[tokio::test]
async fn two_tasks_acknowledge_a_hundred_partitions() {
    static TASKS: AtomicUsize = AtomicUsize::new(0);
    let (clock, threads) = (Clock::start(), SimThreads::new(1));
    let mut options = SegmentOptions::default();
    options.sync.journal_bytes = 0;
    let engine = SegmentEngine::over(Arc::new(SimDisk::with_holes()), Arc::new(threads.clone()), options);
    let (engine, context) = (engine.expect("the disk works"), context(clock));
    let open = |partition| {
        let id = LogId { partition, ..LogId::default() };
        let log = threads.drive(engine.open(id, OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 }));
        let topic = ("t".into(), "segment".into(), Metrics::default().topic("t"));
        let role = RoleChange { durability: Durability::Fsync, ..single_replica() };
        let log = log.expect("new");
        let recovered = Recovered::empty(log.state());
        Partition::open(id, topic, log, recovered, role, BTreeSet::new(), context.clone())
    };
    let partitions: Vec<_> = (0..100).map(open).collect();
    let append = |partition: &Arc<Partition>| {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut::default());
        let (_, ack) =
            partition.append(CheckedBatch::trusted(builder.build()), Acks::All, clock.now()).expect("appended");
        partition.write();
        ack.expect("a receiver")
    };
    let acks: Vec<_> = partitions.iter().map(append).collect();
    complete_together(&mut || threads.settle(), |task| {
        TASKS.fetch_add(1, Ordering::Relaxed);
        task
    });
    assert_eq!(TASKS.load(Ordering::Relaxed), 2);
    for ack in acks {
        ack.await.expect("a result").expect("stored");
    }
}
