//! Opens one log and recovers its state. A damaged log is replaced if the metadata allows it.

use super::kept::KeptLog;
use super::reopening::Reopen;
use super::{Assignment, OpenError};
use crate::engines::checkpoints::Saved;
use crate::engines::notes::CREATED_LOGS;
use crate::engines::{Engines, LogError, Unsynced};
use crate::partitions::damage::PLACES_MAX;
use crate::partitions::recovery::{self, RecoverError};
use chronik_core::driver::RoleChange;
use chronik_core::driver::reopening::OfflineUntil;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::Durability;
use chronik_core::partition::recovery::Recovered;
use chronik_core::time::Timestamp;
use chronik_core::wal::Cause;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, Wal};
use std::sync::Arc;

/// How a log is opened.
pub(super) enum Opening {
    Existing,
    /// The log is damaged: it is moved aside and replaced by an empty one.
    Replace,
    /// The log has failed in this process and is reopened.
    Reopen(Reopen),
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
}

/// Opens a log. A damaged log is moved aside and replaced by an empty one if the assignment allows it.
pub(super) async fn open_log(
    engines: Arc<Engines>,
    wanted: Assignment,
    how: Opening,
    kept: Option<Arc<KeptLog>>,
    may_lack_records: bool,
    now: Timestamp,
) -> Result<Opened, OpenError> {
    let (id, topic) = (wanted.id, wanted.topic.clone());
    let found = match how {
        Opening::Replace => None,
        Opening::Reopen(reopen) => return reopen.open(&engines, wanted, now).await,
        Opening::Existing => Some(match kept {
            Some(kept) => kept.open(&engines, wanted.clone(), now).await,
            None => open_existing(&engines, wanted.clone(), now).await,
        }),
    };
    let mut has_only_copies = false;
    if let Some(found) = found {
        let found = match found {
            Ok(opened) if opened.recovered.is_damaged() && !may_lack_records => {
                Err(OpenError::Lost { topic: topic.clone(), index: id.partition })
            }
            outcome => outcome,
        };
        let failure = match found {
            Err(failure) if failure.is_damage() && wanted.is_replaceable => failure,
            outcome => return outcome,
        };
        tracing::error!(error = &failure as &dyn std::error::Error, "the log is damaged");
        has_only_copies = matches!(failure, OpenError::Engine { source: LogError::Incomplete { .. }, .. });
    }
    let removed = match has_only_copies {
        true => engines.discard_copies(&wanted.storage, id).await,
        false => engines.set_aside(&wanted.storage, id).await,
    };
    if let Err(source) = removed {
        return Err(OpenError::Engine { topic, index: id.partition, source });
    }
    tracing::warn!(
        topic,
        partition = id.partition,
        log = %id,
        storage = wanted.storage,
        "the damaged log was set aside, and is filled anew by its leader: its files have the same name with .damaged behind it, \
         or are where its storage plug-in has put them"
    );
    // The leader may still expect the records of the damaged log.
    let opened = open_existing(&engines, wanted, now).await?;
    Ok(Opened { offline_until: Some(OfflineUntil::Attached), ..opened })
}

pub(super) async fn open_existing(engines: &Engines, wanted: Assignment, now: Timestamp) -> Result<Opened, OpenError> {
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
    let mut opened = open().await;
    for _ in 0..PLACES_MAX {
        let Err(LogError::Engine(EngineError::Corrupt { offset, what, .. })) = opened.as_ref() else { break };
        match engines.for_metadata().salvage(wanted.id, *offset).await {
            Ok(true) => {
                tracing::error!(topic, partition = index, offset = offset.0, "the log is opened with damage: {what}")
            }
            Ok(false) => break,
            Err(why) => return Err(OpenError::Engine { topic, index, source: why.into() }),
        }
        opened = open().await;
    }
    let log = match opened {
        Ok(log) => log,
        Err(LogError::Engine(EngineError::NotFound(_))) if !wanted.may_create => {
            return Err(OpenError::Missing { topic, index });
        }
        Err(source) => return Err(OpenError::Engine { topic, index, source }),
    };
    // Other logs are recorded in the background, so that a full disk does not keep their records from being read.
    if wanted.is_only_copy
        && log.state().end == Offset::ZERO
        && let Err(why) = engines.record_created(Some(wanted.id)).await
    {
        let why =
            EngineError::Io { doing: format!("writing {CREATED_LOGS} in the data directory"), source: Cause::new(why) };
        return Err(OpenError::Engine { topic, index, source: why.into() });
    }
    // Before the registration, the metadata may be too old to show that no other replica can repair it.
    let is_final = wanted.is_only_copy && wanted.role_change.epoch >= LeaderEpoch(0);
    let is_ordered = engines.orders.serve_copies.contains(&topic);
    let mut skipping =
        recovery::Skipping { is_blind: is_ordered || !engines.may_have_transactions(), skipped: Vec::new() };
    let saved = Saved { log: &*log, of: Some((engines, wanted.id)) };
    match recovery::recover_skipping(saved, (is_final || is_ordered).then_some(&mut skipping)).await {
        Ok(recovering) => {
            // The stored checkpoint must show a loss until that is reported.
            let replayed_bytes = if recovering.is_damaged() { 0 } else { recovering.replayed_bytes() };
            Ok(Opened {
                wanted,
                log,
                recovered: recovering.finish(now),
                replayed_bytes,
                skipped: skipping.skipped,
                offline_until: None,
            })
        }
        Err(RecoverError::Log(source)) => Err(OpenError::Log { topic, index, source }),
        Err(RecoverError::NotBatches(what)) => Err(OpenError::NotBatches { topic, index, what }),
    }
}
