//! The process of a plug-in is killed while clients write. `CHRONIK_PLUGIN_KILLS` is the number of kills.

use super::nodes::{ISOLATED, Nodes, Writer};
use chronik_base::rng::Rng;
use rustix::process::Signal;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Kills the leader's process, and up to `others_max` others with it.
async fn kill_repeatedly(count: usize, defines: &[&str], others_max: u64) {
    let seed = number("CHRONIK_PLUGIN_SEED").unwrap_or(1);
    eprintln!("CHRONIK_PLUGIN_SEED={seed}");
    let (nodes, mut rng) = (Nodes::with_topics(count, defines, ISOLATED), Rng::new(seed));
    let [first, second, in_segment] = [(); 3].map(|()| Writer::default());
    let kill = async {
        in_segment.goes_on(&nodes).await;
        for _ in 0..number("CHRONIK_PLUGIN_KILLS").unwrap_or(8) {
            first.goes_on(&nodes).await;
            let leader = nodes.settled("p").await;
            tokio::time::sleep(rng.span(Duration::ZERO, Duration::from_millis(30))).await;
            // Sometimes it is a follower's.
            let from = leader + usize::from(rng.once_in(4));
            let victims = (0..=rng.below(others_max + 1) as usize).map(|more| (from + more - 1) % count + 1);
            let killed: Vec<_> = victims.map(|node| (node, nodes.signal_plugin(node, Signal::KILL))).collect();
            let began = Instant::now();
            while killed.iter().any(|(node, former)| nodes.plugin(*node).is_none_or(|now| now == *former)) {
                nodes.check_time(began, "the plug-in runs again");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            first.goes_on(&nodes).await;
            nodes.settled("p").await;
        }
        second.goes_on(&nodes).await;
        for writer in [&first, &second, &in_segment] {
            writer.must_stop.store(true, Ordering::Relaxed);
        }
    };
    let (short, long) = (Duration::from_millis(2), Duration::from_millis(30));
    let (errors, _, errors_in_segment, ()) = tokio::join!(
        first.run(&nodes, "p", short),
        second.run(&nodes, "p", short),
        in_segment.run(&nodes, "s", long),
        kill
    );
    assert!(!errors.is_empty(), "the kills had an effect");
    assert_eq!(errors_in_segment, [0; 0]);
    assert!(nodes.ids().all(|node| !nodes.process(node).has_ended()));
}

#[tokio::test]
async fn a_single_broker_loses_no_acknowledged_record() {
    kill_repeatedly(1, &["-DVERSION=1"], 0).await;
}

#[tokio::test]
async fn three_nodes_lose_no_acknowledged_record() {
    kill_repeatedly(3, &["-DVERSION=1"], 2).await;
}

#[tokio::test]
async fn an_engine_that_forgets_its_logs_is_filled_by_other_replicas() {
    kill_repeatedly(3, &["-DVERSION=1", "-DVOLATILE"], 1).await;
}
