//! Erases soft-deleted data when its time has passed or a disk needs the space, and lets the controller hide records.
//!
//! Only the controller erases, and it does so on all nodes. So a topic that is listed has all its logs.

use super::is_gone;
use crate::broker::Broker;
use crate::broker::BrokerReplicas;
use crate::operations;
use chronik_config::Engine;
use chronik_core::copies::LogLocation;
use chronik_core::free_space;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::undo::{Command, Restorable};
use chronik_core::metadata::{Image, controller};
use chronik_core::time::Monotonic;
use chronik_core::wal::Refused;
use chronik_replicas::metadata::ProposeError;
use chronik_wire::operations::Undo;
use chronik_wire::operations::reports::Text;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two checks. It is shorter if records at [`FILL_BYTES_PER_SECOND`] would use up the space before.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const FILL_BYTES_PER_SECOND: f64 = (1 << 30) as f64;
/// Partitions whose records one request hides. A longer command would not fit into a string of the protocol.
const HIDDEN_PER_REQUEST_MAX: usize = 500;
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// One check waits this long for reads of the object store that fail, and trims for this long once it has freed space.
const TRIMS_MAX: Duration = Duration::from_secs(5);
/// Soft-deleted data waits this long for redundancy checks of stale copies and quarantined logs, which may read for
/// hours. Writes may be refused meanwhile.
const TESTS_MAX: Duration = Duration::from_secs(30);

/// Runs forever, on every node.
pub async fn run(broker: Arc<Broker>) {
    let mut has_restorable = false;
    let mut freeing = BTreeMap::new();
    loop {
        hide(&broker).await;
        let image = broker.metadata.image();
        let had_restorable = std::mem::replace(&mut has_restorable, image.restorable().next().is_some());
        let mut pause = PAUSE_MAX;
        if has_restorable {
            let refused = refusing_engines(&broker.replicas, &image);
            // Refusals from before anything was soft-deleted may be old. If the lack of space lasts, clients repeat
            // their requests.
            pause =
                reclaim_space(&broker, &image, if had_restorable { refused } else { BTreeSet::new() }, &mut freeing)
                    .await;
            erase_expired(&broker, &image).await;
            erase_missing(&broker, &image).await;
        } else {
            freeing.clear();
        }
        drop(image);
        broker.runtime.sleep(PAUSE_MIN).await;
        let _is_due =
            broker.runtime.timeout(pause - PAUSE_MIN, broker.replicas.partitions.soft_deleted.changed.notified()).await;
    }
}

/// Runs forever, on every node. Transactions in deleted topics wait for it.
pub async fn store_outcomes(broker: Arc<Broker>) {
    loop {
        let commands = broker.coordinators.transactions.sender.outcomes.take().await;
        if !commands.is_empty() {
            send(&broker, commands).await;
        }
    }
}

/// Lets the controller carry out commands. Returns whether it has. The caller tries again otherwise.
async fn send(broker: &Broker, commands: Vec<(String, Command)>) -> bool {
    let sent = if broker.is_controller() {
        let propose = || {
            let (asked, now) = (commands.clone(), broker.runtime.wall());
            broker.metadata.propose_infallible::<_, Infallible>(move |image| controller::undo(image, &asked, now))
        };
        let mut decided = propose().await;
        if broker.cluster.is_none() && matches!(decided, Err(ProposeError::Unavailable(Refused::Full))) {
            delete_first(&broker.replicas, commands.clone()).await;
            // At once, before producers have used the space.
            decided = propose().await;
        }
        decided.map(drop).map_err(|why| why.to_string())
    } else {
        let commands = commands.into_iter().map(|(name, command)| (name, Text(command))).collect();
        operations::ask(broker, None, &Undo { commands, dry_run: false }, CONTROLLER_TIMEOUT).await
    };
    if let Err(why) = &sent {
        tracing::warn!(
            why,
            "retention, a transaction in a deleted topic, or erasing soft-deleted data waits for the controller; retrying"
        );
        broker.runtime.sleep(PAUSE_MAX).await;
    }
    sent.is_ok()
}

/// Deletes what these commands would erase or hide. If the metadata of a single broker has no space either, this must
/// come before the commands.
async fn delete_first(replicas: &BrokerReplicas, commands: Vec<(String, Command)>) {
    let table = &replicas.partitions;
    let mut trims = Vec::new();
    for (_, command) in commands {
        match command {
            Command::Erase(id) => table.discard_soft_deleted(id).await,
            Command::EraseRecords(id) => {
                let of_topic = table.all().into_iter().filter(|partition| partition.id().topic == id);
                trims.extend(of_topic.map(|partition| (partition.status().log_start, partition)));
            }
            Command::Hide(id, hidden) => {
                let replicas = hidden.into_iter().filter_map(|(index, hidden)| Some((hidden, table.get(id, index)?)));
                let current = replicas.filter(|(hidden, partition)| partition.status().epoch == hidden.epoch);
                trims.extend(current.map(|(hidden, partition)| (hidden.below, partition)));
            }
            Command::Restore(..) | Command::RestoreRecords(_) | Command::StoreOutcomes(..) => {}
        }
    }
    for (start, partition) in trims {
        let _is_tried_again = partition.trim(start).await;
    }
}

async fn hide(broker: &Broker) {
    loop {
        let (wanted, image) =
            (broker.replicas.partitions.soft_deleted.to_hide(HIDDEN_PER_REQUEST_MAX), broker.metadata.image());
        let mut by_topic = BTreeMap::<TopicId, Vec<_>>::new();
        wanted.iter().for_each(|(log, hidden)| by_topic.entry(log.topic).or_default().push((log.partition, *hidden)));
        let command = |(id, hidden)| Some((image.topic_by_id(id)?.name.to_string(), Command::Hide(id, hidden)));
        let commands: Vec<_> = by_topic.into_iter().filter_map(command).collect();
        if wanted.is_empty() || !commands.is_empty() && !send(broker, commands).await {
            return;
        }
        broker.replicas.partitions.soft_deleted.hidden(&wanted);
    }
}

/// The storage engines, or their disks, that have refused records since the last call.
fn refusing_engines(replicas: &BrokerReplicas, image: &Image) -> BTreeSet<LogLocation> {
    let listed = replicas.partitions.totals().refusing.take().into_iter();
    let refusing = listed
        .filter_map(|id| replicas.partitions.get(id.topic, id.partition))
        .filter(|partition| partition.listed.take_refusal());
    let location =
        |id: LogId| Some(replicas.partitions.engines().location(id, &image.topic_by_id(id.topic)?.config.storage));
    refusing.filter_map(|partition| location(partition.id())).collect()
}

/// Erases the oldest soft-deleted data of each storage engine that lacks space. Returns the time until the next check.
///
/// Stale copies and quarantined logs are deleted first if they are redundant, and stay otherwise. `freeing` has the
/// locations in which they are being checked, and since when. Topics with records in the object store are not erased.
/// If they are deleted, the local copies of these records go first.
async fn reclaim_space(
    broker: &Broker,
    image: &Image,
    refusing: BTreeSet<LogLocation>,
    freeing: &mut BTreeMap<LogLocation, Monotonic>,
) -> Duration {
    let (mut pause, mut erased, mut has_trimmed) = (PAUSE_MAX, Vec::new(), false);
    for (engine, bytes) in broker.replicas.partitions.soft_deleted_bytes_by_location() {
        let mut needed = 0;
        let mut restorable: Vec<Restorable<'_>> = image
            .restorable()
            .filter(|restorable| bytes.get(&restorable.topic.id).is_some_and(|bytes| *bytes > 0))
            .collect();
        if let Some((total, free)) = broker.replicas.partitions.engines().device_of(&engine) {
            let is_built_in = engine.engine() == Engine::Segment.word();
            let reserved = if is_built_in { broker.config.storage.segment.free_bytes_min.as_u64() } else { 0 };
            let soft_deleted_bytes: u64 = restorable.iter().map(|restorable| bytes[&restorable.topic.id]).sum();
            // The rest is erased already, and about to be deleted.
            let free = free.saturating_add(bytes.values().sum::<u64>() - soft_deleted_bytes);
            needed = free_space::soft_deleted_bytes_to_erase(soft_deleted_bytes, (total, free), reserved);
            let left = free.saturating_sub(free_space::free_bytes_needed(total, reserved));
            pause = pause.min(Duration::from_secs_f64(left as f64 / FILL_BYTES_PER_SECOND));
        }
        needed = needed.max(u64::from(refusing.contains(&engine)));
        // After the last deletion, the free space is measured once more.
        let now = broker.runtime.monotonic();
        let mut since = freeing.remove(&engine);
        if needed > 0 && broker.replicas.disks.frees_space(&engine).await {
            freeing.insert(engine.clone(), *since.get_or_insert(now));
        }
        let awaits_tests = since.is_some_and(|since| now < since + TESTS_MAX);
        if needed > 0 && (awaits_tests || trim_uploaded(broker, image, &restorable).await) {
            has_trimmed = true;
            continue;
        }
        restorable.retain(|restorable| !image.has_uploaded_records(restorable.topic));
        restorable.sort_by_key(|restorable| std::cmp::Reverse(restorable.since));
        while needed > 0
            && let Some(oldest) = restorable.pop()
        {
            needed = needed.saturating_sub(bytes[&oldest.topic.id]);
            erased.push(oldest);
        }
    }
    if erase(broker, &erased, "this node needs the space").await || has_trimmed {
        // Engines may free the space a little later. Refusals until then are no reason to erase more.
        broker.runtime.sleep(PAUSE_MAX / 2 + broker.replicas.disks.measuring_time()).await;
        refusing_engines(&broker.replicas, image);
    }
    pause.max(PAUSE_MIN)
}

/// Removes the uploaded records from the logs of deleted topics. Returns whether that has freed space.
async fn trim_uploaded(broker: &Broker, image: &Image, restorable: &[Restorable<'_>]) -> bool {
    let (began, mut in_vain, mut has_trimmed) = (broker.runtime.monotonic(), Duration::ZERO, false);
    for topic in restorable.iter().filter(|restorable| restorable.is_topic()).map(|restorable| restorable.topic) {
        for (partition, state) in (0..).zip(&topic.partitions) {
            let log = LogId { topic: topic.id, partition };
            // The eligible replicas are those that a restore puts in sync.
            if let Some(pointer) = image.pointer(log).filter(|pointer| pointer.has_records())
                && broker.replicas.remote.may_trim(&state.elr)
                && let Some(local_start) = broker.replicas.partitions.start_of_soft_deleted(log).await
            {
                let asked_at = broker.runtime.monotonic();
                let (redundant_end, outcome) =
                    broker.replicas.remote.redundant_end_of_deleted(log, &topic.name, &pointer, local_start).await;
                let now = broker.runtime.monotonic();
                if outcome.is_err() {
                    in_vain += now.0.saturating_sub(asked_at.0);
                }
                has_trimmed |= if redundant_end < pointer.floor() {
                    broker.replicas.partitions.trim_soft_deleted_in_part(log, redundant_end, outcome.is_err()).await
                } else {
                    broker.replicas.partitions.trim_soft_deleted(log, redundant_end).await
                };
                if in_vain >= TRIMS_MAX || has_trimmed && now >= began + TRIMS_MAX {
                    return has_trimmed;
                }
            }
        }
    }
    has_trimmed
}

/// Returns whether anything was erased.
async fn erase(broker: &Broker, restorable: &[Restorable<'_>], reason: &str) -> bool {
    let commands =
        restorable.iter().map(|restorable| (restorable.topic.name.to_string(), restorable.erase())).collect();
    let Some(first) = restorable.first() else { return false };
    let is_erased = send(broker, commands).await;
    if is_erased {
        let (topic, others) = (&*first.topic.name, restorable.len() - 1);
        tracing::warn!(topic, others, "deleted topics or removed records cannot be restored any more: {reason}");
    }
    is_erased
}

async fn erase_expired(broker: &Broker, image: &Image) {
    let now = broker.runtime.expiry_time();
    if !broker.is_controller() || image.restorable().all(|restorable| now < restorable.until()) {
        return;
    }
    match broker.metadata.propose_infallible::<_, Infallible>(move |image| controller::erase_expired(image, now)).await
    {
        Ok(names) => {
            let (topic, others) = (names.first(), names.len().saturating_sub(1));
            tracing::info!(topic, others, "deleted topics or removed records were erased: chronik.undo.ms has passed");
        }
        Err(why) => tracing::warn!(%why, "expired soft-deleted data cannot be erased now; retrying"),
    }
}

/// Erases the deleted topics of a single broker that have no logs, as after a restart with the memory engine.
async fn erase_missing(broker: &Broker, image: &Image) {
    let gone: Vec<_> = image.restorable().filter(|restorable| is_gone(&broker.replicas, restorable)).collect();
    erase(broker, &gone, "their logs are missing").await;
}
