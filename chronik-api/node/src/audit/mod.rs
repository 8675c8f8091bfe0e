//! The audit log: writes the events of [`chronik_runtime::audit`] to a file or to a topic, one JSON object per event.
//!
//! A request only puts its event into a queue. A thread of its own writes. If the queue is full, because the disk is slow or
//! full, events are dropped and counted, and the log says so.
//!
//! Files are not synced: after a power cut, the last seconds may be missing.
//!
//! **Invariant:** writing an event never causes another one. So with a topic, requests of nodes cause no events.

mod file;
mod topic;

use crate::assemble::disks::create_durably;
use crate::cluster::node_requests::NodeRequests;
use chronik_admin::text::rfc3339;
use chronik_config::{self as config, AuditEvents, Config};
use chronik_core::security::Principal;
use chronik_core::time::Timestamp;
use chronik_runtime::audit::{Action, ActionResult, AuditEvent, AuditLog, Kind, NoAudit, Outcome};
use chronik_runtime::clock::Clock;
use chronik_runtime::identity::AuthenticationMethod;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::tasks::Tasks;
use file::RotatingFile;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use topic::TopicWriter;

/// Events that wait to be written. With the limits of their texts, they need at most about 40 MiB. Values of changed
/// configurations are kept whole, because a cut could hide a new super user. Each of them waits for the metadata log, so
/// there are few.
const QUEUE_MAX: usize = 10_000;
/// The maximum length of each text from a client. Names of topics are shorter; client ids may have 32 KiB.
const TEXT_BYTES_MAX: usize = 512;
/// The maximum length of an action's target, which may consist of several names.
const TARGET_BYTES_MAX: usize = 2_048;
/// The size at which lines are written, even if more events wait.
const WRITE_BYTES: usize = 32 << 10;
/// The time between two log lines about dropped events.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a stopping broker waits for the last events.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the audit log cannot be written.
#[derive(Debug, thiserror::Error)]
#[error(
    "the audit log {path} cannot be written: choose another audit.file, or create its directory and let the broker's user \
     write there"
)]
pub struct AuditError {
    path: PathBuf,
    source: io::Error,
}

/// The queue to the thread that writes.
struct Queue {
    events: AuditEvents,
    clock: Clock,
    sender: SyncSender<Message>,
    metrics: Arc<Metrics>,
    /// Users whose allowed requests cause no events.
    except_users: Vec<Principal>,
    /// The events go to a topic, so what nodes do themselves must cause none.
    without_nodes: bool,
}

/// Where the events go.
enum Target {
    File(RotatingFile),
    Topic(Box<TopicWriter>),
}

enum Message {
    Event(Timestamp, Box<(AuditEvent, Option<Action>)>),
    /// Nothing important follows.
    End,
}

/// The open audit log.
pub struct Audit {
    pub log: Arc<dyn AuditLog>,
    writer: Option<(SyncSender<Message>, JoinHandle<()>)>,
    /// Tells a topic's writer that this broker serves. `None` for a file.
    serving: Option<Sender<Arc<NodeRequests>>>,
}

impl Audit {
    /// Opens the configured audit log.
    pub fn open(config: &config::Audit, node: i32, clock: Clock, metrics: Arc<Metrics>) -> Result<Self, AuditError> {
        Self::open_watched(config, node, clock, metrics, Tasks::default())
    }

    /// Like [`Audit::open`]. `tasks` receives the panics of the thread that writes.
    pub fn open_watched(
        config: &config::Audit,
        node: i32,
        clock: Clock,
        metrics: Arc<Metrics>,
        tasks: Tasks,
    ) -> Result<Self, AuditError> {
        let mut serving = None;
        let (target, path) = match (&config.file, &config.topic) {
            (Some(path), _) => {
                let file = RotatingFile::open(path, config.file_bytes.as_u64(), config.files);
                (Target::File(file.map_err(|source| AuditError { path: path.clone(), source })?), path.clone())
            }
            (None, Some(name)) => {
                let (sender, receiver) = channel();
                serving = Some(sender);
                let runtime = Handle::current();
                let writer =
                    TopicWriter { name: name.clone(), runtime, serving: receiver, requests: None, producer: None };
                (Target::Topic(Box::new(writer)), name.into())
            }
            (None, None) => return Ok(Self { log: Arc::new(NoAudit), writer: None, serving }),
        };
        let cannot = |source| AuditError { path, source };
        let without_nodes = matches!(target, Target::Topic(_));
        let (sender, waiting) = sync_channel(QUEUE_MAX);
        let writer = Writer { node, target, waiting, reported: metrics.audit_dropped.get(), metrics: metrics.clone() };
        let thread =
            std::thread::Builder::new().name("chronik-audit".into()).spawn(move || writer.keep_running(&tasks));
        let writer = Some((sender.clone(), thread.map_err(cannot)?));
        let (events, except_users) = (config.events, config.except_users.0.clone());
        let queue = Queue { events, clock, sender, metrics, except_users, without_nodes };
        Ok(Self { log: Arc::new(queue), writer, serving })
    }

    /// Checks whether the file of the audit log can be written. Changes nothing.
    pub fn check(config: &Config) -> Result<(), AuditError> {
        let Some(path) = &config.audit.file else { return Ok(()) };
        file::check(path, &config.node.data_dir).map_err(|source| AuditError { path: path.clone(), source })
    }

    /// Creates the directory of the file if it is the data directory, or lies in it. The file is opened before the storage.
    pub fn create_directory(config: &Config) -> Result<(), AuditError> {
        let Some(path) = &config.audit.file else { return Ok(()) };
        let Some(directory) = file::directory_to_create(path, &config.node.data_dir) else { return Ok(()) };
        create_durably(&directory).map_err(|source| AuditError { path: path.clone(), source })
    }

    /// This broker serves requests, so events can be written to a topic. They have waited until now.
    pub fn begin(&self, requests: &Arc<NodeRequests>) {
        if let Some(serving) = &self.serving {
            // It fails only if the writer has ended.
            let _ = serving.send(requests.clone());
        }
    }

    /// Ends a topic's writer before the partitions close. Later events are dropped.
    pub async fn end_topic(&mut self) {
        if self.serving.take().is_some() {
            self.end().await;
        }
    }

    /// Waits until the events of the past are written, unless the disk hangs.
    pub async fn close(mut self) {
        self.end().await;
    }

    async fn end(&mut self) {
        let Some((sender, thread)) = self.writer.take() else { return };
        let ended = tokio::task::spawn_blocking(move || {
            // An error means that the thread has ended.
            let _ = sender.send(Message::End);
            let _ = thread.join();
        });
        if tokio::time::timeout(END_TIMEOUT, ended).await.is_err() {
            tracing::error!("the last events are missing in the audit log: it could not be written in time");
        }
    }
}

impl AuditLog for Queue {
    fn wants(&self, kind: Kind, outcome: Outcome) -> bool {
        match self.events {
            _ if outcome == Outcome::Denied => true,
            AuditEvents::Denied => false,
            AuditEvents::WithoutRecords => kind == Kind::Other,
            AuditEvents::All => true,
        }
    }

    fn record(&self, event: AuditEvent) {
        self.send(event, None);
    }

    fn record_action(&self, event: AuditEvent, mut action: Action) {
        shorten_to(&mut action.target, TARGET_BYTES_MAX);
        if let ActionResult::Failed(why) | ActionResult::Unknown(why) = &mut action.result {
            shorten(why);
        }
        self.send(event, Some(action));
    }
}

impl Queue {
    fn send(&self, mut event: AuditEvent, action: Option<Action>) {
        let is_own = self.without_nodes && event.method == AuthenticationMethod::Node;
        // What a person does on the console is always recorded. Reading these events causes no further ones.
        let is_personal = action.is_some() && event.listener == chronik_runtime::audit::CONSOLE_LISTENER;
        if is_own || !is_personal && event.outcome == Outcome::Allowed && self.except_users.contains(&event.principal) {
            return;
        }
        let names = event.resource.as_mut().map(|(_, name)| name);
        event.client_id.as_mut().into_iter().chain(names).for_each(shorten);
        if let Cow::Owned(route) = &mut event.api {
            shorten(route);
        }
        if self.sender.try_send(Message::Event(self.clock.wall(), Box::new((event, action)))).is_err() {
            self.metrics.audit_dropped.one();
        }
    }
}

fn shorten(text: &mut String) {
    shorten_to(text, TEXT_BYTES_MAX);
}

fn shorten_to(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push('…');
        text.shrink_to_fit();
    }
}

/// Writes the events. Its thread ends when the broker has dropped the queue.
struct Writer {
    node: i32,
    target: Target,
    waiting: Receiver<Message>,
    metrics: Arc<Metrics>,
    /// The dropped events that the log has reported.
    reported: u64,
}

impl Writer {
    fn keep_running(mut self, tasks: &Tasks) {
        while let Err(panicked) = tasks.named("audit log").call(|| self.run()) {
            std::thread::sleep(panicked.pause);
        }
    }

    fn run(&mut self) {
        let mut reported_at: Option<Instant> = None;
        let mut next = self.waiting.recv().ok();
        while let Some(Message::Event(first, _)) = next {
            let (mut lines, mut count) = (Vec::new(), 0);
            while let Some(Message::Event(time, event)) = &next
                && lines.len() < WRITE_BYTES
            {
                // Writing to memory cannot fail.
                let _ = serde_json::to_writer(&mut lines, &line(self.node, *time, event));
                lines.push(b'\n');
                count += 1;
                next = self.waiting.try_recv().ok();
            }
            let written = match &mut self.target {
                Target::File(file) => file.write(&lines),
                Target::Topic(topic) => topic.write(&lines, first),
            };
            match &written {
                Ok(()) => self.metrics.audit_written.add(count),
                Err(_) => self.metrics.audit_dropped.add(count),
            }
            let dropped = self.metrics.audit_dropped.get() - self.reported;
            if dropped > 0 && reported_at.is_none_or(|when| when.elapsed() >= REPORT_INTERVAL) {
                (self.reported, reported_at) = (self.reported + dropped, Some(Instant::now()));
                report(dropped, written);
            }
            next = next.or_else(|| self.waiting.recv().ok());
        }
    }
}

fn report(dropped: u64, written: io::Result<()>) {
    match written {
        Err(why) => tracing::error!("{dropped} events are missing in the audit log: {why}"),
        Ok(()) => tracing::error!(
            "{dropped} events are missing in the audit log: they arrived faster than they could be written; choose fewer \
             audit.events, or for audit.file another disk"
        ),
    }
}

fn line(node: i32, time: Timestamp, (event, action): &(AuditEvent, Option<Action>)) -> Value {
    let AuditEvent { principal, method, peer, listener, client_id, api, operation, resource, outcome, reason, change } =
        event;
    let mut line = json!({
        "time": rfc3339(time),
        "node": node,
        "outcome": match outcome { Outcome::Allowed => "allowed", Outcome::Denied => "denied" },
        "principal": principal.to_string(),
        "authentication": method.to_string(),
        "address": peer.ip().to_canonical().to_string(),
        "port": peer.port(),
        "listener": listener,
        "api": api,
    });
    let optional = [
        ("client_id", client_id.as_ref().map(|id| json!(id))),
        ("operation", operation.map(|operation| json!(format!("{operation:?}")))),
        ("resource_type", resource.as_ref().map(|(kind, _)| json!(kind))),
        ("resource", resource.as_ref().map(|(_, name)| json!(name))),
        ("reason", reason.as_ref().map(|reason| json!(reason))),
        ("config", change.as_ref().map(|change| json!(change.name))),
        ("old", change.as_ref().map(|change| json!(change.before))),
        ("new", change.as_ref().map(|change| json!(change.after))),
    ];
    for (key, value) in optional {
        if let Some(value) = value {
            line[key] = value;
        }
    }
    if let Some(Action { name, target, result }) = action {
        line["action"] = json!(name);
        line["target"] = json!(target);
        line["result"] = json!(match result {
            ActionResult::Done => "done",
            ActionResult::Failed(_) => "failed",
            ActionResult::Unknown(_) => "unknown",
        });
        if let ActionResult::Failed(why) | ActionResult::Unknown(why) = result {
            line["error"] = json!(why);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::security::Operation;

    fn event(client_id: &str, outcome: Outcome) -> AuditEvent {
        AuditEvent {
            principal: Principal::user("alice"),
            method: AuthenticationMethod::Certificate,
            peer: ([127, 0, 0, 1], 4711).into(),
            listener: "public".into(),
            client_id: Some(client_id.to_owned()),
            api: "DeleteTopics".into(),
            operation: Some(Operation::Delete),
            resource: Some(("Topic", "orders\n".into())),
            outcome,
            reason: None,
            change: None,
        }
    }

    #[tokio::test]
    async fn an_event_is_one_line_with_texts_of_limited_length() {
        let home = tempfile::tempdir().expect("a directory");
        let config = config::Audit { file: Some(home.path().join("audit.log")), ..config::Audit::default() };
        let audit = Audit::open(&config, 3, Clock::start(), Arc::default()).expect("a new file");
        audit.log.record(event(&"é".repeat(30_000), Outcome::Denied));
        audit.close().await;
        let text = std::fs::read_to_string(home.path().join("audit.log")).expect("written");
        let mut line: Value = serde_json::from_str(text.strip_suffix('\n').expect("a whole line")).expect("one object");
        assert!(line["client_id"].as_str().is_some_and(|id| id.len() < 600 && id.ends_with("é…")));
        let time = line["time"].take();
        assert!(time.as_str().is_some_and(|time| time.len() == 24 && time.starts_with("20")), "{time}");
        line["client_id"] = "c".into();
        assert_eq!(
            line,
            json!({
                "time": null, "node": 3, "outcome": "denied", "principal": "User:alice", "authentication": "certificate",
                "address": "127.0.0.1", "port": 4711, "listener": "public", "client_id": "c", "api": "DeleteTopics",
                "operation": "Delete", "resource_type": "Topic", "resource": "orders\n",
            })
        );
        assert_eq!(rfc3339(Timestamp(951_782_400_007)), "2000-02-29T00:00:00.007Z");
    }

    #[tokio::test]
    async fn an_action_has_its_target_and_its_result_with_limited_lengths() {
        let home = tempfile::tempdir().expect("a directory");
        let config = config::Audit { file: Some(home.path().join("audit.log")), ..config::Audit::default() };
        let audit = Audit::open(&config, 3, Clock::start(), Arc::default()).expect("a new file");
        let long = "x".repeat(30_000);
        for result in [ActionResult::Done, ActionResult::Failed(long.clone()), ActionResult::Unknown("late".into())] {
            let action = Action { name: "create_acl", target: long.clone(), result };
            audit.log.record_action(event("c", Outcome::Allowed), action);
        }
        audit.close().await;
        let text = std::fs::read_to_string(home.path().join("audit.log")).expect("written");
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("an object")).collect();
        let cut = |bytes| format!("{}…", &long[..bytes]);
        assert!(lines.iter().all(|line| line["action"] == "create_acl" && line["target"] == cut(TARGET_BYTES_MAX)));
        let results: Value = lines.iter().map(|line| json!([line["result"], line["error"]])).collect();
        assert_eq!(results, json!([["done", null], ["failed", cut(TEXT_BYTES_MAX)], ["unknown", "late"]]));
    }

    #[test]
    fn only_selected_events_are_wanted() {
        let home = tempfile::tempdir().expect("a directory");
        let wanted = |events| {
            let config =
                config::Audit { file: Some(home.path().join("audit.log")), events, ..config::Audit::default() };
            let log = Audit::open(&config, 1, Clock::start(), Arc::default()).expect("a file").log;
            [Kind::Records, Kind::Other]
                .map(|kind| [Outcome::Allowed, Outcome::Denied].map(|outcome| log.wants(kind, outcome)))
        };
        assert_eq!(wanted(AuditEvents::Denied), [[false, true], [false, true]]);
        assert_eq!(wanted(AuditEvents::WithoutRecords), [[false, true], [true, true]]);
        assert_eq!(wanted(AuditEvents::All), [[true, true], [true, true]]);
    }

    #[test]
    fn a_disk_that_does_not_accept_events_drops_them_and_blocks_nobody() {
        let (sender, waiting) = sync_channel(1);
        let metrics = Arc::new(Metrics::default());
        let (events, clock) = (AuditEvents::All, Clock::start());
        let (except_users, without_nodes) = (Vec::new(), false);
        let queue = Queue { events, clock, sender, metrics: metrics.clone(), except_users, without_nodes };
        (0..5).for_each(|_| queue.record(event("c", Outcome::Allowed)));
        assert_eq!(metrics.audit_dropped.get(), 4);
        drop(waiting);
        queue.record(event("c", Outcome::Allowed));
        assert_eq!(metrics.audit_dropped.get(), 5);
    }
}
