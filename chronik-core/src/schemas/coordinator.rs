//! The state machine of the registry's partition.
//!
//! **The state is always the committed one.** A client may put an id into records as soon as it has seen it, so a
//! change is applied only when its batch is committed. Commands therefore run one at a time: each is decided when the
//! one before has been committed or has failed. The parts of a snapshot are made between two commands, since they must
//! not be older than a write before them.

use super::decide::{Command, Done, Limits, decide};
use super::records::Change;
use super::state::State;
use super::{Refusal, code};
use crate::coordinator::journal::{Change as _, Journal};
use crate::coordinator::{NotARecord, StateMachine, snapshot};
use crate::ids::Offset;
use crate::time::{Monotonic, Now};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;

/// The queued commands. Each may hold a schema, and takes one sync.
const COMMANDS_MAX: usize = 256;
/// The requests that wait for a confirmation. They collect while the followers do not answer.
const CONFIRMATIONS_MAX: usize = 10_000;

pub type Reply = Result<Done, Refusal>;

type Effect<K> = crate::coordinator::Effect<K, Reply>;

#[derive(Debug)]
enum OnCommit<K> {
    Apply(Vec<Change>, K, Done),
    Confirm(Vec<K>),
    Snapshot,
}

/// See the module's documentation. `K` identifies a pending request.
#[derive(Debug)]
pub struct Coordinator<K> {
    state: State,
    limits: Limits,
    journal: Journal<Change, OnCommit<K>>,
    commands: VecDeque<(Command, K)>,
    is_changing: bool,
    /// They have arrived after the pending confirmation was written, and need the next one.
    unconfirmed: Vec<K>,
    is_confirming: bool,
    /// The offset of a committed part of a snapshot, until the next part is made.
    copied: Option<Offset>,
    effects: VecDeque<Effect<K>>,
}

fn unavailable(code: u32, why: &str) -> Reply {
    Err(Refusal { code, message: format!("The schema registry {why}") })
}

impl<K> Coordinator<K> {
    pub fn new(snapshot: snapshot::Settings, limits: Limits) -> Self {
        Self {
            state: State::default(),
            limits,
            journal: Journal::new(snapshot),
            commands: VecDeque::new(),
            is_changing: false,
            unconfirmed: Vec::new(),
            is_confirming: false,
            copied: None,
            effects: VecDeque::new(),
        }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Carries out a command after the earlier ones.
    pub fn execute(&mut self, command: Command, key: K) {
        if self.commands.len() >= COMMANDS_MAX {
            return self.reply(key, unavailable(code::UNAVAILABLE, "has too many changes to store. Try again."));
        }
        self.commands.push_back((command, key));
        self.advance();
    }

    /// Replies when a record that is written from now on has been committed. No other node can have led before that, so what was
    /// read from the state until now was not outdated.
    pub fn confirm(&mut self, key: K) {
        if self.unconfirmed.len() >= CONFIRMATIONS_MAX {
            return self.reply(key, unavailable(code::UNAVAILABLE, "waits for its other replicas. Try again."));
        }
        self.unconfirmed.push(key);
        self.advance();
    }

    fn reply(&mut self, key: K, reply: Reply) {
        self.effects.push_back(Effect::Reply { key, reply });
    }

    /// Begins all writes that can begin.
    fn advance(&mut self) {
        if !self.is_confirming && !self.unconfirmed.is_empty() {
            self.is_confirming = true;
            let (filler, waiting) = (Change::filler(), std::mem::take(&mut self.unconfirmed));
            let ticket = self.journal.enqueue(None, filler.weight_bytes(), OnCommit::Confirm(waiting));
            self.effects.push_back(Effect::Write { ticket, records: vec![filler.encode()] });
        }
        if self.is_changing {
            return;
        }
        let stable = BTreeSet::new();
        if let Some(at) = self.copied.take() {
            self.effects.extend(self.journal.continue_snapshot(at, &self.state, &stable, OnCommit::Snapshot));
        } else if self.journal.is_snapshot_due() {
            self.effects.push_back(self.journal.begin_snapshot(&self.state, &stable, OnCommit::Snapshot));
        }
        while let Some((command, key)) = self.commands.pop_front() {
            match decide(&self.state, self.limits, &command) {
                Ok((changes, done)) if !changes.is_empty() => {
                    self.is_changing = true;
                    let records = changes.iter().map(Change::encode).collect();
                    let weight_bytes = changes.iter().map(Change::weight_bytes).sum();
                    let ticket = self.journal.enqueue(None, weight_bytes, OnCommit::Apply(changes, key, done));
                    return self.effects.push_back(Effect::Write { ticket, records });
                }
                decided => self.reply(key, decided.map(|(_, done)| done)),
            }
        }
    }

    /// A write has failed. The requests that wait would fail in the same way, one after the other.
    fn give_up(&mut self, ticket: u64, may_be_stored: bool) {
        const CANNOT_WRITE: &str = "cannot write to __chronik_schemas now. Try again; `chronik cluster status` shows nodes that are \
                                    down and disks that are full.";
        const UNKNOWN: &str =
            "has lost its replicas during the change, which may still take effect. Check whether it has.";
        let Some(failed) = self.journal.fail(ticket, |change| change) else { return };
        let mut waiting = Vec::new();
        match failed.follow_up {
            OnCommit::Apply(_, key, _) => {
                self.is_changing = false;
                match may_be_stored {
                    true => self.reply(key, unavailable(code::OUTCOME_UNKNOWN, UNKNOWN)),
                    false => waiting.push(key),
                }
                waiting.extend(self.commands.drain(..).map(|(_, key)| key));
            }
            OnCommit::Confirm(keys) => {
                self.is_confirming = false;
                waiting.extend(keys.into_iter().chain(self.unconfirmed.drain(..)));
            }
            OnCommit::Snapshot => self.journal.snapshot_failed(),
        }
        waiting.into_iter().for_each(|key| self.reply(key, unavailable(code::UNAVAILABLE, CANNOT_WRITE)));
    }
}

impl<K: Send + 'static> StateMachine for Coordinator<K> {
    type Key = K;
    type Reply = Reply;
    type Action = Infallible;

    fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), NotARecord> {
        self.journal.replay(Change::decode(&key, value.as_deref())?, |change| self.state.apply(change));
        Ok(())
    }

    fn poll_effect(&mut self) -> Option<Effect<K>> {
        self.effects.pop_front()
    }

    fn committed(&mut self, ticket: u64, at: Offset, _: Now) {
        match self.journal.complete(ticket).map(|completed| completed.follow_up) {
            Some(OnCommit::Apply(changes, key, done)) => {
                self.is_changing = false;
                changes.into_iter().for_each(|change| self.journal.settle(change, |it| self.state.apply(it)));
                self.reply(key, Ok(done));
            }
            Some(OnCommit::Confirm(keys)) => {
                self.is_confirming = false;
                keys.into_iter().for_each(|key| self.reply(key, Ok(Done::Confirmed)));
            }
            Some(OnCommit::Snapshot) => self.copied = Some(at),
            None => {}
        }
        self.advance();
    }

    fn failed(&mut self, ticket: u64, _: Now) {
        self.give_up(ticket, false);
    }

    fn unconfirmed(&mut self, ticket: u64, _: Now) {
        self.give_up(ticket, true);
    }

    fn trimmed(&mut self, is_done: bool) {
        self.journal.trimmed(is_done);
    }

    fn deadline(&self) -> Option<Monotonic> {
        None
    }

    fn tick(&mut self, _: Now) {}
}
