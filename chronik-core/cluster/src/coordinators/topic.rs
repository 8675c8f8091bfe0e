//! Creates the internal topic of one kind of coordinators: at the first lookup, and again after its deletion.
//!
//! A deletion cannot wait for the next lookup. A producer in a transaction only sends records, and would retry them forever.

use super::lookup::LookupContext;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{CoordinatorReplicas, NewTopic};
use chronik_core::problems::coordinators::MissingTopic;
use chronik_core::time::{Backoff, Monotonic};
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::lock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The pauses between attempts. The first one may fail because the controller changes; later ones wait for an operator.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
/// How long a refusal is reported. Clients, and the task after a deletion, try again sooner.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(30);

pub(super) struct InternalTopic {
    context: LookupContext,
    /// See [`super::Kind::WHAT`].
    what: &'static str,
    /// To be created with [`CoordinatorReplicas::wanted`] replicas.
    topic: NewTopic,
    replicas: CoordinatorReplicas,
    /// The number of registered brokers when a warning about too few was last logged.
    logged_too_few: AtomicUsize,
    /// When and why its creation was last refused.
    refusal: Mutex<Option<(Monotonic, String)>>,
}

impl InternalTopic {
    pub fn new(context: LookupContext, what: &'static str, topic: NewTopic, replicas: CoordinatorReplicas) -> Self {
        Self { context, what, topic, replicas, logged_too_few: AtomicUsize::new(0), refusal: Mutex::default() }
    }

    fn is_in(&self, image: &Image) -> bool {
        image.topic(&self.topic.name).is_some()
    }

    fn record_refusal(&self, why: String) {
        *lock(&self.refusal) = Some((self.context.runtime.monotonic(), why));
    }

    pub async fn create(&self) -> Result<(), ErrorCode> {
        let image = self.context.metadata.image();
        let name = &self.topic.name;
        let registered = image.brokers().len();
        let wanted = self.replicas.wanted(&image);
        if registered < wanted {
            let why = format!(
                "{name} is to have {wanted} replicas, and {registered} brokers are registered; start the others, or lower {}",
                self.replicas.key
            );
            // Clients retry, so log only once for each number.
            if self.logged_too_few.swap(registered, Ordering::Relaxed) != registered {
                tracing::warn!("{} have no coordinator yet: {why}", self.what);
            }
            self.record_refusal(why);
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        // The controller adds the replicas that cordoned nodes cannot take now.
        let replication_factor = i16::try_from(image.placeable(wanted)).unwrap_or(i16::MAX);
        let wanted = NewTopic { replication_factor, ..self.topic.clone() };
        match self.context.creation.create(vec![wanted]).await.first() {
            None => Ok(()),
            Some((_, why)) => {
                tracing::warn!(%why, "{name} cannot be created now");
                // Other problems name a controller that does not answer.
                if !why.is_retriable() {
                    let mut text = format!("the creation of its {} partitions fails with {why}", self.topic.partitions);
                    if *why == ErrorCode::INVALID_CONFIG {
                        text += ". First check that the engine of storage.internal_engine has started on all nodes";
                    }
                    self.record_refusal(text);
                }
                Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
            }
        }
    }

    /// Starts a task that ends when the topic exists.
    pub(crate) fn create_again(self: Arc<Self>) {
        let name = &self.topic.name;
        tracing::warn!("{name} was deleted: the stored {} are lost, and it is created again without them", self.what);
        let runtime = self.context.runtime.clone();
        runtime.spawn(async move {
            let mut images = self.context.metadata.subscribe();
            let mut backoff = BACKOFF;
            while !self.is_in(&self.context.metadata.image()) {
                let _is_repeated = self.create().await;
                let created_or_stopped = images.wait_for(|image| self.is_in(image));
                if self.context.runtime.timeout(backoff.pause(), created_or_stopped).await.is_ok() {
                    break;
                }
            }
        });
    }

    pub fn missing(&self) -> Option<MissingTopic> {
        let (at, why) = lock(&self.refusal).clone()?;
        let is_recent = self.context.runtime.monotonic() < at + REFUSAL_REPORTED_FOR;
        (is_recent && !self.is_in(&self.context.metadata.image()))
            .then(|| MissingTopic { name: self.topic.name.clone(), why })
    }
}
