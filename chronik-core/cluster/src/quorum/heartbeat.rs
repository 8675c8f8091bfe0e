//! Registration of this broker with the controller, heartbeats, and controlled shutdown.

use super::controller_client::{ControllerClient, ControllerError};
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::access::Rights;
use chronik_core::metadata::controller::{self, Heartbeat, Registration};
use chronik_core::metadata::demotion_reasons::{BrokerDemotionReasons, DemotionReason, description};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::metadata::{Broker, Image};
use chronik_core::outlier::data_directory::Fault;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::metadata::outage::Unwritable;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::{Runtime, lock, watch};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout of one registration request. A warning is logged after it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the next registration request. The controller refuses registrations while the session of the previous
/// process has not expired.
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// Why this process can no longer act as the broker.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    #[error("the controller refuses this broker's registration: {0}")]
    NotAdmitted(String),
    #[error("another process has registered as node {0}: two of them have the same node.id")]
    Replaced(NodeId),
}

/// Registers this process and retries until it succeeds. Returns the broker epoch when this node's metadata contains
/// the registration.
pub async fn register(
    runtime: &Runtime,
    controller_client: &ControllerClient,
    metadata: &MetadataLog,
    mut registration: Registration,
) -> Result<Offset, RegistrationError> {
    let (node, incarnation) = (registration.node, registration.incarnation);
    let mut warned = false;
    loop {
        let request = Request::Register(registration.clone());
        match controller_client.send(&request, REQUEST_TIMEOUT).await {
            Ok(Answer::Registered { broker_epoch }) => {
                let mut images = metadata.subscribe();
                let here = images
                    .wait_for(|image| controller::registered_epoch(image, node, incarnation) == Some(broker_epoch));
                if here.await.is_ok() {
                    return Ok(broker_epoch);
                }
            }
            Ok(Answer::Refused(RequestError::NotAdmitted(why))) => {
                // The session of the previous process, which used another directory, may not have expired yet.
                if warned {
                    tracing::debug!("not admitted yet: {why}");
                } else {
                    tracing::warn!("the controller refuses this broker's registration; retrying: {why}");
                }
                warned = true;
                runtime.sleep(RETRY_PAUSE).await;
            }
            Ok(Answer::Refused(RequestError::RegisteredSince { present })) => {
                // A previous process has registered since: this node's metadata did not contain that registration yet,
                // or its request arrived late.
                let is_newer = present > registration.after;
                registration.after = present;
                if !is_newer {
                    // This node is behind another one that answered before. It will soon stop being the controller.
                    runtime.sleep(RETRY_PAUSE).await;
                }
            }
            Ok(Answer::Refused(RequestError::Invalid(why))) => return Err(RegistrationError::NotAdmitted(why)),
            Ok(_) => runtime.sleep(RETRY_PAUSE).await,
            // [`super::quorum_monitor`] logs the reason.
            Err(ControllerError::NoController) => {}
            Err(ControllerError::TimedOut) => {
                tracing::warn!("the controller does not answer this broker's registration yet")
            }
        }
    }
}

/// Sends heartbeats to the controller.
pub struct HeartbeatTask {
    pub controller_client: Arc<ControllerClient>,
    pub metadata: MetadataLog,
    pub partitions: Arc<PartitionTable>,
    pub node: NodeId,
    pub broker_epoch: Offset,
    pub every: Duration,
    /// True when the broker requests a controlled shutdown.
    pub wants_shutdown: watch::Receiver<bool>,
    /// Why this broker should not lead partitions.
    pub demotion_reasons: watch::Receiver<BrokerDemotionReasons>,
    /// Set to true when the controller allows it.
    pub may_stop: watch::Sender<bool>,
}

impl HeartbeatTask {
    /// Runs until another process has registered as this node.
    pub async fn run(self) -> RegistrationError {
        self.send_heartbeats().await
    }

    /// Like [`Self::run`]. It may be called again after a panic.
    pub async fn send_heartbeats(&self) -> RegistrationError {
        let mut images = self.metadata.subscribe();
        let mut shutdown_requests = self.wants_shutdown.clone();
        let mut demotion_reasons = self.demotion_reasons.clone();
        let mut fenced = true;
        loop {
            let unwritable = *lock(&self.controller_client.unwritable);
            // A controller that has no successor must not fence itself.
            if unwritable == Some(Unwritable::Failing) && !self.controller_client.is_controller() {
                self.partitions.runtime().sleep(self.every).await;
                continue;
            }
            let data_directory = self.partitions.totals().data_directory.fault();
            let rights = images.borrow().rights();
            let image = images.borrow_and_update().clone();
            let mut heartbeat = Heartbeat {
                broker_epoch: self.broker_epoch,
                applied: image.position().next,
                offline: self.partitions.report_offline(&image),
                wants_shutdown: *shutdown_requests.borrow_and_update(),
                demotion_reasons: demotion_reasons.borrow_and_update().clone(),
                unreachable: self.unreachable(&image),
            };
            if unwritable == Some(Unwritable::Full) || data_directory == Some(Fault::Full) {
                let text = || "the disk with the metadata log is full".to_owned();
                heartbeat.demotion_reasons.entry(DemotionReason::NoSpace).or_insert_with(text);
            }
            let no_disk = self.partitions.engines().why_no_disk();
            add_lack_of_disk(&mut heartbeat.demotion_reasons, no_disk);
            // A late heartbeat is dropped: the next one contains newer state.
            match self.controller_client.send(&Request::Heartbeat(heartbeat), self.every.max(REQUEST_TIMEOUT_MIN)).await
            {
                Ok(Answer::Heartbeat(answer)) => {
                    if answer.fenced != fenced {
                        fenced = answer.fenced;
                        if fenced && *self.wants_shutdown.borrow() {
                            tracing::info!("this broker is stopping, and leads nothing any more");
                        } else if fenced {
                            tracing::warn!("this broker is fenced: it leads nothing until it has caught up");
                        } else {
                            tracing::info!("this broker is active: it may lead partitions");
                        }
                    }
                    if answer.may_stop {
                        self.may_stop.send_replace(true);
                    }
                }
                Ok(Answer::Refused(RequestError::StaleBrokerEpoch)) => return RegistrationError::Replaced(self.node),
                Ok(_) | Err(_) => {}
            }
            // A fenced broker sends heartbeats more often: it is unfenced by a heartbeat that shows that it has applied
            // the metadata up to its registration.
            let pause = if fenced { self.every / 10 } else { self.every };
            tokio::select! {
                biased;
                () = self.partitions.runtime().sleep(pause) => {}
                _ = shutdown_requests.changed() => {}
                _ = demotion_reasons.changed() => {}
                // A change of rights is acknowledged when all brokers have reported that they have applied it.
                () = rights_changed(&mut images, &rights) => {}
            }
        }
    }
}

/// A lack of space has the same effects.
fn add_lack_of_disk(demotion_reasons: &mut BrokerDemotionReasons, why: Option<String>) {
    if !demotion_reasons.contains_key(&DemotionReason::NoSpace) {
        demotion_reasons.extend(why.map(|why| (DemotionReason::NoDisk, description(why))));
    }
}

impl HeartbeatTask {
    /// Active brokers with which this one has no replication session that carries records.
    fn unreachable(&self, image: &Image) -> BTreeSet<NodeId> {
        let others = image.brokers().values().filter(|broker| broker.id != self.node && broker.is_active());
        let lossy = lock(&self.controller_client.lossy).clone();
        let lacks = |broker: &Arc<Broker>| self.partitions.session(broker.id).is_none() || lossy.contains(&broker.id);
        others.filter(|broker| lacks(broker)).map(|broker| broker.id).collect()
    }
}

/// Waits until clients may do something else than they were `known` to.
async fn rights_changed(images: &mut watch::Receiver<Arc<Image>>, known: &Rights) {
    if images.wait_for(|image| !known.are_in(image)).await.is_err() {
        // The metadata has stopped.
        std::future::pending().await
    }
}

/// The minimum timeout of a heartbeat request.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lack_of_a_disk_is_reported_unless_the_lack_of_space_is() {
        let reported = |others: &[DemotionReason]| {
            let mut demotion_reasons = others.iter().map(|it| (*it, String::new())).collect();
            add_lack_of_disk(&mut demotion_reasons, Some("no inodes".into()));
            Vec::from_iter(demotion_reasons.into_keys())
        };
        assert_eq!(reported(&[]), [DemotionReason::NoDisk]);
        assert_eq!(reported(&[DemotionReason::NoSpace]), [DemotionReason::NoSpace]);
    }
}
