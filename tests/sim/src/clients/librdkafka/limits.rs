//! The faults that a broker does not recognise. There, a client without KIP-890 has the same limits as with Kafka.
//!
//! | Situation | Exception |
//! |---|---|
//! | A request arrives after its transaction has ended. The process has no later request of that kind and epoch: of batches, none that it has accepted. For batches and offsets, the FIN has not arrived either | The request never arrives |
//! | An idempotent producer takes a new epoch after its own time-out | The batches that it had sent may be stored twice |
//! | An InitProducerId arrives after a later one. It has no identity, or the process has no later one with that identity | The producer may be fenced |
//! | An InitProducerId with an identity is repeated after a lost answer. A coordinator that has loaded its state since cannot recognise it | The producer may be fenced |
//! | A transaction reaches its time limit, also by a wrong clock | The producer may be fenced |
//! | A partition has had an unclean election, which aborts its transactions | The producer may be fenced |

use super::coordinators::{HasCode, Kind};
use super::partition::Batch;
use crate::rt::{Process, Sim};
use crate::scenario::Fault;
use crate::simulation::Simulation;
use chronik_core::ids::{LeaderEpoch, TopicId};
use chronik_core::txn::Identity;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::ErrorCode;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// librdkafka's default.
pub(super) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Two wall clocks that have not jumped differ by less than this during a run.
const CLOCKS_APART_MAX: Duration = Duration::from_secs(10);

/// A request. They are numbered in the order in which they were sent.
#[derive(Clone, Copy)]
struct Sent {
    number: u64,
    kind: Kind,
    identity: Identity,
    to: Process,
}

/// The requests of an application's producers.
struct History {
    sent: u64,
    identity: Identity,
    /// The requests up to this one belong to transactions whose EndTxn was sent.
    ending: u64,
    /// The same for transactions whose EndTxn was answered.
    ended: u64,
    /// The latest request of each kind that a process knows.
    known: BTreeMap<(Process, Kind), Sent>,
    /// The latest InitProducerId that has arrived anywhere.
    last_initialise: u64,
    has_late_initialise: bool,
    /// How many InitProducerId requests with the present identity have arrived.
    initialises_arrived: u64,
    /// No open transaction is older. A late request may begin the next one as soon as the previous one has ended.
    open_since: Duration,
    ending_since: Duration,
    /// The unclean elections that have explained an error, by topic, partition and epoch.
    used_elections: BTreeSet<(TopicId, usize, LeaderEpoch)>,
}

impl History {
    fn record(&mut self, sent: Sent) {
        let known = self.known.entry((sent.to, sent.kind)).or_insert(sent);
        if known.number < sent.number {
            *known = sent;
        }
    }

    /// Whether its broker can see that the producer has continued on a newer connection.
    fn is_overtaken(&self, sent: Sent) -> bool {
        let is_later = |known: &Sent| known.number > sent.number && known.identity == sent.identity;
        sent.identity != Identity::NONE && self.known.get(&(sent.to, sent.kind)).is_some_and(is_later)
    }

    /// To be called when an InitProducerId arrives, and when it is answered: it may have waited for its coordinator.
    fn record_initialise(&mut self, sent: Sent) {
        self.has_late_initialise |= sent.number < self.last_initialise && !self.is_overtaken(sent);
        self.last_initialise = self.last_initialise.max(sent.number);
    }
}

#[derive(Clone)]
pub(super) struct Limits {
    simulation: Rc<Simulation>,
    history: Rc<RefCell<History>>,
}

impl Limits {
    pub fn new(simulation: Rc<Simulation>) -> Self {
        let now = simulation.sim.elapsed();
        let history = History {
            sent: 0,
            identity: Identity::NONE,
            ending: 0,
            ended: 0,
            known: BTreeMap::new(),
            last_initialise: 0,
            has_late_initialise: false,
            initialises_arrived: 0,
            open_since: now,
            ending_since: now,
            used_elections: BTreeSet::new(),
        };
        Self { simulation, history: Rc::new(RefCell::new(history)) }
    }

    fn sim(&self) -> &Sim {
        &self.simulation.sim
    }

    pub fn initialised(&self, identity: Identity) {
        let mut history = self.history.borrow_mut();
        history.identity = identity;
        history.initialises_arrived = 0;
        history.open_since = self.sim().elapsed();
    }

    /// The producer sends the first EndTxn of a transaction.
    pub fn begin_end(&self) {
        let mut history = self.history.borrow_mut();
        history.ending = history.sent;
        history.ending_since = self.sim().elapsed();
    }

    pub fn ended(&self) {
        let mut history = self.history.borrow_mut();
        history.ended = history.sent;
        history.open_since = history.ending_since;
    }

    /// Numbers a request. The result is the last argument of `Client::begin`.
    pub fn watch<R: HasCode>(
        &self,
        kind: Kind,
        identity: Identity,
        to: Process,
    ) -> impl FnOnce(&Broker, bool) -> Option<Box<dyn FnOnce(R)>> + use<R> {
        self.history.borrow_mut().sent += 1;
        let sent = Sent { number: self.history.borrow().sent, kind, identity, to };
        let limits = self.clone();
        move |_, is_abandoned| {
            if !limits.may_arrive(sent, is_abandoned) {
                return None;
            }
            Some(Box::new(move |response: R| match kind {
                Kind::Produce if response.code() == ErrorCode::NONE => limits.history.borrow_mut().record(sent),
                Kind::Initialise => limits.history.borrow_mut().record_initialise(sent),
                _ => {}
            }))
        }
    }

    /// Decides about a request that has reached its broker.
    fn may_arrive(&self, sent: Sent, is_abandoned: bool) -> bool {
        let mut history = self.history.borrow_mut();
        if sent.kind != Kind::Produce {
            history.record(sent);
        }
        if sent.kind == Kind::Initialise {
            history.record_initialise(sent);
            if sent.identity != Identity::NONE && sent.identity == history.identity {
                history.initialises_arrived += 1;
            }
            return true;
        }
        let last_late = if sent.kind == Kind::End { history.ended } else { history.ending };
        if sent.number > last_late {
            return true;
        }
        let is_recognisable = sent.identity != history.identity
            || history.is_overtaken(sent)
            || (is_abandoned && matches!(sent.kind, Kind::Produce | Kind::CommitOffsets));
        let what = match sent.kind {
            _ if !is_recognisable => "librdkafka: late request withheld",
            Kind::End => "librdkafka: late EndTxn",
            Kind::Produce => "librdkafka: late Produce",
            Kind::CommitOffsets => "librdkafka: late TxnOffsetCommit",
            _ => "librdkafka: late addition to a transaction",
        };
        self.sim().log(|| format!("{what}: {:?}, epoch {}", sent.kind, sent.identity.epoch));
        self.simulation.rules.borrow_mut().count(what);
        is_recognisable
    }

    /// These batches get new numbers after a time-out of their producer.
    pub fn allow_duplicates<'a>(&self, waiting: impl Iterator<Item = &'a Batch>) {
        let mut ledger = self.simulation.ledger.borrow_mut();
        waiting.filter(|batch| batch.was_sent).for_each(|batch| ledger.entry(batch.entry).may_repeat = true);
    }

    /// The cause of a fatal error, if it has one. Each late InitProducerId and each unclean election explains one error.
    pub fn cause_of(&self, code: ErrorCode) -> Option<&'static str> {
        if !matches!(code, ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH) {
            return None;
        }
        let mut history = self.history.borrow_mut();
        if std::mem::take(&mut history.has_late_initialise) {
            return Some("librdkafka: fenced by a late InitProducerId");
        }
        if history.initialises_arrived > 1 {
            return Some("librdkafka: fenced by its repeated InitProducerId");
        }
        for topic in self.simulation.image().iter().flat_map(|image| image.topics()) {
            let epochs = topic.partitions.iter().map(|state| state.unclean_epoch).enumerate();
            let mut elections = epochs.filter_map(|(index, epoch)| Some((topic.id, index, epoch?)));
            if elections.any(|election| history.used_elections.insert(election)) {
                return Some("librdkafka: fenced after an unclean election");
            }
        }
        let is_old = self.sim().elapsed() + CLOCKS_APART_MAX >= history.open_since + TRANSACTION_TIMEOUT;
        let clocks_jump = self.simulation.scenario.faults.contains(&Fault::JumpClock);
        (is_old || clocks_jump).then_some("librdkafka: fenced after the transaction's time limit")
    }
}
