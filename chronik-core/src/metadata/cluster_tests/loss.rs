//! The loss that is printed before an order.

use super::*;
use crate::copies::Kind::{self, Serving, StaleCopy};
use crate::copies::inventory::{Examined, Extent, Holding, Inventory, Unexamined};
use crate::copies::loss::{Continues, Loss, OPEN, PartitionLoss, loss};
use crate::metadata::controller::forecast::Order;

fn extent(end: i64, epoch: i32) -> Extent {
    Extent { start: 0, end, last_epoch: Some(epoch), high_watermark: end }
}

/// Each log with its end and last epoch. A stale copy is the best log of its node.
fn logs(logs: &[(Kind, i64, i32)]) -> Holding {
    let copy = |&(kind, end, epoch): &(Kind, i64, i32)| Examined {
        is_promotable: kind == StaleCopy,
        ..Examined::new(if kind == StaleCopy { "/b" } else { "/a" }.into(), kind, Some(extent(end, epoch)))
    };
    Holding { copies: logs.iter().map(copy).collect(), ..Holding::default() }
}

fn without_disk(had: Option<Extent>, holding: Holding) -> Holding {
    let disk = Unexamined {
        location: Some("/a".into()),
        why: "the disk is offline".into(),
        had,
        has_logs: false,
        is_awaited: true,
    };
    Holding { unexamined: vec![disk], ..holding }
}

fn give_up() -> Order {
    Order::GiveUpDisk { node: 1, path: "/a".into(), is_replaced: true }
}

fn on(node: i32, kind: Kind) -> Continues {
    Continues::Copy { node, location: if kind == StaleCopy { "/b" } else { "/a" }.into(), kind }
}

fn bounds(ranges: &[std::ops::Range<i64>]) -> Vec<(i64, i64)> {
    ranges.iter().map(|range| (range.start, range.end)).collect()
}

impl Cluster {
    /// Node 1 was the last one in sync when its disk failed. The others run.
    fn after_failed_disk(replicas: &[i32], configs: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let log = cluster.one(replicas, configs);
        cluster.fence(&[2, 3]);
        let verdict = Verdict { offline: vec![(cluster.at(1), vec![log])], ..Verdict::default() };
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
        cluster.unfence(&[2, 3]);
        cluster
    }

    /// `holdings` are those of the nodes from 1 on, in each partition.
    fn losses(&self, order: &Order, holdings: &[Holding]) -> Loss {
        let mut inventory = Inventory::without_nodes(&self.image, order, "the node is down");
        let all = Vec::from_iter(inventory.partitions.keys().copied());
        for (node, holding) in (1..).zip(holdings) {
            inventory.add(NodeId(node), &all, vec![holding.clone(); all.len()]);
        }
        loss(&inventory)
    }

    fn loss(&self, order: &Order, holdings: &[Holding]) -> PartitionLoss {
        self.losses(order, holdings).partitions.remove(0)
    }
}

#[test]
fn the_best_stale_copy_continues_when_a_disk_is_given_up() {
    let cluster = Cluster::after_failed_disk(&[1, 2, 3], &[]);
    let holdings = [
        without_disk(Some(extent(10_000, 0)), logs(&[])),
        logs(&[(Serving, 100, 0), (StaleCopy, 9_000, 0)]),
        logs(&[(Serving, 500, 0)]),
    ];
    let lines = [
        "Inventory: 1000 offsets are lost in 1 partition, deleted records can return in 1 partition.",
        "t0-0",
        "  serving log   node 2, /a: offsets 0 to 99, last epoch 0",
        "  spare         node 2, /b: offsets 0 to 8999, last epoch 0",
        "  serving log   node 3, /a: offsets 0 to 499, last epoch 0",
        "  not examined  node 1, /a: the disk is offline. It had offsets 0 to 9999, last epoch 0",
        "  continues     the spare on node 2, /b",
        "  lost          offsets 9000 to 9999",
        "  warning       new records get offsets that were used before",
        "  warning       deleted keys and records can return",
    ];
    assert_eq!(cluster.losses(&give_up(), &holdings).lines(), lines);

    // The configuration promotes nothing.
    let elected = cluster.loss(&Order::ElectUnclean { topic: Some("t0".into()) }, &holdings);
    assert_eq!((&elected.continues, bounds(&elected.lost)), (&on(3, Serving), vec![(500, 10_000)]));
    assert!(elected.doubtful.is_empty() && elected.reuses_offsets && !elected.deleted_can_return);
}

#[test]
fn what_only_an_unexamined_location_can_show_may_be_lost() {
    let cluster = Cluster::after_failed_disk(&[1, 2, 3], &[("cleanup.policy", "compact")]);
    let mut behind = logs(&[(Serving, 100, 0)]);
    behind.copies[0].extent = Some(Extent { high_watermark: 90, ..extent(100, 0) });
    let holdings = [without_disk(None, logs(&[])), behind, logs(&[(Serving, 50, 0)])];
    let found = cluster.loss(&give_up(), &holdings);
    assert_eq!((&found.continues, bounds(&found.doubtful)), (&on(2, Serving), vec![(90, OPEN)]));
    assert!(found.lost.is_empty() && found.deleted_can_return);

    // Node 3 runs, and may win.
    let holdings = [without_disk(Some(extent(200, 0)), logs(&[])), logs(&[(Serving, 100, 0)])];
    let found = cluster.loss(&give_up(), &holdings);
    assert_eq!((bounds(&found.lost), bounds(&found.doubtful)), (vec![], vec![(100, 200)]));
    assert_eq!(found.continues, Continues::Unknown);
}

#[test]
fn an_only_copy_continues_with_its_stale_copy_or_an_empty_log() {
    let cluster = Cluster::after_failed_disk(&[1], &[]);
    let had = Some(extent(30, 0));
    let empty = cluster.loss(&give_up(), &[without_disk(had, logs(&[]))]);
    assert_eq!((&empty.continues, bounds(&empty.lost)), (&Continues::Empty { node: 1 }, vec![(0, 30)]));
    let stale_copy = cluster.loss(&give_up(), &[without_disk(None, logs(&[(StaleCopy, 20, 0)]))]);
    assert_eq!((&stale_copy.continues, bounds(&stale_copy.doubtful)), (&on(1, StaleCopy), vec![(20, OPEN)]));

    let mut older_disk = without_disk(had, logs(&[]));
    older_disk.unexamined[0].has_logs = true;
    let mounted = cluster.loss(&give_up(), &[older_disk]);
    assert_eq!((bounds(&mounted.lost), bounds(&mounted.doubtful)), (vec![], vec![(0, 30)]));
    assert!(mounted.continues == Continues::Unknown && mounted.deleted_can_return);
    let line = mounted.in_one_line();
    assert!(line.contains("continues: not known") && line.contains("may be lost") && !line.contains("empty"), "{line}");
}

#[test]
fn a_restored_only_copy_continues_with_its_stale_copy_if_its_disk_was_given_up() {
    for is_known_offline in [false, true] {
        let mut cluster = Cluster::of(&[1]);
        let log = cluster.one(&[1], &[]);
        cluster.delete("t0", 1);
        let offline = vec![(cluster.at(1), Vec::from_iter(is_known_offline.then_some(log)))];
        cluster.carry_out(update_broker_states(&cluster.image, &Verdict { offline, ..Verdict::default() }));
        let order = Order::Restore { topic_id: log.topic.0 };
        let stale_copy = logs(&[(StaleCopy, 200, 0)]);
        let found = cluster.loss(&order, &[Holding { is_given_up: true, ..stale_copy.clone() }]);
        assert_eq!((&found.continues, bounds(&found.doubtful)), (&on(1, StaleCopy), vec![(200, OPEN)]));
        assert!(found.lost.is_empty() && found.deleted_can_return);

        let found = cluster.loss(&order, &[without_disk(None, stale_copy)]);
        assert!(matches!(found.continues, Continues::Waits { .. } | Continues::Undecided), "{found:?}");
        assert_eq!((bounds(&found.lost), bounds(&found.doubtful)), (vec![], vec![(0, OPEN)]));
    }
}

#[test]
fn no_log_continues_while_a_replica_waits_for_a_disk() {
    let cluster = Cluster::after_failed_disk(&[1], &[]);
    let serve_copy = Order::ServeCopy { node: 1, topics: vec!["t0".into()] };
    let other_disk = Order::GiveUpDisk { node: 1, path: "/c".into(), is_replaced: false };
    for order in [serve_copy, other_disk] {
        let found = cluster.loss(&order, &[without_disk(Some(extent(30, 0)), logs(&[]))]);
        assert_eq!(found.continues, Continues::Waits { node: 1, location: "/a".into() });
        assert_eq!((bounds(&found.lost), bounds(&found.doubtful)), (vec![], vec![(0, 30)]));
    }
}

#[test]
fn a_stopped_replica_with_all_records_keeps_an_order_harmless() {
    let mut cluster = Cluster::after_failed_disk(&[1, 2], MIN_2);
    assert!(cluster.losses(&give_up(), &[]).partitions.is_empty(), "node 2 leads");
    cluster.fence(&[2]);
    let holdings = [without_disk(None, logs(&[]))];
    assert_eq!(
        cluster.losses(&give_up(), &holdings).lines(),
        [
            "Inventory: no partition loses records.",
            "Not all copies of the partitions without a loss were examined on nodes 1 and 2."
        ]
    );
    let unregistered = cluster.loss(&Order::Unregister { node: 2 }, &holdings);
    assert_eq!((&unregistered.continues, bounds(&unregistered.doubtful)), (&Continues::Undecided, vec![(0, OPEN)]));
}

#[test]
fn damage_is_lost_unless_another_log_may_have_it() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.one(&[1, 2], &[]);
    let mut holdings = [logs(&[(Serving, 100, 0)]), logs(&[(Serving, 100, 0)])];
    holdings[0].copies[0].damaged = vec![10..20, 50..60];
    holdings[1].copies[0].damaged.push(10..20);
    let found = cluster.loss(&Order::GiveUpDamage { topic: "t0".into(), found: Vec::new() }, &holdings);
    assert_eq!((bounds(&found.lost), bounds(&found.doubtful)), (vec![(10, 20)], vec![(50, 60)]));
    assert!(!found.reuses_offsets && !found.deleted_can_return);

    holdings[1].copies.extend(logs(&[(StaleCopy, 30, 0)]).copies);
    let found = cluster.loss(&Order::GiveUpDamage { topic: "t0".into(), found: Vec::new() }, &holdings);
    assert_eq!((bounds(&found.lost), bounds(&found.doubtful)), (vec![], vec![(10, 20), (50, 60)]));
}

#[test]
fn a_node_that_was_not_examined_hides_no_loss() {
    let cluster = Cluster::after_failed_disk(&[1], &[]);
    assert_eq!(bounds(&cluster.loss(&give_up(), &[]).doubtful), [(0, OPEN)]);
    let order = Order::GiveUpDamage { topic: "t0".into(), found: vec![(0, 5..7), (1, 8..9)] };
    assert_eq!(bounds(&cluster.loss(&order, &[]).doubtful), [(5, 7)]);
}

#[test]
fn a_new_data_directory_keeps_the_logs_on_further_disks() {
    let cluster = Cluster::after_failed_disk(&[1, 2], &[]);
    let found = cluster.loss(&Order::ReplaceNode { node: 1 }, &[logs(&[(Serving, 12, 0)])]);
    assert!(found.is_harmless(), "{found:?}");
}

#[test]
fn a_partition_without_any_log_continues_empty() {
    let mut cluster = Cluster::after_failed_disk(&[1, 2], &[]);
    let log = LogId { topic: cluster.image.topic("t0").expect("created").id, partition: 0 };
    let verdict = Verdict { offline: vec![(cluster.at(2), vec![log])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    let epoch = cluster.image.partition(log.topic, 0).expect("created").leader_epoch;
    cluster.carry_out(crate::metadata::controller::give_up_logs(&cluster.image, NodeId(2), &[(log, epoch)]));
    let last = || without_disk(Some(extent(50, 0)), logs(&[]));
    let found = cluster.loss(&give_up(), &[last(), logs(&[])]);
    assert_eq!((&found.continues, bounds(&found.lost)), (&Continues::EmptyOnAnyNode, vec![(0, 50)]));
    assert_eq!(cluster.loss(&give_up(), &[last(), last()]).continues, Continues::Undecided);
}

#[test]
fn open_transactions_are_named_first() {
    let name = "t-0".to_owned();
    let open = PartitionLoss { name, lost: vec![5..6, 8..9], transactions: vec![(3, 7)], ..PartitionLoss::default() };
    let state = PartitionLoss { name: "__transaction_state-4".into(), transactions: Vec::new(), ..open.clone() };
    let lines = Loss { partitions: vec![open, state] }.lines();
    let first = ["Open transactions, which may be aborted:", "  t-0: producer 7, from offset 3", "t-0"];
    assert_eq!(lines[1..4], first);
    assert!(lines.last().is_some_and(|line| line.contains("producers are fenced")), "{lines:?}");
}

#[test]
fn the_store_loses_only_what_the_leader_lacks() {
    let mut cluster = Cluster::of(&[1]);
    cluster.one(&[1], &[]);
    let mut holding = logs(&[(Serving, 100, 0)]);
    holding.copies[0].extent = Some(Extent { start: 40, ..extent(100, 0) });
    let order = Order::AdoptStore { lacking: [("t0-0".into(), vec![10..20, 30..50, 60..70])].into() };
    assert_eq!(bounds(&cluster.loss(&order, &[holding]).lost), [(10, 20), (30, 40)]);
}

#[test]
fn the_text_is_short_for_thousands_of_partitions() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &vec![&[1, 2][..]; 4_000], &[]);
    cluster.fence(&[2]);
    let offline = Vec::from_iter((0..4_000).map(|partition| LogId { topic, partition }));
    let verdict = Verdict { offline: vec![(cluster.at(1), offline)], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    cluster.unfence(&[2]);
    let holdings = [without_disk(Some(extent(30, 0)), logs(&[])), logs(&[(Serving, 20, 0)])];
    let lines = cluster.losses(&give_up(), &holdings).lines();
    assert_eq!(lines[0], "Inventory: 40000 offsets are lost in 4000 partitions.");
    assert_eq!(lines.last().expect("there are lines"), "Not shown: 39500 offsets are lost in 3950 partitions.");
    assert_eq!(lines.len(), 102);
}

#[test]
fn serving_a_copy_names_no_certain_loss_if_the_log_that_continues_is_unknown() {
    let mut cluster = Cluster::of(&[1]);
    cluster.one(&[1], &[]);
    let order = Order::ServeCopy { node: 1, topics: vec!["t0".into()] };

    let mut with_unopened = logs(&[(StaleCopy, 12, 0)]);
    with_unopened.copies.push(Examined::new("/a".into(), StaleCopy, None));
    let loss = cluster.loss(&order, &[with_unopened]);
    assert_eq!((bounds(&loss.lost), bounds(&loss.doubtful)), (vec![], vec![(0, OPEN)]));

    let adopted = Holding { is_doubted: true, ..logs(&[(Serving, 9, 0)]) };
    let loss = cluster.loss(&order, &[adopted]);
    assert_eq!((bounds(&loss.lost), bounds(&loss.doubtful)), (vec![], vec![(9, OPEN)]));
}
