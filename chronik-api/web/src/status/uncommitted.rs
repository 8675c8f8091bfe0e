//! The partitions in which a group has no offset, although it reads their topic.
//!
//! Their lag is unknown: the consumers decide whether they begin at the start or at the end. So a group's sum is only a lower
//! bound while one of them has records.

use super::cluster_snapshot::{ClusterSnapshot, Group};
use chronik_core::ids::LogId;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct Uncommitted<'a> {
    topic: &'a str,
    partition: i32,
    /// These two are `None` if the snapshot lacks the log. One for the status has only logs in which groups have offsets.
    end: Option<i64>,
    lag_max: Option<i64>,
}

impl Uncommitted<'_> {
    /// A row of the group's partitions.
    pub fn to_json(&self) -> Value {
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "committed": null,
            "end": self.end,
            "lag": self.lag_max.filter(|most| *most == 0),
            "lag_max": self.lag_max,
        })
    }
}

/// The topics in which the group has offsets.
pub fn topics_of(group: &Group) -> BTreeSet<&str> {
    group.progress.keys().map(|(topic, _)| topic.as_str()).collect()
}

/// The partitions of these topics in which the group has no offset.
pub fn find<'a>(
    snapshot: &'a ClusterSnapshot,
    group: &Group,
    topics: impl IntoIterator<Item = &'a str>,
) -> Vec<Uncommitted<'a>> {
    let mut found = Vec::new();
    for name in topics {
        let Some(topic) = snapshot.image.topic(name) else { continue };
        let mut key = (name.to_owned(), 0);
        for (partition, _) in (0..).zip(&topic.partitions) {
            key.1 = partition;
            if !group.progress.contains_key(&key) {
                let log = snapshot.log(LogId { topic: topic.id, partition });
                let lag_max = log.map(|log| (log.end - log.start).max(0));
                found.push(Uncommitted { topic: name, partition, end: log.map(|log| log.end), lag_max });
            }
        }
    }
    found
}

/// Adds those that may have records to the summary of a group: as `uncommitted`, and to the partitions whose lag is `unknown`.
pub(crate) fn add_to_summary(summary: &mut Value, partitions: &[Uncommitted<'_>]) {
    let count = partitions.iter().filter(|it| it.lag_max != Some(0)).count() as u64;
    summary["unknown"] = (summary["unknown"].as_u64().unwrap_or(0) + count).into();
    summary["uncommitted"] = count.into();
}
