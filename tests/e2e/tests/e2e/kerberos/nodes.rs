//! One node of three cannot log clients in. All have the same principal, and each has a keytab of its own.

use super::{WAIT, assert_refused, chronik, settings, succeeded, with_keytab};
use chronik_e2e::client::Output;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::kerberos::{REALM, Realm};
use serde_json::{Value, json};
use std::fs;
use std::time::{Duration, Instant};

/// Longer than the probes that make a node hand over.
const PROBES: Duration = Duration::from_secs(20);

struct Nodes {
    cluster: Cluster,
    realm: Realm,
}

impl Nodes {
    /// Each node leads one partition.
    fn start() -> Self {
        let realm = Realm::start();
        let cluster = Cluster::start_with_variables(3, &realm.variables(""), |port| {
            let own = realm.path(&format!("{port}.keytab"));
            fs::copy(realm.keytab("kafka"), &own).expect("it can be copied");
            settings(&realm, port).into_iter().map(|it| it.replace(&realm.keytab("kafka"), &own)).collect()
        });
        let nodes = Self { cluster, realm };
        nodes.cluster.wait("all nodes serve", Cluster::is_whole);
        succeeded(nodes.command(2, "topic create t --partitions 3 --replication-factor 3 --timeout 60"));
        nodes.wait_until_led([1, 1, 1]);
        nodes
    }

    fn keytab(&self, id: usize) -> String {
        let address = self.cluster.bootstrap_of(id);
        self.realm.path(&format!("{}.keytab", address.rsplit(':').next().expect("a port")))
    }

    /// Replaces a node's keytab by renaming.
    fn install(&self, id: usize, keytab: &str) {
        let new = self.realm.path("new");
        fs::copy(keytab, &new).and_then(|_| fs::rename(&new, self.keytab(id))).expect("it can be replaced");
    }

    /// Runs a command with a new ticket.
    fn command(&self, id: usize, line: &str) -> Output {
        let address = self.cluster.bootstrap_of(id).replace("127.0.0.1", "localhost");
        chronik(&self.realm, "", &format!("{line} {} --bootstrap {address}", with_keytab(&self.realm, "admin")), "")
    }

    fn metric(&self, id: usize, series: &str) -> Option<u32> {
        let all = self.cluster.http(id, "/metrics")?;
        all.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.trim().parse().ok())
    }

    /// How many partitions each node leads.
    fn led(&self) -> [Option<u32>; 3] {
        [1, 2, 3].map(|id| self.metric(id, "chronik_partitions"))
    }

    #[track_caller]
    fn wait_until_led(&self, counts: [u32; 3]) {
        WAIT.until(&format!("the nodes lead {counts:?} partitions"), || self.led() == counts.map(Some));
    }

    /// Waits until node 2 shows so many problems of this kind, and returns them.
    #[track_caller]
    fn shows(&self, kind: &str, count: usize) -> Vec<Value> {
        WAIT.until(&format!("{count} problems {kind}"), || {
            let status = self.cluster.status(2).unwrap_or_default();
            let all = status["problems"].as_array().into_iter().flatten();
            let found = Vec::from_iter(all.filter(|it| it["problem"] == kind).cloned());
            let is_complete = status["groups"].is_array() && status["not_asked"].as_array().is_none_or(Vec::is_empty);
            if is_complete && found.len() == count { Ok(found) } else { Err(status["problems"].to_string()) }
        })
    }
}

#[test]
#[ignore = "run by tests/run"]
fn an_outdated_keytab_is_named_until_it_is_renewed_and_moves_no_leader() {
    let nodes = Nodes::start();
    let realm = &nodes.realm;
    let principal = format!("kafka/localhost@{REALM}");
    let exported = realm.keytab("kafka");
    realm.change_keys(&principal, &exported);
    nodes.install(2, &exported);
    nodes.install(3, &exported);

    let began = Instant::now();
    while began.elapsed() < PROBES {
        assert_refused(&nodes.command(1, "topic list"), &["the Kerberos ticket is refused"]);
        assert_eq!(nodes.led(), [Some(1); 3]);
        std::thread::sleep(Duration::from_secs(1));
    }
    let problem = nodes.shows("keytab_outdated", 1).remove(0);
    assert!(problem["what"].to_string().contains("ends at version 2 of its key, and the tickets are for version 3"));
    assert_eq!(problem["urgent"], false);
    assert_eq!([1, 2].map(|id| nodes.metric(id, "chronik_keytab_lacking_keys")), [Some(1), Some(0)]);
    assert!(nodes.cluster.run(&["cluster", "health", "--wait", "60s", "--admin", &nodes.cluster.admin(2)]).0);

    let test = problem["todo"].as_str().and_then(|todo| todo.split('`').find(|it| it.starts_with("kvno")));
    let test = Vec::from_iter(test.expect("a command").split(' '));
    realm.kinit("admin");
    assert!(!realm.run("admin", &test, "").ok);
    let renewal = json!({ "remedy": "renew_keytab", "node": 1, "path": nodes.keytab(1), "principal": principal });
    assert_eq!(problem["remedies"][1], renewal);
    nodes.install(1, &exported);
    succeeded(realm.run("admin", &test, ""));
    nodes.shows("keytab_outdated", 0);
    succeeded(nodes.command(1, "topic list"));
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_without_its_keytab_hands_over_if_another_one_can_lead() {
    let nodes = Nodes::start();
    let demotion_reason = |id| nodes.metric(id, "chronik_leadership_obstacle{reason=\"kerberos\"}");
    fs::remove_file(nodes.keytab(1)).expect("it exists");
    WAIT.until(
        "the others lead",
        || matches!(nodes.led(), [Some(0), Some(second), Some(third)] if second + third == 3),
    );
    succeeded(nodes.command(2, "topic describe t"));
    let problem = nodes.shows("security_files_unusable", 1).remove(0);
    assert!(problem["urgent"] == true && problem["what"].to_string().contains(&nodes.keytab(1)), "{problem}");

    for id in [2, 3] {
        fs::remove_file(nodes.keytab(id)).expect("it exists");
    }
    WAIT.until("all have the obstacle", || [1, 2, 3].map(demotion_reason) == [Some(1); 3]);
    WAIT.until("all partitions have a leader", || nodes.led().into_iter().sum::<Option<u32>>() == Some(3));

    for id in [1, 2, 3] {
        nodes.install(id, &nodes.realm.keytab("kafka"));
    }
    nodes.shows("security_files_unusable", 0);
    nodes.wait_until_led([1, 1, 1]);
}
