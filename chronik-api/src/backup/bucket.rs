//! Checks what a cluster has uploaded to its object store, and restores a single broker from it. Neither needs a running broker.

use super::target::Target;
use super::{BackupError, Progress, Report};
use crate::assemble::{self, Purpose};
use crate::config::Config;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::backup::{NotABackup, Restored};
use chronik_core::metadata::names::CONSUMER_OFFSETS;
use chronik_core::metadata::{Image, Topic};
use chronik_core::remote::Pointer;
use chronik_core::remote::store::{RemoteStore, StoreError};
use chronik_host::remote::RemoteError;
use chronik_host::remote::objects::Objects;
use chronik_host::restore::Restore;
use chronik_host::runtime::Runtime;
use chronik_host::runtime::clock::Clock;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;

/// Partitions or objects that are read at the same time.
const CONCURRENT: usize = 8;
/// The folders of a store in which a cluster is looked for.
const FOLDERS_MAX: usize = 100;

/// The objects of a cluster, with the last metadata that it has uploaded.
pub struct Bucket {
    objects: Objects,
    pub image: Image,
}

/// The uploaded records of all topics, or of one.
#[derive(Debug, Default)]
pub struct Contents {
    pub partitions: usize,
    pub objects: u64,
    pub bytes: u64,
    /// One line for each object that is missing or damaged.
    pub damage: Vec<String>,
}

impl Contents {
    fn add(&mut self, pointer: &Pointer) {
        self.partitions += 1;
        self.objects += pointer.head.objects;
        self.bytes += pointer.head.bytes;
    }
}

/// The names at the top of a store. Each request skips all keys of the previous name.
async fn folders(store: &dyn RemoteStore, timeout: Duration) -> Result<Vec<String>, StoreError> {
    let (mut names, mut after) = (Vec::new(), None);
    for _ in 0..FOLDERS_MAX {
        let listed = tokio::time::timeout(timeout, store.list("", after.as_deref())).await;
        let listing = listed.unwrap_or_else(|_| Err(StoreError::Failed("the store does not answer".into())))?;
        names.extend(listing.keys.iter().filter_map(|key| Some(key.split_once('/')?.0.to_owned())));
        names.dedup();
        let Some(last) = listing.keys.last().filter(|_| listing.has_more) else { break };
        // '0' is the character after '/'.
        after = Some(last.split_once('/').map_or_else(|| last.clone(), |(name, _)| format!("{name}0")));
    }
    names.truncate(FOLDERS_MAX);
    Ok(names)
}

impl Bucket {
    /// Without `cluster_id`, the store must have exactly one cluster.
    pub async fn open(config: &Config, cluster_id: Option<String>) -> Result<Self, BackupError> {
        let refused = BackupError::Refused;
        let store = assemble::remote::store(config, Purpose::Trial).map_err(|why| refused(why.to_string()))?;
        let Some((store, url)) = store.zip(config.remote.url.as_ref()) else {
            return Err(refused("remote.url is not set: name the configuration of a node with --config".into()));
        };
        let ids = match cluster_id {
            Some(id) => Ok(vec![id]),
            None => folders(&*store, config.remote.request_timeout_ms.duration()).await,
        };
        let mut found = BTreeMap::new();
        for id in ids.map_err(|why| refused(format!("cannot list {url}: {why}")))? {
            let objects =
                Objects::new(Some(store.clone()), &id, &config.remote, Runtime::tokio_without_writes(Clock::start()));
            match objects.metadata().await {
                Err(why) if why.is_missing() => {}
                metadata => drop(found.insert(id, (objects, metadata))),
            }
        }
        if found.len() > 1 {
            let ids = found.into_keys().collect::<Vec<_>>().join(", ");
            return Err(refused(format!("{url} has several clusters. Name one with --cluster-id: {ids}")));
        }
        let (_, (objects, metadata)) = found.pop_first().ok_or_else(|| {
            refused(format!("{url} has no metadata of such a cluster. A cluster uploads it while a topic has remote.storage.enable=true"))
        })?;
        Ok(Self { objects, image: Image::from_backup(&metadata?)? })
    }

    /// The partitions of existing topics that have a remote tier.
    fn partitions(&self) -> impl Iterator<Item = (&Topic, LogId, Pointer)> {
        self.image.pointers().filter_map(|(log, known)| Some((&**self.image.topic_by_id(log.topic)?, log, known)))
    }

    /// Reads and checks every object of this topic, or of all. The cluster may be running.
    pub async fn verify(&self, only: Option<&str>, report: Report<'_>) -> Result<Contents, BackupError> {
        let wanted: Vec<_> =
            self.partitions().filter(|(topic, ..)| only.is_none_or(|only| *topic.name == *only)).collect();
        if let Some(name) = only.filter(|_| wanted.is_empty()) {
            return Err(BackupError::Refused(format!("the store has no topic {name}: see `chronik remote status`")));
        }
        let (mut contents, mut bytes) = (Contents::default(), 0);
        for &(topic, log, known) in &wanted {
            let (pointer, _uncommitted) = self.objects.newest(log, known).await?;
            let mut lost = Vec::new();
            let entries = if_intact(self.objects.checked_entries(log, &pointer.head).await)?.unwrap_or_else(|why| {
                lost.push((pointer.start..pointer.head.end, why));
                Vec::new()
            });
            let checks = stream::iter(entries).map(async |entry| (entry, self.objects.check(log, &entry, drop).await));
            let mut checks = checks.buffered(CONCURRENT);
            while let Some((entry, outcome)) = checks.next().await {
                lost.extend(if_intact(outcome)?.err().map(|why| (entry.base..entry.end, why)));
                bytes += entry.bytes;
                report(Progress::Working { bytes, partitions_left: wanted.len() - contents.partitions });
            }
            let start = if lost.is_empty() { pointer.start } else { self.current_start(log).await? };
            contents.damage.extend(lost.into_iter().filter(|(offsets, _)| offsets.end > start).map(
                |(offsets, why)| {
                    format!(
                        "{}-{}, offsets {} to {}: {why}",
                        topic.name,
                        log.partition,
                        offsets.start,
                        offsets.end + -1
                    )
                },
            ));
            contents.add(&pointer);
        }
        for partition in self.offset_partitions().filter(|_| only.is_none()) {
            // A new coordinator may not have uploaded its offsets yet.
            let damage = if_intact(self.objects.restored_offsets(partition, &self.image).await)?.err();
            contents.damage.extend(damage.filter(|why| !why.is_missing()).map(|why| why.to_string()));
        }
        Ok(contents)
    }

    /// A running cluster deletes expired objects during a check.
    async fn current_start(&self, log: LogId) -> Result<Offset, BackupError> {
        let image = Image::from_backup(&self.objects.metadata().await?)?;
        match image.topic_by_id(log.topic).and(image.pointer(log)) {
            Some(known) => Ok(self.objects.newest(log, known).await?.0.start),
            None => Ok(Offset(i64::MAX)),
        }
    }

    fn offset_partitions(&self) -> impl Iterator<Item = i32> {
        (0..).take(self.image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len()))
    }

    /// Writes the data directory of a single broker whose logs are empty, and begin after the uploaded records. Damage does not
    /// prevent that: it concerns single partitions.
    pub async fn restore(&self, target: &Target) -> Result<(Restored, Contents), BackupError> {
        let (mut pointers, mut contents) = (self.image.pointers().collect::<BTreeMap<_, _>>(), Contents::default());
        let newest = stream::iter(self.partitions()).map(async |(topic, log, known)| {
            let (pointer, skipped) = self.objects.newest(log, known).await?;
            let damage =
                if_intact(self.objects.checked_entries(log, &pointer.head).await)?.err().or(skipped.into_iter().next());
            Ok::<_, RemoteError>((log, pointer, damage.map(|why| format!("{}-{}: {why}", topic.name, log.partition))))
        });
        for (log, pointer, damage) in newest.buffered(CONCURRENT).try_collect::<Vec<_>>().await? {
            pointers.insert(log, pointer);
            contents.add(&pointer);
            contents.damage.extend(damage);
        }
        let broker = target.new_broker();
        let restored = self.image.restored_with(&broker, Some(&pointers)).map_err(NotABackup::from)?;
        let mut offsets = BTreeMap::new();
        for partition in self.offset_partitions() {
            match if_intact(self.objects.restored_offsets(partition, &restored.image).await)? {
                Ok(batches) => drop(offsets.insert(partition, batches)),
                Err(why) => contents.damage.push(format!("the offsets of some groups: {why}")),
            }
        }
        let write = async |restore: Restore<'_>| {
            for topic in restored.image.topics() {
                for (partition, _) in (0..).zip(&topic.partitions) {
                    let id = LogId { topic: topic.id, partition };
                    let mut log = restore.log(id, restored.image.floor(id).offset, topic.config.segment_bytes).await?;
                    for batch in
                        offsets.get(&partition).filter(|_| *topic.name == *CONSUMER_OFFSETS).into_iter().flatten()
                    {
                        log.append(batch).await?;
                    }
                    log.finish().await?;
                }
            }
            restore.finish(&restored.image, broker.directory_id).await
        };
        target.write(async |restore| write(restore).await.map_err(|why| target.failed(why))).await?;
        Ok((restored, contents))
    }
}

/// Separates a store that fails, which ends a command, from an object that is lost.
fn if_intact<T>(outcome: Result<T, RemoteError>) -> Result<Result<T, RemoteError>, RemoteError> {
    match outcome {
        Err(why) if !why.is_loss() => Err(why),
        outcome => Ok(outcome),
    }
}
