//! The state of the cluster as derived from events: the log of each replica, and all committed records.

use super::Violation;
use super::batches::Batches;
use super::compaction::{CompactedForms, SentRecords};
use crate::facts::{Fact, LoggedBatch, Replica};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::remote::Pointer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A log's content, by the base offset of each batch.
#[derive(Clone, Debug, Default)]
pub struct Content {
    pub start: Offset,
    pub end: Offset,
    pub durable_end: Offset,
    pub batches: Batches,
}

impl Content {
    /// The batch that contains this offset.
    pub fn at(&self, offset: Offset) -> Option<&LoggedBatch> {
        self.batches.range(..=offset).next_back().filter(|batch| batch.next > offset)
    }

    /// The batches with offsets from `from` on and below `upto`. A log may start inside its first batch.
    pub fn between(&self, from: Offset, upto: Offset) -> impl Iterator<Item = &LoggedBatch> {
        let first = self.at(from).map_or(from, |batch| batch.base);
        self.batches.range(first..upto.max(first))
    }

    /// The batches that a log which starts at `start` must still have after a restart.
    fn durable_batches(&self, start: Offset) -> impl Iterator<Item = &LoggedBatch> {
        let below = start.min(self.durable_end)..self.durable_end;
        self.batches.range(below).filter(|batch| batch.next <= self.durable_end)
    }

    fn has(&self, batch: &LoggedBatch) -> bool {
        self.batches.get(batch.base).is_some_and(|own| ClusterState::is_same(own, batch))
    }

    fn cut(&mut self, from: Offset) {
        self.batches.remove_past(from);
        self.end = self.batches.iter().next_back().map_or(self.start, |batch| batch.next).max(self.start);
        self.durable_end = self.durable_end.min(self.end);
    }
}

/// A replica's state.
#[derive(Clone, Debug, Default)]
pub struct Known {
    pub content: Content,
    pub status: Option<chronik_core::driver::ReplicaStatus>,
    pub life: u64,
    /// Data of the log was removed or changed by something other than its process.
    pub is_spoiled: bool,
    /// The registration of its broker when the log was opened. Until the next registration no other node knows what was
    /// lost.
    pub opened_under: Option<Offset>,
    /// Whether its process runs.
    pub is_open: bool,
    /// Maximum number of unsynced records among those that the replica reports as written, and the log's end when this
    /// was set.
    pub flushes: Option<(u64, Offset)>,
    /// The last unclean election after which the replica has agreed with its leader on the log.
    pub agreed: Option<LeaderEpoch>,
    /// The log is empty because a power cut took all its records before any was durable.
    pub is_cut_off: bool,
    /// The offsets of the records that were saved before the next truncation removes them.
    pub kept_aside: Option<std::ops::Range<Offset>>,
}

/// The committed records of a log: those below any leader's high watermark at any time.
#[derive(Clone, Debug, Default)]
pub struct CommittedHistory {
    pub batches: Batches,
    pub end: Offset,
    /// Records below this offset may be gone, because they were deleted regularly.
    pub start: Offset,
    /// The epoch of the last unclean leader election. Events of leaders in earlier epochs are ignored.
    pub unclean: Option<LeaderEpoch>,
    /// The topic was configured to elect any replica rather than to wait.
    pub any_may_lead: bool,
    /// The last unclean election whose lost records were counted.
    pub reconciled: Option<LeaderEpoch>,
    /// The epochs and base offsets of the committed batches that elections have lost.
    pub lost: BTreeSet<(LeaderEpoch, Offset)>,
}

impl CommittedHistory {
    /// Whether events of this epoch are ignored.
    pub fn is_void(&self, epoch: LeaderEpoch) -> bool {
        self.unclean.is_some_and(|unclean| epoch < unclean)
    }

    /// After an unclean election, replaces the committed records with those of the new leader. Returns the number of
    /// lost records.
    fn reconcile(&mut self, content: &Content) -> u64 {
        self.reconciled = self.unclean;
        // Records that were deleted on other replicas count too, since this one may have no others. Its log may start
        // inside a batch.
        let is_lost = |batch: &&LoggedBatch| batch.next > content.start && !content.has(batch);
        let Some(first) = self.batches.iter().find(is_lost).map(|batch| batch.base) else { return 0 };
        let fork = first.max(content.start);
        let lost = self.end.0 - fork.max(self.start).0;
        self.lost.extend(self.batches.range(first..).map(|batch| (batch.epoch, batch.base)));
        self.batches.remove_from(first);
        self.end = fork;
        // Before its log's start the leader may have had other records, but they no longer exist anywhere.
        self.start = self.start.max(content.start).min(fork);
        lost.unsigned_abs()
    }
}

/// The state of the cluster.
#[derive(Default)]
pub struct ClusterState {
    /// How far each replica was durable when its disk was last lost or rolled back.
    pub lost_durable_ends: BTreeMap<(NodeId, LogId), Offset>,
    /// What each replica had when its disk was last copied.
    pub copied_contents: BTreeMap<(NodeId, LogId), Content>,
    /// Those contents after the disk was replaced, until the log is opened again.
    pub restored_contents: BTreeMap<(NodeId, LogId), Content>,
    pub replicas: BTreeMap<(NodeId, LogId), Known>,
    pub histories: BTreeMap<LogId, CommittedHistory>,
    /// The newest image that any node has applied.
    pub image: Option<Arc<Image>>,
    pub image_index: u64,
    pub is_healed: bool,
    /// Logs do not survive a restart. The metadata cannot tell which replicas have received records again.
    pub is_volatile: bool,
    /// An operator reassigns partitions.
    pub is_reassigned: bool,
    /// The nodes whose disks have had a fault in this run. The controller may count them as having no usable disk.
    pub(crate) had_disk_fault: BTreeSet<NodeId>,
    /// Logs have batches of another cluster, whose sequence numbers may have gaps.
    pub has_copies: bool,
    /// The range that was committed by the last event.
    pub just_committed: Option<(Offset, Offset)>,
    /// The group's last acknowledged offsets.
    pub committed_offsets: BTreeMap<LogId, Offset>,
    /// Number of committed records that were lost by unclean elections.
    pub lost: u64,
    /// Replicas that were in sync or eligible until their node registered without their log. They have not rejoined.
    pub(crate) missing_logs: BTreeSet<(NodeId, LogId)>,
    pub forms: CompactedForms,
    pub sent: SentRecords,
    happened: Vec<&'static str>,
}

impl ClusterState {
    pub fn take_happened(&mut self) -> impl Iterator<Item = &'static str> {
        self.happened.drain(..)
    }

    pub fn content(&self, replica: &Replica) -> Option<&Content> {
        self.replicas.get(&(replica.node, replica.log)).map(|known| &known.content)
    }

    /// Whether the replica may still have records that an unclean election has discarded.
    pub fn is_unsettled(&self, replica: &Replica) -> bool {
        let unclean = self.histories.get(&replica.log).and_then(|history| history.unclean);
        unclean.is_some() && self.replicas.get(&(replica.node, replica.log)).is_none_or(|known| known.agreed != unclean)
    }

    fn known(&mut self, replica: &Replica) -> &mut Known {
        self.replicas.entry((replica.node, replica.log)).or_default()
    }

    /// Checks a truncation that removes the records from this offset on.
    fn check_kept_aside(&mut self, replica: &Replica, from: Offset) -> Result<(), Violation> {
        let kept = self.known(replica).kept_aside.take();
        let content = self.replicas.get(&(replica.node, replica.log)).map(|known| &known.content);
        let Some((content, history)) = content.zip(self.histories.get(&replica.log)) else { return Ok(()) };
        let is_kept = |batch: &LoggedBatch| kept.as_ref().is_some_and(|kept| kept.contains(&(batch.next + -1)));
        let was_committed = |batch: &LoggedBatch| !batch.is_filler && history.lost.contains(&(batch.epoch, batch.base));
        let mut removed = content.between(from.max(content.start), content.end);
        let Some(batch) = removed.find(|batch| was_committed(batch) && !is_kept(batch)) else { return Ok(()) };
        let what = format!("n{} {} removes {batch:?}, and has kept {kept:?}", replica.node, replica.log);
        Err(Violation { rule: "committed records are kept aside before they are removed", what })
    }

    /// Applies an event. Some violations are detected here.
    pub fn learn(&mut self, fact: &Fact) -> Result<(), Violation> {
        self.just_committed = None;
        match fact {
            Fact::Opened { replica, start, end, runs, unreadable_from } => {
                self.happened.push("log opened");
                let registered = self.image.as_ref().and_then(|image| image.broker(replica.node));
                let opened_under = registered.map(|broker| broker.epoch);
                // A trim that has failed leaves its batches, all of which were committed.
                let trimmed_to = self.known(replica).content.start.min(*end);
                let committed = self.histories.get(&replica.log).zip(*unreadable_from).map(|(history, from)| {
                    history
                        .batches
                        .range(..trimmed_to)
                        .filter(move |batch| from < batch.next && batch.next <= trimmed_to)
                });
                let untrimmed: Vec<_> = committed.into_iter().flatten().copied().collect();
                let restored = self.restored_contents.remove(&(replica.node, replica.log));
                let known = self.known(replica);
                known.opened_under = opened_under;
                let before = std::mem::take(&mut known.content);
                let is_spoiled = known.is_spoiled;
                known.life = replica.life;
                known.is_open = true;
                known.status = None;
                known.agreed = None;
                known.flushes = None;
                known.content.start = *start;
                known.content.batches = runs.iter().copied().collect();
                // Unreadable records must be assumed to exist.
                if let Some(from) = unreadable_from {
                    let earlier = restored.as_ref().unwrap_or(&before);
                    let there = earlier.between(*from, *end).filter(|batch| batch.next <= *end);
                    known.content.batches.extend(untrimmed.iter().chain(there).copied());
                    self.happened.push("damage found at the start");
                }
                let known = self.known(replica);
                known.content.end =
                    if unreadable_from.is_some() { *end } else { runs.last().map_or(*start, |batch| batch.next) };
                known.content.durable_end = *start;
                let lost = before.durable_batches(*start).find(|batch| !known.content.has(batch)).copied();
                let took_all = before.start < before.end && before.durable_end <= before.start;
                let is_empty = known.content.start == known.content.end;
                known.is_cut_off = is_empty && !is_spoiled && (known.is_cut_off || took_all);
                if before.end > known.content.end {
                    self.happened.push("log opened with less than it had");
                }
                if let Some(lost) = lost.filter(|_| !is_spoiled) {
                    let content = &self.known(replica).content;
                    let (there, end) = (content.batches.range(..lost.next).next_back(), content.end);
                    let what = format!(
                        "n{} {} was durable up to {}, but was reopened up to {end} without {lost:?}; it has {there:?}",
                        replica.node, replica.log, before.durable_end
                    );
                    return Err(Violation { rule: "durable records survive a restart", what });
                }
            }
            Fact::Appended { replica, run } => {
                // A follower may get only the rest of a filler that a copier has written.
                if self.has_copies && run.is_filler {
                    self.forms.add(replica.log, [run].into_iter(), &[]);
                }
                let unclean = self.histories.get(&replica.log).and_then(|history| history.unclean);
                let known = self.known(replica);
                known.content.batches.insert(*run);
                known.content.end = run.next;
                if unclean.is_some_and(|unclean| run.epoch >= unclean) {
                    known.agreed = unclean;
                }
            }
            Fact::ReceivedFile => self.happened.push("segment received as a file"),
            Fact::KeptAside { replica, from, upto } => {
                self.known(replica).kept_aside = Some(*from..*upto);
                self.happened.push("records kept aside");
            }
            Fact::Cut { replica, from } => {
                self.check_kept_aside(replica, *from)?;
                let content = &mut self.known(replica).content;
                if content.end > *from {
                    content.cut(*from);
                    self.happened.push("follower's log cut");
                }
            }
            Fact::Reset { replica, start } => {
                self.check_kept_aside(replica, *start)?;
                self.known(replica).content =
                    Content { start: *start, end: *start, durable_end: *start, batches: Batches::default() };
                self.happened.push("follower's log reset");
            }
            Fact::Trimmed { replica, start } => {
                let content = &mut self.known(replica).content;
                content.start = content.start.max(*start);
                content.batches.remove_before(*start);
                self.happened.push("log trimmed");
                let unsettled = self.is_unsettled(replica);
                let history = self.histories.entry(replica.log).or_default();
                if *start > history.end && !unsettled {
                    let what = format!(
                        "n{} deletes {} up to {start}, but only {} is committed",
                        replica.node, replica.log, history.end
                    );
                    return Err(Violation { rule: "only committed records are deleted", what });
                }
                match self.image.as_ref().and_then(|image| image.pointer(replica.log)).filter(Pointer::has_records) {
                    Some(pointer) if *start > pointer.floor() && *start > history.start && !unsettled => {
                        let what = format!("n{} trims {} up to {start}, with {pointer:?}", replica.node, replica.log);
                        return Err(Violation { rule: "only uploaded records leave the disks", what });
                    }
                    Some(_) => {}
                    None => history.start = history.start.max((*start).min(history.end)),
                }
            }
            Fact::Compacted { replica, from, upto, batches, records } => {
                if let Some(known) = self.replicas.get(&(replica.node, replica.log)) {
                    // Batches that were deleted before are in the new ones too, and return if the deletion was not durable.
                    let history = self.histories.get(&replica.log);
                    let committed = history.into_iter().flat_map(|history| history.batches.range(*from..*upto));
                    let originals = committed.chain(known.content.between(*from, *upto));
                    self.forms.add(replica.log, originals, batches);
                    self.forms.record_emptied(replica.log, batches, records);
                }
                self.happened.push("log compacted");
            }
            Fact::Durable { replica, end } => self.known(replica).content.durable_end = *end,
            Fact::Flushes { replica, messages } => {
                let known = self.known(replica);
                known.flushes = Some((*messages, known.content.end));
            }
            Fact::Stands { replica, status } => {
                let known = self.known(replica);
                let before = known.status.replace(*status);
                if status.leads && before.is_none_or(|before| !before.leads || before.epoch != status.epoch) {
                    self.happened.push("leader begins");
                }
                let is_void = self.histories.get(&replica.log).is_some_and(|history| history.is_void(status.epoch));
                if status.leads && !is_void {
                    self.reconcile(replica)?;
                    self.commit(replica, status.high_watermark)?;
                }
            }
            Fact::Deleted { replica } => {
                self.replicas.remove(&(replica.node, replica.log));
                self.happened.push("replica deleted");
            }
            Fact::Spoiled { node, log } => {
                let is_it = |(of, id): &(NodeId, LogId)| of == node && id.to_string() == *log;
                self.replicas.iter_mut().filter(|(id, _)| is_it(id)).for_each(|(_, known)| known.is_spoiled = true);
            }
            Fact::DisksCopied { node } => {
                self.copied_contents.retain(|(of, _), _| of != node);
                let copied = self.replicas.iter().filter(|((of, _), _)| of == node);
                self.copied_contents.extend(copied.map(|(id, known)| (*id, known.content.clone())));
            }
            Fact::WrongDisk { what } => {
                return Err(Violation { rule: "a node changes only its own, current disks", what: what.clone() });
            }
            Fact::Ended { node, power, disk } => {
                let lost = self.replicas.iter().filter(|((of, _), _)| *disk && of == node);
                self.lost_durable_ends.extend(lost.map(|(id, known)| (*id, known.content.durable_end)));
                self.happened.push(if *disk {
                    "process ended with its disk"
                } else if *power {
                    "process ended by a power cut"
                } else {
                    "process ended"
                });
                if *disk {
                    self.replicas.retain(|(of, _), _| of != node);
                    self.restored_contents.extend(self.copied_contents.extract_if(.., |(of, _), _| of == node));
                }
                for (_, known) in self.replicas.iter_mut().filter(|((of, _), _)| of == node) {
                    known.is_open = false;
                    known.status = None;
                }
            }
            Fact::Applied { index, image, .. } => {
                if *index > self.image_index {
                    self.see_changes(image);
                    self.image_index = *index;
                    self.image = Some(image.clone());
                }
            }
            Fact::Installed { index, image, .. } => {
                self.happened.push("metadata snapshot installed");
                if *index > self.image_index {
                    self.see_changes(image);
                    self.image_index = *index;
                    self.image = Some(image.clone());
                }
            }
            Fact::Acknowledged { .. } => self.happened.push("acknowledged with acks=all"),
            Fact::Read { batches, .. } if !batches.is_empty() => self.happened.push("read"),
            Fact::Controls { .. } => self.happened.push("controller begins"),
            Fact::Healed => self.is_healed = true,
            Fact::OffsetCommitted { log, offset, .. } => {
                self.committed_offsets.insert(*log, *offset);
                self.happened.push("offset of a group committed");
            }
            Fact::OffsetFetched { log, offset, .. } => {
                // The commit may have been stored by a coordinator that ended before it could acknowledge it.
                if let Some(offset) = offset {
                    self.committed_offsets.insert(*log, Offset(*offset));
                }
                self.happened.push("offset of a group fetched");
            }
            Fact::Read { .. }
            | Fact::Holds { .. }
            | Fact::PositionReset { .. }
            | Fact::WrongAnswer { .. }
            | Fact::Latest { .. }
            | Fact::Assigned { .. }
            | Fact::Members { .. }
            | Fact::Owned { .. }
            | Fact::Unconfirmed { .. }
            | Fact::OffsetSent { .. }
            | Fact::GaveUpBatch { .. }
            | Fact::ToldNoOffset { .. } => {}
        }
        Ok(())
    }

    fn see_changes(&mut self, image: &Arc<Image>) {
        let Some(before) = &self.image else { return };
        let (mut happened, mut unclean) = (Vec::new(), Vec::new());
        for topic in image.topics() {
            for (number, is) in (0..).zip(&topic.partitions) {
                let Some(was) = before.partition(topic.id, number) else { continue };
                if std::ptr::eq(is, was) || is == was {
                    continue;
                }
                let log = LogId { topic: topic.id, partition: number };
                for node in was.isr.iter().chain(&was.elr) {
                    let epoch = |image: &Image| image.broker(*node).map(|broker| broker.epoch);
                    let known = self.replicas.get(&(*node, log));
                    let has_log =
                        known.is_some_and(|it| it.is_open || !it.is_spoiled && it.content.durable_end > Offset(0));
                    if epoch(image) != epoch(before) && !has_log {
                        self.missing_logs.insert((*node, log));
                    }
                }
                for node in is.isr.iter().chain(&is.elr) {
                    self.missing_logs.remove(&(*node, log));
                }
                if is.isr.len() < was.isr.len() {
                    happened.push("in-sync set shrank");
                }
                if is.isr.len() > was.isr.len() {
                    happened.push("in-sync set grew");
                }
                if is.leader != was.leader {
                    happened.push(if is.leader.is_none() { "partition without leader" } else { "leader elected" });
                }
                if is.elr.len() > was.elr.len() {
                    happened.push("replica eligible (KIP-966)");
                }
                if is.is_reassigning() && !was.is_reassigning() {
                    happened.push("reassignment begins");
                }
                if !is.is_reassigning() && was.is_reassigning() {
                    happened.push("reassignment ends");
                }
                if is.unclean_epoch != was.unclean_epoch {
                    happened.push("unclean election");
                    let any_may_lead = topic.config.unclean_leader_election_enable;
                    unclean.push((log, is.unclean_epoch, any_may_lead));
                }
            }
        }
        for (log, pointer) in image.pointers().filter(|(log, pointer)| before.pointer(*log) != Some(*pointer)) {
            // Without the remote tier, what any replica has trimmed may be gone.
            let replicas = self.replicas.iter().filter(|((_, of), _)| *of == log && !pointer.has_records());
            let start = replicas.map(|(_, known)| known.content.start).fold(pointer.start, Offset::max);
            self.histories.entry(log).and_modify(|history| history.start = history.start.max(start.min(history.end)));
            happened.push("remote tier changed");
        }
        let fenced = |image: &Image| image.brokers().values().filter(|broker| broker.fenced).count();
        if fenced(image) > fenced(before) {
            happened.push("broker fenced");
        }
        self.happened.extend(happened);
        for (log, epoch, any_may_lead) in unclean {
            let history = self.histories.entry(log).or_default();
            (history.unclean, history.any_may_lead) = (epoch, any_may_lead);
        }
    }

    /// Compares the log of the first leader after an unclean election with the committed records.
    fn reconcile(&mut self, replica: &Replica) -> Result<(), Violation> {
        let Some(history) = self.histories.get_mut(&replica.log).filter(|history| history.unclean.is_some()) else {
            return Ok(());
        };
        let Some(known) = self.replicas.get_mut(&(replica.node, replica.log)) else { return Ok(()) };
        known.agreed = history.unclean;
        if history.reconciled == history.unclean {
            return Ok(());
        }
        let lost = history.reconcile(&known.content);
        self.lost += lost;
        if lost > 0 {
            self.happened.push("unclean election that lost records");
        }
        let floor = self.image.as_ref().map_or(Offset::ZERO, |image| image.floor(replica.log).offset);
        let is_repaired = floor > Offset::ZERO && known.content.start == floor;
        self.happened.extend(is_repaired.then_some("unclean leader begins after the remote tier"));
        let is_empty = known.content.start == known.content.end && !is_repaired;
        // With `durability=replicated`, the last leader is elected whatever a power cut of all replicas has left of its log.
        if lost > 0 && is_empty && !known.is_cut_off && !history.any_may_lead && !self.is_volatile {
            let others = self.replicas.iter().filter(|((_, log), known)| *log == replica.log && known.is_open);
            if let Some(((node, _), _)) = others.into_iter().find(|(_, known)| known.content.start < known.content.end)
            {
                let what = format!("n{} leads {} without a record, and n{node} has some", replica.node, replica.log);
                return Err(Violation { rule: "an unclean election keeps what is left", what });
            }
        }
        Ok(())
    }

    /// The leader's high watermark has moved: everything below it is committed permanently.
    fn commit(&mut self, replica: &Replica, upto: Offset) -> Result<(), Violation> {
        let Some(known) = self.replicas.get(&(replica.node, replica.log)) else { return Ok(()) };
        let history = self.histories.entry(replica.log).or_default();
        if upto <= history.end {
            return Ok(());
        }
        let from = history.end.max(known.content.start);
        let mut at = from;
        while at < upto {
            let Some(batch) = known.content.at(at) else {
                return Err(Violation {
                    rule: "committed records exist",
                    what: format!("n{} commits {} up to {upto} but has no record at {at}", replica.node, replica.log),
                });
            };
            history.batches.insert(*batch);
            at = batch.next;
        }
        self.just_committed = Some((history.end, upto));
        history.end = upto;
        self.happened.push("committed");
        Ok(())
    }

    /// Whether two logs have the same batch.
    pub fn is_same(one: &LoggedBatch, other: &LoggedBatch) -> bool {
        one.base == other.base && one.crc == other.crc && one.epoch == other.epoch
    }
}

/// A leader epoch of a partition.
pub type Epoch = (LogId, LeaderEpoch);

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::driver::ReplicaStatus;
    use chronik_core::ids::TopicId;

    const REPLICA: Replica = Replica { node: NodeId(1), life: 1, log: LogId { topic: TopicId([1; 16]), partition: 0 } };

    fn batch(base: i64, next: i64, is_filler: bool) -> LoggedBatch {
        LoggedBatch {
            base: Offset(base),
            next: Offset(next),
            epoch: LeaderEpoch(0),
            crc: u32::try_from(next * 10 + base).expect("small"),
            producer: -1,
            producer_epoch: -1,
            sequence: -1,
            last_sequence: -1,
            is_filler,
        }
    }

    fn leads(log_start: i64, end: i64) -> Fact {
        let (log_start, end) = (Offset(log_start), Offset(end));
        let status = ReplicaStatus {
            epoch: LeaderEpoch(0),
            leads: true,
            log_start,
            log_end: end,
            high_watermark: end,
            last_stable_offset: end,
        };
        Fact::Stands { replica: REPLICA, status }
    }

    fn opened(start: i64, end: i64, runs: Vec<LoggedBatch>, unreadable_from: Option<Offset>) -> Fact {
        Fact::Opened { replica: REPLICA, start: Offset(start), end: Offset(end), runs, unreadable_from }
    }

    fn learn(cluster: &mut ClusterState, facts: impl IntoIterator<Item = Fact>) {
        for fact in facts {
            assert_eq!(cluster.learn(&fact), Ok(()), "{fact:?}");
        }
    }

    #[test]
    fn deleted_batches_may_return_compacted() {
        let replica = REPLICA;
        let (upto, compacted) = (Offset(3), vec![batch(0, 3, true)]);
        let mut cluster = ClusterState::default();
        let appended = [batch(0, 1, false), batch(1, 2, false), batch(2, 3, false)];
        learn(&mut cluster, appended.map(|run| Fact::Appended { replica, run }));
        let written = compacted.clone();
        let changes = [
            Fact::Durable { replica, end: upto },
            leads(0, 3),
            Fact::Trimmed { replica, start: Offset(2) },
            Fact::Compacted { replica, from: Offset::ZERO, upto, batches: written, records: Vec::new() },
        ];
        learn(&mut cluster, changes);
        let reopened = cluster.forms.with_originals(&opened(0, 3, compacted, None)).expect("a compacted log");
        learn(&mut cluster, reopened);
    }

    #[test]
    fn the_rest_of_a_copied_filler_stands_for_the_whole() {
        let (mut cluster, whole) = (ClusterState { has_copies: true, ..ClusterState::default() }, batch(0, 9, true));
        learn(&mut cluster, [Fact::Appended { replica: REPLICA, run: whole }]);
        let found = cluster.forms.with_originals(&Fact::Appended { replica: REPLICA, run: batch(5, 9, true) });
        assert!(matches!(found.as_deref(), Some([Fact::Appended { run, .. }]) if *run == whole), "{found:?}");
    }

    #[test]
    fn a_log_that_cannot_be_read_may_begin_inside_a_batch() {
        let run = batch(0, 3, false);
        let trimmed = Fact::Trimmed { replica: REPLICA, start: Offset(2) };
        let mut cluster = ClusterState::default();
        let unreadable = opened(2, 3, Vec::new(), Some(Offset(2)));
        learn(&mut cluster, [Fact::Appended { replica: REPLICA, run }, leads(0, 3), trimmed, unreadable]);
        assert_eq!(cluster.content(&REPLICA).and_then(|content| content.at(Offset(2))), Some(&run));
    }

    #[test]
    fn a_log_that_cannot_be_read_after_a_rollback_has_the_batches_of_the_copy() {
        let runs = [0, 1, 2].map(|base| batch(base, base + 1, false));
        let mut cluster = ClusterState::default();
        let appended = |run| Fact::Appended { replica: REPLICA, run };
        learn(&mut cluster, [appended(runs[0]), appended(runs[1]), Fact::DisksCopied { node: REPLICA.node }]);
        let rolled_back = Fact::Ended { node: REPLICA.node, power: false, disk: true };
        learn(&mut cluster, [appended(runs[2]), rolled_back, opened(0, 3, vec![runs[0]], Some(Offset(1)))]);
        let content = cluster.content(&REPLICA).expect("the log is open");
        assert_eq!([1, 2].map(|offset| content.at(Offset(offset))), [Some(&runs[1]), None]);
    }

    #[test]
    fn a_log_that_cannot_be_read_keeps_the_batches_of_a_failed_trim() {
        let (runs, mut cluster) = ([0, 1, 2].map(|base| batch(base, base + 1, false)), ClusterState::default());
        learn(&mut cluster, runs.map(|run| Fact::Appended { replica: REPLICA, run }));
        let trimmed = Fact::Trimmed { replica: REPLICA, start: Offset(2) };
        learn(&mut cluster, [leads(0, 3), trimmed, opened(1, 3, Vec::new(), Some(Offset(1)))]);
        assert_eq!(runs.map(|run| cluster.content(&REPLICA).is_some_and(|it| it.has(&run))), [false, true, true]);
    }

    #[test]
    fn an_empty_replica_leads_only_if_a_power_cut_took_its_records() {
        let (run, is_disk_lost) = (batch(0, 3, false), [false, true]);
        let outcomes = is_disk_lost.map(|disk| {
            let other = Replica { node: NodeId(2), ..REPLICA };
            let mut cluster = ClusterState::default();
            let appended = [REPLICA, other].map(|replica| Fact::Appended { replica, run });
            learn(&mut cluster, appended.into_iter().chain([leads(0, 3)]));
            let ended = Fact::Ended { node: NodeId(1), power: true, disk };
            let kept = Fact::Opened {
                replica: other,
                start: Offset(0),
                end: Offset(3),
                runs: vec![run],
                unreadable_from: None,
            };
            learn(&mut cluster, [ended, opened(0, 0, Vec::new(), None), kept]);
            cluster.histories.entry(REPLICA.log).or_default().unclean = Some(LeaderEpoch(0));
            cluster.learn(&leads(0, 0)).is_ok()
        });
        assert_eq!(outcomes, [true, false]);
    }
}
