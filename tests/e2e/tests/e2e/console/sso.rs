//! Single sign-on, in Chromium with npm's `oidc-provider`.

use super::{ADMIN, PASSWORD, Site, WAIT, WITH_CERTIFICATES};
use chronik_client::To;
use chronik_core::security::ScramMechanism;
use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::client::{TIMEOUT, is_missing, run};
use chronik_kit::http::Request;
use chronik_proto_kafka::Secret;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use chronik_wire::scram;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

/// Runs a command, whose words contain no spaces. Returns whether it succeeded, and all that it printed.
fn chronik(line: &str, input: &str) -> (bool, String) {
    let words = [binary().display().to_string()].into_iter().chain(line.split_whitespace().map(str::to_owned));
    let output = run(&Vec::from_iter(words), input.as_bytes());
    (output.ok, output.stdout + &output.stderr)
}

/// A console on 127.0.0.1 whose provider is on localhost, which is another site. The provider is not running yet.
fn with_provider(further: &[&str]) -> Site {
    site_for(format!("https://localhost:{}", free_port()), Site::start, further)
}

fn site_for(issuer: String, start: fn(&[&str]) -> Site, further: &[&str]) -> Site {
    let usual = [
        &format!("console.sso.issuer={issuer}"),
        "console.sso.client_id=chronik",
        "console.sso.ca_file={home}/ca.pem",
        "console.sso.required_claim=groups",
        "console.sso.allowed_values=kafka,operators",
    ];
    let site = start(&[&usual, further].concat());
    fs::write(site.home().join("issuer"), issuer).expect("written");
    fs::write(site.home().join("secret"), "s3cret ~:=+/\n").expect("written");
    site
}

const WITH_SECRET: &str = "console.sso.client_secret_file={home}/secret";

#[test]
#[ignore = "run by tests/run"]
fn people_sign_on_and_have_the_rights_of_their_own_names() {
    if is_missing("browser") {
        return;
    }
    with_provider(&[WITH_SECRET]).browse("browser_sso.js", "daily");
    with_provider(&["console.sso.user_claim=email"]).browse("browser_sso.js", "publicClient");
}

#[test]
#[ignore = "run by tests/run"]
fn wrong_answers_of_the_provider_open_no_session() {
    if is_missing("browser") {
        return;
    }
    let site = with_provider(&[WITH_SECRET]);
    site.browse("browser_sso.js", "refusals");
    for (principal, reason) in [
        ("User:sso:guest", "console.sso.allowed_values"),
        ("User:ANONYMOUS", "access_denied"),
        ("User:ANONYMOUS", "invalid_grant"),
        ("User:ANONYMOUS", "nonce"),
        ("User:ANONYMOUS", "not for console.sso.client_id"),
        ("User:ANONYMOUS", "another issuer"),
        ("User:ANONYMOUS", "has expired"),
        ("User:ANONYMOUS", "signature is wrong"),
        ("User:ANONYMOUS", "has more than 262144 bytes"),
    ] {
        WAIT.until(&format!("the audit log has: {reason}"), || {
            site.audit().iter().any(|event| {
                event["principal"] == principal && event["reason"].as_str().is_some_and(|it| it.contains(reason))
            })
        });
    }
}

#[test]
fn passwords_work_while_the_provider_is_away_but_not_for_its_names() {
    let site = with_provider(&[]);
    let begun = site.visitor().send(Request::get("/sso/start")).expect("it answers");
    assert!(begun.status == 303 && begun.head.contains(&format!("location: {}/?sso=provider", site.url(1))), "{begun}");
    assert_eq!(site.log_in(ADMIN).data("state")["person"]["name"], json!("User:admin"));
    add_user_as_kafka_does(&site, "sso:ann");
    let listed = site.command("sso:ann", &["topic", "list"], "");
    assert!(!listed.ok && listed.stderr.contains("reserved for the console's single sign-on"), "{}", listed.stderr);
}

/// `chronik user create` refuses names of single sign-on, but Kafka's API takes them.
fn add_user_as_kafka_does(site: &Site, name: &str) {
    let (mechanism, salt) = (ScramMechanism::Sha512, b"a salt of 16 bytes");
    let upsertion = ScramCredentialUpsertion {
        name: name.into(),
        mechanism: mechanism.number(),
        iterations: 4_096,
        salt: salt.to_vec().into(),
        salted_password: Secret(scram::salt_password(mechanism, PASSWORD.as_bytes(), salt, 4_096).into()),
        keep_old_ms: 0,
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
    assert_eq!(site.client(ADMIN).ask(To::Any, &request).expect("it answers").results[0].error_code, 0);
}

const CERTIFICATE_LOGINS: &str = "console.certificate_logins=true";

/// The status of a request with a certificate for this name. `None` if the connection is refused.
fn status_with_certificate(site: &Site, name: &str) -> Option<u16> {
    let mut visitor = site.visitor();
    visitor.certificate = Some(site.authority.issue(site.home(), name, &[]));
    visitor.send(Request::get("/page/state")).map(|answer| answer.status).ok()
}

#[test]
fn no_certificate_has_a_name_of_the_provider() {
    let site = with_provider(&[&WITH_CERTIFICATES[..], &[CERTIFICATE_LOGINS]].concat());
    assert_eq!(status_with_certificate(&site, "ann"), Some(200));
    assert_eq!(status_with_certificate(&site, "sso:ann"), None);
}

#[test]
fn without_single_sign_on_its_names_are_ordinary() {
    let site = Site::start(&[&WITH_CERTIFICATES[..], &[CERTIFICATE_LOGINS]].concat());
    assert_eq!(status_with_certificate(&site, "sso:ann"), Some(200));

    let site = Site::start(&[]);
    add_user_as_kafka_does(&site, "sso:ann");
    let listed = site.command("sso:ann", &["topic", "list"], "");
    assert!(listed.ok, "{}", listed.stderr);
}

#[test]
#[ignore = "run by tests/run"]
fn the_check_of_a_configuration_fails_for_a_missing_secret_but_not_for_a_silent_provider() {
    let home = tempfile::tempdir().expect("a directory");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let settings = [
        &format!("node.data_dir={}", home.path().display()),
        &format!("kafka.listen=127.0.0.1:{}", free_port()),
        &format!("console.listen=127.0.0.1:{}", free_port()),
        &format!("console.sso.issuer=http://{}", silent.local_addr().expect("it is bound")),
        &format!("console.sso.client_secret_file={}/secret", home.path().display()),
        "admin.enabled=false",
        "authorization.enabled=true",
        "authorization.super_users=User:sso:ann",
        "console.url=https://console.test",
        "console.sso.client_id=chronik",
        "console.sso.required_claim=groups",
        "console.sso.allowed_values=kafka",
    ];
    let check = || chronik(&format!("config check --set {}", settings.join(" --set ")), "");
    let (is_valid, said) = check();
    assert!(!is_valid && said.contains("console.sso.client_secret_file cannot be used"), "{said}");
    fs::write(home.path().join("secret"), "s").expect("written");
    let (is_valid, said) = check();
    assert!(is_valid && said.contains("has not answered within 10s"), "{said}");
}

#[test]
#[ignore = "run by tests/run"]
fn a_session_holds_on_all_nodes_until_they_admit_other_people() {
    if is_missing("browser") {
        return;
    }
    let mut site = site_for(format!("https://localhost:{}", free_port()), Site::cluster, &[WITH_SECRET]);
    site.browse("browser_sso.js", "secretInForm");
    let (admin, mut ann) = (site.log_in(ADMIN), site.visitor());
    ann.cookie = fs::read_to_string(site.home().join("cookie")).expect("the browser has written it");
    assert_eq!(ann.at(2).get("state").status, 200);
    site.nodes().terminate(2);
    site.nodes().set(2, "console.sso.allowed_values=operators");
    site.nodes().restart(2);
    site.nodes().wait("it has returned", |nodes| nodes.is_ready(2));
    assert_eq!([ann.at(2), ann.at(3), admin.at(2)].map(|visitor| visitor.get("state").status), [401, 200, 200]);
    let mut unmarked = ann.at(2);
    unmarked.cookie = ann.cookie.strip_suffix(".sso").expect("it is marked").into();
    assert_eq!(unmarked.get("state").status, 401);

    // With the former values, the session holds again, until it is ended.
    site.nodes().terminate(2);
    site.nodes().set(2, "console.sso.allowed_values=kafka,operators");
    site.nodes().restart(2);
    site.nodes().wait("it has returned", |nodes| nodes.is_ready(2));
    let name = ann.at(2).data("state")["person"]["name"].clone();
    site.admin(&["user", "logout", name.as_str().and_then(|it| it.strip_prefix("User:")).expect("a user")]);
    WAIT.until("the session has ended", || ann.at(2).get("state").status == 401);
}

#[test]
fn one_address_has_two_requests_at_the_provider_and_a_wrong_state_causes_no_event() {
    let provider = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let issuer = format!("http://{}", provider.local_addr().expect("it is bound"));
    let own = format!("{issuer}/own");
    let description = json!({"issuer": issuer, "authorization_endpoint": own, "token_endpoint": own, "jwks_uri": own});
    // It describes itself, and hands the connections of three further requests to the test.
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        let mut first = provider.accept().expect("the node asks").0;
        BufReader::new(&first).lines().map_while(Result::ok).find(String::is_empty);
        write!(first, "HTTP/1.1 200 OK\r\n\r\n{description}").expect("the node waits");
        drop(first);
        provider.incoming().take(3).try_for_each(|connection| sender.send(connection))
    });
    let site = site_for(issuer, Site::start, &[]);
    let mut visitor = site.visitor();
    let begun = visitor.send(Request::get("/sso/start")).expect("it answers").head;
    let after = |start| begun.split(start).nth(1).and_then(|rest| rest.split(['&', ';']).next()).expect(start);
    let callback = format!("/sso/callback?code=invented&state={}", after("&state="));
    let refused = visitor.send(Request::get(&callback)).expect("it answers");
    assert!(refused.head.contains("/?sso=state"), "{refused}");

    visitor.cookie = after("set-cookie: ").into();
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| visitor.send(Request::get(&callback)).expect("it answers"));
        }
        let waiting = [(); 2].map(|()| requests.recv_timeout(TIMEOUT).expect("a request"));
        assert!(requests.recv_timeout(Duration::from_secs(1)).is_err(), "the third one waits for its turn");
        drop(waiting);
        drop(requests.recv_timeout(TIMEOUT).expect("the third request"));
    });
    site.log_in(ADMIN);
    WAIT.until("the login is audited", || site.audit().iter().any(|event| event["principal"] == "User:admin"));
    assert_eq!(site.audit().iter().filter(|event| event["outcome"] == "denied").count(), 3);
}
