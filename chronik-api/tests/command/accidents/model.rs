//! What consumers must get: the committed records of each partition, the offset of a group, and the schemas.

use super::requests::{EARLIEST, Record, TopicPartition};
use super::schemas::Versions;
use super::site::{Site, ensure, until};
use chronik_core::partition::mirrored::State;
use std::collections::BTreeMap;

/// What a topic is created with. Each kind has one name.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    pub name: &'static str,
    pub partitions: usize,
    pub configs: &'static [&'static str],
}

pub const TIERED: &str = "remote.storage.enable=true";
const COMPACTED: &str = "cleanup.policy=compact";
pub const KINDS: [Kind; 4] = [
    Kind { name: "plain", partitions: 2, configs: &[] },
    Kind { name: "table", partitions: 1, configs: &[COMPACTED, "delete.retention.ms=100"] },
    // Its last segment is not uploaded, so records and markers can be lost.
    Kind { name: "warm", partitions: 1, configs: &[TIERED, "local.retention.bytes=2048"] },
    Kind { name: "cold", partitions: 1, configs: &[TIERED, "local.retention.bytes=0"] },
];

impl Kind {
    pub fn is_tiered(&self) -> bool {
        self.configs.contains(&TIERED)
    }

    pub fn is_compacted(&self) -> bool {
        self.configs.contains(&COMPACTED)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    pub start: i64,
    /// Without the aborted ones. Those of an open transaction have the number of its producer.
    pub records: Vec<(Record, Option<usize>)>,
    pub group_offset: Option<i64>,
    /// The state of its topic, if that is mirrored.
    pub mirror: Option<State>,
}

impl Partition {
    pub fn accepts_writes(&self) -> bool {
        self.mirror.is_none_or(State::accepts_writes)
    }

    /// Whether retention and compaction may remove all its records.
    pub fn may_shrink(&self) -> bool {
        self.mirror.is_none_or(|state| !state.keeps_way_back())
    }

    pub fn has_open(&self) -> bool {
        self.records.iter().any(|(_, open)| open.is_some())
    }

    /// The committed records before the first open transaction.
    pub fn readable(&self) -> Vec<Record> {
        let stable = self.records.iter().take_while(|(_, open)| open.is_none());
        stable.map(|(record, _)| *record).filter(|record| record.offset >= self.start).collect()
    }

    pub fn end_transaction(&mut self, producer: usize, commits: bool) {
        self.records.retain_mut(|(_, open)| open.take_if(|open| *open == producer).is_none() || commits);
    }

    /// The records from this offset on are lost.
    pub fn truncate(&mut self, end: i64) {
        self.records.retain(|(record, _)| record.offset < end);
        self.start = self.start.min(end);
    }
}

#[derive(Clone, Debug)]
pub struct Topic {
    pub kind: &'static Kind,
    pub partitions: Vec<Partition>,
    pub is_in_plugin: bool,
}

impl Topic {
    pub fn abort_open(&mut self) {
        self.partitions.iter_mut().for_each(|partition| partition.records.retain(|(_, open)| open.is_none()));
    }

    pub fn set_mirror(&mut self, state: State) {
        self.partitions.iter_mut().for_each(|partition| partition.mirror = Some(state));
    }

    /// A restored topic does not follow its source.
    pub fn end_mirror(&mut self) {
        if self.partitions[0].mirror.is_some_and(|state| !state.is_final()) {
            self.set_mirror(State::Restored);
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub topics: BTreeMap<&'static str, Topic>,
    pub schemas: Versions,
}

/// The value of each key after these records.
pub fn table(records: &[Record]) -> BTreeMap<u8, u64> {
    let latest: BTreeMap<_, _> = records.iter().map(|record| (record.key, record.value)).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

impl Model {
    pub fn targets(&self, is_wanted: impl Fn(&Kind, &Partition) -> bool) -> Vec<TopicPartition<'static>> {
        let all =
            self.topics.values().flat_map(|topic| (0..).zip(&topic.partitions).map(|(at, it)| (topic.kind, at, it)));
        all.filter(|(kind, _, it)| is_wanted(kind, it)).map(|(kind, at, _)| (kind.name, at)).collect()
    }

    pub fn at(&mut self, (topic, partition): TopicPartition<'_>) -> &mut Partition {
        &mut self.topics.get_mut(topic).expect("it exists").partitions[partition as usize]
    }

    /// Fails the test unless consumers get what the model has.
    pub fn compare(&self, site: &Site) {
        until(|| {
            let names: Vec<_> = site.topics().into_iter().filter(|(_, it)| !it.is_internal).map(|it| it.0).collect();
            ensure(names.iter().eq(self.topics.keys()), || format!("the topics are {names:?}"))
        });
        for target in self.targets(|_, _| true) {
            let topic = &self.topics[target.0];
            let partition = &topic.partitions[target.1 as usize];
            assert_eq!(site.offset(target, EARLIEST), partition.start, "the start of {target:?}");
            let expected = partition.readable();
            let found = site.read(target, expected.last().map_or(0, |last| last.offset + 1));
            if topic.kind.is_compacted() {
                let kept: Vec<_> = expected.iter().filter(|record| found.contains(record)).copied().collect();
                assert_eq!((&found, table(&found)), (&kept, table(&expected)), "{target:?} after {expected:?}");
            } else {
                assert_eq!(found, expected, "the records of {target:?}");
            }
            assert_eq!(site.committed_offset(target), partition.group_offset.unwrap_or(-1), "the group in {target:?}");
        }
        self.schemas.compare(site);
        self.compare_mirrors(site);
    }
}
