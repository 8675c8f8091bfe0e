//! Rules about producers and consumers: acknowledged batches are stored once and in order, and consumers read only
//! committed records.

use super::cluster_state::ClusterState;
use super::{Rule, Violation, violation};
use crate::facts::{Fact, LoggedBatch};
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use std::collections::{BTreeMap, BTreeSet};

/// A batch acknowledged with acks=all is committed at the reported offset. Each batch is stored once, in its producer's
/// order.
#[derive(Default)]
pub struct AcknowledgedBatches {
    checked: BTreeMap<LogId, Checked>,
}

#[derive(Default)]
struct Checked {
    /// The producers' order was checked up to this offset.
    upto: Offset,
    /// The last sequence number of each producer, by its id and epoch.
    last: BTreeMap<(i64, i16), i32>,
    /// The last unclean election that was taken into account.
    reconciled: Option<LeaderEpoch>,
    /// The producers that have given up a batch. Their first stored batch may have any sequence number.
    with_gaps: BTreeSet<(i64, i16)>,
}

impl Rule for AcknowledgedBatches {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::Acknowledged { log, epoch, producer, sequence, base, crc } => {
                if cluster.histories.get(log).is_some_and(|history| history.is_void(*epoch)) {
                    return Ok(());
                }
                let found = cluster.histories.get(log).and_then(|history| history.batches.get(*base));
                if found
                    .is_none_or(|batch| batch.crc != *crc || batch.producer != *producer || batch.sequence != *sequence)
                {
                    return violation(
                        "acknowledged batches are committed",
                        format!("{log}: producer {producer} got offset {base} for {sequence}, but {found:?} is there"),
                    );
                }
                Ok(())
            }
            // If a topic may lose records, the state of its producers may be lost with them.
            Fact::ToldNoOffset { log, producer, sequence }
                if cluster.histories.get(log).is_none_or(|history| history.unclean.is_none()) =>
            {
                violation(
                    "a retry of a pending batch gets its offset",
                    format!("{log}: the leader no longer knows the offset of {sequence} from producer {producer}"),
                )
            }
            Fact::GaveUpBatch { log, producer } => {
                self.checked.entry(*log).or_default().with_gaps.insert((producer.producer.0, producer.epoch));
                Ok(())
            }
            Fact::Stands { replica, status } if status.leads && !cluster.has_copies => {
                let Some(history) = cluster.histories.get(&replica.log) else { return Ok(()) };
                let Checked { upto, last, reconciled, with_gaps } = self.checked.entry(replica.log).or_default();
                if *reconciled != history.reconciled {
                    // Keep what was checked and has not been lost. The next batches may start with any sequence number.
                    *reconciled = history.reconciled;
                    *upto = history.end.min(*upto);
                    // Before its log's start, this leader may have had other batches than the previous one.
                    let start = history.start.max(status.log_start).min(*upto);
                    let left = history.batches.range(start..*upto).filter(|batch| is_numbered(batch));
                    *last = left.map(|batch| ((batch.producer, batch.producer_epoch), batch.last_sequence)).collect();
                }
                if history.end <= *upto {
                    return Ok(());
                }
                for batch in history.batches.range(*upto..).filter(|batch| is_numbered(batch)) {
                    let lost = match reconciled {
                        None if with_gaps.contains(&(batch.producer, batch.producer_epoch)) => Lost::Records,
                        None => Lost::Nothing,
                        Some(_) if cluster.forms.is_compacted(replica.log) => Lost::WithCompaction,
                        Some(_) => Lost::Records,
                    };
                    in_order(&replica.log, batch, last, lost)?;
                }
                *upto = history.end;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Whether the batch has sequence numbers. Those of coordinators have none.
fn is_numbered(batch: &LoggedBatch) -> bool {
    batch.producer >= 0 && batch.sequence >= 0
}

/// What unclean elections have discarded, or the producer has given up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lost {
    Nothing,
    /// A producer without remaining batches may continue with any sequence number.
    Records,
    /// Of each producer, a compaction keeps only the last batches. If these were discarded, no replica may know the producer, so
    /// it may continue with any sequence number, too.
    WithCompaction,
}

fn in_order(
    log: &LogId,
    batch: &LoggedBatch,
    last: &mut BTreeMap<(i64, i16), i32>,
    lost: Lost,
) -> Result<(), Violation> {
    let before = last.insert((batch.producer, batch.producer_epoch), batch.last_sequence);
    match before {
        Some(before) if batch.sequence <= before => violation(
            "each batch is stored once",
            format!("{log}: producer {} has {} at {} after {before}", batch.producer, batch.sequence, batch.base),
        ),
        None if batch.sequence != 0 && lost == Lost::Nothing => violation(
            "a producer's batches are stored in its order",
            format!("{log}: producer {} has {} at {} as its first", batch.producer, batch.sequence, batch.base),
        ),
        Some(before) if batch.sequence != before + 1 && lost != Lost::WithCompaction => violation(
            "a producer's batches are stored in its order",
            format!("{log}: producer {} has {} at {} after {before}", batch.producer, batch.sequence, batch.base),
        ),
        _ => Ok(()),
    }
}

/// A consumer gets exactly the committed records, skips none and never goes back.
#[derive(Default)]
pub struct Reads {
    /// For each consumer, the log that it has read last.
    positions: BTreeMap<u64, (LogId, Offset)>,
}

impl Rule for Reads {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Read { consumer, node, epoch, log, from, batches } = fact else { return Ok(()) };
        let Some(history) = cluster.histories.get(log) else { return Ok(()) };
        let mut position = *from;
        let (known_log, known) = self.positions.entry(*consumer).or_insert((*log, Offset::ZERO));
        // A consumer follows its topic's name, and begins again. A restore can lead it back to a log that it has read before.
        if known_log != log {
            *known_log = *log;
            *known = Offset::ZERO;
        }
        let unsettled = cluster.replicas.get(&(*node, *log)).is_none_or(|known| known.agreed != history.unclean);
        if history.unclean.is_some() && (history.is_void(*epoch) || unsettled) {
            // The records may be lost later. Its position then shows where it continues.
            *known = batches.last().map_or(*from, |batch| batch.next);
            return Ok(());
        }
        if *from > *known && *from > history.start && history.unclean.is_none() {
            return violation(
                "consumers skip no records",
                format!(
                    "consumer {consumer} of {log} is at {known} and continues at {from}; the log starts at {}",
                    history.start
                ),
            );
        }
        if *from < *known && history.unclean.is_none() {
            return violation(
                "consumers never go back",
                format!("consumer {consumer} of {log} is at {known} and requests {from}"),
            );
        }
        for batch in batches.iter().filter(|batch| batch.next > *from) {
            let skipped = position.max(history.start)..if batch.is_filler { batch.next } else { batch.base };
            let mut committed = history.batches.range(..skipped.end).rev().take_while(|it| it.next > skipped.start);
            if !skipped.is_empty() && !committed.all(|it| cluster.forms.may_be_empty(*log, it)) {
                return violation(
                    "consumers skip no records",
                    format!("consumer {consumer} of {log} at {position} gets {batch:?} from n{node}"),
                );
            }
            let is_committed = if batch.is_filler {
                batch.next <= history.end
            } else {
                history.batches.get(batch.base).is_some_and(|known| ClusterState::is_same(known, batch))
            };
            if !is_committed {
                return violation(
                    "consumers read only committed records",
                    format!(
                        "consumer {consumer} of {log} gets {batch:?} from n{node}; committed: {:?}",
                        history.batches.get(batch.base)
                    ),
                );
            }
            position = batch.next;
        }
        *known = position;
        Ok(())
    }
}

/// The end offset that consumers see never decreases, not even after a change of leaders (KIP-207).
#[derive(Default)]
pub struct EndOffsets {
    ends: BTreeMap<LogId, (Offset, Option<LeaderEpoch>)>,
}

impl Rule for EndOffsets {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        let Fact::Latest { node, log, epoch, high_watermark } = fact else { return Ok(()) };
        let newest = cluster.image.as_ref().and_then(|image| image.partition(log.topic, log.partition));
        if newest.is_none_or(|partition| partition.leader_epoch != *epoch) {
            // This leader does not know its successor yet. A client that does refuses the response because of its
            // epoch.
            return Ok(());
        }
        let unclean = cluster.histories.get(log).and_then(|history| history.unclean);
        let (known, before) = self.ends.entry(*log).or_insert((*high_watermark, unclean));
        if *high_watermark < *known && *before == unclean {
            return violation(
                "the end offset for consumers never decreases",
                format!("n{node} returns {high_watermark} for {log} after {known}"),
            );
        }
        (*known, *before) = (*high_watermark, unclean);
        Ok(())
    }
}

/// Consumers lose their positions only with the records there, and get the answers that their situation requires.
pub struct Positions;

impl Rule for Positions {
    fn observe(&mut self, fact: &Fact, cluster: &ClusterState) -> Result<(), Violation> {
        match fact {
            Fact::PositionReset { consumer, log, position } => {
                let Some(history) = cluster.histories.get(log) else { return Ok(()) };
                if history.unclean.is_none() && (history.start..=history.end).contains(position) {
                    return violation(
                        "positions are reset only if their records are gone",
                        format!("consumer {consumer} of {log} begins again, but {position} is in the log"),
                    );
                }
                Ok(())
            }
            Fact::WrongAnswer { what } => violation("brokers give the right answers", what.clone()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::{NodeId, TopicId};

    /// A topic is deleted, created again, and replaced by the restored one. The consumer begins again in each.
    #[test]
    fn a_consumer_may_go_back_only_after_it_has_read_another_topic() {
        let [first, second] = [1, 2].map(|id| LogId { topic: TopicId([id; 16]), partition: 0 });
        let mut cluster = ClusterState::default();
        cluster.histories.entry(first).or_default().start = Offset(5);
        cluster.histories.entry(second).or_default();
        let mut rule = Reads::default();
        let mut may_read = |log, from| {
            let epoch = LeaderEpoch(0);
            let fact = Fact::Read { consumer: 1, node: NodeId(1), epoch, log, from: Offset(from), batches: Vec::new() };
            rule.observe(&fact, &cluster).is_ok()
        };
        assert!(may_read(first, 5));
        assert!(!may_read(first, 0));
        assert!(may_read(second, 0));
        assert!(may_read(first, 0));
    }
}
