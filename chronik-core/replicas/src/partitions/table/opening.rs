//! Opens one log and recovers its state. A damaged log is replaced if the metadata allows it.

use super::former_end::FormerEnd;
use super::reopening::Reopen;
use super::soft_deleted::SoftDeletedLog;
use super::{Assignment, OpenError};
use crate::engines::checkpoints::Saved;
use crate::engines::copies::Copies;
use crate::engines::quarantine::Reason;
use crate::engines::state_files::{CREATED_LOGS, LOST_ENDS};
use crate::engines::{Engines, LogError, LostEnd, Unsynced};
use crate::partitions::damage::{DAMAGED_RANGES_MAX, record_skipped};
use crate::partitions::lost_records;
use crate::partitions::recovery::{self, RecoverError};
use chronik_core::batch::{Batch, batches};
use chronik_core::compaction::gaps::is_filler;
use chronik_core::driver::RoleChange;
use chronik_core::driver::reopening::OfflineUntil;
use chronik_core::ids::{LeaderEpoch, Offset, ProducerId};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_core::names::is_indispensable;
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::Durability;
use chronik_core::partition::recovery::Recovered;
use chronik_core::pending::{Done, Pending};
use chronik_core::repair::giving_up::lost_end;
use chronik_core::time::Timestamp;
use chronik_core::wal::{Cause, EngineError, OpenMode, OpenOptions, ReadRange, Run, Wal, WalError};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that are read to learn whether records follow a lost end. The markers of 13,000 transactions are fewer.
const AFTER_LOST_END_BYTES: usize = 1 << 20;

/// How a log is opened.
pub(super) enum Opening {
    Existing,
    /// The log is damaged or stale: it is quarantined and replaced by an empty one.
    Replace,
    /// The log has failed in this process and is reopened.
    Reopen(Reopen),
    /// The log lacks committed records, and the controller knows that.
    Shortened,
}

/// An open log with its recovered state.
pub(super) struct Opened {
    pub wanted: Assignment,
    pub log: Arc<dyn Wal>,
    pub recovered: Recovered,
    /// The next start would read them again without a new checkpoint.
    pub replayed_bytes: u64,
    /// Where the recovery has skipped damaged records.
    pub skipped: Vec<Offset>,
    pub offline_until: Option<OfflineUntil>,
    /// See [`lost_records`].
    pub lost: Option<Range<Offset>>,
    /// What the failed replica had confirmed, if the log was reopened.
    pub confirmed_end: Offset,
    /// See [`super::former_end`].
    pub former_end: Option<FormerEnd>,
    /// The log replaces a stale one, all of whose records the leader has or has compacted.
    pub replaces_stale: bool,
    /// The first offsets and the producers of the transactions that were aborted for a lost end.
    pub aborted: Vec<(Offset, ProducerId)>,
}

/// What the table knows about a replica beyond its assignment.
pub(super) struct Terms {
    pub may_lack_records: bool,
    /// Damaged records are left to the repair.
    pub awaits_repair: bool,
    /// An in-sync replica has just verified its whole log.
    pub has_intact_leader: bool,
    pub reason: Reason,
    /// The log that is replaced is intact.
    pub is_stale: bool,
}

/// Opens a log. A damaged log is quarantined and replaced by an empty one, if the assignment allows it and the leader
/// is intact.
pub(super) async fn open_log(
    engines: Arc<Engines>,
    wanted: Assignment,
    how: Opening,
    soft_deleted: Option<Arc<SoftDeletedLog>>,
    Terms { may_lack_records, awaits_repair, has_intact_leader, mut reason, is_stale }: Terms,
    now: Timestamp,
) -> Result<Opened, OpenError> {
    let (id, topic) = (wanted.id, wanted.topic.clone());
    let found = match how {
        Opening::Replace => None,
        Opening::Reopen(reopen) => return reopen.open(&engines, wanted, now).await,
        Opening::Shortened => {
            let opened = open_existing(&engines, wanted, now).await?;
            return if opened.recovered.is_damaged() { follow_from_end(&engines, opened).await } else { Ok(opened) };
        }
        Opening::Existing => Some(match soft_deleted {
            Some(soft_deleted) => soft_deleted.open(&engines, wanted.clone(), now).await,
            None => open_existing(&engines, wanted.clone(), now).await,
        }),
    };
    if let Some(found) = found {
        let found = match found {
            Ok(opened) if opened.recovered.is_damaged() && !may_lack_records && wanted.is_replaceable => {
                follow_from_end(&engines, opened).await
            }
            Ok(opened) if opened.recovered.is_damaged() && !may_lack_records => {
                Err(OpenError::Lost { topic: topic.clone(), index: id.partition })
            }
            outcome => outcome,
        };
        let failure = match found {
            Err(OpenError::Log { .. }) if awaits_repair && wanted.storage == BUILT_IN => return found,
            Err(failure) if failure.may_hide_records() && !has_intact_leader => return Err(failure),
            Err(failure) if failure.is_damage() && wanted.is_replaceable => failure,
            outcome => return outcome,
        };
        tracing::error!(error = &failure as &dyn std::error::Error, "the log is damaged");
        if let OpenError::Engine { source: LogError::Stray { .. }, .. } = failure {
            reason = Reason::NotRedundant;
        }
    }
    if is_stale {
        // It has matched the leader's log up to its end, whatever elections there were.
        reason = Reason::Replaced;
        Copies::of(&engines, id).mark_stale().await;
    }
    if let Err(source) = Copies::of(&engines, id).set_all_aside(&wanted.storage, reason).await {
        return Err(OpenError::Engine { topic, index: id.partition, source });
    }
    tracing::warn!(
        topic,
        partition = id.partition,
        log = %id,
        storage = wanted.storage,
        "the log was quarantined, and is filled anew by its leader: its files are in a folder with the suffix .damaged, \
         or where its storage plug-in has put them"
    );
    // The leader may still expect the records of the damaged log.
    let opened = open_existing(&engines, wanted, now).await?;
    Ok(Opened { offline_until: Some(OfflineUntil::Attached), replaces_stale: is_stale, ..opened })
}

/// Keeps a log that lacks committed records, since its other records may be the only intact copies.
async fn follow_from_end(engines: &Engines, mut opened: Opened) -> Result<Opened, OpenError> {
    let (topic, id) = (opened.wanted.topic.clone(), opened.wanted.id);
    opened.recovered.checkpoint.high_watermark = opened.recovered.log.end;
    let saved = Saved { log: &*opened.log, of: Some((engines, id)) };
    let stored = saved.store(&opened.recovered.checkpoint, Vec::new()).await;
    stored.map_err(|source| OpenError::Log { topic, index: id.partition, source })?;
    Ok(Opened { offline_until: Some(OfflineUntil::Attached), ..opened })
}

pub(super) async fn append_durably(log: &dyn Wal, batches: &[Batch]) -> Result<(), WalError> {
    for batch in batches {
        let run = Run { bytes: batch.to_payload(), ..batch.to_run(log.state().end) };
        log.append(run, Done::ignored()).map_err(|rejected| WalError::Io(Cause::new(rejected.why)))?;
    }
    Pending::start(|done| log.sync(log.state().end, done)).await.map(drop)
}

impl Assignment {
    /// Whether no other replica can repair the log. Before the registration, the metadata may be too old to show that.
    fn is_final(&self) -> bool {
        self.is_only_copy && self.role_change.epoch >= LeaderEpoch(0)
    }

    pub(super) fn can_give_up_end(&self) -> bool {
        self.is_only_copy && self.mirrored.is_none() && !is_indispensable(&self.topic, self.id.topic)
    }

    async fn record_lost_end(&self, engines: &Engines, state: Option<LostEnd>) -> Result<(), OpenError> {
        engines.lost_ends.record(self.id, state).await.map_err(|why| self.unwritten(LOST_ENDS, why))
    }

    fn failure(&self, why: EngineError) -> OpenError {
        OpenError::Engine { topic: self.topic.clone(), index: self.id.partition, source: why.into() }
    }

    fn unwritten(&self, file_name: &str, why: io::Error) -> OpenError {
        self.failure(EngineError::Io {
            doing: format!("writing {file_name} in the data directory"),
            source: Cause::new(why),
        })
    }
}

/// Opens a log in its engine, also with damage. Returns whether a damaged end was truncated.
async fn open_in_engine(engines: &Engines, wanted: &Assignment) -> Result<(Arc<dyn Wal>, bool), OpenError> {
    let (topic, index) = (wanted.topic.clone(), wanted.id.partition);
    let mode = if wanted.may_create { OpenMode::CreateIfMissing } else { OpenMode::Existing };
    let options = OpenOptions { mode, segment_bytes: wanted.segment_bytes };
    let other = match &wanted.second_engine {
        Some(SecondEngine::Move(moves)) => Some(moves.other_than(&wanted.storage)),
        _ => None,
    };
    // Where the high watermark waits for syncs, it would be lower than before the crash until the first one.
    let RoleChange { durability, flush, .. } = wanted.role_change;
    let waits_for_syncs = durability == Durability::Fsync || flush != Flush::default();
    let unsynced = if waits_for_syncs { Unsynced::BeforeOpening } else { Unsynced::Later };
    let open = || engines.open(&wanted.storage, other, wanted.id, options, unsynced);
    let is_built_in = wanted.storage == BUILT_IN && wanted.second_engine.is_none();
    let may_give_up_end = is_built_in && wanted.is_final() && wanted.can_give_up_end();
    let gives_up_end = may_give_up_end && engines.orders.serve_copies.contains(&topic);
    let failure = |why| wanted.failure(why);
    let (mut opened, mut is_truncated) = (open().await, engines.lost_ends.get(wanted.id).is_some());
    for _ in 0..DAMAGED_RANGES_MAX {
        let Err(LogError::Engine(EngineError::Corrupt { offset, what, .. })) = opened.as_mut() else { break };
        let salvage = |truncates| engines.salvage(wanted.id, *offset, truncates);
        if salvage(false).await.map_err(failure)? {
            tracing::error!(topic, partition = index, offset = offset.0, "the log is opened with damage: {what}");
            opened = open().await;
            continue;
        }
        let before = engines.lost_ends.get(wanted.id);
        if gives_up_end {
            wanted.record_lost_end(engines, Some(LostEnd::Ordered)).await?;
        }
        let is_cut = if gives_up_end {
            salvage(true).await.map_err(failure)?
        } else {
            is_built_in
                && wanted.is_replaceable
                && Copies::of(engines, wanted.id).cut_end(*offset).await.map_err(failure)?
        };
        if !is_cut {
            if gives_up_end {
                wanted.record_lost_end(engines, before).await?;
            } else if may_give_up_end {
                *what += &format!(
                    ". Put the intact files back. If the end of the log is damaged, `--serve-copy {topic}` gives it up"
                );
            }
            break;
        }
        tracing::error!(topic, partition = index, "the damaged end of the log is truncated: {what}");
        (opened, is_truncated) = (open().await, true);
    }
    match opened {
        Ok(log) => Ok((log, is_truncated)),
        Err(LogError::Engine(EngineError::NotFound(_))) if !wanted.may_create => {
            Err(OpenError::Missing { topic, index })
        }
        Err(source) => Err(OpenError::Engine { topic, index, source }),
    }
}

/// The batches that replace a truncated end.
fn after_truncation(recovered: &Recovered, now: Timestamp) -> Vec<Batch> {
    lost_end(recovered, recovered.checkpoint.high_watermark, LeaderEpoch(0), now)
}

/// Whether the log was truncated, and may lack the batches that replace its end.
async fn has_lost_end(engines: &Engines, wanted: &Assignment, log: &dyn Wal) -> Result<bool, OpenError> {
    let state = log.state();
    match engines.lost_ends.get(wanted.id) {
        None => Ok(false),
        Some(_) if !wanted.can_give_up_end() => Ok(false),
        Some(LostEnd::Unknown) => Ok(engines.orders.serve_copies.contains(&wanted.topic)),
        Some(LostEnd::Ordered) => {
            wanted.record_lost_end(engines, Some(LostEnd::Truncated(state.end))).await.map(|()| true)
        }
        Some(LostEnd::Truncated(end)) if end < state.start => Ok(false),
        Some(LostEnd::Truncated(end)) if end >= state.end => Ok(true),
        // Records follow if the intact files were put back, or if a release without the state file has used the log.
        Some(LostEnd::Truncated(from)) => {
            let range = ReadRange { from, upto: state.end, max_bytes: AFTER_LOST_END_BYTES, min_one: true };
            let unread = |source| OpenError::Log { topic: wanted.topic.clone(), index: wanted.id.partition, source };
            let chunk = Pending::start(|done| log.read(range, done)).await.map_err(unread)?;
            let has_no_records = |Batch { header, .. }: Batch| header.attributes.is_control() || is_filler(&header);
            Ok(chunk.next_offset == state.end && batches(&chunk.bytes).all(|batch| batch.is_ok_and(has_no_records)))
        }
    }
}

/// Removes a recovered log from the list of lost ends. Fails if that list is damaged, and the log would be wrong if it was on it.
async fn settle_lost_end(
    engines: &Engines,
    wanted: &Assignment,
    recovered: &Recovered,
    now: Timestamp,
) -> Result<(), OpenError> {
    let Some(state) = engines.lost_ends.get(wanted.id) else { return Ok(()) };
    if state != LostEnd::Unknown {
        return wanted.record_lost_end(engines, None).await;
    }
    let topic = &wanted.topic;
    if wanted.can_give_up_end()
        && !engines.orders.serve_copies.contains(topic)
        && !after_truncation(recovered, now).is_empty()
    {
        let what = format!(
            "{LOST_ENDS} is damaged, so the end of this log may have been given up. If a start with `--serve-copy {topic}` was \
             interrupted, repeat it. Otherwise move {LOST_ENDS} out of the data directory, and restart"
        );
        return Err(wanted.failure(EngineError::Corrupt { log: wanted.id, offset: recovered.log.end, what }));
    }
    engines.lost_ends.forget(wanted.id);
    Ok(())
}

pub(super) async fn open_existing(engines: &Engines, wanted: Assignment, now: Timestamp) -> Result<Opened, OpenError> {
    // The inventory has named the loss of a log that was given up.
    let reports_loss = wanted.is_only_copy && !engines.absent.is_given_up(wanted.id);
    let (log, is_truncated) = open_in_engine(engines, &wanted).await?;
    let (topic, index) = (&wanted.topic, wanted.id.partition);
    let (is_final, is_ordered) = (wanted.is_final(), engines.orders.serve_copies.contains(topic));
    // Other logs are recorded in the background, so that a full disk does not keep their records from being read.
    if wanted.is_only_copy && log.state().end == Offset::ZERO {
        engines.created.record(Some(wanted.id)).await.map_err(|why| wanted.unwritten(CREATED_LOGS, why))?;
    }
    let has_lost_end = has_lost_end(engines, &wanted, &*log).await?;
    let has_no_transactions = !engines.owner.may_have_transactions() && wanted.mirrored.is_none();
    let mut skipping = recovery::Skipping { is_blind: is_ordered || has_no_transactions, ..Default::default() };
    let (saved, skips) = (|| Saved { log: &*log, of: Some((engines, wanted.id)) }, is_final || is_ordered);
    let mut aborted = Vec::new();
    let recover = async {
        let mut recovering = recovery::recover_skipping(saved(), skips.then_some(&mut skipping)).await?;
        // A log that ends below its uploads begins again after them.
        let is_uploaded = wanted.tier.is_some_and(|tier| tier.head.end > log.state().end);
        if has_lost_end && !is_uploaded {
            let truncated = recovering.finish(now);
            aborted.extend(truncated.checkpoint.producers.transactions().open());
            lost_records::with_stored(&*log, truncated.log.end..truncated.checkpoint.high_watermark).await;
            append_durably(&*log, &after_truncation(&truncated, now)).await.map_err(RecoverError::Log)?;
            recovering = recovery::recover_skipping(saved(), Some(&mut skipping)).await?;
        }
        if let Some(unknown) = skipping.unknown.take().filter(|_| !is_final) {
            record_skipped(&*log, unknown).await.map_err(RecoverError::Log)?;
        }
        Ok(recovering)
    };
    let recovering = recover.await.map_err(|why| match why {
        RecoverError::Log(source) => OpenError::Log { topic: topic.clone(), index, source },
        RecoverError::NotBatches(what) => OpenError::NotBatches { topic: topic.clone(), index, what },
    })?;
    // The stored checkpoint must show a loss until that is reported.
    let replayed_bytes = if recovering.is_damaged() { 0 } else { recovering.replayed_bytes() };
    let recovered = recovering.finish(now);
    settle_lost_end(engines, &wanted, &recovered, now).await?;
    // The leader may still expect the truncated records.
    let offline_until = (is_truncated && wanted.is_replaceable).then_some(OfflineUntil::Attached);
    let missing = recovered.log.end..recovered.checkpoint.high_watermark;
    let lost = if reports_loss || has_lost_end { lost_records::with_stored(&*log, missing).await } else { None };
    let (skipped, confirmed_end, replaces_stale) = (skipping.skipped, Offset::ZERO, false);
    Ok(Opened {
        wanted,
        log,
        recovered,
        replayed_bytes,
        skipped,
        offline_until,
        lost,
        confirmed_end,
        former_end: None,
        replaces_stale,
        aborted,
    })
}
