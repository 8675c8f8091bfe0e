//! Checks a backup, and restores a single broker from it. Neither needs a running broker, or changes the backup.

use super::manifest::Manifest;
use super::part::PartReader;
use super::store::{self, Store};
use super::{BackupError, Progress, Report};
use crate::assemble::{LOGS_DIRECTORY, Purpose, segment_engine};
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::backup::{NewBroker, NotABackup, Restored, is_backed_up};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::time::Timestamp;
use chronik_core::wal::WalEngine;
use chronik_host::restore::{self, Restore, RestoreError};
use chronik_host::runtime::clock::Clock;
use chronik_host::runtime::random;
use chronik_storage_segment::SegmentOptions;
use std::collections::BTreeSet;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A backup whose manifest and metadata are intact.
pub struct Backup {
    store: Store,
    pub manifest: Manifest,
    image: Image,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verified {
    pub batches: u64,
    /// One error for each file that is missing, unreadable or damaged.
    pub damage: Vec<BackupError>,
}

/// The broker to restore.
pub struct Target {
    pub data_directory: PathBuf,
    pub node: NodeId,
    pub keeps_all_records: bool,
}

/// The result of a restore.
#[derive(Debug, Default)]
pub struct RestoredBroker {
    pub cluster_id: String,
    /// A transaction counts once for each of its partitions.
    pub abort_markers: usize,
    pub configs_left_out: Vec<(ConfigResource, String)>,
    /// The topics with records that are older than their retention.
    pub expired: BTreeSet<String>,
}

impl Backup {
    pub fn open(directory: &Path) -> Result<Self, BackupError> {
        let store = Store::for_reading(directory)?;
        let manifest = store.manifest()?.ok_or_else(|| {
            BackupError::Refused(format!(
                "{} has no complete backup: name the directory of a `chronik backup create` that has finished",
                directory.display()
            ))
        })?;
        let image = Image::from_backup(&store.metadata(&manifest.metadata)?)?;
        let topics = image.topics().filter(|topic| is_backed_up(&topic.name));
        let expected = topics
            .flat_map(|topic| (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition }));
        let is_complete = expected.eq(manifest.logs.iter().map(|log| log.id()))
            && manifest.logs.iter().all(|log| {
                let covers_start = log.parts.first().is_none_or(|first| (first.base..first.end).contains(&log.start));
                log.start >= 0 && covers_start && log.parts.windows(2).all(|pair| pair[0].end == pair[1].base)
            });
        if !is_complete {
            return Err(BackupError::damaged(&store.manifest_path(), "it lacks partitions or offsets"));
        }
        Ok(Self { store, manifest, image })
    }

    /// Reads and checks every batch.
    pub fn verify(&self, report: Report<'_>) -> Verified {
        let mut verified = Verified::default();
        let (mut bytes, mut partitions_left) = (0, self.manifest.logs.len());
        for log in &self.manifest.logs {
            for part in &log.parts {
                let read =
                    PartReader::open(self.store.part_path(log.id(), &part.file), *part).and_then(|mut reader| {
                        while reader.next_batch()?.is_some() {
                            verified.batches += 1;
                        }
                        Ok(())
                    });
                verified.damage.extend(read.err());
                bytes += part.file.bytes;
                report(Progress::Working { bytes, partitions_left });
            }
            partitions_left -= 1;
        }
        verified
    }

    /// Writes the data directory of a single broker. It must have no data of a broker, apart from an unfinished restore.
    pub async fn restore(&self, target: &Target, report: Report<'_>) -> Result<RestoredBroker, BackupError> {
        let directory = &target.data_directory;
        let failed = |why: RestoreError| {
            let remedy = match why {
                RestoreError::Occupied => "name a new or empty directory",
                _ => "run the command again when its disk has room and is in order",
            };
            BackupError::Refused(format!("cannot restore to {}: {}: {remedy}", directory.display(), with_causes(&why)))
        };
        let start = |purpose| {
            let engine = segment_engine(directory.join(LOGS_DIRECTORY), SegmentOptions::default(), purpose);
            engine.map_err(|why| BackupError::Refused(with_causes(&why)))
        };
        let found = store::names(directory)?;
        // Files do no harm. A start that was refused may have left one, such as the audit log.
        if let Some(other) = found.iter().find(|name| *name != LOGS_DIRECTORY && directory.join(name).is_dir()) {
            let directory = directory.display();
            let why = format!("cannot restore to {directory}: it contains {other}: name a new or empty directory");
            return Err(BackupError::Refused(why));
        }
        if found.iter().any(|name| name == LOGS_DIRECTORY) {
            // Starting the engine itself would repair the files of a broker that has crashed.
            restore::check_is_free(&start(Purpose::Trial)?).await.map_err(failed)?;
        }
        store::create_private(directory)?;
        let engine = start(Purpose::Serve)?;
        let restored = self.write(&engine, target, report, &failed).await;
        let closed = engine.close().await.map_err(|why| failed(why.into()));
        let handed_over = hand_over(directory).map_err(BackupError::io(directory));
        restored.and_then(|restored| closed.and(handed_over).map(|()| restored))
    }

    async fn write(
        &self,
        engine: &dyn WalEngine,
        target: &Target,
        report: Report<'_>,
        failed: &impl Fn(RestoreError) -> BackupError,
    ) -> Result<RestoredBroker, BackupError> {
        let (node, keeps_all_records) = (target.node, target.keeps_all_records);
        let broker =
            NewBroker { node, cluster_id: random::identity(), directory_id: random::identity(), keeps_all_records };
        let Restored { image, left_out } = self.image.restored(&broker).map_err(NotABackup::from)?;
        let cluster_id = image.cluster_id().to_owned();
        let mut done = RestoredBroker { cluster_id, configs_left_out: left_out, ..RestoredBroker::default() };
        let now = Clock::start().wall();
        let restore = Restore::begin(engine, now).await.map_err(failed)?;
        let (mut bytes, mut partitions_left) = (0, self.manifest.logs.len());
        for log in &self.manifest.logs {
            let Some(topic) = image.topic_by_id(log.topic_id) else { continue };
            let (config, start) = (&topic.config, Offset(log.start));
            let retention_ms = config.retention_ms.filter(|_| config.cleanup_policy.delete && !topic.internal);
            let expired = Timestamp(0)..Timestamp(retention_ms.map_or(0, |ms| now.0.saturating_sub(ms)));
            let mut has_expired = false;
            let mut restored = restore.log(log.id(), start, config.segment_bytes).await.map_err(failed)?;
            for part in &log.parts {
                let mut reader = PartReader::open(self.store.part_path(log.id(), &part.file), *part)?;
                while let Some(batch) = reader.next_batch()? {
                    has_expired |= batch.header.next_offset() > start && expired.contains(&batch.header.max_timestamp);
                    restored.append(&batch).await.map_err(failed)?;
                }
                bytes += part.file.bytes;
                report(Progress::Working { bytes, partitions_left });
            }
            done.abort_markers += restored.finish().await.map_err(failed)?;
            done.expired.extend(has_expired.then(|| topic.name.to_string()));
            partitions_left -= 1;
            report(Progress::Working { bytes, partitions_left });
        }
        restore.finish(&image, broker.directory_id).await.map_err(failed)?;
        Ok(done)
    }
}

/// If root restores to the directory of another user, gives the new files to that user, so that the broker can use them.
fn hand_over(data_directory: &Path) -> io::Result<()> {
    fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
        }
        lchown(path, Some(owner.uid()), Some(owner.gid()))
    }
    let owner = fs::metadata(data_directory)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    give(&data_directory.join(LOGS_DIRECTORY), &owner)
}
