//! The rights of operations, and what the API refuses.

use super::apis::{NO_CLUSTER, NO_GROUP, NO_TOPIC, Row, T, row};
use super::broker::TestBroker;
use chronik_core::ids::TopicId;
use chronik_core::metadata::mirror::NewMirror;
use chronik_core::metadata::undo::{Command, Restore, UNDO};
use chronik_core::partition::mirrored::State;
use chronik_core::security::Operation::{self as Access, *};
use chronik_core::security::Resource::{self, Cluster};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use chronik_wire::operations::mirrors::{pack, unpack};
use chronik_wire::operations::reports::Text;
use chronik_wire::operations::*;

fn needing(needs: &[(Access, Resource<'static>)], request: impl Operation, done: ErrorCode) -> Row {
    let refusal = |resource: &Resource<'_>| match resource {
        Cluster => NO_CLUSTER,
        Resource::Group(_) => NO_GROUP,
        _ => NO_TOPIC,
    };
    let needs: Vec<_> = needs.iter().map(|(access, resource)| (*access, *resource, refusal(resource))).collect();
    row(&needs, 0, request.encode(), |answer| answer.error_code, done)
}

/// For rights on the cluster that stand in for those on a topic.
fn on_cluster(needs: &[Access], request: Undo, done: ErrorCode) -> Row {
    let needs = Vec::from_iter(needs.iter().map(|access| (*access, Cluster, NO_TOPIC)));
    row(&needs, 0, request.encode(), |answer| answer.error_code, done)
}

fn undo(command: Command) -> Undo {
    Undo { commands: vec![("t".into(), Text(command))], dry_run: false }
}

pub fn rows() -> Vec<Row> {
    let (id, topic) = (TopicId([7; 16]), || "t".to_owned());
    let (done, invalid, not_restorable) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST, ErrorCode::RESOURCE_NOT_FOUND);
    let replace = Restore { replaces: true, allows_loss: false };
    vec![
        needing(&[(AlterConfigs, T)], CompactTopic { topic: topic() }, invalid),
        needing(&[(DescribeConfigs, T)], DescribeCompaction { topic: topic() }, invalid),
        needing(&[(AlterConfigs, T)], RestartShadow { topic: topic(), kills: true }, invalid),
        needing(&[(DescribeConfigs, T)], DescribeSecondLogs { topic: topic() }, done),
        needing(&[], IsController {}, done),
        needing(&[], ListKept {}, done),
        needing(&[(Create, T), (Delete, T)], undo(Command::Restore(id, Restore::default())), not_restorable),
        needing(&[(Create, T), (Delete, T)], undo(Command::Restore(id, replace)), not_restorable),
        on_cluster(&[Create, Delete], undo(Command::Restore(id, Restore::default())), not_restorable),
        on_cluster(&[Delete], undo(Command::EraseRecords(id)), done),
        needing(&[(AlterConfigs, T)], undo(Command::RestoreRecords(id)), not_restorable),
        needing(&[(Delete, T)], undo(Command::Erase(id)), done),
        needing(&[(ClusterAction, Cluster)], undo(Command::Hide(id, Vec::new())), done),
        needing(&[(ClusterAction, Cluster)], undo(Command::StoreOutcomes(id, Default::default(), Vec::new())), done),
        needing(
            &[(ClusterAction, Cluster)],
            StoreRetention { node: 9, ms: None, bytes: None, deletes: true, compacts: false, offsets_ms: 1 },
            done,
        ),
        needing(&[(DescribeConfigs, Cluster)], DescribeMoves {}, done),
        needing(&[(DescribeConfigs, Cluster)], ProposeRebalance {}, done),
        needing(&[(AlterConfigs, Cluster), (Alter, Cluster)], Rebalance { plan: None }, done),
        needing(&[(AlterConfigs, Cluster), (Alter, Cluster)], CancelDrain { node: 9 }, done),
        needing(
            &[(Alter, Cluster), (AlterConfigs, T)],
            ReduceReplicas { topic: topic(), replicas: 1, is_for_all: false, dry_run: false },
            done,
        ),
        needing(&[(DescribeConfigs, Cluster)], DescribeRemote {}, done),
        needing(&[(DescribeConfigs, Cluster)], BeginStoreTest {}, done),
        needing(&[(DescribeConfigs, Cluster)], AwaitStoreTest { number: 0, wait_ms: 0 }, done),
        needing(&[(DescribeConfigs, Cluster)], ProbeStore { of_other: None }, done),
        needing(&[(Alter, Cluster)], RecordBackup { age_ms: 0 }, done),
        needing(&[(ClusterAction, Cluster)], WhyUnreadable { topic_id: id.0, partition: 0, offset: 0 }, done),
        needing(&[(ClusterAction, Cluster)], DescribeLoad {}, invalid),
        needing(&[(ClusterAction, Cluster)], DescribeShares {}, done),
        needing(&[(Describe, Cluster)], ListConnections { query: Default::default() }, done),
        needing(&[(Describe, Cluster)], DescribeDisks {}, done),
        needing(&[(Alter, Cluster)], DrainDisk { path: "/none".into(), drains: true }, invalid),
        needing(&[(Alter, Cluster)], ReplaceDisk { path: "/none".into(), gives_up: false, dry_run: false }, invalid),
        needing(&[(Alter, Cluster)], ForgetDisk { path: "/none".into(), gives_up: false, dry_run: false }, invalid),
        needing(&[(Alter, Cluster)], LogOutUser { user: "alice".into() }, done),
        needing(&[(Alter, Cluster)], RevokeUsers { users: Vec::new(), deletes: true, dry_run: false }, done),
        needing(&[], DescribeMirrors {}, done),
        needing(&[(Describe, Resource::Group("g"))], DescribeWaits { group: "g".into() }, done),
        needing(&[(AlterConfigs, Resource::Group("g"))], PauseGroup { group: "g".into(), pauses: false }, done),
    ]
}

#[tokio::test]
async fn the_audit_log_has_the_name_of_the_operation() {
    let broker = TestBroker::start(false).await;
    let erase = undo(Command::Erase(TopicId([7; 16]))).encode();
    assert_eq!(broker.audited("tester", 0, &erase).await, [(Delete, "t".into(), false)]);
    let events = broker.events("admin", 0, &erase).await;
    assert_eq!(
        events.iter().map(|it| (&*it.api, it.change.is_some())).collect::<Vec<_>>(),
        [("Undo", false), ("Undo", true)]
    );
    let changes = events.into_iter().filter_map(|event| event.change).map(|change| (change.name, change.after));
    assert_eq!(Vec::from_iter(changes), [(UNDO.into(), Some(Command::Erase(TopicId([7; 16])).to_string()))]);
}

#[tokio::test]
async fn a_client_sees_what_can_be_restored_only_of_topics_that_it_may_describe() {
    let broker = TestBroker::start(false).await;
    let configs =
        vec![AlterableConfig { name: "retention.bytes".into(), config_operation: 0, value: Some("1000000000".into()) }];
    let resource = AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs };
    broker.ask("admin", 1, &IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }).await;
    let listed = async || {
        let report = ListKept::decode(&broker.ask("tester", 0, &ListKept {}.encode()).await, "").expect("a report");
        Vec::from_iter(report.into_iter().map(|it| it.topic))
    };
    assert_eq!(listed().await, [""; 0]);
    broker.set_rules("tester", &[(true, Describe, T)]).await;
    assert_eq!(listed().await, ["t"]);
}

#[tokio::test]
async fn only_super_users_change_mirrors_and_the_audit_log_has_each_state() {
    let broker = TestBroker::start(false).await;
    let new = NewMirror {
        name: "m".into(),
        leader_epochs: vec![Default::default()],
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateMirrors { topics: pack([new]) }.encode();
    let report = ReportMirrors { topics: Vec::new() }.encode();
    let others = [
        ChangeMirrors { changes: Vec::new() }.encode(),
        DescribeMirroredSettings { kind: chronik_core::metadata::mirror::settings::SettingKind::Acl }.encode(),
        StoreMirroredSettings { entries: Vec::new() }.encode(),
        StoreSourceEpochs { topics: Vec::new() }.encode(),
        BeginRestore { topic: mirrors::Packed(NewMirror::default()), defaults: Vec::new() }.encode(),
        EndRestore { topic_id: [1; 16], dry_run: false }.encode(),
    ];
    broker.set_rules("tester", &[Alter, Create, ClusterAction].map(|access| (true, access, Cluster))).await;
    for request in [&create, &report].into_iter().chain(&others) {
        assert_eq!(broker.ask("tester", 0, request).await.error_code, NO_CLUSTER.0, "{}", request.name);
        assert_eq!(broker.events("tester", 0, request).await.len(), 1, "the refusal is recorded");
    }
    let states = async |request: &ChronikOperationRequest| {
        let changes = broker.events("admin", 0, request).await.into_iter().map(|it| it.change.expect("a change"));
        Vec::from_iter(changes.map(|it| format!("{} {}", it.before.unwrap_or_default(), it.after.unwrap_or_default())))
    };
    assert_eq!(states(&create).await, [" following"]);
    assert!(states(&create).await.is_empty() && states(&report).await.is_empty());
    let described = async |user: &str| {
        unpack(DescribeMirrors::decode(&broker.ask(user, 0, &DescribeMirrors {}.encode()).await, "").expect("a report"))
    };
    assert_eq!(described("tester").await, []);
    broker.set_rules("tester", &[(true, Describe, Resource::Topic("m"))]).await;
    let change = ChangeMirrors { changes: pack([described("tester").await[0].change_to(State::Switching)]) }.encode();
    assert_eq!(states(&change).await, ["following switching"]);
    assert_eq!(broker.ask("admin", 0, &change).await.error_code, ErrorCode::INVALID_UPDATE_VERSION.0);
}

#[tokio::test]
async fn not_even_a_super_user_opens_a_session_for_another() {
    let broker = TestBroker::start(false).await;
    let (user, method) = ("alice".into(), "plain".into());
    let open = OpenSession { id: [1; 32], user, method, expires_ms: i64::MAX, passwords: None };
    for request in [open.encode(), EndSession { id: [1; 32], dry_run: false }.encode()] {
        assert_eq!(broker.ask("admin", 0, &request).await.error_code, NO_CLUSTER.0, "{}", request.name);
    }
}

#[tokio::test]
async fn requests_that_the_node_does_not_understand_are_refused() {
    let broker = TestBroker::start(false).await;
    let long = format!(r#"{{"topic":"{}"}}"#, "t".repeat(70_000));
    for (name, json, code, why) in [
        ("Later", "{}", ErrorCode::UNSUPPORTED_VERSION, "Later is not in this node's release"),
        ("CompactTopic", "", ErrorCode::INVALID_REQUEST, "malformed"),
        ("CompactTopic", r#"{"topic":"t","dry_run":true}"#, ErrorCode::INVALID_REQUEST, "unknown field `dry_run`"),
        ("CompactTopic", &long, ErrorCode::INVALID_REQUEST, "the limit is 65536"),
        ("CompactTopic", r#"{"topic":"absent"}"#, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "'absent' does not exist"),
    ] {
        let request = ChronikOperationRequest { name: name.into(), request: json.to_owned().into() };
        let answer = broker.ask("admin", 0, &request).await;
        let message = answer.error_message.unwrap_or_default();
        assert!(answer.error_code == code.0 && message.contains(why), "{name}: {} {message}", answer.error_code);
    }
}
