//! Tests of the simulator itself, and a few runs. `chronik-sim` does thousands.

use chronik_sim::absences::{ENGINE_MISSING, NODE_AWAY};
use chronik_sim::accidents::Accidents;
use chronik_sim::own_engine::OwnEngine;
use chronik_sim::procedures::Procedures;
use chronik_sim::reduction::{Part, Reduction};
use chronik_sim::rng::Rng;
use chronik_sim::scenario::{Fault, Scenario};
use chronik_sim::simulation::{Outcome, run_reduced};
use chronik_sim::tiers::stream::StreamFault;
use chronik_sim::trace::TraceOutput;

/// A share group and schemas make a run longer. The seeds were chosen for nodes with one disk, and Java's producers.
fn run_without_shares(seed: u64, engine: Option<&OwnEngine>) -> Outcome {
    let short = Reduction(vec![Part::Schemas, Part::Shares, Part::Disks, Part::Librdkafka]);
    run_reduced(seed, TraceOutput::Silent, &short, engine)
}

#[test]
fn the_same_seed_repeats_a_run_and_another_seed_does_not() {
    let [one, again, other] = [4, 4, 5].map(|seed| run_without_shares(seed, None));
    assert_eq!((one.trace_hash, one.turns), (again.trace_hash, again.turns));
    assert_ne!(one.trace_hash, other.trace_hash);
}

#[test]
fn a_few_runs_succeed_and_cover_enough_events() {
    let (mut acknowledged, mut faults, mut elections) = (0, 0, 0);
    // Short ones, because this code is not optimised.
    for seed in [1, 3, 5, 9, 12, 14] {
        let outcome = run_without_shares(seed, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        let seen = |name| outcome.seen.get(name).copied().unwrap_or(0);
        acknowledged += seen("acknowledged with acks=all");
        elections += seen("leader elected");
        faults += outcome.faults.values().sum::<u64>();
    }
    assert!(acknowledged > 1_000 && faults > 20 && elections > 5, "{acknowledged} {faults} {elections}");
}

#[test]
fn some_seeds_write_directly_and_lose_power() {
    let short = "schemas,shares,group,transactions,clients,rights,moves,tiers,disks,librdkafka,after=10000";
    let short: Reduction = short.parse().expect("these parts exist");
    let is_suitable = |seed: &u64| {
        let scenario = Scenario::of(&mut Rng::new(*seed));
        scenario.node.engine.direct_from_bytes > 1 && scenario.faults.contains(&Fault::PowerCut)
    };
    let seed = (1..100).find(is_suitable).expect("a sixth of the seeds mixes both kinds of writes");
    let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
    assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
    assert!(outcome.seen.contains_key("direct write of a segment"), "seed {seed}: {:?}", outcome.seen);
}

#[test]
fn a_share_group_finishes_committed_records_and_writes_dead_letters() {
    // It has transactions, and its group reads only committed records.
    let short = Reduction(vec![Part::Schemas, Part::Disks, Part::Librdkafka]);
    let outcome = run_reduced(11, TraceOutput::Silent, &short, None);
    assert_eq!(outcome.violation, None, "{}", outcome.described);
    for event in ["records delivered again", "acknowledgements confirmed", "dead letter read", "transaction aborted"] {
        assert!(outcome.seen.contains_key(event), "{event}: {:?}", outcome.seen);
    }
}

#[test]
fn schemas_keep_their_ids_through_elections_deletions_and_snapshots() {
    /// Not every run has time for a snapshot.
    const RUNS_MAX: usize = 10;
    let short = "shares,group,transactions,clients,rights,moves,tiers,drains,rebalances,upgrades,disks,after=10000";
    let short: Reduction = short.parse().expect("these parts exist");
    let mut missing =
        vec!["schema found", "schema not found", "subject deleted", "log of schemas trimmed", "process killed"];
    let seeds = (1..).filter(|seed| {
        let scenario = Scenario::of(&mut Rng::new(*seed));
        scenario.node.has_registry && scenario.faults.contains(&Fault::Kill)
    });
    for seed in seeds.take(RUNS_MAX) {
        let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn each_procedure_ends_despite_power_cuts_at_its_steps() {
    /// Not every run has time for all steps before its faults end.
    const RUNS_MAX: usize = 10;
    let check = |has: fn(Procedures) -> bool, events: [&str; 2]| {
        let short =
            Reduction(vec![Part::Schemas, Part::Shares, Part::Group, Part::Transactions, Part::Clients, Part::Disks]);
        let mut missing = events.to_vec();
        let seeds = (1..).filter(|seed| {
            let procedures = Scenario::of(&mut Rng::new(*seed)).procedures;
            has(procedures) && procedures.cuts_power
        });
        for seed in seeds.take(RUNS_MAX) {
            let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
            assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
            missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
            if missing.is_empty() {
                return;
            }
        }
        panic!("no run has {missing:?}");
    };
    check(|it| it.grows, ["replicas requested", "power cut while a broker becomes a cluster"]);
    check(|it| it.drains, ["drained node has left", "power cut when a copy begins"]);
    check(|it| it.rebalances, ["replica moved for balance", "power cut when a rebalance begins or ends"]);
    check(|it| it.upgrades, ["features finalized", "power cut when features are finalized"]);
}

/// The transport delivers a marker twice, and the copy arrives during the producer's next transaction.
#[test]
fn a_copy_of_a_marker_ends_no_later_transaction() {
    let short = "link-only-runs,rights,schemas,shares,disks,moves,librdkafka,after=12000";
    let outcome = run_reduced(5653, TraceOutput::Silent, &short.parse().expect("these parts exist"), None);
    assert_eq!(outcome.violation, None, "{}", outcome.described);
}

/// The majority is lost while the creation of the offsets topic is in the survivor's log, but not applied.
#[test]
fn a_recovery_may_leave_a_new_offsets_topic_with_one_replica() {
    let outcome = run_reduced(161_829_976_249, TraceOutput::Silent, &Reduction(Vec::new()), None);
    assert_eq!(outcome.violation, None, "{}", outcome.described);
}

#[test]
fn a_cluster_spares_a_store_that_it_does_not_own() {
    /// Not every run starts a node at the right time.
    const RUNS_MAX: usize = 10;
    let short =
        "schemas,shares,group,transactions,clients,rights,moves,growth,drains,upgrades,rebalances,disks,after=25000";
    let short: Reduction = short.parse().expect("these parts exist");
    let mut missing = vec!["wrong store", "store adopted", "node starts with a store that it does not own"];
    let seeds = (1..).filter(|seed| {
        let scenario = Scenario::of(&mut Rng::new(*seed));
        let (tiers, kills) = (&scenario.node.tiers, scenario.faults.contains(&Fault::Kill));
        kills && tiers.is_on && tiers.accidents.wrong_store && tiers.accidents.second_owner
    });
    for seed in seeds.take(RUNS_MAX) {
        let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn records_go_through_a_store_with_each_fault() {
    /// A run has one or two of them.
    const RUNS_MAX: u64 = 100;
    let short = "link-only-runs,schemas,shares,group,clients,rights,moves,drains,rebalances,disks,after=20000";
    let short: Reduction = short.parse().expect("these parts exist");
    let mut missing = StreamFault::ALL.map(StreamFault::name).to_vec();
    missing.push("records read from the store");
    for seed in 1..=RUNS_MAX {
        let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
        if missing.is_empty() {
            return assert_eq!(run_reduced(seed, TraceOutput::Silent, &short, None).trace_hash, outcome.trace_hash);
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn another_storage_engine_is_tested_with_repeatable_runs() {
    let engine = OwnEngine::named("memory", None).expect("it starts");
    let runs = [3, 3, 12].map(|seed| run_without_shares(seed, Some(&engine)));
    for outcome in &runs {
        assert_eq!(outcome.violation, None, "{}", outcome.described);
        assert!(outcome.seen.get("acknowledged with acks=all").is_some_and(|count| *count > 100));
    }
    assert_eq!(runs[0].trace_hash, runs[1].trace_hash);
}

#[test]
fn clusters_survive_rollbacks_and_are_recovered_from_one_node() {
    /// Not every run meets the conditions of an accident before its faults end.
    const RUNS_MAX: usize = 10;
    let check = |has: fn(Accidents) -> bool, fault: &str| {
        let short =
            Reduction(vec![Part::Schemas, Part::Shares, Part::Group, Part::Transactions, Part::Clients, Part::Disks]);
        let seeds = (1..).filter(|seed| {
            let mut scenario = Scenario::of(&mut Rng::new(*seed));
            scenario.node.several_disks.is_on = false;
            scenario.fit_procedures();
            has(scenario.accidents)
        });
        let has_fault = |seed| {
            let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
            assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
            outcome.faults.contains_key(fault)
        };
        assert!(seeds.take(RUNS_MAX).any(has_fault), "no run has {fault:?}");
    };
    check(|it| it.rolls_back, "disk rolled back");
    check(|it| it.loses_majority, "majority lost");
}

#[test]
fn nodes_return_after_their_replicas_have_moved_and_after_they_lacked_an_engine() {
    let short = Reduction(vec![
        Part::Schemas,
        Part::Shares,
        Part::Group,
        Part::Transactions,
        Part::Clients,
        Part::Tiers,
        Part::Disks,
    ]);
    let seeds = (1..).filter(|seed| {
        let scenario = Scenario::of(&mut Rng::new(*seed));
        scenario.absences.of_nodes && scenario.administers && scenario.lacks_engines()
    });
    for seed in seeds.take(2) {
        let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        if [NODE_AWAY, ENGINE_MISSING].iter().all(|fault| outcome.faults.contains_key(fault)) {
            return;
        }
    }
    panic!("no run has both faults");
}

#[test]
fn further_disks_have_each_fault_and_each_order() {
    /// A run has a few of them.
    const RUNS_MAX: u64 = 300;
    let short: Reduction =
        "one-disk-runs,schemas,shares,group,transactions,clients,tiers".parse().expect("they are parts");
    let mut missing = vec![
        "further disk fails",
        "further disk hangs",
        "further disk full",
        "further disk pulled out",
        "further disks swapped",
        "disk of another node mounted",
        "clone of a disk mounted",
        "further disk destroyed",
        "further disk returns old",
        "power cut during a move between disks",
        "disk added",
        "disk drained",
        "drained disk removed",
        "lost disk replaced",
    ];
    for seed in 1..=RUNS_MAX {
        let outcome = run_reduced(seed, TraceOutput::Silent, &short, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
        if missing.is_empty() {
            return assert_eq!(run_reduced(seed, TraceOutput::Silent, &short, None).trace_hash, outcome.trace_hash);
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn mirrored_topics_are_switched_and_returned_despite_crashes() {
    /// Not every run has all commands.
    const RUNS_MAX: u64 = 30;
    let mirror = Reduction(vec![Part::Unmirrored]);
    let mut missing = vec!["topic switched", "topic returned", "marker written back", "command or copier crashed"];
    for seed in 1..=RUNS_MAX {
        let outcome = run_reduced(seed, TraceOutput::Silent, &mirror, None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
        missing.retain(|event| !outcome.seen.contains_key(event) && !outcome.faults.contains_key(event));
        if missing.is_empty() {
            return assert_eq!(run_reduced(seed, TraceOutput::Silent, &mirror, None).trace_hash, outcome.trace_hash);
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn one_impaired_node_of_three_deletes_nothing_and_stops_no_writes() {
    // One seed for each impairment, except the flapping disk. Its runs are long, and are left to the searches.
    for seed in 0..10 {
        let outcome = run_reduced(seed, TraceOutput::Silent, &Reduction(vec![Part::Unimpaired]), None);
        assert_eq!(outcome.violation, None, "seed {seed}: {}", outcome.described);
    }
}
