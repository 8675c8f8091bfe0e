//! Repeated `kill -9` of one node, of several after each other and of all nodes, while a client writes with acks=all
//! and idempotence. In the end every acknowledged record is in the log once and in order, and all replicas are equal.
//!
//! `CHRONIK_KILLS` is the number of killed processes (default: a few). `CHRONIK_CHAOS_SEED` and
//! `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic, number, seeded, sleep_up_to};
use std::time::Duration;

/// Limits the writer to some hundred values per second, because every value is checked on every replica at the end.
const WRITE_EVERY: Duration = Duration::from_millis(80);
/// After this many kills everything is checked, and the test continues with a new cluster.
const ROUNDS_PER_CLUSTER: u64 = 50;

#[test]
#[ignore = "run by tests/run"]
fn acknowledged_records_survive_repeated_kills() {
    let kills = number("CHRONIK_KILLS", 10);
    let mut rng = seeded(51);
    let mut done = 0;
    while done < kills {
        let mut cluster = Cluster::start(3, &[]);
        create_topic(&cluster);
        let writer = Writer::start_with_pause(&cluster, WRITE_EVERY);
        let upto = kills.min(done + ROUNDS_PER_CLUSTER);
        while done < upto {
            writer.goes_on("between rounds");
            let first = rng.index(3);
            let order: Vec<usize> = (0..3).map(|next| 1 + (first + next) % 3).collect();
            let what = rng.index(10);
            let (name, killed) = match what {
                // Restarts before or shortly after another replica becomes the leader.
                0..=4 => ("one node, restarted at once", 1),
                5 | 6 => ("one node, restarted after the others accept writes", 1),
                7 | 8 => ("two", 2),
                _ => ("all", 3),
            };
            for id in &order[..killed] {
                cluster.kill(*id);
                if what == 5 || what == 6 {
                    writer.goes_on("with one node down");
                } else if killed < 3 {
                    sleep_up_to(&mut rng, 800);
                }
            }
            for id in &order[..killed] {
                cluster.restart(*id);
            }
            done += killed as u64;
            let whole = rng.index(3) == 0;
            match whole {
                true => cluster.wait("all replicas are in sync again", Cluster::is_whole),
                false => {
                    cluster.wait("all nodes are ready again", |cluster| order.iter().all(|id| cluster.is_ready(*id)))
                }
            }
            eprintln!("{done} kills: {name}, starting with node {}, waited for all replicas: {whole}", order[0]);
        }
        writer.goes_on("at the end");
        cluster.wait("all replicas are in sync at the end", Cluster::is_whole);
        check(&cluster, &[writer.finish()]);
        replicas_are_the_same(&mut cluster);
    }
    eprintln!("{done} processes killed, no acknowledged record lost");
}
