//! `chronik mirror` between two brokers.

mod checks;
mod copying;
mod differences;
mod extras;
mod features;
mod following;
mod returning;
mod schemas;
mod status;
mod switching;

use crate::broker::{Client, Running};
use crate::executable::{Ran, Run, TIMEOUT, bare, program};
use bytes::Bytes;
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::leaders::Led;
use chronik_client::{Isolation, LATEST};
use chronik_core::batch::Batch;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::partition::mirrored::State;
use chronik_kit::broker::{Process, read_log};
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Settings with which everybody may do everything, until a rule says otherwise. The tests' clients are no super users.
const WITH_ACLS: [&str; 3] = [
    "authorization.enabled=true",
    "authorization.allow_everyone_if_no_acl_found=true",
    "authorization.super_users=User:admin",
];

const SUPER_USER: [&str; 2] = ["authorization.enabled=true", "authorization.super_users=User:ANONYMOUS"];

/// Waits for a condition, and returns its value.
#[track_caller]
fn until<T>(what: &str, found: impl FnMut() -> Option<T>) -> T {
    Wait::at_most(TIMEOUT).until(what, found)
}

/// A broker in its own process. It keeps its address and its files when it is started again.
struct Side {
    home: tempfile::TempDir,
    address: SocketAddr,
    settings: Vec<String>,
    process: Process,
}

impl Side {
    fn start(settings: &[&str]) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let address = SocketAddr::from(([127, 0, 0, 1], chronik_kit::ports::free_port().expect("a free port")));
        let listen = format!("kafka.listen={address}");
        let own =
            [&listen, "admin.enabled=false", "topics.durability=replicated", "groups.initial_rebalance_delay_ms=0"];
        let settings: Vec<String> = own.iter().chain(settings).map(|it| it.to_string()).collect();
        Self { process: Self::serve(home.path(), &settings), home, address, settings }
    }

    fn serve(home: &Path, settings: &[String]) -> Process {
        let mut command = program();
        let argument = |it: &String| if it.starts_with("--") { it.clone() } else { format!("--set={it}") };
        command.arg("serve").args(settings.iter().map(argument));
        let log = home.join("broker.log");
        let errors = std::fs::File::create(&log).expect("a file");
        let process = Process::spawn(command.current_dir(home).env_clear().stdout(Stdio::piped()).stderr(errors));
        let process = process.expect("it starts");
        let greeting = process.read_until(|line| line.trim().starts_with("kafka "));
        assert!(greeting.is_ok(), "{}", read_log(&log, 4_000));
        process
    }

    /// Kills the broker if it runs, and starts it again.
    fn restart(&mut self) {
        self.process.kill();
        self.process = Self::serve(self.home.path(), &self.settings);
    }

    /// The command for this cluster. The arguments are separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = bare(self.home.path(), line.split(' '));
        command.env("CHRONIK_BOOTSTRAP", self.address.to_string()).stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> Ran {
        self.command(line).run().text()
    }

    /// Runs a command in the background.
    fn spawn(&self, line: &str) -> Background {
        let log = tempfile::NamedTempFile::new_in(self.home.path()).expect("a file").keep().expect("kept").1;
        Background { process: Process::spawn_with_log(&mut self.command(line), &log).expect("it starts"), log }
    }

    /// Writes a record for each line, with `chronik produce`. `topic` may be followed by options.
    fn produce(&self, topic: &str, lines: &str) -> Ran {
        let file = tempfile::NamedTempFile::new_in(self.home.path()).expect("a file");
        std::fs::write(&file, lines).expect("written");
        self.run(&format!("produce {topic} --file {}", file.path().display()))
    }

    fn client(&self) -> chronik_client::Client {
        chronik_client::Client::connect(&self.address.to_string(), TIMEOUT).expect("it listens")
    }

    /// The broker for [`crate::producer::Producer`]. It needs a runtime, like [`Side::raw`].
    fn running(&self) -> Running {
        Running::elsewhere(self.address, ())
    }

    async fn raw(&self) -> Client {
        Client::at(self.address).await
    }

    /// The high watermark of each partition. Empty if there is no such topic.
    fn ends(&self, topic: &str) -> Vec<i64> {
        let mut client = self.client();
        let ends = client.topic(topic, false).and_then(|topic| client.offsets(&topic, LATEST));
        ends.map(|ends| ends.into_values().collect()).unwrap_or_default()
    }

    /// The start of a partition, and its batches up to the high watermark.
    fn log(&self, topic: &str, partition: usize) -> (i64, Vec<Batch>) {
        let mut client = self.client();
        let led: Led = client.topic(topic, false).expect("it exists").partitions().remove(partition);
        let start = client
            .retry(|client| client.offsets_at(&[&led], chronik_client::EARLIEST, Isolation::default())?.remove(0));
        let (start, mut all) = (start.expect("a start"), Vec::<Batch>::new());
        loop {
            let offset = all.last().map_or(start, |last| last.header.next_offset().0);
            let position = Position { partition: &led, offset, last_epoch: -1 };
            let data = Fetcher::up_to(1 << 20).fetch(&mut client, &[position]).expect("fetched").remove(0);
            assert_eq!(data.error_code, 0, "{led} at {offset}");
            if offset >= data.high_watermark {
                return (start, all);
            }
            all.extend(batches(data.records.as_ref()).map(|batch| batch.expect("intact")));
        }
    }

    /// The start of a partition, and the offset, the time and the bytes of each of its batches with records.
    fn content(&self, topic: &str, partition: usize) -> (i64, Vec<(i64, i64, Bytes)>) {
        let (start, batches) = self.log(topic, partition);
        let batches = batches.into_iter().filter(|batch| batch.header.records_count > 0);
        (start, batches.map(|it| (it.header.base_offset.0, it.header.max_timestamp.0, it.records)).collect())
    }

    fn mirrored(&self, topic: &str) -> Option<Mirrored> {
        self.client().describe_mirrors().expect("described").into_iter().find(|it| it.name == topic)
    }
}

/// A command that runs. It is killed when this value is dropped, and its output is printed if the test fails.
struct Background {
    process: Process,
    log: PathBuf,
}

impl Background {
    fn output(&self) -> String {
        read_log(&self.log, 1 << 20)
    }

    #[track_caller]
    fn prints(&self, part: &str) {
        until(&format!("the command prints {part:?}"), || self.output().contains(part).then_some(()));
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The command in the background has printed:\n{}", self.output());
        }
    }
}

/// Two clusters of one broker each.
struct Pair {
    source: Side,
    target: Side,
}

impl Pair {
    fn start() -> Self {
        Self::with(&[], &[])
    }

    fn with(source: &[&str], target: &[&str]) -> Self {
        Self { source: Side::start(source), target: Side::start(target) }
    }

    /// Runs `chronik mirror LINE --from SOURCE` for the target.
    fn mirror(&self, line: &str) -> Ran {
        self.target.run(&format!("mirror {line} --from {} --timeout 60", self.source.address))
    }

    /// Copies all that the source has now, with `mirror run --once`. `topics` may be followed by options.
    #[track_caller]
    fn copy(&self, topics: &str) -> Ran {
        self.mirror(&format!("run {topics} --once")).ok()
    }

    /// Starts `mirror run`. `topics` may be followed by options.
    fn follow(&self, topics: &str) -> Background {
        self.target.spawn(&format!("mirror run {topics} --from {}", self.source.address))
    }

    /// Waits until both sides have the same ends.
    #[track_caller]
    fn caught_up(&self, topic: &str) {
        until(&format!("{topic} is copied"), || (self.target.ends(topic) == self.source.ends(topic)).then_some(()));
    }

    /// Waits for a state.
    #[track_caller]
    fn becomes(&self, topic: &str, state: State) -> Mirrored {
        until(&format!("{topic} is {state}"), || self.target.mirrored(topic).filter(|it| it.mirror.state == state))
    }
}
