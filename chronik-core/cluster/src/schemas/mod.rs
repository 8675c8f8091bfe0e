//! The schema registry on this node. The leader of `__chronik_schemas` has the state ([`chronik_core::schemas`]) and answers all
//! requests. Other nodes pass them on.
//!
//! - `access`: the client, its rights, and the audit log.
//! - `routing`: finds the leader, and repeats a request while there is none. `leader`: runs a request there.
//! - `reading`, `registering`, `settings`: the requests. `content`, `annotations`: between requests and records.
//! - `known`: schemas by id for all nodes, with a `cache`.
//!
//! Until the first write there is no topic, and the controller answers for an empty registry.

mod access;
mod annotations;
mod cache;
mod content;
mod known;
mod leader;
mod reading;
mod registering;
mod routing;
mod settings;

pub use access::{Access, Caller, Rights};
pub use known::Known;

use crate::coordinators::lookup::LookupContext;
use crate::coordinators::shard::Shard;
use crate::coordinators::{Coordinators, Kind};
use crate::quorum::forward::Peers;
use cache::Cache;
use chronik_config::Config;
use chronik_core::coordinator::snapshot;
use chronik_core::metadata::controller::CoordinatorReplicas;
use chronik_core::names;
use chronik_core::schemas::{Coordinator, Limits, Reply};
use chronik_core::time::Now;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::settings::internal_replicas;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::Runtime;
use chronik_runtime::metrics::{Count, RegistrySample};
use chronik_wire::schemas::{Error, code};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// The jobs of each of the two kinds that run at the same time. One may hold two parsed schemas of the largest size.
const JOBS_MAX: usize = 2;

/// The kind of the registry's coordinator.
pub struct SchemaKind {
    snapshot: snapshot::Settings,
}

impl Kind for SchemaKind {
    type Reply = Reply;
    type Machine = Coordinator<oneshot::Sender<Reply>>;

    const TOPIC: &'static str = names::SCHEMAS;
    const WHAT: &'static str = "schemas";
    const HAS_DEPENDENT_RECORDS: bool = true;

    fn machine(&self) -> Self::Machine {
        Coordinator::new(self.snapshot, Limits::default())
    }

    fn loaded(&self, _: &mut Self::Machine, _: Now) {}

    fn act(&self, _: &Arc<Shard<Self>>, action: Infallible) {
        match action {}
    }
}

/// See the module's documentation.
pub struct Registry {
    pub coordinators: Coordinators<SchemaKind>,
    runtime: Runtime,
    metadata: MetadataLog,
    peers: Peers,
    /// This node has `registry.listen`.
    is_enabled: bool,
    replicas: CoordinatorReplicas,
    /// Permits to parse and compare what clients send.
    checks: Arc<Semaphore>,
    /// Permits to work on what is stored. Producers and consumers wait for these, so slow checks must not take them.
    reads: Arc<Semaphore>,
    identities: registering::Identities,
    parsed: Cache<Known>,
    texts: Cache<known::Text>,
    requests: Count,
    unavailable: Count,
}

impl Registry {
    /// Loads the schemas in the background if this node leads their topic.
    pub fn start(
        config: &Config,
        context: LookupContext,
        partitions: Arc<PartitionTable>,
        snapshot: snapshot::Settings,
    ) -> Arc<Self> {
        let LookupContext { node, runtime, metadata, controller_client, .. } = context;
        let [.., replicas] = internal_replicas(config);
        Arc::new(Self {
            coordinators: Coordinators::start(SchemaKind { snapshot }, node, metadata.clone(), partitions),
            runtime,
            metadata,
            peers: Peers { own: node, controller_client },
            is_enabled: config.registry.listen.is_some(),
            replicas,
            checks: Arc::new(Semaphore::new(JOBS_MAX)),
            reads: Arc::new(Semaphore::new(JOBS_MAX)),
            identities: Default::default(),
            parsed: Cache::new(known::PARSED_BYTES_MAX),
            texts: Cache::new(known::TEXT_BYTES_MAX),
            requests: Count::default(),
            unavailable: Count::default(),
        })
    }

    pub fn sample(&self) -> RegistrySample {
        let loaded = self.coordinators.shards().into_iter().find(|shard| shard.is_loaded());
        RegistrySample {
            size: loaded.map(|shard| shard.read(|coordinator| coordinator.state().size())).unwrap_or_default(),
            requests: self.requests.get(),
            unavailable: self.unavailable.get(),
        }
    }

    /// Runs a job in the blocking pool. It keeps its permit if the caller stops waiting.
    async fn compute<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        job: Box<dyn FnOnce() -> T + Send + 'static>,
    ) -> T {
        let permit = permits.clone().acquire_owned().await;
        let with_permit = move || {
            let _permit = permit;
            job()
        };
        self.runtime.blocking(with_permit).await
    }
}

/// The error for a request that may succeed later.
fn unavailable(why: impl std::fmt::Display) -> Error {
    Error::new(code::UNAVAILABLE, format!("The schema registry is not available: {why}. Try again."))
}
