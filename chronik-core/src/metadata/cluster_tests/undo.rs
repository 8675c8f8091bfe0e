//! Deleted topics and lower retentions that are undone.

use super::*;
use crate::ids::ProducerId;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::image::ConfigResource;
use crate::metadata::undo::{Command, Hidden, Restore};
use crate::partition::outcomes::OUTCOMES_MAX;
use crate::time::Timestamp;
use std::sync::Arc;

const DAY: i64 = 24 * 3_600_000;
const PLAIN: Restore = Restore { replaces: false, allows_loss: false };
const WITH_LOSS: Restore = Restore { allows_loss: true, ..PLAIN };

impl Cluster {
    pub(super) fn set_level(&mut self, name: &str, level: i16, kind: UpdateKind) -> Result<(), UpdateFeaturesError> {
        let update = FeatureUpdate { name: name.into(), level, kind };
        self.carry_out(update_features(&self.image, &BTreeSet::new(), &[update])?);
        Ok(())
    }

    /// Also checks that a snapshot has everything.
    pub(super) fn carry_out_and_compare<R>(&mut self, decision: Decision<R>) -> R {
        let reply = self.carry_out(decision);
        self.check_replay(Some((&self.image, self.entries.len())));
        reply
    }

    pub(super) fn delete(&mut self, name: &str, at: i64) {
        let deletion = delete_topics(&self.image, &[TopicRef { name: Some(name.into()), id: TopicId::NONE }]);
        let reply = self.carry_out_and_compare(soft_delete_topics(&self.image, deletion, Timestamp(at)));
        assert!(reply[0].is_ok() && self.image.topic(name).is_none());
    }

    pub(super) fn command(&mut self, name: &str, command: Command) -> Result<(), UndoError> {
        let decision = crate::metadata::controller::undo(&self.image, &[(name.into(), command)], Timestamp(50));
        self.carry_out_and_compare(decision).remove(0)
    }

    /// Changes a topic, or the default if the name is empty.
    fn alter_at(&mut self, topic: &str, name: &str, value: &str, at: i64) {
        let resource = AlterResource { kind: if topic.is_empty() { 4 } else { 2 }, name: topic.into() };
        let alteration =
            ResourceAlteration { resource, configs: vec![(name.into(), AlterOp::Set(Some(value.into())))] };
        let decision = alter_configs(&self.image, &[alteration], SuperUsers::Any);
        assert_eq!(
            self.carry_out_and_compare(soft_delete_removed_records(&self.image, decision, Timestamp(at)))[0].1,
            Ok(())
        );
    }

    pub(super) fn restorable(&self) -> BTreeSet<TopicId> {
        self.image.restorable().map(|it| it.topic.id).collect()
    }

    pub(super) fn own_configs(&self, topic: &str) -> Vec<String> {
        let own = self.image.overrides(&ConfigResource::Topic(topic.into()));
        own.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }
}

/// The images after a topic was created, after it was deleted and created again, and after the first one was restored.
pub(crate) fn replaced_and_restored(name: &str) -> [Arc<Image>; 3] {
    let mut cluster = Cluster::of(&[1]);
    let id = cluster.topic(name, &[&[1]], &[]);
    let first = cluster.image.clone();
    cluster.delete(name, 0);
    cluster.topic(name, &[&[1]], &[]);
    let replaced = cluster.image.clone();
    assert_eq!(cluster.command(name, Command::Restore(id, Restore { replaces: true, ..PLAIN })), Ok(()));
    [first, replaced, cluster.image].map(Arc::new)
}

#[test]
fn a_restored_topic_has_its_configuration_and_replicas_in_a_later_epoch() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[2, 3, 1], MIN_2);
    cluster.in_sync(log, &[2, 3]);
    let before = cluster.state(log).clone();
    cluster.delete("t0", 0);
    assert!(cluster.own_configs("t0").is_empty() && cluster.image.partitions_count() == 0);
    let restore = Command::Restore(log.topic, PLAIN);
    assert_eq!(cluster.command("other", restore.clone()), Err(UndoError::NotRestorable("other".into())));
    for _repeated in 0..2 {
        assert_eq!(cluster.command("t0", restore.clone()), Ok(()));
    }
    let after = cluster.state(log);
    assert_eq!((after.leader, &after.isr, after.unclean_epoch), (before.leader, &before.isr, None));
    let restored = cluster.image.topic("t0").expect("restored").undo.state_of(0).restored.expect("marked");
    assert!(before.leader_epoch < restored && restored <= after.leader_epoch);
    assert_eq!(cluster.own_configs("t0"), ["min.insync.replicas=2"]);
}

#[test]
fn a_deletion_is_final_without_the_time_and_for_internal_topics() {
    let mut cluster = Cluster::of(&[1]);
    cluster.topic("__consumer_offsets", &[&[1]], &[("chronik.delete.protection", "false")]);
    cluster.topic("secret", &[&[1]], &[("chronik.undo.ms", "0")]);
    for name in ["__consumer_offsets", "secret"] {
        cluster.alter_at(name, "retention.ms", "1", 0);
        assert!(cluster.restorable().is_empty());
        cluster.delete(name, 0);
    }
    assert!(cluster.restorable().is_empty());
}

#[test]
fn a_name_can_be_deleted_several_times_and_is_only_taken_on_request() {
    let mut cluster = Cluster::of(&[1]);
    let first = cluster.topic("a.b", &[&[1]], &[("segment.ms", "5")]);
    cluster.delete("a.b", 10);
    let second = cluster.topic("a.b", &[&[1], &[1]], &[]);
    assert!(cluster.own_configs("a.b").is_empty());
    assert_eq!(cluster.command("a.b", Command::Restore(first, PLAIN)), Err(UndoError::NameTaken("a.b".into())));
    assert_eq!(cluster.command("a.b", Command::Restore(first, Restore { replaces: true, ..PLAIN })), Ok(()));
    assert_eq!((cluster.own_configs("a.b"), cluster.restorable()), (vec!["segment.ms=5".into()], [second].into()));
    assert_eq!(cluster.command("a.b", Command::Erase(first)), Ok(()));
    assert!(cluster.image.topic("a.b").is_some(), "only deleted topics are erased");
    cluster.delete("a.b", 60);
    cluster.topic("a_b", &[&[1]], &[]);
    assert!(matches!(cluster.command("a.b", Command::Restore(first, PLAIN)), Err(UndoError::Collides { .. })));
    for (now, left) in [(DAY + 49, vec![first, second]), (DAY + 50, vec![first])] {
        cluster.carry_out_and_compare(erase_expired(&cluster.image, Timestamp(now)));
        assert_eq!(cluster.restorable(), left.into_iter().collect());
    }
    cluster.alter_at("", "chronik.undo.ms", "0", 0);
    cluster.carry_out_and_compare(erase_expired(&cluster.image, Timestamp(60)));
    assert!(cluster.restorable().is_empty(), "a lower default applies to deleted topics");
}

#[test]
fn replicas_that_have_lost_records_meanwhile_are_not_elected() {
    for loss in 0..4 {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        let log = cluster.one(&[1, 2, 3], &[("chronik.durability", "replicated")]);
        cluster.in_sync(log, &[1, 2]);
        cluster.delete("t0", 0);
        cluster.fence(&[1, 2]);
        let start = match loss {
            0 => Start { directory: 9, ..CLEAN },
            1 => Start { lost: Lost { missing: vec![log], ..Lost::NOTHING }, ..CLEAN },
            2 => Start { lost: Lost { damaged: vec![log], ..Lost::NOTHING }, ..CLEAN },
            _ => CRASHED,
        };
        cluster.up(1, start);
        let refused = cluster.command("t0", Command::Restore(log.topic, PLAIN)).expect_err("node 2 is down");
        assert!(refused.to_string().contains("Start node 2,"), "{refused}");
        assert!(cluster.image.topic("t0").is_none());
        cluster.up(2, CLEAN);
        assert_eq!(cluster.command("t0", Command::Restore(log.topic, PLAIN)), Ok(()));
        let state = cluster.state(log);
        assert_eq!((state.leader, &state.isr, state.unclean_epoch), (Some(NodeId(2)), &nodes(&[2]), None), "{loss}");
    }
}

#[test]
fn a_restore_that_loses_records_must_be_allowed_and_is_an_unclean_election() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let (alone, shared) = (cluster.one(&[1], &[]), cluster.one(&[2, 3], &[("unclean.leader.election.enable", "true")]));
    let gone = cluster.one(&[2], &[]);
    cluster.in_sync(shared, &[2]);
    ["t0", "t1", "t2"].into_iter().for_each(|name| cluster.delete(name, 0));
    cluster.up(1, Start { lost: Lost { missing: vec![alone], ..Lost::NOTHING }, ..CLEAN });
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(2)).expect("registered"));
    for (name, log, replica) in [("t0", alone, 1), ("t1", shared, 3)] {
        assert!(matches!(cluster.command(name, Command::Restore(log.topic, PLAIN)), Err(UndoError::WouldLose { .. })));
        assert_eq!(cluster.command(name, Command::Restore(log.topic, WITH_LOSS)), Ok(()));
        let state = cluster.state(log);
        assert_eq!((&state.replicas, state.unclean_epoch), (&nodes(&[replica]), Some(state.leader_epoch)));
    }
    assert_eq!(cluster.command("t2", Command::Restore(gone.topic, WITH_LOSS)), Err(UndoError::NoReplicas(0)));
}

#[test]
fn a_restore_does_not_count_on_logs_that_lack_their_disk() {
    let mut cluster = Cluster::of(&[1, 2]);
    let (alone, shared) = (cluster.one(&[1], &[]), cluster.one(&[1, 2], &[]));
    ["t0", "t1"].into_iter().for_each(|name| cluster.delete(name, 0));
    let verdict = Verdict { offline: vec![(cluster.at(1), vec![alone, shared])], ..Verdict::default() };
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert_eq!(cluster.image.failed_logs(cluster.image.broker(NodeId(1)).expect("registered")).count(), 0);
    let refused = cluster.command("t0", Command::Restore(alone.topic, PLAIN)).expect_err("it is offline").to_string();
    assert!(refused.contains("t0-0") && refused.contains("logs on node 1") && !refused.contains("Start"), "{refused}");
    assert_eq!(cluster.command("t1", Command::Restore(shared.topic, PLAIN)), Ok(()));
    let state = cluster.state(shared);
    assert_eq!((state.leader, &state.isr, state.unclean_epoch), (Some(NodeId(2)), &nodes(&[2]), None));
}

#[test]
fn the_oldest_topics_are_erased_beyond_the_limit() {
    let mut cluster = Cluster::of(&[1]);
    let half: Vec<&[i32]> = vec![&[1]; SOFT_DELETED_PARTITIONS_MAX / 2];
    let ids = [("a", &half[..1]), ("b", &half[..]), ("c", &half[..])].map(|(name, of)| cluster.topic(name, of, &[]));
    cluster.delete("a", 1);
    cluster.delete("b", 2);
    assert_eq!(cluster.restorable(), [ids[0], ids[1]].into());
    cluster.delete("c", 3);
    assert_eq!(cluster.restorable(), [ids[1], ids[2]].into());
}

#[test]
fn a_lower_retention_is_undone_up_to_the_highest_former_limits() {
    let mut cluster = Cluster::of(&[1]);
    let id = cluster.topic("t", &[&[1]], &[("cleanup.policy", "compact"), ("retention.bytes", "900")]);
    cluster.alter_at("t", "retention.bytes", "800", 0);
    assert!(cluster.restorable().is_empty(), "the limit has no effect");
    cluster.alter_at("t", "cleanup.policy", "delete", 1);
    cluster.alter_at("t", "retention.ms", "1000", 2);
    cluster.alter_at("t", "retention.bytes", "5000", 3);
    assert_eq!(cluster.image.restorable().map(|it| it.until().0).collect::<Vec<_>>(), [DAY + 2]);
    let hidden = |below| Hidden { epoch: LeaderEpoch(0), below: Offset(below) };
    let hidden_now = |cluster: &Cluster| cluster.image.topic("t").expect("it exists").undo.state_of(0).hidden;
    for below in [40, 30] {
        assert_eq!(cluster.command("t", Command::Hide(id, vec![(0, hidden(below)), (7, hidden(1))])), Ok(()));
        assert_eq!(hidden_now(&cluster), Some(hidden(40)), "the start never decreases");
    }
    assert_eq!(cluster.command("t", Command::RestoreRecords(id)), Ok(()));
    assert_eq!(cluster.own_configs("t"), ["cleanup.policy=compact", "retention.bytes=5000"]);
    assert_eq!(cluster.command("t", Command::Hide(id, vec![(0, hidden(50))])), Ok(()));
    assert_eq!(hidden_now(&cluster), None, "a late request hides nothing");

    cluster.alter_at("t", "cleanup.policy", "delete", 4);
    assert_eq!(cluster.command("t", Command::Hide(id, vec![(0, hidden(60))])), Ok(()));
    assert_eq!(cluster.command("t", Command::EraseRecords(id)), Ok(()));
    assert_eq!(cluster.command("t", Command::RestoreRecords(id)), Err(UndoError::NotRestorable("t".into())));
    assert_eq!(hidden_now(&cluster), Some(hidden(60)), "erased records stay hidden");

    cluster.alter_at("", "log.retention.ms", "1000", 5);
    assert_eq!(cluster.command("t", Command::RestoreRecords(id)), Ok(()));
    assert!(cluster.own_configs("t").contains(&"retention.ms=604800000".to_owned()), "the default is too low now");
}

#[test]
fn the_first_outcome_of_each_producer_is_stored_for_a_deleted_topic() {
    let mut cluster = Cluster::of(&[1]);
    let id = cluster.topic("t", &[&[1]], &[]);
    let awaits = |cluster: &Cluster, producer, started| {
        let partitions = [("t", 0)].into_iter().collect();
        !cluster.image.awaiting_outcome(ProducerId(producer), Timestamp(started), &partitions).is_empty()
    };
    let store = |cluster: &mut Cluster, at, outcomes: &[(i64, bool)]| {
        let outcomes = outcomes.iter().map(|(producer, commits)| (ProducerId(*producer), *commits)).collect();
        assert_eq!(cluster.command("t", Command::StoreOutcomes(id, Timestamp(at), outcomes)), Ok(()));
        let stored = &cluster.image.existing_or_soft_deleted(id).expect("it is kept").undo.outcomes;
        [1, 2, -1].map(|producer| stored.commits(ProducerId(producer)))
    };
    cluster.delete("t", 5);
    assert!(!awaits(&cluster, 1, 0));
    assert_eq!(store(&mut cluster, 5, &[(1, true)]), [Some(false); 3], "earlier releases do not know outcomes");
    assert_eq!(cluster.command("t", Command::Restore(id, PLAIN)), Ok(()));

    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    cluster.delete("t", 10);
    assert_eq!(store(&mut cluster, 5, &[(1, false)]), [None; 3], "it is for the former deletion");
    assert_eq!(store(&mut cluster, 10, &[(1, true), (2, false)]), [Some(true), Some(false), None]);
    assert_eq!(store(&mut cluster, 10, &[(1, false), (2, true)]), [Some(true), Some(false), None]);
    assert!(!awaits(&cluster, 1, 0) && awaits(&cluster, 3, DAY));
    cluster.topic("t", &[&[1]], &[]);
    assert!(awaits(&cluster, 3, 20) && !awaits(&cluster, 3, DAY), "a later transaction is in the new topic");
    let many = Vec::from_iter((3..).map(|producer| (producer, true)).take(OUTCOMES_MAX));
    assert_eq!(store(&mut cluster, 10, &many), [Some(true), Some(false), Some(false)]);
    assert!(!awaits(&cluster, -1, 0), "no transaction waits at the limit");
}

#[test]
fn a_second_deletion_keeps_the_outcomes_whose_markers_may_be_missing() {
    let mut cluster = Cluster::of(&[1]);
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    let (id, producer) = (cluster.topic("t", &[&[1]], &[]), ProducerId(7));
    let restored = [true, false].map(|commits| {
        cluster.delete("t", 0);
        assert_eq!(cluster.command("t", Command::StoreOutcomes(id, Timestamp(0), vec![(producer, commits)])), Ok(()));
        assert_eq!(cluster.command("t", Command::Restore(id, PLAIN)), Ok(()));
        cluster.image.topic("t").expect("restored").undo.clone()
    });
    let [first, second] = restored.each_ref().map(|undo| undo.state_of(0));
    assert!(second.formerly_restored == first.restored && first.restored < second.restored);
    let outcomes = &restored[1].outcomes;
    assert_eq!(
        (outcomes.former().and_then(|it| it.commits(producer)), outcomes.commits(producer)),
        (Some(true), Some(false))
    );
}

#[test]
fn the_stored_outcomes_and_retentions_of_level_3_are_read() {
    let mut cluster = Cluster::of(&[1]);
    cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
    let id = cluster.topic("t", &[&[1]], &[]);
    let undo = [
        &b"\xaa\x01\x2d\x0a\x10"[..],
        &id.0,
        b"\x10\x05\x22\x04\x20\x06\x28\x02\x2a\x11\x0a\x02\x07\x09\x12\x01\x08\x18\x01\x22\x06\x12\x02\x07\x09\x18\x01",
    ];
    let retention = b"\xfa\x01\x10\x08\x01\x10\x0a\x18\x0b\x20\x01\x28\x01\x30\x0c\x38\x0d\x40\x0e";
    let records = [&undo.concat()[..], retention].map(|bytes| Record::from_bytes(bytes).expect("known"));
    let next = cluster.image.position().next;
    cluster.image.apply_entry(next, LeaderEpoch(1), &records, &mut Delta::default()).expect("consistent");
    let undo = &cluster.image.soft_deleted_topic(id).expect("deleted").undo;
    assert_eq!([7, 8, 6].map(|id| undo.outcomes.commits(ProducerId(id))), [Some(true), Some(false), None]);
    assert_eq!(undo.outcomes.former().map(|it| it.commits(ProducerId(9))), Some(Some(false)));
    assert_eq!(undo.state_of(0).formerly_restored, Some(LeaderEpoch(2)));
    let stored = cluster.image.stored_retention(NodeId(1)).expect("stored");
    let (retention, policy) = (stored.file.limits.retention, stored.file.limits.policy);
    assert_eq!(
        (retention.age_ms_max, retention.bytes_max, policy.delete && policy.compact),
        (Some(10), Some(11), true)
    );
    assert_eq!((stored.file.offsets_ms, stored.former_offsets), (12, Some((13, Timestamp(14)))));
}
