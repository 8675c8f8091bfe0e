//! What fails and what lags on this node, for the log, the metrics and `chronik remote status`.

use super::objects::Objects;
use super::{Remote, RemoteError};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::metadata::ownership::Claim;
use chronik_core::metadata::remote::Pointer;
use chronik_core::problems::LostObject;
use chronik_core::problems::remedy::in_words;
use chronik_core::remote::owner::Verdict;
use chronik_core::remote::plan;
use chronik_core::remote::replace::Deletion;
use chronik_core::time::Monotonic;
use chronik_runtime::metrics::RemoteSample;
use chronik_runtime::{Runtime, lock};
use chronik_wire::operations::reports::{self, RemoteFailure, RemoteNode, RemotePartition};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A failed read is not repeated once its consumer has left. It counts for this long.
const READ_COUNTS_FOR: Duration = Duration::from_secs(120);
/// While such a read counts as a loss, the node repeats it after this pause, for one partition at a time.
const READ_AGAIN_EVERY: Duration = Duration::from_secs(5);
/// One cause makes all partitions fail, so each activity logs one failure in this time.
const LOG_EVERY: Duration = Duration::from_secs(30);

/// A use of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Check,
    Owner,
    Upload,
    Read,
    Retention,
    /// The reads before local copies are deleted.
    Trim,
    /// The same for a deleted topic on a full disk.
    TrimDeleted,
    /// The same for a follower that was away when its leader trimmed.
    TrimMissed,
    Delete,
    State,
    Schemas,
}

impl Activity {
    fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Owner => "owner",
            Self::Upload => "upload",
            Self::Read => "read",
            Self::Retention => "retention",
            Self::Trim => "trim",
            Self::TrimDeleted => "trim-deleted",
            Self::TrimMissed => "trim-missed",
            Self::Delete => "delete",
            Self::State => "state",
            Self::Schemas => "schemas",
        }
    }

    /// Whether a failure may never be followed by another attempt.
    fn is_on_demand(self) -> bool {
        matches!(self, Self::Read | Self::TrimDeleted | Self::TrimMissed)
    }

    /// What follows the reason of a failure.
    fn advice(self, why: &RemoteError, needs_deletion: bool) -> &'static str {
        match self {
            Self::Trim if needs_deletion => ". The local records stay on the disk, but it lacks the earlier ones",
            Self::Trim if why.is_loss() => ". The local records stay on the disk until they are uploaded again",
            Self::TrimMissed if why.is_loss() => {
                ". This follower keeps what it has of these records. To upload them again, make its node the first replica with \
                 kafka-reassign-partitions.sh, and run kafka-leader-election.sh. To give them up, run `chronik topic delete-records`, \
                 which also deletes all earlier records"
            }
            Self::Trim | Self::TrimMissed => {
                ". The local records stay on the disk until the store returns ranges of their objects. Repair or replace the store"
            }
            Self::TrimDeleted => {
                ". The local records of this deleted topic stay on the disk. Repair the store, or restore or erase the topic"
            }
            _ => "",
        }
    }
}

struct Failure {
    since: Monotonic,
    last: Monotonic,
    why: String,
    lost: Option<LostObject>,
    /// The offset at which a client has met the loss.
    read_at: Option<Offset>,
}

#[derive(Default)]
struct Known {
    failures: BTreeMap<(Activity, Option<LogId>), Failure>,
    logged: BTreeMap<Activity, Monotonic>,
    /// The end of the segments that have been due since this time.
    due: BTreeMap<LogId, (Offset, Monotonic)>,
}

pub(super) struct Health {
    runtime: Runtime,
    objects: Arc<Objects>,
    known: Mutex<Known>,
}

impl Health {
    pub fn new(objects: Arc<Objects>) -> Self {
        Self { runtime: objects.runtime.clone(), objects, known: Mutex::default() }
    }

    /// Records the outcome of an activity. `of` is its partition with the name of the topic.
    pub fn record<T>(&self, activity: Activity, of: Option<(LogId, &str)>, outcome: &Result<T, RemoteError>) {
        self.record_with(activity, of, outcome, None);
    }

    /// Like [`Health::record`], with the deletion of records that would end the failure.
    pub(crate) fn record_with<T>(
        &self,
        activity: Activity,
        of: Option<(LogId, &str)>,
        outcome: &Result<T, RemoteError>,
        deletion: Option<Deletion>,
    ) {
        let (key, now, mut known) = ((activity, of.map(|(log, _)| log)), self.runtime.monotonic(), lock(&self.known));
        // A store that is not mounted, or is another one, lacks objects that are not lost.
        let is_own_store = !known.failures.contains_key(&(Activity::Owner, None));
        let deletion = deletion.filter(|_| is_own_store);
        let mut lost = None;
        let why = match (outcome, of) {
            (Err(RemoteError::Outdated), _) => return,
            // It stops all activities, and is reported once.
            (Err(RemoteError::NotOwner(_)), _) if activity != Activity::Owner => {
                return drop(known.failures.remove(&key));
            }
            (Err(why), Some((log, topic))) => {
                let cause = format!("{topic}-{}: {why}", log.partition);
                let mut text = format!("{cause}{}", activity.advice(why, deletion.is_some()));
                if why.is_loss() && is_own_store && activity != Activity::TrimDeleted {
                    let object = LostObject {
                        topic: topic.to_owned(),
                        partition: log.partition,
                        why: cause,
                        deletion,
                        is_on_follower: activity == Activity::TrimMissed,
                    };
                    if deletion.is_some() {
                        text = format!("{text}. {}", in_words(&object.remedies()).trim_end_matches('.'));
                    }
                    lost = Some(object);
                }
                text
            }
            (Err(why), None) => why.to_string(),
            (Ok(_), _) => {
                let was_last =
                    known.failures.remove(&key).is_some() && known.failures.keys().all(|it| it.0 != activity);
                if was_last {
                    tracing::info!(activity = activity.name(), "tiered storage works again");
                }
                return;
            }
        };
        if known.logged.get(&activity).is_none_or(|logged| *logged + LOG_EVERY <= now) {
            known.logged.insert(activity, now);
            tracing::warn!(activity = activity.name(), why, "tiered storage fails; retrying");
        }
        // The earlier losses may have had the same cause.
        if activity == Activity::Owner {
            known.failures.retain(|_, failure| failure.lost.is_none());
        }
        let waited = outcome.as_ref().err().map_or(Duration::ZERO, |why| self.objects.waited_for(why));
        let earlier = known.failures.get(&key).filter(|it| counts(activity, it, now));
        let since = earlier.map_or(Monotonic(now.0.saturating_sub(waited)), |earlier| earlier.since);
        known.failures.insert(key, Failure { since, last: now, why, lost, read_at: None });
    }

    /// Ends a failure without another attempt.
    pub fn forget(&self, activity: Activity, log: LogId) {
        lock(&self.known).failures.remove(&(activity, Some(log)));
    }

    /// Adds the offset to the failed read that was just recorded, if that has met a loss.
    pub(crate) fn record_read_at(&self, log: LogId, offset: Offset) {
        if let Some(failure) = lock(&self.known).failures.get_mut(&(Activity::Read, Some(log))) {
            failure.read_at = failure.lost.as_ref().map(|_| offset);
        }
    }

    /// The reads that have met a loss, and that no client has repeated for a while.
    fn idle_losses(&self) -> Vec<(LogId, Offset)> {
        let (now, known) = (self.runtime.monotonic(), lock(&self.known));
        let is_idle = |activity, it: &Failure| counts(activity, it, now) && it.last + READ_AGAIN_EVERY <= now;
        let idle = known.failures.iter().filter(|((activity, _), failure)| is_idle(*activity, failure));
        idle.filter_map(|((_, log), failure)| log.zip(failure.read_at)).collect()
    }

    /// Records up to which offset a partition is uploaded, and up to which it should be.
    pub(crate) fn record_due(&self, log: LogId, uploaded: Offset, due: Option<Offset>) {
        let mut known = lock(&self.known);
        let earlier = known.due.remove(&log).filter(|(end, _)| *end > uploaded);
        known.due.extend(due.map(|end| (log, earlier.unwrap_or((end, self.runtime.monotonic())))));
    }

    /// Forgets partitions that this node no longer leads, and old failures of reads.
    pub fn keep(&self, led: &BTreeMap<LogId, LeaderEpoch>) {
        let (now, mut known) = (self.runtime.monotonic(), lock(&self.known));
        known.due.retain(|log, _| led.contains_key(log));
        known.failures.retain(|(activity, log), failure| {
            if activity.is_on_demand() {
                counts(*activity, failure, now)
            } else {
                log.is_none_or(|log| led.contains_key(&log))
            }
        });
    }
}

fn counts(activity: Activity, failure: &Failure, now: Monotonic) -> bool {
    !activity.is_on_demand() || now < failure.last + READ_COUNTS_FOR
}

impl Remote {
    /// Ends the report of a lost object, and the advice to delete its records, once it can be read again. Runs forever.
    pub(super) async fn read_losses_again(&self) {
        loop {
            self.runtime.sleep(READ_AGAIN_EVERY).await;
            for (log, offset) in self.health.idle_losses() {
                let Some(pointer) = self.metadata.image().pointer(log) else { continue };
                if self.reads.read(log, pointer.head, offset, None).await.is_ok() {
                    self.health.forget(Activity::Read, log);
                }
            }
        }
    }

    pub fn sample(&self) -> RemoteSample {
        let (image, now) = (self.metadata.image(), self.runtime.monotonic());
        let partitions = self.led(&image).filter_map(|(log, _)| {
            let replica = self.partitions.get(log.topic, log.partition)?;
            let (pointer, state) = (replica.tier.pointer()?, replica.log_state());
            let mut waiting = plan::only_local(replica.log().segmented()?.segments(), pointer.floor());
            waiting.retain(|segment| segment.sealed);
            let due_since = lock(&self.health.known).due.get(&log).map_or(now, |(_, since)| *since);
            Some(RemotePartition {
                topic: replica.topic().to_owned(),
                partition: log.partition,
                leader: self.metadata.node().0,
                manifest: image
                    .pointer(log)
                    .filter(Pointer::has_records)
                    .and_then(|it| Some(it.head.manifest()?.key(log))),
                start: replica.status().log_start.0,
                local_start: state.start.0,
                remote_end: pointer.floor().0,
                end: state.end.0,
                local_bytes: state.bytes,
                remote_bytes: pointer.head.bytes,
                objects: pointer.head.objects,
                lag_bytes: waiting.iter().map(|segment| segment.bytes).sum(),
                lag_segments: waiting.len() as u64,
                lag: now.0.saturating_sub(due_since.0),
            })
        });
        let partitions: Vec<_> = partitions.collect();
        let mut failures = BTreeMap::<Activity, RemoteFailure>::new();
        let mut longest: Option<(Duration, Option<LostObject>)> = None;
        for ((activity, log), failure) in &lock(&self.health.known).failures {
            let deletion = failure.lost.as_ref().and_then(|lost| lost.deletion);
            let pointer = log.and_then(|log| image.pointer(log));
            // No further read follows the deletion of lost records.
            let is_deleted = deletion.zip(pointer).is_some_and(|(deletion, pointer)| deletion.before <= pointer.start);
            if is_deleted || !counts(*activity, failure, now) {
                continue;
            }
            // A single failure has lasted as long as its request, however long ago it was.
            let lasts = failure.last.0.saturating_sub(failure.since.0);
            if longest.as_ref().is_none_or(|(other, _)| *other < lasts) {
                longest = Some((lasts, failure.lost.clone()));
            }
            if failures.get(activity).is_none_or(|other| other.lasts < lasts) {
                let why = failure.why.clone();
                failures.insert(*activity, RemoteFailure { activity: activity.name().into(), lasts, why });
            }
        }
        RemoteSample {
            requests: self.objects.samples().to_vec(),
            partitions,
            failures: failures.into_values().collect(),
            erased_topics: image.erased_remote_topics().count(),
            stream: self.stream.get().map(|channel| channel.sample()),
            lost: longest.and_then(|(_, lost)| lost),
        }
    }

    /// [`Remote::sample`] for clients.
    pub fn report(&self) -> reports::Remote {
        let RemoteSample { partitions, failures, erased_topics, .. } = self.sample();
        let image = self.metadata.image();
        let ownership = image.ownership();
        let node = RemoteNode {
            cluster_id: image.cluster_id().to_owned(),
            node: self.metadata.node().0,
            url: self.config.url.clone(),
            read_only: ownership.is_read_only,
            generation: ownership.generation(),
            owner: self.verdict().map(|verdict| !matches!(verdict, Verdict::Refused(_))),
            claim: ownership.planned.map(|claim| claim.key()),
            grant: Some(Claim::grant(ownership.generation(), image.history(), ownership.planned).key()),
            failures,
            erased_topics,
        };
        reports::Remote { node, partitions }
    }
}
