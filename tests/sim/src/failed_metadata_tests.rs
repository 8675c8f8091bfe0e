//! A node that cannot write its metadata log any more.

use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use crate::script::{self, TOPIC};
use chronik_core::ids::{LogId, Offset};
use std::time::Duration;

#[test]
fn a_leader_whose_metadata_log_ends_still_waits_for_the_follower_that_it_has_added() {
    let ends = script::run(async |simulation| {
        let until = async |condition: &dyn Fn() -> bool| {
            while !condition() {
                simulation.sim.sleep(SIMULATION, Duration::from_millis(10)).await;
            }
        };
        let topic = simulation.create_kept(TOPIC, 3, &[]).await;
        simulation.until_all_nodes_have(true).await;
        let partition = |log: LogId| simulation.image()?.partition(log.topic, log.partition).cloned();
        let controller = simulation.controller().expect("all nodes run").context.node;
        let logs = (0..3).map(|partition| LogId { topic, partition });
        let mut led = logs.filter_map(|log| Some((log, partition(log)?.leader?)));
        let (log, leader) = led.find(|(_, leader)| *leader != controller).expect("each node leads a partition");
        let follower = simulation.ids().into_iter().find(|id| ![leader, controller].contains(id)).expect("a third");
        let is_in_sync = || partition(log).is_some_and(|it| it.isr.contains(&follower));
        let client = Client::new(simulation.clone());

        simulation.net.cut_for_records(leader, follower);
        while !simulation.store_one(&client, leader, log, 1, -1).await {}
        assert!(!is_in_sync());
        // The controller adds the follower, and the leader never learns of that.
        simulation.with_disks(leader, |disks| disks.metadata.set_fails_syncs(true));
        simulation.net.mend(leader, follower);
        until(&is_in_sync).await;
        simulation.net.cut_for_records(leader, follower);
        let node = simulation.node(leader).expect("it runs");
        let replica =
            node.broker().and_then(|it| it.replicas.partitions.get(log.topic, log.partition)).expect("it leads");
        let committed = replica.status().high_watermark;
        assert!(simulation.store_one(&client, leader, log, 2, 1).await);
        until(&|| node.context.gave_up.borrow().is_some()).await;
        simulation.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
        [replica.status().high_watermark, replica.status().log_end].map(|end| Offset(end.0 - committed.0))
    });
    assert_eq!(ends, [Offset(0), Offset(1)]);
}

#[test]
fn a_node_that_cannot_write_its_metadata_log_hands_over_before_it_exits() {
    for (is_controller, is_full) in [(false, false), (false, true), (true, false), (true, true)] {
        script::run(async move |simulation| {
            let topic = simulation.create_kept(TOPIC, 3, &[]).await;
            simulation.until_all_nodes_have(true).await;
            let controller = || simulation.controller().map(|node| node.context.node);
            let leader = |log: LogId| simulation.image()?.partition(log.topic, log.partition)?.leader;
            let logs = (0..3).map(|partition| LogId { topic, partition });
            let mut led = logs.filter_map(|log| Some((log, leader(log)?)));
            let (log, failing) =
                led.find(|(_, it)| (controller() == Some(*it)) == is_controller).expect("each leads one");
            let set_broken = |is_broken| {
                simulation.with_disks(failing, |disks| match is_full {
                    true => disks.metadata.set_full(is_broken),
                    false => disks.metadata.set_fails_syncs(is_broken),
                })
            };
            let client = Client::new(simulation.clone());
            let process = simulation.node(failing).expect("it runs");

            set_broken(true);
            // The write needs a smaller in-sync set, and so a change of the metadata.
            let follower = simulation.ids().into_iter().find(|id| *id != failing).expect("there are three");
            simulation.net.cut_for_records(failing, follower);
            let mut number = 1;
            while !simulation.store_one(&client, leader(log).unwrap_or(failing), log, number, -1).await {
                number += 1;
                simulation.sim.sleep(SIMULATION, Duration::from_millis(200)).await;
            }
            assert_eq!(*process.context.gave_up.borrow(), None);
            assert!(![controller(), leader(log)].contains(&Some(failing)));
            assert_eq!(simulation.image().map(|image| image.is_active(failing)), Some(is_full));

            set_broken(false);
            simulation.net.mend(failing, follower);
            while leader(log) != Some(failing) {
                simulation.sim.sleep(SIMULATION, Duration::from_millis(200)).await;
            }
        });
    }
}

#[test]
fn a_failing_controller_hands_over_although_it_reaches_only_one_voter() {
    is_replaced_with_a_cut_link(|disk| disk.set_fails_syncs(true));
}

#[test]
fn a_full_controller_is_replaced_although_it_reaches_only_one_voter() {
    is_replaced_with_a_cut_link(|disk| disk.set_full(true));
}

fn is_replaced_with_a_cut_link(break_disk: fn(&crate::disk::SimDisk)) {
    script::run(async move |simulation| {
        simulation.create_kept(TOPIC, 3, &[]).await;
        simulation.until_all_nodes_have(true).await;
        let failing = simulation.controller().expect("all nodes run");
        let node = failing.context.node;
        let unreached = simulation.ids().into_iter().find(|id| *id != node).expect("there are three");
        // The controller must write when it fences that node.
        simulation.with_disks(node, |disks| break_disk(&disks.metadata));
        simulation.net.cut(node, unreached);
        simulation.net.cut(unreached, node);
        while simulation.controller().is_none_or(|controller| controller.context.node == node) {
            simulation.sim.sleep(SIMULATION, Duration::from_millis(200)).await;
        }
        assert_eq!(*failing.context.gave_up.borrow(), None, "it was the controller until it exited");
    });
}
