//! Requests as a caller, to the own broker and to another one.

use super::broker::TestBroker;
use bytes::Bytes;
use chronik_config::Listener;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::NodeId;
use chronik_core::security::{Operation, Principal, Resource};
use chronik_kafka::callers::{CallChannel, Caller, CallerError, CallerRequests, Callers, Exchange, Slices};
use chronik_kafka::context::ListenerContext;
use chronik_proto_cluster::calls;
use chronik_proto_cluster::frames::{CALL, CALLED};
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::describe_cluster::DescribeClusterRequest;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, encode_request};
use chronik_runtime::audit::Outcome;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

const NEAR: NodeId = NodeId(7);
const FAR: NodeId = NodeId(8);
const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;
/// Half of the default of `limits.memory_bytes`.
const BUDGET_BYTES: usize = 128 * MIB;
const TOPIC: &str = "secret";

#[derive(Clone, Copy, Default)]
enum Fault {
    #[default]
    None,
    Stalls,
    NoSession,
}

/// One direction of a session.
struct Wire {
    from: NodeId,
    to: OnceLock<Weak<Exchange>>,
    fault: Mutex<Fault>,
    /// The frames of a stalled wire.
    stalled: Mutex<Vec<(u8, u64, Slices)>>,
}

impl Wire {
    fn new(from: NodeId) -> Arc<Self> {
        Arc::new(Self { from, to: OnceLock::new(), fault: Mutex::default(), stalled: Mutex::default() })
    }

    fn set(&self, fault: Fault) {
        *self.fault.lock().expect("not poisoned") = fault;
    }

    fn take_stalled(&self) -> Vec<(u8, u64, Slices)> {
        std::mem::take(&mut self.stalled.lock().expect("not poisoned"))
    }
}

impl CallChannel for Wire {
    fn send(&self, _: NodeId, kind: u8, number: u64, body: Slices) -> bool {
        let Some(to) = self.to.get().and_then(Weak::upgrade) else { return false };
        let fault = *self.fault.lock().expect("not poisoned");
        match fault {
            Fault::None => to.receive(self.from, kind, number, body.concat().into()),
            Fault::Stalls => self.stalled.lock().expect("not poisoned").push((kind, number, body)),
            Fault::NoSession => return false,
        }
        true
    }
}

/// A broker with its end of a session.
struct Side {
    test: TestBroker,
    exchange: Arc<Exchange>,
    wire: Arc<Wire>,
}

impl Side {
    async fn start(id: NodeId) -> Self {
        let test = TestBroker::start(false).await;
        let wire = Wire::new(id);
        let exchange = Exchange::new(wire.clone(), 1);
        let listeners = [("a", 1), ("b", 2)].map(|(name, advertised_port)| {
            let config = Listener { name: name.into(), ..Listener::default() };
            (name.to_owned(), Arc::new(ListenerContext { config, advertised_host: "host".into(), advertised_port }))
        });
        Callers::open(&test.broker, listeners.into(), 10_000, Some(exchange.clone()));
        Self { test, exchange, wire }
    }

    fn has_free_request_bytes(&self, bytes: usize) -> bool {
        self.test.broker.callers.request_memory.try_take(bytes).is_some()
    }
}

struct Pair {
    near: Side,
    far: Side,
}

impl Pair {
    async fn start() -> Self {
        let near = Side::start(NEAR).await;
        let far = Side::start(FAR).await;
        near.wire.to.get_or_init(|| Arc::downgrade(&far.exchange));
        far.wire.to.get_or_init(|| Arc::downgrade(&near.exchange));
        Self { near, far }
    }

    /// The own broker and the other one, each with the id by which callers name it.
    fn targets(&self) -> [(NodeId, &Side); 2] {
        [(self.near.test.broker.node, &self.near), (FAR, &self.far)]
    }

    fn user(&self, name: &str) -> CallerRequests {
        let identity = Identity { principal: Principal::user(name), method: AuthenticationMethod::Plain };
        self.requests(identity, "b")
    }

    fn requests(&self, identity: Identity, kafka_listener: &str) -> CallerRequests {
        let peer = "192.0.2.1:4711".parse().expect("an address");
        let caller = Caller { identity: identity.into(), peer, listener: "http".into(), client_id: Some("c".into()) };
        CallerRequests::new(self.near.test.broker.clone(), caller, kafka_listener)
    }
}

fn produce(requests: &CallerRequests, topic: &str, value_bytes: usize) -> ProduceRequest {
    let mut builder = Builder::new(requests.broker.runtime.wall());
    builder.push(&RecordOut { value: Some(&vec![7; value_bytes]), ..RecordOut::default() });
    let records = Some(builder.build().to_payload().to_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() }
}

/// Writes a record. Returns the error code and the offset.
async fn write(requests: &CallerRequests, node: NodeId, value_bytes: usize) -> Result<(ErrorCode, i64), CallerError> {
    let response = requests.send(node, &produce(requests, TOPIC, value_bytes), 12, TIMEOUT).await?;
    let partition = &response.responses[0].partition_responses[0];
    Ok((ErrorCode(partition.error_code), partition.base_offset))
}

/// Reads from the first offset, and waits for it.
async fn read(requests: &CallerRequests, node: NodeId) -> Result<FetchResponse, CallerError> {
    let partitions = vec![FetchPartition { partition_max_bytes: MIB as i32, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, topics, ..Default::default() };
    requests.send(node, &fetch, 12, 10 * TIMEOUT).await
}

fn record_bytes(response: &FetchResponse) -> usize {
    response.responses[0].partitions[0].records.as_ref().map_or(0, |records| records.len())
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.expect(what);
}

#[tokio::test]
async fn each_broker_applies_the_acls_of_the_caller_and_audits_its_listener_and_port() {
    let pair = Pair::start().await;
    let alice = pair.user("alice");
    for (node, side) in pair.targets() {
        side.test.set_rules("alice", &[(true, Operation::Describe, Resource::Topic(TOPIC))]).await;
        assert_eq!(write(&alice, node, 1).await, Ok((ErrorCode::TOPIC_AUTHORIZATION_FAILED, -1)));
        let refused = read(&alice, node).await.expect("a response").responses[0].partitions[0].error_code;
        assert_eq!(ErrorCode(refused), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        side.test.set_rules("alice", &[(true, Operation::Write, Resource::Topic(TOPIC))]).await;
        side.test.take_events();
        assert_eq!(write(&alice, node, 1).await, Ok((ErrorCode::NONE, 0)));
        let events = side.test.take_events();
        let [event] = events.as_slice() else { panic!("{events:?}") };
        assert_eq!((&event.principal, event.method), (&Principal::user("alice"), AuthenticationMethod::Plain));
        assert_eq!((&*event.listener, event.peer), ("http", alice.caller.peer));
        assert_eq!((event.client_id.as_deref(), event.outcome), (Some("c"), Outcome::Allowed));
    }
}

#[tokio::test]
async fn responses_have_the_addresses_of_the_named_listener_and_never_those_of_another() {
    let pair = Pair::start().await;
    for (node, _) in pair.targets() {
        for (listener, port) in [("a", 1), ("b", 2), ("unknown", 0)] {
            let requests = pair.requests(Identity::anonymous(), listener);
            let described = requests.send(node, &DescribeClusterRequest::default(), 0, TIMEOUT).await;
            assert_eq!(described.expect("a response").brokers[0].port, port, "{listener}");
        }
    }
}

#[tokio::test]
async fn only_users_are_callers() {
    let pair = Pair::start().await;
    let admin = Identity { principal: Principal::user("admin"), method: AuthenticationMethod::Token };
    for (node, _) in pair.targets() {
        for identity in [Identity::node(), admin.clone()] {
            let refused = write(&pair.requests(identity, "a"), node, 1).await;
            assert!(matches!(&refused, Err(CallerError::Refused(_, why)) if why.contains("a user")), "{refused:?}");
        }
    }
    let valid = calls::Caller {
        principal: "User:admin".into(),
        method: "plain".into(),
        peer: "192.0.2.1:1".into(),
        ..Default::default()
    };
    let request = encode_request(&produce(&pair.user("admin"), TOPIC, 1), 12, 0, None).concat().split_off(4);
    let heads = [
        calls::Caller::default().to_bytes(),
        calls::Caller { principal: String::new(), ..valid.clone() }.to_bytes(),
        calls::Caller { method: "later".into(), ..valid.clone() }.to_bytes(),
        calls::Caller { peer: String::new(), ..valid.clone() }.to_bytes(),
        Bytes::from_static(&[0xff; 11]),
        Bytes::new(),
    ];
    pair.far.wire.set(Fault::Stalls);
    for (number, head) in (100..).zip(heads) {
        pair.far.exchange.receive(NEAR, CALL, number, [&head, &request[..]].concat().into());
        let answers = pair.far.wire.take_stalled();
        let expected = [&[calls::REFUSED], &b"it names no valid caller"[..]].concat();
        assert_eq!((answers[0].0, answers[0].2.concat()), (CALLED, expected), "{head:?}");
    }
    pair.far.wire.set(Fault::None);
    pair.far.exchange.receive(NEAR, CALL, 200, [&valid.to_bytes(), &request[..]].concat().into());
    assert_eq!(write(&pair.user("admin"), FAR, 1).await, Ok((ErrorCode::NONE, 1)), "only the valid one was stored");
}

#[tokio::test]
async fn a_copy_of_a_request_is_dropped() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    pair.near.wire.set(Fault::Stalls);
    let mut first = Box::pin(write(&admin, FAR, 1));
    assert!(first.as_mut().now_or_never().is_none());
    let (kind, number, body) = pair.near.wire.take_stalled().pop().expect("the request");
    pair.near.wire.set(Fault::None);
    pair.far.exchange.receive(NEAR, kind, number, body.concat().into());
    assert_eq!(first.await, Ok((ErrorCode::NONE, 0)));
    pair.far.exchange.receive(NEAR, kind, number, body.concat().into());
    assert_eq!(write(&admin, FAR, 1).await, Ok((ErrorCode::NONE, 1)));
}

#[tokio::test]
async fn errors_say_whether_the_request_may_have_had_an_effect_and_nothing_is_repeated() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    pair.near.wire.set(Fault::NoSession);
    assert_eq!(write(&admin, FAR, 1).await, Err(CallerError::Unreachable(FAR)));
    pair.near.wire.set(Fault::None);
    let unknown_version = admin.send(FAR, &DescribeClusterRequest::default(), 99, TIMEOUT).await;
    assert!(matches!(unknown_version, Err(CallerError::Refused(FAR, why)) if why.contains("version 99")));

    pair.far.wire.set(Fault::Stalls);
    let ending = async {
        until("the record is stored", || !pair.far.wire.take_stalled().is_empty()).await;
        pair.near.exchange.session_ended(FAR);
    };
    let (lost, ()) = tokio::join!(write(&admin, FAR, 1), ending);
    assert!(lost.is_err_and(|error| error == CallerError::Lost(FAR) && error.may_have_effect()));
    pair.far.wire.set(Fault::None);
    assert_eq!(write(&admin, FAR, 1).await, Ok((ErrorCode::NONE, 1)));
}

#[tokio::test]
async fn the_pause_of_a_quota_outlasts_its_request_until_the_quota_changes() {
    let pair = Pair::start().await;
    let set_quota = async |value| {
        let entity = vec![EntityData { entity_type: "user".into(), entity_name: Some("admin".into()) }];
        let ops = vec![OpData { key: "producer_byte_rate".into(), value, remove: false }];
        let request = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
        for (_, side) in pair.targets() {
            assert_eq!(side.test.ask("admin", 1, &request).await.entries[0].error_code, 0);
        }
    };
    for (node, _) in pair.targets() {
        set_quota(10.0).await;
        assert_eq!(write(&pair.user("admin"), node, 100_000).await, Ok((ErrorCode::NONE, 0)));
        let again = pair.user("admin");
        assert!(again.pause::<ProduceRequest>().is_some_and(|pause| pause > TIMEOUT));
        assert!(matches!(write(&again, node, 1).await, Err(CallerError::Throttled(_))));
        assert_eq!(pair.user("alice").pause::<ProduceRequest>(), None);
        assert!(record_bytes(&read(&again, node).await.expect("reads are not paused")) > 100_000);
        set_quota(1e9).await;
        assert_eq!(write(&again, node, 1).await, Ok((ErrorCode::NONE, 1)), "the refused record was not stored");
    }
}

#[tokio::test]
async fn a_waiting_fetch_is_released_with_its_caller_or_its_session() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    for (node, side) in pair.targets() {
        let mut waiting = Box::pin(read(&admin, node));
        assert!(waiting.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        assert!(!side.has_free_request_bytes(BUDGET_BYTES));
        drop(waiting);
        until("the fetch ends", || side.has_free_request_bytes(BUDGET_BYTES)).await;
    }
    let mut waiting = Box::pin(read(&admin, FAR));
    assert!(waiting.as_mut().now_or_never().is_none() && !pair.far.has_free_request_bytes(BUDGET_BYTES));
    pair.far.exchange.session_ended(NEAR);
    until("the fetch ends with the session", || pair.far.has_free_request_bytes(BUDGET_BYTES)).await;
}

#[tokio::test]
async fn a_thousand_waiting_fetches_take_little_memory_and_delay_no_write() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    for (node, side) in pair.targets() {
        let mut fetches = Vec::from_iter((0..1_000).map(|_| Box::pin(tokio::task::unconstrained(read(&admin, node)))));
        assert!(fetches.iter_mut().all(|fetch| fetch.now_or_never().is_none()));
        let elsewhere = admin.send(node, &produce(&admin, "doomed", 900_000), 12, TIMEOUT).await.expect("a response");
        assert_eq!(elsewhere.responses[0].partition_responses[0].error_code, 0);
        assert!(!side.has_free_request_bytes(BUDGET_BYTES - MIB), "they wait");
        assert!(side.has_free_request_bytes(BUDGET_BYTES - 6 * MIB));
        assert_eq!(write(&admin, node, 100).await, Ok((ErrorCode::NONE, 0)));
        for response in join_all(fetches).await {
            assert!(record_bytes(&response.expect("a response")) > 100);
        }
    }
}

#[tokio::test]
async fn writes_continue_while_the_memory_for_requests_is_in_use() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    for (node, side) in pair.targets() {
        let _bodies = side.test.broker.callers.request_memory.try_take(BUDGET_BYTES).expect("it is free");
        assert_eq!(write(&admin, node, 900_000).await, Ok((ErrorCode::NONE, 0)));
        assert_eq!(read(&admin, node).await.err(), Some(CallerError::Busy(node)));
    }
}

#[tokio::test]
async fn responses_that_callers_keep_leave_half_of_the_memory_for_others() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    for (node, _) in pair.targets() {
        assert_eq!(write(&admin, node, 1_000_000).await, Ok((ErrorCode::NONE, 0)));
        let mut kept = Vec::new();
        while let Ok(response) = read(&admin, node).await {
            kept.push(response);
            assert!(kept.len() * 1_000_000 <= BUDGET_BYTES / 2);
        }
        let memory = &pair.near.test.broker.answer_memory;
        assert!(memory.try_take(BUDGET_BYTES / 2).is_some() && memory.try_take(BUDGET_BYTES / 2 + 2 * MIB).is_none());
        assert!(matches!(read(&admin, node).await, Err(CallerError::Busy(_))));
        assert_eq!(write(&admin, node, 1).await, Ok((ErrorCode::NONE, 1)));
        drop(kept);
        assert!(memory.try_take(BUDGET_BYTES).is_some());
    }
}

#[tokio::test]
async fn few_bytes_wait_in_the_lanes_of_a_slow_node() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    pair.near.wire.set(Fault::Stalls);
    let request = produce(&admin, TOPIC, 1_000_000);
    let sent = join_all((0..6).map(|_| admin.send(FAR, &request, 12, Duration::from_millis(50)))).await;
    let has_effect = Vec::from_iter(sent.into_iter().map(|sent| sent.expect_err("no answer").may_have_effect()));
    assert_eq!(has_effect, [true, true, true, true, false, false]);
    assert_eq!(pair.near.wire.take_stalled().iter().filter(|(kind, ..)| *kind == CALL).count(), 4);
    pair.near.wire.set(Fault::None);
    assert_eq!(write(&admin, FAR, 1_000_000).await, Ok((ErrorCode::NONE, 0)));
}

#[tokio::test]
async fn the_answer_to_a_write_does_not_wait_for_the_responses_of_fetches() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    assert_eq!(write(&admin, FAR, 1_000_000).await, Ok((ErrorCode::NONE, 0)));
    pair.far.wire.set(Fault::Stalls);
    let mut fetches = Vec::from_iter((0..8).map(|_| Box::pin(read(&admin, FAR))));
    assert!(fetches.iter_mut().all(|fetch| fetch.now_or_never().is_none()));
    until("four responses fill their queue", || pair.far.wire.stalled.lock().expect("not poisoned").len() == 4).await;
    let unsent = pair.far.wire.take_stalled();
    pair.far.wire.set(Fault::None);
    assert_eq!(write(&admin, FAR, 1).await, Ok((ErrorCode::NONE, 1)));
    assert!(fetches.iter_mut().all(|fetch| fetch.now_or_never().is_none()), "the other four still wait");
    drop(unsent);
}

#[tokio::test]
async fn a_waiting_fetch_takes_memory_for_each_of_its_partitions() {
    let pair = Pair::start().await;
    let admin = pair.user("admin");
    let topics = vec![FetchTopic {
        topic: TOPIC.into(),
        partitions: vec![FetchPartition::default(); 1_000],
        ..Default::default()
    }];
    let fetch = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, topics, ..Default::default() };
    for (node, side) in pair.targets() {
        let mut waiting = Box::pin(admin.send(node, &fetch, 12, TIMEOUT));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(!side.has_free_request_bytes(BUDGET_BYTES - 500_000));
        assert!(side.has_free_request_bytes(BUDGET_BYTES - 600_000));
    }
}
