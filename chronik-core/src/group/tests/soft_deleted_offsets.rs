//! The offsets of deleted topics that can be restored.

use super::transactions::marker;
use super::*;
use crate::coordinator::WriteTransaction;
use crate::metadata::Image;
use crate::metadata::cluster_tests::undo::replaced_and_restored;
use std::sync::Arc;

const PRODUCER: ProducerId = ProducerId(1);

fn topic_id(image: &Image) -> TopicId {
    image.topic("t").expect("it exists").id
}

impl Simulation {
    fn commit_with(&mut self, image: &Arc<Image>, offset: i64, transaction: Option<WriteTransaction>) {
        let offsets =
            vec![OffsetToCommit { topic: "t".into(), topic_id: topic_id(image), offset, ..Default::default() }];
        let commit = Commit { group: GROUP.into(), generation: -1, transaction, offsets, ..Commit::default() };
        self.coordinator.set_image(image);
        assert!(self.coordinator.commit(self.now(), commit, "commit").is_ok());
        self.commit_writes();
    }

    fn fail_to_follow(&mut self, image: &Image, topic: TopicId) {
        self.coordinator.follow_topic(image, topic);
        self.collect();
        self.fail_writes();
    }

    /// The offsets that clients get after a restart if these topics have the name.
    fn offsets_of(&self, topics: [TopicId; 2]) -> [Option<i64>; 2] {
        let rebuilt = self.rebuilt();
        topics.map(|id| rebuilt.coordinator.committed_offsets(GROUP).get_of("t", id, 0).map(|it| it.offset))
    }
}

#[test]
fn a_commit_for_a_new_topic_keeps_offsets_whose_move_has_failed() {
    let [first, replaced, _] = replaced_and_restored("t");
    for transaction in [None, Some(WriteTransaction { producer: PRODUCER, epoch: 0, verified: None })] {
        let mut sim = Simulation::new();
        sim.commit_with(&first, 329, None);
        sim.fail_to_follow(&replaced, topic_id(&first));
        sim.commit_with(&replaced, 5, transaction);
        // The periodic retry must not delete the offset of the open transaction.
        sim.coordinator.follow_topics(&replaced);
        sim.coordinator.end_transaction(marker(PRODUCER, true), "end");
        sim.commit_writes();
        assert_eq!(sim.offsets_of([topic_id(&first), topic_id(&replaced)]), [Some(329), Some(5)], "{transaction:?}");
    }
}

#[test]
fn a_restore_keeps_offsets_whose_move_has_failed() {
    let [first, replaced, restored] = replaced_and_restored("t");
    let mut sim = Simulation::new();
    sim.commit_with(&first, 329, None);
    sim.coordinator.follow_topic(&replaced, topic_id(&first));
    sim.commit_with(&replaced, 5, None);
    sim.fail_to_follow(&restored, topic_id(&replaced));
    sim.coordinator.follow_topic(&restored, topic_id(&first));
    sim.commit_writes();
    assert_eq!(sim.offsets_of([topic_id(&first), topic_id(&replaced)]), [Some(329), Some(5)]);
}
