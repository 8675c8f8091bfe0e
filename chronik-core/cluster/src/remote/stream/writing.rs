//! Writes the objects of a leader, and deletes them.
//!
//! The writer deletes an object when its followers have had the time to read it. The controller deletes what is left: the objects
//! of nodes that have stopped, and writes that arrived late. A deletion that comes too early only makes a follower attach again.

use super::{StoreChannel, TASK, sha256};
use crate::remote::{Remote, RemoteError};
use chronik_core::remote::owner::{NotOwner, Verdict};
use chronik_core::remote::store::Listing;
use chronik_core::remote::stream::layout::{self, StreamPositions};
use chronik_core::remote::stream::outbox::{Opened, Sealed};
use chronik_core::remote::stream::{self, FOLDER, StreamId};
use chronik_core::replication::{Message, ObjectId, Permit};
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use std::sync::Arc;
use std::time::Duration;

/// An object stays for this many time limits of a request: one for the read, and two for a reference in a full lane.
const KEPT_FOR_REQUESTS: u32 = 3;
/// The least age of an object that the controller deletes, in the same unit.
const SWEPT_AFTER_REQUESTS: u32 = KEPT_FOR_REQUESTS + 2;

impl StoreChannel {
    pub(super) fn offer(&self, stream: StreamId, message: Message, permit: Option<Permit>) {
        let now = self.runtime.monotonic();
        let opened = lock(&self.outbox).send(now, stream, message, permit);
        let Some(Opened { number, closes_at, full }) = opened else { return };
        let Some(me) = self.me.upgrade() else { return };
        if let Some(full) = full {
            self.runtime.spawn(me.clone().close(full, now));
        }
        self.runtime.spawn(me.close(number, closes_at));
    }

    /// Closes an object at this time unless it is closed, writes it, and deletes it.
    async fn close(self: Arc<Self>, number: u64, at: Monotonic) {
        self.runtime.sleep_until(at).await;
        let sealed = lock(&self.outbox).seal(self.runtime.monotonic(), number);
        let Some(sealed) = sealed else { return };
        let id = ObjectId { time: self.runtime.wall(), nonce: self.runtime.seed() };
        let key = stream::key(self.node, id);
        // The later objects wait for an outcome, also after a panic.
        let attempt = self.runtime.tasks().named(TASK).attempt(self.write(&key, sealed)).await;
        let written = attempt.unwrap_or_else(|panicked| Err(panicked.to_string()));
        let is_written = written.is_ok();
        if let Err(why) = &written {
            self.failed(None, why);
        }
        lock(&self.outbox).written(self.runtime.monotonic(), number, written.ok().map(|positions| (id, positions)));

        self.runtime.sleep(self.request_max * KEPT_FOR_REQUESTS).await;
        // A failed write may have taken effect.
        let keys = [key];
        let deleted = self.in_time("deletion", self.delete(&keys)).await;
        if is_written && let Err(why) = deleted {
            // Otherwise a store that refuses deletions would keep all records, unnoticed.
            self.failed(None, &why);
        }
    }

    async fn write(&self, key: &str, Sealed { streams, mut memory }: Sealed) -> Result<StreamPositions, String> {
        let (content, positions) = self.runtime.blocking(move || layout::pack(&streams, sha256)).await;
        memory.resize(content.len() as u64);
        let (bytes, began) = (content.len() as u64, self.runtime.monotonic());
        let put = async {
            self.check_may_change()?;
            self.objects()?.put(key, content).await
        };
        self.in_time("write", put).await?;
        if let Some(slow) = lock(&self.write_times).record("write", bytes, self.time_since(began)) {
            return Err(slow);
        }
        Ok(positions)
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        self.check_may_change()?;
        self.objects()?.delete(keys).await
    }

    /// These objects need no claim of the store: their keys are unique, and their loss is harmless. But a node that knows the store
    /// to be another cluster's leaves it alone.
    pub(super) fn check_may_change(&self) -> Result<(), RemoteError> {
        let remote = self.remote().ok_or(RemoteError::NoStore)?;
        if remote.metadata.image().ownership().is_read_only {
            return Err(RemoteError::NotOwner(NotOwner::ReadOnly));
        }
        match remote.verdict() {
            Some(Verdict::Refused(why)) => Err(RemoteError::NotOwner(why)),
            _ => Ok(()),
        }
    }

    /// Deletes the objects whose time is further from the present than `age`.
    pub(super) async fn sweep(&self, age: Duration) -> Result<(), RemoteError> {
        self.check_may_change()?;
        let mut last: Option<String> = None;
        loop {
            let Listing { mut keys, has_more } = self.objects()?.list(FOLDER, last.as_deref()).await?;
            last = keys.last().cloned();
            let now = self.runtime.wall();
            keys.retain(|key| {
                stream::written_at(key).is_some_and(|at| Duration::from_millis(now.0.abs_diff(at.0)) > age)
            });
            self.delete(&keys).await?;
            if !has_more || last.is_none() {
                return Ok(());
            }
        }
    }
}

impl Remote {
    pub fn has_stream_store(&self) -> bool {
        self.stream.get().is_some_and(|channel| channel.objects().is_ok_and(|objects| objects.has_store()))
    }

    /// Lets all records use the link, and gives followers the time for their last reads. The successors of a node that stops do
    /// not wait for it.
    pub async fn stop_stream(&self) {
        let Some(channel) = self.stream.get() else { return };
        let referred_at = lock(&channel.outbox).stop();
        if let Some(at) = referred_at {
            self.runtime.sleep_until(at + channel.request_max / 2).await;
        }
    }

    /// On the controller, deletes the objects of replication that their writers have left. Runs forever.
    pub async fn sweep_stream(self: Arc<Self>) {
        let Some(channel) = self.stream.get() else { return };
        let age = self.config.delete_delay_ms.duration().max(channel.request_max * SWEPT_AFTER_REQUESTS);
        loop {
            self.runtime.sleep(age).await;
            // Also without such topics: a node may have left objects of the last one.
            if self.is_controller()
                && let Err(why) = channel.sweep(age).await
                && lock(&channel.outbox).has_topics()
            {
                tracing::warn!(%why, "old objects of replication cannot be deleted; retrying");
            }
        }
    }
}
