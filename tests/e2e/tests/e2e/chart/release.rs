//! Renders the chart as `helm install` and `helm upgrade` do.

use chronik_e2e::client::{self, cache, is_missing};
use chronik_e2e::debian::succeeds;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The name of the release.
pub const NAME: &str = "c";
/// The only call that asks Kubernetes.
const LOOKUP: &str = r#"(lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name)"#;

pub fn is_unprepared() -> bool {
    is_missing("helm") || is_missing("manifests")
}

/// A file beside this one.
pub fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/chart").join(name)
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
    pub fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }

    pub fn get(&self, kind: &str, name: &str) -> &Value {
        self.find(kind, name).unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// The template of the brokers' pods. A change restarts them.
    pub fn pod(&self) -> &Value {
        &self.get("StatefulSet", NAME)["spec"]["template"]
    }

    pub fn broker(&self) -> &Value {
        &self.pod()["spec"]["containers"][0]
    }

    /// The value that the arguments of the brokers give to a key.
    pub fn key(&self, key: &str) -> Option<&str> {
        items(&self.broker()["args"]).iter().find_map(|word| text(word).strip_prefix(&format!("--set={key}=")))
    }

    pub fn options(&self, node: u32) -> Vec<&str> {
        text(&self.get("ConfigMap", NAME)["data"][format!("node-{node}.options")]).lines().collect()
    }
}

/// A copy of the chart that finds the installed StatefulSet in a file.
pub struct Chart {
    home: TempDir,
    /// The manifests must match the schemas of these versions of Kubernetes.
    pub versions: &'static [&'static str],
}

impl Chart {
    pub fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        succeeds(Command::new("cp").arg("-rL").arg(Self::source().join(".")).arg(home.path()));
        let helpers = home.path().join("templates/_helpers.tpl");
        let original = fs::read_to_string(&helpers).expect("it exists");
        assert!(original.contains(LOOKUP));
        fs::write(helpers, original.replace(LOOKUP, r#"(.Files.Get "installed.json" | fromJson)"#)).expect("written");
        Self { home, versions: &[] }
    }

    fn source() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chronik-api/packaging/helm")
    }

    /// Has the values of the first chart as its defaults, as with `--reuse-values`.
    pub fn with_first_values() -> Self {
        let chart = Self::new();
        fs::copy(file("first-values.yaml"), chart.home.path().join("values.yaml")).expect("copied");
        chart
    }

    /// `values` are those of `--set`, and further options of helm after line ends.
    fn helm(words: &[&str], chart: &Path, values: &str) -> Command {
        let mut helm = Command::new(cache().join("helm/bin/helm"));
        helm.args(words).arg(chart).args(["--kube-version", "1.28.0", "--set", "image=chronik", "--set"]);
        helm.args(values.lines());
        helm
    }

    pub fn lint(values: &str) {
        succeeds(&mut Self::helm(&["lint", "--strict"], &Self::source(), values));
    }

    pub fn install(&self, values: &str) -> Manifests {
        self.upgrade(&Manifests::default(), values)
    }

    pub fn upgrade(&self, installed: &Manifests, values: &str) -> Manifests {
        self.render(installed, values).unwrap_or_else(|why| panic!("{values}: {why}"))
    }

    /// Returns the message of helm if it refuses the values.
    pub fn render(&self, installed: &Manifests, values: &str) -> Result<Manifests, String> {
        let set = installed.find("StatefulSet", NAME);
        fs::write(self.home.path().join("installed.json"), set.map_or("{}".into(), Value::to_string)).expect("written");
        let mut helm = Self::helm(&["template", NAME], self.home.path(), values);
        let output = helm.args(set.map(|_| "--is-upgrade")).output().expect("it runs");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let program = [cache().join("manifests/bin/python"), client::sources().join("python/manifests.py")];
        let mut words = program.map(|path| path.display().to_string()).to_vec();
        words.extend(self.versions.iter().map(|version| (*version).to_owned()));
        let parsed = client::run(&words, &output.stdout);
        assert!(parsed.ok, "{values}: {}", parsed.stderr);
        Ok(Manifests(serde_json::from_str(&parsed.stdout).expect("a list")))
    }
}
