//! Ends the transactions that a loss has left open in the partitions that this node leads. [`chronik_core::txn::resolution`] has
//! the rules.
//!
//! A reopened transaction is resolved at once. If `__transaction_state` has ever had a loss, each other one that stays open for a
//! round is checked, and again when such a coordinator moves.
//!
//! An answer counts only if its coordinator has at least the leader epoch in this node's metadata. That metadata is read after the
//! transactions, so their coordinators were not newer. A replaced coordinator could otherwise lack a producer that runs.

use super::Transactions;
use chronik_core::batch::{EndMarker, batches};
use chronik_core::ids::{LeaderEpoch, LogId, Offset, ProducerId};
use chronik_core::metadata::Image;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::names::TRANSACTION_STATE;
use chronik_core::partition::producers::MarkerRequest;
use chronik_core::problems::coordinators::AbortedTransaction;
use chronik_core::txn::Partitions;
use chronik_core::txn::resolution::{OpenTransaction, Outcome, Start};
use chronik_core::wal::{ReadRange, WalError};
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::lock;
use chronik_wire::operations::ResolveTransactions;
use chronik_wire::operations::repair::Outcomes;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_millis(500);
/// The pause while nothing is left to resolve. A change of the metadata ends it.
const IDLE_ROUND: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// The transactions of one request, which must fit into a message between nodes.
const ASKED_MAX: usize = 1_000;
/// The bytes between a [`Start`] and the first batch that are read at a time, and in all. Others have written them during one
/// verification.
const READ_BYTES: usize = 1 << 20;
const READS_MAX: usize = 256;

/// An open transaction of a partition that this node leads.
struct Open {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    first: Offset,
    coordinator_epoch: i32,
    asked: OpenTransaction,
}

impl Open {
    fn all_of(partition: &Arc<Partition>) -> Vec<Self> {
        let all = partition.with_leader(|leader| {
            let open = |(first, id)| {
                let producer = leader.producers().get(id)?;
                let asked = OpenTransaction {
                    topic: partition.topic().to_owned(),
                    partition: partition.index(),
                    producer: id.0,
                    epoch: producer.epoch,
                    is_reopened: leader.is_reopened(id),
                };
                let (leader_epoch, coordinator_epoch) = (leader.epoch(), producer.coordinator_epoch.max(0));
                Some(Self { partition: partition.clone(), leader_epoch, first, coordinator_epoch, asked })
            };
            leader.own_transactions().filter_map(open).collect()
        });
        all.unwrap_or_default()
    }

    fn key(&self) -> (LogId, LeaderEpoch, Offset) {
        (self.partition.id(), self.leader_epoch, self.first)
    }

    /// Whether its first batch is the first one of its producer from this start on.
    async fn has_start(&self, start: Start) -> Result<bool, WalError> {
        let mut from = Offset(start.offset);
        if self.partition.with_epochs(|epochs, _| epochs.at(self.first)) != Some(LeaderEpoch(start.leader_epoch)) {
            return Ok(false);
        }
        for _ in 0..READS_MAX {
            if from >= self.first {
                break;
            }
            let range = ReadRange { from, upto: self.first, max_bytes: READ_BYTES, min_one: true };
            let chunk = match self.partition.read(range).await {
                Err(WalError::OutOfRange { .. }) => return Ok(false),
                chunk => chunk?,
            };
            // A batch without records may stand for compacted ones of the producer.
            let is_of_other = |header: chronik_core::batch::Header| {
                header.producer_id.0 != self.asked.producer && header.records_count > 0
            };
            if !batches(&chunk.bytes).all(|batch| batch.is_ok_and(|batch| is_of_other(batch.header))) {
                return Ok(false);
            }
            from = chunk.next_offset;
        }
        Ok(from == self.first)
    }
}

pub(super) fn unclean_epochs(image: &Image) -> BTreeMap<LogId, LeaderEpoch> {
    let mut all = BTreeMap::new();
    for topic in image.topics() {
        for (partition, state) in (0..).zip(&topic.partitions) {
            all.extend(state.unclean_epoch.map(|epoch| (LogId { topic: topic.id, partition }, epoch)));
        }
    }
    all
}

impl Transactions {
    /// Aborts the ongoing transactions with those of these partitions that have begun an unclean epoch. Call it before the image
    /// is published, so that no client of this node commits after it has seen the election.
    pub(crate) fn record_elections(&self, image: &Image, changed: &BTreeSet<LogId>) {
        let (mut known, mut lost) = (lock(&self.unclean_epochs), Partitions::default());
        for log in changed {
            let Some(topic) = image.topic_by_id(log.topic) else { continue };
            let Some(epoch) = topic.partition(log.partition).and_then(|state| state.unclean_epoch) else { continue };
            if known.insert(*log, epoch) != Some(epoch) {
                lost.insert(&topic.name, log.partition);
            }
        }
        if lost.is_empty() {
            return;
        }
        known.retain(|log, _| image.existing_or_soft_deleted(log.topic).is_some());
        drop(known);
        for shard in self.shards().iter().filter(|_| image.feature_level(RELEASE) >= RELEASE_0_6) {
            shard.if_loaded(|coordinator, now| coordinator.abort_after_loss(now, &lost));
        }
    }

    /// The answer of this node's coordinators to [`ResolveTransactions`].
    pub fn outcomes(&self, open: &[OpenTransaction]) -> Outcomes {
        let mut answer = Outcomes::default();
        for shard in self.shards() {
            if let Some(outcomes) = shard.if_loaded(|coordinator, now| coordinator.resolve(now, open)) {
                let known = outcomes.into_iter().enumerate().filter_map(|(nth, outcome)| Some((nth, outcome?)));
                answer.push((shard.partition().index(), shard.epoch().0, known.collect()));
            }
        }
        answer
    }

    /// An outcome for each transaction. It is pending while a coordinator that may know the producer does not answer.
    async fn ask_coordinators(&self, image: &Image, all: &[Open]) -> Vec<Outcome> {
        let states = image.topic(TRANSACTION_STATE).map_or(&[][..], |topic| &topic.partitions);
        let request = &ResolveTransactions { open: all.iter().map(|open| open.asked.clone()).collect() };
        let ask = async |node| match node == self.peers.own {
            true => self.outcomes(&request.open),
            false => self.peers.operate(node, request, ANSWER_WITHIN).await.unwrap_or_default(),
        };
        let nodes = BTreeSet::from_iter(states.iter().filter_map(|state| state.leader));
        let (mut answered, mut known) = (BTreeSet::new(), BTreeMap::new());
        for (index, epoch, outcomes) in join_all(nodes.into_iter().map(ask)).await.into_iter().flatten() {
            if usize::try_from(index).ok().and_then(|at| states.get(at)).is_some_and(|it| it.leader_epoch.0 <= epoch) {
                answered.insert(index);
                known.extend(outcomes);
            }
        }
        let otherwise = if answered.len() == states.len() { Outcome::Unknown } else { Outcome::Pending };
        (0..all.len()).map(|nth| known.get(&nth).copied().unwrap_or(otherwise)).collect()
    }

    /// Writes the marker, if the outcome calls for one. The next round repeats a failed attempt.
    async fn end(&self, table: &PartitionTable, image: &Image, open: &Open, outcome: Outcome) -> Option<()> {
        let proven = match outcome {
            Outcome::Unaffected | Outcome::Pending => return None,
            Outcome::Ended { commits, start: None } => Some(commits),
            Outcome::Ended { commits, start: Some(start) } => open.has_start(start).await.ok()?.then_some(commits),
            Outcome::Unknown => None,
        };
        let OpenTransaction { ref topic, partition, producer, epoch, .. } = open.asked;
        // Its marker may have arrived meanwhile, and its id may have a new producer since.
        let is_open = |leader: &chronik_core::partition::leader::Leader<_>| {
            leader.own_transactions().any(|it| it == (open.first, ProducerId(producer)))
        };
        open.partition.with_leader(is_open).filter(|is_open| *is_open)?;
        let (commits, first) = (proven == Some(true), open.first.0);
        // Before the marker, so that no crash hides an abort. An earlier attempt may have lacked the proof.
        let (aborted, reports) =
            (AbortedTransaction { topic: topic.clone(), partition, producer, first }, &table.totals().aborted);
        match proven {
            None => reports.add(table.engines(), vec![aborted]).await,
            Some(_) => reports.change(table.engines(), |all| all.retain(|it| *it != aborted)).await,
        }
        let marker = EndMarker { commits, coordinator_epoch: open.coordinator_epoch };
        let request =
            MarkerRequest { producer: ProducerId(producer), epoch, marker, transaction_version: 0, resolves: true };
        let of_partition = image.topic_by_id(open.partition.id().topic)?;
        self.writer.write_one(of_partition, partition, request, open.leader_epoch).await.then_some(())?;
        let what = match proven {
            Some(true) => "is committed, as its coordinator has proved",
            Some(false) => "is aborted, as its coordinator has decided",
            None => "is aborted, since its outcome is unknown",
        };
        tracing::warn!(topic, partition, producer, offset = first, "a transaction that a loss has left open {what}");
        Some(())
    }
}

/// The leader epochs of the partitions of `__transaction_state` that have had a loss. Each coordinator may answer differently: the
/// first one after an upgrade finds states outdated.
fn losses(image: &Image) -> Vec<LeaderEpoch> {
    let states = image.topic(TRANSACTION_STATE).into_iter().flat_map(|topic| &topic.partitions);
    states.filter(|state| state.unclean_epoch.is_some()).map(|state| state.leader_epoch).collect()
}

/// Runs forever. It sleeps while no partition has had an unclean election.
pub async fn run(transactions: Arc<Transactions>, table: Arc<PartitionTable>) {
    table.totals().aborted.add(table.engines(), Vec::new()).await;
    let mut images = transactions.metadata.subscribe();
    // The transactions of the last round, and whether their coordinators have them.
    let (mut seen, mut known_losses) = (BTreeMap::new(), Vec::new());
    loop {
        table.runtime().sleep(ROUND).await;
        let image = images.borrow_and_update().clone();
        if std::mem::replace(&mut known_losses, losses(&image)) != known_losses {
            seen.clear();
        }
        let mut led = Vec::new();
        for topic in image.topics().filter(|_| image.feature_level(RELEASE) >= RELEASE_0_6) {
            for (index, state) in (0..).zip(&topic.partitions) {
                let is_concerned = state.unclean_epoch.is_some() || !known_losses.is_empty();
                if is_concerned && state.leader == Some(transactions.peers.own) {
                    led.push(table.get(topic.id, index));
                }
            }
        }
        if led.is_empty() {
            match images.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let are_open = led.iter().all(|it| it.as_ref().is_some_and(|it| it.with_leader(|_| ()).is_some()));
        let mut all = Vec::from_iter(led.into_iter().flatten().flat_map(|partition| Open::all_of(&partition)));
        let image = transactions.metadata.image();
        // A replica gets its role before the metadata of its election is published.
        all.retain(|open| {
            let log = open.partition.id();
            let is_published =
                image.partition(log.topic, log.partition).is_some_and(|it| it.leader_epoch == open.leader_epoch);
            is_published && (open.asked.is_reopened || !known_losses.is_empty())
        });
        if all.is_empty()
            && are_open
            && table.runtime().timeout(IDLE_ROUND, images.changed()).await.is_ok_and(|it| it.is_err())
        {
            return;
        }
        let before = std::mem::take(&mut seen);
        seen.extend(all.iter().map(|open| (open.key(), before.get(&open.key()) == Some(&true))));
        all.retain(|open| open.asked.is_reopened || before.get(&open.key()) == Some(&false));
        for some in all.chunks(ASKED_MAX) {
            let outcomes = Vec::from_iter(some.iter().zip(transactions.ask_coordinators(&image, some).await));
            seen.extend(outcomes.iter().map(|(open, outcome)| (open.key(), *outcome == Outcome::Unaffected)));
            let mut ending = Vec::new();
            for (open, outcome) in outcomes {
                ending.push(transactions.end(&table, &image, open, outcome));
            }
            join_all(ending).await;
        }
    }
}
