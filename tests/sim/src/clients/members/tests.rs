use super::*;
use crate::script::{self, TOPIC};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, TopicRef};
use chronik_core::metadata::undo::{Command, Restore};
use chronik_core::time::Timestamp;

#[test]
fn a_member_that_gets_a_partition_of_a_deleted_topic_continues_at_its_offset_after_the_restore() {
    let positions = script::run(async |simulation| {
        let log = simulation.create_for_script().await;
        let pause = async || simulation.sim.sleep(SIMULATION, Duration::from_millis(100)).await;
        let mut member = Member::new(simulation.clone());
        while member.commit(&[(log, (Offset(1_960), None))]).await != Some(ErrorCode::NONE) {
            pause().await;
        }
        let node = simulation.controller().expect("all nodes run");
        let now: Timestamp = simulation.sim.now(node.context.process).wall;
        let wanted = [TopicRef { name: None, id: log.topic }];
        let delete =
            move |image: &Image| controller::soft_delete_topics(image, controller::delete_topics(image, &wanted), now);
        simulation.decide(&node, delete, |_| {});
        simulation.until_all_nodes_have(false).await;
        member.own(BTreeSet::from([log]));
        let mut find = async || {
            while !member.find_positions().await {
                pause().await;
            }
            member.positions().map(|(_, (offset, _))| offset).next()
        };
        let while_deleted = find().await;
        let restore =
            [(TOPIC.to_owned(), Command::Restore(log.topic, Restore { replaces: false, allows_loss: false }))];
        simulation.decide(&node, move |image| controller::undo(image, &restore, now), |_| {});
        simulation.until_all_nodes_have(true).await;
        [while_deleted, find().await]
    });
    assert_eq!(positions, [None, Some(Offset(1_960))]);
}
