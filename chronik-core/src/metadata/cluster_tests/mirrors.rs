//! Mirrored topics: their creation, their states, the copier's reports, and what other procedures do to them.

use super::*;
use crate::metadata::backup::{EPOCHS_SKIPPED, NewBroker, PRODUCER_IDS_SKIPPED};
use crate::metadata::demotion_reasons::DemotionReason;
use crate::metadata::image::ConfigResource;
use crate::metadata::mirror::records::Encoded;
use crate::metadata::mirror::*;
use crate::metadata::records::NotARecord;
use crate::metadata::snapshot::config_record;
use crate::metadata::survivor::{Survivor, continue_alone};
use crate::metadata::topic_config::check_tiering;
use crate::metadata::undo::{Command, Restore};
use crate::partition::mirrored::State::{self, *};
use crate::problems::{self, Kind, MirrorFacts};
use crate::security::acl::{Acl, RawAcl};
use crate::time::Timestamp;

const MINUTE: i64 = 60_000;

fn wanted(name: &str, leader_epochs: &[i32]) -> NewMirror {
    NewMirror {
        name: name.into(),
        source: Source { cluster_id: "kafka".into(), topic_id: TopicId([200; 16]), addresses: "old:9092".into() },
        leader_epochs: leader_epochs.iter().copied().map(LeaderEpoch).collect(),
        replication_factor: -1,
        configs: vec![("cleanup.policy".into(), "compact".into())],
    }
}

fn lock() -> Vec<SourceChange> {
    let (resource_name, principal, host) = ("t", "User:*", "*");
    let rule =
        RawAcl { resource_type: 2, resource_name, pattern_type: 3, principal, host, operation: 4, permission: 2 };
    let config =
        SourceChange::Config { name: "max.message.bytes".into(), value: "9".into(), earlier: Some(String::new()) };
    vec![SourceChange::AddedAcl(Acl::new(rule).expect("valid")), config]
}

fn seen(version: u64, ends: &[(i64, i64)]) -> Seen {
    let ends =
        ends.iter().map(|&(source, copied)| Ends { source: Offset(source), copied: Offset(copied), caught_up: None });
    Seen { version, ends: ends.collect(), ..Seen::default() }
}

impl Cluster {
    /// With the mirrored topic `t` of two partitions.
    fn mirroring(ids: &[i32]) -> (Self, TopicId) {
        let mut cluster = Cluster::of(ids);
        let id = cluster.create(&[wanted("t", &[3, -1])]).remove(0).expect("created").id;
        (cluster, id)
    }

    fn create(&mut self, topics: &[NewMirror]) -> MirrorsReply {
        let mut number = self.topics;
        let decision = create_mirrors(&self.image, topics, Timestamp(0), || {
            number += 1;
            TopicId([number; 16])
        });
        self.topics = number;
        self.carry_out_and_compare(decision)
    }

    fn mirrored(&self, id: TopicId) -> Mirrored {
        self.image.mirrored(id).expect("it is mirrored")
    }

    fn change(&mut self, changes: &[MirrorChange]) -> Result<Vec<Mirrored>, MirrorError> {
        Ok(self.carry_out_and_compare(change_mirrors(&self.image, changes, Timestamp(0))?))
    }

    /// Goes through these states, and switches at the offsets 10 and 20.
    fn pass(&mut self, id: TopicId, states: &[State]) -> Mirror {
        for &state in states {
            let topic = self.mirrored(id);
            let opens = topic.mirror.state.is_before_switch() && state.accepts_writes();
            let switch_offsets = if opens { vec![Offset(10), Offset(20)] } else { Vec::new() };
            let change = MirrorChange { reason: "why".into(), switch_offsets, ..topic.change_to(state) };
            assert_eq!(self.change(&[change]), Ok(vec![self.mirrored(id)]));
        }
        self.mirrored(id).mirror
    }

    fn epochs(&self, id: TopicId) -> Vec<i32> {
        self.image.topic_by_id(id).expect("it exists").partitions.iter().map(|it| it.leader_epoch.0).collect()
    }

    /// Returns whether the report was stored.
    fn report_ends(&mut self, id: TopicId, seen: Seen, at: i64) -> bool {
        let decision = report_mirrors(&self.image, &[(id, seen)], Timestamp(at));
        let is_stored = !decision.records.is_empty();
        self.carry_out_and_compare(decision);
        is_stored
    }

    fn problems(&self, at: i64) -> Vec<Kind> {
        problems::of_mirrors(&MirrorFacts::all(&self.image), Timestamp(at)).iter().map(|it| it.kind).collect()
    }
}

fn own_epochs(mirror: &Mirror) -> Vec<Option<i32>> {
    mirror.partitions.iter().map(|it| it.own_epoch.map(|epoch| epoch.0)).collect()
}

#[test]
fn a_mirrored_topic_begins_above_the_epochs_and_producer_ids_of_its_source() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let (mirror, first_id) = (cluster.mirrored(id).mirror, cluster.image.next_producer_id());
    assert_eq!((mirror.state, cluster.epochs(id)), (Following, vec![10_003, 10_000]));
    assert_eq!(Vec::from_iter(mirror.partitions.iter().map(|it| it.base_epoch.0)), cluster.epochs(id));
    assert!(cluster.image.topic("t").expect("it exists").config.cleanup_policy.compact);
    assert!((PRODUCER_IDS_SKIPPED..1 << 53).contains(&first_id), "{first_id}");
    let repeated = create_mirrors(&cluster.image, &[wanted("t", &[8, 8])], Timestamp(9), || unreachable!());
    assert_eq!(repeated, Decision::new(Vec::new(), vec![Ok(cluster.mirrored(id))]));
    assert!(cluster.create(&[wanted("t", &[8, 8, 5]), wanted("u", &[0])]).iter().all(Result::is_ok));
    assert_eq!(cluster.epochs(id), [10_003, 10_000, 10_005]);
    assert_eq!(cluster.mirrored(id).mirror.partitions[2].base_epoch.0, 10_005);
    assert_eq!(cluster.image.next_producer_id(), first_id, "further topics use up no ids");
}

#[test]
fn a_topic_that_cannot_be_mirrored_is_refused_and_does_not_block_others() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    cluster.topic("plain", &[&[1]], &[]);
    cluster.pass(id, &[Stopped]);
    let from = |name, cluster_id: &str, topic: u8| {
        let source = Source { cluster_id: cluster_id.into(), topic_id: TopicId([topic; 16]), addresses: "x:1".into() };
        NewMirror { source, ..wanted(name, &[0, 0]) }
    };
    let refused = [
        (wanted("plain", &[0]), "exists in this cluster and is not mirrored"),
        (from("t", "other", 200), "mirrored from cluster kafka at old:9092, not from cluster other"),
        (from("t", "kafka", 201), "deleted and created again at the source"),
        (wanted("t", &[0, 0, 0]), "cannot get them here in the state stopped"),
        (from("own", cluster.image.cluster_id(), 200), "is this cluster itself"),
        (wanted("__consumer_offsets", &[0]), "is internal"),
        (wanted("late", &[i32::MAX]), "above 2^30"),
        (wanted("empty", &[]), "topic empty cannot be created"),
        (NewMirror { replication_factor: 3, ..wanted("wide", &[0]) }, "topic wide cannot be created"),
    ];
    let before = cluster.mirrored(id);
    let reply =
        cluster.create(&Vec::from_iter(refused.iter().map(|(new, _)| new.clone()).chain([wanted("good", &[0])])));
    for ((_, why), outcome) in refused.iter().zip(&reply) {
        assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains(why)), "{why}: {outcome:?}");
    }
    assert!(reply[refused.len()].is_ok());
    assert_eq!((cluster.image.topics_count(), cluster.mirrored(id)), (3, before));
}

#[test]
fn each_change_of_state_begins_a_leader_epoch_also_without_a_leader() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    assert_eq!((cluster.pass(id, &[Following]).version, cluster.epochs(id)), (1, vec![10_003, 10_000]));
    let switched = cluster.pass(id, &[Switching, Switched]);
    assert_eq!((cluster.epochs(id), own_epochs(&switched)), (vec![10_005, 10_002], vec![Some(10_005), Some(10_002)]));
    assert_eq!((switched.partitions[1].switch_offset, switched.reason.as_str()), (Some(Offset(20)), ""));
    // The transactions of clients here must not be aborted by a return that is taken back.
    assert_eq!(cluster.pass(id, &[Returning, EndingReturn, Switched]).partitions, switched.partitions);
    let returned = cluster.pass(id, &[Returning, EndingReturn, Following]);
    assert!(returned.partitions.iter().all(|it| it.own_epoch.is_none() && it.switch_offset.is_none()));
    cluster.fence(&[1]);
    let before = cluster.epochs(id);
    let failed_over = cluster.pass(id, &[Stopped, FailedOver]);
    assert_eq!(own_epochs(&failed_over), Vec::from_iter(before.iter().map(|epoch| Some(epoch + 2))));
}

#[test]
fn no_state_follows_again_without_a_return_or_accepts_writes_directly_after_copies() {
    for (from, to) in State::ALL.into_iter().flat_map(|from| State::ALL.map(|to| (from, to))) {
        let is_allowed = from != to && from.may_become(to);
        assert!(!(is_allowed && (from.is_final() || to == Restored)), "{from} to {to}");
        assert!(!(is_allowed && from.accepts_writes() && to.is_before_switch()), "{from} to {to}");
        assert!(!(is_allowed && from == Following && to.accepts_writes()), "{from} to {to}");
        assert_eq!(State::ALL[from as usize], from);
    }
}

#[test]
fn a_late_or_invalid_change_changes_no_topic_of_its_request() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let other = cluster.create(&[wanted("u", &[0])]).remove(0).expect("created");
    let late = cluster.mirrored(id).change_to(Switching);
    cluster.pass(id, &[Switching]);
    let topic = cluster.mirrored(id);
    let at = |state, offsets: &[i64]| MirrorChange {
        switch_offsets: offsets.iter().copied().map(Offset).collect(),
        ..topic.change_to(state)
    };
    for (change, why) in [
        (late, "another command has changed topic t meanwhile"),
        (at(Switched, &[1]), "meanwhile"),
        (at(Switched, &[]), "one switch offset for each partition"),
        (at(Switched, &[1, -1]), "cannot decrease"),
        (at(Following, &[1, 1]), "has no switch offsets"),
        (at(FailedOver, &[1, 1]), "cannot change from switching to failed-over"),
        (at(Stopped, &[]), "needs a reason"),
        (MirrorChange { topic: TopicId([99; 16]), ..at(Following, &[]) }, "was deleted"),
    ] {
        let outcome = cluster.change(&[other.change_to(Switching), change]);
        assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains(why)), "{why}: {outcome:?}");
    }
    assert_eq!([cluster.mirrored(id), cluster.mirrored(other.id)], [topic, other]);
}

#[test]
fn source_epochs_only_rise_and_end_with_a_return() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let store = |cluster: &mut Cluster, version, epochs: &[i32]| {
        let epochs = epochs.iter().map(|&it| (1, SourceEpoch { epoch: LeaderEpoch(it), first: Offset(it.into()) }));
        let new = NewSourceEpochs { topic: id, version, epochs: epochs.collect() };
        assert_eq!(NewSourceEpochs::from_bytes(&new.to_bytes()).as_ref(), Ok(&new));
        let stored = cluster.carry_out_and_compare(store_source_epochs(&cluster.image, &[new])).remove(0).ok()?;
        Some(Vec::from_iter(stored.mirror.partitions[1].source_epochs.iter().map(|it| it.epoch.0)))
    };
    assert_eq!(store(&mut cluster, 0, &[0, 4, 4, 2]), Some(vec![0, 4]));
    assert_eq!(store(&mut cluster, 0, &[3, 4]), Some(vec![0, 4]));
    assert_eq!(store(&mut cluster, 0, &Vec::from_iter(5..30)), Some(Vec::from_iter(14..30)));
    assert_eq!(cluster.epochs(id), [10_003, 10_000]);
    let version = cluster.pass(id, &[Switching, Switched, Returning, EndingReturn]).version;
    assert_eq!(store(&mut cluster, 0, &[40]), None);
    assert_eq!(store(&mut cluster, version, &[7]), Some(vec![7]));
}

#[test]
fn reports_are_stored_at_a_bounded_rate() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let mut stored = |ends: &dyn Fn(i64) -> (i64, i64), seconds: std::ops::Range<i64>| {
        Vec::from_iter(seconds.filter(|&at| cluster.report_ends(id, seen(0, &[ends(at), (0, 0)]), at * 1_000)))
    };
    assert_eq!(stored(&|at| (100, at), 0..12), [0, 5, 10]);
    assert_eq!(stored(&|_| (100, 100), 12..80), [12, 42, 72]);
    assert!(!cluster.report_ends(id, seen(1, &[(5, 5), (0, 0)]), 9 * MINUTE), "another version");
    assert!(!cluster.report_ends(id, seen(0, &[(5, 5)]), 9 * MINUTE), "a partition is missing");
    let mut caught_up = seen(0, &[(100, 100), (0, 0)]);
    caught_up.ends[0].caught_up = Some(Timestamp(70_000));
    assert!(cluster.report_ends(id, caught_up, 72_001));
    assert!(cluster.report_ends(id, seen(0, &[(107, 100), (0, 0)]), 80_000));
    let last = cluster.mirrored(id).seen.expect("reported");
    assert_eq!((last.at.0, last.lag(), last.ends[0].caught_up), (80_000, 7, Some(Timestamp(70_000))));
    let version = cluster.pass(id, &[Switching]).version;
    assert!(cluster.report_ends(id, seen(version, &[(107, 107), (0, 0)]), 80_001));
}

#[test]
fn each_problem_is_found_in_its_state_only() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    assert_eq!([cluster.problems(2 * MINUTE), cluster.problems(3 * MINUTE)], [vec![], vec![Kind::CopierSilent]]);
    for (at, ends, trouble, expected) in [
        (15, (9, 1), "", vec![]),
        (16, (9, 1), "", vec![Kind::MirrorBehind]),
        (17, (9, 9), "", vec![]),
        (18, (9, 9), "the source does not answer", vec![Kind::MirrorBehind]),
    ] {
        cluster.report_ends(id, Seen { trouble: trouble.into(), ..seen(0, &[ends, (0, 0)]) }, at * MINUTE);
        assert_eq!(cluster.problems(at * MINUTE), expected, "minute {at}");
    }
    cluster.pass(id, &[Stopped]);
    assert_eq!(cluster.problems(30 * MINUTE), [Kind::MirrorStopped]);
    cluster.pass(id, &[Following, Switching]);
    assert_eq!([cluster.problems(5 * MINUTE), cluster.problems(6 * MINUTE)], [vec![], vec![Kind::MirrorWritesPaused]]);
    let version = cluster.pass(id, &[Switched]).version;
    cluster.report_ends(id, seen(version, &[(10, 10), (20, 20)]), 20 * MINUTE);
    assert_eq!(cluster.problems(30 * MINUTE), []);
    let written = Seen { groups_on_both_sides: vec!["g".into()], ..seen(version, &[(10, 50), (23, 50)]) };
    cluster.report_ends(id, written, 31 * MINUTE);
    assert_eq!(MirrorFacts::all(&cluster.image)[0].written_at_source(), 3);
    assert_eq!(cluster.problems(31 * MINUTE), [Kind::SourceWrittenAfterSwitch, Kind::GroupOnBothSides]);
    assert_eq!(cluster.problems(40 * MINUTE), [Kind::SourceWrittenAfterSwitch]);
    let names_finish =
        |image: &Image| problems::remedy_in(image, DemotionReason::NoSpace).contains("chronik mirror finish");
    assert!(names_finish(&cluster.image));
    cluster.pass(id, &[Finished]);
    assert_eq!((cluster.problems(31 * MINUTE), names_finish(&cluster.image)), (vec![], false));
}

#[test]
fn clients_add_partitions_only_in_a_final_state() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let more = [MorePartitions { topic: "t".into(), count: 3, assignments: None }];
    for state in [Following, Switching, Switched, Finished] {
        cluster.pass(id, &[state]);
        let outcome = cluster.carry_out_and_compare(create_partitions(&cluster.image, &more)).remove(0).1;
        assert_eq!(outcome, if state == Finished { Ok(()) } else { Err(CreatePartitionsError::Mirrored("t".into())) });
    }
    assert_eq!((cluster.epochs(id).len(), cluster.pass(id, &[Finished]).partitions.len()), (3, 2));
}

#[test]
fn uploaded_records_are_not_given_up_while_a_return_needs_them() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let set = |name, value: &str| config_record(&ConfigResource::Topic("t".into()), name, Some(value.into()));
    cluster.carry_out(Decision::new(vec![set("remote.storage.enable", "true")], ()));
    let off = cluster.image.effective_config(&[("remote.log.delete.on.disable".into(), "true".into())].into());
    for state in [Switching, Switched, Finished] {
        cluster.pass(id, &[state]);
        assert_eq!(check_tiering(&cluster.image, "t", &off).is_err(), state == Switched, "{state}");
    }
}

#[test]
fn a_topic_is_not_deleted_while_changes_at_its_source_depend_on_it() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let deletion =
        |cluster: &Cluster| delete_topics(&cluster.image, &[TopicRef { name: None, id }]).reply.remove(0).err();
    for (state, source_changes, expected) in [
        (Switching, lock(), Some(DeleteTopicError::Mirror)),
        (Following, lock(), Some(DeleteTopicError::Mirror)),
        (Following, Vec::new(), None),
    ] {
        let change = MirrorChange { source_changes, ..cluster.mirrored(id).change_to(state) };
        assert_eq!(
            cluster.change(std::slice::from_ref(&change)).expect("valid")[0].mirror.source_changes,
            change.source_changes
        );
        assert_eq!(deletion(&cluster), expected);
        assert_eq!(cluster.problems(6 * MINUTE).contains(&Kind::MirrorWritesPaused), expected.is_some());
    }
    cluster.delete("t", 0);
    let present = cluster.create(&[wanted("t", &[0, 0])]).remove(0).expect("created").id;
    cluster.pass(present, &[Switching]);
    let replace = Command::Restore(id, Restore { replaces: true, allows_loss: false });
    assert_eq!(cluster.command("t", replace), Err(UndoError::NameOfMirror("t".into())));
}

#[test]
fn a_restored_topic_never_follows_again() {
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let late = cluster.mirrored(id).change_to(Switching);
    cluster.report_ends(id, seen(0, &[(1, 1), (0, 0)]), 0);
    cluster.delete("t", 0);
    assert_eq!(cluster.command("t", Command::Restore(id, Restore::default())), Ok(()));
    let Mirrored { mirror, seen, .. } = cluster.mirrored(id);
    assert_eq!((mirror.state, seen), (Restored, None));
    assert_eq!(own_epochs(&mirror), Vec::from_iter(cluster.epochs(id).into_iter().map(Some)));
    assert!(cluster.change(&[late]).is_err());
}

#[test]
fn a_topic_of_a_backup_never_follows_again_and_keeps_its_base_epochs() {
    let broker = NewBroker { node: NodeId(2), cluster_id: [2; 16], directory_id: [3; 16], keeps_all_records: false };
    for (states, expected) in
        [(&[][..], Restored), (&[Switching, Switched], Restored), (&[Stopped, FailedOver], FailedOver)]
    {
        let (mut cluster, id) = Cluster::mirroring(&[1]);
        let was = cluster.pass(id, states);
        let before = cluster.image.to_backup();
        cluster.report_ends(id, seen(was.version, &[(1, 1), (0, 0)]), 0);
        assert_eq!(cluster.image.to_backup(), before, "reports do not make backups differ");
        for bytes in [before, cluster.image.to_remote_backup()] {
            let restored = Image::from_backup(&bytes).expect("it is read").restored(&broker).expect("consistent").image;
            let is = restored.mirrored(id).expect("it is mirrored").mirror;
            assert_eq!((is.state, is.partitions[0].base_epoch.0), (expected, 10_003));
            assert_eq!(own_epochs(&is)[0], own_epochs(&was)[0].or(Some(10_003 + EPOCHS_SKIPPED)));
        }
    }
}

#[test]
fn a_recovery_and_moves_of_replicas_keep_the_mirror() {
    let (mut cluster, id) = Cluster::mirroring(&[1, 2]);
    let was = cluster.pass(id, &[Switching, Switched]);
    assert_eq!(cluster.reassign("t", Some(&[2, 1])), Ok(()));
    let survivor = Survivor { node: NodeId(1), directory_id: [7; 16], history_id: [8; 16] };
    let (records, next) = (continue_alone(&cluster.image, &survivor), cluster.image.position().next);
    assert_eq!(cluster.image.apply_entry(next, LeaderEpoch(2), &records, &mut Delta::default()), Ok(Entry::Applied));
    assert_eq!(cluster.mirrored(id).mirror, was);
}

#[test]
fn the_values_of_operations_round_trip_and_unknown_fields_are_refused() {
    fn check<T: Encoded + PartialEq + std::fmt::Debug>(value: T) {
        let bytes = value.to_bytes();
        assert_eq!(T::from_bytes(&[&bytes[..], &[0x78, 1]].concat()), Err(NotARecord::UnknownFields));
        assert_eq!(T::from_bytes(&bytes), Ok(value));
    }
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let report = Seen { trouble: "x".into(), groups_on_both_sides: vec!["g".into()], ..seen(0, &[(2, 1), (0, 0)]) };
    cluster.report_ends(id, report.clone(), 5);
    cluster.pass(id, &[Switching, Switched]);
    let topic = cluster.mirrored(id);
    check(MirrorChange { source_changes: lock(), switch_offsets: vec![Offset(0)], ..topic.change_to(Returning) });
    check(wanted("t", &[-1, 0]));
    check((id, report));
    check(topic);
}

#[test]
fn the_stored_records_of_level_1_are_read() {
    const RECORDS: [&str; 3] = [
        "d2018a010a10010101010101010101010101010101011003200728d00f32230a056b61666b611210c8c8c8c8c8c8c8c8c8c8c8c8c8c8\
         c8c81a086f6c643a393039323a180a16080212017418032206557365723a2a2a012a300438023a1812116d61782e6d6573736167652e\
         62797465731a01392200420e08934e100a18954e220408031001420308904e48e807",
        "da011c0a100101010101010101010101010101010112060804100618011807",
        "e201280a100101010101010101010101010101010110b81718072207080c100a18c41322002a0167320178",
    ];
    let (mut cluster, id) = Cluster::mirroring(&[1]);
    let records = RECORDS.map(|text| {
        let bytes = (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("digits"));
        Record::from_bytes(&Vec::from_iter(bytes)).expect("a record")
    });
    cluster.carry_out_and_compare(Decision::new(records.into(), ()));
    let partition = |base, switch_offset: Option<i64>, own: Option<i32>, (epoch, first)| MirroredPartition {
        base_epoch: LeaderEpoch(base),
        switch_offset: switch_offset.map(Offset),
        own_epoch: own.map(LeaderEpoch),
        source_epochs: vec![SourceEpoch { epoch: LeaderEpoch(epoch), first: Offset(first) }],
    };
    let mirror = Mirror {
        state: Switched,
        reason: String::new(),
        version: 7,
        since: Timestamp(2_000),
        created: Timestamp(1_000),
        is_of_backup: false,
        source: wanted("t", &[]).source,
        source_changes: lock(),
        partitions: vec![partition(10_003, Some(10), Some(10_005), (3, 1)), partition(10_000, None, None, (4, 6))],
    };
    let (groups_on_both_sides, trouble) = (vec!["g".into()], "x".into());
    let mut seen = Seen { at: Timestamp(3_000), groups_on_both_sides, trouble, ..seen(7, &[(12, 10), (0, 0)]) };
    seen.ends[0].caught_up = Some(Timestamp(2_500));
    assert_eq!(cluster.mirrored(id), Mirrored { name: "t".into(), id, mirror, seen: Some(seen) });
    let names = "following stopped switching switched returning ending-return failed-over finished restored";
    assert_eq!(State::ALL.map(State::name).join(" "), names, "the positions are stored");
}

#[test]
fn a_topic_that_is_restored_from_a_backup_is_no_mirror_and_only_its_own_restore_opens_it() {
    let (mut cluster, id) = (Cluster::mirroring(&[1]).0, TopicId([99; 16]));
    let new = wanted("r", &[3]);
    let begin = |image: &Image, new: &NewMirror| begin_restore(image, new, &[], Timestamp(0), || id);
    let decision = begin(&cluster.image, &new).expect("created");
    cluster.carry_out_and_compare(decision);
    assert!(begin(&cluster.image, &new).expect("repeated").records.is_empty());
    assert!(begin(&cluster.image, &wanted("t", &[3, -1])).is_err(), "it would take a mirrored topic over");

    let stop = MirrorChange { reason: "x".into(), ..cluster.mirrored(id).change_to(Stopped) };
    assert!(change_mirrors(&cluster.image, &[stop], Timestamp(0)).is_err());
    assert_eq!(cluster.create(std::slice::from_ref(&new)), [Err(MirrorError::NotMirrored("r".into()))]);
    assert_eq!(cluster.image.mirrors().count(), 1);
    let broker = NewBroker { node: NodeId(1), cluster_id: [1; 16], directory_id: [1; 16], keeps_all_records: false };
    let uploaded = Image::from_backup(&cluster.image.to_remote_backup()).expect("it is read");
    let restored = uploaded.restored_with(&broker, Some(&Default::default())).expect("consistent").image;
    assert!(restored.topic("r").is_some_and(|topic| topic.is_being_restored()));

    let before = cluster.epochs(id);
    let decision = end_restore(&cluster.image, id, Timestamp(0)).expect("opened");
    cluster.carry_out_and_compare(decision);
    assert_eq!((cluster.mirrored(id).mirror.state, cluster.epochs(id)), (Restored, vec![before[0] + 1]));
    assert_eq!(end_restore(&cluster.image, id, Timestamp(0)).map(|it| it.reply), Ok(None));
    assert!(begin(&cluster.image, &new).is_err());
}
