//! The logs that a node has quarantined, and cannot delete.

use super::{Kind, Problem, Remedy};
use crate::copies::redundancy::END;
use crate::ids::{LogId, NodeId, Offset};
use crate::repair::in_words;
use crate::words::shell_quoted;
use std::ops::Range;

/// Why a quarantined log stays until an operator acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stays {
    /// The partition lacks these offsets. The last range ends at [`END`] if the end of the quarantined log is unknown.
    NotRedundant(Vec<Range<Offset>>),
    /// They belong to another node, cluster or history, or the metadata lacks their topic. They have these offsets.
    Unrelated(Range<Offset>),
    Untested(String),
}

/// The folder of one quarantined log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedLogReport {
    pub log: LogId,
    pub topic: Option<String>,
    pub path: String,
    pub bytes: u64,
    pub is_disk_full: bool,
    /// `None` while the node may still delete them.
    pub stays: Option<Stays>,
}

fn offsets(ranges: &[Range<Offset>]) -> String {
    match ranges {
        [known @ .., last] if last.end == END => {
            let before = if known.is_empty() { String::new() } else { format!("{}, and ", in_words(known)) };
            format!("{before}offsets from {} to an unknown end", last.start)
        }
        [only] if only.is_empty() => "no records".to_owned(),
        _ => in_words(ranges),
    }
}

impl QuarantinedLogReport {
    fn remedies(&self, node: NodeId) -> [Remedy; 2] {
        let path = shell_quoted(&self.path);
        let advice = format!(
            "On that node, read its records with `chronik log dump --records {path}`. Produce again what is needed."
        );
        [Remedy::inspect(advice), Remedy::Discard { node, log: self.log.to_string(), directory: self.path.clone() }]
    }

    fn problem(&self, node: NodeId) -> Option<Problem> {
        let Self { log, topic, path, .. } = self;
        let name = topic.as_ref().map_or(format!("the log {log}"), |topic| format!("{topic}-{}", log.partition));
        let why = match self.stays.as_ref()? {
            Stays::NotRedundant(ranges) => format!("It may have the last copy of {}", offsets(ranges)),
            Stays::Unrelated(all) => {
                format!("It has {}, and the metadata does not show whose it is", offsets(std::slice::from_ref(all)))
            }
            Stays::Untested(why) => format!("It cannot be compared with the partition: {why}"),
        };
        let what = format!("Node {node} keeps a quarantined log of {name} in {path}. {why}.");
        Some(Problem::with_remedies(Kind::LogQuarantined, false, what, self.remedies(node)))
    }
}

/// At most `count_max` quarantined logs are named. The others follow when those are gone.
pub(super) fn problems(node: NodeId, all: &[QuarantinedLogReport], count_max: usize) -> Vec<Problem> {
    let mut found = Vec::from_iter(all.iter().filter_map(|quarantined| quarantined.problem(node)).take(count_max));
    let mut on_full_disks = Vec::from_iter(all.iter().filter(|quarantined| quarantined.is_disk_full));
    on_full_disks.sort_by_key(|quarantined| std::cmp::Reverse(quarantined.bytes));
    if let Some(largest) = on_full_disks.first() {
        let bytes: u64 = on_full_disks.iter().map(|quarantined| quarantined.bytes).sum();
        let paths =
            Vec::from_iter(on_full_disks.iter().take(count_max).map(|quarantined| &*quarantined.path)).join(", ");
        let what = format!(
            "Quarantined logs use {} MiB of a full disk of node {node}, and may have the last copy of records: {paths}.",
            bytes.div_ceil(1 << 20)
        );
        let wait =
            largest.stays.is_none().then(|| Remedy::wait("The node deletes them if their leader has their records."));
        let remedies = Vec::from_iter(wait.into_iter().chain(largest.remedies(node)));
        found.push(Problem::with_remedies(Kind::DiskFull, true, what, remedies));
    }
    found
}
