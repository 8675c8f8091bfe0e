//! Fills the replicas of offline disks again on other disks, and removes their former logs.
//!
//! A replica gets an empty log only if another node leads, and nothing depends on its records. An only copy waits for its disk,
//! until the operator gives that up.

use super::Disks;
use crate::engines::disks::state::State;
use chronik_core::causes::with_causes;
use chronik_core::disks::Number;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use std::collections::BTreeMap;

/// Replicas that are filled at the same time. The room for the next ones is judged when the sizes of these are known.
const REFILLS_MAX: usize = 256;
/// Former logs that are removed in one round. Moves wait meanwhile.
const REMOVALS_MAX: usize = 256;

/// What happens next to a replica whose disk has been offline for long enough.
enum Step {
    /// With that disk, and the reason.
    Wait(Number, &'static str),
    /// The controller must stop counting on its log, unless the partition has left this leader epoch.
    Leave(LeaderEpoch),
    /// The target is `None` if the replica has a disk or an engine to continue in.
    Refill { target: Option<Number>, is_given_up: bool },
}

impl State {
    /// `None` if the replica is gone, or its disk is back.
    fn next_step(&self, id: LogId, node: NodeId, image: &Image, cordoned: &[String]) -> Option<Step> {
        let partition = image.replica_of(node, id)?;
        let disks = self.places.disks(id);
        let offline = *disks.iter().find(|number| !self.is_online(**number))?;
        let is_only_copy = partition.is_only_copy(node);
        let is_given_up = self.is_given_up(id);
        let has_log = disks.iter().any(|number| self.is_online(*number)) || self.former_disks(id).next().is_some();
        let needs_disk = !has_log && image.topic_by_id(id.topic)?.config.storage == BUILT_IN;
        // An only copy has nothing to fetch.
        let percent = if is_only_copy { u64::MAX } else { image.disk_percent() };
        let target = if needs_disk { self.disk_for_copy(id, cordoned, percent) } else { None };
        let why = if is_only_copy && !is_given_up {
            "has no other replica. It waits for its disk, unless that is given up"
        } else if is_only_copy && image.schemas_log() == Some(id) {
            "is the log of the schema registry, which gets a new one when the node restarts"
        } else if !is_only_copy && is_given_up && partition.leader.is_none() && partition.depends_on(node) {
            // The other replicas wait for this one.
            return Some(Step::Leave(partition.leader_epoch));
        } else if !is_only_copy && partition.leader.is_none_or(|leader| leader == node) {
            "has no leader to fill it"
        } else if !is_given_up && partition.comparison.awaited.contains(&node) {
            "may have records that its leader lacks. It waits for its disk, unless that is given up"
        } else if needs_disk && target.is_none() {
            "fits on no other disk: each is offline, cordoned, or would be fuller than chronik.move.disk.percent"
        } else if !is_only_copy && partition.depends_on(node) {
            return Some(Step::Leave(partition.leader_epoch));
        } else {
            return Some(Step::Refill { target, is_given_up });
        };
        Some(Step::Wait(offline, why))
    }
}

impl Disks {
    /// Whether this node's replica has all committed records, and serves them.
    fn is_complete(&self, image: &Image, id: LogId) -> bool {
        let Some(state) = image.replica_of(self.node, id) else { return false };
        let works = self.table.get(id.topic, id.partition).is_some_and(|partition| !partition.is_offline());
        works && state.isr.contains(&self.node) && !self.table.totals().damage.holds(id)
    }

    /// Whether a replica no longer needs its former logs. That of a deleted topic cannot catch up, so it does not wait for that.
    fn may_remove_former(&self, image: &Image, id: LogId) -> bool {
        if image.replica_of(self.node, id).is_none() {
            return true;
        }
        if image.kept_topic(id.topic).is_some() { !self.table.lacks_kept_log(id) } else { self.is_complete(image, id) }
    }

    /// See [`Self::work`] for the result.
    pub(super) async fn refill(
        &self,
        image: &Image,
        stuck: &mut BTreeMap<Number, String>,
    ) -> Vec<(LogId, LeaderEpoch)> {
        let mut ended = self.with_state(|state| Vec::from_iter(state.refills.keys().copied()));
        ended.retain(|id| !self.table.is_assigned(*id) || self.is_complete(image, *id));
        let now = self.table.runtime().monotonic();
        let mut due = self.with_state(|state| {
            state.refills.retain(|id, _| !ended.contains(id));
            if state.awaits_disk(now) {
                return Vec::new();
            }
            let all = state.places.iter().map(|(id, _)| id);
            Vec::from_iter(all.filter(|id| state.has_waited(*id, now, self.refill_after)))
        });
        due.retain(|id| self.table.is_out_of_service(*id));
        let cordoned = self.engines().cordoned();
        let mut counted_on = Vec::new();
        for id in due {
            if self.with_state(|state| state.refills.len()) + counted_on.len() >= REFILLS_MAX {
                break;
            }
            let Some(topic) = image.topic_by_id(id.topic) else { continue };
            match self.with_state(|state| state.next_step(id, self.node, image, &cordoned)) {
                None => {}
                Some(Step::Wait(disk, why)) => {
                    stuck.entry(disk).or_insert_with(|| format!("{}-{} {why}", topic.name, id.partition));
                }
                Some(Step::Leave(epoch)) => counted_on.push((id, epoch)),
                Some(Step::Refill { target, is_given_up }) => self.table.refill(id, target, is_given_up).await,
            }
        }
        counted_on
    }

    pub(super) async fn remove_former_logs(&self, image: &Image, stuck: &mut BTreeMap<Number, String>) {
        let former = self.engines().disk_state().map(|state| state.former.clone()).unwrap_or_default();
        let mut due = Vec::new();
        for (id, number) in former {
            if self.may_remove_former(image, id) {
                due.push((id, number));
            } else if let Some(topic) = image.kept_topic(id.topic)
                && self.with_state(|state| state.is_draining(number))
            {
                stuck.entry(number).or_insert_with(|| {
                    format!("a log of the deleted topic {} stays until that is restored or erased", topic.name)
                });
            }
        }
        for (id, number) in due.into_iter().take(REMOVALS_MAX) {
            let Some(state) = image.replica_of(self.node, id) else {
                self.engines().note_unnamed_former(id, number).await;
                continue;
            };
            // The other replicas of a deleted topic may have lost records, too.
            let relies_on_others = image.kept_topic(id.topic).is_some() && !state.elr.contains(&self.node);
            // After an unclean election, the replica is in sync without all records.
            let may_be_last = state.is_only_copy(self.node) || state.unclean_epoch.is_some() || relies_on_others;
            if let Err(why) = self.engines().remove_former(id, number, may_be_last).await {
                tracing::warn!(log = %id, "a former log of a replica cannot be removed; retrying: {}", with_causes(&why));
            }
        }
    }
}
