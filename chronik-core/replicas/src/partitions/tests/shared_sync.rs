//! The completions of a sync that many partitions share.

use super::*;
use crate::partitions::partition::complete_together;
use std::sync::atomic::AtomicUsize;

#[tokio::test]
async fn two_tasks_acknowledge_a_hundred_partitions() {
    static TASKS: AtomicUsize = AtomicUsize::new(0);
    let (clock, threads) = (Clock::start(), SimThreads::new(1));
    let role = RoleChange { durability: Durability::Fsync, ..single_replica() };
    let (_engine, partitions) = on_sim_disk(&threads, clock, role, 100);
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
