//! Tests whether nodes have the same store: one writes an object, and the others read it. Their settings cannot show that, since
//! one store may have several endpoints, and one path may lead to different volumes.

use super::StoreChannel;
use crate::remote::{Remote, RemoteError};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::remote::stream;
use chronik_core::replication::ObjectId;
use chronik_core::time::Timestamp;
use chronik_wire::operations::store_test::Probe;
use std::sync::Arc;
use std::time::Duration;

/// Commands share an object for this long. That limits the writes that clients can cause.
const SHARED_FOR: Duration = Duration::from_secs(2);
/// The controller deletes the object if its writer cannot.
const KEPT_FOR: Duration = Duration::from_secs(30);

fn key(probe: &Probe) -> String {
    stream::key(NodeId(probe.node), ObjectId { time: Timestamp(probe.time_ms), nonce: 0 })
}

impl StoreChannel {
    async fn write_probe(self: &Arc<Self>) -> Result<Probe, RemoteError> {
        let mut last = self.probe.lock().await;
        if let Some((_, probe)) = last.as_ref().filter(|(at, _)| self.time_since(*at) < SHARED_FOR) {
            return Ok(probe.clone());
        }
        self.check_may_change()?;
        let probe = Probe { node: self.node.0, time_ms: self.runtime.wall().0 };
        self.objects()?.put(&key(&probe), Bytes::from_static(b"probe")).await?;
        *last = Some((self.runtime.monotonic(), probe.clone()));
        let (me, keys) = (self.clone(), [key(&probe)]);
        self.runtime.spawn(async move {
            me.runtime.sleep(KEPT_FOR).await;
            let _is_swept_otherwise = me.delete(&keys).await;
        });
        Ok(probe)
    }
}

impl Remote {
    /// Writes an object, or looks for that of another node. `None` if it is missing. The error is for operators.
    pub async fn probe(&self, of_other: Option<Probe>) -> Result<Option<Probe>, String> {
        let channel = self.stream.get().ok_or("this node is not in a cluster")?;
        let Some(probe) = of_other else { return channel.in_time("write", channel.write_probe()).await.map(Some) };
        let exists = channel.in_time("read", async { channel.objects()?.has(&key(&probe)).await }).await?;
        Ok(exists.then_some(probe))
    }
}
