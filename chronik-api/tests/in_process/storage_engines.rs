//! Tests of the logs that a restarted node reports as lost, by storage engine.

use chronik_api::config::Config;
use chronik_cluster::broker::ReplicaManager;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_core::metadata::controller::{self, FirstStart, Lost, NewTopic, Registration};
use chronik_core::metadata::{Delta, Image, Record};
use chronik_node::assemble::engines;
use chronik_replicas::metadata::MetadataListener;
use chronik_replicas::metadata::settings::cluster_defaults;
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::{NoPeers, PartitionTable};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

fn applied(image: &mut Image, records: &[Record]) {
    let mut delta = Delta::default();
    for record in records {
        let at = image.position().next;
        image.apply(at, LeaderEpoch(1), record, &mut delta).expect("it applies");
    }
}

fn topic(name: &str, configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
    NewTopic { configs, ..NewTopic::with_defaults(name) }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_in_memory_are_reported_as_lost_at_every_start() {
    let home = tempfile::tempdir().expect("a directory");
    let mut config = Config::default();
    config.node.data_dir = home.path().join("data");
    let engines = Arc::new(engines::start(&config).await.expect("they start"));
    let mut image = Image::empty(cluster_defaults(&config, &engines));
    let first = controller::bootstrap(&image, FirstStart { cluster_id: [9; 16] }).records;
    applied(&mut image, &first);
    let registration = Registration {
        node: NodeId(1),
        incarnation: [1; 16],
        directory_id: [2; 16],
        rack: None,
        listeners: Vec::new(),
        clean: true,
        lost: Lost::NOTHING,
        replication_address: None,
        features: controller::supported_features(),
        after: None,
    };
    applied(&mut image, &controller::register_broker(&registration).records);
    let volatile = [("chronik.storage", "memory"), ("chronik.durability", "replicated")];
    let mut next = 0;
    let made = controller::create_topics(&image, &[topic("files", &[]), topic("volatile", &volatile)], || {
        next += 1;
        TopicId([next; 16])
    });
    assert!(made.reply.iter().all(|(_, outcome)| outcome.is_ok()), "{:?}", made.reply);
    applied(&mut image, &made.records);

    let context =
        PartitionContext::new(NodeId(1), Arc::new(NoPeers), Runtime::tokio(Clock::start()).expect("a thread"));
    let follow = ReplicaManager {
        is_alone: true,
        node: NodeId(1),
        replica_lag_max: Duration::from_secs(30),
        partitions: Arc::new(PartitionTable::new(engines.clone(), context)),
        metrics: Arc::default(),
        compactions: Arc::default(),
        groups: OnceLock::new(),
        transactions: OnceLock::new(),
        share_states: OnceLock::new(),
        schemas: OnceLock::new(),
    };
    let id = |name: &str| LogId { topic: image.topic(name).expect("there").id, partition: 0 };
    let lost = follow.open_without_role(&image).await;
    assert_eq!(lost.damaged, [id("volatile")], "it must leave the in-sync set");
    assert_eq!(lost.missing, [id("files"), id("volatile")], "no log is created before the losses are reported");
    assert_eq!(follow.partitions.len(), 0);
    let image = Arc::new(image);
    follow.begin(&image).await;
    assert_eq!((follow.partitions.len(), follow.partitions.offline()), (2, vec![]), "both logs are created now");
    assert_eq!(follow.open_without_role(&image).await, lost, "logs in memory are lost in any case");
    assert_eq!(engines.registry.stored("segment").map(|stored| stored.survives()), Some("power-loss"));
    follow.partitions.shut_down().await.expect("closed");
}
