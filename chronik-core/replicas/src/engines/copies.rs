//! The logs that one replica has on this node: the serving one and its stale copies. [`chronik_core::copies`] decides
//! about them.

use super::logs::{Found, Replica, Unsynced, log_error};
use super::paired_log::NamedLog;
use super::role::is_incomplete;
use super::{Engines, LogError};
use chronik_core::causes::with_causes;
use chronik_core::compaction::progress;
use chronik_core::copies::role::{Candidate, choose};
use chronik_core::copies::{Copy, Kind, LogLocation};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::log_identity::Verdict;
use chronik_core::partition::checkpoint::{self, Checkpoint};
use chronik_core::pending::Pending;
use chronik_core::wal::{EngineError, OpenMode, OpenOptions, Wal, WalError};
use chronik_runtime::lock;
use std::sync::Arc;

/// For a log whose topic is unknown. Nothing is appended to it.
const SEGMENT_BYTES: u64 = 1 << 30;

/// What a node has of one replica.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub copies: Vec<Copy>,
    /// The locations that may have a log and could not be examined, each with the reason. A disk that is offline may
    /// have a former log, too. It is only named here if the list names it for the replica.
    pub unexamined: Vec<(LogLocation, String)>,
}

/// The logs of one replica.
#[derive(Clone, Copy)]
pub struct Copies<'a> {
    pub(super) engines: &'a Engines,
    pub(super) id: LogId,
}

impl<'a> Copies<'a> {
    pub fn of(engines: &'a Engines, id: LogId) -> Self {
        Self { engines, id }
    }

    fn known(self) -> Option<Arc<Replica>> {
        lock(&self.engines.replicas).get(&self.id).cloned()
    }

    /// The locations in which the replica is looked for when it is opened.
    pub fn listed(self) -> Vec<LogLocation> {
        self.known().map(|replica| Vec::from_iter(lock(&replica.kept_by).iter().cloned())).unwrap_or_default()
    }

    /// The locations of its former logs.
    pub fn former(self) -> Vec<LogLocation> {
        self.engines
            .disks
            .state()
            .map(|state| state.former_disks(self.id).map(LogLocation::Disk).collect())
            .unwrap_or_default()
    }

    /// The open log that serves the replica.
    pub fn serving(self) -> Option<NamedLog> {
        self.engines.paired_log(self.id).filter(|log| !log.is_retired()).map(|log| log.serving())
    }

    /// Describes the serving log and the stale copies. It changes no record and no copy role.
    pub async fn list(self) -> Listing {
        let replica = self.engines.replica(self.id);
        let _guard = replica.exclusive.lock().await;
        let (mut listed, serving) = (self.listed(), self.serving());
        // Without further disks, a log of the built-in engine is listed only once it has been opened.
        if listed.is_empty() && self.engines.disks.state().is_none() && self.engines.registry.stored(BUILT_IN).is_some()
        {
            listed.push(LogLocation::of_engine(BUILT_IN));
        }
        let (mut listing, mut logs) = (Listing::default(), Vec::new());
        for location in listed.iter().chain(self.former().iter().filter(|location| !listed.contains(location))) {
            let is_listed = listed.contains(location);
            let found = match serving.clone().filter(|log| log.location == *location) {
                Some(named) => Found::read(self.id, named).await,
                None => self.open_locked(location).await,
            };
            let described = match found {
                Ok(found) => {
                    logs.push(found.named.clone());
                    self.describe(found).await.map_err(|why| log_error(self.id, why))
                }
                Err(why) => Err(why),
            };
            match described {
                Ok(copy) => listing.copies.push(Copy { is_listed, ..copy }),
                Err(LogError::Engine(EngineError::NotFound(_))) => {}
                Err(LogError::Engine(EngineError::Corrupt { .. })) => {
                    listing.copies.push(Copy { is_listed, ..Copy::unreadable(location.clone(), Kind::StaleCopy) });
                }
                Err(why) => listing.unexamined.push((location.clone(), with_causes(&why))),
            }
        }
        let location = serving.as_ref().map(|log| log.location.clone()).or_else(|| chosen(&listing, listed.len()));
        if let Some(copy) = listing.copies.iter_mut().find(|copy| Some(&copy.location) == location.as_ref()) {
            copy.kind = Kind::Serving;
        }
        // The log of a deleted topic stays closed.
        if let Some(named) = logs.iter().find(|named| serving.is_none() && Some(&named.location) == location.as_ref()) {
            let _has_nothing_to_write = Pending::start(|done| named.log.close(done)).await;
        }
        listing
    }

    async fn describe(self, Found { named, role, owner }: Found) -> Result<Copy, WalError> {
        let (log, state) = (&*named.log, named.log.state());
        let value = |key| Pending::start(|done| log.meta_get(key, done));
        let checkpoint = value(checkpoint::META_KEY).await?.and_then(|bytes| Checkpoint::decode(&bytes));
        let is_stray = matches!(self.engines.judge(self.id, owner.as_ref(), log), Verdict::Stray(_));
        let node = self.engines.owner.metadata().map(|(node, _)| node);
        Ok(Copy {
            is_readable: true,
            role,
            is_own: !is_stray && owner.zip(node).is_none_or(|(owner, node)| owner.node == node),
            start: state.start,
            end: state.end,
            last_epoch: (state.start < state.end).then_some(state.last_epoch),
            high_watermark: checkpoint.map_or(Offset::ZERO, |it| it.high_watermark),
            is_compacted: value(progress::META_KEY).await?.is_some(),
            is_incomplete: is_incomplete(log).await?,
            ..Copy::unreadable(named.location.clone(), Kind::StaleCopy)
        })
    }

    pub(super) async fn open_locked(self, location: &LogLocation) -> Result<Found, LogError> {
        // The engine keeps the log open with these options, and it may serve or become the copy of a move.
        let image = self.engines.owner.metadata().map(|(_, image)| image);
        let topic = image.as_ref().and_then(|image| image.existing_or_soft_deleted(self.id.topic));
        let segment_bytes = topic.map_or(SEGMENT_BYTES, |topic| topic.config.segment_bytes);
        let options = OpenOptions { mode: OpenMode::Existing, segment_bytes };
        // Without a sync, so that a full disk can be read.
        self.engines.open_with_role(location, self.id, options, Unsynced::Later).await
    }

    /// Opens a stale copy for reading. Its calls fail once it is deleted, quarantined or promoted. Do not close it.
    pub async fn open_stale_copy(self, location: &LogLocation) -> Result<Arc<dyn Wal>, LogError> {
        let replica = self.engines.replica(self.id);
        let _guard = replica.exclusive.lock().await;
        if !self.is_stale_copy(location) {
            return Err(EngineError::NotFound(self.id).into());
        }
        Ok(self.open_locked(location).await?.named.log)
    }

    pub(super) fn is_stale_copy(self, location: &LogLocation) -> bool {
        self.serving().is_none_or(|log| log.location != *location)
            && (self.listed().contains(location) || self.former().contains(location))
    }
}

/// The location of the log that would serve a replica which is not open. `listed` is the number of its listed
/// locations.
fn chosen(listing: &Listing, listed: usize) -> Option<LogLocation> {
    let logs = Vec::from_iter(listing.copies.iter().filter(|copy| copy.is_listed));
    if let ([only], 1) = (&logs[..], listed)
        && !only.is_readable
    {
        return Some(only.location.clone());
    }
    let readable = Vec::from_iter(logs.iter().filter(|copy| copy.is_readable));
    let candidate = |copy: &&&Copy| Candidate { role: copy.role, is_empty: copy.end == Offset::ZERO };
    let are_all_known = listing.unexamined.is_empty() && readable.len() == logs.len();
    let index = choose(&Vec::from_iter(readable.iter().map(candidate)), are_all_known)?;
    Some(readable[index].location.clone())
}
