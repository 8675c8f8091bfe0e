//! Hands the request of a caller to its handler, on the node that serves it.
//!
//! **Memory.** Requests and responses take from the same budgets as those of Kafka's listeners, and never wait for them: a caller
//! holds the memory of its own request meanwhile, so two nodes could wait for each other. Fetches get at most half of each
//! budget. So readers that wait, or that do not read, leave room for writers and for Kafka's clients.

use super::{Caller, CallerError, Exchange, Pause, PauseKey, Slices, without_prefix};
use crate::answer::{Answer, Close, Dispatch, Encoded};
use crate::broker::Broker;
use crate::context::{ConnectionContext, ListenerContext, NO_CONNECTION};
use crate::dispatch::Dispatcher;
use crate::file_parts;
use crate::quotas::UsageTable;
use bytes::Bytes;
use chronik_config::{Limits, Listener};
use chronik_core::ids::NodeId;
use chronik_proto_kafka::api::fetch::FetchRequest;
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{Part, Request};
use chronik_runtime::identity::AuthenticationMethod;
use chronik_runtime::memory_budget::{MemoryBudget, MemoryPermit};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// Counted for each request besides its frame: its task and the state of its handler. So the budgets also bound their number.
const REQUEST_STATE_BYTES: usize = 4 << 10;
/// Counted for each byte of a fetch. A partition has 33 bytes in the request, and up to about 500 while the fetch waits.
const FETCH_MEMORY_PER_BYTE: usize = 16;
/// For requests, and as much for responses, while the node's budget is full. It may be full of the bodies of callers, which need
/// these requests to end, or of the records that a response is copied from. A larger message takes the whole reserve.
const RESERVE_BYTES: usize = 4 << 20;
/// A response up to this size needs no budget. Each caller has only a few, and their number is bounded by its listener.
const SMALL_RESPONSE_BYTES: usize = 4 << 10;

/// What a node has for the requests of all callers.
pub struct Callers {
    /// The node's memory for requests, which all listeners share.
    pub request_memory: MemoryBudget,
    request_reserve: MemoryBudget,
    response_reserve: MemoryBudget,
    /// The parts of the node's budgets that fetches may use, and the size of each.
    fetch_requests: MemoryBudget,
    fetch_responses: MemoryBudget,
    fetch_bytes_max: usize,
    pub(super) pauses: UsageTable<PauseKey, Pause>,
    opened: OnceLock<Opened>,
}

struct Opened {
    listeners: BTreeMap<String, Arc<ListenerContext>>,
    elements_max: usize,
    exchange: Option<Arc<Exchange>>,
}

/// Memory of the part of a budget that fetches may use, and of the budget itself.
pub(super) type Held = [Option<MemoryPermit>; 2];

impl Callers {
    pub(crate) fn new(limits: &Limits) -> Self {
        // Responses use the other half.
        let request_bytes = limits.memory_bytes.as_usize() / 2;
        let fetch_bytes_max = request_bytes / 2;
        Self {
            request_memory: MemoryBudget::new(request_bytes),
            request_reserve: MemoryBudget::new(RESERVE_BYTES),
            response_reserve: MemoryBudget::new(RESERVE_BYTES),
            fetch_requests: MemoryBudget::new(fetch_bytes_max),
            fetch_responses: MemoryBudget::new(fetch_bytes_max),
            // A budget has whole KiB.
            fetch_bytes_max: fetch_bytes_max >> 10 << 10,
            pauses: UsageTable::default(),
            opened: OnceLock::new(),
        }
    }

    /// Begins to serve callers. `elements_max` bounds the arrays of a request. A single broker has no exchange.
    pub fn open(
        broker: &Arc<Broker>,
        listeners: BTreeMap<String, Arc<ListenerContext>>,
        elements_max: usize,
        exchange: Option<Arc<Exchange>>,
    ) {
        let opened = broker.callers.opened.get_or_init(|| Opened { listeners, elements_max, exchange });
        if let Some(exchange) = &opened.exchange {
            exchange.serve_with(broker);
        }
    }

    pub(super) fn exchange(&self) -> Option<&Arc<Exchange>> {
        self.opened.get()?.exchange.as_ref()
    }

    /// Checks the caller, and takes the memory for its request.
    pub(super) fn admit(
        &self,
        broker: &Arc<Broker>,
        caller: &Caller,
        kafka_listener: &str,
        mut frame: Bytes,
    ) -> Result<Admitted, CallerError> {
        let method = caller.identity.method;
        if matches!(method, AuthenticationMethod::Node | AuthenticationMethod::Token) {
            let why = format!("a caller must be a user, and \"{method}\" is not the login of one");
            return Err(CallerError::Refused(broker.node, why));
        }
        let opened = self.opened.get().ok_or(CallerError::Unreachable(broker.node))?;
        let is_fetch = has_key(&frame, FetchRequest::KEY);
        let bytes = REQUEST_STATE_BYTES + frame.len() * if is_fetch { FETCH_MEMORY_PER_BYTE } else { 1 };
        let busy = || CallerError::Busy(broker.node);
        let memory = if is_fetch {
            // It may wait for minutes, and would keep the whole buffer into which it was received.
            frame = Bytes::copy_from_slice(&frame);
            let part = self.fetch_requests.try_take(bytes).ok_or_else(busy)?;
            [Some(part), Some(self.request_memory.try_take(bytes).ok_or_else(busy)?)]
        } else {
            [None, Some(take_or_reserve(&self.request_memory, &self.request_reserve, bytes).ok_or_else(busy)?)]
        };
        // The addresses of another listener would be wrong for the caller.
        let listener = opened.listeners.get(kafka_listener).cloned().unwrap_or_else(|| {
            let config = Listener { name: kafka_listener.to_owned(), ..Listener::default() };
            Arc::new(ListenerContext { config, advertised_host: String::new(), advertised_port: 0 })
        });
        let mut connection = ConnectionContext::new(listener, caller.peer, NO_CONNECTION);
        connection.callers_listener = Some(caller.listener.clone());
        let dispatcher = Dispatcher {
            broker: broker.clone(),
            connection: Arc::new(connection),
            identity: caller.identity.clone(),
            elements_max: opened.elements_max,
            session: None,
            // The sender has chosen the controller if necessary. Forwarding would lose the caller's listener and port.
            forwards_to_controller: false,
        };
        Ok(Admitted { dispatcher, frame, memory })
    }

    /// Takes the memory for a response. Without it, only that of a fetch is given up: other requests have had their effect.
    pub(super) fn hold_response(&self, broker: &Broker, bytes: usize, is_fetch: bool) -> Result<Held, CallerError> {
        if bytes <= SMALL_RESPONSE_BYTES {
            return Ok([None, None]);
        }
        let whole = || take_or_reserve(&broker.answer_memory, &self.response_reserve, bytes);
        if !is_fetch {
            return Ok([None, whole()]);
        }
        let busy = || CallerError::Busy(broker.node);
        // The first batch of a response may be larger than the budget.
        let part = self.fetch_responses.try_take(bytes.min(self.fetch_bytes_max)).ok_or_else(busy)?;
        Ok([Some(part), Some(whole().ok_or_else(busy)?)])
    }
}

fn take_or_reserve(budget: &MemoryBudget, reserve: &MemoryBudget, bytes: usize) -> Option<MemoryPermit> {
    budget.try_take(bytes).or_else(|| reserve.try_take(bytes.min(RESERVE_BYTES)))
}

fn has_key(frame: &[u8], key: i16) -> bool {
    frame.starts_with(&key.to_be_bytes())
}

/// A request that has its memory.
pub(super) struct Admitted {
    dispatcher: Dispatcher,
    frame: Bytes,
    memory: Held,
}

impl Admitted {
    pub(super) fn is_fetch(&self) -> bool {
        has_key(&self.frame, FetchRequest::KEY)
    }

    /// Dropping the future ends the request, unless it is in the middle of its effect.
    pub(super) async fn respond(self) -> Result<Response, CallerError> {
        let Self { mut dispatcher, frame, memory } = self;
        let node = dispatcher.broker.node;
        let is_produce = has_key(&frame, ProduceRequest::KEY);
        let answered = match dispatcher.dispatch(frame) {
            Ok(Answer::Ready(encoded)) => Some(encoded),
            Ok(Answer::Later(working) | Answer::InOrder(working)) => working.await.ok().flatten(),
            Ok(Answer::Exclusive(working)) => {
                let finishing = dispatcher.broker.runtime.spawn_with_result(async move {
                    let _memory = memory;
                    working.await.ok().flatten()
                });
                finishing.await.ok().flatten()
            }
            Ok(Answer::Nothing) => None,
            // The node has released the partitions, because another one may lead them.
            Err(Close(_)) if is_produce => return Err(CallerError::Unreachable(node)),
            Err(Close(why)) => return Err(CallerError::Refused(node, why)),
        };
        answered.map(|parts| Response { node, parts }).ok_or(CallerError::Lost(node))
    }
}

/// A response whose records may still be in files.
pub(super) struct Response {
    node: NodeId,
    parts: Encoded,
}

impl Response {
    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(Part::len).sum()
    }

    /// The response in memory, without its length prefix.
    pub(super) async fn read(self) -> Result<Slices, CallerError> {
        let mut parts = VecDeque::from_iter(self.parts);
        file_parts::read_next(&mut parts, usize::MAX).await.or(Err(CallerError::Lost(self.node)))?;
        Ok(without_prefix(parts.into_iter().filter_map(Part::in_memory).collect()))
    }
}

/// The same bytes. `held` is dropped with their last slice.
pub(super) fn holding(bytes: Bytes, held: impl Send + 'static) -> Bytes {
    struct Owner<T> {
        bytes: Bytes,
        _held: T,
    }
    impl<T> AsRef<[u8]> for Owner<T> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(Owner { bytes, _held: held })
}
