//! TLS of the HTTP API for records.

use super::*;

fn write(stream: &mut TlsClient) -> io::Result<u16> {
    Ok(http::Request::new("POST /topics/missing/records").body("a").send_over(stream)?.status)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_names_the_caller_and_the_listener_may_have_its_own() {
    let home = Home::new();
    let own = home.issue("own", &["records.example"]);
    let broker = home.start(|config| {
        config.http.listen = "127.0.0.1:0".parse().ok();
        config.http.tls = HostCertificate { cert: Some(own.cert.clone()), key: Some(own.key.clone()) };
        (config.kafka.tls.client_auth, config.kafka.tls.ca) = (ClientAuth::Required, Some(home.ca.clone()));
        config.kafka.tls.principal_mapping_rules = PrincipalRules::new("RULE:^CN=(.*),O=Test$/$1/").expect("valid");
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::user("alice")]);
    });
    let broker = broker.await;
    let address = broker.http.expect("it is on");
    for (user, status) in [("alice", 404), ("bob", 403)] {
        let answer = home.ask(address, "records.example", Some(&home.issue(user, &[])), write).await;
        assert_eq!(answer.expect("answered"), status, "{user}");
    }
    assert!(home.ask(address, "records.example", None, write).await.is_err());
    broker.stop().await;
    let denied =
        home.audited(1).await.into_iter().find(|event| event["principal"] == "User:bob").expect("it is audited");
    assert_eq!([&denied["listener"], &denied["outcome"]], ["http", "denied"]);
}
