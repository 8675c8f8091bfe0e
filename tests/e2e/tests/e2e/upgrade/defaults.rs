//! Release 0.5.0 has other defaults for the replicas of topics, and for `min.insync.replicas`.

use super::release;
use chronik_client::{Client, To};
use chronik_e2e::broker::binary;
use chronik_e2e::client::chronik;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::clients::WRITER_PAUSE;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{PARTITIONS, TOPIC, check};
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

/// The replicas of the topic's first partition and its `min.insync.replicas`, as one node describes them.
fn shape(cluster: &Cluster, node: usize, topic: &str) -> Option<(usize, usize)> {
    // `topic describe` would ask the controller.
    let mut client = Client::connect(&cluster.bootstrap_of(node), TIMEOUT).ok()?.pinned();
    let replicas = client.describe_topic(topic, false).ok()?.partitions.first()?.replica_nodes.len();
    let configuration_keys = Some(vec!["min.insync.replicas".into()]);
    let resource = DescribeConfigsResource { resource_type: 2, resource_name: topic.into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let described = client.ask(To::Any, &request).ok()?;
    Some((replicas, described.results.first()?.configs.first()?.value.as_deref()?.parse().ok()?))
}

fn wait_for_shapes(cluster: &Cluster, wanted: &[(&str, (usize, usize))]) {
    for (topic, wanted) in wanted {
        let what = format!("{topic} has {wanted:?}");
        cluster.wait(&what, |cluster| cluster.ids().all(|node| shape(cluster, node, topic) == Some(*wanted)));
    }
}

/// The writer uses `acks=all`. Returns whether the health check names `min.insync.replicas` against the stop of a second node.
fn write_without(cluster: &mut Cluster, writer: &Writer, id: usize, stop: impl FnOnce(&mut Cluster)) -> bool {
    stop(cluster);
    writer.goes_on("with one node down");
    let other = (id % 3 + 1).to_string();
    let (_, said) = cluster.run(&["cluster", "health", "--can-stop", &other, "--bootstrap", &cluster.bootstrap()]);
    cluster.restart(id);
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    writer.goes_on("with all nodes");
    said.contains("fewer in-sync replicas than min.insync.replicas")
}

#[test]
#[ignore = "run by tests/run"]
fn topics_of_0_5_take_writes_without_one_node_before_and_after_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start_release(3, &release(super::PREVIOUS));
    let bootstrap = cluster.bootstrap();
    let run = |line: &str| chronik(&bootstrap, &Vec::from_iter(line.split(' ')), "");
    run(&format!("topic create {TOPIC} --partitions {PARTITIONS} --replication-factor 3"));
    run("topic create pair --replication-factor 2");
    run("topic create single");
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    writer.goes_on("with the earlier release");

    for id in cluster.ids() {
        cluster.install(id, &binary());
        assert!(!write_without(&mut cluster, &writer, id, |cluster| cluster.terminate(id)), "node {id}");
    }
    run("topic create new");
    wait_for_shapes(&cluster, &[(TOPIC, (3, 1)), ("new", (3, 1)), ("pair", (2, 1)), ("single", (1, 1))]);

    // The level rises while a node is down.
    let is_needed = write_without(&mut cluster, &writer, 1, |cluster| {
        cluster.kill(1);
        writer.goes_on("before the upgrade is finalized");
        cluster.wait("the upgrade is finalized", |cluster| {
            cluster.run(&["cluster", "upgrade", "--finalize", "--bootstrap", &cluster.bootstrap_of(2)]).0
        });
    });
    assert!(is_needed);
    wait_for_shapes(&cluster, &[(TOPIC, (3, 2)), ("new", (3, 2)), ("pair", (2, 1)), ("single", (1, 1))]);
    for id in [2, 3] {
        assert!(write_without(&mut cluster, &writer, id, |cluster| cluster.kill(id)), "node {id}");
    }
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}
