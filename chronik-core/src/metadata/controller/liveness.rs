//! Tracks the heartbeats of brokers and determines which state changes they require.
//!
//! Heartbeats are not written as records. Only the current controller knows them, and a new controller starts without
//! any. So it gives each broker a full session from the time at which it takes over. The exception is the previous
//! controller if it was replaced because it did not respond: its session counts from its last message.
//!
//! If the controller's process was paused, it has received no heartbeats during that time, so the pause does not count
//! for any session.
//!
//! **After a crash of all nodes**, a registration removes its broker from the in-sync sets. A broker that has not returned
//! would be the last one there, and no other could be elected. So registrations wait until the controller has heard of each
//! broker or has fenced it. The waiting brokers are fenced together with it, so that all stay eligible. If all have
//! returned, they are also fenced together, so that the election compares all their logs.
//!
//! **Rights.** A broker that is fenced may lack changes of ACLs and users that were acknowledged meanwhile. It becomes
//! active again when it has applied them.
//!
//! **Demotion reasons.** Brokers also report why they should not lead, and which other brokers they have no replication
//! session with ([`super::links`]). These reports are not written either. The controller puts them into its image,
//! where all elections read them.
//!
//! This module changes nothing itself. [`Liveness::verdict`] returns the changes that the heartbeats require and that
//! the image does not contain yet. [`super::update_broker_states`] converts them to records, and when these are applied,
//! the verdict is empty again. If the records are lost, the next verdict contains the same changes.

use super::links::Links;
use crate::ids::{LogId, NodeId, Offset};
use crate::metadata::access::Rights;
use crate::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReasons};
use crate::metadata::image::{Broker, Image};
use crate::time::{Monotonic, PauseDetector};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a broker may send no heartbeats before its partitions get new leaders. An election of the controller takes
/// about as long in the worst case, so all partitions have a leader again within five seconds.
pub const SESSION_DEFAULT: Duration = Duration::from_secs(2);
/// Number of heartbeats per session. A broker keeps its partitions even if some are lost.
pub const HEARTBEATS_PER_SESSION: u32 = 4;
/// Maximum number of failed logs in a heartbeat. So many fit into one request. A broker with more failed logs counts as failed.
pub const OFFLINE_LOGS_MAX: usize = 50_000;

/// The controller checks the sessions at every tick of Raft's clock, at most 50 ms apart. Longer gaps between two
/// checks do not count as time without heartbeats.
const CHECK_GAP_MAX: Duration = Duration::from_millis(200);

/// The state that a broker reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The broker epoch of the process that sends the heartbeat.
    pub broker_epoch: Offset,
    /// Position of the broker's image: the next entry to apply.
    pub applied: Offset,
    /// All logs that have failed on the broker and are not open again.
    pub offline: Vec<LogId>,
    pub wants_shutdown: bool,
    /// Why other replicas should lead.
    pub demotion_reasons: BrokerDemotionReasons,
    /// Active brokers with which this one has no replication session.
    pub unreachable: BTreeSet<NodeId>,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    pub fenced: bool,
    /// The broker can stop: it leads no partition that another broker could lead, and no partition relies on it.
    pub may_stop: bool,
    /// The demotion reasons of all brokers.
    pub demotion_reasons: Arc<DemotionReasons>,
}

/// Why a heartbeat is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeartbeatError {
    #[error("the broker is not registered")]
    NotRegistered,
    #[error("the broker has registered again since, in epoch {current}")]
    StaleBrokerEpoch { current: Offset },
    /// The receiver has outdated metadata and is no longer the controller. It must not conclude that the broker was
    /// replaced by another process, because the broker would then stop.
    #[error("the broker's registration is not known here: the last one is in epoch {current}")]
    UnknownBrokerEpoch { current: Offset },
    #[error("the heartbeat names {0} failed logs, which are too many")]
    TooManyOffline(usize),
}

/// The state changes that the heartbeats require. Each broker is identified with its epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub fence: Vec<(NodeId, Offset)>,
    pub unfence: Vec<(NodeId, Offset)>,
    /// The list of failed logs has changed.
    pub offline: Vec<((NodeId, Offset), Vec<LogId>)>,
    /// These brokers want to stop, so other replicas must take over their partitions.
    pub stopping: Vec<(NodeId, Offset)>,
    /// The other brokers have applied the new leaders, so these brokers may stop.
    pub may_stop: Vec<(NodeId, Offset)>,
}

impl Verdict {
    pub fn is_empty(&self) -> bool {
        *self == Verdict::default()
    }
}

/// The session of a broker.
#[derive(Clone, Debug)]
struct Session {
    broker_epoch: Offset,
    until: Monotonic,
    /// The last heartbeat; `None` if this controller has received none.
    last: Option<Heartbeat>,
    /// The position of the image after the broker's partitions were moved.
    moved_at: Option<Offset>,
    /// Its process has ended, and the registration of the next one waits.
    is_superseded: bool,
}

impl Session {
    /// Whether the broker counts as running, although this controller has received no heartbeat from it.
    fn is_unheard(&self, node: NodeId, image: &Image) -> bool {
        self.last.is_none() && image.broker(node).is_some_and(|broker| !broker.fenced)
    }
}

/// The sessions of all brokers. Used by one controller during one term.
#[derive(Clone, Debug)]
pub struct Liveness {
    session: Duration,
    /// Contains exactly the registered brokers of the image.
    sessions: BTreeMap<NodeId, Session>,
    /// The last known rights, and a position of the image that includes them.
    rights: Rights,
    rights_at: Offset,
    pauses: PauseDetector,
    demotion_reasons: Arc<DemotionReasons>,
    links: Links,
}

impl Liveness {
    /// Starts tracking when a node becomes the controller. `silent` is the previous controller if it did not respond in
    /// time, with the time since its last message.
    /// `demotion_reasons` are the last ones that the previous controller has sent.
    /// They hold until the brokers report others, so that leaders do not move back and forth.
    pub fn new(
        now: Monotonic,
        session: Duration,
        image: &Image,
        silent: Option<(NodeId, Duration)>,
        demotion_reasons: Arc<DemotionReasons>,
    ) -> Self {
        let mut liveness = Liveness {
            session,
            sessions: BTreeMap::new(),
            rights: image.rights(),
            // It is not known when they were changed.
            rights_at: image.position().next,
            pauses: PauseDetector::default(),
            links: Links::new(&demotion_reasons.cut_links),
            demotion_reasons,
        };
        liveness.follow(now, image);
        if let Some((node, silence)) = silent
            && let Some(former) = liveness.sessions.get_mut(&node)
        {
            former.until = now + session.saturating_sub(silence);
        }
        liveness
    }

    /// Updates the sessions for a new image. New registrations start a session.
    pub fn follow(&mut self, now: Monotonic, image: &Image) {
        if !self.rights.are_in(image) {
            (self.rights, self.rights_at) = (image.rights(), image.position().next);
        }
        self.sessions
            .retain(|node, session| image.broker(*node).is_some_and(|broker| broker.epoch == session.broker_epoch));
        for broker in image.brokers().values() {
            let until = now + self.session;
            let fresh =
                || Session { broker_epoch: broker.epoch, until, last: None, moved_at: None, is_superseded: false };
            let session = self.sessions.entry(broker.id).or_insert_with(fresh);
            if broker.in_controlled_shutdown {
                session.moved_at.get_or_insert(image.position().next);
            }
        }
    }

    /// Extends all sessions by the time in which this process did not run.
    fn excuse_missed_time(&mut self, now: Monotonic) {
        let missed = self.pauses.missed(now, CHECK_GAP_MAX);
        if !missed.is_zero() {
            self.sessions.values_mut().for_each(|session| session.until = session.until + missed);
            self.links.excuse(missed);
        }
    }

    /// Handles a heartbeat.
    pub fn heartbeat(
        &mut self,
        now: Monotonic,
        node: NodeId,
        heartbeat: Heartbeat,
        image: &Image,
    ) -> Result<HeartbeatAnswer, HeartbeatError> {
        self.excuse_missed_time(now);
        self.follow(now, image);
        let broker = image.broker(node).ok_or(HeartbeatError::NotRegistered)?;
        let session = self.sessions.get_mut(&node).ok_or(HeartbeatError::NotRegistered)?;
        let current = broker.epoch;
        match heartbeat.broker_epoch.cmp(&current) {
            Ordering::Less => return Err(HeartbeatError::StaleBrokerEpoch { current }),
            Ordering::Greater => return Err(HeartbeatError::UnknownBrokerEpoch { current }),
            Ordering::Equal => {}
        }
        if heartbeat.offline.len() > OFFLINE_LOGS_MAX {
            return Err(HeartbeatError::TooManyOffline(heartbeat.offline.len()));
        }
        let (fenced, may_stop) = (broker.fenced, heartbeat.wants_shutdown && broker.fenced);
        session.until = now + self.session;
        let mut heartbeat = heartbeat;
        heartbeat.offline.sort_unstable();
        heartbeat.offline.dedup();
        (session.last, session.is_superseded) = (Some(heartbeat), false);
        self.update_demotion_reasons(now, image);
        Ok(HeartbeatAnswer { fenced, may_stop, demotion_reasons: self.demotion_reasons.clone() })
    }

    /// Whether the registration of a new process must wait, for at most a session. See the module documentation.
    pub fn defers_registration(&mut self, now: Monotonic, node: NodeId, image: &Image) -> bool {
        self.follow(now, image);
        let Some(session) = self.sessions.get_mut(&node).filter(|session| session.is_unheard(node, image)) else {
            return false;
        };
        if !std::mem::replace(&mut session.is_superseded, true) {
            session.until = now + self.session;
        }
        self.unheard(image).any(|session| !session.is_superseded) || self.have_all_returned(image)
    }

    fn unheard(&self, image: &Image) -> impl Iterator<Item = &Session> {
        self.sessions.iter().filter(|(node, session)| session.is_unheard(**node, image)).map(|(_, session)| session)
    }

    /// Whether several registrations wait, and only for the fencing of their previous processes.
    fn have_all_returned(&self, image: &Image) -> bool {
        self.unheard(image).count() > 1 && self.unheard(image).all(|it| it.is_superseded)
    }

    /// The demotion reasons of all brokers, as of the last heartbeat or [`Liveness::verdict`].
    pub fn demotion_reasons(&self) -> &Arc<DemotionReasons> {
        &self.demotion_reasons
    }

    fn update_demotion_reasons(&mut self, now: Monotonic, image: &Image) {
        let reported = self.sessions.iter().filter_map(|(node, session)| match &session.last {
            Some(last) => Some((*node, last.demotion_reasons.clone())),
            None => Some((*node, self.demotion_reasons.brokers.get(node)?.clone())),
        });
        let brokers = reported.filter(|(_, demotion_reasons)| !demotion_reasons.is_empty()).collect();
        let active = self.sessions.iter().filter(|(node, _)| image.is_active(**node));
        let reports = active.map(|(node, session)| (*node, session.last.as_ref().map(|last| &last.unreachable)));
        let cut_links = self.links.update(now, &reports.collect());
        let current = DemotionReasons { brokers, cut_links };
        if current != *self.demotion_reasons {
            self.demotion_reasons = Arc::new(current);
        }
    }

    /// The broker's machine reports that its process has ended. This ends the session immediately, instead of after the
    /// time-out. A later heartbeat renews it.
    pub fn gone(&mut self, now: Monotonic, node: NodeId) {
        self.excuse_missed_time(now);
        if let Some(session) = self.sessions.get_mut(&node) {
            session.until = session.until.min(now);
        }
    }

    /// When the next session ends if there are no heartbeats.
    pub fn deadline(&self, image: &Image) -> Option<Monotonic> {
        let counted = self.sessions.iter().filter(|(node, _)| image.broker(**node).is_some_and(|b| !b.fenced));
        counted.map(|(_, session)| session.until).min()
    }

    /// Returns the required changes that the image does not contain yet.
    pub fn verdict(&mut self, now: Monotonic, image: &Image) -> Verdict {
        self.excuse_missed_time(now);
        self.follow(now, image);
        if self.links.may_change() {
            self.update_demotion_reasons(now, image);
        }
        let mut verdict = Verdict::default();
        let fences_any = self.deadline(image).is_some_and(|until| until <= now) || self.have_all_returned(image);
        for broker in image.brokers().values() {
            let Some(session) = self.sessions.get(&broker.id) else { continue };
            let at = (broker.id, broker.epoch);
            if session.until <= now || fences_any && session.is_superseded {
                if !broker.fenced {
                    verdict.fence.push(at);
                }
                continue;
            }
            let Some(last) = &session.last else { continue };
            if last.offline != broker.offline {
                verdict.offline.push((at, last.offline.clone()));
            }
            // A broker has applied its own registration when it has applied the entry at its broker epoch.
            let has_caught_up = last.applied > broker.epoch && last.applied >= self.rights_at;
            if broker.fenced && !last.wants_shutdown && has_caught_up {
                verdict.unfence.push(at);
            }
            if !broker.fenced && last.wants_shutdown {
                match session.moved_at {
                    None => verdict.stopping.push(at),
                    Some(moved_at) if self.others_have_applied(moved_at, broker, image) => verdict.may_stop.push(at),
                    // Partitions that could not be moved before may be movable now.
                    Some(_) => {}
                }
            }
        }
        verdict
    }

    /// The position up to which all brokers have applied the metadata that are not fenced in any of these images.
    pub fn applied_by_all(&self, images: [&Image; 2]) -> Offset {
        let counts =
            |node: &NodeId| images.iter().any(|image| image.broker(*node).is_some_and(|broker| !broker.fenced));
        let sessions = self.sessions.iter().filter(|(node, _)| counts(node));
        let applied = sessions.map(|(_, session)| session.last.as_ref().map_or(Offset::ZERO, |last| last.applied));
        applied.min().unwrap_or(Offset(i64::MAX))
    }

    /// Whether all other active brokers have applied the metadata up to this position.
    fn others_have_applied(&self, upto: Offset, but: &Broker, image: &Image) -> bool {
        let applied = |node| self.sessions.get(node)?.last.as_ref().map(|last| last.applied);
        let others = image.brokers().values().filter(|other| other.id != but.id && other.is_active());
        others.map(|other| applied(&other.id)).all(|applied| applied.is_some_and(|applied| applied >= upto))
    }
}
