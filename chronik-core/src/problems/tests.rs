//! Problems of a small cluster.

use super::own::falls_behind;
use super::*;
use crate::ids::{LeaderEpoch, Offset};
use crate::metadata::demotion_reasons::DemotionReason;
use crate::metadata::records::{
    ConfigRecord, FeatureLevelRecord, METADATA_VERSION, PartitionRecord, Record, RegisterBrokerRecord, TopicRecord,
};
use crate::metadata::{ClusterDefaults, Delta};

/// Nodes 1 to 3, with one partition in each topic: its leader and its in-sync replicas. The nodes in `down` are fenced.
fn image(topics: &[(&str, i32, &[i32])], down: &[i32]) -> Image {
    let mut image = Image::empty(ClusterDefaults::default());
    let level = FeatureLevelRecord { name: METADATA_VERSION.into(), level: 30, features_epoch: None };
    let mut records = vec![Record::FeatureLevel(level)];
    for node_id in 1..=3 {
        let identity = vec![node_id as u8; 16];
        records.push(Record::RegisterBroker(RegisterBrokerRecord {
            node_id,
            incarnation: identity.clone(),
            directory_id: identity,
            fenced: down.contains(&node_id),
            ..RegisterBrokerRecord::default()
        }));
    }
    for ((name, leader, isr), id) in topics.iter().zip(1..) {
        let topic_id = vec![id; 16];
        records.push(Record::Topic(TopicRecord { topic_id: topic_id.clone(), name: (*name).into() }));
        records.push(Record::Partition(PartitionRecord {
            topic_id,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            leader: *leader,
            ..PartitionRecord::default()
        }));
        records.push(Record::Config(ConfigRecord {
            resource_type: 2,
            resource_name: (*name).into(),
            name: "min.insync.replicas".into(),
            value: Some("2".into()),
        }));
    }
    image.apply_entry(Offset(0), LeaderEpoch(1), &records, &mut Delta::default()).expect("it can be applied");
    image
}

fn quorum(reachable: &[i32]) -> Option<Quorum> {
    let reachable: BTreeSet<NodeId> = reachable.iter().copied().map(NodeId).collect();
    let controller = (reachable.len() > 1).then_some(NodeId(1));
    Some(Quorum { voters: (1..=3).map(NodeId).collect(), reachable, controller, ..Quorum::default() })
}

/// A healthy cluster.
fn healthy(image: &Image) -> Facts<'_> {
    let node = |id| (NodeId(id), NodeFacts { address: format!("n{id}:9092"), silent: None, device: Some((100, 50)) });
    Facts {
        node: NodeId(1),
        now_ms: 3_600_000,
        image,
        not_ready: None,
        quorum: quorum(&[1, 2, 3]),
        nodes: (1..=3).map(node).collect(),
        unconnected: Vec::new(),
        other_transports: Vec::new(),
        replication_transport: "quic",
        demotion_reasons: Arc::default(),
        logs: Default::default(),
        groups: Vec::new(),
        remote: Default::default(),
        compactions: Vec::new(),
        certificates: Vec::new(),
        oldest_transaction: Duration::ZERO,
        transaction_max: Duration::from_secs(900),
        waiting_logins: Vec::new(),
        unfinalized_for: Duration::ZERO,
        descriptors: Some((100, 1_000)),
        free_bytes_min: 5,
        status_command: "chronik cluster status".into(),
    }
}

fn kinds(facts: &Facts<'_>) -> Vec<Kind> {
    find(facts).into_iter().map(|problem| problem.kind).collect()
}

#[test]
fn a_healthy_cluster_has_no_problem() {
    let image = image(&[("t", 1, &[1, 2, 3])], &[]);
    assert_eq!(find(&healthy(&image)), []);
}

#[test]
fn logs_that_are_not_served_are_reported_with_the_reason() {
    let image = image(&[], &[]);
    let one = |name: &str| vec![(name.to_owned(), "it belongs to node 2".to_owned())];
    let found = find(&Facts {
        logs: LogFacts { refused: one("t-0"), strays: one("07-0"), ..LogFacts::default() },
        ..healthy(&image)
    });
    let [refused @ Problem { kind: Kind::LogsFailed, .. }, stray] = &found[..] else { panic!("{found:?}") };
    assert_eq!(refused.what, "Partition t-0 has no usable log on node 1: it belongs to node 2.");
    assert!(stray.kind == Kind::StrayLogs && !stray.urgent && stray.what.contains("the log 07-0"), "{stray:?}");
}

#[test]
fn failing_maintenance_and_refused_producers_are_reported() {
    let (image, unmaintained) = (image(&[], &[]), vec![("t-0".to_owned(), "no space".to_owned())]);
    let found = find(&Facts {
        logs: LogFacts { unmaintained, refuses_producers: true, ..LogFacts::default() },
        ..healthy(&image)
    });
    let of = |kind| found.iter().find(|problem| problem.kind == kind).expect("it is reported");
    assert_eq!(
        of(Kind::MaintenanceFails).what,
        "Partition t-0 has failed to delete old records or to save a checkpoint on node 1: no space."
    );
    assert!(of(Kind::TooManyProducers).urgent);
}

#[test]
fn an_upgrade_is_reported_when_it_has_not_been_finalized_for_a_week() {
    // All nodes have registered as those of the first release do.
    let image = image(&[], &[]);
    assert_eq!(find(&Facts { unfinalized_for: UNFINALIZED_MAX, ..healthy(&image) }), []);
    let found = find(&Facts { unfinalized_for: 2 * UNFINALIZED_MAX, ..healthy(&image) });
    let [Problem { kind: Kind::NotFinalized, urgent: false, what, todo, .. }] = &found[..] else { panic!("{found:?}") };
    assert!(what.contains("14 days ago and is not finalized: metadata.version, transaction.version"), "{what}");
    assert!(todo.starts_with("Install this release on nodes 1, 2 and 3."), "{todo}");
}

#[test]
fn urgent_problems_come_first_and_own_topics_before_internal_ones() {
    let topics: [(&str, i32, &[i32]); 5] = [
        ("__consumer_offsets", -1, &[3]),
        ("behind", 1, &[1, 2]),
        ("lost", -1, &[3]),
        ("refuses", 1, &[1]),
        ("whole", 1, &[1, 2, 3]),
    ];
    let image = image(&topics, &[3]);
    let found = find(&healthy(&image));
    assert_eq!(
        found.iter().map(|it| it.kind).collect::<Vec<_>>(),
        [Kind::NoLeader, Kind::TooFewInSync, Kind::NotInSync, Kind::NodeDown]
    );
    assert!(found[0].what.starts_with("Partitions lost-0, __consumer_offsets-0 have no leader"), "{}", found[0].what);
    assert_eq!(found[0].todo, "Start node 3, which has the newest records.");
    assert!(found[1].what.contains("refuses-0") && found[1].todo == "Start node 3.", "{:?}", found[1]);
    let urgent: Vec<bool> = found.iter().map(|it| it.urgent).collect();
    assert_eq!(urgent, [true, true, false, false]);
}

#[test]
fn without_a_controller_old_metadata_is_not_reported() {
    let image = image(&[("t", -1, &[3])], &[3]);
    let facts = Facts { not_ready: Some("no majority".into()), quorum: quorum(&[3]), ..healthy(&image) };
    let found = find(&facts);
    assert_eq!(kinds(&facts), [Kind::NoController]);
    let todo = &found[0].todo;
    assert!(todo.starts_with("Start at least 1 of the voters that are not reachable (node 1, 2)"), "{todo}");
}

#[test]
fn a_lost_majority_is_not_called_a_risk() {
    let image = image(&[], &[]);
    let said = |reachable| format!("{:?}", find(&Facts { quorum: quorum(reachable), ..healthy(&image) }));
    let (at_risk, lost) = (said(&[1, 2]), said(&[1]));
    assert!(at_risk.contains("If one more voter fails") && at_risk.contains("node 3 is back"), "{at_risk}");
    assert!(lost.contains("reaches no majority") && lost.contains("nodes 2 and 3 are back"), "{lost}");
}

#[test]
fn each_fact_has_its_problem() {
    let image = image(&[], &[]);
    let of = |change: &dyn Fn(&mut Facts<'_>)| {
        let mut facts = healthy(&image);
        change(&mut facts);
        kinds(&facts)
    };
    assert_eq!(of(&|it| it.quorum = quorum(&[1, 2])), [Kind::NoVoterToSpare]);
    let pair = || Quorum {
        voters: [1, 2].map(NodeId).into(),
        reachable: [1, 2].map(NodeId).into(),
        ..quorum(&[1, 2]).expect("one")
    };
    assert_eq!(of(&|it| it.quorum = Some(pair())), [], "two voters never have one to spare");
    assert_eq!(
        of(&|it| it.quorum.as_mut().expect("one").without_new_vote = [NodeId(3)].into()),
        [Kind::NewDiskWithoutVote]
    );
    let device =
        |free| move |it: &mut Facts<'_>| it.nodes.get_mut(&NodeId(2)).expect("known").device = Some((100, free));
    assert_eq!([9, 4].map(|free| of(&device(free))), [[Kind::DiskNearlyFull], [Kind::DiskFull]]);
    let silent = |it: &mut Facts<'_>| it.nodes.get_mut(&NodeId(2)).expect("known").silent = Some("refused".into());
    assert_eq!(of(&silent), [Kind::NodeSilent]);
    let unconnected = Unconnected {
        node: NodeId(2),
        plane: "replication",
        transport: "quic",
        address: "n2:9192".into(),
        why: None,
        is_of_tls: false,
    };
    assert_eq!(of(&|it| it.unconnected = vec![unconnected.clone()]), [Kind::NotConnected]);
    let no_space = [(DemotionReason::NoSpace, "the disk with /data is full".to_owned())];
    let full = DemotionReasons { brokers: [(NodeId(2), no_space.into())].into(), ..DemotionReasons::default() };
    let is_full = |it: &mut Facts<'_>| {
        device(4)(it);
        it.demotion_reasons = Arc::new(full.clone());
    };
    assert_eq!(of(&is_full), [Kind::DiskFull], "one message");
    assert_eq!(of(&|it| it.oldest_transaction = Duration::from_secs(901)), [Kind::TransactionStaysOpen]);
    assert_eq!(of(&|it| it.descriptors = Some((801, 1_000))), [Kind::FewDescriptorsLeft]);
    let address = std::net::Ipv4Addr::LOCALHOST.into();
    assert_eq!(of(&|it| it.waiting_logins = vec![(address, Some("app".into()))]), [Kind::LoginsWait]);
    let compaction = |minutes: u64, is_blocked| {
        let due_for = Duration::from_secs(minutes * 60);
        move |it: &mut Facts<'_>| {
            it.compactions =
                vec![CompactionFacts { partition: "t-0".into(), due_for, is_blocked, has_invalid_batch: false }]
        }
    };
    assert_eq!(of(&compaction(60, false)), []);
    assert_eq!(of(&compaction(61, false)), [Kind::CompactionLate]);
    assert_eq!(of(&compaction(61, true)), [Kind::CompactionBlocked]);
    let remote = |failing, lag| {
        let failure = Some((Duration::from_secs(failing), String::new()));
        let remote = RemoteFacts { failure, upload_lag: Duration::from_secs(lag), ..RemoteFacts::default() };
        let facts = Facts { remote, ..healthy(&image) };
        find(&facts).first().map(|problem| problem.kind)
    };
    assert_eq!(
        [remote(60, 900), remote(60, 901), remote(61, 901)],
        [None, Some(Kind::UploadsLate), Some(Kind::RemoteFails)]
    );
    for (days_left, expected) in [(30, vec![]), (29, vec![false]), (-1, vec![true])] {
        let certificates = vec![CertificateFacts { days_left, ..CertificateFacts::default() }];
        let found = find(&Facts { certificates, ..healthy(&image) });
        assert_eq!(found.iter().map(|it| it.urgent).collect::<Vec<_>>(), expected, "{days_left} days");
    }
}

#[test]
fn an_expired_certificate_of_a_listed_client_is_named_and_not_urgent() {
    let image = image(&[], &[]);
    let subject = Some("CN=a\nb".to_owned());
    let certificates = vec![CertificateFacts { days_left: -1, subject, ..CertificateFacts::default() }];
    let found = find(&Facts { certificates, ..healthy(&image) });
    assert_eq!(found.iter().map(|it| it.urgent).collect::<Vec<_>>(), [false]);
    assert!(found[0].what.starts_with(r#"The certificate of "CN=a\nb" in"#), "{}", found[0].what);
}

#[test]
fn replicas_on_a_full_disk_are_not_waited_for() {
    let no_space = [(DemotionReason::NoSpace, "the disk with /data is full".to_owned())];
    let demotion_reasons =
        Arc::new(DemotionReasons { brokers: [(NodeId(3), no_space.into())].into(), ..DemotionReasons::default() });
    let image_of = |isr: &[i32]| image(&[("t", 1, isr)], &[]);
    let (behind, refuses) = (image_of(&[1, 2]), image_of(&[1]));
    assert_eq!(kinds(&Facts { demotion_reasons: demotion_reasons.clone(), ..healthy(&behind) }), [Kind::DiskFull]);
    let found = find(&Facts { demotion_reasons, ..healthy(&refuses) });
    assert!(found[0].todo.starts_with("Solve the other problem of node 3"), "{:?}", found[0]);
}

#[test]
fn the_node_behind_cut_links_is_named_once() {
    let image = image(&[], &[]);
    let cut = |links: &[(i32, i32)]| {
        let cut_links = links.iter().map(|(one, other)| (NodeId(*one), NodeId(*other))).collect();
        let demotion_reasons = Arc::new(DemotionReasons { cut_links, ..DemotionReasons::default() });
        let found = find(&Facts { demotion_reasons, ..healthy(&image) });
        assert!(found.iter().all(|it| it.kind == Kind::ReplicationCut && it.todo.contains("firewall")), "{found:?}");
        assert!(found[0].todo.contains("is quic, so open the port of replication.listen for UDP"), "{found:?}");
        found.into_iter().map(|it| it.what).collect::<Vec<_>>()
    };
    assert_eq!(cut(&[(1, 3), (2, 3)]), ["Node 3 has no replication connection to nodes 1 and 2, although all run."]);
    assert_eq!(cut(&[(1, 2), (3, 4)]).len(), 2);
}

#[test]
fn a_group_falls_behind_if_its_lag_has_grown_for_minutes() {
    const MINUTE: i64 = 60_000;
    let points =
        |lags: &[i64]| (0..).map(|minute| minute * MINUTE).zip(lags.iter().map(|lag| Some(*lag))).collect::<Vec<_>>();
    assert_eq!(falls_behind(&points(&[0, 0, 100, 200, 300, 400, 500, 600]), 5_000, 8 * MINUTE), Some(0));
    assert_eq!(falls_behind(&points(&[9, 9, 9, 9, 9, 9, 0]), 5_000, 7 * MINUTE), None, "it has just caught up");
    assert_eq!(falls_behind(&points(&[5_000; 9]), 5_000, 9 * MINUTE), None, "the lag was never lower");
    assert_eq!(falls_behind(&[(0, None)], 5_000, 9 * MINUTE), None);
}

#[test]
fn the_advice_for_a_full_disk_knows_the_remote_tier() {
    let advice = |image: &Image| {
        let mut facts = healthy(image);
        facts.nodes.values_mut().for_each(|node| node.device = Some((100, 0)));
        let todo = find(&facts).remove(0).todo;
        assert_eq!(todo, remedy_in(image, DemotionReason::NoSpace));
        todo
    };
    let mut image = image(&[("t", 1, &[1, 2, 3])], &[]);
    assert!(!advice(&image).contains("local.retention"));
    let (name, value) = ("remote.storage.enable".into(), Some("true".into()));
    let enable = Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value });
    image.apply_entry(Offset(1), LeaderEpoch(1), &[enable], &mut Delta::default()).expect("it can be applied");
    assert!(advice(&image).contains("lower local.retention.bytes"));
}

#[test]
fn an_awaited_replica_is_started_before_a_diverged_one_is_emptied() {
    let log = crate::ids::LogId { topic: crate::ids::TopicId([1; 16]), partition: 0 };
    for (awaited, first_step) in
        [(Some(NodeId(2)), "Start node 2"), (None, "To continue without it, stop node 3, move the log")]
    {
        let replica = findings::DivergedReplica {
            log,
            topic: "t".into(),
            offsets: Offset(0)..Offset(5),
            awaited,
            does_awaited_run: false,
        };
        let found = findings::Findings { diverged: vec![replica], ..Default::default() }.problems(NodeId(3));
        assert!(found[0].todo.starts_with(first_step), "{}", found[0].todo);
    }
}

#[test]
fn a_node_that_tls_keeps_out_need_not_be_started() {
    let image = image(&[("lost", -1, &[3]), ("refuses", 1, &[1])], &[2, 3]);
    let remedies = |why: &str, is_of_tls| {
        let peer = |node| Unconnected {
            node: NodeId(node),
            plane: "raft",
            transport: "tcp",
            address: String::new(),
            why: Some(why.into()),
            is_of_tls,
        };
        let found = find(&Facts { unconnected: vec![peer(2), peer(3)], ..healthy(&image) });
        Vec::from_iter(found.into_iter().map(|problem| problem.todo))
    };
    let known = remedies("its certificate is not trusted", true);
    assert!(known.len() == 4 && known.iter().all(|todo| todo.to_lowercase().contains("tls")), "{known:?}");
    let guessed =
        remedies("no answer in time; does a firewall or proxy let tcp through, and is TLS the same on both?", false);
    assert!(guessed.len() == 4 && guessed.iter().all(|todo| todo.starts_with("Start ")), "{guessed:?}");
}

#[test]
fn a_node_that_reports_itself_is_not_judged_from_outside() {
    let image = image(&[], &[]);
    let mut facts = healthy(&image);
    facts.nodes.get_mut(&NodeId(2)).expect("known").device = Some((100, 9));
    assert_eq!(of_cluster(&facts, &[1, 2].map(NodeId).into()), []);
    let from_outside = of_cluster(&facts, &[NodeId(1)].into());
    assert_eq!(from_outside.len(), 1);
    assert_eq!(of_node(&Facts { node: NodeId(2), ..facts }), from_outside);
}

fn with_config(mut image: Image, name: &str, value: &str) -> Image {
    let (name, value) = (name.into(), Some(value.into()));
    let set = Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value });
    image.apply_entry(Offset(1), LeaderEpoch(1), &[set], &mut Delta::default()).expect("it can be applied");
    image
}

#[test]
fn a_node_that_may_have_lost_unsynced_records_is_not_said_to_have_the_newest() {
    let image = with_config(image(&[("t", -1, &[3])], &[3]), "chronik.durability", "replicated");
    let problem = find(&healthy(&image)).remove(0);
    assert_eq!(problem.remedies, [Remedy::Start { nodes: [NodeId(3)].into(), needed: remedy::Needed::LeadsNext }]);
    assert!(problem.todo.contains("it may lack records") && !problem.todo.contains("newest"), "{}", problem.todo);
}

#[test]
fn a_missing_log_is_given_up_only_after_the_election_of_another_copy() {
    let log = LogId { topic: crate::ids::TopicId([1; 16]), partition: 0 };
    let remedies = |leader, isr: &[i32]| {
        let image = image(&[("t", leader, isr)], &[]);
        let refusals = vec![RefusedLog { log, topic: "t".into(), why: Unusable::Missing, can_give_up_end: false }];
        let logs = LogFacts { refused: vec![("t-0".into(), String::new())], refusals, ..LogFacts::default() };
        of_node(&Facts { logs, ..healthy(&image) }).remove(0).remedies
    };
    let (node, topics) = (NodeId(1), || ["t".to_owned()].into());
    assert_eq!(
        remedies(-1, &[1]),
        [
            Remedy::PutFilesBack { node },
            Remedy::ElectUnclean { topics: topics() },
            Remedy::ServeCopy { node, topics: topics() }
        ]
    );
    assert!(!remedies(2, &[2]).iter().any(Remedy::accepts_loss), "its leader fills it");
}

#[test]
fn no_loss_is_advised_for_a_missing_log_while_a_complete_replica_is_only_stopped() {
    let log = LogId { topic: crate::ids::TopicId([1; 16]), partition: 0 };
    let image = image(&[("t", -1, &[2])], &[2]);
    let refusals = vec![RefusedLog { log, topic: "t".into(), why: Unusable::Missing, can_give_up_end: false }];
    let logs = LogFacts { refused: vec![("t-0".into(), String::new())], refusals, ..LogFacts::default() };
    let start = Remedy::Start { nodes: [NodeId(2)].into(), needed: remedy::Needed::HasRecords };
    let remedies = of_node(&Facts { logs, ..healthy(&image) }).remove(0).remedies;
    assert_eq!(remedies, [Remedy::PutFilesBack { node: NodeId(1) }, start]);
}

#[test]
fn forgetting_the_disk_of_an_only_copy_is_advised_with_a_warning() {
    let advice = |gives_up| Remedy::ForgetDisk { node: NodeId(1), path: "/a".into(), gives_up }.to_string();
    assert!(advice(true).ends_with("That gives up records: --dry-run shows which."), "{}", advice(true));
    assert!(!advice(false).contains("gives up"), "{}", advice(false));
}

#[test]
fn a_follower_with_the_last_copy_of_a_lost_object_is_made_the_leader() {
    let lost = |is_on_follower| remote::LostObject {
        topic: "t".into(),
        partition: 2,
        why: String::new(),
        deletion: None,
        is_on_follower,
    };
    assert_eq!(lost(true).remedies()[1], Remedy::LeadFromFollower { topic: "t".into(), partition: 2 });
    assert_eq!(lost(false).remedies()[1], Remedy::VerifyStore { topic: "t".into() });
}

#[test]
fn a_refusal_keeps_its_remedies_inside_other_errors() {
    let refused = Refused::new("it is damaged", [Remedy::Restart]);
    assert_eq!(refused.to_string(), "it is damaged. Remove the cause, and start the node again");
    let source = crate::wal::Cause::new(std::io::Error::other(refused));
    let error = crate::wal::EngineError::Io { doing: "reading".into(), source };
    assert_eq!(remedy::remedies_of(&error), [Remedy::Restart]);
}

#[test]
fn an_unusable_keytab_is_one_urgent_problem_with_and_without_its_demotion_reason() {
    const FAULT: &str = "Kerberos logins fail: the keytab is empty";
    let image = image(&[], &[]);
    let shown = |facts: &Facts<'_>| {
        let all = find(facts).into_iter().chain(security::of_files(facts, FAULT, true));
        Vec::from_iter(all.filter(|it| it.kind == Kind::SecurityFilesUnusable).map(|it| (it.urgent, it.what)))
    };
    let own = [(true, format!("On node 1, {FAULT}."))];
    let mut facts = healthy(&image);
    assert_eq!(shown(&facts), own);
    let brokers = [(NodeId(1), [(DemotionReason::Kerberos, FAULT.to_owned())].into())].into();
    facts.demotion_reasons = Arc::new(DemotionReasons { brokers, ..DemotionReasons::default() });
    assert_eq!(
        shown(&facts),
        [(true, format!("Node 1: {FAULT}. In-sync replicas on other nodes lead its partitions."))]
    );
    facts.quorum = quorum(&[1]);
    assert_eq!(shown(&facts), own, "obstacles are not shown without a controller");
}

#[test]
fn a_key_that_tickets_ask_for_is_not_urgent() {
    let key =
        security::LackingKey { keytab: "/a b".into(), principal: "kafka/a@R".into(), version: 3, newest: Some(2) };
    let problem = key.problem(NodeId(2));
    assert!(!problem.urgent && problem.what.contains("ends at version 2"), "{problem:?}");
    assert!(problem.todo.contains("`kadmin ktadd -k '/a b' kafka/a@R`"), "{problem:?}");
}
