//! A broker inside a Rust test.
//!
//! ```toml
//! [dev-dependencies]
//! chronik = { git = "URL", package = "chronik" }
//! ```
//!
//! ```
//! # use chronik_api as chronik;
//! use chronik::testing::Broker;
//!
//! let broker = Broker::start();
//! // Give this address to any Kafka client, as `bootstrap.servers`.
//! assert!(broker.bootstrap().starts_with("127.0.0.1:"));
//!
//! // A suite can prepare its records once, and give each test a copy.
//! let copy = broker.copy();
//! let rule = copy.add_fault(r#"{"api": "Produce", "error": "NOT_ENOUGH_REPLICAS", "times": 3}"#);
//! assert_eq!(copy.hits(rule), 0);
//! ```
//!
//! The broker has threads of its own, so the test may use any runtime or none. Each method panics with the reason if it fails,
//! as an assertion does.

use crate::config::{Config, Durability, Engine, ListenAddress, Millis};
use crate::faults::copies::{Copy, Wanted};
use crate::faults::{self, Control};
use crate::server;
use chronik_core::causes::with_causes;
use chronik_node::cluster::StartOptions;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A broker on a free port of 127.0.0.1, with its data in memory. It stops when it is dropped.
pub struct Broker {
    bootstrap: String,
    /// The URL of the schema registry, if it is on.
    registry: Option<String>,
    control: Arc<Control>,
    /// `None` for the original.
    copy: Option<Arc<Copy>>,
    /// Copies keep the original running.
    original: Arc<Original>,
}

/// The thread that runs a broker and its copies.
struct Original {
    runtime: Handle,
    /// Dropping the sender stops the broker.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// A rule of [`Broker::add_fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault(u64);

impl Broker {
    /// Starts a broker, and returns when it serves clients.
    #[track_caller]
    pub fn start() -> Self {
        Self::start_with(|_| {})
    }

    /// Like [`Broker::start`], with the schema registry on a free port. Copies have their own, with the schemas of this one.
    ///
    /// ```
    /// # use chronik_api as chronik;
    /// let broker = chronik::testing::Broker::start_with_registry();
    /// // Give this URL to any serializer, as `schema.registry.url`.
    /// assert!(broker.registry().starts_with("http://127.0.0.1:"));
    /// ```
    #[track_caller]
    pub fn start_with_registry() -> Self {
        Self::start_with(|config| config.registry.listen = Some(ListenAddress { host: "127.0.0.1".into(), port: 0 }))
    }

    /// Like [`Broker::start`], with other settings.
    ///
    /// ```
    /// # use chronik_api as chronik;
    /// let broker = chronik::testing::Broker::start_with(|config| {
    ///     config.topics.auto_create = false;
    ///     config.topics.create.0.push("orders:3".parse().unwrap());
    /// });
    /// ```
    #[track_caller]
    pub fn start_with(adjust: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::default();
        config.kafka.listen.port = 0;
        config.admin.enabled = false;
        config.storage.engine = Engine::Memory;
        config.topics.durability = Durability::Replicated;
        config.groups.initial_rebalance_delay_ms = Millis(0);
        config.limits.shutdown_ms = Millis(0);
        config.node.worker_threads = 2;
        adjust(&mut config);
        match Self::run(config) {
            Ok(broker) => broker,
            Err(why) => panic!("chronik does not start: {why}"),
        }
    }

    fn run(config: Config) -> Result<Self, String> {
        config.validate().map_err(|why| why.to_string())?;
        chronik_node::platform::prepare_test_process();
        let ((stop, stopped), (started, result)) = (oneshot::channel::<()>(), mpsc::channel());
        let serve = move || {
            let served = server::threads(&config).map_err(server::ServeError::Thread).and_then(|runtime| {
                let options = StartOptions { faults: Some(faults::Options::default()), ..StartOptions::default() };
                let announce = |config: &Config, up: &server::Up| {
                    let has_tls = config.registry_listener().is_some_and(|listener| listener.tls.is_on());
                    let registry = up.registry.map(|at| format!("{}://{at}", if has_tls { "https" } else { "http" }));
                    let bootstrap = up.listeners.first().map(|(_, _, advertised)| advertised.to_string());
                    // The receiver waits for this.
                    let _ = started.send(Ok((bootstrap.zip(up.control.clone()), registry, Handle::current())));
                };
                runtime.block_on(server::run(config, options, async { drop(stopped.await) }, announce))
            });
            if let Err(why) = served.map_err(|why| with_causes(&why))
                && started.send(Err(why.clone())).is_err()
            {
                // The start has returned, so only the test's output can show it.
                eprintln!("chronik has stopped: {why}");
            }
        };
        let thread = std::thread::Builder::new().name("chronik".into()).spawn(serve).map_err(|why| why.to_string())?;
        let (up, registry, runtime) = result.recv().map_err(|_| "its thread has ended")??;
        let (bootstrap, control) = up.ok_or("it has no listener")?;
        let original = Arc::new(Original { runtime, thread: Some((stop, thread)) });
        Ok(Self { bootstrap, registry, control, copy: None, original })
    }

    /// The address for clients, like `127.0.0.1:40123`. It also serves `/faults` over HTTP.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The URL of the schema registry, like `http://127.0.0.1:40124`.
    #[track_caller]
    pub fn registry(&self) -> &str {
        self.registry.as_deref().expect("this broker has no schema registry: start it with Broker::start_with_registry")
    }

    /// Adds a rule for faults, written as for `POST /faults`.
    #[track_caller]
    pub fn add_fault(&self, json: &str) -> Fault {
        let (control, rule) = (self.control.clone(), json.to_owned());
        match self.original.block_on(async move { control.add_rule(rule.as_bytes()) }) {
            Some(Ok(listed)) => Fault(listed["id"].as_u64().unwrap_or_default()),
            Some(Err(why)) => panic!("{json}: {why}"),
            None => panic!("the broker has stopped"),
        }
    }

    /// How many requests a rule has hit.
    #[track_caller]
    pub fn hits(&self, fault: Fault) -> u64 {
        let rules = self.control.rules().list(Instant::now());
        let rule = rules.iter().find(|rule| rule["id"] == fault.0);
        rule.and_then(|rule| rule["hits"].as_u64()).expect("this broker has no such rule")
    }

    /// Removes all rules.
    pub fn remove_faults(&self) {
        self.control.rules().remove(None, Instant::now());
    }

    /// Starts another broker with the present topics, records, schemas and committed offsets of this one, which must not be a copy.
    #[track_caller]
    pub fn copy(&self) -> Self {
        let control = self.control.clone();
        let started = self.original.block_on(async move {
            let wanted = Wanted { idle_ms: Some(u64::MAX), ..Wanted::default() };
            control.copies()?.start(&*control.plain_listener()?, wanted).await
        });
        match started {
            Some(Ok(copy)) => Self {
                bootstrap: copy.bootstrap.clone(),
                registry: copy.registry.clone(),
                control: copy.control.clone(),
                copy: Some(copy),
                original: self.original.clone(),
            },
            Some(Err(why)) => panic!("no copy: {why}"),
            None => panic!("the broker has stopped"),
        }
    }
}

impl Original {
    /// Runs work on the broker's threads. Unlike tokio's `block_on`, it may be called in an asynchronous test.
    fn block_on<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let (done, result) = mpsc::channel();
        self.runtime.spawn(async move { drop(done.send(work.await)) });
        result.recv().ok()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(copy) = self.copy.take() {
            self.original.block_on(async move { copy.stop().await });
        }
    }
}

impl Drop for Original {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // A panic of the thread has printed its message.
            let _ = thread.join();
        }
    }
}
