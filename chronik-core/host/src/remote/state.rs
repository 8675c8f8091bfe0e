//! The objects that belong to no running partition: the state of the cluster for a restore, and those of erased topics.

use super::health::Activity;
use super::{PAUSE, Remote, RemoteError};
use crate::groups::Groups;
use bytes::Bytes;
use chronik_core::crc32c::crc32c;
use chronik_core::ids::TopicId;
use chronik_core::metadata::remote::purged;
use chronik_core::remote::{keys, offsets, seal};
use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Tries each kind of request until all have succeeded once. So a wrong configuration is reported before a topic needs it.
pub(super) async fn check(remote: &Remote) {
    let (objects, key) = (&remote.objects, format!("{}/{}", keys::CHECK, remote.metadata.node()));
    loop {
        let attempt = async {
            objects.put(&key, seal(&key)).await?;
            objects.sealed::<String>(&key, None).await?;
            objects.list(keys::CHECK, None).await?;
            objects.delete(std::slice::from_ref(&key)).await
        };
        let outcome = attempt.await;
        remote.health.note(Activity::Check, None, &outcome);
        if outcome.is_ok() {
            return tracing::info!(url = remote.config.url, "the object store can be used");
        }
        remote.runtime.sleep(RETRY_PAUSE).await;
    }
}

/// The checksums of the last two contents that this node has written, by key.
type Saved = BTreeMap<String, [Option<u32>; 2]>;

/// While topics have a remote tier, writes the metadata on the controller, and the offsets of groups on their coordinators.
pub(super) async fn save(remote: &Remote, groups: &Groups) {
    let (mut saved, mut next, mut last_duties) = (Saved::new(), Monotonic::default(), None);
    let interval = remote.config.state_interval_ms.duration();
    loop {
        remote.runtime.sleep(PAUSE).await;
        // A restore finds the objects of a new partition only through the metadata.
        let duties = Some((remote.is_controller(), remote.metadata.image().pointers().count()));
        if std::mem::replace(&mut last_duties, duties) != duties {
            saved.clear();
        } else if remote.runtime.monotonic() < next {
            continue;
        }
        let outcome = save_once(remote, groups, &mut saved).await;
        remote.health.note(Activity::State, None, &outcome);
        next = remote.runtime.monotonic() + if outcome.is_ok() { interval } else { interval.min(RETRY_PAUSE) };
    }
}

async fn save_once(remote: &Remote, groups: &Groups, saved: &mut Saved) -> Result<(), RemoteError> {
    let (image, before) = (remote.metadata.image(), std::mem::take(saved));
    if !image.has_remote_topics() {
        return Ok(());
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
    for (key, content) in contents {
        // A node without a controller may be outdated.
        let is_connected = remote.controller.as_ref().is_none_or(|client| client.controller().is_some());
        if !is_connected || !remote.metadata.image().has_remote_topics() {
            return Err(RemoteError::Outdated);
        }
        let (crc, written) = (Some(crc32c(&content)), before.get(&key).copied().unwrap_or_default());
        // Each content is written twice, in case an earlier write arrives after the first one.
        if written != [crc; 2] {
            remote.objects.put(&key, content).await?;
        }
        saved.insert(key, [crc, written[0]]);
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
        remote.health.note(Activity::Delete, None, &outcome);
        if outcome.is_err() {
            remote.runtime.sleep(RETRY_PAUSE).await;
        }
    }
}

/// Deletes the topic's objects. Returns whether there were any. The state is deleted after those of the last topic.
async fn delete_all(remote: &Remote, topic: TopicId) -> Result<bool, RemoteError> {
    if remote.objects.delete_folder(&keys::topic_folder(topic)).await? {
        return Ok(true);
    }
    Ok(!remote.metadata.image().has_remote_topics() && remote.objects.delete_folder(keys::STATE).await?)
}
