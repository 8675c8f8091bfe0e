//! Keeps the records that a replica must remove although they may have been acknowledged
//! ([`chronik_core::partition::removed`]).
//!
//! The records are read through [`Wal`], so this works for every storage engine. They are durable in their files before the log is
//! truncated. Records that cannot be kept are named instead, since a replica that never follows again endangers all later records.
//!
//! A file goes to the disk of its log. It goes to the data directory if that disk lacks space or refuses it, and if the
//! log is in another engine.

mod reading;
mod refills;
#[cfg(test)]
mod tests;

use super::PartitionTable;
use crate::engines::Engines;
use crate::engines::removed_files::RemovedFiles;
use crate::metadata::settings::absolute;
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::disks::{DATA_DIRECTORY, Number};
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::Image;
use chronik_core::partition::removed::{
    DIRECTORY, Inventory, NODE_BYTES_MAX, OverLimit, RemovedRange, encode, has_ample_space, has_markers,
};
use chronik_core::problems::findings::RemovedRecords;
use chronik_core::repair::{in_words, joined};
use chronik_core::wal::{Wal, WalError};
use chronik_runtime::{Runtime, lock};
use reading::{Portion, read_portion};
use refills::Refill;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

/// Files that a node writes at a time. Each holds its records in memory, and takes a thread for its syncs.
const WRITING_MAX: u32 = 4;
/// Failed attempts after which a replica gives up the remaining records. With the pause, a full disk delays it by a minute.
const FAILURES_MAX: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How often a node that has such files looks whether an operator has deleted them.
const LIST_EVERY: Duration = Duration::from_secs(3);

/// The removed records of a node.
pub struct Removed {
    /// Includes the files that are being written, and `unwritten`.
    inventory: Mutex<Inventory>,
    /// The files of `inventory` that are on further disks.
    disks: Mutex<BTreeMap<RemovedRange, Number>>,
    /// The further disks that were listed since they came online. One without files is not listed again, since it may hang.
    listed_disks: Mutex<BTreeSet<Number>>,
    /// Ranges that were not kept, and whose empty files the disk has refused so far.
    unwritten: Mutex<BTreeSet<RemovedRange>>,
    /// At most one for each replica.
    refills: Mutex<BTreeMap<LogId, Refill>>,
    /// The topics with files that this process has known. Metadata that lacks another one may be an older copy.
    known_topics: Mutex<BTreeSet<TopicId>>,
    /// The directory has been listed since the start.
    is_listed: AtomicBool,
    /// A write takes one permit, and a listing all of them.
    writing: Semaphore,
    added: Notify,
    /// The space that is left for the metadata and for the truncation itself.
    free_bytes_min: u64,
}

#[derive(Debug, thiserror::Error)]
enum KeepError {
    #[error("the log cannot be read")]
    Log(#[from] WalError),
    #[error("the folder {DIRECTORY} cannot be written")]
    File(#[from] io::Error),
    #[error(transparent)]
    Limit(#[from] OverLimit),
}

impl Removed {
    pub(super) fn new(free_bytes_min: u64) -> Self {
        Self {
            inventory: Mutex::default(),
            disks: Mutex::default(),
            listed_disks: Mutex::default(),
            unwritten: Mutex::default(),
            refills: Mutex::default(),
            known_topics: Mutex::default(),
            is_listed: AtomicBool::new(false),
            writing: Semaphore::new(WRITING_MAX as usize),
            added: Notify::new(),
            free_bytes_min,
        }
    }

    fn disk_of(&self, file: &RemovedRange) -> Number {
        lock(&self.disks).get(file).copied().unwrap_or(DATA_DIRECTORY)
    }

    pub(crate) fn has_files_on(&self, further_disk: Number) -> bool {
        lock(&self.disks).values().any(|disk| *disk == further_disk)
    }

    /// One entry for each partition and online disk.
    pub fn findings(&self, image: &Image, engines: &Engines, data_dir: &Path) -> Vec<RemovedRecords> {
        let mut all = BTreeMap::<(LogId, Number), Vec<RemovedRange>>::new();
        for file in Vec::from_iter(lock(&self.inventory).0.keys().copied()) {
            all.entry((file.log, self.disk_of(&file))).or_default().push(file);
        }
        let of_log = |((log, disk), files): ((LogId, Number), Vec<RemovedRange>)| {
            let directory = match disk {
                DATA_DIRECTORY => absolute(&data_dir.join(DIRECTORY)),
                _ => format!("{}/logs/{DIRECTORY}", engines.disks.state().filter(|it| it.is_online(disk))?.path(disk)?),
            };
            let ranges =
                |is_kept| joined(files.iter().filter(|it| it.is_kept == is_kept).map(RemovedRange::offsets).collect());
            Some(RemovedRecords {
                log,
                topic: image.topic_by_id(log.topic).map(|topic| topic.name.to_string()),
                kept: ranges(true),
                lost: ranges(false),
                has_markers: files.iter().any(|it| it.has_markers),
                directory,
            })
        };
        all.into_iter().filter_map(of_log).collect()
    }
}

/// Writes and lists the files of a node.
pub(super) struct Keeper<'a> {
    removed: &'a Removed,
    engines: &'a Engines,
    files: &'a Arc<dyn RemovedFiles>,
    runtime: &'a Runtime,
    node_bytes_max: u64,
}

impl<'a> Keeper<'a> {
    /// `None` without a data directory.
    pub fn new(removed: &'a Removed, engines: &'a Engines) -> Option<Self> {
        Some(Self {
            removed,
            engines,
            files: engines.removed_files.as_ref()?,
            runtime: engines.runtime.get()?,
            node_bytes_max: NODE_BYTES_MAX,
        })
    }

    /// Keeps records only while all files of the node have at most this size. A lower limit than the default holds on any disk.
    pub fn within(self, node_bytes_max: u64) -> Self {
        Self { node_bytes_max, ..self }
    }

    /// Returns when each of these records is kept, or named as lost. After an error, the log must not be truncated.
    pub async fn keep(&self, log: &dyn Wal, mut left: RemovedRange) -> Result<(), WalError> {
        lock(&self.removed.known_topics).insert(left.log.topic);
        let mut failures = 0;
        loop {
            // A deletion of old records may have been in progress.
            left.from = left.from.max(log.state().start);
            if left.from >= left.upto {
                return Ok(());
            }
            match self.keep_first(log, left).await {
                Ok(upto) => left.from = upto,
                Err(KeepError::Log(why @ (WalError::Failed(_) | WalError::Closed))) => return Err(why),
                Err(KeepError::Log(why @ WalError::Corrupt { .. })) => {
                    let _permit = self.removed.writing.acquire().await;
                    self.name_as_lost(left, "the log is damaged, and is left to the repair").await;
                    return Err(why);
                }
                Err(why) if failures == FAILURES_MAX || matches!(why, KeepError::Limit(_)) => {
                    let _permit = self.removed.writing.acquire().await;
                    self.name_as_lost(left, &with_causes(&why)).await;
                    return Ok(());
                }
                Err(why) => {
                    if failures == 0 {
                        tracing::warn!(log = %left.log, "records cannot be kept aside; retrying: {}", with_causes(&why));
                    }
                    failures += 1;
                    self.runtime.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Writes one file for the first of these records. Returns its end.
    async fn keep_first(&self, log: &dyn Wal, left: RemovedRange) -> Result<Offset, KeepError> {
        let own_disk = self.engines.serving_disk(left.log).filter(|disk| *disk != DATA_DIRECTORY);
        if !self.removed.is_listed.load(Ordering::Acquire) {
            self.list().await?;
        }
        let _permit = self.removed.writing.acquire().await;
        let kept_upto = lock(&self.removed.inventory).kept_upto(left);
        if let Some(upto) = kept_upto {
            let found = [false, true].map(|has_markers| RemovedRange { upto, has_markers, ..left });
            let disk = found.iter().map(|file| self.removed.disk_of(file)).max().unwrap_or(DATA_DIRECTORY);
            self.on_disk(disk, |files| files.sync_names()).await?;
            return Ok(upto);
        }
        let (upto, batches) = match read_portion(log, left.offsets()).await? {
            Portion::Intact { upto, batches } => (upto, batches),
            Portion::Damaged { upto } => {
                self.name_as_lost(RemovedRange { upto, ..left }, "they are damaged").await;
                return Ok(upto);
            }
        };
        let content = Bytes::from(encode(&batches));
        let file = RemovedRange { upto, has_markers: has_markers(batches.into()), ..left };
        let is_on_own_disk = match own_disk {
            Some(disk) => self.store(disk, file, content.clone()).await.is_ok(),
            None => false,
        };
        if !is_on_own_disk {
            self.store(DATA_DIRECTORY, file, content).await?;
        }
        self.removed.added.notify_one();
        Ok(upto)
    }

    /// Writes a file with records, if the space and the limits allow that.
    async fn store(&self, disk: Number, file: RemovedRange, content: Bytes) -> Result<(), KeepError> {
        let engine = match disk {
            DATA_DIRECTORY => self.engines.registry.for_metadata().clone(),
            _ => self.engines.engine(&LogLocation::Disk(disk)).map_err(|why| io::Error::other(with_causes(&why)))?,
        };
        let usage = self.on_disk(disk, move |_| Ok(engine.usage())).await?;
        let bytes = content.len() as u64;
        if usage.device_free_bytes.is_some_and(|free| free < self.removed.free_bytes_min + bytes) {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let device = usage.device_total_bytes.zip(usage.device_free_bytes);
        let is_unlimited = self.node_bytes_max == NODE_BYTES_MAX && device.is_some_and(|it| has_ample_space(it, bytes));
        lock(&self.removed.inventory).add(file, bytes, (!is_unlimited).then_some(self.node_bytes_max))?;
        lock(&self.removed.disks).extend((disk != DATA_DIRECTORY).then_some((file, disk)));
        let written = self.on_disk(disk, move |files| files.write(&file.file_name(), &content)).await;
        if written.is_err() {
            self.forget(&file);
        }
        Ok(written?)
    }

    fn forget(&self, file: &RemovedRange) {
        lock(&self.removed.inventory).0.remove(file);
        lock(&self.removed.disks).remove(file);
        lock(&self.removed.unwritten).remove(file);
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        disk: Number,
        job: impl FnOnce(&dyn RemovedFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if disk != DATA_DIRECTORY {
            return self.engines.disks.with_removed_files(disk, job).await;
        }
        let files = self.files.clone();
        self.runtime.blocking(move || job(&*files)).await
    }

    /// The caller has a permit.
    async fn name_as_lost(&self, range: RemovedRange, why: &str) {
        let file = RemovedRange { is_kept: false, ..range };
        let offsets = in_words(&[file.offsets()]);
        tracing::error!(log = %file.log, "{offsets} may have been acknowledged, and cannot be kept aside: {why}");
        let is_added = lock(&self.removed.inventory).add(file, 0, None).is_ok();
        if is_added && self.write_name(file).await.is_err() {
            lock(&self.removed.unwritten).insert(file);
        }
        self.removed.added.notify_one();
    }

    async fn write_name(&self, file: RemovedRange) -> io::Result<()> {
        self.on_disk(DATA_DIRECTORY, move |files| files.write(&file.file_name(), &[])).await
    }

    /// Deletes the files of topics that were erased.
    async fn erase(&self, image: &Image) -> io::Result<()> {
        let _permits = self.removed.writing.acquire_many(WRITING_MAX).await;
        let all = Vec::from_iter(lock(&self.removed.inventory).0.keys().copied());
        let exists = |topic: &TopicId| image.existing_or_soft_deleted(*topic).is_some();
        let is_known = |topic: &TopicId| exists(topic) || self.engines.owner.has_deleted_left_log(*topic);
        lock(&self.removed.known_topics).extend(all.iter().map(|file| file.log.topic).filter(is_known));
        for file in all {
            if !exists(&file.log.topic) && lock(&self.removed.known_topics).contains(&file.log.topic) {
                self.on_disk(self.removed.disk_of(&file), move |files| files.remove(&file.file_name())).await?;
                self.forget(&file);
            }
        }
        Ok(())
    }

    /// Makes the inventory match the directories. It lacks the files of a further disk while that cannot be listed.
    async fn list(&self) -> io::Result<()> {
        let _permits = self.removed.writing.acquire_many(WRITING_MAX).await;
        let unwritten = lock(&self.removed.unwritten).clone();
        for file in unwritten {
            if self.write_name(file).await.is_err() {
                break;
            }
            lock(&self.removed.unwritten).remove(&file);
        }
        let list = |files: &dyn RemovedFiles| {
            let known =
                files.list()?.into_iter().filter_map(|(name, bytes)| Some((RemovedRange::of_file(&name)?, bytes)));
            Ok(Vec::from_iter(known))
        };
        let mut inventory = Inventory(self.on_disk(DATA_DIRECTORY, list).await?.into_iter().collect());
        let (mut disks, mut listed_disks) = (BTreeMap::new(), BTreeSet::new());
        for disk in self.engines.disks.further_locations().0.iter().filter_map(LogLocation::disk) {
            let is_empty = !self.removed.has_files_on(disk) && lock(&self.removed.listed_disks).contains(&disk);
            let Ok(listed) = (if is_empty { Ok(Vec::new()) } else { self.on_disk(disk, list).await }) else { continue };
            listed_disks.insert(disk);
            disks.extend(listed.iter().map(|(file, _)| (*file, disk)));
            inventory.0.extend(listed);
        }
        *lock(&self.removed.disks) = disks;
        *lock(&self.removed.listed_disks) = listed_disks;
        inventory.0.extend(lock(&self.removed.unwritten).iter().map(|file| (*file, 0)));
        *lock(&self.removed.inventory) = inventory;
        self.removed.is_listed.store(true, Ordering::Release);
        Ok(())
    }
}

/// Finds the files of earlier processes, notices deleted ones, deletes those of erased topics, and checks [`refills`]. It sleeps
/// while there are none of these, unless a further disk can return with files.
pub async fn run(table: Arc<PartitionTable>) {
    let removed = &table.totals().removed;
    let Some(keeper) = Keeper::new(removed, table.engines()) else { return };
    let mut has_failed = false;
    loop {
        let mut listed = keeper.list().await;
        if let Some((_, image)) = table.engines().owner.metadata().filter(|_| listed.is_ok()) {
            listed = keeper.erase(&image).await;
        }
        if let Err(why) = &listed
            && !has_failed
        {
            tracing::warn!("a folder {DIRECTORY} cannot be listed or changed; retrying: {why}");
        }
        has_failed = listed.is_err();
        keeper.check_refills(&table).await;
        let has_disks = table.engines().disks.state().is_some();
        if !has_failed && !has_disks && lock(&removed.inventory).0.is_empty() && lock(&removed.refills).is_empty() {
            removed.added.notified().await;
        }
        table.runtime().sleep(LIST_EVERY).await;
    }
}
