//! A cluster whose nodes run in this process.

use crate::broker::{Client, Running, run, try_run};
use chronik_api::config::{Config, ListenAddress, Voter, Voters};
use std::collections::BTreeMap;
use std::path::Path;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

pub fn loopback(port: u16) -> ListenAddress {
    ListenAddress { host: "127.0.0.1".into(), port }
}

pub fn free_address() -> ListenAddress {
    loopback(chronik_kit::ports::free_port().expect("some are free"))
}

/// The configurations of the voters 1 to `count`, with free ports and without an admin endpoint.
pub fn configs(home: &Path, count: i32, adjust: impl Fn(&mut Config)) -> Vec<Config> {
    let voters: Vec<Voter> = (1..=count).map(|node| Voter { node, address: free_address() }).collect();
    let config = |voter: &Voter| {
        let mut config = Config::default();
        (config.node.id, config.node.data_dir) = (voter.node, home.join(voter.node.to_string()));
        (config.raft.listen, config.cluster.voters) = (voter.address.clone(), Voters(voters.clone()));
        (config.replication.listen, config.admin.enabled) = (loopback(0), false);
        adjust(&mut config);
        if config.kafka.listeners.is_empty() {
            config.kafka.listen = loopback(0);
        }
        config
    };
    voters.iter().map(config).collect()
}

/// Creates a cluster, and waits until all nodes serve. All must have started before one is ready.
pub async fn start_all(configs: Vec<Config>) -> Vec<Running> {
    let starting: Vec<_> = configs.into_iter().map(|config| tokio::spawn(run(config))).collect();
    let mut running = Vec::new();
    for node in starting {
        running.push(node.await.expect("it starts"));
    }
    running
}

/// Three nodes that can be stopped and started again.
pub struct Cluster {
    /// The first one is that of node 1.
    pub configs: Vec<Config>,
    pub running: BTreeMap<i32, Running>,
    _home: TempDir,
}

impl Cluster {
    pub async fn start(adjust: impl Fn(&mut Config)) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let configs = configs(home.path(), 3, adjust);
        Self { running: (1..).zip(start_all(configs.clone()).await).collect(), configs, _home: home }
    }

    pub async fn client(&self, node: i32) -> Client {
        Client::to(&self.running[&node]).await
    }

    pub async fn stop(&mut self, node: i32) {
        self.running.remove(&node).expect("it runs").stop().await;
    }

    /// Starts a stopped node as it was started first.
    pub async fn start_again(&mut self, node: i32) {
        self.running.insert(node, run(self.configs[node as usize - 1].clone()).await);
    }

    /// Starts a stopped node without the option to create a cluster.
    pub async fn rejoin(&mut self, node: i32) {
        self.running.insert(node, try_run(self.configs[node as usize - 1].clone(), false).await.expect("it starts"));
    }

    pub async fn end(self) {
        for node in self.running.into_values() {
            node.stop().await;
        }
    }
}

/// A runtime with one thread, for one node. The thread ends when this is dropped.
pub struct Thread(Option<Runtime>);

impl Thread {
    pub fn start() -> Self {
        Self(Some(Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")))
    }

    pub fn runtime(&self) -> &Runtime {
        self.0.as_ref().expect("it runs")
    }

    /// Blocks the thread until the result is dropped. Its broker does not apply metadata, while its Raft thread continues.
    pub async fn hold(&self) -> std::sync::mpsc::Sender<()> {
        let (release, released) = std::sync::mpsc::channel();
        let (hold, held) = tokio::sync::oneshot::channel();
        self.runtime().spawn(async move {
            let _ = hold.send(());
            let _ = released.recv();
        });
        held.await.expect("it is held");
        release
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        // An asynchronous context must not wait for a runtime.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
