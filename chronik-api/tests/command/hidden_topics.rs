//! Tests commands of an operator whose ACLs allow all operations on the cluster resource, but no operation on a topic.

use crate::executable::{TIMEOUT, run, start_node};
use chronik_kit::wait::Wait;

#[test]
fn no_command_reports_a_success_that_a_hidden_topic_lacks() {
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path();
    std::fs::write(dir.join("password"), "password-of-this-test").expect("written");
    std::fs::write(dir.join("lines"), format!("{}\n", "v".repeat(1_000)).repeat(4_000)).expect("written");
    run(dir, &[], "user create admin --super --verifier admin.json --new-password-file password").ok();
    run(dir, &[], "cluster certs certs --nodes 1,2").ok();
    let ports = [(); 2].map(|()| [(); 3].map(|()| chronik_kit::ports::free_port().expect("a port")));
    let _nodes = [1, 2].map(|node| {
        let [kafka, raft, replication] = ports[node - 1];
        let config = format!(
            "node = {{ id = {node}, data_dir = 'data-{node}' }}\nadmin.enabled = false\nauthorization.enabled = true\n\
             kafka = {{ listen = '127.0.0.1:{kafka}', sasl.mechanisms = ['SCRAM-SHA-512'] }}\n\
             raft.listen = '127.0.0.1:{raft}'\nreplication.listen = '127.0.0.1:{replication}'\n\
             topics.default_replication_factor = 1\n[cluster]\nvoters = ['1@127.0.0.1:{}']\n\
             tls = {{ ca = 'certs/ca.pem', cert = 'certs/node-{node}.pem', key = 'certs/node-{node}.key' }}\n",
            ports[0][1]
        );
        start_node(dir, node, &config, if node == 1 { &["--bootstrap", "--first-user", "admin.json"] } else { &[] })
    });
    let by = |user: &str, line: &str| {
        let login = format!("--user {user} --password-file password --timeout 60");
        run(dir, &[], &format!("{line} {login} --bootstrap 127.0.0.1:{}", ports[0][0]))
    };
    by("admin", "user create ops --new-password-file password").ok();
    by("admin", "acl add --principal ops --cluster --operation all").ok();
    by("admin", "topic create t --partitions 2 --replication-factor 1").ok();
    for partition in 0..2 {
        by("admin", &format!("produce t --file lines --partition {partition}")).ok();
    }
    let replicas = || {
        let topic: serde_json::Value = by("admin", "topic describe t --json").ok().json();
        let partitions = topic["partitions"].as_array().expect("a list").iter();
        let mut all: Vec<_> = partitions.map(|partition| partition["replicas"].to_string()).collect();
        all.sort();
        all.join(" ")
    };
    assert_eq!(replicas(), "[1] [2]");

    by("admin", "user create owner --new-password-file password").ok();
    by("admin", "acl add --principal owner --topic t --operation all").ok();
    let said = by("owner", "topic configure t unclean.leader.election.enable=true --dry-run").ok();
    assert!(said.err.starts_with("Inventory: nothing was examined") && said.err.contains("ALTER"), "{said:?}");

    by("ops", "topic replicas --all 2").fails_with("may not describe have 2 partitions with fewer than 2 replicas");
    by("ops", "topic replicas --all 1").ok();
    by("admin", "topic replicas t 2 --rate 1KiB --no-wait").ok();
    by("ops", "topic replicas --all --cancel").fails_with("still added to 1 topic");
    by("admin", "topic replicas --all --cancel").ok();
    let until_copying = |copies: bool| {
        Wait::at_most(TIMEOUT).pause_ms(100).until(&format!("copying is {copies}"), || {
            let replicas = replicas();
            if (replicas != "[1] [2]") == copies { Ok(()) } else { Err(replicas) }
        });
    };
    until_copying(false);

    // The right on the topic is removed while the command waits for the copies.
    for (topics, said) in [("t", "TOPIC_AUTHORIZATION_FAILED"), ("--all", "topics or rights have changed meanwhile")] {
        by("admin", "acl add --principal ops --topic t --operation all").ok();
        std::thread::scope(|scope| {
            let command = scope.spawn(|| by("ops", &format!("topic replicas {topics} 2 --rate 1KiB")));
            until_copying(true);
            by("admin", "acl remove --principal ops --topic t").ok();
            command.join().expect("it ends").fails_with(said);
        });
        by("admin", "topic replicas --all --cancel").ok();
        until_copying(false);
    }
    by("admin", "broker configure default.replication.factor=1").ok();

    let said = by("ops", "cluster drain 2 --rate 1MiB").ok();
    assert!(said.out.contains("Node 2 has 1 replica, leads 1 partition") && said.out.contains("is empty"), "{said:?}");
    assert_eq!(replicas(), "[1] [1]");

    assert!(by("ops", "topic list --deleted").ok().err.contains("that this user may describe"));
    let said = by("admin", "acl remove --principal ops --dry-run").ok();
    assert!(said.err.contains("would remove 1 rule") && said.out.contains("User:ops"), "{said:?}");
    assert!(by("admin", "acl list").ok().out.contains("User:ops"));
}
