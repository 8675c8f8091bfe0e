//! The objects that belong to no running partition: the state of the cluster for a restore, and those of erased topics.

use super::health::Activity;
use super::schemas::SchemaUploads;
use super::{PAUSE, Remote, RemoteError};
use crate::groups::Groups;
use crate::share_states::ShareStates;
use bytes::Bytes;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::remote::purged;
use chronik_core::names::SHARE_GROUP_STATE;
use chronik_core::remote::owner::Verdict;
use chronik_core::remote::{keys, offsets, seal, shares};
use chronik_core::share::state::NOT_STARTED;
use chronik_core::time::Monotonic;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The objects of the state that are written at the same time. It has about a hundred, and uploads need the other requests.
const WRITES_MAX: usize = 8;
/// An earlier state is kept for this many times `remote.state_interval_ms`: one for each hour by default.
const INTERVALS_PER_EARLIER: u32 = 60;

/// The last content that this node has written, and whether it has done so twice, by key.
type Saved = BTreeMap<String, (Bytes, bool)>;

/// What was removed from topics, as far as only the metadata shows it. A restore would otherwise serve these records again.
fn removals(image: &Image) -> Vec<(LogId, Option<Offset>)> {
    let removals = image.pointers().filter_map(|(log, pointer)| {
        let Some(topic) = image.topic_by_id(log.topic) else { return Some((log, None)) };
        let hidden = topic.undo.state_of(log.partition).hidden.map(|hidden| hidden.below);
        Some((log, Some(hidden.max((!pointer.has_records()).then_some(pointer.start))?)))
    });
    removals.collect()
}

/// The number of share partitions that have a start offset at this node's coordinators.
fn started(share_states: &ShareStates) -> usize {
    let shards = share_states.coordinators.shards();
    shards.iter().map(|shard| shard.read(|it| it.starts().filter(|(_, start)| *start != NOT_STARTED).count())).sum()
}

/// While topics have a remote tier, writes the metadata on the controller, and the offsets of groups and the schemas on their
/// coordinators.
pub(super) async fn save(remote: &Remote, groups: &Groups, share_states: Option<&ShareStates>) {
    let (mut saved, mut next, mut last_duties) = (Saved::new(), Monotonic::default(), None);
    let (interval, mut last_removals) = (remote.config.state_interval_ms.duration(), Vec::new());
    let (keep_every, mut next_kept) = (interval * INTERVALS_PER_EARLIER, Monotonic::default());
    let mut schemas = SchemaUploads::default();
    let mut next_rewrite = remote.runtime.monotonic() + keep_every;
    let mut last_queues = None;
    let mut next_for_queues = Monotonic::default();
    loop {
        remote.runtime.sleep(PAUSE).await;
        if !remote.metadata.image().ownership().is_read_only
            && let Some(outcome) = schemas.save_if_due(remote, RETRY_PAUSE).await
        {
            remote.health.record(Activity::Schemas, None, &outcome);
        }
        // A restore finds the objects of a new partition, and the schemas, only through the metadata.
        let (is_controller, image) = (remote.is_controller(), remote.metadata.image());
        let (ownership, has_topics) = (image.ownership(), image.has_remote_topics());
        if ownership.is_read_only {
            return;
        }
        let registry = (image.schemas_log(), image.schema_ids_skipped());
        let duties = Some((is_controller, image.pointers().count(), ownership.generation(), registry));
        let removals = if is_controller { removals(&image) } else { Vec::new() };
        let has_removals = std::mem::replace(&mut last_removals, removals) != last_removals;
        // A share group that the store does not know would skip its jobs after a restore.
        let has_queues = image.topic(SHARE_GROUP_STATE).is_some();
        let queues = share_states.filter(|_| has_topics && has_queues).map(started);
        let has_other_queues = queues != last_queues && next_for_queues <= remote.runtime.monotonic();
        if has_other_queues {
            last_queues = queues;
            next_for_queues = remote.runtime.monotonic() + RETRY_PAUSE;
        }
        let keeps = is_controller && has_topics;
        drop(image);
        if std::mem::replace(&mut last_duties, duties) != duties {
            saved.clear();
        } else if remote.runtime.monotonic() < next && !has_removals && !has_other_queues {
            continue;
        }
        // The store may have lost objects whose content does not change.
        if next_rewrite <= remote.runtime.monotonic() {
            next_rewrite = remote.runtime.monotonic() + keep_every;
            saved.values_mut().for_each(|(_, is_written_twice)| *is_written_twice = false);
        }
        let mut outcome = save_once(remote, groups, share_states, &mut saved).await;
        if outcome.is_ok() && keeps && next_kept <= remote.runtime.monotonic() {
            outcome = keep(remote, keep_every).await;
            next_kept = remote.runtime.monotonic() + if outcome.is_ok() { keep_every } else { Duration::ZERO };
        }
        remote.health.record(Activity::State, None, &outcome);
        let pause = match outcome {
            Ok(()) => interval,
            Err(RemoteError::Outdated) => PAUSE,
            Err(_) => interval.min(RETRY_PAUSE),
        };
        next = remote.runtime.monotonic() + pause;
    }
}

async fn keep(remote: &Remote, every: Duration) -> Result<(), RemoteError> {
    remote.check_owns().await?;
    remote.objects.keep_state_if_due(remote.metadata.image().ownership().generation(), every).await
}

async fn save_once(
    remote: &Remote,
    groups: &Groups,
    share_states: Option<&ShareStates>,
    saved: &mut Saved,
) -> Result<(), RemoteError> {
    let (image, before) = (remote.metadata.image(), std::mem::take(saved));
    if !image.has_remote_topics() {
        return Ok(());
    }
    // A node that does not own the store would encode the state in vain.
    if remote.verdict().is_some_and(|verdict| verdict != Verdict::Owns) {
        return Err(RemoteError::Outdated);
    }
    let mut contents = Vec::new();
    if remote.is_controller() {
        let encode = move || seal(&Bytes::from(image.to_remote_backup()));
        contents.push((keys::METADATA.to_owned(), remote.runtime.blocking(encode).await));
    }
    for shard in groups.shards().into_iter().filter(|shard| shard.is_loaded()) {
        let key = keys::offsets(shard.partition().index());
        contents.push((key, remote.runtime.blocking(move || shard.read(offsets::encode)).await));
    }
    let share_shards = share_states.map(|states| states.coordinators.shards()).unwrap_or_default();
    for shard in share_shards.into_iter().filter(|shard| shard.is_loaded()) {
        let key = keys::shares(shard.partition().index());
        contents.push((key, remote.runtime.blocking(move || shard.read(shares::encode)).await));
    }
    for some in contents.chunks(WRITES_MAX) {
        // A node without a controller may be outdated.
        let is_connected = remote.controller.as_ref().is_none_or(|client| client.controller().is_some());
        if !is_connected || !remote.metadata.image().has_remote_topics() {
            return Err(RemoteError::Outdated);
        }
        let (mut writes, mut written) = (Vec::new(), Saved::new());
        for (key, content) in some {
            let written_twice = before.get(key).filter(|(earlier, _)| earlier == content).map(|(_, twice)| *twice);
            // Each content is written twice, in case an earlier write arrives after the first one.
            if written_twice != Some(true) {
                writes.push(remote.objects.put(key, content.clone()));
            }
            written.insert(key.clone(), (content.clone(), written_twice.is_some()));
        }
        if !writes.is_empty() {
            remote.check_owns().await?;
            join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
        }
        saved.append(&mut written);
    }
    Ok(())
}

/// On the controller, deletes the objects of erased topics, and then their pointers.
pub(super) async fn purge(remote: &Remote) {
    // When each topic that had no objects is listed again.
    let mut empty = BTreeMap::<TopicId, Monotonic>::new();
    // Writes that began before the deletion have ended by then.
    let delay = remote.config.delete_delay_ms.duration().max(remote.config.request_timeout_ms.duration() * 2);
    loop {
        remote.runtime.sleep(PAUSE).await;
        let erased: Vec<_> =
            remote.metadata.image().erased_remote_topics().filter(|_| remote.is_controller()).collect();
        empty.retain(|topic, _| erased.contains(topic));
        let mut outcome = Ok(());
        for topic in erased {
            if empty.get(&topic).is_some_and(|again| remote.runtime.monotonic() < *again) {
                continue;
            }
            match delete_all(remote, topic).await {
                Ok(true) => drop(empty.remove(&topic)),
                Ok(false) if empty.contains_key(&topic) => {
                    let removed =
                        remote.metadata.propose_infallible::<_, Infallible>(move |image| purged(image, topic));
                    outcome = outcome.and(removed.await.map_err(|why| RemoteError::Metadata(why.to_string())));
                }
                Ok(false) => drop(empty.insert(topic, remote.runtime.monotonic() + delay)),
                Err(why) => outcome = Err(why),
            }
        }
        remote.health.record(Activity::Delete, None, &outcome);
        if outcome.is_err() {
            remote.runtime.sleep(RETRY_PAUSE).await;
        }
    }
}

/// Deletes the topic's objects. Returns whether there were any. The state is deleted after those of the last topic.
async fn delete_all(remote: &Remote, topic: TopicId) -> Result<bool, RemoteError> {
    if remote.metadata.image().ownership().is_read_only {
        return Ok(false);
    }
    let objects = &remote.objects;
    remote.check_owns().await?;
    if objects.delete_folder(&keys::topic_folder(topic)).await? {
        return Ok(true);
    }
    if remote.metadata.image().has_remote_topics() {
        return Ok(false);
    }
    remote.check_owns().await?;
    let had_state = objects.delete_folder(keys::STATE).await?;
    // Topics of a former owner can only be restored with its state.
    let has_others = objects.has_own(keys::TOPICS).await?;
    Ok(!has_others && objects.delete_folder(keys::EARLIER).await? || had_state)
}
