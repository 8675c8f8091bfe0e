//! Reads what is compared from one cluster. It changes nothing.

use crate::mirror::groups::read;
use crate::mirror::{ends, settings};
use chronik_admin::configs::Owner;
use chronik_admin::{acl, mirror_locks};
use chronik_client::leaders::{Led, by_leader};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, To, check};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::comparison::{Extent, Side};
use chronik_core::mirror::lock::{allow, deny};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Logs,
    Limits,
    Expiry,
    Groups,
    Rules,
}

/// A topic in one cluster.
#[derive(Default)]
pub struct Topic {
    pub partitions: Vec<Led>,
    pub side: Side,
    /// The sizes on the leaders' disks, by partition. Only of this cluster.
    pub bytes: BTreeMap<i32, i64>,
}

#[derive(Default)]
pub struct Cluster {
    /// The topics that exist.
    pub topics: BTreeMap<String, Topic>,
    pub unread: Vec<(Part, ClientError)>,
    /// The groups that the user may list, but not describe.
    pub hidden_groups: Vec<String>,
}

impl Cluster {
    /// Reads these parts in their order. A part that fails does not prevent the others.
    pub fn read(mut self, client: &mut Client, topics: &[Mirrored], parts: &[Part], retries: bool) -> Self {
        for &part in parts.iter().filter(|_| !topics.is_empty()) {
            let mut attempt = |client: &mut Client| match part {
                Part::Logs => self.read_logs(client, topics),
                Part::Limits => self.read_limits(client),
                Part::Expiry => self.read_expiry(client),
                Part::Groups => self.read_groups(client),
                Part::Rules => self.read_rules(client),
            };
            let outcome = if retries { client.retry_anywhere(attempt) } else { attempt(client) };
            self.unread.extend(outcome.err().map(|why| (part, why)));
        }
        self
    }

    fn partitions(&self) -> Vec<Led> {
        self.topics.values().flat_map(|topic| &topic.partitions).cloned().collect()
    }

    fn read_logs(&mut self, client: &mut Client, topics: &[Mirrored]) -> Result<(), ClientError> {
        // The other parts do not need the partitions.
        self.topics = topics.iter().map(|it| (it.name.clone(), Topic::default())).collect();
        let found = ends::look_up(client, &ends::names(topics))?.topics.into_iter();
        self.topics = found.map(|(name, partitions)| (name, Topic { partitions, ..Topic::default() })).collect();
        let (all, any) = (self.partitions(), Isolation::ReadUncommitted);
        let starts = client.offsets_of(&all, EARLIEST, any);
        // A leader that has failed is not asked again.
        let (partitions, known): (Vec<Led>, Vec<i64>) =
            all.into_iter().zip(&starts).filter_map(|(led, it)| Some((led, *it.as_ref().ok()?))).unzip();
        let [stable, ends] =
            [Isolation::ReadCommitted, any].map(|isolation| client.offsets_of(&partitions, LATEST, isolation));
        for ((led, start), both) in partitions.iter().zip(known).zip(stable.iter().zip(&ends)) {
            if let ((&Ok(stable), &Ok(end)), Some(topic)) = (both, self.topics.get_mut(&*led.topic)) {
                topic.side.logs.insert(led.id.partition, Extent { start, stable, end, expired: start });
            }
        }
        [starts, stable, ends].into_iter().try_for_each(|it| ends::all(it).map(drop))
    }

    fn read_limits(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let all = settings::describe(client, &Vec::from_iter(self.topics.keys().map(|name| Owner::Topic(name))))?;
        for (topic, configs) in self.topics.values_mut().zip(all) {
            topic.side.limits = Some(settings::limits(&configs?));
        }
        Ok(())
    }

    /// Finds the first record within `retention.ms`, and estimates the first one within `retention.bytes` from the mean size.
    fn read_expiry(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let mut answering = self.partitions();
        answering.retain(|led| self.topics[&*led.topic].side.logs.contains_key(&led.id.partition));
        for (leader, partitions) in by_leader(&answering) {
            for ((topic, partition), bytes) in sizes(client, leader, &partitions)? {
                self.topics.entry(topic).and_modify(|topic| _ = topic.bytes.insert(partition, bytes));
            }
        }
        let mut by_limits = BTreeMap::<_, Vec<Led>>::new();
        for led in answering {
            if let Some(limits) = self.topics[&*led.topic].side.limits {
                by_limits.entry((limits.age_ms, limits.bytes)).or_default().push(led);
            }
        }
        for ((age_ms, bytes_max), partitions) in by_limits {
            let horizon = Some(chronik_wire::now().0.saturating_sub(age_ms)).filter(|it| *it > 0).unwrap_or(EARLIEST);
            let young = ends::all(client.offsets_of(&partitions, horizon, Isolation::ReadUncommitted))?;
            for (led, young) in partitions.iter().zip(young) {
                let Some(Topic { side, bytes, .. }) = self.topics.get_mut(&*led.topic) else { continue };
                let surplus = bytes
                    .get(&led.id.partition)
                    .filter(|it| **it > bytes_max)
                    .map_or(0.0, |it| 1.0 - bytes_max as f64 / *it as f64);
                side.logs.entry(led.id.partition).and_modify(|log| {
                    let by_size = log.start + ((log.end - log.start) as f64 * surplus).ceil() as i64;
                    log.expired = by_size.max(if young < 0 { log.end } else { young });
                });
            }
        }
        Ok(())
    }

    fn read_groups(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let all = read::with_offsets_once(client, &|_| true, &[])?;
        self.topics.values_mut().for_each(|topic| topic.side.groups = Some(BTreeMap::new()));
        for group in all {
            self.hidden_groups.extend(group.offsets.is_err().then(|| group.name.clone()));
            for ((topic, partition), it) in group.offsets.into_iter().flatten() {
                let Some(groups) = self.topics.get_mut(&topic).and_then(|it| it.side.groups.as_mut()) else { continue };
                let of_topic = groups.entry(group.name.clone()).or_default();
                of_topic.offsets.insert(partition, it.is_stable.then_some((it.offset, it.author)));
                of_topic.has_members = group.may_have_members;
            }
        }
        Ok(())
    }

    fn read_rules(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let answer = client.ask(To::Any, &acl::filter(Some("User:*")))?;
        if ErrorCode(answer.error_code) != ErrorCode::SECURITY_DISABLED {
            check(answer.error_code, answer.error_message.as_ref(), || "listing ACLs".into())?;
        }
        let all = mirror_locks::parse(&answer);
        for (name, topic) in &mut self.topics {
            topic.side.rules = Some([deny(name), allow(name)].into_iter().filter(|it| all.contains(it)).collect());
        }
        Ok(())
    }
}

fn sizes(client: &mut Client, leader: i32, partitions: &[&Led]) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
    let topics = partitions.chunk_by(|one, other| one.topic == other.topic).map(|of_topic| DescribableLogDirTopic {
        topic: (&*of_topic[0].topic).into(),
        partitions: of_topic.iter().map(|led| led.id.partition).collect(),
    });
    let answer = client.ask(To::Node(leader), &DescribeLogDirsRequest { topics: Some(topics.collect()) })?;
    let sizes = answer.results.iter().flat_map(|directory| &directory.topics).flat_map(|topic| {
        let serving = topic.partitions.iter().filter(|it| !it.is_future_key);
        serving.map(|it| ((topic.name.to_string(), it.partition_index), it.partition_size))
    });
    Ok(sizes.collect())
}
