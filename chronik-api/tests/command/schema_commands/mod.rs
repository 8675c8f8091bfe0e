//! `chronik schema`, and the commands that read and write records with schemas.
//!
//! [`subjects`], [`records`], [`copies`]: the tests. [`other`]: a registry that differs from chronik's as other products do.

mod copies;
mod other;
mod records;
mod subjects;

use crate::command_line::directory;
use crate::executable::{Broker, Ran, Run, bare};
use chronik_kit::http::Request;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

const SIZE: &str = r#"{"type":"enum","name":"Size","symbols":["S","L"]}"#;

/// An Avro record with the field `id`, and these.
fn order(more_fields: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"id","type":"long"}}{more_fields}]}}"#)
}

/// The arguments are separated by spaces.
fn chronik(dir: &Path, line: &str) -> Command {
    let mut command = bare(dir, line.split(' '));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A broker with a registry, and a directory for files.
struct Site {
    home: tempfile::TempDir,
    broker: Broker,
    /// The address of the registry.
    http: String,
}

impl Site {
    fn start() -> Self {
        let (home, http) =
            (directory(), format!("127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port")));
        let settings = [&format!("registry.listen={http}"), "groups.initial_rebalance_delay_ms=0"];
        Self { broker: Broker::start(home.path(), &settings), home, http }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.home.path().join(name), content).expect("written");
    }

    /// Runs a command with this broker as its cluster.
    fn pipe(&self, line: &str, input: impl AsRef<[u8]>) -> Ran {
        chronik(self.home.path(), line).env("CHRONIK_BOOTSTRAP", self.broker.address.to_string()).offer(input)
    }

    fn run(&self, line: &str) -> Ran {
        self.pipe(line, "")
    }

    /// `subject` may be followed by options. Returns the id.
    #[track_caller]
    fn register(&self, subject: &str, text: &str) -> i64 {
        self.pipe(&format!("schema register {subject} - --json"), text).ok().json()["id"].as_i64().expect("an id")
    }

    /// Asks the registry without the commands.
    #[track_caller]
    fn ask(&self, method_and_path: &str, body: Value) -> Value {
        let request = Request::new(method_and_path);
        let request = if body.is_null() { request } else { request.json(&body.to_string()) };
        serde_json::from_str(&request.send(&self.http).expect("a response").body).expect("JSON")
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ask(&format!("GET {path}"), Value::Null)
    }
}
