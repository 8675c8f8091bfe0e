//! Compares the claims in the store with the metadata, and renews them on the controller ([`chronik_core::remote::owner`]).
//!
//! Each node looks at regular intervals, before each deletion, and before and after each upload. A new owner writes its grant
//! before it reads the manifests. So it finds each manifest that the former owner commits.

use super::health::Activity;
use super::objects::Objects;
use super::{CHANGES_EVERY, PAUSE, Remote, RemoteError};
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::ownership::{self, Claim, Ownership};
use chronik_core::metadata::schema_ids::record_rollback;
use chronik_core::partition::retention::Retention;
use chronik_core::remote::owner::{NotOwner, Verdict, judge, node_key};
use chronik_core::remote::{keys, seal};
use chronik_core::time::Monotonic;
use chronik_replicas::partitions::maintenance::Rules;
use chronik_runtime::lock;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The interval of looks and of new claims, unless `remote.state_interval_ms` is shorter.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A look is used for this long, so that all partitions together cause few requests.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// Local logs are trimmed for this long after a successful look.
const TRIMS_FOR: Duration = Duration::from_secs(30);
/// A node of a cluster may see a claim before its metadata has it. It reports the claim only after this time.
const METADATA_LAG: Duration = Duration::from_secs(10);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The manifests that are tried before a store without claims counts as another one.
const SAMPLES_MAX: usize = 16;

/// The result of one look at the store.
struct Look {
    verdict: Verdict,
    /// What the store was compared with.
    ownership: Ownership,
    /// Those of claims and of nodes.
    keys: Vec<String>,
}

type Looked = Result<Arc<Look>, RemoteError>;

/// What this node knows of the store's owner.
#[derive(Default)]
pub(super) struct Owner {
    /// The last look, with its number and when it began. It is locked during a look.
    last: tokio::sync::Mutex<Option<(u64, Monotonic, Looked)>>,
    /// The number of the next look. A clock cannot tell which of two events at the same time was first.
    next: AtomicU64,
    /// The last look that the store has answered, and since when looks have had this verdict.
    answered: Mutex<Option<Answered>>,
}

#[derive(Clone)]
struct Answered {
    look: Arc<Look>,
    at: Monotonic,
    since: Monotonic,
}

/// What the controller remembers between its rounds.
#[derive(Default)]
struct Claiming {
    /// The claim that it has committed and not yet written.
    planned: Option<Claim>,
    /// The position of the metadata after its last claim.
    position: Option<Offset>,
    has_released: bool,
}

impl Objects {
    /// The claims in the store.
    pub async fn claims(&self) -> Result<Vec<Claim>, RemoteError> {
        Ok(claims(&self.keys(ownership::OWNERS).await?))
    }

    pub async fn put_claim(&self, claim: Claim) -> Result<(), RemoteError> {
        self.put(&claim.key(), seal(&claim.key())).await
    }
}

fn claims(keys: &[String]) -> Vec<Claim> {
    keys.iter().filter_map(|key| Claim::parse(key)).collect()
}

impl Remote {
    /// Fails unless the cluster has owned the store a moment ago.
    pub(super) async fn check_owns(&self) -> Result<(), RemoteError> {
        self.owns(REUSED_FOR).await
    }

    /// Fails unless the cluster owns the store after all requests that have ended. Callers share a listing that begins after
    /// all their calls.
    pub(super) async fn check_still_owns(&self) -> Result<(), RemoteError> {
        self.owns(Duration::ZERO).await
    }

    async fn owns(&self, reused_for: Duration) -> Result<(), RemoteError> {
        match self.look(reused_for).await?.verdict {
            Verdict::Owns => Ok(()),
            Verdict::Refused(why) => Err(RemoteError::NotOwner(why)),
            Verdict::Unclaimed | Verdict::Inherits(_) | Verdict::Granted(_) => Err(RemoteError::Outdated),
        }
    }

    /// The rules for the local log. Its uploaded records stay unless the cluster owns the store, and all in-sync replicas use it.
    pub fn local_rules(&self, log: LogId) -> Option<Rules> {
        let image = self.metadata.image();
        let mut rules = Rules::of(&image, log)?;
        if let Some(partition) = rules.tier.and_then(|_| self.partitions.get(log.topic, log.partition)) {
            partition.tier.trims().generation.store(image.ownership().generation(), Ordering::Relaxed);
        }
        if let Some(tiering) = &mut rules.tiering
            && !self.may_trim(image.partition(log.topic, log.partition).map_or(&[], |it| &it.isr))
        {
            tiering.local = Retention::default();
        }
        Some(rules)
    }

    /// Whether local copies of uploaded records may be deleted: the cluster owns the store, and these replicas use it.
    pub fn may_trim(&self, replicas: &[NodeId]) -> bool {
        lock(&self.owner.answered).as_ref().is_some_and(|Answered { look, at, .. }| {
            let is_shared =
                replicas.iter().all(|node| *node == self.metadata.node() || look.keys.contains(&node_key(*node)));
            look.verdict == Verdict::Owns && self.runtime.monotonic() < *at + TRIMS_FOR && is_shared
        })
    }

    /// The last verdict of this node.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        lock(&self.owner.answered).as_ref().map(|answered| answered.look.verdict)
    }

    /// Returns a look that begins after this call, or began less than `reused_for` before it.
    async fn look(&self, reused_for: Duration) -> Looked {
        let (called_at, first_after) = (self.runtime.monotonic(), self.owner.next.load(Ordering::SeqCst));
        let mut last = self.owner.last.lock().await;
        if let Some((number, began, looked)) = &*last
            && (*number >= first_after || called_at < *began + reused_for)
        {
            return looked.clone();
        }
        let (number, at) = (self.owner.next.fetch_add(1, Ordering::SeqCst), self.runtime.monotonic());
        let looked = self.compare().await.map(Arc::new).and_then(|look| {
            let mut answered = lock(&self.owner.answered);
            let is_newer = |verdict| matches!(verdict, Verdict::Refused(NotOwner::Newer(_)));
            let same = answered.as_ref().filter(|before| is_newer(before.look.verdict) == is_newer(look.verdict));
            let since = same.map_or(at, |before| before.since);
            let may_lag = self.controller.is_some() && is_newer(look.verdict) && at < since + METADATA_LAG;
            *answered = Some(Answered { look: look.clone(), at, since });
            if may_lag { Err(RemoteError::Outdated) } else { Ok(look) }
        });
        *last = Some((number, at, looked.clone()));
        looked
    }

    async fn compare(&self) -> Result<Look, RemoteError> {
        let mut keys = self.objects.keys(ownership::OWNERS).await?;
        // Read after the listing, so that it has the claims in it.
        let image = self.metadata.image();
        let ownership = image.ownership();
        // A listing may lag, and a read does not.
        if let Some(key) = ownership.written.map(|claim| claim.key()).filter(|key| !keys.contains(key))
            && self.objects.has(&key).await?
        {
            keys.push(key);
        }
        Ok(Look { verdict: judge(&image, &claims(&keys)), ownership, keys })
    }

    /// Looks at the store at regular intervals, and when the claims change. Runs forever.
    pub(super) async fn watch_owner(&self) {
        let every = LOOK_EVERY.min(self.config.state_interval_ms.duration());
        let duties = || {
            let image = self.metadata.image();
            (image.ownership(), image.uses_store(), self.is_controller())
        };
        let (mut images, mut claiming) = (self.metadata.subscribe(), Claiming::default());
        loop {
            let mut before = duties();
            let outcome = Box::pin(self.attend(&mut claiming)).await;
            self.health.record(Activity::Owner, None, &outcome);
            let pause = match outcome {
                Ok(()) => every,
                Err(RemoteError::Outdated) => PAUSE,
                Err(_) => every.min(RETRY_PAUSE),
            };
            if self.is_controller() {
                // Its own claims are no reason for the next one.
                before.0 = duties().0;
            }
            let next = self.runtime.monotonic() + pause;
            while self.runtime.monotonic() < next && duties() == before {
                self.runtime.sleep(CHANGES_EVERY).await;
                if let Ok(Err(_)) = self.runtime.timeout_at(next, images.changed()).await {
                    return;
                }
            }
        }
    }

    async fn attend(&self, claiming: &mut Claiming) -> Result<(), RemoteError> {
        let image = self.metadata.image();
        if image.ownership().is_read_only {
            return Ok(());
        }
        if !image.uses_store() {
            *lock(&self.owner.answered) = None;
            return if self.is_controller() { self.release(claiming).await } else { Ok(()) };
        }
        claiming.has_released = false;
        let look = self.look(Duration::ZERO).await?;
        match look.verdict {
            Verdict::Refused(why) => return Err(RemoteError::NotOwner(why)),
            Verdict::Owns if !self.is_controller() || claiming.position == Some(image.position().next) => {}
            Verdict::Owns => self.renew(&look, claiming).await?,
            _ if !self.is_controller() => return Err(RemoteError::Outdated),
            Verdict::Unclaimed => {
                self.check_has_manifests().await?;
                self.renew(&look, claiming).await?;
            }
            Verdict::Inherits(grant) => {
                if look.ownership.written.is_none() {
                    self.check_has_manifests().await?;
                }
                self.objects.put_claim(grant).await?;
                self.take_over(&look, grant).await?;
            }
            Verdict::Granted(grant) => self.take_over(&look, grant).await?,
        }
        let key = node_key(self.metadata.node());
        if !look.keys.contains(&key) {
            self.objects.put(&key, seal(&key)).await?;
        }
        if look.verdict == Verdict::Owns { Ok(()) } else { self.check_still_owns().await }
    }

    /// Recognises the store of a cluster that has written no claim yet, as with an earlier release.
    async fn check_has_manifests(&self) -> Result<(), RemoteError> {
        let image = self.metadata.image();
        let live = image
            .pointers()
            .filter(|(log, it)| it.has_records() && image.existing_or_soft_deleted(log.topic).is_some());
        let heads: Vec<_> = live.take(SAMPLES_MAX).map(|(log, pointer)| (log, pointer.head)).collect();
        for (log, head) in &heads {
            match self.index.manifest(*log, head).await {
                Err(why) if why.is_missing() => {}
                Err(why) if !why.is_loss() => return Err(why),
                _ => return Ok(()),
            }
        }
        if heads.is_empty() { Ok(()) } else { Err(RemoteError::NotOwner(NotOwner::OtherStore)) }
    }

    async fn change(&self, was: Ownership, is: Ownership) -> Result<(), RemoteError> {
        let changed = self.metadata.propose_infallible::<_, Infallible>(move |image| ownership::change(image, was, is));
        let holds = changed.await.map_err(|why| RemoteError::Metadata(why.to_string()))?;
        if holds { Ok(()) } else { Err(RemoteError::Outdated) }
    }

    /// Commits the next claim, writes it, and deletes the earlier ones.
    async fn renew(&self, look: &Look, claiming: &mut Claiming) -> Result<(), RemoteError> {
        let unwritten = claiming.planned.filter(|claim| Some(*claim) == look.ownership.planned);
        let claim = unwritten.unwrap_or_else(|| self.metadata.image().next_claim(self.runtime.seed()));
        let planned = Ownership { planned: Some(claim), ..look.ownership };
        if unwritten.is_none() {
            self.change(look.ownership, planned).await?;
            claiming.planned = Some(claim);
        }
        self.objects.put_claim(claim).await?;
        self.change(planned, Ownership::of(claim)).await?;
        (claiming.planned, claiming.position) = (None, Some(self.metadata.image().position().next));
        let earlier = claims(&look.keys).into_iter().filter(|earlier| *earlier < claim);
        self.objects.delete(&earlier.map(|earlier| earlier.key()).collect::<Vec<_>>()).await
    }

    async fn take_over(&self, look: &Look, grant: Claim) -> Result<(), RemoteError> {
        let former = claims(&look.keys).iter().map(|it| it.generation).filter(|it| *it < grant.generation).max();
        self.objects.keep_state(former.unwrap_or(grant.generation.saturating_sub(1))).await?;
        // The cluster runs from an older copy of its disks, so it lacks the schemas that were registered afterwards.
        let is_later = |it: &Claim| {
            it.history == grant.history && it.position > Offset::ZERO && Some(*it) > look.ownership.planned
        };
        if claims(&look.keys).iter().any(is_later) {
            let random = self.runtime.identity();
            let skipped =
                self.metadata.propose_infallible::<_, Infallible>(move |image| record_rollback(image, random));
            skipped.await.map_err(|why| RemoteError::Metadata(why.to_string()))?;
        }
        self.change(look.ownership, Ownership::of(grant)).await?;
        tracing::warn!(url = self.config.url, generation = grant.generation, "this cluster has taken over the store");
        Ok(())
    }

    /// Deletes the claims of a cluster that has no objects any more. It can then use any store.
    async fn release(&self, claiming: &mut Claiming) -> Result<(), RemoteError> {
        let was = self.metadata.image().ownership();
        if was.planned.is_none() || claiming.has_released {
            return Ok(());
        }
        claiming.planned = None;
        if was.written.is_some() {
            self.change(was, Ownership { written: None, ..was }).await?;
        }
        let mut keys = self.objects.keys(ownership::OWNERS).await?;
        keys.retain(|key| keys::is_own(key));
        if claims(&keys).into_iter().max() <= was.planned {
            self.objects.delete(&keys).await?;
        }
        claiming.has_released = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::context;
    use bytes::Bytes;
    use chronik_core::remote::store::{Listing, RemoteStore, StoreError};
    use chronik_replicas::engines::Engines;
    use chronik_replicas::metadata::{MetadataLog, Options};
    use chronik_replicas::partitions::PartitionTable;
    use chronik_runtime::clock::Clock;
    use chronik_storage_memory::MemoryEngine;
    use futures_util::FutureExt;
    use futures_util::future::{join, join_all};
    use std::ops::Range;
    use std::pin::pin;

    /// A listing has the keys from when it began.
    #[derive(Default)]
    struct SlowListings {
        keys: Mutex<Vec<String>>,
        listings: AtomicU64,
    }

    #[async_trait::async_trait]
    impl RemoteStore for SlowListings {
        async fn put(&self, key: &str, _: Bytes) -> Result<(), StoreError> {
            lock(&self.keys).push(key.to_owned());
            Ok(())
        }

        async fn get(&self, key: &str, _: Option<Range<u64>>) -> Result<Bytes, StoreError> {
            panic!("{key} is read")
        }

        async fn delete(&self, key: &str) -> Result<(), StoreError> {
            panic!("{key} is deleted")
        }

        async fn list(&self, _: &str, _: Option<&str>) -> Result<Listing, StoreError> {
            self.listings.fetch_add(1, Ordering::SeqCst);
            let keys = lock(&self.keys).clone();
            tokio::time::sleep(Duration::from_millis(50)).await;
            Ok(Listing { keys, has_more: false })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_share_a_listing_of_the_claims_that_begins_after_their_manifests() {
        let engine = Arc::new(MemoryEngine::new(1 << 20));
        let engines = Arc::new(Engines::only("memory", engine.clone()));
        let table = Arc::new(PartitionTable::new(engines, context(Clock::start())));
        let options = Options::new(NodeId(1), Default::default());
        let metadata = MetadataLog::open(engine, options, table.runtime().clone()).await.expect("it opens");
        let store = Arc::new(SlowListings::default());
        let remote = Remote::new(&Default::default(), Some(store.clone()), metadata, None, table);

        let mut first = pin!(remote.check_still_owns());
        assert_eq!(first.as_mut().now_or_never(), None);
        assert_eq!(store.listings.load(Ordering::SeqCst), 1);
        // The clock has not advanced since that listing began.
        let grant = Claim::of_restore(7, [9; 16]);
        remote.objects.put_claim(grant).await.expect("written");
        let (later, first) = join(join_all((0..20).map(|_| remote.check_still_owns())), first).await;
        let refused = Err(RemoteError::NotOwner(NotOwner::Other(grant)));
        assert_ne!(first, refused);
        assert_eq!(later, vec![refused.clone(); 20]);
        assert_eq!(remote.check_owns().await, refused);
        assert_eq!(store.listings.load(Ordering::SeqCst), 2);
    }
}
