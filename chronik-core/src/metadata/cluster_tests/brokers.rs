//! Sessions, registrations and feature levels of brokers, and the leaders that they get.

use super::*;
use crate::metadata::features::{GROUP_VERSION, LOG_FORMAT};
use crate::metadata::names;
use crate::metadata::records::{METADATA_VERSION, METADATA_VERSION_LATEST, TRANSACTION_VERSION};
use crate::time::Monotonic;
use std::time::Duration;

fn ms(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

#[test]
fn an_exited_broker_is_fenced_immediately_until_its_next_heartbeat() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    let mut liveness = Liveness::new(ms(0), SESSION_DEFAULT, &cluster.image, None, Default::default());
    assert!(liveness.verdict(ms(1), &cluster.image).is_empty());
    liveness.gone(ms(1), NodeId(1));
    liveness.gone(ms(1), NodeId(9));
    let verdict = liveness.verdict(ms(1), &cluster.image);
    assert_eq!(verdict, Verdict { fence: vec![cluster.at(1)], ..Verdict::default() });
    let (node, broker_epoch) = cluster.at(1);
    let applied = cluster.image.position().next;
    let heartbeat = Heartbeat { broker_epoch, applied, ..Heartbeat::default() };
    liveness.heartbeat(ms(2), node, heartbeat, &cluster.image).expect("known");
    assert!(liveness.verdict(ms(2), &cluster.image).is_empty(), "the heartbeat renews the session");
    liveness.gone(ms(3), NodeId(1));
    let verdict = liveness.verdict(ms(3), &cluster.image);
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert_eq!(cluster.state(log).leader, Some(NodeId(2)));
}

#[test]
fn a_controlled_shutdown_moves_the_leaders_first() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let shared = cluster.one(&[1, 2], &[]);
    let alone = cluster.one(&[1, 2], &[]);
    cluster.in_sync(alone, &[1]);
    let mut liveness = Liveness::new(ms(0), SESSION_DEFAULT, &cluster.image, None, Default::default());
    let heartbeat_of = |cluster: &Cluster, liveness: &mut Liveness, at, id, wants_shutdown, applied| {
        let (node, broker_epoch) = cluster.at(id);
        let heartbeat = Heartbeat { broker_epoch, applied, wants_shutdown, ..Heartbeat::default() };
        liveness.heartbeat(ms(at), node, heartbeat, &cluster.image).expect("known")
    };
    let old = cluster.image.position().next;
    for id in [2, 3] {
        heartbeat_of(&cluster, &mut liveness, 0, id, false, old);
    }
    assert!(!heartbeat_of(&cluster, &mut liveness, 0, 1, true, old).may_stop);
    let verdict = liveness.verdict(ms(0), &cluster.image);
    assert_eq!(verdict, Verdict { stopping: vec![cluster.at(1)], ..Verdict::default() });
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert_eq!((cluster.state(shared).leader, &cluster.state(shared).isr), (Some(NodeId(2)), &nodes(&[2])));
    assert_eq!(cluster.state(alone).leader, Some(NodeId(1)), "no other replica can lead");
    assert!(liveness.verdict(ms(1), &cluster.image).is_empty(), "the others have not applied the change");
    let new = cluster.image.position().next;
    heartbeat_of(&cluster, &mut liveness, 2, 2, false, new);
    assert!(liveness.verdict(ms(2), &cluster.image).is_empty(), "3 has not applied the change");
    heartbeat_of(&cluster, &mut liveness, 3, 3, false, new);
    cluster.in_sync(alone, &[1, 2]);
    assert_eq!(cluster.state(alone).leader, Some(NodeId(2)), "moved when another replica is in sync");
    let verdict = liveness.verdict(ms(3), &cluster.image);
    assert_eq!(verdict.may_stop, [cluster.at(1)]);
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert!(heartbeat_of(&cluster, &mut liveness, 4, 1, true, old).may_stop);
    assert!(liveness.verdict(ms(4), &cluster.image).is_empty());
    cluster.up(1, CLEAN);
    assert!(cluster.image.broker(NodeId(1)).expect("registered").is_active(), "a restart ends the shutdown");
}

#[test]
fn brokers_are_fenced_without_heartbeats_and_unfenced_when_caught_up() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.start(3, CLEAN).expect("admitted");
    let session = SESSION_DEFAULT.as_millis() as u64;
    let mut liveness = Liveness::new(ms(100), SESSION_DEFAULT, &cluster.image, None, Default::default());
    assert_eq!(
        liveness.deadline(&cluster.image),
        Some(ms(100 + session)),
        "a new controller starts with full sessions"
    );
    assert!(liveness.verdict(ms(99 + session), &cluster.image).is_empty());
    let heartbeat_of = |cluster: &Cluster, liveness: &mut Liveness, at, id, applied| {
        let (node, broker_epoch) = cluster.at(id);
        let heartbeat = Heartbeat { broker_epoch, applied, ..Heartbeat::default() };
        liveness.heartbeat(ms(at), node, heartbeat, &cluster.image)
    };
    heartbeat_of(&cluster, &mut liveness, 1_000, 1, Offset(0)).expect("known");
    let epoch = cluster.at(3).1;
    heartbeat_of(&cluster, &mut liveness, 1_000, 3, epoch).expect("known");
    let verdict = liveness.verdict(ms(100 + session), &cluster.image);
    assert_eq!(
        verdict,
        Verdict { fence: vec![cluster.at(2)], ..Verdict::default() },
        "3 has not applied its registration"
    );
    heartbeat_of(&cluster, &mut liveness, 1_500, 3, epoch + 1).expect("known");
    let verdict = liveness.verdict(ms(1_500), &cluster.image);
    assert_eq!(verdict.unfence, [cluster.at(3)]);
    cluster.carry_out(update_broker_states(&cluster.image, &verdict));
    assert!(cluster.image.broker(NodeId(3)).expect("registered").is_active());

    let late = Heartbeat { broker_epoch: epoch + -1, ..Heartbeat::default() };
    let refused = liveness.heartbeat(ms(1_500), NodeId(3), late.clone(), &cluster.image);
    assert_eq!(refused, Err(HeartbeatError::StaleBrokerEpoch { current: epoch }));
    let unknown = liveness.heartbeat(ms(1_500), NodeId(9), late, &cluster.image);
    assert_eq!(unknown, Err(HeartbeatError::NotRegistered));
    // A verdict for an old process does not affect the next one.
    let verdict = Verdict { fence: vec![cluster.at(3)], ..Verdict::default() };
    cluster.up(3, CLEAN);
    assert_eq!(update_broker_states(&cluster.image, &verdict).records, []);
}

#[test]
fn the_session_of_the_previous_controller_counts_from_its_last_message() {
    let cluster = Cluster::of(&[1, 2]);
    let after =
        |silence| Liveness::new(ms(5), SESSION_DEFAULT, &cluster.image, Some((NodeId(1), silence)), Default::default());
    assert_eq!(after(SESSION_DEFAULT - Duration::from_millis(100)).deadline(&cluster.image), Some(ms(105)));
    let mut liveness = after(Duration::MAX);
    assert_eq!(liveness.verdict(ms(5), &cluster.image).fence, [cluster.at(1)]);
    let (node, broker_epoch) = cluster.at(1);
    let heartbeat = Heartbeat { broker_epoch, ..Heartbeat::default() };
    liveness.heartbeat(ms(5), node, heartbeat, &cluster.image).expect("known");
    assert!(liveness.verdict(ms(5), &cluster.image).is_empty(), "a heartbeat renews the session");
}

#[test]
fn a_failed_log_moves_the_leader_until_it_is_open_again() {
    let mut cluster = Cluster::of(&[1, 2]);
    let (log, other) = (cluster.one(&[1, 2], &[]), cluster.one(&[1, 2], &[]));
    let report = |cluster: &mut Cluster, id, offline: &[LogId]| {
        let mut liveness = Liveness::new(ms(0), SESSION_DEFAULT, &cluster.image, None, Default::default());
        let (node, broker_epoch) = cluster.at(id);
        let heartbeat = Heartbeat { broker_epoch, offline: offline.to_vec(), ..Heartbeat::default() };
        liveness.heartbeat(ms(0), node, heartbeat, &cluster.image).expect("known");
        let verdict = liveness.verdict(ms(0), &cluster.image);
        cluster.carry_out(update_broker_states(&cluster.image, &verdict));
        assert!(liveness.verdict(ms(0), &cluster.image).is_empty(), "the report is decided once");
    };
    report(&mut cluster, 1, &[log]);
    assert_eq!((cluster.state(log).leader, cluster.state(other).leader), (Some(NodeId(2)), Some(NodeId(1))));
    let wanted = cluster.wanted(log, &[2, 1]);
    assert_eq!(cluster.ask(2, wanted), Err(AlterPartitionError::IneligibleReplica(NodeId(1))));
    report(&mut cluster, 2, &[log]);
    assert_eq!(
        (cluster.state(log).leader, &cluster.state(log).elr),
        (None, &nodes(&[2])),
        "the brokers are available, but not this log"
    );
    report(&mut cluster, 1, &[]);
    assert_eq!(cluster.state(log).leader, None, "1 was out of sync");
    report(&mut cluster, 2, &[]);
    assert_eq!(cluster.state(log).leader, Some(NodeId(2)));
}

#[test]
fn leadership_returns_to_preferred_replicas_in_steps() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &[&[1, 2], &[1, 2], &[2, 1], &[1, 2]], &[]);
    cluster.fence(&[1]);
    cluster.unfence(&[1]);
    let log = |partition| LogId { topic, partition };
    assert_eq!(cluster.carry_out(balance_leaders(&cluster.image, 10)), 0, "1 is not in sync yet");
    for partition in [0, 1, 2] {
        cluster.in_sync(log(partition), &[2, 1]);
    }
    assert_eq!(cluster.carry_out(balance_leaders(&cluster.image, 1)), 1);
    let leaders = |cluster: &Cluster| (0..4).map(|p| cluster.state(log(p)).leader.expect("led").0).collect::<Vec<_>>();
    assert_eq!(leaders(&cluster), [1, 2, 2, 2]);
    assert_eq!(cluster.carry_out(balance_leaders(&cluster.image, 10)), 1);
    assert_eq!(
        leaders(&cluster),
        [1, 1, 2, 2],
        "0 and 1 have moved, 2 already had its preferred leader, 3 is not in sync"
    );
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Err(ElectLeaderError::NotNeeded));
    let all = elect_all_leaders(&cluster.image, ElectionKind::Preferred);
    assert_eq!(all.reply, [("t".to_owned(), 3, Err(ElectLeaderError::PreferredNotAvailable))]);
    cluster.in_sync(log(3), &[2, 1]);
    let all = elect_all_leaders(&cluster.image, ElectionKind::Preferred);
    assert_eq!(cluster.carry_out(all), [("t".to_owned(), 3, Ok(()))]);
}

#[test]
fn elections_need_an_available_replica() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], &[]);
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Err(ElectLeaderError::NotNeeded));
    cluster.fence(&[1]);
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t0"), Err(ElectLeaderError::PreferredNotAvailable));
    cluster.fence(&[2]);
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Err(ElectLeaderError::NoneEligible));
    cluster.unfence(&[1]);
    assert_eq!(cluster.state(log).leader, None);
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t0"), Ok(()));
    assert_eq!(cluster.state(log).leader, Some(NodeId(1)));
}

#[test]
fn a_late_registration_does_not_replace_the_running_process() {
    let mut cluster = Cluster::of(&[1, 2]);
    let log = cluster.one(&[1, 2], MIN_2);
    let another_disk = Start { directory: 71, ..CRASHED };
    // Two registrations of processes that were killed before the requests arrived. The second one had a different disk.
    let late = [cluster.registration(1, CRASHED), cluster.registration(1, another_disk)];
    cluster.fence(&[1]);
    cluster.start(1, CRASHED).expect("admitted");
    let since = Err(AdmitError::RegisteredSince { present: Some(cluster.at(1).1) });
    // The refusal does not depend on whether the broker is fenced, although a new directory is accepted only then.
    assert!(late.iter().all(|late| admit_broker(&cluster.image, late) == since));
    cluster.unfence(&[1]);
    cluster.carry_out(
        alter_partitions(
            &cluster.image,
            NodeId(2),
            &AlterPartitions { broker_epoch: cluster.at(2).1, seq: 1, partitions: vec![cluster.wanted(log, &[1, 2])] },
        )
        .expect("decided"),
    );
    assert_eq!(admit_broker(&cluster.image, &late[0]), since);
    assert_eq!(admit_broker(&cluster.image, &late[1]), Err(AdmitError::Duplicate(NodeId(1))));
    assert!(cluster.state(log).isr.contains(&NodeId(1)));

    // A running process retries with the current epoch.
    let mut asks = Registration { after: None, ..cluster.registration(1, CRASHED) };
    let Err(AdmitError::RegisteredSince { present }) = admit_broker(&cluster.image, &asks) else { panic!("admitted") };
    asks.after = present;
    cluster.carry_out(admit_broker(&cluster.image, &asks).expect("admitted"));
    assert!(registered_epoch(&cluster.image, NodeId(1), asks.incarnation).is_some());
    cluster.check_replay(None);
}

#[test]
fn an_unregistered_broker_keeps_its_logs_if_it_returns_with_the_same_directory() {
    let out = |directory| {
        let mut cluster = Cluster::of(&[1, 2]);
        let (shared, alone) = (cluster.one(&[1, 2], MIN_2), cluster.one(&[1], &[]));
        assert_eq!(unregister_broker(&cluster.image, NodeId(7)), Err(NotRegistered(NodeId(7))));
        assert!(cluster.image.is_active(NodeId(1)));
        cluster.carry_out(unregister_broker(&cluster.image, NodeId(1)).expect("registered"));
        let state = cluster.state(shared);
        assert_eq!((state.leader, &state.replicas, &state.elr), (Some(NodeId(2)), &nodes(&[1, 2]), &nodes(&[1])));
        assert_eq!(cluster.state(alone).leader, None);
        cluster.up(1, Start { directory, ..CLEAN });
        cluster.check_replay(None);
        let snapshot = cluster.image.clone();
        cluster.check_replay(Some((&snapshot, cluster.entries.len())));
        let alone = cluster.state(alone);
        assert_eq!(alone.leader, Some(NodeId(1)));
        (cluster.state(shared).elr.clone(), alone.unclean_epoch.is_some())
    };
    assert_eq!(out(0), (nodes(&[1]), false));
    assert_eq!(out(77), (nodes(&[]), true), "a new disk has no records");
}

#[test]
fn pauses_of_the_controllers_process_end_no_session() {
    let cluster = Cluster::of(&[1, 2]);
    let mut liveness = Liveness::new(ms(0), SESSION_DEFAULT, &cluster.image, None, Default::default());
    let (node, broker_epoch) = cluster.at(1);
    for at in (0..=1_000).step_by(50) {
        let heartbeat = Heartbeat { broker_epoch, ..Heartbeat::default() };
        liveness.heartbeat(ms(at), node, heartbeat, &cluster.image).expect("known");
        assert!(liveness.verdict(ms(at), &cluster.image).is_empty());
    }
    // The controller's process is paused for ten seconds. The heartbeats of that time are still in its socket buffers.
    assert!(liveness.verdict(ms(11_000), &cluster.image).is_empty());
    let silent: Vec<_> =
        (11_000..14_000).step_by(50).map(|at| (at, liveness.verdict(ms(at), &cluster.image).fence)).collect();
    let fenced = |id| silent.iter().find(|(_, fence)| fence.contains(&cluster.at(id))).map(|(at, _)| *at);
    assert_eq!(fenced(2), Some(11_800), "1 s of 2 s had passed, and 200 ms of the gap count");
    assert_eq!(fenced(1), Some(12_800));
}

#[test]
fn a_level_is_finalized_only_if_all_nodes_support_it() {
    let mut cluster = Cluster::of(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    let update = |level, kind| FeatureUpdate { name: METADATA_VERSION.into(), level, kind };
    let refusal = |updates: &[FeatureUpdate]| update_features(&cluster.image, &members, updates).unwrap_err();
    use UpdateFeaturesError::*;
    let above = METADATA_VERSION_LATEST + 1;
    assert!(matches!(refusal(&[update(above, UpdateKind::Upgrade)]), OutOfRange { .. }));
    assert!(matches!(refusal(&[update(0, UpdateKind::UnsafeDowngrade)]), OutOfRange { .. }));
    assert!(matches!(refusal(&[update(-1, UpdateKind::Upgrade)]), Negative { .. }));
    let same = update(30, UpdateKind::Upgrade);
    assert!(matches!(refusal(&[same.clone(), same.clone()]), Repeated(_)));
    let other = FeatureUpdate { name: "kraft.version".into(), ..same.clone() };
    assert!(matches!(refusal(&[same.clone(), other]), Unsupported { .. }));
    let none = update_features(&cluster.image, &members, std::slice::from_ref(&same)).expect("nothing to do");
    assert_eq!(none.records, []);

    // The first release only supports level 30.
    let old = of_release(&mut cluster, 3, 30..=30);
    cluster.carry_out(admit_broker(&cluster.image, &old).expect("the current level is supported"));
    let raise = [update(METADATA_VERSION_LATEST, UpdateKind::Upgrade)];
    let refused = update_features(&cluster.image, &members, &raise);
    assert!(matches!(refused, Err(Broker { broker: NodeId(3), .. })));
    // The supported levels of a node that has never registered are unknown.
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(3)).expect("registered"));
    let all = BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)]);
    let refused = update_features(&cluster.image, &all, &raise);
    assert!(matches!(refused, Err(NotRegistered { node: NodeId(3), .. })));
    cluster.carry_out(update_features(&cluster.image, &members, &raise).expect("both brokers support the level"));
    assert_eq!(cluster.image.metadata_version(), METADATA_VERSION_LATEST);
    let not_admitted = |name, level, min, max| Err(AdmitError::UnsupportedVersion { name, level, min, max });
    let refused = admit_broker(&cluster.image, &old);
    assert_eq!(refused, not_admitted(METADATA_VERSION, METADATA_VERSION_LATEST, 30, 30));

    let groups = FeatureUpdate { name: GROUP_VERSION.into(), level: 1, kind: UpdateKind::Upgrade };
    cluster.carry_out(update_features(&cluster.image, &members, &[groups]).expect("both brokers support the level"));
    assert_eq!(cluster.image.group_version(), 1);
    let without = of_release(&mut cluster, 3, 30..=METADATA_VERSION_LATEST);
    assert_eq!(admit_broker(&cluster.image, &without), not_admitted(GROUP_VERSION, 1, 0, 0));
    cluster.check_replay(None);
}

#[test]
fn transactions_need_a_level_that_the_first_release_does_not_support() {
    let mut cluster = Cluster::of(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    let update = |name: &str, level, kind| FeatureUpdate { name: name.into(), level, kind };
    let transactions = |level, kind| update(TRANSACTION_VERSION, level, kind);
    let metadata = |level, kind| update(METADATA_VERSION, level, kind);
    use UpdateKind::*;
    let too_low = UpdateFeaturesError::Depends { name: TRANSACTION_VERSION, level: 2, requires: 31, metadata: 30 };
    let refused = update_features(&cluster.image, &members, &[transactions(2, Upgrade)]);
    assert_eq!(refused, Err(too_low.clone()));
    let both = [transactions(2, Upgrade), metadata(31, Upgrade)];
    cluster.carry_out(update_features(&cluster.image, &members, &both).expect("in any order"));
    assert_eq!(cluster.image.features().get(TRANSACTION_VERSION), Some(&2));
    let refused = update_features(&cluster.image, &members, &[metadata(30, SafeDowngrade)]);
    assert_eq!(refused, Err(too_low.clone()));

    cluster.topic(names::TRANSACTION_STATE, &[&[1, 2]], &[]);
    let without = |kind| [metadata(30, kind), transactions(0, kind)];
    let refused = update_features(&cluster.image, &members, &without(SafeDowngrade));
    assert!(matches!(refused, Err(UpdateFeaturesError::HasTransactions { level: 30, .. })));
    cluster.carry_out(update_features(&cluster.image, &members, &without(UnsafeDowngrade)).expect("as requested"));
    assert_eq!(cluster.image.features().get(TRANSACTION_VERSION), None);
    cluster.check_replay(None);
}

#[test]
fn the_features_of_releases_cannot_be_lowered_and_the_error_names_them() {
    use crate::metadata::features::{CHECKPOINTS, RELEASE};
    let mut cluster = Cluster::with_undo(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    for name in [CHECKPOINTS, RELEASE] {
        assert_eq!(cluster.image.feature_level(name), 0);
        cluster.set_level(name, 1, UpdateKind::Upgrade).expect("supported");
        let lower = FeatureUpdate { name: name.into(), level: 0, kind: UpdateKind::UnsafeDowngrade };
        let why = update_features(&cluster.image, &members, &[lower]).expect_err("it is permanent").to_string();
        assert!(
            why.starts_with(&format!("Invalid update version 0 for feature {name}. It cannot be lowered")),
            "{why}"
        );
    }
}

#[test]
fn the_level_of_0_5_cannot_be_lowered_to_that_of_0_4() {
    use crate::metadata::features::{RELEASE, RELEASE_0_4, RELEASE_0_5};
    let mut cluster = Cluster::with_undo(&[1, 2]);
    cluster.set_level(RELEASE, RELEASE_0_4, UpdateKind::Upgrade).expect("supported");
    cluster.set_level(RELEASE, RELEASE_0_5, UpdateKind::Upgrade).expect("supported");
    let lower = FeatureUpdate { name: RELEASE.into(), level: RELEASE_0_4, kind: UpdateKind::UnsafeDowngrade };
    let refused = update_features(&cluster.image, &BTreeSet::from([NodeId(1), NodeId(2)]), &[lower]);
    assert!(matches!(refused, Err(UpdateFeaturesError::IsPermanent { level: RELEASE_0_4, .. })), "{refused:?}");
}

#[test]
fn groups_need_a_level_that_released_brokers_refuse() {
    let mut cluster = Cluster::of(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    let update = |name: &str, level, kind| FeatureUpdate { name: name.into(), level, kind };
    use UpdateKind::*;
    cluster
        .carry_out(update_features(&cluster.image, &members, &[update(METADATA_VERSION, 33, Upgrade)]).expect("known"));
    let enable = update(GROUP_VERSION, 1, Upgrade);
    let refused = update_features(&cluster.image, &members, std::slice::from_ref(&enable)).expect_err("too low");
    let text = refused.to_string();
    assert!(text.starts_with("group.version 1 requires metadata.version 34 or higher, which would be 33."), "{text}");
    let both = [enable, update(METADATA_VERSION, 34, Upgrade)];
    cluster.carry_out(update_features(&cluster.image, &members, &both).expect("in any order"));
    assert_eq!((cluster.image.group_version(), cluster.image.metadata_version()), (1, 34));

    // As in Kafka, only the type of the update matters.
    let disable = |kind| update(GROUP_VERSION, 0, kind);
    let refused = update_features(&cluster.image, &members, &[disable(Upgrade)]);
    assert!(matches!(refused, Err(UpdateFeaturesError::IsDowngrade { level: 0, .. })));
    let refused = update_features(&cluster.image, &members, &[update(METADATA_VERSION, 33, SafeDowngrade)]);
    assert!(matches!(refused, Err(UpdateFeaturesError::Depends { name: GROUP_VERSION, metadata: 33, .. })));
    let both = [update(METADATA_VERSION, 33, SafeDowngrade), disable(SafeDowngrade)];
    cluster.carry_out(update_features(&cluster.image, &members, &both).expect("in any order"));
    assert_eq!((cluster.image.group_version(), cluster.image.metadata_version()), (0, 33));
    cluster.check_replay(None);
}

#[test]
fn the_log_format_cannot_be_lowered_and_keeps_earlier_releases_out() {
    let mut cluster = Cluster::of(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    let update = |name: &str, level, kind| FeatureUpdate { name: name.into(), level, kind };
    use UpdateKind::*;
    let refused = update_features(&cluster.image, &members, &[update(LOG_FORMAT, 2, Upgrade)]);
    assert!(matches!(refused, Err(UpdateFeaturesError::Depends { name: LOG_FORMAT, requires: 34, .. })));
    let both = [update(LOG_FORMAT, 2, Upgrade), update(METADATA_VERSION, 34, Upgrade)];
    cluster.carry_out(update_features(&cluster.image, &members, &both).expect("in any order"));
    for (level, kind) in [(1, SafeDowngrade), (0, UnsafeDowngrade)] {
        let refused = update_features(&cluster.image, &members, &[update(LOG_FORMAT, level, kind)]);
        assert_eq!(refused, Err(UpdateFeaturesError::HasLogFormat { level, was: 2 }));
    }
    let without = of_release(&mut cluster, 3, 30..=METADATA_VERSION_LATEST);
    let refused = AdmitError::UnsupportedVersion { name: LOG_FORMAT, level: 2, min: 0, max: 0 };
    assert_eq!(admit_broker(&cluster.image, &without), Err(refused));
}

/// The registration of a broker that supports these levels.
fn of_release(cluster: &mut Cluster, id: i32, levels: std::ops::RangeInclusive<i16>) -> Registration {
    let features = BTreeMap::from([(METADATA_VERSION.to_owned(), levels)]);
    Registration { features, ..cluster.registration(id, CLEAN) }
}

#[test]
fn a_new_cluster_starts_at_the_highest_common_level() {
    let members = BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)]);
    for (levels_of_the_third, expected) in
        [(30..=33, 33), (30..=30, 30), (30..=31, 31), (30..=99, METADATA_VERSION_LATEST)]
    {
        let mut cluster = Cluster::of(&[]);
        assert_eq!(cluster.image.metadata_version(), 30, "all releases can apply the first records");
        for id in [1, 2] {
            cluster.up(id, CLEAN);
            assert_eq!(first_level(&cluster.image, &members), None, "node 3 has not registered");
        }
        let third = of_release(&mut cluster, 3, levels_of_the_third);
        cluster.carry_out(admit_broker(&cluster.image, &third).expect("admitted"));
        cluster.carry_out(first_level(&cluster.image, &members).expect("all have registered"));
        assert_eq!(cluster.image.metadata_version(), expected);
        assert_eq!(cluster.image.group_version(), 0, "node 3 does not support groups");
        assert_eq!(
            first_level(&cluster.image, &members).expect("as before").records,
            [],
            "the level is raised only once"
        );
    }
}
