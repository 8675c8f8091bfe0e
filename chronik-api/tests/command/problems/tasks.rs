//! Background tasks that panic. The nodes are embedded in the test, and their logger panics at chosen lines. So the panics happen
//! in the middle of the real work, and under its locks.

use super::*;
use crate::broker::{batch, sealed};
use crate::repairs::{find, spoil};
use chronik_api::config::{self, Sources};
use chronik_api::server::{self, ServeError};
use chronik_core::causes::with_causes;
use chronik_node::cluster::StartOptions;
use chronik_runtime::lock;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use tokio::sync::oneshot;
use tracing::field::Field;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

#[derive(Clone, Default)]
struct Logger {
    panics_at: Arc<Mutex<Vec<&'static str>>>,
    lines: Arc<Mutex<String>>,
}

impl<S: Subscriber> Layer<S> for Logger {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| line += &format!("{field}={value:?} "));
        eprintln!("{line}");
        *lock(&self.lines) += &line;
        let panics = lock(&self.panics_at).iter().any(|part| line.contains(part));
        assert!(!panics, "expected by this test");
    }
}

/// A node in this process. It stops when it is dropped.
struct Embedded {
    logger: Logger,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), ServeError>>,
}

impl Embedded {
    /// Does not wait until the node is ready.
    fn start(nodes: &Nodes, node: usize, panics_at: &[&'static str]) -> Self {
        let sources = Sources { file: Some(nodes.path(node, "chronik.toml")), ..Sources::default() };
        let mut config = config::load(&sources).expect("it is valid").config;
        config.node.data_dir = nodes.path(node, "data");
        let logger = Logger::default();
        *lock(&logger.panics_at) = panics_at.to_vec();
        let of_threads = logger.clone();
        let mut threads = tokio::runtime::Builder::new_multi_thread();
        threads.worker_threads(2).enable_all().on_thread_start(move || {
            let subscriber = tracing_subscriber::registry().with(LevelFilter::INFO).with(of_threads.clone());
            std::mem::forget(tracing::dispatcher::set_default(&Dispatch::new(subscriber)));
        });
        let threads = threads.build().expect("threads");
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let options = StartOptions { bootstrap: true, ..StartOptions::default() };
            let serving = threads.spawn(server::run(config, options, async { drop(stopped.await) }, |_, _| {}));
            threads.block_on(serving).expect("it does not panic")
        });
        Self { logger, stop, thread }
    }

    fn panic_at(&self, parts: &[&'static str]) {
        *lock(&self.logger.panics_at) = parts.to_vec();
    }

    fn has_logged(&self, part: &str) -> bool {
        lock(&self.logger.lines).contains(part)
    }

    fn stop(self) -> Result<(), ServeError> {
        drop(self.stop);
        self.thread.join().expect("it does not panic")
    }
}

/// Waits until a node shows that a task of another one has panicked.
fn names_task(nodes: &Nodes, node: usize, task: &str, details: &str) {
    let asked = node % nodes.ids().count() + 1;
    let begin = format!("The task \"{task}\" of node {node} has panicked");
    let is_it = |it: &Value| it["what"].as_str().is_some_and(|what| what.starts_with(&begin) && what.contains(details));
    WAIT.until(&format!("{begin} {details}"), || {
        let report = nodes.report(asked);
        if list(&report["problems"]).iter().any(is_it) { Ok(()) } else { Err(format!("{:#}", report["problems"])) }
    });
}

#[test]
fn heartbeats_continue_after_panics_which_are_named_until_a_restart() {
    let mut nodes = Nodes::pair("");
    let first = Embedded::start(&nodes, 1, &["this broker is active"]);
    nodes.wait_until_ready(1);
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::TaskFails, "If the problem stays, restart the node");
    assert_eq!(problem["urgent"], false);
    names_task(&nodes, 1, "heartbeats", "times, last with: expected by this test");

    first.panic_at(&[]);
    first.stop().expect("it stops in order");
    nodes.join(1);
    nodes.ends(Kind::TaskFails);
}

#[test]
fn panics_of_retention_compaction_and_repair_on_all_nodes_leave_them_serving() {
    let nodes = Nodes::new(3);
    nodes.configure("storage.scrub_interval_ms = 1000", None);
    nodes.edit_all("min_insync_replicas = 2", "min_insync_replicas = 2, retention_check_interval_ms = 200");
    let lines = [
        "retention removed old records",
        "the log was compacted",
        "records are damaged or missing",
        "a damaged segment was repaired",
        // This one is written under the lock of all repairs.
        "are not repaired yet",
    ];
    let all = Vec::from_iter(nodes.ids().map(|node| Embedded::start(&nodes, node, &lines)));
    nodes.ids().for_each(|node| nodes.wait_until_ready(node));

    nodes.run("topic create expiring --partitions 3 --config retention.ms=1 --config chronik.undo.ms=0", "");
    nodes.run("cluster health --wait 60s", "");
    for details in ["in expiring-", "times, last in expiring-"] {
        for partition in 0..3 {
            nodes.run(&format!("produce expiring --partition {partition}"), "old\n");
        }
        nodes.wait("the records expire", || nodes.records("expiring").is_empty());
        nodes.ids().for_each(|node| names_task(&nodes, node, "retention", details));
    }

    for topic in ["first", "second"] {
        nodes.run(&format!("topic create {topic} --config cleanup.policy=compact"), "");
        nodes.run(&format!("produce {topic} --record-key k"), "old\nnew\n");
        nodes.run(&format!("topic compact {topic}"), "");
        nodes.ids().for_each(|node| names_task(&nodes, node, "compaction", &format!("in {topic}-0")));
        assert_eq!(nodes.records(topic), "new\n");
    }

    nodes.run("topic create damaged", "");
    let records = ["record-1\n", "record-2\n", "record-3\n", "record-4\n"];
    for record in records {
        nodes.run("produce damaged", record);
    }
    for node in nodes.ids() {
        let position = || find(&nodes.path(node, "data"), &format!("record-{node}"));
        nodes.wait("the node has the record", || position().is_some());
        spoil(position().expect("it was found"));
    }
    nodes.ids().for_each(|node| names_task(&nodes, node, "repair", "times"));
    nodes.wait("all copies are intact", || nodes.try_run("cluster scrub damaged", "").is_ok());

    nodes.run("produce damaged", "later\n");
    assert_eq!(nodes.records("damaged"), records.concat() + "later\n");
    nodes.run("cluster health --wait 60s", "");
    assert!(all.iter().all(|node| !node.thread.is_finished()));
}

#[tokio::test]
async fn a_share_partition_is_loaded_again_after_a_panic() {
    let mut nodes = Nodes::pair("");
    let _first = Embedded::start(&nodes, 1, &["a share partition that has no state"]);
    nodes.wait_until_ready(1);
    let mut worker = nodes.client(1).await;
    let jobs = worker.create_topic("jobs", 1, &[]).await;
    worker.produce("jobs", -1, sealed(batch(&["job"]))).await;
    super::queues::fetch_nothing(&mut worker, jobs).await;
    nodes.join(OTHER);
    names_task(&nodes, 1, "share partition", "in jobs-0");
    nodes.run("group reset-offsets w --share --topic jobs --to-offset 0", "");
    worker.work_on("w", jobs, 0, &[super::queues::ACCEPT]).await;
}

#[tokio::test]
async fn a_node_hands_over_and_returns_an_error_if_a_task_cannot_restart() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    let first = Embedded::start(&nodes, 1, &[]);
    nodes.start(2);
    nodes.start(3);
    nodes.ids().for_each(|node| nodes.wait_until_ready(node));
    let mut topic = String::new();
    for number in 0.. {
        topic = format!("t{number}");
        nodes.run(&format!("topic create {topic}"), "");
        if nodes.settled(&topic).await == 1 {
            break;
        }
    }

    first.panic_at(&["replica 3 joined the in-sync set"]);
    nodes.restart(3, &[]);
    nodes.wait("node 1 stops by itself", || first.thread.is_finished());
    assert!(!first.has_logged("have not taken over"));
    let error = with_causes(&first.stop().expect_err("it has failed"));
    assert!(error.contains("the task \"in-sync sets\" has panicked: expected by this test"), "{error}");
    // The session of node 1 lasts for 30 s, so only its hand-over can have caused this.
    assert_ne!(nodes.partition(2, &topic).await.leader_id, 1);
}
