//! The idempotent producers with which a node writes for all of its callers. They are few, since each producer id takes memory in
//! each replica that it writes to.
//!
//! **Invariant: a sequence number of an epoch is used for one batch only.** A partition takes another batch with that number for
//! a retry: it reports success, and stores nothing. So a producer serves one request at a time, and begins a new epoch unless all
//! batches of its request were stored. That includes a request that is dropped because its client has left.

use crate::records::refusal::{Refusal, code};
use chronik_core::batch::{Batch, Builder, sequence_after};
use chronik_core::ids::{NodeId, ProducerId};
use chronik_kafka::callers::CallerRequests;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_runtime::lock;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The requests that write to the same leaders at the same time. With 5 ms for each, that is 12,800 in a second.
const OF_LEADERS_MAX: usize = 64;
/// The requests that write at the same time, without those that use the reserve.
const SHARED_MAX: usize = 2 * OF_LEADERS_MAX;
/// Requests to the same leaders take only a part of the reserve. So leaders that do not answer leave producers for the others.
/// One such leader is in many sets, so the requests for a single leader have a reserve of their own.
const RESERVE_MAX: usize = 32;
const RESERVE_OF_LEADERS_MAX: usize = 4;
/// Those that may repeat their batches. The others fail at once, so partitions without a leader cannot occupy all producers.
const REPEATING_MAX: usize = 48;
/// How long a request waits for a producer, and for a new id.
const PRODUCER_WITHIN: Duration = Duration::from_secs(10);
/// A producer that has written to more partitions begins a new epoch, and forgets them. All producers then have 40 MiB.
const SEQUENCES_MAX: usize = 4_096;
const INIT_VERSION: i16 = 4;

struct Producer {
    id: ProducerId,
    epoch: i16,
    /// The next sequence number, by topic and partition.
    sequences: HashMap<(Uuid, i32), i32>,
}

/// The leaders of a request. `None` stands for a partition without one.
pub type Leaders = BTreeSet<Option<NodeId>>;

/// The permits of the requests to the same leaders, and their part of the reserve.
type OwnPermits = [Arc<Semaphore>; 2];

/// A request's right to use a producer.
type ProducerPermit<'p> = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>, SemaphorePermit<'p>);

pub struct Producers {
    shared: Semaphore,
    /// For one leader, and for several.
    reserves: [Semaphore; 2],
    /// For the leaders of the present requests. The lock is held to find an entry.
    permits_of_leaders: Mutex<HashMap<Leaders, OwnPermits>>,
    repeating: Semaphore,
    /// The last one is used first, so a node with few requests needs few ids. The lock is held to take or add one.
    idle: Mutex<Vec<Producer>>,
}

impl Default for Producers {
    fn default() -> Self {
        Self {
            shared: Semaphore::new(SHARED_MAX),
            reserves: [RESERVE_MAX; 2].map(Semaphore::new),
            permits_of_leaders: Mutex::default(),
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
    _permit: ProducerPermit<'p>,
}

impl Producers {
    async fn permit(&self, leaders: Leaders) -> Option<ProducerPermit<'_>> {
        let reserve = &self.reserves[usize::from(leaders.len() > 1)];
        let [own, own_reserve] = {
            let mut all = lock(&self.permits_of_leaders);
            if !all.contains_key(&leaders) {
                all.retain(|_, [permits, _]| Arc::strong_count(permits) > 1);
            }
            let new = || [OF_LEADERS_MAX, RESERVE_OF_LEADERS_MAX].map(|count| Arc::new(Semaphore::new(count)));
            all.entry(leaders).or_insert_with(new).clone()
        };
        let own = own.acquire_owned().await.ok()?;
        let of_reserve = async { Some((own_reserve.acquire_owned().await.ok()?, reserve.acquire().await.ok()?)) };
        tokio::select! {
            biased;
            shared = self.shared.acquire() => Some((own, None, shared.ok()?)),
            reserved = of_reserve => reserved.map(|(own_reserve, reserve)| (own, Some(own_reserve), reserve)),
        }
    }

    /// `topic` is for errors.
    pub(crate) async fn lease(
        &self,
        requests: &CallerRequests,
        topic: &str,
        leaders: Leaders,
    ) -> Result<Lease<'_>, Refusal> {
        let Ok(Some(permit)) = tokio::time::timeout(PRODUCER_WITHIN, self.permit(leaders)).await else {
            let why = format!(
                "Nothing is stored: at least {OF_LEADERS_MAX} other writes of this node wait for their leaders."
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
        Ok(Lease { producer, unconfirmed: 0, is_fenced: false, pool: self, repeating: None, _permit: permit })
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

    /// Records that a batch is stored.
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn leaders_that_hang_leave_permits_for_the_others() {
        let producers = Producers::default();
        let permit =
            |leaders: &[i32]| producers.permit(leaders.iter().map(|id| Some(NodeId(*id))).collect()).now_or_never();
        let with_hung: [&[i32]; 6] = [&[1], &[2], &[1, 2], &[1, 3], &[2, 3], &[1, 2, 3]];
        let held = Vec::from_iter(with_hung.iter().flat_map(|leaders| (0..200).filter_map(|_| permit(leaders))));
        assert_eq!(held.len(), SHARED_MAX + 4 * RESERVE_OF_LEADERS_MAX);
        assert!(permit(&[3]).is_some() && permit(&[3, 4]).is_some() && permit(&[1]).is_none());
        let _more = Vec::from_iter((5..50).flat_map(|other| (0..10).filter_map(move |_| permit(&[1, other]))));
        assert!(permit(&[3]).is_some());
    }
}
