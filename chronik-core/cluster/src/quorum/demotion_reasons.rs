//! The demotion reasons of this broker ([`chronik_core::metadata::demotion_reasons`]): finds a lack of free space, and
//! collects the others for the heartbeats.

use chronik_core::free_space::FreeSpace;
use chronik_core::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReason, description};
use chronik_core::outlier::Episode;
use chronik_core::problems::remedy;
use chronik_core::time::Monotonic;
use chronik_replicas::engines::Engines;
use chronik_runtime::{Runtime, lock, watch};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// How often the free space is measured while the engines lack space.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// What this broker has found itself.
pub struct OwnDemotionReasons {
    sender: Mutex<watch::Sender<BrokerDemotionReasons>>,
    receiver: watch::Receiver<BrokerDemotionReasons>,
}

impl Default for OwnDemotionReasons {
    fn default() -> Self {
        let (sender, receiver) = watch::channel(BrokerDemotionReasons::new());
        Self { sender: Mutex::new(sender), receiver }
    }
}

impl OwnDemotionReasons {
    pub fn subscribe(&self) -> watch::Receiver<BrokerDemotionReasons> {
        self.receiver.clone()
    }

    pub fn has(&self, is: impl Fn(DemotionReason) -> bool) -> bool {
        self.receiver.borrow().keys().copied().any(is)
    }

    /// Passes an observation to the episode of a demotion reason, and sets or removes the reason. `fault` describes it.
    pub fn observe(&self, reason: DemotionReason, episode: &mut Episode, now: Monotonic, fault: Option<String>) {
        if !episode.observe(now, fault.is_some()) {
            return;
        }
        match &fault {
            Some(text) => tracing::error!("this node hands over its partitions: {text}. {}", remedy(reason)),
            None => tracing::info!("the demotion reason {} of this node has ended", reason.word()),
        }
        self.set(reason, fault);
    }

    /// Sets a demotion reason with its description for operators, or removes it.
    pub fn set(&self, reason: DemotionReason, text: Option<String>) {
        // The lock joins reading and replacing the value.
        let sender = lock(&self.sender);
        let mut demotion_reasons = sender.borrow().clone();
        match text {
            Some(text) => demotion_reasons.insert(reason, description(text)),
            None => demotion_reasons.remove(&reason),
        };
        let is_changed = demotion_reasons != *sender.borrow();
        if is_changed {
            sender.send_replace(demotion_reasons);
        }
    }
}

/// Reports [`DemotionReason::NoSpace`] while the storage engines refuse records. `refusals` is notified of each refusal, and
/// `text` describes where the records are stored.
pub async fn watch_free_space(
    runtime: Runtime,
    refusals: Arc<Notify>,
    engines: Arc<Engines>,
    mut space: FreeSpace,
    text: String,
    own: Arc<OwnDemotionReasons>,
) {
    loop {
        if space.is_full() {
            tokio::select! {
                biased;
                () = refusals.notified() => space.refused(runtime.monotonic()),
                () = runtime.sleep(MEASURE_EVERY) => {
                    space.measured(runtime.monotonic(), engines.emptiest_device());
                    if !space.is_full() {
                        tracing::info!("there is space for records again ({text}): this broker may lead partitions");
                        own.set(DemotionReason::NoSpace, None);
                    }
                }
            }
        } else {
            refusals.notified().await;
            space.refused(runtime.monotonic());
            tracing::error!(
                "there is no space for records ({text}): in-sync replicas on other brokers take over the partitions of this one; \
                 free space, add some, or shorten the retention of a topic"
            );
            own.set(DemotionReason::NoSpace, Some(text.clone()));
        }
    }
}
