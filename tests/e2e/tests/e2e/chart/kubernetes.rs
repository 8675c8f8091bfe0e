//! The real API server and controllers of Kubernetes, in the network of one test. There is no kubelet: the test reports the
//! state of pods.

use super::network::Isolated;
use super::release::{Chart, Manifests, items, stdout, text};
use chronik_e2e::client::cache;
use chronik_kit::wait::Wait;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Each attempt starts kubectl.
const WAIT: Wait = Wait::at_most(Duration::from_secs(120)).pause_ms(200);

/// Has none of the user's variables, which could name another cluster.
fn command(home: &Path, program: &str) -> Command {
    let (cache, path) = (cache().display().to_string(), std::env::var("PATH").expect("it is set"));
    let mut command = Command::new(program);
    command.env_clear().env("PATH", format!("{cache}/helm/bin:{cache}/kubernetes/bin:{path}"));
    command.env("HOME", home).env("KUBECONFIG", home.join("kubeconfig"));
    command
}

pub struct Kubernetes {
    servers: Child,
    home: TempDir,
}

impl Kubernetes {
    pub fn start(_: &Isolated) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let mut script = command(home.path(), concat!(env!("CARGO_MANIFEST_DIR"), "/control-plane"));
        script.arg(home.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut kubernetes = Self { servers: script.spawn().expect("it starts"), home };
        let mut line = String::new();
        BufReader::new(kubernetes.servers.stdout.take().expect("piped")).read_line(&mut line).expect("text");
        assert_eq!(line, "ready\n", "see above");
        kubernetes
    }

    /// Runs `kubectl` or `helm`, and returns its output.
    pub fn run(&self, line: &str) -> String {
        let (program, words) = line.split_once(' ').expect("it has arguments");
        stdout(command(self.home.path(), program).args(words.split(' '))).unwrap_or_else(|why| panic!("{line}: {why}"))
    }

    pub fn get(&self, what: &str) -> Value {
        serde_json::from_str(&self.run(&format!("kubectl get {what} --output=json"))).expect("JSON")
    }

    pub fn helm(&self, words: &[&str], chart: &Chart, values: &str) -> Command {
        let mut helm = command(self.home.path(), "helm");
        chart.add_to(helm.args(words), values);
        helm
    }

    /// Installs or upgrades a release. Returns the message of helm if that fails.
    pub fn try_deploy(&self, release: &str, chart: &Chart, values: &str) -> Result<Manifests, String> {
        stdout(&mut self.helm(&["upgrade", "--install", release], chart, values))?;
        Ok(self.manifests(release))
    }

    pub fn deploy(&self, release: &str, chart: &Chart, values: &str) -> Manifests {
        self.try_deploy(release, chart, values).unwrap_or_else(|why| panic!("{release}, {values}: {why}"))
    }

    pub fn manifests(&self, release: &str) -> Manifests {
        Manifests::parse(&self.run(&format!("helm get manifest {release}")), &[])
    }

    /// The unique ids of a StatefulSet's pods by node, once its controller has acted on the last upgrade.
    pub fn pods(&self, name: &str) -> BTreeMap<u32, String> {
        let entry = |pod: &Value| -> (u32, String) {
            let node = text(&pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"]);
            (node.parse().expect("a number"), text(&pod["metadata"]["uid"]).to_owned())
        };
        WAIT.until(&format!("{name} has its pods"), || {
            let set = self.get(&format!("statefulset {name}"));
            let list = self.get(&format!("pods -l app.kubernetes.io/name=chronik,app.kubernetes.io/instance={name}"));
            let pods: BTreeMap<u32, String> = items(&list["items"]).iter().map(entry).collect();
            let has_acted = set["status"]["observedGeneration"] == set["metadata"]["generation"];
            (has_acted && set["spec"]["replicas"] == pods.len()).then_some(pods)
        })
    }

    /// Waits until the controller replaces one of the `known` pods, and returns its node. Panics if it replaces several.
    pub fn next_replaced(&self, name: &str, known: &mut BTreeMap<u32, String>) -> u32 {
        let pods = WAIT.until("a pod is replaced", || Some(self.pods(name)).filter(|pods| *pods != *known));
        let replaced: Vec<u32> = pods.keys().copied().filter(|node| pods.get(node) != known.get(node)).collect();
        assert_eq!(replaced.len(), 1, "{replaced:?} stop together");
        *known = pods;
        replaced[0]
    }

    pub fn report(&self, pod: &str, status: &Value) {
        let patch = json!({"status": status});
        self.run(&format!("kubectl patch pod {pod} --subresource=status --type=merge --patch={patch}"));
    }

    /// The pods have been ready for long, so that no version of Kubernetes waits for `minReadySeconds`.
    pub fn report_ready(&self, name: &str, nodes: &[u32]) {
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"});
        for node in nodes {
            self.report(&format!("{name}-{node}"), &json!({"phase": "Running", "conditions": [ready]}));
        }
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        // This closes the script's standard input.
        let _ = self.servers.wait();
    }
}
