//! Sessions, registrations and feature levels of brokers, and the leaders that they get.

use super::*;
use crate::metadata::features::{FEATURES, Feature, RELEASE, RELEASE_0_5, RELEASE_0_6};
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
    use UpdateFeaturesError::*;
    let mut cluster = Cluster::of(&[1, 2]);
    let members = BTreeSet::from([NodeId(1), NodeId(2)]);
    let update = |level| FeatureUpdate { name: RELEASE.into(), level, kind: UpdateKind::Upgrade };
    let refusal = |updates: &[FeatureUpdate]| update_features(&cluster.image, &members, updates).unwrap_err();
    assert!(matches!(refusal(&[update(RELEASE_0_6 + 1)]), OutOfRange { .. }));
    assert!(matches!(refusal(&[update(-1)]), Negative { .. }));
    let same = update(RELEASE_0_5);
    assert!(matches!(refusal(&[same.clone(), same.clone()]), Repeated(_)));
    let other = FeatureUpdate { name: "kraft.version".into(), ..same.clone() };
    assert!(matches!(refusal(&[same.clone(), other]), Unsupported { .. }));
    assert_eq!(update_features(&cluster.image, &members, &[same]).expect("nothing to do").records, []);

    let mut old = cluster.registration(3, CLEAN);
    old.features.insert(RELEASE.into(), 0..=RELEASE_0_5);
    cluster.carry_out(admit_broker(&cluster.image, &old).expect("the current level is supported"));
    let raise = [update(RELEASE_0_6)];
    assert!(matches!(update_features(&cluster.image, &members, &raise), Err(Broker { broker: NodeId(3), .. })));
    // The supported levels of a node that has never registered are unknown.
    cluster.carry_out(unregister_broker(&cluster.image, NodeId(3)).expect("registered"));
    let all = BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)]);
    assert!(matches!(update_features(&cluster.image, &all, &raise), Err(NotRegistered { node: NodeId(3), .. })));
    cluster.carry_out(update_features(&cluster.image, &members, &raise).expect("both brokers support the level"));
    let refused = AdmitError::UnsupportedVersion { name: RELEASE, level: RELEASE_0_6, min: 0, max: RELEASE_0_5 };
    assert_eq!(admit_broker(&cluster.image, &old), Err(refused));
    cluster.check_replay(None);
}

#[test]
fn only_the_features_for_clients_can_be_lowered() {
    let mut cluster = Cluster::of(&[1, 2]);
    let mut lowered = Vec::new();
    for &Feature { name, latest, .. } in FEATURES {
        cluster.set_level(name, latest, UpdateKind::Upgrade).expect("supported");
        // As in Kafka, only the type of the update matters.
        let (name, level) = (name.to_owned(), latest - 1);
        let refused = cluster.set_level(&name, level, UpdateKind::Upgrade);
        assert_eq!(refused, Err(UpdateFeaturesError::IsDowngrade { name: name.clone(), level }));
        match cluster.set_level(&name, level, UpdateKind::UnsafeDowngrade) {
            Ok(()) => lowered.push(name),
            Err(why) => assert_eq!(why, UpdateFeaturesError::IsPermanent { name, level }),
        }
    }
    assert_eq!(lowered, ["transaction.version", "group.version", "share.version", "streams.version"]);
    cluster.check_replay(None);
}
