//! The steps of a sequence. Each changes the brokers and the model, and says what it has done.

use super::mirrors::Source;
use super::model::{KINDS, Kind, Model, Partition, TIERED, Topic, table};
use super::requests::{EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, Producer, TopicPartition};
use super::schemas::Author;
use super::site::{PLUGIN, Site, ensure, files, until};
use crate::executable::Ran;
use chronik_base::rng::Rng;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::partition::mirrored::State;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// `None` if the step is not possible now.
pub type Step = fn(&mut Sequence) -> Option<String>;

/// A key and its value.
type Pair = (u8, Option<u64>);

/// Each with its weight.
pub const STEPS: [(usize, Step); 19] = [
    (4, Sequence::write),
    (7, Sequence::transact),
    (1, Sequence::commit_offset),
    (1, Sequence::compact),
    (2, Sequence::upload),
    (1, Sequence::delete_records),
    (1, Sequence::delete_topic),
    (2, Sequence::create_topic),
    (3, Sequence::undo_deletion),
    (1, Sequence::lower_retention_and_undo),
    (1, Sequence::move_storage),
    (3, Sequence::move_replicas),
    (4, Sequence::back_up),
    (3, Sequence::lose_disk),
    (1, Sequence::restart),
    (2, Sequence::restore),
    (1, Sequence::grow),
    (1, Sequence::lose_store),
    (1, Sequence::damage_manifest),
];
const TRANSACTIONAL_IDS: [&str; 2] = ["a", "b"];
const KEYS: u64 = 4;
/// The largest one fills a segment, so that the marker after it begins the next one.
const BATCH_BYTES: [usize; 3] = [20, 300, 900];
const STATES_KEPT: usize = 2;

/// A transactional producer.
struct Writer {
    producer: Producer,
    /// The partitions of its open transaction that still exist.
    targets: BTreeSet<TopicPartition<'static>>,
    is_open: bool,
    /// A partition of its transaction was deleted or has lost records, so a client would get an error for its next batch.
    must_end: bool,
}

struct Deleted {
    topic: Topic,
    id: String,
    /// For each partition, the nodes that still have its log.
    replicas: Vec<Vec<i32>>,
}

pub struct Sequence {
    pub site: Site,
    pub model: Model,
    pub rng: Rng,
    pub author: Author,
    /// The sequences of even seeds mirror a topic.
    pub source: Option<Source>,
    writers: BTreeMap<usize, Writer>,
    deleted: Vec<Deleted>,
    /// The model of each state of each backup. The present history uses the last directory.
    backups: Vec<BTreeMap<u64, Model>>,
    /// Makes values unique.
    counter: u64,
}

fn json(printed: &str) -> Value {
    serde_json::from_str(printed).expect("JSON")
}

impl Sequence {
    pub fn begin(seed: u64) -> Self {
        let (site, model, mut rng, backups) = (Site::started(), Model::default(), Rng(seed), vec![BTreeMap::new()]);
        let (author, writers) = (Author::new(seed), BTreeMap::new());
        let source = seed.is_multiple_of(2).then(|| Source::start(&mut rng));
        let mut new = Self { site, model, rng, author, source, writers, deleted: Vec::new(), backups, counter: 0 };
        while new.create_topic().is_some() {}
        new
    }

    fn target(&mut self, is_wanted: impl Fn(&Kind, &Partition) -> bool) -> Option<TopicPartition<'static>> {
        self.rng.pick(&self.model.targets(is_wanted)).copied()
    }

    pub fn has_transaction_in(&self, topic: &str) -> bool {
        self.writers.values().any(|writer| writer.targets.iter().any(|target| target.0 == topic))
    }

    /// Up to three batches: their keys and values, and the size of each value.
    pub fn any_batches(&mut self) -> Vec<(Vec<Pair>, usize)> {
        let mut batches = Vec::new();
        for _ in 0..self.rng.between(1, 3) {
            let pairs: Vec<_> = (0..self.rng.between(1, 2))
                .map(|_| {
                    self.counter += 1;
                    (self.rng.below(KEYS) as u8, (!self.rng.once_in(5)).then_some(self.counter))
                })
                .collect();
            let bytes = BATCH_BYTES[self.rng.index(BATCH_BYTES.len())] / pairs.len();
            batches.push((pairs, bytes));
        }
        batches
    }

    /// Writes up to three batches, in the transaction of this writer if one is given.
    fn write_to(&mut self, target: TopicPartition<'static>, writer: Option<usize>) -> String {
        let batches = self.any_batches();
        let mut plain = writer.is_none().then(|| Producer::new(&self.site, None));
        let of_writer = writer.and_then(|writer| self.writers.get_mut(&writer)).map(|it| &mut it.producer);
        let (producer, mut offsets) = (of_writer.or(plain.as_mut()).expect("one of them"), Vec::new());
        for (pairs, bytes) in batches {
            for record in producer.write(&self.site, target, &pairs, bytes) {
                offsets.push(record.offset);
                self.model.at(target).records.push((record, writer));
            }
        }
        format!("{target:?} {offsets:?}")
    }

    fn write(&mut self) -> Option<String> {
        let target = self.target(|_, it| it.accepts_writes())?;
        Some(format!("write {}", self.write_to(target, None)))
    }

    /// Writes in a transaction, and usually ends it.
    fn transact(&mut self) -> Option<String> {
        let number = self.rng.index(TRANSACTIONAL_IDS.len());
        let favoured = self.target(|kind, it| kind.is_tiered() && it.accepts_writes());
        let targets = [favoured, self.target(|_, it| it.accepts_writes())];
        let new = || {
            let producer = Producer::new(&self.site, Some(TRANSACTIONAL_IDS[number]));
            Writer { producer, targets: BTreeSet::new(), is_open: false, must_end: false }
        };
        let must_end = self.writers.entry(number).or_insert_with(new).must_end;
        let mut said = format!("transaction {}:", TRANSACTIONAL_IDS[number]);
        for target in targets.into_iter().flatten().filter(|_| !must_end) {
            said += &format!(" {}", self.write_to(target, Some(number)));
            let writer = self.writers.get_mut(&number)?;
            writer.targets.insert(target);
            writer.is_open = true;
        }
        let writer = self.writers.get_mut(&number).filter(|writer| writer.is_open)?;
        if !must_end && self.rng.once_in(4) {
            return Some(said + ", stays open");
        }
        let (commits, targets): (_, Vec<TopicPartition<'_>>) =
            (self.rng.once_in(2), Vec::from_iter(std::mem::take(&mut writer.targets)));
        if let Some(&target) = self.rng.pick(&targets) {
            let offset = self.rng.between(0, self.site.offset(target, LATEST) as u64) as i64;
            writer.producer.commit_offset(&self.site, target, offset);
            said += &format!(", group at {offset} in {target:?}");
            let known = &mut self.model.at(target).group_offset;
            *known = commits.then_some(offset).or(*known);
        }
        writer.producer.end(&self.site, commits, &targets);
        (writer.is_open, writer.must_end) = (false, false);
        targets.into_iter().for_each(|target| self.model.at(target).end_transaction(number, commits));
        let deleted = self.deleted.iter_mut().flat_map(|deleted| &mut deleted.topic.partitions);
        deleted.for_each(|partition| partition.end_transaction(number, commits));
        Some(said + if commits { ", commit" } else { ", abort" })
    }

    fn commit_offset(&mut self) -> Option<String> {
        let target = self.target(|_, _| true)?;
        let offset = self.rng.between(0, self.site.offset(target, LATEST) as u64) as i64;
        self.site.commit_offset(target, offset, "");
        self.model.at(target).group_offset = Some(offset);
        Some(format!("group at {offset} in {target:?}"))
    }

    fn compact(&mut self) -> Option<String> {
        let target =
            self.target(|kind, it| kind.is_compacted() && it.may_shrink() && !it.has_open() && !it.records.is_empty())?;
        self.site.admin(&format!("topic compact {}", target.0));
        until(|| {
            let found = self.site.read(target, 0);
            let values = found.iter().filter(|record| record.value.is_some()).count();
            ensure(values == table(&found).len(), || format!("not compacted: {found:?}"))
        });
        Some(format!("compact {target:?}"))
    }

    fn upload(&mut self) -> Option<String> {
        let target = self.target(|kind, it| kind.is_tiered() && !it.has_open())?;
        self.site.until_uploaded(target);
        Some(format!("upload {target:?} up to {}", self.site.offset(target, LATEST_TIERED)))
    }

    fn delete_records(&mut self) -> Option<String> {
        let is_free = |it: &Partition| it.mirror.is_none_or(State::is_final);
        let target @ (topic, partition) =
            self.target(|kind, it| !kind.is_compacted() && is_free(it) && !it.has_open())?;
        let start = self.rng.pick(&self.model.at(target).readable())?.offset;
        self.site.admin(&format!("topic delete-records {topic} --partition {partition} --before-offset {start}"));
        self.model.at(target).start = start;
        Some(format!("delete the records of {target:?} before {start}"))
    }

    fn delete_topic(&mut self) -> Option<String> {
        let (name, erases) = (self.target(|_, _| true)?.0, self.rng.once_in(4));
        Some(self.delete(name, erases))
    }

    pub fn delete(&mut self, name: &str, erases: bool) -> String {
        let (deleted, flag) = (self.take_topic(name), if erases { "--now" } else { "" });
        self.site.admin(&format!("topic delete {name} {flag}"));
        self.deleted.extend(deleted.filter(|_| !erases));
        format!("delete {name} {flag}")
    }

    /// The entry for a topic that is about to be deleted. The open transactions of a mirror's source count as aborted from then on.
    fn take_topic(&mut self, name: &str) -> Option<Deleted> {
        let (mut topic, shown) = (self.model.topics.remove(name)?, self.site.topics().remove(name)?);
        if !topic.partitions[0].accepts_writes() {
            topic.abort_open();
        }
        topic.end_mirror();
        for writer in self.writers.values_mut() {
            writer.must_end |= writer.targets.iter().any(|target| target.0 == name);
            writer.targets.retain(|target| target.0 != name);
        }
        let replicas = shown.partitions.into_iter().map(|it| it.replica_nodes).collect();
        Some(Deleted { topic, id: shown.topic_id.to_string(), replicas })
    }

    pub fn create_topic(&mut self) -> Option<String> {
        let kind = KINDS.iter().find(|kind| !self.model.topics.contains_key(kind.name))?;
        let partitions = vec![Partition::default(); kind.partitions];
        self.model.topics.insert(kind.name, Topic { kind, partitions, is_in_plugin: false });
        if self.create_mirror(kind).is_some() {
            return Some(format!("mirror {}", kind.name));
        }
        let configs: String = kind.configs.iter().map(|config| format!(" --config {config}")).collect();
        self.site.admin(&format!("topic create {} --partitions {}{configs}", kind.name, kind.partitions));
        Some(format!("create {}", kind.name))
    }

    fn undo_deletion(&mut self) -> Option<String> {
        let at = self.rng.index(self.deleted.len());
        let Deleted { topic, id, .. } = (at < self.deleted.len()).then(|| self.deleted.remove(at))?;
        let (name, replaced) = (topic.kind.name, self.take_topic(topic.kind.name));
        let flag = if replaced.is_some() { "--replace" } else { "" };
        self.site.admin(&format!("topic restore {name} --id={id} {flag}"));
        self.deleted.extend(replaced);
        for (index, partition) in (0..).zip(&topic.partitions) {
            for number in partition.records.iter().filter_map(|(_, open)| *open) {
                self.writers.get_mut(&number).expect("its transaction is open").targets.insert((name, index));
            }
        }
        self.model.topics.insert(name, topic);
        Some(format!("undo the deletion of {name} {flag}"))
    }

    fn lower_retention_and_undo(&mut self) -> Option<String> {
        let target = self.target(|kind, it| {
            !kind.is_compacted() && it.may_shrink() && !it.has_open() && !it.readable().is_empty()
        })?;
        let (name, start) = (target.0, self.model.at(target).start);
        self.site.admin(&format!("topic configure {name} retention.ms=1"));
        if self.model.at(target).mirror == Some(State::Following) {
            // Retention runs within a second after the change.
            std::thread::sleep(std::time::Duration::from_millis(1_500));
            assert_eq!(self.site.offset(target, EARLIEST), start, "a copy keeps what its source keeps");
        } else {
            until(|| ensure(self.site.offset(target, EARLIEST) > start, || "no record is removed".into()));
        }
        let id = self.site.topics()[name].topic_id.to_string();
        self.site.admin(&format!("topic restore {name} --id={id}"));
        for target in self.model.targets(|kind, _| kind.name == name) {
            let start = self.model.at(target).start;
            until(|| {
                ensure(self.site.offset(target, EARLIEST) == start, || format!("{target:?} does not begin at {start}"))
            });
        }
        Some(format!("lower the retention of {name}, and undo that"))
    }

    fn move_storage(&mut self) -> Option<String> {
        let name = self.target(|kind, _| kind.configs.is_empty())?.0;
        let is_in_plugin = &mut self.model.topics.get_mut(name)?.is_in_plugin;
        *is_in_plugin = !*is_in_plugin;
        let engine = if *is_in_plugin { PLUGIN } else { "segment" };
        self.site.admin(&format!("topic move-storage {name} {engine} --without-shadow"));
        self.site.admin(&format!("topic move-storage {name} --confirm"));
        Some(format!("move {name} to the engine {engine}"))
    }

    fn move_replicas(&mut self) -> Option<String> {
        let mut nodes = Some(self.site.nodes()).filter(|nodes| nodes.len() > 1)?;
        let target = self.target(|_, _| true)?;
        nodes.rotate_left(self.rng.index(3));
        nodes.truncate(self.rng.between(1, 2) as usize);
        self.site.reassign(target, &nodes);
        Some(format!("move {target:?} to the nodes {nodes:?}"))
    }

    pub fn back_up(&mut self) -> Option<String> {
        let directory = format!("backup-{}", self.backups.len() - 1);
        let created = json(&self.site.admin(&format!("backup create {directory} --keep {STATES_KEPT} --json")));
        let (state, states) = (created["state"].as_u64().expect("a number"), self.backups.last_mut()?);
        let previous = states.keys().next_back().copied();
        states.insert(state, self.model.clone());
        self.site.run(&format!("backup verify {directory}"));
        let listed = json(&self.site.run(&format!("backup list {directory} --json")));
        states.retain(|state, _| listed.as_array().into_iter().flatten().any(|it| it["state"] == *state));
        assert!(previous.is_none_or(|it| states.contains_key(&it)) && states.len() <= STATES_KEPT + 1, "{listed}");
        Some(format!("back up to {directory}, state {state}"))
    }

    /// The offset below which each of these partitions cannot lose records.
    fn floors(&mut self, targets: Vec<TopicPartition<'static>>) -> Vec<(TopicPartition<'static>, Option<i64>)> {
        let floor = |target: TopicPartition<'static>| {
            let is_tiered = self.model.topics[target.0].kind.is_tiered();
            (target, is_tiered.then(|| (self.site.offset(target, LATEST_TIERED) + 1).max(self.model.at(target).start)))
        };
        targets.into_iter().map(floor).collect()
    }

    /// These partitions have lost their last replica. Only what was uploaded is left.
    fn lose(&mut self, floors: &[(TopicPartition<'static>, Option<i64>)]) -> Vec<(TopicPartition<'static>, i64)> {
        let lose = |&(target, floor): &(TopicPartition<'static>, Option<i64>)| {
            let end = self.site.offset(target, LATEST);
            assert!(
                floor.map_or(end == 0, |floor| end >= floor),
                "{target:?} ends at {end}, and was uploaded to {floor:?}"
            );
            self.model.at(target).truncate(end);
            self.writers.values_mut().for_each(|writer| writer.must_end |= writer.targets.contains(&target));
            self.source.iter_mut().for_each(|source| source.is_way_back_lost |= source.kind.name == target.0);
            (target, end)
        };
        floors.iter().map(lose).collect()
    }

    /// A node of a cluster loses its disk, and a single broker the log of a partition with a remote tier.
    fn lose_disk(&mut self) -> Option<String> {
        let (nodes, topics) = (self.site.nodes(), self.site.topics());
        let node = *self.rng.pick(&nodes)?;
        if nodes.len() == 1 {
            let target = self.target(|kind, _| kind.is_tiered())?;
            let floors = self.floors(vec![target]);
            let log = LogId { topic: TopicId(topics[target.0].topic_id.0), partition: target.1 };
            self.site.kill(node);
            fs::remove_dir_all(self.site.path(&format!("data-1/logs/{log}"))).expect("removed");
            self.site.start(&[node], &["--serve-copy", target.0]);
            return Some(format!("lose a log: {:?}", self.lose(&floors)));
        }
        let mut targets = self.model.targets(|_, _| true);
        targets.retain(|(topic, partition)| topics[*topic].partitions[*partition as usize].replica_nodes == [node]);
        let floors = self.floors(targets);
        self.site.lose_disk(node);
        self.site.start(&[node], &["--replace"]);
        self.site.until_all_vote();
        self.deleted.retain_mut(|deleted| {
            deleted.replicas.iter_mut().for_each(|replicas| replicas.retain(|it| *it != node));
            deleted.replicas.iter().all(|replicas| !replicas.is_empty())
        });
        Some(format!("lose the disk of node {node}: {:?}", self.lose(&floors)))
    }

    fn restart(&mut self) -> Option<String> {
        let nodes = self.site.nodes();
        nodes.iter().for_each(|node| self.site.kill(*node));
        self.site.start(&nodes, &[]);
        Some("kill and start all nodes".into())
    }

    /// The store is emptied, and adopted. The records on the disks must stay.
    fn lose_store(&mut self) -> Option<String> {
        let targets = self.model.targets(|kind, _| kind.is_tiered());
        let has_deleted = self.deleted.iter().any(|deleted| deleted.topic.kind.is_tiered());
        if has_deleted || !targets.iter().all(|target| self.may_lose_uploads(*target)) {
            return None;
        }
        targets.iter().for_each(|target| self.site.until_uploaded(*target));
        // A cluster without objects takes any store.
        targets.iter().find(|target| self.site.offset(**target, LATEST_TIERED) >= 0)?;
        let nodes = self.site.nodes();
        nodes.iter().for_each(|node| self.site.kill(*node));
        self.site.store.push('+');
        self.site.start(&nodes, &[]);
        until(|| {
            let Ran { code, err: why, .. } =
                self.site.try_run(&format!("remote adopt --allow-loss --config {}.toml", nodes[0]));
            ensure(code == Some(0), || why)
        });
        Some(format!("lose the store: {:?}", self.give_up_uploads(targets)))
    }

    /// The manifests of a partition are damaged. The records on the disks must stay.
    fn damage_manifest(&mut self) -> Option<String> {
        let target = self.target(|kind, _| kind.is_tiered()).filter(|target| self.may_lose_uploads(*target))?;
        self.site.until_uploaded(target);
        let folder = format!("/{}/{}/manifests/", TopicId(self.site.topics()[target.0].topic_id.0), target.1);
        let nodes = self.site.nodes();
        nodes.iter().for_each(|node| self.site.kill(*node));
        let mut manifests = files(&self.site.path(&self.site.store));
        manifests.retain(|path| path.to_string_lossy().contains(&folder));
        manifests.iter().for_each(|path| fs::write(path, "damaged").expect("written"));
        self.site.start(&nodes, &[]);
        Some(format!("damage the manifest: {:?}", self.give_up_uploads(vec![target])))
    }

    /// Whether `delete-records` is possible, and cuts no open transaction.
    fn may_lose_uploads(&mut self, target: TopicPartition<'static>) -> bool {
        let partition = self.model.at(target);
        partition.mirror.is_none_or(State::is_final) && !partition.has_open()
    }

    /// Follows the remedy: deletes the records below the local start. Waits until the store has the others again.
    fn give_up_uploads(&mut self, targets: Vec<TopicPartition<'static>>) -> Vec<(TopicPartition<'static>, i64)> {
        let mut starts = Vec::new();
        for target @ (topic, partition) in targets {
            let start = self.site.offset(target, EARLIEST_LOCAL).max(self.model.at(target).start);
            self.site.admin(&format!("topic delete-records {topic} --partition {partition} --before-offset {start}"));
            self.model.at(target).start = start;
            starts.push((target, start));
        }
        until(|| {
            let Ran { code, out: printed, err: why, .. } =
                self.site.try_run(&format!("remote verify --config {}.toml", self.site.nodes()[0]));
            ensure(code == Some(0), || printed + &why)
        });
        starts
    }

    fn restore(&mut self) -> Option<String> {
        if self.rng.once_in(2) {
            return self.restore_store();
        }
        let all = self.backups.iter().enumerate().flat_map(|(at, states)| states.keys().map(move |state| (at, *state)));
        let (directory, state) = *self.rng.pick(&all.collect::<Vec<_>>())?;
        Some(self.restore_backup(directory, state))
    }

    pub fn restore_last_backup(&mut self) -> Option<String> {
        let state = *self.backups.last()?.keys().next_back()?;
        Some(self.restore_backup(self.backups.len() - 1, state))
    }

    fn restore_backup(&mut self, directory: usize, state: u64) -> String {
        self.site.restore_backup(&format!("backup-{directory} --state {state}"));
        self.model = self.backups[directory][&state].clone();
        self.begin_history("has the backup of cluster");
        for (name, _) in self.model.targets(|kind, _| kind.is_tiered()) {
            self.site.admin(&format!("topic configure {name} {TIERED}"));
        }
        format!("restore state {state} of backup-{directory}")
    }

    fn restore_store(&mut self) -> Option<String> {
        let target = self.target(|kind, _| kind.is_tiered())?;
        let floors = self.floors(self.model.targets(|_, _| true));
        // The store has the present state when it has these changes, which come last.
        let schema = self.author.register(&self.site, &mut self.model.schemas);
        self.counter += 1;
        let (number, offset) =
            ((1_000_000_000 + self.counter).to_string(), self.model.at(target).group_offset.unwrap_or(0));
        self.site.admin(&format!("topic configure {} segment.ms={number}", target.0));
        self.site.commit_offset(target, offset, &number);
        self.model.at(target).group_offset = Some(offset);
        for (object, word) in [("state/metadata", &number), ("state/offsets/0", &number), ("state/schemas", &schema)] {
            self.site.until_stored(object, word);
        }
        self.site.restore_store();
        self.begin_history("another history");
        let ends = self.lose(&floors);
        for &(target, end) in &ends {
            let offset = &mut self.model.at(target).group_offset;
            *offset = offset.map(|offset| offset.min(end));
        }
        Some(format!("restore from the store: {ends:?}"))
    }

    /// A restored broker has no transactions, and must not continue the last backup.
    fn begin_history(&mut self, refusal: &str) {
        for topic in self.model.topics.values_mut() {
            topic.abort_open();
            topic.end_mirror();
            topic.is_in_plugin = false;
        }
        self.writers.clear();
        self.deleted.clear();
        if self.backups.last().is_some_and(|states| !states.is_empty()) {
            self.site.refused(&format!("backup create backup-{} --timeout 60", self.backups.len() - 1), refusal);
            self.backups.push(BTreeMap::new());
        }
    }

    fn grow(&mut self) -> Option<String> {
        if self.site.voters > 0 {
            return None;
        }
        // This creates the topic of transactions, which then gets its replicas with the others.
        Producer::new(&self.site, Some("growth"));
        self.site.grow();
        self.site.admin("topic replicas --all 3");
        Some("grow to three nodes".into())
    }
}
