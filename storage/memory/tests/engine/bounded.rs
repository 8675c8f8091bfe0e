//! The memory engine respects its limit.

use chronik_base::wal::{Refused, WalEngine};
use chronik_conformance::wal::{Log, run_of};
use chronik_storage_memory::MemoryEngine;
use futures::executor::block_on;

#[test]
fn a_full_engine_refuses_appends_until_data_is_deleted() {
    const BYTES_MAX: u64 = 100_000;
    let engine = MemoryEngine::new(BYTES_MAX);
    block_on(async {
        let (one, other) = (Log::open(&engine, 1).await, Log::open(&engine, 2).await);
        let mut base = 0;
        while let Ok(ordered) = one.order(run_of(base, 1, 0, 0, 1000)) {
            assert!(ordered.await.is_ok());
            base += 1;
        }
        assert!(base > 80, "most of the limit must be usable");
        assert_eq!(other.refused(run_of(0, 1, 0, 0, 1000)), Refused::Full, "the limit applies to all logs together");
        assert!(engine.usage().bytes <= BYTES_MAX);
        assert_eq!(one.read_all(chronik_base::ids::Offset(0)).await.len() as i64, base * 1000, "reads must still work");

        assert!(one.truncate_prefix(base / 2).await.is_ok());
        other.append(run_of(0, 1, 0, 0, 1000)).await;
        assert!(
            engine
                .delete(chronik_base::ids::LogId { topic: chronik_base::ids::TopicId([1; 16]), partition: 1 })
                .await
                .is_ok()
        );
        assert_eq!(engine.usage().bytes, other.state().bytes);
    });
}

#[test]
fn copies_share_their_runs_and_change_independently() {
    const START: chronik_base::ids::Offset = chronik_base::ids::Offset(0);
    let engine = MemoryEngine::new(100_000);
    block_on(async {
        let original = Log::open(&engine, 1).await;
        for base in 0..50 {
            original.append(run_of(base, 1, 0, 0, 1000)).await;
        }
        let (shared, content) = (engine.usage().bytes, original.read_all(START).await.to_bytes());
        let copies = [engine.copy(), engine.copy()];
        assert_eq!(engine.usage().bytes, shared, "shared runs count once");
        let (longer, shorter) = (Log::open(&copies[0], 1).await, Log::open(&copies[1], 1).await);
        longer.append(run_of(50, 1, 0, 0, 10)).await;
        assert!(shorter.truncate_suffix(20).await.is_ok());
        shorter.append(run_of(20, 1, 0, 0, 20)).await;
        original.append(run_of(50, 1, 0, 0, 30)).await;
        for (log, kept, added) in [(&original, 50_000, 30), (&longer, 50_000, 10), (&shorter, 20_000, 20)] {
            let read = log.read_all(START).await.to_bytes();
            assert_eq!((read.len(), &read[..kept]), (kept + added, &content[..kept]));
        }
        assert_eq!(engine.usage().bytes, shared + 60 + 3 * 128);

        engine.clear();
        copies[0].clear();
        assert_eq!(shorter.read_all(START).await.to_bytes()[..20_000], content[..20_000]);
        copies[1].clear();
        assert_eq!(engine.usage().bytes, 0, "the last copy gives the runs back");
    });
}
