//! The metrics of the groups that this broker coordinates.

use super::{Families, Series, worst};
use chronik_runtime::metrics::{GroupSample, PartitionLag, Snapshot};
use std::fmt;

/// The maximum number of groups with their own series, two each. They take about 3 MB.
const GROUPS_MAX: usize = 20_000;
/// The maximum number of group partitions with their own series, two each. They take about 4 MB.
const PARTITIONS_MAX: usize = 20_000;

/// `None` if the lag is known in no partition.
fn total_lag(group: &GroupSample) -> Option<i64> {
    group.partitions.iter().map(|it| it.lag).reduce(i64::saturating_add)
}

pub(super) fn encode(snapshot: &Snapshot, expired_offsets: u64, out: &mut Families<'_>) -> fmt::Result {
    let groups = &snapshot.groups;
    out.gauge("chronik_groups", "Groups of all types", groups.len())?;
    out.counter("chronik_group_offsets_expired", "Committed offsets that were dropped for their age", expired_offsets)?;
    let (shown, omitted) = worst(groups, GROUPS_MAX, |it| (total_lag(it).unwrap_or(0), it.members));
    let members = shown.iter().map(|it| ([("group", &*it.group), ("state", &*it.state)], it.members));
    out.gauges("chronik_group_members", "Members of the group, with its state", members)?;
    let totals = shown.iter().filter_map(|it| Some(([("group", &*it.group)], total_lag(it)?)));
    out.gauges("chronik_group_total_lag", "Records the group has still to read in all its partitions", totals)?;
    out.gauge("chronik_groups_omitted", "Groups too many to be shown one by one", omitted)?;
    let help = "Groups whose lag is unknown in some or all partitions";
    out.gauge("chronik_groups_without_lag", help, snapshot.groups_without_lag)?;
    let gauges: [Series<PartitionLag, i64>; 2] = [
        ("chronik_group_lag", "Records the group has still to read", |it| it.lag),
        ("chronik_group_committed_offset", "Offset the group committed", |it| it.committed),
    ];
    let omitted = out.lags(gauges, groups.iter().map(|group| (&group.group, &group.partitions)))?;
    out.gauge("chronik_group_partitions_omitted", "Group partitions too many to be shown one by one", omitted)
}

impl Families<'_> {
    /// Writes gauges for the partitions of groups. Returns how many partitions are omitted.
    pub(super) fn lags<'g>(
        &mut self,
        gauges: [Series<PartitionLag, i64>; 2],
        groups: impl Iterator<Item = (&'g String, &'g Vec<PartitionLag>)>,
    ) -> Result<usize, fmt::Error> {
        let all = groups.flat_map(|(group, partitions)| partitions.iter().map(move |it| (group, it)));
        let (shown, omitted) = worst(all, PARTITIONS_MAX, |(_, it)| it.lag);
        for (name, help, value) in gauges {
            let series = shown.iter().map(|&(group, it)| {
                let partition = it.partition.to_string();
                ([("group", group.clone()), ("topic", it.topic.clone()), ("partition", partition)], value(it))
            });
            self.gauges(name, help, series)?;
        }
        Ok(omitted)
    }
}
