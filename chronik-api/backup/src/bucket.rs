//! Checks what a cluster has uploaded to its object store, restores a single broker from it, and grants it to a cluster.

use crate::expiry::{Deadlines, Expiry};
use crate::target::Target;
use crate::{BackupError, Progress, Report};
use chronik_cluster::remote::RemoteError;
use chronik_cluster::remote::objects::Objects;
use chronik_cluster::restore::Restore;
use chronik_config::Config;
use chronik_core::batch::Batch;
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::backup::{FromStore, NotABackup, Restored};
use chronik_core::metadata::ownership::{Claim, Ownership};
use chronik_core::metadata::remote::Pointer;
use chronik_core::metadata::{Image, Topic};
use chronik_core::names::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use chronik_core::remote::earlier::Earlier;
use chronik_core::remote::keys::{self, Name};
use chronik_core::remote::manifest::from_offset;
use chronik_core::remote::owner::{generation_of, next_generation};
use chronik_core::remote::shares;
use chronik_core::remote::store::{RemoteStore, StoreError};
use chronik_node::assemble::{self, Purpose};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Objects of records that are checked at the same time. Each takes the memory of a chunk.
const CHECKS_MAX: usize = 8;
/// Partitions or small objects that are read at the same time: enough to use all listings and reads that [`Objects`] allows at once.
const CONCURRENT: usize = 64;
/// Logs that are created at the same time. Each needs a few syncs and descriptors.
const NEW_LOGS_MAX: usize = 32;
/// The folders of a store in which a cluster is looked for.
const FOLDERS_MAX: usize = 100;
const SCHEMAS_LOST: &str = "the schemas of the registry, which an earlier state may have (`chronik remote states`)";

/// The objects of a cluster, with the last metadata that it has uploaded.
pub struct Bucket {
    objects: Objects,
    pub image: Image,
    /// It shows an earlier state.
    is_earlier: bool,
}

/// The uploaded records of all topics, or of one.
#[derive(Debug, Default)]
pub struct Contents {
    pub partitions: usize,
    pub objects: u64,
    pub bytes: u64,
    /// One line for each object that is missing or damaged.
    pub damage: Vec<String>,
    /// One line for each group of objects that is not used.
    pub unused: Vec<String>,
    /// The state may lack the progress of some share groups.
    pub lacks_shares: bool,
    /// After a restore, the topics with records that are older than their retention.
    pub expired: Vec<String>,
}

/// Is called often during a restore, with what is being done to the partitions, to how many it is done, and their number.
pub type Step<'a> = &'a mut dyn FnMut(&str, usize, usize);

/// What a restored broker does with the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Owner,
    Reader,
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

/// The store of the configuration, with its URL.
fn store(config: &Config) -> Result<(Arc<dyn RemoteStore>, &String), BackupError> {
    assemble::remote::warn_command_of_skipped(config);
    let store = assemble::remote::store(config, Purpose::Trial).map_err(|why| BackupError::Refused(why.to_string()))?;
    let unset = "remote.url is not set: name the configuration of a node with --config";
    store.zip(config.remote.url.as_ref()).ok_or_else(|| BackupError::Refused(unset.into()))
}

fn objects(store: Arc<dyn RemoteStore>, cluster_id: &str, config: &Config) -> Objects {
    Objects::new(Some(store), cluster_id, &config.remote, Runtime::tokio_without_writes(Clock::start())).patient()
}

/// The objects of a cluster that has a state in the store. Without `cluster_id`, the store must have exactly one such cluster.
pub async fn find(config: &Config, cluster_id: Option<String>) -> Result<Objects, BackupError> {
    let ((store, url), refused) = (store(config)?, BackupError::Refused);
    let ids = match cluster_id {
        Some(id) => Ok(vec![id]),
        None => folders(&*store, config.remote.request_timeout_ms.duration()).await,
    };
    let mut found = BTreeMap::new();
    for id in ids.map_err(|why| refused(format!("cannot list {url}: {why}")))? {
        let objects = objects(store.clone(), &id, config);
        let is_missing = objects.metadata().await.is_err_and(|why| why.is_missing());
        if !is_missing || !objects.earlier_states().await?.is_empty() {
            found.insert(id, objects);
        }
    }
    if found.len() > 1 {
        let ids = found.into_keys().collect::<Vec<_>>().join(", ");
        return Err(refused(format!("{url} has several clusters. Name one with --cluster-id: {ids}")));
    }
    found.into_values().next().ok_or_else(|| {
        refused(format!(
            "{url} has no metadata of such a cluster. A cluster uploads it while a topic has remote.storage.enable=true"
        ))
    })
}

/// A store that a running cluster is to own.
pub struct Adoption {
    objects: Objects,
    pub claims: Vec<Claim>,
}

impl Adoption {
    pub async fn open(config: &Config, cluster_id: &str) -> Result<Self, BackupError> {
        let objects = objects(store(config)?.0, cluster_id, config);
        Ok(Self { claims: objects.claims().await?, objects })
    }

    /// What the store lacks of these manifests. Each has the name of its partition, and so has each result.
    pub async fn lacks(&self, manifests: &[(String, LogId, Name)]) -> Result<Vec<(String, RemoteError)>, BackupError> {
        let lost = stream::iter(manifests).map(async |(partition, log, name)| {
            let lost = match if_intact(self.objects.manifest_or_later(*log, *name).await)? {
                Ok(manifest) => self.objects.lost(*log, &manifest).await?,
                Err(why) if why.is_missing() => self.lacks_without_manifest(*log, *name, why).await?,
                Err(why) => vec![why],
            };
            Ok::<Vec<_>, RemoteError>(lost.into_iter().map(|why| (partition.clone(), why)).collect())
        });
        Ok(lost.buffered(CONCURRENT).try_concat().await?)
    }

    /// The leader continues the manifest of an older copy, if there is one.
    async fn lacks_without_manifest(
        &self,
        log: LogId,
        name: Name,
        why: RemoteError,
    ) -> Result<Vec<RemoteError>, RemoteError> {
        let Some(earlier) = self.objects.manifest_before(log, name).await? else { return Ok(vec![why]) };
        let mut lost = self.objects.lost(log, &earlier).await?;
        if earlier.end() < name.end {
            lost.push(why.at(earlier.end()..name.end));
        }
        Ok(lost)
    }

    /// Writes the grant that the cluster has reported, with the next generation. Returns that generation.
    pub async fn grant(&self, reported: Claim) -> Result<u32, BackupError> {
        let generation = next_generation(self.claims.iter().copied().chain([reported]), reported.history);
        self.objects.put_claim(Claim { generation, ..reported }).await?;
        Ok(generation)
    }
}

impl Bucket {
    /// Reads this earlier state, or the last one.
    pub async fn at(mut objects: Objects, state: Option<Earlier>) -> Result<Self, BackupError> {
        let read = async {
            if let Some(state) = state {
                objects.go_back_to(state).await?;
            }
            objects.metadata().await
        };
        let metadata = if_intact(read.await)?.map_err(|why| {
            BackupError::Refused(format!("{why}\n  Choose a state of `chronik remote states` with --state."))
        })?;
        Ok(Self { objects, image: Image::from_backup(&metadata)?, is_earlier: state.is_some() })
    }

    /// The partitions with a remote tier, of topics that exist or can be restored.
    fn partitions(&self) -> impl Iterator<Item = (&Topic, LogId, Pointer)> {
        let with_topic =
            |(log, known): (LogId, _)| Some((&**self.image.existing_or_soft_deleted(log.topic)?, log, known));
        self.image.pointers().filter_map(with_topic)
    }

    /// Describes the objects after the last manifest of a partition.
    async fn unnamed(&self, topic: &Topic, log: LogId, pointer: &Pointer) -> Result<Option<String>, RemoteError> {
        let end = self.objects.unnamed_end(log, &pointer.head).await?.filter(|end| *end > pointer.floor());
        Ok(end.map(|end| {
            let (name, partition, first, last) = (&topic.name, log.partition, pointer.floor(), end + -1);
            format!(
                "{name}-{partition}, offsets {first} to {last}: their upload has not ended, or its manifest is lost"
            )
        }))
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
            let (pointer, skipped) = self.objects.newest(log, known).await?;
            let mut lost = Vec::new();
            let entries = if_intact(self.objects.checked_entries(log, &pointer.head).await)?.unwrap_or_else(|why| {
                lost.push((pointer.start..pointer.head.end, why));
                Vec::new()
            });
            let checks = stream::iter(entries).map(async |entry| (entry, self.objects.check(log, &entry, drop).await));
            let mut checks = checks.buffered(CHECKS_MAX);
            while let Some((entry, outcome)) = checks.next().await {
                lost.extend(if_intact(outcome)?.err().map(|why| (entry.base..entry.end, why)));
                bytes += entry.bytes;
                report(Progress::Working { bytes, partitions_left: wanted.len() - contents.partitions });
            }
            let start = if lost.is_empty() { pointer.start } else { self.current_start(log).await? };
            let lost = lost.into_iter().filter(|(offsets, _)| offsets.end > start);
            if skipped.is_empty() {
                contents.unused.extend(self.unnamed(topic, log, &pointer).await?);
            }
            let damage = lost.map(|(offsets, why)| why.at(offsets)).chain(skipped);
            contents.damage.extend(damage.map(|why| format!("{}-{}, {why}", topic.name, log.partition)));
            contents.add(&pointer);
        }
        for LogId { partition, .. } in self.logs_of(CONSUMER_OFFSETS).filter(|_| only.is_none()) {
            // A new coordinator may not have uploaded its offsets yet.
            let damage = if_intact(self.objects.restored_offsets(partition, &self.image).await)?.err();
            contents.damage.extend(damage.filter(|why| !why.is_missing()).map(|why| why.to_string()));
        }
        if only.is_none() {
            self.share_starts(&mut contents).await?;
        }
        if only.is_none() && self.image.schemas_log().is_some() {
            let damage = if_intact(self.objects.restored_schemas().await)?.err();
            contents.damage.extend(damage.map(|why| format!("{SCHEMAS_LOST}: {why}")));
        }
        Ok(contents)
    }

    /// A running cluster deletes expired objects during a check.
    async fn current_start(&self, log: LogId) -> Result<Offset, BackupError> {
        let image = Image::from_backup(&self.objects.metadata().await?)?;
        match image.existing_or_soft_deleted(log.topic).and(image.pointer(log)) {
            Some(known) => Ok(self.objects.newest(log, known).await?.0.start),
            None => Ok(Offset(i64::MAX)),
        }
    }

    fn logs_of(&self, topic: &str) -> impl Iterator<Item = LogId> {
        self.image.topic(topic).into_iter().flat_map(|topic| logs(topic))
    }

    /// The start offsets of all share groups. Earlier releases upload none, and a new coordinator may not have done so yet.
    async fn share_starts(&self, contents: &mut Contents) -> Result<Vec<shares::Start>, RemoteError> {
        let reads = stream::iter(self.logs_of(SHARE_GROUP_STATE)).map(|log| self.objects.share_starts(log.partition));
        let mut starts = Vec::new();
        for read in reads.buffered(CONCURRENT).collect::<Vec<_>>().await {
            match if_intact(read)? {
                Ok(read) => starts.extend(read),
                Err(why) => {
                    contents.lacks_shares = true;
                    let damage = (!why.is_missing()).then(|| format!("the progress of some share groups: {why}"));
                    contents.damage.extend(damage);
                }
            }
        }
        Ok(starts)
    }

    /// The batches of the coordinators and of the registry, in a broker with this metadata.
    async fn internal_logs(
        &self,
        image: &Image,
        contents: &mut Contents,
    ) -> Result<BTreeMap<LogId, Vec<Batch>>, RemoteError> {
        let mut logs = BTreeMap::new();
        let reads = stream::iter(self.logs_of(CONSUMER_OFFSETS))
            .map(async |log| (log, self.objects.restored_offsets(log.partition, image).await));
        for (log, read) in reads.buffered(CONCURRENT).collect::<Vec<_>>().await {
            match if_intact(read)? {
                Ok(batches) => drop(logs.insert(log, batches)),
                Err(why) => contents.damage.push(format!("the offsets of some groups: {why}")),
            }
        }
        shares::restore(self.share_starts(contents).await?, image, Clock::start().wall(), &mut logs);
        if let Some(log) = image.schemas_log() {
            match if_intact(self.objects.restored_schemas().await)? {
                Ok(batches) => drop(logs.insert(log, batches)),
                Err(why) => contents.damage.push(format!("{SCHEMAS_LOST}: {why}")),
            }
        }
        Ok(logs)
    }

    /// Writes the data directory of a single broker whose logs are empty, and begin after the uploaded records. Damage does not
    /// prevent that: it concerns single partitions. Only the restore of an owner writes to the store.
    pub async fn restore(
        &self,
        role: Role,
        target: &Target,
        step: Step<'_>,
    ) -> Result<(Restored, Contents), BackupError> {
        // A directory that is refused must not cost the present owner its store.
        target.write(async |restore| self.fill(restore, role, target, step).await).await
    }

    /// The generation after all that the store has seen.
    async fn next_generation(&self) -> Result<u32, RemoteError> {
        let claims = self.objects.claims().await?.into_iter().map(|claim| claim.generation);
        let states = self.objects.earlier_states().await?.into_iter().map(|state| state.generation);
        let pointers = self.image.pointers().map(|(_, pointer)| generation_of(pointer.head.stamp.version));
        Ok(claims.chain(states).chain(pointers).fold(self.image.history().generation, u32::max).saturating_add(1))
    }

    /// Reads the age of the first object that clients see in each partition. [`Self::newest`] reports the damage.
    async fn deadlines(&self, expiry: Expiry, step: Step<'_>) -> Result<Deadlines, RemoteError> {
        let mut deadlines = Deadlines::new(expiry);
        let expires = |topic: &Topic| topic.undo.deleted.is_none() && deadlines.retention_ms(topic).is_some();
        let partitions = Vec::from_iter(self.partitions().filter(|(topic, ..)| expires(topic)));
        let firsts = stream::iter(partitions.iter().copied()).map(async |(topic, log, known)| {
            let (pointer, _) = self.objects.newest(log, known).await?;
            let entries = if_intact(self.objects.checked_entries(log, &pointer.head).await)?.unwrap_or_default();
            let hidden = topic.undo.state.get(&log.partition).and_then(|state| state.hidden);
            let start = hidden.map_or(pointer.start, |hidden| hidden.below.max(pointer.start));
            Ok::<_, RemoteError>((topic, from_offset(&entries, start).first().map(|first| first.aged_from)))
        });
        let mut firsts = firsts.buffer_unordered(CONCURRENT).enumerate();
        while let Some((before, found)) = firsts.next().await {
            if let (topic, Some(first)) = found? {
                deadlines.record(topic, first);
            }
            step("checked for expired records", before + 1, partitions.len());
        }
        Ok(deadlines)
    }

    /// The pointers to the newest manifests.
    async fn newest(&self, step: Step<'_>) -> Result<(BTreeMap<LogId, Pointer>, Contents), RemoteError> {
        let (mut pointers, mut contents) = (self.image.pointers().collect::<BTreeMap<_, _>>(), Contents::default());
        // The state of an earlier release does not show whether a deleted topic was erased.
        if !self.image.has_marks() {
            let deleted: BTreeSet<_> = self.image.erased_remote_topics().collect();
            pointers.retain(|log, _| !deleted.contains(&log.topic));
            let folder = |id| format!("{}/{}: a deleted topic", self.image.cluster_id(), keys::topic_folder(id));
            contents.unused.extend(deleted.into_iter().map(folder));
        }
        let newest = stream::iter(self.partitions()).map(async |(topic, log, known)| {
            let (pointer, mut lost) = self.objects.newest(log, known).await?;
            let unnamed = if lost.is_empty() { self.unnamed(topic, log, &pointer).await? } else { None };
            if let Some(name) = pointer.head.manifest().filter(|_| pointer.has_records()) {
                match if_intact(self.objects.checked_entries(log, &pointer.head).await)? {
                    Ok(_) => lost.extend(self.objects.lost(log, &self.objects.manifest(log, name).await?).await?),
                    Err(why) => lost.push(why.at(pointer.start..pointer.head.end)),
                }
            }
            let damage: Vec<_> = lost.iter().map(|why| format!("{}-{}, {why}", topic.name, log.partition)).collect();
            Ok::<_, RemoteError>((log, pointer, damage, unnamed))
        });
        let (mut newest, count) = (newest.buffer_unordered(CONCURRENT), self.partitions().count());
        while let Some((log, pointer, damage, unnamed)) = newest.try_next().await? {
            pointers.insert(log, pointer);
            contents.add(&pointer);
            contents.damage.extend(damage);
            contents.unused.extend(unnamed);
            step("found in the store", contents.partitions, count);
        }
        contents.damage.sort();
        contents.unused.sort();
        Ok((pointers, contents))
    }

    async fn fill(
        &self,
        restore: Restore<'_>,
        role: Role,
        target: &Target,
        step: Step<'_>,
    ) -> Result<(Restored, Contents), BackupError> {
        // A refusal must not cost the present owner its store.
        let expired = self.deadlines(target.expiry, step).await?.check(Clock::start().wall())?;
        let broker = target.new_broker();
        let grant = Claim::of_restore(self.next_generation().await?, broker.cluster_id);
        let ownership = match role {
            Role::Reader => Ownership::READ_ONLY,
            Role::Owner => {
                self.objects.keep_state(grant.generation - 1).await?;
                // From here on, a former owner commits no manifest that is not in the store yet.
                self.objects.put_claim(grant).await?;
                Ownership::of(grant)
            }
        };
        let (pointers, mut contents) = self.newest(step).await?;
        contents.expired = expired;
        let store = FromStore { pointers: &pointers, history: grant.history, ownership, now: Clock::start().wall() };
        let mut restored = self.image.restored_from(&broker, store).map_err(NotABackup::from)?;
        let batches = self.internal_logs(&restored.image, &mut contents).await?;
        // The topics of an earlier state get later records, for which later groups may have waited.
        contents.lacks_shares |= self.is_earlier;
        if contents.lacks_shares {
            restored.image.record_lost_shares(store.now).map_err(NotABackup::from)?;
        }
        if matches!(role, Role::Owner) && self.objects.claims().await?.iter().any(|claim| *claim > grant) {
            let why = "another restore or a recovery has taken the store meanwhile. To replace that cluster, stop it and repeat the command";
            return Err(BackupError::Refused(why.into()));
        }
        let (image, failed) = (&restored.image, |why| target.failed(why));
        let topics = image.topics().chain(image.soft_deleted_topics());
        let all = Vec::from_iter(topics.flat_map(|topic| logs(topic).map(|id| (id, topic.config.segment_bytes))));
        let count = all.len();
        let writes = stream::iter(all).map(async |(id, segment_bytes)| {
            let mut log = restore.log(id, image.floor(id).offset, segment_bytes).await?;
            for batch in batches.get(&id).into_iter().flatten() {
                log.append(batch).await?;
            }
            log.finish().await
        });
        let mut writes = writes.buffer_unordered(NEW_LOGS_MAX).enumerate();
        while let Some((before, written)) = writes.next().await {
            written.map_err(failed)?;
            step("created on the disk", before + 1, count);
        }
        drop(writes);
        restore.finish(image, broker.directory_id).await.map_err(failed)?;
        Ok((restored, contents))
    }
}

fn logs(topic: &Topic) -> impl Iterator<Item = LogId> {
    (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition })
}

/// Separates a store that fails, which ends a command, from an object that is lost.
fn if_intact<T>(outcome: Result<T, RemoteError>) -> Result<Result<T, RemoteError>, RemoteError> {
    match outcome {
        Err(why) if !why.is_loss() => Err(why),
        outcome => Ok(outcome),
    }
}
