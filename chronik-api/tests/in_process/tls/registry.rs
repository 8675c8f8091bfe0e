//! TLS of the schema registry.

use super::*;
use crate::registry_routes::switch_on;

fn register(stream: &mut TlsClient) -> io::Result<u16> {
    let request = http::Request::new("POST /subjects/s/versions").json(r#"{"schema": "\"int\""}"#);
    Ok(request.send_over(stream)?.status)
}

/// The name in the certificate of the registry.
fn name(stream: &mut TlsClient) -> io::Result<String> {
    stream.conn.complete_io(&mut stream.sock)?;
    presented(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_has_the_certificates_and_the_users_of_the_listener() {
    let home = Home::new();
    let broker = home.start(|config| {
        switch_on(config);
        (config.kafka.tls.client_auth, config.kafka.tls.ca) = (ClientAuth::Required, Some(home.ca.clone()));
        config.kafka.tls.principal_mapping_rules = PrincipalRules::new("RULE:^CN=(.*),O=Test$/$1/").expect("valid");
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::user("alice")]);
    });
    let broker = broker.await;
    let address = broker.registry.expect("it is on");
    for (user, status) in [("alice", 200), ("bob", 403)] {
        let answer = home.ask(address, "localhost", Some(&home.issue(user, &[])), register).await;
        assert_eq!(answer.expect("answered"), status, "{user}");
    }
    assert!(home.ask(address, "localhost", None, register).await.is_err());
    let plain = http::Request::get("/subjects").send(address).expect("a response");
    assert!(plain.status == 400 && plain.body.contains("https://"), "{plain}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_its_own_is_renewed_while_it_runs() {
    let home = Home::new();
    let own = home.issue("first", &["localhost"]);
    let broker = start(|config| {
        switch_on(config);
        config.registry.tls = HostCertificate { cert: Some(own.cert.clone()), key: Some(own.key.clone()) };
    })
    .await;
    let address = broker.registry.expect("it is on");
    let presents =
        async |part: &str| home.ask(address, "localhost", None, name).await.is_ok_and(|it| it.contains(part));
    assert!(presents("CN=first").await);
    let new = home.issue("second", &["localhost"]);
    for (from, to) in [(new.cert, own.cert), (new.key, own.key)] {
        std::fs::rename(from, to).expect("replaced");
    }
    until("the new certificate is in use", async || presents("CN=second").await).await;
    assert_eq!(home.ask(address, "localhost", None, register).await.expect("answered"), 200);
    broker.stop().await;
}
