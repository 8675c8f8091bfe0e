//! Each kind of problem is provoked on one node, seen on another, and ended by its printed remedy.
//!
//! [`table`] names the test of each kind, here or in other modules.

mod absent_nodes;
mod clients;
mod data_directory;
mod disks;
#[cfg(target_os = "linux")]
mod expiry;
mod hanging_disks;
mod internal_topics;
mod inventory;
mod losses;
// They load a library into the processes, or change their limits.
#[cfg(target_os = "linux")]
mod lasting;
#[cfg(target_os = "linux")]
mod mirrors;
mod queues;
mod racks;
mod rights;
mod security;
mod storage;
mod table;
mod tasks;
#[cfg(target_os = "linux")]
mod time;

use crate::executable::TIMEOUT;
use crate::isolation::nodes::Nodes;
use chronik_core::problems::Kind;
use chronik_kit::broker::{is_ready, read_log};
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::fs;

const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(200);

/// The internal topics have one partition and one replica.
const ONE_REPLICA: &str = "groups = { offsets_partitions = 1, offsets_replication_factor = 1, initial_rebalance_delay_ms = 0, \
    share = { state_partitions = 1, state_replication_factor = 1, state_min_insync_replicas = 1 } }\n\
    transactions = { state_partitions = 1, state_replication_factor = 1, state_min_insync_replicas = 1 }";

/// The node that [`Nodes::pair`] adds only to ask it.
const OTHER: usize = 2;

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl Nodes {
    /// Two nodes that are not started yet. Node 1 votes alone, and topics have one replica. So all that is created before the
    /// start of [`OTHER`] is on node 1.
    fn pair(keys: &str) -> Self {
        let nodes = Self::new(2);
        nodes.configure(&format!("{ONE_REPLICA}\n{keys}"), None);
        nodes.remove_voter(OTHER);
        nodes.edit_all("factor = 3, min_insync_replicas = 2", "factor = 1, retention_check_interval_ms = 500");
        nodes
    }

    /// A [`Self::pair`] whose node 1 is ready.
    fn first_of_pair(keys: &str) -> Self {
        let mut nodes = Self::pair(keys);
        nodes.start_first();
        nodes
    }

    fn start_first(&mut self) {
        self.start(1);
        self.wait_until_ready(1);
    }

    /// Starts a node that has no vote, or has been started before.
    fn join(&mut self, node: usize) {
        self.start_without_bootstrap(node, &[]);
        self.wait_until_ready(node);
    }

    fn wait_until_ready(&self, node: usize) {
        self.wait("the node is ready", || is_ready(&self.address(node, 1).to_string()));
    }

    pub fn stop(&self, node: usize) {
        assert!(self.process(node).terminate(TIMEOUT).is_some(), "node {node} stops");
    }

    pub fn restart(&mut self, node: usize, flags: &[&str]) {
        self.stop(node);
        self.start_without_bootstrap(node, flags);
        self.wait_until_ready(node);
    }

    /// Replaces a text in the configuration file of a node.
    fn edit(&self, node: usize, from: &str, to: &str) {
        let path = self.path(node, "chronik.toml");
        let text = fs::read_to_string(&path).expect("it was written");
        assert!(text.contains(from), "{from} is not in {text}");
        fs::write(path, text.replace(from, to)).expect("written");
    }

    fn edit_all(&self, from: &str, to: &str) {
        self.ids().for_each(|node| self.edit(node, from, to));
    }

    /// Removes the last of the voters from all configuration files.
    fn remove_voter(&self, node: usize) {
        self.edit_all(&format!(", \"{node}@{}\"", self.address(node, 2)), "");
    }

    /// Null if the node does not answer.
    fn report(&self, node: usize) -> Value {
        serde_json::from_str(&self.status(node)).unwrap_or_default()
    }

    /// The error of a wait.
    fn describe(&self, asked: usize, report: &Value) -> String {
        let logs = Vec::from_iter(self.ids().map(|node| read_log(&self.path(node, "log"), 3_000)));
        format!("node {asked} shows {:#} {}\n{}", report["problems"], report["not_asked"], logs.join("\n---\n"))
    }

    fn find_problem(&self, asked: usize, kind: Kind, remedy: &str) -> Result<Value, String> {
        let report = self.report(asked);
        let is_it =
            |it: &&Value| it["problem"] == kind.name() && it["todo"].as_str().is_some_and(|it| it.contains(remedy));
        list(&report["problems"]).iter().find(is_it).cloned().ok_or_else(|| self.describe(asked, &report))
    }

    /// Waits until the status of a node has a problem of this kind, with this part in its remedy. Returns the problem.
    #[track_caller]
    pub fn shows(&self, asked: usize, kind: Kind, remedy: &str) -> Value {
        WAIT.until(&format!("{} with {remedy:?}", kind.name()), || self.find_problem(asked, kind, remedy))
    }

    /// Waits until all running nodes have started and answer each other, and none shows a problem of this kind.
    #[track_caller]
    pub fn ends(&self, kind: Kind) {
        let is_running = |it: &Value| it["node"].as_u64().is_some_and(|node| self.is_running(node as usize));
        WAIT.until(&format!("the end of {}", kind.name()), || {
            for asked in self.ids().filter(|node| self.is_running(*node)) {
                let report = self.report(asked);
                let is_complete = report["groups"].is_array() && !list(&report["not_asked"]).iter().any(is_running);
                if !is_complete || list(&report["problems"]).iter().any(|it| it["problem"] == kind.name()) {
                    return Err(self.describe(asked, &report));
                }
            }
            Ok(())
        });
    }

    /// Waits until the running nodes show the same problems in the same order. Commands may name the node that was asked.
    #[track_caller]
    fn agree(&self) {
        let texts = |node| {
            Vec::from_iter(
                list(&self.report(node)["problems"]).iter().map(|it| format!("{} {}", it["what"], it["todo"])),
            )
        };
        WAIT.until("all nodes show the same", || {
            let all = Vec::from_iter(self.ids().filter(|node| self.is_running(*node)).map(texts));
            if all.iter().all(|it| !it.is_empty() && *it == all[0]) { Ok(()) } else { Err(format!("{all:#?}")) }
        });
    }
}
