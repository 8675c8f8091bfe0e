//! Empties this node's cache of the store, so that deleted records leave its disk. The cache does not know whose chunks it has.

use super::{PAUSE, Remote};
use std::collections::BTreeSet;
use std::time::Duration;

/// Records that `delete-records` or a compaction has removed stay in the cache for at most this time.
const CLEAR_EVERY: Duration = Duration::from_mins(50);

/// Empties the cache regularly, and after the erasure of a topic with a remote tier.
pub(super) async fn run(remote: &Remote) {
    let Ok(store) = remote.objects.store() else { return };
    let (mut topics, mut seen) = (BTreeSet::new(), None);
    let mut due = remote.runtime.monotonic() + CLEAR_EVERY;
    loop {
        let (image, now) = (remote.metadata.image(), remote.runtime.monotonic());
        if seen.replace(image.position()) != Some(image.position()) {
            let tiered = image.pointers().map(|(log, _)| log.topic);
            topics.extend(tiered.filter(|topic| image.existing_or_soft_deleted(*topic).is_some()));
            if topics.extract_if(.., |topic| image.existing_or_soft_deleted(*topic).is_none()).count() > 0 {
                due = now;
            }
        }
        drop(image);
        if due <= now {
            match store.clear_cache().await {
                Ok(()) => due = now + CLEAR_EVERY,
                Err(why) => tracing::warn!("the cache of the object store cannot be emptied; retrying: {why}"),
            }
        }
        remote.runtime.sleep(PAUSE).await;
    }
}
