//! The audit events of requests that change ACLs, users and quotas.

use super::broker::TestBroker;
use chronik_kafka::answer::{Answer, Dispatch};
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use chronik_proto_kafka::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use chronik_proto_kafka::{Request, Secret, encode_request};
use chronik_runtime::audit::{Action, ActionResult, Outcome};

/// The actions of a request, each as `NAME TARGET: RESULT`. Those of a refused client begin with `denied`.
async fn actions<R: Request>(broker: &TestBroker, user: &str, request: &R) -> Vec<String> {
    broker.ask(user, *R::VERSIONS.end(), request).await;
    let line = |(outcome, Action { name, target, result })| {
        format!("{}{name} {target}: {result:?}", if outcome == Outcome::Denied { "denied " } else { "" })
    };
    broker.take_actions().into_iter().map(line).collect()
}

fn reading(topic: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: "User:ann".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    }
}

#[tokio::test]
async fn each_rule_has_its_own_event_and_a_refused_request_has_one() {
    let broker = TestBroker::start(false).await;
    let rule = |topic| format!("ALLOW User:ann READ on TOPIC LITERAL {topic} from *");
    let create = CreateAclsRequest { creations: ["a", "", "b"].map(reading).into() };
    assert_eq!(
        actions(&broker, "tester", &create).await,
        [format!(r#"denied create_acl {} (and 2 more): Failed("Cluster authorization failed.")"#, rule("a"))]
    );
    assert_eq!(
        actions(&broker, "admin", &create).await,
        [
            format!("create_acl {}: Done", rule("a")),
            r#"create_acl a rule for User:ann on : Failed("Resource name should not be empty")"#.into(),
            format!("create_acl {}: Done", rule("b")),
        ]
    );
    let of = |principal: &str| DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: Some(principal.into()),
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let delete = DeleteAclsRequest { filters: vec![of("User:bob"), of("User:ann")] };
    assert_eq!(
        actions(&broker, "admin", &delete).await,
        [
            r#"delete_acl ANY User:bob ANY on ANY ANY ANY from ANY: Failed("No rule matches.")"#.into(),
            format!("delete_acl {}: Done", rule("a")),
            format!("delete_acl {}: Done", rule("b")),
        ]
    );
}

#[tokio::test]
async fn a_client_that_disconnects_leaves_its_target() {
    let broker = TestBroker::start(false).await;
    let frame = encode_request(&CreateAclsRequest { creations: vec![reading("a")] }, 3, 7, None).concat().split_off(4);
    let answer = broker.dispatcher("admin").dispatch(frame.into()).expect("it is dispatched");
    let was_pending = matches!(answer, Answer::Exclusive(_));
    drop(answer);
    let [(_, Action { target, result, .. })] = &broker.take_actions()[..] else { panic!("not one action") };
    assert_eq!(target, "ALLOW User:ann READ on TOPIC LITERAL a from *");
    assert_eq!(matches!(result, ActionResult::Unknown(_)), was_pending, "{result:?}");
}

#[tokio::test]
async fn users_are_named_without_their_secrets() {
    let broker = TestBroker::start(false).await;
    let upsertion = ScramCredentialUpsertion {
        name: "ann".into(),
        mechanism: 1,
        iterations: 4_096,
        salt: b"salt".to_vec().into(),
        salted_password: Secret(vec![7; 32].into()),
        keep_old_ms: 0,
    };
    let deletions = vec![ScramCredentialDeletion { name: "zoe".into(), mechanism: 2 }];
    let request = AlterUserScramCredentialsRequest { deletions, upsertions: vec![upsertion] };
    let deletion = "delete_password User:zoe with SCRAM-SHA-512";
    assert_eq!(
        actions(&broker, "tester", &request).await,
        [format!(r#"denied {deletion} (and 1 more): Failed("CLUSTER_AUTHORIZATION_FAILED")"#)]
    );
    assert_eq!(
        actions(&broker, "admin", &request).await,
        [
            format!(r#"{deletion}: Failed("Attempt to delete a user credential that does not exist")"#),
            "set_password User:ann with SCRAM-SHA-256: Done".into(),
        ]
    );
}

#[tokio::test]
async fn quotas_are_named_with_their_values_unless_they_are_only_validated() {
    let broker = TestBroker::start(false).await;
    let part =
        |kind: &str, name: Option<&str>| EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) };
    let op = |key: &str, remove| OpData { key: key.into(), value: 1024.0, remove };
    let entry = EntryData {
        entity: vec![part("user", Some("ann")), part("client-id", None)],
        ops: vec![op("producer_byte_rate", false), op("consumer_byte_rate", true)],
    };
    let request = |validate_only| AlterClientQuotasRequest { entries: vec![entry.clone()], validate_only };
    assert_eq!(actions(&broker, "admin", &request(true)).await, [""; 0]);
    let action = "alter_quotas user=ann client-id: producer_byte_rate=1024, consumer_byte_rate removed";
    assert_eq!(actions(&broker, "admin", &request(false)).await, [format!("{action}: Done")]);
    let refused = format!(r#"denied {action}: Failed("Cluster authorization failed.")"#);
    assert_eq!(actions(&broker, "tester", &request(false)).await, [refused]);
}
