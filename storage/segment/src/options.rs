//! Options of the engine, with the reasons for their defaults.

use std::time::Duration;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// How the logs of an engine share memory, files and syncs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentOptions {
    /// Bytes of written runs kept in memory for reads, all logs together. A consumer that keeps up is served from this
    /// cache without a system call; a consumer that falls behind is served from the page cache. The default is small: a
    /// cache of four times the size made no measurement faster and increased the memory of the process by half.
    pub tail_cache_bytes: u64,
    /// Bytes of ordered runs not yet written to the operating system, all logs together. Above this limit, appends are
    /// refused as busy: the disk is slower than the producers, and the difference must not accumulate in memory.
    pub unwritten_bytes_max: u64,
    /// Segment files kept open, all logs together. Files with unsynced data stay open above this limit.
    pub open_files_max: usize,
    /// File descriptors that the engine may use, including those of files with unsynced data. A log that needs another
    /// descriptor for a write waits until other logs are synced. `usize::MAX`: no limit besides that of the system.
    pub descriptors_max: usize,
    /// Largest run in bytes.
    pub run_bytes_max: u32,
    /// Free space on the device that appends leave for other writes that must succeed: truncations, small values and
    /// other files of the broker.
    pub free_bytes_min: u64,
    /// Bytes after which a log is synced and its index file is updated without a request. This limits what the engine
    /// reads per log when it opens it after a crash.
    pub checkpoint_bytes: u64,
    /// Size of the range of zeros preallocated after a log's end while its syncs are small, which makes these syncs a
    /// third faster. Zero disables it. Only logs with frequent small syncs use it.
    pub write_ahead_bytes: u64,
    /// Bytes written to a log after which the engine starts their writeback, instead of leaving it to the next sync.
    /// Zero disables it. Without it, the slowest 1 % of acknowledgements took 15 ms or more at 100 MB/s of produce
    /// requests; with 1 MiB they took 9 ms, and with the default 4 ms, because writes wait for the pending work of the
    /// device. Throughput is the same.
    pub write_back_bytes: u64,
    /// The format that all logs may use. [`chronik_base::wal::Segmented::allow_format`] raises it for one log.
    pub format: i16,
    /// Smallest run that begins an extent with a table, if format 2 is allowed. Each further write to the extent takes a
    /// second system call for the header. Measured: that adds 45 % to the write of 1 KiB, and 6 % to that of 16 KiB.
    pub table_from_bytes: u32,
    /// Smallest sealed segment that is sent to another replica as a file. The stream pauses after each file for three syncs and a
    /// round trip, which takes about as long as the transfer of some MiB.
    pub transfer_from_bytes: u64,
    /// A segment is sent as a file only if its runs are smaller than this. Its last run stands for all. A file saves the work for
    /// each run, which is too little with larger ones to make up for the pause.
    pub transfer_runs_below_bytes: u64,
    /// Larger rounds are *medium*. They use the journal only if they share its sync, and while the disk is fast.
    pub small_round_bytes: u64,
    /// With 16 or more sync threads, one job reports at most so many of the rounds that one sync of the journal has made
    /// durable. Waking a thread takes as long as a few reports.
    pub reports_per_job: usize,
    /// Threads for reads that wait for the device.
    pub read_threads: usize,
    /// Whether the last 16 MiB of a log may be sent from their files, without reading and verifying them.
    pub send_from_files: bool,
    /// For how long after their write. Without [`crate::threads::Threads::now`], nothing is sent from files.
    pub send_from_files_for: Duration,
    /// Queued bytes from which a log writes without the page cache, if each of its appends is synced. Zero disables it, which is
    /// the default: reads that the tail cache cannot serve then use the device.
    pub direct_from_bytes: u64,
    pub sync: SyncPolicy,
}

/// How waiting logs are made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPolicy {
    /// Number of logs that are synced individually at the same time. Threads start on demand. The journal's batches grow
    /// with this number, from 16 on.
    pub threads: usize,
    /// Number of waiting logs from which one sync of the whole file system replaces the individual syncs.
    pub filesystem_from_logs: usize,
    pub filesystem: SyncFilesystem,
    /// Size in bytes of each of the two journal files; zero disables the journal. When a file is full, its logs are
    /// synced once for the preceding several hundred rounds. The files are created when several logs often wait at the
    /// same time, and are read at startup after a crash. They are smaller if the disk has little free space.
    pub journal_bytes: u64,
    /// Minimum time between syncs of the journal that many logs share; zero for none. It also limits how long a log
    /// with several runs in flight waits for them. A single run never waits.
    pub coalesce_wait: Duration,
}

/// Whether the engine may sync the whole file system, which delays all other writers on it. The engine never does this
/// on kernels that do not report all failures of such a sync (before Linux 5.17), or on other file systems than ext4 with
/// its journal and XFS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncFilesystem {
    Never,
    /// Only if the data directory is the mount point of a whole file system. A bind mount, as containers use them, does
    /// not count.
    #[default]
    IfOwn,
    Always,
}

impl Default for SegmentOptions {
    fn default() -> Self {
        Self {
            tail_cache_bytes: 8 * MIB,
            unwritten_bytes_max: 64 * MIB,
            open_files_max: 20_000,
            descriptors_max: usize::MAX,
            run_bytes_max: 256 << 20,
            free_bytes_min: 16 * MIB,
            checkpoint_bytes: 64 * MIB,
            write_ahead_bytes: 256 * KIB,
            write_back_bytes: 256 * KIB,
            format: 1,
            table_from_bytes: 8 << 10,
            transfer_from_bytes: 32 * MIB,
            transfer_runs_below_bytes: 8 << 10,
            small_round_bytes: 64 * KIB,
            reports_per_job: 32,
            read_threads: 4,
            send_from_files: true,
            send_from_files_for: Duration::from_secs(5),
            direct_from_bytes: 0,
            sync: SyncPolicy::default(),
        }
    }
}

impl Default for SyncPolicy {
    fn default() -> Self {
        // See the cases `sync` and `syncfs` of the example `measure`. On two cores, more than 8 threads give no improvement. A
        // sync of the file system saves flushes if many logs have rounds that are too large for the journal.
        Self {
            threads: 8,
            filesystem_from_logs: 8,
            filesystem: SyncFilesystem::default(),
            journal_bytes: 64 * MIB,
            coalesce_wait: Duration::from_millis(1),
        }
    }
}

/// The sync threads for which the limits of the syncer and the journal are stated.
const SCALE_THREADS: usize = 8;

impl SyncPolicy {
    /// The factor for the limits of the syncer and the journal. The engines of a node share its threads, so these limits
    /// have a total for the node.
    pub(crate) fn scale(&self) -> usize {
        (self.threads / SCALE_THREADS).max(1)
    }
}

/// An option is outside its range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    #[error("{name} must be at least {min}")]
    TooSmall { name: &'static str, min: u64 },
    #[error("{name} may be at most {max}")]
    TooLarge { name: &'static str, max: u64 },
}

/// Each thread that syncs or reads may have a few files open, and the writers need descriptors as well.
const DESCRIPTORS_MIN: u64 = 64;

/// Any machine must be able to read a run, including its header, in one piece.
const RUN_BYTES_LIMIT: u64 = 1 << 30;

/// The range is written with one write, and the next sync includes it.
const WRITE_AHEAD_BYTES_LIMIT: u64 = 4 * MIB;

/// Longer than any sync that waiting could avoid.
const COALESCE_WAIT_LIMIT: Duration = Duration::from_millis(100);

/// The journal is read completely at startup after a crash.
const JOURNAL_BYTES_LIMIT: u64 = 256 * MIB;

impl SegmentOptions {
    pub fn validate(&self) -> Result<(), OptionsError> {
        let at_least = |name, value: u64, min| (value >= min).then_some(()).ok_or(OptionsError::TooSmall { name, min });
        at_least("unwritten_bytes_max", self.unwritten_bytes_max, MIB)?;
        at_least("open_files_max", self.open_files_max as u64, 8)?;
        at_least("descriptors_max", self.descriptors_max as u64, DESCRIPTORS_MIN)?;
        at_least("run_bytes_max", self.run_bytes_max.into(), KIB)?;
        at_least("checkpoint_bytes", self.checkpoint_bytes, MIB)?;
        if self.write_ahead_bytes > WRITE_AHEAD_BYTES_LIMIT {
            return Err(OptionsError::TooLarge { name: "write_ahead_bytes", max: WRITE_AHEAD_BYTES_LIMIT });
        }
        at_least("reports_per_job", self.reports_per_job as u64, 1)?;
        at_least("read_threads", self.read_threads as u64, 1)?;
        at_least("sync.threads", self.sync.threads as u64, 1)?;
        at_least("sync.filesystem_from_logs", self.sync.filesystem_from_logs as u64, 2)?;
        if self.sync.journal_bytes > 0 {
            at_least("sync.journal_bytes", self.sync.journal_bytes, 2 * MIB)?;
        }
        if self.sync.journal_bytes > JOURNAL_BYTES_LIMIT {
            return Err(OptionsError::TooLarge { name: "sync.journal_bytes", max: JOURNAL_BYTES_LIMIT });
        }
        if self.sync.coalesce_wait > COALESCE_WAIT_LIMIT {
            let max = COALESCE_WAIT_LIMIT.as_micros() as u64;
            return Err(OptionsError::TooLarge { name: "sync.coalesce_wait in microseconds", max });
        }
        if u64::from(self.run_bytes_max) > RUN_BYTES_LIMIT {
            return Err(OptionsError::TooLarge { name: "run_bytes_max", max: RUN_BYTES_LIMIT });
        }
        Ok(())
    }
}
