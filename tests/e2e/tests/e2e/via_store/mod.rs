//! Replication through the object store: three nodes in three racks, and SeaweedFS behind a proxy that makes it fail.

mod counters;

use crate::tiers::proxy::{Kind, Proxy, Spoiled};
use crate::tiers::store::Store;
use crate::transactions;
use chronik_e2e::client::chronik;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::clients::{Clients, WRITER_PAUSE};
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{TOPIC, check_compacted, client_writers, create_topic};
use std::time::Duration;

/// A part of the keys of the objects.
pub const FOLDER: &str = "/stream/";
/// The clients write little, which would go over the link.
pub const ALL_AMOUNTS: &str = "replication.store.bytes_min=0";
const SWEEP: &str = "remote.delete_delay_ms=3000";
const PROBLEM: &str = "replication_store_fails";
const FAILURES: &str = "chronik_replication_store_failures_total";
const IN_SYNC_CHANGES: &str = "chronik_in_sync_changes_total";

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Each request gets the status 503.
    Refuses,
    /// Requests take effect long after the nodes have given them up.
    Hangs,
    Spoils(Spoiled),
}

const FAULTS: [Fault; 5] = [
    Fault::Refuses,
    Fault::Hangs,
    Fault::Spoils(Spoiled::OtherBytes),
    Fault::Spoils(Spoiled::Missing),
    Fault::Spoils(Spoiled::CutOff),
];

fn set_fault(proxy: &Proxy, fault: Option<Fault>) {
    proxy.refuse(u64::from(matches!(fault, Some(Fault::Refuses))));
    proxy.delay(if matches!(fault, Some(Fault::Hangs)) { Duration::from_secs(8) } else { Duration::from_millis(20) });
    proxy.spoil(if let Some(Fault::Spoils(how)) = fault { Some(how) } else { None });
}

pub fn start(store: &Store, further: &[&str]) -> Cluster {
    Cluster::start_with(3, |id| {
        let mut settings = store.settings.clone();
        settings.extend([format!("node.rack=zone-{id}"), SWEEP.to_owned()]);
        settings.extend(further.iter().map(ToString::to_string));
        settings
    })
}

/// It needs a controller.
fn replicate_via(cluster: &Cluster, topic: &str, way: &str) {
    chronik(&cluster.bootstrap(), &["topic", "configure", topic, &format!("chronik.replication.via={way}")], "");
}

/// The sum of a metric's series on all nodes.
pub fn total(cluster: &Cluster, metric: &str) -> f64 {
    let metrics: String = cluster.ids().map(|id| cluster.http(id, "/metrics").expect("the node answers")).collect();
    let values = metrics.lines().filter_map(|line| line.strip_prefix(metric)?.rsplit_once(' '));
    values.map(|(_, value)| value.parse::<f64>().expect("a number")).sum()
}

/// Whether a follower has read records since the last call.
fn has_carried(proxy: &Proxy) -> bool {
    proxy.take().iter().any(|it| it.kind == Kind::Read && it.target.contains(FOLDER) && it.status < 300)
}

fn until_carried(cluster: &Cluster, proxy: &Proxy) {
    proxy.take();
    cluster.wait("records go through the store", |_| has_carried(proxy));
}

fn until_no_object_is_left(cluster: &Cluster, store: &Store) {
    cluster.wait("no object is left", |_| store.keys(FOLDER).is_empty());
}

/// Has each fault, with a kill and with changes of the configuration. `go_on` waits until the clients have made progress.
fn survive_faults(cluster: &mut Cluster, proxy: &Proxy, go_on: impl Fn(&str)) {
    replicate_via(cluster, TOPIC, "store");
    for (fault, id) in FAULTS.into_iter().zip((1..=3).cycle()) {
        eprintln!("{fault:?}, and node {id} is killed");
        until_carried(cluster, proxy);
        let changes = total(cluster, IN_SYNC_CHANGES);
        let failures = total(cluster, FAILURES);
        set_fault(proxy, Some(fault));
        cluster.wait("a node meets the fault", |cluster| total(cluster, FAILURES) > failures);
        let is_reported = |cluster: &Cluster| cluster.status(1).is_some_and(|it| it.to_string().contains(PROBLEM));
        cluster.wait("the status reports it", is_reported);
        go_on("while the store fails");
        assert_eq!(total(cluster, IN_SYNC_CHANGES), changes, "{fault:?} has changed an in-sync set");
        set_fault(proxy, None);

        // The node dies with records on their way through the store.
        until_carried(cluster, proxy);
        cluster.kill(id);
        go_on("without a node");
        cluster.restart(id);
        cluster.wait("all replicas are in sync", Cluster::is_whole);
        for way in ["link", "store"] {
            replicate_via(cluster, TOPIC, way);
            go_on(way);
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn writers_and_groups_lose_nothing_while_the_store_and_the_nodes_fail() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let mut cluster = start(&store, &[ALL_AMOUNTS]);
    create_topic(&cluster);
    let clients = Clients::start(&cluster);
    survive_faults(&mut cluster, &proxy, |what| clients.go_on(what));
    clients.finish(&cluster);
    until_no_object_is_left(&cluster, &store);
    replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn a_compacted_topic_keeps_its_last_values_while_the_store_and_the_nodes_fail() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let mut cluster = start(&store, &[ALL_AMOUNTS]);
    create_topic(&cluster);
    let compacted = ["cleanup.policy=compact", "segment.ms=2000", "max.compaction.lag.ms=2000"];
    chronik(&cluster.bootstrap(), &[&["topic", "configure", TOPIC][..], &compacted].concat(), "");
    let writer = Writer::start_with_pause(&cluster, WRITER_PAUSE);
    let others = client_writers::start(&cluster, WRITER_PAUSE);
    survive_faults(&mut cluster, &proxy, |what| {
        writer.goes_on(what);
    });
    let mut written = vec![writer.finish()];
    written.extend(others.into_iter().map(client_writers::ClientWriter::finish));
    cluster.wait("values are compacted away", |cluster| check_compacted(cluster, &written) > 0);
    // Other replicas lead meanwhile.
    for id in cluster.ids() {
        cluster.terminate(id);
        check_compacted(&cluster, &written);
        cluster.restart(id);
        cluster.wait("all replicas are in sync", Cluster::is_whole);
    }
    until_no_object_is_left(&cluster, &store);
}

#[test]
#[ignore = "run by tests/run"]
fn transactions_copy_exactly_once_while_the_store_and_the_nodes_fail() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let cluster = start(&store, &[&transactions::SETTINGS[..], &[ALL_AMOUNTS]].concat());
    let mut rounds = vec![("store", None), ("link", None), ("store", None)];
    rounds.extend(FAULTS.map(|fault| ("store", Some(fault))));
    let mut next = rounds.iter();
    transactions::copy_exactly_once(cluster, rounds.len() as u64, |cluster| {
        let (way, fault) = next.next().expect("a round for each kill");
        set_fault(&proxy, *fault);
        replicate_via(cluster, transactions::COPIES, way);
    });
    assert!(has_carried(&proxy));
}
