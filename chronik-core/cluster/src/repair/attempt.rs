//! One attempt to repair a replica: carries out the steps that [`next_step`] chooses.

use super::Repairs;
use super::rewriting::{Substitutes, lacking, patches, rewrite, segment_of, substitutes};
use super::sources::Sources;
use crate::remote::RemoteError;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::names::is_indispensable;
use chronik_core::repair::choice::Unrepaired;
use chronik_core::repair::choice::{
    ATTEMPTS_BEFORE_REFILL, Condition, Copied, Facts, Step, Tried, electable_out_of_sync, need_unclean_election,
    next_step,
};
use chronik_core::repair::{in_words, joined};
use chronik_core::wal::repair::{CorruptData, Damage};
use chronik_core::wal::{Cause, ReadRange, WalError};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::damage::{DAMAGED_RANGES_MAX, Entry, repairable, skipped};
use chronik_replicas::partitions::inspecting::StoredLog;
use chronik_runtime::lock;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The pause doubles from the first to the longest. It is at least four times the last attempt, which may have read whole logs.
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// The offsets that are checked after a failed read, in an engine without segments.
const AROUND: i64 = 100_000;
const WHOLE_LOG: Range<Offset> = Offset::ZERO..Offset(i64::MAX);

/// Whether the next attempts may well succeed, so that a command should wait for them.
pub(super) fn is_early(entry: &Entry) -> bool {
    entry.attempts <= ATTEMPTS_BEFORE_REFILL || entry.state == Unrepaired::Refilling && entry.attempts < 8
}

/// `known` is the entry at the beginning.
pub(super) async fn run(repairs: &Repairs, id: LogId, known: Entry) {
    let (list, began) = (repairs.list(), repairs.runtime.monotonic());
    let topic = repairs.metadata.image().topic_by_id(id.topic).map(|topic| topic.name.to_string());
    let Some((stored, topic)) = repairs.stored(id).zip(topic) else { return list.forget(id) };
    let partition = repairs.partitions.get(id.topic, id.partition);
    let attempt = Attempt { repairs, stored: &stored, topic: &topic, partition: partition.clone(), known: &known };
    let task = repairs.runtime.tasks().named(super::TASK).on(&topic, id.partition);
    let outcome = task.attempt(attempt.run()).await.unwrap_or_else(|panicked| Err(WalError::Io(Cause::new(panicked))));
    let state = match outcome {
        Ok(state) => state,
        Err(WalError::Failed(_)) => match attempt.after_failure().await {
            // The replica is offline, and is named as such. Its log is checked when it is opened again.
            None | Some(Unrepaired::Refilling) => return list.forget(id),
            waiting => waiting,
        },
        Err(why) => Some(Unrepaired::Failed(with_causes(&why))),
    };
    let runs = |node| repairs.metadata.image().broker(node).is_some_and(|broker| !broker.fenced);
    let state = match state {
        Some(Unrepaired::NodeAway(node)) if runs(node) => Some(Unrepaired::NodeSilent(node)),
        state => state,
    };
    {
        let (now, mut entries) = (repairs.runtime.monotonic(), lock(&list.entries));
        let Some(entry) = entries.get_mut(&id) else { return };
        if let Some(state) = state.as_ref().filter(|state| **state != entry.state && !entry.ranges.is_empty()) {
            tracing::warn!(
                topic,
                partition = id.partition,
                "the {} are not repaired yet. {}",
                in_words(&entry.ranges),
                state.todo(repairs.node, &topic)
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
        repairs.partitions.offline_replicas.retry_now(id);
    }
}

fn ranges(damage: &[Damage]) -> Vec<Range<Offset>> {
    joined(damage.iter().map(|damage| damage.offsets.clone()).collect())
}

fn is_unreadable(damage: &[Damage]) -> bool {
    damage.iter().any(|it| it.corrupt_data == CorruptData::Unreadable)
}

/// The result of a step that says whether it has written all copies. A failure of the log ends the attempt.
fn copied(result: Result<bool, WalError>) -> Result<Copied, WalError> {
    match result {
        Ok(true) => Ok(Copied::All),
        Ok(false) => Ok(Copied::NotAll),
        Err(why @ WalError::Failed(_)) => Err(why),
        Err(why @ WalError::Full) => Ok(Copied::NoSpace(why.to_string())),
        Err(why) => Ok(Copied::Failed(with_causes(&why))),
    }
}

struct Attempt<'a> {
    repairs: &'a Repairs,
    stored: &'a StoredLog,
    topic: &'a str,
    /// `None` if the damage has prevented the recovery of the replica.
    partition: Option<Arc<Partition>>,
    known: &'a Entry,
}

impl<'a> Attempt<'a> {
    /// Returns `None` if no damage is left.
    async fn run(&self) -> Result<Option<Unrepaired>, WalError> {
        // Engines may name the offset at which the failed read began.
        let around = |at: &Offset| segment_of(self.stored, *at).map_or(*at..*at + AROUND, |(segment, _)| segment);
        let damage =
            self.survey(self.known.unchecked.iter().map(around).chain(self.known.ranges.clone()).collect()).await?;
        self.log_new(&damage);
        if damage.is_empty() {
            return self.refresh().await.map(|()| None);
        }
        let condition = match &self.partition {
            None => Condition::Unrecovered,
            Some(partition) if !partition.has_failed() => Condition::Online,
            Some(partition) if partition.health.needs_refill() => Condition::Stopped,
            Some(_) => return Err(WalError::Closed),
        };
        self.take_steps(condition, self.sources().await?, damage).await
    }

    async fn take_steps(
        &self,
        condition: Condition,
        mut sources: Sources<'_>,
        mut damage: Vec<Damage>,
    ) -> Result<Option<Unrepaired>, WalError> {
        let mut tried = Tried::default();
        let mut joining = None;
        while let Some(first) = damage.first().cloned() {
            let mut facts = self.facts(condition, &sources, &damage).ok_or(WalError::Closed)?;
            // A replica that got in sync during this attempt may not have been asked to check its log.
            joining = facts.joining.or(joining);
            facts.joining = joining;
            let step = next_step(&facts, &tried);
            if step != Step::Copy && facts.is_unreadable && facts.has_other_replicas {
                self.update(|entry| entry.has_read_errors = true);
            }
            match step {
                Step::Copy => {
                    tried.copied = Some(copied(self.copy(&mut sources, &damage).await)?);
                    damage = self.survey(ranges(&damage)).await?;
                }
                Step::Rebuild => {
                    tried.copied = Some(copied(self.rebuild(&mut sources, &damage, &Substitutes::new()).await)?);
                    damage = self.survey(self.known_ranges()).await?;
                }
                Step::FindCopy => tried.has_copy = Some(lacking(&mut sources, first, true).await.is_none()),
                Step::FindIntact => tried.intact = Some(self.find_intact(&mut sources).await),
                Step::Refill => {
                    self.repairs.repaired.add((self.known.state != Unrepaired::Refilling).into());
                    self.partition.iter().for_each(|partition| partition.fail_as_damaged(first.offsets.start));
                    return Ok(Some(Unrepaired::Refilling));
                }
                Step::HandOver(successor, why) => {
                    self.update(|entry| entry.successor = Some(successor));
                    self.repairs.has_successor.notify_one();
                    return Ok(Some(why));
                }
                Step::Trim => match self.trim(first.offsets.end).await? {
                    None => tried.is_upload_lost = true,
                    state => return Ok(state),
                },
                Step::GiveUp => return self.give_up(&mut sources, damage).await,
                Step::Wait(why) => return Ok(Some(why)),
            }
        }
        Ok(None)
    }

    /// `None` if the partition was deleted.
    fn facts(&self, condition: Condition, sources: &Sources<'_>, damage: &[Damage]) -> Option<Facts> {
        let own = self.repairs.node;
        let image = self.repairs.metadata.image();
        let topic = image.topic_by_id(self.stored.id.topic)?;
        let state = topic.partition(self.stored.id.partition)?;
        let others_in_sync = state.isr.iter().filter(|node| **node != own).count();
        let first_end = damage.first()?.offsets.end;
        let is_uploaded = self.partition.as_ref().is_some_and(|partition| {
            let status = partition.stored_status();
            status.leads
                && partition.tier.pointer().is_some_and(|tier| first_end <= tier.floor().min(status.high_watermark))
        });
        let last_end = damage.last()?.offsets.end;
        let is_uncommitted = self.partition.as_ref().is_some_and(|it| it.stored_status().high_watermark < last_end);
        let has_too_few = state.leader == Some(own) && state.isr.len() < state.in_sync_min(&topic.config);
        let has_open_log =
            |node: NodeId| image.broker(node).is_some_and(|it| it.offline.binary_search(&self.stored.id).is_err());
        let joining = electable_out_of_sync(state).find(|node| *node != own && has_open_log(*node));
        let fallback = need_unclean_election(state, &topic.config)
            .iter()
            .copied()
            .find(|node| *node != own && has_open_log(*node));
        Some(Facts {
            condition,
            replaces_ranges: repairable(&*self.stored.log).is_some(),
            is_unreadable: is_unreadable(damage),
            is_uploaded,
            is_indispensable: is_indispensable(self.topic, topic.id),
            may_give_up: !self.known.given_up.is_empty(),
            may_lead: state.leader == Some(own)
                || topic.config.leader_racks.preferred(&image, state).any(|node| node == own),
            is_needed_for_writes: state.depends_on(own) && others_in_sync < state.in_sync_min(&topic.config),
            stops_follower: self.known.stops_follower && state.leader == Some(own),
            cannot_commit: is_uncommitted && has_too_few,
            has_other_replicas: !sources.nodes.is_empty(),
            away: sources.away.first().copied(),
            awaited_stale_copy: self.awaited_stale_copy(sources),
            joining,
            fallback,
            attempts: self.known.attempts,
            last_result: self.known.state.clone(),
        })
    }

    fn awaited_stale_copy(&self, sources: &Sources<'_>) -> Option<Unrepaired> {
        sources.awaited_stale_copy.clone().filter(|_| !self.known.ignores_offline_disks)
    }

    /// Lets clients read the records below `end` from the object store. `None` if that has lost some.
    async fn trim(&self, end: Offset) -> Result<Option<Unrepaired>, WalError> {
        let partition = self.partition.as_ref().ok_or(WalError::Closed)?;
        let tier = partition.tier.pointer().ok_or(WalError::Closed)?;
        match self.read_from_store(tier.head, partition.log_state().start.max(tier.start)..end).await {
            Ok(()) => partition.trim(end).await.map(|_| Some(Unrepaired::InProgress)),
            Err(why) if why.is_loss() => Ok(None),
            Err(why) => Ok(Some(Unrepaired::Failed(why.to_string()))),
        }
    }

    /// Fails unless the object store has this range intact.
    async fn read_from_store(
        &self,
        head: Head,
        Range { start: mut from, end }: Range<Offset>,
    ) -> Result<(), RemoteError> {
        while from < end {
            let batches = self.repairs.remote.reads.read(self.stored.id, head, from, None).await?;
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
        let partition = self.partition.as_ref()?;
        partition.check_log().await;
        if !partition.has_failed() || repairable(&*self.stored.log).is_some() || !self.known.is_corrupt {
            return None;
        }
        partition.health.set_damaged();
        if self.others_in_sync().is_empty() {
            return None;
        }
        let damage = vec![Damage { offsets: WHOLE_LOG, corrupt_data: CorruptData::Unknown }];
        self.take_steps(Condition::LogFailed, self.other_replicas(), damage).await.ok().flatten()
    }

    /// Rewrites the segments that are intact on the device, but not in the page cache.
    async fn refresh(&self) -> Result<(), WalError> {
        for &at in self.known.unchecked.iter().filter(|_| repairable(&*self.stored.log).is_some()) {
            if let Some((segment, _)) = segment_of(self.stored, at)
                && let Err(WalError::Corrupt { .. }) = self.stored.read(at..segment.end).await
            {
                self.repairs.found.one();
                rewrite(&mut self.sources().await?, self.partition.as_deref(), at, &Substitutes::new()).await?;
                self.repairs.repaired.one();
            }
        }
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut Entry)) {
        lock(&self.repairs.list().entries).entry(self.stored.id).and_modify(change);
    }

    /// The result of the last [`Self::survey`].
    fn known_ranges(&self) -> Vec<Range<Offset>> {
        lock(&self.repairs.list().entries).get(&self.stored.id).map(|entry| entry.ranges.clone()).unwrap_or_default()
    }

    /// Checks these ranges, and publishes the result.
    async fn survey(&self, suspected: Vec<Range<Offset>>) -> Result<Vec<Damage>, WalError> {
        let mut damage = Vec::new();
        for range in joined(suspected) {
            damage.extend(self.stored.survey(range).await?);
            damage.truncate(DAMAGED_RANGES_MAX);
        }
        self.update(|entry| {
            entry.unchecked.retain(|offset| !self.known.unchecked.contains(offset));
            // Such an offset may be damaged again later.
            entry.reported.retain(|offset| !damage.iter().any(|it| it.offsets.contains(offset)));
            entry.has_read_errors &= is_unreadable(&damage);
            if damage.is_empty() && !entry.ranges.is_empty() {
                entry.successor = None;
                self.repairs.list().was_repaired.notify_waiters();
            }
            entry.ranges = ranges(&damage);
        });
        Ok(damage)
    }

    fn log_new(&self, damage: &[Damage]) {
        let mut new = ranges(damage);
        new.retain(|range| !self.known.ranges.iter().any(|known| known.contains(&range.start)));
        if !new.is_empty() {
            self.repairs.found.add(new.len() as u64);
            let partition = self.stored.id.partition;
            tracing::error!(topic = self.topic, partition, "records are damaged or missing: {}", in_words(&new));
        }
    }

    fn other_replicas(&self) -> Sources<'a> {
        let (repairs, own, image) = (self.repairs, self.stored, self.repairs.metadata.image());
        let replicas = image.partition(own.id.topic, own.id.partition).into_iter().flat_map(|state| &state.replicas);
        let nodes = replicas.copied().filter(|node| *node != repairs.node && image.broker(*node).is_some()).collect();
        let epochs = self.partition.as_ref().map(|it| it.with_epochs(|epochs, _| epochs.clone()));
        Sources {
            repairs,
            own,
            nodes,
            epochs,
            compacted_to: None,
            skipped: None,
            is_last_resort: false,
            away: Default::default(),
            without_stale_copies: Default::default(),
            awaited_stale_copy: None,
            log_start: Offset::ZERO,
        }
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
                        self.repairs.repaired.one();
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

    /// Writes the log of a plug-in again. Returns false if a range without a copy prevents that.
    async fn rebuild(
        &self,
        sources: &mut Sources<'_>,
        damage: &[Damage],
        substitutes: &Substitutes,
    ) -> Result<bool, WalError> {
        // The whole log is read only if the known damage can be repaired.
        if patches(sources, ranges(damage), substitutes).await?.is_none() {
            return Ok(false);
        }
        let damaged = ranges(&self.survey(vec![WHOLE_LOG]).await?);
        let Some(patches) = patches(sources, damaged, substitutes).await? else { return Ok(false) };
        let id = self.stored.id;
        self.repairs.partitions.rebuild(id, patches).await.map_err(|why| WalError::Io(Cause::new(why)))?;
        self.repairs.repaired.one();
        tracing::info!(topic = self.topic, partition = id.partition, "a damaged log was rebuilt");
        Ok(true)
    }

    fn others_in_sync(&self) -> Vec<NodeId> {
        let image = self.repairs.metadata.image();
        let state = image.partition(self.stored.id.topic, self.stored.id.partition);
        state.into_iter().flat_map(|state| &state.isr).copied().filter(|node| *node != self.repairs.node).collect()
    }

    /// An in-sync replica whose whole log is intact. It is one that the controller lets lead, if there is such a one.
    async fn find_intact(&self, sources: &mut Sources<'_>) -> Option<NodeId> {
        let demotion_reasons = self.repairs.peers.controller_client.as_ref()?.demotion_reasons();
        let image = self.repairs.metadata.image();
        let mut nodes = self.others_in_sync();
        nodes.sort_by_key(|node| demotion_reasons.brokers.contains_key(node) || image.is_drained(*node));
        for node in nodes {
            if sources.is_intact(node).await && self.others_in_sync().contains(&node) {
                return Some(node);
            }
        }
        self.update(|entry| entry.successor = None);
        None
    }

    async fn give_up(&self, sources: &mut Sources<'_>, damage: Vec<Damage>) -> Result<Option<Unrepaired>, WalError> {
        let partition = self.partition.as_deref().ok_or(WalError::Closed)?;
        let replaces_ranges = repairable(&*self.stored.log).is_some();
        sources.is_last_resort = true;
        if replaces_ranges {
            self.copy(sources, &damage).await?;
        }
        let damage = self.survey(ranges(&damage)).await?;
        let mut lost = Vec::new();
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
        let parts = match replaces_ranges {
            true => {
                Vec::from_iter(lost.chunk_by(|one, next| segment(one) == segment(next)).map(|it| joined(it.to_vec())))
            }
            false => vec![joined(lost)],
        };
        for lost in parts {
            let substitutes = substitutes(sources, partition, &lost).await?;
            if let Some(node) = sources.away.first() {
                return Ok(Some(Unrepaired::NodeAway(*node)));
            }
            if let Some(why) = self.awaited_stale_copy(sources) {
                return Ok(Some(why));
            }
            if replaces_ranges {
                rewrite(sources, Some(partition), lost[0].start, &substitutes).await?;
            } else if !self.rebuild(sources, &damage, &substitutes).await? || lost.is_empty() {
                break;
            }
            tracing::warn!(
                topic = self.topic,
                partition = partition.index(),
                "records were given up: {}",
                in_words(&lost)
            );
        }
        Ok((!self.survey(self.known_ranges()).await?.is_empty()).then_some(Unrepaired::NoCopy))
    }
}
