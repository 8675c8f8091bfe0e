//! The rules of a mirror. They compare what consumers get here with the source's history and with the producers' acknowledgements.

use super::Sites;
use super::edge::Edge;
use super::plan::{Accident, Cleanup, Security};
use super::records::{OWN_KEYS, Record, committed};
use super::source::{APPLICATION, BROKERS, STRANGER};
use crate::check::{Violation, violation};
use chronik_core::batch::Batch;
use chronik_core::ids::Offset;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::partition::mirrored::State;
use chronik_core::security::Operation;
use std::collections::BTreeMap;

/// What a consumer of committed records gets from a partition here.
struct View {
    topic: Mirrored,
    partition: usize,
    start: Offset,
    stable: Offset,
    end: Offset,
    records: Vec<Record>,
    /// The records that were acknowledged here before the others were read.
    acknowledged: Vec<Record>,
}

impl View {
    fn has(&self, record: &Record) -> bool {
        self.records.binary_search(record).is_ok()
    }

    fn switch_offset(&self) -> Option<Offset> {
        self.topic.mirror.partitions[self.partition].switch_offset
    }

    fn broken(&self, rule: &'static str, what: String) -> Result<(), Violation> {
        let Self { partition, start, stable, end, .. } = self;
        let (state, switch_offset) = (self.topic.mirror.state, self.switch_offset());
        violation(
            rule,
            format!("partition {partition} is {state} at {switch_offset:?}, with {start}..{stable}..{end}: {what}"),
        )
    }
}

/// With which histories of the source the copy may agree.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Histories {
    Any,
    Present,
}

impl Sites {
    pub(super) fn report(&self, checked: Result<(), Violation>) {
        self.simulation.rules.borrow_mut().report(&self.simulation.sim, checked);
    }

    /// Called before an application's change at the source.
    pub(super) fn check_source_may_change(&self, what: &str) {
        if let Some(state) = self.state().filter(|state| state.keeps_way_back() || *state == State::Finished) {
            self.report(violation(
                "the source gets nothing after a switch",
                format!("it gets {what}, and the topic is {state}"),
            ));
        }
    }

    /// Called after each change of the rules at a broker of the source.
    pub(super) fn check_readers_at_source(&self) {
        let may_read = |broker| [APPLICATION, STRANGER].map(|user| self.source().allows(broker, user, Operation::Read));
        let changed = (0..BROKERS).find(|broker| may_read(*broker) != [true, self.plan.security != Security::Rules]);
        if let Some(broker) = changed.filter(|_| !self.causes.is_racing.get()) {
            let what = format!("broker {broker} gives an application and a stranger {:?}", may_read(broker));
            self.report(violation("the lock does not change who may read at the source", what));
        }
    }

    /// Checks the offset that the group finds here.
    pub(super) fn check_group(
        &self,
        partition: usize,
        offset: Offset,
        epoch: i32,
        is_switched: bool,
    ) -> Result<(), Violation> {
        let (source, none) = (self.source(), Offset(-1));
        let at_source = source.group.offsets.get(&partition).map_or(none, |(offset, _)| *offset);
        let (own, end) =
            (self.own.borrow().group.get(&partition).copied().unwrap_or(none), self.committed_end(partition));
        let what = format!(
            "partition {partition} has {offset} in epoch {epoch}; the source has {at_source}, the last commit here was {own}, and the log ends at {end}"
        );
        if offset > end || offset > own.max(at_source) {
            violation("no group skips a record", what)
        } else if offset < own || (is_switched && offset < at_source.min(end) && source.lost.is_empty()) {
            violation("a group continues at its last offset", what)
        } else if offset != own && epoch != -1 {
            violation("copied offsets have no leader epoch", what)
        } else {
            Ok(())
        }
    }

    /// Checks the group's offsets at the source, right after a return.
    pub(super) fn check_group_at_source(&self) -> Result<(), Violation> {
        let (source, own) = (self.source(), self.own.borrow());
        let is_back =
            |partition: &usize| source.group.offsets.get(partition).map(|it| it.0) == own.group.get(partition).copied();
        match own.group.keys().all(is_back) || !source.lost.is_empty() {
            true => Ok(()),
            false => {
                violation("a group continues at its last offset", format!("{:?} after {:?}", source.group, own.group))
            }
        }
    }

    /// Checks that a switch has copied everything, right after it.
    pub(super) fn check_switch_offsets(&self, topic: &Mirrored) -> Result<(), Violation> {
        for (partition, known) in topic.mirror.partitions.iter().enumerate() {
            let (source_end, copied) = (self.source().logs[partition].end, self.committed_end(partition));
            let is_at_end = known.switch_offset == Some(source_end) || self.causes.has_foreign.get();
            if self.causes.must_stop.get() || !is_at_end || known.switch_offset > Some(copied) {
                let what = format!("the source ends at {source_end}, and partition {partition} at {copied}: {topic:?}");
                return violation("a switch has all records of the source", what);
            }
        }
        Ok(())
    }

    async fn view(&self, edge: &Edge, partition: usize) -> Option<View> {
        let of_partition = |(of, record): &(usize, Record)| (*of == partition).then_some(*record);
        let acknowledged = self.own.borrow().acknowledged.iter().filter_map(of_partition).collect();
        let topic = self.mirrored()?;
        let ends = edge.ends(&topic, partition).await?;
        let records = edge.read(partition, ends.log_start_offset, ends.last_stable_offset).await?;
        let [start, stable, end] = [ends.log_start_offset, ends.last_stable_offset, ends.log_end_offset].map(Offset);
        let is_unchanged = self.mirrored()?.mirror.version == topic.mirror.version;
        is_unchanged.then_some(View { topic, partition, start, stable, end, records, acknowledged })
    }

    /// Reads all partitions here, and checks them.
    pub(super) async fn compare(&self, edge: &Edge, histories: Histories) -> Result<(), Violation> {
        for partition in 0..self.plan.partitions {
            self.check_view(&self.until(async || self.view(edge, partition).await).await, histories)?;
        }
        Ok(())
    }

    /// Says what is not finished, when the applications of both clusters have stopped.
    pub(super) async fn check_end(&self, edge: &Edge) -> Result<(), Violation> {
        for partition in 0..self.plan.partitions {
            let view = self.until(async || self.view(edge, partition).await).await;
            let (source_start, source_end) = {
                let log = &self.source().logs[partition];
                (log.start, log.end)
            };
            let follows = view.topic.mirror.state.accepts_copies();
            if follows && (self.causes.must_stop.get() || view.end != source_end || view.start < source_start) {
                let what = format!(
                    "the source has {source_start}..{source_end}, and it must stop: {}",
                    self.causes.must_stop.get()
                );
                return view.broken("a topic follows its source or stops", what);
            }
            if view.stable < view.end && view.topic.mirror.state != State::Stopped {
                return view.broken("no copied transaction stays open", String::new());
            }
            self.check_view(&view, if follows { Histories::Present } else { Histories::Any })?;
        }
        Ok(())
    }

    fn check_view(&self, view: &View, histories: Histories) -> Result<(), Violation> {
        let (source, mirror) = (self.source(), &view.topic.mirror);
        self.causes.may_expire.update(|it| it || !mirror.state.is_before_switch());
        let may_stop = self.causes.may_stop.get() || self.plan.accident == Some(Accident::ShortTombstones);
        if mirror.state == State::Stopped && !may_stop {
            return view.broken("a topic stops only if the source gives it a reason", mirror.reason.clone());
        }
        let lost = source.lost.iter().filter(|(of, _)| *of == view.partition).map(|(_, history)| history);
        let present = &source.logs[view.partition].history;
        let deleted = source.deleted[view.partition];
        // The copy may still have the beginning of another history, if the source has deleted that of its present one.
        let from = if source.lost.is_empty() { view.start } else { view.start.max(deleted) };
        let mut checked = self.check_copy(view, present, from, deleted);
        for history in lost.clone().filter(|_| histories == Histories::Any) {
            checked = checked.or_else(|why| self.check_copy(view, history, from, deleted).map_err(|_| why));
        }
        checked?;
        let at_source: Vec<Record> = lost.chain([present]).flat_map(committed).collect();
        self.check_own(view, &at_source)
    }

    /// Compares the records below the switch offset with one history of the source, which has deleted those below `deleted`.
    fn check_copy(&self, view: &View, history: &[Batch], from: Offset, deleted: Offset) -> Result<(), Violation> {
        const RULE: &str = "both clusters have the same records at the same offsets";
        let switch_offset = view.switch_offset().unwrap_or(Offset(i64::MAX));
        let is_restored = view.topic.mirror.state == State::Restored;
        // A transaction that ends later was aborted here.
        let expected = committed(history.iter().take_while(|batch| batch.header.base_offset < switch_offset));
        let is_foreign = |record: &&Record| match OWN_KEYS.contains(&record.key) {
            true if is_restored || record.offset >= switch_offset => false,
            _ => record.offset >= from && expected.binary_search(record).is_err(),
        };
        if let Some(record) = view.records.iter().find(is_foreign) {
            let there = expected.iter().find(|it| it.offset == record.offset);
            return view.broken(RULE, format!("here is {record:?}, and at the source {there:?}"));
        }
        if view.start > deleted && (self.plan.cleanup != Cleanup::Delete || !self.causes.may_expire.get()) {
            return view
                .broken("a copy has every record that its source serves", format!("the source starts at {deleted}"));
        }
        let last: BTreeMap<u8, Record> = committed(history).into_iter().map(|record| (record.key, record)).collect();
        let is_lacking = |record: &&Record| match self.plan.cleanup {
            // A later record here may have replaced it.
            Cleanup::Compact { .. } if OWN_KEYS.contains(&record.key) && view.switch_offset().is_some() => false,
            Cleanup::Compact { .. } if last[&record.key] != **record => false,
            Cleanup::Compact { .. } if record.is_tombstone => view
                .records
                .iter()
                .rfind(|it| it.key == record.key)
                .is_some_and(|it| it.offset >= from && !it.is_tombstone),
            _ => !view.has(record),
        };
        let range = view.start.max(deleted)..view.stable.min(switch_offset);
        match expected.iter().filter(|record| range.contains(&record.offset) && !is_restored).find(is_lacking) {
            Some(record) if record.is_tombstone => {
                view.broken("the copy misses no tombstone", format!("it lacks {record:?}"))
            }
            Some(record) => view.broken(RULE, format!("{record:?} is missing here")),
            None => Ok(()),
        }
    }

    /// Checks the records that were written here. `at_source` are those of all histories there.
    fn check_own(&self, view: &View, at_source: &[Record]) -> Result<(), Violation> {
        let state = view.topic.mirror.state;
        if let Some(record) = view.records.iter().find(|record| self.own.borrow().aborted.contains(&record.content)) {
            return view.broken("aborted records stay hidden", format!("{record:?} is read"));
        }
        for record in &view.acknowledged {
            if state != State::Restored && view.switch_offset().is_none_or(|offset| record.offset < offset) {
                if !at_source.iter().any(|it| it.is(record)) {
                    let there = at_source.iter().find(|it| it.offset == record.offset);
                    let what = format!("{record:?} was acknowledged, and the source has {there:?}");
                    return view.broken("records that are acknowledged here are switched or returned", what);
                }
            } else if record.offset < view.stable && !view.records.iter().any(|it| it.is(record)) {
                if state.keeps_way_back() {
                    return view.broken("everything since a switch is kept", format!("{record:?} is missing"));
                } else if self.plan.cleanup == Cleanup::None && record.offset >= view.start {
                    return view.broken("acknowledged records are stored", format!("{record:?} is missing"));
                }
            }
        }
        Ok(())
    }
}
