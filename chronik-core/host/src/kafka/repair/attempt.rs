//! One attempt to repair a replica. It tries these in order:
//!
//! 1. Each damaged segment is written again, with the copies that other replicas have.
//! 2. The log is filled again, if an in-sync replica has just checked its whole log. So no only copy of a range is discarded.
//! 3. The ranges without a copy are given up, if the operator has asked for that and all replicas have answered.

use super::inspecting::Stored;
use super::rewriting::{Substitutes, lacking, rewrite, segment_of, substitutes};
use super::sources::Sources;
use crate::kafka::broker::Broker;
use crate::partitions::Partition;
use crate::partitions::damage::{Entry, PLACES_MAX, is_indispensable, repairable, skipped};
use crate::remote::RemoteError;
use crate::runtime::lock;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::problems::findings::Unrepaired;
use chronik_core::remote::Head;
use chronik_core::repair::{in_words, joined};
use chronik_core::wal::repair::{Damage, Remains};
use chronik_core::wal::{ReadRange, WalError};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The pause doubles from the first to the longest. It is at least four times the last attempt, which may have read whole logs.
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// The offsets that are checked after a failed read, in an engine without segments.
const AROUND: i64 = 100_000;
/// A failure may pass, and other nodes may still be starting. So a log is filled again only after so many attempts.
const ATTEMPTS_BEFORE_REFILL: u32 = 2;

/// Whether the next attempts may well succeed, so that a command should wait for them.
pub(super) fn is_early(entry: &Entry) -> bool {
    entry.attempts <= ATTEMPTS_BEFORE_REFILL || entry.state == Unrepaired::Refilling && entry.attempts < 8
}

/// `known` is the entry at the beginning.
pub(super) async fn run(broker: &Broker, id: LogId, known: Entry) {
    let (list, began) = (&broker.partitions.totals().damage, broker.runtime.monotonic());
    let topic = broker.metadata.image().topic_by_id(id.topic).map(|topic| topic.name.to_string());
    let Some((stored, topic)) = Stored::of(broker, id).zip(topic) else { return list.forget(id) };
    let partition = broker.partitions.get(id.topic, id.partition);
    let attempt = Attempt { broker, stored: &stored, topic: &topic, partition: partition.clone(), known: &known };
    let state = match attempt.run().await {
        Ok(state) => state,
        Err(WalError::Failed(_)) => match attempt.after_failure().await {
            // The replica is offline, and is named as such. Its log is checked when it is opened again.
            None | Some(Unrepaired::Refilling) => return list.forget(id),
            waiting => waiting,
        },
        Err(why) => Some(Unrepaired::Failed(with_causes(&why))),
    };
    {
        let (now, mut entries) = (broker.runtime.monotonic(), lock(&list.entries));
        let Some(entry) = entries.get_mut(&id) else { return };
        if let Some(state) = state.as_ref().filter(|state| **state != entry.state && !entry.ranges.is_empty()) {
            tracing::warn!(
                topic,
                partition = id.partition,
                "the {} are not repaired yet. {state}",
                in_words(&entry.ranges)
            );
        }
        let pause = (PAUSE_FIRST * (1 << known.attempts.min(16))).min(PAUSE_MAX).max(4 * now.0.saturating_sub(began.0));
        entry.retry_at = entry.retry_at.map(|_| now + pause);
        (entry.is_running, entry.attempts) = (false, known.attempts.saturating_add(1));
        entry.state = state.clone().unwrap_or_default();
        if state.is_none() && entry.unchecked.is_empty() {
            entries.remove(&id);
        }
    }
    if partition.is_none() && matches!(state, None | Some(Unrepaired::Refilling)) {
        broker.partitions.retry_now(id);
    }
}

fn ranges(damage: &[Damage]) -> Vec<Range<Offset>> {
    joined(damage.iter().map(|damage| damage.offsets.clone()).collect())
}

fn is_unreadable(damage: &[Damage]) -> bool {
    damage.iter().any(|it| it.remains == Remains::Unreadable)
}

struct Attempt<'a> {
    broker: &'a Broker,
    stored: &'a Stored,
    topic: &'a str,
    /// `None` if the damage has prevented the recovery of the replica.
    partition: Option<Arc<Partition>>,
    known: &'a Entry,
}

impl<'a> Attempt<'a> {
    /// Returns `None` if no damage is left.
    async fn run(&self) -> Result<Option<Unrepaired>, WalError> {
        let is_repairable = repairable(&*self.stored.log).is_some();
        // Engines may name the offset at which the failed read began.
        let around = |at: &Offset| segment_of(self.stored, *at).map_or(*at..*at + AROUND, |(segment, _)| segment);
        let mut damage =
            self.survey(self.known.unchecked.iter().map(around).chain(self.known.ranges.clone()).collect()).await?;
        self.log_new(&damage);
        let Some(first) = damage.first() else { return self.refresh().await.map(|()| None) };
        if let Some(partition) = self.partition.as_ref().filter(|partition| partition.has_failed()) {
            // Until another replica is intact, it may need the other records of this one.
            return Ok(Some(match partition.is_damaged() {
                false => return Err(WalError::Closed),
                true if self.known.state == Unrepaired::Refilling => Unrepaired::Refilling,
                true => self.refill(&mut self.sources().await?, first.offsets.start).await.unwrap_or_default(),
            }));
        }
        let (mut sources, mut failure) = (self.sources().await?, None);
        // New files do not help if a disk fails all reads.
        let is_futile =
            self.known.has_read_errors && self.known.state == Unrepaired::ReadErrors && self.known.attempts > 0;
        let mut is_rewritten = is_futile;
        if is_repairable && !is_futile {
            match self.copy(&mut sources, &damage).await {
                Ok(all) => is_rewritten = all,
                Err(why) => failure = Some(why),
            }
            damage = self.survey(ranges(&damage)).await?;
        }
        let Some(first) = damage.first() else { return Ok(None) };
        if is_unreadable(&damage) && !sources.nodes.is_empty() {
            self.update(|entry| entry.has_read_errors = true);
            if is_rewritten && lacking(&mut sources, first.clone(), true).await.is_none() {
                return Ok(Some(Unrepaired::ReadErrors));
            }
        }
        let may_pass = is_repairable && (failure.is_some() || !sources.away.is_empty());
        // A new log needs more room than a segment.
        let waits = may_pass && self.known.attempts < ATTEMPTS_BEFORE_REFILL || matches!(failure, Some(WalError::Full));
        // With the order to give up, each replica keeps its own intact records.
        if !waits
            && (self.known.given_up.is_empty() || !is_repairable)
            && let Some(state) = self.refill(&mut sources, first.offsets.start).await
        {
            return Ok(Some(state));
        }
        // Clients then read these records from the object store.
        if let Some(partition) = &self.partition
            && let (status, Some(tier)) = (partition.stored_status(), partition.tier())
            && status.leads
            && first.offsets.end <= tier.floor().min(status.high_watermark)
        {
            match self.read_from_store(tier.head, partition.log_state().start.max(tier.start)..first.offsets.end).await
            {
                Ok(()) => return partition.trim(first.offsets.end).await.map(|_| Some(Unrepaired::InProgress)),
                Err(why) if why.is_loss() => {}
                Err(why) => return Ok(Some(Unrepaired::Failed(why.to_string()))),
            }
        }
        Ok(Some(match (failure, sources.away.first(), &self.partition) {
            (Some(why), ..) => return Err(why),
            (_, Some(node), _) => Unrepaired::NodeAway(*node),
            // The records may be intact.
            _ if is_unreadable(&damage) => Unrepaired::Unreadable,
            _ if is_indispensable(self.topic, self.stored.id.topic) => Unrepaired::Indispensable,
            _ if !is_repairable => Unrepaired::NoIntactLog,
            (.., None) => Unrepaired::Offline,
            _ if self.known.given_up.is_empty() => Unrepaired::NoCopy,
            (.., Some(partition)) => return self.give_up(&mut sources, partition, damage).await,
        }))
    }

    /// Fails unless the object store has this range intact.
    async fn read_from_store(
        &self,
        head: Head,
        Range { start: mut from, end }: Range<Offset>,
    ) -> Result<(), RemoteError> {
        while from < end {
            let batches = self.broker.remote.reads.read(self.stored.id, head, from, None).await?;
            let range = ReadRange { from, upto: head.end, max_bytes: usize::MAX, min_one: true };
            from = batches
                .map(|it| it.read(range).0.next_offset)
                .filter(|next| *next > from)
                .ok_or(RemoteError::Outdated)?;
        }
        Ok(())
    }

    /// The log of a plug-in fails as a whole if it returns wrong bytes. It is kept until another replica is known to be intact.
    async fn after_failure(&self) -> Option<Unrepaired> {
        let (partition, id) = (self.partition.as_ref()?, self.stored.id);
        partition.check_log().await;
        if !partition.has_failed() || repairable(&*self.stored.log).is_some() || !self.known.is_corrupt {
            return None;
        }
        partition.set_damaged();
        self.broker
            .metadata
            .image()
            .partition(id.topic, id.partition)?
            .isr
            .iter()
            .find(|node| **node != self.broker.node)?;
        let mut sources = self.other_replicas();
        let state = self.refill(&mut sources, Offset::ZERO).await;
        state.or(sources.away.first().copied().map(Unrepaired::NodeAway)).or(Some(Unrepaired::NoIntactLog))
    }

    /// Rewrites the segments that are intact on the device, but not in the page cache.
    async fn refresh(&self) -> Result<(), WalError> {
        for &at in self.known.unchecked.iter().filter(|_| repairable(&*self.stored.log).is_some()) {
            if let Some((segment, _)) = segment_of(self.stored, at)
                && let Err(WalError::Corrupt { .. }) = self.stored.read(at..segment.end).await
            {
                self.broker.repairs.found.one();
                rewrite(&mut self.sources().await?, self.partition.as_deref(), at, &Substitutes::new()).await?;
                self.broker.repairs.repaired.one();
            }
        }
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut Entry)) {
        lock(&self.broker.partitions.totals().damage.entries).entry(self.stored.id).and_modify(change);
    }

    /// Checks these ranges, and publishes the result.
    async fn survey(&self, suspected: Vec<Range<Offset>>) -> Result<Vec<Damage>, WalError> {
        let mut damage = Vec::new();
        for range in joined(suspected) {
            damage.extend(self.stored.survey(range).await?);
            damage.truncate(PLACES_MAX);
        }
        self.update(|entry| {
            entry.unchecked.retain(|offset| !self.known.unchecked.contains(offset));
            // Such a place may be damaged again later.
            entry.reported.retain(|offset| !damage.iter().any(|it| it.offsets.contains(offset)));
            entry.has_read_errors &= is_unreadable(&damage);
            entry.ranges = ranges(&damage);
        });
        Ok(damage)
    }

    fn log_new(&self, damage: &[Damage]) {
        let mut new = ranges(damage);
        new.retain(|range| !self.known.ranges.iter().any(|known| known.contains(&range.start)));
        if !new.is_empty() {
            self.broker.repairs.found.add(new.len() as u64);
            let partition = self.stored.id.partition;
            tracing::error!(topic = self.topic, partition, "records are damaged or missing: {}", in_words(&new));
        }
    }

    fn other_replicas(&self) -> Sources<'a> {
        let (broker, own, image) = (self.broker, self.stored, self.broker.metadata.image());
        let replicas = image.partition(own.id.topic, own.id.partition).into_iter().flat_map(|state| &state.replicas);
        let nodes = replicas.copied().filter(|node| *node != broker.node && image.broker(*node).is_some()).collect();
        let epochs = self.partition.as_ref().map(|it| it.with_epochs(|epochs, _| epochs.clone()));
        let (compacted_to, skipped, away, log_start, is_last_resort) = Default::default();
        Sources { broker, own, nodes, epochs, compacted_to, skipped, is_last_resort, away, log_start }
    }

    async fn sources(&self) -> Result<Sources<'a>, WalError> {
        let (compacted_to, skipped) = (self.stored.compacted_to().await?, skipped(&*self.stored.log).await?);
        let mut sources = Sources { compacted_to, skipped, ..self.other_replicas() };
        sources.greet().await;
        Ok(sources)
    }

    /// Rewrites each segment for which another replica has something. Returns false if a range without a copy has prevented that.
    async fn copy(&self, sources: &mut Sources<'_>, damage: &[Damage]) -> Result<bool, WalError> {
        let (mut done, mut is_complete) = (Offset::ZERO, true);
        for damage in damage {
            let Range { start, end } = damage.offsets;
            // An earlier release may have deleted segments without storing the new start.
            if let Some(partition) = self.partition.as_ref().filter(|it| {
                start <= it.log_state().start && end <= sources.log_start.min(it.stored_status().high_watermark)
            }) {
                partition.trim(end).await?;
            } else if start >= done && lacking(sources, damage.clone(), true).await.is_none() {
                match rewrite(sources, self.partition.as_deref(), start, &Substitutes::new()).await {
                    Err(WalError::Corrupt { .. }) => is_complete = false,
                    Err(why) => return Err(why),
                    Ok(()) => {
                        self.broker.repairs.repaired.one();
                        let (topic, partition) = (self.topic, self.stored.id.partition);
                        tracing::info!(
                            topic,
                            partition,
                            offset = start.0,
                            "a damaged segment was repaired from intact copies"
                        );
                    }
                }
                done = segment_of(self.stored, start).map_or(end, |(segment, _)| segment.end);
            }
        }
        Ok(is_complete)
    }

    /// `None` if no in-sync replica is intact.
    async fn refill(&self, sources: &mut Sources<'_>, offset: Offset) -> Option<Unrepaired> {
        let (id, own) = (self.stored.id, self.broker.node);
        let present = || {
            let image = self.broker.metadata.image();
            let (topic, state) = image.topic_by_id(id.topic).zip(image.partition(id.topic, id.partition))?;
            let others = Vec::from_iter(state.isr.iter().copied().filter(|node| *node != own));
            let can_wait = state.depends_on(own) && !(self.known.stops_follower && state.leader == Some(own));
            Some((others.len() < state.in_sync_min(&topic.config) && can_wait, others))
        };
        for node in present()?.1 {
            let is_intact = sources.is_intact(node).await;
            match present()? {
                (_, others) if !is_intact || !others.contains(&node) => continue,
                (true, _) => return Some(Unrepaired::TooFewInSync(node)),
                (false, _) => {}
            }
            self.broker.repairs.repaired.add((self.known.state != Unrepaired::Refilling).into());
            self.partition.iter().for_each(|partition| partition.fail_as_damaged(offset));
            return Some(Unrepaired::Refilling);
        }
        None
    }

    async fn give_up(
        &self,
        sources: &mut Sources<'_>,
        partition: &Partition,
        damage: Vec<Damage>,
    ) -> Result<Option<Unrepaired>, WalError> {
        sources.is_last_resort = true;
        self.copy(sources, &damage).await?;
        let (damage, mut lost) = (self.survey(ranges(&damage)).await?, Vec::new());
        if is_unreadable(&damage) {
            return Ok(Some(Unrepaired::Unreadable));
        }
        for damage in &damage {
            lost.extend(lacking(sources, damage.clone(), false).await.into_iter().flatten());
        }
        lost.retain(|range| {
            self.known.given_up.iter().any(|named| named.start <= range.start && range.end <= named.end)
        });
        if lost.last().is_some_and(|last| last.end > partition.stored_status().last_stable_offset) {
            return Ok(Some(Unrepaired::NotStable));
        }
        // One pass over the log serves all ranges of a segment that touch.
        let segment = |range: &Range<Offset>| segment_of(self.stored, range.start).map(|(segment, _)| segment.start);
        let by_segment =
            Vec::from_iter(lost.chunk_by(|one, next| segment(one) == segment(next)).map(|it| joined(it.to_vec())));
        for lost in by_segment {
            let substitutes = substitutes(sources, partition, &lost).await?;
            if let Some(node) = sources.away.first() {
                return Ok(Some(Unrepaired::NodeAway(*node)));
            }
            rewrite(sources, Some(partition), lost[0].start, &substitutes).await?;
            tracing::warn!(
                topic = self.topic,
                partition = partition.index(),
                "records were given up: {}",
                in_words(&lost)
            );
        }
        Ok((!self.survey(ranges(&damage)).await?.is_empty()).then_some(Unrepaired::NoCopy))
    }
}
