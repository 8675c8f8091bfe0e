//! What happens at the source: producers and a group work, leaders change, and records are deleted and compacted.

use super::log::{Log, is_coordinators_marker};
use super::{APPLICATION, BROKERS};
use crate::mirror::Sites;
use crate::mirror::plan::{Accident, Cleanup};
use crate::mirror::records::{Producer, SOURCE_KEYS};
use crate::rt::SIMULATION;
use chronik_core::batch::EndMarker;
use chronik_core::ids::{LeaderEpoch, Offset, TopicId};
use chronik_core::mirror::switching::PAUSE;
use chronik_core::partition::mirrored::State;
use chronik_core::security::Operation;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How often followers fetch, and brokers apply a change of the rules.
pub const TICK: Duration = Duration::from_millis(10);
/// The longest time between the authorization of a write and its append.
const APPEND_MS_MAX: u64 = PAUSE.as_millis() as u64 * 3 / 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::mirror) enum Election {
    Clean,
    Unclean,
    /// Unclean, and the lost records are written again with other times. So the log has the same end as before.
    Hidden,
}

impl Sites {
    /// Starts everything that runs at the source.
    pub(in crate::mirror) fn begin_source(self: &Rc<Self>) {
        let sim = &self.simulation.sim;
        sim.spawn(SIMULATION, self.clone().replicate_at_source());
        sim.spawn(SIMULATION, self.clone().maintain_source());
        sim.spawn(SIMULATION, self.clone().commit_at_source());
        // Both clusters count their producer ids from 0.
        for (id, is_transactional) in (0..).zip([false, false, true, true]).take(self.plan.source_producers) {
            sim.spawn(SIMULATION, self.clone().produce_at_source(Producer::new(id, 0, is_transactional)));
        }
    }

    async fn replicate_at_source(self: Rc<Self>) {
        loop {
            self.simulation.sim.sleep(SIMULATION, TICK).await;
            let now = self.elapsed();
            self.source().logs.iter_mut().for_each(|log| log.replicate(now));
            let has_applied = self.source().apply_acl_change(now);
            if has_applied {
                self.check_readers_at_source();
            }
        }
    }

    /// Mostly short, and sometimes longer than a switch waits for further writes.
    async fn pause_at_source(&self) {
        let is_long = self.once_in(self.plan.source_rests_once_in);
        self.pause(if is_long { 4_000 } else { 300 }).await;
    }

    async fn produce_at_source(self: Rc<Self>, mut producer: Producer) {
        self.simulation.sim.sleep(SIMULATION, self.plan.source_begins).await;
        loop {
            self.pause_at_source().await;
            if !producer.is_transactional {
                self.write_at_source(&mut producer, self.any_partition()).await;
            } else if self.may_write_at_source(self.roll(|rng| rng.index(BROKERS))) {
                self.transact_at_source(&mut producer).await;
            }
        }
    }

    fn may_write_at_source(&self, broker: usize) -> bool {
        let source = self.source();
        source.producers_run && source.allows(broker, APPLICATION, Operation::Write)
    }

    /// Returns whether the batch was appended.
    async fn write_at_source(&self, producer: &mut Producer, partition: usize) -> bool {
        let leader = self.source().logs[partition].leader;
        if !self.may_write_at_source(leader) {
            return false;
        }
        if self.once_in(3) {
            let delay = Duration::from_millis(self.roll(|rng| rng.below(APPEND_MS_MAX)));
            self.simulation.sim.sleep(SIMULATION, delay).await;
        }
        let batch = self.roll(|rng| producer.batch(partition, SOURCE_KEYS, self.wall(), rng));
        self.check_source_may_change("a batch");
        let mut source = self.source();
        let batch = source.stamped(batch, self.wall());
        source.logs[partition].append(batch);
        true
    }

    /// The lock does not keep a transaction from ending. Each partition that it has added gets a marker, also without records.
    async fn transact_at_source(&self, producer: &mut Producer) {
        let partitions: BTreeSet<usize> = [self.any_partition(), self.any_partition()].into();
        self.source().transactions.insert(producer.id.0, partitions.clone());
        let mut commits = !self.once_in(3);
        for _ in 0..self.roll(|rng| rng.below(3)) {
            for partition in &partitions {
                commits &= self.write_at_source(producer, *partition).await;
            }
        }
        self.pause_at_source().await;
        for partition in partitions {
            self.check_source_may_change("a marker");
            let marker = EndMarker { commits, coordinator_epoch: 1 }.to_batch(producer.id, producer.epoch, self.wall());
            self.source().logs[partition].append(marker);
        }
        self.source().transactions.remove(&producer.id.0);
    }

    /// Commits the group's offsets, some of them in a transaction that can outlast the group's members.
    async fn commit_at_source(self: Rc<Self>) {
        loop {
            self.pause(600).await;
            let partition = self.any_partition();
            let (has_members, offset, epoch) = {
                let source = self.source();
                (source.group.has_members, source.logs[partition].stable(), source.logs[partition].epoch().0)
            };
            if !has_members {
                continue;
            }
            if self.once_in(4) {
                self.source().group.pending = Some(partition);
                self.pause(5_000).await;
                self.source().group.pending = None;
            }
            self.check_source_may_change("an offset of the group");
            let mut source = self.source();
            let known = source.group.offsets.entry(partition).or_insert((offset, epoch));
            *known = (offset, epoch).max(*known);
        }
    }

    /// From now on and for some time, one broker does not learn of changed rules.
    pub(in crate::mirror) fn delay_source_broker(&self) {
        let (broker, span) = self.roll(|rng| (rng.index(BROKERS), Duration::from_millis(rng.below(5_000))));
        self.source().late_broker = (broker, self.elapsed() + span);
        self.simulation.count_fault("broker of the source learns rules late");
    }

    async fn maintain_source(self: Rc<Self>) {
        while !self.simulation.is_ending() {
            self.pause(1_200).await;
            let partition = self.any_partition();
            match (self.roll(|rng| rng.below(8)), self.plan.cleanup) {
                (0, _) => self.elect_at_source(partition, Election::Clean),
                (1, _) => {
                    let span = Duration::from_millis(self.roll(|rng| rng.below(1_500)));
                    self.source().logs[partition].stalls_until = self.elapsed() + span;
                    self.simulation.count_fault("followers of the source stall");
                }
                (2, _) => self.cause_accident(partition),
                (3..=4, Cleanup::Delete) => self.trim_at_source(partition),
                (3.., Cleanup::Compact { kept_ms }) => {
                    self.source().logs.iter_mut().for_each(|log| log.compact(self.wall(), kept_ms));
                    self.count("source compacted");
                }
                _ => {}
            }
        }
    }

    pub(in crate::mirror) fn elect_at_source(&self, partition: usize, election: Election) {
        let (now, mut source, is_unclean) = (self.elapsed(), self.source(), election != Election::Clean);
        let before = source.logs[partition].clone();
        let log = &mut source.logs[partition];
        let lost = self.roll(|rng| log.elect(rng.index(BROKERS), is_unclean, rng));
        let (epoch, end) = (log.epoch(), log.end);
        for mut batch in lost.into_iter().filter(|it| election == Election::Hidden || is_coordinators_marker(it)) {
            if !batch.header.attributes.is_control() {
                batch.header.base_timestamp.0 += 1;
                batch.header.max_timestamp.0 += 1;
                batch.header.crc = batch.header.checksum(&batch.records);
            }
            log.append(batch);
        }
        log.stalls_until = now + self.roll(|rng| rng.span(Duration::ZERO, Duration::from_millis(300)));
        self.log(|| {
            format!("-- source: partition {partition} has epoch {epoch} from {end} on; it ended at {}", before.end)
        });
        self.simulation.count_fault(if is_unclean {
            "unclean election at the source"
        } else {
            "election at the source"
        });
        if end < before.replicated {
            source.lost.push((partition, before.history.clone()));
            self.causes.may_stop.set(true);
        }
        // A former leader would make a copier believe that it has caught up, which the rule for tombstones relies on.
        let answers = self.plan.accident != Some(Accident::ShortTombstones);
        source.former_leader = answers.then(|| (partition, before, now + Duration::from_secs(1)));
    }

    /// Deletes records that were copied. In one kind of run, also others.
    fn trim_at_source(&self, partition: usize) {
        let (mirrored, copied) = (self.mirrored(), self.committed_end(partition));
        let mut source = self.source();
        let (served, log) = (source.served[partition], &mut source.logs[partition]);
        let is_early = mirrored.is_none() || self.plan.accident == Some(Accident::EarlyRetention);
        let most = if is_early { log.high_watermark } else { log.high_watermark.min(copied) };
        let start = most + -(self.roll(|rng| if rng.once_in(3) { 0 } else { rng.below(20) }) as i64);
        if start <= log.start {
            return;
        }
        log.trim(start);
        source.deleted[partition] = source.deleted[partition].max(start);
        self.log(|| format!("-- source: partition {partition} starts at {start}"));
        self.count("records of the source deleted");
        if let Some(topic) = mirrored.filter(|_| start > copied) {
            self.causes.may_stop.set(true);
            // A second copier may not know that the first copy is complete.
            let is_complete = topic.seen.is_some_and(|seen| seen.ends[partition].caught_up.is_some());
            if is_complete
                && start > served.max(copied)
                && self.plan.copiers == 1
                && topic.mirror.state.accepts_copies()
            {
                self.causes.must_stop.set(true);
            }
        }
    }

    fn cause_accident(&self, partition: usize) {
        match (self.plan.accident, self.state()) {
            (Some(Accident::UncleanElections), None | Some(State::Following)) => {
                self.elect_at_source(partition, Election::Unclean)
            }
            (Some(Accident::NewTopic), Some(State::Following)) if self.once_in(2) => {
                let source = &mut *self.source();
                for (partition, log) in source.logs.iter_mut().enumerate() {
                    let new = Log::new(Offset::ZERO, LeaderEpoch(0), log.leader);
                    source.lost.push((partition, std::mem::replace(log, new).history));
                }
                (source.topic_id, source.former_leader) = (TopicId(self.roll(|rng| rng.identity())), None);
                self.causes.may_stop.set(true);
                self.causes.must_stop.set(true);
                self.log(|| "-- source: the topic is deleted and created again".into());
                self.simulation.count_fault("topic of the source created again");
            }
            (Some(Accident::ForeignWrites), Some(State::Switched | State::Returning)) => self.write_foreign(partition),
            _ => {}
        }
    }

    /// A super user writes. The lock does not apply to super users.
    pub(in crate::mirror) fn write_foreign(&self, partition: usize) {
        let batch = self.roll(|rng| Producer::new(99, 0, false).batch(partition, SOURCE_KEYS, self.wall(), rng));
        let offset = self.source().logs[partition].append(batch);
        self.causes.has_foreign.set(true);
        self.log(|| format!("-- source: a super user writes at offset {offset} of partition {partition}"));
        self.simulation.count_fault("source written after the switch");
    }
}
