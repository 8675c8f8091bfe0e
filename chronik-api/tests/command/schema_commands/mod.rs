//! `chronik schema`, and the commands that read and write records with schemas.
//!
//! [`subjects`], [`records`], [`copies`]: the tests. [`other`]: a registry that differs from chronik's as other products do.

mod copies;
mod other;
mod records;
mod subjects;

use crate::command_line::directory;
use crate::executable::Broker;
use chronik_kit::http::Request;
use serde_json::Value;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

const SIZE: &str = r#"{"type":"enum","name":"Size","symbols":["S","L"]}"#;

/// An Avro record with the field `id`, and these.
fn order(more_fields: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"id","type":"long"}}{more_fields}]}}"#)
}

/// The arguments are separated by spaces.
fn chronik(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chronik"));
    command.args(line.split(' ')).current_dir(dir).env_clear();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A command that has ended.
#[derive(Debug)]
struct Ran {
    code: Option<i32>,
    out: Vec<u8>,
    errors: String,
}

impl Ran {
    fn of(command: &mut Command, input: &[u8]) -> Self {
        let mut child = command.spawn().expect("it starts");
        // The command may end without reading.
        let _ = child.stdin.take().expect("piped").write_all(input);
        let output = child.wait_with_output().expect("it ends");
        Self { code: output.status.code(), out: output.stdout, errors: String::from_utf8_lossy(&output.stderr).into() }
    }

    /// Checks the exit code and a part of all output, and returns standard output.
    #[track_caller]
    fn ends(&self, code: i32, part: &str) -> String {
        let out = String::from_utf8_lossy(&self.out).into_owned();
        let is_right = self.code == Some(code) && (out.contains(part) || self.errors.contains(part));
        assert!(is_right, "expected {code} and {part:?}, got {:?}:\n{out}\n{}", self.code, self.errors);
        out
    }

    #[track_caller]
    fn ok(&self) -> String {
        self.ends(0, "")
    }

    #[track_caller]
    fn json(&self, code: i32) -> Value {
        serde_json::from_str(&self.ends(code, "")).expect("JSON")
    }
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
        let mut command = chronik(self.home.path(), line);
        Ran::of(command.env("CHRONIK_BOOTSTRAP", self.broker.address.to_string()), input.as_ref())
    }

    fn run(&self, line: &str) -> Ran {
        self.pipe(line, "")
    }

    /// `subject` may be followed by options. Returns the id.
    #[track_caller]
    fn register(&self, subject: &str, text: &str) -> i64 {
        self.pipe(&format!("schema register {subject} - --json"), text).json(0)["id"].as_i64().expect("an id")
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
