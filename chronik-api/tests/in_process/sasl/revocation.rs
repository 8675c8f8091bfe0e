//! Connections end with the credential of their login.

use super::*;
use chronik_wire::operations::connections::Query;
use chronik_wire::operations::{ListConnections, Operation, RevokeUsers};

async fn logged_in(broker: &Running, mechanism: SaslMechanism, user: &str) -> Client {
    let mut client = Client::sasl(broker).await;
    assert_eq!(client.authenticate(mechanism, user, "secret").await.error_code, 0);
    client
}

async fn operate<O: Operation>(broker: &Running, request: O) -> O::Report {
    O::decode(&Client::to(broker).await.ask(request.encode()).await, O::NAME).expect("it succeeds")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_the_connections_of_its_user_and_an_identical_one_ends_none() {
    let broker = start_with_alice(|_| {}).await;
    set_password(&broker, "bob", "secret").await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let (mut bob, mut clients) = (logged_in(&broker, SaslMechanism::Plain, "bob").await, Vec::new());
    for mechanism in ALL {
        clients.push(logged_in(&broker, mechanism, "alice").await);
    }
    set_password(&broker, "alice", "secret").await;
    for client in &mut clients {
        assert!(client.is_served().await);
    }
    clients[0].send(12, 1, &fetch_from("t", 0, 600_000)).await;
    clients[1].send(12, 1, &fetch_from("t", 0, 600_000)).await;
    clients[1].send(12, 2, &MetadataRequest::default()).await;
    let began = Instant::now();
    set_password(&broker, "alice", "another").await;
    for client in &mut clients {
        assert!(client.is_closed().await, "also while its fetch waits");
    }
    assert!(began.elapsed() < Duration::from_secs(25), "a request behind a fetch does not keep the connection");
    assert!(bob.is_served().await);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stored_write_of_a_revoked_login_is_answered() {
    let broker = start_with_alice(|_| {}).await;
    let mut other = Client::to(&broker).await;
    other.create_topic("t", 1, &[]).await;
    let mut alice = logged_in(&broker, SaslMechanism::Plain, "alice").await;
    let request = produce_to("t", -1, sealed(batch(&["a"])));
    for number in 0..1_000 {
        if number == 500 {
            set_password_by(&mut other, "alice", "another").await;
        }
        alice.send(9, number, &request).await;
    }
    let mut answered = 0;
    while alice.frame().await.is_some() {
        answered += 1;
    }
    assert_eq!(other.produce("t", -1, sealed(batch(&["end"]))).await.base_offset, answered);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_lists_earlier_connections_and_keeps_them_until_its_end() {
    let broker = start_with_alice(|_| {}).await;
    let mut alice = logged_in(&broker, SaslMechanism::ScramSha512, "alice").await;
    let mechanism = ScramMechanism::Sha512;
    let upsertion = ScramCredentialUpsertion {
        name: "alice".into(),
        mechanism: mechanism.number(),
        iterations: ITERATIONS as i32,
        salt: SALT.into(),
        salted_password: Secret(scram::salt_password(mechanism, b"new", SALT, ITERATIONS).into()),
        keep_old_ms: 6_000,
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
    let began = Instant::now();
    assert_eq!(Client::to(&broker).await.ask(request).await.results[0].error_code, 0);
    let list = || ListConnections { query: Query { only_old_passwords: true, limit: 10, ..Default::default() } };
    until("it is listed", async || operate(&broker, list()).await.rows.len() == 1).await;
    assert!(alice.is_closed().await && began.elapsed() >= Duration::from_millis(5_900));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_a_user_ends_its_delegation_tokens_with_their_connections() {
    let broker = start_with_alice(|config| config.delegation_tokens.enabled = true).await;
    let mut alice = logged_in(&broker, SaslMechanism::ScramSha256, "alice").await;
    let token = alice.ask(CreateDelegationTokenRequest::default()).await;
    let mut holder = Client::sasl(&broker).await;
    assert_eq!(holder.authenticate_with(&token.token_id, &token.hmac).await.error_code, 0);
    let deletion = RevokeUsers { users: vec!["alice".into()], deletes: true, dry_run: false };
    assert_eq!(operate(&broker, deletion).await.tokens, 1);
    assert!(alice.is_closed().await && holder.is_closed().await);
    assert_ne!(Client::sasl(&broker).await.authenticate_with(&token.token_id, &token.hmac).await.error_code, 0);
    broker.stop().await;
}
