//! Delays Metadata responses while the partitions of a lost node get new leaders.
//!
//! A client asks for leaders as soon as its connection to one of them ends. That is before the controller has fenced the
//! node, so an immediate response would name the dead leader again. librdkafka would then ask again only after a second.

use crate::broker::Broker;
use chronik_core::time::Monotonic;
use chronik_runtime::watch::Closed;

/// The latest end of the wait for new leaders, or `None` if none are expected.
pub(crate) fn expected_until(broker: &Broker) -> Option<Monotonic> {
    let image = broker.metadata.image();
    broker.cluster.as_ref()?.status.borrow().lost.wait_until(broker.runtime.monotonic(), |node| image.is_active(node))
}

/// Waits until the lost nodes are fenced or back, or until [`expected_until`].
pub async fn finished(broker: &Broker) {
    let Some(cluster) = &broker.cluster else { return };
    let (mut images, mut status) = (broker.metadata.subscribe(), cluster.status.clone());
    let Some(end) = expected_until(broker) else { return };
    let settled = async {
        while expected_until(broker).is_some() {
            tokio::select! {
                biased;
                changed = images.changed() => changed?,
                changed = status.changed() => changed?,
            }
        }
        Ok::<_, Closed>(())
    };
    let _ = broker.runtime.timeout_at(end, settled).await;
}
