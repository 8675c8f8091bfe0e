//! Keeps the copy of one partition equal to the source's log, one answer at a time.
//!
//! | The source's log | The copy |
//! |---|---|
//! | has more batches | gets them, with fillers in the gaps |
//! | has a later start | gets that start |
//! | starts after the end of the copy | skips to that start during the first copy; stops later |
//! | was truncated, or has other records | stops |
//! | was compacted after the end of the copy | stops if it may lack a tombstone or a marker |
//!
//! A [`PartitionCopy`] holds nothing that a crash may not lose: it is built from the log here and from the metadata.
//!
//! **Invariants:**
//! - The highest stored source epoch is at least that of every copied batch, since it is stored first. As long as the source has
//!   this epoch up to the end of the copy, it has lost nothing that was copied.
//! - A copier appends only after batches that it has written itself, or whose last one it has compared with the source. So the
//!   batches of two copiers that have read different histories are never joined.

mod batches;
mod reason;

pub use batches::{Unusable, continuation, fillers, lacks_records, whole_batches};
pub use reason::Reason;

use crate::batch::{Batch, NotABatch};
use crate::ids::{LeaderEpoch, Offset};
use crate::metadata::mirror::{Mirrored, SourceEpoch};
use crate::time::Timestamp;
use bytes::Bytes;

/// Kafka Streams deletes the records of topics with this ending as soon as it has read them.
const PURGED_SUFFIX: &str = "-repartition";

/// What the source's leader is asked next. Requests name the leader's epoch, so that no other leader answers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// OffsetForLeaderEpoch. Brokers before Fetch version 12 report a truncation only this way.
    EpochEnd(LeaderEpoch),
    /// The batch with this offset, which is the last one of the copy: from the source, and from the copy.
    LastBatches(Offset),
    /// The start of the log, and its high watermark.
    Range,
    /// A fetch of uncommitted records, with `last_fetched_epoch`.
    Records { offset: Offset, last_epoch: Option<LeaderEpoch> },
}

/// An answer without an error. After any other, ask again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To [`Question::EpochEnd`], or the `diverging_epoch` of a fetch. Both values are −1 if the leader does not know them.
    EpochEnd {
        epoch: LeaderEpoch,
        end: Offset,
    },
    /// The first batch of each response; `None` for OFFSET_OUT_OF_RANGE. A response without a batch is no answer.
    LastBatches {
        own: Option<Batch>,
        source: Option<Batch>,
    },
    Range {
        start: Offset,
        end: Offset,
    },
    /// The records may be empty, and may end inside a batch.
    Records {
        start: Offset,
        high_watermark: Offset,
        records: Bytes,
    },
    /// OFFSET_OUT_OF_RANGE to [`Question::Records`]. Kafka does not say where its log starts.
    OutOfRange,
}

/// The circumstances of an answer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asked {
    /// When the question was sent, and when the answer had arrived.
    pub at: Timestamp,
    pub answered_at: Timestamp,
    /// The epoch of the source's leader in the metadata; −1 if it is unknown.
    pub leader_epoch: LeaderEpoch,
    /// The source's `delete.retention.ms`, if the topic is compacted.
    pub keeps_tombstones_ms: Option<i64>,
}

/// What to do after an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Ask the next question.
    Continue,
    /// The answer is of no use, for this reason. Look up the leader, and ask again later.
    Retry(String),
    /// The [`PartitionCopy`] already counts on this write. If any part of it fails, build a new one.
    Write(Write),
    /// Stop the topic, if the log here still ends at [`PartitionCopy::end`]. Otherwise another copier is ahead: build a new one.
    Stop(Reason),
}

/// The changes of the copy, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// It must be stored before the batches are sent.
    pub epoch: Option<SourceEpoch>,
    /// They are appended if the log ends at their first offset. May be empty.
    pub batches: Vec<Batch>,
    pub start: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    CheckingEpoch,
    Comparing,
    FindingRange,
    /// Fetches from this offset. It is above the end of the copy if the source starts there.
    Fetching(Offset),
}

/// The copy of one partition, as one copier knows it. Build a new one for each leader of the source.
#[derive(Clone, Debug)]
pub struct PartitionCopy {
    partition: i32,
    start: Offset,
    end: Offset,
    phase: Phase,
    /// The highest source epoch of a batch that a copier has read.
    last_epoch: Option<LeaderEpoch>,
    /// The last batch came from the source. After a return, the source has it in another form.
    is_last_copied: bool,
    is_purged: bool,
    /// The copy had all that the source had at this time; `None` during the first copy.
    caught_up: Option<Timestamp>,
    /// No record of the copy was read before this time.
    began: Timestamp,
    /// A high watermark of the source that the copy has not reached yet, and when it was asked for.
    goal: Option<(Offset, Timestamp)>,
    has_reached_goal: bool,
}

impl PartitionCopy {
    /// `topic` must have been described after the log's `start` and `end` were read, so that it has the epochs of all batches.
    pub fn new(topic: &Mirrored, partition: i32, start: Offset, end: Offset) -> Self {
        let epochs = topic.mirror.partition(partition).map_or(&[][..], |it| &it.source_epochs);
        let seen = topic.seen.as_ref().and_then(|seen| seen.ends.get(usize::try_from(partition).ok()?));
        let mut copy = Self {
            partition,
            start,
            end,
            phase: Phase::CheckingEpoch,
            last_epoch: epochs.last().map(|it| it.epoch),
            is_last_copied: epochs.first().is_some_and(|it| it.first < end),
            is_purged: topic.name.ends_with(PURGED_SUFFIX),
            caught_up: seen.and_then(|seen| seen.caught_up),
            began: topic.mirror.created,
            goal: None,
            has_reached_goal: false,
        };
        if copy.last_epoch.is_none() {
            copy.phase = copy.after_epoch_check();
        }
        copy
    }

    /// Adds what an earlier value for this log has known: [`PartitionCopy::began`], and [`PartitionCopy::caught_up`] after its
    /// last committed write. The metadata has older times, with which a topic would stop sooner than it must.
    #[must_use]
    pub fn knowing(self, began: Timestamp, caught_up: Option<Timestamp>) -> Self {
        Self { began: self.began.max(began), caught_up: self.caught_up.max(caught_up), ..self }
    }

    /// No record of the copy was read before this time.
    pub fn began(&self) -> Timestamp {
        self.began
    }

    /// Where the log here ends after all writes that were returned.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// After these writes, the copy has all that the source had at this time. `None` during the first copy.
    pub fn caught_up(&self) -> Option<Timestamp> {
        self.caught_up
    }

    /// Whether these writes reach a high watermark that the source has named to this value.
    pub fn has_reached_goal(&self) -> bool {
        self.has_reached_goal
    }

    pub fn question(&self) -> Question {
        match (self.phase, self.last_epoch) {
            (Phase::CheckingEpoch, Some(epoch)) => Question::EpochEnd(epoch),
            (Phase::CheckingEpoch | Phase::Comparing, _) => Question::LastBatches(self.end + -1),
            (Phase::FindingRange, _) => Question::Range,
            (Phase::Fetching(offset), epoch) => {
                Question::Records { offset, last_epoch: epoch.filter(|_| offset == self.end) }
            }
        }
    }

    /// Takes the answer to [`PartitionCopy::question`].
    pub fn take(&mut self, answer: Answer, asked: &Asked) -> Step {
        // A former leader lacks the latest records, and would seem to have lost them.
        let is_leader_stale = |last: &LeaderEpoch| (0..last.0).contains(&asked.leader_epoch.0);
        if let Some(last) = self.last_epoch.filter(is_leader_stale) {
            return Step::Retry(format!(
                "the source's leader has epoch {}, but records of epoch {last} were read: the source's metadata is stale, or it \
                 was restored from an earlier state",
                asked.leader_epoch
            ));
        }
        match answer {
            Answer::EpochEnd { epoch, end } => self.take_epoch_end(epoch, end),
            Answer::LastBatches { own, source } => self.compare(own.as_ref(), source.as_ref()),
            Answer::Range { start, end } => self.take_range(start, end),
            Answer::Records { start, high_watermark, records } => {
                self.take_records(start, high_watermark, records, asked).unwrap_or_else(|why| self.refuse(why))
            }
            Answer::OutOfRange => self.go_to(Phase::FindingRange),
        }
    }

    fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    fn go_to(&mut self, phase: Phase) -> Step {
        self.phase = phase;
        Step::Continue
    }

    fn after_epoch_check(&self) -> Phase {
        let must_compare = self.is_last_copied || self.last_epoch.is_none();
        if must_compare && !self.is_empty() { Phase::Comparing } else { Phase::Fetching(self.end) }
    }

    fn take_epoch_end(&mut self, epoch: LeaderEpoch, end: Offset) -> Step {
        // The leader has no epochs while its log is empty, or of an old format.
        let is_known = end.0 >= 0;
        let has_lost_epoch = Some(epoch) < self.last_epoch;
        if is_known && (end < self.end || (has_lost_epoch && !self.is_empty())) {
            return Step::Stop(Reason::Truncated { partition: self.partition, at: end.min(self.end), end: self.end });
        }
        // An empty copy may have the epoch of a leader that has written nothing. Later leaders do not know that one.
        if has_lost_epoch {
            self.last_epoch = is_known.then_some(epoch);
        }
        self.go_to(self.after_epoch_check())
    }

    fn compare(&mut self, own: Option<&Batch>, source: Option<&Batch>) -> Step {
        self.phase = Phase::Fetching(self.end);
        let Some(source) = source.filter(|source| source.header.base_offset < self.end) else { return Step::Continue };
        if self.is_last_copied && own.is_some_and(|own| differ(own, source)) {
            return Step::Stop(Reason::Differs { partition: self.partition, at: self.end + -1 });
        }
        match self.raise_epoch(source.header.leader_epoch) {
            None => Step::Continue,
            epoch => Step::Write(Write { epoch, batches: Vec::new(), start: self.start }),
        }
    }

    fn take_range(&mut self, start: Offset, end: Offset) -> Step {
        let partition = self.partition;
        if end < self.end {
            return Step::Stop(Reason::Truncated { partition, at: end, end: self.end });
        }
        if start <= self.end {
            return Step::Retry(format!("it refuses offset {}, although its log is from {start} to {end}", self.end));
        }
        // Nobody relies on the oldest records before the first copy is complete.
        let may_skip = self.caught_up.is_none() || self.is_purged;
        if !may_skip {
            return Step::Stop(Reason::Deleted { partition, end: self.end, start });
        }
        self.go_to(Phase::Fetching(start))
    }

    fn take_records(
        &mut self,
        start: Offset,
        high_watermark: Offset,
        records: Bytes,
        asked: &Asked,
    ) -> Result<Step, Unusable> {
        let Phase::Fetching(from) = self.phase else { return Ok(Step::Continue) };
        let skips = from > self.end;
        let mut batches = continuation(records, self.end, Offset(i64::MAX), false)?;
        // Otherwise the start may be inside a batch that a tiered source is still downloading.
        if batches.is_empty() && high_watermark == from {
            // The epoch of earlier batches may have ended inside the gap. Without one, none is needed.
            let epoch = self.last_epoch.map_or(LeaderEpoch(-1), |_| asked.leader_epoch);
            batches = fillers(self.end, from, epoch)?;
        }
        if self.is_empty() || (skips && !batches.is_empty()) {
            self.began = asked.at;
        }
        if let Some(reason) = self.missed_tombstones(&batches, asked).filter(|_| !self.is_empty() && !skips) {
            return Ok(Step::Stop(reason));
        }
        let epoch = batches.last().and_then(|last| self.raise_epoch(last.header.leader_epoch));
        if let Some(last) = batches.last() {
            (self.end, self.is_last_copied) = (last.header.next_offset(), true);
            self.phase = Phase::Fetching(self.end);
        }
        self.record_progress(high_watermark, asked.at);
        // Brokers before Fetch version 5 do not name their start.
        let start = (if skips { start.max(from) } else { start }).min(self.end);
        if batches.is_empty() && (skips || start <= self.start) {
            return Ok(Step::Continue);
        }
        self.start = self.start.max(start);
        Ok(Step::Write(Write { epoch, batches, start: self.start }))
    }

    /// A tombstone or a marker stays for `delete.retention.ms` after it was written, and after the records that it concerns were
    /// removed. So none that the copy needs is gone if the copy has caught up, or has begun, within that time.
    fn missed_tombstones(&self, batches: &[Batch], asked: &Asked) -> Option<Reason> {
        let kept_ms = asked.keeps_tombstones_ms?;
        let behind_ms = asked.answered_at.0.saturating_sub(self.began.max(self.caught_up.unwrap_or(self.began)).0);
        let may_have_missed = behind_ms >= kept_ms && batches.iter().any(lacks_records);
        may_have_missed.then_some(Reason::MissedTombstones { partition: self.partition, behind_ms, kept_ms })
    }

    /// Returns the epoch if it must be stored.
    fn raise_epoch(&mut self, epoch: LeaderEpoch) -> Option<SourceEpoch> {
        let is_new = epoch.0 >= 0 && Some(epoch) > self.last_epoch;
        is_new.then(|| SourceEpoch { epoch: *self.last_epoch.insert(epoch), first: self.end })
    }

    fn record_progress(&mut self, high_watermark: Offset, asked_at: Timestamp) {
        let goals = [self.goal.take(), Some((high_watermark, asked_at))];
        for (offset, at) in goals.into_iter().flatten() {
            if offset <= self.end {
                (self.caught_up, self.has_reached_goal) = (self.caught_up.max(Some(at)), true);
            } else {
                self.goal.get_or_insert((offset, at));
            }
        }
    }

    fn refuse(&self, why: Unusable) -> Step {
        let Self { partition, end, .. } = *self;
        match why {
            // The copy ends where a batch of the source has ended.
            Unusable::Misplaced { .. } => Step::Stop(Reason::Differs { partition, at: end }),
            Unusable::NotABatch(NotABatch::Magic(0 | 1)) | Unusable::GapTooLarge { .. } => {
                Step::Stop(Reason::Unusable { partition, end, why })
            }
            // Another replica may have the batch intact.
            Unusable::Checksum(_) | Unusable::NotABatch(_) => Step::Retry(why.to_string()),
        }
    }
}

/// Whether the source's batch cannot be the one that was copied. A compaction may have changed either of them.
fn differ(own: &Batch, source: &Batch) -> bool {
    let is_original = |batch: &Batch| !lacks_records(batch) && batch.header.delete_horizon().is_none();
    let content = |Batch { header, records }: &Batch| {
        (header.base_offset, header.next_offset(), header.max_timestamp, records.clone())
    };
    is_original(own) && is_original(source) && content(own) != content(source)
}

#[cfg(test)]
mod tests;
