use super::*;
use crate::broker::ReplicaManager;
use crate::fixtures::context;
use chronik_core::coordinator::snapshot;
use chronik_core::metadata::ClusterDefaults;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::names::SHARE_GROUP_STATE;
use chronik_core::share::coordinator::{Command, Coordinator, Reply, ShareKey, StateError};
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::Options;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Share coordinators that panic under their lock at the end of the first load.
#[derive(Default)]
struct Panicking(AtomicBool);

impl Kind for Panicking {
    type Reply = Reply;
    type Machine = Coordinator<oneshot::Sender<Reply>>;

    const TOPIC: &'static str = SHARE_GROUP_STATE;
    const WHAT: &'static str = "share partitions";
    const HAS_DEPENDENT_RECORDS: bool = false;

    fn machine(&self) -> Self::Machine {
        Coordinator::new(snapshot::Settings::default())
    }

    fn loaded(&self, _: &mut Self::Machine, _: Now) {
        assert!(self.0.swap(true, Ordering::Relaxed), "expected by this test");
    }

    fn act(&self, _: &Arc<Shard<Self>>, action: Infallible) {
        match action {}
    }
}

/// A single broker that leads the one partition of the topic.
async fn broker() -> (MetadataLog, Arc<PartitionTable>) {
    let engine = Arc::new(MemoryEngine::new(1 << 24));
    let context = context(Clock::start());
    let node = context.node;
    let runtime = context.runtime.clone();
    let partitions = Arc::new(PartitionTable::new(Arc::new(Engines::only("segment", engine.clone())), context));
    let options = Options::new(node, ClusterDefaults::default());
    let metadata = MetadataLog::open(engine, options, runtime.clone()).await.expect("it opens");
    metadata.register(None, Vec::new(), true, Vec::new()).await.expect("registered");
    let replicas = ReplicaManager {
        node,
        is_alone: true,
        replica_lag_max: Duration::from_secs(30),
        partitions: partitions.clone(),
        metrics: Arc::default(),
        compactions: Arc::default(),
        groups: Default::default(),
        transactions: Default::default(),
        share_states: Default::default(),
        schemas: Default::default(),
    };
    metadata.listen(Arc::new(replicas)).await.expect("it runs");
    let topic = NewTopic { partitions: 1, ..NewTopic::with_defaults(SHARE_GROUP_STATE) };
    let create = move |image: &Image| controller::create_topics(image, &[topic], || runtime.topic_id());
    metadata.propose_infallible::<_, Infallible>(create).await.expect("created");
    (metadata, partitions)
}

#[tokio::test]
async fn a_coordinator_is_loaded_again_after_a_panic_and_the_former_one_writes_nothing() {
    let (metadata, partitions) = broker().await;
    let runtime = partitions.runtime().clone();
    let coordinators = Coordinators::start(Panicking::default(), metadata.node(), metadata, partitions);
    let former = coordinators.find("id").expect("it is started");
    while !coordinators.find("id").expect("it is started").is_loaded() {
        runtime.sleep(Duration::from_millis(10)).await;
    }
    let failing = runtime.tasks().failing();
    assert_eq!((failing[0].name, failing[0].partition.as_deref()), ("coordinator", Some("__share_group_state-0")));

    let ask = |shard: &Shard<Panicking>, command| {
        shard.request(|states, now, key| states.execute(now, ShareKey::default(), command, key))
    };
    let initialize = Command::Initialize { state_epoch: 1, start: 5 };
    let _never_answered = ask(&former, initialize.clone());
    assert_eq!(former.partition().status().log_end.0, 0);
    let present = coordinators.find("id").expect("it is started");
    assert_eq!(ask(&present, Command::Read { leader_epoch: 0 }).await, Ok(Err(StateError::NotInitialized)));
    assert_eq!(ask(&present, initialize).await, Ok(Ok(None)));
}
