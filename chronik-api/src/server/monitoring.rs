//! The admin endpoint and what it shows. It serves before the broker does: a node may wait for its cluster for a long
//! time, and must answer probes.

use super::ServeError;
use super::clients::BoundListener;
use crate::config::Config;
use chronik_kafka::handlers;
use chronik_node::cluster::StartOptions;
use chronik_node::cluster::quorum_monitor::QuorumMonitor;
use chronik_node::kafka::listener::stopped;
use chronik_node::readiness::Readiness;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::audit::AuditLog;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::tasks::Tasks;
use chronik_web::admin::access::Access;
use chronik_web::admin::{self, Admin, AdminState};
use chronik_web::bundle::Bundle;
use chronik_web::metrics::exposition::{Exposition, Names};
use chronik_web::observed::Observed;
use chronik_web::page::Page;
use chronik_web::status::Sampler;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The running endpoint.
pub struct Monitoring {
    pub observed: Arc<Observed>,
    pub readiness: Readiness,
    /// The certificates of the endpoint, if it uses TLS.
    pub credentials: Option<ServerCredentials>,
    /// `None` on a single broker.
    pub quorum_monitor: Option<Arc<QuorumMonitor>>,
    /// `None` if the endpoint is disabled.
    pub address: Option<SocketAddr>,
    /// That of the page, if there is one.
    pub(super) sampler: Arc<Sampler>,
    pub(super) bundle: Arc<Bundle>,
    /// `None` without the endpoint and without the console.
    pub(super) page: Option<Arc<Page>>,
    task: Option<JoinHandle<()>>,
}

impl Monitoring {
    pub async fn start(
        config: &Config,
        options: &StartOptions,
        clock: Clock,
        listeners: &[BoundListener],
        (metrics, audit): (Arc<Metrics>, Arc<dyn AuditLog>),
        stopping: watch::Receiver<bool>,
    ) -> Result<Self, ServeError> {
        let access = Access::new(&config.admin, audit)?;
        let section = "admin.tls".to_owned();
        let credentials =
            admin::credentials(&config.admin).map_err(|source| ServeError::ClientCertificates { section, source })?;
        if let Some(credentials) = &credentials {
            credentials.reserve_sso_names(config);
        }
        if config.admin.enabled
            && !config.admin.listen.is_loopback()
            && !access.is_restricted()
            && !config.authorization.enabled
        {
            tracing::warn!(
                "everyone who can connect to {} sees topics, groups and metrics: set admin.token_file, or listen on loopback",
                config.admin.listen
            );
        }
        let admin = Admin::bind(&config.admin, credentials.clone()).await.map_err(|source| ServeError::Listen {
            name: "the admin endpoint".into(),
            address: format!("{}:{}", config.admin.listen.host, config.admin.listen.port),
            source,
        })?;
        let address = admin.as_ref().and_then(|admin| admin.local_address().ok());
        let quorum_monitor = config.is_cluster().then(|| Arc::new(QuorumMonitor::new(config, clock)));
        let observed = Observed::new(config.node.id, quorum_monitor.clone());
        observed.set_listeners(listeners.iter().map(|listener| listener.address).collect());
        let readiness = observed.readiness().with_notes({
            let observed = observed.clone();
            move || observed.unchecked_logs().into_iter().chain(observed.demotion_reasons()).collect()
        });
        let has_page = address.is_some() || config.console.listen.is_some();
        let page = listeners.first().filter(|_| has_page).map(|listener| {
            let kafka = listener.address;
            Page::with_addresses(config, options, observed.clone(), readiness.clone(), metrics.clone(), kafka, address)
        });
        let sampler = page.as_ref().map(|page| page.sampler.clone()).unwrap_or_else(|| {
            let command = "chronik cluster status".to_owned();
            Sampler::new((config, options), observed.clone(), readiness.clone(), metrics.clone(), command)
        });
        let names = Names { api: api_name, error: |code| ErrorCode(code).to_string() };
        let exposition = || Exposition::new(metrics.clone(), observed.clone(), names);
        let bundle = Bundle::new(config, sampler.clone(), exposition());
        let task = admin.map(|admin| {
            let state = AdminState::new(readiness.clone(), exposition(), access)
                .with_authorization(config)
                .with_bundle(bundle.clone())
                .with_links(observed.clone())
                .with_cluster({
                    let observed = observed.clone();
                    move || observed.status()
                });
            let state = Arc::new(state.with_page(page.clone()));
            tokio::spawn(admin.keep_serving(state, options.tasks.clone(), stopping.clone()))
        });
        let task = task.or_else(|| Some(tokio::spawn(record_history(page.clone()?, options.tasks.clone(), stopping))));
        Ok(Self { observed, readiness, credentials, quorum_monitor, address, sampler, bundle, page, task })
    }

    /// See [`Page::open_key`].
    pub fn open_page_key(&self, config: &Config) -> Option<String> {
        self.address.and(self.page.as_ref())?.open_key(config)
    }

    pub fn changes_need_development(&self, config: &Config) -> bool {
        self.address.and(self.page.as_ref()).is_some_and(|page| !page.allows_changes)
            && chronik_web::page::is_open(config)
    }

    /// Waits until the endpoint has stopped.
    pub async fn ended(self) {
        if let Some(task) = self.task {
            let _ = task.await;
        }
    }
}

/// Records the charts of a console. If there is an admin endpoint, that does it.
async fn record_history(page: Arc<Page>, tasks: Tasks, mut stopping: watch::Receiver<bool>) {
    tokio::select! {
        () = tasks.restarting("history of the lag", move || page.clone().record_lag()) => {}
        () = stopped(&mut stopping) => {}
    }
}

fn api_name(key: i16) -> String {
    handlers::find(key).map_or_else(|| key.to_string(), |api| api.name.to_owned())
}
