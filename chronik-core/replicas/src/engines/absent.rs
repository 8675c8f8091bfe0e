//! Replicas whose records may be in a storage engine that this process lacks.
//!
//! A copy from a move may lack records, and a new log lacks all. So such a replica stays offline until the engine returns, its
//! leader fills it again, or the operator gives up the records ([`Orders::serve_copies`]). The log that serves from then on
//! gets a number in its [`CopyRole`] that is higher than any in the absent engine.

use super::copies::Copies;
use super::logs::{Found, Unsynced, log_error};
use super::quarantine::Reason;
use super::role::{self, is_incomplete};
use super::{Engines, LogError};
use bytes::Bytes;
use chronik_core::compaction::{Progress, progress};
use chronik_core::copies::LogLocation;
use chronik_core::copies::role::{CopyRole, POSITION_SHIFT};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::engines::STORAGE;
use chronik_core::metadata::second_engine::MOVE;
use chronik_core::metadata::{ConfigResource, Image, Topic};
use chronik_core::pending::Pending;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, Survives, Wal, WalError};
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// What the operator has ordered for this start.
#[derive(Clone, Debug, Default)]
pub struct Orders {
    /// `--serve-copy`: the topics whose replicas serve what is left, if the logs with their records are gone.
    pub serve_copies: Vec<String>,
    /// `--delete-log`: the ids of logs that are deleted if the metadata does not name them.
    pub delete_logs: Vec<String>,
}

#[derive(Default)]
pub struct Absent {
    /// The engines that have files, and cannot be used or are not configured.
    pub(super) engines: Mutex<BTreeSet<String>>,
    /// The replicas that one of them may have served before this start.
    pub(super) doubtful: Mutex<BTreeSet<LogId>>,
    /// The replicas of [`Orders::serve_copies`] that have not been opened.
    pub(super) given_up: Mutex<BTreeSet<LogId>>,
    /// The replicas whose logs were given up, until the table has the logs that replace them.
    pub(super) replaced: Mutex<BTreeSet<LogId>>,
}

fn is_blank(log: &Found) -> bool {
    log.role == CopyRole::None && log.owner.is_none() && log.named.log.state().end == Offset::ZERO
}

async fn put_replacement_role(id: LogId, log: &mut Found, image: &Image) -> Result<(), LogError> {
    log.role = CopyRole::Serves(image.position().next.0.unsigned_abs() << POSITION_SHIFT);
    role::put(log.role, &*log.named.log).await.map_err(|why| log_error(id, why))
}

/// A copy has the progress of compaction of the log that served. Other records will be appended after its own end.
async fn cut_progress(copy: &dyn Wal) -> Result<(), WalError> {
    let saved = Pending::start(|done| copy.meta_get(progress::META_KEY, done)).await?;
    let Some(progress) = Progress::cut(saved.as_deref(), copy.state().end) else { return Ok(()) };
    let entries = vec![(progress::META_KEY.to_owned(), Some(Bytes::from(progress.encode())))];
    Pending::start(|done| copy.meta_put(entries, done)).await
}

impl Copies<'_> {
    /// `--serve-copy` has truncated the serving log. Returns it, or the other log of a move if that has more.
    pub(super) async fn best_after_truncation(
        self,
        serving: Found,
        others: &mut Vec<Found>,
    ) -> Result<Found, LogError> {
        let id = self.id;
        let rank = |log: &Found| {
            let state = log.named.log.state();
            ((state.start < state.end).then_some(state.last_epoch), state.end)
        };
        let best = (0..others.len()).max_by_key(|index| rank(&others[*index]));
        let Some(index) = best.filter(|index| rank(&others[*index]) > rank(&serving)) else { return Ok(serving) };
        let Some((_, image)) = self.engines.owner.metadata() else { return Ok(serving) };
        if is_incomplete(&*others[index].named.log).await.map_err(|why| log_error(id, why))? {
            return Ok(serving);
        }
        let mut copy = others.swap_remove(index);
        let (log, start) = (copy.named.log.clone(), serving.named.log.state().start);
        if log.state().start < start {
            Pending::start(|done| log.truncate_prefix(start, done)).await.map_err(|why| log_error(id, why))?;
        }
        cut_progress(&*log).await.map_err(|why| log_error(id, why))?;
        put_replacement_role(id, &mut copy, &image).await?;
        role::put(CopyRole::Copy, &*serving.named.log).await.map_err(|why| log_error(id, why))?;
        tracing::warn!(log = %id, location = %copy.named.location, "the other log of a move is served, because it has more records");
        Ok(copy)
    }

    /// Whether the log may be a copy that a crash has left before its copy role was stored.
    pub(super) fn may_be_new_copy(self, log: &Found) -> bool {
        let Self { engines, id } = self;
        is_blank(log) && lock(&engines.absent.doubtful).contains(&id)
    }

    /// Stores the copy role of a log that this process has created, if that has failed in the first attempt.
    pub(super) async fn complete_replacement(self, log: &mut Found) -> Result<(), LogError> {
        let Self { engines, id } = self;
        let Some((_, image)) = engines.owner.metadata() else { return Ok(()) };
        let is_new = is_blank(log) && !lock(&engines.absent.doubtful).contains(&id);
        if is_new && image.topic_by_id(id.topic).is_some_and(|topic| engines.may_be_absent(&image, topic)) {
            put_replacement_role(id, log, &image).await?;
        }
        Ok(())
    }

    /// Puts an empty log in the place of a copy that has missed a compaction.
    async fn replace_incomplete(self, location: &LogLocation, options: OpenOptions) -> Result<Found, LogError> {
        let Self { engines, id } = self;
        // It is never deleted, because it may have the only remaining records.
        match self.keep(location, Reason::NotRedundant).await {
            // The operator has given its records up.
            Err(LogError::Engine(EngineError::CannotSetAside)) => engines.engine(location)?.set_aside(id).await?,
            kept => kept?,
        }
        tracing::warn!(
            log = %id,
            engine = %location,
            "the copy has missed a compaction, so it could return deleted keys and aborted records: it was quarantined, and an empty \
             log is served"
        );
        engines.open_with_role(location, id, options, Unsynced::BeforeOpening).await
    }

    /// Removes a log from its replica that has served before another one replaced it.
    pub(super) async fn supersede(self, log: &Found) -> Result<(), LogError> {
        let Self { engines, id } = self;
        let (engine, location) = (&log.named.engine, &log.named.location);
        match self.quarantine_stale_copy(location).await {
            Ok(()) => tracing::warn!(log = %id, engine, "a log was quarantined, because another one has replaced it"),
            Err(LogError::Engine(EngineError::CannotSetAside)) => {
                tracing::warn!(log = %id, engine, "a log is not used, because another one has replaced it");
            }
            Err(failure) => return Err(failure),
        }
        self.leave(&engines.replica(id), location);
        Ok(())
    }
}

impl Absent {
    /// The engine can be used now.
    pub(super) fn remove(&self, name: &str) {
        let mut engines = lock(&self.engines);
        if engines.remove(name) && engines.is_empty() {
            lock(&self.doubtful).clear();
        }
    }

    /// Records an engine that has files, and cannot be used or is not configured.
    pub fn add(&self, name: &str) {
        lock(&self.engines).insert(name.to_owned());
    }

    /// Whether the replica may serve a log that lacks records.
    pub fn is_given_up(&self, id: LogId) -> bool {
        lock(&self.given_up).contains(&id)
    }

    /// Whether the log that was just opened replaces one that was given up. It says so only once.
    pub(crate) fn take_replacement(&self, id: LogId) -> bool {
        lock(&self.replaced).remove(&id)
    }

    /// Takes back [`Orders::serve_copies`] for the other replicas.
    pub fn give_up_only(&self, logs: &[LogId]) {
        lock(&self.given_up).retain(|id| logs.contains(id));
    }
}

impl Engines {
    /// Whether an absent engine may have logs of the topic. A topic without these configurations has never left `segment`.
    pub(super) fn may_be_absent(&self, image: &Image, topic: &Topic) -> bool {
        if lock(&self.absent.engines).is_empty() {
            return false;
        }
        let own = image.overrides(&ConfigResource::Topic(topic.name.to_string()));
        let is_volatile =
            self.registry.stored(&topic.config.storage).is_some_and(|it| it.survives == Survives::Nothing);
        [STORAGE, MOVE].iter().any(|name| own.contains_key(*name)) && !is_volatile
    }

    /// Whether the topic may have moved to its engine while this node was down, so that its log in the former engine
    /// has no copy role. Topics of a release in which they did not choose have no engine of their own, and no topic
    /// moves to a volatile one.
    pub(super) fn may_have_moved(&self, id: LogId) -> bool {
        let Some((_, image)) = self.owner.metadata() else { return false };
        image.topic_by_id(id.topic).is_some_and(|topic| {
            image.overrides(&ConfigResource::Topic(topic.name.to_string())).contains_key(STORAGE)
                && self.registry.stored(&topic.config.storage).is_some_and(|it| it.survives != Survives::Nothing)
        })
    }

    /// Records the replicas that this node had before its start. Call it before their logs are opened.
    pub fn expect_replicas(&self, node: NodeId, image: &Image) {
        self.expect_created(node, image);
        self.lost_ends.expect(node, image, |id| self.paired_log(id).is_some());
        for topic in image.topics() {
            let own = (0..).zip(&topic.partitions).filter(|(_, state)| state.replicas.contains(&node));
            let closed = own.map(|(partition, _)| LogId { topic: topic.id, partition });
            let closed = closed.filter(|id| self.paired_log(*id).is_none());
            if self.may_be_absent(image, topic) {
                lock(&self.absent.doubtful).extend(closed.clone());
            }
            if self.orders.serve_copies.iter().any(|name| **name == *topic.name) {
                lock(&self.absent.given_up).extend(closed);
            }
        }
    }

    /// Opens a replica of which no log is known to have the records. `found` are its other logs, and `failure` is why one
    /// could not be opened.
    pub(super) async fn open_without_records(
        &self,
        (name, id): (&str, LogId),
        (options, unsynced): (OpenOptions, Unsynced),
        found: Vec<Found>,
        failure: Option<LogError>,
    ) -> Result<Found, LogError> {
        let copy = found.into_iter().max_by_key(|log| (log.role.number(), log.named.log.state().end));
        let is_flagged = match &copy {
            Some(copy) => is_incomplete(&*copy.named.log).await.map_err(|why| log_error(id, why))?,
            None => false,
        };
        // An engine that is configured may work again at the next start.
        let is_gone = |why: &LogError| match why {
            // Without a copy, the topic's engine must be able to create the empty log.
            LogError::NotConfigured { name: absent, .. } => copy.is_some() || absent != name,
            _ => false,
        };
        let is_given_up = self.absent.is_given_up(id) && failure.as_ref().is_none_or(is_gone);
        match (failure, &copy) {
            (Some(LogError::NotConfigured { name, .. }), Some(copy)) if !is_given_up => {
                let copy = copy.named.engine.clone();
                return Err(match is_flagged {
                    true => LogError::MoveLacksEngineAndCopy { copy, absent: name },
                    false => LogError::MoveLacksEngine { copy, absent: name },
                });
            }
            (Some(failure), _) if !is_given_up => return Err(failure),
            _ => {}
        }
        let absent: Vec<String> = lock(&self.absent.engines).iter().cloned().collect();
        let may_return = lock(&self.absent.doubtful).contains(&id)
            || self.created.is_expected(id)
            || copy.is_some() && !absent.is_empty();
        if options.mode == OpenMode::Existing && (is_given_up || !may_return) {
            return Err(EngineError::NotFound(id).into());
        }
        if !is_given_up && (may_return || copy.is_some()) {
            let copy = copy.filter(|_| !is_flagged).map(|copy| copy.named.engine);
            return Err(LogError::Incomplete { copy, absent });
        }
        let mut log = match copy {
            Some(copy) if is_flagged => Copies::of(self, id).replace_incomplete(&copy.named.location, options).await?,
            Some(copy) => {
                cut_progress(&*copy.named.log).await.map_err(|why| log_error(id, why))?;
                copy
            }
            None => Copies::of(self, id).create(name, options, unsynced).await?,
        };
        lock(&self.absent.replaced).extend(is_given_up.then_some(id));
        let Some((_, image)) = self.owner.metadata() else { return Ok(log) };
        if is_given_up || image.topic_by_id(id.topic).is_some_and(|topic| self.may_be_absent(&image, topic)) {
            put_replacement_role(id, &mut log, &image).await?;
        }
        if is_given_up {
            let (engine, log_end) = (&log.named.engine, log.named.log.state().end.0);
            tracing::warn!(log = %id, engine, log_end, "the remaining copy is served, and later records are given up");
        }
        Ok(log)
    }
}
