//! Single topics in backups: which ones a backup has ([`selection`]), and the restore of one into a running cluster.
//!
//! A restore creates the topic, appends its batches ([`appending`]), compares its [`schemas`], sets the offsets of its [`groups`],
//! and only then opens it for clients. Until then, the same command can be repeated, and continues at the ends of the logs.

mod appending;
mod groups;
mod schemas;
pub mod selection;

pub use schemas::Compared;

use crate::expiry::Expiry;
use crate::manifest::{LogCopy, Manifest};
use crate::reading::Backup;
use crate::{BackupError, Report};
use appending::Filling;
use chronik_admin::failure::note;
use chronik_admin::text::size;
use chronik_client::{Client, ClientError};
use chronik_cluster::coordinators::loading::replay;
use chronik_core::batch::Batch;
use chronik_core::coordinator::StateMachine;
use chronik_core::crc32c::crc32c;
use chronik_core::ids::{NodeId, TopicId};
use chronik_core::metadata::backup::{NewBroker, NotABackup, Restored};
use chronik_core::metadata::mirror::{NewMirror, Source};
use chronik_core::metadata::{ConfigResource, Topic};
use chronik_wire::operations::mirrors::Packed;
use chronik_wire::operations::{BeginRestore, EndRestore, Operation};
use chronik_wire::printable;

/// Opens a further connection to the cluster.
pub type Connect<'a> = &'a (dyn Fn() -> Result<Client, ClientError> + Sync);

/// What is to be restored.
pub struct Wanted {
    /// The name in the backup.
    pub topic: String,
    /// The name in the cluster.
    pub name: String,
    /// `None`: the cluster's default.
    pub replicas: Option<i16>,
    pub expiry: Expiry,
    /// The topic is opened although its records name schemas that the cluster lacks.
    pub allows_schema_mismatch: bool,
    /// The names or patterns of the groups that get their offsets.
    pub groups: Vec<String>,
}

/// The result of a restore.
pub struct RestoredTopic {
    pub id: TopicId,
    /// The backup's state, with only this topic.
    pub manifest: Manifest,
    pub abort_markers: usize,
    pub configs_left_out: Vec<(ConfigResource, String)>,
    /// It has records that are older than its retention.
    pub has_expired: bool,
    /// The groups that have got their offsets.
    pub groups: Vec<String>,
    pub schemas: Compared,
}

impl Backup {
    /// The size of a topic's batches.
    pub fn bytes_of(&self, topic: &str) -> u64 {
        self.logs_of(topic).map(LogCopy::bytes).sum()
    }

    fn logs_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a LogCopy> {
        self.manifest.logs.iter().filter(move |log| log.topic == topic)
    }

    /// Like [`Backup::each_batch`], without the batches below the start of the log.
    fn each_kept_batch(
        &self,
        log: &LogCopy,
        mut visit: impl FnMut(Batch) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        self.each_batch(log, &mut |batch| if batch.header.next_offset().0 > log.start { visit(batch) } else { Ok(()) })
    }

    /// The state of the coordinator of an internal partition.
    fn replayed<M: StateMachine>(&self, log: &LogCopy, mut machine: M) -> Result<M, BackupError> {
        self.each_kept_batch(log, |batch| {
            replay(&mut machine, &batch, log.id()).map_err(|why| {
                let why = format!("{}-{} of the backup cannot be read: {why}", log.topic, log.partition);
                BackupError::Refused(format!("{why}\n  Run this command with the release of the backup's cluster."))
            })
        })?;
        Ok(machine)
    }

    /// Restores one topic into the cluster of this client.
    pub fn restore_topic(
        &self,
        connect: Connect<'_>,
        client: &mut Client,
        wanted: &Wanted,
        report: Report<'_>,
    ) -> Result<RestoredTopic, BackupError> {
        // The topic gets the configurations that a restored broker would give it.
        let keeps_all_records = wanted.expiry == Expiry::Disabled;
        let broker = NewBroker { node: NodeId(1), cluster_id: [1; 16], directory_id: [1; 16], keeps_all_records };
        let Restored { image, mut left_out } = self.image.restored(&broker).map_err(NotABackup::from)?;
        let Some(topic) = self.image.topic(&wanted.topic).filter(|topic| !topic.internal) else {
            if !selection::has(&self.manifest.selection, &wanted.topic) {
                let topics = selection::described(&self.manifest.selection);
                let why = format!("the backup has no topic {}: it was created with {topics}", wanted.topic);
                return Err(BackupError::Refused(format!("{why}. Name another backup")));
            }
            return Err(BackupError::Refused(format!(
                "state {} of the backup has no topic {}. `chronik backup list` shows the states that topics were removed from, \
                 for --state. Internal topics are only restored with a whole broker",
                self.manifest.state, wanted.topic
            )));
        };
        let resource = ConfigResource::Topic(wanted.topic.clone());
        left_out.retain(|(of, _)| *of == resource);
        let manifest = Manifest { logs: self.logs_of(&wanted.topic).cloned().collect(), ..self.manifest.clone() };
        let groups = groups::chosen(self, topic, &wanted.groups)?;
        groups.iter().try_for_each(|group| group.check_is_empty(client))?;
        let registry = schemas::Registry::of(self)?;
        let deadlines = self.deadlines(&manifest.logs, wanted.expiry, report)?;
        let check_expiry = || {
            let note = "If an attempt has left the topic unfinished, delete it before you add --no-retention.";
            deadlines.check(chronik_wire::now()).map_err(|why| BackupError::Refused(format!("{why} {note}")))
        };
        check_expiry()?;

        let new = NewMirror {
            name: wanted.name.clone(),
            source: source(&manifest, topic, wanted),
            leader_epochs: topic.partitions.iter().map(|partition| partition.leader_epoch).collect(),
            replication_factor: wanted.replicas.unwrap_or(-1),
            configs: image.overrides(&resource).clone().into_iter().collect(),
        };
        let begin = BeginRestore { topic: Packed(new), defaults: image.deleting_defaults() };
        let id = TopicId(ask(client, &begin, wanted)?);
        if topic.config.tiering.is_some() {
            let bytes = size(manifest.bytes());
            note(&format!(
                "Warning: the topic has no remote tier here, so each replica keeps all {bytes} on its disks."
            ));
        }

        let filling = Filling { backup: self, name: &wanted.name, id, finds_schemas: registry.is_some() };
        let unfinished =
            |why| BackupError::Unfinished { topic: wanted.name.clone(), state: manifest.state, why: Box::new(why) };
        let filled = filling.all(&manifest.logs, connect, report).map_err(unfinished)?;
        filling.check_ends(client, &filled.ends).map_err(unfinished)?;
        let schemas = registry.map(|registry| registry.compare(client, topic, &filled.schemas)).unwrap_or_default();
        if !wanted.allows_schema_mismatch {
            schemas.check().map_err(unfinished)?;
        }
        // Hours may have passed.
        let has_expired = !check_expiry().map_err(unfinished)?.is_empty();

        // The groups may have made progress in a topic that is open.
        if !ask(client, &EndRestore { topic_id: id.0, dry_run: true }, wanted).map_err(unfinished)? {
            let why = format!("another command has completed the restore of topic {} meanwhile", wanted.name);
            return Err(BackupError::Refused(why));
        }
        groups.iter().try_for_each(|group| group.set(client, &wanted.name)).map_err(unfinished)?;
        ask(client, &EndRestore { topic_id: id.0, dry_run: false }, wanted).map_err(unfinished)?;
        Ok(RestoredTopic {
            id,
            manifest,
            abort_markers: filled.abort_markers,
            configs_left_out: left_out,
            has_expired,
            groups: groups.into_iter().map(|group| group.name).collect(),
            schemas,
        })
    }
}

fn ask<O: Operation>(client: &mut Client, request: &O, wanted: &Wanted) -> Result<O::Report, BackupError> {
    Ok(client.operate(request, &format!("restoring topic {}", wanted.name))?)
}

/// Describes what is restored. Only a command with the same checksum continues, so no log is put together from two copies. A later
/// state has the same checksum if the topic has not changed.
fn source(manifest: &Manifest, topic: &Topic, wanted: &Wanted) -> Source {
    let mut of_topic = String::from_iter(wanted.replicas.map(|replicas| format!(" --replicas {replicas}")));
    of_topic.extend((wanted.expiry == Expiry::Disabled).then_some(" --no-retention"));
    let outline = |log: &LogCopy| {
        let last_epoch = log.parts.last().map_or(-1, |part| part.last_epoch);
        format!("{} {} {last_epoch} {},", log.start, log.end(), log.bytes())
    };
    let checksum = crc32c((manifest.logs.iter().map(outline).collect::<String>() + &of_topic).as_bytes());
    let groups = String::from_iter(wanted.groups.iter().map(|group| format!(" --group '{}'", printable(group))));
    let options = format!("{} --as {} --state {}{of_topic}{groups}", wanted.topic, wanted.name, manifest.state);
    // The controller keeps 1,000 characters.
    let addresses = format!("`{options:.900}` (copy {checksum:08x})");
    Source { cluster_id: manifest.cluster_id.clone(), topic_id: topic.id, addresses }
}
