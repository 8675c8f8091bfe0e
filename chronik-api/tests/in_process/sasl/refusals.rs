//! Refused clients, and requests for delegation tokens, are in the audit log and the metrics, whatever the client does next.

use super::*;
use serde_json::Value;
use std::path::Path;

/// Outcome, principal, API and reason of the events, when there are this many.
async fn audited(file: &Path, count: usize) -> Vec<[String; 4]> {
    let began = Instant::now();
    loop {
        let text = std::fs::read_to_string(file).expect("the broker has created it");
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        if lines.len() >= count || began.elapsed() > Duration::from_secs(20) {
            let shown = |event: &Value| {
                ["outcome", "principal", "api", "reason"].map(|key| event[key].as_str().unwrap_or_default().to_owned())
            };
            return lines.iter().map(shown).collect();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refused_client_is_recorded_when_it_is_refused() {
    let home = tempfile::tempdir().expect("a directory");
    let (keys, log) = (home.path().join("jwks.json"), home.path().join("audit.log"));
    std::fs::write(&keys, r#"{"keys":[]}"#).expect("written");
    let broker = start(|config| {
        config.kafka.listeners = vec![listener("sasl", &[SaslMechanism::ScramSha256, SaslMechanism::OAuthBearer])];
        let tokens = &mut config.kafka.listeners[0].sasl.oauthbearer;
        (tokens.jwks, tokens.issuer) = (Some(keys.display().to_string()), Some("https://idp.example".into()));
        (config.audit.file, config.audit.events) = (Some(log.clone()), AuditEvents::Denied);
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    })
    .await;

    // This client closes the connection instead of confirming the refusal.
    let mut client = Client::to(&broker).await;
    client.handshake(SaslMechanism::OAuthBearer).await;
    let answer = client.token(b"n,,\x01auth=Bearer none\x01\x01").await;
    assert!(answer.error_code == 0 && answer.auth_bytes.starts_with(b"{"), "{answer:?}");
    drop(client);
    let refused = |api: &str, reason: &str| ["denied", "User:ANONYMOUS", api, reason].map(str::to_owned);
    let mut expected = vec![refused("SaslAuthenticate", "the token is no signed JSON Web Token")];
    assert_eq!(audited(&log, 1).await, expected);

    let mut client = Client::to(&broker).await;
    client.handshake(SaslMechanism::OAuthBearer).await;
    client.token(b"n,,\x01auth=Bearer none\x01\x01").await;
    assert_ne!(client.token(b"\x01").await.error_code, 0, "a client that confirms gets an error");
    expected.push(expected[0].clone());
    assert_eq!(audited(&log, 2).await, expected);

    let mut client = Client::to(&broker).await;
    client.ask(SaslHandshakeRequest { mechanism: "GSSAPI".into() }).await;
    let reason = "the client asks for a mechanism that the listener does not have: it has SCRAM-SHA-256, OAUTHBEARER";
    expected.push(refused("SaslHandshake", reason));
    assert_eq!(audited(&log, 3).await, expected);

    let mut client = Client::to(&broker).await;
    assert_eq!(ErrorCode(client.token(b"").await.error_code), ErrorCode::ILLEGAL_SASL_STATE);
    expected.push(refused("SaslAuthenticate", "the client has sent a token before it has chosen a mechanism"));
    assert_eq!(audited(&log, 4).await, expected);

    let mut client = Client::to(&broker).await;
    client.send(12, 7, &MetadataRequest::default()).await;
    assert!(client.is_closed().await);
    let reason = "the client has not authenticated: the listener needs SASL (SCRAM-SHA-256, OAUTHBEARER), and the client sent something \
                  else";
    expected.push(refused("Metadata", reason));
    assert_eq!(audited(&log, 5).await, expected);
    let metrics = broker.metrics().await;
    assert!(metrics.contains("chronik_authentications_total{result=\"failure\"} 5\n"), "{metrics}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_delegation_tokens_are_in_the_audit_log() {
    let home = tempfile::tempdir().expect("a directory");
    let log = home.path().join("audit.log");
    let broker = start_with_alice(|config| {
        config.delegation_tokens.enabled = true;
        config.audit.file = Some(log.clone());
    })
    .await;
    set_password(&broker, "bob", "secret").await;
    let (mut alice, mut bob) = (logged_in(&broker, "alice").await, logged_in(&broker, "bob").await);
    // For each user: the right to set its password, the two mechanisms, and its login.
    let mut expected = audited(&log, 8).await;
    let token = alice.ask(CreateDelegationTokenRequest { max_lifetime_ms: 60_000, ..Default::default() }).await;
    let hmac = token.hmac.clone();
    alice.ask(RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms: 1_000 }).await;
    alice.ask(DescribeDelegationTokenRequest { owners: None }).await;
    bob.ask(ExpireDelegationTokenRequest { hmac: hmac.clone(), expiry_time_period_ms: -1 }).await;
    alice.ask(ExpireDelegationTokenRequest { hmac, expiry_time_period_ms: -1 }).await;
    let count = expected.len();
    let event = |outcome: &str, user: &str, api: &str, reason: &str| [outcome, user, api, reason].map(str::to_owned);
    expected.extend([
        event("allowed", "User:alice", "CreateDelegationToken", ""),
        event("allowed", "User:alice", "RenewDelegationToken", ""),
        event("allowed", "User:alice", "DescribeDelegationToken", ""),
        event(
            "denied",
            "User:bob",
            "ExpireDelegationToken",
            "only the owner and the renewers of a token may change it",
        ),
        event("allowed", "User:alice", "ExpireDelegationToken", ""),
    ]);
    assert_eq!(audited(&log, count + 5).await, expected);
    assert!(std::fs::read_to_string(&log).expect("text").contains(&format!("\"resource\":\"{}\"", token.token_id)));
    broker.stop().await;
}
