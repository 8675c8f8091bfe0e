//! Users, delegation tokens and super users of a cluster.

use super::*;
use crate::cluster::{Thread, configs};
use chronik_api::config::Voters;
use chronik_core::causes::with_causes;
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::path::Path;

/// Kafka's number for brokers.
const BROKER: i8 = 4;

struct Node {
    id: i32,
    broker: Running,
    thread: Thread,
}

fn with_logins(config: &mut Config) {
    config.delegation_tokens.enabled = true;
    config.kafka.listeners = vec![listener("sasl", &ALL)];
}

fn bootstrap(first_user: Option<FirstUser>) -> StartOptions {
    StartOptions { bootstrap: true, first_user, ..StartOptions::default() }
}

/// Starts a cluster of three nodes with the super user admin.
async fn start_cluster(home: &Path, session: Millis) -> Vec<Node> {
    let start = |mut config: Config| {
        config.cluster.session_timeout_ms = session;
        let (id, thread) = (config.node.id, Thread::start());
        let starting = thread.runtime().spawn(try_run_with(config, bootstrap(Some(first_user("admin")))));
        (id, thread, starting)
    };
    // All of them must have started before one is ready.
    let starting: Vec<_> = configs(home, 3, with_logins).into_iter().map(start).collect();
    let mut nodes = Vec::new();
    for (id, thread, starting) in starting {
        let broker = starting.await.expect("it does not panic").expect("it starts");
        nodes.push(Node { id, broker, thread });
    }
    // A new cluster gets its metadata.version when all nodes are registered.
    let mut admin = admin(&nodes[0]).await;
    while create_token(&mut admin).await.error_code == ErrorCode::UNSUPPORTED_VERSION.0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    nodes
}

async fn stop(nodes: Vec<Node>) {
    for node in nodes {
        node.broker.stop().await;
    }
}

/// A connection of the administrator.
async fn admin(node: &Node) -> Client {
    let mut admin = Client::to(&node.broker).await;
    assert_eq!(admin.authenticate(SaslMechanism::ScramSha512, "admin", "secret").await.error_code, 0);
    admin
}

async fn create_token(admin: &mut Client) -> CreateDelegationTokenResponse {
    admin.ask(CreateDelegationTokenRequest::default()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_a_cluster_have_the_same_users_and_tokens() {
    let home = tempfile::tempdir().expect("a directory");
    let nodes = start_cluster(home.path(), Config::default().cluster.session_timeout_ms).await;
    for node in &nodes {
        let (mut admin, user) = (admin(node).await, format!("user-{}", node.id));
        set_password_by(&mut admin, &user, "secret").await;
        for Node { broker, .. } in &nodes {
            let answer = Client::to(broker).await.authenticate(SaslMechanism::ScramSha512, &user, "secret").await;
            assert_eq!(answer.error_code, 0, "{user} can log in at all nodes");
        }
        let token = create_token(&mut admin).await;
        assert_eq!((token.error_code, &*token.principal_name), (0, "admin"));
        for Node { broker, .. } in &nodes {
            let answer = Client::to(broker).await.authenticate_with(&token.token_id, &token.hmac).await;
            assert_eq!(answer.error_code, 0, "the token of node {} is valid at all nodes", node.id);
        }
    }
    stop(nodes).await;
}

/// Whether the node becomes fenced within a second, as the controller sees it.
async fn is_fenced(controller: &mut Client, node: i32) -> bool {
    let began = Instant::now();
    while controller.ask(MetadataRequest::default()).await.brokers.iter().any(|broker| broker.node_id == node) {
        if began.elapsed() > Duration::from_secs(1) {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    true
}

async fn set_super_users(admin: &mut Client, validate_only: bool) {
    let value = Some("User:admin;User:other".into());
    let configs = vec![AlterableConfig { name: "super.users".into(), config_operation: 0, value }];
    let resources = vec![AlterConfigsResource { resource_type: BROKER, resource_name: "".into(), configs }];
    let answer = admin.ask(IncrementalAlterConfigsRequest { resources, validate_only }).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

/// A node that hangs applies nothing. It stays active until its session ends.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_users_and_tokens_are_acknowledged_when_all_active_brokers_apply_them() {
    let home = tempfile::tempdir().expect("a directory");
    let nodes = start_cluster(home.path(), Millis(8_000)).await;
    let controller = admin(&nodes[0]).await.ask(MetadataRequest::default()).await.controller_id;
    let (controller, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.id == controller);
    let (mut one, mut two, mut three) =
        (admin(controller[0]).await, admin(controller[0]).await, admin(controller[0]).await);

    let hanging = others[0].id;
    let held = others[0].thread.hold().await;
    one.create_topic("unknown-to-it", 1, &[]).await;
    set_super_users(&mut one, true).await;
    assert!(!is_fenced(&mut one, hanging).await, "a change that is only validated waits for no broker");

    let user = async {
        set_password_by(&mut one, "alice", "secret").await;
        is_fenced(&mut one, hanging).await
    };
    let token = async {
        assert_eq!(create_token(&mut two).await.error_code, 0);
        is_fenced(&mut two, hanging).await
    };
    let super_users = async {
        set_super_users(&mut three, false).await;
        is_fenced(&mut three, hanging).await
    };
    assert_eq!(tokio::join!(user, token, super_users), (true, true, true), "user, token, super users");
    drop(held);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_created_only_with_the_super_user_that_authorization_needs() {
    for nodes in [0, 1] {
        let home = tempfile::tempdir().expect("a directory");
        // With another port each time: the tasks of a refused start may not have closed their listener yet.
        let config = || {
            let mut config = configs(home.path(), 1, with_logins).remove(0);
            if nodes == 0 {
                config.cluster.voters = Voters::default();
            }
            config.authorization.enabled = true;
            config
        };
        let ordinary = FirstUser { is_super: false, ..first_user("admin") };
        for user in [None, Some(ordinary)] {
            let why = try_run_with(config(), bootstrap(user)).await.err().expect("there is no super user");
            assert!(with_causes(&why).contains("--first-user"), "{why:?}");
        }
        let broker =
            try_run_with(config(), bootstrap(Some(first_user("admin")))).await.expect("nothing was created before");
        assert!(may_log_in(&broker, "admin").await);
        broker.stop().await;
    }
}
