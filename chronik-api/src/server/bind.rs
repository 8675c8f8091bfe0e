//! The first phase: binds the listeners, and starts the admin endpoint.

use super::ServeError;
use super::clients::{self, BoundListener};
use super::monitoring::Monitoring;
use crate::config::Config;
use chronik_node::audit::Audit;
use chronik_node::cluster::StartOptions;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_storage_memory::MemoryEngine;
use chronik_web::http::listener;
use chronik_web::{console, records, registry};
use std::sync::Arc;
use tokio::sync::watch;

/// The bound listeners, and everything that observes the broker.
pub struct Bound {
    pub clock: Clock,
    pub runtime: Runtime,
    /// The engine "memory".
    pub memory: Arc<MemoryEngine>,
    pub options: StartOptions,
    /// Empty once the broker accepts connections.
    pub listeners: Vec<BoundListener>,
    /// `None` if the schema registry is off, and once it answers.
    pub registry: Option<listener::Bound>,
    /// The same for the HTTP API for records.
    pub http: Option<listener::Bound>,
    /// The same for the console.
    pub console: Option<listener::Bound>,
    pub metrics: Arc<Metrics>,
    pub audit: Audit,
    pub monitoring: Monitoring,
    /// Stops the listeners and the admin endpoint.
    pub stop: watch::Sender<bool>,
}

/// Binds the listeners. Their connections wait. The admin endpoint already answers.
pub async fn bind(config: &Config, options: StartOptions) -> Result<Bound, ServeError> {
    let (clock, runtime, memory) = match options.faults.as_ref().and_then(|faults| faults.shared.clone()) {
        Some(shared) => (shared.clock, shared.runtime, shared.engine),
        None => {
            let (clock, memory) = (Clock::start(), MemoryEngine::new(config.storage.memory.bytes.as_u64()));
            (clock, Runtime::tokio_with_sockets(clock).map_err(ServeError::Thread)?, Arc::new(memory))
        }
    };
    // A copy shares the threads of its original, but not the panics.
    let runtime = runtime.with_tasks(options.tasks.clone());
    let (stop, stopping) = watch::channel(false);
    let listeners = clients::bind(config).await?;
    let mut registry = None;
    if let Some(own) = config.registry_listener() {
        let port = clients::bind_http(config, registry::NAMES, &own, &config.registry.tls, &listeners).await?;
        let router = move |broker| registry::router(broker, &own);
        registry = Some(listener::Bound::new(port, runtime.tasks().clone(), stopping.clone(), router));
    }
    let mut http = None;
    if let Some(own) = config.http_listener() {
        let port = clients::bind_http(config, records::NAMES, &own, &config.http.tls, &listeners).await?;
        records::write::signature::check_secrets(config)?;
        let ending = stopping.clone();
        let router = move |broker| records::router(broker, &own, ending);
        http = Some(listener::Bound::new(port, runtime.tasks().clone(), stopping.clone(), router));
    }
    let mut console = None;
    if let Some(own) = config.console_listener() {
        console = Some((clients::bind_http(config, console::NAMES, &own, &config.console.tls, &listeners).await?, own));
    }
    let metrics = Arc::new(Metrics::default());
    Audit::create_directory(config)?;
    let audit = Audit::open_watched(&config.audit, config.node.id, clock, metrics.clone(), options.tasks.clone())?;
    let parts = (metrics.clone(), audit.log.clone());
    let monitoring = Monitoring::start(config, &options, clock, &listeners, parts, stopping.clone()).await?;
    let console = console.zip(monitoring.page.clone()).map(|((port, own), page)| {
        let router = move |broker| console::router(broker, &own, page);
        listener::Bound::new(port, runtime.tasks().clone(), stopping, router)
    });
    let manager = options.manager.clone();
    let readiness = monitoring.readiness.clone();
    runtime.spawn_restarting("service manager", move || manager.clone().follow(readiness.clone()));
    Ok(Bound { clock, runtime, memory, options, listeners, registry, http, console, metrics, audit, monitoring, stop })
}

impl Bound {
    /// Waits until the admin endpoint has stopped, and closes the audit log.
    pub async fn close(self) {
        self.monitoring.ended().await;
        self.audit.close().await;
    }
}
