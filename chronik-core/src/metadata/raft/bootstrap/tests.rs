//! Creating clusters, and the cases that must not create two of them.

use super::*;
use crate::rng::{Rng, Seed};

fn member(node: u8, disk: u8) -> Member {
    Member::new(NodeId(node.into()), [disk; 16], format!("node-{node}:9093")).expect("well formed")
}

fn nodes() -> [NodeId; 3] {
    [NodeId(1), NodeId(2), NodeId(3)]
}

fn node(number: u8, begin: Option<&str>, found: Found) -> Bootstrap {
    let begin = begin.map(str::to_owned);
    Bootstrap::new(Monotonic::default(), member(number, number), nodes(), begin, found).expect("a good configuration")
}

fn effects(machine: &mut Bootstrap) -> Vec<BootstrapEffect> {
    std::iter::from_fn(|| machine.poll_effect()).collect()
}

fn receive(machine: &mut Bootstrap, report: Report) -> Vec<BootstrapEffect> {
    let from = report.member().node();
    machine.handle(Monotonic::default(), BootstrapInput::Heard { from, report });
    effects(machine)
}

fn blank(number: u8, disk: u8, token: Option<&str>) -> Report {
    Report::Blank { member: member(number, disk), token: token.map(str::to_owned) }
}

fn plan() -> Plan {
    Plan { token: "t".into(), voters: (1..=3).map(|number| member(number, number)).collect() }
}

fn prepared(number: u8, plan: Plan) -> Report {
    Report::Prepared { member: member(number, number), plan }
}

#[test]
fn a_cluster_starts_when_all_have_stored_the_same_plan() {
    let mut one = node(1, Some("t"), Found::Blank);
    one.handle(Monotonic::default(), BootstrapInput::Tick);
    assert_eq!(effects(&mut one), [BootstrapEffect::Ask { node: NodeId(2) }, BootstrapEffect::Ask { node: NodeId(3) }]);
    assert_eq!(receive(&mut one, blank(2, 2, Some("t"))), []);
    let value = plan().to_bytes().into();
    assert_eq!(receive(&mut one, blank(3, 3, Some("t"))), [BootstrapEffect::Persist { value }]);
    assert!(matches!(one.report(), Report::Blank { .. }), "the plan is not durable yet");
    one.handle(Monotonic::default(), BootstrapInput::Persisted);
    assert_eq!(one.report(), prepared(1, plan()));
    assert_eq!(receive(&mut one, prepared(2, plan())), []);
    assert_eq!(receive(&mut one, prepared(3, plan())), [BootstrapEffect::Begin { voters: plan().voters }]);
}

#[test]
fn a_node_that_was_not_told_to_create_a_cluster_prevents_it() {
    let mut one = node(1, Some("t"), Found::Blank);
    receive(&mut one, blank(2, 2, Some("t")));
    assert_eq!(receive(&mut one, blank(3, 3, None)), []);
    let mut three = node(3, None, Found::Blank);
    receive(&mut three, blank(1, 1, Some("t")));
    assert_eq!(receive(&mut three, blank(2, 2, Some("t"))), []);
}

#[test]
fn blank_nodes_join_an_existing_cluster_and_prepared_ones_start() {
    let started = |members: Members| Report::Started { member: member(2, 2), members };
    let mut one = node(1, Some("t"), Found::Blank);
    let others: Members = [member(2, 2), member(3, 3)].into_iter().collect();
    assert_eq!(receive(&mut one, started(others.clone())), [BootstrapEffect::Join { members: others }]);
    let mut one = node(1, Some("t"), Found::Prepared(plan()));
    assert_eq!(receive(&mut one, started(plan().voters)), [BootstrapEffect::Begin { voters: plan().voters }]);
    assert_eq!(receive(&mut one, started(plan().voters)), [], "only once");
}

#[test]
fn problems_that_need_an_operator_are_reported_once() {
    let is_stuck = |effects: &[BootstrapEffect]| matches!(effects, [BootstrapEffect::Stuck { .. }]);
    let mut one = node(1, Some("t"), Found::Prepared(plan()));
    assert!(is_stuck(&receive(&mut one, blank(2, 9, Some("t")))), "the disk of node 2 was replaced");
    assert_eq!(receive(&mut one, blank(2, 9, Some("t"))), []);
    let mut one = node(1, Some("t"), Found::Blank);
    receive(&mut one, blank(2, 2, Some("t")));
    assert!(is_stuck(&receive(&mut one, blank(3, 3, Some("another")))), "two tokens");
    let mut one = node(1, Some("t"), Found::Blank);
    receive(&mut one, blank(2, 2, Some("t")));
    assert!(is_stuck(&receive(&mut one, blank(3, 2, Some("t")))), "a directory was copied");
    let other = Plan { token: "t".into(), voters: [member(1, 8), member(2, 2), member(3, 3)].into_iter().collect() };
    let mut one = node(1, Some("t"), Found::Blank);
    receive(&mut one, blank(2, 2, Some("t")));
    assert!(is_stuck(&receive(&mut one, prepared(3, other))), "prepared with the former disk of node 1");
    let own = Bootstrap::new(Monotonic::default(), member(7, 7), nodes(), Some("t".into()), Found::Blank);
    assert_eq!(own.err(), Some(BadBootstrap::NotAVoter(NodeId(7))));
}

#[test]
fn reports_round_trip_and_must_come_from_their_node() {
    let started = Report::Started { member: member(1, 1), members: plan().voters };
    for report in [blank(1, 1, None), blank(1, 1, Some("t")), prepared(1, plan()), started] {
        assert_eq!(Report::from_bytes(&report.to_bytes()), Some(report));
    }
    assert_eq!(Report::from_bytes(&[0xff]), None);
    let mut one = node(1, Some("t"), Found::Blank);
    receive(&mut one, blank(2, 2, Some("t")));
    one.handle(Monotonic::default(), BootstrapInput::Heard { from: NodeId(2), report: blank(3, 3, Some("t")) });
    assert_eq!(effects(&mut one), [], "node 2 cannot report for node 3");
}

/// Nodes restart before and after they have stored a plan, and lose their disks. All nodes that start must use the same
/// plan.
#[test]
fn random_faults_never_create_two_clusters() {
    let mut complete = 0;
    for seed in 0..300 {
        let _seed = Seed(seed);
        let mut rng = Rng(seed);
        let mut disks: [(u8, Option<Plan>, bool); 3] = [(1, None, false), (2, None, false), (3, None, false)];
        let begin = |index: usize, (disk, plan, _): &(u8, Option<Plan>, bool)| {
            let found = plan.clone().map_or(Found::Blank, Found::Prepared);
            let own = member(index as u8 + 1, *disk);
            Bootstrap::new(Monotonic::default(), own, nodes(), Some("t".into()), found).expect("good")
        };
        let mut machines: Vec<Bootstrap> = disks.iter().enumerate().map(|(index, disk)| begin(index, disk)).collect();
        let mut writing: [Option<Plan>; 3] = [None, None, None];
        let mut clusters: Vec<Members> = Vec::new();
        let mut next_disk = 10;
        let report = |machine: &Bootstrap, started: bool, members: &[Members]| match started {
            true => Report::Started { member: machine.own.clone(), members: members[0].clone() },
            false => machine.report(),
        };
        for _ in 0..200 {
            let (index, other) = (rng.below(3) as usize, rng.below(3) as usize);
            match rng.below(40) {
                0 if !disks[index].2 => machines[index] = begin(index, &disks[index]),
                1 if !disks[index].2 => {
                    disks[index] = (next_disk, None, false);
                    next_disk += 1;
                    machines[index] = begin(index, &disks[index]);
                    writing[index] = None;
                }
                2..=12 => {
                    if let Some(plan) = writing[index].take() {
                        disks[index].1 = Some(plan);
                        machines[index].handle(Monotonic::default(), BootstrapInput::Persisted);
                    }
                }
                _ if index != other && !disks[index].2 => {
                    let report = report(&machines[other], disks[other].2, &clusters);
                    let from = NodeId(other as i32 + 1);
                    machines[index].handle(Monotonic::default(), BootstrapInput::Heard { from, report });
                }
                _ => {}
            }
            for effect in effects(&mut machines[index]) {
                match effect {
                    BootstrapEffect::Persist { value } => writing[index] = Plan::from_bytes(&value),
                    BootstrapEffect::Begin { voters } => {
                        disks[index].2 = true;
                        assert!(clusters.iter().all(|one| *one == voters), "two clusters");
                        clusters.push(voters);
                    }
                    BootstrapEffect::Ask { .. } | BootstrapEffect::Join { .. } | BootstrapEffect::Stuck { .. } => {}
                }
            }
        }
        complete += u64::from(clusters.len() == 3);
    }
    assert!(complete > 20, "only {complete} clusters began");
}
