//! Three idempotent clients (librdkafka, Java, franz-go) write to a cluster of three nodes. Meanwhile nodes are killed,
//! restarted and paused, and the network between them is cut, slowed down, corrupted and disconnected. In the end every
//! acknowledged record is in the log once and in order, and all replicas are equal.
//!
//! - `CHRONIK_CLUSTER_TRANSPORT`: tcp, grpc or quic.
//! - `CHRONIK_CHAOS_ROUNDS`: the number of rounds (default: a few).
//! - `CHRONIK_CHAOS_SEED`: repeats a run. The seed and each round are printed.
//! - `CHRONIK_CHAOS_ONLY`: names of faults, separated by commas. Only these are injected.

use chronik_e2e::cluster::Cluster;
use chronik_e2e::relay::{PLANES, Plane, Rule};
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{Rng, check, client_writers, create_topic, number, seeded, sleep_up_to};
use std::time::Duration;
use std::time::Instant;

/// The faults, and whether every partition still accepts writes during the fault. If so, some rounds wait for an
/// acknowledgement from each partition. In the other cases the leader may keep its leadership while its followers
/// cannot fetch.
const FAULTS: [(&str, bool); 13] = [
    ("kill", true),
    ("kill-and-back", false),
    ("pause", true),
    ("isolate", true),
    ("isolate-raft", true),
    ("isolate-replication", false),
    ("deaf", true),
    ("mute", true),
    ("cut-pair", false),
    ("slow", true),
    ("lossy", true),
    ("garbled", false),
    ("close", false),
];

const CUT: Rule = Rule {
    cut: true,
    close: false,
    delay_ms: 0,
    bytes_per_s: 0,
    corrupt_every_bytes: 0,
    piece_bytes_max: 0,
    drop_per_mille: 0,
    reorder_per_mille: 0,
};

/// Injects the fault.
fn inject(cluster: &mut Cluster, rng: &mut Rng, what: &str, id: usize) {
    let none = Rule { cut: false, ..CUT };
    match what {
        "kill" => cluster.kill(id),
        "kill-and-back" => {
            cluster.kill(id);
            sleep_up_to(rng, 800);
            cluster.restart(id);
        }
        "pause" => cluster.pause(id),
        "isolate" => set_both_directions(cluster, &PLANES, id, CUT),
        "isolate-raft" => set_both_directions(cluster, &[Plane::Raft], id, CUT),
        "isolate-replication" => set_both_directions(cluster, &[Plane::Replication], id, CUT),
        "deaf" => cluster.network().set_inbound(&PLANES, id, CUT),
        "mute" => cluster.network().set_outbound(&PLANES, id, CUT),
        "cut-pair" => {
            let other = 1 + (id + rng.index(2)) % 3;
            for plane in PLANES {
                cluster.network().set(plane, id, other, CUT);
                cluster.network().set(plane, other, id, CUT);
            }
        }
        "slow" => {
            let (delay_ms, bytes_per_s) = (1 + rng.below(60), 1_000_000);
            set_both_directions(cluster, &PLANES, id, Rule { delay_ms, bytes_per_s, ..none });
        }
        "lossy" => {
            let (drop_per_mille, reorder_per_mille) = (1 + rng.below(50), rng.below(100));
            set_both_directions(cluster, &PLANES, id, Rule { drop_per_mille, reorder_per_mille, ..none });
        }
        "garbled" => {
            let corrupt_every_bytes = 5_000 + rng.below(50_000);
            set_both_directions(cluster, &PLANES, id, Rule { corrupt_every_bytes, ..none });
        }
        "close" => set_both_directions(cluster, &PLANES, id, Rule { close: true, ..none }),
        other => panic!("unknown fault: {other}"),
    }
}

fn set_both_directions(cluster: &Cluster, planes: &[Plane], id: usize, rule: Rule) {
    cluster.network().set_inbound(planes, id, rule);
    cluster.network().set_outbound(planes, id, rule);
}

/// Ends the fault.
fn end_fault(cluster: &mut Cluster, what: &str, id: usize) {
    match what {
        "kill" => cluster.restart(id),
        "pause" => cluster.resume(id),
        _ => cluster.network().heal(),
    }
}

#[test]
#[ignore = "run by tests/run"]
fn acknowledged_records_survive_kills_pauses_and_network_faults() {
    let rounds = number("CHRONIK_CHAOS_ROUNDS", 10);
    let mut rng = seeded(1129);
    let only = std::env::var("CHRONIK_CHAOS_ONLY").unwrap_or_default();
    let only: Vec<&str> = only.split(',').filter(|name| !name.is_empty()).collect();
    let choice: Vec<_> = FAULTS.into_iter().filter(|(name, _)| only.is_empty() || only.contains(name)).collect();
    let mut cluster = Cluster::start_on_relays(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    let others = client_writers::start(&cluster, Duration::from_millis(20));
    let began = Instant::now();
    for round in 0..rounds {
        writer.goes_on("between rounds");
        let (what, accepts_writes) = choice[rng.index(choice.len())];
        let id = 1 + rng.index(3);
        let waits = rng.index(2) == 0;
        let at = began.elapsed();
        inject(&mut cluster, &mut rng, what, id);
        // The time may be shorter or longer than the time after which the cluster detects the fault.
        sleep_up_to(&mut rng, 3_000);
        let pause = (accepts_writes && waits).then(|| writer.goes_on(what));
        end_fault(&mut cluster, what, id);
        let whole = rng.index(2) == 0;
        match whole {
            true => cluster.wait("all replicas are in sync again", Cluster::is_whole),
            false => cluster.wait("the node is ready again", |cluster| cluster.is_ready(id)),
        }
        eprintln!(
            "round {round} at {at:.1?}: {what} node {id}, writes resumed after {pause:?}, waited for all replicas: {whole}"
        );
    }
    writer.goes_on("at the end");
    cluster.wait("all replicas are in sync at the end", Cluster::is_whole);
    let mut written = vec![writer.finish()];
    written.extend(others.into_iter().map(client_writers::ClientWriter::finish));
    check(&cluster, &written);
    replicas_are_the_same(&mut cluster);
}
