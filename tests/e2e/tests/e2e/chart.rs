//! Tests of the Helm chart without Kubernetes: it is linted and rendered, and brokers run with the rendered arguments.

use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::client::{cache, is_missing};
use chronik_e2e::cluster::make_certs;
use chronik_e2e::debian::succeeds;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const SECURE: &str = "secrets.tls=a,secrets.firstUser=b,secrets.adminToken=c";

fn helm(command: &str, values: &str) -> Command {
    let mut helm = Command::new(cache().join("helm/bin/helm"));
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chronik-api/packaging/helm");
    helm.arg(command).arg(chart).args(["--kube-version", "1.28.0", "--set", "image=chronik", "--set", values]);
    helm
}

/// The pods of a release. Their paths are in a directory, and their addresses on loopback.
struct Pods {
    home: tempfile::TempDir,
    /// By node and port in the pod.
    ports: BTreeMap<(u32, u16), u16>,
    running: BTreeMap<u32, Child>,
}

impl Pods {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let path = |name: &str| home.path().join(name);
        for volume in ["config", "tls", "firstUser", "adminToken"] {
            fs::create_dir(path(volume)).expect("created");
        }
        make_certs(&path("nodes"), "1,2,3,4");
        for (from, to) in [("nodes/node-1.pem", "tls/tls.crt"), ("nodes/node-1.key", "tls/tls.key")] {
            fs::copy(path(from), path(to)).expect("copied");
        }
        let secret = "a password or token that is long enough";
        for (file, content) in [("config/chronik.toml", ""), ("adminToken/token", secret), ("password", secret)] {
            fs::write(path(file), content).expect("written");
        }
        let mut user = Command::new(binary());
        user.args(["user", "create", "admin", "--super", "--verifier"]).arg(path("firstUser/user.json"));
        succeeds(user.arg("--new-password-file").arg(path("password")));
        let all = (1..=4).flat_map(|node| [9092, 9093, 9094, 9644].map(|port| ((node, port), free_port())));
        Self { ports: all.collect(), running: BTreeMap::new(), home }
    }

    /// Starts or restarts these pods as `helm upgrade` with these values does.
    fn start(&mut self, nodes: &[u32], values: &str) {
        let rendered = succeeds(&mut helm("template", values));
        let args = rendered.lines().find_map(|line| line.trim().strip_prefix("args: ")).expect("a container");
        for &node in nodes {
            self.stop(node);
            let home = self.home.path().display();
            let mut args = args.replace("$(NODE_ID)", &node.to_string()).replace("/etc/chronik", &home.to_string());
            args = args.replace("/var/lib/chronik", &format!("{home}/{node}"));
            for (&(of, port), free) in &self.ports {
                let host = format!("release-name-{of}.release-name-nodes.default.svc.cluster.local");
                for name in [&*host].into_iter().chain((of == node).then_some("0.0.0.0")) {
                    args = args.replace(&format!("{name}:{port}"), &format!("127.0.0.1:{free}"));
                }
            }
            assert!(!args.contains("0.0.0.0") && !args.contains(".svc."), "not on loopback: {args}");
            let args: Vec<String> = serde_json::from_str(&args).expect("a list");
            self.running.insert(node, Command::new(binary()).args(args).spawn().expect("it starts"));
        }
    }

    fn stop(&mut self, node: u32) {
        if let Some(mut process) = self.running.remove(&node) {
            let _has_ended = process.kill().and_then(|()| process.wait());
        }
    }

    fn try_command(&self, node: u32, words: &str, logs_in: bool) -> Output {
        let mut command = Command::new(binary());
        command.args(words.split(' ')).current_dir(self.home.path()).env("CHRONIK_CA", "nodes/ca.pem");
        if logs_in {
            command.env("CHRONIK_USER", "admin").env("CHRONIK_PASSWORD_FILE", "password");
        }
        command.env("CHRONIK_BOOTSTRAP", format!("127.0.0.1:{}", self.ports[&(node, 9092)])).output().expect("it runs")
    }

    /// Repeats a command as the first user until it succeeds, and returns its output.
    fn command(&self, node: u32, words: &str) -> String {
        let began = Instant::now();
        loop {
            let output = self.try_command(node, words, true);
            if output.status.success() {
                return String::from_utf8(output.stdout).expect("text");
            }
            assert!(began.elapsed() < TIMEOUT, "{words}: {}", String::from_utf8_lossy(&output.stderr));
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        (1..=4).for_each(|node| self.stop(node));
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_chart_is_valid_and_refuses_wrong_values() {
    if is_missing("helm") {
        return;
    }
    for (values, has_budget) in [("nodes=1", false), (&*format!("secrets.nodes=n,{SECURE}"), true)] {
        succeeds(helm("lint", values).arg("--strict"));
        assert_eq!(succeeds(&mut helm("template", values)).contains("kind: PodDisruptionBudget"), has_budget);
    }
    let wrong = [
        ("nodes=2", "no majority"),
        ("nodes=3", "secrets.nodes is"),
        ("nodes=1,image=", "image is"),
        ("node=1", "node"),
    ];
    for (values, reason) in wrong {
        let output = helm("template", values).output().expect("it runs");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{values}");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn three_new_pods_form_a_cluster() {
    if is_missing("helm") {
        return;
    }
    let mut pods = Pods::new();
    pods.start(&[1, 2, 3], &format!("secrets.nodes=n,{SECURE}"));
    pods.command(1, "topic create orders --replication-factor 3");
    assert!(!pods.try_command(1, "topic list --timeout 2", false).status.success(), "clients must log in");
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_number_of_nodes_changes_as_the_readme_says() {
    if is_missing("helm") {
        return;
    }
    let mut pods = Pods::new();
    pods.start(&[1], &format!("nodes=1,{SECURE}"));
    pods.command(1, "topic create orders");
    let values = |nodes| format!("nodes={nodes},grow=true,secrets.nodes=n,{SECURE}");
    pods.start(&[1], &values(1));
    pods.command(1, "topic describe orders");
    pods.start(&[2, 3, 1], &values(3));
    pods.command(1, "topic replicas --all 3");
    pods.start(&[4], &values(4));
    pods.command(4, "topic create later --partitions 4");
    pods.command(1, "cluster drain 4");
    pods.stop(4);
    pods.stop(1);
    // This needs two voters and a replica besides the first node.
    pods.command(2, "topic create last --replication-factor 2");
    pods.command(2, "consume orders --from-beginning --exit-at-end");
}
