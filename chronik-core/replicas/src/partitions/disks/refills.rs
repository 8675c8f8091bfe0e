//! Fills the replicas of offline disks again on other disks, and removes or promotes their former logs.
//! [`chronik_core::copies::choice`] makes the decisions.

use super::Disks;
use crate::engines::copies::Copies;
use crate::engines::disks::state::State;
use chronik_core::causes::with_causes;
use chronik_core::copies::LogLocation;
use chronik_core::copies::choice::{Facts, Leader, Lost, Step, Wait};
use chronik_core::disks::Number;
use chronik_core::disks::placement::place;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::metadata::requests::Request;
use std::collections::{BTreeMap, BTreeSet};

/// Replicas that are filled at the same time. The space for the next ones is judged when the sizes of these are known.
const REFILLS_MAX: usize = 256;
/// Stale copies that are offered in one round. The next round must promote them within
/// `cluster.log_comparison_timeout_ms`.
const OFFERS_MAX: usize = 16;
/// Replicas whose former logs are looked at in one round. Moves wait meanwhile.
const VISITS_MAX: usize = 256;

impl State {
    /// The replica's offline disk. `None` if the replica is gone, or its disk is back.
    fn lost(&self, id: LogId, node: NodeId, image: &Image, cordoned: &[String]) -> Option<(Number, Lost)> {
        let disks = self.locations.disks(id);
        let offline = *disks.iter().find(|number| !self.is_online(**number))?;
        let state = image.replica_of(node, id)?;
        let has_nothing_to_fetch = state.is_only_copy(node) || state.leader.is_none();
        let percent = if has_nothing_to_fetch { u64::MAX } else { image.disk_percent() };
        let is_free = |it| self.accepts(it, cordoned) && !disks.contains(&it) && !self.former.contains(&(id, it));
        let free = place(&self.spaces(id.topic, is_free), self.locations.bytes(id), percent);
        let needs_disk = image.topic_by_id(id.topic)?.config.storage == BUILT_IN;
        let target = free.or_else(|| self.disk_for_copy(id, cordoned, percent)).filter(|_| needs_disk);
        Some((offline, Lost { is_given_up: self.is_given_up(id), needs_disk, target }))
    }
}

impl Disks {
    /// Whether this node's replica has all committed records, and serves them.
    fn is_complete(&self, image: &Image, id: LogId) -> bool {
        let Some(state) = image.replica_of(self.node, id) else { return false };
        let works = self.table.get(id.topic, id.partition).is_some_and(|partition| !partition.is_offline());
        works && state.isr.contains(&self.node) && !self.table.totals().damage.holds(id)
    }

    /// Carries out the next step for a replica, and returns it. `order` is that of [`Facts`].
    async fn advance(&self, id: LogId, lost: Option<Lost>, order: Option<Offset>) -> Option<Step> {
        let _guard = self.last_visited.lock().await;
        let facts = self.table.stale_copies.facts(id).await?;
        let is_online = self.table.get(id.topic, id.partition).is_some_and(|partition| !partition.is_offline());
        let works = facts.works
            && if facts.replica.is_soft_deleted { !self.table.lacks_soft_deleted_log(id) } else { is_online };
        let facts = Facts { works, lost, order, ..facts };
        let logs = Copies::of(self.engines(), id);
        for location in logs.former().iter().filter(|location| facts.gone.contains(location)) {
            let _is_repeated = logs.unlist(location).await;
        }
        let step = self.table.stale_copies.advance(id, &facts).await;
        match &step {
            Step::Refill(disks) => self.table.refill(id, disks.clone(), lost.is_some_and(|it| it.is_given_up)).await,
            Step::Promote(disk, start) => {
                if let Err(why) = self.table.promote(id, (*disk, *start), &facts.replica).await {
                    return Some(Step::Wait(Wait::Failed(LogLocation::Disk(*disk), with_causes(&why))));
                }
            }
            Step::Demote => {
                let from = self.with_state(|state| state.locations.promoted_from(id).map(<[Number]>::to_vec));
                self.table.end_promotion(id, from.unwrap_or_default()).await;
            }
            // It was kept from following in this epoch, so it must be opened again.
            Step::Confirm if matches!(facts.replica.leader, Leader::Other(_)) => {
                self.table.end_promotion(id, self.with_state(|state| state.locations.disks(id).to_vec())).await;
            }
            Step::Confirm => self.table.confirm_promotion(id),
            _ => {}
        }
        Some(step)
    }

    /// Deletes the redundant former logs in a location, or begins their redundancy checks. Returns whether space may be
    /// freed without a loss.
    pub async fn frees_space(&self, location: &LogLocation) -> bool {
        let former = self.engines().disks.state().map(|state| state.former.clone()).unwrap_or_default();
        let mut frees_space = self.table.quarantine.may_free_space(location);
        for (id, _) in former.into_iter().filter(|(_, number)| location.disk() == Some(*number)).take(VISITS_MAX) {
            frees_space |= match self.advance(id, None, None).await {
                Some(Step::Verify(test)) => test.location == *location,
                Some(Step::Delete(redundant)) => redundant.location() == location,
                _ => false,
            };
        }
        frees_space
    }

    /// The highest start that the logs of a replica know.
    pub async fn known_start(&self, id: LogId) -> Offset {
        self.table.stale_copies.facts(id).await.map_or(Offset::ZERO, |facts| facts.start())
    }

    /// Lets the best log of a replica serve, if its partition has no leader. An operator accepts a loss. Call [`Self::record`]
    /// after the last one.
    pub async fn promote(&self, id: LogId, start: Offset) -> Result<(), String> {
        match self.advance(id, None, Some(start)).await {
            Some(Step::Wait(why @ Wait::Failed(..))) => Err(format!("the replica {id} {why}")),
            _ => Ok(()),
        }
    }

    /// The replicas on a disk whose partitions have other replicas and no leader, with the nodes of those. There are none if
    /// the disk cannot be given up: it is online, or `is_replaced` and `storage.disks` does not name it.
    pub fn without_leader(&self, path: &str, is_replaced: bool, image: &Image) -> BTreeMap<NodeId, Vec<LogId>> {
        let on_disk = self.with_state(|state| {
            let (row, number) = state.find(path)?;
            let number = number.filter(|number| !state.is_online(*number) && (row.is_some() || !is_replaced))?;
            Some(Vec::from_iter(state.locations.on(number)))
        });
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for id in on_disk.unwrap_or_default() {
            let state = image.partition(id.topic, id.partition).filter(|state| state.leader.is_none());
            for node in state.iter().flat_map(|state| &state.replicas).filter(|node| **node != self.node) {
                by_node.entry(*node).or_default().push(id);
            }
        }
        by_node
    }

    /// See [`Self::work`] for the result.
    pub async fn refill(&self, image: &Image, stuck: &mut BTreeMap<Number, String>) -> Vec<Request> {
        let mut ended = self.with_state(|state| Vec::from_iter(state.refills.keys().copied()));
        ended.retain(|id| !self.table.assignments.contains(*id) || self.is_complete(image, *id));
        let now = self.table.runtime().monotonic();
        let mut due = self.with_state(|state| {
            state.refills.retain(|id, _| !ended.contains(id));
            if state.awaits_disk(now) {
                return Vec::new();
            }
            let all = state.locations.iter().map(|(id, _)| id);
            Vec::from_iter(all.filter(|id| state.has_waited(*id, now, self.refill_after)))
        });
        due.retain(|id| self.table.is_out_of_service(*id));
        let cordoned = self.engines().owner.cordoned();
        let mut counted_on = Vec::new();
        let mut offered = Vec::new();
        for id in due {
            if counted_on.len() == REFILLS_MAX || offered.len() == OFFERS_MAX {
                break;
            }
            // An election waits for no refill.
            let has_leader = image.partition(id.topic, id.partition).is_some_and(|state| state.leader.is_some());
            if has_leader && self.with_state(|state| state.refills.len()) + counted_on.len() >= REFILLS_MAX {
                continue;
            }
            let Some(topic) = image.topic_by_id(id.topic) else { continue };
            let Some((disk, lost)) = self.with_state(|state| state.lost(id, self.node, image, &cordoned)) else {
                continue;
            };
            match self.advance(id, Some(lost), None).await {
                Some(Step::Wait(why @ Wait::NoSpace)) => {
                    let quarantined = || self.table.quarantine_in_words(self.data_dir.as_ref());
                    stuck
                        .entry(disk)
                        .or_insert_with(|| format!("{}-{} {why}{}", topic.name, id.partition, quarantined()));
                }
                Some(Step::Wait(why)) => {
                    stuck.entry(disk).or_insert_with(|| format!("{}-{} {why}", topic.name, id.partition));
                }
                Some(Step::Leave(epoch)) => counted_on.push((id, epoch)),
                Some(Step::Offer(epoch)) => offered.push((id, epoch)),
                _ => {}
            }
        }
        let leaving = (!counted_on.is_empty()).then_some(Request::GiveUpLogs(counted_on));
        leaving.into_iter().chain((!offered.is_empty()).then_some(Request::OfferStaleCopies(offered))).collect()
    }

    /// Also ends promotions.
    pub(crate) async fn remove_former_logs(&self, image: &Image, stuck: &mut BTreeMap<Number, String>) {
        let (former, mut all) = self.with_state(|state| {
            let promoted = state.locations.iter().filter(|(_, entry)| entry.promoted_from.is_some());
            (state.former.clone(), BTreeSet::from_iter(promoted.map(|(id, _)| id)))
        });
        all.extend(former.iter().map(|(id, _)| *id));
        let last = *self.last_visited.lock().await;
        // Replicas with results come first, because the results would expire while they wait.
        let (tested, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|id| self.table.stale_copies.has_result(*id));
        let (earlier, later): (Vec<_>, Vec<_>) = others.into_iter().partition(|id| *id <= last);
        for id in tested.into_iter().chain(later.into_iter().chain(earlier).take(VISITS_MAX)) {
            *self.last_visited.lock().await = id;
            let disks = Vec::from_iter(former.range((id, 0)..=(id, Number::MAX)).map(|(_, number)| *number));
            let Some(topic) =
                image.existing_or_soft_deleted(id.topic).filter(|_| image.replica_of(self.node, id).is_some())
            else {
                for number in disks {
                    self.engines().record_unnamed_former(id, number).await;
                }
                continue;
            };
            let Some(Step::Wait(why)) = self.advance(id, None, None).await else { continue };
            for number in disks.into_iter().filter(|number| self.with_state(|state| state.is_draining(*number))) {
                stuck.entry(number).or_insert_with(|| match why {
                    Wait::NotInSync(_) if topic.undo.deleted.is_some() => {
                        format!("a log of the deleted topic {} stays until that is restored or erased", topic.name)
                    }
                    _ => format!("{}-{} {why}", topic.name, id.partition),
                });
            }
        }
    }
}
