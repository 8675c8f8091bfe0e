//! `chronik mirror run`: carries out the steps of [`chronik_core::mirror::copying`] and [`chronik_core::mirror::groups`].

use super::edge::{Edge, Effect};
use super::plan::Cleanup;
use super::source::CLUSTER_ID;
use super::{Sites, TOPIC};
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_core::metadata::mirror::{Ends, MirrorChange, Mirrored, NewMirror, NewSourceEpochs, Seen, Source};
use chronik_core::mirror::copying::{Answer, Asked, PartitionCopy, Question, Reason, Step, Write, whole_batches};
use chronik_core::mirror::groups::{self, Decision, Way};
use chronik_core::mirror::switching::Leaders;
use chronik_core::partition::mirrored::State;
use chronik_proto_kafka::api::fetch::FetchPartition;
use chronik_wire::operations::mirrors::pack;
use chronik_wire::operations::{CreateMirrors, ReportMirrors};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often a copier describes the topic, reports, and copies the group.
const PASS_EVERY: Duration = Duration::from_secs(1);
/// A copier that crashes does so at one of this many changes.
const CHANGES: usize = 20;

/// The copy of a partition from one leader of the source.
struct Copying {
    rules: PartitionCopy,
    topic: Mirrored,
    partition: usize,
    epoch: LeaderEpoch,
    /// The source's high watermark.
    source_end: Offset,
}

/// The offsets of the group that a process has committed or found equal, by partition.
pub type Copied = BTreeMap<usize, i64>;

impl Sites {
    /// Starts a copier again and again.
    pub(super) async fn run_copier(self: Rc<Self>) {
        loop {
            let life = Duration::from_millis(self.roll(|rng| rng.between(1_000, 8_000)));
            self.attempt(CHANGES, life, async |edge| edge.follow().await).await;
            let back_at = self.elapsed()
                + self.roll(|rng| rng.span(Duration::ZERO, Duration::from_millis(self.plan.copier_away_ms)));
            self.until(async || (self.elapsed() >= back_at || self.simulation.is_ending()).then_some(())).await;
        }
    }

    /// The source's answer to a question about the topic with this id, from the leader with this epoch.
    fn answer(&self, id: TopicId, partition: usize, epoch: LeaderEpoch, question: Question) -> Option<Answer> {
        let bytes_max = if self.fails_once_in(8) { 0 } else { self.plan.fetch_bytes };
        let source = &mut *self.source();
        let log = source.leader(partition, epoch, self.elapsed())?;
        let answer = match question {
            Question::EpochEnd(epoch) => {
                let (epoch, end) = log.epoch_end(epoch);
                Answer::EpochEnd { epoch, end }
            }
            Question::Range => log.range()?,
            // Only a fetch names the topic by its id.
            _ if id != source.topic_id => return None,
            Question::LastBatches(offset) if !log.is_in_range(offset) => {
                Answer::LastBatches { own: None, source: None }
            }
            Question::LastBatches(offset) => {
                Answer::LastBatches { own: None, source: Some(log.readable(offset).next()?.clone()) }
            }
            Question::Records { offset, last_epoch } => log.fetch(offset, last_epoch, bytes_max),
        };
        if let Answer::Records { high_watermark, .. } = answer {
            source.served[partition] = source.served[partition].max(high_watermark);
        }
        Some(answer)
    }
}

impl Edge {
    async fn follow(&self) {
        let mut copies: Vec<Option<Copying>> = (0..self.sites.plan.partitions).map(|_| None).collect();
        let (mut topic, mut copied, mut next_pass) = (None, Copied::new(), Duration::ZERO);
        loop {
            if topic.is_none() || self.sites.elapsed() >= next_pass {
                next_pass = self.sites.elapsed() + PASS_EVERY;
                topic = self.pass(&copies, &mut copied).await.or(topic);
            }
            let mut has_advanced = false;
            for (partition, copy) in copies.iter_mut().enumerate() {
                let Some(topic) = topic.as_ref().filter(|it| it.mirror.state.accepts_copies()) else { break };
                let known = copy.take().filter(|copy| copy.topic.mirror.version >= topic.mirror.version);
                let Some(mut known) = (if known.is_some() { known } else { self.open(topic, partition).await }) else {
                    continue;
                };
                let question = known.rules.question();
                *copy = self.advance(&mut known).await.map(|()| known);
                has_advanced |= copy.as_ref().is_some_and(|it| it.rules.question() != question);
            }
            if !has_advanced {
                self.sites.pause(500).await;
            }
        }
    }

    /// Creates the topic, or reports its ends and copies its group.
    async fn pass(&self, copies: &[Option<Copying>], copied: &mut Copied) -> Option<Mirrored> {
        let Some(topic) = self.describe_all().await?.pop() else {
            // Otherwise the operator has deleted it, and restores it.
            if self.sites.topic.get().is_none() {
                self.create().await;
            }
            return None;
        };
        self.sites.topic.set(Some(topic.id));
        let ends = |copy: &Option<Copying>| {
            let copy = copy.as_ref().filter(|copy| copy.topic.mirror.version == topic.mirror.version)?;
            Some(Ends { source: copy.source_end, copied: copy.rules.end(), caught_up: copy.rules.caught_up() })
        };
        if let Some(ends) = copies.iter().map(ends).collect() {
            self.report(&topic, ends).await;
        }
        if topic.mirror.state == State::Following {
            self.copy_group(copied).await;
        }
        Some(topic)
    }

    pub async fn report(&self, topic: &Mirrored, ends: Vec<Ends>) {
        let seen = Seen { version: topic.mirror.version, ends, ..Seen::default() };
        self.operate(Effect::None, &ReportMirrors { topics: pack([(topic.id, seen)]) }).await;
    }

    async fn create(&self) -> Option<()> {
        let describe = |sites: &Sites| {
            let source = sites.source();
            (source.topic_id, source.logs.iter().map(|log| log.epoch()).collect())
        };
        let (topic_id, leader_epochs) = self.at_source(Effect::None, describe).await?;
        let new = NewMirror {
            name: TOPIC.into(),
            source: Source { cluster_id: CLUSTER_ID.into(), topic_id, addresses: "source:9092".into() },
            leader_epochs,
            replication_factor: self.sites.simulation.scenario.nodes as i16,
            configs: self.sites.plan.configs(),
        };
        self.operate(Effect::Changes, &CreateMirrors { topics: pack([new]) }).await.map(drop)
    }

    /// Finds the source's leader, or a former one, and the position of the copy.
    async fn open(&self, topic: &Mirrored, partition: usize) -> Option<Copying> {
        let look_up = move |sites: &Sites| {
            let source = sites.source();
            (source.topic_id, sites.roll(|rng| source.any_leader_epoch(partition, sites.elapsed(), rng)))
        };
        let (id, epoch) = self.at_source(Effect::None, look_up).await?;
        if let Some(reason) = Reason::of_topic(topic.mirror.source.topic_id, &[Some(id)]) {
            self.stop(topic, reason).await;
            return None;
        }
        let ends = self.ends(topic, partition).await?;
        let topic = self.describe().await.filter(|it| it.mirror.version == topic.mirror.version)?;
        let (start, end) = (Offset(ends.log_start_offset), Offset(ends.log_end_offset));
        let rules = PartitionCopy::new(&topic, partition as i32, start, end);
        Some(Copying { rules, topic, partition, epoch, source_end: end })
    }

    async fn stop(&self, topic: &Mirrored, reason: Reason) {
        self.change(vec![MirrorChange { reason: reason.to_string(), ..topic.change_to(State::Stopped) }]).await;
    }

    /// The first batch here from this offset on; `Some(None)` if the offset is outside the log.
    async fn own_batch(&self, partition: usize, offset: Offset) -> Option<Option<Batch>> {
        let data =
            self.fetch(partition, FetchPartition { fetch_offset: offset.0, ..Default::default() }, false).await?;
        if data.error_code != 0 {
            return Some(None);
        }
        whole_batches(data.records?.to_bytes()).next()?.ok().map(Some)
    }

    /// Asks one question, and carries out the step. After `None`, the copy is of no use.
    async fn advance(&self, copy: &mut Copying) -> Option<()> {
        let Copying { rules, topic, partition, epoch, source_end } = copy;
        let (id, partition, epoch, question) = (topic.mirror.source.topic_id, *partition, *epoch, rules.question());
        let own =
            if let Question::LastBatches(offset) = question { self.own_batch(partition, offset).await? } else { None };
        let at = self.sites.wall();
        let answer =
            match self.at_source(Effect::None, move |sites| sites.answer(id, partition, epoch, question)).await?? {
                Answer::LastBatches { source, .. } => Answer::LastBatches { own, source },
                answer => answer,
            };
        if let Answer::Records { high_watermark, .. } = answer {
            *source_end = high_watermark;
        }
        let keeps_tombstones_ms =
            if let Cleanup::Compact { kept_ms } = self.sites.plan.cleanup { Some(kept_ms) } else { None };
        let end = rules.end();
        match rules
            .take(answer, &Asked { at, answered_at: self.sites.wall(), leader_epoch: epoch, keeps_tombstones_ms })
        {
            Step::Continue => Some(()),
            Step::Retry(why) => {
                self.log(|| format!("partition {partition}: {why}"));
                None
            }
            Step::Write(Write { epoch, batches, start }) => {
                if let Some(epoch) = epoch {
                    let (version, epochs) = (topic.mirror.version, vec![(partition as i32, epoch)]);
                    self.store_epochs(vec![NewSourceEpochs { topic: topic.id, version, epochs }]).await?;
                }
                self.log(|| format!("copies {end}..{} of partition {partition}, which starts at {start}", rules.end()));
                let is_misplaced = self.append(topic, partition, &batches, start).await?.is_misplaced;
                self.sites.count(if is_misplaced { "copy misplaced" } else { "batches copied" });
                (!is_misplaced).then_some(())
            }
            Step::Stop(reason) => {
                if self.ends(topic, partition).await?.log_end_offset == end.0 {
                    self.stop(topic, reason).await;
                }
                None
            }
        }
    }

    /// Checks each partition, and copies it up to the source's present high watermark.
    pub async fn catch_up(&self, topic: &Mirrored) -> Option<Leaders> {
        let mut leaders = Leaders::new();
        for partition in 0..topic.mirror.partitions.len() {
            let mut copy = self.open(topic, partition).await?;
            while !copy.rules.has_reached_goal() {
                self.advance(&mut copy).await?;
            }
            leaders.insert(LogId { topic: topic.id, partition: partition as i32 }, copy.epoch);
        }
        Some(leaders)
    }

    /// Copies the group's offsets from the source. Returns `None` unless all were copied.
    pub async fn copy_group(&self, copied: &mut Copied) -> Option<()> {
        let group = self.at_source(Effect::None, |sites| sites.source().group.clone()).await?;
        let mut is_complete = true;
        for partition in 0..self.sites.plan.partitions {
            let is_stable = group.pending != Some(partition);
            let source = group.offsets.get(&partition).map_or(-1, |(offset, _)| offset.0);
            if source < 0 && is_stable {
                continue;
            }
            let (local_end, sessions) = (self.sites.committed_end(partition).0, self.sites.own.borrow().group_sessions);
            let local = Some(self.group_offset(partition).await?.0.0).filter(|offset| *offset >= 0);
            let known = copied.get(&partition).copied();
            match groups::decide(
                Way::In,
                &groups::Seen { source, is_stable, local, local_end, copied: known, is_due: false },
            ) {
                Decision::Commit { offset, leader_epoch } => {
                    self.commit(partition, offset, leader_epoch, || self.sites.own.borrow().has_had_members(sessions))
                        .await?;
                    copied.insert(partition, offset);
                    self.sites.count("offset of a group copied");
                }
                Decision::Equal => copied.extend(local.map(|offset| (partition, offset))),
                Decision::Keep => self.sites.count("progress of a group kept"),
                Decision::Unstable => is_complete = false,
            }
        }
        is_complete.then_some(())
    }
}
