//! Wrong passwords, and old ones that are still valid.

use super::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Sends a password with PLAIN. `None`: the connection is closed without an answer.
async fn plain(address: std::net::SocketAddr, user: &str, password: &str) -> Option<SaslAuthenticateResponse> {
    let mut client = Client::at(address).await;
    client.handshake(SaslMechanism::Plain).await;
    let token = format!("\0{user}\0{password}").into_bytes();
    client.send(2, 7, &SaslAuthenticateRequest { auth_bytes: Secret(token.into()) }).await;
    let frame = client.frame().await?;
    Some(decode_response::<SaslAuthenticateRequest>(frame, 2).expect("an answer").1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_right_password_gets_through_while_other_clients_are_wrong() {
    let broker = start_with_alice(|config| (config.admin.enabled, config.admin.listen.port) = (true, 0)).await;
    set_password(&broker, "bob", "secret").await;
    crate::broker::warnings();
    let address = broker.addresses[1];
    let checked = Arc::new(AtomicUsize::new(0));
    let began = Instant::now();
    let mut guessing = JoinSet::new();
    for number in 0..55 {
        let checked = checked.clone();
        guessing.spawn(async move {
            loop {
                if let Some(answer) = plain(address, "alice", "wrong").await {
                    assert_ne!(answer.error_code, 0);
                    checked.fetch_add(1, Ordering::Relaxed);
                }
                // A few clients try again and again.
                if number >= 3 {
                    return;
                }
            }
        });
    }
    while checked.load(Ordering::Relaxed) < 50 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let status = broker.get("/cluster").await;
    assert!(status.contains("Logins of user alice from 127.0.0.1 wait"), "the status names the cause: {status}");
    assert!(
        crate::broker::warnings().contains("logins of this user wait: many passwords from this address were wrong")
    );
    assert_eq!(plain(address, "bob", "secret").await.map(|answer| answer.error_code), Some(0), "others do not wait");
    for mechanism in ALL {
        let answer = Client::sasl(&broker).await.authenticate(mechanism, "alice", "secret").await;
        assert_eq!(answer.error_code, 0, "{mechanism:?}");
    }
    guessing.shutdown().await;
    let (checked, took) = (checked.load(Ordering::Relaxed), began.elapsed());
    assert!(checked <= 51 + took.as_secs() as usize, "{checked} wrong passwords were checked in {took:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_that_cannot_be_checked_in_time_get_no_answer() {
    let home = tempfile::tempdir().expect("a directory");
    let log = home.path().join("audit.log");
    let broker = start_with_alice(|config| {
        config.limits.authentication_ms = Millis(500);
        config.audit.file = Some(log.clone());
    })
    .await;
    let address = broker.addresses[1];
    let mut guessing = JoinSet::new();
    for _ in 0..200 {
        guessing.spawn(async move { plain(address, "alice", "wrong").await });
    }
    let answers = guessing.join_all().await;
    assert!(answers.iter().any(Option::is_none), "after an answer, clients do not try again");
    broker.stop().await;
    let audited = std::fs::read_to_string(&log).expect("the audit log");
    assert!(audited.contains("the password was not checked in time"), "{audited}");
}

/// Changes a password like `chronik user rotate`.
async fn rotate(
    client: &mut Client,
    user: &str,
    password: &str,
    keep_old: Duration,
) -> AlterUserScramCredentialsResponse {
    let users = Some(vec![UserName { name: user.into() }]);
    let described = client.ask(DescribeUserScramCredentialsRequest { users }).await;
    let upsertion = |info: &CredentialInfo| {
        let mechanism = ScramMechanism::by_number(info.mechanism).expect("known");
        let salted = scram::salt_password(mechanism, password.as_bytes(), &info.salt, info.iterations as u32);
        ScramCredentialUpsertion {
            name: user.into(),
            mechanism: info.mechanism,
            iterations: info.iterations,
            salt: info.salt.clone(),
            salted_password: Secret(salted.into()),
            keep_old_ms: keep_old.as_millis() as i64,
        }
    };
    let upsertions = described.results[0].credential_infos.iter().map(upsertion).collect();
    client.ask(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn both_passwords_are_valid_until_the_old_one_ends() {
    let broker = start_with_alice(|_| {}).await;
    let mut admin = Client::to(&broker).await;
    let login = async |mechanism, password: &str| {
        let answer = Client::sasl(&broker).await.authenticate(mechanism, "alice", password).await;
        (answer.error_code == 0, answer.session_lifetime_ms)
    };
    let hour = Duration::from_secs(3_600);
    let answer = rotate(&mut admin, "alice", "changed", hour).await;
    assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
    for mechanism in ALL {
        // With PLAIN, the second login finds the remembered password.
        for _ in 0..2 {
            let (is_valid, lifetime_ms) = login(mechanism, "secret").await;
            assert!(is_valid && (1..=3_600_000).contains(&lifetime_ms), "{mechanism:?}: its session ends, too");
            assert_eq!(login(mechanism, "changed").await, (true, 0), "{mechanism:?}");
        }
        assert!(!login(mechanism, "wrong").await.0);
    }
    let again = rotate(&mut admin, "alice", "third", hour).await;
    assert!(again.results[0].error_message.as_ref().is_some_and(|why| why.contains("old password")), "{again:?}");
    // A password that is set is the only one at once.
    set_password(&broker, "alice", "only").await;
    for (password, is_valid) in [("secret", false), ("changed", false), ("only", true)] {
        assert_eq!(login(SaslMechanism::ScramSha256, password).await.0, is_valid, "{password}");
    }

    let brief = Duration::from_secs(1);
    assert_eq!(rotate(&mut admin, "alice", "last", brief).await.results[0].error_code, 0);
    // The answer came after the time began.
    tokio::time::sleep(brief).await;
    for mechanism in ALL {
        assert!(!login(mechanism, "only").await.0, "{mechanism:?}: the old password has ended");
        assert!(login(mechanism, "last").await.0);
    }
    broker.stop().await;
}
