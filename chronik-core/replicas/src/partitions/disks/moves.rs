//! Decides which replicas move between the disks of this node: first those that an operator has ordered, then those of draining
//! disks, and then those that even out the disks.
//!
//! A move is an entry of [`State::moves`]. The replica's task in [`crate::partitions::future_logs`] copies the log, hands over, and
//! deletes the log that is left. So it also deletes the copy if the entry is removed early.

use super::Disks;
use crate::engines::copies::Copies;
use crate::engines::disks::state::{Move, State};
use chronik_core::copies::LogLocation;
use chronik_core::disks::Number;
use chronik_core::disks::placement::{Movable, imbalances};
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::rebalancing::Mode;
use chronik_core::time::Monotonic;
use chronik_core::wal::Wal;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Moves at the same time. They share one rate, but each takes some seconds however small its log is.
const MOVES_MAX: usize = 16;
/// No further move begins while so many bytes are being moved. Those are on two disks until their moves end.
const MOVING_BYTES_MAX: u64 = 1 << 30;
/// After so many failed attempts, a move makes way for others for [`RETRY_AFTER`].
const FAILURES_MAX: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// What the task keeps between its rounds.
#[derive(Default)]
pub(super) struct Mover {
    /// The replicas that do not move before this time, with the reasons.
    failed: BTreeMap<LogId, (Monotonic, String)>,
    /// The logs of deleted topics that are open for their moves.
    soft_deleted: BTreeMap<LogId, Option<Arc<dyn Wal>>>,
    /// The earliest time of the next look at the balance. The disks are measured anew after each move.
    balance_at: Monotonic,
}

/// What all decisions of a round use.
struct Round<'a> {
    image: &'a Image,
    cordoned: Vec<String>,
    percent: u64,
    balances: bool,
}

impl State {
    fn may_begin_move(&self) -> bool {
        self.moves.len() < MOVES_MAX
            && self.moves.keys().map(|id| self.locations.bytes(*id)).sum::<u64>() < MOVING_BYTES_MAX
    }

    /// The disk of a replica that has one log, and is not moving.
    fn only_disk(&self, id: LogId) -> Option<Number> {
        let is_free = !self.moves.contains_key(&id) && self.former_disks(id).next().is_none();
        match self.locations.disks(id) {
            [number] if is_free && self.is_online(*number) => Some(*number),
            _ => None,
        }
    }

    /// The replicas that have a stale copy on a disk, and do not move. One of the disks is online.
    fn with_left_copies(&self) -> Vec<LogId> {
        let has_copy = |id: &LogId| {
            let disks = self.locations.disks(*id);
            let has_stale_copy = disks.len() > 1 || self.former_disks(*id).next().is_some();
            has_stale_copy && !self.moves.contains_key(id) && disks.iter().any(|number| self.is_online(*number))
        };
        self.locations.iter().map(|(id, _)| id).filter(has_copy).collect()
    }

    /// Whether there is still a reason for a move that has not handed over.
    fn is_move_wanted(&self, id: LogId, to: Number, round: &Round<'_>) -> bool {
        let disks = self.locations.disks(id);
        let has_reason = match self.locations.ordered(id) {
            Some(ordered) => ordered == to,
            None => round.balances || disks.iter().any(|from| self.is_draining(*from)),
        };
        has_reason && self.accepts(to, &round.cordoned) && disks.iter().all(|number| self.is_online(*number))
    }
}

impl Disks {
    pub(crate) async fn advance_moves(&self, image: &Image, stuck: &mut BTreeMap<Number, String>) {
        let mut mover = self.mover.lock().await;
        let now = self.table.runtime().monotonic();
        let round = Round {
            image,
            cordoned: self.engines().owner.cordoned(),
            percent: image.disk_percent(),
            balances: image.rebalance_mode().map_or(self.balances, |mode| mode != Mode::Off),
        };
        mover.failed.retain(|_, (until, _)| now < *until);
        self.end_moves(&round, &mut mover, now);
        self.begin_requested_moves(&round, &mover, stuck);
        let is_idle = self.with_state(|state| state.moves.is_empty());
        if !is_idle || now >= mover.balance_at {
            if is_idle && round.balances {
                self.balance(&round, &mover);
            }
            mover.balance_at = now + self.balance_every.max(2 * self.round);
        }
        let rate = image.disk_move_rate(self.node).or(self.move_rate);
        let running = self.with_state(|state| {
            state.rate.set_rate(now, rate);
            Vec::from_iter(state.moves.keys().copied())
        });
        for id in running {
            if image.soft_deleted_topic(id.topic).is_some() {
                mover.soft_deleted.entry(id).or_default();
            } else {
                self.table.follow_move(id);
            }
        }
        for id in self.with_state(|state| state.with_left_copies()) {
            // No task of a replica deletes it after its topic was deleted.
            if image.soft_deleted_topic(id.topic).is_some() && !mover.failed.contains_key(&id) {
                mover.soft_deleted.entry(id).or_default();
            }
        }
        for (id, log) in std::mem::take(&mut mover.soft_deleted) {
            match self.table.follow_soft_deleted_move(id, image, log).await {
                Ok(None) => {}
                Ok(log) => drop(mover.soft_deleted.insert(id, log)),
                Err(why) if self.engines().disks.move_target(id).is_some() => {
                    self.engines().disks.record_failed_move(id, &why)
                }
                // It is tried again as soon as the disk returns.
                Err(_) if self.engines().disks.lacks_disk(id) => {}
                Err(why) => drop(mover.failed.insert(id, (now + RETRY_AFTER, why))),
            }
        }
    }

    /// Returns the default on a node with one disk.
    pub(super) fn with_state<T: Default>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        self.engines().disks.state().map(|mut state| act(&mut state)).unwrap_or_default()
    }

    fn end_moves(&self, round: &Round<'_>, mover: &mut Mover, now: Monotonic) {
        for (id, running) in self.with_state(|state| state.moves.clone()) {
            let serving = self.engines().paired_log(id).and_then(|log| log.serving().location.disk());
            let topic = round
                .image
                .existing_or_soft_deleted(id.topic)
                .filter(|_| round.image.replica_of(self.node, id).is_some());
            let is_plain = topic.is_some_and(|it| it.config.storage == BUILT_IN && it.config.second_engine.is_none());
            let has_failed = running.failures >= FAILURES_MAX;
            let continues = match serving == Some(running.to) {
                true => Copies::of(self.engines(), id).listed() != [LogLocation::Disk(running.to)],
                false => self.with_state(|state| state.is_move_wanted(id, running.to, round)),
            };
            if continues && is_plain && !has_failed && self.with_state(|state| state.is_online(running.to)) {
                continue;
            }
            if let Some(why) = running.failure.filter(|_| has_failed) {
                mover.failed.insert(id, (now + RETRY_AFTER, why));
            }
            if round.image.soft_deleted_topic(id.topic).is_some() {
                // Its copy must still be deleted.
                mover.soft_deleted.entry(id).or_default();
            }
            self.with_state(|state| state.moves.remove(&id));
        }
    }

    /// Why a replica cannot move now. An empty text means that this passes by itself.
    fn blocker(&self, id: LogId, round: &Round<'_>, mover: &Mover) -> Option<String> {
        let Some(topic) = round.image.existing_or_soft_deleted(id.topic) else { return Some(String::new()) };
        let why = if topic.config.storage != BUILT_IN || topic.config.second_engine.is_some() {
            "has a shadow, or moves to another storage engine. End that first".to_owned()
        } else if let Some((_, why)) = mover.failed.get(&id) {
            format!("could not be copied: {why}")
        } else if self.table.soft_deleted.contains(id) {
            return None;
        } else {
            match self.table.get(id.topic, id.partition) {
                Some(partition) if !partition.has_failed() => return None,
                None if !self.table.is_out_of_service(id) => return Some(String::new()),
                _ => "is offline".to_owned(),
            }
        };
        Some(format!("{}-{} {why}", topic.name, id.partition))
    }

    /// Begins the moves that operators have ordered, and those of draining disks.
    fn begin_requested_moves(&self, round: &Round<'_>, mover: &Mover, stuck: &mut BTreeMap<Number, String>) {
        let requested = self.with_state(|state| {
            let is_void = |to: Number| !state.disks.contains_key(&to) || state.is_draining(to);
            let void = state.locations.iter().filter(|(_, entry)| entry.ordered.is_some_and(is_void));
            for id in Vec::from_iter(void.map(|(id, _)| id)) {
                state.locations.change(id, |entry| entry.ordered = None);
            }
            let request = |(id, _)| {
                let from = state.only_disk(id)?;
                let ordered = state.locations.ordered(id).filter(|to| *to != from);
                (ordered.is_some() || state.is_draining(from)).then_some((id, from, ordered))
            };
            Vec::from_iter(state.locations.iter().filter_map(request))
        });
        let (ordered, drained): (Vec<_>, Vec<_>) = requested.into_iter().partition(|(_, _, to)| to.is_some());
        for (id, from, ordered) in ordered.into_iter().chain(drained) {
            if !self.with_state(|state| state.may_begin_move()) {
                break;
            }
            let why = self.blocker(id, round, mover).or_else(|| {
                self.with_state(|state| {
                    let ordered = ordered.filter(|to| state.takes_copy(id, *to, &round.cordoned));
                    if ordered.is_none() && !state.is_draining(from) {
                        return Some(String::new());
                    }
                    let Some(to) = ordered.or_else(|| state.disk_for_copy(id, &round.cordoned, round.percent)) else {
                        return Some(format!(
                            "no other disk takes its replicas: each is offline, cordoned, unable to take replicas, or \
                             would be fuller than chronik.move.disk.percent, which is {}",
                            round.percent
                        ));
                    };
                    state.locations.change(id, |entry| entry.ordered = ordered);
                    state.moves.insert(id, Move { to, ..Move::default() });
                    None
                })
            });
            if let Some(why) = why.filter(|why| !why.is_empty() && self.with_state(|state| state.is_draining(from))) {
                stuck.entry(from).or_insert(why);
            }
        }
    }

    /// Begins the moves from one disk that is too full.
    fn balance(&self, round: &Round<'_>, mover: &Mover) {
        let found = self.with_state(|state| {
            let targets = state.spaces(TopicId::NONE, |number| state.accepts(number, &round.cordoned));
            imbalances(&state.spaces(TopicId::NONE, |_| true), &targets, round.percent)
        });
        for imbalance in found {
            let (from, to) = (imbalance.from, imbalance.to);
            let mut movable = self.with_state(|state| {
                let file_system = |number| state.disks.get(&number).and_then(|disk| disk.file_system);
                if file_system(from).is_some() && file_system(from) == file_system(to) {
                    return Vec::new();
                }
                let locations = &state.locations;
                let is_pinned = |id: LogId| locations.ordered(id).is_some() || state.refills.contains_key(&id);
                let free = locations.on(from).filter(|id| state.only_disk(*id).is_some() && !is_pinned(*id));
                let movable = |log: LogId| Movable {
                    log,
                    bytes: locations.bytes(log),
                    spreads_topic: locations.count_of_topic(from, log.topic) > locations.count_of_topic(to, log.topic),
                };
                free.map(movable).collect()
            });
            // A soft-deleted topic is erased when its space is needed.
            movable
                .retain(|it| self.table.assignments.contains(it.log) && self.blocker(it.log, round, mover).is_none());
            let chosen = imbalance.choose(movable);
            if chosen.is_empty() {
                continue;
            }
            return self.with_state(|state| {
                for id in chosen {
                    if state.may_begin_move() {
                        state.moves.insert(id, Move { to, ..Move::default() });
                    }
                }
                let (replicas, from, to) = (state.moves.len(), state.path(from), state.path(to));
                tracing::info!(replicas, from, to, "replicas move to even out the disks");
            });
        }
    }
}
