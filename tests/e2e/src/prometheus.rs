//! A Prometheus on loopback that scrapes the nodes of a test, and evaluates the project's alert rules.

use crate::broker::free_port;
use crate::client::{Output, cache, is_missing, run};
use chronik_kit::broker::{Process, read_log};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub const RULES: &str = include_str!("../../../chronik-api/packaging/helm/files/alerts.yml");
/// An alert that is added as the last rule. When it fires for all nodes, the other rules were evaluated with their metrics.
const EVALUATED: &str = "Evaluated";
const TIMEOUT: Duration = Duration::from_secs(120);

/// **Invariant:** the process does not outlive this value.
pub struct Prometheus {
    _process: Process,
    url: String,
    home: TempDir,
}

/// Runs `promtool` with these arguments.
pub fn promtool(words: &[&str]) -> Output {
    let program = cache().join("prometheus/usr/bin/promtool").display().to_string();
    run(&Vec::from_iter([program].into_iter().chain(words.iter().map(ToString::to_string))), b"")
}

impl Prometheus {
    /// Scrapes these admin endpoints as the job `chronik`, and waits until the rules were evaluated for all of them. `None` if
    /// `tests/run` could not prepare Prometheus.
    pub fn start(admins: &[String]) -> Option<Self> {
        if is_missing("prometheus") {
            return None;
        }
        let home = tempfile::Builder::new().prefix("chronik-prometheus-").tempdir().expect("a temporary directory");
        // JSON is YAML.
        let config = json!({
            "global": { "scrape_interval": "2s", "scrape_timeout": "2s", "evaluation_interval": "1s" },
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{ "job_name": "chronik", "static_configs": [{ "targets": admins }] }],
        });
        let rules = format!("{RULES}      - {{ alert: {EVALUATED}, expr: up == 1 }}\n");
        for (file, text) in [("prometheus.yml", config.to_string()), ("alerts.yml", rules)] {
            fs::write(home.path().join(file), text).expect("it is written");
        }
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(cache().join("prometheus/usr/bin/prometheus"));
        command.current_dir(home.path()).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}"));
        let process = Process::spawn_with_log(&mut command, &home.path().join("log"));
        let process = process.expect("Prometheus starts; `tests/e2e/prepare prometheus` installs it");
        let prometheus = Self { _process: process, url: format!("http://{address}"), home };
        let evaluated = format!("ALERTS{{alertname=\"{EVALUATED}\"}}");
        prometheus.wait(&evaluated, |found| found.len() == admins.len());
        Some(prometheus)
    }

    /// The labels and the value of each series of a query.
    pub fn query(&self, query: &str) -> Result<Vec<(Value, f64)>, String> {
        let output = promtool(&["query", "instant", "--format=json", &self.url, query]);
        let series: Vec<Value> = serde_json::from_str(&output.stdout).map_err(|_| output.stderr)?;
        let value = |it: &Value| it["value"][1].as_str().and_then(|text| text.parse().ok()).expect("a number");
        Ok(series.iter().map(|it| (it["metric"].clone(), value(it))).collect())
    }

    /// Repeats a query until its series meet the condition, and returns them.
    pub fn wait(&self, query: &str, is_so: impl Fn(&[(Value, f64)]) -> bool) -> Vec<(Value, f64)> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match self.query(query) {
                Ok(found) if is_so(&found) => return found,
                other => assert!(Instant::now() < end, "{query} returns {other:?}\n{}", self.log()),
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    /// Waits until the conditions of all these alerts are true. The durations that their rules require are ignored.
    pub fn wait_for_alerts(&self, wanted: &[&str]) {
        self.wait_until_alerts(|names| wanted.iter().all(|name| names.contains(name)));
    }

    /// Waits until no alert is pending, except that on free space: the tests do not control the machine's disk.
    pub fn wait_for_no_alert(&self) {
        self.wait_until_alerts(|names| names.iter().all(|name| [EVALUATED, "ChronikDiskNearlyFull"].contains(name)));
    }

    fn wait_until_alerts(&self, is_so: impl Fn(&BTreeSet<&str>) -> bool) {
        self.wait("ALERTS", |found| is_so(&found.iter().filter_map(|(it, _)| it["alertname"].as_str()).collect()));
        let log = self.log();
        assert!(!log.contains("Evaluating rule failed") && !log.contains("Expanding alert template failed"), "{log}");
    }

    fn log(&self) -> String {
        read_log(&self.home.path().join("log"), usize::MAX)
    }
}
