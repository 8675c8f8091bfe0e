//! Producer ids for this broker's clients. They come from blocks that are durably reserved before their first id is
//! used.
//!
//! Unused ids of a block are lost when the process exits, and when partitions are created. So each broker can tell from an id
//! that it was issued after a partition was created, whichever broker has issued it.

use super::controller_client::ControllerClient;
use async_trait::async_trait;
use chronik_core::ids::{Offset, ProducerId, TopicId};
use chronik_core::metadata::controller::{self, ProducerIdsExhausted};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_replicas::metadata::{MetadataListener, MetadataLog, ProposeError};
use chronik_runtime::{Runtime, lock};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// How long a client waits for the controller before it has to retry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client waits for a new block while the present one has ids left.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Why no id was allocated.
pub type NoProducerId = ProposeError<ProducerIdsExhausted>;

/// Allocates producer ids.
pub struct ProducerIds {
    runtime: Runtime,
    blocks: Arc<Blocks>,
}

struct Blocks {
    log: MetadataLog,
    /// The controller client and this process's broker epoch, in a cluster.
    controller_client: Option<(Arc<ControllerClient>, Offset)>,
    /// An asynchronous lock: the caller that finds the block empty holds it while the next block is reserved, and the
    /// other callers wait for that block.
    block: Mutex<Range<i64>>,
    creations: Arc<Creations>,
}

/// Follows the creation of partitions.
#[derive(Default)]
struct Creations {
    /// For each topic, the first id that was not reserved when its latest partition was created, or when this process started.
    first_ids: std::sync::Mutex<BTreeMap<TopicId, i64>>,
    /// Partitions were created since a block was last requested.
    needs_block: AtomicBool,
}

#[async_trait]
impl MetadataListener for Creations {
    async fn begin(&self, image: &Arc<Image>) {
        *lock(&self.first_ids) = image.topics().map(|topic| (topic.id, image.next_producer_id())).collect();
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        let mut first_ids = lock(&self.first_ids);
        for change in &delta.changes {
            match change {
                Change::TopicCreated(id) | Change::PartitionAdded { topic: id, .. }
                    if image.topic_by_id(*id).is_some_and(|topic| !topic.internal) =>
                {
                    first_ids.insert(*id, image.next_producer_id());
                    self.needs_block.store(true, Ordering::Relaxed);
                }
                Change::TopicDeleted(topic) => drop(first_ids.remove(&topic.id)),
                _ => {}
            }
        }
    }
}

impl ProducerIds {
    /// `controller_client` is the client and this process's broker epoch, in a cluster.
    pub fn new(runtime: Runtime, log: MetadataLog, controller_client: Option<(Arc<ControllerClient>, Offset)>) -> Self {
        let blocks = Blocks { log, controller_client, block: Mutex::new(0..0), creations: Arc::default() };
        Self { runtime, blocks: Arc::new(blocks) }
    }

    /// Must listen to the metadata for [`Self::is_newer_than`].
    pub fn listener(&self) -> Arc<dyn MetadataListener> {
        self.blocks.creations.clone()
    }

    /// Whether this cluster is known to have issued the id after all partitions of the topic were created.
    pub fn is_newer_than(&self, producer: ProducerId, topic: TopicId) -> bool {
        let first = lock(&self.blocks.creations.first_ids).get(&topic).copied();
        first.is_some_and(|first| (first..self.blocks.log.image().next_producer_id()).contains(&producer.0))
    }

    /// Returns an unused id.
    ///
    /// A task of its own holds the lock. The caller is a client's request, which may have to wait until earlier requests of
    /// its connection are answered, and would keep the ids from all other clients.
    pub async fn next(&self) -> Result<ProducerId, NoProducerId> {
        let blocks = self.blocks.clone();
        let given = self.runtime.spawn_with_result(async move { blocks.next().await });
        given.await.unwrap_or_else(|_| Err(ProposeError::NotNow("the broker is stopping".into())))
    }
}

impl Blocks {
    async fn next(&self) -> Result<ProducerId, NoProducerId> {
        let mut block = self.block.lock().await;
        let needs_block = self.creations.needs_block.swap(false, Ordering::Relaxed);
        if block.is_empty() {
            *block = self.reserve(REQUEST_TIMEOUT).await?;
        } else if needs_block {
            // Without a controller, the present block is used further. Its ids count as older than the new partitions.
            if let Ok(reserved) = self.reserve(RENEWAL_TIMEOUT).await {
                *block = reserved;
            }
        }
        let id = block.start;
        block.start += 1;
        Ok(ProducerId(id))
    }

    async fn reserve(&self, timeout: Duration) -> Result<Range<i64>, NoProducerId> {
        let reserved = match &self.controller_client {
            None => self.log.propose(controller::reserve_producer_ids).await?,
            Some((controller_client, broker_epoch)) => {
                let request = Request::AllocateProducerIds { broker_epoch: *broker_epoch };
                match controller_client.send(&request, timeout).await {
                    Ok(Answer::ProducerIds(block)) => block,
                    Ok(Answer::Refused(RequestError::ProducerIdsExhausted)) => {
                        return Err(ProposeError::Refused(ProducerIdsExhausted));
                    }
                    Ok(Answer::Refused(why)) => return Err(ProposeError::NotNow(why.to_string())),
                    Ok(other) => return Err(ProposeError::NotNow(format!("unexpected answer: {other:?}"))),
                    Err(why) => return Err(ProposeError::NotNow(why.to_string())),
                }
            }
        };
        Ok(reserved.first.0..reserved.first.0 + reserved.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::NodeId;
    use chronik_core::metadata::ClusterDefaults;
    use chronik_core::wal::WalEngine;
    use chronik_replicas::metadata::Options;
    use chronik_runtime::clock::Clock;
    use chronik_storage_memory::MemoryEngine;
    use std::collections::BTreeSet;
    use std::task::{Context, Waker};

    fn runtime() -> Runtime {
        Runtime::tokio(Clock::start()).expect("a thread")
    }

    fn engine() -> Arc<dyn WalEngine> {
        Arc::new(MemoryEngine::new(256 << 20))
    }

    async fn open(engine: &Arc<dyn WalEngine>) -> MetadataLog {
        let options = Options::new(NodeId(1), ClusterDefaults::default());
        MetadataLog::open(engine.clone(), options, runtime()).await.expect("the log opens")
    }

    #[tokio::test]
    async fn producer_ids_survive_restarts_without_repeating() {
        let engine = engine();
        let mut given = BTreeSet::new();
        for _ in 0..3 {
            let log = open(&engine).await;
            let ids = ProducerIds::new(runtime(), log.clone(), None);
            for _ in 0..1_500 {
                assert!(given.insert(ids.next().await.expect("there are many")), "given out twice");
            }
            log.close().await;
        }
    }

    #[tokio::test]
    async fn a_request_that_is_not_polled_keeps_no_producer_ids_from_others() {
        let log = open(&engine()).await;
        let ids = ProducerIds::new(runtime(), log.clone(), None);
        let mut unpolled = Box::pin(ids.next());
        assert!(unpolled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let other = tokio::time::timeout(Duration::from_secs(60), ids.next()).await;
        assert!(other.is_ok_and(|given| given.is_ok()));
        assert!(unpolled.await.is_ok());
        log.close().await;
    }
}
