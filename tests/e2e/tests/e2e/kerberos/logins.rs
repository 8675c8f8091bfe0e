//! Clients and commands log in, and have the rights of their users.

use super::{ALLOW_APP, Secured, WAIT, as_user, assert_refused, chronik, settings, succeeded, with_keytab};
use chronik_e2e::client::{self, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::kerberos::{REALM, Realm};
use chronik_kit::manual::root;
use chronik_proto_kafka::ErrorCode;

#[test]
#[ignore = "run by tests/run"]
fn commands_and_kcat_have_the_rights_of_their_users() {
    let secured = Secured::start();
    let realm = &secured.realm;
    realm.add("stranger", &[]);
    realm.kinit("app");
    realm.kinit("stranger");

    succeeded(secured.command(&format!("topic create app-notes {}", with_keytab(realm, "app"))));
    succeeded(secured.with_tickets("app", "produce app-notes", "one\n"));
    let read = "consume app-notes --from-beginning --exit-at-end";
    let properties = realm.properties_with_keytab("app");
    assert_eq!(succeeded(secured.command(&format!("{read} --command-config {properties}"))), "one\n");
    let properties = realm.properties("useTicketCache=true");
    let line = format!("{read} --command-config {properties} --bootstrap {}", secured.address());
    assert_eq!(succeeded(chronik(realm, "app", &line, "")), "one\n");
    assert_refused(&secured.with_tickets("stranger", read, ""), &["AUTHORIZATION_FAILED"]);
    // A keytab counts, not the tickets that the user has.
    let line = format!("topic create other {}", with_keytab(realm, "app"));
    assert_refused(&secured.with_tickets("admin", &line, ""), &["AUTHORIZATION_FAILED"]);
    assert_eq!(secured.audited("allowed", &format!("app@{REALM}"))["principal"], "User:app");

    if is_missing("kcat") {
        return;
    }
    succeeded(secured.kcat("app", "-P -t app-notes", "two\n"));
    assert_eq!(succeeded(secured.kcat("app", "-C -t app-notes -e -q", "")), "one\ntwo\n");
    assert_refused(&secured.kcat("stranger", "-P -t app-notes", "three\n"), &["Topic authorization failed"]);
}

#[test]
#[ignore = "run by tests/run"]
fn java_franz_go_and_sarama_have_the_rights_of_their_users() {
    let rules = r"kafka.sasl.gssapi.principal_to_local_rules=RULE:[2:$1@$0](.*@CHRONIK\.TEST)s/@.*//L,DEFAULT";
    let secured = Secured::in_directory(None, &[rules]);
    let (realm, address) = (&secured.realm, secured.address());
    // The first rule makes it `User:app`.
    let allowed = "App/worker";
    realm.add(allowed, &[]);
    realm.add("stranger", &[]);

    // Only sarama reads the version.
    for (name, version) in [("java", "1"), ("franz-go", "1"), ("sarama", "0"), ("sarama", "1")] {
        let Some(client) = client::client(name) else { continue };
        let topic = format!("app-{name}-{version}");
        let both = [("sasl-version", version), ("count", "1"), ("topic", &*topic), ("topics", &*topic)];
        let now = chronik_wire::now().0.to_string();
        let options = [&both[..], &[("prefix", "p"), ("first-timestamp", &now), ("codec", "none")]].concat();
        for command in ["produce", "consume"] {
            let events = as_user(realm, allowed, &options, |all| client.run(command, &address, all));
            assert_eq!(events.last().expect("an event")["count"], 1, "{command} {topic}");
            let refused = as_user(realm, "stranger", &options, |all| client.attempt(command, &address, all));
            assert_refused(&refused, &["not authorized"]);
        }
    }
}

/// The tests of `chronik-config` compare chronik's names with the same table.
#[test]
#[ignore = "run by tests/run"]
fn the_table_of_rules_has_the_names_that_kafka_gives() {
    if is_missing("java") {
        return;
    }
    let path = root().join("chronik-core/config/src/kerberos_rules/names.tsv");
    let table = std::fs::read_to_string(path).expect("the table exists");
    let of_kafka = succeeded(client::run(&client::java("chronik.e2e.KerberosNames"), table.as_bytes()));
    assert_eq!(of_kafka.lines().count(), table.lines().count());
    for (of_kafka, of_table) in of_kafka.lines().zip(table.lines()) {
        assert_eq!(of_kafka, of_table);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn nodes_forward_requests_with_the_rights_of_a_kerberos_user() {
    let Some(client) = client::client("franz-go") else { return };
    let realm = Realm::start();
    let cluster = Cluster::start_with_variables(3, &realm.variables(""), |port| settings(&realm, port));
    let address = cluster.bootstrap_of(1).replace("127.0.0.1", "localhost");
    let line = format!("{ALLOW_APP} {} --bootstrap {address} --timeout 60", with_keytab(&realm, "admin"));
    succeeded(chronik(&realm, "", &line, ""));

    // At least two of them are not the controller.
    for node in ["1", "2", "3"] {
        for (prefix, wanted) in [("app", ErrorCode::NONE), ("other", ErrorCode::TOPIC_AUTHORIZATION_FAILED)] {
            let topic = format!("{prefix}-{node}");
            let options = [("topic", &*topic), ("node", node)];
            // A node forwards these requests when it knows the cluster's feature level.
            let code = WAIT.until("the controller answers", || {
                let events = as_user(&realm, "app", &options, |all| client.run("create", &address, all));
                events[0]["code"].as_i64().filter(|code| *code != i64::from(ErrorCode::NOT_CONTROLLER.0))
            });
            assert_eq!(code, i64::from(wanted.0), "{topic}");
        }
    }
}
