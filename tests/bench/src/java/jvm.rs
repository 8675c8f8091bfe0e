//! The Java process that runs the clients of all turns. Its program is `Clients.java`.

use crate::machine::Window;
use crate::machine::window::Used;
use crate::part::{Part, PartMessage};
use crate::{BenchError, broker};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const NAME: &str = "the Java clients";
const SOURCE: &str = include_str!("Clients.java");
/// The heap and the collector of Kafka's scripts for its tools, numbers with a decimal point, and only errors in the log.
const OPTIONS: [&str; 5] = [
    "-Xmx512m",
    "-XX:+UseG1GC",
    "-Duser.language=en",
    "-Duser.country=US",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];
/// Longer than the client's own limits (`delivery.timeout.ms` is 120 s), so that its error is reported if there is one.
const ANSWER_WITHIN: Duration = Duration::from_secs(180);

pub struct Jvm {
    /// After a failure, its description. A new process would not be warmed up, so none is started.
    part: Result<Part, String>,
    /// The time that the work of an order may take.
    span: Duration,
    /// The name of the client's jar, which has its version.
    pub client: String,
    _source: tempfile::TempDir,
}

/// The result of an order.
pub struct Done<R> {
    pub result: R,
    /// Its processes are those of the broker.
    pub used: Used,
    pub client_cpu_seconds: Option<f64>,
}

pub fn failed(why: impl Into<String>) -> BenchError {
    BenchError::PartFailed { name: NAME, why: why.into() }
}

impl Jvm {
    /// `jars` is a file with a class path.
    pub fn start(jars: &Path, span: Duration) -> Result<Self, BenchError> {
        let class_path = read_class_path(jars)?;
        let home = broker::directory(None)?;
        let path = home.path().join("Clients.java");
        std::fs::write(&path, SOURCE).map_err(|source| BenchError::File {
            doing: "write",
            path: path.clone(),
            source,
        })?;
        let mut java = Command::new("java");
        java.args(OPTIONS).args(["-cp", &class_path]).arg(path);
        let part = Part::spawn(NAME, &mut java).map_err(|why| {
            failed(format!("java cannot be started: {why}. Put a JDK of version 25 or later in PATH"))
        })?;
        let client = jar(&class_path, "kafka-clients-").unwrap_or_default().to_owned();
        Ok(Self { part: Ok(part), span, client, _source: home })
    }

    /// Runs an order, and measures the broker's processes and the clients meanwhile.
    pub fn run<R: DeserializeOwned>(&mut self, order: &Value, pids: &[u32]) -> Result<Done<R>, BenchError> {
        let part = self.part.as_mut().map_err(|why| failed(format!("they have ended after this failure: {why}")))?;
        let done = measure(part, order, pids, ANSWER_WITHIN + self.span);
        done.inspect_err(|why| self.part = Err(why.to_string()))
    }
}

fn measure<R: DeserializeOwned>(
    part: &mut Part,
    order: &Value,
    pids: &[u32],
    within: Duration,
) -> Result<Done<R>, BenchError> {
    part.order(order)?;
    let PartMessage::Begun = part.next_message::<R>(within)? else {
        return Err(failed("they have sent results before the measurement began"));
    };
    let window = Window::open(&[pids, &[part.pid()]].concat());
    let PartMessage::Ended(result) = part.next_message(within)? else {
        return Err(failed("they have sent no results after the measurement began"));
    };
    let mut used = window.close();
    let client_cpu_seconds = used.processes.pop().flatten().map(|spent| spent.cpu_seconds);
    Ok(Done { result, used, client_cpu_seconds })
}

pub fn read_class_path(jars: &Path) -> Result<String, BenchError> {
    let text = std::fs::read_to_string(jars);
    let text = text.map_err(|source| BenchError::File { doing: "read", path: jars.to_owned(), source })?;
    match jar(text.trim(), "kafka-tools-") {
        Some(_) => Ok(text.trim().to_owned()),
        None => Err(failed(format!(
            "the class path in {} has no kafka-tools jar that exists. Give --jars the file that tests/bench/kafka prints; \
             if this is that file, delete it, and the script creates it again",
            jars.display()
        ))),
    }
}

/// The name of an existing jar that has a version after this prefix.
fn jar<'a>(class_path: &'a str, prefix: &str) -> Option<&'a str> {
    let mut names = class_path
        .split(':')
        .map(Path::new)
        .filter(|path| path.is_file())
        .filter_map(|path| path.file_stem()?.to_str());
    names.find(|name| name.strip_prefix(prefix).is_some_and(|version| version.starts_with(char::is_numeric)))
}
