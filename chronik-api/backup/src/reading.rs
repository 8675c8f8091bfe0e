//! Checks a backup, and restores a single broker from it. Neither needs a running broker, or changes the backup.

use crate::location::Location;
use crate::manifest::{LogCopy, Manifest};
use crate::states::Earlier;
use crate::store::{Folder, Store};
use crate::target::Target;
use crate::{BackupError, Progress, Report};
use chronik_cluster::restore::Restore;
use chronik_core::batch::Batch;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::backup::{NotABackup, Restored, is_backed_up};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_runtime::clock::Clock;
use std::collections::BTreeSet;
use std::path::Path;

/// A backup whose manifest and metadata are intact.
pub struct Backup {
    pub(super) store: Store,
    pub manifest: Manifest,
    pub(super) image: Image,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verified {
    pub batches: u64,
    /// One error for each file or object that is missing, unreadable or damaged.
    pub damage: Vec<BackupError>,
    /// The topics of these files.
    pub damaged_topics: BTreeSet<String>,
    /// Like `damage`, for the files that only earlier states have, each with the latest such state.
    pub earlier_damage: Vec<(u64, BackupError)>,
}

/// The result of a restore.
#[derive(Debug, Default)]
pub struct RestoredBroker {
    pub cluster_id: String,
    /// A transaction counts once for each of its partitions.
    pub abort_markers: usize,
    pub configs_left_out: Vec<(ConfigResource, String)>,
    /// The topics with records that are older than their retention.
    pub expired: Vec<String>,
    /// The ids that the schema registry skips in each context.
    pub schema_ids_skipped: i32,
}

fn open(location: &Location) -> Result<(Store, Manifest), BackupError> {
    let (store, manifest) = Store::for_reading(location)?;
    let manifest = manifest.filter(|manifest| !manifest.is_unfinished).ok_or_else(|| {
        BackupError::Refused(format!(
            "{location} has no complete backup: name the directory or the URL of a `chronik backup create` that has finished"
        ))
    })?;
    Ok((store, manifest))
}

/// Keeps the outcome of reading a file, unless the bucket has failed. That says nothing about the file.
fn unless_store_fails<T>(read: Result<T, BackupError>) -> Result<Result<T, BackupError>, BackupError> {
    match read {
        Err(why @ BackupError::Store { .. }) => Err(why),
        read => Ok(read),
    }
}

/// The latest state of a backup, and the earlier ones with their manifests. The oldest comes first.
pub struct States {
    pub latest: Manifest,
    pub earlier: Vec<(Earlier, Result<Manifest, BackupError>)>,
}

impl States {
    pub fn read(location: &Location) -> Result<Self, BackupError> {
        let (store, latest) = open(location)?;
        let mut earlier = Vec::new();
        for it in &latest.earlier {
            earlier.push((it.clone(), unless_store_fails(store.state(&it.file))?));
        }
        Ok(Self { latest, earlier })
    }
}

/// The metadata of a state. Fails unless the manifest, which is at `path`, has all its partitions and offsets.
fn image_of(store: &Store, manifest: &Manifest, path: &Path) -> Result<Image, BackupError> {
    let image = Image::from_backup(&store.read(Folder::Metadata, &manifest.metadata)?)?;
    let topics = image.topics().filter(|topic| is_backed_up(&topic.name));
    let expected = topics
        .flat_map(|topic| (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition }));
    let is_complete = expected.eq(manifest.logs.iter().map(|log| log.id()))
        && manifest.logs.iter().all(|log| {
            let covers_start = log.parts.first().is_none_or(|first| (first.base..first.end).contains(&log.start));
            log.start >= 0 && covers_start && log.parts.windows(2).all(|pair| pair[0].end == pair[1].base)
        });
    if is_complete { Ok(image) } else { Err(BackupError::damaged(path, "it lacks partitions or offsets")) }
}

/// Checks files, each of them once.
struct Check<'a> {
    store: &'a Store,
    report: Report<'a>,
    checked: BTreeSet<u64>,
    damaged_logs: BTreeSet<LogId>,
    batches: u64,
    bytes: u64,
}

impl Check<'_> {
    fn damage_in(&mut self, manifest: &Manifest) -> Result<Vec<BackupError>, BackupError> {
        let mut parts = Vec::new();
        let mut partitions_left = Vec::new();
        for (done, log) in manifest.logs.iter().enumerate() {
            parts.extend(log.each_part().filter(|(_, part)| self.checked.insert(part.file.number)));
            partitions_left.resize(parts.len(), manifest.logs.len() - done);
        }
        let store = self.store;
        let mut damage = Vec::new();
        for (at, reader) in store.readers(parts.clone()).enumerate() {
            let read = reader.and_then(|mut reader| {
                while reader.next_batch()?.is_some() {
                    self.batches += 1;
                }
                Ok(())
            });
            if let Err(why) = unless_store_fails(read)? {
                damage.push(why);
                self.damaged_logs.insert(parts[at].0);
            }
            self.bytes += parts[at].1.file.bytes;
            (self.report)(Progress::Working { bytes: self.bytes, partitions_left: partitions_left[at] });
        }
        Ok(damage)
    }
}

/// A batch of this copy, as a restored log gets it.
fn as_restored(log: &LogCopy, batch: Batch) -> Batch {
    match &log.outcomes {
        Some(outcomes) => outcomes.restored(batch),
        None => batch,
    }
}

impl Backup {
    /// Opens the state with this number, or else the latest one.
    pub fn open(location: &Location, state: Option<u64>) -> Result<Self, BackupError> {
        let (store, latest) = open(location)?;
        let (manifest, path) = match state.filter(|state| *state != latest.state) {
            None => (latest, store.manifest_path()),
            Some(state) => {
                let earlier = latest.earlier.iter().find(|it| it.state == state).ok_or_else(|| {
                    BackupError::Refused(format!(
                        "{location} has no state {state}: see `chronik backup list {location}`"
                    ))
                })?;
                (store.state(&earlier.file)?, store.path(Folder::States, &earlier.file))
            }
        };
        let image = image_of(&store, &manifest, &path)?;
        Ok(Self { store, manifest, image })
    }

    /// Reads and checks every batch, also of the earlier states that had all their files at the last run.
    pub fn verify(&self, report: Report<'_>) -> Result<Verified, BackupError> {
        let store = &self.store;
        let mut check =
            Check { store, report, checked: BTreeSet::new(), damaged_logs: BTreeSet::new(), batches: 0, bytes: 0 };
        let mut damage = check.damage_in(&self.manifest)?;
        let mut earlier_damage = Vec::new();
        let damaged = self.manifest.logs.iter().filter(|log| check.damaged_logs.contains(&log.id()));
        let damaged_topics = damaged.map(|log| log.topic.clone()).collect();
        for Earlier { state, file, .. } in self.manifest.earlier.iter().rev().filter(|it| !it.lacks_files) {
            let path = store.path(Folder::States, file);
            let manifest = store.state(file).and_then(|it| image_of(store, &it, &path).map(|_| it));
            let damage = match unless_store_fails(manifest)? {
                Ok(manifest) => check.damage_in(&manifest)?,
                Err(why) => vec![why],
            };
            earlier_damage.extend(damage.into_iter().map(|why| (*state, why)));
        }
        let mut named = BTreeSet::new();
        damage.retain(|why| why.is_first_of_path(&mut named));
        earlier_damage.retain(|(_, why)| why.is_first_of_path(&mut named));
        Ok(Verified { batches: check.batches, damage, damaged_topics, earlier_damage })
    }

    /// Visits the checked batches of a partition, as a restored log gets them.
    pub(crate) fn each_batch(
        &self,
        log: &LogCopy,
        visit: &mut dyn FnMut(Batch) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        for reader in self.store.readers(log.each_part().collect()) {
            let mut reader = reader?;
            while let Some(batch) = reader.next_batch()? {
                visit(as_restored(log, batch))?;
            }
        }
        Ok(())
    }

    /// Writes the data directory of a single broker.
    pub async fn restore(&self, target: &Target, report: Report<'_>) -> Result<RestoredBroker, BackupError> {
        target.write(async |restore| self.write(restore, target, report).await).await
    }

    async fn write(
        &self,
        restore: Restore<'_>,
        target: &Target,
        report: Report<'_>,
    ) -> Result<RestoredBroker, BackupError> {
        let (broker, failed) = (target.new_broker(), |why| target.failed(why));
        let Restored { image, left_out } = self.image.restored(&broker).map_err(NotABackup::from)?;
        let cluster_id = image.cluster_id().to_owned();
        let mut done = RestoredBroker { cluster_id, configs_left_out: left_out, ..RestoredBroker::default() };
        done.schema_ids_skipped = image.schema_ids_skipped() - self.image.schema_ids_skipped();
        let deadlines = self.deadlines(&self.manifest.logs, target.expiry, report)?;
        deadlines.check(Clock::start().wall())?;
        let (mut bytes, mut partitions_left) = (0, self.manifest.logs.len());
        let logs = || self.manifest.logs.iter().filter_map(|log| Some((log, image.topic_by_id(log.topic_id)?)));
        let mut readers = self.store.readers(logs().flat_map(|(log, _)| log.each_part()).collect());
        for (log, topic) in logs() {
            let restored = restore.log(log.id(), Offset(log.start), topic.config.segment_bytes).await;
            let mut restored = restored.map_err(failed)?;
            if log.topic == CONSUMER_OFFSETS {
                restored.renew_offsets();
            }
            for (part, reader) in log.parts.iter().zip(&mut readers) {
                let mut reader = reader?;
                while let Some(batch) = reader.next_batch()? {
                    restored.append(&as_restored(log, batch)).await.map_err(failed)?;
                }
                bytes += part.file.bytes;
                report(Progress::Working { bytes, partitions_left });
            }
            done.abort_markers += restored.finish().await.map_err(failed)?;
            partitions_left -= 1;
            report(Progress::Working { bytes, partitions_left });
        }
        // Hours may have passed.
        done.expired = deadlines.check(Clock::start().wall())?;
        restore.finish(&image, broker.directory_id).await.map_err(failed)?;
        Ok(done)
    }
}
