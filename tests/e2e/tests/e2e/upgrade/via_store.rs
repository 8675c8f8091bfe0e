//! Release 0.3.0 cannot read records from the store. Until the upgrade is finalized, all topics use the link.

use crate::tiers::store::Store;
use crate::via_store::{ALL_AMOUNTS, FOLDER};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{TOPIC, check, create_topic};
use std::time::Duration;

#[test]
#[ignore = "run by tests/run"]
fn the_link_is_used_until_the_upgrade_is_finalized() {
    let store = Store::directory();
    let settings: Vec<&str> = store.settings.iter().map(String::as_str).collect();
    let mut cluster = Cluster::start_release_with(3, &super::release("d2f03bd"), &settings);
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(50));
    let configure = |cluster: &Cluster| {
        cluster.run(&[
            "topic",
            "configure",
            TOPIC,
            "chronik.replication.via=store",
            "--bootstrap",
            &cluster.bootstrap(),
        ])
    };
    for id in cluster.ids() {
        cluster.terminate(id);
        cluster.install(id, &binary());
        cluster.set(id, &format!("node.rack=zone-{id}"));
        cluster.set(id, ALL_AMOUNTS);
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
        let (ok, said) = configure(&cluster);
        // A controller of the earlier release does not know the configuration.
        assert!(!ok && (id < 3 || said.contains("chronik cluster upgrade --finalize")), "{said}");
        writer.goes_on("over the link");
        assert_eq!(store.keys(FOLDER), Vec::<String>::new());
    }
    let (ok, said) = cluster.run(&[
        "cluster",
        "upgrade",
        "--finalize",
        "--admin",
        &cluster.admin(1),
        "--bootstrap",
        &cluster.bootstrap(),
    ]);
    assert!(ok, "{said}");
    let (ok, said) = configure(&cluster);
    assert!(ok, "{said}");
    cluster.wait("records go through the store", |_| !store.keys(FOLDER).is_empty());
    writer.goes_on("through the store");
    check(&cluster, &[writer.finish()]);
}
