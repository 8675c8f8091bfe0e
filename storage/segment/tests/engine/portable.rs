//! The engine without the calls that only Linux has.

use chronik_base::ids::Offset;
use chronik_base::wal::{OpenMode, OpenOptions, WalEngine};
use chronik_conformance::wal::{Log, everything, run_of};
use chronik_storage_segment::{SegmentEngine, SegmentOptions, SyncFilesystem};
use futures::executor::block_on;

#[test]
fn records_are_synced_deleted_and_read_although_the_options_ask_for_calls_of_linux() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut options = SegmentOptions { tail_cache_bytes: 0, ..SegmentOptions::default() };
    (options.sync.filesystem, options.sync.filesystem_from_logs) = (SyncFilesystem::Always, 2);
    for mode in [OpenMode::CreateNew, OpenMode::Existing] {
        let engine = SegmentEngine::start(directory.path().to_owned(), options.clone()).expect("it starts");
        block_on(async {
            let how = OpenOptions { mode, segment_bytes: 1 << 30 };
            let log = Log { wal: engine.open(Default::default(), how).await.expect("it opens") };
            for base in log.state().end.0..20 {
                log.append(run_of(base, 1, 0, 0, 200_000)).await;
            }
            assert_eq!(log.sync().await, Offset(20));
            log.truncate_prefix(15).await.expect("the start moves inside the segment");
            assert_eq!(log.state().start, Offset(15));
            assert_eq!(log.read_all(Offset(15)).await.len(), 1_000_000);
            assert!(log.wal.in_files(everything(Offset(15))).is_none(), "it is unknown what the page cache has");
            engine.close().await.expect("it closes");
        });
    }
}
