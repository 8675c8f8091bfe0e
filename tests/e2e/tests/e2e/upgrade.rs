//! A cluster of the previous release is upgraded one node at a time while clients write and read. It returns to that release, is
//! upgraded again and finalized, and security is switched on. `tests/run upgrade` builds the earlier releases.

mod commands;
mod defaults;
mod engines;
mod migration;
mod stale_copies;
mod transports;

use chronik_e2e::broker::binary;
use chronik_e2e::client;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::securing::{self};
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::create_topic;
use chronik_e2e::workload::readers::Protocol;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use std::path::{Path, PathBuf};

/// The commits of the releases.
const PREVIOUS: &str = "1565a012";
const RELEASE_0_4: &str = "9887af2";
const FIRST: &str = "f49a3e8";

/// The broker of an earlier release, by its name in `prepare_releases` of `tests/e2e/prepare`.
fn release(name: &str) -> PathBuf {
    client::cache().join("releases").join(name).join("chronik")
}

fn replace(cluster: &mut Cluster, clients: &Clients, id: usize, program: &Path) {
    crate::restarts::restart(cluster, id, |cluster| {
        clients.go_on("with one node down");
        cluster.install(id, program);
    });
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    clients.go_on("with the other release");
}

#[test]
#[ignore = "run by tests/run"]
fn a_cluster_of_the_previous_release_is_upgraded_and_secured() {
    let (earlier, present) = (release(PREVIOUS), binary());
    let mut cluster = Cluster::start_release(3, &earlier);
    create_topic(&cluster);
    let mut clients = Clients::start(&cluster);
    replace(&mut cluster, &clients, 1, &present);
    replace(&mut cluster, &clients, 2, &present);
    let (_, status) = cluster.run(&["cluster", "status", "--admin", &cluster.admin(1)]);
    assert!(status.contains("Older releases run on these nodes: 3."), "{status}");
    // Another node answers for the one of the earlier release.
    let (_, status) = cluster.run(&["cluster", "status", "--bootstrap", &cluster.bootstrap_of(3)]);
    assert!(status.contains("Older releases run on these nodes: 3."), "{status}");
    let (ok, said) = cluster.run(&["cluster", "upgrade", "--finalize", "--bootstrap", &cluster.bootstrap_of(3)]);
    assert!(!ok && said.contains("these nodes last started with an earlier release: 3"), "{said}");
    replace(&mut cluster, &clients, 3, &present);
    for (program, what) in [(&earlier, "the cluster returns"), (&present, "it is upgraded again")] {
        eprintln!("{what}");
        cluster.ids().for_each(|id| replace(&mut cluster, &clients, id, program));
    }
    let (_, status) = cluster.run(&["cluster", "status", "--admin", &cluster.admin(1)]);
    assert!(!status.contains("Older releases"), "{status}");

    let (ok, said) = cluster.run(&["cluster", "upgrade", "--finalize", "--bootstrap", &cluster.bootstrap()]);
    assert!(ok && said.contains("Finalized: chronik.release 3."), "{said}");
    clients.librdkafka.join("java", Protocol::Consumer);
    clients.go_on("after the upgrade, with both protocols");

    eprintln!("node 2 cannot return to the earlier release");
    cluster.terminate(2);
    cluster.install(2, &earlier);
    cluster.restart(2);
    // It does not exit, but waits without serving.
    let refusal = "chronik.release 3, which is not among the levels 0 to 2";
    cluster.wait("the earlier release says why it does not serve", |cluster| cluster.log(2).contains(refusal));
    clients.go_on("without node 2");
    assert!(!cluster.is_ready(2));
    cluster.kill(2);
    cluster.install(2, &present);
    cluster.restart(2);
    cluster.wait("the node is back and in sync", Cluster::is_whole);
    // The coordinators of both groups change.
    for id in [1, 3] {
        replace(&mut cluster, &clients, id, &present);
    }
    let warnings = clients.finish(&cluster);
    assert!(warnings.is_empty(), "{warnings:?}");

    eprintln!("security is switched on");
    let client = client::client("franz-go").expect("this test needs franz-go");
    securing::switch_on(&mut cluster, &client);
    replicas_are_the_same(&mut cluster);
}
