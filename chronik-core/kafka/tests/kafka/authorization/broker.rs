//! A broker in memory. Its clients are who they say they are.

use bytes::{Buf, Bytes};
use chronik_config::{Config, Durability, Listener, Principals};
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::security::acl::{Acl, AclFilter, Permission, RawAcl};
use chronik_core::security::{Operation, Principal, Resource};
use chronik_kafka::answer::{Answer, Dispatch};
use chronik_kafka::authorizer;
use chronik_kafka::broker::Broker;
use chronik_kafka::context::{ConnectionContext, ListenerContext};
use chronik_kafka::dispatch::Dispatcher;
use chronik_kafka::start::{self, Running};
use chronik_proto_kafka::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use chronik_proto_kafka::api::create_delegation_token::CreateDelegationTokenRequest;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use chronik_proto_kafka::{Request, decode_response, encode_request, in_memory};
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::settings::cluster_defaults;
use chronik_replicas::metadata::{MetadataLog, Options};
use chronik_replicas::partitions::NoPeers;
use chronik_runtime::Runtime;
use chronik_runtime::audit::{Action, AuditEvent, AuditLog, Kind, Outcome};
use chronik_runtime::clock::Clock;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::metrics::Metrics;
use chronik_storage_memory::MemoryEngine;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Allowed or denied, the operation, and its resource.
pub type Rule<'a> = (bool, Operation, Resource<'a>);

/// Keeps all events, and apart from them all actions.
#[derive(Default)]
struct Recorder(Mutex<Vec<AuditEvent>>, Mutex<Vec<(Outcome, Action)>>);

impl AuditLog for Recorder {
    fn wants(&self, _: Kind, _: Outcome) -> bool {
        true
    }

    fn record(&self, event: AuditEvent) {
        self.0.lock().expect("no test panics here").push(event);
    }

    fn record_action(&self, event: AuditEvent, action: Action) {
        self.1.lock().expect("no test panics here").push((event.outcome, action));
        self.record(event);
    }
}

pub struct TestBroker {
    pub broker: Arc<Broker>,
    audit: Arc<Recorder>,
    _running: Running,
}

impl TestBroker {
    /// Starts a broker with the super user `admin`, some topics, the group `g`, which has an offset of topic `t`, and the
    /// transactional id `tx`, in whose transaction is a partition of topic `t`. The user `bob` has a delegation token.
    pub async fn start(allow_everyone_if_no_acl_found: bool) -> Self {
        let mut config = Config::default();
        config.authorization.allow_everyone_if_no_acl_found = allow_everyone_if_no_acl_found;
        // The memory engine has no disk.
        config.topics.durability = Durability::Replicated;
        Self::start_with(config, Engines::only("memory", Arc::new(MemoryEngine::new(256 << 20)))).await
    }

    /// Like [`TestBroker::start`].
    pub async fn start_with(mut config: Config, engines: Engines) -> Self {
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::user("admin")]);
        // Nothing listens there: the host opens no sockets.
        config.registry.listen = "127.0.0.1:0".parse().ok();
        config.delegation_tokens.enabled = true;
        config.groups.offsets_partitions = 1;
        config.transactions.state_partitions = 1;
        let runtime = Runtime::tokio(Clock::start()).expect("a thread");
        let audit = Arc::<Recorder>::default();
        let engines = Arc::new(engines);
        let options = Options::new(NodeId(config.node.id), cluster_defaults(&config, &engines));
        let metadata = MetadataLog::open(engines.registry.for_metadata().clone(), options, runtime.clone()).await;
        let metadata = metadata.expect("the log opens");
        metadata.register(None, Vec::new(), true, Vec::new()).await.expect("registered");
        let begun = start::begin(start::Parts {
            remote_store: None,
            stream_store: None,
            authorizer: authorizer::of(&config.authorization, &metadata),
            config,
            runtime: runtime.clone(),
            engines,
            metadata: metadata.clone(),
            metrics: Arc::new(Metrics::default()),
            channel: Arc::new(NoPeers),
            cluster: None,
            observer: None,
            coordinator_snapshots: Default::default(),
            audit: audit.clone(),
            compaction: Default::default(),
        });
        let running = begun.await.expect("it begins").finish().await;
        let topics = ["t", "secret", "doomed", "also-doomed"].map(NewTopic::with_defaults);
        let created = metadata.propose_infallible::<_, Infallible>(move |image| {
            controller::create_topics(image, &topics, || runtime.topic_id())
        });
        assert!(created.await.expect("the log works").iter().all(|(_, created)| created.is_ok()));
        let started = Self { broker: running.broker.clone(), audit, _running: running };
        started.commit_offset().await;
        started.begin_transaction().await;
        let token = CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some("bob".into()),
            ..Default::default()
        };
        assert_eq!(started.ask("admin", 3, &token).await.error_code, 0);
        started
    }

    /// Waits until a coordinator serves. The first request creates its topic.
    async fn find_coordinator(&self, key_type: i8, key: &str) {
        let coordinator = FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() };
        let mut tries = (0..100).map(|_| self.ask("admin", 6, &coordinator));
        while tries.next().expect("a coordinator").await.coordinators[0].error_code != 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn begin_transaction(&self) {
        self.find_coordinator(1, "tx").await;
        let initialise = InitProducerIdRequest {
            transactional_id: Some("tx".into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let producer = self.ask("admin", 5, &initialise).await;
        let add = AddPartitionsToTxnRequest {
            transactional_id: "tx".into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
            ..Default::default()
        };
        let added = self.ask("admin", 3, &add).await;
        assert_eq!(added.results_by_topic[0].results_by_partition[0].partition_error_code, 0);
    }

    async fn commit_offset(&self) {
        self.find_coordinator(0, "g").await;
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 0, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        assert_eq!(self.ask("admin", 9, &commit).await.topics[0].partitions[0].error_code, 0);
    }

    /// Replaces all ACLs by these of one user.
    pub async fn set_rules(&self, user: &str, rules: &[Rule<'_>]) {
        let acl = |(is_allowed, operation, resource): &Rule<'_>| {
            let raw = RawAcl {
                resource_type: resource.kind().number(),
                resource_name: resource.name(),
                pattern_type: 3,
                principal: &format!("User:{user}"),
                host: "*",
                operation: operation.number(),
                permission: if *is_allowed { Permission::Allow } else { Permission::Deny }.number(),
            };
            Acl::new(raw).expect("valid")
        };
        let acls: Vec<Acl> = rules.iter().map(acl).collect();
        let metadata = &self.broker.metadata;
        metadata.propose(|image| controller::delete_acls(image, &[AclFilter::ALL])).await.expect("deleted");
        metadata.propose(move |image| controller::create_acls(image, &acls)).await.expect("created");
    }

    /// Sends a request like [`TestBroker::ask`]. Returns the decisions in the audit log: the operation, the name of the
    /// resource, and whether it was allowed.
    pub async fn audited<R: Request>(&self, user: &str, version: i16, request: &R) -> Vec<(Operation, String, bool)> {
        let decision =
            |event: AuditEvent| Some((event.operation?, event.resource?.1, event.outcome == Outcome::Allowed));
        self.events(user, version, request).await.into_iter().filter_map(decision).collect()
    }

    /// Sends a request like [`TestBroker::ask`], and returns its events in the audit log.
    pub async fn events<R: Request>(&self, user: &str, version: i16, request: &R) -> Vec<AuditEvent> {
        self.take_events();
        self.ask(user, version, request).await;
        self.take_events()
    }

    /// The events in the audit log since the last call.
    pub fn take_events(&self) -> Vec<AuditEvent> {
        std::mem::take(&mut *self.audit.0.lock().expect("no test panics here"))
    }

    /// The actions in the audit log since the last call.
    pub fn take_actions(&self) -> Vec<(Outcome, Action)> {
        std::mem::take(&mut *self.audit.1.lock().expect("no test panics here"))
    }

    /// The answer to a user's request.
    pub async fn ask<R: Request>(&self, user: &str, version: i16, request: &R) -> R::Response {
        self.stay_connected(user, version, request).await.1
    }

    /// A new connection of this user.
    pub fn dispatcher(&self, user: &str) -> Dispatcher {
        let listener = Listener { name: "kafka".into(), ..Listener::default() };
        let listener = ListenerContext { config: listener, advertised_host: "localhost".into(), advertised_port: 9092 };
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let identity = Identity { principal: Principal::user(user), method: AuthenticationMethod::Scram };
        Dispatcher {
            broker: self.broker.clone(),
            connection: Arc::new(ConnectionContext::new(Arc::new(listener), peer, 1)),
            identity: Arc::new(identity),
            elements_max: 10_000,
            session: None,
            forwards_to_controller: true,
        }
    }

    /// Like [`TestBroker::ask`]. The connection ends with the dispatcher.
    pub async fn stay_connected<R: Request>(&self, user: &str, version: i16, request: &R) -> (Dispatcher, R::Response) {
        let mut dispatcher = self.dispatcher(user);
        let frame = encode_request(request, version, 7, Some("test")).concat().split_off(4);
        let encoded = match dispatcher.dispatch(frame.into()).expect("it is dispatched") {
            Answer::Ready(encoded) => encoded,
            Answer::Later(working) | Answer::InOrder(working) | Answer::Exclusive(working) => {
                working.await.expect("it is served").expect("an answer")
            }
            Answer::Nothing => panic!("{} has no answer", R::NAME),
        };
        let mut frame: Bytes = in_memory(encoded).expect("no file").concat().into();
        frame.advance(4);
        (dispatcher, decode_response::<R>(frame, version).expect("valid").1)
    }
}
