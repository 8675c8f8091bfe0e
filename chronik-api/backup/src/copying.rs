//! Brings the copy of one partition in line with its leader's log, one response at a time. It reads responses as mirrors do
//! ([`chronik_core::mirror::copying`]), but it can drop what it has, where a mirrored topic must stop.
//!
//! | The leader's log | The copy |
//! |---|---|
//! | has more batches | gets them |
//! | has a later start | loses the files below it; all files, if it ends below that start |
//! | differs from some offset on, after an unclean election | loses the files that end above that offset |
//! | lacks records in the range that is new since an earlier run | begins again, since it may lack a tombstone or a marker |
//! | lacks records that are new since an unfinished run | the same, if the copy began more than `delete.retention.ms` ago |
//! | has lost an object of its remote tier | gets batches without records there, and stores their offsets |

use crate::BackupError;
use crate::manifest::{Began, LogCopy, Missing, Part, Stored};
use crate::store::{Folder, Store};
use chronik_client::check;
use chronik_client::fetcher::not_now;
use chronik_client::leaders::Led;
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::mirror::copying::{continuation, fillers, lacks_records};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::PartitionData;
use std::ops::Range;

/// A file is not continued beyond this size. The space of deleted records is freed by whole files.
const PART_BYTES: u64 = 64 << 20;
/// The copy of a compacted partition begins again when it has doubled, and grown by this much. It would otherwise keep all
/// records that are copied before they are compacted.
const COMPACTED_GROWTH_MIN: u64 = 16 << 20;

/// The files of a run.
pub struct Files<'a> {
    pub store: &'a Store,
    /// Files with lower numbers belong to earlier runs, and must not change.
    pub first_new: u64,
    pub next: u64,
    pub written_bytes: u64,
}

/// The copy of a partition during a run.
#[derive(Debug)]
pub struct Copy {
    pub log: LogCopy,
    /// It ends where an earlier run has ended, or has not reached the leader's end since.
    is_behind_since_earlier_run: bool,
    /// The same for an unfinished run.
    is_resumed: bool,
    /// This run, with the unfinished ones before it, has copied it from its start.
    is_whole: bool,
    /// What it had before it went back to fill a gap.
    before_retry: Option<LogCopy>,
}

/// What a response has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// The copy is equal to the leader's log up to the wanted end.
    pub is_complete: bool,
    pub has_changed: bool,
    /// The leader has compacted records that the copy lacks. Records after the wanted end may have replaced them.
    pub met_compaction: bool,
    /// The leader has deleted records that the copy lacks.
    pub met_deletion: bool,
}

/// Whether a copy has any of these offsets outside its gaps.
fn has_records(log: &LogCopy, offsets: Range<i64>) -> bool {
    let mut first = offsets.start.max(log.start);
    for gap in &log.missing {
        if (gap.base..gap.end).contains(&first) {
            first = gap.end;
        }
    }
    first < offsets.end.min(log.end())
}

impl Copy {
    pub fn new(partition: &Led) -> Self {
        let (topic, topic_id) = (partition.topic.to_string(), partition.id.topic);
        let log = LogCopy { topic, topic_id, partition: partition.id.partition, ..LogCopy::default() };
        Self { log, is_behind_since_earlier_run: false, is_resumed: false, is_whole: true, before_retry: None }
    }

    /// Continues the copy of an earlier run, as far as its files are there.
    pub fn continued(log: LogCopy, store: &Store, is_compacted: bool) -> Self {
        let mut copy =
            Self { log, is_behind_since_earlier_run: true, is_resumed: false, is_whole: false, before_retry: None };
        copy.keep_stored(store);
        let growth = copy.log.bytes().saturating_sub(copy.log.whole_bytes);
        if is_compacted && growth > copy.log.whole_bytes.max(COMPACTED_GROWTH_MIN) {
            copy.begin_again(copy.log.start);
        }
        copy
    }

    /// Continues the copy of an unfinished first run, as far as its files are there.
    pub fn resumed(log: LogCopy, store: &Store) -> Self {
        let mut copy =
            Self { log, is_behind_since_earlier_run: false, is_resumed: true, is_whole: true, before_retry: None };
        copy.keep_stored(store);
        copy
    }

    fn keep_stored(&mut self, store: &Store) {
        let folder = Folder::Records(self.log.id());
        self.keep_while(|part| store.has(folder, &part.file));
    }

    /// Is called before a response is taken, with the times of its request and its arrival. The time for tombstones may run out
    /// long after the copy was resumed.
    pub(crate) fn record_fetch_time(&mut self, fetch_ms: Range<i64>, delete_retention_ms: i64) {
        if self.log.parts.is_empty() {
            self.log.began = Some(Began { at_ms: fetch_ms.start, delete_retention_ms });
            self.is_resumed = false;
        }
        let Some(began) = &mut self.log.began else { return };
        began.delete_retention_ms = began.delete_retention_ms.min(delete_retention_ms);
        let has_tombstones = (0..began.delete_retention_ms).contains(&fetch_ms.end.saturating_sub(began.at_ms));
        self.is_behind_since_earlier_run |= self.is_resumed && !has_tombstones;
    }

    /// Drops the first file that is not wanted, and all later ones.
    pub(crate) fn keep_while(&mut self, is_wanted: impl Fn(&Part) -> bool) {
        self.log.parts.truncate(self.log.parts.iter().take_while(|part| is_wanted(part)).count());
        let end = self.log.parts.last().map_or(i64::MIN, |part| part.end);
        self.log.missing.retain_mut(|missing| {
            missing.end = missing.end.min(end);
            missing.base < missing.end
        });
    }

    /// Goes back to missing records that the leader has again.
    pub(crate) fn retry_from(&mut self, offset: i64) {
        self.before_retry.get_or_insert_with(|| self.log.clone());
        self.keep_while(|part| part.end <= offset);
    }

    fn begin_again(&mut self, start: i64) {
        self.keep_while(|_| false);
        (self.log.start, self.is_behind_since_earlier_run, self.is_whole) = (start, false, true);
    }

    /// The leader's log begins here. Another leader may have an earlier start.
    pub(crate) fn set_start(&mut self, start: i64) {
        self.log.start = start;
        self.log.parts.retain(|part| part.end > start);
        self.log.missing.retain(|missing| missing.end > start);
        if self.log.parts.first().is_none_or(|first| first.base > start) {
            self.begin_again(start);
        }
    }

    /// The leader epoch of the last batch; −1 if there is none, or if that batch is missing.
    pub fn last_epoch(&self) -> i32 {
        let is_known = |part: &&Part| self.log.missing.last().is_none_or(|missing| missing.end < part.end);
        self.log.parts.last().filter(is_known).map_or(-1, |part| part.last_epoch)
    }

    /// Continues after records that the leader has lost. They begin at the end of the copy. If the copy had some of them before
    /// [`Copy::retry_from`], it returns to that content, with its gaps.
    pub fn skip(&mut self, missing: Missing, files: &mut Files<'_>) -> Result<(), BackupError> {
        if let Some(before) = self.before_retry.take_if(|before| has_records(before, missing.base..missing.end)) {
            let start = std::mem::replace(&mut self.log, before).start;
            self.set_start(start);
            return Ok(());
        }
        let epoch = LeaderEpoch(self.log.parts.last().map_or(0, |part| part.last_epoch));
        let fillers = fillers(Offset(missing.base), Offset(missing.end), epoch);
        let fillers = fillers.map_err(|why| BackupError::Refused(format!("topic {}: {why}", self.log.topic)))?;
        self.append(&fillers, files)?;
        // The leader may name the chunks of an object one by one.
        let earlier = self.log.missing.pop_if(|last| last.end == missing.base && last.why == missing.why);
        self.log.missing.push(Missing { base: earlier.map_or(missing.base, |it| it.base), ..missing });
        Ok(())
    }

    /// Takes the response to a fetch from the end of the copy. Batches from `end` on are left out.
    pub fn take(
        &mut self,
        led: &Led,
        data: PartitionData,
        end: i64,
        files: &mut Files<'_>,
    ) -> Result<Taken, BackupError> {
        let from = self.log.end();
        let changed = Taken { has_changed: true, ..Taken::default() };
        let unusable = |why: String| not_now(format!("reading {led}"), why);
        if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            if data.log_start_offset < 0 || (data.log_start_offset == from && self.log.parts.is_empty()) {
                return Err(unusable(format!("offset {from} was deleted meanwhile")).into());
            }
            self.begin_again(data.log_start_offset);
            return Ok(Taken { met_deletion: true, ..changed });
        }
        check(data.error_code, None, || format!("reading {led}"))?;
        let common = data.diverging_epoch;
        if common.end_offset >= 0 {
            self.before_retry = None;
            self.keep_while(|part| part.end <= common.end_offset && part.last_epoch <= common.epoch);
            return Ok(Taken { has_changed: self.log.end() != from, ..Taken::default() });
        }
        let records = data.records.map(|records| records.to_bytes()).unwrap_or_default();
        let batches = continuation(records, Offset(from), Offset(end), self.log.parts.is_empty());
        let batches = batches.map_err(|why| unusable(why.to_string()))?;
        let met_compaction = batches.iter().any(lacks_records);
        if met_compaction && self.is_behind_since_earlier_run {
            self.begin_again(self.log.start);
            return Ok(Taken { met_compaction, ..changed });
        }
        self.append(&batches, files)?;
        let is_complete = batches.last().map_or(from, |last| last.header.next_offset().0) >= end;
        self.is_behind_since_earlier_run &= !is_complete;
        self.is_resumed &= !is_complete;
        Ok(Taken { is_complete, has_changed: !batches.is_empty(), met_compaction, met_deletion: false })
    }

    fn append(&mut self, batches: &[Batch], files: &mut Files<'_>) -> Result<(), BackupError> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(()) };
        let mut bytes = Vec::with_capacity(batches.iter().map(|batch| batch.header.size_bytes()).sum());
        for batch in batches {
            bytes.extend_from_slice(&batch.header.to_bytes());
            bytes.extend_from_slice(&batch.records);
        }
        let folder = Folder::Records(self.log.id());
        let previous = self.log.parts.last().copied();
        let is_open = |Part { file, .. }: &mut Part| {
            file.number >= files.first_new && file.bytes < PART_BYTES && files.store.can_append(folder, file)
        };
        let mut part = self.log.parts.pop_if(is_open).unwrap_or_else(|| {
            let file = Stored { number: files.next, ..Stored::default() };
            files.next += 1;
            Part { base: first.header.base_offset.0, file, ..Part::default() }
        });
        files.store.append(folder, &mut part.file, &bytes)?;
        if let Some(outcomes) = &mut self.log.outcomes {
            outcomes.follow(previous.as_ref(), batches, part.file.number);
        }
        (part.end, part.last_epoch) = (last.header.next_offset().0, last.header.leader_epoch.0);
        self.log.parts.push(part);
        files.written_bytes += bytes.len() as u64;
        Ok(())
    }

    /// The entry for the manifest.
    pub fn finish(mut self) -> LogCopy {
        if self.is_whole {
            self.log.whole_bytes = self.log.bytes();
        }
        LogCopy { began: None, ..self.log }
    }
}

#[cfg(test)]
mod tests;
