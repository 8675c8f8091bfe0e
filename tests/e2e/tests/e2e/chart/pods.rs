//! Does for the rendered containers what a kubelet would: volumes, variables, addresses, probes and jobs. Volumes are
//! directories, whose paths replace those in the container.

use super::kubernetes::Kubernetes;
use super::network::{Isolated, MACHINE, Network};
use super::release::{Chart, Manifests, NAME, items, stdout, text};
use chronik_e2e::broker::binary;
use chronik_e2e::debian::succeeds;
use chronik_kit::broker::{Process, read_log};
use chronik_kit::http::{Request, Response};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The password of the first user, the token of the admin port, and the id of the key of the object store.
pub const SECRET: &str = "a-secret-that-is-long-enough";

pub fn host(node: u32) -> String {
    format!("{NAME}-{node}.{NAME}-nodes.default.svc.cluster.local")
}

/// The standard output and error of a command, as an error if it has failed.
pub fn said(output: &Output) -> Result<String, String> {
    let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(said) } else { Err(said) }
}

pub struct Pods {
    /// By node, with their links.
    running: BTreeMap<u32, (Process, u32)>,
    pub manifests: Manifests,
    pub network: Network,
    /// For how long the name of a new pod has its former address.
    pub stale: Duration,
    pub kubernetes: Kubernetes,
    home: tempfile::TempDir,
}

impl Pods {
    /// Creates the Secrets, and installs the chart. No pod runs yet.
    pub fn install(isolated: Isolated, values: &str) -> Self {
        let (home, kubernetes) = (tempfile::tempdir().expect("a directory"), Kubernetes::start(&isolated));
        let network = Network::new(isolated, home.path(), values.contains("IPv6"));
        let (running, manifests) = (BTreeMap::new(), Manifests::default());
        let mut pods = Self { running, manifests, network, stale: Duration::ZERO, kubernetes, home };
        pods.create_secrets();
        pods.upgrade(values).expect("it is installed");
        pods
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, content: &str) {
        fs::create_dir_all(self.path(name).parent().expect("in a directory")).expect("created");
        fs::write(self.path(name), content).expect("written");
    }

    fn create_secrets(&self) {
        let chronik = |words: &str| succeeds(Command::new(binary()).args(words.split(' ')).current_dir(self.path("")));
        chronik(&format!("cluster certs nodes --nodes 1,2,3,4 --hosts *.{NAME}-nodes.default.svc.cluster.local"));
        chronik(&format!("cluster certs nodes --nodes 9 --hosts {MACHINE}"));
        for (secret, node) in [("tls", 1), ("external-tls", 9)] {
            for (from, to) in [("pem", "crt"), ("key", "key")] {
                let content = fs::read_to_string(self.path(&format!("nodes/node-{node}.{from}"))).expect("it exists");
                self.write(&format!("{secret}/tls.{to}"), &content);
            }
        }
        self.write("token/token", SECRET);
        self.write("user/password", SECRET);
        chronik("user create admin --super --verifier user/user.json --new-password-file user/password");
        self.write("store/credentials", &format!("AWS_ACCESS_KEY_ID={SECRET}\nAWS_SECRET_ACCESS_KEY=key\n"));
        let login = format!("sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password={SECRET}");
        let ca = self.path("nodes/ca.pem");
        let properties = format!("security.protocol=SASL_SSL\nssl.ca.location={}\n{login}\n", ca.display());
        self.write("client/client.properties", &properties);
    }

    /// Runs `helm upgrade`, and the pods of its hooks. An error includes their output. No broker restarts.
    pub fn upgrade(&mut self, values: &str) -> Result<(), String> {
        let mut helm = self.kubernetes.helm(&["upgrade", "--install", NAME], &Chart::new(), values);
        let helm = std::thread::spawn(move || stdout(&mut helm));
        let mut of_hooks = String::new();
        self.wait("helm ends", |pods| {
            let waiting = pods.kubernetes.get("pods -l job-name --field-selector=status.phase=Pending");
            for pod in items(&waiting["items"]) {
                let outcome = pods.run_job(pod);
                let phase = if outcome.is_ok() { "Succeeded" } else { "Failed" };
                pods.kubernetes.report(text(&pod["metadata"]["name"]), &json!({"phase": phase}));
                of_hooks.extend(outcome.err());
            }
            helm.is_finished()
        });
        helm.join().expect("helm runs").map_err(|why| format!("{why}{of_hooks}"))?;
        let manifests = self.kubernetes.manifests(NAME);
        for (name, content) in manifests.get("ConfigMap", NAME)["data"].as_object().expect("files") {
            self.write(&format!("{NAME}/{name}"), text(content));
        }
        self.manifests = manifests;
        Ok(())
    }

    /// The command of a container in a pod.
    fn container(&self, pod: &Value, container: &Value, node: u32, link: u32) -> Command {
        let directory = |mount: &Value| {
            let volume = items(&pod["spec"]["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            let named = |it: &Value| {
                let names =
                    [&it["configMap"]["name"], &it["secret"]["secretName"], &it["persistentVolumeClaim"]["claimName"]];
                names.into_iter().find_map(Value::as_str).map_or(format!("empty-{link}"), str::to_owned)
            };
            let path = self.path(&volume.map_or(format!("{}-{node}", text(&mount["name"])), named));
            fs::create_dir_all(&path).expect("created");
            (text(&mount["mountPath"]).to_owned(), path.display().to_string())
        };
        let mounts: Vec<_> = items(&container["volumeMounts"]).iter().map(directory).collect();
        let expand = |word: &Value| {
            let parts: Vec<_> =
                text(word).split("$$").map(|part| part.replace("$(NODE_ID)", &node.to_string())).collect();
            let word = mounts.iter().fold(parts.join("$"), |word, (inside, outside)| word.replace(inside, outside));
            assert!(!word.contains("/etc/chronik") && !word.contains("/var/lib/chronik"), "no volume has {word}");
            word
        };
        let mut words = items(&container["command"]).iter().map(expand);
        let mut command = self.network.command(link, words.next().map_or_else(binary, PathBuf::from));
        command.args(words).args(items(&container["args"]).iter().map(expand));
        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                None => expand(&variable["value"]),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => node.to_string(),
                Some("metadata.labels['topology.kubernetes.io/zone']") => format!("zone-{node}"),
                Some("status.hostIP") => self.network.machine().to_string(),
                Some(other) => panic!("the field {other} is unknown"),
            };
            command.env(text(&variable["name"]), value);
        }
        command
    }

    /// Runs the containers of a job's pod, and returns their output.
    pub fn run_job(&mut self, pod: &Value) -> Result<String, String> {
        let link = self.network.add_link();
        let run = |container| said(&self.container(pod, container, 0, link).output().expect("it runs"));
        items(&pod["spec"]["containers"]).iter().map(run).collect()
    }

    /// Starts these pods with new addresses. Those that run are stopped first.
    pub fn start(&mut self, nodes: &[u32]) {
        for &node in nodes {
            self.stop(node);
            let (link, pod) = (self.network.add_link(), self.manifests.pod());
            self.network.set_name(host(node), self.network.pod(link), Instant::now() + self.stale);
            for container in items(&pod["spec"]["initContainers"]) {
                succeeds(&mut self.container(pod, container, node, link));
            }
            let mut broker = self.container(pod, self.manifests.broker(), node, link);
            let process = Process::spawn_with_log(&mut broker, &self.path(&format!("{node}.log"))).expect("it starts");
            self.running.insert(node, (process, link));
            self.forward_node_ports();
        }
    }

    /// A Service without the name of a pod leads to the first one.
    fn forward_node_ports(&self) {
        let forwarded = |service: &Value| {
            let (port, selected) =
                (&service["spec"]["ports"][0], &service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"]);
            let is_selected = |node: &u32| selected.is_null() || *selected == format!("{NAME}-{node}");
            let (_, (_, link)) = self.running.iter().find(|(node, _)| is_selected(node))?;
            let target = SocketAddr::new(self.network.pod(*link), port["targetPort"].as_u64()?.try_into().ok()?);
            Some((port["nodePort"].as_u64()?, target))
        };
        self.network.forward(&self.manifests.0.iter().filter_map(forwarded).collect::<Vec<_>>());
    }

    pub fn stop(&mut self, node: u32) {
        if let Some((process, link)) = self.running.remove(&node) {
            assert!(process.terminate(TIMEOUT).is_some(), "node {node} does not stop");
            self.network.remove_link(link);
        }
    }

    /// Does not wait: without a majority, a node ends only after its time limit.
    pub fn begin_to_stop(&self, node: u32) {
        self.running[&node].0.signal(Signal::TERM);
    }

    /// Ends a pod without a warning, and deletes its volume.
    pub fn lose(&mut self, node: u32) {
        self.running[&node].0.kill();
        self.stop(node);
        fs::remove_dir_all(self.path(&format!("data-{node}"))).expect("removed");
    }

    pub fn has_ended(&self, node: u32) -> bool {
        self.running[&node].0.has_ended()
    }

    pub fn log(&self, node: u32) -> String {
        read_log(&self.path(&format!("{node}.log")), 1 << 20)
    }

    /// Sends a request to the admin port, by the address of the pod.
    pub fn http(&self, node: u32, request: &Request) -> Option<Response> {
        let address = SocketAddr::new(self.network.pod(self.running[&node].1), 9644);
        request.send(address).ok()
    }

    /// The answer of `/cluster`, or null.
    pub fn status(&self, node: u32) -> Value {
        let request = Request::get("/cluster").headers(&format!("Authorization: Bearer {SECRET}"));
        self.http(node, &request).and_then(|answer| serde_json::from_str(&answer.body).ok()).unwrap_or_default()
    }

    /// Whether `livenessProbe` or `readinessProbe` succeeds.
    pub fn passes(&self, node: u32, probe: &str) -> bool {
        let get = &self.manifests.broker()[probe]["httpGet"];
        let port = items(&self.manifests.broker()["ports"]).iter().find(|port| port["name"] == get["port"]);
        assert_eq!(port.expect("the container has the port")["containerPort"], 9644);
        self.http(node, &Request::get(text(&get["path"]))).is_some_and(|answer| answer.status == 200)
    }

    pub fn wait(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        let began = Instant::now();
        while !is_so(self) {
            assert!(began.elapsed() < TIMEOUT, "in vain: {what}");
            std::thread::sleep(Duration::from_millis(200));
            self.network.update_names();
        }
    }

    pub fn wait_until_ready(&mut self, nodes: &[u32]) {
        self.wait(&format!("{nodes:?} are ready"), |pods| {
            nodes.iter().all(|node| pods.passes(*node, "readinessProbe"))
        });
    }

    /// Adds the words of a command of chronik, and the login if the brokers need one.
    pub fn run(&self, mut program: Command, bootstrap: &str, words: &str) -> Result<String, String> {
        program.args(words.split(' ')).current_dir(self.path("")).env("CHRONIK_BOOTSTRAP", bootstrap);
        if self.manifests.key("authorization.enabled").is_some() {
            program.env("CHRONIK_COMMAND_CONFIG", "client/client.properties");
        }
        said(&program.output().expect("it runs"))
    }

    /// Repeats a command in Kubernetes until it succeeds, and returns its output.
    pub fn command(&mut self, node: u32, words: &str) -> String {
        let mut output = Err(String::new());
        self.wait(words, |pods| {
            output = pods.run(Command::new(binary()), &format!("{}:9092", host(node)), words);
            output.as_ref().inspect_err(|why| eprintln!("{words}: {why}")).is_ok()
        });
        output.unwrap_or_default()
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for node in self.running.keys().filter(|_| std::thread::panicking()) {
            eprintln!("-- node {node}:\n{}", read_log(&self.path(&format!("{node}.log")), 8 << 10));
        }
    }
}
