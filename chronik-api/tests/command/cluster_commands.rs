//! `cluster status`, `check-links`, `transport` and `upgrade` over a listener for clients, and over the admin port.

use crate::executable::{Ran, TIMEOUT, run, start_node};
use chronik_kit::broker::Process;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use serde_json::{Value, json};
use std::path::Path;

struct Node {
    process: Process,
    kafka: String,
    admin: String,
}

/// Starts a node with logins and ACLs. Only node 1 votes, and only it has an admin port.
fn start(dir: &Path, node: usize, voter: u16) -> Node {
    let [kafka, admin, raft, replication] = [(); 4].map(|()| format!("127.0.0.1:{}", free_port().expect("a port")));
    let (is_first, voter) = (node == 1, format!("127.0.0.1:{voter}"));
    let raft = if is_first { &voter } else { &raft };
    let config = format!(
        "node = {{ id = {node}, data_dir = 'data-{node}' }}\nauthorization.enabled = true\n\
         admin = {{ enabled = {is_first}, listen = '{admin}', token_file = 'token' }}\n\
         kafka = {{ listen = '{kafka}', sasl.mechanisms = ['SCRAM-SHA-512'] }}\nraft.listen = '{raft}'\n\
         replication.listen = '{replication}'\ntopics.default_replication_factor = 1\n[cluster]\nvoters = ['1@{voter}']\n\
         tls = {{ ca = 'certs/ca.pem', cert = 'certs/node-{node}.pem', key = 'certs/node-{node}.key' }}\n"
    );
    let flags: &[&str] = if is_first { &["--bootstrap", "--first-user", "admin.json"] } else { &[] };
    Node { process: start_node(dir, node, &config, flags), kafka, admin }
}

/// A directory with the files that nodes and commands need.
fn home() -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("a directory");
    for secret in ["password", "token"] {
        std::fs::write(home.path().join(secret), format!("the-{secret}-of-this-test")).expect("written");
    }
    run(home.path(), &[], "user create admin --super --verifier admin.json --new-password-file password").ok();
    run(home.path(), &[], "cluster certs certs --nodes 1,2").ok();
    home
}

/// Repeats a command until it succeeds with the expected output.
fn until(command: impl Fn() -> Ran, is_expected: impl Fn(&str) -> bool) -> String {
    Wait::at_most(TIMEOUT).pause_ms(200).until("the expected output", || {
        let said = command();
        if said.is_ok() && is_expected(&said.out) { Ok(said.out) } else { Err(format!("{said:?}")) }
    })
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

#[test]
fn a_login_or_a_profile_suffices_and_shows_only_what_the_user_may_describe() {
    let (home, voter) = (home(), free_port().expect("a port"));
    let dir = home.path();
    let (first, second) = (start(dir, 1, voter), start(dir, 2, voter));
    // Without the token, the admin port answers no command.
    let variables = [("CHRONIK_PROFILES_FILE", "profiles.toml"), ("CHRONIK_ADMIN", &first.admin)];
    let login = |user: &str, node: &Node| format!("--user {user} --password-file password --bootstrap {}", node.kafka);
    let at = |node, user, line: &str| run(dir, &variables, &format!("{line} --timeout 60 {}", login(user, node)));
    let by = |user, line: &str| at(&first, user, line);

    until(|| at(&second, "admin", "cluster status"), |text| text.contains("as node 2 sees it"));
    until(|| at(&second, "admin", "cluster check-links"), |text| text.matches(" ms").count() == 2 * 2 * 3);
    let changed = parsed(&until(|| at(&second, "admin", "cluster transport replication grpc --json"), |_| true));
    assert_eq!(changed["rules"], json!({ "raft": null, "replication": "grpc" }));
    assert_eq!(changed["links"][0]["transport"], "grpc");
    assert!(at(&second, "admin", "cluster upgrade --finalize").ok().out.contains("are finalized"));

    run(dir, &variables, &format!("profile create second {}", login("admin", &second))).ok();
    run(dir, &variables, "profile use second").ok();
    for (variables, line) in [(&variables[..], "cluster status --profile second"), (&variables[..1], "cluster status")]
    {
        until(|| run(dir, variables, line), |text| text.contains("as node 2 sees it"));
    }
    // The options for the admin port rank before the profile in use.
    let of_admin_port = run(dir, &variables, "cluster status --json --timeout 60 --token-file token").ok().out;
    let of_listener = by("admin", "cluster status --json").ok().out;
    let fields = |text: &str| Vec::from_iter(parsed(text).as_object().expect("an object").keys().cloned());
    assert_eq!((&parsed(&of_admin_port)["node"], fields(&of_admin_port)), (&json!(1), fields(&of_listener)));
    let addresses = parsed(&of_admin_port)["client_addresses"].to_string();
    assert!([&first, &second].iter().all(|node| addresses.contains(&node.kafka)), "{addresses}");

    for (user, operation) in [("reader", "describe"), ("ops", "alter")] {
        by("admin", &format!("user create {user} --new-password-file password")).ok();
        by("admin", &format!("acl add --principal {user} --cluster --operation {operation}")).ok();
    }
    for command in ["status", "check-links", "transport", "upgrade"] {
        by("reader", &format!("cluster {command}")).fails_with("the right ALTER").fails_with("--admin-token-file");
    }
    // With the token, the admin port answers in place of the listener.
    let with_token = [variables[1], ("CHRONIK_ADMIN_TOKEN_FILE", "token")];
    let transport = format!("cluster transport {}", login("reader", &second));
    until(|| run(dir, &with_token, &transport), |text| text.contains("replication: grpc"));

    by("admin", "topic create secret --partitions 2").ok();
    let said = by("ops", "topic delete secret --dry-run").ok();
    assert!(said.err.contains("would try to delete") && said.err.contains("It is not known"), "{said:?}");
    assert!(second.process.terminate(TIMEOUT).is_some());
    let names_it = |text: &str| parsed(text)["not_in_sync"][0]["topic"] == "secret";
    let all = parsed(&until(|| by("admin", "cluster status --json"), names_it));
    assert_eq!(all["unreplicated_examples"][0], "secret");
    assert!(!all["problems"].to_string().contains("Its details"), "{all}");
    let text = by("ops", "cluster status --json").ok().out;
    assert!(!text.contains("secret") && text.contains("Its details need the right Describe"), "{text}");
    assert_eq!(parsed(&text)["not_in_sync"][0]["topic"], "(hidden)");
    // Describe suffices for the health, and a hidden topic counts.
    for (user, named) in [("admin", "secret-"), ("reader", "(hidden)-")] {
        let said = by(user, "cluster health --can-stop 2");
        assert!(
            !said.is_ok() && said.out.contains(named) && said.out.contains("secret") == (user == "admin"),
            "{said:?}"
        );
    }
}

#[test]
fn the_admin_port_takes_its_own_options_and_does_not_answer_for_another_cluster() {
    let (home, other_home) = (home(), home());
    let dir = home.path();
    let [node, other] = [&home, &other_home].map(|home| start(home.path(), 1, free_port().expect("a port")));
    let status = format!("cluster status --timeout 60 --admin {}", node.admin);
    run(dir, &[], &status).fails_with("with --token-file");
    for (variables, more) in [
        (&[][..], " --token-file token"),
        (&[], " --admin-token-file token"),
        (&[("CHRONIK_ADMIN_TOKEN_FILE", "token"), ("CHRONIK_TOKEN_FILE", "password")], ""),
    ] {
        assert!(run(dir, variables, &format!("{status}{more}")).ok().out.contains("as node 1 sees it"), "{more}");
    }
    // These are tokens for the listener.
    run(dir, &[("CHRONIK_TOKEN_FILE", "token")], &status).fails_with("it needs a token");
    run(dir, &[], &format!("{status} --token-file token --bootstrap {}", node.kafka)).fails_with("--admin-token-file");

    let login = format!("--password-file password --timeout 60 --bootstrap {}", node.kafka);
    run(dir, &[], &format!("user create reader --new-password-file password --user admin {login}")).ok();
    let of_other = [("CHRONIK_ADMIN", &*other.admin), ("CHRONIK_ADMIN_TOKEN_FILE", "token")];
    run(dir, &of_other, &format!("cluster status --user reader {login}")).fails_with("different clusters");
}
