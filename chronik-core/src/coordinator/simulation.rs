//! A coordinator with a simulated log and clock, for tests.

use super::{Effect, RawRecord, StateMachine};
use crate::ids::{Offset, ProducerId};
use crate::rng::Rng;
use crate::time::{Monotonic, Now, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A record of the log.
#[derive(Clone, Debug)]
pub enum LogRecord {
    Final(RawRecord),
    InTransaction(ProducerId, RawRecord),
    Marker(ProducerId, bool),
}

/// A log: all appended records, the committed end, and the start after deletions.
#[derive(Clone, Default)]
pub struct Log {
    pub records: Vec<LogRecord>,
    pub start: usize,
    pub committed: usize,
    /// Pending appends: ticket, and start and end index of the records.
    pub appended: VecDeque<(u64, usize, usize)>,
}

pub struct Simulation<M: StateMachine> {
    pub coordinator: M,
    pub now_ms: u64,
    pub log: Log,
    pub replies: BTreeMap<M::Key, M::Reply>,
    pub actions: Vec<M::Action>,
    pub trims: VecDeque<Offset>,
    /// If set, the log refuses some of the writes.
    pub refuses: Option<Rng>,
}

impl<M: StateMachine<Key: Ord>> Simulation<M> {
    pub fn of(coordinator: M) -> Self {
        Self {
            coordinator,
            now_ms: 1_000,
            log: Log::default(),
            replies: BTreeMap::new(),
            actions: Vec::new(),
            trims: VecDeque::new(),
            refuses: None,
        }
    }

    pub fn now(&self) -> Now {
        Now { monotonic: Monotonic(Duration::from_millis(self.now_ms)), wall: Timestamp(self.now_ms as i64) }
    }

    /// Carries out all effects. Returns the number of replies.
    pub fn collect(&mut self) -> usize {
        let (mut replies, mut refused) = (0, false);
        while let Some(effect) = self.coordinator.poll_effect() {
            let (ticket, records) = match effect {
                Effect::Reply { key, reply } => {
                    self.replies.insert(key, reply);
                    replies += 1;
                    continue;
                }
                Effect::Trim { upto } => {
                    self.trims.push_back(upto);
                    continue;
                }
                Effect::Act(action) => {
                    self.actions.push(action);
                    continue;
                }
                Effect::Write { ticket, records } => (ticket, records.into_iter().map(LogRecord::Final).collect()),
                Effect::WriteInTransaction { ticket, transaction, records } => {
                    let record = |record| LogRecord::InTransaction(transaction.producer, record);
                    (ticket, records.into_iter().map(record).collect::<Vec<_>>())
                }
                Effect::WriteMarker { ticket, request } => {
                    (ticket, vec![LogRecord::Marker(request.producer, request.marker.commits)])
                }
            };
            refused |= self.refuses.as_mut().is_some_and(|rng| rng.once_in(4));
            if refused {
                self.coordinator.failed(ticket, self.now());
            } else {
                let at = self.log.records.len();
                self.log.records.extend(records);
                self.log.appended.push_back((ticket, at, self.log.records.len()));
            }
        }
        replies
    }

    /// Commits the oldest pending write. Returns false if there is none.
    pub fn commit_one(&mut self) -> bool {
        self.collect();
        let Some((ticket, at, end)) = self.log.appended.pop_front() else { return false };
        self.log.committed = end;
        self.coordinator.committed(ticket, Offset(at as i64), self.now());
        self.collect();
        true
    }

    /// Commits all pending writes.
    pub fn commit_writes(&mut self) {
        while self.commit_one() {}
    }

    pub fn fail_writes(&mut self) {
        self.collect();
        while let Some((ticket, at, _)) = self.log.appended.pop_front() {
            self.log.records.truncate(at);
            self.coordinator.failed(ticket, self.now());
            self.collect();
        }
    }

    /// The pending writes get no confirmation. They stay in the log, and a successor reads them.
    pub fn leave_writes_unconfirmed(&mut self) {
        self.collect();
        while let Some((ticket, _, end)) = self.log.appended.pop_front() {
            self.log.committed = end;
            self.coordinator.unconfirmed(ticket, self.now());
            self.collect();
        }
    }

    /// Advances the clock. The coordinator is only called at its deadlines.
    pub fn pass(&mut self, ms: u64) {
        let until = self.now_ms + ms;
        while let Some(due) = self.coordinator.deadline().map(|at| at.0.as_millis() as u64).filter(|at| *at <= until) {
            self.now_ms = due.max(self.now_ms);
            self.coordinator.tick(self.now());
            self.collect();
        }
        self.now_ms = until;
    }

    /// The pending trim is carried out, or not.
    pub fn finish_trim(&mut self, is_done: bool) {
        let Some(upto) = self.trims.pop_front() else { return };
        if is_done {
            self.log.start = upto.0 as usize;
        }
        self.coordinator.trimmed(is_done);
        self.collect();
    }

    /// Stops the coordinator. A random part of the uncommitted records survives, and is read by `successor`.
    pub fn crash(&mut self, rng: &mut Rng, successor: M) {
        let uncommitted = self.log.records.len() - self.log.committed;
        let end = self.log.committed + rng.below(uncommitted as u64 + 1) as usize;
        self.log.records.truncate(end);
        self.log.committed = end;
        self.log.appended.clear();
        // The pending trim may or may not have been executed.
        if let Some(upto) = self.trims.pop_front()
            && rng.once_in(2)
        {
            self.log.start = upto.0 as usize;
        }
        self.trims.clear();
        self.actions.clear();
        self.coordinator = successor;
        replay(&mut self.coordinator, &self.log.records[self.log.start..]);
    }
}

/// Passes records to a coordinator that was just created.
pub fn replay<M: StateMachine>(coordinator: &mut M, records: &[LogRecord]) {
    for (at, record) in (0..).zip(records) {
        let replayed = match record {
            LogRecord::Final((key, value)) => coordinator.replay(key.clone(), value.clone()),
            LogRecord::InTransaction(producer, (key, value)) => {
                coordinator.replay_in_transaction(*producer, Offset(at), key.clone(), value.clone())
            }
            LogRecord::Marker(producer, commits) => {
                coordinator.replay_marker(*producer, *commits);
                Ok(())
            }
        };
        replayed.expect("a valid record");
    }
}
