//! The power of all nodes is cut at the same moment while a real client writes. All data that was not synced is lost.
//! After the restart every acknowledged record is in the log once and in order, and all replicas are equal.
//!
//! `CHRONIK_POWER_CUTS` is the number of power cuts (default: a few). `CHRONIK_POWER_CUT_SETTINGS` are settings of the
//! nodes, as `key=value`, separated by commas. With `topics.durability=replicated` records need not survive a power cut
//! of all nodes, so the test may fail. `CHRONIK_CHAOS_SEED` and `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic, number, seeded, sleep_up_to};

/// After this many power cuts everything is checked, and the test continues with a new cluster.
const ROUNDS_PER_CLUSTER: u64 = 10;

#[test]
#[ignore = "run by tests/run"]
fn acknowledged_records_survive_a_power_cut_of_all_nodes() {
    let cuts = number("CHRONIK_POWER_CUTS", 3);
    let settings = std::env::var("CHRONIK_POWER_CUT_SETTINGS").unwrap_or_default();
    let settings: Vec<&str> = settings.split(',').filter(|setting| !setting.is_empty()).collect();
    let mut rng = seeded(46);
    let mut left = cuts;
    let mut lost = 0;
    while left > 0 {
        let Some(mut cluster) = Cluster::start_on_disks(3, &settings) else { return };
        create_topic(&cluster);
        let writer = Writer::start(&cluster);
        for _ in 0..left.min(ROUNDS_PER_CLUSTER) {
            writer.goes_on("before the power cut");
            // In some rounds one node is down or is catching up. Then fewer nodes have the acknowledged records.
            let affected = 1 + rng.index(3);
            let how = rng.index(4);
            if how < 2 {
                cluster.kill(affected);
                sleep_up_to(&mut rng, 2_500);
            }
            if how == 0 {
                cluster.restart(affected);
            }
            sleep_up_to(&mut rng, 600);
            let now = cluster.cut_power_and_restart();
            lost += now;
            left -= 1;
            let whole = rng.index(3) > 0;
            match whole {
                true => cluster.wait("all replicas are in sync again", Cluster::is_whole),
                false => {
                    cluster.wait("all nodes are ready again", |cluster| cluster.ids().all(|id| cluster.is_ready(id)))
                }
            }
            eprintln!(
                "power cut {}: {now} bytes lost; node {affected} {}, waited for all replicas: {whole}",
                cuts - left,
                ["had restarted after a kill", "was down", "was running", "was running"][how]
            );
        }
        writer.goes_on("at the end");
        cluster.wait("all replicas are in sync at the end", Cluster::is_whole);
        check(&cluster, &[writer.finish()]);
        replicas_are_the_same(&mut cluster);
    }
    eprintln!("{cuts} power cuts of all nodes, {lost} bytes lost, no acknowledged record lost");
    assert!(lost > 0, "no bytes were lost");
}
