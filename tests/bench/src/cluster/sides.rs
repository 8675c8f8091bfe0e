//! The sides of the comparison: running clusters, and one for each combination of transport, engine and durability.
//!
//! The nodes of a combination exist only during its turn, so they take no processor time from other sides.

use super::ClusterError;
use super::model::{self, Model, ModelArgs, Modelled};
use crate::compare::brokers::{BrokersArgs, OWN};
use crate::compare::peer::Peer;
use crate::comparison::Fact;
use crate::load::joined;
use crate::machine::disk::Device;
use crate::machine::quiet::open_segment;
use crate::transports::cluster::{Nodes, Surroundings};
use crate::transports::costs::{Bill, Prices};
use crate::transports::layer::Layer;
use crate::transports::store::{Store, StoreArgs};
use crate::transports::{NODES, certs};
use crate::{BenchError, broker, network};
use clap::Args;
use std::path::PathBuf;

/// The settings that the options choose.
const CHOSEN: [(&str, &str); 4] = [
    ("raft.transport=", "--layers"),
    ("replication.transport=", "--layers"),
    ("storage.engine=", "--engines"),
    ("topics.durability=", "--durabilities"),
];

/// `beside-kafka` gives Kafka the same interval. Each check visits all partitions.
const RETENTION_CHECK: &str = "topics.retention_check_interval_ms=5000";
/// The capacity of the engine `memory` beyond the size of the topic. It is for the records between two checks of
/// retention.
const SPARE_MEMORY_BYTES: u64 = 4 << 30;

#[derive(Args, Clone, Debug)]
pub struct SidesArgs {
    /// The transports between the started nodes, named as for `transports`. With +store at the end, such as tcp+store, the
    /// topic replicates through an object store.
    #[arg(long, value_delimiter = ',', default_value = "tcp", conflicts_with = "only_against")]
    layers: Vec<Layer>,
    /// The storage engines of the started nodes: segment, memory, or a plug-in that --broker-set configures.
    #[arg(long, value_delimiter = ',', default_value = "segment", conflicts_with = "only_against")]
    engines: Vec<String>,
    /// The durabilities of the started nodes. The engine memory always has replicated.
    #[arg(long, value_delimiter = ',', default_value = "fsync", value_parser = ["fsync", "replicated"], conflicts_with = "only_against")]
    durabilities: Vec<String>,
    /// The data directories of the three started nodes, such as the mount points of three volumes. They must be empty, and are
    /// emptied after each turn.
    #[arg(long, value_name = "DIRECTORIES", value_delimiter = ',', conflicts_with_all = ["only_against", "data_dir"])]
    volumes: Vec<PathBuf>,
    #[command(flatten)]
    model: ModelArgs,
    #[command(flatten)]
    store: StoreArgs,
}

pub struct Combination {
    name: String,
    layer: Layer,
    engine: String,
    durability: String,
    model: Option<Model>,
}

impl SidesArgs {
    pub fn has_store(&self) -> bool {
        self.layers.iter().any(|layer| layer.via_store)
    }

    pub fn is_model(&self) -> bool {
        !self.model.model_cores.is_empty()
    }

    /// Each combination, once for each model if there are models. The nodes share these `processors`.
    fn modelled_combinations(&self, processors: usize) -> Vec<Combination> {
        if !self.is_model() {
            return self.combinations();
        }
        let mut all = Vec::new();
        for model in self.model.models(processors) {
            for combination in self.combinations() {
                let name = format!("{}, {} cores", combination.name, model.cores);
                all.push(Combination { name, model: Some(model), ..combination });
            }
        }
        all
    }

    /// Their names have only what differs between them.
    fn combinations(&self) -> Vec<Combination> {
        let (mut all, of_memory) = (Vec::new(), ["replicated".to_owned()]);
        let counts = [self.layers.len(), self.engines.len(), self.durabilities.len()];
        for &layer in &self.layers {
            for engine in &self.engines {
                for durability in if engine == "memory" { &of_memory[..] } else { &self.durabilities[..] } {
                    let words = [layer.to_string(), engine.clone(), durability.clone()].into_iter().zip(counts);
                    let words: Vec<String> = words.filter_map(|(word, count)| (count > 1).then_some(word)).collect();
                    let name = if words.is_empty() { OWN.to_owned() } else { words.join(" ") };
                    all.push(Combination {
                        name,
                        layer,
                        engine: engine.clone(),
                        durability: durability.clone(),
                        model: None,
                    });
                }
            }
        }
        all
    }
}

pub enum Side {
    Against(Peer),
    /// With the broker's program.
    Started(Combination, PathBuf),
}

impl Side {
    pub fn name(&self) -> &str {
        match self {
            Side::Against(peer) => &peer.name,
            Side::Started(combination, _) => &combination.name,
        }
    }
}

pub struct Sides<'a> {
    brokers: &'a BrokersArgs,
    topic_bytes: u64,
    volumes: Vec<PathBuf>,
    /// Of the started nodes.
    environment: Vec<(&'static str, PathBuf)>,
    /// Those of `--against` come first.
    pub all: Vec<Side>,
    pub conditions: Vec<Fact>,
    /// It has the certificates and the files of models. Without volumes, it is on the device of the started nodes.
    home: tempfile::TempDir,
    /// Set if a side uses it. All started sides then report their costs.
    store: Option<Store>,
}

impl<'a> Sides<'a> {
    /// Checks the options, the running clusters and the broker's program.
    pub fn new(args: &SidesArgs, brokers: &'a BrokersArgs, topic_bytes: u64) -> Result<Self, BenchError> {
        for (key, option) in CHOSEN {
            if let Some(setting) = brokers.broker_set.iter().find(|setting| setting.starts_with(key)) {
                return Err(ClusterError::BySetting { setting: setting.clone(), option }.into());
            }
        }
        if !brokers.only_against && brokers.replicas > NODES.len() as i32 {
            return Err(ClusterError::Replicas(brokers.replicas).into());
        }
        if ![0, NODES.len()].contains(&args.volumes.len()) {
            return Err(ClusterError::Volumes(args.volumes.len()).into());
        }
        drop(broker::Volumes::take(&args.volumes)?);
        let store = args.store.open(&args.layers, &brokers.broker_set)?;
        let peers = brokers.peers(None)?;
        let mut conditions: Vec<Fact> = peers.iter().map(|peer| Fact::new(&peer.name, peer.words())).collect();
        let mut durabilities: Vec<String> = peers.iter().map(Peer::durability).collect();
        let mut all: Vec<Side> = peers.into_iter().map(Side::Against).collect();
        if !brokers.only_against {
            let (binary, version) = broker::binary(brokers.broker_binary.as_deref())?;
            let available = std::thread::available_parallelism().map_or(1, usize::from);
            for combination in args.modelled_combinations(brokers.broker_processors.map_or(available, usize::from)) {
                let Combination { name, layer, engine, durability, model } = &combination;
                let model = model.map(|model| format!("; {}", model.words())).unwrap_or_default();
                let about = format!("{version}, three nodes, {layer}, {engine}, {durability}{model}");
                conditions.push(Fact::new(name, about));
                let when = if durability == "fsync" { "synced" } else { "written, not synced" };
                durabilities.push(format!("{name}: acknowledged when {when}"));
                all.push(Side::Started(combination, binary.clone()));
            }
            let placement = match brokers.broker_processors {
                Some(count) => format!("share {count} processor(s); the clients have the others"),
                None => "share the processors with each other and with the clients".to_owned(),
            };
            conditions.push(Fact::new("started nodes", placement));
            if args.volumes.is_empty() {
                conditions.push(broker::data_in(brokers.data_dir.as_deref()));
            }
            conditions.extend(args.volumes.iter().map(|volume| broker::data_in(Some(volume))));
        }
        if !brokers.broker_set.is_empty() {
            conditions.push(Fact::new("broker settings", brokers.broker_set.join(" ")));
        }
        conditions.push(Fact::new("durability", durabilities.join("; ")));
        conditions.extend(store.iter().flat_map(Store::conditions));
        let home = broker::directory(brokers.data_dir.as_deref())?;
        certs::make(home.path(), &NODES)?;
        let environment = if args.is_model() { model::prepare(home.path())? } else { Vec::new() };
        Ok(Self { brokers, topic_bytes, volumes: args.volumes.clone(), environment, all, conditions, home, store })
    }

    /// Starts and stops the nodes of each combination, so that options which they refuse end the run before a long warm-up.
    pub fn try_starts(&self) -> Result<(), BenchError> {
        for side in self.all.iter().filter(|side| matches!(side, Side::Started(..))) {
            let start = || -> Result<(), BenchError> { self.brokers.placed(|| self.start(side).map(drop))? };
            std::thread::scope(|scope| joined(scope.spawn(start)))?;
        }
        Ok(())
    }

    /// Calls `work` while a side runs. It has a new thread, because `--broker-processors` binds the thread until it ends.
    pub fn with<T: Send>(
        &self,
        side: &Side,
        work: impl FnOnce(&Running<'_>) -> Result<T, BenchError> + Send,
    ) -> Result<T, BenchError> {
        let turn = || {
            let running = self.brokers.placed(|| self.start(side))??;
            let done = work(&running)?;
            if let (Some(store), Some(nodes)) = (&self.store, &running.nodes) {
                store.settle(nodes);
            }
            if let (Side::Started(combination, _), Some(nodes)) = (side, &running.nodes) {
                // Nodes use another transport if theirs fails. Those of older releases report nothing.
                let (reported, wanted) = (nodes.links(), combination.layer.label());
                if reported != wanted && !reported.is_empty() {
                    return Err(ClusterError::OtherLinks { reported, wanted, logs: running.logs() }.into());
                }
            }
            Ok(done)
        };
        std::thread::scope(|scope| joined(scope.spawn(turn)))
    }

    fn start<'s>(&self, side: &'s Side) -> Result<Running<'s>, BenchError> {
        let name = side.name();
        let prices = self.store.as_ref().map(|store| store.prices);
        Ok(match side {
            Side::Against(Peer { bootstrap, pids, .. }) => Running {
                name,
                bootstrap: bootstrap.clone(),
                pids: pids.clone(),
                nodes: None,
                modelled: None,
                device: None,
                prices,
            },
            Side::Started(Combination { layer, engine, durability, model, .. }, binary) => {
                let mut chosen = vec![
                    format!("storage.engine={engine}"),
                    format!("topics.durability={durability}"),
                    RETENTION_CHECK.to_owned(),
                ];
                if engine == "memory" {
                    chosen.push(format!("storage.memory.bytes={}", self.topic_bytes + SPARE_MEMORY_BYTES));
                }
                chosen.extend(model.map(|model| format!("node.worker_threads={}", model.cores)));
                chosen.extend(self.store.iter().flat_map(|store| store.prepare(*layer)));
                let settings = self.brokers.with_defaults(chosen).broker_set;
                let (home, parent) = (self.home.path(), self.brokers.data_dir.as_deref());
                let surroundings = Surroundings { parent, volumes: &self.volumes, environment: &self.environment };
                let nodes = Nodes::start(binary, *layer, network::ends(), home, &surroundings, &settings, &NODES)?;
                let modelled = model.map(|model| Modelled::open(model, home, &nodes)).transpose()?;
                let device = Device::of(self.volumes.first().map_or(home, PathBuf::as_path));
                let (bootstrap, pids) = (nodes.bootstrap(), nodes.pids());
                Running { name, bootstrap, pids, nodes: Some(nodes), modelled, device, prices }
            }
        })
    }
}

/// A side during its turn.
pub struct Running<'a> {
    pub name: &'a str,
    pub bootstrap: String,
    /// Empty if the processes are not visible.
    pub pids: Vec<u32>,
    /// `None` for a cluster of `--against`.
    pub nodes: Option<Nodes>,
    pub modelled: Option<Modelled>,
    device: Option<Device>,
    prices: Option<Prices>,
}

impl Running<'_> {
    pub fn admins(&self) -> Vec<String> {
        self.nodes.as_ref().map(Nodes::admins).unwrap_or_default()
    }

    /// Begins to count the costs of replication, if the run reports them.
    pub fn bill(&self) -> Option<Bill<'_>> {
        Bill::open(self.nodes.as_ref()?, self.prices?)
    }

    /// The device of the data. That of a running cluster is found by an open segment.
    pub fn device(&self) -> Option<Device> {
        self.device.or_else(|| self.pids.iter().find_map(|pid| Device::of(&open_segment(*pid)?)))
    }

    /// The end of an error message.
    pub fn logs(&self) -> String {
        match &self.nodes {
            Some(nodes) => format!("The logs of the nodes end with:{}", nodes.logs()),
            None => format!("See the logs of the brokers at {}", self.bootstrap),
        }
    }
}
