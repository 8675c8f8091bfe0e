//! The text of a [`Loss`].

use super::{Continues, Loss, OPEN, PartitionLoss};
use crate::copies::Kind;
use crate::copies::inventory::Extent;
use crate::ids::NodeId;
use crate::names::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::words;
use std::collections::BTreeSet;
use std::ops::Range;

/// So many partitions are shown with their copies, and so many more with one line each. The others are counted.
const DETAILED_MAX: usize = 10;
const BRIEF_MAX: usize = 40;
/// The ranges in one line.
const RANGES_MAX: usize = 5;

impl Loss {
    /// Their number does not depend on the number of partitions.
    pub fn lines(&self) -> Vec<String> {
        let harmed = Vec::from_iter(self.partitions.iter().filter(|it| !it.is_harmless()));
        let summary = if harmed.is_empty() { "no partition loses records".into() } else { total(&harmed) };
        let mut lines = vec![format!("Inventory: {summary}.")];
        lines.extend(transactions(&harmed));
        let (detailed, rest) = harmed.split_at(harmed.len().min(DETAILED_MAX));
        let (brief, rest) = rest.split_at(rest.len().min(BRIEF_MAX));
        for partition in detailed {
            lines.push(partition.name.clone());
            for (label, text) in [partition.location_lines(), partition.result()].concat() {
                lines.push(format!("  {label:<14}{text}"));
            }
        }
        lines.extend(brief.iter().map(|partition| partition.in_one_line()));
        if !rest.is_empty() {
            lines.push(format!("Not shown: {}.", total(rest)));
        }
        let others = self.partitions.iter().filter(|it| it.is_harmless()).flat_map(|it| &it.holdings);
        let unexamined = others.filter(|(_, holding)| !holding.unexamined.is_empty());
        let nodes = BTreeSet::from_iter(unexamined.map(|(node, _)| NodeId(*node)));
        if !nodes.is_empty() {
            lines.push(format!(
                "Not all copies of the partitions without a loss were examined on {}.",
                words::nodes(&nodes)
            ));
        }
        lines
    }
}

/// They come first, because their records lie before the lost offsets.
fn transactions(partitions: &[&PartitionLoss]) -> Vec<String> {
    let mut open = Vec::new();
    for PartitionLoss { name, transactions, may_have_transactions, .. } in partitions {
        open.extend(
            transactions.iter().map(|(first, producer)| format!("  {name}: producer {producer}, from offset {first}")),
        );
        open.extend(may_have_transactions.then(|| format!("  {name}: not known")));
    }
    if open.len() > BRIEF_MAX {
        let others = open.drain(BRIEF_MAX..).count();
        open.push(format!("  and {others} more"));
    }
    let heading = "Open transactions, which may be aborted:";
    (!open.is_empty()).then(|| heading.to_owned()).into_iter().chain(open).collect()
}

/// What the loss of records means in a partition of an internal topic.
fn effect(partition: &str) -> Option<&'static str> {
    Some(match partition.rsplit_once('-')?.0 {
        TRANSACTION_STATE => {
            "its running producers are fenced. Their open transactions are aborted in all topics, even if a lost record has \
             committed them"
        }
        CONSUMER_OFFSETS => "its groups read records again. One without an offset follows auto.offset.reset",
        SHARE_GROUP_STATE => {
            "its share groups get finished records again. One without a state waits for `chronik group reset-offsets`"
        }
        _ => return None,
    })
}

fn total(partitions: &[&PartitionLoss]) -> String {
    let count = |holds: fn(&PartitionLoss) -> bool| partitions.iter().filter(|it| holds(it)).count();
    let offsets = partitions.iter().map(|it| it.lost_offsets()).fold(0, i64::saturating_add);
    let counts = [
        (
            count(|it| !it.lost.is_empty()),
            if offsets == 1 { "1 offset is lost".into() } else { format!("{offsets} offsets are lost") },
        ),
        (count(|it| !it.doubtful.is_empty()), "unknown records may be lost".to_owned()),
        (count(|it| it.deleted_can_return), "deleted records can return".to_owned()),
    ];
    let parts = counts.into_iter().filter(|(count, _)| *count > 0);
    let parts = parts.map(|(count, what)| format!("{what} in {count} partition{}", if count == 1 { "" } else { "s" }));
    Vec::from_iter(parts).join(", ")
}

fn offsets(ranges: &[Range<i64>]) -> String {
    let one = |range: &Range<i64>| match range.end {
        OPEN => format!("from {} on", range.start),
        end => format!("{} to {}", range.start, end - 1),
    };
    let others = (ranges.len() > RANGES_MAX).then(|| format!("and {} more ranges", ranges.len() - RANGES_MAX));
    format!("offsets {}", Vec::from_iter(ranges.iter().take(RANGES_MAX).map(one).chain(others)).join(", "))
}

fn content(extent: Extent) -> String {
    if extent.start >= extent.end {
        return format!("no records, next offset {}", extent.end);
    }
    let epoch = extent.last_epoch.map(|epoch| format!(", last epoch {epoch}")).unwrap_or_default();
    format!("offsets {} to {}{epoch}", extent.start, extent.end - 1)
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Serving => "serving log",
        Kind::StaleCopy => "spare",
        Kind::Upload => "upload",
        Kind::Quarantined => "remains",
    }
}

impl PartitionLoss {
    /// Without the copies that do not continue.
    pub fn in_one_line(&self) -> String {
        let parts = Vec::from_iter(self.result().into_iter().map(|(label, text)| format!("{label}: {text}")));
        format!("{} {}", self.name, parts.join("; "))
    }

    fn location_lines(&self) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        let mut unexamined = Vec::new();
        for (node, holding) in &self.holdings {
            for copy in &holding.copies {
                let mut has = copy.extent.map_or("unknown offsets".to_owned(), content);
                if !copy.damaged.is_empty() {
                    has += &format!(", damaged at {}", offsets(&copy.damaged));
                }
                lines.push((word(copy.kind), format!("node {node}, {}: {has}", copy.location)));
            }
            for it in &holding.unexamined {
                let location = it.location.as_ref().map(|location| format!(", {location}")).unwrap_or_default();
                let had = it.had.map(|extent| format!(". It had {}", content(extent))).unwrap_or_default();
                unexamined.push(format!("node {node}{location}: {}{had}", it.why));
            }
        }
        if let Some((extent, failure)) = &self.upload {
            lines.push((word(Kind::Upload), format!("object store: {}", content(*extent))));
            unexamined.extend(failure.iter().map(|why| format!("object store: {why}")));
        }
        lines.extend(unexamined.into_iter().map(|text| ("not examined", text)));
        lines
    }

    fn result(&self) -> Vec<(&'static str, String)> {
        let continues = match &self.continues {
            Continues::Undecided => "no copy yet: a later election decides".to_owned(),
            Continues::Copy { node, location, kind } => format!("the {} on node {node}, {location}", word(*kind)),
            Continues::Empty { node } => format!("an empty log on node {node}"),
            Continues::EmptyOnAnyNode => "an empty log".to_owned(),
            Continues::Unexamined { node } => format!("the log of node {node}"),
            Continues::Unknown => "not known: a log that could not be examined may continue".to_owned(),
            Continues::Waits { node, location } => {
                format!("not known: the replica on node {node} may wait for {location}")
            }
        };
        let mut lines = vec![("continues", continues)];
        if !self.lost.is_empty() || self.doubtful.is_empty() {
            lines.push(("lost", if self.lost.is_empty() { "nothing".into() } else { offsets(&self.lost) }));
        }
        if !self.doubtful.is_empty() {
            lines.push(("may be lost", offsets(&self.doubtful)));
        }
        if let Some(effect) = effect(&self.name) {
            lines.push(("warning", effect.into()));
        } else if self.reuses_offsets {
            let get = if self.lost.is_empty() { "may get" } else { "get" };
            lines.push(("warning", format!("new records {get} offsets that were used before")));
        }
        if self.deleted_can_return {
            lines.push(("warning", "deleted keys and records can return".into()));
        }
        lines
    }
}
