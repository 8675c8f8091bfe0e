//! Commands as clients of listeners that require TLS or a login.

use crate::executable::{Broker, Run, bare, program};
use std::path::Path;
use std::process::Stdio;

fn succeeds(dir: &Path, arguments: &[&str]) -> String {
    bare(dir, arguments.iter().copied()).run().text().ok().out
}

/// The error message of a command that must fail.
fn fails(dir: &Path, arguments: &[&str]) -> String {
    bare(dir, arguments.iter().copied()).run().text().fails().err
}

/// A directory with an authority, and certificates for nodes 1 and 2.
fn certificates() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    succeeds(dir.path(), &["cluster", "certs", "certs", "--nodes", "1,2"]);
    dir
}

fn write(dir: &Path, name: &str, text: &str) {
    std::fs::write(dir.join(name), text).expect("written");
}

#[test]
fn commands_use_tls_and_explain_what_a_listener_expects() {
    let dir = certificates();
    let dir = dir.path();
    let settings = [
        "kafka.tls.cert=certs/node-1.pem",
        "kafka.tls.key=certs/node-1.key",
        "kafka.tls.client_auth=required",
        "kafka.tls.ca=certs/ca.pem",
    ];
    let broker = Broker::start(dir, &settings);
    let at = broker.address.to_string();
    let list = |more: &[&'static str]| [&["topic", "list", "--bootstrap", &at], more].concat();
    let with_certificate = ["--ca", "certs/ca.pem", "--cert", "certs/node-2.pem", "--key", "certs/node-2.key"];
    succeeds(dir, &list(&with_certificate));

    let why = fails(dir, &list(&[]));
    assert!(why.contains("uses TLS") && why.contains("--ca"), "{why}");
    let why = fails(dir, &list(&["--ca", "certs/ca.pem"]));
    assert!(why.contains("requires a certificate") && why.contains("--cert"), "{why}");
    succeeds(dir, &["cluster", "certs", "others"]);
    let why = fails(dir, &list(&["--ca", "others/ca.pem"]));
    assert!(why.contains("not signed by a known authority"), "{why}");

    let key = std::fs::read_to_string(dir.join("certs/node-2.key")).expect("a key");
    let chain = std::fs::read_to_string(dir.join("certs/node-2.pem")).expect("a certificate");
    write(dir, "store.pem", &(chain + &key));
    let properties = "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location=certs/ca.pem\n\
                      ssl.keystore.type=PEM\nssl.keystore.location=store.pem\n";
    write(dir, "client.properties", properties);
    succeeds(dir, &list(&["--command-config", "client.properties"]));
}

#[test]
fn a_listener_without_tls_is_recognized() {
    let dir = certificates();
    let dir = dir.path();
    let broker = Broker::start(dir, &[]);
    let why = fails(dir, &["topic", "list", "--bootstrap", &broker.address.to_string(), "--ca", "certs/ca.pem"]);
    assert!(why.contains("does not use TLS"), "{why}");
}

#[test]
fn a_super_user_of_a_running_broker_can_log_in_once_authorization_is_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    write(dir, "password", "one line\nand another\n");
    let broker = Broker::start(dir, &["storage.engine=segment"]);
    let create = ["user", "create", "admin", "--super", "--new-password-file", "password", "--bootstrap"];
    succeeds(dir, &[&create[..], &[&broker.address.to_string()]].concat());
    drop(broker);
    let secure = ["storage.engine=segment", "authorization.enabled=true", "kafka.sasl.mechanisms=SCRAM-SHA-512"];
    let broker = Broker::start(dir, &secure);
    let login = ["--user", "admin", "--password-file", "password", "--bootstrap", &broker.address.to_string()];
    succeeds(dir, &[&["topic", "create", "t"], &login[..]].concat());
}

#[test]
fn a_user_has_two_passwords_during_a_rotation() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    ["old", "new", "other"].into_iter().for_each(|password| write(dir, password, password));
    let broker = Broker::start(dir, &["storage.engine=segment"]);
    let at = broker.address.to_string();
    let user = |words: &[&'static str]| [&["user"], words, &["--bootstrap", &at]].concat();
    let rotate = ["rotate", "app", "--for", "1h", "--new-password-file"];
    let why = fails(dir, &user(&[&rotate[..], &["new"]].concat()));
    assert!(why.contains("There is no user app"), "{why}");
    succeeds(dir, &user(&["create", "app", "--new-password-file", "old"]));
    assert!(!succeeds(dir, &user(&["list"])).contains("OLD PASSWORD"));
    let said = succeeds(dir, &user(&[&rotate[..], &["new"]].concat()));
    assert!(said.contains("new password. The old one is valid until 2"), "{said}");
    let why = fails(dir, &user(&[&rotate[..], &["other"]].concat()));
    assert!(why.contains("already has an old password") && why.contains("chronik user create app"), "{why}");
    assert!(succeeds(dir, &user(&["list"])).contains("OLD PASSWORD VALID UNTIL"));
    assert!(succeeds(dir, &user(&["list", "--json"])).contains("old_password_until"));
    assert!(succeeds(dir, &user(&["describe", "app"])).contains("has an old password, which is valid until"));
    drop(broker);

    let broker = Broker::start(dir, &["storage.engine=segment", "kafka.sasl.mechanisms=SCRAM-SHA-512"]);
    let at = broker.address.to_string();
    let login = |password| ["topic", "list", "--user", "app", "--password-file", password, "--bootstrap", &at];
    succeeds(dir, &login("old"));
    succeeds(dir, &login("new"));
    fails(dir, &login("other"));
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let broker = Broker::start(dir, &[]);
    let at = broker.address.to_string();
    let quota = |words: &[&'static str]| [&["quota"], words, &["--bootstrap", &at]].concat();
    succeeds(dir, &quota(&["set", "user=alice", "client-id", "--produce", "10MiB", "--request", "12.5"]));
    succeeds(dir, &quota(&["set", "ip=10.0.0.7", "--connections", "3"]));
    let table = succeeds(dir, &quota(&["list"]));
    let row = table.lines().find(|line| line.starts_with("user=alice client-id ")).expect("it is listed");
    assert_eq!(row.split_whitespace().skip(2).collect::<Vec<_>>(), ["10MiB", "-", "12.5", "-", "-"]);
    let why = fails(dir, &quota(&["set", "ip=10.0.0.7", "--produce", "1MiB"]));
    assert!(why.contains("Addresses have connection_creation_rate"), "{why}");
    succeeds(dir, &quota(&["remove", "user=alice", "client-id"]));
    let left: serde_json::Value = serde_json::from_str(&succeeds(dir, &quota(&["list", "--json"]))).expect("JSON");
    assert_eq!(left, serde_json::json!([{ "entity": { "ip": "10.0.0.7" }, "connection_creation_rate": 3.0 }]));
}

#[test]
fn a_command_outlasts_its_sessions() {
    use std::io::Write;
    let dir = certificates();
    let dir = dir.path();
    write(dir, "password", "secret");
    let broker = Broker::start(dir, &["storage.engine=segment"]);
    let at = broker.address.to_string();
    succeeds(dir, &["user", "create", "app", "--new-password-file", "password", "--bootstrap", &at]);
    succeeds(dir, &["topic", "create", "t", "--bootstrap", &at]);
    drop(broker);
    let tls = ["kafka.tls.cert=certs/node-1.pem", "kafka.tls.key=certs/node-1.key"];
    let sasl = ["storage.engine=segment", "kafka.sasl.mechanisms=SCRAM-SHA-512", "kafka.sasl.session_lifetime_ms=2s"];
    let broker = Broker::start(dir, &[&tls[..], &sasl].concat());
    let at = broker.address.to_string();
    let login = ["--user", "app", "--password-file", "password", "--ca", "certs/ca.pem", "--bootstrap", &at];
    let read = || succeeds(dir, &[&["consume", "t", "--from-beginning", "--exit-at-end"], &login[..]].concat());
    // With acks=1, the command cannot repeat a request after which the broker has closed the connection.
    let mut produce = program();
    produce.args(["produce", "t", "--acks", "1"]).args(login).current_dir(dir).env_clear().stdin(Stdio::piped());
    let mut produce = produce.spawn().expect("it starts");
    let mut input = produce.stdin.take().expect("piped");
    input.write_all(b"one\n").expect("it reads");
    while read().is_empty() {
        assert_eq!(produce.try_wait().expect("it is known"), None);
    }
    std::thread::sleep(std::time::Duration::from_millis(2_100));
    input.write_all(b"two\n").expect("it reads");
    drop(input);
    assert!(produce.wait().expect("it ends").success());
    assert_eq!(read(), "one\ntwo\n");
}
