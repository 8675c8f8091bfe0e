//! The state of a transactional id.

use super::resolution::Start;
use crate::ids::ProducerId;
use crate::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// The greatest epoch. Clients never get it, so that the coordinator can always fence a producer.
pub const EPOCH_MAX: i16 = i16::MAX;

/// The state of a transactional id's last transaction, with Kafka's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// There was no transaction since the producer was initialised.
    #[default]
    Empty,
    Ongoing,
    /// The decision is final, and the markers are being written.
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl State {
    pub const ALL: [State; 6] = [
        State::Empty,
        State::Ongoing,
        State::PrepareCommit,
        State::PrepareAbort,
        State::CompleteCommit,
        State::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether markers are being written, and for which decision.
    pub fn prepares(self) -> Option<Decision> {
        match self {
            State::PrepareCommit => Some(Decision::Commit),
            State::PrepareAbort => Some(Decision::Abort),
            _ => None,
        }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Commit,
    Abort,
}

/// A set of partitions, by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions(BTreeMap<String, BTreeSet<i32>>);

impl Partitions {
    pub fn insert(&mut self, topic: &str, partition: i32) {
        match self.0.get_mut(topic) {
            Some(partitions) => drop(partitions.insert(partition)),
            None => drop(self.0.insert(topic.to_owned(), BTreeSet::from([partition]))),
        }
    }

    pub fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.0.remove(topic);
            }
        }
    }

    pub fn contains(&self, topic: &str, partition: i32) -> bool {
        self.0.get(topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    pub fn contains_all(&self, others: &Partitions) -> bool {
        others.iter().all(|(topic, partition)| self.contains(topic, partition))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, i32)> {
        self.0.iter().flat_map(|(topic, partitions)| partitions.iter().map(|at| (topic.as_str(), *at)))
    }

    pub fn topics(&self) -> impl ExactSizeIterator<Item = (&str, &BTreeSet<i32>)> {
        self.0.iter().map(|(topic, partitions)| (topic.as_str(), partitions))
    }
}

impl<'a> FromIterator<(&'a str, i32)> for Partitions {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32)>>(partitions: I) -> Self {
        let mut all = Self::default();
        partitions.into_iter().for_each(|(topic, partition)| all.insert(topic, partition));
        all
    }
}

/// By topic and partition.
pub type Starts = BTreeMap<String, BTreeMap<i32, Start>>;

/// A transactional id: its producer and its last transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: ProducerId,
    /// The producer id before the last change of the state. A repeated request may still use it.
    pub previous_producer: ProducerId,
    /// The producer id that replaces this one when the transaction is complete, because the epochs are used up.
    pub next_producer: ProducerId,
    pub epoch: i16,
    /// The epoch before the last increase that the client has requested. A repeated request still has it.
    pub last_epoch: i16,
    /// Whether the record of this state has `last_epoch`. The coordinator sets it for each write.
    pub is_last_epoch_stored: bool,
    pub timeout_ms: i32,
    pub state: State,
    /// The partitions of the ongoing transaction, or of the one that is being completed.
    pub partitions: Partitions,
    /// −1 without a transaction.
    pub started: Timestamp,
    pub updated: Timestamp,
    /// The client's level of `transaction.version`: from 2 on, each transaction ends with a new epoch.
    pub client_version: i16,
    /// Where the last transaction began, if its client has V1. An ongoing one may lack some.
    pub starts: Starts,
    /// `__transaction_state` may have lost later states of this id. So partitions may know higher epochs of its producer.
    pub is_outdated: bool,
}

impl Transaction {
    /// A transactional id whose producer was never initialised.
    pub fn new(producer: ProducerId, timeout_ms: i32) -> Self {
        Self {
            producer,
            previous_producer: ProducerId::NONE,
            next_producer: ProducerId::NONE,
            epoch: -1,
            last_epoch: -1,
            is_last_epoch_stored: false,
            timeout_ms,
            state: State::Empty,
            partitions: Partitions::default(),
            started: Timestamp::NONE,
            updated: Timestamp::NONE,
            client_version: 0,
            starts: Starts::new(),
            is_outdated: false,
        }
    }

    /// Whether the producer needs a new id before its epoch can increase.
    pub fn is_exhausted(&self) -> bool {
        is_exhausted(self.epoch)
    }

    /// Whether the next producer that is initialised needs an unused producer id.
    pub fn needs_producer_id(&self) -> bool {
        self.is_outdated || self.is_exhausted()
    }
}

pub fn is_exhausted(epoch: i16) -> bool {
    epoch >= EPOCH_MAX - 1
}
