//! The idempotent producers with which a node writes for all of its callers. They are few, since each producer id takes memory in
//! each replica that it writes to.
//!
//! **Invariant: a sequence number of an epoch is used for one batch only.** A partition takes another batch with that number for
//! a retry: it reports success, and stores nothing. So a producer serves one request at a time, and begins a new epoch unless all
//! batches of its request were stored. That includes a request that is dropped because its client has left.

use crate::records::refusal::{Refusal, code};
use chronik_core::batch::{Batch, Builder, sequence_after};
use chronik_core::ids::{NodeId, ProducerId};
use chronik_host::kafka::callers::CallerRequests;
use chronik_host::runtime::lock;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The requests that write to the same leader at the same time, and those that write to several leaders. With 5 ms for each,
/// that is 12,800 in a second.
const OF_LEADER_MAX: usize = 64;
/// All requests that write at the same time. A leader that does not answer leaves 16 producers for the others.
const PRODUCERS_MAX: usize = 2 * OF_LEADER_MAX + 16;
/// Those that may repeat their batches. The others fail at once, so partitions without a leader cannot occupy all producers.
const REPEATING_MAX: usize = 48;
/// How long a request waits for a producer, and for a new id.
const PRODUCER_WITHIN: Duration = Duration::from_secs(10);
/// A producer that has written to more partitions begins a new epoch, and forgets them. All producers then have 30 MiB.
const SEQUENCES_MAX: usize = 4_096;
const INIT_VERSION: i16 = 4;

struct Producer {
    id: ProducerId,
    epoch: i16,
    /// The next sequence number, by topic and partition.
    sequences: HashMap<(Uuid, i32), i32>,
}

pub struct Producers {
    turns: Semaphore,
    /// Taken before one of `turns`, by the only leader of a request. The lock is held to find an entry.
    turns_of_leaders: Mutex<HashMap<Option<NodeId>, Arc<Semaphore>>>,
    repeating: Semaphore,
    /// The last one is used first, so a node with few requests needs few ids. The lock is held to take or add one.
    idle: Mutex<Vec<Producer>>,
}

impl Default for Producers {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(PRODUCERS_MAX),
            turns_of_leaders: Mutex::default(),
            repeating: Semaphore::new(REPEATING_MAX),
            idle: Mutex::default(),
        }
    }
}

/// A producer that serves one request.
pub struct Lease<'p> {
    producer: Producer,
    /// The batches that have a sequence number, and are not known to be stored.
    unconfirmed: usize,
    is_fenced: bool,
    pool: &'p Producers,
    repeating: Option<SemaphorePermit<'p>>,
    _turns: (OwnedSemaphorePermit, SemaphorePermit<'p>),
}

impl Producers {
    /// `topic` is for errors. `only_leader` is `None` for a request with several leaders.
    pub async fn lease(
        &self,
        requests: &CallerRequests,
        topic: &str,
        only_leader: Option<NodeId>,
    ) -> Result<Lease<'_>, Refusal> {
        let new = || Arc::new(Semaphore::new(OF_LEADER_MAX));
        let of_leader = lock(&self.turns_of_leaders).entry(only_leader).or_insert_with(new).clone();
        let waiting = async { Some((of_leader.acquire_owned().await.ok()?, self.turns.acquire().await.ok()?)) };
        let Ok(Some(turns)) = tokio::time::timeout(PRODUCER_WITHIN, waiting).await else {
            let why = format!(
                "Nothing is stored: at least {OF_LEADER_MAX} other writes of this node wait for their leaders."
            );
            return Err(Refusal::new(code::RETRY, format!("{why} Try again, and see `chronik cluster status`.")));
        };
        let idle = lock(&self.idle).pop();
        let producer = match idle {
            Some(producer) => producer,
            None => {
                let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
                let given = requests.send(requests.broker.node, &request, INIT_VERSION, PRODUCER_WITHIN).await?;
                if given.error_code != 0 {
                    return Err(Refusal::kafka(ErrorCode(given.error_code), None, topic));
                }
                Producer { id: ProducerId(given.producer_id), epoch: given.producer_epoch, sequences: HashMap::new() }
            }
        };
        Ok(Lease { producer, unconfirmed: 0, is_fenced: false, pool: self, repeating: None, _turns: turns })
    }
}

impl Lease<'_> {
    /// Gives a batch the next sequence numbers of its partition.
    pub fn number(&mut self, topic: Uuid, partition: i32, builder: Builder) -> Batch {
        let Producer { id, epoch, sequences } = &mut self.producer;
        let next = sequences.entry((topic, partition)).or_default();
        let batch = builder.idempotent(*id, *epoch, *next).build();
        *next = sequence_after(*next, batch.header.records_count);
        self.unconfirmed += 1;
        batch
    }

    /// Notes that a batch is stored.
    pub fn confirm(&mut self) {
        self.unconfirmed -= 1;
    }

    /// Whether the request may keep its producer for further attempts.
    pub fn may_repeat(&mut self) -> bool {
        self.repeating = self.repeating.take().or_else(|| self.pool.repeating.try_acquire().ok());
        self.repeating.is_some()
    }

    /// Gives up the id, because another client has written with it.
    pub fn fence(&mut self) {
        self.is_fenced = true;
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let Producer { id, mut epoch, .. } = self.producer;
        let mut sequences = std::mem::take(&mut self.producer.sequences);
        if self.unconfirmed > 0 || sequences.len() > SEQUENCES_MAX {
            epoch += 1;
            sequences = HashMap::new();
        }
        if !self.is_fenced && epoch < i16::MAX {
            lock(&self.pool.idle).push(Producer { id, epoch, sequences });
        }
    }
}
