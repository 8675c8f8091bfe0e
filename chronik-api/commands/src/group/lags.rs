//! The total lags of many groups, for `chronik group list --lags`.
//!
//! They are those of `chronik group describe`. But each leader is asked for its offsets once, and not for each group and topic.

use chronik_admin::failure::note;
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::offsets::{Offsets, ProgressByPartition};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, groups};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lag {
    /// `None` if the group has no offsets, or if they cannot be read.
    pub total: Option<i64>,
    /// Otherwise the total is a lower bound.
    pub is_complete: bool,
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.total {
            None => f.write_str("-"),
            Some(total) => write!(f, "{total}{}", if self.is_complete { "" } else { "+" }),
        }
    }
}

/// What a group reads.
#[derive(Default)]
struct Reader {
    offsets: ProgressByPartition,
    /// Those with offsets, and those that are assigned to its members.
    topics: BTreeSet<String>,
}

/// The start and the end of the partitions of each topic. They are `None` if the leader does not answer.
type Logs = BTreeMap<String, BTreeMap<i32, (Option<i64>, Option<i64>)>>;

/// The lag of each group, in the same order.
pub(super) fn read(client: &mut Client, names: &[&str]) -> Result<Vec<Lag>, ClientError> {
    let mut readers = Vec::new();
    for name in names {
        readers.push(match Reader::read(client, name) {
            Ok(reader) => reader,
            // Each further group would wait for the time-out, too.
            Err(why) if why.is_transient() => return Err(why),
            Err(why) => {
                note(&format!("chronik: warning: the lag of group {name} is unknown: {why}"));
                Reader::default()
            }
        });
    }
    // The ends are read last, so that no offset has passed them.
    let logs = logs(client, &readers.iter().flat_map(|reader| &reader.topics).map(String::as_str).collect())?;
    Ok(readers.iter().map(|reader| reader.lag(&logs)).collect())
}

fn logs(client: &mut Client, topics: &BTreeSet<&str>) -> Result<Logs, ClientError> {
    let mut partitions: Vec<Led> = Vec::new();
    for topic in client.metadata(None, false)?.topics {
        if let Some(name) = topic.name.as_deref().filter(|name| topics.contains(name)) {
            partitions.extend(partitions_in(name, &topic));
        }
    }
    let starts = client.offsets_of(&partitions, EARLIEST, Isolation::default());
    let ends = client.offsets_of(&partitions, LATEST, Isolation::default());
    let mut logs = Logs::new();
    for ((led, start), end) in partitions.iter().zip(starts).zip(ends) {
        logs.entry(led.topic.to_string()).or_default().insert(led.id.partition, (start.ok(), end.ok()));
    }
    Ok(logs)
}

impl Reader {
    fn read(client: &mut Client, name: &str) -> Result<Self, ClientError> {
        let group = groups::find(client, name)?;
        let offsets = Offsets::of(group.kind).read(client, name)?;
        let assigned = group.members.iter().flat_map(|member| &member.partitions);
        let topics = offsets.keys().chain(assigned).map(|(topic, _)| topic.clone()).collect();
        Ok(Self { offsets, topics })
    }

    fn lag(&self, logs: &Logs) -> Lag {
        if self.offsets.is_empty() {
            return Lag::default();
        }
        let mut total = 0_i64;
        let mut is_complete = true;
        for ((topic, partition), progress) in &self.offsets {
            match logs.get(topic).and_then(|of_topic| of_topic.get(partition)?.1) {
                Some(end) => total = total.saturating_add(progress.lag_to(end)),
                None => is_complete = false,
            }
        }
        for topic in &self.topics {
            for (partition, (start, end)) in logs.get(topic).into_iter().flatten() {
                let is_empty = start.is_some() && start == end;
                is_complete &= is_empty || self.offsets.contains_key(&(topic.clone(), *partition));
            }
        }
        Lag { total: Some(total), is_complete }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_client::offsets::Progress;

    #[test]
    fn a_lag_that_leaves_out_records_is_a_lower_bound() {
        let logs = Logs::from([
            ("a".into(), [(0, (Some(0), Some(9))), (1, (Some(4), Some(4)))].into()),
            ("b".into(), [(0, (Some(0), Some(5))), (1, (Some(0), Some(7)))].into()),
            ("offline".into(), [(0, (None, None))].into()),
        ]);
        let lag = |offsets: &[(&str, i32, i64)], assigned: &[&str]| {
            let topics = offsets.iter().map(|at| at.0).chain(assigned.iter().copied()).map(String::from).collect();
            let offsets = offsets.iter().map(|at| ((at.0.to_owned(), at.1), Progress::committed(at.2))).collect();
            Reader { offsets, topics }.lag(&logs).to_string()
        };
        assert_eq!(lag(&[], &["a"]), "-");
        assert_eq!(lag(&[("a", 0, 2), ("b", 0, 4), ("b", 1, 8)], &[]), "8");
        assert_eq!(lag(&[("b", 0, 4)], &[]), "1+");
        for other in ["b", "offline"] {
            assert_eq!(lag(&[("a", 0, 2)], &[other]), "7+", "{other}");
        }
        for other in ["deleted", "offline"] {
            assert_eq!(lag(&[("a", 0, 2), (other, 0, 1)], &[]), "7+", "{other}");
        }
    }
}
