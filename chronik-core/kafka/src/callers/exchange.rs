//! Carries the requests of callers between nodes, on the replication plane.
//!
//! A request ends with its answer, when its sender abandons it, or with the session between the two nodes. So the serving node
//! needs no timer, and a fetch that waits costs nothing until it has records. A second copy of a request is dropped.

use super::serving::{Admitted, holding};
use super::{Caller, CallerError, CallerRequests, Slices};
use crate::broker::Broker;
use bytes::{Buf, Bytes};
use chronik_cluster::quorum::node::Copies;
use chronik_core::ids::NodeId;
use chronik_core::time::Monotonic;
use chronik_proto_cluster::calls::{self, ANSWERED, BUSY, LOST, NOT_SERVING, REFUSED};
use chronik_proto_cluster::frames::{ABANDON, CALL, CALLED};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::lock;
use chronik_runtime::memory_budget::MemoryBudget;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::oneshot;

/// What each of the two queues to a node lets into its lanes. The rest waits before the lanes, so that it does not delay
/// replication. A larger frame is sent alone. Their memory is counted in the node's budgets already.
const QUEUE_BYTES: usize = 4 << 20;

/// Sends frames to other nodes.
pub trait CallChannel: Send + Sync + 'static {
    /// Queues a frame. Those with the same number keep their order. Returns false if it will not be sent.
    fn send(&self, to: NodeId, kind: u8, number: u64, body: Slices) -> bool;
}

/// The requests between this node and all others.
pub struct Exchange {
    channel: Arc<dyn CallChannel>,
    /// Set when this node serves callers.
    broker: OnceLock<Weak<Broker>>,
    next_number: AtomicU64,
    /// No frame is sent under these locks.
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    copies: Mutex<Copies>,
}

/// The requests of one session. Dropping a sender ends its request.
struct Peer {
    queue: MemoryBudget,
    /// For the responses of fetches. One write can cause a thousand, and other writes must not wait for them.
    fetch_queue: MemoryBudget,
    asked: BTreeMap<u64, oneshot::Sender<Bytes>>,
    served: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Exchange {
    /// `first_number` must be random, so that the requests of a new process are not taken for copies.
    pub fn new(channel: Arc<dyn CallChannel>, first_number: u64) -> Arc<Self> {
        Arc::new(Self {
            channel,
            broker: OnceLock::new(),
            next_number: AtomicU64::new(first_number),
            peers: Mutex::default(),
            copies: Mutex::default(),
        })
    }

    pub(super) fn serve_with(&self, broker: &Arc<Broker>) {
        self.broker.get_or_init(|| Arc::downgrade(broker));
    }

    fn with_peer<T>(&self, node: NodeId, change: impl FnOnce(&mut Peer) -> T) -> T {
        let new = || Peer {
            queue: MemoryBudget::new(QUEUE_BYTES),
            fetch_queue: MemoryBudget::new(QUEUE_BYTES),
            asked: BTreeMap::new(),
            served: BTreeMap::new(),
        };
        change(lock(&self.peers).entry(node).or_insert_with(new))
    }

    /// Takes a frame of another node. Does not block.
    pub fn receive(self: &Arc<Self>, from: NodeId, kind: u8, number: u64, body: Bytes) {
        match kind {
            CALL if lock(&self.copies).is_copy(from, number) => {}
            CALL => match self.admit(from, body) {
                Ok((broker, admitted)) => self.serve(broker, from, number, admitted),
                Err(error) => self.fail(from, number, &error),
            },
            CALLED => {
                if let Some(asker) = self.with_peer(from, |peer| peer.asked.remove(&number)) {
                    // The caller may have left just now.
                    let _ = asker.send(body);
                }
            }
            _ => drop(self.with_peer(from, |peer| peer.served.remove(&number))),
        }
    }

    /// Ends the requests in both directions. Their frames may be lost.
    pub fn session_ended(&self, peer: NodeId) {
        let ended = lock(&self.peers).remove(&peer);
        drop(ended);
    }

    /// Sends a request, and returns its response.
    pub(super) async fn call(
        &self,
        requests: &CallerRequests,
        node: NodeId,
        frame: Slices,
        deadline: Monotonic,
    ) -> Result<Bytes, CallerError> {
        let Caller { identity, peer, listener, .. } = &requests.caller;
        let caller = calls::Caller {
            principal: identity.principal.to_string(),
            method: identity.method.name().to_owned(),
            peer: peer.to_string(),
            listener: listener.clone(),
            kafka_listener: requests.kafka_listener.clone(),
        };
        let runtime = &requests.broker.runtime;
        let queue = self.with_peer(node, |peer| peer.queue.clone());
        let permit = queue.take(frame.iter().map(Bytes::len).sum());
        let permit = runtime.timeout_at(deadline, permit).await.or(Err(CallerError::Busy(node)))?;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        // Before the frame is queued, so that the end of its session is not missed.
        self.with_peer(node, |peer| peer.asked.insert(number, sender));
        let mut asked = Asked { exchange: self, node, number, is_pending: false };
        if !self.channel.send(node, CALL, number, body(caller.to_bytes(), frame, permit)) {
            return Err(CallerError::Unreachable(node));
        }
        asked.is_pending = true;
        let Ok(Ok(mut answer)) = runtime.timeout_at(deadline, answer).await else {
            return Err(CallerError::Lost(node));
        };
        asked.is_pending = false;
        match answer.try_get_u8() {
            Ok(ANSWERED) => Ok(answer),
            Ok(NOT_SERVING) => Err(CallerError::Unreachable(node)),
            Ok(BUSY) => Err(CallerError::Busy(node)),
            Ok(REFUSED) => Err(CallerError::Refused(node, String::from_utf8_lossy(&answer).into_owned())),
            _ => Err(CallerError::Lost(node)),
        }
    }

    /// The answer does not have the node of an error.
    fn admit(&self, from: NodeId, mut body: Bytes) -> Result<(Arc<Broker>, Admitted), CallerError> {
        let broker = self.broker.get().and_then(Weak::upgrade).ok_or(CallerError::Unreachable(from))?;
        let sent = calls::Caller::split_from(&mut body).unwrap_or_default();
        let method = AuthenticationMethod::of_name(&sent.method);
        let (Ok(principal), Some(method), Ok(peer)) = (sent.principal.parse(), method, sent.peer.parse()) else {
            return Err(CallerError::Refused(from, "it names no valid caller".to_owned()));
        };
        let identity = Arc::new(Identity { principal, method });
        // The Kafka request has the client id.
        let caller = Caller { identity, peer, listener: sent.listener, client_id: None };
        let admitted = broker.callers.admit(&broker, &caller, &sent.kafka_listener, body)?;
        Ok((broker, admitted))
    }

    fn serve(self: &Arc<Self>, broker: Arc<Broker>, from: NodeId, number: u64, admitted: Admitted) {
        let (wanted, abandoned) = oneshot::channel();
        let is_fetch = admitted.is_fetch();
        let queue = self.with_peer(from, |peer| {
            peer.served.insert(number, wanted);
            if is_fetch { peer.fetch_queue.clone() } else { peer.queue.clone() }
        });
        let exchange = self.clone();
        broker.runtime.clone().spawn(async move {
            let answering = async {
                let response = admitted.respond().await?;
                let permit = queue.take(response.bytes()).await;
                let memory = broker.callers.hold_response(&broker, response.bytes(), is_fetch)?;
                let answer = body(Bytes::from_static(&[ANSWERED]), response.read().await?, (permit, memory));
                exchange.channel.send(from, CALLED, number, answer).then_some(()).ok_or(CallerError::Lost(from))
            };
            let answered = tokio::select! {
                biased;
                _ = abandoned => return,
                answered = answering => answered,
            };
            exchange.with_peer(from, |peer| peer.served.remove(&number));
            if let Err(error) = answered {
                exchange.fail(from, number, &error);
            }
        });
    }

    fn fail(&self, to: NodeId, number: u64, error: &CallerError) {
        let answer = match error {
            CallerError::Unreachable(_) => vec![NOT_SERVING],
            CallerError::Busy(_) => vec![BUSY],
            CallerError::Refused(_, why) => [&[REFUSED], why.as_bytes()].concat(),
            _ => vec![LOST],
        };
        self.channel.send(to, CALLED, number, Slices::from_elem(answer.into(), 1));
    }
}

/// The body of a frame. `held` is dropped when the transport has sent its last slice.
fn body(head: Bytes, mut rest: Slices, held: impl Send + 'static) -> Slices {
    rest.insert(0, head);
    rest.retain(|part| !part.is_empty());
    if let Some(last) = rest.last_mut() {
        *last = holding(std::mem::take(last), held);
    }
    rest
}

/// Ends a request on both nodes when its caller no longer waits.
struct Asked<'a> {
    exchange: &'a Exchange,
    node: NodeId,
    number: u64,
    /// The other node may still serve it.
    is_pending: bool,
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.exchange.with_peer(self.node, |peer| peer.asked.remove(&self.number));
        if self.is_pending {
            self.exchange.channel.send(self.node, ABANDON, self.number, Slices::new());
        }
    }
}
