//! Client programs in other languages. All have the same commands, which `clients/python/common.py` describes.
//!
//! `tests/run` prepares the programs under `.cache`. Those that it cannot prepare on this machine are listed in
//! `CHRONIK_E2E_WITHOUT`, after a message. If any other program is missing, the test that needs it fails.

use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, kill_process, pidfd_getfd, pidfd_open};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

/// Much longer than any command or event takes, so that only a program that hangs exceeds it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Every client program that writes and reads.
pub const ALL: [&str; 8] =
    ["librdkafka", "confluent-kafka", "kafka-python", "aiokafka", "kafkajs", "franz-go", "sarama", "java"];

/// Further libraries and earlier releases, of which the tests use only the command `read`.
pub const READERS: [&str; 4] = ["kafka-go", "platformatic", "sarama-1.43", "java-2.8"];

/// The programs that could be prepared on this machine.
pub fn all() -> Vec<Client> {
    ALL.into_iter().filter_map(client).collect()
}

#[derive(Clone, Debug)]
pub struct Client {
    pub name: &'static str,
    words: Vec<String>,
    node_path: PathBuf,
}

/// The folder with this crate's sources.
pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients")
}

/// The folder for what `tests/run` prepares.
pub fn cache() -> PathBuf {
    std::env::var_os("CHRONIK_E2E_CACHE")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join(".cache"), PathBuf::from)
}

/// True if `tests/run` reported that it could not prepare this program.
pub fn is_missing(name: &str) -> bool {
    let without = std::env::var("CHRONIK_E2E_WITHOUT").unwrap_or_default();
    // The name that `prepare` has for it.
    let tool = match name {
        "confluent-kafka" | "kafka-python" | "aiokafka" => "python",
        "kafkajs" => "node",
        "franz-go" | "kafka-go" | "sarama" => "go",
        "sarama-1.43" => "sarama_1_43",
        "java-2.8" => "java_2_8",
        "quix-streams" => "quix",
        other => other,
    };
    let missing = without.split_whitespace().any(|word| word == tool);
    if missing {
        eprintln!("NOT RUN: {name} could not be prepared here");
    }
    missing
}

/// A prepared client. `None` if `tests/run` reported that it could not prepare it on this machine.
pub fn client(name: &'static str) -> Option<Client> {
    if is_missing(name) {
        return None;
    }
    let path = |path: PathBuf| {
        assert!(path.exists(), "{name} is not prepared ({} is missing): ./tests/run does that", path.display());
        path.display().to_string()
    };
    let python = |file: &str| vec![path(cache().join("python/bin/python")), path(sources().join("python").join(file))];
    let words = match name {
        "librdkafka" => vec![path(beside_tests("librdkafka-client"))],
        "confluent-kafka" => python("confluent_client.py"),
        "kafka-python" => python("kafka_python_client.py"),
        "aiokafka" => python("aiokafka_client.py"),
        // Its release of confluent-kafka is an earlier one.
        "quix-streams" => vec![path(cache().join("quix/bin/python")), path(sources().join("python/quix_client.py"))],
        "kafkajs" => {
            path(cache().join("node/node_modules/kafkajs"));
            vec!["node".into(), path(sources().join("node/kafkajs_client.js"))]
        }
        "franz-go" => vec![path(cache().join("go/franzgo"))],
        "sarama" => vec![path(cache().join("go/saramago"))],
        "sarama-1.43" => vec![path(cache().join("go/sarama-1.43"))],
        "kafka-go" => vec![path(cache().join("go/kafkago"))],
        "platformatic" => {
            path(cache().join("platformatic/node_modules/@platformatic/kafka"));
            vec!["node".into(), path(sources().join("platformatic/client.js"))]
        }
        "java-2.8" => java_with("java_2_8", "chronik.e2e.Reads"),
        "java" => java("chronik.e2e.JavaClient"),
        "flink" => java_with("flink", "chronik.e2e.flink.WordCount"),
        "iceberg" => java_with("iceberg", "chronik.e2e.iceberg.Rows"),
        "faust" => vec![path(cache().join("faust/bin/python")), path(sources().join("python/faust_client.py"))],
        _ => panic!("no such client: {name}"),
    };
    let packages = if name == "platformatic" { name } else { "node" };
    Some(Client { name, words, node_path: cache().join(packages).join("node_modules") })
}

/// The command line of a Java class on the prepared class path. `CHRONIK_E2E_JAVA_LOG` is the log level ("error",
/// "warn" or "info", default "error"); the log is printed when a test fails.
pub fn java(class: &str) -> Vec<String> {
    java_with("java", class)
}

/// As [`java`], with the class path that was prepared for this client.
pub fn java_with(client: &str, class: &str) -> Vec<String> {
    let path = cache().join(client);
    let jars = std::fs::read_to_string(path.join("classpath.txt"))
        .unwrap_or_else(|_| panic!("{client} is not prepared: ./tests/run does that"));
    // The archive of classes is valid only if the class path begins with the jars.
    let class_path = format!("{}:{}", jars.trim(), path.join("classes").display());
    // These programs run briefly. They start fastest with the C1 compiler and the serial collector.
    let options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"];
    let log_level = std::env::var("CHRONIK_E2E_JAVA_LOG").unwrap_or_else(|_| "error".into());
    let mut words = vec!["java".to_string()];
    words.extend(options.map(String::from));
    // The JVM logs to standard output by default, for example about the archive when it runs a source file.
    words.extend(["-Xlog:disable", "-Xlog:all=warning:stderr"].map(String::from));
    let archive = Some(path.join("classes.jsa")).filter(|archive| archive.exists());
    words.extend(archive.map(|archive| format!("-XX:SharedArchiveFile={}", archive.display())));
    words.push(format!("-Dorg.slf4j.simpleLogger.defaultLogLevel={log_level}"));
    words.extend(["-cp".into(), class_path, class.into()]);
    words
}

fn beside_tests(name: &str) -> PathBuf {
    chronik_kit::built::profile().join(name)
}

/// The output of a program that has ended.
#[derive(Debug)]
pub struct Output {
    pub ok: bool,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a program until it ends, with `input` on its standard input.
pub fn run(words: &[String], input: &[u8]) -> Output {
    let mut command = Command::new(&words[0]);
    // Cargo sets it, and kcat would find the librdkafka of these tests there, which has no TLS.
    command.args(&words[1..]).env_remove("LD_LIBRARY_PATH");
    finish(&words.join(" "), command, input)
}

/// Runs a command of `chronik` as a client of this broker. Returns its output, and panics if it fails.
pub fn chronik(bootstrap: &str, words: &[&str], input: &str) -> String {
    let mut command = Command::new(crate::broker::binary());
    command.args(words).args(["--bootstrap", bootstrap]);
    let output = finish(&words.join(" "), command, input.as_bytes());
    assert!(output.ok, "chronik {words:?} at {bootstrap}: {}", output.stderr);
    output.stdout
}

/// All values of a topic, a line each.
pub fn values(bootstrap: &str, topic: &str) -> String {
    chronik(bootstrap, &["consume", topic, "--from-beginning", "--exit-at-end"], "")
}

fn finish(what: &str, mut command: Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{what}: {error}"));
    let read = |stream: Option<Box<dyn Read + Send>>| {
        let mut stream = stream.expect("piped above");
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = stream.read_to_end(&mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        })
    };
    let stdout = read(child.stdout.take().map(|s| Box::new(s) as _));
    let stderr = read(child.stderr.take().map(|s| Box::new(s) as _));
    // The write fails if the program ends early. Its output shows the reason.
    let _ = child.stdin.take().expect("piped above").write_all(input);
    let end = Instant::now() + TIMEOUT;
    let ok = loop {
        if let Some(status) = child.try_wait().expect("the child's status") {
            break status.success();
        }
        if Instant::now() > end {
            let _ = child.kill();
            let _ = child.wait();
            let (out, err) = (stdout.join().unwrap_or_default(), stderr.join().unwrap_or_default());
            panic!("{what}: does not end\n{out}\n{err}");
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    Output { ok, stdout: stdout.join().unwrap_or_default(), stderr: stderr.join().unwrap_or_default() }
}

impl Client {
    fn command(&self, command: &str, bootstrap: &str, options: &[(&str, &str)]) -> Command {
        let mut program = Command::new(&self.words[0]);
        program.args(&self.words[1..]).arg(command).arg("--bootstrap").arg(bootstrap);
        for (name, value) in options {
            program.arg(format!("--{name}")).arg(value);
        }
        program.env("NODE_PATH", &self.node_path).env("PYTHONDONTWRITEBYTECODE", "1");
        program
    }

    /// Runs a command that may fail, until it ends.
    pub fn attempt(&self, command: &str, bootstrap: &str, options: &[(&str, &str)]) -> Output {
        finish(&format!("{} {command} {options:?}", self.name), self.command(command, bootstrap, options), b"")
    }

    /// Runs a command until it ends and returns its lines of output, one JSON object each.
    pub fn run(&self, command: &str, bootstrap: &str, options: &[(&str, &str)]) -> Vec<Value> {
        let what = format!("{} {command} {options:?}", self.name);
        let output = self.attempt(command, bootstrap, options);
        assert!(output.ok, "{what} failed:\n{}\n{}", output.stdout, output.stderr);
        output
            .stdout
            .lines()
            .map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{what} printed {line:?}")))
            .collect()
    }

    /// Starts a command that runs until [`Running::leave`].
    pub fn start(&self, command: &str, bootstrap: &str, options: &[(&str, &str)]) -> Running {
        Running::start(format!("{} {command}", self.name), self.command(command, bootstrap, options), |event| event)
    }
}

#[derive(Default)]
struct ProgramOutput {
    state: Mutex<Lines>,
    more: Condvar,
}

#[derive(Default)]
struct Lines {
    events: Vec<Value>,
    /// When each event was read.
    times: Vec<Instant>,
    /// A member's partitions after these events.
    held: Option<BTreeSet<(String, i64)>>,
    other_output: String,
    ended: bool,
}

impl ProgramOutput {
    fn follow(
        self: Arc<Self>,
        stream: impl Read + Send + 'static,
        is_output: bool,
        mut translate: impl FnMut(Value) -> Value + Send + 'static,
    ) -> JoinHandle<()> {
        std::thread::spawn(move || {
            for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).into_owned();
                let event = serde_json::from_str(&line).ok().filter(|_| is_output).map(&mut translate);
                let mut state = self.state.lock().expect("the mutex is not poisoned");
                match event {
                    Some(event) => {
                        update_assignment(&mut state.held, &event);
                        state.events.push(event);
                        state.times.push(Instant::now());
                    }
                    None => state.other_output.push_str(&(line + "\n")),
                }
                self.more.notify_all();
            }
            if is_output {
                self.state.lock().expect("the mutex is not poisoned").ended = true;
                self.more.notify_all();
            }
        })
    }
}

/// A running client program.
pub struct Running {
    pub name: String,
    process: Child,
    input: Option<ChildStdin>,
    output: Arc<ProgramOutput>,
    readers: Vec<JoinHandle<()>>,
}

impl Running {
    /// Starts a program that prints JSON objects. `translate` makes events of them.
    pub fn start(name: String, mut program: Command, translate: impl FnMut(Value) -> Value + Send + 'static) -> Self {
        program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = program.spawn().unwrap_or_else(|error| panic!("{name}: {error}"));
        let output = Arc::new(ProgramOutput::default());
        let (out, err) = (process.stdout.take().expect("piped above"), process.stderr.take().expect("piped above"));
        let readers = vec![output.clone().follow(out, true, translate), output.clone().follow(err, false, |line| line)];
        Running { input: process.stdin.take(), name, process, output, readers }
    }

    /// Writes a line to the program's standard input.
    pub fn send(&self, line: &str) {
        let mut input = self.input.as_ref().expect("the program has not left");
        input.write_all(format!("{line}\n").as_bytes()).expect("the program runs");
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("the program runs");
    }

    /// Closes all TCP connections of the program, as a firewall or a proxy may do.
    pub fn close_connections(&self) {
        let process = pidfd_open(Pid::from_child(&self.process), PidfdFlags::empty()).expect("the program runs");
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.process.id())).expect("the program runs");
        let numbers = descriptors.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let copies = numbers.filter_map(|number| pidfd_getfd(&process, number, PidfdGetfdFlags::empty()).ok());
        // Other descriptors have no IP address at their other end.
        let connections = copies.map(TcpStream::from).filter(|socket| socket.peer_addr().is_ok());
        let closed = connections.filter(|socket| socket.shutdown(Shutdown::Both).is_ok()).count();
        assert!(closed > 0, "{}: no connection was closed", self.name);
    }

    /// Waits until `look` finds something in the program's output so far, and returns it.
    pub fn wait_for<T>(&self, what: &str, mut look: impl FnMut(&[Value]) -> Option<T>) -> T {
        self.wait_for_lines(what, |lines| look(&lines.events))
    }

    /// Like [`Running::wait_for`], but `look` gets each event once. The program's output is not read while `look` runs, so
    /// repeated searches of many events would slow the program down.
    fn wait_for_event(&self, what: &str, mut from: usize, mut look: impl FnMut(&Value) -> bool) {
        self.wait_for(what, |events| {
            events[std::mem::replace(&mut from, events.len())..].iter().any(&mut look).then_some(())
        });
    }

    fn wait_for_lines<T>(&self, what: &str, mut look: impl FnMut(&Lines) -> Option<T>) -> T {
        let end = Instant::now() + TIMEOUT;
        let mut state = self.output.state.lock().expect("the mutex is not poisoned");
        loop {
            if let Some(found) = look(&state) {
                return found;
            }
            if state.ended || Instant::now() > end {
                let tail = &state.events[state.events.len().saturating_sub(40)..];
                let tail: Vec<_> = tail.iter().map(Value::to_string).collect();
                let (name, other_output) = (&self.name, state.other_output.clone());
                drop(state);
                panic!("{name}: ended or timed out while waiting for {what}\n{}\n{other_output}", tail.join("\n"));
            }
            state =
                self.output.more.wait_timeout(state, Duration::from_millis(200)).expect("the mutex is not poisoned").0;
        }
    }

    /// Waits for a further event of this kind from each partition; a record must have been written after this call. Returns the
    /// times and partitions of all events of the kind.
    pub fn wait_for_each_partition(&self, kind: &str, partitions: i32) -> Vec<(Instant, i32)> {
        let partition =
            |event: &Value| i32::try_from(event["partition"].as_i64().filter(|_| event["event"] == kind)?).ok();
        let (from, mut missing) = (self.read_events(<[Value]>::len), (0..partitions).collect::<BTreeSet<_>>());
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
        let is_new = |event: &Value| event["timestamp"].as_u64().is_none_or(|written| u128::from(written) >= now);
        self.wait_for_event("an event from each partition", from, |event| {
            is_new(event) && partition(event).is_some_and(|one| missing.remove(&one)) && missing.is_empty()
        });
        let state = self.output.state.lock().expect("the mutex is not poisoned");
        state.times.iter().zip(&state.events).filter_map(|(at, event)| Some((*at, partition(event)?))).collect()
    }

    /// Whether the program has closed its standard output, and all its events were read.
    pub fn has_ended(&self) -> bool {
        self.output.state.lock().expect("the mutex is not poisoned").ended
    }

    /// Waits until the program exits, and returns whether its exit code is 0.
    pub fn succeeds(&mut self) -> bool {
        self.process.wait().is_ok_and(|status| status.success())
    }

    /// Kills the program, and returns what it has printed besides events.
    pub fn into_messages(mut self) -> String {
        self.end(true);
        self.output.state.lock().expect("the mutex is not poisoned").other_output.clone()
    }

    pub fn events(&self) -> Vec<Value> {
        self.read_events(<[Value]>::to_vec)
    }

    /// Passes the events so far to `read`, without a copy.
    pub fn read_events<T>(&self, read: impl FnOnce(&[Value]) -> T) -> T {
        read(&self.output.state.lock().expect("the mutex is not poisoned").events)
    }

    /// Waits until the member's newest assignment has this many partitions, and returns them.
    pub fn wait_for_partitions(&self, count: usize) -> BTreeSet<(String, i64)> {
        self.wait_for_lines(&format!("{count} partitions"), |lines| {
            lines.held.clone().filter(|held| held.len() == count)
        })
    }

    /// The member's current partitions.
    pub fn partitions(&self) -> BTreeSet<(String, i64)> {
        self.output.state.lock().expect("the mutex is not poisoned").held.clone().unwrap_or_default()
    }

    /// Makes a group member leave, and waits until it has left.
    pub fn leave(mut self) -> Vec<Value> {
        let mut input = self.input.take().expect("leave is sent once");
        let _ = input.write_all(b"leave\n");
        drop(input);
        self.wait_for_event("the member to leave", 0, |event| event["event"] == "left");
        self.end(false)
    }

    /// Waits until the program ends by itself.
    pub fn finish(mut self) -> Vec<Value> {
        self.input = None;
        self.wait_for_event("the end", 0, |event| event["event"] == "produced");
        self.end(false)
    }

    /// Kills a member, so that it does not leave its group.
    pub fn kill(mut self) -> Vec<Value> {
        self.end(true)
    }

    fn end(&mut self, at_once: bool) -> Vec<Value> {
        let end = Instant::now() + Duration::from_secs(20);
        while !at_once && Instant::now() < end && matches!(self.process.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
        for reader in self.readers.drain(..) {
            let _ = reader.join();
        }
        self.events()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end(true);
        if std::thread::panicking() {
            let state = self.output.state.lock().expect("the mutex is not poisoned");
            let tail: Vec<_> = state.events.iter().rev().take(12).rev().map(Value::to_string).collect();
            eprintln!("-- {}:\n{}\n{}", self.name, tail.join("\n"), state.other_output);
        }
    }
}

/// Updates a member's partitions. An "assigned" event lists the complete assignment. A "revoked" event removes partitions,
/// and not every client sends another "assigned" event after it.
fn update_assignment(held: &mut Option<BTreeSet<(String, i64)>>, event: &Value) {
    let pairs = event["partitions"].as_array().into_iter().flatten();
    let named = pairs.filter_map(|pair| Some((pair[0].as_str()?.to_string(), pair[1].as_i64()?)));
    match (event["event"].as_str(), held) {
        (Some("assigned"), held) => *held = Some(named.collect()),
        (Some("revoked"), Some(held)) => named.for_each(|one| _ = held.remove(&one)),
        _ => {}
    }
}
