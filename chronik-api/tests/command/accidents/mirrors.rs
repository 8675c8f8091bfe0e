//! The steps of a sequence in which one topic is mirrored from a second broker. All other steps apply to that topic, too.

use super::model::{KINDS, Kind, Model, Partition, Topic};
use super::requests::Producer;
use super::site::{Site, TIMEOUT, until};
use super::steps::{Sequence, Step};
use chronik_base::rng::Rng;
use chronik_core::partition::mirrored::State;

/// Each with its weight.
pub const STEPS: [(usize, Step); 6] = [
    (6, Sequence::write_at_source),
    (4, Sequence::switch),
    (4, Sequence::go_back),
    (1, Sequence::finish),
    (1, Sequence::fail_over),
    (8, Sequence::mirror_again),
];
/// The number of the source's transactional producer in the model.
const WRITER: usize = usize::MAX;

pub struct Source {
    site: Site,
    pub kind: &'static Kind,
    partitions: Vec<Partition>,
    /// The producer of the open transaction, and its partition.
    open: Option<(Producer, i32)>,
    /// The topic here has lost records since its switch.
    pub is_way_back_lost: bool,
}

impl Source {
    pub fn start(rng: &mut Rng) -> Self {
        let (site, kind) = (Site::started(), &KINDS[rng.index(KINDS.len())]);
        // Tombstones stay longer than the copier is away.
        let config = if kind.is_compacted() { "--config cleanup.policy=compact" } else { "" };
        site.admin(&format!("topic create {} --partitions {} {config}", kind.name, kind.partitions));
        Self {
            site,
            kind,
            partitions: vec![Partition::default(); kind.partitions],
            open: None,
            is_way_back_lost: false,
        }
    }

    fn end_transaction(&mut self, commits: bool) {
        if let Some((mut producer, partition)) = self.open.take() {
            producer.end(&self.site, commits, &[(self.kind.name, partition)]);
            self.partitions[partition as usize].end_transaction(WRITER, commits);
        }
    }
}

impl Model {
    /// Fails the test unless the mirrored topics have the states of the model.
    pub fn compare_mirrors(&self, site: &Site) {
        let describe = || chronik_client::Client::connect(&site.address(site.nodes()[0]), TIMEOUT)?.describe_mirrors();
        let found = until(|| describe().map_err(|why| why.to_string()));
        let expected = self.topics.iter().filter_map(|(name, topic)| Some((*name, topic.partitions[0].mirror?)));
        assert_eq!(Vec::from_iter(found.iter().map(|it| (&*it.name, it.mirror.state))), Vec::from_iter(expected));
    }
}

impl Sequence {
    /// The source and the topic here, if that has this state.
    fn mirrored(&mut self, state: State) -> Option<(&mut Source, &mut Topic)> {
        let source = self.source.as_mut()?;
        let topic = self.model.topics.get_mut(source.kind.name)?;
        (topic.partitions[0].mirror == Some(state)).then_some((source, topic))
    }

    /// Runs a command that leaves the topic here with the source's records and this state.
    fn copy(&mut self, command: &str, flags: &str, state: State) -> Option<()> {
        let source = self.source.as_ref()?;
        let name = source.kind.name;
        self.site.admin(&format!("mirror {command} {name} {flags} --from {}", source.site.address(1)));
        for (here, there) in self.model.topics.get_mut(name)?.partitions.iter_mut().zip(&source.partitions) {
            *here = Partition {
                group_offset: here.group_offset.max(there.group_offset),
                mirror: Some(state),
                ..there.clone()
            };
        }
        Some(())
    }

    /// Creates the topic that the model has just got, if it is the source's.
    pub fn create_mirror(&mut self, kind: &Kind) -> Option<()> {
        self.source.as_ref().filter(|source| source.kind == kind)?;
        self.copy("run", "--once", State::Following)?;
        if kind.is_tiered() {
            self.site.admin(&format!("topic configure {} {}", kind.name, kind.configs.join(" ")));
        }
        Some(())
    }

    /// Replaces a topic that never follows again by a new copy.
    fn mirror_again(&mut self) -> Option<String> {
        let name = self.source.as_ref()?.kind.name;
        self.model.topics.get(name)?.partitions[0].mirror.filter(|state| state.is_final())?;
        let deleted = self.delete(name, false);
        while !self.model.topics.contains_key(name) {
            self.create_topic()?;
        }
        Some(format!("{deleted}, and mirror it again"))
    }

    /// Writes with or without a transaction, which may stay open, and copies that if the topic follows.
    fn write_at_source(&mut self) -> Option<String> {
        self.mirrored(State::Following)?;
        let (batches, [is_transactional, ends, commits]) = (self.any_batches(), [(); 3].map(|()| !self.rng.once_in(3)));
        let source = self.source.as_mut()?;
        let (mut producer, partition) = source.open.take_if(|_| is_transactional).unwrap_or_else(|| {
            let producer = Producer::new(&source.site, is_transactional.then_some("source"));
            (producer, self.rng.index(source.kind.partitions) as i32)
        });
        let (target, mut offsets) = ((source.kind.name, partition), Vec::new());
        for (pairs, bytes) in batches {
            for record in producer.write(&source.site, target, &pairs, bytes) {
                offsets.push(record.offset);
                source.partitions[partition as usize].records.push((record, is_transactional.then_some(WRITER)));
            }
        }
        let mut said = format!("write {target:?} {offsets:?} at the source");
        if is_transactional {
            source.open = Some((producer, partition));
            said += if ends { if commits { ", commit" } else { ", abort" } } else { ", stays open" };
            if ends {
                source.end_transaction(commits);
            }
        }
        self.copy("run", "--once", State::Following)?;
        Some(said + ", and copy")
    }

    fn switch(&mut self) -> Option<String> {
        let commits = self.rng.once_in(2);
        let (source, _) = self.mirrored(State::Following)?;
        source.end_transaction(commits);
        source.is_way_back_lost = false;
        self.copy("switch", "--producers-are-stopped", State::Switched)?;
        Some("switch the mirrored topic".into())
    }

    fn go_back(&mut self) -> Option<String> {
        let name = self.source.as_ref()?.kind.name;
        let is_written = self.has_transaction_in(name);
        let (source, topic) = self.mirrored(State::Switched).filter(|(it, _)| !it.is_way_back_lost && !is_written)?;
        for (there, here) in source.partitions.iter_mut().zip(&topic.partitions) {
            *there = Partition { group_offset: here.group_offset.or(there.group_offset), ..here.clone() };
        }
        let from = source.site.address(1);
        topic.set_mirror(State::Following);
        self.site.admin(&format!("mirror return {name} --from {from}"));
        self.site.admin(&format!("mirror verify {name} --from {from}"));
        Some("return the mirrored topic".into())
    }

    fn finish(&mut self) -> Option<String> {
        let (_, topic) = self.mirrored(State::Switched)?;
        topic.set_mirror(State::Finished);
        let line = format!("mirror finish {}", topic.kind.name);
        self.site.admin(&line);
        Some(line)
    }

    fn fail_over(&mut self) -> Option<String> {
        let (_, topic) = self.mirrored(State::Following)?;
        topic.abort_open();
        topic.set_mirror(State::FailedOver);
        let line = format!("mirror failover {}", topic.kind.name);
        self.site.admin(&line);
        Some(line)
    }
}
