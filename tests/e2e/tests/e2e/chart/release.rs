//! Renders the chart without Kubernetes.

use chronik_e2e::client::{self, cache, is_missing};
use chronik_e2e::debian::succeeds;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The name of the release.
pub const NAME: &str = "c";

pub fn is_unprepared() -> bool {
    is_missing("helm") || is_missing("manifests")
}

/// Values that render every template.
pub fn all_values() -> String {
    format!("grow=false\n--values={}/tests/e2e/chart/all-values.yaml", env!("CARGO_MANIFEST_DIR"))
}

/// The standard output of a command, or its standard error if it fails.
pub fn stdout(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("it runs");
    let read = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(read(&output.stdout)) } else { Err(read(&output.stderr)) }
}

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

/// The objects of a release.
#[derive(Debug, Default, PartialEq)]
pub struct Manifests(pub Vec<Value>);

impl Manifests {
    /// Panics unless the objects match the schemas of these versions of Kubernetes.
    pub fn parse(yaml: &str, versions: &[&str]) -> Self {
        let program = [cache().join("manifests/bin/python"), client::sources().join("python/manifests.py")];
        let mut words = program.map(|path| path.display().to_string()).to_vec();
        words.extend(versions.iter().map(|version| (*version).to_owned()));
        let parsed = client::run(&words, yaml.as_bytes());
        assert!(parsed.ok, "{}", parsed.stderr);
        Self(serde_json::from_str(&parsed.stdout).expect("a list"))
    }

    pub fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }

    pub fn get(&self, kind: &str, name: &str) -> &Value {
        self.find(kind, name).unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    pub fn brokers(&self) -> &Value {
        self.0.iter().find(|object| object["kind"] == "StatefulSet").expect("a StatefulSet")
    }

    /// The template of the brokers' pods. A change restarts them.
    pub fn pod(&self) -> &Value {
        &self.brokers()["spec"]["template"]
    }

    pub fn broker(&self) -> &Value {
        &self.pod()["spec"]["containers"][0]
    }

    /// The value that the arguments of the brokers give to a key.
    pub fn key(&self, key: &str) -> Option<&str> {
        items(&self.broker()["args"]).iter().find_map(|word| text(word).strip_prefix(&format!("--set={key}=")))
    }

    /// The defaults for replicas and for those in sync, like "32". Each is "-" if the chart does not set it.
    pub fn replicas(&self) -> String {
        ["topics.default_replication_factor", "topics.min_insync_replicas"]
            .map(|key| self.key(key).unwrap_or("-"))
            .concat()
    }

    pub fn options(&self, node: u32) -> Vec<&str> {
        text(&self.get("ConfigMap", NAME)["data"][format!("node-{node}.options")]).lines().collect()
    }
}

pub struct Chart {
    pub path: PathBuf,
    /// The manifests must match the schemas of these versions of Kubernetes.
    pub versions: &'static [&'static str],
}

impl Chart {
    pub fn new() -> Self {
        Self { path: Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chronik-api/packaging/helm"), versions: &[] }
    }

    pub fn released(commit: &str) -> Self {
        Self { path: cache().join("charts").join(commit), versions: &[] }
    }

    /// `values` are those of `--set`, and further options of helm after line ends.
    pub fn add_to(&self, helm: &mut Command, values: &str) {
        // Released charts lack the value, and an upgrade does not need it.
        let is_new = !self.path.starts_with(cache()) && !values.contains("--reuse-values");
        let open = if is_new { ",allowWithoutFirstUser=true" } else { "" };
        helm.arg(&self.path).args(["--set", &format!("image=chronik{open}"), "--set"]).args(values.lines());
    }

    fn helm(&self, words: &[&str], values: &str) -> Command {
        let mut helm = Command::new(cache().join("helm/bin/helm"));
        self.add_to(helm.args(words).args(["--kube-version", "1.28.0", "--namespace", "default"]), values);
        helm
    }

    pub fn lint(&self, values: &str) {
        succeeds(&mut self.helm(&["lint", "--strict"], values));
    }

    pub fn install(&self, values: &str) -> Manifests {
        self.render(values).unwrap_or_else(|why| panic!("{values}: {why}"))
    }

    /// Returns the message of helm if it refuses the values.
    pub fn render(&self, values: &str) -> Result<Manifests, String> {
        Ok(Manifests::parse(&stdout(&mut self.helm(&["template", NAME], values))?, self.versions))
    }
}
