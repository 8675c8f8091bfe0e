//! The cluster of a case: its settings, its first files and its topics.

use super::case::Case;
use super::drive::{Drive, Drives};
use super::files::{Directory, JOURNALS, Needs, OnDisk, directory_name};
use super::workload::{LogKind, Writer};
use super::{PREPARED, Run};
use crate::check::Violation;
use crate::clients::connection::Client;
use crate::disk::SimDisk;
use crate::reduction::Reduction;
use crate::rng::Rng;
use crate::scenario::{Fault, Scenario};
use crate::several_disks::Layout;
use chronik_config::{Config, Millis};
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::metadata::raft::Settings;
use chronik_replicas::engines::Engines;
use chronik_replicas::partitions::compaction::Timing;
use chronik_runtime::lock;
use chronik_storage_segment::SegmentOptions;
use chronik_storage_segment::disk::Disk;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The smallest size of a journal file.
const JOURNAL_BYTES: usize = 2 << 20;

/// How the nodes of a case differ from those of a random run.
#[derive(Clone, Debug)]
pub struct Setup {
    pub(super) case: Case,
    pub(super) drives: Arc<Mutex<Drives>>,
    pub(super) is_pair: bool,
}

impl Setup {
    pub(crate) fn drive(&self, node: NodeId, disk: SimDisk) -> Arc<dyn Disk> {
        Arc::new(Drive { disk, node, is_further: false, drives: self.drives.clone() })
    }

    pub(crate) fn further_drive(&self, node: NodeId, disk: SimDisk) -> Arc<dyn Disk> {
        Arc::new(Drive { disk, node, is_further: true, drives: self.drives.clone() })
    }

    pub(crate) fn configure(&self, config: &mut Config) {
        config.transactions.state_partitions = 1;
        config.topics.retention_ms = Millis(-1);
        if self.is_pair {
            config.cluster.log_comparison_timeout_ms = Millis(5_000);
        }
        if self.case.file.needs == Needs::Stop {
            config.cluster.leader_return_delay_ms = Millis(0);
        }
        if self.case.file.needs == Needs::BackgroundCheck {
            config.storage.scrub_interval_ms = Millis(1_000);
        }
    }

    pub(crate) fn configure_engines(&self, node: NodeId, engines: &mut Engines) {
        engines.orders.serve_copies = lock(&self.drives).serve_copies.remove(&node).unwrap_or_default();
        engines.replaces_directory = lock(&self.drives).replaced.take_if(|it| *it == node).is_some();
        if self.case.file.directory == Directory::Checkpoints {
            engines.set_whole_checkpoint_bytes_max(1);
        }
    }

    pub(super) fn scenario(&self) -> Scenario {
        let file = self.case.file;
        // The fault allows errors of storage. It is never injected.
        let mut scenario = Scenario { nodes: 3, faults: vec![Fault::Rot], ..Scenario::of(&mut Rng::new(1)) };
        Reduction::to_plain_cluster().apply(&mut scenario);
        scenario.disk_most = Duration::from_millis(1);
        let node = &mut scenario.node;
        node.single_fault = Some(self.clone());
        node.tiny_bytes = None;
        node.scrubs = false;
        node.lag_max = Duration::from_secs(3);
        node.compaction = Timing { check_every: Duration::from_millis(250), patience: Duration::ZERO };
        // The run itself saves checkpoints and begins segments.
        node.checkpoint_every = Duration::from_hours(1);
        node.segment_bytes = 1 << 20;
        node.raft = Settings::default();
        let writes_metadata = file.directory.is_metadata() && self.case.fault.is_of_writing();
        if file.directory == Directory::RaftSnapshots || writes_metadata {
            node.raft.snapshot_after_entries = 4;
            node.raft.keep_entries = 2;
        }
        // Without the cache, consumers get what the files have.
        node.engine = SegmentOptions { tail_cache_bytes: 0, write_ahead_bytes: 8 << 10, ..SegmentOptions::default() };
        node.engine.sync.journal_bytes = if file.needs == Needs::Journal { JOURNAL_BYTES as u64 } else { 0 };
        if file.has_large_machine {
            node.engine.tail_cache_bytes = SegmentOptions::default().tail_cache_bytes;
            node.engine.sync.threads = 16;
            node.engine.reports_per_job = 1;
        }
        if file.needs == Needs::Format2 {
            node.engine.table_from_bytes = 1;
        }
        if file.needs == Needs::DirectWrites {
            node.engine.direct_from_bytes = 1;
        }
        if file.disk != OnDisk::Only {
            node.several_disks.fix(Layout { further: 1, lists_data_dir: true, adds_last: false });
        }
        scenario
    }
}

impl Run {
    /// Starts the nodes and creates the topics. The controller leads all of them.
    pub(super) async fn form_cluster(&mut self) -> Result<(), Violation> {
        let file = self.case.file;
        for node in self.replicas {
            let disk = self.disk_with_file(node);
            match file.needs {
                // The engine would create them only after many writes.
                Needs::Journal => JOURNALS.iter().for_each(|it| disk.put_file(Path::new(it), vec![0; JOURNAL_BYTES])),
                Needs::Content(content) => disk.put_file(Path::new(file.suffix), content.into()),
                _ => {}
            }
            self.simulation.start(node);
            self.simulation.with_slot(node, |slot| slot.begins = false);
        }
        self.until_healthy().await?;
        if file.needs == Needs::Stop && file.directory.is_metadata() {
            for node in self.replicas {
                self.stop(node).await?;
                self.simulation.start(node);
                self.until_healthy().await?;
            }
        }
        self.drain_data_directories(true).await?;
        let controller = self.simulation.controller().map(|node| node.context.node);
        self.replicas.sort_by_key(|node| Some(*node) != controller);
        for kind in LogKind::ALL {
            let configs: &[_] = match kind {
                LogKind::Compacted => &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")],
                _ => &[],
            };
            let log = self.create_topic(kind.topic(), configs).await?;
            self.writers.push(Writer::new(log, Client::new(self.simulation.clone())));
        }
        Ok(())
    }

    pub(super) async fn create_topic(&self, name: &str, configs: &[(&str, &str)]) -> Result<LogId, Violation> {
        self.create_topic_on(&self.replicas, name, configs).await
    }

    pub(super) async fn create_topic_on(
        &self,
        replicas: &[NodeId],
        name: &str,
        configs: &[(&str, &str)],
    ) -> Result<LogId, Violation> {
        let log = || Some(LogId { topic: self.simulation.image()?.topic(name)?.id, partition: 0 });
        let topic = NewTopic {
            assignments: vec![(0, replicas.into())],
            configs: configs.iter().map(|(key, value)| (key.to_string(), Some(value.to_string()))).collect(),
            ..NewTopic::with_defaults(name)
        };
        let is_created = || {
            if log().is_some() {
                return true;
            }
            if let Some(node) = self.simulation.controller() {
                let mut ids = self.simulation.sim.roll(Rng::fork);
                let topics = [topic.clone()];
                self.simulation.decide(
                    &node,
                    move |image: &Image| controller::create_topics(image, &topics, || TopicId(ids.identity())),
                    drop,
                );
            }
            false
        };
        self.until("topics can be created", is_created).await?;
        Ok(log().expect("it was created"))
    }

    /// Fills three segments of each log, and waits for a compaction. The last checkpoint is inside the last segment.
    pub(super) async fn fill_logs(&self) -> Result<(), Violation> {
        for _ in 0..2 {
            self.write(false).await?;
            self.write(true).await?;
            self.until(PREPARED, || self.is_replicated(&self.replicas)).await?;
            self.save_checkpoints().await;
            self.begin_segments();
        }
        self.write(true).await?;
        let is_compacted = || self.simulation.rules.borrow().seen.get("log compacted").is_some_and(|count| *count >= 3);
        self.until(PREPARED, is_compacted).await?;
        self.sleep(self.simulation.scenario.node.compaction.check_every * 2).await;
        self.save_checkpoints().await;
        if self.case.file.needs == Needs::Stop && !self.case.file.directory.is_metadata() {
            self.stop(self.faulty()).await?;
            self.simulation.start(self.faulty());
            self.until(PREPARED, || self.check_roles().is_ok()).await?;
        }
        if self.case.file.directory == Directory::Root {
            let exists = || self.disk_with_file(self.faulty()).files().iter().any(|path| self.case.file.has(path));
            self.until(PREPARED, exists).await?;
        }
        self.drain_data_directories(false).await?;
        self.write_back();
        self.until_healthy().await
    }

    /// Makes the indexes durable, as a kernel does after some seconds. A power cut could remove them otherwise.
    fn write_back(&self) {
        for disk in self.disks(self.faulty()).all() {
            for path in disk.files().iter().filter(|path| path.extension().is_some_and(|it| it == "index")) {
                disk.open(path).and_then(|file| file.sync_data()).expect("there is no fault yet");
                disk.sync_dir(Path::new(directory_name(path))).expect("there is no fault yet");
            }
        }
    }

    pub(super) fn begin_segments(&self) {
        for broker in self.replicas.iter().filter_map(|node| self.broker(*node)) {
            for partition in broker.replicas.partitions.all() {
                partition.log().segmented().into_iter().for_each(|log| log.roll());
            }
        }
    }

    pub(super) async fn save_checkpoints(&self) {
        for node in self.simulation.running() {
            let Some(broker) = node.broker() else { continue };
            let (saved, is_saved) = tokio::sync::oneshot::channel::<()>();
            self.simulation.sim.spawn(node.context.process, async move {
                for partition in broker.replicas.partitions.all() {
                    let _may_get_the_fault = partition.save_checkpoint().await;
                }
                drop(saved);
            });
            let _ = is_saved.await;
        }
    }
}
