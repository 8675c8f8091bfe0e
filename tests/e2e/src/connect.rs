//! A distributed worker of Kafka Connect, and the configuration of the connector `chronik.e2e.LinesConnector`.

use crate::broker::free_port;
use crate::client::java_with;
use crate::cluster::Cluster;
use chronik_kit::http::Request;
use chronik_kit::wait::Wait;
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Much longer than any step takes, so that only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The topics in which workers keep configurations, offsets and states.
pub const OWN_TOPICS: [&str; 3] = ["connect-configs", "connect-offsets", "connect-status"];

/// Waits until `look` finds something, and returns it.
pub fn wait<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    Wait::at_most(TIMEOUT).pause_ms(100).until(what, look)
}

fn spawn(command: &[String], log: &Path) -> Child {
    let output = File::options().create(true).append(true).open(log).expect("the log's file");
    Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::null())
        .stdout(output.try_clone().expect("a second handle"))
        .stderr(output)
        .spawn()
        .expect("it starts")
}

/// A worker process. It ends with this value.
pub struct Worker {
    command: Vec<String>,
    process: Child,
    port: u16,
    log: PathBuf,
}

impl Worker {
    /// Starts a worker with more settings, and waits until it serves.
    pub fn start(cluster: &Cluster, name: &str, more: &[&str]) -> Self {
        Self::start_with("java", cluster, name, more)
    }

    /// As [`Worker::start`], with the release of Connect and the connectors that were prepared for this client.
    pub fn start_with(client: &str, cluster: &Cluster, name: &str, more: &[&str]) -> Self {
        let port = free_port();
        let (config, log) = (cluster.home().join(format!("{name}.properties")), cluster.home().join(name));
        let [configs, offsets, status] = OWN_TOPICS;
        let properties = format!(
            "bootstrap.servers={}\ngroup.id=connect\nlisteners=HTTP://127.0.0.1:{port}\nplugin.discovery=only_scan\n\
             config.storage.topic={configs}\noffset.storage.topic={offsets}\nstatus.storage.topic={status}\n\
             offset.storage.partitions=1\nstatus.storage.partitions=1\noffset.flush.interval.ms=100\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\n{}\n",
            cluster.bootstrap(),
            more.join("\n")
        );
        std::fs::write(&config, properties).expect("written");
        let mut command = java_with(client, "org.apache.kafka.connect.cli.ConnectDistributed");
        command.push(config.display().to_string());
        let mut worker = Self { process: spawn(&command, &log), command, port, log };
        worker.wait_until_ready();
        worker
    }

    fn wait_until_ready(&mut self) {
        wait("the worker", || {
            assert!(self.process.try_wait().is_ok_and(|ended| ended.is_none()), "the worker has ended");
            self.ask("GET", "/connectors", "").filter(|(status, _)| *status == 200)
        });
    }

    /// The status and the JSON of an answer; `None` if the worker does not answer.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Option<(u16, Value)> {
        let request = Request::new(&format!("{method} {path}")).json(body).timeout(TIMEOUT);
        let answer = request.send(("127.0.0.1", self.port)).ok()?;
        Some((answer.status, serde_json::from_str(&answer.body).unwrap_or_default()))
    }

    /// Sends a request until it is accepted. A worker refuses some while its group rebalances.
    pub fn accepts(&self, method: &str, path: &str, body: &str) -> Value {
        wait(path, || self.ask(method, path, body).filter(|(status, _)| (200..300).contains(status))).1
    }

    /// `kill -9`, and starts the worker again.
    pub fn kill_and_restart(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("its status");
        self.process = spawn(&self.command, &self.log);
        self.wait_until_ready();
    }

    /// Sends SIGTERM and waits until the worker has ended.
    pub fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        wait("the worker's end", || self.process.try_wait().expect("its status"));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let log = std::fs::read(&self.log).unwrap_or_default();
            eprintln!("-- the worker's log:\n{}", String::from_utf8_lossy(&log[log.len().saturating_sub(8_192)..]));
        }
    }
}

/// The records of a topic's only partition. A missing key or value is empty.
pub fn read(cluster: &Cluster, topic: &str) -> Vec<(String, String)> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap()).set("group.id", "reader").set("enable.partition.eof", "true");
    let consumer: BaseConsumer = config.set("enable.auto.commit", "false").create().expect("a consumer");
    let mut from = TopicPartitionList::new();
    from.add_partition_offset(topic, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&from).expect("assigned");
    let (mut all, began) = (Vec::new(), Instant::now());
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    loop {
        assert!(began.elapsed() < TIMEOUT, "{topic} cannot be read to its end");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => all.push((text(message.key()), text(message.payload()))),
            Some(Err(KafkaError::PartitionEOF(_))) => return all,
            // The topic may not exist yet.
            Some(Err(_)) | None => {}
        }
    }
}

/// The configuration of a connector that writes the lines of a file to the topic `lines`.
pub fn lines_connector(file: &Path, batch: usize) -> Value {
    json!({
        "connector.class": "chronik.e2e.LinesConnector", "tasks.max": "1",
        "topic": "lines", "file": file, "batch": batch.to_string(), "name": "files",
    })
}

/// Appends numbered lines to a file.
pub fn append(file: &Path, lines: std::ops::Range<usize>) {
    let mut file = File::options().create(true).append(true).open(file).expect("a file");
    lines.for_each(|number| writeln!(file, "line {number}").expect("written"));
}
