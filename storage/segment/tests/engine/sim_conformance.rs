//! Conformance tests of the segment engine on a simulated disk that can lose power.

use chronik_base::rng::Rng;
use chronik_base::wal::WalEngine;
use chronik_conformance::wal::Store;
use chronik_kit::disk::SimDisk;
use chronik_storage_segment::threads::ThreadPools;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::sync::Arc;

const JOURNAL_BYTES: u64 = 64 << 10;

struct Simulated {
    disk: SimDisk,
    options: SegmentOptions,
}

impl Simulated {
    fn new(format: i16) -> Self {
        let options = SegmentOptions {
            tail_cache_bytes: 4096,
            open_files_max: 8,
            write_ahead_bytes: 1000,
            format,
            table_from_bytes: 50,
            ..SegmentOptions::default()
        };
        Self { disk: SimDisk::with_holes(), options }
    }

    /// All syncs that are small enough use the journal.
    fn with_journal(mut self) -> Self {
        for name in ["journal-0", "journal-1"] {
            self.disk.put_file(name.as_ref(), vec![0; JOURNAL_BYTES as usize]);
        }
        self.options.sync.journal_bytes = JOURNAL_BYTES;
        self.options.write_ahead_bytes = SegmentOptions::default().write_ahead_bytes;
        self
    }

    fn on(&self, disk: SimDisk) -> Option<Box<dyn Store>> {
        Some(Box::new(Self { disk, options: self.options.clone() }))
    }
}

impl Store for Simulated {
    fn start(&self) -> Arc<dyn WalEngine> {
        let (disk, threads) = (Arc::new(self.disk.clone()), Arc::new(ThreadPools::new(2, 2)));
        Arc::new(SegmentEngine::over(disk, threads, self.options.clone()).expect("the disk works"))
    }

    fn after_kill(&self) -> Option<Box<dyn Store>> {
        self.on(self.disk.if_killed())
    }

    fn after_power_cut(&self) -> Option<Box<dyn Store>> {
        let seed = self.disk.operations();
        self.on(self.disk.if_power_cut(if seed.is_multiple_of(2) { None } else { Some(Rng(seed)) }))
    }
}

chronik_conformance::wal_suite!(Simulated::new(1));

mod through_the_journal {
    chronik_conformance::wal_suite!(crate::sim_conformance::Simulated::new(1).with_journal());
}

mod format_2 {
    chronik_conformance::wal_suite!(crate::sim_conformance::Simulated::new(2));
}

mod format_2_through_the_journal {
    chronik_conformance::wal_suite!(crate::sim_conformance::Simulated::new(2).with_journal());
}
