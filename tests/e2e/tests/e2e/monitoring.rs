//! The alert rules and the dashboard in Prometheus, and the metrics of backups, mirrors and moves.

use chronik_client::Client;
use chronik_core::ids::{self, TopicId};
use chronik_core::metadata::mirror::{Ends, MirrorChange, NewMirror, Seen};
use chronik_core::partition::mirrored::State;
use chronik_e2e::client::{cache, chronik, is_missing, sources};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::debian::succeeds;
use chronik_e2e::prometheus::{Prometheus, RULES, promtool};
use chronik_kit::http::Request;
use chronik_kit::manual::root;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

const DASHBOARD: &str = include_str!("../../../../chronik-api/packaging/helm/files/dashboard.json");

fn run(cluster: &Cluster, words: &str, input: &str) -> String {
    chronik(&cluster.bootstrap(), &words.split(' ').collect::<Vec<_>>(), input)
}

fn scrape(cluster: &Cluster) -> Option<Prometheus> {
    Prometheus::start(&Vec::from_iter(cluster.ids().map(|id| cluster.admin(id))))
}

fn metric(cluster: &Cluster, id: usize, name: &str) -> Option<u64> {
    cluster.http(id, "/metrics")?.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// The data of a node's page; null if it does not answer.
fn page(cluster: &Cluster, id: usize) -> Value {
    let response = Request::get("/page/state").send(cluster.admin(id));
    response.ok().and_then(|it| serde_json::from_str(&it.body).ok()).unwrap_or_default()
}

/// The queries of the dashboard, with the values that Grafana would put in for its variables.
fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let query = |target: &Value| target["expr"].as_str().expect("a query").replace("$job", "chronik");
    let queries: Vec<String> = targets.map(|target| query(target).replace("$__rate_interval", "2m")).collect();
    assert_eq!(queries.len(), DASHBOARD.matches("\"expr\"").count(), "a query is in no panel of the top level");
    queries
}

/// The names of the broker's metrics in a text, each with the text that follows it.
fn metrics_in(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let starts = ["chronik_", "process_"].into_iter().flat_map(move |prefix| text.match_indices(prefix));
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    starts.map(move |(at, _)| text[at..].split_at(text[at..].find(|c| !is_in_name(c)).unwrap_or(text.len() - at)))
}

#[test]
#[ignore = "run by tests/run"]
fn every_query_of_the_dashboard_returns_data() {
    let cluster = Cluster::start_with(3, |id| vec![format!("node.rack=rack-{id}")]);
    let Some(prometheus) = scrape(&cluster) else { return };
    run(&cluster, "topic create orders --partitions 3 --replication-factor 3", "");
    run(&cluster, "produce orders", "one\ntwo\nthree\n");
    run(&cluster, "consume orders --group billing --from-beginning --max-messages 1", "");
    run(&cluster, &format!("backup create {}", cluster.home().join("backup").display()), "");
    // A rate needs a write between two scrapes.
    prometheus.wait("sum(rate(chronik_ack_stage_seconds_count{path=\"request\"}[2m])) > 0", |found| {
        run(&cluster, "produce orders", "more\n");
        !found.is_empty()
    });
    for query in queries() {
        assert!(metrics_in(&query).all(|(_, rest)| rest.starts_with("{job=")), "{query} mixes clusters");
        // The dashboard shows -1 if there is no backup.
        let found = prometheus.wait(&query, |found| found.iter().any(|(_, value)| value.is_finite() && *value >= 0.0));
        println!("{} series, the first is {}: {query}", found.len(), found[0].1);
    }
    prometheus.wait_for_no_alert();

    // Many rules have no series in a healthy cluster, so only this finds a wrong name in them.
    let text = Request::get("/metrics").headers("accept: text/plain").send(cluster.admin(1)).expect("metrics").body;
    let declared: BTreeSet<&str> =
        text.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    for (name, _) in metrics_in(RULES).chain(metrics_in(DASHBOARD)) {
        let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        assert!(declared.contains(family.unwrap_or(name)), "the broker has no metric {name}");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn each_rule_fires_for_its_cause_and_for_nothing_else() {
    if is_missing("prometheus") {
        return;
    }
    let file = sources().join("prometheus/alerts.yml");
    let cases = fs::read_to_string(&file).expect("the cases");
    for alert in RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(cases.contains(&format!("alertname=\"{alert}\"")), "{alert} fires in no case of {}", file.display());
    }
    let output = promtool(&["test", "rules", &file.display().to_string()]);
    assert!(output.ok, "{}\n{}", output.stdout, output.stderr);
}

/// Creates the mirrored topic `orders` with a lag of 1,200 offsets, and stops it.
pub fn stopped_mirror(bootstrap: &str, reason: &str) {
    let mut client = Client::connect(bootstrap, Duration::from_secs(60)).expect("it listens");
    let leader_epochs = vec![ids::LeaderEpoch(0)];
    let new = NewMirror { name: "orders".into(), leader_epochs, replication_factor: -1, ..NewMirror::default() };
    let topic = client.create_mirrors(vec![new]).expect("answered").remove(0).expect("created");
    let seen = Seen { ends: vec![Ends { source: ids::Offset(1_200), ..Ends::default() }], ..Seen::default() };
    client.report_mirrors(vec![(topic.id, seen)]).expect("reported");
    let stop = MirrorChange { reason: reason.into(), ..topic.change_to(State::Stopped) };
    client.change_mirrors(vec![stop]).expect("stopped");
}

#[test]
#[ignore = "run by tests/run"]
fn the_state_and_the_lag_of_a_mirror_survive_another_controller_and_restarts() {
    let mut cluster = Cluster::start(3, &[]);
    stopped_mirror(&cluster.bootstrap(), "it was truncated");
    let is_shown = |cluster: &Cluster| {
        let shown: Value = serde_json::from_str(&run(cluster, "mirror status --json --timeout 60", "")).expect("JSON");
        assert_eq!(
            json!([shown["topics"][0]["lag"], shown["topics"][0]["reason"]]),
            json!([1_200, "it was truncated"])
        );
        cluster.wait("all nodes have the metric", |cluster| {
            let mut running = cluster.ids().filter(|id| cluster.is_running(*id));
            running.all(|id| metric(cluster, id, "chronik_mirror_lag{topic=\"orders\"}") == Some(1_200))
        });
    };
    let controller = cluster.status(1).and_then(|it| it["controller"].as_u64()).expect("a controller") as usize;
    cluster.kill(controller);
    is_shown(&cluster);
    cluster.restart(controller);
    cluster.kill_all_and_restart();
    cluster.wait("all nodes are back", Cluster::is_whole);
    is_shown(&cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn the_age_of_the_backup_survives_another_controller_and_restarts() {
    const AGE: &str = "chronik_backup_age_seconds";
    let mut cluster = Cluster::start(3, &[]);
    run(&cluster, "topic create orders --replication-factor 3", "");
    run(&cluster, "produce orders", "one\n");
    assert_eq!(metric(&cluster, 1, AGE), None);
    let backup = format!("backup create {} --json", cluster.home().join("backup").display());
    run(&cluster, &backup, "");
    let all_have = |cluster: &Cluster, seconds: u64| {
        let mut running = cluster.ids().filter(|id| cluster.is_running(*id));
        running.all(|id| metric(cluster, id, AGE).is_some_and(|age| (seconds..600).contains(&age)))
    };
    cluster.wait("the backup is two seconds old", |cluster| all_have(cluster, 2));
    let again: Value = serde_json::from_str(&run(&cluster, &backup, "")).expect("JSON");
    assert_eq!(again["kept_state"], Value::Null, "the time of the first backup has changed the second one");
    let stored = |cluster: &Cluster, id| page(cluster, id)["last_backup"].as_i64();
    cluster.wait("the second backup counts", |cluster| {
        stored(cluster, 1) >= again["taken_ms"].as_i64().map(|ms| ms - 500)
    });
    let taken = stored(&cluster, 1);
    let controller = |cluster: &Cluster, id| Some(cluster.status(id)?["controller"].as_u64()? as usize);
    let first = controller(&cluster, 1).expect("a controller");
    let other = first % 3 + 1;
    cluster.kill(first);
    cluster.wait("another node is the controller", |cluster| controller(cluster, other).is_some_and(|it| it != first));
    cluster.wait("the others have the age", |cluster| all_have(cluster, 1));
    cluster.restart(first);
    cluster.kill_all_and_restart();
    cluster.wait("all nodes have the same time", |cluster| cluster.ids().all(|id| stored(cluster, id) == taken));
    assert!(all_have(&cluster, 1));
}

#[test]
#[ignore = "run by tests/run"]
fn metrics_follow_moves_and_an_alert_shows_a_blocked_one() {
    // In memory, because no rebalance copies to a machine's disk that is nearly full.
    let mut cluster = Cluster::start(3, &["storage.engine=memory", "topics.durability=replicated"]);
    let Some(prometheus) = scrape(&cluster) else { return };
    let wait_for = |values: &[(&str, f64)]| {
        for (name, wanted) in values {
            let query = format!("chronik_{name}");
            prometheus.wait(&query, |found| found.len() == 3 && found.iter().all(|(_, value)| value == wanted));
        }
    };
    run(&cluster, "topic create orders --partitions 1 --replication-factor 1", "");
    run(&cluster, "produce orders", &format!("{}\n", "x".repeat(9_999)).repeat(1_000));
    // No copy ends during the test.
    run(&cluster, "broker configure chronik.move.rate=1000", "");
    let mut client = Client::connect(&cluster.bootstrap_of(1), Duration::from_secs(60)).expect("a connection");
    let topic = client.retry_anywhere(|client| client.describe_topic("orders", false)).expect("the topic");
    let from = topic.partitions[0].leader_id as usize;
    let to = from % 3 + 1;

    run(&cluster, &format!("broker configure chronik.rebalance.plan={}/0:{from}>{to}", TopicId(topic.topic_id.0)), "");
    wait_for(&[("rebalance_steps_left", 1.0), ("partitions_moving", 1.0), ("moves_blocked", 0.0)]);
    let state = page(&cluster, 1);
    let (running, copy) = (&state["moves"]["running"][0], &state["moves"]["copies"][0]);
    assert_eq!(json!([running["kind"], running["left"], running["total"]]), json!(["rebalance", 1, 1]));
    assert_eq!(json!([copy["topic"], copy["from"], copy["to"]]), json!(["orders", [from], [to]]));
    run(&cluster, "cluster rebalance --cancel", "");
    wait_for(&[("rebalance_steps_left", 0.0), ("partitions_moving", 0.0)]);

    run(&cluster, &format!("cluster drain {from} --no-wait"), "");
    wait_for(&[("brokers_drained", 1.0), ("drain_replicas_left", 1.0), ("partitions_moving", 1.0)]);
    run(&cluster, &format!("cluster drain {from} --cancel"), "");
    wait_for(&[("brokers_drained", 0.0), ("drain_replicas_left", 0.0), ("growth_replicas_left", 0.0)]);

    run(&cluster, "topic replicas orders 3 --no-wait", "");
    wait_for(&[("growth_replicas_left", 2.0), ("moves_blocked", 0.0)]);
    cluster.kill(to);
    prometheus.wait_for_alerts(&["ChronikMovesBlocked", "ChronikDown", "ChronikBrokerFenced"]);
    prometheus.wait("ALERTS{alertname=\"ChronikMovesBlocked\"}", |found| found.len() == 1);
    let cause = format!("cannot be copied to a node that is down. Start or drain node {to}");
    cluster.wait("the page names the cause", |it| page(it, from)["moves"]["hindrances"].to_string().contains(&cause));
}

#[test]
#[ignore = "run by tests/run"]
fn the_chart_has_the_rules_the_dashboard_and_the_service_monitor() {
    if is_missing("helm") || is_missing("prometheus") {
        return;
    }
    let helm = |values: &str| {
        let mut helm = Command::new(cache().join("helm/bin/helm"));
        helm.args(["template", "one"]).arg(root().join("chronik-api/packaging/helm"));
        helm.args(["--namespace", "ns", "--kube-version", "1.28.0", "--set", "image=chronik,nodes=1"]);
        helm.args(["--set", "allowWithoutFirstUser=true", "--set", values]);
        helm
    };
    let document = |values: &str, mark: &str| {
        succeeds(&mut helm(values)).split("\n---\n").find(|document| document.contains(mark)).map(str::to_owned)
    };
    for values in ["nodes=1", "monitoring=null"] {
        assert_eq!(document(values, "templates/monitoring.yaml"), None, "{values}");
    }

    let values = "monitoring.serviceMonitor=true,monitoring.endpoint.interval=5s,secrets.adminToken=secret";
    let monitor = document(values, "kind: ServiceMonitor").expect("a ServiceMonitor");
    let endpoint = monitor.lines().find_map(|line| serde_json::from_str(line.trim().strip_prefix("- ")?).ok());
    let endpoint: Value = endpoint.expect("an endpoint");
    assert_eq!(json!([endpoint["port"], endpoint["interval"]]), json!(["admin", "5s"]));
    assert_eq!(endpoint["authorization"]["credentials"], json!({ "name": "secret", "key": "token" }));
    let relabelings = &endpoint["relabelings"];
    assert_eq!(json!([relabelings[0]["regex"], relabelings[2]["replacement"]]), json!(["one-nodes", "ns/one"]));
    let service = document(values, "clusterIP: None").expect("the headless Service");
    assert!(service.contains("name: \"one-nodes\"") && service.contains("name: admin"), "{service}");

    let values = "monitoring.rules=true,monitoring.serviceMonitor=true,monitoring.withoutAlerts={ChronikBackupOld}";
    let rule = document(values, "kind: PrometheusRule").expect("a PrometheusRule");
    let rules = rule.split_once("\nspec:\n").expect("a specification").1;
    assert!(metrics_in(rules).all(|(_, rest)| rest.starts_with("{job=\"ns/one\"")), "{rules}");
    assert!(rules.contains("up{job=\"ns/one\"} == 0") && !rules.contains("ChronikBackupOld"), "{rules}");
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, rules).expect("it is written");
    let checked = promtool(&["check", "rules", &file.path().display().to_string()]);
    let count = RULES.matches("- alert: ").count() - 1;
    assert!(checked.ok && checked.stdout.contains(&format!(" {count} rules found")), "{checked:?}");

    let map = document("monitoring.dashboard=true", "grafana_dashboard").expect("a ConfigMap");
    let parsed = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    assert_eq!(parsed(map.split_once("chronik.json: |").expect("a file").1), parsed(DASHBOARD));

    for (values, reason) in [
        ("monitoring.rules=true", "needs the name of the job"),
        ("monitoring.rules=true,monitoring.job=a,monitoring.withoutAlerts={ChronikDwon}", "has ChronikDwon"),
    ] {
        let output = helm(values).output().expect("it runs");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{values}");
    }
}
