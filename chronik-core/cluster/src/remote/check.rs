//! Tests the store with each kind of request: at the start, so that a wrong configuration is reported before a topic needs it, and
//! for `chronik remote status`. A test that fails is repeated until it succeeds. [`super::health`] has its outcome.

use super::health::Activity;
use super::{Remote, RemoteError};
use chronik_core::remote::{Damage, keys, seal};
use chronik_runtime::watch;
use chronik_wire::operations::store_test::StoreTest;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The time between two changes of the test's object. Google Cloud Storage may refuse more than one in a second. It also limits the
/// requests that clients can cause.
const CHANGE_EVERY: Duration = Duration::from_millis(1_100);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Tests have numbers, from 1 on.
pub(super) struct Checks {
    wanted: Notify,
    begun: AtomicU64,
    ended: (watch::Sender<u64>, watch::Receiver<u64>),
}

impl Default for Checks {
    fn default() -> Self {
        Self { wanted: Notify::new(), begun: AtomicU64::new(0), ended: watch::channel(0) }
    }
}

impl Remote {
    /// Runs forever.
    pub(super) async fn run_checks(&self) {
        let mut has_worked = false;
        loop {
            // Also at first, since the previous process may have just changed the object.
            self.runtime.sleep(CHANGE_EVERY).await;
            let number = self.checks.begun.fetch_add(1, Ordering::SeqCst) + 1;
            let outcome = self.check_requests().await;
            self.health.record(Activity::Check, None, &outcome);
            // Then the store is not claimed yet, and nothing was tested.
            if outcome != Err(RemoteError::Outdated) {
                self.checks.ended.0.send_replace(number);
            }
            if outcome.is_err() {
                let _is_due = self.runtime.timeout(RETRY_PAUSE - CHANGE_EVERY, self.checks.wanted.notified()).await;
                continue;
            }
            if !std::mem::replace(&mut has_worked, true) {
                tracing::info!(url = self.config.url, "the object store can be used");
            }
            self.checks.wanted.notified().await;
        }
    }

    async fn check_requests(&self) -> Result<(), RemoteError> {
        let (objects, key) = (&self.objects, format!("{}/{}", keys::CHECK, self.metadata.node()));
        if self.metadata.image().ownership().is_read_only {
            return objects.list(keys::CHECK, None).await.map(drop);
        }
        if self.metadata.image().uses_store() {
            self.check_owns().await?;
        }
        let content = seal(&key);
        objects.put(&key, content.clone()).await?;
        objects.sealed::<String>(&key, None).await?;
        // Records are read in ranges, which some stores answer wrongly.
        if objects.get(&key, Some(1..content.len() as u64)).await? != content[1..] {
            return Err(objects.damaged(&key, Damage::Mismatch));
        }
        objects.list(keys::CHECK, None).await?;
        self.runtime.sleep(CHANGE_EVERY).await;
        objects.delete(std::slice::from_ref(&key)).await
    }

    /// Asks for a new test, and returns its number. Without a store, that of a test which counts as ended.
    pub fn begin_check(&self) -> u64 {
        if !self.objects.has_store() {
            return 0;
        }
        let number = self.checks.begun.load(Ordering::SeqCst) + 1;
        self.checks.wanted.notify_one();
        number
    }

    pub async fn await_check(&self, number: u64, wait: Duration) -> StoreTest {
        let mut ended = self.checks.ended.1.clone();
        let waiting = async { ended.wait_for(|ended| *ended >= number).await.is_ok() };
        let has_ended = self.runtime.timeout(wait, waiting).await.unwrap_or(false);
        StoreTest { has_ended, replication_failure: self.stream.get().and_then(|channel| channel.sample().failure) }
    }
}
