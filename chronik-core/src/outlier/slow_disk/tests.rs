use super::*;

const THRESHOLD: Duration = ms(20);
const LOOK: Duration = ms(200);
const MIB: u64 = 1 << 20;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Nodes that look at their disks five times a second, and report to the first one every second.
struct Nodes {
    times: Vec<DiskTimes>,
    total_bytes: Vec<u64>,
    looks: u32,
}

impl Nodes {
    fn new(count: usize) -> Self {
        Self { times: (0..count).map(|_| DiskTimes::default()).collect(), total_bytes: vec![0; count], looks: 0 }
    }

    /// Takes each node's wait in milliseconds (0: none has ended) and its MiB a second. Returns after how many of the looks the
    /// first node is an outlier for the first time.
    fn run(&mut self, looks: u32, loads: &[(u64, u64)]) -> Option<u32> {
        let mut found = None;
        for look in 1..=looks {
            self.looks += 1;
            let now = Monotonic(LOOK * self.looks);
            for (node, (wait, mib)) in loads.iter().enumerate() {
                self.total_bytes[node] += mib * MIB / 5;
                let waits = Vec::from_iter((*wait > 0).then(|| ms(*wait)));
                self.times[node].record(now, [("disk".to_owned(), waits)].into(), self.total_bytes[node]);
                if let Some(report) = self.times[node].report().filter(|_| node > 0 && self.looks.is_multiple_of(5)) {
                    self.times[0].reported(now, NodeId(node as i32), report);
                }
            }
            found = found.or(self.times[0].outlier(THRESHOLD, false).map(|_| look));
        }
        found
    }

    fn after_equal_load(count: usize) -> Self {
        let mut nodes = Self::new(count);
        assert_eq!(nodes.run(50, &vec![(3, 10); count]), None);
        nodes
    }
}

#[test]
fn a_disk_that_stays_slower_is_named_within_two_seconds() {
    let mut nodes = Nodes::after_equal_load(3);
    assert_eq!(nodes.run(20, &[(53, 10), (3, 10), (4, 10)]), Some(9));
    assert_eq!(
        nodes.times[0].outlier(THRESHOLD, false),
        Some(Outlier { call: "disk", wait: ms(53), wait_of_peers: ms(4) })
    );
    assert_eq!(nodes.run(20, &[(3, 10); 3]), None);
}

#[test]
fn no_disk_is_named_without_a_clear_difference() {
    for (case, loads) in [
        ("all are slow", &[(300, 10), (290, 10), (310, 10)][..]),
        ("two of three are slow", &[(300, 10), (300, 10), (3, 10)]),
        ("three of five are slow", &[(300, 10), (300, 10), (300, 10), (3, 10), (3, 10)]),
        ("a few milliseconds", &[(20, 10), (1, 10), (1, 10)]),
        ("a small factor", &[(110, 10), (30, 10), (30, 10)]),
        ("more work", &[(300, 20), (3, 10), (3, 10)]),
        ("only one peer", &[(300, 10), (3, 10)]),
    ] {
        assert_eq!(Nodes::after_equal_load(loads.len()).run(100, loads), None, "{case}");
    }
}

#[test]
fn a_pause_names_no_disk() {
    let mut nodes = Nodes::after_equal_load(3);
    for _ in 0..5 {
        assert_eq!(nodes.run(15, &[(0, 0), (3, 10), (3, 10)]), None);
        // The syncs of the replicas end one after the other.
        assert_eq!(nodes.run(3, &[(3_000, 10), (3, 10), (3, 10)]), None);
        assert_eq!(nodes.run(1, &[(3, 10); 3]), None);
    }
}

#[test]
fn waits_during_more_work_do_not_count_when_it_has_ended() {
    let mut nodes = Nodes::after_equal_load(3);
    assert_eq!(nodes.run(20, &[(100, 50), (3, 10), (3, 10)]), None);
    assert_eq!(nodes.run(60, &[(0, 0), (3, 10), (3, 10)]), None);
}

#[test]
fn one_faster_peer_keeps_a_node_out() {
    let mut nodes = Nodes::after_equal_load(3);
    assert_eq!(nodes.run(20, &[(300, 10), (3, 10)]), None);
    assert!(nodes.times[0].outlier(THRESHOLD, true).is_some());
}

#[test]
fn peers_that_stop_reporting_do_not_count() {
    let mut nodes = Nodes::after_equal_load(3);
    assert_eq!(nodes.run(100, &[(300, 10)]), None);
}

#[test]
fn rare_waits_for_one_disk_count_beside_many_for_another() {
    let mut times = DiskTimes::default();
    for look in 0..25 {
        let mut waits = BTreeMap::from([("fast".to_owned(), vec![ms(1), ms(2), ms(900)])]);
        waits.extend((look % 5 == 0).then(|| ("slow".to_owned(), vec![ms(80)])));
        times.record(Monotonic(LOOK * look), waits, 0);
    }
    assert_eq!(times.slowest().map(|(call, it)| (call, it.wait)), Some(("slow", ms(80))));
    assert_eq!(times.report().map(|report| report.wait), Some(ms(80)));
    times.record(Monotonic(LOOK * 100), BTreeMap::new(), 0);
    assert_eq!((times.slowest(), times.report()), (None, None));
}

#[test]
fn at_most_a_third_of_the_nodes_are_out() {
    use DemotionReason::{Clock, SlowDisk, SlowStorage};
    let allowed = |count, reasons: &[(i32, DemotionReason)]| {
        let brokers = reasons.iter().map(|(node, reason)| (NodeId(*node), [(*reason, String::new())].into())).collect();
        let known = DemotionReasons { brokers, ..DemotionReasons::default() };
        Vec::from_iter((1..=3).filter(|node| may_be_out(NodeId(*node), count, &known)))
    };
    assert_eq!(allowed(2, &[]), [0; 0]);
    assert_eq!(allowed(3, &[(1, Clock)]), [1, 2, 3]);
    assert_eq!(allowed(5, &[(2, SlowDisk)]), [2]);
    assert_eq!(allowed(6, &[(2, SlowDisk)]), [1, 2, 3]);
    assert_eq!(allowed(5, &[(2, SlowDisk), (3, SlowDisk)]), [2]);
    assert_eq!(allowed(5, &[(2, SlowDisk), (4, SlowStorage)]), [0; 0]);
}
