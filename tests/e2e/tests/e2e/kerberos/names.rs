//! The names of hosts, with the library's default of asking DNS for them. `names.c` answers.

use super::{ALLOW_APP, Secured, WAIT, WITH_TICKETS, settings, succeeded, with_keytab};
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::kerberos::Realm;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Builds the name server, and returns the variables of a program that uses it.
fn with_name_server(realm: &Realm) -> [(String, String); 2] {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/kerberos/names.c");
    let library = realm.path("names.so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", &format!("-DQUESTIONS={:?}", realm.path("questions")), "-o", &library]).arg(source);
    assert!(cc.status().is_ok_and(|status| status.success()));
    fs::write(realm.path("dns.conf"), "[libdefaults]\ndns_canonicalize_hostname = true\n").expect("it can be written");
    // The first file counts.
    let files = format!("{}:{}", realm.path("dns.conf"), realm.path("krb5.conf"));
    [("LD_PRELOAD".into(), library), ("KRB5_CONFIG".into(), files)]
}

/// The questions to the name server since the previous call.
fn take_questions(realm: &Realm) -> String {
    let questions = fs::read_to_string(realm.path("questions")).unwrap_or_default();
    fs::write(realm.path("questions"), "").expect("it can be written");
    questions
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_asks_no_name_server_during_a_login() {
    let realm = Realm::start();
    let variables = realm.variables("").into_iter().chain(with_name_server(&realm)).collect();
    let broker = Broker::with_variables(variables, None, |port| settings(&realm, port));
    let secured = Secured { broker, realm };
    secured.realm.kinit("admin");
    // At its start, the broker looks up the host that it advertises.
    WAIT.until("the broker uses the name server", || take_questions(&secured.realm) == "address of localhost\n");
    succeeded(secured.with_tickets("admin", ALLOW_APP, ""));
    assert_eq!(take_questions(&secured.realm), "");
}

#[test]
#[ignore = "run by tests/run"]
fn commands_ask_for_the_named_host_and_after_a_refusal_for_its_canonical_name() {
    let secured = Secured::start();
    let realm = &secured.realm;
    let variables = with_name_server(realm).map(|(name, value)| format!("{name}={value}")).join(" ");
    realm.administer(&["addprinc", "-randkey", "kafka/elsewhere.test"]);
    realm.administer(&["addprinc", "-randkey", "kafka/own.test"]);
    realm.change_keys("kafka/own.test", &realm.keytab("kafka"));

    for login in [WITH_TICKETS.to_owned(), with_keytab(realm, "app")] {
        // The KDC does not know the second host, and the broker has no key for the third.
        for (host, needs_canonical) in [("Own.test.", false), ("unknown.test", true), ("elsewhere.test", true)] {
            let line = format!("topic list {login} --bootstrap {host}:{}", secured.broker.port());
            let line = format!("env {variables} {} {line}", binary().display());
            succeeded(realm.run("admin", &Vec::from_iter(line.split_whitespace()), ""));
            let questions = take_questions(realm);
            assert_eq!(questions.contains("name of"), needs_canonical, "{line}:\n{questions}");
        }
    }
    secured.audited("denied", "kafka/elsewhere.test");
}
