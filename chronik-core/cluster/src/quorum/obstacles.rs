//! The demotion reasons of this broker ([`chronik_core::metadata::obstacles`]): finds a lack of free space, and
//! collects the others for the heartbeats.

use chronik_core::metadata::obstacles::{BrokerObstacles, Obstacle, description};
use chronik_core::problems::remedy;
use chronik_core::room::Room;
use chronik_core::time::Monotonic;
use chronik_core::vitals::Episode;
use chronik_replicas::engines::Engines;
use chronik_runtime::{Runtime, lock, watch};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// How often the free space is measured while the engines lack space.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// What this broker has found itself.
pub struct OwnObstacles {
    sender: Mutex<watch::Sender<BrokerObstacles>>,
    receiver: watch::Receiver<BrokerObstacles>,
}

impl Default for OwnObstacles {
    fn default() -> Self {
        let (sender, receiver) = watch::channel(BrokerObstacles::new());
        Self { sender: Mutex::new(sender), receiver }
    }
}

impl OwnObstacles {
    pub fn subscribe(&self) -> watch::Receiver<BrokerObstacles> {
        self.receiver.clone()
    }

    pub fn has(&self, is: impl Fn(Obstacle) -> bool) -> bool {
        self.receiver.borrow().keys().copied().any(is)
    }

    /// Passes an observation to the episode of a demotion reason, and sets or removes the reason. `fault` describes it.
    pub fn observe(&self, obstacle: Obstacle, episode: &mut Episode, now: Monotonic, fault: Option<String>) {
        if !episode.observe(now, fault.is_some()) {
            return;
        }
        match &fault {
            Some(text) => tracing::error!("this node hands over its partitions: {text}. {}", remedy(obstacle)),
            None => tracing::info!("the demotion reason {} of this node has ended", obstacle.word()),
        }
        self.set(obstacle, fault);
    }

    /// Sets a demotion reason with its description for operators, or removes it.
    pub fn set(&self, obstacle: Obstacle, text: Option<String>) {
        // The lock joins reading and replacing the value.
        let sender = lock(&self.sender);
        let mut obstacles = sender.borrow().clone();
        match text {
            Some(text) => obstacles.insert(obstacle, description(text)),
            None => obstacles.remove(&obstacle),
        };
        let is_changed = obstacles != *sender.borrow();
        if is_changed {
            sender.send_replace(obstacles);
        }
    }
}

/// Reports [`Obstacle::NoRoom`] while the storage engines refuse records. `refusals` is notified of each refusal, and
/// `text` describes where the records are stored.
pub async fn watch_room(
    runtime: Runtime,
    refusals: Arc<Notify>,
    engines: Arc<Engines>,
    mut room: Room,
    text: String,
    own: Arc<OwnObstacles>,
) {
    loop {
        if room.is_full() {
            tokio::select! {
                biased;
                () = refusals.notified() => room.refused(runtime.monotonic()),
                () = runtime.sleep(MEASURE_EVERY) => {
                    room.measured(runtime.monotonic(), engines.emptiest_device());
                    if !room.is_full() {
                        tracing::info!("there is space for records again ({text}): this broker may lead partitions");
                        own.set(Obstacle::NoRoom, None);
                    }
                }
            }
        } else {
            refusals.notified().await;
            room.refused(runtime.monotonic());
            tracing::error!(
                "there is no space for records ({text}): in-sync replicas on other brokers take over the partitions of this one; \
                 free space, add some, or shorten the retention of a topic"
            );
            own.set(Obstacle::NoRoom, Some(text.clone()));
        }
    }
}
