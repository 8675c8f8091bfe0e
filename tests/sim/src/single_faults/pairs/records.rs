//! The records of a pair: what was acknowledged, what the disks have, and what consumers get.
//!
//! Each batch has a marker in a value. Faults damage only markers, so a file with the marker has an intact copy of the batch.
//! That is judged from the bytes on the disks, without the broker's code.

use super::{NODES, Pair, TOPICS};
use crate::check::{Violation, violation};
use crate::clients::transactions::committed_batches;
use crate::clients::{PATIENCE, outcome};
use crate::disk::SimDisk;
use crate::keyed::{KeyedRecord, hash, records_of};
use crate::single_faults::operator::STATUS_IS_TRUE;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const LAST_COPY: &str = "no step destroys the last intact copy of a record, unless an order has named it";
const LOSS_IS_PRINTED: &str = "the printed loss is the real one";
const BEST_LOG_CONTINUES: &str = "only an order loses records, and the best log continues";
const KEYS_STAY_DELETED: &str = "no deleted key returns without a warning";
pub const LOST: &str = "remedy has lost records";
const PRODUCE_EVERY: Duration = Duration::from_millis(100);
const RETRY_EVERY: Duration = Duration::from_millis(500);
const READ_WITHIN: Duration = Duration::from_secs(3);
const MARKER_START: &str = "<<batch ";
const MARKER_BYTES: usize = 14;

/// Batches are numbered in the order of their requests.
pub type Number = u32;

/// An acknowledged batch. Its records are the marker, a key that the next batch deletes, and that tombstone for the batch before.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    pub log: LogId,
    pub offset: Offset,
    deletes: Option<Number>,
}

#[derive(Default)]
pub struct Ledger {
    requests: Number,
    /// The last request before the last look at the disks.
    requests_at_look: Number,
    pub acknowledged: BTreeMap<Number, Written>,
    /// The batches that had an intact copy at the last look, or were acknowledged since.
    intact: BTreeSet<Number>,
    /// The batches in files that the operator has moved away.
    pub moved_away: BTreeSet<Number>,
    /// The batches that the logs lacked which an order can use.
    pub named: BTreeSet<Number>,
    /// The batches that an inventory has declared lost or doubtful.
    pub printed: BTreeSet<Number>,
    /// The batches that an order has named by their offsets or files.
    pub may_be_destroyed: BTreeSet<Number>,
    /// The batches that a complete inventory has declared lost.
    pub declared_lost: BTreeSet<Number>,
    /// An order has warned that deleted keys can return.
    pub is_warned: bool,
}

fn marker(number: Number) -> String {
    format!("{MARKER_START}{number:04}>>")
}

fn doomed_key(number: Number) -> String {
    format!("doomed-{number}")
}

fn has_batch(served: &[KeyedRecord], number: Number) -> bool {
    served.iter().any(|it| it.value == Some(hash(marker(number).as_bytes())))
}

/// The markers in a file, with their positions.
pub fn markers(bytes: &[u8]) -> Vec<(usize, Number)> {
    let mut found = Vec::new();
    for (at, _) in bytes.iter().enumerate().filter(|(_, byte)| **byte == b'<') {
        let text = bytes.get(at..at + MARKER_BYTES).and_then(|text| str::from_utf8(text).ok());
        let number = text.and_then(|text| text.strip_prefix(MARKER_START)?.strip_suffix(">>")?.parse::<Number>().ok());
        found.extend(number.map(|number| (at, number)));
    }
    found
}

/// The batches in the files of a disk whose paths contain `part`.
pub fn batches_on(disk: &SimDisk, part: &str) -> BTreeSet<Number> {
    let paths = disk.files().into_iter().filter(|path| path.to_string_lossy().contains(part));
    paths.filter_map(|path| disk.file(&path)).flat_map(|bytes| markers(&bytes)).map(|(_, number)| number).collect()
}

impl Pair {
    /// Writes the rounds that are due, each to a segment of its own. Never returns.
    pub(super) async fn produce(&self) {
        loop {
            self.run.sleep(PRODUCE_EVERY).await;
            if self.rounds_due.get() > 0 {
                self.run.begin_segments();
                futures::future::join_all(self.logs.iter().map(|log| self.write_until_acknowledged(*log))).await;
                self.rounds_due.set(self.rounds_due.get().saturating_sub(1));
            }
        }
    }

    async fn write_until_acknowledged(&self, log: LogId) {
        while self.write(log).await.is_none() {
            self.run.sleep(RETRY_EVERY).await;
        }
    }

    async fn write(&self, log: LogId) -> Option<()> {
        let leader = self.run.state(log)?.leader?;
        let (number, deletes) = {
            let mut ledger = self.ledger.borrow_mut();
            ledger.requests += 1;
            (ledger.requests, ledger.acknowledged.iter().rfind(|(_, it)| it.log == log).map(|(number, _)| *number))
        };
        let mut builder = Builder::new(Timestamp(1));
        let mut push = |key: String, value: Option<&[u8]>| {
            builder.push(&RecordOut { key: Some(key.as_bytes()), value, ..RecordOut::default() });
        };
        push(format!("kept-{number}"), Some(marker(number).as_bytes()));
        push(doomed_key(number), Some(b"x"));
        push(doomed_key(deletes.unwrap_or_default()), None);
        let batch = builder.build();
        let bytes: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(std::iter::once(bytes).collect()) }];
        let topic = TopicProduceData { topic_id: Uuid(log.topic.0), partition_data, ..Default::default() };
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 2_000, topic_data: vec![topic] };
        let response = self.client.call(leader, 13, &request, PATIENCE).await?;
        let (_, base) = outcome(&response).filter(|(code, _)| *code == 0)?;
        self.record(|| format!("batch {number} is acknowledged at offset {base} of {}", self.topic_of(log)));
        // A fault may have taken its disk while the answer was on its way.
        let was_in_flight = number <= self.ledger.borrow().requests_at_look;
        let is_intact = !was_in_flight || self.batches_on_disks().contains(&number);
        let mut ledger = self.ledger.borrow_mut();
        ledger.acknowledged.insert(number, Written { log, offset: Offset(base), deletes });
        if is_intact {
            ledger.intact.insert(number);
        }
        Some(())
    }

    pub(super) fn topic_of(&self, log: LogId) -> &'static str {
        TOPICS[usize::from(log != self.logs[0])]
    }

    /// The batches on all disks that the nodes or the operator can reach.
    pub(super) fn batches_on_disks(&self) -> BTreeSet<Number> {
        let mut found = self.ledger.borrow().moved_away.clone();
        for disks in NODES.map(|node| self.run.disks(node)) {
            let pulled = disks.further.iter().filter_map(|point| point.content().pulled);
            disks.of_records().chain(pulled).for_each(|disk| found.extend(batches_on(&disk, "")));
        }
        found
    }

    /// Call it before each fault and each return of a disk, and [`Self::record_copies`] after it.
    pub(super) fn check_copies(&self) -> Result<(), Violation> {
        let found = self.batches_on_disks();
        let ledger = self.ledger.borrow();
        let destroyed =
            Vec::from_iter(ledger.intact.difference(&found).filter(|it| !ledger.may_be_destroyed.contains(it)));
        if destroyed.is_empty() {
            return Ok(());
        }
        violation(LAST_COPY, format!("no disk is left with {}", self.describe(destroyed)))
    }

    pub(super) fn record_copies(&self) {
        let mut found = self.batches_on_disks();
        let mut ledger = self.ledger.borrow_mut();
        found.retain(|number| ledger.acknowledged.contains_key(number));
        ledger.intact = found;
        ledger.requests_at_look = ledger.requests;
    }

    fn describe<'a>(&self, numbers: impl IntoIterator<Item = &'a Number>) -> String {
        let ledger = self.ledger.borrow();
        let one = |number: &Number| {
            let Written { log, offset, .. } = ledger.acknowledged[number];
            format!("batch {number} ({} at {offset})", self.topic_of(log))
        };
        format!("{}, after {:?}", Vec::from_iter(numbers.into_iter().map(one)).join(", "), self.history.borrow())
    }

    /// All records that a replica serves. `None` if it does not serve its whole log.
    async fn read(&self, node: NodeId, log: LogId) -> Option<Vec<KeyedRecord>> {
        let (began, mut records, mut position) = (self.run.now(), Vec::new(), Offset::ZERO);
        while self.run.now() < began + READ_WITHIN {
            let wanted = FetchPartition {
                fetch_offset: position.0,
                partition_max_bytes: 1 << 20,
                current_leader_epoch: -1,
                ..Default::default()
            };
            let topics =
                vec![FetchTopic { topic_id: Uuid(log.topic.0), partitions: vec![wanted], ..Default::default() }];
            let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics, ..Default::default() };
            let response = self.client.call(node, 17, &request, PATIENCE).await;
            match response.and_then(|mut response| response.responses.pop()?.partitions.pop()) {
                Some(data) if data.error_code == 0 => {
                    let end = Offset(data.high_watermark);
                    let (batches, next) = committed_batches(position, data);
                    records.extend(batches.iter().filter_map(records_of).flatten().filter(|it| it.offset >= position));
                    position = next;
                    if position >= end {
                        return Some(records);
                    }
                }
                Some(data) if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE => {
                    position =
                        self.run.broker(node)?.replicas.partitions.get(log.topic, log.partition)?.status().log_start;
                }
                _ => {}
            }
            self.run.back_off(began).await;
        }
        None
    }

    /// Compares each replica with the acknowledged batches and with what the orders have printed.
    pub(super) async fn check_served(&self) -> Result<(), Violation> {
        for log in self.logs.iter().copied() {
            let mut returned = BTreeMap::new();
            for node in self.replicas().iter().copied() {
                let Some(served) = self.read(node, log).await else {
                    let what = format!("it shows no problem, and n{node} does not serve all of {}", self.topic_of(log));
                    return violation(STATUS_IS_TRUE, what);
                };
                self.compare(node, log, &served)?;
                returned.insert(node, self.returned_keys(log, &served));
            }
            self.check_keys(&returned)?;
        }
        Ok(())
    }

    /// The keys that a replica has, although it also has the batch that has deleted them.
    fn returned_keys(&self, log: LogId, served: &[KeyedRecord]) -> BTreeSet<Number> {
        let has_key = |number: &Number| {
            let key = Some(hash(doomed_key(*number).as_bytes()));
            served.iter().rfind(|it| it.key == key).is_some_and(|it| it.value.is_some())
        };
        let ledger = self.ledger.borrow();
        let kept = ledger.acknowledged.iter().filter(|(number, it)| it.log == log && has_batch(served, **number));
        kept.filter_map(|(_, it)| it.deletes).filter(has_key).collect()
    }

    fn check_keys(&self, returned: &BTreeMap<NodeId, BTreeSet<Number>>) -> Result<(), Violation> {
        match returned.iter().find(|(_, keys)| !keys.is_empty() && !self.ledger.borrow().is_warned) {
            Some((node, keys)) => {
                violation(KEYS_STAY_DELETED, format!("n{node} has the key of {}", self.describe(keys)))
            }
            None => Ok(()),
        }
    }

    fn compare(&self, node: NodeId, log: LogId, served: &[KeyedRecord]) -> Result<(), Violation> {
        let ledger = self.ledger.borrow();
        let written = || ledger.acknowledged.iter().filter(|(_, it)| it.log == log);
        let (kept, lost): (BTreeSet<Number>, BTreeSet<Number>) =
            written().map(|(number, _)| *number).partition(|number| has_batch(served, *number));
        if !lost.is_empty() {
            self.count(LOST);
        }
        if !lost.is_subset(&ledger.named) {
            let needless = self.describe(lost.difference(&ledger.named));
            return violation(BEST_LOG_CONTINUES, format!("n{node} lacks what no order had to give up: {needless}"));
        }
        if !lost.is_subset(&ledger.printed) {
            let unprinted = self.describe(lost.difference(&ledger.printed));
            return violation(LOSS_IS_PRINTED, format!("no inventory has named what n{node} lacks: {unprinted}"));
        }
        if !kept.is_disjoint(&ledger.declared_lost) {
            let wrong = self.describe(kept.intersection(&ledger.declared_lost));
            return violation(LOSS_IS_PRINTED, format!("n{node} serves what was printed as lost: {wrong}"));
        }
        Ok(())
    }
}
